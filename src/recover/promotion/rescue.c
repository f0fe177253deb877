/*
 * rescue.c - saves the entries that a fenced site has beyond the promotion.
 *
 * The files have the format of a divergent tail, which `t4 wal export --file` reads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "recover/promotion/promotion.h"
#include "sites/switchover/pass.h"
#include "tools/inspect/inspect.h"

#define FILE_NAME_BYTES 96

struct old_directory {
    char *path;
    uint64_t lineage, incarnation;
    bool is_saved;
};

struct rescue {
    struct env *env;
    const struct rescue_options *options;
    struct old_directory *directory;
    size_t n;
    const char *parent;      /* that is being listed */
    _Atomic bool has_failed; /* to write a file, as opposed to reading a log */
};

/* One log's entries from `next` on. */
struct tail_file {
    struct rescue *rescue;
    struct lost_writes facts;
    char *path;
    struct env_file *file;    /* NULL until the first entry */
    uint64_t lineage, origin; /* for its name */
    uint64_t next, offset;
    uint64_t first_gap; /* the first index that it lacks below its end, or 0 */
    struct buffer bytes;
};

/* --- one file ----------------------------------------------------------------------- */

static void
tell_problem(const struct tail_file *f, const char *problem)
{
    const struct rescue_options *o = f->rescue->options;

    o->found(o->arg,
             &(struct lost_writes){.source = f->facts.source, .problem = problem});
}

static void
note_remark(void *file, bool is_damage, const struct error *what)
{
    if (is_damage)
        tell_problem(file, what->message);
}

/* Without `next`, the log's beginning is not known. */
static bool
tell_gap(struct tail_file *f, uint64_t last)
{
    char text[160];

    if (f->next == 0 || last < f->next)
        return false;
    if (f->first_gap == 0)
        f->first_gap = f->next;
    snprintf(text, sizeof text,
             "it lacks the entries %" PRIu64 " to %" PRIu64
             ", which a restore has skipped or a checkpoint has replaced",
             f->next, last);
    tell_problem(f, text);
    return true;
}

static t4_status
close_file(struct tail_file *f, struct error *error)
{
    const struct rescue_options *o = f->rescue->options;
    struct env *env = f->rescue->env;
    t4_status status;

    if (f->file == NULL)
        return T4_OK;
    status = env->sync(env->state, f->file, error);
    env->close(env->state, f->file);
    if (status == T4_OK)
        status = env->sync_dir(env->state, o->folder, error);
    if (status == T4_OK)
        o->found(o->arg, &f->facts);
    f->rescue->has_failed |= status != T4_OK;
    f->file = NULL;
    return status;
}

/* A repeated run writes the same bytes, so it need not truncate what an earlier one has saved. */
static t4_status
begin_file(struct tail_file *f, const struct entry *first, struct error *error)
{
    struct env *env = f->rescue->env;
    char name[FILE_NAME_BYTES];

    snprintf(name, sizeof name, "divergent-%016" PRIx64 "-%" PRIu64 "-%016" PRIx64 ".log",
             f->lineage, first->index, f->origin);
    mem_free(f->path);
    f->facts.path = f->path = env_path(f->rescue->options->folder, name);
    f->facts.first_revision = first->revision;
    f->facts.entries = f->offset = 0;
    return env->open(env->state, f->path, ENV_CREATE, &f->file, error);
}

static t4_status
save_entry(void *file, uint64_t index, struct t4_slice entry, struct error *error)
{
    struct tail_file *f = file;
    struct env *env = f->rescue->env;
    struct byte_reader r = reader_of(entry);
    t4_status status = T4_OK;
    struct entry e;

    if (index < f->next)
        return T4_OK;
    if (!entry_decode_head(&r, &e))
        return error_set(error, T4_E_CORRUPT, "entry %" PRIu64 " cannot be decoded",
                         index);
    if (tell_gap(f, index - 1))
        status = close_file(f, error);
    if (status == T4_OK && f->file == NULL)
        status = begin_file(f, &e, error);
    buffer_clear(&f->bytes);
    buffer_append_u32(&f->bytes, (uint32_t)entry.len);
    buffer_append_slice(&f->bytes, entry);
    if (status == T4_OK)
        status = env->pwrite(env->state, f->file, f->bytes.data, f->bytes.len, f->offset,
                             error);
    f->rescue->has_failed |= status != T4_OK;
    f->offset += f->bytes.len;
    f->facts.entries++;
    f->facts.last_revision = e.revision;
    f->next = index + 1;
    return status;
}

/* A damaged log must not keep us from the others. */
static t4_status
end_log(struct tail_file *f, t4_status status, struct error *error)
{
    struct env *env = f->rescue->env;

    if (!f->rescue->has_failed &&
        (status == T4_E_CORRUPT || status == T4_E_INVALID || status == T4_E_NOTFOUND)) {
        tell_problem(f, error->message);
        status = T4_OK;
    }
    if (status == T4_OK)
        status = close_file(f, error);
    else if (f->file != NULL)
        env->close(env->state, f->file);
    mem_free(f->path);
    buffer_free(&f->bytes);
    return status;
}

/* --- one database ------------------------------------------------------------------- */

static t4_status
save_directory(struct rescue *r, const struct old_directory *d, uint64_t next,
               struct error *error)
{
    struct tail_file f = {.rescue = r,
                          .facts.source = d->path,
                          .lineage = d->lineage,
                          .origin = d->incarnation,
                          .next = next};
    char *wal = env_path(d->path, "wal");
    t4_status status =
        wal_inspect_above(r->env, wal, next > 0 ? next - 1 : 0, save_entry, note_remark,
                          &f, &(struct wal_inspection){0}, error);

    mem_free(wal);
    return end_log(&f, status, error);
}

static t4_status
save_directories(struct rescue *r, uint64_t lineage, uint64_t next, struct error *error)
{
    t4_status status = T4_OK;

    for (size_t i = 0; status == T4_OK && i < r->n; i++)
        if (r->directory[i].lineage == lineage && !r->directory[i].is_saved) {
            r->directory[i].is_saved = true;
            status = save_directory(r, &r->directory[i], next, error);
        }
    return status;
}

/* Of a database that the primary lacks, the whole log is saved. */
static t4_status
save_database(struct visit *v, struct error *error)
{
    struct rescue *r = v->pass->arg;
    struct tail_file f = {.rescue = r,
                          .facts.source = url_of_log(v->other),
                          .origin = v->pass->hold->site.change};
    uint64_t last_index = 0;
    struct stored_log log = {.env = r->env,
                             .store = objectlog_options(v->other)->store,
                             .last_index = &last_index};
    t4_status status = need_lock(v->other, error);

    if (status != T4_OK || objectlog_lock(v->other)->move == MOVE_REMOVED)
        return status;
    if ((status = objectlog_look_at_lock(v->own, error)) != T4_OK &&
        status != T4_E_NOTFOUND)
        return status;
    f.lineage = objectlog_lock(v->other)->lineage;
    f.next = log.from_index = objectlog_lock(v->own)->promoted_index;
    if (f.next == 0 && objectlog_lock(v->own)->move == MOVE_PROMOTED)
        return T4_OK; /* a branch had replaced it before */
    status = stored_log_read(&log, save_entry, &f, error);
    tell_gap(&f, last_index);
    if ((status = end_log(&f, status, error)) != T4_OK)
        return status;
    /* A disk may still have what the store has collected. */
    return save_directories(r, f.lineage, f.first_gap != 0 ? f.first_gap : f.next, error);
}

/* For the databases that the old store has lost. */
static t4_status
save_without_store(struct visit *v, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(v->own);
    t4_status status = need_lock(v->own, error);

    if (status == T4_E_CORRUPT && v->branch != NULL) /* all of its log is saved later */
        return T4_OK;
    return status == T4_OK ? save_directories(v->pass->arg, lock->lineage,
                                              lock->promoted_index, error)
                           : status;
}

/* --- all of them -------------------------------------------------------------------- */

static t4_status
add_directory(struct rescue *r, const char *path, struct error *error)
{
    struct node_directory_view view;
    t4_status status = node_directory_look(r->env, path, &view, error);

    if (status == T4_OK) {
        r->directory = mem_realloc(r->directory, (r->n + 1) * sizeof *r->directory);
        r->directory[r->n++] = (struct old_directory){.path = mem_strdup(path),
                                                      .lineage = view.lineage,
                                                      .incarnation = view.incarnation};
    }
    return status;
}

static void
add_child(void *rescue, const char *name)
{
    struct rescue *r = rescue;
    char *path = env_path(r->parent, name);

    add_directory(r, path, &(struct error){0});
    mem_free(path);
}

/* A server's own database is at the top or in `catalog`, and those that it hosts are in `db`. */
static t4_status
add_server(struct rescue *r, const char *data_dir, struct error *error)
{
    char *hosted = env_path(data_dir, "db");
    size_t before = r->n;
    t4_status status = add_directory(r, data_dir, error);

    r->parent = data_dir;
    add_child(r, "catalog");
    r->parent = hosted;
    r->env->list(r->env->state, hosted, add_child, r, NULL);
    mem_free(hosted);
    return status == T4_E_NOTFOUND && r->n > before ? T4_OK : status;
}

t4_status
promotion_rescue(const struct sites *s, const struct rescue_options *o,
                 struct error *error)
{
    struct rescue r = {.env = s->env, .options = o};
    struct site_hold own;
    struct pass p = {
        .sites = s, .hold = &own, .side = SIDE_OTHER, .visit = save_database, .arg = &r};
    t4_status status = hold_open(s, s->own, &own, error);

    for (size_t i = 0; status == T4_OK && i < o->n_data_dirs; i++)
        status = add_server(&r, o->data_dirs[i], error);
    if (status == T4_OK)
        status = s->env->mkdir(s->env->state, o->folder, error);
    if (status == T4_OK) /* the disks matter most if the old store has lost its catalog */
        status = end_log(
            &(struct tail_file){.rescue = &r, .facts.source = object_url(s->other)},
            pass_run(&p, error), error);
    p.side = SIDE_OWN;
    p.visit = save_without_store;
    if (status == T4_OK && r.n > 0)
        status = pass_run(&p, error);
    for (size_t i = 0; status == T4_OK && i < r.n; i++) /* those that no store knows */
        status = save_directories(&r, r.directory[i].lineage, 0, error);
    while (r.n > 0)
        mem_free(r.directory[--r.n].path);
    mem_free(r.directory);
    objectlog_close(own.root);
    return status;
}
