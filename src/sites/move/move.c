/*
 * move.c - the move of a store whose servers have stopped.  See move.h.
 *
 * Servers that answer prove that they take part in a move.  Here the lock must prove that
 * nobody needs to.  This machine remembers nothing: each attempt reads how far the move is.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "sites/move/move.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hints.h"
#include "format/servers.h"
#include "log/leadership/recovery.h"
#include "log/objectlog/hosted.h"
#include "plugin/object/seal.h"
#include "sites/move/shipment.h"

struct move {
    struct shipment shipment;
    struct move_options options;
    struct move_result *result;
    struct objectlog *chain; /* of the source, as this attempt has found it */
    const char *location;    /* of the target, as the lock names it */
    struct recovery end;     /* of a chain whose lock is not released */
};

static const struct lock_object *
lock_of(const struct move *m)
{
    return objectlog_lock(m->chain);
}

static const char *
source_url(const struct move *m)
{
    return object_url(m->options.source);
}

/* --- the source --------------------------------------------------------------------- */

static t4_status
open_source(struct move *m, struct error *error)
{
    struct objectlog_options options = {.env = m->options.env,
                                        .store = m->options.source,
                                        .address = "",
                                        .timeout_ns = m->options.timeout_ns,
                                        .use = USE_EXAMINE};
    enum objectlog_found found;
    t4_status status;

    objectlog_close(m->chain);
    m->chain = NULL;
    status = objectlog_open(&options, &m->chain, &found, error);
    if (status != T4_OK || found == OBJECTLOG_COMPLETE)
        return status;
    if (found == OBJECTLOG_EMPTY) {
        error_set(error, T4_E_INVALID, "the store %s is empty: there is nothing to move",
                  source_url(m));
        return error_hint(error, "%s",
                          m->options.built_in != nullptr
                              ? "start the server with --object-store: it uploads the "
                                "contents of its log"
                              : "check the bucket and the prefix");
    }
    error_set(error, T4_E_INVALID, "the store %s was never completely set up",
              source_url(m));
    return error_hint(error,
                      "start the server that created it, stop it, then move the store");
}

static t4_status
check_mark(const struct move *m, struct error *error)
{
    const struct lock_object *lock = lock_of(m);

    if (objectlog_check_role(m->chain, USE_MOVE, error) != T4_OK)
        return T4_E_INVALID;
    if (lock->move == MOVE_NONE || strcmp(lock->moved, m->location) == 0)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the store %s %s to %s", source_url(m),
              lock->move == MOVE_DONE ? "was moved" : "is being moved", lock->moved);
    if (lock->move == MOVE_DONE)
        return error_hint(error, "move it from there");
    return error_hint(
        error, "finish that move (--to=%.300s%s), or undo it (the same with --abort)",
        lock->moved,
        seal_covers(source_url(m)) && !seal_covers(lock->moved) ? " --standby-unsealed"
                                                                : "");
}

/*
 * Reads how far the move is.  The mark precedes the decision and outlasts it, so if we read
 * probe/transit first, a decided move always shows its mark.
 */
static t4_status
look(struct move *m, bool *is_decided, struct error *error)
{
    struct shipment *s = &m->shipment;
    t4_status status = shipment_read(s, error);

    if (status != T4_OK || (status = open_source(m, error)) != T4_OK ||
        (status = check_mark(m, error)) != T4_OK)
        return status;
    s->claim.cluster_id = lock_of(m)->cluster_id;
    s->claim.lineage = lock_of(m)->lineage;
    if (lock_of(m)->move != MOVE_NONE)
        memcpy(s->claim.put_id, lock_of(m)->put_id, PUT_ID_BYTES);
    /* Release 0.6.0 decided with the lock. */
    *is_decided = s->transit.phase == TRANSIT_MOVED || lock_of(m)->move == MOVE_DONE;
    if (!*is_decided || lock_of(m)->move != MOVE_NONE)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the store %s was moved to %s, but has lost its mark",
              source_url(m), s->transit.to);
    return error_hint(
        error, "use that store; if it is gone for good, delete the object " TRANSIT_KEY
               " of the old one");
}

/* --- checks ------------------------------------------------------------------------- */

/* The directory may know a newer state of the store, which must not be left behind. */
static t4_status
check_built_in(const struct move *m, const struct leadership_recollection *memory,
               struct error *error)
{
    if (!memory->all_in_store) {
        error_set(
            error, T4_E_INVALID,
            "the server of the store %s was not shut down properly: its log may hold "
            "writes that the store lacks",
            source_url(m));
        return error_hint(error, "start the server once, then stop it with SIGTERM");
    }
    if (lock_of(m)->counter >= memory->lock_counter &&
        objectlog_manifest(m->chain)->counter >= memory->manifest_counter)
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "the store %s is older than its data directory expects", source_url(m));
    return error_hint(error, "an older copy of it was put back; " RECOVER_HINT);
}

/* Has the source received all acknowledged writes, and has its server stopped? */
static t4_status
check_at_rest(const struct move *m, struct error *error)
{
    const struct lock_object *lock = lock_of(m);

    if (m->options.built_in != nullptr)
        return check_built_in(m, m->options.built_in, error);
    if (lock->released || lock_has_votes(lock))
        return objectlog_refuse_members(m->chain, error);
    error_set(error, T4_E_INVALID,
              "the store %s is in use: its leader %.200s (term %" PRIu64
              ") has not released it",
              source_url(m),
              lock->address[0] != '\0' ? lock->address : "an unnamed server", lock->term);
    return error_hint(
        error,
        "stop that server with SIGTERM; if it was killed, start it once, then stop it%s",
        lock->rule == RULE_LOCAL ? ". Leave out --start-without-store for that" : "");
}

/*
 * Branches have leaders of their own, so they cannot move along.  A fork registers and then
 * reads the lock.  We check again after our mark, so one of the two sees the other.
 * Nobody serves the folder of an outside branch, so that is copied like any other object.
 */
static t4_status
check_no_branches(const struct move *m, struct error *error)
{
    const struct registry *r;
    struct registry inside = {0};
    char names[300];
    t4_status status = objectlog_read_registry(m->chain, &r, error);
    size_t n_lines, n_names;

    for (size_t i = 0; status == T4_OK && i < r->n; i++)
        if (!r->line[i].is_outside && r->line[i].state != BRANCH_KEPT)
            registry_add(&inside, &r->line[i]);
    n_lines = inside.n;
    n_names = registry_names(&inside, names, sizeof names);
    registry_free(&inside);
    if (n_lines == 0)
        return status;
    if (n_names > 0) {
        error_set(error, T4_E_INVALID, "the store %s has branches: %s", source_url(m),
                  names);
        return error_hint(error, "%sunfork them first; t4 restore --into copies a branch",
                          m->options.built_in != nullptr ? "" : "use --online, or ");
    }
    error_set(error, T4_E_INVALID, "another command is reading %s", source_url(m));
    return error_hint(error, "wait for it; if it was killed, run t4 gc --drop-holds");
}

/* A detach empties the object.  A listing would show the size of its sealed form. */
static t4_status
check_unattached(struct move *m, struct error *error)
{
    struct buffer text = {};
    t4_status status =
        objectlog_fetch(m->chain, FLEET_KEY, OBJECT_TEXT_MAX, &text, error);
    bool is_empty = text.len == 0;

    buffer_free(&text);
    if (status != T4_OK || is_empty)
        return status == T4_E_NOTFOUND ? T4_OK : status;
    error_set(error, T4_E_INVALID, "the store %s is attached to a fleet", source_url(m));
    return error_hint(error, "run t4 database detach first; if that fleet is gone, "
                             "delete the object " FLEET_KEY);
}

static t4_status
count(struct move *m, struct object_store *store, uint64_t *objects, uint64_t *bytes,
      struct error *error)
{
    struct object_cursor l = {.store = store};
    t4_status status = T4_OK;

    *objects = *bytes = 0;
    while (status == T4_OK &&
           (status = copier_list_next(m->shipment.copier, &l, error)) == T4_OK &&
           !l.has_ended)
        if (shipment_carries(&m->shipment, buffer_slice(&l.key))) {
            ++*objects;
            *bytes += l.bytes;
            if (store == m->options.source)
                status =
                    shipment_refuse_nested(&m->shipment, buffer_slice(&l.key), error);
        }
    object_cursor_free(&l);
    return status;
}

/* All that can be checked while servers still run.  Only the probe writes. */
static t4_status
check_places(struct move *m, bool *is_reserved, struct error *error)
{
    struct move_result *r = m->result;
    t4_status status = shipment_check_target(&m->shipment, is_reserved, error);

    if (status != T4_OK || (status = check_no_branches(m, error)) != T4_OK ||
        (status = check_unattached(m, error)) != T4_OK ||
        (status = count(m, m->options.source, &r->objects, &r->bytes, error)) != T4_OK)
        return status;
    return *is_reserved ? count(m, m->options.target, &r->there, &(uint64_t){}, error)
                        : object_probe(m->options.target, slice_str(PROBE_PREFIX), error);
}

static t4_status
check_all(struct move *m, bool *is_reserved, struct error *error)
{
    t4_status status = lock_of(m)->move == MOVE_NONE ? check_at_rest(m, error) : T4_OK;

    return status == T4_OK ? check_places(m, is_reserved, error) : status;
}

/* --- moving ------------------------------------------------------------------------- */

/*
 * Each run rewrites a marked lock, so that a late abort fails (move.pml: NOREWRITE).  The put id
 * changes only if the mark comes or goes.  It tells this move's claim from that of an aborted
 * move, and from that of a copy of this store.
 */
static t4_status
edit_idle_lock(struct shipment *s, struct t4_slice key, struct buffer *text,
               enum move_state mark, struct error *error)
{
    struct move *m = container_of(s, struct move, shipment);
    bool is_main = slice_equal(key, slice_str(LOCK_KEY));
    struct lock_object l;

    if (lock_decode(buffer_slice(text), &l) != T4_OK)
        return error_set(error, T4_E_CORRUPT, "the object %.*s of %s is damaged",
                         SLICE_ARGS(key), source_url(m));
    /* Release 0.6.0 may have decided the move since an abort looked. */
    if (is_main &&
        (mark == MOVE_NONE ? l.move == MOVE_DONE : l.counter != lock_of(m)->counter))
        return error_set(error, T4_E_BUSY, "the lock of %s keeps changing",
                         source_url(m));
    if (l.move == MOVE_NONE ? mark == MOVE_NONE
                            : l.move != MOVE_BEGUN || strcmp(l.moved, m->location) != 0)
        return T4_E_EXISTS;
    if (is_main && !l.released) {
        l.released = true;
        l.released_index = m->end.last.index;
        l.released_revision = m->end.last.revision;
        l.lease_ms = 0;
    }
    if (l.move == MOVE_NONE || mark == MOVE_NONE)
        m->options.env->random(m->options.env->state, l.put_id, PUT_ID_BYTES);
    if (is_main && mark == MOVE_BEGUN)
        memcpy(s->claim.put_id, l.put_id, PUT_ID_BYTES);
    l.counter +=
        mark != MOVE_DONE; /* the copy's counter must not be below the source's */
    l.move = mark;
    snprintf(l.moved, sizeof l.moved, "%s", mark != MOVE_NONE ? m->location : "");
    lock_encode(text, &l);
    return T4_OK;
}

static t4_status
mark_and_reserve(struct move *m, struct error *error)
{
    struct shipment *s = &m->shipment;
    t4_status status = T4_OK;

    /*
     * A server that had nothing to upload before it stopped has not released the lock of its
     * built-in store.  But its data directory says that the store has everything.
     */
    m->end = (struct recovery){};
    if (!lock_of(m)->released)
        status = recovery_find_end(m->chain, &m->end, error);
    if (status != T4_OK ||
        (status = shipment_mark(s, s->edit_lock, MOVE_BEGUN, error)) != T4_OK ||
        (status = check_no_branches(m, error)) != T4_OK ||
        (status = check_unattached(m, error)) != T4_OK)
        return status;
    return shipment_reserve(s, error);
}

static t4_status
copy_and_decide(struct move *m, struct error *error)
{
    struct shipment *s = &m->shipment;
    bool was_reserved;
    t4_status status;

    /* An abort by release 0.6.0 removes the mark without stopping us, so we start over. */
    if (lock_of(m)->move == MOVE_NONE) {
        s->is_reserved = false;
        memset(s->claim.put_id, 0, PUT_ID_BYTES);
    }
    was_reserved = s->is_reserved;
    status = was_reserved ? T4_OK : check_all(m, &was_reserved, error);
    if (status != T4_OK || (status = shipment_take(s, error)) != T4_OK)
        return status;
    if (s->transit.phase == TRANSIT_MOVED) /* another run was faster */
        return T4_OK;
    status = mark_and_reserve(m, error);
    /* The source must stay usable when the move cannot even begin. */
    if (status != T4_OK && !object_is_passing(status) && !was_reserved)
        (void)shipment_withdraw(s, &(struct error){});
    task_step(task_current(), "copying the store", TASK_BYTES, m->result->bytes);
    if (status == T4_OK)
        status = shipment_copy(s, error);
    task_step(task_current(), "checking the copy", TASK_UNCOUNTED, 0);
    return status == T4_OK ? shipment_switch(s, error) : status;
}

static bool
pass_on_news(void *move, const char *news)
{
    const struct move *m = move;

    if (news != NULL && m->options.say != NULL)
        m->options.say(news);
    return true;
}

static t4_status
attempt_move(struct move *m, struct error *error)
{
    struct shipment *s = &m->shipment;
    bool is_decided, ignored;
    t4_status status = look(m, &is_decided, error);

    if (status != T4_OK)
        return status;
    /* A move that would be refused must not cost the cluster its mode. */
    if (lock_has_votes(lock_of(m)) && lock_of(m)->move == MOVE_NONE &&
        ((status = check_places(m, &ignored, error)) != T4_OK ||
         (status = objectlog_await_voters(m->chain, pass_on_news, m, error)) != T4_OK ||
         (status = look(m, &is_decided, error)) != T4_OK))
        return status;
    if (!is_decided) {
        struct error why = {};

        /* If another run has finished the move, that explains any failure of ours. */
        status = copy_and_decide(m, error);
        if (look(m, &is_decided, &why) != T4_OK)
            return status != T4_OK ? status : (*error = why).status;
        if (!is_decided && status == T4_OK) /* I8 */
            return error_set(error, T4_E_BUSY, "%s does not show its object " TRANSIT_KEY,
                             source_url(m));
        if (!is_decided)
            return status;
    }
    status = shipment_check_arrival(s, &m->result->was_done, error);
    return status == T4_OK ? shipment_finish(s, error) : status;
}

/* A plan cannot ask the voters to stop, so it finds the store in use. */
static t4_status
attempt_plan(struct move *m, struct error *error)
{
    bool ignored;
    t4_status status = look(m, &m->result->was_done, error);

    if (status != T4_OK)
        return status;
    return m->result->was_done ? shipment_check_arrival(&m->shipment, &ignored, error)
                               : check_all(m, &ignored, error);
}

/* --- aborting ----------------------------------------------------------------------- */

static t4_status
attempt_abort(struct move *m, struct error *error)
{
    struct shipment *s = &m->shipment;
    struct move_result *r = m->result;
    bool is_decided;
    t4_status status = look(m, &is_decided, error);

    if (status == T4_OK && !is_decided &&
        (lock_of(m)->move != MOVE_NONE ||
         (s->transit.run != 0 && strcmp(s->transit.to, shipment_to(s)) == 0))) {
        status = shipment_withdraw(s, error);
        is_decided = s->transit.phase == TRANSIT_MOVED;
        r->unmarked = status == T4_OK && !is_decided;
    }
    if (status != T4_OK)
        return status;
    if (is_decided) {
        error_set(error, T4_E_INVALID,
                  "the store %s has already been moved to %s: that cannot be undone",
                  source_url(m), m->location);
        return error_hint(
            error,
            "start the server with --object-store=%s; if it says that the move is "
            "not finished, run the command again without --abort",
            m->location);
    }
    r->left = 0;
    status = shipment_clean(s, r->unmarked, &r->removed, &r->left, error);
    if (status != T4_OK || r->unmarked || r->removed > 0)
        return status;
    error_set(error, T4_E_INVALID, "there is no unfinished move of %s to %s",
              source_url(m), m->location);
    return error_hint(error, "there is nothing to undo");
}

t4_status
move_store(const struct move_options *o, struct move_result *out, struct error *error)
{
    struct move m = {.shipment = {o->timeout_ns, .edit_lock = edit_idle_lock},
                     .options = *o,
                     .result = out,
                     .location = object_url(o->target)};
    struct shipment *s = &m.shipment;
    t4_status status = T4_E_BUSY;

    *out = (struct move_result){};
    if (object_folder(o->source).id != 0 || object_folder(o->target).id != 0) {
        error_set(error, T4_E_INVALID, "a branch cannot move without its parent");
        return error_hint(error, "t4 restore --into copies it into a store of its own");
    }
    o->env->random(o->env->state, &s->run, sizeof s->run);
    s->run = o->action == MOVE_ABORT ? 0 : s->run | 1;
    shipment_open(s, o->source, o->target);
    for (unsigned i = 0; i < MOVE_ATTEMPTS && status == T4_E_BUSY; i++)
        status = o->action == MOVE_IT      ? attempt_move(&m, error)
                 : o->action == MOVE_ABORT ? attempt_abort(&m, error)
                                           : attempt_plan(&m, error);
    objectlog_close(m.chain);
    copier_free(s->copier);
    copier_sync_free(&s->sync);
    return status;
}
