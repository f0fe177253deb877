/*
 * join_history.c - compares the directory with the store, and finds where both agree.
 *
 * copies_compare() gives the answers; this file describes both sides to it.  The manifest's eras
 * are certain only up to the newest checkpoint.  Above it they only make us doubt the remembered
 * place, and the entries decide.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/units.h"
#include "format/codec/codec.h"
#include "log/leadership/join_int.h"

#define SLOTS_BACK 64u /* how far we look for the segment before the remembered place */

/* --- the two sides ------------------------------------------------------------------ */

/* The entries up to here are in the engine or in a checkpoint, so they were committed. */
static uint64_t
settled_end(const struct leadership *l)
{
    uint64_t end = larger(l->applied, l->begun.last_index);

    return l->log_begins > 0 ? larger(end, l->log_begins - 1) : end;
}

const struct era_list *
join_eras(struct leadership *l)
{
    if (l->eras_end == 0 || l->eras_end > l->local_end) {
        l->options.read_eras(l->options.arg, &l->eras);
        /* A new engine begins from a checkpoint, and the log may not reach back further. */
        l->eras_end = larger(settled_end(l), wal_first_index(l->wal) - 1);
    }
    /* Whoever needs a damaged entry will report it. */
    if (l->eras_end < l->local_end)
        wal_replay(l->wal, l->eras_end, l->local_end, eras_note_entry, &l->eras,
                   &(struct error){0});
    eras_cut(&l->eras, l->local_end);
    l->eras_end = l->local_end;
    return &l->eras;
}

static bool
remembers_database(const struct leadership *l)
{
    return l->memory.cluster_id == l->ids.cluster_id &&
           l->memory.lineage == l->ids.lineage;
}

static uint64_t
committed_end(const struct leadership *l)
{
    uint64_t end = larger(settled_end(l), l->was_uploaded);

    if (remembers_database(l))
        end = larger(end, l->memory.place.last_index);
    return l->memory.rule == RULE_LOCAL || end > l->local_end ? l->local_end : end;
}

/* With a sample from as near to entry `index` as the log allows. */
static struct copy_summary
describe_directory(struct leadership *l, uint64_t index)
{
    struct copy_summary s = {.eras = join_eras(l),
                             .last_index = l->local_end,
                             .committed = committed_end(l),
                             .term = l->recovered_term,
                             .generation = l->ids.generation,
                             .slot =
                                 larger(l->memory.place.next_slot, l->begun.next_slot)};
    struct entry_state state;

    if (l->local_end == 0 || !wal_has(l->wal, l->local_end)) {
        /* A new leader's list has the term of an entry that its log may still lack. */
        s.last_term =
            s.eras->n > 0 && s.eras->term != l->unfenced_term ? s.eras->term : 0;
        return s;
    }
    if (join_own_state(l, l->local_end, &state, &(struct error){0}) == T4_OK)
        s.last_term = state.term;
    index = larger(index, wal_first_index(l->wal));
    if (index > l->local_end)
        index = l->local_end;
    if (join_own_state(l, index, &state, &(struct error){0}) == T4_OK)
        s.sample = (struct copy_sample){index, state.revision, state.time_ms};
    return s;
}

static struct copy_comparison
compare_with(struct leadership *l, struct copy_summary store)
{
    struct copy_summary own = describe_directory(l, store.last_index);

    return copies_compare(&own, &store);
}

struct copy_comparison
join_compare_checkpoint(struct leadership *l)
{
    return compare_with(l, copy_of_checkpoint(objectlog_manifest(l->chain)));
}

static bool
may_have_more(const struct leadership *l, struct copy_comparison c)
{
    return c.relation == COPY_FORKED ||
           (c.relation == COPY_UNKNOWN && (c.common == 0 || c.common < committed_end(l)));
}

bool
join_is_unproven(struct leadership *l)
{
    struct copy_summary first = copy_of_log_start(objectlog_manifest(l->chain));
    struct copy_comparison c;

    if (!may_have_more(l, join_compare_checkpoint(l)))
        return false;
    c = compare_with(l, first);
    return c.relation != COPY_BEHIND && c.relation != COPY_SAME;
}

bool
join_may_skip_chain(struct leadership *l, const struct manifest_object *m)
{
    return l->memory.place.next_slot >= m->archive.next_slot &&
           l->memory.manifest_counter <= m->counter &&
           !may_have_more(l, compare_with(l, copy_of_manifest(m)));
}

/* --- the remembered place ----------------------------------------------------------- */

void
join_forget_place(struct leadership *l)
{
    l->was_uploaded = larger(l->was_uploaded, l->memory.place.last_index);
    l->memory.place = (struct chain_floor){0};
}

void
join_meet_store(struct leadership *l)
{
    struct copy_comparison c;

    if (l->wal == NULL || l->found != OBJECTLOG_COMPLETE)
        return;
    if (l->is_clustered) /* the protocol has changed the log since the last join */
        l->local_end = larger(wal_last_index(l->wal), l->begun.last_index);
    l->eras_end = 0;
    c = compare_with(l, copy_of_manifest(objectlog_manifest(l->chain)));
    if (c.relation != COPY_FORKED)
        return;
    join_forget_place(l);
    /* These make a store anew, so its counters may be below those of our side of the fork. */
    if ((c.other_causes & ERAS_OF_NEW_STORE) != 0)
        l->memory.lock_counter = l->memory.manifest_counter = l->stored.manifest_counter =
            0;
}

bool
join_has_first_entry(struct leadership *l, const struct segment *s)
{
    struct wal_reader *local = NULL;
    struct error error = {0};
    struct buffer raw = {0};
    struct t4_slice stored, own;
    uint64_t index;
    bool same = decompress_append(&raw, s->payload, s->raw_bytes);
    struct byte_reader r = reader_of(buffer_slice(&raw));

    same = same && segment_entry_next(&r, &stored) &&
           wal_reader_open_at(l->wal, s->first_index, &local, &error) == T4_OK &&
           wal_reader_next(local, s->first_index, &index, &own, &error) == T4_OK &&
           slice_equal(own, stored);
    wal_reader_close(local);
    buffer_free(&raw);
    return same;
}

enum finding { PLACE_FOUND, PLACE_CONTRADICTED, PLACE_MISSING };

/* Looks for the segment whose hash we remember.  Only fences and leftovers can follow it. */
static t4_status
look_back(struct leadership *l, const struct chain_floor *known, enum finding *out,
          struct error *error)
{
    const struct chain_floor *place = &l->memory.place;
    uint64_t slot = place->next_slot;
    struct buffer object = {0};
    bool is_decided = false, has_gap = false;
    t4_status status = T4_OK;

    while (!is_decided && slot > known->next_slot &&
           place->next_slot - slot < SLOTS_BACK) {
        char key[SLOT_KEY_BYTES];
        struct segment s;

        slot_key(key, --slot);
        status = objectlog_fetch(l->chain, key, SEGMENT_OBJECT_MAX, &object, error);
        if (status != T4_OK && status != T4_E_NOTFOUND && status != T4_E_CORRUPT)
            break;
        if (status != T4_OK || segment_decode(buffer_slice(&object), &s) != T4_OK) {
            has_gap = true;
        } else if (sha256_is(buffer_slice(&object), place->hash)) {
            *out = has_gap ? PLACE_MISSING : PLACE_FOUND;
            is_decided = true;
        } else if (has_gap && s.term == place->term && !s.fence &&
                   wal_has(l->wal, s.first_index) &&
                   join_own_state(l, s.first_index, &(struct entry_state){0},
                                  &(struct error){0}) == T4_OK &&
                   !join_has_first_entry(l, &s)) {
            /* One term has two histories, so our notes must not mend this one. */
            own_slots_forget(l->options.env, l->data_dir);
            *out = PLACE_CONTRADICTED;
            is_decided = true;
        } else if (s.term > place->term || (s.term == place->term && !s.fence)) {
            *out = s.term == place->term && has_gap ? PLACE_MISSING : PLACE_CONTRADICTED;
            is_decided = true;
        }
        status = T4_OK;
    }
    buffer_free(&object);
    if (!is_decided)
        *out = has_gap || slot > known->next_slot                  ? PLACE_MISSING
               : memcmp(known->hash, place->hash, HASH_BYTES) == 0 ? PLACE_FOUND
                                                                   : PLACE_CONTRADICTED;
    return status;
}

/* After a store was set back, another directory may have taken the term of our place again. */
static bool
has_place_in_last_term(const struct leadership *l)
{
    return l->memory.place.term == objectlog_manifest(l->chain)->term &&
           (l->is_clustered || l->options.follow_ns != 0 || l->options.built_in ||
            turn_is_ours(l));
}

/*
 * A segment after the place would show another history by its hash, and would be blamed for it.
 * If none follows, nothing would show it.
 */
t4_status
join_verify_place(struct leadership *l, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    const struct chain_floor *known =
        m->newest.place.next_slot > m->floor.next_slot ? &m->newest.place : &m->floor;
    enum finding finding;
    t4_status status;

    /* A winner looks again: a leader in between may have uploaded a lost end into other slots. */
    if (l->wal == NULL || l->found != OBJECTLOG_COMPLETE ||
        (l->place_is_proven && !l->is_elected) || !remembers_database(l) ||
        l->memory.place.next_slot == 0 || l->memory.place.next_slot < known->next_slot ||
        has_place_in_last_term(l))
        return T4_OK;
    status = look_back(l, known, &finding, error);
    if (status != T4_OK)
        return status;
    l->place_is_proven = finding == PLACE_FOUND;
    /* For a leader, a missing segment is a loss, and the place is the evidence. */
    if (finding == PLACE_CONTRADICTED ||
        (finding == PLACE_MISSING && l->options.follow_ns != 0))
        join_forget_place(l);
    return T4_OK;
}

static t4_status
stop_at_entry(void *is_found, uint64_t, struct t4_slice, const struct segment *,
              struct error *error)
{
    *(bool *)is_found = true;
    return error_set(error, T4_E_CANCELLED, "the rest of the log is not needed");
}

bool
join_chain_has_place(struct leadership *l, const struct chain_floor *place)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct objectlog_tail tail;
    bool is_found = false;

    if (place->next_slot < m->archive.next_slot || place->last_index == 0)
        return false;
    if (l->place_is_proven || memcmp(place->hash, m->newest.place.hash, HASH_BYTES) == 0)
        return true;
    objectlog_begin_at(l->chain, place);
    objectlog_read(l->chain, stop_at_entry, &is_found, &tail, &(struct error){0});
    object_ahead_end(l->options.store);
    return is_found;
}

static bool
contains_checkpoint(struct leadership *l)
{
    return objectlog_manifest(l->chain)->n_checkpoints > 0 &&
           copy_contains(join_compare_checkpoint(l).relation);
}

bool
join_has_lost_its_end(const struct leadership *l)
{
    return remembers_database(l) && l->memory.place.last_index > l->local_end;
}

void
join_skip_to_checkpoint(struct leadership *l)
{
    const struct chain_floor *place = &objectlog_manifest(l->chain)->newest.place;

    if ((l->memory.place.next_slot < place->next_slot || join_has_lost_its_end(l)) &&
        contains_checkpoint(l))
        l->memory.place = *place;
}

struct chain_floor
join_known_place(struct leadership *l)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    const struct chain_floor *first = &m->archive;
    struct chain_floor place = {0};
    bool is_useless;

    /* In a store restored from a snapshot, the first slot follows the checkpoint. */
    if (first->next_slot == 0 && first->last_index <= l->local_end)
        place = *first;
    if (remembers_database(l) && l->memory.place.last_index <= l->local_end &&
        l->memory.place.last_index >= place.last_index)
        place = l->memory.place;
    /* `begun` reaches the memory only after the log has passed it. */
    if (l->begun.last_index > place.last_index)
        place = l->begun;
    is_useless = place.next_slot == 0 || place.next_slot < first->next_slot;
    if ((is_useless || join_has_lost_its_end(l)) && contains_checkpoint(l))
        return m->newest.place;
    if (place.next_slot < first->next_slot &&
        copy_contains(compare_with(l, copy_of_log_start(m)).relation))
        return *first;
    return place;
}

/* --- single entries ----------------------------------------------------------------- */

/* We no longer have that entry, but we know its era, and the term of a later one. */
static t4_status
check_below_log(struct join *j, uint64_t index, struct t4_slice entry,
                struct error *error)
{
    struct leadership *l = j->l;
    struct byte_reader r = reader_of(entry);
    struct copy_summary chain = {&j->chain_eras, index, .committed = index};
    struct entry e;

    CHECK(index <= l->local_end &&
          entry_decode_head(&r, &e)); /* objectlog has checked it */
    if (j->last_below_log == 0) {
        j->own = describe_directory(l, l->local_end);
        if (j->own.last_term == 0 && l->memory.place.last_index == l->local_end)
            j->own.term = l->memory.place.term;
        j->chain_eras = *j->own.eras;
    } else if (index > j->last_below_log + 1) {
        /* A restore in place is a checkpoint, so only the manifest has its era. */
        j->chain_eras = objectlog_manifest(l->chain)->eras;
    }
    j->last_below_log = index;
    eras_cut(&j->chain_eras, index - 1);
    eras_of_entry(&r, &j->chain_eras);
    chain.last_term = e.term;
    j->own.committed = larger(j->own.committed, index);
    return copies_compare(&j->own, &chain).relation == COPY_FORKED
               ? join_refuse_state(l, error)
               : T4_OK;
}

t4_status
join_compare_entry(struct join *j, uint64_t index, struct t4_slice entry, bool *same,
                   struct error *error)
{
    struct t4_slice own;
    uint64_t at;
    t4_status status = T4_OK;

    *same = true;
    /* An earlier attempt has skipped to a checkpoint, and the store now begins before that. */
    if (index <= j->l->begun.last_index && !wal_has(j->l->wal, index)) {
        wal_reader_close(j->local);
        j->local = NULL;
        return check_below_log(j, index, entry, error);
    }
    if (j->local == NULL) {
        status = wal_reader_open_at(j->l->wal, index, &j->local, error);
        if (status == T4_E_NOTFOUND)
            return check_below_log(j, index, entry, error);
    }
    if (status == T4_OK)
        status = wal_reader_next(j->local, index, &at, &own, error);
    if (status != T4_OK)
        return status;
    *same = at == index && slice_equal(own, entry);
    return T4_OK;
}
