/*
 * decode.h - the flags that select objects and decode values, and their output.
 *
 * A command has a struct decode_flags among its flags, and lists SELECT_FLAGS, DECODE_FLAGS
 * or both.  It decodes by itself, so it needs no t4 server.  Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_DECODE_H
#define CLI_DECODE_H

#include "api/decoded/decoded.h"
#include "cli/command.h"
#include "include/t4.h"

struct decode_flags {
    bool decode, show_secrets, brief;
    const char *object, *name_space; /* NULL, or not empty */
    const char *formats, *plugin_dir;
    struct text_list plugin_options;
};

/* `in` is the struct of the command's flags, and `member` its struct decode_flags. */
#define SELECT_FLAGS(in, member)                                                         \
    FLAG(in, member.object, "object", NAME, "KIND[/NAME]",                               \
         "only objects of this kind, or one of them, such as deployment/web"),           \
        FLAG(in, member.name_space, "namespace", NAME, "NAME",                           \
             "only objects in this namespace", .letter = 'n')
/* `help` says what --decode does.  Other members of its row may follow. */
#define DECODE_FLAGS(in, member, help, ...)                                              \
    SWITCH(in, member.decode, "decode", help, __VA_ARGS__),                              \
        SWITCH(in, member.show_secrets, "show-secrets",                                  \
               "do not mask secrets in decoded output", .only_with = "decode print")
/* For a command that prints documents. */
#define BRIEF_FLAG(in, member)                                                           \
    SWITCH(in, member.brief, "brief",                                                    \
           "leave out the fields that diffs ignore, such as managedFields",              \
           .only_with = "decode")
/* For a command without TAKES_SETTINGS.  The others have these among the settings. */
#define FORMAT_FLAGS(in, member)                                                         \
    FLAG(in, member.formats, "value-formats", NAME, "LIST",                              \
         "the plugins that decode values and select objects, as for t4 run",             \
         .variable = "T4_VALUE_FORMATS", .only_with = "decode object namespace"),        \
        FLAG(in, member.plugin_dir, "plugin-dir", PATH, "DIR",                           \
             "directory that contains these plugins", .variable = "T4_PLUGIN_DIR",       \
             .only_with = "decode object namespace"),                                    \
        FLAG(in, member.plugin_options, "plugin-option", LIST, "PLUGIN.NAME=VALUE",      \
             "a setting of theirs, such as kubernetes.prefix=/tenant",                   \
             .variable = "T4_PLUGIN_OPTION", .only_with = "decode object namespace")

static inline bool
selects_objects(const struct decode_flags *f)
{
    return f->object != NULL || f->name_space != NULL;
}

static inline struct t4_slice
slice_of_flag(const char *text)
{
    return slice_str(text != NULL ? text : "");
}

/* --- the formats of a command ------------------------------------------------------- */

struct decoding {
    struct formats *formats;
    struct formats *loaded;        /* not NULL: `formats` borrows from these */
    const char *etcd_prefix;       /* the option "prefix" of a format, or NULL */
    const struct decoder *decoder; /* NULL without --decode */
    struct decoder own;            /* always valid */
    bool has_options;              /* so the formats may differ from a server's */
    const struct invocation *v;
    const struct decode_flags *flags;
    unsigned n_noticed; /* see decoding_notice() */
    bool would_decode;
    struct selection *selection; /* NULL: all keys */
};

/*
 * Loads the formats if `f` decodes or selects.  Prints errors, and returns the exit status.
 * Always call decoding_end().
 */
int decoding_begin(struct decoding *d, const struct invocation *v,
                   const struct decode_flags *f);
void decoding_end(struct decoding *d);
/* Takes over a database's own prefix, unless that is empty. */
void decoding_use_prefix(struct decoding *d, struct t4_slice prefix);
/* Connects and asks for that prefix, if `d` needs it.  Prints errors, and returns the exit status. */
struct client_session;
int decoding_ask_prefix(struct decoding *d, struct client_session *s);
/* Call it for values that are printed as stored.  decoding_end() may then suggest --decode. */
void decoding_notice(struct decoding *d, struct t4_slice key, struct t4_slice value);
/* For a client command: refuses the output formats that cannot be decoded. */
int decoding_check_form(const struct decoding *d);
/*
 * Sets d->selection, and narrows the range to it.  That is a range as in etcd, and an empty
 * key stands for all keys.  Prints errors, and returns the exit status.
 */
int decoding_select(struct decoding *d, struct t4_slice *key, struct t4_slice *range_end);
/* Is this one of the settings that decoding_begin() reads? */
bool is_format_setting(const char *name);

/* --- text --------------------------------------------------------------------------- */

static inline struct t4_row
row_of_kv(struct t4_slice key, const t4_kv *kv)
{
    return (struct t4_row){key,         kv->value, kv->create_revision, kv->mod_revision,
                           kv->version, kv->lease};
}

/* Appends "Deployment shop/web" or, if no format knows the key, the key.  Unescaped. */
void append_label(struct buffer *out, const struct decoder *d, struct t4_slice key,
                  struct t4_slice value);
/*
 * Appends a line for each field that differs, or one for the whole value if it has no
 * fields.  Each begins with `indent`.  A row that does not exist is NULL.  An object that
 * is created or deleted gets no line, because its label says enough.
 */
void append_changes(struct buffer *out, const struct decoder *d,
                    const struct t4_row *before, const struct t4_row *after,
                    const char *indent);
/* The same for a history, which shows the first version of an object as YAML. */
void append_version(struct buffer *out, const struct decoder *d,
                    const struct t4_row *before, const struct t4_row *after);
#define DECODE_INDENT "    "
/* `tool` is the program that wrote `after`, or empty.  Either row may be NULL. */
struct t4_write manager_of(const struct decoder *d, const struct t4_row *before,
                           const struct t4_row *after);

/* --- whole values, as a stream of YAML or JSON documents ---------------------------- */

struct documents {
    const struct decoder *decoder;
    bool json, brief;
    bool value_only; /* omit the key of a value that no format knows */
    uint64_t count, failed;
    bool has_masked;
};

void documents_print(struct documents *out, const struct t4_row *row);
/* CORRUPT: some values could not be decoded. */
t4_status documents_end(const struct documents *out, const struct invocation *v,
                        struct error *error);

/* --- members of a JSON object ------------------------------------------------------- */

/* Writes "fields" if both rows exist and have fields. */
void write_fields(struct buffer *out, const struct decoder *d,
                  const struct t4_row *before, const struct t4_row *after);

#endif
