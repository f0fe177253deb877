/*
 * gaps.c - finds the logs of a standby that have lost entries which were copied.
 *
 * A promotion puts its fence into the first free slot, which voids all later ones for good.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/survey.h"
#include "recover/promotion/promotion.h"
#include "sites/switchover/pass.h"

#define IN_FLIGHT_NS (2 * SECOND) /* a running copier's slots overtake each other */

struct gap_search {
    gap_fn *found;
    void *arg;
};

/* Reads one slot of a sound log, so that a promotion does not read all logs twice. */
static bool
reaches_lock(struct objectlog *c)
{
    uint64_t promised = objectlog_lock(c)->released_index;
    struct chain_end end;

    return objectlog_manifest(c)->newest.index >= promised ||
           (survey_end(c, UINT64_MAX, &end, &(struct error){0}) == T4_OK &&
            end.intact.last_index >= promised);
}

static t4_status
look_for_gap(struct visit *v, struct error *error)
{
    const struct gap_search *search = v->pass->arg;
    const struct manifest_object *m = objectlog_manifest(v->own);
    struct log_survey s = {};
    struct slot_range e;
    bool has_gap;
    t4_status status = need_lock(v->own, error);

    if (status == T4_OK && objectlog_lock(v->own)->move == MOVE_STANDBY &&
        (status = find_chain_end(v->own, &e, error)) == T4_OK) {
        if (v->noted == 0)
            v->noted = e.after;
        has_gap = e.free < v->noted; /* what follows was on its way */
        if (has_gap && env_now_ns(v->pass->sites->env) - v->since_ns < IN_FLIGHT_NS)
            return error_set(error, T4_E_BUSY, "the log in %s has a gap",
                             url_of_log(v->own));
        if (has_gap || m->floor.next_slot > m->newest.place.next_slot ||
            !reaches_lock(v->own))
            status = survey_log(v->own, nullptr, nullptr, &s, error);
        if (status == T4_OK && s.end == END_LOST_ARCHIVE && !s.has_archived_slots)
            search->found(
                search->arg, url_of_log(v->own),
                v->branch != nullptr || v->is_tenant ? GAP_IN_ARCHIVES : GAP_IN_MAIN, 0);
        /* A copier also takes fences and void segments from behind a free slot of the primary. */
        if (status == T4_OK && !log_is_broken(&s) &&
            (s.by_lock.slot > 0 || (s.pending.slot > 0 && s.tail.next_slot < v->noted)))
            search->found(search->arg, url_of_log(v->own), GAP_IN_SLOTS, s.tail.revision);
    }
    log_survey_free(&s);
    /* The promotion itself reports other damage, and leaves that database closed. */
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
