/*
 * event.c - turns a log entry, or a version of a key, into events.  Each is encoded at
 * most once per variant, and shared.
 *
 * There are two variants, with and without the previous key value.  Each is encoded when
 * the first watcher needs it, into a block of its exact size, which all watchers refer
 * to.  Previous values are read at mod_revision - 1, and the value of a version only when
 * it is needed.  The reader for that lives for one slice of entries, because a reader
 * that is held keeps the engine from reusing space.
 *
 * Entry points: events_of_entry(), events_of_version(), events_end_slice().  Runs in the hub's turn.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/watch/watch_int.h"

/* One change of a key, on its way to the watchers that match it. */
struct event {
    struct watch_hub *hub;
    int type;
    struct key_value kv;
    bool recreates;  /* VERSION_RECREATES */
    bool is_scanned; /* kv.value points into the reader, which has the whole range */
    /* Without and with the previous key value; NULL: not needed yet. */
    struct block *encoded[2];
    t4_status status; /* from reading values */
};

t4_status
events_begin_slice(struct watch_hub *h, struct error *error)
{
    t4_status status = T4_OK;

    if (!h->reading) {
        h->reads_all = mvcc_is_complete(h->options.mvcc);
        status = mvcc_read_begin(h->options.mvcc, &h->reader);
    }
    if (status != T4_OK)
        return error_set(error, status, "a watch cannot read the storage engine: %s",
                         status_text(status));
    h->reading = true;
    return T4_OK;
}

/* Reads the key's newest version at or below the revision. */
static t4_status
read_version(struct watch_hub *h, struct t4_slice key, int64_t revision, bool is_previous,
             struct version *v)
{
    struct error error;
    t4_status status = events_begin_slice(h, &error);

    if (status != T4_OK)
        return status;
    buffer_clear(&h->ikey);
    buffer_append_u8(&h->ikey, SPACE_KEYS);
    buffer_append_slice(&h->ikey, key);
    return (is_previous ? mvcc_get_previous : mvcc_get)(
        &h->reader, buffer_slice(&h->ikey), (uint64_t)revision, v);
}

static void
set_version(struct key_value *kv, const struct version *v)
{
    kv->value = v->value;
    kv->create_revision = v->create_revision;
    kv->mod_revision = (int64_t)v->stamp;
    kv->version = v->version;
    kv->lease = v->lease;
}

/*
 * Reads the key's value before this revision; NOTFOUND: there was none, or it is
 * compacted.
 */
static t4_status
previous(const struct event *e, struct key_value *prev)
{
    struct watch_hub *h = e->hub;
    const struct key_value *kv = &e->kv;
    struct version v;
    t4_status status;

    /* Fetch before reading: a reader does not see what arrives after it began. */
    if (!e->is_scanned && !(h->reading && h->reads_all)) {
        if (h->options.fetch != NULL && !mvcc_is_complete(h->options.mvcc))
            h->options.fetch(h->options.fetch_arg, kv->key, kv->mod_revision - 1);
        events_end_slice(h); /* this reader began before the fetch */
    }
    status = read_version(h, kv->key, kv->mod_revision - 1, true, &v);
    if (status != T4_OK)
        return status;
    if (kv->mod_revision - 1 < mvcc_compacted(h->options.mvcc) ||
        v.flags & VERSION_TOMBSTONE)
        return T4_E_NOTFOUND;
    prev->key = kv->key;
    set_version(prev, &v);
    return T4_OK;
}

/*
 * Reads the value of a version that a scan has found; scan.c makes sure that it is still
 * there.
 */
static t4_status
read_value(struct event *e)
{
    struct key_value *kv = &e->kv;
    struct version v;
    t4_status status = read_version(e->hub, kv->key, kv->mod_revision, false, &v);

    if (status == T4_E_NOTFOUND ||
        (status == T4_OK &&
         (v.stamp != (uint64_t)kv->mod_revision || v.flags & VERSION_TOMBSTONE)))
        return T4_E_CORRUPT;
    if (status != T4_OK)
        return status;
    set_version(kv, &v);
    e->recreates = v.flags & VERSION_RECREATES;
    e->hub->bytes_read += v.value.len;
    return T4_OK;
}

/* Returns false if the key certainly did not exist before, without looking it up. */
static bool
may_have_previous(const struct event *e)
{
    return e->type == WIRE_EVENT_DELETE || e->kv.create_revision != e->kv.mod_revision;
}

static struct block *
encoded(struct event *e, bool with_previous)
{
    struct block **b;
    struct key_value prev;
    bool has = false;

    with_previous = with_previous && may_have_previous(e);
    b = &e->encoded[with_previous];
    if (*b != NULL)
        return *b;
    if (with_previous) {
        t4_status status = previous(e, &prev);

        has = status == T4_OK;
        if (status != T4_OK && status != T4_E_NOTFOUND)
            e->status = status;
    }
    *b = wire_event_field(e->type, &e->kv, has ? &prev : NULL, e->hub->memory);
    return *b;
}

/* The index must not change while it is walked, so the watcher is moved after this entry. */
static void
refuse(struct watch_hub *h, struct watcher *w, int64_t revision)
{
    if (queue_has_revision(w, revision))
        queue_undo(w);
    w->refused = true;
    w->next = revision;
    w->refused_next = h->refused;
    h->refused = w;
}

/*
 * Only one watcher of a stream may exceed the stream's bound with an entry, and only one of
 * all may exceed the hub's.  Otherwise thousands that all have room for the first key of a
 * large delete would each get all of it.
 */
static bool
may_take(struct watch_hub *h, struct watcher *w, int64_t revision)
{
    struct watch_stream *s = w->stream;

    if (queue_has_room(s))
        return true;
    if (!queue_has_revision(w, revision) || s->owner != w || s->owner_entry != h->entries)
        return false;
    if (h->backlog > h->options.revision_bytes && h->owner_entry != h->entries) {
        h->owner = w;
        h->owner_entry = h->entries;
    }
    return h->backlog <= h->options.revision_bytes || h->owner == w;
}

/* A watcher gets a revision whole or not at all: without room, it becomes unsynced there. */
static void
give(struct watcher *w, void *arg)
{
    struct watch_stream *s = w->stream;
    struct event *e = arg;
    struct watch_hub *h = e->hub;
    int64_t revision = e->kv.mod_revision;
    const struct batch *b;

    if (w->refused || revision < w->next ||
        (e->type == WIRE_EVENT_PUT ? w->no_put : w->no_delete))
        return;
    if (!may_take(h, w, revision)) {
        refuse(h, w, revision);
        return;
    }
    if (s->owner_entry != h->entries) {
        s->owner = w;
        s->owner_entry = h->entries;
    }
    queue_event(w, revision, encoded(e, w->prev_kv));
    b = w->last;
    w->is_overwhelmed =
        b->charge - b->charge_before > h->options.revision_bytes ||
        (!w->fragment && b->events.length > RESPONSE_BYTES_MAX - HEAD_ROOM);
    if (w->is_overwhelmed)
        refuse(h, w, revision);
}

/* Gives the event to all watchers that match it. */
static t4_status
give_out(struct event *e, struct watch_index *ix, struct error *error)
{
    watch_index_match(ix, e->kv.key, give, e);
    for (int k = 0; k < 2; k++)
        if (e->encoded[k] != NULL)
            block_unref(e->encoded[k]);
    if (e->status == T4_OK)
        return T4_OK;
    return error_set(
        error, e->status,
        "a watch cannot read a key's value at revision %lld, or before it: %s",
        (long long)e->kv.mod_revision, status_text(e->status));
}

/* Also precedes the put of a key that its revision has deleted first, which stores only the put. */
static t4_status
give_deletion(struct watch_hub *h, struct watch_index *ix, struct t4_slice key,
              int64_t revision, bool is_scanned, struct error *error)
{
    struct event e = {.hub = h,
                      .is_scanned = is_scanned,
                      .type = WIRE_EVENT_DELETE,
                      .kv = {.key = key, .mod_revision = revision}};

    return give_out(&e, ix, error);
}

t4_status
events_of_entry(struct watch_hub *h, struct watch_index *ix, struct t4_slice bytes,
                int64_t *revision, struct error *error)
{
    struct byte_reader r = reader_of(bytes);
    struct entry entry;
    struct mutation m;

    if (!entry_decode_head(&r, &entry))
        return error_set(error, T4_E_CORRUPT, "an entry of the log cannot be decoded");
    h->entries++;
    *revision = entry.revision;
    for (uint32_t i = 0; i < entry.mutations; i++) {
        struct event e = {.hub = h, .status = T4_OK};
        t4_status status = T4_OK;

        if (!entry_next(&r, &m))
            return error_set(error, T4_E_CORRUPT,
                             "entry %llu of the log cannot be decoded",
                             (unsigned long long)entry.index);
        if (m.space != SPACE_KEYS)
            continue;
        e.type = m.flags & MUTATION_TOMBSTONE ? WIRE_EVENT_DELETE : WIRE_EVENT_PUT;
        e.kv = (struct key_value){.key = m.key,
                                  .value = m.value,
                                  .create_revision = m.create_revision,
                                  .mod_revision = entry.revision,
                                  .version = m.version,
                                  .lease = m.lease};
        if (m.flags & MUTATION_RECREATES)
            status = give_deletion(h, ix, m.key, entry.revision, false, error);
        if (status == T4_OK)
            status = give_out(&e, ix, error);
        if (status != T4_OK)
            return status;
    }
    return T4_OK;
}

/* A previous value may have to come from the disk. */
static void
count_watcher(struct watcher *w, void *count)
{
    *(size_t *)count += w->prev_kv ? 16 : 1;
}

size_t
events_cost(struct watch_hub *h, struct t4_slice bytes, size_t most)
{
    struct byte_reader r = reader_of(bytes);
    struct entry entry;
    struct mutation m;
    size_t cost;

    if (!entry_decode_head(&r, &entry))
        return SIZE_MAX;
    cost = 1 + (size_t)entry.mutations + bytes.len / 1024;
    for (uint32_t i = 0; i < entry.mutations && cost <= most && entry_next(&r, &m); i++)
        if (m.space == SPACE_KEYS)
            watch_index_match(&h->synced, m.key, count_watcher, &cost);
    return cost;
}

t4_status
events_of_version(struct watch_hub *h, struct watch_index *ix, struct t4_slice key,
                  int64_t revision, bool deleted, struct error *error)
{
    struct event e = {.hub = h,
                      .type = WIRE_EVENT_PUT,
                      .kv = {.key = key, .mod_revision = revision},
                      .is_scanned = true};

    if (deleted)
        return give_deletion(h, ix, key, revision, true, error);
    e.status = read_value(&e);
    if (e.status == T4_OK && !may_have_previous(&e)) {
        /* Versions from before data format 7 lack the flag. */
        t4_status status = e.recreates ? T4_OK : previous(&e, &(struct key_value){});

        if (status == T4_OK && give_deletion(h, ix, key, revision, true, error) != T4_OK)
            return error->status;
        if (status != T4_OK && status != T4_E_NOTFOUND)
            e.status = status;
    }
    return give_out(&e, ix, error);
}

void
events_end_slice(struct watch_hub *h)
{
    if (h->reading)
        mvcc_read_end(&h->reader);
    h->reading = false;
}
