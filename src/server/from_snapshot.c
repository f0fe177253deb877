/*
 * from_snapshot.c - `t4 run --from-snapshot`: checks the data directory, and records
 * which snapshot it came from.
 *
 * The snapshot is restored into the store (data/snapshot/restore.c). The server then
 * starts as if it had lost its disk. Once the store holds everything, we write the text
 * record <data>/restored, so that a later start with the same snapshot skips the restore.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/from_snapshot.h"

#include <stdio.h>
#include <string.h>

#include "base/env/allowance.h"
#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/snapshot/restore.h"
#include "data/sort/sort.h"
#include "format/jump.h"
#include "format/restored.h"
#include "node/node.h"
#include "server/auto_tls.h"

#define NOTE "restored"
#define ETCD_FOLDER "member"
#define SORT_MEMORY_MOST (256 * MIB)

struct beginning {
    const struct run_options *options;
    struct env *env;
    const uint8_t *sha256; /* of the snapshot given */
    bool has_note;
    bool replaces_etcd; /* the snapshot is etcd's database in this very directory */
    uint8_t noted[SHA256_BYTES];
    char other_name[64]; /* the first file that a restore would not create, or "" */
};

/* --- the note ----------------------------------------------------------------------------- */

static void
note_text(void *arg, const struct env_stat *, struct buffer *text)
{
    const struct beginning *b = arg;
    struct restored_note note;

    memcpy(note.sha256, b->sha256, SHA256_BYTES);
    snprintf(note.source, sizeof note.source, "%s", b->options->set.begin.from_snapshot);
    text_encode(text, &restored_text, &note);
}

static t4_status
write_note(void *arg, struct error *error)
{
    struct beginning *b = arg;

    return env_replace_file(b->env, b->options->set.place.data_dir, NOTE, note_text, b,
                            error);
}

static t4_status
read_note(struct beginning *b, struct error *error)
{
    struct restored_note note = {};
    struct buffer text = {};
    t4_status status = env_read_file(b->env, b->options->set.place.data_dir, NOTE,
                                     2 * sizeof note, &text, error);

    b->has_note = status == T4_OK &&
                  text_decode(buffer_slice(&text), &restored_text, &note) == T4_OK;
    memcpy(b->noted, note.sha256, SHA256_BYTES);
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

bool
from_snapshot_origin(const struct run_options *o, uint8_t sha256[SHA256_BYTES])
{
    struct beginning b = {.options = o, .env = env_posix()};

    read_note(&b, &(struct error){0});
    memcpy(sha256, b.noted, SHA256_BYTES);
    return b.has_note;
}

/* --- the data directory -------------------------------------------------------------------- */

static void
look_at_name(void *arg, const char *name)
{
    static const char *const known[] = {
        "lock", "store", "tmp", "first-start", NOTE, NOTE ".new", AUTO_TLS_FOLDER,
        /* File systems put these, and dot files, at the root of a volume. */
        "lost+found", "aquota.user", "aquota.group", "System Volume Information",
        "$RECYCLE.BIN"};
    struct beginning *b = arg;

    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++)
        if (strcmp(name, known[i]) == 0)
            return;
    if (name[0] == '.' || (b->replaces_etcd && strcmp(name, ETCD_FOLDER) == 0))
        return;
    if (b->other_name[0] == '\0')
        snprintf(b->other_name, sizeof b->other_name, "%s", name);
}

bool
data_dir_is_unused(const char *data_dir)
{
    struct beginning b = {.env = env_posix()};

    b.env->list(b.env->state, data_dir, look_at_name, &b, NULL);
    return b.other_name[0] == '\0';
}

bool
from_snapshot_replaces_etcd(const struct run_options *o)
{
    struct env *env = env_posix();
    char *path = env_path(o->set.place.data_dir, ETCD_FOLDER "/snap/db");
    struct env_stat given, own;
    bool is_same =
        o->set.begin.from_snapshot != NULL && !directory_has(o->own_dir, "identity") &&
        env->stat(env->state, o->set.begin.from_snapshot, &given, NULL) == T4_OK &&
        env->stat(env->state, path, &own, NULL) == T4_OK && given.device == own.device &&
        given.inode == own.inode;

    mem_free(path);
    return is_same;
}

/* The next start would refuse a directory with both kinds of data. */
static t4_status
set_etcd_aside(const struct beginning *b, struct error *error)
{
    const char *dir = b->options->set.place.data_dir;
    char *from = env_path(dir, ETCD_FOLDER), *to = env_path(dir, ETCD_FOLDER ".old");
    t4_status status = b->env->rename(b->env->state, from, to, error);

    if (status == T4_OK)
        status = b->env->sync_dir(b->env->state, dir, error);
    if (status == T4_OK)
        LOG_INFO("etcd's data is no longer used, and can be deleted", "folder", to, NULL);
    mem_free(from);
    mem_free(to);
    return status;
}

static t4_status
not_empty(const struct beginning *b, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "the data directory %s is not empty (%s); restoring a snapshot needs an "
              "empty one",
              b->options->set.place.data_dir, b->other_name);
    return error_hint(error, "to keep its data, leave out --from-snapshot; to restore "
                             "the snapshot, give another --data-dir");
}

static t4_status
begun_from_another(const struct beginning *b, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "the data directory %s was restored from another snapshot, not %s, or with "
              "another --bump-revision, --above-revision or --keep-revisions",
              b->options->set.place.data_dir, b->options->set.begin.from_snapshot);
    return error_hint(error, "to keep its data, leave out --from-snapshot; to restore "
                             "this snapshot, give another --data-dir");
}

/* --- the restore --------------------------------------------------------------------------- */

static void
say_restored(const struct run_options *o, const struct snapshot_restored *r)
{
    int64_t bump = o->set.begin.bump_revision;

    if (r->was_stored)
        LOG_INFO("an earlier start had restored the snapshot", "snapshot",
                 o->set.begin.from_snapshot, NULL);
    else
        LOG_INFO("restored the snapshot", "snapshot", o->set.begin.from_snapshot,
                 "revision", log_i64(r->revision).text, "compacted_revision",
                 log_i64(r->compacted).text, "records", log_u64(r->records).text,
                 "leases", log_u64(r->leases).text, NULL);
    /* etcd's usual bump covers the writes since the snapshot, but none of t4's jumps (I10). */
    if (!r->was_stored && bump > 0 && !jump_lies_between(0, bump))
        LOG_WARN("--bump-revision is too small if the old database's revisions have "
                 "jumped since the snapshot",
                 "revision", log_i64(r->revision).text, "hint",
                 "this is fine if it was etcd, or if no client has seen a higher "
                 "revision; otherwise restore again without --bump-revision and "
                 "--mark-compacted",
                 NULL);
    if (r->users + r->roles > 0)
        LOG_INFO("restored users and roles", "users", log_u64(r->users).text, "roles",
                 log_u64(r->roles).text, "authentication",
                 r->auth_enabled ? "enabled" : "disabled", NULL);
}

/* Nothing else runs yet, and a sort in memory spares a temporary copy of all the data. */
static size_t
memory_for_sort(const struct run_options *o)
{
    int64_t limit = o->set.clients.memory_limit;
    uint64_t share = (limit > 0 ? (uint64_t)limit : allowed_memory()) / 8;

    return share <= SORT_MEMORY ? 0 : share < SORT_MEMORY_MOST ? share : SORT_MEMORY_MOST;
}

static t4_status
restore(struct beginning *b, struct snapshot_file *f, struct object_store *store,
        struct error *error)
{
    const struct run_options *o = b->options;
    char *dir = env_path(o->set.place.data_dir, "tmp");
    struct snapshot_restore_options options = {
        .env = b->env,
        .store = store,
        .dir = dir,
        .memory = memory_for_sort(o),
        .source = o->set.begin.from_snapshot,
        .address = o->set.clients.advertise_urls,
        .rule = o->set.place.object_store != NULL && o->set.lead.sync_upload ? RULE_OBJECT
                                                                             : RULE_LOCAL,
        .timeout_ns = (uint64_t)o->set.lead.timeout_ns,
        .data_format = (uint32_t)o->set.database.data_format,
        .noted = b->has_note,
        .stored = write_note,
        .arg = b,
    };
    struct snapshot_restored result;
    t4_status status = temporary_clean(b->env, dir, error);

    LOG_INFO("restoring a snapshot", "snapshot", o->set.begin.from_snapshot, "store",
             object_url(store), NULL);
    if (status == T4_OK)
        status = snapshot_restore(f, &options, &result, error);
    if (status == T4_OK)
        say_restored(o, &result);
    mem_free(dir);
    return status;
}

/* Runs with the data directory locked. */
static t4_status
begin(struct beginning *b, struct snapshot_file *f, struct object_store *store,
      struct error *error)
{
    const struct run_options *o = b->options;
    t4_status status =
        b->env->list(b->env->state, o->set.place.data_dir, look_at_name, b, error);

    if (status == T4_OK)
        status = read_note(b, error);
    if (status != T4_OK)
        return status;
    b->sha256 = f != NULL ? snapshot_sha256(f) : NULL;
    if (!b->has_note && b->other_name[0] != '\0')
        return not_empty(b, error);
    if (!b->has_note && f == NULL)
        return T4_E_NOTFOUND;
    if (b->has_note && f != NULL && memcmp(b->noted, b->sha256, SHA256_BYTES) != 0)
        return begun_from_another(b, error);
    /* No server has used this directory yet, so the restore may be unfinished. */
    if (b->other_name[0] == '\0' && f != NULL)
        return restore(b, f, store, error);
    LOG_WARN(
        "--from-snapshot is ignored: the data directory was already restored from it",
        "snapshot", o->set.begin.from_snapshot, NULL);
    return T4_OK;
}

t4_status
from_snapshot(const struct run_options *o, struct object_store *store,
              struct error *error)
{
    struct beginning b = {.options = o,
                          .env = env_posix(),
                          .replaces_etcd = from_snapshot_replaces_etcd(o)};
    struct snapshot_file *f;
    struct node_directory directory;
    struct error why = {0};
    t4_status opened = snapshot_open(b.env, o->set.begin.from_snapshot,
                                     o->set.begin.skip_hash_check != 0, &f, &why);
    t4_status status =
        node_directory_hold(b.env, o->set.place.data_dir, &directory, error);

    if (opened == T4_OK &&
        (o->set.begin.bump_revision > 0 || o->set.begin.keep_revisions))
        snapshot_bump(f, o->set.begin.bump_revision);
    else if (opened == T4_OK)
        snapshot_jump(f, o->set.begin.above_revision);
    else
        error_wrap(&why, "the snapshot %s", o->set.begin.from_snapshot);
    if (status == T4_OK) {
        status = begin(&b, f, store, error);
        if (status == T4_OK && b.replaces_etcd && f != NULL)
            status = set_etcd_aside(&b, error);
        node_directory_release(&directory);
    }
    snapshot_close(f);
    /* An unreadable snapshot is an error only if we needed it. */
    if (status == T4_E_NOTFOUND && opened != T4_OK) {
        *error = why;
        return opened;
    }
    return status;
}
