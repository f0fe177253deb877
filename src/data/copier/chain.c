/*
 * chain.c - copies archives and slots, and checks that each continues the one before.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "data/copier/copier_int.h"
#include "format/entry.h"
#include "log/objectlog/site.h"

#define READ_AHEAD 8u
#define SMALL_SLOT_BYTES (1u << 20) /* a standby reads further ahead among these */
#define USUAL_ARCHIVE_SLOTS 256u
#define UNLISTED_SLOTS                                                                   \
    64u /* a round ends this far after its listing, even if the leader goes on */

static const uint8_t no_hash[HASH_BYTES];

static bool
is_same_hash(const uint8_t *a, const uint8_t *b)
{
    return memcmp(a, b, HASH_BYTES) == 0;
}

/* --- archives ----------------------------------------------------------------------- */

static struct t4_slice
own_part(const struct round *r, const struct buffer *key)
{
    size_t n = r->image->folder.id != 0 ? BRANCH_FOLDER_BYTES - 1 : 0;

    return slice_of(key->data + n, key->len - n);
}

/* Chooses archives for the slots from `next` to the floor, among those that begin at `from` or later. */
static t4_status
list_archives(struct round *r, uint64_t next, uint64_t from)
{
    struct database_image *d = r->image;
    uint64_t floor = d->manifest.floor.next_slot, first, last;
    char room[IMAGE_KEY_BYTES], key[ARCHIVE_KEY_BYTES], after[IMAGE_KEY_BYTES];
    struct object_cursor l = {.store = r->copier->options.source,
                              .prefix = image_key(room, d->folder, "log/")};
    t4_status status = T4_OK;

    buffer_clear(&d->archives);
    archive_key(key, from - 1, UINT64_MAX);
    if (from > 0)
        buffer_append_slice(&l.key, image_key(after, d->folder, key));
    while (next < floor &&
           (status = copier_list_next(r->copier, &l, r->error)) == T4_OK && !l.has_ended)
        if (archive_key_parse(own_part(r, &l.key), &first, &last) && first <= next &&
            last >= next && (last < floor || !r->is_following)) {
            buffer_append_u64(&d->archives, first);
            buffer_append_u64(&d->archives, last);
            next = last + 1;
        }
    object_cursor_free(&l);
    if (status != T4_OK || next >= floor)
        return status;
    return error_set(r->error, T4_E_NOTFOUND,
                     "no archive below %s of %s holds segment %llu", room,
                     object_url(l.store), (unsigned long long)next);
}

/* A day of history may have a hundred pages of archives. */
static t4_status
list_newer_archives(struct round *r, uint64_t next)
{
    t4_status status = T4_E_NOTFOUND;

    if (next > USUAL_ARCHIVE_SLOTS)
        status = list_archives(r, next, next - USUAL_ARCHIVE_SLOTS);
    return status == T4_E_NOTFOUND ? list_archives(r, next, 0) : status;
}

/* False: none of the image's archives has that slot. */
static bool
find_archive(const struct database_image *d, uint64_t slot, char key[ARCHIVE_KEY_BYTES])
{
    for (struct byte_reader all = reader_of(buffer_slice(&d->archives));
         reader_left(&all) > 0;) {
        uint64_t first = reader_u64(&all), last = reader_u64(&all);

        if (first <= slot && slot <= last) {
            archive_key(key, first, last);
            return true;
        }
    }
    return false;
}

static t4_status
get_archive(struct round *r, const char *key, struct archive *a)
{
    t4_status status = round_get(r, r->image->folder, key);
    char name[ARCHIVE_KEY_BYTES];

    if (status != T4_OK)
        return status;
    CHECK(archive_decode(slice_str(key), buffer_slice(&r->body), a) == T4_OK);
    archive_key(name, a->begin.next_slot, a->end.next_slot - 1);
    return strcmp(name, key) == 0 ? T4_OK : round_damaged(r, key);
}

static bool
contradicts(const struct chain_floor *a, const struct chain_floor *b)
{
    return a->next_slot == b->next_slot && !is_same_hash(a->hash, b->hash);
}

/* An archive's fences stay in their slots (I6).  It counts as checked only with them. */
static t4_status
copy_fences(const struct round *r, const struct archive *a, uint64_t below)
{
    struct round fences = *r;
    t4_status status = T4_OK;

    fences.body = (struct buffer){0};
    for (size_t i = 0; status == T4_OK && i < a->n && a->slot[i].slot < below; i++) {
        char slot[SLOT_KEY_BYTES];

        slot_key(slot, a->slot[i].slot);
        if (a->slot[i].skipped && round_presence(r, slot) == OBJECT_ABSENT)
            status = copier_wait(r->copier, round_copy(&fences, slot), r->error);
    }
    buffer_free(&fences.body);
    return status;
}

static t4_status
copy_archive(struct round *r, const char *key, struct chain_floor *at)
{
    struct archive a = {0};
    t4_status status = get_archive(r, key, &a);

    if (status == T4_OK &&
        (contradicts(at, &a.begin) || contradicts(&a.end, &r->image->manifest.floor)))
        status = round_damaged(r, key);
    if (status == T4_OK)
        status = copy_fences(r, &a, UINT64_MAX);
    *at = a.end;
    archive_free(&a);
    return status == T4_OK ? round_put(r, r->image->folder, key) : status;
}

t4_status
round_copy_archives(struct round *r)
{
    struct byte_reader all = reader_of(buffer_slice(&r->image->archives));
    struct chain_floor at = r->image->manifest.archive;
    t4_status status = T4_OK;

    while (status == T4_OK && reader_left(&all) > 0) {
        uint64_t first = reader_u64(&all), last = reader_u64(&all);
        char key[ARCHIVE_KEY_BYTES], before[ARCHIVE_KEY_BYTES];
        bool was_copied;

        archive_key(key, first, last);
        was_copied = r->previous != NULL && find_archive(r->previous, last, before) &&
                     strcmp(key, before) == 0;
        if (round_presence(r, key) < (was_copied ? OBJECT_LISTED : OBJECT_CHECKED))
            status = copy_archive(r, key, &at);
    }
    return status;
}

/* --- where a round begins ----------------------------------------------------------- */

/* A source that was restored or set back has the same ids, but something else in that slot. */
static t4_status
check_last_slot(struct round *r)
{
    uint64_t slot = r->previous->end.next_slot - 1;
    const uint8_t *hash = r->previous->last_slot;
    char key[ARCHIVE_KEY_BYTES];
    t4_status status = T4_OK;
    bool is_same = true;

    if (slot >= r->image->manifest.floor.next_slot) {
        slot_key(key, slot);
        status = round_get(r, r->image->folder, key);
        is_same = status == T4_OK && sha256_is(buffer_slice(&r->body), hash);
        if (status == T4_E_NOTFOUND && r->is_last_attempt)
            status = T4_OK;
    } else if (find_archive(r->image, slot, key)) {
        struct archive a = {0};

        status = get_archive(r, key, &a);
        for (size_t i = 0; i < a.n; i++)
            is_same &= a.slot[i].slot != slot || is_same_hash(a.slot[i].hash, hash) ||
                       (is_same_hash(hash, no_hash) &&
                        is_same_hash(a.slot[i].hash, r->previous->end.hash));
        archive_free(&a);
    }
    return status != T4_OK || is_same ? status : round_diverged(r);
}

t4_status
round_check_end(struct round *r)
{
    const struct database_image *d = r->image;
    uint64_t end = d->end.next_slot;
    t4_status status;

    ASSERT(r->previous == d);
    if (contradicts(&d->end, &d->manifest.floor))
        return round_diverged(r);
    /* Without a hash, the next segment shows it. */
    if (end <= d->manifest.archive.next_slot || end == d->manifest.floor.next_slot ||
        is_same_hash(d->last_slot, no_hash))
        return T4_OK;
    status = list_newer_archives(r, end - 1);
    return status == T4_OK ? check_last_slot(r) : status;
}

static void
raise_facts(struct database_image *d, int64_t revision, uint64_t time_ms,
            uint64_t generation)
{
    d->revision = revision > d->revision ? revision : d->revision;
    d->time_ms = time_ms > d->time_ms ? time_ms : d->time_ms;
    d->generation = generation > d->generation ? generation : d->generation;
}

/* A backup keeps its earlier states, so it can go on in another chain.  In the same, slots would collide. */
static t4_status
check_earlier_state(struct round *r)
{
    const struct manifest_object *source = &r->image->manifest;
    struct era_list eras;
    const struct copy_summary copy = image_describe(r->previous, &r->previous->manifest,
                                                    &eras),
                              store = copy_of_manifest(source);
    struct copy_comparison c = copies_compare(&copy, &store);

    if (c.relation != COPY_FORKED)
        return T4_OK;
    if (r->previous->end.next_slot >= source->archive.next_slot)
        return round_diverged(r);
    LOG_WARN("the source has gone on without writes that only earlier backups have",
             "source", object_url(r->copier->options.source),
             c.other_next != NULL ? "after" : NULL,
             c.other_next != NULL ? era_cause_text(c.other_next->cause) : NULL, NULL);
    return T4_OK;
}

t4_status
round_plan_chain(struct round *r)
{
    const struct database_image *p = r->previous;
    struct database_image *d = r->image;
    t4_status status = T4_OK;

    d->end = d->manifest.floor;
    d->revision = 1;
    raise_facts(d, d->manifest.newest.revision, d->manifest.newest.time_ms,
                d->manifest.generation);
    if (r->wanted != NULL)
        buffer_append_slice(&d->archives, buffer_slice(&r->wanted->archives));
    else
        status = list_archives(r, d->manifest.archive.next_slot, 0);
    if (status != T4_OK || p == NULL || p->end.next_slot == 0)
        return status;
    if ((status = check_earlier_state(r)) != T4_OK)
        return status;
    if (p->end.next_slot > d->end.next_slot &&
        p->manifest.floor.next_slot <= d->end.next_slot) {
        d->end = p->end;
        memcpy(d->last_slot, p->last_slot, HASH_BYTES);
        raise_facts(d, p->revision, p->time_ms, p->generation);
        d->eras = p->eras;
    }
    return check_last_slot(r);
}

/* --- slots -------------------------------------------------------------------------- */

static t4_status
moved_on(const struct round *r)
{
    return error_set(r->error, T4_E_NOTFOUND, "the log of %s does not match its manifest",
                     object_url(r->copier->options.source));
}

static bool
read_entries(struct database_image *d, const struct segment *s, uint32_t *data_format)
{
    struct buffer raw = {0};
    bool good = decompress_append(&raw, s->payload, s->raw_bytes);
    struct byte_reader all = reader_of(buffer_slice(&raw));
    uint64_t index = s->first_index;

    for (struct t4_slice bytes; good && segment_entry_next(&all, &bytes); index++) {
        struct byte_reader head = reader_of(bytes);
        struct entry e = {0};

        good = entry_decode_head(&head, &e) && e.index == index;
        raise_facts(d, e.revision, e.time_ms, e.reset.generation);
        d->sample = (struct copy_sample){index, e.revision, e.time_ms};
        d->sample_term = e.term;
        if (good && eras_entry_format(&e, head) > *data_format)
            *data_format = eras_entry_format(&e, head);
        if (good)
            eras_of_entry(&head, &d->eras);
    }
    buffer_free(&raw);
    return good && !all.bad && index == s->last_index + 1;
}

t4_status
round_read_archived_end(struct round *r)
{
    struct database_image *d = r->image;
    const struct chain_floor *floor = &d->manifest.floor;
    const struct archive_slot *last = NULL;
    char key[ARCHIVE_KEY_BYTES];
    struct archive a = {0};
    struct segment s;
    t4_status status;

    if (d->end.last_index > floor->last_index ||
        d->manifest.newest.index >= floor->last_index)
        return T4_OK;
    if (r->is_following &&
        (status = list_newer_archives(r, floor->next_slot - 1)) != T4_OK)
        return status;
    if (!find_archive(d, floor->next_slot - 1, key))
        return moved_on(r);
    status = get_archive(r, key, &a);
    for (size_t i = 0; i < a.n && a.slot[i].slot < floor->next_slot; i++)
        if (!a.slot[i].skipped)
            last = &a.slot[i];
    if (status == T4_OK &&
        (last == NULL ||
         segment_decode(slice_of(r->body.data + last->offset, last->length), &s) !=
             T4_OK ||
         !read_entries(d, &s, &(uint32_t){0})))
        status = round_damaged(r, key);
    archive_free(&a);
    return status;
}

/* The slots before a bad one are good, so they are not dropped. */
static t4_status
confirm_slots(struct round *r, t4_status status)
{
    t4_status queued = copier_wait(r->copier, T4_OK, r->error);

    r->n_in_flight = 0;
    return queued != T4_OK ? queued : status;
}

/* Applies the readers' rules to the slot that was read, and copies it. */
static t4_status
take_slot(struct round *r, const char *key)
{
    struct database_image *d = r->image;
    uint32_t data_format = 0;
    struct segment s;
    t4_status status;

    if (segment_decode(buffer_slice(&r->body), &s) != T4_OK)
        return round_damaged(r, key);
    if (r->is_following && s.term > d->manifest.term)
        return moved_on(r);
    sha256(buffer_slice(&r->body), d->last_slot);
    if (s.term >= d->end.term && !s.fence) {
        if (!is_same_hash(s.previous, d->end.hash) ||
            !segment_follows(&s, d->end.last_index) || !read_entries(d, &s, &data_format))
            return round_damaged(r, key);
        if (r->is_following && data_format > DATA_FORMAT_STANDBY &&
            data_format > d->lock.data_format)
            return moved_on(r);
        if (s.first_index > d->end.last_index + 1 &&
            s.first_index > d->manifest.newest.index + 1)
            return moved_on(r); /* a restore that our manifest lacks */
        memcpy(d->end.hash, d->last_slot, HASH_BYTES);
        d->end.last_index = s.last_index;
    }
    d->end.term = s.term > d->end.term ? s.term : d->end.term;
    d->end.next_slot++;
    if (contradicts(&d->end, &d->manifest.newest.place))
        return round_damaged(r, key);
    status = round_put(r, d->folder, key);
    if (!r->is_following || ++r->n_in_flight < SITE_SLOTS_AHEAD)
        return status;
    return confirm_slots(r, status);
}

/* For an archive that was just read.  It is copied only if all its slots are. */
static t4_status
unpack(struct round *r, const char *key, const struct archive *a, uint64_t until)
{
    struct database_image *d = r->image;
    struct buffer whole = r->body;
    t4_status status = T4_OK;

    r->body = (struct buffer){0};
    for (const struct archive_slot *s = a->slot; status == T4_OK && s < a->slot + a->n;
         s++) {
        char slot[SLOT_KEY_BYTES];

        if (s->slot != d->end.next_slot || s->slot >= until)
            continue;
        slot_key(slot, s->slot);
        buffer_clear(&r->body);
        if (s->skipped)
            status = round_get(r, d->folder, slot);
        else
            buffer_append(&r->body, whole.data + s->offset, s->length);
        if (status == T4_OK)
            status = take_slot(r, slot);
    }
    buffer_free(&r->body);
    r->body = whole;
    if (r->n_in_flight > 0)
        status = confirm_slots(r, status);
    if (status == T4_OK &&
        (contradicts(&d->end, &a->end) || contradicts(&a->end, &d->manifest.floor)))
        status = round_damaged(r, key);
    if (status != T4_OK || a->end.next_slot > d->end.next_slot)
        return status;
    /* The history may begin inside it, and the target may have skipped to there. */
    status = copy_fences(r, a, d->manifest.archive.next_slot);
    return status == T4_OK ? round_put(r, d->folder, key) : status;
}

/* Reads the next archive's name.  False: there is none. */
static bool
next_archive(struct byte_reader *all, char key[ARCHIVE_KEY_BYTES], uint64_t *last)
{
    uint64_t first = reader_u64(all);

    *last = reader_u64(all);
    archive_key(key, first, *last);
    return !all->bad;
}

t4_status
round_unpack_archives(struct round *r, struct chain_floor *floor, uint64_t until,
                      bool is_history)
{
    struct database_image *d = r->image;
    struct object_store *source = r->copier->options.source;
    t4_status status = list_newer_archives(r, floor->next_slot);
    struct byte_reader all = reader_of(buffer_slice(&d->archives));
    char key[ARCHIVE_KEY_BYTES], next[ARCHIVE_KEY_BYTES], room[IMAGE_KEY_BYTES];
    uint64_t last = 0, next_last;

    while (status == T4_OK && last < until && next_archive(&all, key, &last)) {
        struct byte_reader rest = all;
        bool has_next = next_archive(&rest, next, &next_last) && next_last < until;
        struct archive a = {0};

        if (has_next && round_presence(r, next) == OBJECT_ABSENT)
            object_ahead(source, image_key(room, d->folder, next), ARCHIVE_OBJECT_MAX);
        if (is_history && last < until) {
            /* Only the last one must be read again, to learn where it ends. */
            if (!has_next || round_presence(r, key) == OBJECT_ABSENT)
                status = copy_archive(r, key, floor);
            d->end = *floor;
        } else if ((status = get_archive(r, key, &a)) == T4_OK &&
                   (status = unpack(r, key, &a, until)) == T4_OK &&
                   last < d->end.next_slot) {
            *floor = a.end;
        }
        archive_free(&a);
    }
    object_ahead_end(source);
    return confirm_slots(r, status);
}

/* Reads ahead below `listed`.  NOTFOUND with *is_free: the next slot is missing. */
static t4_status
copy_until(struct round *r, uint64_t end, uint64_t listed, bool *is_free)
{
    const struct database_image *d = r->image;
    struct object_store *source = r->copier->options.source;
    char key[SLOT_KEY_BYTES], room[IMAGE_KEY_BYTES];
    /* A few slots are not worth threads, unless they count as lag. */
    uint64_t ahead = d->end.next_slot + (r->is_following ? 1 : READ_AHEAD),
             reach = READ_AHEAD;
    t4_status status = T4_OK;

    while (status == T4_OK && d->end.next_slot < end) {
        while (ahead < listed && ahead <= d->end.next_slot + reach) {
            slot_key(key, ahead++);
            object_ahead(source, image_key(room, d->folder, key), SEGMENT_OBJECT_MAX);
        }
        slot_key(key, d->end.next_slot);
        status = round_get(r, d->folder, key);
        *is_free = status == T4_E_NOTFOUND;
        if (r->is_following)
            reach = r->body.len < SMALL_SLOT_BYTES ? SITE_SLOTS_AHEAD : READ_AHEAD;
        if (status == T4_OK)
            status = take_slot(r, key);
    }
    object_ahead_end(source);
    return status;
}

t4_status
round_copy_slots(struct round *r, uint64_t end)
{
    return confirm_slots(r, copy_until(r, end, end, &(bool){false}));
}

static t4_status
list_slots(struct round *r, uint64_t *end)
{
    char prefix[IMAGE_KEY_BYTES], room[IMAGE_KEY_BYTES], key[SLOT_KEY_BYTES];
    struct object_cursor l = {.store = r->copier->options.source,
                              .prefix = image_key(prefix, r->image->folder, "wal/")};
    uint64_t slot;
    t4_status status;

    slot_key(key, *end = r->image->end.next_slot);
    buffer_append_slice(&l.key, image_key(room, r->image->folder, key));
    while ((status = copier_list_next(r->copier, &l, r->error)) == T4_OK && !l.has_ended)
        if (slot_key_parse(own_part(r, &l.key), &slot))
            *end = slot + 1;
    object_cursor_free(&l);
    return status;
}

t4_status
round_skip_listed_slots(struct round *r, uint64_t *slot)
{
    char prefix[IMAGE_KEY_BYTES], room[IMAGE_KEY_BYTES], key[SLOT_KEY_BYTES];
    struct object_cursor l = {.store = r->copier->options.source,
                              .prefix = image_key(prefix, r->image->folder, "wal/")};
    t4_status status = T4_OK;
    uint64_t listed;

    slot_key(key, *slot - 1);
    if (*slot > 0)
        buffer_append_slice(&l.key, image_key(room, r->image->folder, key));
    while (*slot < r->image->end.next_slot &&
           (status = copier_list_next(r->copier, &l, r->error)) == T4_OK && !l.has_ended)
        *slot += slot_key_parse(own_part(r, &l.key), &listed) && listed == *slot;
    object_cursor_free(&l);
    return status;
}

/* A free slot is the end, unless the lock, a later segment or a new manifest says otherwise. */
static t4_status
check_free_slot(struct round *r, uint64_t listed)
{
    const struct database_image *d = r->image;
    const struct error missing = *r->error;
    bool is_lost = d->lock.released && d->lock.released_index > d->end.last_index;
    struct manifest_object now;
    t4_status status;

    for (uint64_t slot = d->end.next_slot + 1; !is_lost && slot < listed; slot++) {
        char key[SLOT_KEY_BYTES];
        struct segment s = {0};

        if (slot > d->end.next_slot + UNLISTED_SLOTS)
            slot = listed - 1;
        slot_key(key, slot);
        if ((status = round_get(r, d->folder, key)) != T4_OK && status != T4_E_NOTFOUND)
            return status;
        is_lost = status == T4_OK &&
                  segment_decode(buffer_slice(&r->body), &s) == T4_OK &&
                  segment_proves_gap(&s, slot - d->end.next_slot, d->end.term,
                                     d->end.last_index);
        /* After a switchover, the new leader must pass the slots that are filled here. */
        if (r->is_following && status == T4_OK && !is_lost &&
            s.term <= d->manifest.term && (s.fence || s.term < d->end.term) &&
            (status = round_put(r, d->folder, key)) != T4_OK)
            return status;
    }
    if (is_lost)
        return (*r->error = missing).status;
    if ((status = round_get(r, d->folder, MANIFEST_KEY)) != T4_OK)
        return status;
    if (manifest_decode(buffer_slice(&r->body), &now) != T4_OK)
        return round_damaged(r, MANIFEST_KEY);
    return now.floor.next_slot <= d->end.next_slot ? T4_OK : moved_on(r);
}

/* A restore has no entry. */
static void
count_restore(struct database_image *d)
{
    if (d->end.next_slot >= d->manifest.newest.place.next_slot &&
        d->end.last_index < d->manifest.newest.index)
        d->end.last_index = d->manifest.newest.index;
}

t4_status
round_copy_tail(struct round *r)
{
    struct database_image *d = r->image;
    bool is_free = false;
    uint64_t listed;
    t4_status status;

    count_restore(d);
    if (r->wanted != NULL) {
        status = round_copy_slots(r, r->wanted->end.next_slot);
        return status == T4_OK && contradicts(&d->end, &r->wanted->end) ? moved_on(r)
                                                                        : status;
    }
    if ((status = list_slots(r, &listed)) == T4_OK)
        status = copy_until(r, listed + (r->is_following ? 2 : UNLISTED_SLOTS), listed,
                            &is_free);
    return confirm_slots(r, is_free ? check_free_slot(r, listed) : status);
}

t4_status
round_read_to_end(struct round *r)
{
    bool is_free = false;
    uint64_t listed;
    t4_status status = list_slots(r, &listed);

    if (status == T4_OK)
        status = copy_until(r, UINT64_MAX, listed, &is_free);
    if ((status = confirm_slots(r, is_free ? T4_OK : status)) != T4_OK)
        return status;
    count_restore(r->image);
    /* A lost archive is for the scrub to report.  It must not stop the copying. */
    status = round_read_archived_end(r);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}
