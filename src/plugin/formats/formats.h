/*
 * formats.h - the value formats of a process, asked in turn (ABI: t4_format_ops).
 *
 * Every function accepts NULL for `f`, which means that no format is loaded.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef PLUGIN_FORMATS_FORMATS_H
#define PLUGIN_FORMATS_FORMATS_H

#include "base/buffer.h"
#include "plugin/plugin.h"

#define FORMATS_DEFAULT "kubernetes"

struct formats;
struct selection;

/*
 * `names` are separated by commas, or "none".  NULL: the default, if it is installed.
 * Settings have their plugin's name, as in "kubernetes.prefix".  *out may become NULL.
 */
t4_status formats_load(const char *dir, const char *names,
                       const struct plugin_setting *settings, size_t n_settings,
                       struct formats **out, struct error *error);
void formats_free(struct formats *f);
/*
 * The same formats for objects below other prefixes.  Free *out before the formats that were
 * loaded.  It is NULL if `prefixes` is empty.  Does not block.
 */
#define FORMATS_PREFIX_MAX 16384
t4_status formats_with_prefix(const struct formats *f, struct t4_slice prefixes,
                              struct formats **out, struct error *error);
/* Empty unless `f` comes from formats_with_prefix(). */
struct t4_slice formats_prefix(const struct formats *f);
/* Copies a role's table.  INVALID: a required function is missing. */
t4_status formats_role(const struct plugin *p, const char *role_name,
                       struct t4_format_ops *ops, struct error *error);

/* Returns the name of the format that knows the key, or NULL.  `value` may be empty. */
const char *formats_name(const struct formats *f, struct t4_slice key,
                         struct t4_slice value, struct t4_name *out);
/* Appends "Deployment shop/web", unescaped. */
void formats_write_label(struct buffer *out, const struct t4_name *name);
/* Writes the name as a JSON object, with json_writer.h. */
void formats_write_name(struct buffer *out, const char *member, const char *format,
                        const struct t4_name *name);

/*
 * Appends the value as JSON; `flags` are T4_RENDER_*.  After an error, `out` is unchanged.
 * NOTFOUND: no format knows the value.  After any other error it may hold a secret, so do
 * not show its bytes instead.
 */
t4_status formats_render(const struct formats *f, const struct t4_row *row,
                         uint32_t flags, struct buffer *out, struct error *error);
/* The most that formats_render() appends for a value of this length. */
size_t formats_render_bound(size_t length);

/* Sets the `wanted` T4_WRITE_* that apply.  False: no format knows the write. */
bool formats_examine(const struct formats *f, const struct t4_change *change,
                     uint32_t wanted, struct t4_write *out);

/* Reports an object's T4_LINK_*.  False: its value hides some of them. */
bool formats_links(const struct formats *f, const struct t4_row *row, t4_link_fn *fn,
                   void *arg);
/* Replaces `out` with a manifest, with commands, or with nothing.  DENIED: it has a secret. */
t4_status formats_export(const struct formats *f, const struct t4_export *change,
                         struct buffer *out, struct error *error);

/* Lets every format warn about a restore. */
t4_status formats_review(const struct formats *f, const struct t4_review *review,
                         struct error *error);

/* Sets a T4_MATCH_*.  A NULL change only checks the filter.  INVALID: it cannot be used. */
t4_status formats_match(const struct formats *f, const struct t4_filter *filter,
                        const struct t4_change *change, uint32_t *verdict,
                        struct error *error);
/* Replaces `out` with the reversed value.  NOTFOUND: no format can merge these values. */
t4_status formats_reverse(const struct formats *f, const struct t4_reversal *reversal,
                          struct buffer *out, uint32_t *outcome, struct error *error);

/* --- selections: one thread at a time ----------------------------------------------- */

/*
 * Selects the objects "KIND" or "KIND/NAME" in a namespace, within a range.  Any of the
 * three may be empty.  *out is NULL if both `object` and `name_space` are.  INVALID: no
 * format can select them.
 */
t4_status selection_new(const struct formats *f, struct t4_slice object,
                        struct t4_slice name_space, struct t4_slice key,
                        struct t4_slice range_end, struct selection **out,
                        struct error *error);
/* Leaves only the keys within a range.  False: none can be left. */
bool selection_narrow(struct selection *s, struct t4_slice key,
                      struct t4_slice range_end);
void selection_free(struct selection *s);
/*
 * A range, as in etcd, that contains all selected keys.  This is what a caller must be
 * allowed to read.  It is a single key, with an empty range_end, for one named object.
 */
void selection_range(const struct selection *s, struct t4_slice *key,
                     struct t4_slice *range_end);
/* A NULL selection has every key. */
bool selection_has(struct selection *s, struct t4_slice key);
/*
 * For a key that is not selected: where a scan can go on, valid until the next call.
 * Empty: no greater key is selected.
 */
struct t4_slice selection_skip(struct selection *s, struct t4_slice key);

#endif
