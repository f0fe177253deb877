/*
 * move.c - the steps of a move, their order, and where an interrupted one continues.
 *
 * This machine remembers nothing.  The mark in the source's lock says that a move is in
 * progress, to which place, and whether it is decided.  `moving` at the target says which
 * move owns the prefix.  All other steps can be repeated safely.  So a run after a crash,
 * or beside another run, does what is left to do.
 *
 * Entry points: move_plan(), move_store().  Runs on: the caller's thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "format/entry.h"
#include "log/objectlog/hosted.h"
#include "plugin/object/seal.h"
#include "sites/move/move_int.h"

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

static void
on_degraded(void *arg, const struct error *why)
{
    struct move *m = arg;
    bool before = m->degraded;

    m->degraded = why != NULL;
    if (why != NULL && !before)
        LOG_WARN("the object store does not answer properly; trying again", "reason",
                 why->message, "hint", why->hint, NULL);
}

void
move_init(struct move *m, const struct move_options *options, struct move_result *result)
{
    *result = (struct move_result){0};
    *m = (struct move){
        .options = *options, .result = result, .location = object_url(options->target)};
    m->copier = move_new_copier(m);
}

void
move_destroy(struct move *m)
{
    objectlog_close(m->chain);
    copier_free(m->copier);
}

t4_status
move_open_source(struct move *m, struct error *error)
{
    struct objectlog_options options = {.env = m->options.env,
                                        .store = m->options.source,
                                        .address = "",
                                        .timeout_ns = m->options.timeout_ns,
                                        .use = USE_EXAMINE,
                                        .arg = m,
                                        .degraded = on_degraded};
    enum objectlog_found found;
    t4_status status;

    if (object_folder(m->options.source).id != 0 ||
        object_folder(m->options.target).id != 0) {
        error_set(error, T4_E_INVALID, "a branch cannot move without its parent");
        return error_hint(error, "t4 restore --into copies it into a store of its own");
    }
    objectlog_close(m->chain);
    m->chain = NULL;
    status = objectlog_open(&options, &m->chain, &found, error);
    if (status != T4_OK || found == OBJECTLOG_COMPLETE)
        return status;
    if (found == OBJECTLOG_EMPTY) {
        error_set(error, T4_E_INVALID, "the store %s is empty: there is nothing to move",
                  source_url(m));
        return error_hint(error, "%s",
                          m->options.built_in
                              ? "start the server with --object-store: it uploads the "
                                "contents of its log"
                              : "check the bucket and the prefix");
    }
    error_set(error, T4_E_INVALID, "the store %s was never completely set up",
              source_url(m));
    return error_hint(error,
                      "start the server that created it, stop it, then move the store");
}

t4_status
move_check_mark(const struct move *m, struct error *error)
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
 * The directory may know a newer state of the store.  An older copy must not become the
 * new store.
 */
static t4_status
check_counters(const struct move *m, struct error *error)
{
    if (lock_of(m)->counter >= m->options.lock_counter &&
        objectlog_manifest(m->chain)->counter >= m->options.manifest_counter)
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

    if (m->options.built_in && !m->options.all_in_store) {
        error_set(
            error, T4_E_INVALID,
            "the server of the store %s was not shut down properly: its log may hold "
            "writes that the store lacks",
            source_url(m));
        return error_hint(error, "start the server once, then stop it with SIGTERM");
    }
    if (m->options.built_in)
        return check_counters(m, error);
    if (lock->released)
        return T4_OK;
    if (lock_has_votes(lock))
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
                          m->options.built_in ? "" : "use --online, or ");
    }
    error_set(error, T4_E_INVALID, "another command is reading %s", source_url(m));
    return error_hint(error, "wait for it; if it was killed, run t4 gc --drop-holds");
}

/* --- the target --------------------------------------------------------------------- */

/* `moving` comes first, because another run puts `cluster` before it removes that. */
t4_status
move_read_target(struct move *m, struct target *out, struct error *error)
{
    struct buffer text = {0};
    t4_status status = copier_get(m->copier, m->options.target, slice_str(MOVING_KEY),
                                  OBJECT_TEXT_MAX, &text, error);

    *out = (struct target){.is_claimed = status == T4_OK};
    if (out->is_claimed &&
        (status = moving_decode(buffer_slice(&text), &out->claim)) != T4_OK) {
        error_set(error, status, "the object %s of %s is damaged, or from a newer t4",
                  MOVING_KEY, m->location);
        error_hint(error, "move to an empty prefix");
    } else if (status == T4_OK || status == T4_E_NOTFOUND) {
        status = copier_get(m->copier, m->options.target, slice_str(CLUSTER_KEY),
                            OBJECT_TEXT_MAX, &text, error);
        out->is_store = status == T4_OK;
    }
    if (out->is_store && cluster_decode(buffer_slice(&text), &out->cluster) != T4_OK) {
        error_set(error, T4_E_CORRUPT, "the object %s of %s is damaged", CLUSTER_KEY,
                  m->location);
        status = error_hint(error, RECOVER_HINT);
    }
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static bool
is_of_source(const struct move *m, uint64_t cluster_id, uint64_t lineage)
{
    return cluster_id == lock_of(m)->cluster_id && lineage == lock_of(m)->lineage;
}

bool
move_has_claimed(const struct move *m, const struct target *t)
{
    return t->is_claimed && is_of_source(m, t->claim.cluster_id, t->claim.lineage);
}

/*
 * *ours: `moving` of this move is there.  INVALID: that of another move, or a complete
 * store.
 */
static t4_status
look_at_target(struct move *m, bool *ours, struct error *error)
{
    struct target t;
    t4_status status = move_read_target(m, &t, error);

    *ours = false;
    if (status != T4_OK || !(t.is_store || t.is_claimed))
        return status;
    if (t.is_store) {
        error_set(error, T4_E_INVALID, "%s is already a store (cluster %016" PRIx64 ")",
                  m->location, t.cluster.cluster_id);
        return error_hint(error, "move to an empty prefix");
    }
    if (!move_has_claimed(m, &t)) {
        error_set(error, T4_E_INVALID, "the move of the store %s to %s is not finished",
                  t.claim.source, m->location);
        return error_hint(error, "move to an empty prefix");
    }
    *ours = lock_of(m)->move == MOVE_BEGUN &&
            memcmp(t.claim.put_id, lock_of(m)->put_id, PUT_ID_BYTES) == 0;
    if (*ours)
        return T4_OK;
    error_set(error, T4_E_INVALID, "%s holds the remains of a move of %s that was undone",
              m->location, t.claim.source);
    return error_hint(error, "remove them with --abort, then move again");
}

struct count {
    struct move *m;
    bool ours; /* this move owns the target's prefix */
};

static t4_status
count(void *arg, const struct pair *p, struct error *error)
{
    const struct count *c = arg;
    struct move_result *r = c->m->result;

    if (p->at_source && move_check_object(c->m, p->key, error) != T4_OK)
        return error->status;
    if (p->at_target && !(c->ours && (p->at_source || move_is_special(p->key)))) {
        move_refuse_occupied(T4_E_INVALID, c->m->location, p->key, error);
        if (c->ours)
            error_hint(error, "the source has no such object: undo the move with "
                              "--abort, then move again");
        return T4_E_INVALID;
    }
    if (!p->at_source || move_is_special(p->key))
        return T4_OK;
    if (p->source_bytes > STORE_OBJECT_MAX) {
        error_set(error, T4_E_INVALID,
                  "the object %.*s of %s has %" PRIu64
                  " bytes: no object of t4 is that large",
                  (int)p->key.len, (const char *)p->key.data, source_url(c->m),
                  p->source_bytes);
        return error_hint(error, "it does not belong to t4: remove it from the prefix");
    }
    r->objects++;
    r->bytes += p->source_bytes;
    r->there += p->at_target;
    return T4_OK;
}

/*
 * The source's lock as it was marked, but without the mark: each run makes the same
 * bytes.
 */
static void
encode_target_lock(const struct move *m, struct buffer *text)
{
    struct lock_object lock = *lock_of(m);

    lock.move = MOVE_NONE;
    memset(lock.moved, 0, sizeof lock.moved);
    lock.counter++; /* must not be below the source's counter */
    lock_encode(text, &lock);
}

/*
 * A server that creates a store there puts its lock first, and only then looks for
 * `moving`.  So our `moving` may have come too late for that server.
 */
static t4_status
check_target_lock(struct move *m, struct error *error)
{
    struct buffer wanted = {0}, text = {0};
    t4_status status = copier_get(m->copier, m->options.target, slice_str(LOCK_KEY),
                                  OBJECT_TEXT_MAX, &text, error);

    encode_target_lock(m, &wanted);
    if (status == T4_E_NOTFOUND) {
        status = T4_OK;
    } else if (status == T4_OK &&
               !slice_equal(buffer_slice(&wanted), buffer_slice(&text))) {
        error_set(error, T4_E_INVALID, "%s has a %s that this move did not put there",
                  m->location, LOCK_KEY);
        status = error_hint(error, "move to an empty prefix");
    }
    buffer_free(&wanted);
    buffer_free(&text);
    return status;
}

/*
 * Counts the objects, and makes sure that the target has only those that this move put
 * there.
 */
static t4_status
count_all(struct move *m, bool ours, struct error *error)
{
    struct count c = {m, ours};
    t4_status status = check_no_branches(m, error);

    if (status != T4_OK)
        return status;
    m->result->objects = m->result->bytes = m->result->there = 0;
    status = move_walk(m, count, &c, error);
    return status == T4_OK && ours ? check_target_lock(m, error) : status;
}

/* --- steps 1 and 2: the marks ------------------------------------------------------- */

struct chain_end {
    uint64_t index;
    int64_t revision;
};

static t4_status
note_entry(void *arg, uint64_t index, struct t4_slice bytes,
           const struct segment *segment, struct error *error)
{
    struct chain_end *end = arg;
    struct byte_reader r = reader_of(bytes);
    struct entry e;

    (void)segment;
    if (!entry_decode_head(&r, &e))
        return error_set(error, T4_E_CORRUPT,
                         "entry %" PRIu64 " of the log cannot be decoded", index);
    *end = (struct chain_end){index, e.revision};
    return T4_OK;
}

/*
 * A server that had nothing to upload before it stopped has not released the lock of its
 * built-in store.  But its data directory says that the store has everything.
 */
static t4_status
release(struct move *m, struct lock_object *next, struct error *error)
{
    const struct manifest_object *manifest = objectlog_manifest(m->chain);
    struct chain_end end = {manifest->floor.last_index,
                            manifest->n_checkpoints > 0 ? manifest->newest.revision : 1};
    struct objectlog_tail tail;
    t4_status status = T4_OK;

    if (next->released)
        return T4_OK;
    if (manifest->n_checkpoints > 0) {
        end.index = manifest->newest.index;
        objectlog_begin_at(m->chain, &manifest->newest.place);
    }
    status = objectlog_read(m->chain, note_entry, &end, &tail, error);
    next->released = true;
    next->released_index = end.index;
    next->released_revision = end.revision;
    next->lease_ms = 0;
    return status;
}

static t4_status
mark(struct move *m, struct error *error)
{
    struct lock_object next = *lock_of(m);
    t4_status status = release(m, &next, error);

    next.move = MOVE_BEGUN;
    snprintf(next.moved, sizeof next.moved, "%s", m->location);
    return status == T4_OK ? objectlog_write_lock(m->chain, &next, error) : status;
}

t4_status
move_unmark(struct move *m, struct error *error)
{
    struct lock_object next = *lock_of(m);

    next.move = MOVE_NONE;
    memset(next.moved, 0, sizeof next.moved);
    return objectlog_write_lock(m->chain, &next, error);
}

static t4_status
remove_moving(struct move *m, struct error *error)
{
    struct t4_slice key = slice_str(MOVING_KEY);

    return copier_remove(m->copier, &key, 1, error);
}

/*
 * The target was empty before.  So once `moving` is there, all other objects come from
 * this move, or from another writer at the same moment that may not see `moving`.  In
 * that case this move gives up.
 */
static t4_status
claim(struct move *m, struct error *error)
{
    struct moving_object moving = {.cluster_id = lock_of(m)->cluster_id,
                                   .lineage = lock_of(m)->lineage};
    t4_status status;

    memcpy(moving.put_id, lock_of(m)->put_id, PUT_ID_BYTES);
    status = move_put_claim(m->copier, slice_str(MOVING_KEY), moving, source_url(m),
                            false, error);
    if (status == T4_E_PRECONDITION) {
        error_set(error, status, "another move to %s has begun", m->location);
        return error_hint(error, "move to an empty prefix");
    }
    return status == T4_OK ? count_all(m, true, error) : status;
}

/*
 * After a claim that failed for good: leaves the source as it was, and the target to the
 * other writer.
 */
static void
give_way(struct move *m, t4_status why)
{
    if (why != T4_E_INVALID && why != T4_E_PRECONDITION && why != T4_E_DENIED &&
        why != T4_E_NOSPACE)
        return; /* the store did not answer: the next run continues here */
    if (move_unmark(m, NULL) == T4_OK && why != T4_E_PRECONDITION)
        remove_moving(m, NULL);
}

/* --- steps 3 to 5 ------------------------------------------------------------------- */

static t4_status
copy_special(struct move *m, const char *key, struct error *error)
{
    struct buffer text = {0};
    t4_status status = copier_get(m->copier, m->options.source, slice_str(key),
                                  OBJECT_TEXT_MAX, &text, error);

    if (status == T4_OK)
        status = move_create(m, key, &text, error);
    buffer_free(&text);
    return status;
}

static t4_status
put_lock(struct move *m, struct error *error)
{
    struct buffer text = {0};
    t4_status status;

    encode_target_lock(m, &text);
    status = move_create(m, LOCK_KEY, &text, error);
    buffer_free(&text);
    return status;
}

static t4_status
compare_pair(void *arg, const struct pair *p, struct error *error)
{
    const struct move *m = arg;
    bool wanted = p->at_source, there = p->at_target;

    if (slice_equal(p->key, slice_str(CLUSTER_KEY)))
        wanted = false;
    if (slice_equal(p->key, slice_str(MOVING_KEY)))
        wanted = true;
    if (wanted == there &&
        (move_is_special(p->key) || p->source_bytes == p->target_bytes))
        return T4_OK;
    error_set(error, T4_E_CORRUPT, "after copying, %s and %s differ in the object %.*s",
              source_url(m), m->location, (int)p->key.len, (const char *)p->key.data);
    return error_hint(error,
                      "another program writes to one of them: stop it, then run the "
                      "command again");
}

/* --- steps 6 to 8 ------------------------------------------------------------------- */

static t4_status
decide(struct move *m, struct error *error)
{
    struct lock_object next = *lock_of(m);

    next.move = MOVE_DONE;
    return objectlog_write_lock(m->chain, &next, error);
}

/* The source's lock says that the move is done.  Completes it at the target. */
static t4_status
finish(struct move *m, struct error *error)
{
    struct target t;
    t4_status status = move_read_target(m, &t, error);

    if (status != T4_OK)
        return status;
    if (t.is_store && !is_of_source(m, t.cluster.cluster_id, t.cluster.lineage)) {
        error_set(error, T4_E_INVALID,
                  "%s was moved to %s, but another cluster is there now (%016" PRIx64 ")",
                  source_url(m), m->location, t.cluster.cluster_id);
        return error_hint(error, "restore the moved store there");
    }
    if (!t.is_store && !move_has_claimed(m, &t)) {
        error_set(error, T4_E_CORRUPT, "%s was moved to %s, but the store is not there",
                  source_url(m), m->location);
        return error_hint(error, "restore the moved store there");
    }
    m->result->was_done = t.is_store || m->is_plan;
    if (!m->result->was_done)
        status = copy_special(m, CLUSTER_KEY, error);
    return status == T4_OK && !m->is_plan ? remove_moving(m, error) : status;
}

/* --- the whole move ----------------------------------------------------------------- */

/* Another run may have undone the move, or finished it. */
static t4_status
check_still_marked(struct move *m, struct error *error)
{
    t4_status status = objectlog_look_at_lock(m->chain, error);

    if (status != T4_OK || memcmp(lock_of(m)->put_id, m->put_id, PUT_ID_BYTES) == 0)
        return status;
    error_set(error, T4_E_INVALID, "the move of %s to %s was undone by another command",
              source_url(m), m->location);
    return error_hint(error,
                      "the next move needs an empty target: remove the objects there "
                      "with --abort, or choose another prefix");
}

static t4_status
copy_and_decide(struct move *m, struct error *error)
{
    t4_status status = move_copy(m, error);

    if (status == T4_OK)
        status = check_still_marked(m, error);
    if (status == T4_OK)
        status = copy_special(m, MANIFEST_KEY, error);
    if (status == T4_OK)
        status = put_lock(m, error);
    if (status == T4_OK)
        status = move_walk(m, compare_pair, m, error);
    return status == T4_OK ? decide(m, error) : status;
}

/* Steps 1 and 2.  *again: another process changed the lock at the moment of the mark. */
static t4_status
prepare(struct move *m, bool *again, struct error *error)
{
    bool was_marked = lock_of(m)->move == MOVE_BEGUN, ours;
    t4_status status = move_check_mark(m, error);

    *again = false;
    if (status == T4_OK && !was_marked)
        status = check_at_rest(m, error);
    if (status == T4_OK)
        status = look_at_target(m, &ours, error);
    if (status == T4_OK)
        status = count_all(m, ours, error);
    if (status != T4_OK || ours)
        return status;
    status = object_probe(m->options.target, slice_str(PROBE_PREFIX), error);
    if (m->is_plan)
        return status;
    if (status == T4_OK && !was_marked) {
        status = mark(m, error);
        *again = status == T4_E_PRECONDITION;
    }
    if (status != T4_OK)
        return status;
    status = claim(m, error);
    if (status != T4_OK)
        give_way(m, status);
    return status;
}

/* True if another run has advanced the move, which explains what we saw at the target. */
static bool
is_overtaken(struct move *m)
{
    uint64_t counter = lock_of(m)->counter;
    struct error ignored;

    return objectlog_look_at_lock(m->chain, &ignored) == T4_OK &&
           lock_of(m)->counter != counter && lock_of(m)->move != MOVE_NONE;
}

/*
 * Continues until the move is decided.  If this fails because another run finished the
 * move, that is success.
 */
static t4_status
advance(struct move *m, struct error *error)
{
    struct error why;
    bool again = true;
    t4_status status = T4_E_PRECONDITION;

    for (int tries = 0; again && tries < MARK_TRIES; tries++) {
        if (lock_of(m)->move == MOVE_DONE)
            return T4_OK;
        status = prepare(m, &again, error);
        if (status == T4_E_INVALID)
            again = is_overtaken(m);
    }
    if (status != T4_OK || m->is_plan)
        return status;
    memcpy(m->put_id, lock_of(m)->put_id, PUT_ID_BYTES);
    status = copy_and_decide(m, error);
    if (status == T4_OK || check_still_marked(m, &why) != T4_E_INVALID)
        return status;
    if (lock_of(m)->move != MOVE_DONE)
        *error = why;
    return lock_of(m)->move == MOVE_DONE ? T4_OK : T4_E_INVALID;
}

static bool
pass_on_news(void *move, const char *news)
{
    const struct move *m = move;

    if (news != NULL && m->options.say != NULL)
        m->options.say(news);
    return true;
}

/* A move that would be refused must not cost the cluster its mode. */
static t4_status
await_voters(struct move *m, struct error *error)
{
    bool ours;
    t4_status status = look_at_target(m, &ours, error);

    if (status == T4_OK)
        status = count_all(m, false, error);
    if (status == T4_OK)
        status = objectlog_await_voters(m->chain, pass_on_news, m, error);
    return status == T4_OK ? move_open_source(m, error) : status;
}

static t4_status
run(struct move *m, struct error *error)
{
    t4_status status = move_open_source(m, error);

    /* A plan cannot ask the voters to stop, so it finds the store in use. */
    if (status == T4_OK && !m->is_plan && lock_has_votes(lock_of(m)) &&
        lock_of(m)->move == MOVE_NONE)
        status = await_voters(m, error);
    if (status == T4_OK)
        status = advance(m, error);
    if (status == T4_OK)
        status = move_check_mark(m, error);
    if (status != T4_OK || (m->is_plan && lock_of(m)->move != MOVE_DONE))
        return status;
    return finish(m, error);
}

static t4_status
carry_out(const struct move_options *options, bool is_plan, struct move_result *out,
          struct error *error)
{
    struct move m;
    t4_status status;

    move_init(&m, options, out);
    m.is_plan = is_plan;
    status = run(&m, error);
    move_destroy(&m);
    return status;
}

t4_status
move_store(const struct move_options *options, struct move_result *out,
           struct error *error)
{
    return carry_out(options, false, out, error);
}

t4_status
move_plan(const struct move_options *options, struct move_result *out,
          struct error *error)
{
    return carry_out(options, true, out, error);
}
