/*
 * archive.c - reads and makes archives: stretches of the chain as one object.
 *
 * If a reader's place is below the manifest's floor, it takes the entries from archives.
 * A listing tells which ones exist, and any archive that has the needed slot will do,
 * because all of them hold what was accepted there.  Every segment goes through the same
 * rules as one from its slot (objectlog_accept()).  So two leaders may have cut the same
 * stretch differently.
 *
 * The floor moves only after an archive was read back, and segments are deleted only
 * after the floor has moved.  So a reader that misses a slot finds the floor above it,
 * and continues here.
 *
 * A directory store keeps a bare archive and its segment in one file (plugins/dir).  So there
 * each large segment gets an archive of its own, which costs a name and no copy.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/hints.h"
#include "format/entry.h"
#include "log/objectlog/objectlog_int.h"

/*
 * Listings start this many slots below the needed one; archives are hardly ever longer.
 */
#define SPAN 2048u
#define AHEAD 16u /* slots fetched at the same time */
/* Try up to this many stretches if an archive of the same name has other bytes. */
#define STRETCHES 8u
#define NAMES_AHEAD 256u /* a reader keeps so many names of later archives */

/* --- finding ------------------------------------------------------------------------ */

struct span {
    uint64_t first, last;
};

/* A listing tells about many archives, so one serves until the reader has passed them. */
struct listing {
    uint64_t slot;       /* for which it was made */
    struct buffer spans; /* of the archives that reach that slot, or begin after it */
    unsigned n_later;
    uint64_t end; /* it has every archive that begins below this slot */
};

static t4_status
take_name(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    struct listing *l = arg;
    struct span name;

    if (!archive_key_parse(key, &name.first, &name.last) || name.last < l->slot)
        return T4_OK;
    if (name.first > l->slot && ++l->n_later > NAMES_AHEAD) {
        l->end = name.first;
        return OBJECT_ENOUGH;
    }
    buffer_append(&l->spans, &name, sizeof name);
    return T4_OK;
}

/* Finds the longest archive that has the slot. */
static bool
choose(const struct listing *l, uint64_t slot, struct span *best)
{
    bool is_found = false;

    for (size_t at = 0; slot < l->end && at < l->spans.len; at += sizeof *best) {
        struct span name;

        memcpy(&name, l->spans.data + at, sizeof name);
        if (name.first <= slot && slot <= name.last &&
            (!is_found || name.last > best->last)) {
            *best = name;
            is_found = true;
        }
    }
    return is_found;
}

t4_status
objectlog_expired(const struct objectlog *c, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "the log of %s only goes back to entry %" PRIu64
              ": earlier entries were removed when their retention ended",
              object_url(c->options.store), c->manifest.archive.last_index + 1);
    return error_hint(
        error, "start from a checkpoint, or with a data directory that has the older "
               "entries; --history-retention sets how long they are kept");
}

/* No archive has the slot: was it removed because of its age? */
static t4_status
none_holds(struct objectlog *c, uint64_t slot, struct error *error)
{
    t4_status status = objectlog_read_manifest(c, error);

    if (status != T4_OK)
        return status;
    if (slot < c->manifest.archive.next_slot)
        return objectlog_expired(c, error);
    error_set(error, T4_E_CORRUPT,
              "no archive below log/ in %s holds segment %" PRIu64
              ", although the manifest says that it is archived",
              object_url(c->options.store), slot);
    return error_hint(
        error, "restore the object from an older version or a backup, or start the "
               "server that led last on its own data directory; otherwise " RECOVER_HINT);
}

/* Lists the archives that begin at `from` or above. */
static t4_status
list_from(struct objectlog *c, uint64_t from, uint64_t slot, struct listing *l,
          struct error *error)
{
    char after[ARCHIVE_KEY_BYTES];
    t4_status status;

    buffer_clear(&l->spans);
    *l = (struct listing){.slot = slot, .spans = l->spans, .end = UINT64_MAX};
    archive_key(after, from, from);
    *strchr(after, '-') = '\0'; /* sorts before all archives that begin at `from` */
    status = objectlog_walk(c, "log/", after, take_name, l, error);
    if (status != T4_E_CORRUPT || l->n_later == 0)
        return status;
    l->end = slot + 1; /* a later archive is too damaged to be listed */
    return T4_OK;
}

static t4_status
find(struct objectlog *c, uint64_t slot, struct listing *l, struct span *f,
     struct error *error)
{
    t4_status status;

    if (slot < c->manifest.archive.next_slot)
        return none_holds(c, slot, error);
    if (choose(l, slot, f))
        return T4_OK;
    status = list_from(c, slot > SPAN ? slot - SPAN : 0, slot, l, error);
    if (status == T4_OK && slot > SPAN && !choose(l, slot, f))
        status = list_from(c, 0, slot, l, error);
    return status == T4_OK && !choose(l, slot, f) ? none_holds(c, slot, error) : status;
}

/* --- listing past damage ------------------------------------------------------------ */

struct archive_walk {
    t4_list_fn *fn;
    void *arg;
    char last[ARCHIVE_KEY_BYTES]; /* the last archive that was passed on */
};

static t4_status
pass_on(void *walk, struct t4_slice key, const struct t4_object_info *info)
{
    struct archive_walk *w = walk;
    uint64_t first, last;

    if (archive_key_parse(key, &first, &last))
        archive_key(w->last, first, last);
    return w->fn(w->arg, key, info);
}

/*
 * A listing has failed at the next object after `after`.  No other record has its name, so we
 * find that digit by digit: the lowest prefix that is not empty fails too.  CORRUPT: it is no
 * archive.
 */
static t4_status
name_damaged(struct objectlog *c, const char *after, char key[ARCHIVE_KEY_BYTES],
             struct error *error)
{
    archive_key(key, 0, 0);
    for (size_t i = strlen("log/"); key[i] != '\0'; i++) {
        char prefix[ARCHIVE_KEY_BYTES] = "";
        struct error why = {0};
        bool is_listed = false;
        t4_status status;

        if (key[i] == '-')
            continue;
        do {
            memcpy(prefix, key, i + 1);
            /* objectlog_list() would doubt each CORRUPT, and pause. */
            status = object_list(c->options.store, slice_str(prefix), slice_str(after), 1,
                                 OBJECT_RETRY(c->options.timeout_ns), object_note_any,
                                 &is_listed, &why);
        } while (status == T4_OK && !is_listed && key[i]++ < '9');
        if (status == T4_OK || is_listed)
            return T4_E_CORRUPT;
        if (status != T4_E_CORRUPT)
            return *error = why, status;
    }
    return T4_OK;
}

t4_status
objectlog_walk_archives(struct objectlog *c, t4_list_fn *fn, void *arg,
                        struct error *error)
{
    struct archive_walk w = {fn, arg, ""};
    char key[ARCHIVE_KEY_BYTES];
    t4_status status;

    while ((status = objectlog_walk(c, "log/", w.last, pass_on, &w, error)) ==
           T4_E_CORRUPT) {
        struct t4_object_info info = {.size = sizeof info};

        status = name_damaged(c, w.last, key, error);
        if (status != T4_OK)
            break;
        if (strcmp(key, w.last) <= 0) /* the store is changing */
            return T4_E_CORRUPT;
        memcpy(w.last, key, sizeof key);
        status = fn(arg, slice_str(key), &info);
        if (status != T4_OK)
            break;
    }
    return status;
}

/* --- reading ------------------------------------------------------------------------ */

static t4_status
open_archive(struct objectlog *c, const char *key, const struct span *f,
             struct t4_slice object, struct archive *a, struct error *error)
{
    t4_status status = archive_decode(slice_str(key), object, a);

    if (status != T4_OK)
        return objectlog_damaged(key, status, error);
    if (a->cluster_id == c->leader.cluster_id && a->lineage == c->leader.lineage &&
        a->begin.next_slot == f->first && a->end.next_slot == f->last + 1)
        return T4_OK;
    archive_free(a);
    return objectlog_broken(key, error,
                            "it belongs to another cluster or history, or was renamed");
}

/* Reads the slots of an archive from t->next_slot on. */
static t4_status
read_archive(struct objectlog *c, const char *key, const struct archive *a,
             struct t4_slice object, objectlog_entry_fn *fn, void *arg,
             struct objectlog_tail *t, struct error *error)
{
    t4_status status = T4_OK;

    for (size_t i = t->next_slot - a->begin.next_slot;
         status == T4_OK && i < a->n && t->next_slot < objectlog_slot_limit(c); i++) {
        const struct archive_slot *s = &a->slot[i];
        uint64_t accepted = t->segments;

        t->next_slot = s->slot + 1;
        if (s->skipped) {
            t->term = s->term > t->term ? s->term : t->term;
            continue;
        }
        status =
            objectlog_accept(c, key, slice_of(object.data + s->offset, (size_t)s->length),
                             a->is_bare ? s->hash : nullptr, fn, arg, t, error);
        if (status == T4_OK &&
            (t->segments == accepted || memcmp(t->hash, s->hash, HASH_BYTES) != 0))
            status = objectlog_broken(key, error,
                                      "a segment in it is not the one that was accepted");
        t->next_slot -= status != T4_OK; /* the slot itself may still have that segment */
    }
    return status;
}

t4_status
objectlog_read_archives(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
                        struct objectlog_tail *t, struct error *error)
{
    struct buffer object = {0};
    struct listing listing = {0};
    t4_status status = T4_OK;

    CHECK(c->manifest.floor.next_slot <= objectlog_slot_limit(c));
    while (status == T4_OK && t->next_slot < c->manifest.floor.next_slot) {
        char key[ARCHIVE_KEY_BYTES];
        struct archive a;
        struct span f = {};

        status = find(c, t->next_slot, &listing, &f, error);
        if (status != T4_OK)
            break;
        archive_key(key, f.first, f.last);
        status = objectlog_get(c, key, ARCHIVE_OBJECT_MAX, &object, NULL, TRY, error);
        /* The archive was deleted after it was listed.  A repair may have made others. */
        if (status == T4_E_NOTFOUND && listing.slot != t->next_slot) {
            listing.end = 0;
            status = T4_OK;
            continue;
        }
        if (status == T4_E_NOTFOUND)
            status = none_holds(c, t->next_slot, error);
        if (status == T4_OK)
            status = open_archive(c, key, &f, buffer_slice(&object), &a, error);
        if (status != T4_OK)
            break;
        status = read_archive(c, key, &a, buffer_slice(&object), fn, arg, t, error);
        archive_free(&a);
    }
    buffer_free(&listing.spans);
    buffer_free(&object);
    return status;
}

/* --- making ------------------------------------------------------------------------- */

static t4_status
note_first(void *arg, uint64_t index, struct t4_slice entry, const struct segment *,
           struct error *)
{
    struct archive_slot *s = arg;
    struct entry e;

    if (s->first_index == 0 && entry_head(entry, &e)) {
        s->first_index = index;
        s->first_revision = e.revision;
    }
    return T4_OK;
}

/* A stretch of the chain that is becoming an archive. */
struct making {
    struct objectlog_tail t;
    struct buffer bytes; /* the archive so far */
    size_t slots, len;   /* its size up to the newest accepted segment */
    struct chain_floor end;
    uint64_t newest;        /* slots below this exist */
    uint64_t ahead_to;      /* slots below this are already being fetched */
    bool needs_index;       /* set by the caller: the archive must not be bare */
    bool may_be_bare;       /* as far as its first slot tells */
    bool is_cut;            /* it ends with a large segment, or before one */
    struct tag tag;         /* of the slot that was read last */
    struct t4_slice object; /* the result, within `bytes` */
};

/*
 * Fetches several slots at once that will probably fit.  One after the other would be
 * slower than a leader with several PUTs in flight fills them.  The first segment comes
 * alone, because it may fill the archive.
 */
static void
look_ahead(struct objectlog *c, const struct archive *a, struct making *m)
{
    uint64_t to = m->t.next_slot + AHEAD, mean, room;
    char key[SLOT_KEY_BYTES];

    if (m->slots == 0 || m->ahead_to > m->t.next_slot)
        return;
    mean = m->bytes.len / a->n + 1;
    room = (ARCHIVE_FULL - m->bytes.len) / mean + 1;
    if (to > m->t.next_slot + room)
        to = m->t.next_slot + room;
    if (to > m->newest)
        to = m->newest;
    if (to == m->t.next_slot + 1) /* another thread would only add a copy */
        return;
    for (m->ahead_to = m->t.next_slot; m->ahead_to < to; m->ahead_to++) {
        slot_key(key, m->ahead_to);
        object_ahead(c->options.store, slice_str(key), SEGMENT_OBJECT_MAX);
    }
}

void
objectlog_know_own_segments(struct objectlog *c, objectlog_own_fn *fn, void *arg)
{
    c->own = fn;
    c->own_arg = arg;
}

/* Accepting the segment checks its predecessor and its first entry. */
static bool
is_own(const struct objectlog *c, uint64_t slot, const struct segment *s,
       struct chain_floor *after)
{
    if (c->own == NULL)
        return false;
    *after = c->own(c->own_arg, slot);
    return after->next_slot == slot + 1 && after->term == s->term &&
           after->last_index == s->last_index && s->writer == c->options.incarnation;
}

/* Could the segment in c->object be a bare archive, if one began here? */
static bool
suits_bare(const struct objectlog *c, const struct making *m, const struct segment *s)
{
    return !m->needs_index && c->leader.data_format >= DATA_FORMAT_BARE_ARCHIVES &&
           c->object.len >= ARCHIVE_BARE_LEAST &&
           archive_can_be_bare(
               &(struct chain_floor){.term = m->t.term, .last_index = m->t.last_index},
               s);
}

/* A seal gives each object other bytes. */
static bool
shares_files(const struct objectlog *c)
{
    const char *url = object_url(c->options.store);

    return object_url_names(url, "dir", strlen("dir")) &&
           !object_url_names(url, "seal", strlen("seal"));
}

/* Adds the slot m->t.next_slot, which must exist, unless the archive should end before it. */
static t4_status
take_slot(struct objectlog *c, struct archive *a, struct making *m, struct error *error)
{
    struct archive_slot s = {.slot = m->t.next_slot};
    uint64_t accepted = m->t.segments;
    struct segment segment;
    struct chain_floor after;
    char key[SLOT_KEY_BYTES];
    bool is_known, is_bare;
    t4_status status;

    slot_key(key, s.slot);
    look_ahead(c, a, m);
    status = objectlog_get(c, key, SEGMENT_OBJECT_MAX, &c->object, &m->tag, TRY, error);
    if (status == T4_E_NOTFOUND)
        return objectlog_broken(key, error, "it is missing below its newest segment");
    if (status == T4_OK)
        status = segment_decode(buffer_slice(&c->object), &segment) == T4_OK
                     ? T4_OK
                     : objectlog_damaged(key, T4_E_CORRUPT, error);
    if (status != T4_OK)
        return status;
    if (a->n == 0)
        m->may_be_bare = suits_bare(c, m, &segment);
    m->is_cut = suits_bare(c, m, &segment) && shares_files(c);
    if (m->is_cut && m->slots > 0)
        return T4_OK;
    s.term = segment.term;
    is_known = is_own(c, s.slot, &segment, &after);
    is_bare = a->n == 0 && m->may_be_bare && (m->is_cut || c->object.len >= ARCHIVE_FULL);
    /* Without an index, nothing needs the entries of a segment that we have made ourselves. */
    status = objectlog_accept_decoded(
        c, key, buffer_slice(&c->object), &segment, is_known ? after.hash : nullptr,
        is_known && is_bare ? nullptr : note_first, &s, &m->t, error);
    if (status != T4_OK)
        return status;
    m->t.next_slot++;
    if (m->t.segments == accepted) {
        sha256(buffer_slice(&c->object), s.hash);
        archive_add_skipped(a, &s);
        return T4_OK;
    }
    memcpy(s.hash, m->t.hash, HASH_BYTES); /* accepting it has set this */
    archive_add_segment(&m->bytes, a, &s, buffer_slice(&c->object));
    /*
     * An archive must end with an accepted segment, so remember the last place where it
     * could.
     */
    m->slots = a->n;
    m->len = m->bytes.len;
    m->end = (struct chain_floor){
        .next_slot = m->t.next_slot, .term = m->t.term, .last_index = m->t.last_index};
    memcpy(m->end.hash, m->t.hash, HASH_BYTES);
    return T4_OK;
}

/*
 * Takes up to `slots` slots from the floor on, but at least up to the first accepted
 * segment.
 */
static t4_status
make(struct objectlog *c, const struct chain_floor *floor,
     const struct chain_floor *newest, uint64_t slots, struct archive *a,
     struct making *m, struct error *error)
{
    t4_status status = T4_OK;

    *a = (struct archive){.cluster_id = c->leader.cluster_id,
                          .lineage = c->leader.lineage,
                          .begin = *floor,
                          .slot = a->slot,
                          .capacity = a->capacity};
    m->t = tail_at(floor);
    m->slots = 0;
    m->newest = newest->next_slot;
    m->ahead_to = 0;
    m->is_cut = false;
    archive_begin(&m->bytes, a);
    while (status == T4_OK && m->t.next_slot < newest->next_slot && !m->is_cut &&
           m->bytes.len < ARCHIVE_FULL && (a->n < slots || m->slots == 0))
        status = take_slot(c, a, m, error);
    if (status != T4_OK)
        return status;
    if (m->slots == 0)
        return error_set(
            error, T4_E_NOTFOUND,
            "there is no accepted segment between the floor and the newest one");
    a->n = m->slots;
    a->end = m->end;
    m->bytes.len = m->len;
    if (a->n == 1 && m->may_be_bare) {
        a->is_bare = true;
        m->object = slice_of(m->bytes.data + a->slot->offset, a->slot->length);
        a->slot->offset = 0;
    } else {
        archive_end(&m->bytes, a);
        m->object = buffer_slice(&m->bytes);
    }
    return T4_OK;
}

/* A directory store gives each file a random tag. */
static bool
is_same_file(struct objectlog *c, const char *key, const struct tag *tag)
{
    struct t4_object_info info = {.size = sizeof info};

    return shares_files(c) &&
           objectlog_head(c, key, &info, &(struct error){0}) == T4_OK &&
           slice_equal(slice_of(info.tag, info.tag_length),
                       slice_of(tag->bytes, tag->length));
}

/* Stores the archive, reads it back and compares, unless we have just read that very file. */
static t4_status
put_archive(struct objectlog *c, const struct archive *a, const struct making *m,
            struct error *error)
{
    char key[ARCHIVE_KEY_BYTES];
    t4_status status;

    archive_key(key, a->begin.next_slot, a->end.next_slot - 1);
    status = objectlog_create_hashed(c, key, m->object,
                                     a->is_bare ? a->end.hash : nullptr, error);
    if (status != T4_OK || (a->is_bare && is_same_file(c, key, &m->tag)))
        return status;
    status = objectlog_get(c, key, ARCHIVE_OBJECT_MAX, &c->object, NULL, TRY, error);
    if (status == T4_OK && !slice_equal(buffer_slice(&c->object), m->object))
        status = objectlog_damaged(key, T4_E_CORRUPT, error);
    return status;
}

/* Stores one archive.  *a is for make() to reuse. */
static t4_status
store_from(struct objectlog *c, const struct chain_floor *floor,
           const struct chain_floor *newest, uint64_t slots, struct archive *a,
           struct making *m, struct error *error)
{
    t4_status status = T4_E_EXISTS;

    for (unsigned i = 0; i < STRETCHES && status == T4_E_EXISTS; i++) {
        m->needs_index = i > 0 && a->is_bare;
        status = make(c, floor, newest, slots, a, m, error);
        if (status == T4_OK)
            status = put_archive(c, a, m, error);
        slots = a->n > 1 ? a->n - 1 : a->n + 1;
    }
    return status;
}

t4_status
objectlog_archive(struct objectlog *c, const struct chain_floor *newest, uint64_t slots,
                  struct archive *a, uint64_t *bytes, struct error *error)
{
    struct making m = {0};
    struct archive next = {0};
    t4_status status;

    *a = (struct archive){0};
    status = store_from(c, &c->manifest.floor, newest, slots, a, &m, error);
    *bytes = m.object.len;
    /* Short archives share a swap of the manifest.  The next call meets any failure again. */
    while (status == T4_OK && m.is_cut && *bytes < ARCHIVE_FULL && a->n < slots &&
           store_from(c, &a->end, newest, slots - a->n, &next, &m, &(struct error){0}) ==
               T4_OK) {
        archive_join(a, &next);
        *bytes += m.object.len;
    }
    object_ahead_end(c->options.store);
    archive_free(&next);
    buffer_free(&m.bytes);
    if (status != T4_OK)
        archive_free(a);
    return status;
}

t4_status
objectlog_plan_archive(struct objectlog *c, const struct chain_floor *floor,
                       const struct chain_floor *newest, uint64_t slots,
                       struct archive *a, uint64_t *bytes, struct error *error)
{
    struct making m = {0};
    t4_status status;

    *a = (struct archive){0};
    status = make(c, floor, newest, slots, a, &m, error);
    *bytes = m.object.len;
    object_ahead_end(c->options.store);
    buffer_free(&m.bytes);
    if (status != T4_OK)
        archive_free(a);
    return status;
}

t4_status
objectlog_archive_again(struct objectlog *c, uint64_t term,
                        const struct chain_floor *begin, const struct chain_floor *end,
                        struct archive *a, struct error *error)
{
    char key[ARCHIVE_KEY_BYTES];
    struct making m = {0};
    t4_status status;

    *a = (struct archive){0};
    status = make(c, begin, end, SPAN, a, &m, error);
    object_ahead_end(c->options.store);
    archive_key(key, begin->next_slot, a->end.next_slot - 1);
    if (status == T4_OK)
        status = objectlog_refill(c, term, key, m.object, error);
    if (status != T4_OK)
        archive_free(a);
    buffer_free(&m.bytes);
    return status;
}

/* Finds the end of the archive before that slot, or else the start of the retained log. */
static t4_status
find_place_before(struct objectlog *c, uint64_t slot, struct chain_floor *place,
                  struct error *error)
{
    char key[ARCHIVE_KEY_BYTES];
    struct archive a;
    struct listing listing = {};
    struct span f = {};
    t4_status status;

    *place = c->manifest.archive;
    if (slot <= place->next_slot)
        return T4_OK;
    status = find(c, slot - 1, &listing, &f, error);
    buffer_free(&listing.spans);
    if (status != T4_OK)
        return status;
    archive_key(key, f.first, f.last);
    status = objectlog_get(c, key, ARCHIVE_OBJECT_MAX, &c->object, nullptr, TRY, error);
    if (status == T4_OK && (status = open_archive(c, key, &f, buffer_slice(&c->object),
                                                  &a, error)) == T4_OK) {
        *place = a.end;
        archive_free(&a);
    }
    return status;
}

/* Makes archives from `begin` on, until one has that slot.  *made is the last one. */
static t4_status
archive_through(struct objectlog *c, struct chain_floor begin, uint64_t slot,
                struct span *made, struct error *error)
{
    const struct chain_floor end = c->manifest.floor;

    while (begin.next_slot <= slot) {
        struct archive a;
        t4_status status =
            objectlog_archive_again(c, c->manifest.term, &begin, &end, &a, error);

        if (status != T4_OK)
            return status;
        *made = (struct span){begin.next_slot, a.end.next_slot - 1};
        begin = a.end;
        archive_free(&a);
    }
    return T4_OK;
}

/*
 * Readers prefer the longest archive, even if it is damaged, so the old one must go.  It may begin
 * before the reader's place.  That part is history, which we keep if its slots are still there.
 */
t4_status
objectlog_replace_archive(struct objectlog *c, const struct objectlog_tail *t,
                          struct error *error)
{
    struct chain_floor earlier,
        place = {.next_slot = t->next_slot, .last_index = t->last_index, .term = t->term};
    char key[ARCHIVE_KEY_BYTES];
    struct listing listing = {};
    struct span old = {}, made = {};
    t4_status status = find(c, t->next_slot, &listing, &old, error);
    bool has_old = status == T4_OK;

    memcpy(place.hash, t->hash, HASH_BYTES);
    if (has_old && (status = find_place_before(c, old.first, &earlier, error)) == T4_OK)
        status = earlier.next_slot < t->next_slot
                     ? archive_through(c, earlier, t->next_slot, &made, error)
                     : T4_E_NOTFOUND;
    buffer_free(&listing.spans);
    if (status == T4_E_NOTFOUND || status == T4_E_CORRUPT)
        status = archive_through(c, place, t->next_slot, &made, error);
    if (status != T4_OK || !has_old || (made.first == old.first && made.last == old.last))
        return status;
    archive_key(key, old.first, old.last);
    return objectlog_remove(c, (struct t4_slice[]){slice_str(key)}, 1, error);
}
