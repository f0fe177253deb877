/*
 * contest.c - blocking locks and elections, on top of the service's contests.
 *
 * The calling thread starts a contest and sleeps until it wins, fails or times out. The
 * database's threads run the steps in between, and hold references while they do.
 *
 * Locks: db.lock guards the list of waiting contests. Take it before contest.lock.
 *
 * Invariant: the thread that sets `ended` tells the service, exactly once. A contest that
 * has not been won by then deletes its key.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/slice.h"
#include "lib/lib_int.h"

#define UNDO_WAIT_NS UINT64_C(5000000000)

struct lib_contest {
    struct contest *contest;
    bool is_write; /* [const] a close leaves it to the node, which knows its outcome */
    struct mutex lock;
    struct condition changed;
    uint32_t references;              /* [lock] held by pending steps */
    bool ended;                       /* [lock] */
    bool answered;                    /* [lock] error and message are set */
    enum etcd_error error;            /* [lock] */
    struct chain message;             /* [lock] */
    struct lib_contest *next, **link; /* [db.lock] */
};

/* --- the service's side ---------------------------------------------------------------------- */

static bool
take_answer(void *arg, struct chain *message, bool last)
{
    struct lib_contest *c = arg;
    bool in_time;

    (void)last; /* these requests have a single response */
    mutex_lock(&c->lock);
    in_time = !c->ended;
    if (in_time)
        chain_splice(&c->message, message);
    c->answered = true;
    condition_signal(&c->changed);
    mutex_unlock(&c->lock);
    if (!in_time)
        chain_free(message);
    return in_time;
}

static void
take_failure(void *arg, enum etcd_error error)
{
    struct lib_contest *c = arg;

    mutex_lock(&c->lock);
    if (!c->answered)
        c->error = error;
    c->answered = true;
    condition_signal(&c->changed);
    mutex_unlock(&c->lock);
}

static void
add_reference(void *arg)
{
    struct lib_contest *c = arg;

    mutex_lock(&c->lock);
    c->references++;
    mutex_unlock(&c->lock);
}

static void
drop_reference(void *arg)
{
    struct lib_contest *c = arg;

    mutex_lock(&c->lock);
    if (--c->references == 0)
        condition_signal(&c->changed);
    mutex_unlock(&c->lock);
}

static const struct contest_client client = {take_answer, take_failure, add_reference,
                                             drop_reference};

/* --- waiting --------------------------------------------------------------------------------- */

static void
end(struct lib_contest *c)
{
    bool first;

    mutex_lock(&c->lock);
    first = !c->ended;
    c->ended = true;
    mutex_unlock(&c->lock);
    if (first)
        service_contest_end(c->contest);
}

/* False: the database is being closed. */
static bool
begin(t4_db *db, struct lib_contest *c, const struct contest_request *q)
{
    struct contest_request request = *q;

    request.origin.via = VIA_LIBRARY;
    if (!gate_enter(&db->submits))
        return false;
    mutex_lock(&db->lock);
    c->next = db->contests;
    c->link = &db->contests;
    if (c->next != NULL)
        c->next->link = &c->next;
    db->contests = c;
    mutex_unlock(&db->lock);
    service_contest_begin(c->contest, &request);
    gate_leave(&db->submits);
    return true;
}

static void
leave_list(t4_db *db, struct lib_contest *c)
{
    mutex_lock(&db->lock);
    *c->link = c->next;
    if (c->next != NULL)
        c->next->link = c->link;
    if (db->contests == NULL)
        condition_signal(&db->contests_gone);
    mutex_unlock(&db->lock);
}

/* False: it was not answered in time. */
static bool
wait_for_answer(struct lib_contest *c, int timeout_ms)
{
    bool in_time = true;

    mutex_lock(&c->lock);
    while (!c->answered && in_time) {
        if (timeout_ms < 0)
            condition_wait(&c->changed, &c->lock);
        else
            in_time =
                condition_wait_for(&c->changed, &c->lock, (uint64_t)timeout_ms * 1000000);
    }
    in_time = c->answered;
    mutex_unlock(&c->lock);
    return in_time;
}

static void
wait_until_unused(struct lib_contest *c)
{
    mutex_lock(&c->lock);
    while (c->references > 0)
        condition_wait(&c->changed, &c->lock);
    mutex_unlock(&c->lock);
}

/* Returns a new reference to a contest that has not ended, or NULL. */
static struct lib_contest *
next_to_end(t4_db *db)
{
    struct lib_contest *found = NULL;

    mutex_lock(&db->lock);
    for (struct lib_contest *c = db->contests; c != NULL && found == NULL; c = c->next) {
        mutex_lock(&c->lock);
        if (!c->ended && !c->is_write) {
            c->references++;
            found = c;
        }
        mutex_unlock(&c->lock);
    }
    mutex_unlock(&db->lock);
    return found;
}

void
lib_contests_end(t4_db *db)
{
    struct lib_contest *c;

    while ((c = next_to_end(db)) != NULL) {
        take_failure(c, ETCD_STOPPED);
        end(c);
        drop_reference(c);
    }
    /*
     * They need the node to delete their keys. If the store is down, we give up, and the
     * keys expire with their leases.
     */
    mutex_lock(&db->lock);
    while (db->contests != NULL &&
           condition_wait_for(&db->contests_gone, &db->lock, UNDO_WAIT_NS))
        ;
    mutex_unlock(&db->lock);
}

/* --- one request ----------------------------------------------------------------------------- */

/* Waits, then ends the contest regardless of the outcome. */
static t4_status
wait_and_end(t4_db *db, struct lib_contest *c, int timeout_ms, t4_error *error)
{
    bool in_time = wait_for_answer(c, timeout_ms);

    end(c);
    wait_until_unused(c);
    leave_list(db, c);
    if (c->error != ETCD_OK)
        return lib_fail_request(error, c->error);
    /* We may have won between the timeout and end(). */
    return in_time || c->message.length > 0 ? T4_OK : T4_E_TIMEOUT;
}

static t4_kv *
copy_own_key(const struct contest *contest)
{
    struct key_value own;

    service_contest_key(contest, &own);
    return lib_copy_kv(&(t4_kv){.key = own.key,
                                .value = own.value,
                                .create_revision = own.create_revision,
                                .lease = own.lease});
}

/*
 * Runs a contest. *own gets the key that was won, and *found the key in the response.
 * Either pointer may be NULL. Call between lib_enter() and lib_leave().
 */
static t4_status
take_part(t4_db *db, const struct contest_request *q, int timeout_ms, t4_kv **own,
          t4_result **found, t4_error *error)
{
    struct lib_contest c = {.is_write = q->op == CONTEST_UNLOCK ||
                                        q->op == CONTEST_PROCLAIM ||
                                        q->op == CONTEST_RESIGN};
    t4_status st;

    c.contest = service_contest_new(db->service, &client, &c);
    mutex_init(&c.lock);
    condition_init(&c.changed);
    chain_init(&c.message);
    if (begin(db, &c, q)) {
        st = wait_and_end(db, &c, timeout_ms, error);
    } else {
        end(&c);
        st = lib_fail_request(error, ETCD_STOPPED);
    }
    if (st == T4_OK && own != NULL)
        *own = copy_own_key(c.contest);
    if (st == T4_OK && found != NULL)
        *found = lib_answer(T4_RESULT_RANGE, &c.message);
    chain_free(&c.message);
    service_contest_free(c.contest);
    condition_destroy(&c.changed);
    mutex_destroy(&c.lock);
    return st;
}

/* Runs a contest that has no result. */
static t4_status
tell(t4_db *db, const struct contest_request *q, t4_error *error)
{
    struct lib_call c;
    t4_status st = lib_enter(&c, db, error);

    return st == T4_OK ? lib_leave(&c, take_part(db, q, -1, NULL, NULL, error)) : st;
}

static t4_status
win(t4_db *db, const struct contest_request *q, int timeout_ms, t4_kv **own,
    t4_error *error)
{
    struct lib_call c;
    t4_status st = lib_enter(&c, db, error);

    *own = NULL;
    return st == T4_OK ? lib_leave(&c, take_part(db, q, timeout_ms, own, NULL, error))
                       : st;
}

/* --- t4.h ------------------------------------------------------------------------------------ */

t4_status
t4_lock(t4_db *db, struct t4_slice name, int64_t lease, int timeout_ms, t4_kv **own,
        t4_error *error)
{
    const struct contest_request q = {.op = CONTEST_LOCK, .name = name, .lease = lease};

    return win(db, &q, timeout_ms, own, error);
}

t4_status
t4_unlock(t4_db *db, struct t4_slice key, t4_error *error)
{
    return tell(db, &(struct contest_request){.op = CONTEST_UNLOCK, .key = key}, error);
}

t4_status
t4_campaign(t4_db *db, struct t4_slice name, struct t4_slice value, int64_t lease,
            int timeout_ms, t4_kv **own, t4_error *error)
{
    const struct contest_request q = {
        .op = CONTEST_CAMPAIGN, .name = name, .value = value, .lease = lease};

    return win(db, &q, timeout_ms, own, error);
}

t4_status
t4_proclaim(t4_db *db, const t4_kv *own, struct t4_slice value, t4_error *error)
{
    const struct contest_request q = {.op = CONTEST_PROCLAIM,
                                      .key = own->key,
                                      .key_revision = own->create_revision,
                                      .lease = own->lease,
                                      .value = value};

    return tell(db, &q, error);
}

t4_status
t4_resign(t4_db *db, const t4_kv *own, t4_error *error)
{
    const struct contest_request q = {
        .op = CONTEST_RESIGN, .key = own->key, .key_revision = own->create_revision};

    return tell(db, &q, error);
}

t4_status
t4_leader(t4_db *db, struct t4_slice name, t4_kv **out, t4_error *error)
{
    const struct contest_request q = {.op = CONTEST_LEADER, .name = name};
    t4_result *found = NULL;
    struct lib_call c;
    t4_status st = lib_enter(&c, db, error);

    *out = NULL;
    if (st != T4_OK)
        return st;
    st = take_part(db, &q, -1, NULL, &found, error);
    if (st == T4_OK && found != NULL && found->n_kvs == 1)
        *out = lib_copy_kv(&found->kvs[0]);
    else if (st == T4_OK)
        st = lib_fail(error, T4_E_INTERNAL, "cannot decode the response", "");
    t4_free(found);
    return lib_leave(&c, st);
}
