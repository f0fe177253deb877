/*
 * unused.c - warns of flags and variables that have no effect. See unused.h.
 *
 * No warning prints a value, which may be a secret.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/unused.h"

#include <string.h>

#include "base/distance.h"
#include "cli/answer_print.h"
#include "cli/words.h"
#include "server/options.h"

#define EACH_FLAG(f, table)                                                              \
    for (const struct flag *f = table; f != NULL && f->name != NULL; f++)

static const struct flag *
client_table(const struct invocation *v)
{
    return (v->command->takes & TAKES_CLIENT_FLAGS) != 0 ? client_flags : NULL;
}

/* --- flags -------------------------------------------------------------------------- */

/* A switch that is off asks for nothing, and scripts pass an empty text for "none". */
static bool
is_on(const struct invocation *v, const struct flag *f, bool is_own, bool only_typed)
{
    const char *member = (const char *)(is_own ? v->flags : &v->client) + f->offset;
    uint64_t rows = is_own ? (only_typed ? v->typed : v->given)
                           : (only_typed ? v->client_typed : v->client_given);

    if ((rows >> (f - (is_own ? v->command->flags : client_flags)) & 1) == 0)
        return false;
    if (f->type == FLAG_SECRET)
        return (*(const char *const *)(const void *)member)[0] != '\0';
    return f->type != FLAG_SWITCH || *(const bool *)member;
}

/* The first of these flags that is on, or NULL. */
static const char *
first_on(const struct invocation *v, const char *names, bool only_typed)
{
    EACH_FLAG (f, v->command->flags)
        if (name_matches(names, f->name) && is_on(v, f, true, only_typed))
            return f->name;
    EACH_FLAG (f, client_table(v))
        if (name_matches(names, f->name) && is_on(v, f, false, only_typed))
            return f->name;
    for (size_t i = 0; i < v->n_settings; i++)
        if (name_matches(names, v->setting[i].setting->name))
            return v->setting[i].setting->name;
    return NULL;
}

static void
check_flag(const struct invocation *v, const struct flag *f)
{
    const char *other = first_on(v, f->not_with, true);

    /* etcdutl snapshot restore names its directory after --name. */
    if (v->is_etcdctl && strcmp(f->name, "name") == 0 && !flag_typed(v, "data-dir"))
        return;
    if (name_matches(v->command->unused, f->name))
        command_warn(v, "--%s has no effect on this command", f->name);
    else if (other != NULL)
        command_warn(v, "--%s has no effect with --%s", f->name, other);
    else if (f->only_with != NULL && first_on(v, f->only_with, false) == NULL)
        command_warn(v, "--%s has no effect without --%.*s", f->name,
                     (int)strcspn(f->only_with, " "), f->only_with);
}

void
warn_of_unused_flags(const struct invocation *v)
{
    EACH_FLAG (f, v->command->flags)
        if (is_on(v, f, true, true))
            check_flag(v, f);
    EACH_FLAG (f, client_table(v))
        if (is_on(v, f, false, true))
            check_flag(v, f);
    for (size_t i = 0; i < v->n_settings; i++)
        if (!command_reads_setting(v->command, v->setting[i].setting->name))
            command_warn(v, "--%s has no effect on this command; it is a flag of t4 run",
                         v->setting[i].setting->name);
}

void
warn_of_unused_format(const struct invocation *v)
{
    int64_t form = v->client.write_out;
    /* Only a client's command has the server's response, to print it in any format. */
    bool has_response =
        v->command->ask != NULL && (v->command->takes & HAS_OWN_FORMS) == 0;
    bool prints_keys = (v->command->takes & PRINTS_KEYS) != 0;
    bool has_format = !name_matches(v->command->unused, "write-out");

    if (has_format && client_flag_typed(v, "write-out") && form > ANSWER_JSON &&
        !has_response)
        command_warn(
            v, "--write-out has no effect on this command, unless it is json or table");
    if (first_on(v, "hex", true) != NULL &&
        !(form == ANSWER_FIELDS ? has_response && has_format
          : form == ANSWER_JSON ? (v->command->takes & PRINTS_IDS) != 0
                                : form == ANSWER_SIMPLE && prints_keys))
        command_warn(v, "--hex has no effect on this output");
}

void
warn_of_unused_connection(const struct invocation *v)
{
    EACH_FLAG (f, client_table(v))
        if (client_flag_typed(v, f->name) &&
            !name_matches("json write-out hex", f->name) &&
            !name_matches(v->command->unused, f->name))
            command_warn(v, "--%s has no effect, because no server is asked", f->name);
}

/* --- variables ---------------------------------------------------------------------- */

struct suspect {
    const char *name;                 /* of a variable that is set */
    bool is_known;                    /* somebody reads it */
    const char *flag;                 /* it is named after this flag */
    char similar[SETTING_NAME_BYTES]; /* a variable with almost the same name */
};

/* Scripts have T4_* variables of their own, so only a near miss counts as a typo. */
static void
compare_name(struct suspect *s, const char *variable)
{
    size_t distance = word_distance(s->name, variable);

    s->is_known |= distance == 0;
    if (distance <= (strlen(variable) > 10 ? 2 : 1))
        snprintf(s->similar, sizeof s->similar, "%s", variable);
}

static void
compare_flags(struct suspect *s, const struct flag *table)
{
    char variable[SETTING_NAME_BYTES];

    EACH_FLAG (f, table) {
        if (f->variable != NULL)
            compare_name(s, f->variable);
        setting_variable(f->name, variable, sizeof variable);
        if (strcmp(variable, s->name) == 0 && f->variable == NULL)
            s->flag = f->name;
        flag_etcdctl_variable(f, variable, sizeof variable);
        if (table == client_flags)
            compare_name(s, variable);
    }
}

static void
check_variable(const struct invocation *v, const char *name)
{
    struct suspect s = {.name = name};
    char variable[SETTING_NAME_BYTES];

    compare_flags(&s, v->command->flags);
    compare_flags(&s, client_table(v));
    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *setting = &settings_table[i];

        setting_variable(setting->name, variable, sizeof variable);
        s.is_known |= strcmp(variable, name) == 0;
        if (command_reads_setting(v->command, setting->name) ||
            strcmp(setting->name, "branch") == 0)
            compare_name(&s, variable);
    }
    if (s.is_known || run_options_is_client_variable(name))
        return;
    if (s.similar[0] != '\0')
        command_warn(v, "the variable %s has no effect; did you mean %s?", name,
                     s.similar);
    else if (s.flag != NULL)
        command_warn(v, "the variable %s has no effect; use --%s", name, s.flag);
}

/* T4_ENDPOINTS turns off etcdctl's variables. That surprises, unless they name a server. */
static void
check_etcdctl_credentials(const struct invocation *v)
{
    const char *ours = environment_value(v->environment, "T4_ENDPOINTS");
    const char *theirs = environment_value(v->environment, "ETCDCTL_ENDPOINTS");
    char name[SETTING_NAME_BYTES];

    if (ours == NULL || v->context != NULL ||
        (theirs != NULL && strcmp(ours, theirs) != 0))
        return;
    EACH_FLAG (f, client_table(v)) {
        flag_etcdctl_variable(f, name, sizeof name);
        if (f->variable != NULL && !flag_given(v, f->name) &&
            strcmp(f->name, "endpoints") != 0 &&
            environment_value(v->environment, name) != NULL)
            command_warn(
                v, "the variable %s has no effect while T4_ENDPOINTS is set; use %s",
                name, f->variable);
    }
}

/* An empty variable is most likely a shell variable that was never set. */
static void
check_empty_target(const struct invocation *v, const char *entry)
{
    bool is_client = client_table(v) != NULL;

    if (strcmp(entry, "T4_BRANCH=") == 0 && first_on(v, "branch", true) == NULL &&
        (is_client || command_reads_setting(v->command, "branch")))
        command_warn(v, "T4_BRANCH is empty, so it selects no branch");
    if (strcmp(entry, "T4_DATABASE=") == 0 && is_client && !flag_given(v, "database"))
        command_warn(v, "T4_DATABASE is empty, so it selects no database");
    if (strcmp(entry, "T4_ENDPOINTS=") == 0 && is_client && !flag_given(v, "endpoints") &&
        first_on(v, "data-dir object-store", true) == NULL)
        command_warn(v, "T4_ENDPOINTS is empty, so the default %s applies",
                     v->client.endpoints);
}

void
warn_of_unused_variables(const struct invocation *v)
{
    if (command_is_server(v->command))
        return;
    for (char *const *entry = v->environment; *entry != NULL; entry++) {
        char name[SETTING_NAME_BYTES];

        snprintf(name, sizeof name, "%.*s", (int)strcspn(*entry, "="), *entry);
        if (!name_matches("T4_* ETCDCTL_*", name))
            continue;
        if (environment_value(v->environment, name) != NULL)
            check_variable(v, name);
        else
            check_empty_target(v, *entry);
    }
    check_etcdctl_credentials(v);
}
