/*
 * triggers.c - leaves out of a plan the keys that the target's triggers maintain.
 *
 * The state that a merge, a restore or an undo brings includes what triggers wrote, and they
 * run again for the plan's own writes.  A counter would thus count twice.  Only one thing
 * proves that triggers write a key on their own: a dry run, or probe, changes the key although
 * the plan did not.  But clients may write the same key.  So if the triggers do not arrive at the
 * wanted value, the key returns to the plan, becomes a conflict, or at least gets a warning.
 * If the probes cannot tell, the caller must accept that as a danger.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/memory.h"
#include "format/wire/fields.h"
#include "travel/plan_int.h"

#define PROBE_ROUNDS_MAX 8u
#define SEARCHES_MAX 3u /* for one plan; clients may add keys to a restore for ever */
#define SINGLE_PROBES_MAX 8u    /* in a round; other writes wait for each */
#define EXPIRIES_PER_PROBE 100u /* so that the response has room for their steps */
#define EXPIRY_PROBES_MAX 100u
#define STEPS_LISTED 1000u /* in a response */

#define DANGER "trigger-writes"
#define KEYS_UNSURE                                                                      \
    "cannot tell which of these keys the triggers maintain, so a counter may count "     \
    "this "                                                                              \
    "change twice"
#define EXPIRIES_UNSURE                                                                  \
    "leases have ended in the source, and this merge may include what triggers wrote "   \
    "for their expiry"

struct probes {
    struct plan *plan;
    struct buffer response; /* the last one */
    bool is_refused;        /* the last one */
    bool is_checking;       /* the search is over, so no more keys are left out */
    size_t left_out;
};

/* A key that is left out, although the triggers do not explain its wanted value. */
struct suspect {
    struct item *item;
    struct t4_slice effect; /* of the triggers alone */
};

/* --- probes ------------------------------------------------------------------------- */

static bool
has_effect(const struct item *item)
{
    return item->effect.len > 0;
}

static bool
has_wanted_effect(const struct item *item)
{
    return has_effect(item) &&
           (item->wanted.version > 0) ==
               (wire_find_field(item->effect, PB_EFFECT_DELETED).v == 0) &&
           slice_equal(item->wanted.value,
                       wire_find_field(item->effect, PB_EFFECT_VALUE).bytes);
}

/* A key that expires is deleted or kept in any case.  That says nothing about a later write to it. */
static bool
is_own_expiry(const struct plan *p, const struct item *item)
{
    return bsearch(&item->wanted.key, p->expiry.tried, p->expiry.n_tried,
                   sizeof *p->expiry.tried, slice_order) != NULL &&
           (wire_find_field(item->effect, PB_EFFECT_DELETED).v != 0 ||
            slice_equal(item->base.value,
                        wire_find_field(item->effect, PB_EFFECT_VALUE).bytes));
}

static void
note_effect(struct probes *s, struct t4_slice effect)
{
    struct t4_slice key = wire_find_field(effect, PB_EFFECT_KEY).bytes;
    struct item *item = plan_find(s->plan, key);
    struct plan_step *step = s->plan->step;

    if (item == NULL && step != NULL && step->note_triggered != NULL)
        step->note_triggered(step, key);
    if (item == NULL)
        return;
    item->effect = effect;
    if (s->plan->expiry.n_tried > 0) {
        if (is_own_expiry(s->plan, item))
            return;
        item->follows_expiry = true;
        item->is_explained |= has_wanted_effect(item);
    }
    item->is_altered = item->is_written && !has_wanted_effect(item);
    if (item->stand_in == AS_DELETION &&
        (item->wanted.version == 0 || !has_wanted_effect(item)))
        return;
    if (!item->is_written && !item->is_left_out && !s->is_checking) {
        item->is_left_out = item->is_held_back = true;
        s->left_out++;
    }
}

static enum stand_in
stand_in_of(const struct item *item)
{
    return item->is_left_out ? AS_PLANNED : item->stand_in;
}

/* Keys that may be maintained come first, so that they cannot cover up a `before` trigger's write. */
void
plan_shape_probe(struct plan *p)
{
    size_t n;
    struct item *item = items(p, &n);

    buffer_clear(&p->operations);
    for (size_t i = 0; i < p->expiry.n_tried; i++)
        plan_add_operation(&p->operations,
                           &(struct item){.wanted.key = p->expiry.tried[i]});
    for (size_t i = 0; i < n; i++) {
        item[i].is_written &= stand_in_of(&item[i]) == AS_PLANNED;
        if (stand_in_of(&item[i]) == AS_DELETION)
            plan_add_operation(&p->operations,
                               &(struct item){.wanted.key = item[i].wanted.key});
        else if (item[i].is_written && item[i].is_left_out)
            plan_add_operation(&p->operations, &item[i]);
    }
    for (size_t i = 0; i < n; i++)
        if (item[i].is_written && !item[i].is_left_out)
            plan_add_operation(&p->operations, &item[i]);
}

static t4_status
probe(struct probes *s, struct error *error)
{
    struct plan *p = s->plan;
    size_t n;
    struct item *item = items(p, &n);
    struct byte_reader r;
    struct wire_field f;
    t4_status status;

    p->triggers.is_probing = true;
    status = plan_submit_unseen(p, &s->response, error);
    p->triggers.is_probing = s->is_refused = false;
    for (size_t i = 0; i < n; i++) {
        item[i].is_held_back = item[i].is_left_out;
        item[i].is_altered = false;
        item[i].effect = slice_of("", 0);
    }
    r = reader_of(buffer_slice(&s->response));
    while (status == T4_OK && wire_next_field(&r, &f)) {
        s->is_refused |= f.number == PB_CALL_RESPONSE_FAILURE;
        if (f.number == PB_CALL_RESPONSE_EFFECTS)
            note_effect(s, f.bytes);
    }
    return status;
}

/* The wanted values include what triggers wrote for the keys that are withheld. */
static t4_status
probe_with_withheld(struct probes *s, struct error *error)
{
    t4_status status;

    s->plan->triggers.writes_withheld = true;
    status = probe(s, error);
    s->plan->triggers.writes_withheld = false;
    return status;
}

t4_status
plan_cannot_tell(const struct travel_request *q, struct error *error)
{
    error_set(error, T4_E_REFUSED,
              "cannot tell which keys of this %s were written by triggers",
              q->op == TRAVEL_UNDO ? "revision" : travel_operations[q->op].origin);
    if (q->op == TRAVEL_APPLY)
        return error_hint(
            error, "nothing was written; leave out the keys that triggers maintain");
    return error_hint(error, "nothing was written; name the keys with --prefix%s",
                      q->op == TRAVEL_MERGE ? "" : " or --only");
}

/*
 * A restored counter may itself cause a refusal, by exceeding a limit.  So we try again
 * with only the keys that fired triggers, and then with all that may, because the list of
 * steps has a limit.  If that finds nothing, the refusal stands.
 */
static t4_status
probe_refusal(struct probes *s, struct error *error)
{
    struct t4_slice message = buffer_slice(&s->response);
    struct t4_slice failure = wire_find_field(message, PB_CALL_RESPONSE_FAILURE).bytes;
    struct byte_reader r = reader_of(message);
    size_t n, had = s->left_out;
    struct item *item = items(s->plan, &n), *fired;
    struct error refusal = {0};
    struct wire_field f;
    t4_status status;

    /* A dry run's message may name keys that a user must not see. */
    if (travel_is_limited(s->plan->context))
        error_set(&refusal, T4_E_REFUSED, "a trigger or a quota refused the undo");
    else
        error_set(&refusal, T4_E_REFUSED, "%.*s",
                  SLICE_ARGS(wire_find_field(failure, PB_FAILURE_MESSAGE).bytes));
    for (size_t i = 0; i < n; i++)
        item[i].is_held_back = true;
    while (wire_next_field(&r, &f))
        if (f.number == PB_CALL_RESPONSE_STEPS &&
            wire_find_field(f.bytes, PB_STEP_DEPTH).v == 1 &&
            (fired = plan_find(s->plan, wire_find_field(f.bytes, PB_STEP_KEY).bytes)) !=
                NULL)
            fired->is_held_back = false;
    status = probe(s, error);
    if (status == T4_OK && s->left_out == had) {
        for (size_t i = 0; i < n; i++)
            item[i].is_held_back |= !item[i].is_covered;
        status = probe(s, error);
    }
    if (status != T4_OK || s->left_out > had)
        return status;
    /* The transaction itself then reports its conflicts, or the refusal as this caller may see it. */
    if (s->plan->request->op != TRAVEL_UNDO || plan_is_too_large_to_try(s->plan)) {
        /* Nothing tries all of a large plan, and its parts may pass one by one. */
        s->plan->triggers.is_unsure |= plan_is_too_large_to_try(s->plan);
        return T4_DONE;
    }
    *error = refusal;
    return error_hint(error,
                      "nothing was written; to undo a part, name the keys with --prefix "
                      "or --only");
}

/*
 * False if each write of a trigger in the last probe shows as a key that the plan did not write.
 * The altered keys were then only rewritten by their own `before` triggers.
 */
static bool
may_have_overwritten(const struct probes *s)
{
    struct byte_reader r = reader_of(buffer_slice(&s->response));
    uint64_t steps = 0, writes = 0, other_keys = 0;
    struct wire_field f;

    while (wire_next_field(&r, &f))
        if (f.number == PB_CALL_RESPONSE_STEPS) {
            steps++;
            if (wire_find_field(f.bytes, PB_STEP_LOG_ONLY).v == 0)
                writes += wire_find_field(f.bytes, PB_STEP_WRITES).v;
        } else if (f.number == PB_CALL_RESPONSE_EFFECTS) {
            const struct item *item =
                plan_find(s->plan, wire_find_field(f.bytes, PB_EFFECT_KEY).bytes);

            other_keys += item == NULL || !item->is_written;
        }
    return steps >= STEPS_LISTED || writes > other_keys;
}

/*
 * An altered key is either a counter, or a key that its own trigger rewrites.  Holding all
 * of them back finds most counters, but not those that another altered key drives.  For
 * these we hold back half of them, by each bit of their index.  So for any two keys, some
 * probe writes the first and not the second.
 */
static t4_status
probe_altered(struct probes *s, struct error *error)
{
    size_t n, m = 0, had = s->left_out;
    struct item *item = items(s->plan, &n);
    size_t *altered = mem_zalloc(n * sizeof *altered);
    bool is_refused, must_split, may_be_counter = may_have_overwritten(s);
    t4_status status;

    for (size_t i = 0; i < n; i++)
        if (item[i].is_altered) {
            item[i].is_held_back = true;
            altered[m++] = i;
        }
    status = m > 0 ? probe(s, error) : T4_OK;
    is_refused = s->is_refused;
    must_split = s->left_out == had;
    for (size_t bit = 1; must_split && bit < m; bit *= 2)
        for (int side = 0; side < 2 && status == T4_OK; side++) {
            for (size_t i = 0; i < m; i++)
                item[altered[i]].is_held_back |= ((i & bit) != 0) == side;
            status = probe(s, error);
            is_refused |= s->is_refused;
        }
    mem_free(altered);
    /* Triggers that stamp keys and check their references refuse these probes too. */
    if (status != T4_OK || !is_refused || !may_be_counter || s->left_out > had)
        return status;
    if (s->plan->request->op == TRAVEL_UNDO)
        return plan_cannot_tell(s->plan->request, error);
    s->plan->triggers.is_unsure = true;
    return T4_OK;
}

/* Tries the plan as it is now, and looks for more keys to leave out.  DONE: there are none. */
static t4_status
probe_round(struct probes *s, struct error *error)
{
    t4_status status = probe(s, error);
    size_t n, had = s->left_out;
    struct item *item = items(s->plan, &n);

    if (status != T4_OK)
        return status;
    if (had == 0 &&
        wire_find_field(buffer_slice(&s->response), PB_CALL_RESPONSE_STEPS).number == 0)
        return T4_DONE;
    if (s->is_refused)
        return probe_refusal(s, error);
    /* Keys whose triggers write each other have all been left out. */
    for (size_t i = 0; i < n; i++)
        if (item[i].is_left_out && !has_effect(&item[i]))
            return plan_cannot_tell(s->plan->request, error);
    status = probe_altered(s, error);
    /* A trigger that writes the planned value alters nothing, so also try the reverse. */
    if (status == T4_OK && s->left_out == had && had > 0) {
        for (size_t i = 0; i < n; i++)
            item[i].is_held_back = !item[i].is_left_out;
        status = probe(s, error);
    }
    return status == T4_OK && s->left_out == had ? T4_DONE : status;
}

/* Tries the plan with a stand-in for the plain keys that fire no trigger. */
static t4_status
probe_stand_in(struct probes *s, enum stand_in stand_in, bool only_contested,
               struct error *error)
{
    size_t n, m = 0;
    struct item *item = items(s->plan, &n);
    t4_status status;

    for (size_t i = 0; i < n; i++)
        if (item[i].differs && !item[i].is_covered && !item[i].is_left_out &&
            !item[i].turn.is_object && (item[i].is_contested || !only_contested)) {
            item[i].stand_in = stand_in;
            m++;
        }
    s->is_refused = false;
    status = m > 0 ? probe(s, error) : T4_OK;
    for (size_t i = 0; i < n; i++)
        if (!item[i].turn.is_object)
            item[i].stand_in = AS_PLANNED;
    return status;
}

/*
 * The plan's own write can hide a trigger's: a deleted counter is deleted again, and the entry of
 * a unique index makes its key look like the rightful holder.  So we try without such keys.  If
 * that is refused, we delete them, and see whether the triggers arrive at the wanted values.  A
 * trigger may also just read one of them, so the last two tries spare those without a conflict.
 */
static t4_status
probe_hidden(struct probes *s, struct error *error)
{
    t4_status status = probe_stand_in(s, AS_NOTHING, false, error);

    if (status != T4_OK || !s->is_refused)
        return status;
    status = probe_stand_in(s, AS_DELETION, false, error);
    if (status == T4_OK)
        status = probe_stand_in(s, AS_NOTHING, true, error);
    if (status == T4_OK && s->is_refused)
        status = probe_stand_in(s, AS_DELETION, true, error);
    return status;
}

/*
 * A key that is skipped, or loses a conflict, fires no trigger.  The counter that includes it
 * must stay behind too, so we find out what the triggers would write for such keys.
 */
static t4_status
probe_withheld(struct probes *s, struct error *error)
{
    size_t n, m = 0;
    struct item *item = items(s->plan, &n);

    for (size_t i = 0; i < n; i++)
        m += item[i].is_withheld && item[i].is_covered && !item[i].is_left_out;
    if (m == 0)
        return T4_OK;
    for (size_t i = 0; i < n; i++)
        item[i].is_held_back |= !item[i].is_withheld || !item[i].is_covered;
    return probe_with_withheld(s, error);
}

/* No failure stops an expiry, so only the steps show that a trigger has not done its work. */
static bool
may_lack_effects(const struct probes *s)
{
    struct byte_reader r = reader_of(buffer_slice(&s->response));
    struct wire_field f;
    size_t steps = 0;

    while (wire_next_field(&r, &f))
        if (f.number == PB_CALL_RESPONSE_STEPS &&
            (++steps == STEPS_LISTED ||
             (wire_find_field(f.bytes, PB_STEP_LOG_ONLY).v == 0 &&
              slice_has_prefix(wire_find_field(f.bytes, PB_STEP_EVENT).bytes,
                               slice_str("after")) &&
              slice_equal(wire_find_field(f.bytes, PB_STEP_OUTCOME).bytes,
                          slice_str("refused")))))
            return true;
    return s->is_refused;
}

/* Leaves out what the triggers write when the keys of expiry.c expire, and nothing else happens. */
static t4_status
probe_expiries(struct probes *s, struct error *error)
{
    struct plan *p = s->plan;
    size_t n, n_due, done = 0;
    struct item *item = items(p, &n);
    const struct t4_slice *due = slices_in(&p->expiry.due, &n_due);
    t4_status status = T4_OK;

    s->is_checking = false;
    for (unsigned k = 0; k < EXPIRY_PROBES_MAX && done < n_due && status == T4_OK; k++) {
        for (size_t i = 0; i < n; i++)
            item[i].is_held_back = true;
        p->expiry.tried = due + done;
        p->expiry.n_tried =
            n_due - done < EXPIRIES_PER_PROBE ? n_due - done : EXPIRIES_PER_PROBE;
        status = probe(s, error);
        p->expiry.is_unsure |= may_lack_effects(s);
        done += p->expiry.n_tried;
    }
    p->expiry.n_tried = 0;
    p->expiry.is_unsure |= done < n_due;
    for (size_t i = 0; i < n; i++)
        item[i].is_missed |= item[i].follows_expiry && item[i].differs;
    return status;
}

/*
 * Writes the suspects, and takes back those that the triggers then leave alone, such as a key
 * that only gets a default.  A deletion proves nothing: a counter at zero is deleted again.
 */
static t4_status
probe_suspects(struct probes *s, const struct suspect *suspect, size_t n,
               struct error *error)
{
    t4_status status;

    for (size_t i = 0; i < n; i++)
        suspect[i].item->is_held_back = false;
    status = probe_with_withheld(s, error);
    for (size_t i = 0; i < n && status == T4_OK && !s->is_refused; i++) {
        struct item *item = suspect[i].item;

        /* These probes fire no expiry, so they cannot clear a key that one has written. */
        if (item->follows_expiry)
            continue;
        if (!has_effect(item) ||
            (item->is_written && !item->is_altered &&
             (item->wanted.version > 0 || suspect[i].effect.len == 0))) {
            item->is_left_out = item->is_held_back = false;
            item->is_missed = item->is_disputed = false;
            s->left_out--;
        } else if (slice_equal(item->effect, suspect[i].effect)) {
            /* The triggers overwrite it whatever it holds, so there is nothing to decide. */
            item->is_disputed = false;
        }
    }
    return status;
}

/* Finds the keys that are left out and miss their wanted value.  DONE: none of them came back. */
static t4_status
check_round(struct probes *s, struct error *error)
{
    size_t n, m = 0, had = s->left_out;
    struct item *item = items(s->plan, &n);
    struct suspect *suspect;
    struct buffer effects;
    bool has_missed = false;
    t4_status status;

    for (size_t i = 0; i < n; i++) {
        item[i].wanted = item[i].planned;
        item[i].is_disputed = false;
    }
    status = probe(s, error);
    for (size_t i = 0; i < n; i++) {
        item[i].is_missed =
            item[i].is_left_out && item[i].differs && !has_wanted_effect(&item[i]);
        has_missed |= item[i].is_missed;
    }
    if (status == T4_OK)
        status = has_missed && !s->is_refused ? probe_with_withheld(s, error) : T4_DONE;
    if (status != T4_OK)
        return status;
    effects = s->response; /* the suspects point into it */
    s->response = (struct buffer){0};
    suspect = mem_alloc(n * sizeof *suspect);
    for (size_t i = 0; i < n; i++)
        if (item[i].is_missed && !item[i].is_explained && !has_wanted_effect(&item[i])) {
            suspect[m++] = (struct suspect){&item[i], item[i].effect};
            /* A counter that both sides have changed rightly ends up with a third value. */
            item[i].is_disputed =
                s->plan->request->op == TRAVEL_MERGE &&
                (!item[i].has_diverged || item[i].strategy == T4_MERGE_THEIRS);
        }
    if (m > 0)
        status = probe_suspects(s, suspect, m, error);
    /* A counter among them may have exceeded its limit. */
    if (m > 1 && s->is_refused)
        for (size_t i = 0; i < m && i < SINGLE_PROBES_MAX && status == T4_OK; i++)
            status = probe_suspects(s, &suspect[i], 1, error);
    mem_free(suspect);
    buffer_free(&effects);
    return status == T4_OK && s->left_out == had ? T4_DONE : status;
}

/* A key that comes back may change what the triggers write to the others, so this repeats. */
static t4_status
check_left_out(struct probes *s, struct error *error)
{
    size_t n;
    struct item *item = items(s->plan, &n);
    t4_status status = T4_OK;

    s->is_checking = true;
    for (unsigned round = 0; status == T4_OK && s->left_out > 0; round++)
        status = round < PROBE_ROUNDS_MAX ? check_round(s, error)
                                          : plan_cannot_tell(s->plan->request, error);
    for (size_t i = 0; i < n; i++)
        if (item[i].is_disputed)
            item[i].is_left_out = item[i].is_held_back = false;
    return status == T4_DONE ? T4_OK : status;
}

static t4_status
search(struct probes *s, struct error *error)
{
    t4_status status = T4_OK;

    for (unsigned round = 0; status == T4_OK; round++)
        status = round < PROBE_ROUNDS_MAX ? probe_round(s, error)
                                          : plan_cannot_tell(s->plan->request, error);
    if (status == T4_DONE)
        status = probe_hidden(s, error);
    if (status == T4_OK)
        status = probe_withheld(s, error);
    if (status == T4_OK)
        status = probe_expiries(s, error);
    return status == T4_OK ? check_left_out(s, error) : status;
}

/* --- plans that are too large for one dry run ---------------------------------------- */

/*
 * Limits the probes to the plain keys, and to those objects from `first` on that fire triggers
 * and fit in a transaction.  Returns where the next sample begins.
 */
static size_t
choose_sample(struct plan *p, size_t first)
{
    size_t n, next;
    struct item *item = items(p, &n);
    uint64_t bytes = 0;

    for (size_t i = 0; i < n; i++)
        item[i].stand_in = item[i].turn.is_object ? AS_NOTHING : AS_PLANNED;
    for (next = first; next < n; next++) {
        const t4_kv *kv = &item[next].wanted;

        if (!item[next].turn.is_object || !item[next].is_covered)
            continue;
        if (bytes >= p->max_bytes / 2)
            break;
        bytes += plan_bytes(&(t4_difference){.key = kv->key, .after = kv});
        item[next].stand_in = AS_PLANNED;
    }
    return next;
}

/* Leaves out the keys that the triggers of a sample write, unless they leave the wanted value alone. */
static t4_status
search_sample(struct probes *s, struct error *error)
{
    size_t n, m = 0;
    struct item *item = items(s->plan, &n);
    struct suspect *suspect = mem_alloc(n * sizeof *suspect);
    struct buffer effects;
    bool may_be_counter;
    t4_status status;

    s->is_checking = false;
    for (size_t i = 0; i < n; i++)
        item[i].is_held_back |= !item[i].is_covered;
    status = probe_with_withheld(s, error);
    s->plan->triggers.is_unsure |= s->is_refused;
    may_be_counter = may_have_overwritten(s);
    effects = s->response; /* the suspects point into it */
    s->response = (struct buffer){0};
    for (size_t i = 0; i < n; i++) {
        s->plan->triggers.is_unsure |= item[i].is_altered && may_be_counter;
        if (item[i].is_left_out && item[i].differs && !item[i].is_missed) {
            item[i].is_missed = true; /* until stored.c knows better */
            suspect[m++] = (struct suspect){&item[i], item[i].effect};
        }
    }
    s->is_checking = true;
    if (status == T4_OK && m > 0)
        status = probe_suspects(s, suspect, m, error);
    mem_free(suspect);
    buffer_free(&effects);
    return status;
}

static t4_status
search_samples(struct probes *s, struct error *error)
{
    size_t n, next = choose_sample(s->plan, 0);
    t4_status status;

    items(s->plan, &n);
    if (next == n)
        return search(s, error);
    status = search_sample(s, error);
    while (status == T4_OK && next < n) {
        next = choose_sample(s->plan, next);
        status = search_sample(s, error);
    }
    return status == T4_OK ? probe_expiries(s, error) : status;
}

/* --- for the plan ------------------------------------------------------------------- */

t4_status
plan_leave_to_triggers(struct plan *p, struct error *error)
{
    struct probes s = {.plan = p};
    size_t n;
    struct item *item = items(p, &n);
    t4_status status;

    p->triggers.searches++;
    p->triggers.is_unsure = p->expiry.is_unsure = false;
    for (size_t i = 0; i < n; i++) {
        item[i].is_probed = true;
        item[i].is_left_out = item[i].is_held_back = false;
        item[i].is_missed = item[i].is_disputed = false;
        item[i].follows_expiry = item[i].is_explained = false;
    }
    status = plan_is_too_large_to_try(p) ? search_samples(&s, error) : search(&s, error);
    buffer_free(&s.response);
    return status;
}

/* Returns NULL if the plan writes nothing, or nothing that may be the triggers' own. */
static const char *
describe_danger(const struct plan *p)
{
    if (p->report->count == 0)
        return NULL;
    return p->triggers.is_unsure ? KEYS_UNSURE
           : expiry_is_unsure(p) ? EXPIRIES_UNSURE
                                 : NULL;
}

/* A report of its own makes the danger new each time that the node asks. */
static t4_status
refuse(const struct travel_context *c, const struct travel_request *q, const char *text,
       struct error *error)
{
    t4_report *report = travel_report_new();
    t4_status status = plan_add_danger(c, q, report, DANGER, text, error);

    owned_free(report);
    return status;
}

t4_status
plan_check_triggers(const struct plan *p, struct error *error)
{
    const char *text = describe_danger(p);

    return text != NULL ? refuse(p->context, p->request, text, error) : T4_OK;
}

t4_status
plan_refuse_unsure(const struct travel_context *c, const struct travel_request *q,
                   struct error *error)
{
    return refuse(c, q, KEYS_UNSURE, error);
}

void
plan_warn_of_triggers(const struct plan *p)
{
    size_t n;
    const struct item *item = items(p, &n);
    const char *danger = describe_danger(p);
    bool is_untried = p->request->dry_run && p->triggers.may_fire &&
                      (p->triggers.are_skipped || plan_stays_untried(p));

    if (is_untried)
        travel_warn_once(
            p->report,
            p->triggers.are_skipped
                ? "only root's dry runs show what triggers do; they may change or "
                  "refuse these keys, and write others"
                : "this dry run is too large to show what triggers do; they may "
                  "change or refuse these keys, and write others");
    /* plan_check_triggers() has already refused what it had to. */
    if (danger != NULL)
        (void)plan_add_danger(p->context, p->request, p->report, DANGER, danger,
                              &(struct error){0});
    for (size_t i = 0; i < n; i++) {
        bool stays_behind = item[i].is_left_out && item[i].differs;
        /* steps.c has left it to the triggers of other steps, which have run by now. */
        bool is_foreign = stays_behind && !item[i].is_probed;

        if (item[i].follows_expiry && item[i].is_disputed)
            travel_warn(
                p->report, item[i].wanted.key,
                "a lease has ended in the source, and triggers write this key on its "
                "expiry; take the source's value only if a client wrote it");
        else if (item[i].follows_expiry && item[i].is_missed)
            travel_warn(
                p->report, item[i].wanted.key,
                "it is left to the triggers, which write it for a lease that has ended "
                "in the source; if a client has changed it too, repeat that change");
        else if (item[i].is_disputed)
            travel_warn(
                p->report, item[i].wanted.key,
                "triggers write it too, and do not arrive at the source's value; "
                "they run on top of the side that you choose, so check the result");
        else if ((is_untried && stays_behind) || (p->request->dry_run && is_foreign))
            travel_warn(p->report, item[i].wanted.key,
                        "triggers decide its value, so it is not listed");
        else if (item[i].is_missed || is_foreign)
            travel_warn(p->report, item[i].wanted.key,
                        "it is left to the triggers that write it, and does not get the "
                        "wanted value; if clients write it too, repeat their change");
    }
}

/* A restore also takes in the keys that clients, and thus triggers, have written since the probes. */
bool
plan_needs_probes(struct plan *p)
{
    size_t n;
    const struct item *item = items(p, &n);
    bool has_new = false, may_be_maintained = false, has_left_out = false;

    if (p->triggers.is_probing ||
        (p->expiry.due.len == 0 &&
         (!p->triggers.may_fire || (n < 2 && !plan_is_one_of_many(p)))))
        return false;
    for (size_t i = 0; i < n; i++) {
        has_new |= !item[i].is_probed;
        may_be_maintained |=
            !item[i].is_probed && item[i].is_written && !item[i].is_covered;
        has_left_out |= item[i].is_left_out;
    }
    if (p->triggers.searches < SEARCHES_MAX)
        return has_new;
    p->triggers.is_unsure |= may_be_maintained && has_left_out;
    return false;
}
