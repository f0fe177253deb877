/*
 * tap.c - the output of the tests: the Test Anything Protocol, or JSON.
 *
 * Entry points: check_ok(), check_note(), check_skip(), check_doubt(), check_done().  Runs
 * on: the thread of the check.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/report.h"
#include "tools/check/check_int.h"

/*
 * Replaces '#', which would begin a directive, and line breaks, which would begin a new
 * line.
 */
static void
write_text(FILE *out, const char *text)
{
    for (; *text != '\0'; text++) {
        if ((unsigned char)*text < 0x20)
            fputc(' ', out);
        else
            fputc(*text == '#' ? ' ' : *text, out);
    }
}

static void
write_json(const struct check *c, struct report *r)
{
    report_end(r);
    fwrite(r->json.data, 1, r->json.len, c->options->out);
    fflush(c->options->out);
    report_free(r);
}

/* `skipped` is the reason, or NULL. */
static void
write_test(struct check *c, bool good, const char *text, const char *skipped)
{
    FILE *out = c->options->out;
    struct report r = {0};

    c->count++;
    c->failed += !good;
    if (!good && c->at_stake > c->worst)
        c->worst = c->at_stake;
    if (c->options->json) {
        report_text(&r, "test", NULL, text);
        report_bool(&r, "ok", NULL, good);
        if (!good && c->has_verdict)
            report_bool(&r, "matters", NULL, c->at_stake != HARM_NONE);
        if (skipped != NULL)
            report_text(&r, "skipped", NULL, skipped);
        write_json(c, &r);
        return;
    }
    fprintf(out, "%sok %u - ", good ? "" : "not ", c->count);
    write_text(out, text);
    if (!good && c->has_verdict && c->at_stake == HARM_NONE)
        fputs(" (this does not matter to t4's own keys)", out);
    if (skipped != NULL) {
        fputs(" # SKIP ", out);
        write_text(out, skipped);
    }
    fputc('\n', out);
    fflush(out);
}

bool
check_ok(struct check *c, bool good, const char *format, ...)
{
    char text[1024];

    format_arguments(text, format);
    write_test(c, good, text, NULL);
    return good;
}

void
check_note(struct check *c, const char *format, ...)
{
    char text[2048];

    format_arguments(text, format);
    if (c->options->json) {
        struct report r = {0};

        report_text(&r, "note", NULL, text);
        write_json(c, &r);
        return;
    }
    fputs("# ", c->options->out);
    write_text(c->options->out, text);
    fputc('\n', c->options->out);
    fflush(c->options->out);
}

void
check_skip(struct check *c, const char *what, const char *why)
{
    write_test(c, true, what, why);
}

void
check_doubt(struct check *c)
{
    c->is_in_doubt |= c->at_stake != HARM_NONE && c->worst != HARM_ALL;
}

bool
check_done(struct check *c)
{
    struct verdict v = c->has_verdict ? check_verdict(c) : (struct verdict){0};

    if (c->options->json) {
        /* The verdict's texts are constants that need no escapes. */
        fprintf(c->options->out, "{\"tests\":%u,\"failed\":%u", c->count, c->failed);
        if (v.name != NULL)
            fprintf(c->options->out, ",\"verdict\":\"%s\",\"text\":\"%s\"", v.name,
                    v.text);
        if (v.untested != NULL)
            fprintf(c->options->out, ",\"untested\":\"%s\"", v.untested);
        fputs("}\n", c->options->out);
        return c->failed == 0;
    }
    fprintf(c->options->out, "1..%u\n", c->count);
    if (c->failed > 0)
        check_note(c, "%u of %u failed", c->failed, c->count);
    if (v.untested != NULL)
        check_note(c, "%s", v.untested);
    if (v.name != NULL)
        check_note(c, "Verdict: %s", v.text);
    return c->failed == 0;
}
