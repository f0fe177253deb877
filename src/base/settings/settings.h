/*
 * settings.h - the name, type, default, range and help of every setting of the server and
 * of libt4.
 *
 * settings.tbl generates both the structs that hold the values and the table that drives
 * flags, variables, library options, help and shell completion. Each module takes its own
 * part of struct settings.
 *
 * Pure functions; any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SETTINGS_SETTINGS_H
#define SETTINGS_SETTINGS_H

#include <stddef.h>
#include <stdint.h>

#include "base/distance.h"

/* --- values ---------------------------------------------------------------------------------- */

#define SETTING_PATH_MAX 3900 /* leaves room for file names below the path */
#define SETTING_LIST_MAX 64
struct setting_list {
    const char *text[SETTING_LIST_MAX];
    size_t n;
};

/* The types of settings.tbl: how a value is written. */
enum setting_type {
    SETTING_TEXT, /* not empty; NULL: not given, and without a default */
    SETTING_PATH,
    SETTING_HIDDEN, /* text that may contain a secret, and is never shown */
    SETTING_SECRET, /* never shown (I14), nor taken from a command line */
    SETTING_LIST,   /* each use appends a string */
    SETTING_BOOL,
    SETTING_NUMBER,
    SETTING_SIZE,        /* 64MiB; kept in bytes */
    SETTING_MEBIBYTES,   /* a plain number; kept in bytes */
    SETTING_SIGNED,      /* a size, or a negative number */
    SETTING_DURATION,    /* 5m; kept in nanoseconds */
    SETTING_SECONDS,     /* a plain number; kept in nanoseconds */
    SETTING_MINUTES,     /* the same */
    SETTING_CHOICE,      /* one of this|that; kept as its index */
    SETTING_LEVEL,       /* enum log_level */
    SETTING_PERMISSIONS, /* four octal digits */
    SETTING_RETENTION,   /* time or revisions, by the compaction mode; 0: off */
};

/* A duration whose valid values end in "or forever" may be this. */
#define SETTING_FOREVER INT64_MAX

/* The matching C types. Strings are borrowed. */
#define SETTING_C_TEXT const char *
#define SETTING_C_PATH const char *
#define SETTING_C_HIDDEN const char *
#define SETTING_C_SECRET const char *
#define SETTING_C_LIST struct setting_list
#define SETTING_C_BOOL bool
#define SETTING_C_NUMBER uint64_t
#define SETTING_C_SIZE uint64_t
#define SETTING_C_MEBIBYTES uint64_t
#define SETTING_C_SIGNED int64_t
#define SETTING_C_DURATION uint64_t
#define SETTING_C_SECONDS uint64_t
#define SETTING_C_MINUTES uint64_t
#define SETTING_C_CHOICE uint32_t
#define SETTING_C_LEVEL uint32_t
#define SETTING_C_PERMISSIONS uint32_t
#define SETTING_C_RETENTION uint64_t

/* clang-format off */
#define PART(part) struct part##_settings {
#define SETTING(part, member, type, ...) SETTING_C_##type member;
#define END(part) };
#include "base/settings/settings.tbl"
/* clang-format on */

struct settings {
#define PART(part) struct part##_settings part;
#define END(part)
#include "base/settings/settings.tbl"
};

/* Indexes of choices, in the order of settings.tbl. */
enum { READS_LINEARIZABLE, READS_SERIALIZABLE };
enum { COMPACTION_PERIODIC, COMPACTION_REVISION };
enum { INITIAL_ACCESS_AUTO, INITIAL_ACCESS_CLOSED, INITIAL_ACCESS_OPEN };
enum { TRANSPORT_CORE, TRANSPORT_OWN };
enum { METRICS_BASIC, METRICS_EXTENSIVE };
enum { LOG_FORM_TEXT, LOG_FORM_JSON };
enum {
    OTHER_COMPACT_AUTO,
    OTHER_COMPACT_OFF,
    OTHER_COMPACT_TIME,
    OTHER_COMPACT_REVISION
};

/* Texts point to constants. */
void settings_default(struct settings *out);

/* --- the table ------------------------------------------------------------------------------- */

enum setting_group {
    SETTINGS_DATA,
    SETTINGS_STORE,
    SETTINGS_CLIENTS,
    SETTINGS_TLS,
    SETTINGS_CLUSTER,
    SETTINGS_FLEET,
    SETTINGS_AUTH,
    SETTINGS_SCRIPTS,
    SETTINGS_LIMITS,
    SETTINGS_KEEPALIVE,
    SETTINGS_OPERATION,
    SETTINGS_OTHER_NAMES,
    SETTINGS_WITHOUT_EFFECT,
    SETTINGS_GROUPS
};
extern const char *const settings_group_title[SETTINGS_GROUPS];

enum settings_taker {
    SETTINGS_SERVER = 1,  /* t4 run */
    SETTINGS_LIBRARY = 2, /* t4_options_set() */
    SETTINGS_BOTH = 3
};

struct setting {
    const char *name; /* "data-dir" */
    enum setting_type type;
    enum setting_group group;
    enum settings_taker takers;
    size_t offset;            /* in struct settings */
    const char *argument;     /* "DIR"; NULL: a switch */
    const char *default_text; /* NULL: found at run time, as the help says */
    const char *valid;        /* as in settings.tbl; people are shown setting_valid() */
    const char *help;
};

#define SETTINGS_MAX 192 /* an upper bound on settings_count */
extern const struct setting settings_table[];
extern const size_t settings_count;

/* Finds a setting by name or alias, treating - and _ alike. Returns NULL if unknown. */
const struct setting *setting_find(enum settings_taker taker, const char *name, size_t n);
/* Offers all of this taker's names as suggestions for a mistyped one. */
void settings_offer(enum settings_taker taker, struct nearest *near);
/* Another name that this taker has for it, or NULL. */
const char *setting_alias(enum settings_taker taker, const struct setting *s);
/*
 * For a flag of etcd or of a later version that we lack, returns the missing feature and
 * what to do instead. Otherwise returns NULL.
 */
const char *setting_refusal(const char *name);

#define SETTING_NAME_BYTES 64
/* "data-dir" to "T4_DATA_DIR". */
void setting_variable(const char *name, char *out, size_t n);
/* The valid values in words: "1 to 1024", "linearizable or serializable". */
void setting_valid(const struct setting *s, char *out, size_t n);

/*
 * Parses `text` and stores it, or appends it to a list. Returns NULL, or a phrase to
 * print after the text. Set values in table order: a retention's unit depends on the mode
 * before it.
 */
const char *setting_set(const struct setting *s, const char *text, struct settings *out);
/* True if `text` is a number outside the setting's range.  `bound` is then the nearer end. */
bool setting_passed_bound(const struct setting *s, const char *text, char bound[32]);

#endif
