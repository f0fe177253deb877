/*
 * origins.c - finds the log entries that created some revisions, for their time and origin.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/array.h"
#include "base/env/file.h"
#include "base/memory.h"
#include "tools/inspect/inspect.h"

struct wanted_revision {
    int64_t revision;
    struct buffer head; /* of its entry, encoded; empty: not found yet */
};

void
origins_want(struct origins *o, int64_t revision)
{
    array_make_room(o->wanted, o->n, o->capacity);
    o->wanted[o->n++] = (struct wanted_revision){.revision = revision};
    o->missing++;
}

void
origins_free(struct origins *o)
{
    for (size_t i = 0; i < o->n; i++)
        buffer_free(&o->wanted[i].head);
    mem_free(o->wanted);
}

static int
newest_first(const void *a, const void *b)
{
    const struct wanted_revision *x = a, *y = b;

    return (x->revision < y->revision) - (x->revision > y->revision);
}

static struct wanted_revision *
find(const struct origins *o, int64_t revision)
{
    struct wanted_revision key = {.revision = revision};

    return o->n > 0 ? bsearch(&key, o->wanted, o->n, sizeof key, newest_first) : NULL;
}

/* Later entries, such as lease grants, have the same revision but did not create it. */
static bool
changes_keys(const struct entry *e, struct byte_reader *r)
{
    struct mutation m;

    for (uint32_t i = 0; i < e->mutations && entry_next(r, &m); i++)
        if (m.space == SPACE_KEYS)
            return true;
    return false;
}

struct search {
    struct origins *origins;
    int64_t oldest, newest; /* of the missing revisions */
};

static struct search
search_for_missing(struct origins *o)
{
    struct search s = {.origins = o};

    for (size_t i = 0; i < o->n; i++) {
        if (o->wanted[i].head.len > 0)
            continue;
        s.oldest = o->wanted[i].revision;
        if (s.newest == 0)
            s.newest = s.oldest;
    }
    return s;
}

static t4_status
take_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    const struct search *s = arg;
    struct byte_reader r = reader_of(bytes);
    struct wanted_revision *w;
    struct entry e;

    if (!entry_decode_head(&r, &e))
        return error_set(error, T4_E_CORRUPT, "log entry %llu cannot be decoded",
                         (unsigned long long)index);
    w = find(s->origins, e.revision);
    if (w != NULL && w->head.len == 0 && changes_keys(&e, &r)) {
        e.mutations = 0;
        e.result.len = 0;
        entry_encode_head(&w->head, &e);
        s->origins->missing--;
    }
    return e.revision >= s->newest ? T4_E_CANCELLED : T4_OK;
}

/* Entries that cannot be read stay missing, and the store may have them. */
static void
ignore_remark(void *, bool, const struct error *)
{
}

t4_status
origins_read_directory(struct origins *o, struct env *env, const char *data_dir,
                       struct error *error)
{
    struct search s = search_for_missing(o);
    struct wal_inspection found;
    char *dir = env_path(data_dir, "wal");
    t4_status status = wal_inspect(env, dir, 1, UINT64_MAX, take_entry, ignore_remark, &s,
                                   &found, error);

    mem_free(dir);
    return status == T4_E_CANCELLED ? T4_OK : status;
}

t4_status
origins_read_store(struct origins *o, const struct stored_log *log, struct error *error)
{
    struct search s = search_for_missing(o);
    struct stored_log part = *log;

    part.from_revision = s.oldest;
    return stored_log_read(&part, take_entry, &s, error);
}

bool
origins_get(const struct origins *o, int64_t revision, struct entry *out)
{
    const struct wanted_revision *w = find(o, revision);

    if (w == NULL || w->head.len == 0)
        return false;
    return entry_head(buffer_slice(&w->head), out);
}
