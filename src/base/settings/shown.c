/*
 * shown.c - writes the value of a setting as text. See shown.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/settings/shown.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/parse.h"

#define SECOND INT64_C(1000000000)

/* Hides the credentials and the query of a URL. */
static void
show_url(const char *text, struct buffer *out)
{
    const char *scheme_end = strstr(text, "://");
    const char *at = scheme_end != NULL ? strrchr(scheme_end, '@') : NULL;
    const char *query = scheme_end != NULL ? strchr(scheme_end, '?') : NULL;

    if (at != NULL) {
        buffer_printf(out, "%.*s://***", (int)(scheme_end - text), text);
        text = at;
    }
    if (query == NULL)
        buffer_printf(out, "%s", text);
    else if (query > text)
        buffer_printf(out, "%.*s?***", (int)(query - text), text);
}

static void
show_list(const struct setting_list *list, struct buffer *out)
{
    for (size_t i = 0; i < list->n; i++)
        buffer_printf(out, "%s%.*s=***", i > 0 ? "," : "",
                      (int)strcspn(list->text[i], "="), list->text[i]);
}

static void
show_choice(const char *choices, uint32_t index, struct buffer *out)
{
    for (; index > 0 && strchr(choices, '|') != NULL; index--)
        choices = strchr(choices, '|') + 1;
    buffer_append(out, choices, strcspn(choices, "|"));
}

static void
show_number(enum setting_type type, int64_t n, struct buffer *out)
{
    int64_t unit = type == SETTING_MEBIBYTES ? 1 << 20
                   : type == SETTING_SECONDS ? SECOND
                   : type == SETTING_MINUTES ? 60 * SECOND
                                             : 1;
    char text[48];

    if (n > 0 && (type == SETTING_SIZE || type == SETTING_SIGNED))
        value_format_size(n, text, sizeof text);
    else if (n == SETTING_FOREVER && type == SETTING_DURATION)
        snprintf(text, sizeof text, "forever");
    else if (n > 0 && type == SETTING_DURATION)
        value_format_duration(n, text, sizeof text);
    else
        snprintf(text, sizeof text, "%" PRId64, n / unit);
    buffer_printf(out, "%s", text);
}

void
setting_show_text(const struct setting *s, const char *text, struct buffer *out)
{
    if (text == NULL)
        return;
    if (s->type == SETTING_SECRET || s->type == SETTING_HIDDEN)
        buffer_printf(out, "***");
    /* Somebody may have written a key where its path belongs. */
    else if (strcmp(s->name, "auth-token") == 0)
        buffer_printf(out, "%.*s", (int)strcspn(text, ","), text);
    else
        show_url(text, out);
}

void
setting_show(const struct setting *s, const struct settings *values, struct buffer *out)
{
    const void *member = (const char *)values + s->offset;
    bool by_revision = values->database.compaction_mode == COMPACTION_REVISION;

    switch (s->type) {
    case SETTING_TEXT:
    case SETTING_PATH:
    case SETTING_HIDDEN:
    case SETTING_SECRET: setting_show_text(s, *(const char *const *)member, out); break;
    case SETTING_LIST: show_list(member, out); break;
    case SETTING_BOOL: show_choice("false|true", *(const bool *)member, out); break;
    case SETTING_CHOICE: show_choice(s->valid, *(const uint32_t *)member, out); break;
    case SETTING_LEVEL:
        show_choice("|error|warn|info|debug", *(const uint32_t *)member, out);
        break;
    case SETTING_PERMISSIONS:
        buffer_printf(out, "%04" PRIo32, *(const uint32_t *)member);
        break;
    case SETTING_RETENTION:
        show_number(by_revision ? SETTING_NUMBER : SETTING_DURATION,
                    *(const int64_t *)member, out);
        break;
    default: show_number(s->type, *(const int64_t *)member, out);
    }
}
