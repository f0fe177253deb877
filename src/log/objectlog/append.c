/*
 * append.c - appends segments to the chain, several at a time.
 *
 * Each segment contains the hash of the one before it, so its bytes can be made once that
 * one's are known.  They never change: a repeated try sends the same bytes, even to
 * another slot.  Segments that are in flight together must end up in the order in which
 * they were made.  A segment only has to move to the next slot if a writer of a lower
 * term filled its slot first.  So another one may be sent with it only from the slot
 * `settled` on, which no such writer can reach (take.c: settled_from; chain.pml: ATONCE,
 * SHORT).  In the first slots of a term, segments go one by one.
 *
 * Each place in the ring of flights has its own thread, which makes blocking calls.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "log/objectlog/objectlog_int.h"

/* --- the threads -------------------------------------------------------------------- */

/*
 * Returns false if a later segment is already in flight, which must come after this one.
 */
static bool
move_to_next_slot(struct objectlog *c, struct flight *f)
{
    bool is_newest;

    mutex_lock(&c->lock);
    is_newest = f == &c->flights[(c->oldest + c->n_flights - 1) % WINDOW_MAX];
    if (is_newest) {
        f->slot++;
        c->end.next_slot = f->slot + 1;
    }
    mutex_unlock(&c->lock);
    return is_newest;
}

void
objectlog_note_slot(struct objectlog *c, uint64_t slot, const struct segment *head,
                    struct t4_slice object)
{
    uint8_t hash[HASH_BYTES];

    sha256(object, hash);
    if (c->options.note_slot != NULL)
        c->options.note_slot(c->options.arg, slot, head, hash, true);
}

static void
note_flight(struct objectlog *c, const struct flight *f, bool is_stored)
{
    if (c->options.note_slot != NULL)
        c->options.note_slot(c->options.arg, f->slot, &f->head, f->hash, is_stored);
}

/*
 * Puts the same bytes into the slot, or into the next one that no lower term holds.
 * (chain.pml: what has become of the oldest)
 */
static t4_status
put_segment(struct objectlog *c, struct flight *f, struct error *error)
{
    for (;;) {
        char key[SLOT_KEY_BYTES];
        struct segment there;
        bool barrier;
        t4_status status;

        slot_key(key, f->slot);
        note_flight(c, f, false);
        status = objectlog_put_new(c, key, buffer_slice(&f->body), f->hash, SETTLE,
                                   &f->there, error);
        if (status == T4_OK)
            note_flight(c, f, true);
        if (status != T4_E_PRECONDITION)
            return status;
        status = segment_decode(buffer_slice(&f->there), &there);
        if (status != T4_OK)
            return objectlog_damaged(key, status, error);
        if (there.term > c->term)
            return objectlog_led_by(key, there.term, error);
        barrier = there.fence && there.writer == c->options.incarnation;
        /* The barrier is ours: see put_barrier() in take.c. */
        if (there.term == c->term && !barrier)
            return objectlog_broken(key, error, "another server writes with our term");
        objectlog_note_slot(c, f->slot, &there, buffer_slice(&f->there));
        if (!move_to_next_slot(c, f))
            return objectlog_broken(
                key, error,
                "an older leader has written to a slot that it cannot reach, and the "
                "next segment was already sent");
    }
}

static uint64_t
fly(void *arg)
{
    struct flight *f = arg;
    struct objectlog *c = f->chain;
    bool is_queued, is_oldest;

    mutex_lock(&c->lock);
    is_queued = f->is_queued;
    f->is_queued = false;
    mutex_unlock(&c->lock);
    if (!is_queued)
        return UNTIL_WOKEN;
    f->status = put_segment(c, f, &f->error);
    mutex_lock(&c->lock);
    f->is_decided = true;
    is_oldest = f == &c->flights[c->oldest];
    condition_broadcast(&c->decision);
    mutex_unlock(&c->lock);
    if (is_oldest && c->options.decided != NULL)
        c->options.decided(c->options.arg);
    return UNTIL_WOKEN;
}

void
objectlog_end_flights(struct objectlog *c)
{
    objectlog_stop(c);
    for (unsigned i = 0; i < WINDOW_MAX; i++) {
        struct flight *f = &c->flights[i];

        if (f->has_thread)
            lazy_destroy(&f->thread);
        buffer_free(&f->body);
        buffer_free(&f->there);
    }
}

/* --- the caller --------------------------------------------------------------------- */

/* The lock must be held. */
static bool
fits(const struct objectlog *c)
{
    uint32_t window = c->options.window < c->cluster.window_max ? c->options.window
                                                                : c->cluster.window_max;

    ASSERT(mutex_is_held(&c->lock));
    if (c->n_flights == 0)
        return true;
    for (unsigned i = 0; i < c->n_flights; i++) {
        const struct flight *f = &c->flights[(c->oldest + i) % WINDOW_MAX];

        if (f->is_decided && f->status != T4_OK) /* nothing may follow a failed segment */
            return false;
    }
    return c->n_flights < window && c->n_flights < WINDOW_MAX &&
           c->flights[c->oldest].slot >= c->settled;
}

bool
objectlog_append_fits(struct objectlog *c)
{
    bool yes;

    mutex_lock(&c->lock);
    yes = fits(c);
    mutex_unlock(&c->lock);
    return yes;
}

/* Nothing is random, so that any server can rebuild a lost segment from its own log. */
static void
set_put_id(struct segment *s)
{
    put_u64be(s->put_id, s->term);
    put_u64be(s->put_id + 8, s->first_index);
}

void
objectlog_encode_segment(struct buffer *out, struct segment *s)
{
    set_put_id(s);
    buffer_clear(out);
    segment_encode(out, s);
}

/*
 * Builds the object.  Afterwards c->end is the end of the chain after it, except for the
 * slot.
 */
static void
encode(struct objectlog *c, struct flight *f, struct segment *s, struct t4_slice raw)
{
    memcpy(s->previous, c->end.hash, HASH_BYTES);
    set_put_id(s);
    buffer_clear(&f->body);
    segment_encode_head(&f->body, s);
    compress_or_skim(&f->body, raw, c->leader.data_format >= DATA_FORMAT_SKIMMING);
    segment_encode_end(&f->body, 0);
    sha256(buffer_slice(&f->body), f->hash);
    f->head = *s;
    memcpy(c->end.hash, f->hash, HASH_BYTES);
    c->end.last_index = f->head.last_index;
}

/* Returns the first free place in the ring, or NULL. */
static struct flight *
free_flight(struct objectlog *c)
{
    struct flight *f = NULL;

    mutex_lock(&c->lock);
    if (fits(c))
        f = &c->flights[(c->oldest + c->n_flights) % WINDOW_MAX];
    mutex_unlock(&c->lock);
    return f;
}

t4_status
objectlog_append_begin(struct objectlog *c, uint64_t first, uint64_t last,
                       uint64_t committed, struct t4_slice raw, struct error *error)
{
    struct segment s = {.cluster_id = c->leader.cluster_id,
                        .lineage = c->leader.lineage,
                        .generation = c->manifest.generation,
                        .term = c->term,
                        .writer = c->options.incarnation,
                        .rule = c->leader.rule,
                        .first_index = first,
                        .last_index = last,
                        .committed = committed,
                        .raw_bytes = (uint32_t)raw.len};
    struct flight *f = free_flight(c);

    ONE_THREAD(&c->caller);
    /*
     * A caller that breaks these rules would put a segment into the chain that no reader
     * accepts.
     */
    if (f == NULL || !c->positioned || first != c->end.last_index + 1 || last < first ||
        raw.len > SEGMENT_RAW_MAX)
        return error_set(error, T4_E_INVALID,
                         "entries %" PRIu64 " to %" PRIu64
                         " (%zu bytes) cannot follow entry %" PRIu64 " of the chain",
                         first, last, raw.len, c->end.last_index);
    encode(c, f, &s, raw);
    mutex_lock(&c->lock);
    /* Beside another one it must not be sent while that one may still change its slot. */
    CHECK(c->n_flights == 0 || c->flights[c->oldest].slot >= c->settled);
    f->slot = c->end.next_slot++;
    f->is_decided = false;
    f->is_queued = true;
    c->n_flights++;
    mutex_unlock(&c->lock);
    if (!f->has_thread) {
        f->chain = c;
        f->has_thread = true;
        lazy_init(&f->thread);
        lazy_start(&f->thread, "t4-chain", fly, f);
    }
    lazy_wake(&f->thread);
    return T4_OK;
}

void
objectlog_repeat_last_segment(struct objectlog *c, uint64_t floor, uint64_t timeout_ns)
{
    struct t4_put put = {.size = sizeof put, .condition = T4_PUT_IF_ABSENT};
    const struct flight *last = NULL;
    struct error ignored = {0};
    char key[SLOT_KEY_BYTES];

    ONE_THREAD(&c->caller); /* so no place in the ring is used again meanwhile */
    mutex_lock(&c->lock);
    for (const struct flight *f = c->flights; f < c->flights + WINDOW_MAX; f++)
        if (f->is_decided && f->status == T4_OK && (last == NULL || f->slot > last->slot))
            last = f;
    mutex_unlock(&c->lock);
    if (last == NULL || last->slot < floor)
        return;
    slot_key(key, last->slot);
    put.key = slice_str(key);
    put.body = buffer_slice(&last->body);
    if (object_head(c->options.store, put.key, OBJECT_ONCE(timeout_ns), NULL, &ignored) ==
        T4_E_NOTFOUND)
        (void)object_put(c->options.store, &put, OBJECT_ONCE(c->options.timeout_ns), NULL,
                         &ignored);
}

bool
objectlog_append_is_decided(struct objectlog *c)
{
    bool yes;

    mutex_lock(&c->lock);
    yes = c->n_flights > 0 && c->flights[c->oldest].is_decided;
    mutex_unlock(&c->lock);
    return yes;
}

t4_status
objectlog_append_wait(struct objectlog *c, uint64_t *last, struct error *error)
{
    struct flight *f;
    t4_status status;

    ONE_THREAD(&c->caller);
    mutex_lock(&c->lock);
    if (!c->positioned || c->n_flights == 0) {
        mutex_unlock(&c->lock);
        return error_set(error, T4_E_INVALID, "no segment is in flight");
    }
    f = &c->flights[c->oldest];
    while (!f->is_decided)
        condition_wait(&c->decision, &c->lock);
    status = f->status;
    if (status == T4_OK) {
        CHECK(f->slot >= c->place.next_slot && f->head.last_index > c->place.last_index);
        c->place.next_slot = f->slot + 1;
        c->place.last_index = f->head.last_index;
        memcpy(c->place.hash, f->hash, HASH_BYTES);
        *last = f->head.last_index;
        /* Segments that go one by one then need only the first thread. */
        c->oldest = --c->n_flights > 0 ? (c->oldest + 1) % WINDOW_MAX : 0;
    }
    mutex_unlock(&c->lock);
    if (status != T4_OK) { /* deposed, broken, or stopped with the outcome unknown */
        *error = f->error;
        c->positioned = false;
        objectlog_stop(c);
    }
    return status;
}

t4_status
objectlog_append(struct objectlog *c, uint64_t first, uint64_t last, uint64_t committed,
                 struct t4_slice raw, struct error *error)
{
    t4_status status = objectlog_append_begin(c, first, last, committed, raw, error);

    return status == T4_OK ? objectlog_append_wait(c, &last, error) : status;
}
