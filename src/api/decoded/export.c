/*
 * export.c - orders a report's changes, and has their format write each.  See export.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/decoded/export.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/memory.h"

struct exported {
    struct t4_export change;
    int place; /* namespaces, then other objects outside them, then their contents */
    const char *danger; /* of its deletion; may be NULL */
};

void
export_prepare(struct travel_request *q, const struct export_options *o)
{
    bool has_moment = (q->at.revision | q->at.time_ms | q->at.checkpoint) != 0 ||
                      travel_has_name(q->at_mark);

    q->dry_run = true;
    q->keys_only = q->with_origins = q->with_managers = false;
    q->limit = 0;
    /* A copy also needs the objects that have not changed since. */
    if (o->name_space.len > 0 && q->op == TRAVEL_RESTORE && has_moment &&
        !q->deleted_only && q->n_keys == 0) {
        q->op = TRAVEL_READ;
        q->dry_run = false;
        q->if_revision = 0;
        memset(&q->change, 0, sizeof q->change);
    }
}

static struct t4_row
side_of(struct t4_slice key, const t4_kv *kv)
{
    if (kv == NULL)
        return (struct t4_row){.key = key};
    return (struct t4_row){.key = key,
                           .value = kv->value,
                           .create_revision = kv->create_revision,
                           .version = 1};
}

static struct exported
exported_of(const struct decoder *d, const struct export_options *o,
            const t4_difference *c)
{
    uint32_t flags = (d->show_secrets ? T4_EXPORT_SECRETS : 0) |
                     (o->form == EXPORT_COMMANDS ? T4_EXPORT_COMMAND : 0);
    struct t4_name name;

    formats_name(d->formats, c->key, slice_of("", 0), &name);
    return (struct exported){{sizeof(struct t4_export), flags, side_of(c->key, c->before),
                              side_of(c->key, c->after), o->name_space},
                             !(name.flags & T4_NAME_IS_NAMESPACE) +
                                 (name.name_space.len > 0),
                             NULL};
}

/* Deletions come first, and the rest in the order of their creation. */
static int
compare_exported(const void *left, const void *right)
{
    const struct exported *a = left, *b = right;
    const struct t4_row *x = &a->change.after, *y = &b->change.after;

    if (x->version != y->version)
        return x->version < y->version ? -1 : 1;
    if (a->place != b->place)
        return x->version > 0 ? a->place - b->place : b->place - a->place;
    if (x->create_revision != y->create_revision)
        return x->create_revision < y->create_revision ? -1 : 1;
    return slice_compare(x->key, y->key);
}

static bool
deletes_object(const struct decoder *d, const struct t4_export *c)
{
    struct t4_change change = {
        .event = T4_ON_UPDATE, .cause = "", .key = c->after.key, .value = c->after.value};
    struct t4_write write;

    formats_examine(d->formats, &change, T4_WRITE_DELETING, &write);
    return c->before.version > 0 && (c->after.version == 0 || write.flags != 0);
}

/*
 * Warnings about the written objects concern bypassing the application, which this text does
 * not do.  But a dangerous deletion is worse through it, because it spreads.
 */
static void
sift_warnings(const struct decoder *d, struct exported *all, size_t n, t4_report *r)
{
    /* The list may lack the warning that names a dangerous object. */
    bool is_unchecked = r->n_dangers > 0 && r->warned > (int64_t)r->n_warnings;
    size_t kept = 0;

    r->warned = r->missing;
    for (size_t i = 0; i < r->n_warnings; i++) {
        const t4_warning *w = r->warnings[i];
        struct exported *x = all;

        is_unchecked |= w->key.len == 0 && w->danger[0] != '\0';
        while (x < all + n && !slice_equal(x->change.after.key, w->key))
            x++;
        if (w->missing || x == all + n) {
            r->warnings[kept++] = w;
            r->warned += !w->missing;
        } else if (w->danger[0] != '\0' && deletes_object(d, &x->change)) {
            x->danger = w->danger;
        }
    }
    for (struct exported *x = all; x < all + n && is_unchecked; x++)
        if (x->danger == NULL && deletes_object(d, &x->change))
            x->danger = "unchecked";
    r->n_warnings = kept;
    r->n_dangers = 0;
}

static void
note_left_out(t4_report *r, struct t4_slice key, const struct error *why)
{
    t4_warning *w = travel_add_warning(r);
    char text[sizeof why->message + 32];

    snprintf(text, sizeof text, "it is left out: %s", why->message);
    *w = (t4_warning){key, travel_text(r, text), "", true};
    r->warned++;
    r->missing++;
}

static t4_status
refuse_size(struct error *error)
{
    error_set(error, T4_E_NOSPACE, "there are too many changes to print at once");
    error_cause(error, CAUSE_TOO_LARGE);
    return error_hint(error, "select one namespace or kind at a time");
}

static t4_status
append_all(struct buffer *out, const struct decoder *d, const struct export_options *o,
           const struct exported *all, t4_report *r, struct error *error)
{
    struct buffer text = {0};
    t4_status status = T4_OK;
    size_t needless = 0;

    for (size_t i = 0;
         i < r->n_changes + r->n_kvs && status != T4_E_DENIED && out->len <= o->max_bytes;
         i++) {
        struct error why = {0};

        if (all[i].danger != NULL && o->name_space.len == 0)
            status = error_set(
                &why, T4_E_REFUSED,
                "deleting it with kubectl could harm other objects [danger: %s]",
                all[i].danger);
        else
            status = formats_export(d->formats, &all[i].change, &text, &why);
        if (status != T4_OK) {
            note_left_out(r, all[i].change.after.key, &why);
        } else if (text.len == 0) {
            needless++;
        } else if (o->form == EXPORT_COMMANDS) {
            buffer_append_slice(out, buffer_slice(&text));
        } else {
            buffer_append_text(out, "---\n");
            decoded_append_yaml(out, buffer_slice(&text));
        }
    }
    buffer_free(&text);
    if (needless > 0)
        buffer_printf(out, "# Changes left out, because controllers make them%s: %zu\n",
                      o->name_space.len > 0 ? " or a copy does not need them" : "",
                      needless);
    if (status == T4_E_DENIED)
        return error_set(error, status,
                         "the output would contain secrets, and a mask in their place "
                         "would be applied");
    return out->len <= o->max_bytes ? T4_OK : refuse_size(error);
}

t4_status
export_report(struct buffer *out, const struct decoder *d, const struct export_options *o,
              t4_report *r, struct error *error)
{
    struct exported *all;
    t4_status status;
    size_t n = 0;

    if (r->unresolved > 0) {
        error_set(error, T4_E_PRECONDITION,
                  "later changes are in conflict, so nothing was printed");
        return error_hint(error, "a dry run lists the conflicts");
    }
    if (r->more)
        return refuse_size(error);
    all = mem_alloc((r->n_changes + r->n_kvs + 1) * sizeof *all);
    for (size_t i = 0; i < r->n_changes; i++)
        all[n++] = exported_of(d, o, r->changes[i]);
    for (size_t i = 0; i < r->n_kvs; i++)
        all[n++] = exported_of(
            d, o, &(t4_difference){.key = r->kvs[i]->key, .after = r->kvs[i]});
    qsort(all, n, sizeof *all, compare_exported);
    sift_warnings(d, all, n, r);
    buffer_append_text(out, o->form == EXPORT_COMMANDS ? "set -e\n" : "");
    status = append_all(out, d, o, all, r, error);
    mem_free(all);
    return status;
}
