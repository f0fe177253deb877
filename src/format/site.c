/*
 * site.c - encoding of the object `site`.  See site.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/site.h"

#include <stdio.h>

#include "format/text.h"

#define FORMAT 1
#define JUMP_MAX (INT64_C(1) << 50)

static const char *const role_name[] = {"primary",  "standby", "asked", "taking",
                                        "yielding", "opening", "fenced"};

#define LINE(form, name, member) TEXT_LINE(name, TEXT_##form, struct site_object, member)

static const struct text_line site_lines[] = {
    LINE(SENTENCE, "other", other),           LINE(NUMBER, "parameters", has_parameters),
    LINE(SENTENCE, "replaced", replaced),     LINE(NUMBER, "counter", counter),
    LINE(DIGEST, "put-id", put_id),           LINE(ID, "change", change),
    LINE(NUMBER, "patience-ms", patience_ms), LINE(NUMBER, "jump", jump),
    LINE(NUMBER, "must-fence", must_fence),
};

bool
site_is_same(const struct site_object *a, const struct site_object *b)
{
    return a->counter == b->counter && memcmp(a->put_id, b->put_id, PUT_ID_BYTES) == 0;
}

void
site_set_other(struct site_object *s, const char *url)
{
    size_t n = strcspn(url, "?");

    snprintf(s->other, sizeof s->other, "%.*s", (int)n, url);
    s->has_parameters = url[n] != '\0';
}

const char *
site_role_name(enum site_role role)
{
    return role_name[role];
}

void
site_encode(struct buffer *out, const struct site_object *s)
{
    text_begin(out, "t4-site", FORMAT);
    text_string(out, "role", role_name[s->role]);
    TEXT_LINES(out, site_lines, s);
    text_end(out);
}

t4_status
site_decode(struct t4_slice text, struct site_object *s)
{
    struct text_reader r;
    unsigned format;
    char word[16] = "";

    memset(s, 0, sizeof *s);
    text_open(&r, text, "t4-site", &format);
    text_read_string(&r, "role", word, sizeof word);
    while (s->role < SITE_FENCED && strcmp(word, role_name[s->role]) != 0)
        s->role++;
    TEXT_READ_LINES(&r, site_lines, s);
    r.bad |= strcmp(word, role_name[s->role]) != 0 || s->counter == 0 ||
             s->other[0] == '\0' || s->jump < 0 || s->jump > JUMP_MAX;
    return text_verdict(&r, format, FORMAT);
}
