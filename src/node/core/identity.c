/*
 * identity.c - a data directory's identity, lock and copy detection.
 *
 * <data>/identity is a text record (format/text.h) with the cluster, the lineage and the
 * directory's own id (its incarnation).
 *
 * <data>/place records its own birth time, inode and file system. In a copied directory
 * the text no longer matches the file, so a copy cannot pass for the original.
 *
 * We hold an flock on <data>/lock for the life of the process. It allows one server per
 * directory, and is a single node's proof of leadership (I5).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/env/file.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "data/watch/recheck.h"
#include "format/text.h"
#include "log/replication/replication.h"
#include "node/cluster.h"
#include "node/core/core_int.h"

#define FILE_MAX 1024
#define HOUR_NS UINT64_C(3600000000000)

#define LINE(form, name, member)                                                         \
    TEXT_LINE(name, TEXT_##form, struct identity_file, member)
static const struct text_line identity_lines[] = {
    LINE(SENTENCE, "version", version),      LINE(ID, "cluster", id.cluster_id),
    LINE(ID, "lineage", id.lineage),         LINE(NUMBER, "generation", id.generation),
    LINE(ID, "incarnation", id.incarnation), LINE(ID, "member", id.member_id),
    LINE(NUMBER, "inode", self.inode),       LINE(ID, "device", self.device),
};
static const struct text_line place_lines[] = {
    LINE(ID, "incarnation", id.incarnation),
    LINE(NUMBER, "inode", self.inode),
    LINE(ID, "device", self.device),
    LINE(NUMBER, "born", self.born_ns),
};
const struct text_record identity_text =
    TEXT_RECORD("t4-identity", DATA_FORMAT_NEWEST, identity_lines);
const struct text_record place_text = TEXT_RECORD("t4-place", 1, place_lines);

t4_status
node_directory_lock(struct env *env, const char *data_dir, struct env_file **lock,
                    struct error *error)
{
    char *path = env_path(data_dir, "lock");
    t4_status status = env->open(env->state, path, ENV_CREATE, lock, error);

    if (status == T4_OK) {
        status = env->lock(env->state, *lock, error);
        if (status == T4_E_BUSY) {
            error_set(error, status, "another server uses the data directory %s",
                      data_dir);
            error_hint(error, "stop it, or give this one another --data-dir");
        }
    }
    mem_free(path);
    return status;
}

/* A cluster still knows it as the same directory, but no lock names it as it is now. */
static void
renew_incarnation(struct core *c)
{
    c->identity.incarnation =
        cluster_incarnation(c->identity.incarnation, env_random_id(c->options.env));
}

/* --- is it a copy? ------------------------------------------------------------------------- */

static void
fill_place(void *arg, const struct env_stat *st, struct buffer *out)
{
    const struct identity *id = arg;

    text_encode(out, &place_text, &(struct identity_file){.id = *id, .self = *st});
}

/* On a full disk we rely on the inode recorded in `identity`. The next start retries. */
static void
place_write(struct core *c)
{
    c->identity.placed = env_replace_file(c->options.env, c->data_dir, "place",
                                          fill_place, &c->identity, NULL) == T4_OK;
}

/* Returns false, changing nothing, if the file is missing or from another incarnation. */
static bool
place_read(const struct core *c, struct env_stat *written, struct env_stat *now)
{
    struct env *env = c->options.env;
    char *path = env_path(c->data_dir, "place"), text[FILE_MAX];
    struct identity_file then = {0};
    struct env_stat st;
    size_t got;
    bool is_ours = env_read_start(env, path, text, FILE_MAX, &got, NULL) == T4_OK &&
                   env->stat(env->state, path, &st, NULL) == T4_OK &&
                   text_decode(slice_of(text, got), &place_text, &then) == T4_OK &&
                   then.id.incarnation == c->identity.incarnation;

    mem_free(path);
    if (is_ours) {
        *written = then.self;
        *now = st;
    }
    return is_ours;
}

/* See struct env_stat. */
static bool
lasts(uint64_t device)
{
    return device > UINT32_MAX;
}

/*
 * True if the file here `now` is not the one that was `written`. The birth time decides,
 * because no tool can set it. A btrfs or ZFS snapshot keeps birth times and inodes, but
 * has another file system id. Without birth times we compare inodes, which match on
 * another volume only by chance.
 */
static bool
is_copy(const struct env_stat *written, const struct env_stat *now)
{
    if (lasts(written->device) && lasts(now->device) && written->device != now->device)
        return true;
    if (written->born_ns != 0 && now->born_ns != 0)
        return written->born_ns != now->born_ns;
    /* Older versions recorded no birth time, but a copy is born after its kept mtime. */
    return written->inode != now->inode || now->born_ns > now->modified_ns + HOUR_NS;
}

/* --- the file -------------------------------------------------------------------------------- */

/* Its number is the directory's data format.  Format 1 had no version. */
static struct text_record
identity_text_of(unsigned format)
{
    const struct text_record *r = &identity_text;

    return (struct text_record){r->kind, format, r->lines + (format < 2),
                                r->n - (format < 2)};
}

static void
fill_identity(void *arg, const struct env_stat *st, struct buffer *out)
{
    const struct identity *id = arg;
    struct text_record record = identity_text_of(id->format);

    text_encode(out, &record, &(struct identity_file){T4_VERSION, *id, *st});
}

/*
 * Makes the name of a new data directory durable.  This may fail without harm: we may not be
 * allowed to read the parent of a directory that was prepared for us.
 */
static void
sync_parent(const struct core *c)
{
    char *parent = env_path(c->data_dir, "..");

    (void)!c->options.env->sync_dir(c->options.env->state, parent, NULL);
    mem_free(parent);
}

static t4_status
write_with_format(struct core *c, uint32_t format, struct error *error)
{
    struct identity next = c->identity;
    t4_status status;

    next.format = format;
    status = env_replace_file(c->options.env, c->data_dir, "identity", fill_identity,
                              &next, error);
    if (status != T4_OK)
        return status;
    if (c->identity.fresh)
        sync_parent(c);
    place_write(c);
    c->identity.fresh = false;
    return T4_OK;
}

t4_status
identity_write(struct core *c, struct error *error)
{
    return write_with_format(c, c->identity.format, error);
}

#define INCOMPLETE_TEXT                                                                  \
    "The log has lost entries, and no leader has restored them yet.\ncommitted "
#define BEHIND_TEXT                                                                      \
    "The store had more than the voters' logs, and their revisions must jump.\nended "

/* A file beside the log that ends with an index. */
struct note {
    const char *text;
    uint64_t index;
};

static void
note_text(void *arg, const struct env_stat *, struct buffer *out)
{
    const struct note *n = arg;

    buffer_printf(out, "%s%" PRIu64 "\n", n->text, n->index);
}

static uint64_t
noted_index(struct core *c, const char *name, const char *intro)
{
    struct buffer text = {0};
    uint64_t index = 0;

    if (env_read_file(c->options.env, c->data_dir, name, 256, &text,
                      &(struct error){0}) == T4_OK &&
        slice_has_prefix(buffer_slice(&text), slice_str(intro))) {
        buffer_append(&text, "", 1);
        index = strtoull((const char *)text.data + strlen(intro), NULL, 10);
    }
    buffer_free(&text);
    return index;
}

/* If a power failure brought the file back, a whole log would count as a bad one. */
static void
remove_note(struct core *c, const char *name)
{
    struct env *env = c->options.env;

    if (env_remove_file(env, c->data_dir, name, NULL) == T4_OK)
        (void)!env->sync_dir(env->state, c->data_dir, NULL);
}

t4_status
identity_note_new_log(struct core *c, struct error *error)
{
    return env_replace_file(c->options.env, c->data_dir, WAL_NEW, env_fill_text,
                            "The log is new, and has not caught up with a leader yet.\n",
                            error);
}

uint64_t
identity_lost_index(struct core *c)
{
    return noted_index(c, WAL_INCOMPLETE, INCOMPLETE_TEXT);
}

uint64_t
identity_short_end(struct core *c)
{
    return noted_index(c, WAL_BEHIND, BEHIND_TEXT);
}

t4_status
identity_note_short_end(struct core *c, uint64_t end, struct error *error)
{
    return env_replace_file(c->options.env, c->data_dir, WAL_BEHIND, note_text,
                            &(struct note){BEHIND_TEXT, end}, error);
}

t4_status
identity_renew(struct core *c, uint64_t lost_index, struct error *error)
{
    uint64_t earlier = identity_lost_index(c);
    struct note note = {INCOMPLETE_TEXT, earlier > lost_index ? earlier : lost_index};
    t4_status status = env_replace_file(c->options.env, c->data_dir, WAL_INCOMPLETE,
                                        note_text, &note, error);

    LOG_WARN("the data directory has lost entries that it once held; rejoining the "
             "cluster as a new member",
             "data_dir", c->data_dir, NULL);
    renew_incarnation(c);
    return status == T4_OK ? identity_write(c, error) : status;
}

bool
identity_has_lost_entries(struct core *c)
{
    return env_has_file(c->options.env, c->data_dir, WAL_INCOMPLETE);
}

void
identity_record_catching_up(struct core *c)
{
    remove_note(c, WAL_INCOMPLETE);
    remove_note(c, WAL_NEW);
    remove_note(c, WAL_BEHIND);
}

t4_status
identity_raise(struct core *c, uint32_t format, struct error *error)
{
    t4_status status;

    if (format <= c->identity.format)
        return T4_OK;
    status = write_with_format(c, format, error);
    /* On a full disk, a server must still be able to log the deletes that free it. */
    if (status == T4_E_NOSPACE && c->wal != NULL) {
        wal_give_up_reserve(c->wal);
        status = write_with_format(c, format, error);
    }
    if (status != T4_OK) /* the file may have either number; the lower one is safe */
        return status;
    /* Only now, because the engine thread starts to use the format as soon as it sees it. */
    c->identity.format = format;
    if (c->hub != NULL) /* a format may end tokens */
        watch_hub_recheck(c->hub);
    LOG_INFO("raised the data format of the directory; earlier versions refuse it",
             "data_dir", c->data_dir, "data_format", log_u64(format).text, NULL);
    return T4_OK;
}

uint32_t
identity_wanted_format(const struct core *c)
{
    const struct node_options *o = &c->options;
    const struct format_holds *h = o->format_holds;

    if (o->standby != NULL) /* it has its primary's format, whatever that is */
        return DATA_FORMAT_OLDEST;
    if (o->database.data_format != 0)
        return (uint32_t)o->database.data_format;
    return h != NULL && (h->are_over || (!h->by_peers && !h->by_standby))
               ? DATA_FORMAT_NEWEST
               : DATA_FORMAT_PREVIOUS;
}

t4_status
identity_upgrade(struct core *c, struct error *error)
{
    uint32_t asked = (uint32_t)c->options.database.data_format;
    /* With a store, leadership raises the format once this server has the lock. */
    t4_status status = identity_raise(
        c, c->leadership == NULL ? identity_wanted_format(c) : DATA_FORMAT_OLDEST, error);

    if (status != T4_OK)
        return status;
    if (!c->identity.placed)
        place_write(c);
    if (asked != 0 && asked < c->identity.format)
        LOG_WARN("--data-format has no effect: the database already has a higher format",
                 "hint", "to go back to an earlier version, restore a snapshot with it",
                 NULL);
    return T4_OK;
}

/* Even a newer format tells us which version wrote it. */
static t4_status
refuse_newer(struct core *c, unsigned format, const char *version, struct error *error)
{
    error_set(
        error, T4_E_INVALID,
        "the data directory %s has format %u, written by t4 %s; this is t4 %s, which "
        "reads formats up to %u",
        c->data_dir, format, version, T4_VERSION, DATA_FORMAT_NEWEST);
    return error_hint(
        error,
        "start t4 %s or a later one; to go back, save a snapshot with that version "
        "and restore it with this one",
        version);
}

static t4_status
identity_parse(struct core *c, struct t4_slice text, struct env_stat *written,
               struct error *error)
{
    struct identity_file f = {.id = c->identity};
    struct text_record record;
    struct text_reader r;
    unsigned format;

    text_open(&r, text, identity_text.kind, &format);
    f.id.format = c->identity.format = format;
    if (format > DATA_FORMAT_NEWEST) {
        text_read_string(&r, "version", f.version, sizeof f.version);
        return refuse_newer(c, format, r.bad ? "(not known)" : f.version, error);
    }
    record = identity_text_of(format);
    if (text_decode(text, &record, &f) == T4_OK) {
        c->identity = f.id;
        *written = f.self;
        return T4_OK;
    }
    error_set(error, T4_E_CORRUPT, "the file %s/identity is damaged", c->data_dir);
    error_at(error, FILE_OP_READ, c->data_dir);
    return error_hint(error,
                      "restore it from a copy of the data directory, or from the ids in "
                      "the headers of the log's segments; otherwise " RECOVER_HINT);
}

/* Reads it, and finds out whether it is a copy. */
static t4_status
identity_look(struct core *c, struct env_file *file, const char *path,
              struct error *error)
{
    struct env *env = c->options.env;
    char text[FILE_MAX];
    struct env_stat now, written = {0};
    size_t got = 0;
    t4_status status = env->pread(env->state, file, text, FILE_MAX, 0, &got, error);

    if (status == T4_OK)
        status = env->stat(env->state, path, &now, error);
    if (status == T4_OK)
        status = identity_parse(c, slice_of(text, got), &written, error);
    if (status == T4_OK) {
        c->identity.placed = place_read(c, &written, &now);
        c->identity.copied = is_copy(&written, &now);
    }
    return status;
}

static t4_status
identity_read(struct core *c, struct env_file *file, const char *path,
              struct error *error)
{
    t4_status status = identity_look(c, file, path, error);

    if (status != T4_OK || !c->identity.copied)
        return status;
    c->identity.copied = false;
    if (!c->options.database.moved) {
        error_set(error, T4_E_INVALID,
                  "the data directory %s is a copy: its files are not those that the "
                  "server made",
                  c->data_dir);
        return error_hint(error,
                          "two servers on copies of one directory would give out the "
                          "same revisions for different writes, so " RECOVER_HINT);
    }
    renew_incarnation(c);
    c->identity.copied = true;
    return identity_write(c, error);
}

/* Peers know a server by one id.  A guest's directory may be from before the server had it. */
static t4_status
follow_host(struct core *c, struct error *error)
{
    const struct node_options *o = &c->options;

    if (o->guest == NULL || !o->clustered || c->identity.member_id == o->new_member_id)
        return T4_OK;
    c->identity.member_id = o->new_member_id;
    return identity_write(c, error);
}

t4_status
identity_open(struct core *c, struct error *error)
{
    struct env *env = c->options.env;
    struct env_file *file = NULL;
    char *path;
    t4_status status = env->mkdir(env->state, c->data_dir, error);

    if (status != T4_OK)
        return error_hint(error, "create the directory or give another --data-dir");
    status = node_directory_lock(c->options.env, c->data_dir, &c->lock_file, error);
    if (status == T4_OK)
        status = succession_finish(c, error);
    if (status != T4_OK)
        return status;
    path = env_path(c->data_dir, "identity");
    status = env->open(env->state, path, ENV_READONLY, &file, error);
    if (status == T4_OK) {
        status = identity_read(c, file, path, error);
        env->close(env->state, file);
        if (status == T4_OK)
            status = follow_host(c, error);
    } else if (status == T4_E_NOTFOUND) {
        uint32_t wanted = (uint32_t)c->options.database.data_format;

        c->identity = (struct identity){
            .cluster_id = c->options.new_cluster_id != 0 ? c->options.new_cluster_id
                                                         : env_random_id(env),
            .lineage = env_random_id(env),
            .generation = 1,
            .incarnation = env_random_id(env),
            .member_id = c->options.new_member_id != 0 ? c->options.new_member_id
                                                       : env_random_id(env),
            .format = wanted != 0 ? wanted : DATA_FORMAT_NEWEST,
            .fresh = true};
        status = T4_OK;
    }
    mem_free(path);
    return status;
}

/*
 * A server refuses its first start beside these files.  But earlier releases started there, and
 * may have stored data.
 */
void
identity_warn_of_foreign_data(const struct core *c)
{
    static const struct {
        const char *file, *program, *hint;
    } others[] = {
        {"member/snap/db", "etcd",
         "to take over its keys, start with an empty --data-dir and --from-snapshot; "
         "otherwise move member/ away"},
        {"db/CURRENT", "Go t4",
         "to take over its keys, import its bucket with t4 import; otherwise move db/ "
         "away"},
    };
    struct env *env = c->options.env;

    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++) {
        char *path = env_path(c->data_dir, others[i].file);
        struct env_stat st;

        if (env->stat(env->state, path, &st, NULL) == T4_OK)
            LOG_WARN("ignoring another program's database in the data directory",
                     "program", others[i].program, "file", path, "hint", others[i].hint,
                     NULL);
        mem_free(path);
    }
}

void
identity_close(struct core *c)
{
    if (c->lock_file != NULL)
        c->options.env->close(c->options.env->state, c->lock_file);
    c->lock_file = NULL;
}

/* --- for commands ------------------------------------------------------------------------- */

t4_status
node_directory_hold(struct env *env, const char *data_dir, struct node_directory *out,
                    struct error *error)
{
    struct core *c = mem_zalloc(sizeof *c);
    t4_status status;

    *out = (struct node_directory){.env = env};
    c->options.env = env;
    c->data_dir = mem_strdup(data_dir);
    status = identity_open(c, error);
    out->lock = c->lock_file;
    if (status == T4_OK)
        status = leadership_recall(env, data_dir, &out->memory, error);
    if (status != T4_OK)
        node_directory_release(out);
    mem_free(c->data_dir);
    mem_free(c);
    return status;
}

void
node_directory_release(struct node_directory *d)
{
    if (d->lock != NULL)
        d->env->close(d->env->state, d->lock);
    d->lock = NULL;
}

t4_status
node_directory_look(struct env *env, const char *data_dir,
                    struct node_directory_view *out, struct error *error)
{
    struct core *c = mem_zalloc(sizeof *c);
    char *path = env_path(data_dir, "identity");
    struct env_file *file = NULL;
    struct env_stat st;
    t4_status status;

    *out = (struct node_directory_view){0};
    c->options.env = env;
    c->data_dir = (char *)(uintptr_t)data_dir;
    status = env->open(env->state, path, ENV_READONLY, &file, error);
    if (status == T4_OK) {
        status = identity_look(c, file, path, error);
        env->close(env->state, file);
    } else if (status == T4_E_NOTFOUND) {
        if (env->stat(env->state, data_dir, &st, NULL) == T4_OK)
            error_set(error, status,
                      "%s is not a t4 data directory: it has no identity file", data_dir);
        else
            error_set(error, status, "there is no directory %s", data_dir);
        error_hint(error, "use the --data-dir that the server was started with");
    }
    if (status == T4_OK)
        status = leadership_recall(env, data_dir, &out->memory, error);
    out->cluster_id = c->identity.cluster_id;
    out->lineage = c->identity.lineage;
    out->generation = c->identity.generation;
    out->incarnation = c->identity.incarnation;
    out->member_id = c->identity.member_id;
    out->data_format = c->identity.format;
    out->copied = c->identity.copied;
    mem_free(path);
    mem_free(c);
    return status;
}
