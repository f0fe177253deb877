/*
 * inventory.c - finds the objects that a manifest reaches, and judges each.
 *
 * A leader may delete any of them meanwhile, so a fault here is only a suspicion.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/memory.h"
#include "data/scrub/inventory_int.h"
#include "format/archive.h"
#include "format/codec/codec.h"
#include "format/servers.h"
#include "format/sst/sst.h"
#include "log/objectlog/newest.h"
#include "plugin/object/fate.h"
#include "plugin/object/seal.h"

#define RAW_SLOTS_MAX 100000u /* there are 64 or so, unless archives fail */

/* A handle for any database of the family. */
static struct objectlog *
scrub_open_folder(const struct scrub_options *o, struct branch_folder folder)
{
    return objectlog_new(
        &(struct objectlog_options){.env = o->env,
                                    .store = object_view(o->store, folder),
                                    .timeout_ns = o->timeout_ns});
}

/* --- one object --------------------------------------------------------------------- */

static bool
goes_on(const struct inventory *v)
{
    return v->status == T4_OK && v->n_faults < SCRUB_SUSPECTS_MAX;
}

/* Takes the status of a request or a decoder.  Returns whether it is OK. */
static bool
judge(struct inventory *v, const struct store_damage *d, t4_status status)
{
    struct fault *f = &v->fault[v->n_faults];

    if (status == T4_OK || !goes_on(v))
        return status == T4_OK;
    if (status != T4_E_NOTFOUND && status != T4_E_CORRUPT && status != T4_E_UNSUPPORTED) {
        v->status = status;
        return false;
    }
    *f = (struct fault){.damage = *d};
    f->damage.is_missing = status == T4_E_NOTFOUND;
    memcpy(f->suspect, d->key, sizeof f->suspect);
    v->n_faults++;
    return false;
}

static bool
require(struct inventory *v, const struct store_damage *d, bool is_right)
{
    return judge(v, d, is_right ? T4_OK : T4_E_CORRUPT);
}

static t4_status
get(struct inventory *v, struct objectlog *log, const char *key, size_t limit)
{
    t4_status status = objectlog_fetch(log, key, limit, &v->object, &v->error);

    v->requests++;
    v->bytes += status == T4_OK ? v->object.len : 0;
    return status;
}

static bool
lists_any(struct inventory *v, struct objectlog *log, const char *prefix)
{
    bool is_listed = false;

    v->requests++;
    v->status = objectlog_list(log, prefix, "", object_note_any, &is_listed, &v->error);
    return is_listed;
}

/* Outages, timeouts and throttling have other statuses, and may last for one key alone. */
static bool
is_refusal(t4_status status)
{
    return status == T4_E_DENIED || status == T4_E_INVALID;
}

t4_status
scrub_get_hint(const struct scrub_options *o, struct branch_folder folder,
               const char *key, struct buffer *out, struct error *error)
{
    struct objectlog *log = scrub_open_folder(o, folder);
    t4_status status = objectlog_fetch(log, key, OBJECT_TEXT_MAX, out, error);

    if (status != T4_OK) {
        if (is_refusal(status)) /* archived, or sealed with a key that is gone? */
            status = objectlog_fetch(log, MANIFEST_KEY, OBJECT_TEXT_MAX, out, error);
        buffer_clear(out);
    }
    objectlog_close_with_view(log);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

/* An unreachable parent does not mean that a file is damaged, so the scrub skips its files. */
static bool
is_out_of_reach(const struct inventory *v, const char *key)
{
    uint8_t sha256[SHA256_BYTES];
    uint64_t term, index;

    return object_parent_is_away(v->options->store) &&
           (sst_key_parse(slice_str(key), sha256, &term, &index) ||
            run_key_parse(slice_str(key), sha256, &term, &index)) &&
           object_is_inherited(v->options->store, term);
}

/* A store may miss an object for minutes, so a listing must agree (I8). */
static bool
fetch(struct inventory *v, struct objectlog *log, const struct store_damage *d,
      size_t limit)
{
    t4_status status = goes_on(v) && !is_out_of_reach(v, d->key)
                           ? get(v, log, d->key, limit)
                           : T4_E_CANCELLED;

    if (status != T4_OK && is_out_of_reach(v, d->key))
        return false;
    /* Bad credentials would hit the manifest too, and have not just been renewed. */
    if (is_refusal(status) && strcmp(d->key, MANIFEST_KEY) != 0) {
        if (get(v, v->log, MANIFEST_KEY, OBJECT_TEXT_MAX) != T4_OK)
            return judge(v, d, status);
        if (is_refusal(status = get(v, log, d->key, limit))) {
            require(v, d, false);
            v->fault[v->n_faults - 1].is_unreadable = true;
            v->refusal = v->error;
            return false;
        }
    }
    if (status == T4_E_NOTFOUND && lists_any(v, log, d->key))
        status = error_set(&v->error, T4_E_UNAVAILABLE,
                           "the store lists %s, but does not return it", d->key);
    return judge(v, d, status);
}

/* Listings of a branch do not show what it inherits, so ask the database that wrote it. */
static bool
fetch_hashed(struct inventory *v, const struct store_damage *d, uint64_t term,
             const uint8_t sha256[SHA256_BYTES], size_t limit)
{
    const struct ancestry *a;
    struct objectlog *owner;
    bool is_there;

    CHECK(object_ancestry(v->options->store, &a, &v->error) == T4_OK);
    owner = scrub_open_folder(v->options, ancestry_owner(a, term));
    is_there = fetch(v, term > ancestry_inherited(a) ? v->log : owner, d, limit);
    objectlog_close_with_view(owner);
    return is_there && require(v, d, sha256_is(buffer_slice(&v->object), sha256));
}

static bool
is_ours(const struct inventory *v, uint64_t cluster_id, uint64_t lineage)
{
    return cluster_id == v->manifest.cluster_id && lineage == v->manifest.lineage;
}

static bool
read_segment(struct inventory *v, const struct store_damage *d, struct segment *s)
{
    return fetch(v, v->log, d, SEGMENT_OBJECT_MAX) &&
           judge(v, d, segment_decode(buffer_slice(&v->object), s)) &&
           require(v, d, is_ours(v, s->cluster_id, s->lineage));
}

/* Only an archive tells which slots below the floor must stay filled (I6). */
static void
read_fences(struct inventory *v, const char *archive, const struct archive *a)
{
    uint32_t first = v->n_faults;

    for (const struct archive_slot *s = a->slot; s < a->slot + a->n; s++) {
        struct store_damage d = {.kind = DAMAGED_SEGMENT, .slot = s->slot};

        slot_key(d.key, s->slot);
        if (s->skipped)
            read_segment(v, &d, &(struct segment){0});
    }
    while (first < v->n_faults)
        memcpy(v->fault[first++].suspect, archive, SCRUB_KEY_BYTES);
}

static void
read_archive(struct inventory *v, struct store_damage *d)
{
    struct archive a;
    uint64_t last;
    bool is_right;

    archive_key_parse(slice_str(d->key), &d->slot, &last);
    if (!fetch(v, v->log, d, ARCHIVE_OBJECT_MAX) ||
        !judge(v, d, archive_decode(slice_str(d->key), buffer_slice(&v->object), &a)))
        return;
    is_right = is_ours(v, a.cluster_id, a.lineage) && a.begin.next_slot == d->slot &&
               a.end.next_slot == last + 1 &&
               archive_has_its_hashes(&a, buffer_slice(&v->object));
    if (require(v, d, is_right))
        read_fences(v, d->key, &a);
    archive_free(&a);
}

void
inventory_read(struct inventory *v, const struct item *item)
{
    struct store_damage d = {0};
    uint8_t sha256[SHA256_BYTES];
    uint64_t term, index;

    if (item->kind == DAMAGED_FILE)
        memcpy(&d, v->runs.data + item->run * sizeof d, sizeof d);
    d.kind = item->kind;
    d.is_needed = item->is_needed;
    memcpy(d.key, item->key, sizeof d.key);
    if (sst_key_parse(slice_str(d.key), sha256, &term, &index))
        fetch_hashed(v, &d, term, sha256, STORE_OBJECT_MAX);
    else if (slot_key_parse(slice_str(d.key), &d.slot))
        read_segment(v, &d, &(struct segment){0});
    else
        read_archive(v, &d);
    buffer_free(&v->object);
}

/* --- the items ---------------------------------------------------------------------- */

static struct item *
find_item(const struct inventory *v, size_t n_sorted, const char *key)
{
    return n_sorted > 0 ? bsearch(key, v->item, n_sorted, sizeof *v->item, text_order)
                        : NULL;
}

static void
sort_items(struct inventory *v)
{
    if (v->n > 0)
        qsort(v->item, v->n, sizeof *v->item, text_order);
}

static void
add_item(struct inventory *v, const struct item *item)
{
    if (!item->is_needed && !v->with_history)
        return;
    array_make_room(v->item, v->n, v->capacity);
    v->item[v->n++] = *item;
}

static t4_status
note_listed(void *inventory, struct t4_slice key, const struct t4_object_info *)
{
    struct inventory *v = inventory;
    char text[SCRUB_KEY_BYTES];
    struct item *item;

    snprintf(text, sizeof text, "%.*s", (int)key.len, (const char *)key.data);
    if ((item = find_item(v, v->n, text)) != NULL)
        item->is_listed = true;
    return T4_OK;
}

static void
walk(struct inventory *v, struct objectlog *log, const char *prefix, const char *after,
     t4_list_fn *fn, void *arg)
{
    v->requests++;
    if (v->status == T4_OK)
        v->status = objectlog_walk(log, prefix, after, fn, arg, &v->error);
}

/* --- the small objects -------------------------------------------------------------- */

#define RECORD(name) (&(struct store_damage){.key = {name}, .is_needed = true})

static bool
read_manifest(struct inventory *v)
{
    struct object_version known = newest_manifest_version(v->options->newest);
    const struct store_damage *d = RECORD(MANIFEST_KEY);

    return fetch(v, v->log, d, OBJECT_TEXT_MAX) &&
           judge(v, d, manifest_decode(buffer_slice(&v->object), &v->manifest)) &&
           judge(v, d, version_check(d->key, VERSION_OF(&v->manifest), known, &v->error));
}

/* A leader takes its term in the lock first, and we have read the manifest first. */
static void
read_lock(struct inventory *v)
{
    const struct store_damage *d = RECORD(LOCK_KEY);
    struct lock_object *l = &v->lock;

    v->is_retired =
        fetch(v, v->log, d, OBJECT_TEXT_MAX) &&
        judge(v, d, lock_decode(buffer_slice(&v->object), l)) &&
        require(v, d,
                is_ours(v, l->cluster_id, l->lineage) && l->term >= v->manifest.term) &&
        l->move != MOVE_NONE && l->move != MOVE_STANDBY;
}

static void
read_cluster(struct inventory *v)
{
    const struct store_damage *d = RECORD(CLUSTER_KEY);
    struct cluster_object c;

    if (fetch(v, v->log, d, OBJECT_TEXT_MAX) &&
        judge(v, d, cluster_decode(buffer_slice(&v->object), &c)))
        require(v, d, is_ours(v, c.cluster_id, c.lineage));
}

static void
read_registry(struct inventory *v, struct objectlog *log, bool is_needed)
{
    const struct store_damage d = {.key = REGISTRY_KEY, .is_needed = is_needed};

    if (!fetch(v, log, &d, BRANCH_OBJECT_MAX) ||
        !judge(v, &d, registry_decode(buffer_slice(&v->object), &v->registry)))
        registry_free(&v->registry);
}

/* A branch starts only with its ancestry, and with its parent's registry. */
static bool
read_descent(struct inventory *v)
{
    const struct store_damage *d = RECORD(INHERITS_KEY);
    struct ancestry a = {0};
    bool is_known = fetch(v, v->log, d, BRANCH_OBJECT_MAX) &&
                    judge(v, d, ancestry_decode(buffer_slice(&v->object), &a));

    if (is_known) {
        struct objectlog *parent =
            scrub_open_folder(v->options, ancestry_owner(&a, ancestry_inherited(&a)));

        read_registry(v, parent, true);
        objectlog_close_with_view(parent);
    }
    ancestry_free(&a);
    return is_known;
}

/*
 * An outside branch has `inherits` for as long as it has a KEPT line.  A detach removes the line
 * first.  If a recovery needs the parent, its files show that.
 */
static void
read_parentage(struct inventory *v)
{
    const struct store_damage d = {.key = INHERITS_KEY};
    uint32_t before = v->n_faults;
    struct ancestry a = {0};
    bool is_lost = !fetch(v, v->log, &d, BRANCH_OBJECT_MAX) ||
                   !judge(v, &d, ancestry_decode(buffer_slice(&v->object), &a));
    uint32_t after = v->n_faults;

    ancestry_free(&a);
    read_registry(v, v->log, false);
    if (is_lost && v->n_faults == after && registry_kept_line(&v->registry) == NULL)
        v->n_faults = before;
}

/* An outside branch gets a key for names only with its first file.  Without one, a listing of files fails. */
static bool
needs_name_key(struct inventory *v, struct objectlog *root)
{
    const struct checkpoint_object *c = &v->manifest.newest;
    bool has_file = false;

    if (c->n_runs == 0 || !seal_covers(object_url(v->options->store)))
        return false;
    return !object_is_inherited(v->options->store, c->run[0].term) ||
           objectlog_list(root, "run/", "", object_note_any, &has_file,
                          &(struct error){}) != T4_OK ||
           has_file;
}

/* These two serve the whole family.  False: no file can be found. */
static bool
read_shared(struct inventory *v)
{
    struct objectlog *root = scrub_open_folder(v->options, (struct branch_folder){0, 0});
    bool has_names = !needs_name_key(v, root) ||
                     fetch(v, root, RECORD(SEAL_NAMES_KEY), OBJECT_TEXT_MAX);

    if (v->object.len > 0) /* it may be a secret */
        memset(v->object.data, 0, v->object.len);
    if (v->options->is_tenant && object_folder(v->options->store).id == 0)
        fetch(v, root, RECORD(FLEET_KEY), OBJECT_TEXT_MAX);
    objectlog_close_with_view(root);
    return has_names;
}

/* False: the other objects cannot be judged. */
static bool
read_records(struct inventory *v)
{
    bool is_branch = object_folder(v->options->store).id != 0;
    bool leads = v->options->newest != NULL;

    if (!read_manifest(v)) {
        if (leads && v->status == T4_OK)
            v->status =
                error_set(&v->error, T4_E_UNAVAILABLE, "the manifest is unusable");
        return false;
    }
    if (!leads)
        read_lock(v);
    read_cluster(v);
    if (is_branch && !read_descent(v))
        return false;
    /* Main has a registry from its first fork on. */
    if (!is_branch && object_is_outside(v->options->store))
        read_parentage(v);
    else if (goes_on(v) && (is_branch || lists_any(v, v->log, BRANCHES_PREFIX "0")))
        read_registry(v, v->log, false);
    return read_shared(v);
}

/* --- checkpoints -------------------------------------------------------------------- */

static void
add_run(struct inventory *v, const struct store_damage *d, uint64_t inherited)
{
    const struct store_damage *known = (const void *)v->runs.data;
    size_t n_runs = v->runs.len / sizeof *d, n_sorted = v->n;
    struct item item = {
        .kind = DAMAGED_FILE, .is_needed = d->is_needed, .run = (uint32_t)n_runs};
    struct run_index run;

    for (size_t i = 0; i < n_runs; i++)
        if (strcmp(known[i].key, d->key) == 0)
            return;
    buffer_append(&v->runs, d, sizeof *d);
    if (!fetch_hashed(v, d, d->run.term, d->run.sha256, RUN_OBJECT_MAX) ||
        !judge(v, d, run_index_decode(buffer_slice(&v->object), &run, &v->error)))
        return;
    for (size_t k = 0; k < run.n; k++) {
        const struct run_sst *file = &run.sst[k];

        sst_key(item.key, file->info.sha256, file->term, file->index);
        item.is_inherited = file->term <= inherited;
        if (find_item(v, n_sorted, item.key) == NULL)
            add_item(v, &item);
    }
    run_index_free(&run);
    sort_items(v);
}

/* The manifest has a copy of the newest, so no recovery needs a checkpoint's own object. */
static void
add_checkpoint(struct inventory *v, const struct checkpoint_name *name,
               uint64_t inherited)
{
    struct store_damage d = {.kind = DAMAGED_CHECKPOINT};
    struct checkpoint_object c;

    checkpoint_key(d.key, name->term, name->revision, name->index);
    if (!fetch(v, v->log, &d, OBJECT_TEXT_MAX) ||
        !require(v, &d, sha256_is(buffer_slice(&v->object), name->sha256)) ||
        !judge(v, &d, checkpoint_decode(buffer_slice(&v->object), &c)))
        c.n_runs = 0;
    d.kind = DAMAGED_RUN;
    d.is_needed = name == v->manifest.checkpoint;
    if (d.is_needed)
        c = v->manifest.newest;
    for (uint32_t i = 0; i < c.n_runs; i++) {
        d.run = c.run[i];
        run_key(d.key, d.run.sha256, d.run.term, d.run.index);
        add_run(v, &d, inherited);
    }
}

/* One truncated file fails a directory store's listing.  We then ask for each file. */
static void
list_files(struct inventory *v, struct objectlog *owner)
{
    if (v->status != T4_OK)
        return;
    walk(v, owner, "sst/", "", note_listed, v);
    if (v->status != T4_E_CORRUPT)
        return;
    v->status = T4_OK;
    for (struct item *item = v->item; item < v->item + v->n; item++) {
        ASSERT(item->kind == DAMAGED_FILE);
        v->requests += !item->is_listed;
        item->is_listed = item->is_listed || objectlog_would_list(v->log, item->key);
    }
}

/* No listing shows what an outside branch reads from its parent, which it may not list. */
static void
examine_inherited(struct inventory *v)
{
    const struct object_parent *parent = object_known_parent(v->options->store);

    for (size_t i = 0; parent != NULL && v->status == T4_OK && i < v->n; i++) {
        struct item *item = &v->item[i];
        uint8_t sha256[SHA256_BYTES];
        uint64_t term, index;

        if (item->is_listed || is_out_of_reach(v, item->key) ||
            !sst_key_parse(slice_str(item->key), sha256, &term, &index) ||
            term > parent->term)
            continue;
        v->requests += 2;
        item->is_listed = objectlog_would_list(v->log, item->key);
    }
}

static void
add_checkpoints(struct inventory *v, const struct ancestry *a)
{
    const struct manifest_object *m = &v->manifest;

    for (uint32_t i = 0; i < m->n_checkpoints && (i == 0 || v->with_history); i++)
        add_checkpoint(v, &m->checkpoint[i], ancestry_inherited(a));
    for (size_t i = 0; v->with_history && i < v->registry.n; i++) {
        const struct checkpoint_name *pin = &v->registry.line[i].checkpoint;

        if (pin->index != 0 && !manifest_lists(m, pin->term, pin->index))
            add_checkpoint(v, pin, ancestry_inherited(a));
    }
    for (size_t i = 0; v->n > 0 && i <= a->n; i++) {
        struct objectlog *owner = scrub_open_folder(
            v->options, ancestry_owner(a, i < a->n ? a->step[i].term : UINT64_MAX));

        list_files(v, owner);
        objectlog_close_with_view(owner);
    }
    examine_inherited(v);
}

/* --- the log ------------------------------------------------------------------------ */

static bool
needs_slot(const struct inventory *v, uint64_t slot)
{
    return slot >= v->manifest.newest.place.next_slot;
}

struct coverage {
    struct inventory *inventory;
    uint64_t next; /* the first slot that no listed archive has */
};

static void
note_gap(struct coverage *c, uint64_t end)
{
    struct store_damage d = {.kind = DAMAGED_ARCHIVE,
                             .slot = c->next,
                             .is_needed = needs_slot(c->inventory, end - 1)};

    archive_key(d.key, c->next, c->next);
    strchr(d.key, '-')[1] = '\0';
    if (c->next < end)
        judge(c->inventory, &d, T4_E_NOTFOUND);
}

static t4_status
note_archive(void *coverage, struct t4_slice key, const struct t4_object_info *info)
{
    /* A check must read an archive that the store has refused to list. */
    struct item item = {.kind = DAMAGED_ARCHIVE, .is_listed = info->length > 0};
    struct coverage *c = coverage;
    struct inventory *v = c->inventory;
    uint64_t first, last, floor = v->manifest.floor.next_slot;

    if (!archive_key_parse(key, &first, &last) || last < c->next || first >= floor ||
        c->next >= floor)
        return T4_OK;
    note_gap(c, first);
    archive_key(item.key, first, last);
    item.is_needed = needs_slot(v, last);
    add_item(v, &item);
    c->next = last + 1;
    return T4_OK;
}

static void
add_archives(struct inventory *v)
{
    const struct manifest_object *m = &v->manifest;
    struct coverage c = {v, m->archive.next_slot};

    if (!v->with_history && !needs_slot(v, c.next))
        c.next = m->newest.place.next_slot;
    if (c.next >= m->floor.next_slot)
        return;
    v->requests++;
    if (v->status == T4_OK)
        v->status = objectlog_walk_archives(v->log, note_archive, &c, &v->error);
    note_gap(&c, m->floor.next_slot);
}

/* Without a leader, only a released lock, or its copy, tells where the log must end. */
static uint64_t
find_end(struct inventory *v)
{
    const struct manifest_object *m = &v->manifest;
    struct chain_floor at =
        needs_slot(v, m->floor.next_slot) ? m->floor : m->newest.place;
    struct store_damage d = {.kind = DAMAGED_SEGMENT, .is_needed = true};
    struct segment s;

    if ((!v->lock.released && v->lock.move != MOVE_STANDBY) ||
        m->newest.index >= v->lock.released_index)
        return at.next_slot;
    for (; at.last_index < v->lock.released_index; at.next_slot++) {
        slot_key(d.key, d.slot = at.next_slot);
        if (!read_segment(v, &d, &s))
            break;
        if (s.term >= at.term && !s.fence)
            at.last_index = s.last_index;
        if (s.term > at.term)
            at.term = s.term;
    }
    return at.next_slot;
}

static void
add_segments(struct inventory *v)
{
    uint64_t end = v->options->end_slot != NULL ? *v->options->end_slot : find_end(v);
    uint64_t first = v->manifest.floor.next_slot;
    struct item item = {.kind = DAMAGED_SEGMENT};
    char after[SLOT_KEY_BYTES] = "";
    size_t before = v->n;

    if (end > first + RAW_SLOTS_MAX)
        first = end - RAW_SLOTS_MAX;
    for (uint64_t slot = first; slot < end; slot++) {
        slot_key(item.key, slot);
        item.is_needed = needs_slot(v, slot);
        add_item(v, &item);
    }
    sort_items(v);
    if (first > 0)
        slot_key(after, first - 1);
    if (v->n > before)
        walk(v, v->log, "wal/", after, note_listed, v);
}

struct inventory *
inventory_take(const struct scrub_options *o, bool with_history)
{
    struct inventory *v = mem_zalloc(sizeof *v);
    const struct ancestry *a;

    v->options = o;
    v->with_history = with_history;
    v->log = scrub_open_folder(o, object_folder(o->store));
    if (read_records(v) &&
        judge(v, RECORD(INHERITS_KEY), object_ancestry(o->store, &a, &v->error))) {
        if (v->is_retired) /* only what its branches need is left */
            v->manifest.n_checkpoints = v->n_faults = 0;
        add_checkpoints(v, a);
        if (!v->is_retired) {
            add_archives(v);
            add_segments(v);
        }
    }
    buffer_free(&v->object);
    return v;
}

void
inventory_free(struct inventory *v)
{
    if (v == NULL)
        return;
    objectlog_close_with_view(v->log);
    registry_free(&v->registry);
    buffer_free(&v->runs);
    mem_free(v->item);
    mem_free(v);
}
