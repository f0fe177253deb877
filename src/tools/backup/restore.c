/*
 * restore.c - brings a fleet back, or one of its databases.
 *
 * The object `restoring` keeps servers out of the catalog, or the one database, until all is done.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/hash.h"
#include "format/jump.h"
#include "format/servers.h"
#include "log/objectlog/store_role.h"
#include "plugin/object/clock.h"
#include "plugin/object/probe.h"
#include "tools/backup/backup_int.h"

#define RESTORES_PREFIX "restores/" /* REVISION, or REVISION.NAME */
#define PASSED_IDS_MAX 10000        /* that earlier restores have used up */

struct restoration {
    struct backup *backup;
    const char *name; /* that the database gets; NULL: the whole fleet */
    bool is_independent, is_dry_run;
    struct jump
        jump; /* known: by the backups; above: by earlier restores, the fleet or a flag */
    struct restoring_object mark;
};

/* --- the first revision ------------------------------------------------------------- */

static void
note_served(const struct restoration *z, const char *name, int64_t revision,
            int64_t *highest)
{
    if ((z->name == NULL || name == NULL || strcmp(name, z->name) == 0) &&
        revision > *highest)
        *highest = revision;
}

static void
note_index(struct restoration *z, const struct backup_index *x)
{
    for (size_t i = 0; i < x->n; i++)
        note_served(z, x->at[i].name, x->at[i].highest_revision, &z->jump.known);
}

static t4_status
note_restores(struct restoration *z, struct error *error)
{
    struct object_cursor l = {.store = z->backup->indexes,
                              .prefix = slice_str(RESTORES_PREFIX)};
    char key[128], *rest;
    t4_status status;

    while ((status = copier_list_next(z->backup->requests, &l, error)) == T4_OK &&
           !l.has_ended) {
        int64_t revision;

        snprintf(key, sizeof key, "%.*s", (int)l.key.len, (const char *)l.key.data);
        revision = strtoll(key + strlen(RESTORES_PREFIX), &rest, 10);
        note_served(z, *rest == '.' ? rest + 1 : NULL, revision, &z->jump.above);
    }
    object_cursor_free(&l);
    return status;
}

/* The restored fleet may be lost in turn.  Then only the backup can tell which revisions it had. */
static t4_status
reserve_revisions(struct restoration *z, struct error *error)
{
    struct backup *b = z->backup;
    struct backup_index newest = {0};
    t4_status status = backup_read_newest(b, &newest, &(uint64_t){0}, error);
    int64_t reserved;
    char key[128];

    /* A running fleet knows its own jumps. */
    z->jump.cause = z->name != NULL ? JUMP_REUSED_NAME : JUMP_LOST_FLEET;
    z->jump.now_ms = z->mark.time_ms;
    note_index(z, &b->index);
    note_index(z, &newest);
    backup_index_free(&newest);
    if (status != T4_OK || (status = note_restores(z, error)) != T4_OK ||
        (status = stored_reserve_revision(z->jump, &reserved, error)) != T4_OK)
        return status;
    z->mark.holder = (uint64_t)reserved;
    if (z->is_dry_run)
        return T4_OK;
    snprintf(key, sizeof key, RESTORES_PREFIX "%020" PRId64 "%s%s", reserved,
             z->name != NULL ? "." : "", z->name != NULL ? z->name : "");
    if (copier_create(b->requests, slice_str(key), slice_str("\n"), false, error) ==
            T4_OK ||
        b->options.above_revision > 0)
        return T4_OK;
    error_wrap(error, "cannot note this restore in the backup");
    return error_hint(error, "allow writes below index/" RESTORES_PREFIX
                             ", or give --above-revision "
                             "the highest revision that clients may have seen");
}

/* --- the target --------------------------------------------------------------------- */

static t4_status
refuse_used(const struct backup_pair *p, struct error *error)
{
    error_set(error, T4_E_EXISTS, "%s is not empty", object_url(p->live));
    return error_hint(error, "restore into an empty prefix; --only=NAME restores one "
                             "database of a running fleet");
}

/* EXISTS: it has a lock that this restore has not written, or that a server has taken since. */
static t4_status
read_restored_lock(const struct restoration *z, struct backup_pair *p,
                   struct error *error)
{
    struct lock_object lock;
    struct buffer text = {0};
    t4_status status = copier_get(p->backup->requests, p->live, slice_str(LOCK_KEY),
                                  OBJECT_TEXT_MAX, &text, error);

    if (status == T4_OK &&
        (lock_decode(buffer_slice(&text), &lock) != T4_OK ||
         (z->is_independent ? lock.address[0] != '\0' : lock.writer != BY_BACKUP) ||
         lock.holder != z->mark.holder))
        status = refuse_used(p, error);
    buffer_free(&text);
    return status;
}

static t4_status
check_empty(struct backup_pair *p, struct error *error)
{
    struct object_cursor l = {.store = p->live};
    t4_status status;

    while ((status = copier_list_next(p->copier, &l, error)) == T4_OK && !l.has_ended &&
           slice_has_prefix(buffer_slice(&l.key), slice_str(PROBE_PREFIX)))
        continue;
    object_cursor_free(&l);
    return l.has_ended ? status : refuse_used(p, error);
}

/* The mark keeps them, so that a second run writes the same bytes. */
static void
choose_identity(struct restoring_object *mark, struct env *env,
                struct object_store *target)
{
    for (mark->lineage = 0; mark->lineage == 0 || mark->cluster_id == 0;) {
        env->random(env->state, &mark->cluster_id, sizeof mark->cluster_id);
        env->random(env->state, &mark->lineage, sizeof mark->lineage);
    }
    env->random(env->state, mark->token_key, sizeof mark->token_key);
    mark->has_token_key = true;
    mark->time_ms = object_checked_time_ms(target);
}

/* Creates the mark, or takes over that of an interrupted run.  EXISTS: the prefix is in use. */
static t4_status
reserve_prefix(struct restoration *z, struct backup_pair *p, struct error *error)
{
    struct backup *b = z->backup;
    struct t4_slice key = slice_str(RESTORING_KEY);
    struct buffer text = {0};
    uint8_t hash[HASH_BYTES];
    t4_status status;

    backup_index_encode(&text, &b->index);
    sha256(buffer_slice(&text), hash);
    pair_set_direction(p, NULL, p->live);
    status = copier_get(p->copier, p->live, key, OBJECT_TEXT_MAX, &text, error);
    if (status == T4_OK && (restoring_decode(buffer_slice(&text), &z->mark) != T4_OK ||
                            memcmp(z->mark.sha256, hash, HASH_BYTES) != 0 ||
                            (int64_t)z->mark.holder <= z->jump.above)) {
        error_set(error, T4_E_EXISTS, "%s holds an unfinished restore of %.200s",
                  object_url(p->live), z->mark.source);
        status = error_hint(
            error, "repeat that one, or delete all objects below the fleet's prefix");
    } else if (status == T4_E_NOTFOUND && (status = check_empty(p, error)) == T4_OK) {
        z->mark = (struct restoring_object){.lineage = b->index.lineage,
                                            .time_ms = env_wall_ms(b->env)};
        memcpy(z->mark.sha256, hash, HASH_BYTES);
        /* It tells this restore from all others of the same backup. */
        b->env->random(b->env->state, &z->mark.cluster_id, sizeof z->mark.cluster_id);
        snprintf(z->mark.source, sizeof z->mark.source,
                 "a backup (t4 backup restore --number=%" PRIu64 ")", b->index.number);
        if (z->is_independent)
            choose_identity(&z->mark, b->env, p->live);
        status = reserve_revisions(z, error);
        restoring_encode(&text, &z->mark);
        if (status == T4_OK)
            status = copier_create(p->copier, key, buffer_slice(&text), false, error);
    }
    buffer_free(&text);
    return status;
}

static t4_status
fill_prefix(struct restoration *z, struct backup_pair *p, const struct backup_entry *e,
            struct error *error)
{
    struct backup *b = z->backup;
    t4_status status = read_restored_lock(z, p, error);
    struct name_list outside;

    if (status != T4_E_NOTFOUND)
        return status;
    status = pair_replay(p, e, error);
    if (status == T4_OK && e->id != 0 && z->name == NULL)
        status =
            copier_create(p->copier, slice_str(FLEET_KEY),
                          catalog_claim(b->options.fleet_url, p->live), false, error);
    if (status == T4_OK)
        status = backup_revive(p, &z->mark, e->id == 0 ? &b->records : NULL, error);
    if (status == T4_OK && (outside = pair_outside_branches(p)).n > 0)
        backup_warn(
            b, e->name,
            "its outside branches (%s) find their inherited files with --parent-store=%s",
            outside.text, object_url(p->live));
    return status;
}

/* Once the prefix has its lock, a mark that stays does no harm. */
static void
release_prefix(struct restoration *z, struct backup_pair *p)
{
    struct t4_slice key = slice_str(RESTORING_KEY);

    z->backup->result.revision = (int64_t)z->mark.holder;
    (void)copier_remove(p->copier, &key, 1, &(struct error){0});
}

/* --- a fleet ------------------------------------------------------------------------ */

/* Attached databases come to lie where a creation puts them.  A deletion that had begun finds no lock. */
static bool
forget_place(struct record *r)
{
    size_t before = json_object_size(r->json);

    member_set(r->json, "url", NULL);
    member_set(r->json, "path", NULL);
    member_set(r->json, "lost", NULL);
    member_set(r->json, "counter", NULL);
    return json_object_size(r->json) != before;
}

/* Any database may have running leases: in a stopped fleet, all look asleep. */
static void
adapt_record(struct stored_record *s)
{
    if (!s->is_valid || s->record.state == RECORD_DETACHED)
        return;
    s->is_changed = forget_place(&s->record);
    if (s->record.state == RECORD_READY) {
        member_set(s->record.json, "arrived", json_true());
        s->is_changed = true;
    }
}

static t4_status
restore_entry(void *restoration, struct backup_entry *e, struct error *error)
{
    struct restoration *z = restoration;
    const struct record *r = stored_records_find(&z->backup->records, e->id);
    struct backup_pair p = {.backup = z->backup};
    t4_status status;

    if (r == NULL)
        return error_set(error, T4_E_UNSUPPORTED,
                         "this version of t4 cannot read its record");
    if (e->is_dropped && e->saved_in == 0)
        return T4_OK;
    if ((status = pair_open_live(&p, r, error)) == T4_OK)
        status = fill_prefix(z, &p, e, error);
    pair_close(&p);
    return status;
}

t4_status
backup_restore(struct backup *b, struct error *error)
{
    struct restoration z = {.backup = b, .jump.above = b->options.above_revision};
    struct backup_pair catalog = {.backup = b, .live = b->catalog};
    t4_status status = backup_load(b, error);

    for (size_t i = 0; i < b->records.n; i++)
        adapt_record(&b->records.at[i]);
    if (status == T4_OK)
        status = reserve_prefix(&z, &catalog, error);
    if (status == T4_OK)
        backup_each(b, restore_entry, &z, false);
    if (status == T4_OK && b->result.counts.failed > 0 &&
        !b->options.set->lead.accept_loss) {
        error_set(error, T4_E_CORRUPT,
                  "%" PRIu64 " of %" PRIu64
                  " databases were not restored, so no server starts there yet",
                  b->result.counts.failed, b->result.counts.all);
        status = error_hint(
            error,
            "run the command again to continue; --accept-loss goes on without them");
    }
    if (status == T4_OK)
        status = fill_prefix(&z, &catalog, b->index.at, error);
    if (status == T4_OK)
        release_prefix(&z, &catalog);
    pair_close(&catalog);
    return status;
}

/* --- one database ------------------------------------------------------------------- */

/* The live one of that name, or else the last to be created. */
static const struct backup_entry *
choose_entry(const struct backup *b, const char *name, struct record *out)
{
    const struct backup_entry *best = NULL;

    for (const struct backup_entry *e = b->index.at + 1; e < b->index.at + b->index.n;
         e++) {
        const struct record *r =
            strcmp(e->name, name) == 0 ? stored_records_find(&b->records, e->id) : NULL;

        if (r != NULL && (best == NULL || !e->is_dropped ||
                          (best->is_dropped && member_int(r->json, "created") >
                                                   member_int(out->json, "created")))) {
            best = e;
            record_copy(out, r);
        }
    }
    return best;
}

/* Looks at all that have had the name.  The one that has it now keeps its seal key. */
static t4_status
note_namesakes(struct restoration *z, const struct stored_records *now,
               struct record *next, struct error *error)
{
    t4_status status = T4_OK;

    note_served(z, NULL, now->revision, &z->jump.above);
    for (size_t i = 0; status == T4_OK && i < now->n; i++) {
        const struct record *r = &now->at[i].record;
        const char *key = member_text(r->json, "seal_key");
        struct backup_pair p = {.backup = z->backup};

        if (!now->at[i].is_valid || strcmp(r->name, z->name) != 0)
            continue;
        if (r->state == RECORD_READY && key[0] == '\0' &&
            json_object_get(next->json, "seal_key") != NULL) {
            error_set(error, T4_E_INVALID,
                      "%s has a seal key in the backup, but not in the fleet", r->name);
            return error_hint(error,
                              "drop it first, so that it gets the backup's settings");
        }
        if (r->state == RECORD_READY)
            member_set_text(next->json, "seal_key", key);
        if (stored_has_data(&now->at[i]) || r->state == RECORD_DETACHED)
            pair_open_live(&p, r, error);
        status = stored_note_revision(z->backup->options.set, r, p.live, &z->jump.above,
                                      error);
        pair_close(&p);
    }
    return status;
}

/* A new id keeps the servers' old directories out.  A second run arrives at the same one. */
static uint64_t
next_id(const struct backup_index *x, uint64_t id)
{
    return hash_bytes(id, &x->time_ms, sizeof x->time_ms) | 1;
}

static t4_status
reserve_new_prefix(struct restoration *z, struct backup_pair *p,
                   const struct stored_records *now, struct record *r,
                   struct error *error)
{
    const struct backup_index *x = &z->backup->index;
    t4_status status = T4_E_EXISTS;

    forget_place(r);
    while (status == T4_E_EXISTS) {
        bool is_taken = false;

        r->tenant.id = next_id(x, r->tenant.id);
        for (size_t i = 0; i < now->n; i++)
            is_taken |= now->at[i].record.tenant.id == r->tenant.id;
        pair_close(p);
        if (!is_taken && (status = pair_open_live(p, r, error)) == T4_OK)
            status = reserve_prefix(z, p, error);
    }
    return status;
}

/* A standby refuses only the attachment.  The objects would then block its copy of that prefix. */
static t4_status
refuse_standby(struct backup *b, struct error *error)
{
    struct buffer text = {0};
    struct lock_object lock;
    const struct role_facts facts = {.url = object_url(b->catalog), .lock = &lock};
    t4_status status = copier_get(b->requests, b->catalog, slice_str(LOCK_KEY),
                                  OBJECT_TEXT_MAX, &text, error);

    if (status == T4_OK && lock_decode(buffer_slice(&text), &lock) == T4_OK &&
        store_role_of(&facts) == STORE_IS_STANDBY)
        status = store_role_check(&facts, USE_WRITE, error);
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Returns the record that has the name, or NULL. */
static const struct record *
find_live(const struct stored_records *now, const char *name)
{
    for (size_t i = 0; i < now->n; i++) {
        const struct record *r = &now->at[i].record;

        if (now->at[i].is_valid && strcmp(r->name, name) == 0 &&
            (r->state == RECORD_READY || r->state == RECORD_CREATING))
            return r;
    }
    return NULL;
}

/* The restore has succeeded, so a failure here leaves only what was known before it. */
static void
note_dropped(struct backup *b, struct backup_one *one, int64_t since)
{
    struct stored_records after = {0};

    stored_records_read(b->options.set, b->catalog, b->options.tmp, 0, &after,
                        &(struct error){0});
    for (size_t i = 0; i < after.n; i++) {
        const struct record *r = &after.at[i].record;

        if (!after.at[i].is_valid || r->state != RECORD_DROPPED ||
            strcmp(r->name, one->name) != 0 || after.at[i].create_revision <= since)
            continue;
        since = after.at[i].create_revision;
        one->dropped.id = r->tenant.id;
        one->dropped.until_ms = (uint64_t)member_int(r->json, "delete_after");
        one->dropped.is_damaged = member_bool(r->json, "forced");
    }
    stored_records_free(&after);
}

static t4_status
attach_prefix(struct restoration *z, struct backup_one *one, struct backup_pair *p,
              const struct record *r, struct error *error)
{
    t4_status status = one->attach(z->backup->options.arg, r, error);

    if (status == T4_OK) /* until now, it has let a second run find the finished copy */
        release_prefix(z, p);
    else
        error_wrap(error, "the data is in %s, but attaching it has failed",
                   object_url(p->live));
    return status;
}

/* What is left of a restore without its writes.  The servers check the record as for the real one. */
static t4_status
rehearse(struct restoration *z, struct backup_one *one, struct backup_pair *saved,
         struct record *r, struct error *error)
{
    struct backup *b = z->backup;
    t4_status status;

    forget_place(r);
    z->mark.time_ms = env_wall_ms(b->env);
    pair_set_direction(saved, saved->copy, NULL);
    status = reserve_revisions(z, error);
    if (status == T4_OK)
        status = copier_repeat(saved->copier, &saved->image, error);
    if (status != T4_OK || (status = one->attach(b->options.arg, r, error)) != T4_OK)
        return status;
    /* --above-revision does without the note in the backup. */
    if (object_check_rights(b->catalog, PROBE_PREFIX, false, &one->refusal) == T4_OK &&
        b->options.above_revision == 0)
        object_check_rights(b->indexes, RESTORES_PREFIX, false, &one->refusal);
    return T4_OK;
}

static t4_status
restore_instead(struct restoration *z, struct backup_one *one,
                const struct backup_entry *e, const struct stored_records *now,
                struct record *r, struct error *error)
{
    const struct record *live = find_live(now, one->name);
    struct backup_pair p = {.backup = z->backup};
    t4_status status = note_namesakes(z, now, r, error);

    one->saved_revision = e->revision;
    one->dropped.id = live != NULL ? live->tenant.id : 0;
    if (status != T4_OK)
        return status;
    if (one->is_dry_run) {
        if ((status = pair_load(&p, e, error)) == T4_OK)
            status = rehearse(z, one, &p, r, error);
    } else if ((status = reserve_new_prefix(z, &p, now, r, error)) == T4_OK &&
               (status = fill_prefix(z, &p, e, error)) == T4_OK &&
               (status = attach_prefix(z, one, &p, r, error)) == T4_OK)
        note_dropped(z->backup, one, now->revision);
    pair_close(&p);
    return status;
}

/* --- one database under another name ------------------------------------------------ */

/* Addresses and certificate names select the original, and labels may say who manages it. */
static void
rename_record(struct record *r, const struct backup_one *one)
{
    snprintf(r->name, sizeof r->name, "%s", one->as);
    member_set_text(r->json, "name", one->as);
    member_set(r->json, "listen", NULL);
    member_set(r->json, "certificate_names", NULL);
    member_set(r->json, "labels", NULL);
    forget_place(r);
    /* No other restore may take an interrupted one's prefix for its own. */
    r->tenant.id = hash_bytes(r->tenant.id, one->name, strlen(one->name) + 1);
    r->tenant.id = hash_bytes(r->tenant.id, one->as, strlen(one->as));
}

/* The name is in use.  An earlier run may have ended in the middle of the attachment. */
static t4_status
repeat_beside(struct restoration *z, struct backup_one *one, const struct record *live,
              struct record *r, struct error *error)
{
    struct backup_pair p = {.backup = z->backup};
    t4_status status;

    for (int i = 0; i < PASSED_IDS_MAX && !one->was_restored; i++) {
        r->tenant.id = next_id(&z->backup->index, r->tenant.id);
        one->was_restored = r->tenant.id == live->tenant.id;
    }
    if (!one->was_restored) {
        error_set(error, T4_E_EXISTS, "database %s already exists", one->as);
        return error_hint(error, "give --as another name, or drop that database first");
    }
    if (one->is_dry_run)
        return T4_OK;
    if ((status = pair_open_live(&p, r, error)) == T4_OK) {
        pair_set_direction(&p, NULL, p.live);
        status = attach_prefix(z, one, &p, r, error);
    }
    pair_close(&p);
    return status;
}

static t4_status
write_beside(struct restoration *z, struct backup_one *one, struct backup_pair *saved,
             const struct database_image *d, const struct stored_records *now,
             struct record *r, struct error *error)
{
    struct backup_pair p = {.backup = z->backup};
    t4_status status = reserve_new_prefix(z, &p, now, r, error);

    if (status == T4_OK && (status = read_restored_lock(z, &p, error)) == T4_E_NOTFOUND)
        status = T4_OK;
    if (status == T4_OK) /* even with a lock, it may lack its last objects */
        status = independent_write(saved, d, p.live, &z->mark, error);
    if (status == T4_OK)
        status = attach_prefix(z, one, &p, r, error);
    pair_close(&p);
    return status;
}

static t4_status
restore_beside(struct restoration *z, struct backup_one *one,
               const struct backup_entry *e, const struct stored_records *now,
               struct record *r, struct error *error)
{
    const struct record *live = find_live(now, one->as);
    struct backup_pair saved = {.backup = z->backup};
    const struct database_image *d = NULL;
    t4_status status;

    rename_record(r, one);
    if (live != NULL)
        return repeat_beside(z, one, live, r, error);
    if ((status = pair_load(&saved, e, error)) == T4_OK &&
        (status = independent_choose(&saved, one->name, &d, error)) == T4_OK) {
        one->saved_revision = d->revision;
        z->jump.known = e->highest_revision;
        if (e->branches > 0 && strchr(one->name, '/') == nullptr)
            backup_warn(z->backup, one->name,
                        "its branches are left out; --only=%s/BRANCH with --as restores "
                        "one of them",
                        one->name);
        status = note_namesakes(z, now, r, error);
    }
    if (status == T4_OK)
        status = one->is_dry_run ? rehearse(z, one, &saved, r, error)
                                 : write_beside(z, one, &saved, d, now, r, error);
    pair_close(&saved);
    return status;
}

t4_status
backup_restore_one(struct backup *b, struct backup_one *one, struct error *error)
{
    struct restoration z = {.backup = b,
                            .name = one->as != NULL ? one->as : one->name,
                            .is_independent = one->as != NULL,
                            .is_dry_run = one->is_dry_run,
                            .jump.above = b->options.above_revision};
    const struct backup_entry *e;
    struct stored_records now = {0};
    struct record r = {0};
    char database[TENANT_NAME_BYTES + 1];
    t4_status status = one->as != NULL ? record_check_name(one->as, error) : T4_OK;

    if (status != T4_OK || (status = backup_load(b, error)) != T4_OK)
        return status;
    snprintf(database, sizeof database, "%.*s", (int)strcspn(one->name, "/"), one->name);
    if (one->as == NULL && strchr(one->name, '/') != NULL) {
        error_set(error, T4_E_INVALID,
                  "a branch is restored only as a database of its own");
        return error_hint(error, "add --as with a name for it");
    }
    if ((e = choose_entry(b, database, &r)) == NULL) {
        error_set(error, T4_E_NOTFOUND, "backup %" PRIu64 " has no database %s",
                  b->index.number, database);
        return error_hint(error,
                          "t4 backup list --number=N shows the databases of a backup");
    }
    b->result.counts.all = 1;
    status = refuse_standby(b, error);
    if (status == T4_OK)
        status = stored_records_read(b->options.set, b->catalog, b->options.tmp, 0, &now,
                                     error);
    if (status == T4_OK)
        status = one->as != NULL ? restore_beside(&z, one, e, &now, &r, error)
                                 : restore_instead(&z, one, e, &now, &r, error);
    stored_records_free(&now);
    record_free(&r);
    return status;
}
