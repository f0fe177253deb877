/*
 * formats.c - loads value formats, and asks them in turn.  See formats.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/formats/formats.h"

#include <string.h>

#include "base/encode.h"
#include "base/json_writer.h"
#include "base/memory.h"

#define FORMATS_MAX 8
#define RENDER_GROWTH 32       /* a field of two bytes can have a long name */
#define RENDER_EXTRA (4 << 20) /* a small value may be a compressed large one */

struct format {
    struct plugin *plugin;
    const char *name;
    void *state;
    struct t4_format_ops ops;
};

struct formats {
    size_t n;
    struct format at[FORMATS_MAX];
    struct buffer prefix; /* not empty: the plugins are borrowed */
};

#define EACH_FORMAT(each, f)                                                             \
    for (const struct format *each = (f) != NULL ? (f)->at : NULL;                       \
         each != NULL && each < (f)->at + (f)->n; each++)

t4_status
formats_role(const struct plugin *p, const char *role_name, struct t4_format_ops *ops,
             struct error *error)
{
    t4_status st = plugin_role(p, T4_ROLE_FORMAT, role_name, ops, sizeof *ops, error);

    if (st != T4_OK ||
        (ops->name && ops->render && (!ops->with_prefix || ops->prefix_free) &&
         (!ops->select || (ops->next && ops->selection_free))))
        return st;
    error_set(error, T4_E_INVALID, "value format \"%s\": its table lacks a function",
              role_name);
    return error_hint(error, "set name and render; with select, also set next and "
                             "selection_free; with with_prefix, also prefix_free");
}

/* Loads the first plugin that `list` names. */
static t4_status
load_one(struct formats *f, const char *dir, const char *list,
         const struct plugin_setting *settings, size_t n_settings, struct error *error)
{
    struct format *format = &f->at[f->n];
    struct plugin_setting *own;
    size_t length = strcspn(list, ","), n = 0;
    char name[64] = ""; /* a truncated name is still too long to load */
    t4_status st;

    if (f->n == FORMATS_MAX)
        return error_set(error, T4_E_INVALID,
                         "--value-formats names more than %d plugins", FORMATS_MAX);
    memcpy(name, list, length < sizeof name ? length : sizeof name - 1);
    for (size_t i = 0; i < f->n; i++)
        if (strcmp(f->at[i].name, name) == 0)
            return error_set(error, T4_E_INVALID, "--value-formats names %s twice", name);
    own = plugin_own_settings(name, settings, n_settings, &n);
    st = plugin_search(dir, name, own, n, &format->plugin, error);
    mem_free(own);
    if (st != T4_OK)
        return st;
    f->n++;
    format->name = plugin_descriptor(format->plugin)->name;
    format->state = plugin_state(format->plugin);
    return formats_role(format->plugin, name, &format->ops, error);
}

t4_status
formats_load(const char *dir, const char *names, const struct plugin_setting *settings,
             size_t n_settings, struct formats **out, struct error *error)
{
    const char *list = names != NULL ? names : FORMATS_DEFAULT;
    struct formats *f;
    t4_status st;

    *out = NULL;
    if (strcmp(list, "none") == 0 ||
        (names == NULL && n_settings == 0 && !plugin_is_installed(dir, list)))
        return T4_OK;
    f = mem_zalloc(sizeof *f);
    st = load_one(f, dir, list, settings, n_settings, error);
    while (st == T4_OK && (list = strchr(list, ',')) != NULL)
        st = load_one(f, dir, ++list, settings, n_settings, error);
    if (st == T4_OK)
        *out = f;
    else
        formats_free(f);
    return st;
}

void
formats_free(struct formats *f)
{
    if (f == NULL)
        return;
    while (f->n > 0) {
        struct format *format = &f->at[--f->n];

        if (f->prefix.len == 0)
            plugin_unload(format->plugin);
        else if (format->ops.with_prefix != NULL)
            format->ops.prefix_free(format->state);
    }
    buffer_free(&f->prefix);
    mem_free(f);
}

t4_status
formats_with_prefix(const struct formats *f, struct t4_slice prefixes,
                    struct formats **out, struct error *error)
{
    struct formats *copy;

    *out = NULL;
    if (prefixes.len == 0)
        return T4_OK;
    if (prefixes.len > FORMATS_PREFIX_MAX || !utf8_valid(prefixes))
        return error_set(error, T4_E_INVALID,
                         "etcd_prefix must be text of at most %d bytes",
                         FORMATS_PREFIX_MAX);
    copy = mem_zalloc(sizeof *copy);
    buffer_append_slice(&copy->prefix, prefixes);
    EACH_FORMAT (format, f) {
        t4_status st = T4_OK;

        copy->at[copy->n] = *format;
        if (format->ops.with_prefix != NULL)
            st = format->ops.with_prefix(format->state, &(struct t4_call){.error = error},
                                         prefixes, &copy->at[copy->n].state);
        if (st != T4_OK) {
            formats_free(copy);
            return st;
        }
        copy->n++;
    }
    *out = copy;
    return T4_OK;
}

struct t4_slice
formats_prefix(const struct formats *f)
{
    return f != NULL ? buffer_slice(&f->prefix) : slice_of("", 0);
}

/* --- names and values --------------------------------------------------------------- */

const char *
formats_name(const struct formats *f, struct t4_slice key, struct t4_slice value,
             struct t4_name *out)
{
    EACH_FORMAT (format, f) {
        *out = (struct t4_name){.size = sizeof *out};
        if (format->ops.name(format->state, key, value, out) == T4_OK) {
            if (out->shared > key.len)
                out->shared = 0;
            return format->name;
        }
    }
    *out = (struct t4_name){0};
    return NULL;
}

void
formats_write_label(struct buffer *out, const struct t4_name *name)
{
    buffer_append_slice(out, name->kind);
    if (name->name_space.len > 0 || name->name.len > 0)
        buffer_append_u8(out, ' ');
    buffer_append_slice(out, name->name_space);
    if (name->name_space.len > 0)
        buffer_append_u8(out, '/');
    buffer_append_slice(out, name->name);
}

void
formats_write_name(struct buffer *out, const char *member, const char *format,
                   const struct t4_name *name)
{
    jw_object(out, member);
    jw_text(out, "format", format);
    jw_string(out, "kind", name->kind);
    if (name->group.len > 0)
        jw_string(out, "group", name->group);
    if (name->name_space.len > 0)
        jw_string(out, "namespace", name->name_space);
    jw_string(out, "name", name->name);
    if (name->flags & T4_NAME_IS_NAMESPACE)
        jw_bool(out, "is_namespace", true);
    jw_object_end(out);
}

size_t
formats_render_bound(size_t length)
{
    return RENDER_GROWTH * length + RENDER_EXTRA;
}

struct rendering {
    struct buffer *out;
    size_t end;
    bool is_too_long;
};

static t4_status
take_part(void *arg, struct t4_slice part)
{
    struct rendering *r = arg;

    r->is_too_long |= part.len > r->end - r->out->len;
    if (r->is_too_long)
        return T4_E_NOMEM;
    buffer_append_slice(r->out, part);
    return T4_OK;
}

t4_status
formats_render(const struct formats *f, const struct t4_row *row, uint32_t flags,
               struct buffer *out, struct error *error)
{
    size_t start = out->len;

    EACH_FORMAT (format, f) {
        struct rendering r = {out, start + formats_render_bound(row->value.len), false};
        struct error why = {0};
        t4_status st = format->ops.render(format->state, &(struct t4_call){.error = &why},
                                          row, flags, take_part, &r);

        if (st == T4_OK && !r.is_too_long && out->len > start)
            return T4_OK;
        out->len = start;
        if (st != T4_E_NOTFOUND)
            return error_set(error, T4_E_CORRUPT, "%s cannot decode the value: %s",
                             format->name,
                             r.is_too_long            ? "the result is too long"
                             : why.message[0] != '\0' ? why.message
                                                      : "it is damaged");
    }
    return error_set(error, T4_E_NOTFOUND, "no value format knows the value");
}

bool
formats_examine(const struct formats *f, const struct t4_change *change, uint32_t wanted,
                struct t4_write *out)
{
    EACH_FORMAT (format, f) {
        *out = (struct t4_write){.size = sizeof *out};
        if (format->ops.examine != NULL &&
            format->ops.examine(format->state, change, wanted, out) == T4_OK) {
            out->flags &= wanted;
            out->tool[out->flags & T4_WRITE_TOOL ? sizeof out->tool - 1 : 0] = '\0';
            return true;
        }
    }
    *out = (struct t4_write){0};
    return false;
}

bool
formats_links(const struct formats *f, const struct t4_row *row, t4_link_fn *fn,
              void *arg)
{
    EACH_FORMAT (format, f) {
        t4_status st = format->ops.links != NULL
                           ? format->ops.links(format->state, row, fn, arg)
                           : T4_E_NOTFOUND;

        if (st != T4_E_NOTFOUND)
            return st == T4_OK;
    }
    return true;
}

t4_status
formats_export(const struct formats *f, const struct t4_export *change,
               struct buffer *out, struct error *error)
{
    size_t length = change->before.value.len + change->after.value.len;

    EACH_FORMAT (format, f) {
        struct rendering r = {out, formats_render_bound(length), false};
        t4_status st = T4_E_NOTFOUND;

        buffer_clear(out);
        if (format->ops.export_change != NULL)
            st = format->ops.export_change(
                format->state, &(struct t4_call){.error = error}, change, take_part, &r);
        if (r.is_too_long)
            return error_set(error, T4_E_NOSPACE, "it is too large");
        if (st != T4_E_NOTFOUND)
            return st;
    }
    return error_set(error, T4_E_NOTFOUND, "no value format knows it");
}

t4_status
formats_review(const struct formats *f, const struct t4_review *review,
               struct error *error)
{
    EACH_FORMAT (format, f) {
        struct error why = {0};
        t4_status st = format->ops.review == NULL
                           ? T4_OK
                           : format->ops.review(format->state,
                                                &(struct t4_call){.error = &why}, review);

        if (st != T4_OK && st != T4_E_NOTFOUND)
            return error_set(error, st, "%s cannot check the restore: %s", format->name,
                             why.message[0] != '\0' ? why.message : status_text(st));
    }
    return T4_OK;
}

t4_status
formats_match(const struct formats *f, const struct t4_filter *filter,
              const struct t4_change *change, uint32_t *verdict, struct error *error)
{
    EACH_FORMAT (format, f) {
        t4_status st = T4_E_NOTFOUND;

        if (format->ops.match != NULL)
            st = format->ops.match(format->state, &(struct t4_call){.error = error},
                                   filter, change, verdict);
        if (st != T4_E_NOTFOUND)
            return st;
    }
    *verdict = T4_MATCH_NO;
    if (change != NULL)
        return T4_OK;
    error_set(error, T4_E_INVALID, "no value format can select by manager or label");
    return error_hint(error, "check the setting value-formats");
}

t4_status
formats_reverse(const struct formats *f, const struct t4_reversal *reversal,
                struct buffer *out, uint32_t *outcome, struct error *error)
{
    size_t length = reversal->before.value.len + reversal->now.value.len;

    EACH_FORMAT (format, f) {
        struct rendering r = {out, formats_render_bound(length), false};
        struct error why = {0};
        t4_status st = T4_E_NOTFOUND;

        buffer_clear(out);
        *outcome = 0;
        if (format->ops.reverse != NULL)
            st = format->ops.reverse(format->state, &(struct t4_call){.error = &why},
                                     reversal, take_part, &r, outcome);
        if (st == T4_E_NOTFOUND || r.is_too_long)
            continue;
        if (st == T4_OK)
            return st;
        return error_set(error, st, "%s cannot reverse a change: %s", format->name,
                         why.message[0] != '\0' ? why.message : status_text(st));
    }
    return T4_E_NOTFOUND;
}

/* --- selections --------------------------------------------------------------------- */

struct selection {
    const struct format *format;
    struct t4_selection *handle;
    struct buffer first, end; /* an empty `end` means unbounded */
    struct buffer skip;
};

/* Appends the exclusive end of a range, or nothing if it has none. */
static void
append_end(struct buffer *out, struct t4_slice key, struct t4_slice range_end)
{
    if (range_end.len == 0) {
        buffer_append_slice(out, key);
        buffer_append_u8(out, 0);
    } else if (range_end.len > 1 || range_end.data[0] != 0) {
        buffer_append_slice(out, range_end);
    }
}

static bool
is_beyond(const struct selection *s, struct t4_slice key)
{
    return s->end.len > 0 && slice_compare(key, buffer_slice(&s->end)) >= 0;
}

bool
selection_narrow(struct selection *s, struct t4_slice key, struct t4_slice range_end)
{
    struct buffer end = {0};

    if (key.len == 0)
        return true;
    if (slice_compare(key, buffer_slice(&s->first)) > 0) {
        buffer_assign(&s->first, key);
    }
    append_end(&end, key, range_end);
    if (end.len > 0 && (s->end.len == 0 ||
                        slice_compare(buffer_slice(&end), buffer_slice(&s->end)) < 0)) {
        buffer_assign(&s->end, buffer_slice(&end));
    }
    buffer_free(&end);
    return !is_beyond(s, buffer_slice(&s->first));
}

static struct t4_selector
selector_of(struct t4_slice object, struct t4_slice name_space)
{
    struct t4_selector s = {.size = sizeof s, .kind = object, .name_space = name_space};
    const uint8_t *slash = object.len > 0 ? memchr(object.data, '/', object.len) : NULL;

    if (slash != NULL) {
        s.kind.len = (size_t)(slash - object.data);
        s.name = slice_of(slash + 1, object.len - s.kind.len - 1);
    }
    return s;
}

t4_status
selection_new(const struct formats *f, struct t4_slice object, struct t4_slice name_space,
              struct t4_slice key, struct t4_slice range_end, struct selection **out,
              struct error *error)
{
    struct t4_selector selector = selector_of(object, name_space);

    *out = NULL;
    if (object.len == 0 && name_space.len == 0)
        return T4_OK;
    /* An empty shell variable must not widen a restore to the whole kind. */
    if (object.len > 0 && (selector.kind.len == 0 || object.data[object.len - 1] == '/'))
        return error_set(error, T4_E_INVALID,
                         "write the object as KIND or KIND/NAME, such as deployment/web");
    EACH_FORMAT (format, f) {
        struct selection s = {.format = format};
        struct t4_slice own_key = {0}, own_end = {0};
        t4_status st = T4_E_NOTFOUND;

        if (format->ops.select != NULL)
            st = format->ops.select(format->state, &(struct t4_call){.error = error},
                                    &selector, &s.handle, &own_key, &own_end);
        if (st == T4_E_NOTFOUND)
            continue;
        if (st != T4_OK)
            return st;
        buffer_append_u8(&s.first, 0);
        selection_narrow(&s, own_key, own_end);
        *out = mem_alloc(sizeof s);
        **out = s;
        if (selection_narrow(*out, key, range_end))
            return T4_OK;
        selection_free(*out);
        *out = NULL;
        error_set(error, T4_E_INVALID,
                  "these objects are stored outside the given range of keys");
        return error_cause(error, CAUSE_OUTSIDE_RANGE);
    }
    error_set(error, T4_E_INVALID, "no value format can select these objects");
    return error_hint(error, "check the kind, and the setting value-formats");
}

void
selection_free(struct selection *s)
{
    if (s == NULL)
        return;
    s->format->ops.selection_free(s->handle);
    buffer_free(&s->first);
    buffer_free(&s->end);
    buffer_free(&s->skip);
    mem_free(s);
}

void
selection_range(const struct selection *s, struct t4_slice *key,
                struct t4_slice *range_end)
{
    struct t4_slice end = buffer_slice(&s->end);

    *key = buffer_slice(&s->first);
    if (end.len == key->len + 1 && end.data[key->len] == 0 && slice_has_prefix(end, *key))
        *range_end = (struct t4_slice){0};
    else
        *range_end = end.len > 0 ? end : slice_of("", 1);
}

bool
selection_has(struct selection *s, struct t4_slice key)
{
    struct t4_slice after;

    return s == NULL ||
           (slice_compare(key, buffer_slice(&s->first)) >= 0 && !is_beyond(s, key) &&
            s->format->ops.next(s->handle, key, &after) == T4_OK);
}

struct t4_slice
selection_skip(struct selection *s, struct t4_slice key)
{
    struct t4_slice after = {0};
    struct buffer next = {0}; /* `key` may be the previous result */

    if (slice_compare(key, buffer_slice(&s->first)) < 0)
        return buffer_slice(&s->first);
    if (s->format->ops.next(s->handle, key, &after) != T4_OK && after.len == 0)
        return after;
    /* A faulty plugin must not make a scan go round in circles. */
    if (slice_compare(after, key) > 0)
        buffer_append_slice(&next, after);
    else
        append_end(&next, key, (struct t4_slice){0});
    buffer_free(&s->skip);
    s->skip = next;
    if (is_beyond(s, buffer_slice(&next)))
        return (struct t4_slice){0};
    return buffer_slice(&next);
}
