/*
 * attach.c - adopts an ordinary database where it is, and lets one go.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/hash.h"
#include "base/hints.h"
#include "fleet/catalog/catalog_int.h"
#include "fleet/crashes.h"
#include "format/jump.h"
#include "log/route/route.h"
#include "node/cluster.h"

struct neighbours {
    struct work *work;
    struct t4_slice path;
    uint64_t id;
    bool is_id_taken;
    t4_status status;
};

static bool
compare(void *neighbours, struct t4_slice, struct record *r, const struct error *why)
{
    struct neighbours *n = neighbours;
    char *url;

    if (why != NULL)
        return true;
    url = place_url(n->work->catalog, r);
    n->is_id_taken |= r->tenant.id == n->id;
    if (place_overlaps(n->path, place_path(url)))
        n->status = error_set(&n->work->error, T4_E_PRECONDITION,
                              "the URL %s the %sdatabase %s of this fleet",
                              slice_equal(n->path, place_path(url)) ? "belongs to"
                                                                    : "overlaps that of",
                              r->state == RECORD_DROPPED ? "dropped " : "", r->name);
    mem_free(url);
    return n->status == T4_OK;
}

struct original {
    const char *lineage, *own_name;
    char name[TENANT_NAME_BYTES];
};

static bool
find_original(void *original, struct t4_slice, struct record *r, const struct error *why)
{
    struct original *o = original;

    if (why == NULL && o->lineage[0] != '\0' && strcmp(r->name, o->own_name) != 0 &&
        strcmp(o->lineage, member_text(r->json, "lineage")) == 0)
        memcpy(o->name, r->name, sizeof o->name);
    return o->name[0] == '\0';
}

/* Two copies would accept each other's tokens, and their branches would have the same ids. */
t4_status
attach_check_unique(struct work *w, const struct record *r, int64_t *revision)
{
    struct original o = {member_text(r->json, "lineage"), r->name, ""};
    char own[NODE_DATABASE_ID_BYTES];
    t4_status status = keys_scan(w->catalog, LIVE_PREFIX, slice_str(""), find_original,
                                 &o, revision, &w->error);

    node_database_id(service_node(w->catalog->service), own);
    if (strcmp(o.lineage, own) == 0)
        memcpy(o.name, FLEET_CATALOG, sizeof FLEET_CATALOG);
    if (status != T4_OK || o.name[0] == '\0')
        return status;
    error_set(&w->error, T4_E_PRECONDITION,
              "it is a copy of the database %s, and would accept the same tokens",
              o.name);
    return error_hint(&w->error,
                      "drop or detach that one first, or attach an independent "
                      "copy that t4 restore --into has made");
}

/* A move or a deletion of the outer one would take this database along. */
static t4_status
check_not_nested(struct work *w, const char *url)
{
    struct catalog *c = w->catalog;
    const char *fleet = fleet_store_url(c->fleet);
    struct buffer text = {0};
    char *above, *first, *slash;
    t4_status status = T4_OK;

    buffer_printf(&text, "%.*s%s", (int)strcspn(fleet, ":"), fleet, strstr(url, "://"));
    buffer_append_u8(&text, 0);
    above = (char *)text.data;
    first = strstr(above, "://") + 3;
    while (status == T4_OK && (slash = strrchr(first, '/')) != NULL && slash > first) {
        struct object_store *store;
        struct error ignored = {0}; /* the credentials may not reach so far */

        *slash = '\0';
        if (fleet_open_store(c->fleet, above, NULL, &store, &ignored) != T4_OK)
            break;
        if (object_head(store, slice_str(LOCK_KEY), OBJECT_RETRY(c->set->lead.timeout_ns),
                        NULL, &ignored) == T4_OK) {
            error_set(&w->error, T4_E_PRECONDITION,
                      "the URL lies inside the database at %s", above);
            status = error_hint(&w->error, "move it with t4 store move first");
        }
        object_close(store);
        if (first[0] == '/' && place_overlaps(place_path(above), place_path(fleet)) &&
            place_path(above).len < place_path(fleet).len)
            break; /* the file system's other folders are not ours to read */
    }
    mem_free(above);
    return status;
}

/*
 * The id names the database's directory, which may hold writes that the bucket lacks.  So a
 * record that is rebuilt after a loss of the catalog must get the same one.
 */
static uint64_t
id_in(const char *url)
{
    const char *dot = strrchr(url, '.');

    return dot != NULL && strlen(dot) == 17 && strspn(dot + 1, "0123456789abcdef") == 16
               ? strtoull(dot + 1, NULL, 16)
               : 0;
}

/*
 * A move checks its target while the database is still served elsewhere.  So a dry run goes on
 * after a refusal that only a stop would end, and returns the first one as its warning.
 */
static t4_status
refuse_for_now(struct work *w)
{
    if (!w->in.attach->dry_run)
        return w->error.status;
    if (json_object_get(w->out, "warning") == NULL)
        member_set(w->out, "warning",
                   json_sprintf("%s%s%s", w->error.message,
                                w->error.hint[0] != '\0' ? "; " : "", w->error.hint));
    w->error = (struct error){0};
    return T4_OK;
}

/* Refuses a lock that no server of this fleet could ever take.  The record has its id. */
static t4_status
check_lock(struct work *w, const struct record *r, const struct family *f,
           t4_status claim)
{
    const struct catalog *c = w->catalog;
    const struct lock_object *lock = objectlog_lock(f->at[0].log);
    bool is_ours = claim == T4_OK || (claim != T4_E_PRECONDITION &&
                                      fleet_has_log(c->fleet, r->tenant.id, lock));
    struct node_status catalog;

    if (node_is_clustered(service_node(c->service)) &&
        lock->data_format < DATA_FORMAT_MEMBERS) {
        error_set(&w->error, T4_E_PRECONDITION,
                  "it has data format %u, which a cluster cannot serve",
                  lock->data_format);
        return error_hint(&w->error, "run t4 run --data-format=%u on it once",
                          DATA_FORMAT_PREVIOUS);
    }
    node_status(service_node(c->service), &catalog);
    if (lock->data_format > DATA_FORMAT_PREVIOUS &&
        lock->data_format > catalog.data_format) {
        error_set(&w->error, T4_E_PRECONDITION,
                  "it has data format %u, but this fleet must stay readable for the "
                  "previous release",
                  lock->data_format);
        return error_hint(
            &w->error,
            "finish the fleet's upgrade first; t4 doctor says what holds its format");
    }
    if (!w->in.attach->force || lock->released || lock->move != MOVE_NONE ||
        (is_ours && lock_is_hosted(lock)) ||
        (lock->rule != RULE_LOCAL && lock->n_members == 0))
        return T4_OK;
    error_set(&w->error, T4_E_PRECONDITION,
              "its newest writes may be only on the disks of its last servers (%s)",
              lock->address);
    error_hint(
        &w->error,
        "start them%s, and stop them cleanly; if their disks are lost, " RECOVER_HINT,
        lock_has_votes(lock) ? " with --elections=lock" : "");
    return refuse_for_now(w);
}

/* A hosted database reads no other store, because its owner could name any. */
static t4_status
check_no_parent(struct work *w, const struct family *f)
{
    struct buffer text = {0};
    t4_status status =
        objectlog_fetch(f->at[0].log, INHERITS_KEY, BRANCH_OBJECT_MAX, &text, &w->error);

    buffer_free(&text);
    if (status != T4_OK && status != T4_E_CORRUPT)
        return status == T4_E_NOTFOUND ? T4_OK : status;
    error_set(&w->error, T4_E_PRECONDITION,
              "it is an outside branch, and a fleet does not read its parent's store");
    return error_hint(&w->error, "run t4 branch detach with its store first");
}

/* *claim: the result of place_check_claim(). */
static t4_status
check_database(struct work *w, const struct record *r, struct family *f, t4_status *claim)
{
    bool force = w->in.attach->force;
    t4_status status = place_open(w->catalog, r, &f->place, &w->error);

    if (status == T4_OK)
        status = place_check_complete(&f->place, &w->error);
    place_close(&f->place);
    if (status == T4_E_NOTFOUND)
        return error_set(&w->error, T4_E_PRECONDITION,
                         "the URL does not hold a database");
    if (status == T4_OK)
        status = family_open(w->catalog, r, false, f, &w->error);
    if (status == T4_OK)
        status = check_no_parent(w, f);
    if (status != T4_OK)
        return status;
    /* After a promotion, its branches are still worth serving. */
    if (objectlog_check_role(f->at[0].log, USE_HAND_OFF, &w->error) != T4_OK)
        return w->error.status = T4_E_PRECONDITION;
    if (!force && family_check_idle(f, &w->error) != T4_OK) {
        error_hint(&w->error, "stop that server first; if it was killed, add --force");
        if ((status = refuse_for_now(w)) != T4_OK)
            return status;
    }
    *claim = place_check_claim(&f->place, &w->error);
    if (*claim == T4_E_PRECONDITION || *claim == T4_E_CORRUPT) {
        if (force)
            return T4_OK;
        w->error.status = place_refuse_claim(&w->error);
        return refuse_for_now(w);
    }
    return *claim == T4_E_NOTFOUND ? T4_OK : *claim;
}

/*
 * The record comes before the claim, so that a failure never keeps other fleets out.  A
 * record without its claim is not served, and a repetition finishes it.
 */
static t4_status
take(struct work *w, const struct record *old, struct record *r, struct family *f,
     int64_t revision)
{
    t4_status status = family_touch(f, &w->error);

    if (status == T4_OK)
        status = keys_replace(w, old, r, revision);
    if (status != T4_OK)
        return status;
    status = place_claim(&f->place, w->in.attach->force, &w->error);
    if (status == T4_E_PRECONDITION && old == NULL) /* another fleet was faster */
        (void)keys_replace(&(struct work){.catalog = w->catalog}, r, NULL, 0);
    if (status != T4_OK)
        return status == T4_E_PRECONDITION ? status : T4_E_UNKNOWN;
    LOG_INFO("attached a database", "name", r->name, "url", object_url(f->place.store),
             NULL);
    fleet_find_branches(w->catalog->fleet, r->name);
    crashes_forget(w->catalog->fleet, r->name); /* a wake may just have been refused */
    family_wake_unfinished(f);
    return T4_OK;
}

static t4_status
check_revision(struct work *w, struct record *r, const struct lock_object *lock)
{
    int64_t last;
    t4_status status = revisions_find_last(w, r->name, &last);

    member_set_id(r->json, "first_revision", (uint64_t)lock->released_revision);
    if (status != T4_OK || jump_lies_between(last, lock->released_revision))
        return status;
    error_set(&w->error, T4_E_PRECONDITION,
              "its revisions are not above those that clients of %s have seen", r->name);
    return error_hint(&w->error, "t4 backup restore --only raises them");
}

/* Here the claim comes first, so that a failure leaves the old database in service. */
static t4_status
succeed(struct work *w, const struct record *old, struct record *r, struct family *f,
        int64_t revision)
{
    t4_status status = family_touch(f, &w->error);

    if (status == T4_OK)
        status = place_claim(&f->place, false, &w->error);
    if (status == T4_OK)
        status = drop_record(w, old, r, revision);
    if (status == T4_OK)
        fleet_find_branches(w->catalog->fleet, r->name);
    return status;
}

/* `old` is the database that it replaces, or NULL. */
static t4_status
adopt(struct work *w, const struct record *old, struct record *r, const char *url)
{
    struct catalog *c = w->catalog;
    struct neighbours n = {w, place_path(url), id_in(url), false, T4_OK};
    struct family f = {0};
    int64_t revision, unused;
    t4_status claim = T4_E_NOTFOUND;
    t4_status status =
        keys_scan(c, LIVE_PREFIX, slice_str(""), compare, &n, &revision, &w->error);

    if (status == T4_OK && n.status == T4_OK)
        status =
            keys_scan(c, DROPPED_PREFIX, slice_str(""), compare, &n, NULL, &w->error);
    if (status == T4_OK)
        status = n.status;
    if (status == T4_OK)
        status = reach_check(w, r, &unused);
    if (status == T4_OK)
        status = check_database(w, r, &f, &claim);
    if (status == T4_OK)
        status = check_not_nested(w, url);
    if (status == T4_OK) {
        const struct lock_object *lock = objectlog_lock(f.at[0].log);

        if (n.id == 0 || n.id == UINT64_MAX || n.is_id_taken)
            n.id = hash_bytes(lock->lineage, n.path.data, n.path.len) | 1;
        while (keys_is_deleted(c, n.id)) /* a server may still have that directory */
            n.id = hash_bytes(n.id, n.path.data, n.path.len) | 1;
        member_set_id(r->json, "id", n.id);
        place_set_lineage(r->json, lock->cluster_id, lock->lineage);
        status = record_check(r, c->set, &w->error);
    }
    if (status == T4_OK)
        status = check_lock(w, r, &f, claim);
    if (status == T4_OK)
        status = attach_check_unique(w, r, &unused);
    if (status == T4_OK && w->in.attach->replace)
        status = check_revision(w, r, objectlog_lock(f.at[0].log));
    if (status == T4_OK && !w->in.attach->dry_run)
        status = old != NULL ? succeed(w, old, r, &f, revision)
                             : take(w, NULL, r, &f, revision);
    if (status == T4_OK)
        show_answer(w, r, false);
    family_close(&f);
    return status;
}

/* The earlier request may have ended before its claim, or the catalog was restored. */
static t4_status
adopt_again(struct work *w, const struct record *r)
{
    struct record same = {0};
    struct family f = {0};
    t4_status status = place_open(w->catalog, r, &f.place, &w->error);
    t4_status claim;

    if (status == T4_OK)
        status = place_check_claim(&f.place, &w->error);
    claim = status;
    place_close(&f.place);
    record_copy(&same, r);
    member_set(same.json, "arrived", json_true());
    if ((claim == T4_E_NOTFOUND || claim == T4_E_PRECONDITION || claim == T4_E_CORRUPT) &&
        (status = check_database(w, r, &f, &claim)) == T4_OK)
        status = check_lock(w, r, &f, claim);
    if (status == T4_OK && claim != T4_OK && !w->in.attach->dry_run)
        status = take(w, r, &same, &f, 0);
    if (status == T4_OK)
        show_answer(w, r, claim == T4_OK);
    family_close(&f);
    record_free(&same);
    return status;
}

/* The dry run of a restore has no data that it could show us, but has the settings. */
static t4_status
check_settings(struct work *w, struct record *r)
{
    struct record there = {0};
    t4_status status = keys_get(w->catalog, LIVE_PREFIX, r->name, &there, &w->error);

    if (status == T4_OK && w->in.attach->replace && there.state == RECORD_READY)
        create_inherit(r, &there);
    else if (status == T4_OK)
        status = error_set(&w->error, T4_E_EXISTS, "database %s already exists", r->name);
    if (status == T4_OK || status == T4_E_NOTFOUND)
        status = record_check(r, w->catalog->set, &w->error);
    if (status == T4_OK)
        status = reach_check(w, r, &(int64_t){0});
    record_free(&there);
    return status;
}

t4_status
attach_database(struct work *w)
{
    struct catalog *c = w->catalog;
    struct record r = {0}, there = {0};
    t4_status status = create_record(w, w->in.attach->database, 1, &r);
    const char *url = w->in.attach->url;
    struct route_view route;

    /* Its record would come after its objects, so the move could leave them behind. */
    if (status == T4_OK && route_look(fleet_own_store(c->fleet), &route) &&
        !route.has_moved) {
        error_set(&w->error, T4_E_PRECONDITION,
                  "the fleet is about to move to another store");
        status = error_hint(
            &w->error,
            "finish t4 store move --online, or restart without --next-object-store");
    }
    if (status == T4_OK && w->in.attach->dry_run && url[0] == '\0') {
        status = check_settings(w, &r);
        record_free(&r);
        return status;
    }
    if (status == T4_OK) {
        member_set_text(r.json, "url", url);
        member_set(r.json, "arrived", json_true());
        status = record_check(&r, c->set, &w->error);
    }
    if (status == T4_OK)
        status = place_check_url(fleet_store_url(c->fleet), url, &w->error);
    if (status == T4_OK &&
        (status = keys_get(c, LIVE_PREFIX, r.name, &there, &w->error)) == T4_E_NOTFOUND) {
        place_set_url(c, &r, url);
        status = adopt(w, NULL, &r, url);
    } else if (status == T4_OK) {
        if (place_is_at(c, &there, url) && there.state == RECORD_READY) {
            status = adopt_again(w, &there);
        } else if (w->in.attach->replace && there.state == RECORD_READY) {
            create_inherit(&r, &there);
            place_set_url(c, &r, url);
            status = adopt(w, &there, &r, url);
        } else {
            status = error_set(&w->error, T4_E_EXISTS,
                               "database %s already exists, with another URL", r.name);
        }
    }
    record_free(&r);
    record_free(&there);
    return status;
}

/* --- detach ------------------------------------------------------------------------- */

/* A forced detach is for a store that cannot be read, too. */
static t4_status
disclaim(struct work *w, const struct record *r)
{
    struct place p = {0};
    t4_status status = place_open(w->catalog, r, &p, &w->error);

    if (status == T4_OK)
        status = place_disclaim(&p, &w->error);
    place_close(&p);
    if (status == T4_OK || !w->in.named->force)
        return status;
    member_set_text(
        w->out, "warning",
        "its store still names this fleet, so another one needs attach --force");
    return T4_OK;
}

/* The earlier request may have ended before it removed the fleet's claim. */
static t4_status
repeat_detach(struct work *w)
{
    struct catalog *c = w->catalog;
    const char *id = w->in.named->id;
    struct neighbours n = {.work = w};
    struct error missing = w->error;
    struct record r = {0};
    char *url = NULL;
    t4_status status = keys_get(c, DETACHED_PREFIX, w->in.named->name, &r, &w->error);

    if (status == T4_OK && id[0] != '\0' && strcmp(id, member_text(r.json, "id")) != 0)
        status = (w->error = missing).status;
    if (status == T4_OK) {
        n.path = place_path(url = place_url(c, &r));
        status = keys_scan(c, LIVE_PREFIX, slice_str(""), compare, &n, NULL, &w->error);
    }
    if (status == T4_OK && n.status == T4_OK)
        status =
            keys_scan(c, DROPPED_PREFIX, slice_str(""), compare, &n, NULL, &w->error);
    if (status == T4_OK && n.status != T4_OK) /* it was attached here again */
        status = (w->error = missing).status;
    if (status == T4_OK)
        status = keys_await_store(w);
    if (status == T4_OK)
        status = disclaim(w, &r);
    if (status == T4_OK)
        show_answer(w, &r, true);
    mem_free(url);
    record_free(&r);
    return status;
}

/* A restored catalog may list a database that another fleet or t4 run is serving. */
static bool
has_left(struct family *f)
{
    t4_status status = place_check_claim(&f->place, &(struct error){0});

    for (size_t i = 0; status == T4_E_NOTFOUND && i < f->n; i++)
        if (lock_is_hosted(objectlog_lock(f->at[i].log)))
            return false; /* only the object is lost, and we may have its newest writes */
    return status == T4_E_NOTFOUND || status == T4_E_PRECONDITION;
}

t4_status
attach_undo(struct work *w)
{
    struct catalog *c = w->catalog;
    struct record old = {0}, next = {0};
    struct family f = {0};
    t4_status status = keys_get_named(w, w->in.named->name, w->in.named->id, &old);

    if (status == T4_E_NOTFOUND) {
        record_free(&old);
        return repeat_detach(w);
    }
    if (status == T4_OK && (status = family_retire(c, &old, &f, &w->error)) != T4_OK) {
        if ((w->in.named->force && !c->is_stopping) ||
            (status == T4_E_PRECONDITION && f.place.store != NULL && has_left(&f)))
            status = T4_OK;
        else if (status == T4_E_INVALID || status == T4_E_DENIED ||
                 status == T4_E_CORRUPT)
            error_hint(&w->error,
                       "if that cannot be repaired, --force removes its record");
    } else if (status == T4_OK &&
               place_check_claim(&f.place, &(struct error){0}) == T4_OK) {
        status = family_shut_out(w, &f);
    }
    if (status == T4_OK) {
        record_copy(&next, &old);
        member_set_text(next.json, "state", "detached");
        member_set(next.json, "root_hash", NULL);
        member_set_int(next.json, "delete_after",
                       (int64_t)env_wall_ms(c->env) + DETACHED_KEEP_MS);
        status = keys_replace(w, &old, &next, 0);
    }
    if (status == T4_OK) {
        char *url = place_url(c, &old);

        LOG_INFO("detached a database", "name", old.name, "url", url, NULL);
        mem_free(url);
        if (disclaim(w, &old) != T4_OK)
            status = T4_E_UNKNOWN; /* a repetition finishes it */
    }
    family_close(&f);
    if (status == T4_OK)
        show_answer(w, &next, false);
    record_free(&old);
    record_free(&next);
    return status;
}
