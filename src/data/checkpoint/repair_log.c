/*
 * repair_log.c - puts lost segments, fences and archives back.
 *
 * We walk the chain backwards from a place that we trust, so we know the hash of each accepted
 * segment before we come to it.  Walking forwards, a leftover could pass for the successor of a
 * lost fence.  A segment's bytes follow from its entries and a few fields that its neighbours
 * suggest, and the hash says which guess is right.  A fence has no hash in the chain, so any
 * fence of the right term will do.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/log.h"
#include "base/memory.h"
#include "data/checkpoint/checkpoint_int.h"

#define PLACES_MAX (3u * WINDOW_MAX) /* enough for leftovers and the segments in flight */
#define LOOK_BACK_SLOTS 256u
#define AHEAD 8u /* slots fetched at the same time */

/* What the archives around a gap tell about it.  Without them, we assume our own term. */
struct neighbours {
    struct segment earlier, later;
    /* Before the last segments, which may have been in flight when a lost one was made. */
    struct chain_floor place[WINDOW_MAX - 1];
    uint32_t n_places;
};

struct stretch {
    struct repair_pass *p;
    struct checkpointer *c;
    struct chain_floor begin;
    struct chain_floor at; /* the chain is whole from here on; the term may be too high */
    const struct neighbours *around;
    struct segment later, earlier; /* possible writers of a lost slot */
    /* Those of the listed checkpoints, once a slot is lost. */
    struct chain_floor trusted[MANIFEST_CHECKPOINTS_MAX];
    uint32_t n_trusted;
    /* Places below the lost slot, nearest first.  n_near have no other lost slot above them. */
    struct chain_floor below[PLACES_MAX];
    uint32_t n_below, n_near;
};

/* --- one slot ----------------------------------------------------------------------- */

static struct segment
own_fence(const struct checkpointer *c)
{
    const struct manifest_object *m = objectlog_manifest(c->log);

    return (struct segment){.cluster_id = m->cluster_id,
                            .lineage = m->lineage,
                            .generation = m->generation,
                            .term = c->options.term,
                            .writer = c->options.incarnation,
                            .fence = true};
}

static struct neighbours
no_neighbours(const struct checkpointer *c)
{
    return (struct neighbours){.earlier = own_fence(c), .later = own_fence(c)};
}

/* CORRUPT: it is lost. */
static t4_status
read_slot(struct repair_pass *p, uint64_t slot, struct segment *s,
          uint8_t hash[HASH_BYTES], struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(p->c->log);
    char key[SLOT_KEY_BYTES];
    t4_status status;

    slot_key(key, slot);
    status = repair_fetch(p->c, key, SEGMENT_OBJECT_MAX, &p->object, error);
    if (status != T4_OK)
        return status;
    if (segment_decode(buffer_slice(&p->object), s) != T4_OK ||
        s->cluster_id != m->cluster_id || s->lineage != m->lineage)
        return error_set(error, T4_E_CORRUPT, "the object %s is damaged", key);
    sha256(buffer_slice(&p->object), hash);
    return T4_OK;
}

static t4_status
put_back(struct checkpointer *c, uint64_t slot, struct t4_slice object,
         struct error *error)
{
    char key[SLOT_KEY_BYTES];
    t4_status status;

    slot_key(key, slot);
    status = objectlog_refill(c->log, c->options.term, key, object, error);
    if (status == T4_OK)
        LOG_WARN("an object of the log was missing or damaged, and was written again",
                 "object", key, NULL);
    return status;
}

static t4_status
put_fence(struct repair_pass *p, uint64_t slot, uint64_t term, uint64_t writer,
          struct error *error)
{
    struct segment fence = own_fence(p->c);

    fence.term = term;
    fence.writer = writer;
    buffer_clear(&p->object);
    segment_encode(&p->object, &fence);
    return put_back(p->c, slot, buffer_slice(&p->object), error);
}

/* --- what a lost slot held ---------------------------------------------------------- */

static t4_status
read_trusted(struct stretch *s, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(s->c->log);

    for (uint32_t i = 0; i < m->n_checkpoints; i++) {
        struct checkpoint_object o = m->newest;
        t4_status status =
            i > 0 ? objectlog_fetch_checkpoint(s->c->log, &m->checkpoint[i], &o, error)
                  : T4_OK;

        if (status == T4_OK)
            s->trusted[s->n_trusted++] = o.place;
        else if (status != T4_E_CORRUPT)
            return status;
        if (m->checkpoint[i].index < s->begin.last_index)
            break;
    }
    return T4_OK;
}

static void
add_place(struct stretch *s, uint64_t slot, struct chain_floor place)
{
    if (place.next_slot != slot || s->n_below == PLACES_MAX)
        return;
    for (uint32_t i = 0; i < s->n_below; i++)
        if (s->below[i].last_index == place.last_index &&
            memcmp(s->below[i].hash, place.hash, HASH_BYTES) == 0)
            return;
    s->below[s->n_below++] = place;
}

static t4_status
look_below(struct stretch *s, uint64_t lost, struct error *error)
{
    bool is_near = true;

    s->n_below = s->n_near = 0;
    s->earlier = s->around->earlier;
    for (uint64_t slot = lost; s->n_below < PLACES_MAX && lost - slot < LOOK_BACK_SLOTS;
         slot--) {
        struct chain_floor after = {.next_slot = slot};
        struct segment head = {0};
        t4_status status = T4_E_CORRUPT;

        add_place(s, slot, s->begin);
        for (uint32_t i = 0; i < s->n_trusted; i++)
            add_place(s, slot, s->trusted[i]);
        for (uint32_t i = 0; i < s->around->n_places; i++)
            add_place(s, slot, s->around->place[i]);
        if (slot > 0)
            add_place(s, slot, archive_place_after(s->c, slot - 1));
        if (is_near && slot > s->begin.next_slot)
            status = read_slot(s->p, slot - 1, &head, after.hash, error);
        if (status != T4_OK && status != T4_E_CORRUPT)
            return status;
        after.last_index = head.last_index;
        if (status == T4_OK && !head.fence)
            add_place(s, slot, after);
        if (status == T4_OK && (slot == lost || head.term > s->earlier.term))
            s->earlier = head;
        if (is_near)
            s->n_near = s->n_below;
        is_near = status == T4_OK;
        if (slot == 0)
            break;
    }
    return T4_OK;
}

/* Sets the payload from the local log.  False: that lacks the entries. */
static bool
read_payload(struct wal *wal, struct segment *guess, bool may_skim,
             struct buffer *payload)
{
    struct wal_reader *reader = NULL;
    struct buffer raw = {0};
    struct error error = {0};
    struct t4_slice entry;
    uint64_t index = 0;

    if (wal != NULL && guess->first_index <= guess->last_index &&
        wal_reader_open_at(wal, guess->first_index, &reader, &error) == T4_OK)
        while (raw.len <= SEGMENT_RAW_MAX &&
               wal_reader_next(reader, guess->last_index, &index, &entry, &error) ==
                   T4_OK)
            segment_entry_append(&raw, entry);
    wal_reader_close(reader);
    buffer_clear(payload);
    if (raw.len > 0 && index == guess->last_index)
        compress_or_skim(payload, buffer_slice(&raw), may_skim);
    guess->raw_bytes = (uint32_t)raw.len;
    guess->payload = buffer_slice(payload);
    buffer_free(&raw);
    return payload->len > 0;
}

/* Tries the likely writers.  True: p->object is the lost segment. */
static bool
guess_writer(struct stretch *s, struct segment *guess)
{
    const struct segment *like[] = {&s->later, &s->earlier};

    for (unsigned i = 0; i < 4; i++) {
        guess->generation = like[i / 2]->generation;
        guess->term = like[i / 2]->term;
        guess->writer = like[i / 2]->writer;
        guess->rule = i % 2 == 0 ? RULE_OBJECT : RULE_LOCAL;
        objectlog_encode_segment(&s->p->object, guess);
        if (sha256_is(buffer_slice(&s->p->object), s->at.hash))
            return true;
    }
    return false;
}

static bool
guess_segment(struct stretch *s, struct segment *guess, bool may_skim)
{
    struct buffer payload = {0};
    bool found = false;

    *guess = own_fence(s->c);
    guess->fence = false;
    guess->last_index = s->at.last_index;
    for (uint32_t i = 0; i < s->n_near && i < WINDOW_MAX && !found; i++) {
        guess->first_index = s->below[i].last_index + 1;
        memcpy(guess->previous, s->below[i].hash, HASH_BYTES);
        if (!read_payload(s->c->options.wal, guess, may_skim, &payload))
            continue;
        for (uint32_t k = i; k < s->n_below && k < i + WINDOW_MAX && !found; k++) {
            guess->committed = s->below[k].last_index;
            found = guess_writer(s, guess);
        }
    }
    buffer_free(&payload);
    return found;
}

static void
pass_segment(struct stretch *s, const struct segment *head)
{
    s->later = *head;
    s->at.term = head->term;
    s->at.last_index = head->first_index - 1;
    memcpy(s->at.hash, head->previous, HASH_BYTES);
}

/* NOTFOUND: we cannot tell what it held. */
static t4_status
refill_slot(struct stretch *s, uint64_t slot, struct error *error)
{
    struct segment guess;
    t4_status status = s->n_trusted == 0 ? read_trusted(s, error) : T4_OK;

    if (status == T4_OK)
        status = look_below(s, slot, error);
    if (status != T4_OK)
        return status;
    for (uint32_t i = 0; i < s->n_trusted; i++)
        if (s->trusted[i].next_slot > slot && s->trusted[i].term < s->at.term)
            s->at.term = s->trusted[i].term;
    for (uint32_t i = 0; i < s->n_below; i++)
        if (memcmp(s->below[i].hash, s->at.hash, HASH_BYTES) == 0) /* it had no entries */
            return put_fence(s->p, slot, s->at.term, s->later.writer, error);
    if (!guess_segment(s, &guess, true) && !guess_segment(s, &guess, false))
        return T4_E_NOTFOUND;
    pass_segment(s, &guess);
    return put_back(s->c, slot, buffer_slice(&s->p->object), error);
}

static t4_status
step_back(struct stretch *s, struct error *error)
{
    uint64_t slot = s->at.next_slot - 1;
    uint8_t hash[HASH_BYTES];
    struct segment head = {0};
    t4_status status = read_slot(s->p, slot, &head, hash, error);

    if (status == T4_OK && memcmp(hash, s->at.hash, HASH_BYTES) == 0)
        pass_segment(s, &head);
    else if (status == T4_E_CORRUPT ||
             (status == T4_OK && !head.fence && head.term >= s->at.term))
        status = refill_slot(s, slot, error);
    s->at.next_slot -= status == T4_OK;
    return status;
}

/* Refills the slots from `begin` to *end.  NOTFOUND: a gap remains, and *end follows it. */
static t4_status
refill(struct repair_pass *p, struct chain_floor begin, struct chain_floor *end,
       struct neighbours around, struct error *error)
{
    struct stretch s = {.p = p, .c = p->c, .begin = begin, .at = *end, .around = &around};
    uint64_t asked = end->next_slot;
    t4_status status = T4_OK;

    s.later = around.later;
    while (status == T4_OK && s.at.next_slot > begin.next_slot) {
        char key[SLOT_KEY_BYTES];

        while (asked > begin.next_slot && asked + AHEAD > s.at.next_slot) {
            slot_key(key, --asked);
            objectlog_prefetch(p->c->log, key, SEGMENT_OBJECT_MAX);
        }
        status = step_back(&s, error);
        if (status != T4_OK || memcmp(s.at.hash, end->hash, HASH_BYTES) != 0)
            *end = s.at;
    }
    object_ahead_end(p->c->options.store);
    /* An older object may have taken the place of a segment. */
    return status == T4_OK && end->next_slot > begin.next_slot &&
                   memcmp(s.at.hash, begin.hash, HASH_BYTES) != 0
               ? T4_E_NOTFOUND
               : status;
}

/* --- archives ----------------------------------------------------------------------- */

struct archives {
    struct repair_pass *p;
    struct chain_floor begin; /* of the log */
    struct archive_name {
        uint64_t first, last;
    } * name; /* those that a reader may need, ascending */
    size_t n;
    char key[ARCHIVE_KEY_BYTES]; /* of the one that was read last: */
    struct archive index;
    struct buffer object;
};

static t4_status
note_archive(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    struct archives *a = arg;
    const struct manifest_object *m = objectlog_manifest(a->p->c->log);
    struct archive_name name;

    if (archive_key_parse(key, &name.first, &name.last) &&
        name.last >= a->begin.next_slot && name.first < m->floor.next_slot) {
        a->name = mem_realloc(a->name, (a->n + 1) * sizeof name);
        a->name[a->n++] = name;
    }
    return T4_OK;
}

static t4_status
read_archive(struct archives *a, size_t i, struct error *error)
{
    t4_status status;

    archive_free(&a->index);
    archive_key(a->key, a->name[i].first, a->name[i].last);
    status = repair_fetch(a->p->c, a->key, ARCHIVE_OBJECT_MAX, &a->object, error);
    if (status == T4_OK &&
        (archive_decode(slice_str(a->key), buffer_slice(&a->object), &a->index) !=
             T4_OK ||
         a->index.lineage != objectlog_manifest(a->p->c->log)->lineage ||
         a->index.begin.next_slot != a->name[i].first ||
         a->index.end.next_slot != a->name[i].last + 1))
        return error_set(error, T4_E_CORRUPT, "the object %s is damaged", a->key);
    return status;
}

/* Fences must stay below the floor too (I6).  The archive records the hash of a new one. */
static t4_status
repair_fences(struct archives *a, struct error *error)
{
    struct repair_pass *p = a->p;
    const struct archive_slot *last = &a->index.slot[a->index.n - 1];
    bool has_changed = false;

    for (struct archive_slot *s = a->index.slot; s < last; s++) {
        uint8_t hash[HASH_BYTES];
        struct segment head = {0};
        t4_status status;

        if (!s->skipped)
            continue;
        status = read_slot(p, s->slot, &head, hash, error);
        if (status == T4_E_CORRUPT || (status == T4_OK && head.term != s->term))
            status = put_fence(p, s->slot, s->term, 0, error);
        if (status != T4_OK)
            return status;
        has_changed |= !sha256_is(buffer_slice(&p->object), s->hash);
        sha256(buffer_slice(&p->object), s->hash);
    }
    if (!has_changed)
        return T4_OK;
    a->object.len = last->offset + last->length;
    archive_end(&a->object, &a->index);
    return objectlog_refill(p->c->log, p->c->options.term, a->key,
                            buffer_slice(&a->object), error);
}

/*
 * A log that was cut may begin after a fence, but no archive can end with one.  So the fences
 * before *end join archive `next`, whose segments return to their slots for that.  NOTFOUND: there
 * was no such archive, but a leader has made one for the next pass.
 */
static t4_status
pass_fences(struct archives *a, struct chain_floor *end, size_t next, struct error *error)
{
    struct checkpointer *c = a->p->c;
    t4_status status;

    if (next == a->n) {
        status = c->options.advance != NULL
                     ? repair_await_entry(c, objectlog_manifest(c->log)->newest.index + 1,
                                          error)
                     : T4_E_NOTFOUND;
        if (status == T4_OK)
            status = archive_up_to(c, UINT64_MAX, error);
        return status == T4_OK ? T4_E_NOTFOUND : status;
    }
    status = read_archive(a, next, error);
    for (size_t i = 0; status == T4_OK && i < a->index.n; i++) {
        const struct archive_slot *s = &a->index.slot[i];
        char key[SLOT_KEY_BYTES];

        slot_key(key, s->slot);
        if (!s->skipped)
            status =
                objectlog_refill(c->log, c->options.term, key,
                                 slice_of(a->object.data + s->offset, s->length), error);
    }
    if (status == T4_OK)
        *end = a->index.end;
    return status;
}

/* Makes the archives between two places from raw slots.  They replace names `from` to `to`. */
static t4_status
archive_again(struct archives *a, struct chain_floor begin, struct chain_floor end,
              size_t from, size_t to, struct neighbours around, struct error *error)
{
    struct checkpointer *c = a->p->c;
    struct chain_floor whole = end;
    t4_status status = refill(a->p, begin, &whole, around, error);

    while (status == T4_OK && begin.next_slot < end.next_slot) {
        struct archive made;

        if (a->p->aside != NULL && memcmp(begin.hash, end.hash, HASH_BYTES) == 0 &&
            (status = pass_fences(a, &end, to, error)) != T4_OK)
            break;
        status =
            objectlog_archive_again(c->log, c->options.term, &begin, &end, &made, error);
        if (status != T4_OK)
            break;
        archive_key(a->key, begin.next_slot, made.end.next_slot - 1);
        LOG_WARN("an archive was missing or damaged, and was rebuilt", "object", a->key,
                 NULL);
        collector_add_slots(&c->collector, &made);
        c->dirty = true;
        begin = made.end;
        archive_free(&made);
    }
    /* Readers prefer the longest archive, even if it is damaged. */
    for (size_t i = from; status == T4_OK && i < to; i++)
        if ((status = read_archive(a, i, error)) == T4_E_CORRUPT)
            status = objectlog_remove(c->log, (struct t4_slice[]){slice_str(a->key)}, 1,
                                      error);
    return status;
}

static bool
is_reported(const struct repair_pass *p, struct archive_name name)
{
    uint64_t gap_end = p->c->repair.gap.next_slot;
    bool found = p->is_manual || (name.first < gap_end && gap_end <= name.last + 1);

    for (uint32_t i = 0; i < p->reports.n_slots; i++)
        found |= name.first <= p->reports.slot[i] && p->reports.slot[i] <= name.last;
    return found;
}

/* From the archive that was read last.  False: line i has no segment. */
static bool
read_head(const struct archives *a, size_t i, struct segment *head)
{
    const struct archive_slot *s = &a->index.slot[i];

    return !s->skipped &&
           segment_decode(slice_of(a->object.data + s->offset, s->length), head) == T4_OK;
}

/* Notes the last segments of archive `name`, which was read last, and of those before it. */
static t4_status
note_earlier(struct archives *a, size_t name, struct neighbours *n, struct error *error)
{
    t4_status status = T4_OK;

    do {
        for (size_t i = a->index.n; i-- > 0 && n->n_places < WINDOW_MAX - 1;) {
            struct segment head;

            if (!read_head(a, i, &head))
                continue;
            if (n->n_places == 0)
                n->earlier = head;
            n->place[n->n_places] = (struct chain_floor){
                .next_slot = a->index.slot[i].slot, .last_index = head.first_index - 1};
            memcpy(n->place[n->n_places++].hash, head.previous, HASH_BYTES);
        }
    } while (n->n_places < WINDOW_MAX - 1 && name > 0 &&
             (status = read_archive(a, --name, error)) == T4_OK);
    return status == T4_E_CORRUPT ? T4_OK : status;
}

/*
 * The archives from name *at on reach the floor, but the next older one is lost.  Rebuilds
 * everything down to an intact one.  NOTFOUND: a gap remains, and *end follows it.
 */
static t4_status
close_gap(struct archives *a, size_t *at, struct chain_floor *end, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(a->p->c->log);
    struct chain_floor begin = a->begin;
    struct neighbours around = no_neighbours(a->p->c);
    size_t to = *at;
    t4_status status = T4_E_CORRUPT;

    while (to < a->n && (status = read_archive(a, to, error)) == T4_E_CORRUPT)
        to++;
    *end = status == T4_OK ? a->index.begin : m->floor;
    if (status != T4_OK && status != T4_E_CORRUPT)
        return status;
    for (size_t i = 0; status == T4_OK && i < a->index.n; i++)
        if (read_head(a, i, &around.later))
            break;
    while (*at > 0 && (status = read_archive(a, *at - 1, error)) == T4_E_CORRUPT)
        --*at;
    if (*at > 0 && status == T4_OK) {
        begin = a->index.end;
        status = note_earlier(a, *at - 1, &around, error);
    }
    if (*at > 0 && status != T4_OK)
        return status;
    status = archive_again(a, begin, *end, *at, to, around, error);
    if (status == T4_OK)
        *end = begin;
    return status;
}

t4_status
repair_archives(struct repair_pass *p, struct chain_floor begin, struct chain_floor *end,
                struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(p->c->log);
    struct archives a = {.p = p, .begin = begin};
    t4_status status = objectlog_walk_archives(p->c->log, note_archive, &a, error);

    *end = m->floor;
    for (size_t i = a.n; status == T4_OK && end->next_slot > begin.next_slot;) {
        if (i == 0 || a.name[i - 1].last + 1 < end->next_slot)
            status = T4_E_CORRUPT;
        else if (is_reported(p, a.name[i - 1]) &&
                 (status = read_archive(&a, i - 1, error)) == T4_OK)
            status = repair_fences(&a, error);
        if (status == T4_OK)
            end->next_slot = a.name[--i].first;
        else if (status == T4_E_CORRUPT)
            status = close_gap(&a, &i, end, error);
    }
    archive_free(&a.index);
    buffer_free(&a.object);
    mem_free(a.name);
    return status;
}

/* --- the whole log ------------------------------------------------------------------ */

t4_status
repair_log(struct repair_pass *p, struct error *why, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(p->c->log);
    struct chain_floor *gap = &p->c->repair.gap, end = *gap;
    bool is_new = p->reports.raw_slots;
    char key[SLOT_KEY_BYTES];
    t4_status status = T4_OK;

    if (!is_new && p->reports.n_slots == 0 && gap->next_slot == 0)
        return T4_OK;
    for (uint32_t i = 0; i < p->reports.n_slots; i++)
        is_new |= p->reports.slot[i] >= gap->next_slot &&
                  p->reports.slot[i] >= m->floor.next_slot;
    if (is_new)
        end = checkpointer_newest_mark(p->c).place;
    if (end.next_slot > m->floor.next_slot)
        status = refill(p, m->floor, &end, no_neighbours(p->c), error);
    if (status == T4_OK)
        status = repair_archives(p, m->archive, &end, error);
    if (status != T4_OK && status != T4_E_NOTFOUND)
        return status;
    *gap = (struct chain_floor){0};
    if (status != T4_OK)
        *gap = end;
    slot_key(key, end.next_slot - 1);
    error_set(why, T4_E_CORRUPT, "the %s %s is missing or damaged",
              end.next_slot > m->floor.next_slot ? "object" : "archive that ends with",
              key);
    return T4_OK;
}
