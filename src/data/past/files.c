/*
 * files.c - fetches run indexes and files, and shares them between views.
 *
 * A lookup fetches a file's index and one block.  If anything about that fails, we fetch
 * the whole file instead, which retries, checks the SHA-256 and repairs damage.
 * A walk fetches whole files while memory is plentiful, and otherwise a few blocks at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/crc32c.h"
#include "base/memory.h"
#include "data/past/past_int.h"

/* After these and an eighth of its blocks, one request for the whole file is cheaper. */
#define SINGLE_BLOCKS_MAX 6u
/* Of work_memory.  A diff has up to 128 open files, which then take a quarter of it. */
#define WINDOW_PART 512u

t4_status
past_check_cancelled(const struct past *p, struct error *error)
{
    if (p->cancelled != NULL && *p->cancelled)
        return error_set(error, T4_E_CANCELLED, "the database is stopping");
    return p->graft != NULL ? graft_check_time(p->graft, error) : T4_OK;
}

/* --- runs --------------------------------------------------------------------------- */

static struct past_run *
find_run(const struct past *p, const struct checkpoint_run *name)
{
    struct past_run *run = p->runs;

    while (run != NULL && memcmp(run->sha256, name->sha256, SHA256_BYTES) != 0)
        run = run->next;
    return run;
}

void
past_run_prefetch(struct past_view *v, const struct checkpoint_run *name)
{
    char key[SST_KEY_BYTES];

    run_key(key, name->sha256, name->term, name->index);
    if (find_run(v->past, name) == NULL)
        object_ahead(v->database.store, slice_str(key), RUN_OBJECT_MAX);
}

static size_t
index_bytes(const struct run_index *index)
{
    size_t bytes =
        index->filter.bits.len + index->system.len + index->n * sizeof *index->sst;

    for (size_t i = 0; i < index->n; i++)
        bytes += index->sst[i].info.first.len + index->sst[i].info.last.len;
    return bytes;
}

t4_status
past_run_open(struct past_view *v, const struct checkpoint_run *name,
              struct past_run **out, struct error *error)
{
    struct past *p = v->past;
    struct past_run *run = find_run(p, name);

    if (run == NULL) {
        struct run_index index;
        t4_status status = run_fetch(v->database.log, name, &index, error);

        if (status != T4_OK)
            return history_doubt_damage(v->database.log, v->checkpoint, status, error);
        p->bytes_read += index_bytes(&index);
        if (!past_can_spare(p, index.filter.bits.len))
            sst_filter_free(&index.filter);
        run = mem_alloc(sizeof *run);
        *run = (struct past_run){.next = p->runs, .index = index};
        memcpy(run->sha256, name->sha256, SHA256_BYTES);
        p->runs = run;
    }
    run->references++;
    *out = run;
    return past_hold(p, &run->held, index_bytes(&run->index), error);
}

void
past_run_close(struct past *p, struct past_run *run)
{
    if (run == NULL || --run->references > 0)
        return;
    list_remove(&p->runs, run, next);
    past_hold(p, &run->held, 0, NULL);
    run_index_free(&run->index);
    mem_free(run);
}

/* --- files -------------------------------------------------------------------------- */

static bool
fetch_part(struct past_file *f, uint64_t offset, size_t n, struct buffer *out)
{
    t4_status status;

    buffer_clear(out);
    status = object_get(f->database.store, slice_str(f->key), offset, n, n,
                        OBJECT_ONCE(f->past->timeout_ns), out, NULL, NULL);
    f->past->bytes_read += out->len;
    return status == T4_OK && out->len == n;
}

static size_t
size_of(const struct past_file *f)
{
    return (size_t)f->run->index.sst[f->which].info.object_bytes;
}

static t4_status
hold(struct past_file *f, size_t whole_bytes, struct error *error)
{
    return past_hold(f->past, &f->held,
                     f->tail.capacity + f->block.capacity + whole_bytes, error);
}

static t4_status
fetch_whole(struct past_file *f, struct error *error)
{
    t4_status status = hold(f, size_of(f), error);

    if (status != T4_OK)
        return status;
    status = run_fetch_file(f->database.log, &f->run->index, f->which,
                            !object_is_graft(f->database.store), &f->whole, error);
    f->past->bytes_read += f->whole.len;
    if (status != T4_OK)
        buffer_clear(&f->whole);
    return history_doubt_damage(f->database.log, f->checkpoint, status, error);
}

/* False: the whole file is better, or the block is damaged. */
static bool
has_block(struct past_file *f, uint64_t offset, size_t n, uint32_t crc)
{
    uint64_t length = usage_capacity(f->past->account, USAGE_WORK_MEMORY) / WINDOW_PART;

    if (offset < f->block_offset || offset + n > f->block_offset + f->block.len) {
        if (f->single_blocks == 0 && past_can_spare(f->past, size_of(f)))
            return false;
        if (f->single_blocks > 0 || length < n)
            length = n;
        else if (length > size_of(f) - offset)
            length = size_of(f) - offset;
        f->single_blocks -= f->single_blocks > 0;
        f->block_offset = offset;
        if (!fetch_part(f, offset, (size_t)length, &f->block))
            return false;
    }
    return crc32c(0, f->block.data + (offset - f->block_offset), n) == crc;
}

static t4_status
fetch_block(void *arg, uint64_t offset, uint32_t crc, struct t4_slice *block,
            struct error *error)
{
    struct past_file *f = arg;
    t4_status status = T4_OK;

    if (f->whole.len == 0 && has_block(f, offset, block->len, crc)) {
        block->data = f->block.data + (offset - f->block_offset);
        return hold(f, 0, error);
    }
    if (f->whole.len == 0)
        status = fetch_whole(f, error);
    if (status == T4_OK)
        block->data = f->whole.data + offset;
    return status;
}

/* The run index does not know the size of the file's index, so we estimate it. */
static bool
open_tail(struct past_file *f, const struct sst_info *info)
{
    uint64_t blocks = info->raw_bytes / SST_BLOCK_BYTES + 2;
    uint64_t n = 512 + blocks * (info->first.len + info->last.len + 48);
    struct error ignored;

    for (int tries = 0; tries < 2 && n < info->object_bytes / 4; tries++, n *= 8)
        if (fetch_part(f, info->object_bytes - n, n, &f->tail) &&
            sst_open_tail(buffer_slice(&f->tail), info, fetch_block, f, &f->sst,
                          &ignored) == T4_OK)
            return true;
    return false;
}

t4_status
past_file_open(struct past_view *v, struct past_run *run, size_t which, bool whole,
               struct past_file **out, struct error *error)
{
    const struct run_sst *name = &run->index.sst[which];
    struct past_file *f = v->past->files;
    char key[SST_KEY_BYTES];
    t4_status status;

    sst_key(key, name->info.sha256, name->term, name->index);
    /* A graft's run may describe a file wrongly, or have other bytes under its name. */
    while (f != NULL &&
           (strcmp(f->key, key) != 0 ||
            object_is_graft(f->database.store) != object_is_graft(v->database.store)))
        f = f->next;
    if (f == NULL) {
        f = mem_alloc(sizeof *f);
        *f = (struct past_file){.next = v->past->files,
                                .past = v->past,
                                .database = v->database,
                                .run = run,
                                .checkpoint = v->checkpoint,
                                .which = which};
        if (!whole)
            f->single_blocks = SINGLE_BLOCKS_MAX +
                               (uint32_t)(name->info.raw_bytes / SST_BLOCK_BYTES / 8);
        memcpy(f->key, key, sizeof key);
        run->references++;
        v->past->files = f;
    }
    f->references++;
    *out = f;
    if (f->sst != NULL)
        return T4_OK;
    if (name->info.object_bytes > STORE_OBJECT_MAX)
        return error_set(error, T4_E_CORRUPT, "the size of %s is damaged in its run",
                         key);
    if (!(whole && past_can_spare(f->past, size_of(f))) && open_tail(f, &name->info))
        return hold(f, 0, error);
    status = fetch_whole(f, error);
    return status == T4_OK ? sst_open(buffer_slice(&f->whole), &f->sst, error) : status;
}

void
past_file_close(struct past_file *f)
{
    if (f == NULL || --f->references > 0)
        return;
    list_remove(&f->past->files, f, next);
    past_hold(f->past, &f->held, 0, NULL);
    sst_close(f->sst);
    buffer_free(&f->tail);
    buffer_free(&f->block);
    buffer_free(&f->whole);
    past_run_close(f->past, f->run);
    mem_free(f);
}
