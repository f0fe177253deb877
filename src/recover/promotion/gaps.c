/*
 * gaps.c - finds the logs of a standby that have lost entries which were copied.
 *
 * A promotion puts its fence into the first free slot, which voids all later ones for good.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/leadership/recovery.h"
#include "recover/promotion/promotion.h"
#include "sites/switchover/pass.h"

#define IN_FLIGHT_NS (2 * SECOND) /* a running copier's slots overtake each other */

struct gap_search {
    gap_fn *found;
    void *arg;
};

/* Reads one slot of a sound log, so that a promotion does not read all logs twice. */
static bool
looks_whole(struct objectlog *c, const struct slot_range *e)
{
    uint64_t promised = objectlog_lock(c)->released_index;
    struct buffer bytes = {0};
    struct segment s;
    bool is_whole = e->free == e->after &&
                    (objectlog_manifest(c)->newest.index >= promised ||
                     (fetch_slot(c, e->free - 1, &bytes, &(struct error){0}) == T4_OK &&
                      segment_decode(buffer_slice(&bytes), &s) == T4_OK && !s.fence &&
                      s.last_index >= promised));

    buffer_free(&bytes);
    return is_whole;
}

/* A copier also takes fences and void segments from behind a free slot of the primary. */
static t4_status
find_loss(struct objectlog *reader, uint64_t after, struct recovery *end, bool *is_lost,
          struct error *error)
{
    const struct lock_object *lock = objectlog_lock(reader);
    t4_status status = recovery_find_end(reader, end, error);
    struct buffer bytes = {0};
    struct chain_floor at;
    struct segment s;

    objectlog_place(reader, &at);
    *is_lost = lock->released_index > end->last.index &&
               lock->released_revision >= end->last.revision;
    for (uint64_t slot = at.next_slot + 1; status == T4_OK && !*is_lost && slot < after;
         slot++) {
        if (slot > at.next_slot + SITE_SLOTS_AHEAD) /* the gap may be billions wide */
            slot = after - 1;
        status = fetch_slot(reader, slot, &bytes, error);
        *is_lost = status == T4_OK && segment_decode(buffer_slice(&bytes), &s) == T4_OK &&
                   !s.fence && s.term >= at.term;
        if (status == T4_E_NOTFOUND)
            status = T4_OK;
    }
    buffer_free(&bytes);
    return status;
}

static t4_status
look_for_gap(struct visit *v, struct error *error)
{
    const struct gap_search *search = v->pass->arg;
    struct objectlog *reader = NULL;
    struct recovery end = {0};
    enum objectlog_found found;
    struct slot_range e;
    bool is_lost = false;
    t4_status status = need_lock(v->own, error);

    if (status == T4_OK && objectlog_lock(v->own)->move == MOVE_STANDBY &&
        (status = find_chain_end(v->own, &e, error)) == T4_OK) {
        if (v->noted == 0)
            v->noted = e.after;
        if (e.free >= v->noted) /* what follows was on its way */
            e.after = e.free;
        else if (env_now_ns(v->pass->sites->env) - v->since_ns < IN_FLIGHT_NS)
            return error_set(error, T4_E_BUSY, "the log in %s has a gap",
                             url_of_log(v->own));
        if (!looks_whole(v->own, &e) &&
            (status = objectlog_open(objectlog_options(v->own), &reader, &found,
                                     error)) == T4_OK)
            status = find_loss(reader, e.after, &end, &is_lost, error);
    }
    if (status == T4_OK && is_lost)
        search->found(search->arg, url_of_log(v->own), end.last.revision);
    objectlog_close(reader);
    /* The promotion itself reports damage, and leaves that database closed. */
    return status == T4_E_CORRUPT || status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
promotion_find_gaps(const struct sites *s, gap_fn *found, void *arg, struct error *error)
{
    _Atomic uint64_t n_damaged = 0;
    struct site_hold h;
    t4_status status = hold_open(s, s->own, &h, error);

    if (status == T4_OK)
        status = pass_run(&(struct pass){.sites = s,
                                         .hold = &h,
                                         .side = SIDE_OWN,
                                         .visit = look_for_gap,
                                         .n_damaged = &n_damaged,
                                         .deadline_ns = UINT64_MAX,
                                         .arg = &(struct gap_search){found, arg}},
                          error);
    objectlog_close(h.root);
    return status;
}
