/*
 * seed.c - writes the first checkpoint of a new database: empty, a copy, or a snapshot.
 *
 * The users are part of that checkpoint, so the database never exists without them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/encode.h"
#include "data/accounts/record.h"
#include "data/branch/branch.h"
#include "data/branch/users.h"
#include "data/checkpoint/copy.h"
#include "data/script/request.h"
#include "data/snapshot/restore.h"
#include "fleet/catalog/catalog_int.h"
#include "fleet/catalog/stored.h"
#include "format/jump.h"
#include "node/clock.h"

struct seeding {
    struct work *work;
    const struct record *record;
    struct place *place;
    struct buffer root_hash;
    bool has_root; /* with a password, or for certificates */
    char *tmp;
    int64_t uploaded; /* the revision that the template's leader has confirmed, or 0 */
};

static void
choose_records(void *seeding, struct system_records *, struct system_records *next)
{
    const struct seeding *s = seeding;

    system_records_delete_prefix(next,
                                 RECEIPT_PREFIX); /* the template's idempotency keys */
    if (member_bool(s->record->json, "keep_users"))
        return;
    system_records_delete_prefix(next, ACCOUNTS_PREFIX);
    if (s->has_root)
        branch_first_users(next, s->work->catalog->env, buffer_slice(&s->root_hash));
}

/*
 * Until the catalog is raised, the fleet may have servers of an earlier release, or go back
 * to one.  They must be able to serve a new database too.
 */
static uint32_t
new_format(const struct catalog *c)
{
    struct node_status catalog;

    node_status(service_node(c->service), &catalog);
    return catalog.data_format < DATA_FORMAT_NEWEST
               ? DATA_FORMAT_PREVIOUS
               : node_agreed_format(&c->set->database);
}

/* No write can be earlier, so a clock that is ahead for a moment must not set it. */
static uint64_t
first_time_ms(const struct catalog *c)
{
    return server_clock_now_ms(node_options_of(service_node(c->service))->clock,
                               env_now_ns(c->env));
}

/* The record reserves the prefix, which saves the requests of a claim. */
static t4_status
seed_empty(struct seeding *s)
{
    struct catalog *c = s->work->catalog;
    struct objectlog_options o = place_log_options(s->place, s->place->store);
    struct checkpoint_seed seed = {.holder = o.incarnation,
                                   .index = CHECKPOINT_SEED_INDEX,
                                   .rule = RULE_OBJECT,
                                   .revision = 1,
                                   .compacted = -1};
    struct moment *nothing = mem_zalloc(sizeof *nothing);
    struct system_records system = {0};
    struct sst_sorter records = {0};
    struct objectlog *log;
    t4_status status;

    seed.cluster_id = env_random_id(c->env);
    seed.lineage = env_random_id(c->env);
    place_set_lineage(s->record->json, seed.cluster_id, seed.lineage); /* saves a read */
    seed.time_ms = first_time_ms(c);
    seed.data_format = new_format(c);
    o.restoring = true;
    log = objectlog_new(&o);
    choose_records(s, NULL, &system);
    moment_system_changes(nothing, &system, seed.index, seed.compacted, &records);
    status = checkpoint_seed(log, &seed, sst_sorter_source(&records), &s->work->error);
    objectlog_close(log);
    sst_sorter_free(&records);
    system_records_free(&system);
    mem_free(nothing);
    return status;
}

/*
 * The copy reads the bucket.  Only a released lock says that it has every write: the template
 * may be awake on another server, or not have opened again after a crash.
 */
static t4_status
upload_template(struct work *w, const struct record *template, struct place *source,
                struct object_store *store, const char *branch, int64_t *revision)
{
    struct service_request barrier = {
        .op = SERVICE_TXN, .object_durable = true, .encode = keys_encode_txn};
    struct objectlog_options o = place_log_options(source, store);
    struct objectlog *log = objectlog_new(&o);
    t4_status status = objectlog_look_at_lock(log, &w->error);
    bool is_stored =
        objectlog_lock(log)->released || objectlog_lock(log)->move != MOVE_NONE;
    char name[FLEET_NAME_BYTES];

    objectlog_close(log);
    if (snprintf(name, sizeof name, "%s%s%s", template->name,
                 branch[0] != '\0' ? "/" : "", branch) >= (int)sizeof name)
        return error_set(&w->error, T4_E_INVALID, "the template's name is too long");
    if (status == T4_OK && !is_stored)
        status = family_ask(w->catalog, template, name, &barrier, revision, &w->error);
    return status == T4_OK ? T4_OK : error_wrap(&w->error, "cannot read the template");
}

/* "main" is the database itself, and "main/a" another way to write "a". */
static const char *
branch_of(const char *name)
{
    const char *branch = name + strcspn(name, "/");

    if (strcmp(branch, "/" BRANCH_MAIN) == 0)
        return "";
    if (strncmp(branch, "/" BRANCH_MAIN "/", sizeof BRANCH_MAIN + 1) == 0)
        branch += sizeof BRANCH_MAIN;
    return branch + (*branch == '/');
}

/* Otherwise a segment that the store misses would leave the newest writes out of the copy. */
static t4_status
require_whole_log(struct history_options *source, int64_t uploaded, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(source->log);
    struct history_point end;
    t4_status status;

    if (lock->released) {
        source->committed = lock->released_index;
        return T4_OK;
    }
    status = history_find(source, &(struct history_moment){0}, &end, error);
    if (status != T4_OK)
        return status;
    source->committed = end.index;
    if (end.revision >= uploaded)
        return T4_OK;
    error_set(error, T4_E_CORRUPT,
              "the end of the template's log is missing in the store");
    return error_hint(error, "try again; if it stays missing, run t4 verify");
}

static t4_status
copy_from(struct seeding *s, struct place *source, struct object_store *store)
{
    struct catalog *c = s->work->catalog;
    const json_t *o = s->record->json;
    struct objectlog_options options = place_log_options(source, store);
    struct copy_request q = {.source = {.env = c->env, .tmp = s->tmp},
                             .target = s->place->store,
                             .timeout_ns = options.timeout_ns,
                             .jump = {JUMP_TEMPLATE},
                             .review = choose_records,
                             .review_arg = s};
    enum objectlog_found found;
    struct copy_result result;
    t4_status status = objectlog_open(&options, &q.source.log, &found, &s->work->error);

    q.now_ms = first_time_ms(c);
    q.source_name = member_text(o, "template");
    q.moment.revision = member_int(o, "template_revision");
    q.moment.time_ms = (uint64_t)member_int(o, "template_time");
    if (status == T4_OK && found != OBJECTLOG_COMPLETE)
        status =
            error_set(&s->work->error, T4_E_CORRUPT, "the template's data is missing");
    if (status == T4_OK)
        status = require_whole_log(&q.source, s->uploaded, &s->work->error);
    if (status == T4_OK)
        status = checkpoint_copy(&q, &result, &s->work->error);
    objectlog_close(q.source.log);
    return status;
}

struct outside_search {
    const char *name;
    bool is_found;
};

static void
note_outside(void *search, const struct branch_info *info)
{
    struct outside_search *s = search;

    s->is_found |= strcmp(info->name, s->name) == 0 &&
                   strcmp(info->state, BRANCH_STATE_OUTSIDE) == 0;
}

static bool
is_outside(const struct branch_options *o, const char *name)
{
    struct outside_search s = {name, false};

    branch_list(o, note_outside, &s, &(struct error){0});
    return s.is_found;
}

static t4_status
seed_copy(struct seeding *s)
{
    struct work *w = s->work;
    const char *name = member_text(s->record->json, "template");
    size_t n = strcspn(name, "/");
    struct object_store *branch = NULL;
    struct record template = {0};
    struct place source = {0};
    t4_status status;

    status =
        keys_get_owner(w, name, member_text(s->record->json, "template_id"), &template);
    if (status == T4_OK)
        status = place_open(w->catalog, &template, &source, &w->error);
    if (status == T4_OK && place_check_claim(&source, &w->error) == T4_E_PRECONDITION)
        status = error_wrap(&w->error, "cannot read the template");
    if (status == T4_OK && name[n] == '/') {
        struct branch_options o = {.env = w->catalog->env, .store = source.store};

        status = branch_open(&o, name + n + 1, &branch, &w->error);
        if (status == T4_E_INVALID && is_outside(&o, name + n + 1))
            error_hint(&w->error, "run t4 branch detach with its store, attach that "
                                  "store as a database, and use that as the template");
    }
    if (status == T4_OK)
        status =
            upload_template(w, &template, &source, branch != NULL ? branch : source.store,
                            branch_of(name), &s->uploaded);
    if (status == T4_OK)
        status = copy_from(s, &source, branch != NULL ? branch : source.store);
    object_close(branch);
    place_close(&source);
    record_free(&template);
    return status;
}

/* The record says what the prefix came from. */
static t4_status
note_nothing(void *, struct error *)
{
    return T4_OK;
}

/* Clients of this name, or of the snapshot's source, may have seen later revisions (I10). */
static t4_status
raise_revisions(struct seeding *s, struct snapshot_file *snapshot)
{
    int64_t least = 0;
    t4_status status = revisions_find_last(s->work, s->record->name, &least);

    if (status == T4_OK)
        status = stored_reserve_revision(
            (struct jump){JUMP_REUSED_NAME, .above = least,
                          .now_ms = first_time_ms(s->work->catalog)},
            &least, &s->work->error);
    snapshot_continue_above(snapshot, least);
    return status;
}

static t4_status
seed_snapshot(struct seeding *s, struct snapshot_file *snapshot)
{
    struct catalog *c = s->work->catalog;
    struct t4_slice hash = buffer_slice(&s->root_hash);
    struct snapshot_restore_options o = {.env = c->env,
                                         .store = s->place->store,
                                         .dir = s->tmp,
                                         .source = "an uploaded snapshot",
                                         .address = "t4 database",
                                         .rule = RULE_OBJECT,
                                         .timeout_ns = c->set->lead.timeout_ns,
                                         .stored = note_nothing};
    struct snapshot_restored result;
    t4_status status =
        s->work->in.create->keep_revisions ? T4_OK : raise_revisions(s, snapshot);

    o.data_format = new_format(c);
    o.now_ms = first_time_ms(c);
    o.drops_users = !member_bool(s->record->json, "keep_users");
    o.root_hash = o.drops_users && s->has_root ? &hash : NULL;
    if (status == T4_OK)
        status = snapshot_restore(snapshot, &o, &result, &s->work->error);
    if (status == T4_OK)
        member_set_id(s->record->json, "first_revision", (uint64_t)result.revision);
    return status;
}

t4_status
seed_database(struct work *w, const struct record *r, struct place *p,
              struct snapshot_file *snapshot)
{
    struct seeding s = {w, r, p, {0}, !r->tenant.no_auth, upload_folder(w->catalog), 0};
    t4_status status;

    if (!base64_decode(&s.root_hash, slice_str(member_text(r->json, "root_hash"))))
        status = error_set(&w->error, T4_E_INVALID, "root_hash is not valid");
    else if (snapshot != NULL)
        status = seed_snapshot(&s, snapshot);
    else if (json_object_get(r->json, "template") != NULL)
        status = seed_copy(&s);
    else
        status = seed_empty(&s);
    buffer_free(&s.root_hash);
    mem_free(s.tmp);
    return status;
}
