/*
 * engine_sweep.c - paces the sweep of the engine (data/mvcc/sweep.h), and acts on its result.
 *
 * A start continues the last sweep, so even a database that is never open for long gets
 * through.  A whole one follows at once, because the file may have changed while it was closed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/engine/engine_sweep_int.h"

#include <errno.h>

#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "base/usage/guests.h"
#include "data/mvcc/sweep.h"

#define SLICE_MAX_NS (40 * MILLISECOND) /* a longer one has waited, and not worked */
#define MAPPED_FILE "engine/data.mdb"
#define READ_BYTES ((size_t)2 << 20)
#define SMALL_BYTES ((uint64_t)2 << 20) /* LMDB saves no checksums for such a file */
#define RETRY_NS (10 * SECOND)
#define SAVE_SLICES 1024u /* what a crash repeats at most: about a minute */

static void
save(struct core *c)
{
    struct error error = {0};
    t4_status status = mvcc_sweep_save(c->mvcc, &error);

    if (status == T4_E_IO) { /* I2.  After other failures, the next write stores it. */
        error_wrap(&error, "the storage engine failed");
        core_fatal(c, &error);
    }
}

void
engine_sweep_save(struct engine_sweep *s)
{
    if (!atomic_load(&s->core->failed) && mvcc_sweep_is_unsaved(s->core->mvcc))
        save(s->core);
}

/*
 * Hosted databases share one budget.  A first slice is free, and the second waits for all booked
 * turns.  Otherwise short wakes could book turns faster than they pass, and starve the others.
 */
static void
pause_after(struct engine_sweep *s, uint64_t began_ns)
{
    struct core *c = s->core;
    uint64_t took_ns = core_now(c) - began_ns;
    uint64_t turn_ns = (took_ns < SLICE_MAX_NS ? took_ns : SLICE_MAX_NS) * 100 /
                       c->options.database.check_percent;

    s->due_ns = began_ns + turn_ns;
    if (c->options.guest == NULL)
        return;
    if (s->slices == 1)
        s->due_ns = usage_book_sweep(c->options.guest, began_ns, 0) + turn_ns;
    else
        s->due_ns = usage_book_sweep(c->options.guest, began_ns, turn_ns);
}

static void
finish(struct engine_sweep *s)
{
    struct core *c = s->core;
    struct env *env = c->options.env;
    uint64_t next_ns = s->began_ns + c->options.database.engine_check_ns;

    metric_set(&c->metrics, METRIC_ENGINE_SWEPT_AT,
               (int64_t)(env->wall_ns(env->state) / SECOND));
    metric_add(&c->metrics, METRIC_ENGINE_SWEEPS, s->is_whole);
    s->has_read_file = false;
    s->read_bytes = 0;
    if (s->is_whole && next_ns > s->due_ns)
        s->due_ns = next_ns;
}

/*
 * In LMDB's map, a sector that the disk cannot read raises SIGBUS.  A sweep would end a program
 * over data that it never asked for, after each opening.  A plain read only fails.
 */
static t4_status
read_file_slice(struct engine_sweep *s, struct error *error)
{
    struct env *env = s->core->options.env;
    char *path = env_path(s->core->data_dir, MAPPED_FILE);
    struct env_file *file;
    t4_status status = env->open(env->state, path, ENV_READONLY, &file, error);
    size_t got = 0;

    mem_free(path);
    if (status == T4_OK) {
        void *data = mem_alloc(READ_BYTES);

        status =
            env->pread(env->state, file, data, READ_BYTES, s->read_bytes, &got, error);
        env->close(env->state, file);
        mem_free(data);
    }
    if (status != T4_OK && status != T4_E_NOTFOUND) /* another engine lacks the file */
        return error->number == EIO ? T4_E_CORRUPT : status;
    s->read_bytes += got;
    s->has_read_file = got < READ_BYTES;
    return T4_OK;
}

t4_status
engine_sweep_if_small(struct core *c, struct error *error)
{
    struct engine_sweep s = {.core = c};
    struct t4_engine_stats stats;
    struct mvcc_reader reader;
    t4_status status = T4_OK;

    if (c->options.database.engine_check_ns == 0 ||
        core_engine_stats(c, &stats) != T4_OK || stats.file_bytes > SMALL_BYTES)
        return T4_OK;
    while (status == T4_OK && c->options.avoids_sigbus && !s.has_read_file)
        status = read_file_slice(&s, error);
    if (status != T4_OK)
        return error->status = status;
    if ((status = mvcc_read_begin(c->mvcc, &reader)) != T4_OK)
        return error_set(error, status, "cannot read the storage engine: %s",
                         status_text(status));
    status = mvcc_check_at_start(&reader, error);
    mvcc_read_end(&reader);
    return status;
}

static void
check_slice(struct engine_sweep *s, uint64_t now)
{
    struct core *c = s->core;
    struct sweep_slice slice = {0};
    struct error error = {0};
    t4_status status = c->options.avoids_sigbus && !s->has_read_file
                           ? read_file_slice(s, &error)
                           : mvcc_sweep(c->mvcc, &slice, &error);

    if (status == T4_E_CORRUPT) {
        LOG_ERROR("a sweep has found damage", "reason", error.message, NULL);
        core_engine_damaged(c);
        return;
    }
    if (status != T4_OK) {
        LOG_WARN("cannot sweep the storage engine; retrying", "reason", error.message,
                 NULL);
        return;
    }
    s->slices++;
    pause_after(s, now);
    if (slice.is_first) {
        s->is_whole = true;
        s->began_ns = now;
    }
    if (slice.made_hash) {
        LOG_INFO("computed the hash of a storage engine that had none", NULL);
        save(c);
    } else if (s->slices % SAVE_SLICES == 0) {
        engine_sweep_save(s);
    }
    metric_add(&c->metrics, METRIC_ENGINE_SWEPT_RECORDS, (int64_t)slice.records);
    if (slice.is_last)
        finish(s);
}

uint64_t
engine_sweep_step(struct engine_sweep *s)
{
    struct core *c = s->core;
    uint64_t now = core_now(c);

    if (c->options.database.engine_check_ns == 0 || atomic_load(&c->failed))
        return UNTIL_WOKEN;
    if (now >= s->due_ns) {
        s->due_ns = now + RETRY_NS;
        /* A diverged server answers no client, and must stay up to hand its entries on. */
        if (!atomic_load(&c->divergence.is_raised))
            check_slice(s, now);
        now = core_now(c);
    }
    return s->due_ns > now ? s->due_ns - now : 0;
}
