/*
 * fetch.c - objects of the checkpoint: run indexes, and files with a small cache.  Merges
 * the records of one task from all files that may hold them.
 *
 * If several tasks need a file at the same time, it is fetched once.  Files are cached as
 * long as half of the memory has room, because neighbouring units share the files of
 * upper runs.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/array.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/usage/workers.h"
#include "data/hydrate/hydrate_int.h"
#include "format/record.h"
#include "plugin/object/fate.h"

#define HOPELESS_NS UINT64_C(60000000000)

/* --- objects ------------------------------------------------------------------------ */

static t4_status
gone(const char *key, struct hydration *h, struct error *error)
{
    error_set(error, T4_E_CORRUPT, "the object %s of %s is missing", key,
              object_url(h->options.store));
    error_hint(error, LOST_OBJECT_HINT);
    object_explain_loss(h->options.store, slice_str(key),
                        OBJECT_ONCE(h->options.timeout_ns), error);
    return T4_E_CORRUPT;
}

static t4_status
get(struct hydration *h, const char *key, size_t limit,
    const struct object_policy *policy, struct buffer *out, struct error *error)
{
    t4_status status;

    buffer_clear(out);
    status = object_get(h->options.store, slice_str(key), 0, T4_TO_THE_END, limit, policy,
                        out, NULL, error);
    if (status == T4_E_NOTFOUND)
        return gone(key, h, error);
    if (status == T4_OK) {
        mutex_lock(&h->lock);
        h->fetched += out->len;
        mutex_unlock(&h->lock);
    }
    return status;
}

static t4_status
damaged(const char *key, struct error *error)
{
    error_wrap(error, "the object %s is damaged", key);
    return error_hint(error, LOST_OBJECT_HINT);
}

t4_status
fetch_confirm_damage(struct hydration *h, struct error *error)
{
    struct error why = {0};
    t4_status status =
        h->options.check_listed == NULL
            ? T4_OK
            : h->options.check_listed(h->options.arg, &h->checkpoint, &why);

    if (status == T4_OK)
        return T4_E_CORRUPT;
    *error = why;
    return status;
}

/* --- run indexes -------------------------------------------------------------------- */

struct run_read {
    struct hydration *h;
    t4_status status;
    struct error error;
};

static void
read_run(void *all, size_t i)
{
    struct run_read *r = (struct run_read *)all + i;
    const struct checkpoint_run *run = &r->h->checkpoint.run[i];
    /* One failure among many requests must not fail a start or a restore, not even a 404. */
    const struct object_policy policy = {.timeout_ns = r->h->options.timeout_ns,
                                         .doubts_loss = true};
    struct buffer object = {0};
    char key[SST_KEY_BYTES];

    run_key(key, run->sha256, run->term, run->index);
    r->status = get(r->h, key, RUN_OBJECT_MAX, &policy, &object, &r->error);
    if (r->status == T4_OK) {
        if (!sha256_is(buffer_slice(&object), run->sha256))
            r->status =
                error_set(&r->error, T4_E_CORRUPT, "its content does not match its name");
        else
            r->status = run_index_decode(buffer_slice(&object), &r->h->run[i], &r->error);
        if (r->status != T4_OK)
            damaged(key, &r->error);
    }
    buffer_free(&object);
}

t4_status
fetch_runs(struct hydration *h, struct error *error)
{
    uint32_t n = h->checkpoint.n_runs;
    struct run_read *read = mem_zalloc((n + 1) * sizeof *read);
    t4_status status = T4_OK;

    for (uint32_t i = 0; i < n; i++)
        read[i].h = h;
    workers_each("t4-run", CHECKPOINT_RUNS_MAX, n, read_run, read);
    for (uint32_t i = 0; i < n; i++) {
        if (read[i].status != T4_OK && status == T4_OK) {
            status = read[i].status;
            *error = read[i].error;
        }
    }
    mem_free(read);
    for (uint32_t r = 0; r < n; r++) {
        if (status != T4_OK) {
            run_index_free(&h->run[r]);
            continue;
        }
        h->file[r] = mem_zalloc((h->run[r].n + 1) * sizeof *h->file[r]);
        for (size_t i = 0; i < h->run[r].n; i++)
            h->file[r][i].sst = &h->run[r].sst[i];
    }
    return status;
}

bool
fetch_may_hold(const struct hydration *h, struct t4_slice lo, struct t4_slice hi)
{
    for (uint32_t r = 0; r < h->checkpoint.n_runs; r++) {
        size_t from, to;

        if (hi.len == 0) {
            if (run_may_hold(&h->run[r], lo))
                return true;
            continue;
        }
        run_find(&h->run[r], lo, hi, &from, &to);
        /* the range does not include hi itself */
        if (to > from && slice_compare(h->run[r].sst[from].info.first, hi) < 0)
            return true;
    }
    return false;
}

/* --- files -------------------------------------------------------------------------- */

/* Removes a file from the list of unused ones.  [lock] */
static void
unlist(struct hydration *h, struct file *f)
{
    ASSERT(mutex_is_held(&h->lock));
    *(f->newer != NULL ? &f->newer->older : &h->newest) = f->older;
    *(f->older != NULL ? &f->older->newer : &h->oldest) = f->newer;
    f->newer = f->older = NULL;
}

/*
 * The next unit needs most files of this one, which are in memory together anyway.  If the
 * cache could not keep a file of each run, every unit would fetch all of them again.
 */
static uint64_t
cache_limit(const struct hydration *h)
{
    uint64_t least = 0;

    for (uint32_t r = 0; r < h->checkpoint.n_runs; r++)
        if (h->run[r].n > 0) /* a key is more likely to lie in a large file */
            least += 2 * h->checkpoint.run[r].bytes / h->run[r].n;
    return least > h->options.memory / 2 ? least : h->options.memory / 2;
}

void
fetch_shrink_cache(struct hydration *h, uint64_t bytes)
{
    ASSERT(mutex_is_held(&h->lock));
    while (h->cached > bytes && h->oldest != NULL) {
        struct file *f = h->oldest;

        unlist(h, f);
        h->cached -= f->object.len;
        buffer_free(&f->object);
        f->state = FILE_ABSENT;
    }
}

static t4_status
get_file(struct hydration *h, const struct run_sst *sst, struct buffer *object,
         struct error *error)
{
    char key[SST_KEY_BYTES];
    t4_status status;

    sst_key(key, sst->info.sha256, sst->term, sst->index);
    if (sst->info.object_bytes <=
        SST_OBJECT_MAX) /* growing would copy it again and again */
        buffer_reserve(object, sst->info.object_bytes);
    /* A task that fails is queued again, and shows why meanwhile. */
    status = get(h, key, sst_fetch_limit(&sst->info), OBJECT_ONCE(h->options.timeout_ns),
                 object, error);
    if (status != T4_OK)
        return status;
    status = sst_check_object(buffer_slice(object), &sst->info, error);
    return status == T4_OK ? T4_OK : (damaged(key, error), status);
}

/*
 * Makes a missing or damaged file again, if possible.  Otherwise nobody tries for a
 * while.  Needs the lock, and releases it meanwhile.
 */
static t4_status
rebuild(struct hydration *h, struct file *f, struct buffer *object)
{
    uint64_t now = h->options.env->boot_ns(h->options.env->state);
    struct error reason = {0};
    t4_status status;
    uint32_t r = 0;

    ASSERT(mutex_is_held(&h->lock));
    if (h->options.rebuild == NULL || now < f->hopeless_until_ns)
        return T4_E_CORRUPT;
    while (f < h->file[r] || f >= h->file[r] + h->run[r].n)
        r++;
    mutex_unlock(&h->lock);
    status = h->options.rebuild(h->options.arg, &h->run[r], (size_t)(f - h->file[r]),
                                object, &reason);
    mutex_lock(&h->lock);
    if (status == T4_OK)
        return T4_OK;
    f->hopeless_until_ns = now + HOPELESS_NS;
    mutex_unlock(&h->lock);
    LOG_ERROR("an object of the checkpoint cannot be rebuilt from the log", "reason",
              reason.message, NULL);
    mutex_lock(&h->lock);
    return T4_E_CORRUPT;
}

/*
 * Fetches the file's bytes, which stay until let_go().  Needs the lock, and releases it
 * meanwhile.
 */
static t4_status
hold(struct hydration *h, struct file *f, struct error *error)
{
    struct buffer object = {0};
    t4_status status;

    ASSERT(mutex_is_held(&h->lock));
    while (f->state == FILE_FETCHING)
        condition_wait(&h->came, &h->lock);
    if (f->state == FILE_READY) {
        if (f->users++ == 0)
            unlist(h, f);
        return T4_OK;
    }
    /* Mark it before releasing the lock, so that no other thread fetches it, too. */
    f->state = FILE_FETCHING;
    mutex_unlock(&h->lock);
    status = get_file(h, f->sst, &object, error);
    if (status == T4_E_CORRUPT)
        status = fetch_confirm_damage(h, error);
    mutex_lock(&h->lock);
    if (status == T4_E_CORRUPT)
        status = rebuild(h, f, &object);
    f->state = status == T4_OK ? FILE_READY : FILE_ABSENT;
    condition_broadcast(&h->came);
    if (status != T4_OK) {
        buffer_free(&object);
        return status;
    }
    f->object = object;
    f->users = 1;
    h->cached += object.len;
    fetch_shrink_cache(h, cache_limit(h));
    return T4_OK;
}

/* Releases a file, which then becomes an unused one.  [lock] */
static void
let_go(struct hydration *h, struct file *f)
{
    ASSERT(mutex_is_held(&h->lock));
    if (--f->users > 0)
        return;
    f->older = h->newest;
    *(h->newest != NULL ? &h->newest->newer : &h->oldest) = f;
    h->newest = f;
    fetch_shrink_cache(h, cache_limit(h));
}

void
fetch_prefetched(struct hydration *h)
{
    struct file *f = h->prefetch[h->prefetch_first];
    struct error error;

    ASSERT(mutex_is_held(&h->lock));
    h->prefetch_first = (h->prefetch_first + 1) % 256;
    h->n_prefetch--;
    if (f->state != FILE_ABSENT)
        return;
    /* If it fails, the task that needs it will report why. */
    if (hold(h, f, &error) == T4_OK)
        let_go(h, f);
}

/*
 * [lock] Lets idle threads fetch all files but the first, which the caller fetches
 * itself.
 */
static void
ask_ahead(struct hydration *h, struct file *const *file, size_t n)
{
    ASSERT(mutex_is_held(&h->lock));
    for (size_t i = 1; i < n && h->n_prefetch < 256; i++)
        if (file[i]->state == FILE_ABSENT)
            h->prefetch[(h->prefetch_first + h->n_prefetch++) % 256] = file[i];
    if (n > 1)
        condition_broadcast(&h->work);
}

/* --- one task ----------------------------------------------------------------------- */

/* Returns the files that may hold records of the task, without continuations. */
static struct file **
files_of(struct hydration *h, const struct task *t, size_t *n)
{
    struct t4_slice lo = buffer_slice(&t->lo), hi = t->point ? lo : buffer_slice(&t->hi);
    struct file **file = NULL;
    size_t capacity = 0;

    *n = 0;
    for (uint32_t r = 0; r < h->checkpoint.n_runs; r++) {
        size_t from, to;

        if (t->point && !run_may_hold(&h->run[r], lo))
            continue;
        run_find(&h->run[r], lo, hi, &from, &to);
        for (size_t i = from; i < to; i++) {
            if (!t->point && slice_compare(h->run[r].sst[i].info.first, hi) >= 0)
                continue; /* the range does not include hi itself */
            if (h->run[r].sst[i].info.continues)
                continue;
            array_make_room(file, *n, capacity);
            file[(*n)++] = &h->file[r][i];
        }
    }
    return file;
}

/*
 * The records of a file and its continuations, from one encoded key up to, but not including,
 * another.
 */
struct part {
    struct hydration *h;
    struct file *file; /* the one that it holds, or NULL */
    struct sst *sst;
    struct sst_cursor cursor;
    struct t4_slice from, to;
    bool begun;
};

static t4_status
open_part(struct part *p, struct t4_slice object, struct error *error)
{
    t4_status status = sst_open(object, &p->sst, error);

    sst_cursor_init(&p->cursor, p->sst);
    return status;
}

static t4_status
open_file(struct part *p, struct file *f, struct error *error)
{
    t4_status status;

    mutex_lock(&p->h->lock);
    status = hold(p->h, f, error);
    mutex_unlock(&p->h->lock);
    if (status != T4_OK) /* a merge would take NOTFOUND for the end */
        return status == T4_E_NOTFOUND ? T4_E_UNAVAILABLE : status;
    p->file = f;
    return open_part(p, buffer_slice(&f->object), error);
}

static void
close_part(struct part *p)
{
    sst_cursor_free(&p->cursor);
    sst_close(p->sst);
    p->sst = NULL;
    if (p->file == NULL)
        return;
    mutex_lock(&p->h->lock);
    let_go(p->h, p->file);
    mutex_unlock(&p->h->lock);
    p->file = NULL;
}

static t4_status
part_next(void *state, struct t4_slice *key, struct t4_slice *value, struct error *error)
{
    struct part *p = state;
    struct file *next = p->file != NULL ? p->file + 1 : NULL;
    t4_status status = p->begun ? sst_cursor_next(&p->cursor, key, value, error)
                                : sst_cursor_seek(&p->cursor, p->from, key, value, error);

    p->begun = true;
    if (status == T4_E_NOTFOUND && next != NULL && next->sst != NULL &&
        next->sst->info.continues) {
        close_part(p);
        status = open_file(p, next, error);
        if (status == T4_OK)
            status = sst_cursor_next(&p->cursor, key, value, error);
    }
    return status == T4_OK && slice_compare(*key, p->to) >= 0 ? T4_E_NOTFOUND : status;
}

/*
 * Merges the records of `n` open parts, and appends what the engine needs to *out.  That is
 * the piece of `task`, unless that is NULL.
 */
static t4_status
merge_parts(struct hydration *h, struct part *part, size_t n, struct task *task,
            struct mvcc_piece *out, struct error *error)
{
    struct sst_source *source = mem_zalloc((n + 1) * sizeof *source);
    struct sst_merge *merge;
    struct sst_reduce reduce = {
        .compacted = h->checkpoint.compacted > 0 ? h->checkpoint.compacted : 0};
    uint32_t runs = h->checkpoint.n_runs;
    struct t4_slice key, value;
    t4_status status = T4_OK;

    for (size_t i = 0; i < n; i++)
        source[i] = (struct sst_source){part_next, &part[i]};
    merge = sst_merge_new(source, n);
    reduce.source = sst_merge_source(merge);
    reduce.is_base = runs > 0 && h->checkpoint.run[runs - 1].is_base;
    while (status == T4_OK &&
           (status = sst_reduce_next(&reduce, &key, &value, error)) == T4_OK) {
        mvcc_piece_add(out, key, value);
        if (task != NULL && out->records.len >= SST_FILE_FULL)
            status = hydration_install_early(h, task, error);
    }
    sst_reduce_free(&reduce);
    sst_merge_free(merge);
    mem_free(source);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static void
free_parts(struct part *part, size_t n)
{
    for (size_t i = 0; i < n; i++)
        close_part(&part[i]);
    mem_free(part);
}

t4_status
fetch_task(struct hydration *h, struct task *t, struct error *error)
{
    size_t n;
    struct file **file = files_of(h, t, &n);
    struct part *part = mem_zalloc((n + 1) * sizeof *part);
    struct buffer from = {0}, to = {0};
    t4_status status = T4_OK;

    record_key_encode(&from, buffer_slice(&t->lo), STAMP_NEWEST);
    if (t->point)
        record_key_end(&to, buffer_slice(&t->lo));
    else
        record_key_encode(&to, buffer_slice(&t->hi), STAMP_NEWEST);
    mutex_lock(&h->lock);
    ask_ahead(h, file, n);
    mutex_unlock(&h->lock);
    for (size_t i = 0; i < n && status == T4_OK; i++) {
        part[i] =
            (struct part){.h = h, .from = buffer_slice(&from), .to = buffer_slice(&to)};
        status = open_file(&part[i], file[i], error);
    }
    if (status == T4_OK &&
        (status = merge_parts(h, part, n, t, &t->piece, error)) != T4_OK) {
        buffer_clear(&t->piece.records);
        error_wrap(error, "merging files of the checkpoint");
    }
    free_parts(part, n);
    buffer_free(&from);
    buffer_free(&to);
    mem_free(file);
    return status;
}

/* `f`: the file of the run that has to be read, or NULL. */
static t4_status
count_below(struct hydration *h, const struct run_index *run, struct file *f,
            struct t4_slice ikey, int64_t *net, struct error *error)
{
    struct part part = {.h = h};
    t4_status status = f != NULL ? open_file(&part, f, error) : T4_OK;

    if (status == T4_OK &&
        (status = run_count_below(run, ikey, part.sst, net, error)) != T4_OK)
        error_wrap(error, "counting the keys in a file of the checkpoint");
    close_part(&part);
    return status;
}

t4_status
fetch_rank(struct hydration *h, struct t4_slice ikey, int64_t *rank, struct error *error)
{
    struct file *of_run[CHECKPOINT_RUNS_MAX] = {0}, *needed[CHECKPOINT_RUNS_MAX] = {0};
    t4_status status = T4_OK;
    size_t n = 0, which;

    for (uint32_t r = 0; r < h->checkpoint.n_runs; r++)
        if (run_count_needs_file(&h->run[r], ikey, &which))
            needed[n++] = of_run[r] = &h->file[r][which];
    mutex_lock(&h->lock);
    ask_ahead(h, needed, n);
    mutex_unlock(&h->lock);
    *rank = 0;
    for (uint32_t r = 0; r < h->checkpoint.n_runs && status == T4_OK; r++) {
        int64_t net = 0;

        status = count_below(h, &h->run[r], of_run[r], ikey, &net, error);
        *rank += net;
    }
    return status;
}

t4_status
fetch_system(struct hydration *h, struct mvcc_piece *out, struct error *error)
{
    uint32_t n = h->checkpoint.n_runs;
    struct part *part = mem_zalloc((n + 1) * sizeof *part);
    t4_status status = T4_OK;
    size_t parts = 0;

    for (uint32_t r = 0; r < n && status == T4_OK; r++)
        if (h->run[r].system.len > 0) {
            part[parts] = (struct part){.from = slice_str("s"), .to = slice_str("t")};
            status = open_part(&part[parts++], buffer_slice(&h->run[r].system), error);
        }
    if (status == T4_OK)
        status = merge_parts(h, part, parts, NULL, out, error);
    if (status != T4_OK)
        error_wrap(error, "reading the system records of the checkpoint");
    free_parts(part, parts);
    return status;
}

void
fetch_free(struct hydration *h)
{
    for (uint32_t r = 0; r < h->checkpoint.n_runs; r++) {
        for (size_t i = 0; h->file[r] != NULL && i < h->run[r].n; i++)
            buffer_free(&h->file[r][i].object);
        mem_free(h->file[r]);
        h->file[r] = NULL;
        run_index_free(&h->run[r]);
    }
}
