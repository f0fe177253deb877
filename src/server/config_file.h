/*
 * config_file.h - reads a file of names and values, in YAML or JSON.
 *
 * It serves t4's settings file, etcd's configuration file and the contexts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_CONFIG_FILE_H
#define SERVER_CONFIG_FILE_H

#include "base/buffer.h"
#include "base/error.h"

#define CONFIG_NAME_MAX 80u

/* It is valid only during the callback. */
struct config_entry {
    const struct config_entry *section; /* NULL at the top */
    const char *name;
    size_t line;
    bool is_section;
    const char *value; /* commas join a list, and null is "" */
    bool is_list;
    const char *items; /* of a list, or the one value; each ends in NUL */
    size_t n_items;
    /* These two are set only with like_etcd. */
    const char *number; /* the value in decimal, if YAML reads it as a whole number */
    bool is_nested;     /* the value is or contains a mapping or a list; `value` is "" */
};

struct config_format {
    size_t max_bytes; /* of the file, and of one value */
    size_t max_entries;
    bool like_etcd; /* lowercase names, follow merge keys, and write 1.0e+3 as 1000 */
    /* Does a mapping follow this name?  It must limit the depth.  NULL: never. */
    bool (*is_section)(const struct config_entry *e);
    /* Gets a section before its entries.  The reader adds the line to an error. */
    t4_status (*take)(void *arg, const struct config_entry *e, struct error *error);
};

/* INVALID gives the line, but never a value.  NOTFOUND: the text has no entries. */
t4_status config_parse(struct t4_slice text, const struct config_format *format,
                       void *arg, struct error *error);
/* The same for a file or a pipe.  IO. */
t4_status config_read(const char *path, const struct config_format *format, void *arg,
                      struct error *error);

/* For take(): returns INVALID for a nested value. */
t4_status config_refuse_nested(struct error *error);
/* For take(): returns INVALID for a name that is not a `kind`.  `meant` may be NULL. */
t4_status config_refuse_name(const struct config_entry *e, const char *kind,
                             const char *meant, struct error *error);
/* For take(): returns INVALID unless this is the name's first value, and a usable one. */
t4_status config_check_value(const struct config_entry *e, bool is_repeated,
                             bool takes_list, struct error *error);

#endif
