/*
 * settings.c - the table of all settings, and how one is read.  See settings.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/settings/settings.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/parse.h"
#include "include/t4_plugin.h"

const char *const settings_group_title[SETTINGS_GROUPS] = {
    "Data",
    "Object store",
    "Clients",
    "TLS for clients",
    "Cluster",
    "Live branches and fleets",
    "Users and roles",
    "Scripts and triggers",
    "Limits",
    "Connection keepalive",
    "Operation",
    "Names from the Go implementation",
    "Accepted but ignored",
};

/* clang-format off */
const struct setting settings_table[] = {
#define SETTING(part, member, type, group, takers, name, argument, default_text, valid, help) \
    {name, SETTING_##type, SETTINGS_##group, SETTINGS_##takers,                               \
     offsetof(struct settings, part.member), argument, default_text, valid, help},
#include "base/settings/settings.tbl"
};
/* clang-format on */
const size_t settings_count = sizeof settings_table / sizeof settings_table[0];
_Static_assert(sizeof settings_table / sizeof settings_table[0] <= SETTINGS_MAX,
               "hosts have arrays of this size");

/* --- names ----------------------------------------------------------------------------------- */

static const struct {
    const char *name, *of;
} aliases[] = {
#define ALIAS(name, of) {name, of},
#include "base/settings/settings.tbl"
};

const char *
setting_alias(enum settings_taker taker, const struct setting *s)
{
    for (size_t i = 0; i < sizeof aliases / sizeof aliases[0]; i++)
        if (taker == SETTINGS_SERVER && strcmp(aliases[i].of, s->name) == 0)
            return aliases[i].name;
    return NULL;
}

static bool
is_name(const char *known, const char *name, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (known[i] != (name[i] == '_' ? '-' : name[i]))
            return false; /* also stops at the end of `known` */
    return known[n] == '\0';
}

const struct setting *
setting_find(enum settings_taker taker, const char *name, size_t n)
{
    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *s = &settings_table[i];
        const char *alias = setting_alias(taker, s);

        if ((s->takers & taker) != 0 &&
            (is_name(s->name, name, n) || (alias != NULL && is_name(alias, name, n))))
            return s;
    }
    return NULL;
}

void
setting_variable(const char *name, char *out, size_t n)
{
    snprintf(out, n, "T4_%s", name);
    for (char *p = out; *p != '\0'; p++)
        *p = *p == '-' ? '_' : *p >= 'a' && *p <= 'z' ? (char)(*p - 'a' + 'A') : *p;
}

void
settings_offer(enum settings_taker taker, struct nearest *near)
{
    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *s = &settings_table[i];

        if ((s->takers & taker) == 0)
            continue;
        nearest_offer(near, s->name);
        if (setting_alias(taker, s) != NULL)
            nearest_offer(near, setting_alias(taker, s));
    }
}

/* --- names that are refused ------------------------------------------------------------------ */

#define ABSENT ", which this version does not have: "
#define NEEDS_AUTO_TLS                                                                   \
    "certificates made at the start" ABSENT "make them once with t4 cert"
#define NEEDS_AUTH                                                                       \
    "a flag that enables authentication" ABSENT                                          \
    "run t4 auth enable once; the database remembers it"
#define NEEDS_TOKEN_TTL                                                                  \
    "a fixed lifetime of tokens" ABSENT                                                  \
    "use --auth-token-ttl, which counts from the last use"
#define NEEDS_INITIAL_CLUSTER                                                            \
    "a fixed list of servers" ABSENT "they find each other through the object store"
#define NEEDS_BRANCH "a fork at the start" ABSENT "use t4 branch fork, then --branch"
#define NEEDS_CHECKPOINT                                                                 \
    "a way to tune checkpoints" ABSENT "use --checkpoint-interval and "                  \
    "--checkpoint-bytes"

static const struct {
    const char *name, *needs;
} refused[] = {
#define REFUSED(name, reason) {name, NEEDS_##reason},
#include "base/settings/settings.tbl"
};

const char *
setting_refusal(const char *name)
{
    for (size_t i = 0; i < sizeof refused / sizeof refused[0]; i++) {
        size_t n = strlen(refused[i].name);

        if (refused[i].name[n - 1] == '*' ? strncmp(name, refused[i].name, n - 1) == 0
                                          : strcmp(name, refused[i].name) == 0)
            return refused[i].needs;
    }
    return NULL;
}

/* --- what is valid --------------------------------------------------------------------------- */

/* "a|b|c" to "a, b or c". */
static void
format_choices(const char *choices, char *out, size_t n)
{
    size_t used = 0;

    for (const char *p = choices; *p != '\0' && used + 4 < n; p++) {
        const char *between = strchr(p + 1, '|') != NULL ? ", " : " or ";

        if (*p == '|')
            used += (size_t)snprintf(out + used, n - used, "%s", between);
        else
            out[used++] = *p;
    }
    out[used] = '\0';
}

void
setting_valid(const struct setting *s, char *out, size_t n)
{
    if (s->type == SETTING_CHOICE || s->type == SETTING_LEVEL)
        format_choices(s->valid, out, n);
    else
        snprintf(out, n, "%s", s->type == SETTING_BOOL ? "true or false" : s->valid);
}

/* --- reading --------------------------------------------------------------------------------- */

#define S INT64_C(1000000000)
#define RETENTION_MAX (3650 * 86400 * S)

/* A setting that counts seconds or mebibytes also takes 2m or 1Gi.  This rewrites *text as that count. */
static const char *
convert_unit(const struct setting *s, const char **text, char count[24])
{
    static const struct {
        const char *argument;
        bool (*parse)(const char *text, int64_t *out);
        int64_t unit;
        const char *otherwise;
    } units[] = {
        {"MILLISECONDS", value_parse_duration, S / 1000,
         "is not a whole number of milliseconds, such as 1500 or 1.5s"},
        {"SECONDS", value_parse_duration, S,
         "is not a whole number of seconds, such as 300 or 5m"},
        {"MINUTES", value_parse_duration, 60 * S,
         "is not a whole number of minutes, such as 90 or 1h30m"},
        {"MEBIBYTES", value_parse_size, 1 << 20,
         "is not a whole number of mebibytes, such as 64 or 64Mi"},
    };
    const char *argument = s->type == SETTING_MEBIBYTES ? "MEBIBYTES" : s->argument;
    int64_t n;

    for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
        if (strcmp(argument, units[i].argument) != 0)
            continue;
        if (!value_parse_count(*text, units[i].parse, units[i].unit, &n))
            return s->type == SETTING_SIGNED ? NULL : units[i].otherwise;
        snprintf(count, 24, "%" PRId64, n);
        *text = count;
    }
    return NULL;
}

static const struct {
    uint32_t type;
    int64_t unit;
} types[] = {
    [SETTING_NUMBER] = {T4_OPTION_INT, 1},
    [SETTING_SIGNED] = {T4_OPTION_SIZE, 1},
    [SETTING_SIZE] = {T4_OPTION_SIZE, 1},
    [SETTING_MEBIBYTES] = {T4_OPTION_INT, 1 << 20},
    [SETTING_DURATION] = {T4_OPTION_DURATION, 1},
    [SETTING_SECONDS] = {T4_OPTION_INT, S},
    [SETTING_MINUTES] = {T4_OPTION_INT, 60 * S},
};

/* Parses a number in its type's unit, and checks it against a "MIN to MAX" range. */
static const char *
read_number(const struct setting *s, const char *text, int64_t *out)
{
    char least[32] = "0", most[32], count[24];
    bool bounded = sscanf(s->valid, "%31s to %31s", least, most) == 2;
    const char *why = convert_unit(s, &text, count);

    if (why != NULL)
        return why;
    if (s->type == SETTING_SIGNED && value_parse_int(text, out))
        return NULL;
    if (strcmp(text, "forever") == 0 && strstr(s->valid, " or forever") != NULL) {
        *out = SETTING_FOREVER;
        return NULL;
    }
    why = value_read(types[s->type].type, text, bounded ? least : NULL,
                     bounded ? most : NULL, out);
    if (why == NULL && *out < 0)
        return "is too small";
    *out *= types[s->type].unit;
    return why;
}

bool
setting_passed_bound(const struct setting *s, const char *text, char bound[32])
{
    char least[32], most[32];
    uint32_t type;
    int64_t n;

    if (s->type < SETTING_NUMBER || s->type > SETTING_MINUTES ||
        sscanf(s->valid, "%31s to %31s", least, most) != 2)
        return false;
    type = types[s->type].type;
    if (value_read(type, text, "0", NULL, &n) != NULL) {
        strcpy(bound, most); /* if it overflows */
        return type != T4_OPTION_DURATION && text[0] != '\0' &&
               text[strspn(text, "0123456789")] == '\0';
    }
    strcpy(bound, value_read(type, text, least, NULL, &n) != NULL ? least : most);
    return value_read(type, text, least, most, &n) != NULL;
}

/* As in etcd, a plain number means hours, or revisions in revision mode. */
static const char *
read_retention(const char *text, bool revisions, int64_t *out)
{
    bool plain = value_parse_int(text, out);

    if (plain && *out < 0)
        return "is too small";
    if (revisions)
        return plain ? NULL
                     : "is not a number of revisions, which "
                       "--auto-compaction-mode=revision asks for";
    if (plain ? __builtin_mul_overflow(*out, 3600 * S, out)
              : !value_parse_duration(text, out))
        return plain ? "is too large" : "is neither hours nor a duration";
    return *out > RETENTION_MAX ? "is too large" : NULL;
}

static const char *
read_permissions(const char *text, int64_t *out)
{
    unsigned mode;

    if (strlen(text) != 4 || text[strspn(text, "01234567")] != '\0' ||
        sscanf(text, "%o", &mode) != 1 || mode < 0600 || mode > 0777)
        return "is not a valid mode";
    *out = mode;
    return NULL;
}

static const char *
read_data_format(const struct setting *s, const char *text, int64_t *out)
{
    /* Tests make databases of format 5, to see their raise and their copies without eras. */
    if (strcmp(text, "test-5") == 0) {
        *out = 5;
        return NULL;
    }
    if (!value_parse_int(text, out) || *out < 2 || *out > 5)
        return read_number(s, text, out);
    return "is no longer written; remove this setting, or give 6 to keep the way back to "
           "t4 0.6.0";
}

static const char *
set_text(const struct setting *s, const char *text, const char **member)
{
    if (text[0] == '\0')
        return "is empty";
    if (s->type == SETTING_PATH && strlen(text) > SETTING_PATH_MAX)
        return "is too long";
    *member = text;
    return NULL;
}

static const char *
add_to_list(const char *text, struct setting_list *list)
{
    if (list->n == SETTING_LIST_MAX)
        return "more than 64 are given";
    list->text[list->n++] = text;
    return NULL;
}

const char *
setting_set(const struct setting *s, const char *text, struct settings *out)
{
    void *member = (char *)out + s->offset;
    int64_t number = 0;
    const char *why;

    switch (s->type) {
    case SETTING_TEXT:
    case SETTING_PATH:
    case SETTING_HIDDEN:
    case SETTING_SECRET: return set_text(s, text, member);
    case SETTING_LIST: return add_to_list(text, member);
    case SETTING_BOOL:
        why = value_read(T4_OPTION_BOOL, text, NULL, NULL, &number);
        if (why == NULL)
            *(bool *)member = number != 0;
        return why;
    case SETTING_CHOICE:
        why = value_parse_choice(s->valid, text, &number) ? NULL
                                                          : "is not one of the choices";
        break;
    case SETTING_LEVEL:
        why = value_parse_level(text, &number) ? NULL : "is not a level";
        break;
    case SETTING_PERMISSIONS: why = read_permissions(text, &number); break;
    case SETTING_RETENTION:
        why = read_retention(text, out->database.compaction_mode == COMPACTION_REVISION,
                             &number);
        break;
    default:
        why = member == &out->database.data_format ? read_data_format(s, text, &number)
                                                   : read_number(s, text, &number);
    }
    if (why != NULL)
        return why;
    if (s->type == SETTING_CHOICE || s->type == SETTING_LEVEL ||
        s->type == SETTING_PERMISSIONS)
        *(uint32_t *)member = (uint32_t)number;
    else
        *(int64_t *)member = number; /* unsigned members are never negative */
    return NULL;
}

void
settings_default(struct settings *out)
{
    memset(out, 0, sizeof *out);
    for (size_t i = 0; i < settings_count; i++)
        if (settings_table[i].default_text != NULL)
            setting_set(&settings_table[i], settings_table[i].default_text, out);
}
