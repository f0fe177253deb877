/*
 * repair.c - builds a new log from the intact end of a damaged one, and the caller's entries.
 *
 * Only the last unbroken sequence of entries is used.  Damage may hide a start frame that had
 * made earlier entries void, so the caller must have those from elsewhere.
 *
 * The new log is written as <dir>.tmp, and renamed to <dir>.new once it is durable.  Then the
 * old one is set aside, and the new one takes its name.
 *
 * Entry points: wal_find_remains(), wal_repair(), wal_finish_repair().  The log is not open.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "base/units.h"
#include "format/entry.h"
#include "log/wal/wal_int.h"

#define HEADER_FIELD_BYTES 56u
#define CHUNK_BYTES (1024u * 1024)

/* --- what is left ------------------------------------------------------------------- */

struct search {
    struct wal old; /* only its options */
    struct wal_remains found;
    bool is_unbroken;   /* the next frame may continue the sequence */
    bool may_hide_loss; /* after the last frame so far */
    bool end_is_unsure; /* only the file `progress` can confirm it */
    uint64_t synced;    /* the largest synced_through seen */
    /* The second pass gives the entries of one sequence to take(). */
    uint64_t wanted;
    wal_replay_fn *take;
    void *arg;
};

bool
wal_is_unreadable(t4_status status, const struct error *error)
{
    return status == T4_E_IO && error != NULL && error->op == FILE_OP_READ &&
           error->number == EIO;
}

static t4_status
take_frame(struct search *s, const struct frame *f, struct error *error)
{
    struct wal_remains *r = &s->found;
    uint64_t before = f->kind == FRAME_ENTRY   ? f->index - 1
                      : f->kind == FRAME_START ? f->first_index - 1
                                               : f->synced_through;

    if (!s->is_unbroken || before != r->last ||
        (f->kind == FRAME_START && f->log_end != before)) {
        r->after = before;
        r->sequence++;
    }
    s->is_unbroken = r->has_end = true;
    s->synced = larger(s->synced, f->synced_through);
    r->last = before + (f->kind == FRAME_ENTRY);
    r->is_torn = false;
    r->term = larger(r->term, f->term);
    r->object_frontier = frame_frontier(f, r->object_frontier);
    if (f->kind == FRAME_START)
        r->generation = f->generation;
    return f->kind == FRAME_ENTRY && r->sequence == s->wanted
               ? s->take(s->arg, f->index, f->entry, error)
               : T4_OK;
}

/* *is_clean: only zeros follow the last valid frame. */
static t4_status
search_frames(struct search *s, struct cursor *c, bool *is_clean, struct error *error)
{
    for (;;) {
        struct frame f;
        bool valid;
        t4_status status = cursor_frame(c, &f, &valid, error);

        if (status == T4_OK && !valid)
            status = cursor_zero_rest(c, is_clean, error);
        if (status == T4_OK && !valid && !*is_clean) {
            s->is_unbroken &= c->offset != SEGMENT_HEADER_BYTES; /* it may be a cut */
            status = cursor_search(c, WAL_INDEX_CEILING, &f, &valid, error);
        }
        if (status == T4_OK && valid)
            status = take_frame(s, &f, error);
        if (status != T4_OK || !valid)
            return status;
    }
}

/* The checksum also finds one flipped bit in the fields.  False: *h is only a guess. */
static bool
correct_header(uint8_t block[SEGMENT_HEADER_BYTES], struct segment_header *h)
{
    bool is_right = header_decode(block, h, NULL) == T4_OK;

    *h = header_fields(block);
    for (unsigned bit = 0; bit < 8 * HEADER_FIELD_BYTES && !is_right; bit++) {
        block[bit / 8] ^= (uint8_t)(1u << bit % 8);
        is_right = header_decode(block, h, NULL) == T4_OK;
        block[bit / 8] ^= (uint8_t)(1u << bit % 8);
    }
    return is_right;
}

/*
 * Gives the segment the salt that its start frame implies.  That makes any such frame pass, so
 * a second frame must confirm it, if there is more.
 */
static t4_status
recover_salt(struct cursor *c, struct segment *segment, bool *fits, struct error *error)
{
    struct env *env = c->w->env;
    uint8_t first[START_FRAME_BYTES] = {0};
    struct frame f;
    size_t got;
    t4_status status = env->pread(env->state, c->file, first, sizeof first,
                                  SEGMENT_HEADER_BYTES, &got, error);

    segment->salt = frame_find_salt(first);
    c->offset += START_FRAME_BYTES;
    if (status == T4_OK)
        status = cursor_frame(c, &f, fits, error);
    if (status == T4_OK && !*fits)
        status = cursor_zero_rest(c, fits, error);
    c->offset = SEGMENT_HEADER_BYTES;
    return status;
}

/* *is_lost: not even the file's size is known, and *h has only what the file itself shows. */
static t4_status
read_header(struct cursor *c, struct segment *segment, struct segment_header *h,
            bool *is_lost, struct error *error)
{
    struct env *env = c->w->env;
    uint8_t block[SEGMENT_HEADER_BYTES] = {0};
    bool fits = false;
    size_t got;
    t4_status status =
        env->pread(env->state, c->file, block, sizeof block, 0, &got, error);

    if (status != T4_OK && !wal_is_unreadable(status, error))
        return status;
    if (correct_header(block, h))
        return T4_OK;
    status = recover_salt(c, segment, &fits, error);
    if (status == T4_OK && fits) {
        h->salt = segment->salt;
        *is_lost = h->number != segment->number;
    }
    if (*is_lost) {
        h->number = segment->number;
        h->bytes = c->end;
    }
    return status;
}

static t4_status
search_segment(struct search *s, uint64_t number, struct error *error)
{
    struct env *env = s->old.env;
    struct segment segment = {.number = number}, *loaded = NULL;
    t4_status status = segment_load(&s->old, number, &loaded, error);
    bool is_intact = status == T4_OK, is_clean = false, lost_header = false;
    struct segment_header h = {0};
    struct cursor c = {0};
    char path[PATH_BYTES];
    struct env_stat st = {0};

    segment_free(&s->old, loaded);
    segment_path(&s->old, number, path);
    if (status == T4_OK || status == T4_E_CORRUPT || wal_is_unreadable(status, error))
        status = env->stat(env->state, path, &st, error);
    if (status == T4_OK)
        status = cursor_open(&c, &s->old, &segment, SEGMENT_HEADER_BYTES, st.size,
                             CHUNK_BYTES, error);
    if (status == T4_OK)
        status = read_header(&c, &segment, &h, &lost_header, error);
    segment.salt = h.salt;
    if (status == T4_OK && h.number == number)
        status = search_frames(s, &c, &is_clean, error);
    if (is_clean && c.offset > SEGMENT_HEADER_BYTES) {
        s->may_hide_loss = segment_may_hide_loss(&s->old, &segment, c.offset);
        s->end_is_unsure = false;
    }
    /* The file may be cut short.  Without frames, it is a spare one, or has lost them too. */
    s->end_is_unsure |= lost_header;
    s->is_unbroken &= !lost_header || c.offset > SEGMENT_HEADER_BYTES;
    cursor_close(&c);
    if (wal_is_unreadable(status, error)) {
        is_intact = is_clean = false;
        status = T4_OK;
    }
    s->found.is_torn |= !is_clean;
    if (!is_intact && (!is_clean || h.bytes != st.size))
        s->is_unbroken = s->found.has_end = false;
    return status;
}

static t4_status
search_log(struct search *s, const struct wal_options *options, struct error *error)
{
    uint64_t *numbers;
    size_t count;
    t4_status status;

    s->old.options = *options;
    s->old.env = options->env;
    status = segment_numbers(&s->old, &numbers, &count, error);
    for (size_t i = 0; i < count && status == T4_OK; i++) {
        if (i > 0 && numbers[i] != numbers[i - 1] + 1)
            s->is_unbroken = s->found.has_end = false;
        status = search_segment(s, numbers[i], error);
    }
    mem_free(numbers);
    return status;
}

t4_status
wal_find_remains(const struct wal_options *options, struct wal_remains *out,
                 struct error *error)
{
    struct search s = {0};
    t4_status status = search_log(&s, options, error);
    struct progress p = progress_read(&s.old, s.found.term);

    *out = s.found;
    out->is_torn |= larger(s.synced, p.synced) > out->last ||
                    (p.may_be_old && (s.may_hide_loss || s.end_is_unsure));
    if (s.end_is_unsure && (p.term != out->term || p.synced > out->last))
        out->has_end = false;
    if (!p.may_be_old) {
        out->proven_term = p.term;
        out->proven_last = p.synced;
    }
    return status;
}

/* --- the new log -------------------------------------------------------------------- */

struct copy {
    struct wal *to;
    struct wal_group group;
    uint64_t last;
};

static t4_status
write_group(struct copy *c, struct error *error)
{
    t4_status status = wal_write(c->to, &c->group, error);

    wal_group_clear(&c->group);
    return status == T4_OK ? wal_sync(c->to, NULL, error) : status;
}

static t4_status
lacks_entry(const struct copy *c, struct error *error)
{
    return error_set(error, T4_E_CORRUPT, "entry %" PRIu64 " cannot be read",
                     c->last + 1);
}

static t4_status
copy_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct copy *c = arg;
    struct entry e;

    if (index <= c->last)
        return T4_OK;
    if (index != c->last + 1 || !entry_head(bytes, &e))
        return lacks_entry(c, error);
    wal_group_add(&c->group, ++c->last, e.revision, bytes);
    return c->group.frames.len >= CHUNK_BYTES ? write_group(c, error) : T4_OK;
}

/* The new log must not look more complete than the old one, even after a crash (I10). */
static t4_status
tear(struct wal *w, struct error *error)
{
    const struct segment *s = w->segments[w->active];
    t4_status status = w->env->pwrite(w->env->state, s->file, "\1", 1, s->end, error);

    return status == T4_OK ? w->env->datasync(w->env->state, s->file, error) : status;
}

static t4_status
build(const struct wal_options *old, const char *dir, const struct wal_repair *plan,
      struct error *error)
{
    const struct wal_remains *r = &plan->remains;
    struct wal_options options = *old;
    struct copy c = {.last = plan->base};
    struct search s = {.wanted = r->sequence, .take = copy_entry, .arg = &c};
    t4_status status;

    options.dir = dir;
    options.metrics = NULL;
    options.is_only_copy = false;
    status = wal_open(&options, plan->base, NULL, NULL, &c.to, &(struct wal_recovered){0},
                      error);
    if (status != T4_OK)
        return status;
    wal_set_object_frontier(c.to, r->object_frontier);
    status = wal_start(c.to, r->generation, r->term, error);
    if (status == T4_OK && plan->base < r->after)
        status = plan->fetch(plan->arg, r->after, copy_entry, &c, error);
    if (status == T4_OK)
        status = search_log(&s, old, error);
    if (status == T4_OK)
        status = c.last == r->last ? write_group(&c, error) : lacks_entry(&c, error);
    if (status == T4_OK)
        status = r->is_torn ? tear(c.to, error) : wal_mark(c.to, error);
    wal_group_free(&c.group);
    wal_close(c.to);
    return status;
}

/* --- replacing the old one ---------------------------------------------------------- */

struct folders {
    struct env *env;
    const char *parent;
    char partial[PATH_BYTES], complete[PATH_BYTES];
};

static void
name_folders(struct folders *f, const struct wal_options *options, const char *parent)
{
    f->env = options->env;
    f->parent = parent;
    snprintf(f->partial, sizeof f->partial, "%s.tmp", options->dir);
    snprintf(f->complete, sizeof f->complete, "%s.new", options->dir);
}

static t4_status
move(const struct folders *f, const char *from, const char *to, struct error *error)
{
    t4_status status = f->env->rename(f->env->state, from, to, error);

    return status == T4_OK ? f->env->sync_dir(f->env->state, f->parent, error) : status;
}

static void
note_name(void *names, const char *name)
{
    buffer_append(names, name, strlen(name) + 1);
}

static t4_status
remove_partial(const struct folders *f, struct error *error)
{
    struct buffer names = {0};
    t4_status status = f->env->list(f->env->state, f->partial, note_name, &names, error);

    for (size_t at = 0; at < names.len && status == T4_OK;) {
        const char *name = (const char *)names.data + at;

        status = env_remove_file(f->env, f->partial, name, error);
        at += strlen(name) + 1;
    }
    buffer_free(&names);
    if (status == T4_OK)
        status = f->env->unlink(f->env->state, f->partial, error);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
wal_finish_repair(const struct wal_options *options, const char *parent,
                  struct error *error)
{
    struct env *env = options->env;
    struct folders f;
    struct env_stat st;
    t4_status status;

    name_folders(&f, options, parent);
    status = remove_partial(&f, error);
    if (status == T4_OK)
        status = env->stat(env->state, f.complete, &st, error);
    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_OK : status;
    status = env->stat(env->state, options->dir, &st, error);
    if (status == T4_E_NOTFOUND)
        return move(&f, f.complete, options->dir, error);
    /* The old log is still in place, and may have been restored and used since. */
    if (status == T4_OK)
        status = move(&f, f.complete, f.partial, error);
    return status == T4_OK ? remove_partial(&f, error) : status;
}

t4_status
wal_repair(const struct wal_options *options, const char *parent,
           const struct wal_repair *plan, char **folder, struct error *error)
{
    struct folders f;
    t4_status status;

    CHECK(plan->remains.has_end && plan->base <= plan->remains.last);
    *folder = NULL;
    name_folders(&f, options, parent);
    env_remove_file(f.env, options->dir, RESERVE_NAME,
                    NULL); /* the copy may need its room */
    status = build(options, f.partial, plan, error);
    if (status != T4_OK) {
        remove_partial(&f, NULL);
        return status;
    }
    status = move(&f, f.partial, f.complete, error);
    if (status == T4_OK)
        status = wal_set_aside(options, parent, folder, error);
    return status == T4_OK ? move(&f, f.complete, options->dir, error) : status;
}
