/*
 * claim.c - reserves an empty store for a restore.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/claim.h"

#include "plugin/object/clock.h"

static t4_status
open_log(struct store_claim *c, struct error *error)
{
    objectlog_close(c->log);
    c->options.restoring = true;
    return objectlog_open(&c->options, &c->log, &c->found, error);
}

static t4_status
read_mark(struct store_claim *c, struct error *error)
{
    struct buffer text = {0};
    t4_status status =
        objectlog_fetch(c->log, RESTORING_KEY, OBJECT_TEXT_MAX, &text, error);

    if (status == T4_OK && restoring_decode(buffer_slice(&text), &c->mark) != T4_OK) {
        status = error_set(error, T4_E_CORRUPT, "the object %s in %s is damaged",
                           RESTORING_KEY, object_url(c->options.store));
        error_hint(error, "delete all objects of the prefix: nothing was served from "
                          "there yet");
    }
    buffer_free(&text);
    return status;
}

static bool
is_reservation(const struct restoring_object *m)
{
    return memcmp(m->sha256, (const uint8_t[HASH_BYTES]){0}, HASH_BYTES) == 0;
}

/* Creates the mark, or replaces `reservation` with it. */
static t4_status
put_mark(struct store_claim *c, const struct restoring_object *reservation,
         struct error *error)
{
    struct env *env = c->options.env;
    struct restoring_object *m = &c->mark;
    struct buffer text = {0}, old = {0};
    uint64_t ids[3] = {0};
    t4_status status;

    if (c->only_looks) /* its scratch objects show the right to write */
        return object_probe(c->options.store, slice_str(PROBE_PREFIX), error);
    while (ids[0] == 0 || ids[1] == 0 || ids[2] == 0)
        env->random(env->state, ids, sizeof ids);
    m->cluster_id = ids[0];
    m->lineage = ids[1];
    m->holder = ids[2];
    m->time_ms = c->now_ms != 0 ? c->now_ms : object_checked_time_ms(c->options.store);
    env->random(env->state, m->token_key, sizeof m->token_key);
    restoring_encode(&text, m);
    if (reservation != NULL) {
        restoring_encode(&old, reservation);
        status = objectlog_exchange(c->log, RESTORING_KEY, buffer_slice(&old),
                                    buffer_slice(&text), error);
    } else {
        status = objectlog_create(c->log, RESTORING_KEY, buffer_slice(&text), error);
    }
    buffer_free(&old);
    buffer_free(&text);
    if (status == T4_E_EXISTS || status == T4_E_PRECONDITION) {
        error_set(error, T4_E_BUSY, "another restore is writing to %s",
                  object_url(c->options.store));
        error_hint(error, "wait for it to finish, then try again");
        return T4_E_BUSY;
    }
    /*
     * Look again after the mark: a server that began to use the store meanwhile has put
     * its lock.
     */
    return status == T4_OK ? open_log(c, error) : status;
}

t4_status
store_claim(struct store_claim *c, struct error *error)
{
    struct restoring_object ours = c->mark;
    uint32_t objects = 0;
    t4_status status = open_log(c, error);

    if (status != T4_OK)
        return status;
    status = read_mark(c, error);
    if (status == T4_OK && is_reservation(&ours))
        return T4_OK;
    if (status == T4_OK && is_reservation(&c->mark)) {
        struct restoring_object reservation = c->mark;

        c->mark = ours;
        return c->found == OBJECTLOG_EMPTY ? put_mark(c, &reservation, error)
                                           : T4_E_EXISTS;
    }
    if (status == T4_OK && memcmp(c->mark.sha256, ours.sha256, HASH_BYTES) != 0)
        return c->found == OBJECTLOG_COMPLETE ? T4_E_EXISTS : T4_E_PRECONDITION;
    if (status != T4_E_NOTFOUND)
        return status;
    if (c->found != OBJECTLOG_EMPTY)
        return c->found == OBJECTLOG_COMPLETE && c->may_be_complete ? T4_OK : T4_E_EXISTS;
    status = objectlog_walk(c->log, "", "", objectlog_count_objects, &objects, error);
    if (status == T4_OK)
        status = objects > 0 ? T4_E_EXISTS : put_mark(c, NULL, error);
    return status == T4_OK && c->found != OBJECTLOG_EMPTY ? T4_E_EXISTS : status;
}

t4_status
store_claim_release(struct store_claim *c, struct error *error)
{
    struct t4_slice key = slice_str(RESTORING_KEY);

    return objectlog_remove(c->log, &key, 1, error);
}
