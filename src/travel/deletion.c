/*
 * deletion.c - finds the moment before the deletion of the selected objects began.
 *
 * A deletion may take several writes: a format marks the versions between the first one and
 * the tombstone as T4_WRITE_DELETING.  Such a version would only be deleted again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "travel/travel_int.h"

#define SKIPS_MAX 8u

struct finder {
    const struct travel_context *context;
    const struct travel_request *request;
    const struct formats *formats;
    const struct past_database *database;
    struct past past;
    struct travel_series *series;
};

bool
travel_is_deleting(const struct formats *formats, const t4_kv *kv)
{
    struct t4_change change = {
        .event = T4_ON_UPDATE, .cause = "", .key = kv->key, .value = kv->value};
    struct t4_write write;

    return formats_examine(formats, &change, T4_WRITE_DELETING, &write) &&
           write.flags != 0;
}

/* The last deletion of a key. */
struct deletion {
    const struct formats *formats;
    int64_t began; /* its first write; 0: the history has none */
    int64_t
        created; /* of the object that it deleted, or else of one that came after it */
    bool exists; /* the key, at the start of the search */
    bool is_under_way;
    bool has_version; /* the history has the version before it */
};

static bool
note_version(void *arg, const t4_difference *change)
{
    struct deletion *d = arg;

    if (change->after == NULL || travel_is_deleting(d->formats, change->after)) {
        d->is_under_way |= d->began == 0 && !d->exists && change->after != NULL;
        d->began = change->revision;
        return true;
    }
    d->has_version = d->began > 0;
    d->exists |= !d->has_version;
    d->created = change->after->create_revision;
    return false;
}

static t4_status
find_last(struct finder *f, struct t4_slice key, struct deletion *d, struct error *error)
{
    struct past_view_options o = {.database = *f->database,
                                  .moment.revision = f->context->progress->present,
                                  .key = key};
    t4_status status;
    t4_moment at;

    *d = (struct deletion){.formats = f->formats};
    /* A key that exists may have millions of versions, so we skip to its creation. */
    do {
        d->created = 0;
        status = past_history(&f->past, &o, &at, note_version, d, error);
        o.moment.revision = d->created - 1;
    } while (status == T4_OK && d->began == 0 && d->created > 1);
    return status == T4_E_COMPACTED && d->exists ? T4_OK : status;
}

static t4_status
check_deletion(const struct deletion *d, struct t4_slice label, bool is_namespace,
               struct error *error)
{
    if (d->began == 0) {
        error_set(error, T4_E_NOTFOUND,
                  "%.*s %s, and the kept history has no deletion of it",
                  SLICE_ARGS(label), d->exists ? "exists" : "does not exist");
        return error_hint(error, d->exists
                                     ? TRAVEL_NAME_A_MOMENT
                                     : "check its name and namespace; t4 restore list "
                                       "shows how far back the history goes");
    }
    if (!d->has_version) {
        error_set(error, T4_E_COMPACTED,
                  "the deletion of %.*s began before the history that is kept",
                  SLICE_ARGS(label));
        return error_hint(error, "t4 restore list shows how far back the history goes");
    }
    if (!is_namespace || !d->is_under_way)
        return T4_OK;
    error_set(error, T4_E_PRECONDITION,
              "%.*s is still being deleted, so restored objects would be deleted again",
              SLICE_ARGS(label));
    return error_hint(
        error,
        "wait until it is gone, and try again; if its deletion is stuck, add "
        "--to=%" PRId64,
        d->began - 1);
}

static t4_status
find_for_key(struct finder *f, struct t4_slice key, int64_t *began, struct error *error)
{
    struct buffer label = {0};
    struct deletion d;
    struct t4_name name;
    t4_status status = find_last(f, key, &d, error);
    bool is_namespace = travel_append_label(&label, f->formats, key, &name) &&
                        (name.flags & T4_NAME_IS_NAMESPACE);

    if (status == T4_OK)
        status = check_deletion(&d, buffer_slice(&label), is_namespace, error);
    f->series->origin = owned_copy(f->series->memory, key);
    *began = d.began;
    buffer_free(&label);
    return status;
}

/* Is exactly one key selected?  Its range may be wider, if the format has several prefixes. */
static bool
find_only_key(struct selection *s, struct buffer *key)
{
    struct t4_slice next, range_end;
    struct buffer after = {0};
    unsigned found = 0;

    selection_range(s, &next, &range_end);
    for (unsigned i = 0; i < SKIPS_MAX && found < 2 && next.len > 0; i++) {
        if (!selection_has(s, next)) {
            next = selection_skip(s, next);
        } else if (found++ == 0) {
            buffer_append_slice(key, next);
            buffer_append_slice(&after, next);
            buffer_append_u8(&after, 0);
            next = buffer_slice(&after);
        }
    }
    buffer_free(&after);
    return found == 1 && next.len == 0;
}

/* Objects that went before their namespace stay deleted.  DONE: it has no key of its own. */
static t4_status
find_for_namespace(struct finder *f, int64_t *began, struct error *error)
{
    const struct travel_request *q = f->request;
    struct t4_slice none = slice_of("", 0);
    struct buffer object = {0}, key = {0};
    struct selection *s;
    t4_status status;

    buffer_append_text(&object, "namespace/");
    buffer_append_slice(&object, q->name_space);
    /* The range may pick one of several namespaces of that name, or only some objects. */
    if (selection_new(f->formats, buffer_slice(&object), none, q->key, q->range_end, &s,
                      error) != T4_OK)
        selection_new(f->formats, buffer_slice(&object), none, none, none, &s, error);
    *error = (struct error){0};
    if (s == NULL)
        status = T4_DONE;
    else if (!find_only_key(s, &key))
        status = error_set(error, T4_E_INVALID,
                           "several prefixes may have this namespace; choose one with "
                           "--prefix");
    else if (!travel_may_read(f->context, buffer_slice(&key), none))
        status = error_set(error, T4_E_DENIED,
                           "you may not read the namespace itself, so name a moment");
    else
        status = find_for_key(f, buffer_slice(&key), began, error);
    selection_free(s);
    buffer_free(&object);
    buffer_free(&key);
    return status;
}

t4_status
travel_find_deletion(const struct travel_context *c, struct travel_request *q,
                     const struct past_database *d, struct travel_series *series,
                     t4_report *report, struct error *error)
{
    struct finder f = {c, q, c->node_options->formats, d, travel_past(c), series};
    t4_status status = T4_DONE;
    struct buffer key = {0};
    int64_t began = 0;

    if (q->object.len == 0)
        status = find_for_namespace(&f, &began, error);
    else if (find_only_key(q->selection, &key))
        status = find_for_key(&f, buffer_slice(&key), &began, error);
    if (status == T4_DONE)
        status = travel_find_series(c, q, d, series, &began, report, error);
    buffer_free(&key);
    q->at = (t4_moment){.revision = began - 1};
    return status;
}
