/*
 * site_bed.h - for tests of copies: a clock, buckets in memory, and a small database with a story.
 *
 * A bucket's objects never change, so a plain assignment saves or restores all of them.  The
 * databases are written by independent code, not by a server.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef UNIT_SITE_BED_H
#define UNIT_SITE_BED_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdatomic.h>
#include <stdio.h>

#include "base/env/thread.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/copier/follower.h"
#include "data/copier/image.h"
#include "data/verify/verify.h"
#include "engine_bed.h"
#include "format/archive.h"
#include "format/branch_limits.h"
#include "format/codec/codec.h"
#include "format/removals.h"
#include "format/sst/sst.h"
#include "log/objectlog/site.h"
#include "plugin/object/redirect.h"
#include "scratch.h"

#define COUNT(array) (sizeof(array) / sizeof *(array))
#define MAIN ((struct branch_folder){0})
#define SIDE ((struct branch_folder){0, 0x51})
#define DEEP ((struct branch_folder){0x51, 0xd1})
#define KEY(folder, key)                                                                 \
    ((const char *)image_key((char[IMAGE_KEY_BYTES]){0}, folder, key).data)
#define EXPECT(condition) ((condition) ? (void)0 : bed_fail(#condition, __LINE__))
#define CASE(...) snprintf(current_case, sizeof current_case, __VA_ARGS__)

static char scratch[SCRATCH_ROOM], current_case[200];
static struct error error;
static struct env env;
static _Atomic uint64_t now_ns = 1000 * SECOND, draws;

static inline void
bed_fail(const char *what, int line)
{
    fail_msg("line %d, %s: not so: %s; last error: %s", line, current_case, what,
             error.message);
}

static inline uint64_t
read_clock(void *state)
{
    (void)state;
    return now_ns;
}

/* These numbers make the random pauses of a switchover short. */
static inline void
draw(void *state, void *out, size_t n)
{
    uint64_t number = ++draws * 3 * SECOND;

    (void)state;
    memcpy(memset(out, 0, n), &number, n < sizeof number ? n : sizeof number);
}

/* --- buckets ------------------------------------------------------------------------ */

struct item {
    struct item *older; /* of all that were ever made */
    uint64_t tag;
    struct t4_slice body;
    char key[];
};

struct items {
    size_t n;
    const struct item *at[200]; /* sorted */
};

static struct bucket {
    struct object_store *store;
    struct items items; /* [bed_lock] */
    /* [bed_lock] Optional.  After each change, it says what is wrong, or returns NULL. */
    const char *(*check)(const char *key);
    _Atomic unsigned writes, reads;
} east, west;

/* It hits request number `at`, or with 0 each one, among those that match. */
static struct trap {
    unsigned at;
    const char *kinds, *word; /* of "ghprl", and a part of the key; NULL: any */
    t4_status status;
    void (*act)(void); /* instead of a status; it counts only the test's own thread */
    unsigned seen;
} trap; /* [bed_lock] */

static struct mutex bed_lock;
static struct item *newest_item;
static char first_flaw[400];
static _Thread_local bool is_test_thread;

static inline const struct item *
item_of(const struct items *all, const char *key)
{
    for (size_t i = 0; i < all->n; i++)
        if (strcmp(all->at[i]->key, key) == 0)
            return all->at[i];
    return NULL;
}

static inline struct t4_slice
body_of(const struct bucket *b, const char *key)
{
    const struct item *i = item_of(&b->items, key);

    return i != NULL ? i->body : slice_str("");
}

static inline void
set_trap(struct trap next)
{
    mutex_lock(&bed_lock);
    trap = next;
    mutex_unlock(&bed_lock);
}

/* Removes the trap, and tells whether it has hit a request. */
static inline bool
trap_was_hit(void)
{
    bool was_hit = trap.seen >= trap.at && trap.seen > 0;

    set_trap((struct trap){0});
    return was_hit;
}

/* Takes the lock, and finds the key's place. */
static inline t4_status
enter(struct bucket *b, const struct t4_call *call, char kind, struct t4_slice key,
      size_t *at, bool *exists)
{
    t4_status status = T4_OK;
    int order = 1;

    mutex_lock(&bed_lock);
    if ((trap.act != NULL ? is_test_thread : trap.status != T4_OK) &&
        (trap.kinds == NULL || strchr(trap.kinds, kind) != NULL) &&
        (trap.word == NULL ||
         memmem(key.data, key.len, trap.word, strlen(trap.word)) != NULL) &&
        (++trap.seen == trap.at || trap.at == 0)) {
        struct trap hit = trap;

        status = hit.status;
        mutex_unlock(&bed_lock);
        if (hit.act != NULL)
            hit.act();
        mutex_lock(&bed_lock);
    }
    for (*at = 0; *at < b->items.n &&
                  (order = slice_compare(key, slice_str(b->items.at[*at]->key))) > 0;)
        ++*at;
    *exists = order == 0;
    b->reads += kind != 'p' && kind != 'r';
    return __atomic_load_n(call->cancelled, __ATOMIC_ACQUIRE) ? T4_E_CANCELLED : status;
}

static inline t4_status
leave(t4_status status)
{
    mutex_unlock(&bed_lock);
    return status;
}

static inline void
changed(struct bucket *b, const char *key)
{
    const char *flaw = b->check != NULL && first_flaw[0] == '\0' ? b->check(key) : NULL;

    b->writes++;
    if (flaw != NULL)
        snprintf(first_flaw, sizeof first_flaw, "%s, after a change of %s", flaw, key);
}

static inline struct t4_object_info *
describe(const struct item *i, struct t4_object_info *info)
{
    info->length = i->body.len;
    memcpy(info->tag, &i->tag, info->tag_length = sizeof i->tag);
    return info;
}

static inline t4_status
bucket_put(struct t4_store *store, struct t4_call *call, const struct t4_put *put,
           struct t4_object_info *info)
{
    struct bucket *b = (void *)store;
    const struct item **all = b->items.at;
    struct item *i;
    size_t at;
    bool exists;
    t4_status status = enter(b, call, 'p', put->key, &at, &exists);

    if (status != T4_OK)
        return leave(status);
    if (put->condition == T4_PUT_IF_MATCH
            ? !exists || memcmp(put->if_match.data, &all[at]->tag, 8) != 0
            : exists && put->condition == T4_PUT_IF_ABSENT)
        return leave(T4_E_PRECONDITION);
    i = mem_zalloc(sizeof *i + put->key.len + 1 + put->body.len);
    memcpy(i->key, put->key.data, put->key.len);
    i->body = slice_of(memcpy(i->key + put->key.len + 1, put->body.data, put->body.len),
                       put->body.len);
    i->tag = (i->older = newest_item) != NULL ? i->older->tag + 1 : 1;
    CHECK(b->items.n < COUNT(b->items.at));
    if (!exists)
        memmove(all + at + 1, all + at, (b->items.n++ - at) * sizeof *all);
    describe(all[at] = newest_item = i, info);
    changed(b, i->key);
    return leave(T4_OK);
}

static inline t4_status
bucket_get(struct t4_store *store, struct t4_call *call, struct t4_slice key,
           uint64_t offset, uint64_t length, t4_sink_fn *sink, void *arg,
           struct t4_object_info *info)
{
    struct bucket *b = (void *)store;
    size_t at;
    bool exists;
    t4_status status = enter(b, call, sink != NULL ? 'g' : 'h', key, &at, &exists);

    CHECK(offset == 0 && length == T4_TO_THE_END);
    if (status != T4_OK || !exists)
        return leave(status != T4_OK ? status : T4_E_NOTFOUND);
    describe(b->items.at[at], info);
    return leave(sink != NULL ? sink(arg, b->items.at[at]->body) : T4_OK);
}

static inline t4_status
bucket_head(struct t4_store *store, struct t4_call *call, struct t4_slice key,
            struct t4_object_info *info)
{
    return bucket_get(store, call, key, 0, T4_TO_THE_END, NULL, NULL, info);
}

static inline t4_status
bucket_remove(struct t4_store *store, struct t4_call *call, const struct t4_slice *keys,
              size_t n)
{
    struct bucket *b = (void *)store;
    const struct item **all = b->items.at;
    t4_status status = T4_OK;
    size_t at;
    bool exists;

    for (size_t k = 0; k < n && status == T4_OK; leave(status), k++)
        if ((status = enter(b, call, 'r', keys[k], &at, &exists)) == T4_OK && exists) {
            const char *key = all[at]->key;

            memmove(all + at, all + at + 1, (--b->items.n - at) * sizeof *all);
            changed(b, key);
        }
    return status;
}

static inline t4_status
bucket_list(struct t4_store *store, struct t4_call *call, struct t4_slice prefix,
            struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    struct bucket *b = (void *)store;
    size_t at;
    t4_status status = enter(b, call, 'l', prefix, &at, &(bool){0});

    for (; status == T4_OK && at < b->items.n && max > 0; at++) {
        struct t4_slice key = slice_str(b->items.at[at]->key);

        if (slice_has_prefix(key, prefix) && slice_compare(key, after) > 0 && max--)
            status = fn(arg, key, describe(b->items.at[at], &(struct t4_object_info){0}));
    }
    return leave(status);
}

static inline void
bucket_close(struct t4_store *store)
{
    (void)store;
}

/* --- objects in any store ----------------------------------------------------------- */

static struct buffer text; /* of the last object that was encoded or fetched */

static inline struct object_store *
open_folder(const char *name)
{
    struct object_options o = {.env = &env, .plugin_dir = build_folder("plugins")};
    struct object_store *s;
    char url[2 * SCRATCH_ROOM];

    snprintf(url, sizeof url, "file://%s/%s", scratch, name);
    EXPECT(object_open(url, &o, &s, &error) == T4_OK);
    return s;
}

static inline void
put(struct object_store *s, const char *key, struct t4_slice body)
{
    struct t4_put p = {
        .size = sizeof p, .condition = T4_PUT_ANY, .key = slice_str(key), .body = body};

    EXPECT(object_put(s, &p, 0, NULL, &error) == T4_OK);
}

#define PUT(s, key, encode, value)                                                       \
    (buffer_clear(&text), encode(&text, value), put(s, key, buffer_slice(&text)))

/* A missing object is empty. */
static inline struct t4_slice
fetch(struct object_store *s, const char *key)
{
    buffer_clear(&text);
    object_get(s, slice_str(key), 0, T4_TO_THE_END, SIZE_MAX, 0, &text, NULL, NULL);
    return buffer_slice(&text);
}

static inline void
erase(struct object_store *s, const char *key)
{
    struct t4_slice name = slice_str(key);

    EXPECT(object_remove(s, &name, 1, 0, &error) == T4_OK);
}

static inline const char *
slot_name(uint64_t slot)
{
    static _Thread_local char key[SLOT_KEY_BYTES];

    slot_key(key, slot);
    return key;
}

static inline struct lock_object
lock_of(struct object_store *s, struct branch_folder folder)
{
    struct lock_object l;

    EXPECT(lock_decode(fetch(s, KEY(folder, LOCK_KEY)), &l) == T4_OK);
    return l;
}

static inline struct site_object
site_of(const struct bucket *b)
{
    struct site_object s = {0};

    site_decode(body_of(b, SITE_KEY), &s);
    return s;
}

static inline void
set_site(struct bucket *b, struct site_object s)
{
    s.counter = site_of(b).counter + 1;
    site_set_other(&s, object_url(b == &east ? west.store : east.store));
    PUT(b->store, SITE_KEY, site_encode, &s);
}

static inline void
note_damage(void *arg, const char *object, const char *what)
{
    (void)arg;
    error_set(&error, T4_E_CORRUPT, "%s %s", object, what);
}

static inline void
ignore_note(void *arg, const char *what)
{
    (void)arg, (void)what;
}

/* The judgement of t4 verify, which must find no damage. */
static inline struct verify_result
verified(struct object_store *s, struct branch_folder folder)
{
    struct verify_options o = {&env, object_view(s, folder), .parallel = 1,
                               .bad = note_damage, .note = ignore_note};
    struct verify_result r;

    EXPECT(verify_store(&o, &r, &(struct error){0}) == T4_OK && r.bad == 0);
    object_close(o.store);
    return r;
}

/* --- a database --------------------------------------------------------------------- */

#define SLOTS_MAX 100

struct db {
    struct object_store *store; /* of main */
    struct branch_folder folder;
    struct lock_object lock;
    struct manifest_object m;
    struct branch_line line[4];
    struct registry registry; /* but its lines are above */
    struct entry last;
    struct chain_floor end;
    struct archive_slot slot[SLOTS_MAX];
    char part[8][3][SST_KEY_BYTES]; /* the objects of each listed checkpoint */
};

struct family {
    struct db main, side, deep;
};

#define DB_PUT(d, key, encode, value)                                                    \
    PUT((d)->store, KEY((d)->folder, key), encode, value)

static inline void
db_put_lock(struct db *d)
{
    put_u64le(d->lock.put_id, ++d->lock.counter);
    DB_PUT(d, LOCK_KEY, lock_encode, &d->lock);
}

static inline void
db_put_manifest(struct db *d)
{
    put_u64le(d->m.put_id, ++d->m.counter);
    DB_PUT(d, MANIFEST_KEY, manifest_encode, &d->m);
}

static inline void
db_put_registry(struct db *d)
{
    put_u64le(d->registry.put_id, ++d->registry.counter);
    d->registry.line = d->line;
    DB_PUT(d, REGISTRY_KEY, registry_encode, &d->registry);
}

/* Fills a slot with one entry, or with a fence if that is empty. */
static inline void
db_put_slot(struct db *d, uint64_t slot, uint64_t term, struct t4_slice entry)
{
    struct segment s = {
        d->m.cluster_id,         d->m.lineage,       d->m.generation, term, .writer = 3,
        .fence = entry.len == 0, .rule = RULE_OBJECT};
    struct buffer raw = {0}, packed = {0};

    if (!s.fence) {
        segment_entry_append(&raw, entry);
        compress_append(&packed, buffer_slice(&raw));
        s.raw_bytes = (uint32_t)raw.len;
        s.payload = buffer_slice(&packed);
        s.first_index = s.last_index = d->last.index;
        s.committed = d->last.index - 1;
        memcpy(s.previous, d->end.hash, HASH_BYTES);
    }
    DB_PUT(d, slot_name(slot), objectlog_encode_segment, &s);
    d->slot[slot] = (struct archive_slot){s.fence || term < d->m.term, slot, term,
                                          .first_index = s.first_index,
                                          .first_revision = d->last.revision};
    sha256(buffer_slice(&text), d->slot[slot].hash);
    buffer_free(&raw);
    buffer_free(&packed);
}

static inline void
db_lead(struct db *d)
{
    d->end.term = d->m.term = ++d->lock.term;
    d->lock.released = false;
    db_put_lock(d);
    db_put_manifest(d);
    db_put_slot(d, d->end.next_slot++, d->m.term, slice_str(""));
}

static inline void
db_release(struct db *d)
{
    d->lock.released = true;
    d->lock.released_index = d->last.index;
    d->lock.released_revision = d->last.revision;
    db_put_lock(d);
}

static inline void
db_write(struct db *d, const char *key, const char *value)
{
    struct entry *e = &d->last;
    struct buffer entry = {0};
    bool has_eras = d->m.eras.n > 0 && e->term != d->m.term;

    *e = (struct entry){e->index + 1,   d->m.term,    e->revision + 1,
                        e->time_ms + 1, ENTRY_NORMAL, .mutations = 1u + has_eras};
    entry_encode_head(&entry, e);
    d->m.eras.term = e->term;
    if (has_eras)
        eras_add_to_entry(&entry, &d->m.eras);
    entry_add(&entry, &(struct mutation){SPACE_KEYS, 0, slice_str(key), slice_str(value),
                                         e->revision, 1, 0});
    db_put_slot(d, d->end.next_slot, e->term, buffer_slice(&entry));
    memcpy(d->end.hash, d->slot[d->end.next_slot++].hash, HASH_BYTES);
    d->end.last_index = e->index;
    buffer_free(&entry);
}

/* Lists a checkpoint with this run at the end of the log. */
static inline void
db_list(struct db *d, struct checkpoint_run run, int64_t restored)
{
    struct manifest_object *m = &d->m;
    const struct entry *e = &d->last;

    m->newest = (struct checkpoint_object){
        m->cluster_id, m->lineage, m->generation, m->term, e->index,
        e->revision,   -1,         e->time_ms,    d->end,  1,
        {run}};
    checkpoint_key(d->part[0][0], m->term, e->revision, e->index);
    DB_PUT(d, d->part[0][0], checkpoint_encode, &m->newest);
    memmove(m->checkpoint + 1, m->checkpoint, m->n_checkpoints++ * sizeof *m->checkpoint);
    m->checkpoint[0] = (struct checkpoint_name){
        m->term, e->index, e->time_ms, e->revision, .restore = {restored, restored}};
    sha256(buffer_slice(&text), m->checkpoint[0].sha256);
}

static inline void
db_checkpoint(struct db *d, int64_t restored)
{
    struct run_index run = {
        .last_index = d->last.index, .last_revision = d->last.revision, .is_base = true};
    struct checkpoint_run name = {
        .term = d->m.term, .index = d->last.index, .is_base = true};
    struct version v = {(uint64_t)d->last.revision, .create_revision = 2, .version = 1};
    struct sst_writer *w = sst_writer_new(NULL);
    struct buffer key = {0}, value = {0};
    struct sst_info info;

    memmove(d->part + 1, d->part, sizeof d->part - sizeof *d->part);
    record_key_encode(&key, slice_str("kk"), v.stamp);
    record_value_encode(&value, buffer_slice(&key), &v);
    buffer_clear(&text);
    EXPECT(sst_writer_add(w, buffer_slice(&key), buffer_slice(&value), &error) == T4_OK &&
           sst_writer_finish(w, &text, &info, &error) == T4_OK &&
           run_index_add(&run, &info, name.term, name.index, &error) == T4_OK);
    name.bytes = info.object_bytes;
    sst_key(d->part[0][1], info.sha256, name.term, name.index);
    put(d->store, KEY(d->folder, d->part[0][1]), buffer_slice(&text));
    buffer_clear(&text);
    run_index_encode(&text, &run);
    sha256(buffer_slice(&text), name.sha256);
    run_key(d->part[0][2], name.sha256, name.term, name.index);
    put(d->store, KEY(d->folder, d->part[0][2]), buffer_slice(&text));
    db_list(d, name, restored);
    db_put_manifest(d);
    run_index_free(&run);
    sst_writer_free(w);
    buffer_free(&key);
    buffer_free(&value);
}

static inline void
db_restore(struct db *d)
{
    struct new_era era = {&d->m.eras, ERA_RESTORE, .after_term = d->last.term};

    draw(NULL, era.id, sizeof era.id);
    d->end.last_index = ++d->last.index;
    d->last.revision += 1000;
    d->m.generation++;
    if (d->m.eras.n > 0)
        eras_begin_with(&era, &d->last);
    d->last.term = 0; /* so the next entry has the eras */
    db_checkpoint(d, 2);
}

static inline void
db_archive(struct db *d)
{
    struct archive a = {d->m.cluster_id, d->m.lineage, d->m.floor, .end = d->end};
    struct buffer bytes = {0};
    char key[ARCHIVE_KEY_BYTES];

    archive_begin(&bytes, &a);
    for (struct archive_slot *s = d->slot + a.begin.next_slot;
         s < d->slot + d->end.next_slot; s++)
        if (s->skipped) {
            archive_add_skipped(&a, s);
        } else {
            archive_add_segment(&bytes, &a, s, fetch(d->store, slot_name(s->slot)));
            erase(d->store, slot_name(s->slot));
        }
    archive_end(&bytes, &a);
    archive_key(key, a.begin.next_slot, d->end.next_slot - 1);
    put(d->store, key, buffer_slice(&bytes));
    d->m.floor = d->end;
    db_put_manifest(d);
    archive_free(&a);
    buffer_free(&bytes);
}

static inline t4_status
note_key(void *keys, struct t4_slice key, const struct t4_object_info *info)
{
    (void)info;
    buffer_printf(keys, "%.*s%c", (int)key.len, (const char *)key.data, 0);
    return T4_OK;
}

/* Deletes the objects with this prefix, except archives that reach the slot `kept`. */
static inline void
erase_below(struct object_store *s, const char *prefix, uint64_t kept)
{
    struct buffer keys = {0};
    uint64_t first, last;

    EXPECT(object_list(s, slice_str(prefix), slice_str(""), 1000, 0, note_key, &keys,
                       &error) == T4_OK);
    for (size_t at = 0; at < keys.len; at += strlen((char *)keys.data + at) + 1)
        if (!archive_key_parse(slice_str((char *)keys.data + at), &first, &last) ||
            last < kept)
            erase(s, (char *)keys.data + at);
    buffer_free(&keys);
}

/* Gives up all before the newest checkpoint, except what the first branch has pinned. */
static inline void
db_forget(struct db *d)
{
    for (; d->m.n_checkpoints > 1; d->m.n_checkpoints--)
        for (size_t i = d->m.n_checkpoints - 1, k = 0; k < 3; k++)
            if (d->m.checkpoint[i].index != d->line[0].checkpoint.index)
                erase(d->store, d->part[i][k]);
    d->m.archive = d->m.newest.place;
    db_put_manifest(d);
    erase_below(d->store, "log/", d->m.archive.next_slot);
}

static inline void
db_create(struct db *d, struct object_store *store, uint64_t lineage,
          uint32_t data_format)
{
    *d = (struct db){store,
                     .lock = {data_format, 7, lineage, .holder = 3, .address = "a:1",
                              .rule = RULE_OBJECT},
                     .m = {.cluster_id = 7, .lineage = lineage, .generation = 1},
                     .last.revision = 1};
    if (data_format >= DATA_FORMAT_ERAS)
        eras_found(&d->m.eras, 7, lineage, 2, 1);
    DB_PUT(d, CLUSTER_KEY, cluster_encode,
           (&(struct cluster_object){7, lineage, WINDOW_MAX}));
    db_lead(d);
}

/* Forks at the newest checkpoint. */
static inline void
db_fork(struct db *parent, struct db *d, struct branch_folder folder, const char *name)
{
    const struct checkpoint_object *c = &parent->m.newest;
    struct branch_line line = {.id = folder.id,
                               .state = BRANCH_READY,
                               .revision = c->revision,
                               .checkpoint = parent->m.checkpoint[0]};
    struct ancestry_step step = {.id = folder.id, .term = parent->m.term};
    struct ancestry above = {0};

    strcpy(line.name, strcpy(step.name, name));
    *d = (struct db){
        parent->store,
        folder,
        parent->lock,
        parent->m,
        .last = {.index = c->index, .revision = c->revision, .time_ms = c->time_ms},
        .end = {.term = step.term, .last_index = c->index}};
    d->lock.lineage = d->m.lineage = folder.id;
    d->lock.released_index = d->lock.released_revision = d->m.n_checkpoints = 0;
    d->m.floor = d->m.archive = d->end;
    ancestry_decode(fetch(d->store, KEY(parent->folder, INHERITS_KEY)), &above);
    buffer_clear(&text);
    ancestry_encode(&text, &above, &step);
    ancestry_free(&above);
    put(d->store, KEY(folder, INHERITS_KEY), buffer_slice(&text));
    db_list(d, c->run[0], 0);
    db_put_registry(d);
    DB_PUT(d, CLUSTER_KEY, cluster_encode,
           (&(struct cluster_object){7, folder.id, WINDOW_MAX}));
    db_lead(d);
    parent->line[parent->registry.n++] = line;
    db_put_registry(parent);
}

static inline void
db_mark(struct db *d, enum move_state move)
{
    d->lock.move = move;
    strcpy(d->lock.moved, "side");
    db_release(d);
}

/* Each letter is a step.  Capitals are those of the branch `side`. */
static inline void
play(struct family *f, const char *story)
{
    for (; *story != '\0'; story++) {
        struct db *d = *story < 'a' ? &f->side : &f->main,
                  *child = *story < 'a' ? &f->deep : &f->side;
        struct branch_folder folder = *story < 'a' ? DEEP : SIDE;

        switch (*story | ' ') {
        case 'w': db_write(d, "k", "v"); break;
        case 'l': db_lead(d); break;
        case 'o':
            db_put_slot(d, d->end.next_slot++, d->m.term - 1,
                        slice_str("an old leader's"));
            break;
        case 'e':
            db_put_slot(d, d->end.next_slot + 2, d->m.term - 1,
                        slice_str("after the end"));
            break;
        case 's': db_release(d); break;
        case 'c': db_checkpoint(d, 0); break;
        case 'r': db_restore(d); break;
        case 'a': db_archive(d); break;
        case 'g': db_forget(d); break;
        case 'p': db_mark(d, MOVE_PROMOTED); break;
        case 'f': db_fork(d, child, folder, *story < 'a' ? "deep" : "side"); break;
        case 'h': /* a fork begins */
            d->line[d->registry.n++] =
                (struct branch_line){.id = 0x99, .checkpoint = d->m.checkpoint[0]};
            db_put_registry(d);
            break;
        case 'x': /* the child's removal begins */
            d->line[0].state = BRANCH_REMOVING;
            db_put_registry(d);
            db_mark(child, MOVE_REMOVED);
            erase_below(d->store, KEY(folder, "wal/"), 0);
            erase_below(d->store, KEY(folder, "checkpoint/"), 0);
            break;
        case 'u': /* and ends */
            DB_PUT(d, REMOVED_KEY, removed_ids_encode,
                   (&(struct removed_ids){{d->line[0].id}, 1}));
            [[fallthrough]];
        case 'v': /* or it vanishes, as after a re-seed */
            d->line[0] = d->line[--d->registry.n];
            db_put_registry(d);
            erase_below(d->store, KEY(folder, ""), 0);
            break;
        default: fail_msg("no such step: %c", *story);
        }
    }
}

/* --- two sites ---------------------------------------------------------------------- */

static struct family family; /* in the east */
static struct objectlog *west_site;

/* The east gets a new database with this story, and the west becomes its empty standby. */
static inline void
begin(const char *story)
{
    east.items.n = west.items.n = 0;
    east.check = west.check = NULL;
    set_trap((struct trap){0});
    first_flaw[0] = '\0';
    db_create(&family.main, east.store, 9, DATA_FORMAT_NEWEST);
    play(&family, story);
    set_site(&west, (struct site_object){.role = SITE_STANDBY});
}

static inline struct follower *
new_follower(uint64_t keep_ns)
{
    return follower_new(&(struct follower_options){&env, east.store, west.store,
                                                   west_site, .keep_ns = keep_ns});
}

/* One round of a new follower. */
static inline t4_status
follow(struct follower_progress *p)
{
    struct follower *f = new_follower(0);
    t4_status status = follower_round(f, false, p, &error);

    follower_free(f);
    return status;
}

static inline int
bed_begin(void **state)
{
    static const struct t4_object_ops ops = {
        sizeof ops,  .close = bucket_close, bucket_put, bucket_get,
        bucket_head, bucket_remove,         bucket_list};

    (void)state;
    log_configure((enum log_level)0, LOG_FORMAT_TEXT);
    env = *env_posix();
    env.boot_ns = env.wall_ns = read_clock;
    env.random = draw;
    is_test_thread = true;
    mutex_init(&bed_lock);
    scratch_make_in_memory(scratch, sizeof scratch, "t4-sites");
    object_detour(east.store = open_folder("east"), &ops, (void *)&east);
    object_detour(west.store = open_folder("west"), &ops, (void *)&west);
    west_site =
        objectlog_new(&(struct objectlog_options){.env = &env, .store = west.store});
    return 0;
}

static inline int
bed_end(void **state)
{
    (void)state;
    objectlog_close(west_site);
    object_close(east.store);
    object_close(west.store);
    for (struct item *i; (i = newest_item) != NULL; mem_free(i))
        newest_item = i->older;
    buffer_free(&text);
    scratch_remove(scratch);
    return 0;
}

/* An argument selects tests by a pattern. */
#define RUN_TESTS(tests, argv)                                                           \
    (cmocka_set_test_filter((argv)[1]), cmocka_run_group_tests(tests, bed_begin, bed_end))

#endif
