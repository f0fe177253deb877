/*
 * engine.c - adopts a storage engine's table, and makes calls through it.
 *
 * The table comes from a plugin that may be older or newer than the server.  So we copy
 * it into one of our own size, where members that the plugin lacks are NULL.  Some of
 * them have a fallback (stats, defragment, and sync for an engine that keeps nothing);
 * for the others, the open fails and names them.  After that, each call is one indirect
 * call.  Only failures cost more, because we then add to the plugin's message what the
 * caller needs to know.  The memory engine: memory.c.
 *
 * Entry points: engine_open(), then everything in engine.h.  Runs on any thread, as
 * engine.h says; nothing here changes after engine_verify_with().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/engine/engine.h"

#include <errno.h>
#include <stddef.h>
#include <string.h>

#include "base/memory.h"
#include "base/shortage.h"
#include "base/slice.h"
#include "plugin/plugin.h"

#define MAX_VALUE ((size_t)1 << 30)

struct engine {
    struct t4_engine_ops ops; /* [const after open] complete: every member is set */
    struct t4_engine *handle; /* [const after open] */
    char *name, *dir;         /* [const after open] */
    /* [const after engine_verify_with()] We verify the records of longer keys than this. */
    uint64_t trusted_length;
    int32_t (*is_intact)(struct t4_slice key, struct t4_slice value);
};

/* Plugins may return statuses that this server does not know; treat them as INTERNAL. */
static t4_status
known(t4_status status)
{
    return status <= T4_OK && status >= T4_E_IO ? status : T4_E_INTERNAL;
}

/* For calls that may be repeated after NOMEM: see shortage_insist(). */
#define INSIST(call)                                                                     \
    ({                                                                                   \
        uint64_t waited_ns = 0;                                                          \
        t4_status result;                                                                \
                                                                                         \
        while ((result = (call)) == T4_E_NOMEM && shortage_wait_for_plugin(&waited_ns))  \
            continue;                                                                    \
        result;                                                                          \
    })

/* --- adopting a table --------------------------------------------------------------- */

static t4_status
nothing_to_sync(struct t4_engine *, struct t4_call *)
{
    return T4_OK;
}

static t4_status
no_stats(struct t4_engine *, struct t4_engine_stats *)
{
    return T4_E_UNSUPPORTED;
}

static t4_status
nothing_to_defragment(struct t4_engine *, struct t4_call *, int32_t *more)
{
    *more = 0;
    return T4_OK;
}

#define MEMBER(m)                                                                        \
    {                                                                                    \
#m, offsetof(struct t4_engine_ops, m)                                            \
    }
static const struct {
    const char *name;
    size_t offset;
} required[] = {
    MEMBER(open), MEMBER(close),    MEMBER(write),    MEMBER(sync), MEMBER(flushed),
    MEMBER(snap), MEMBER(snap_end), MEMBER(get),      MEMBER(iter), MEMBER(seek),
    MEMBER(next), MEMBER(prev),     MEMBER(iter_end),
};
#undef MEMBER

static t4_status
adopt(const struct t4_engine_ops *ops, const char *name, struct t4_engine_ops *own,
      struct error *error)
{
    memset(own, 0, sizeof *own);
    if (ops->size < offsetof(struct t4_engine_ops, open)) {
        error_set(error, T4_E_INVALID,
                  "storage engine \"%s\": its table says it is %u bytes long, which is "
                  "too short for its header",
                  name, ops->size);
        goto hint;
    }
    /* The table of an older plugin is shorter: the functions that it lacks stay NULL. */
    memcpy(own, ops, ops->size < sizeof *own ? ops->size : sizeof *own);
    if (own->min_minor > T4_ABI_MINOR) {
        error_set(error, T4_E_UNSUPPORTED,
                  "storage engine \"%s\" needs ABI %d.%u, the server has %d.%d", name,
                  T4_ABI_MAJOR, own->min_minor, T4_ABI_MAJOR, T4_ABI_MINOR);
        error_hint(error, "use a newer server or an older build of the plugin");
        return T4_E_UNSUPPORTED;
    }
    if (own->stats == NULL)
        own->stats = no_stats;
    if (own->defragment == NULL)
        own->defragment = nothing_to_defragment;
    if (own->sync == NULL && !(own->caps & T4_ENGINE_DURABLE))
        own->sync = nothing_to_sync;
    for (size_t i = 0; i < sizeof required / sizeof required[0]; i++) {
        void (*member)(void);

        memcpy(&member, (const char *)own + required[i].offset, sizeof member);
        if (member == NULL) {
            error_set(
                error, T4_E_INVALID,
                "storage engine \"%s\": its table (%u bytes) lacks the function \"%s\"",
                name, ops->size, required[i].name);
            goto hint;
        }
    }
    if (own->max_key == 0) {
        error_set(error, T4_E_INVALID, "storage engine \"%s\": its max_key is 0", name);
        goto hint;
    }
    own->size = sizeof *own;
    return T4_OK;

hint:
    error_hint(error,
               "the plugin is faulty or incomplete: build it against this server's "
               "t4_plugin.h");
    return T4_E_INVALID;
}

/*
 * Completes the report of a failed call: first what was attempted, then the plugin's own
 * message or, without one, the status in words.  The call tells us the operation, and the
 * file is somewhere in the engine's folder, so plugins of every ABI are classified alike.
 */
static t4_status
report(const struct engine *e, const struct t4_call *call, t4_status status,
       enum file_op op, const char *what)
{
    struct error *error = call->error;
    int number = errno;

    status = known(status);
    if (error == NULL)
        return status;
    if (error->message[0] == '\0')
        error_set(error, status, "%s", status_text(status));
    else
        number = call->number;
    error->status = status;
    error->number = status == T4_E_IO ? number : 0;
    error_at(error, op, e->dir);
    return error_wrap(error, "storage engine \"%s\": %s", e->name, what);
}

static struct t4_call
call_of(struct error *error)
{
    error_clear(error);
    errno = 0;
    return (struct t4_call){.error = error};
}

/* --- life --------------------------------------------------------------------------- */

static void
release(struct engine *e)
{
    mem_free(e->name);
    mem_free(e->dir);
    mem_free(e);
}

static t4_status
open_one(const struct t4_engine_ops *ops, bool reading, void *plugin, const char *name,
         const char *dir, struct engine **out, struct error *error)
{
    struct t4_call call;
    struct t4_engine_ops own;
    struct engine *e;
    t4_status st;

    *out = NULL;
    st = adopt(ops, name, &own, error);
    if (st != T4_OK)
        return st;
    if (reading && own.open_reading == NULL)
        return error_set(error, T4_E_UNSUPPORTED,
                         "only a server can read the storage engine \"%s\"", name);
    e = mem_zalloc(sizeof *e);
    e->ops = own;
    e->trusted_length = UINT64_MAX;
    e->name = mem_strdup(name);
    e->dir = mem_strdup(dir);
    call = call_of(error);
    st = INSIST((reading ? own.open_reading : own.open)(plugin, &call, slice_str(dir),
                                                        &e->handle));
    if (st == T4_OK && e->handle == NULL)
        st = error_set(error, T4_E_INTERNAL, "open() returned OK but no handle");
    if (st != T4_OK) {
        st = report(e, &call, st, FILE_OP_OPEN, "cannot open");
        release(e);
        return st;
    }
    *out = e;
    return T4_OK;
}

t4_status
engine_open(const struct t4_engine_ops *ops, void *plugin, const char *name,
            const char *dir, struct engine **out, struct error *error)
{
    return open_one(ops, false, plugin, name, dir, out, error);
}

t4_status
engine_open_reading(const struct t4_engine_ops *ops, void *plugin, const char *name,
                    const char *dir, struct engine **out, struct error *error)
{
    return open_one(ops, true, plugin, name, dir, out, error);
}

void
engine_close(struct engine *e)
{
    if (e == NULL)
        return;
    e->ops.close(e->handle);
    release(e);
}

const char *
engine_name(const struct engine *e)
{
    return e->name;
}

uint64_t
engine_max_key(const struct engine *e)
{
    return e->ops.max_key;
}

/* --- writing ------------------------------------------------------------------------ */

/* Checks the contract's bounds here, so that plugins do not have to (I12). */
static t4_status
check_ops(const struct engine *e, const struct t4_op *ops, size_t n, struct error *error)
{
    for (size_t i = 0; i < n; i++) {
        const struct t4_op *op = &ops[i];

        if (op->kind != T4_OP_PUT && op->kind != T4_OP_DELETE)
            return error_set(error, T4_E_INVALID, "operation %zu has the unknown kind %u",
                             i, op->kind);
        if (op->key.len == 0 || op->key.len > e->ops.max_key)
            return error_set(
                error, T4_E_INVALID,
                "operation %zu has a key of %zu bytes; it must have 1 to %llu", i,
                op->key.len, (unsigned long long)e->ops.max_key);
        if (op->kind == T4_OP_PUT && op->value.len > MAX_VALUE)
            return error_set(error, T4_E_INVALID,
                             "operation %zu has a value of %zu bytes; the limit is %zu",
                             i, op->value.len, MAX_VALUE);
    }
    return T4_OK;
}

t4_status
engine_write(struct engine *e, const struct t4_op *ops, size_t n, uint64_t flushed,
             struct error *error)
{
    struct t4_call call = call_of(error);
    t4_status st = check_ops(e, ops, n, error);

    if (st == T4_OK)
        st = INSIST(e->ops.write(e->handle, &call, ops, n, flushed));
    return st == T4_OK ? T4_OK : report(e, &call, st, FILE_OP_WRITE, "cannot write");
}

t4_status
engine_sync(struct engine *e, struct error *error)
{
    struct t4_call call = call_of(error);
    t4_status st = e->ops.sync(e->handle, &call);

    return st == T4_OK ? T4_OK : report(e, &call, st, FILE_OP_SYNC, "cannot sync");
}

void
engine_keep_format(struct engine *e, uint32_t data_format)
{
    if (e->ops.keep_format != NULL)
        e->ops.keep_format(e->handle, data_format);
}

t4_status
engine_defragment(struct engine *e, bool *more, struct error *error)
{
    struct t4_call call = call_of(error);
    int32_t again = 0;
    t4_status st = e->ops.defragment(e->handle, &call, &again);

    *more = st == T4_OK && again != 0;
    return st == T4_OK ? T4_OK : report(e, &call, st, FILE_OP_WRITE, "cannot defragment");
}

/* --- verifying ---------------------------------------------------------------------- */

void
engine_verify_with(struct engine *e,
                   int32_t (*is_intact)(struct t4_slice key, struct t4_slice value))
{
    e->is_intact = is_intact;
    if (e->ops.verify_with != NULL)
        e->trusted_length = e->ops.verify_with(e->handle, is_intact);
    else if (e->ops.caps & T4_ENGINE_DURABLE)
        e->trusted_length = 0;
}

/* Verifies a record even if the caller only passes it, or ends a range there. */
static t4_status
verified(const struct engine *e, t4_status st, const struct t4_slice *key,
         const struct t4_slice *value)
{
    if (st != T4_OK)
        return known(st);
    return key->len <= e->trusted_length || e->is_intact(*key, *value) ? T4_OK
                                                                       : T4_E_CORRUPT;
}

/*
 * After a seek: proves that no record lies between `sought` and the iterator.  A damaged key
 * that misleads a search ends up next to its result.  A damaged index leads to intact
 * neighbours, but those do not enclose the key.
 */
static t4_status
verify_gap(struct engine *e, struct t4_iter *it, struct t4_slice sought,
           struct t4_slice *key, struct t4_slice *value)
{
    t4_status st = engine_prev(e, it, key, value);

    if (st == T4_OK && slice_compare(*key, sought) >= 0)
        return T4_E_CORRUPT;
    if (st == T4_OK || st == T4_E_NOTFOUND)
        st = engine_next(e, it, key, value);
    return st == T4_OK && slice_compare(*key, sought) < 0 ? T4_E_CORRUPT : st;
}

/* Returns NOTFOUND if the key's neighbours confirm that. */
static t4_status
verify_absence(struct engine *e, struct t4_snap *snap, struct t4_slice key)
{
    struct t4_slice next, value;
    struct t4_iter *it;
    t4_status st = engine_iter(e, snap, &it);

    if (st == T4_OK)
        st = engine_seek(e, it, key, &next, &value);
    if (st == T4_OK)
        st = slice_equal(next, key) ? T4_E_CORRUPT : T4_E_NOTFOUND;
    engine_iter_end(e, it);
    return st;
}

/* --- reading ------------------------------------------------------------------------ */

t4_status
engine_flushed(struct engine *e, uint64_t *out)
{
    t4_status st = INSIST(e->ops.flushed(e->handle, out));

    return st == T4_OK ? T4_OK : known(st);
}

t4_status
engine_snap(struct engine *e, struct t4_snap **out)
{
    t4_status st = INSIST(e->ops.snap(e->handle, out));

    if (st == T4_OK)
        return T4_OK;
    *out = NULL;
    return known(st);
}

void
engine_snap_end(struct engine *e, struct t4_snap *snap)
{
    if (snap != NULL)
        e->ops.snap_end(snap);
}

void
engine_avoid_disk(struct engine *e, struct t4_snap *snap, bool avoids)
{
    if (e->ops.avoid_disk != NULL)
        e->ops.avoid_disk(snap, avoids);
}

bool
engine_is_in_memory(struct engine *e, struct t4_snap *snap, struct t4_slice value)
{
    return e->ops.is_in_memory == NULL || e->ops.is_in_memory(snap, value);
}

t4_status
engine_get(struct engine *e, struct t4_snap *snap, struct t4_slice key,
           struct t4_slice *value)
{
    t4_status st = INSIST(e->ops.get(snap, key, value));

    if (st == T4_E_NOTFOUND && key.len > e->trusted_length)
        return verify_absence(e, snap, key);
    return verified(e, st, &key, value);
}

t4_status
engine_iter(struct engine *e, struct t4_snap *snap, struct t4_iter **out)
{
    t4_status st = INSIST(e->ops.iter(snap, out));

    if (st == T4_OK)
        return T4_OK;
    *out = NULL;
    return known(st);
}

static inline t4_status
seek_once(struct engine *e, struct t4_iter *it, struct t4_slice key,
          struct t4_slice *out_key, struct t4_slice *out_value)
{
    t4_status st = e->ops.seek(it, key, out_key, out_value);

    if (key.len > e->trusted_length && (st == T4_OK || st == T4_E_NOTFOUND))
        return verify_gap(e, it, key, out_key, out_value);
    return verified(e, st, out_key, out_value);
}

t4_status
engine_seek(struct engine *e, struct t4_iter *it, struct t4_slice key,
            struct t4_slice *out_key, struct t4_slice *out_value)
{
    return INSIST(seek_once(e, it, key, out_key, out_value));
}

t4_status
engine_next(struct engine *e, struct t4_iter *it, struct t4_slice *out_key,
            struct t4_slice *out_value)
{
    return verified(e, e->ops.next(it, out_key, out_value), out_key, out_value);
}

t4_status
engine_prev(struct engine *e, struct t4_iter *it, struct t4_slice *out_key,
            struct t4_slice *out_value)
{
    return verified(e, e->ops.prev(it, out_key, out_value), out_key, out_value);
}

void
engine_iter_end(struct engine *e, struct t4_iter *it)
{
    if (it != NULL)
        e->ops.iter_end(it);
}

t4_status
engine_stats(struct engine *e, struct t4_engine_stats *out)
{
    t4_status st;

    memset(out, 0, sizeof *out);
    out->size = sizeof *out;
    st = e->ops.stats(e->handle, out);
    return st == T4_OK ? T4_OK : known(st);
}
