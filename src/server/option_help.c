/*
 * option_help.c - prints `t4 help run` from the table of settings.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "server/options.h"
#include "server/values.h"

#define INDENT 8

void
run_options_explain(FILE *out, const struct setting *s)
{
    const char *alias = setting_alias(SETTINGS_SERVER, s), *by_default = s->default_text;
    char variable[SETTING_NAME_BYTES], valid[160], tail[512];

    fprintf(out, "  --%s%s%s\n", s->name, s->argument != NULL ? "=" : "",
            s->argument != NULL ? s->argument : "");
    print_wrapped(out, s->help, fprintf(out, "%*s", INDENT, ""), INDENT);
    if (alias != NULL)
        fprintf(out, "        As in etcd: --%s\n", alias);
    setting_variable(s->name, variable, sizeof variable);
    setting_valid(s, valid, sizeof valid);
    snprintf(tail, sizeof tail, "[%s;%s%s%s valid: %s]", variable,
             by_default != NULL ? " default " : "", by_default != NULL ? by_default : "",
             by_default != NULL ? ";" : "", valid);
    print_wrapped(out, tail, fprintf(out, "%*s", INDENT, ""), INDENT);
}

void
run_options_help(FILE *out)
{
    fprintf(
        out,
        "t4 run - serves one data directory to etcd clients, until SIGTERM or SIGINT\n\n"
        "Usage: t4 run [--FLAG=VALUE | --FLAG VALUE]...\n\n"
        "Each flag has an environment variable. The flag overrides the variable, which\n"
        "overrides the file of --config, which overrides the default. With --check, the\n"
        "command only validates the settings, and prints where each one came from.\n"
        "An empty variable counts as unset. Write sizes as\n"
        "512KiB, 1.5MiB or 64 MB, and durations as 500ms, 10s, 5m, 1h30m or 7d.\n");
    for (int group = 0; group < SETTINGS_GROUPS; group++) {
        fprintf(out, "\n%s\n", settings_group_title[group]);
        for (size_t i = 0; i < settings_count; i++)
            if ((int)settings_table[i].group == group &&
                (settings_table[i].takers & SETTINGS_SERVER) != 0)
                run_options_explain(out, &settings_table[i]);
    }
    fprintf(out,
            "\n"
            "The exit status is 0 after a stop by signal, 1 after a failure, and 2 for\n"
            "an invalid command line or variable.\n");
}

void
run_options_table(FILE *out)
{
    char variable[SETTING_NAME_BYTES], valid[160];

    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *s = &settings_table[i];
        const char *alias = setting_alias(SETTINGS_SERVER, s);

        if ((s->takers & SETTINGS_SERVER) == 0)
            continue;
        setting_variable(s->name, variable, sizeof variable);
        setting_valid(s, valid, sizeof valid);
        fprintf(out, "--%s\t%s\t%s\t%s\t%s\t%s\n", s->name, variable,
                s->default_text != NULL ? s->default_text : "", valid,
                alias != NULL ? alias : "", s->help);
    }
}
