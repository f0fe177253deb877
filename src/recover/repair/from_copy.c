/*
 * from_copy.c - puts lost objects back from the other site of a primary and its standby.
 *
 * It writes only objects that never change, and the lists of branches.  The other steps make the rest anew.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/copier.h"
#include "format/archive.h"
#include "format/branch_limits.h"
#include "format/epoch.h"
#include "format/sst/sst.h"
#include "log/objectlog/compare.h"
#include "plugin/object/parent.h"
#include "recover/repair/repair_int.h"

#define PASSES 8u /* a checkpoint that is back may show that its runs are lost too */

struct pair {
    struct repair *own, *copy;
    struct copier *lister;
    bool takes_all;   /* a new manifest will name whatever is there */
    bool has_remains; /* the store still has one of the copy's objects */
    bool is_forked;
    uint64_t end_slot; /* the copy's slots from here on may belong to another history */
};

static bool
has_good_text(const struct pair *p, const struct repair *r, const struct stored *at)
{
    struct copier_object o = {.key = slice_str(at->key),
                              .cluster_id = p->copy->ids.cluster_id,
                              .lineage = p->copy->ids.lineage};

    return at->state == STORED_INTACT &&
           copier_object_is_good(&o, buffer_slice(&r->text));
}

/* Leaves a good object alone. */
static t4_status
put_back(struct pair *p, const char *key, struct error *error)
{
    struct stored own, copy;
    t4_status status = repair_read(p->own, key, STORE_OBJECT_MAX, &own, error);

    if (status != T4_OK || has_good_text(p, p->own, &own))
        return status;
    status = repair_read(p->copy, key, STORE_OBJECT_MAX, &copy, error);
    if (status != T4_OK || !has_good_text(p, p->copy, &copy))
        return status;
    if (own.state == STORED_INTACT)
        own.state = STORED_DAMAGED;
    status = repair_write(p->own, &own, buffer_slice(&p->copy->text),
                          "taken from the copy", error);
    /* The damaged object may be the parent's.  Readers prefer a copy in our own prefix. */
    if ((status == T4_E_PRECONDITION || status == T4_E_NOTFOUND) &&
        own.state == STORED_DAMAGED && object_known_parent(p->own->store) != NULL) {
        own.state = STORED_MISSING;
        status = repair_write(p->own, &own, buffer_slice(&p->copy->text),
                              "taken from the copy", error);
    }
    return status == T4_E_PRECONDITION ? T4_OK : status; /* a leader was faster */
}

/* Takes the store's ids from this object, if it is intact. */
static t4_status
read_ids(struct repair *r, const char *key, struct error *error)
{
    struct checkpoint_object c;
    struct segment s;
    struct archive a;
    struct stored at;
    t4_status status = repair_read(r, key, STORE_OBJECT_MAX, &at, error);
    struct t4_slice text = buffer_slice(&r->text);

    if (status != T4_OK || at.state != STORED_INTACT)
        return status;
    if (segment_decode(text, &s) == T4_OK) {
        repair_is_ours(r, s.cluster_id, s.lineage);
    } else if (checkpoint_decode(text, &c) == T4_OK) {
        repair_is_ours(r, c.cluster_id, c.lineage);
    } else if (archive_decode(slice_str(key), text, &a) == T4_OK) {
        repair_is_ours(r, a.cluster_id, a.lineage);
        archive_free(&a);
    }
    return T4_OK;
}

/* Without its ids, the store's intact objects would look damaged beside another database's copy. */
static t4_status
find_ids(struct pair *p, struct error *error)
{
    static const char *const prefixes[] = {"checkpoint/", "log/", "wal/"};
    t4_status status = T4_OK;

    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++) {
        struct object_cursor c = {.store = p->own->store,
                                  .prefix = slice_str(prefixes[i])};
        char key[IMAGE_KEY_BYTES];

        while (status == T4_OK && p->own->ids.cluster_id == 0 &&
               (status = copier_list_next(p->lister, &c, error)) == T4_OK &&
               !c.has_ended) {
            snprintf(key, sizeof key, "%.*s", (int)c.key.len, (const char *)c.key.data);
            status = read_ids(p->own, key, error);
        }
        object_cursor_free(&c);
    }
    return status;
}

/* --- what listings show ------------------------------------------------------------- */

typedef t4_status listed_fn(struct pair *p, const char *key, bool is_here,
                            struct error *error);

static t4_status
each_of_copy(struct pair *p, const char *prefix, listed_fn *fn, struct error *error)
{
    struct object_cursor own = {.store = p->own->store, .prefix = slice_str(prefix)},
                         copy = own;
    t4_status status = copier_list_next(p->lister, &own, error);

    copy.store = p->copy->store;
    while (status == T4_OK &&
           (status = copier_list_next(p->lister, &copy, error)) == T4_OK &&
           !copy.has_ended) {
        struct t4_slice name = buffer_slice(&copy.key);
        char key[IMAGE_KEY_BYTES];

        while (!own.has_ended && slice_compare(buffer_slice(&own.key), name) < 0)
            status = copier_list_next(p->lister, &own, error);
        snprintf(key, sizeof key, "%.*s", (int)name.len, (const char *)name.data);
        if (status == T4_OK)
            status = fn(p, key, slice_equal(buffer_slice(&own.key), name), error);
    }
    object_cursor_free(&own);
    object_cursor_free(&copy);
    return status;
}

static bool
read_segment(struct pair *p, struct repair *r, const char *key, struct segment *s)
{
    struct stored at;

    return repair_read(r, key, STORE_OBJECT_MAX, &at, &(struct error){0}) == T4_OK &&
           has_good_text(p, r, &at) && segment_decode(buffer_slice(&r->text), s) == T4_OK;
}

/*
 * Stops at a fence that has given up the copy's entries, because the leftovers after it may be the
 * same in both.  With a manifest, the eras show that.
 */
static t4_status
note_common_slot(struct pair *p, const char *key, bool is_here, struct error *error)
{
    struct segment s;
    uint64_t slot;

    (void)error;
    if (p->is_forked || !is_here || !slot_key_parse(slice_str(key), &slot))
        return T4_OK;
    p->end_slot = slot + 1;
    p->is_forked = p->own->manifest_at.state != STORED_INTACT &&
                   read_segment(p, p->own, key, &s) && s.fence && s.writer != 0 &&
                   read_segment(p, p->copy, key, &s) && !s.fence;
    return T4_OK;
}

/* After t4 forget or a re-seed, the two logs may have no slot in common. */
static bool
have_forked_eras(const struct pair *p)
{
    const struct copy_summary copy = copy_of_manifest(&p->copy->manifest);
    struct objectlog_options options = *objectlog_options(p->own->log);
    enum copy_relation relation = COPY_UNKNOWN;
    struct objectlog *log = NULL;
    struct error ignored = {0}; /* a log that cannot be read shows no fork */
    bool is_compared;

    options.assumed_lock = &p->own->lock;
    options.use = USE_EXAMINE;
    is_compared =
        p->own->manifest_at.state == STORED_INTACT && p->copy->manifest.eras.n > 0 &&
        objectlog_open(&options, &log, &(enum objectlog_found){0}, &ignored) == T4_OK &&
        objectlog_compare(log, &copy, &relation, &ignored) == T4_OK;
    objectlog_close(log);
    return is_compared && relation == COPY_FORKED;
}

/* A damaged slot shows no fork, so the one before it is compared.  Leaves its name in `key`. */
static t4_status
compare_last_slots(struct pair *p, char key[SLOT_KEY_BYTES], struct error *error)
{
    for (uint64_t slot = p->end_slot; slot-- > 0;) {
        struct stored own, copy;
        t4_status status;

        slot_key(key, slot);
        status = repair_read(p->own, key, STORE_OBJECT_MAX, &own, error);
        if (status == T4_OK)
            status = repair_read(p->copy, key, STORE_OBJECT_MAX, &copy, error);
        if (status != T4_OK || own.state == STORED_MISSING ||
            copy.state == STORED_MISSING)
            return status;
        if (has_good_text(p, p->own, &own) && has_good_text(p, p->copy, &copy)) {
            p->is_forked =
                !slice_equal(buffer_slice(&p->own->text), buffer_slice(&p->copy->text));
            break;
        }
    }
    return T4_OK;
}

/* A leader that began after a loss has filled the lost slots with something else. */
static t4_status
check_same_history(struct pair *p, struct error *error)
{
    char key[SLOT_KEY_BYTES];
    t4_status status = each_of_copy(p, "wal/", note_common_slot, error);

    p->is_forked = false;
    if (status == T4_OK)
        status = compare_last_slots(p, key, error);
    if (p->is_forked)
        return error_set(
            error, T4_E_INVALID,
            "the copy is not used, because it has another history: %s differs", key);
    p->is_forked = status == T4_OK && have_forked_eras(p);
    if (p->is_forked)
        return error_set(error, T4_E_INVALID,
                         "the copy is not used, because it has another history: this "
                         "store's log has gone on without its writes");
    /* Only its copier extends a standby's log. */
    if (p->own->lock.move != MOVE_STANDBY &&
        p->own->manifest.term <= p->copy->manifest.term)
        p->end_slot = UINT64_MAX;
    if (p->end_slot < p->own->manifest.floor.next_slot)
        p->end_slot = p->own->manifest.floor.next_slot;
    return status;
}

static t4_status
note_remains(struct pair *p, const char *key, bool is_here, struct error *error)
{
    (void)key, (void)error;
    p->has_remains |= is_here;
    return T4_OK;
}

/* The copier had begun on a re-seeded log, and the copy's manifest still describes the old one. */
static bool
is_of_unfinished_epoch(struct pair *p, const char *key)
{
    struct checkpoint_object c;
    struct checkpoint_name name;
    struct stored at;
    uint64_t slot = 0;

    if (checkpoint_key_parse(slice_str(key), &name.term, &name.revision, &name.index) &&
        repair_read(p->copy, key, OBJECT_TEXT_MAX, &at, &(struct error){0}) == T4_OK &&
        at.state == STORED_INTACT &&
        checkpoint_decode(buffer_slice(&p->copy->text), &c) == T4_OK)
        slot = c.place.next_slot;
    else
        slot_key_parse(slice_str(key), &slot);
    return epoch_of(slot) > epoch_of(p->copy->manifest.newest.place.next_slot);
}

static t4_status
put_back_if_needed(struct pair *p, const char *key, bool is_here, struct error *error)
{
    const struct manifest_object *m = &p->own->manifest;
    uint64_t first, last = 0;
    bool is_needed = p->takes_all;
    /* Without a manifest, verify cannot say which objects are damaged. */
    bool may_be_bad =
        !is_here || (p->takes_all && p->own->manifest_at.state != STORED_INTACT);

    if (slot_key_parse(slice_str(key), &last))
        is_needed |= last >= m->floor.next_slot;
    else if (archive_key_parse(slice_str(key), &first, &last))
        is_needed |= last >= m->archive.next_slot;
    return is_needed && may_be_bad && last < p->end_slot &&
                   !is_of_unfinished_epoch(p, key)
               ? put_back(p, key, error)
               : T4_OK;
}

/* --- what verify finds -------------------------------------------------------------- */

static const char *const kinds[] = {"sst/", "run/", "checkpoint/",
                                    "log/", "wal/", INHERITS_KEY};
#define N_KINDS (sizeof kinds / sizeof kinds[0])

/* Readers look for an inherited file only in the folder of the ancestor that wrote it. */
static t4_status
put_back_fault(struct pair *p, struct fault *f, struct error *error)
{
    struct branch_folder owner = object_folder(p->own->store);
    uint64_t term, index, changes = p->own->changes;
    uint8_t hash[SHA256_BYTES];
    const struct ancestry *a;
    struct pair above = *p;
    t4_status status;

    if (owner.id != 0 && (sst_key_parse(slice_str(f->key), hash, &term, &index) ||
                          run_key_parse(slice_str(f->key), hash, &term, &index))) {
        status = object_ancestry(p->own->store, &a, error);
        if (status != T4_OK) /* a later step makes a lost `inherits` anew */
            return status == T4_E_CORRUPT || status == T4_E_NOTFOUND ? T4_OK : status;
        owner = ancestry_owner(a, term);
    }
    if (owner.id == object_folder(p->own->store).id)
        return put_back(p, f->key, error);
    above.own = repair_new(p->own->run, p->own->store, owner);
    status = put_back(&above, f->key, error);
    f->is_mended |= p->own->changes > changes;
    repair_free(above.own);
    return status;
}

static t4_status
put_back_faults(struct pair *p, struct error *error)
{
    struct repair *r = p->own;
    uint64_t changes = UINT64_MAX;
    t4_status status = T4_OK;
    struct fault *f;

    /* Without it, none of a branch's files can be read, not even to put one back. */
    if (object_folder(r->store).id != 0)
        status = put_back(p, INHERITS_KEY, error);
    for (unsigned i = 0; i < (r->options->dry_run ? 1 : PASSES) && status == T4_OK &&
                         changes != r->changes;
         i++) {
        changes = r->changes;
        status = repair_find_faults(r, error);
        EACH (f, r->faults)
            for (size_t k = 0; k < N_KINDS && status == T4_OK; k++)
                if (slice_has_prefix(slice_str(f->key), slice_str(kinds[k])))
                    status = put_back_fault(p, f, error);
    }
    EACH (f, r->faults)
        if (!f->is_mended && r->lock.move == MOVE_STANDBY) /* no later step would */
            repair_tell(r, REPAIR_LOSS, "%s %s", f->key, f->what);
    return status;
}

static t4_status
put_back_all(struct pair *p, struct error *error)
{
    static const char *const lists[] = {REGISTRY_KEY, ENDPOINTS_KEY, BOUND_NAMES_KEY,
                                        SIZES_KEY};
    struct repair *own = p->own, *copy = p->copy;
    bool is_standby = own->lock.move == MOVE_STANDBY,
         has_manifest = own->manifest_at.state == STORED_INTACT;
    bool was_empty = own->ids.cluster_id == 0;
    t4_status status = find_ids(p, error);

    if (status != T4_OK)
        return status;
    if (store_role_check(&(struct role_facts){.url = object_url(copy->store),
                                              .wanted = IDS_OF(&own->ids),
                                              .found = IDS_OF(&copy->ids)},
                         USE_EXAMINE, error) != T4_OK)
        return T4_E_INVALID;
    own->ids = copy->ids;
    /* A primary's other site is a standby, even if it has lost every sign of that. */
    if (own->lock_at.state != STORED_INTACT && copy->lock_at.state == STORED_INTACT &&
        copy->lock.move == MOVE_NONE && own->run->site.counter == 0) {
        own->run->site.role = SITE_STANDBY;
        site_set_other(&own->run->site, object_url(copy->store));
    }
    if (own->lock_at.state != STORED_INTACT && site_follows(&own->run->site))
        return T4_OK; /* repair_once() says what to do */
    if (is_standby == (copy->lock.move == MOVE_STANDBY) && !lock_is_retired(&copy->lock))
        return error_set(error, T4_E_INVALID,
                         "%s is neither this store's standby nor its primary",
                         object_url(copy->store));
    /* The copy's log is useless without the checkpoint of each restore in it. */
    p->takes_all =
        !is_standby &&
        (!has_manifest || own->options->force ||
         manifest_restore_after(&copy->manifest, own->manifest.newest.index) != NULL);
    status = check_same_history(p, error);
    for (size_t i = 0; i < N_KINDS && status == T4_OK && !has_manifest; i++)
        status = each_of_copy(p, kinds[i], note_remains, error);
    /* Running servers put their ids into an emptied prefix. */
    was_empty |= !has_manifest && !p->has_remains;
    /*
     * Otherwise the store's own folders know better which branches exist.  The lists come first,
     * because a log without them looks like a whole database that has no branches.
     */
    for (size_t i = 0; i < sizeof lists / sizeof *lists && status == T4_OK && was_empty;
         i++)
        status = put_back(p, lists[i], error);
    for (size_t i = 0; i < N_KINDS && status == T4_OK; i++)
        status = each_of_copy(p, kinds[i], put_back_if_needed, error);
    return status == T4_OK && has_manifest && own->lock.move != MOVE_REMOVED
               ? put_back_faults(p, error)
               : status;
}

/* Appends its children to `queue`. */
static t4_status
repair_pair(struct pair *p, struct buffer *queue, struct error *error)
{
    uint64_t id = object_folder(p->own->store).id;
    const struct registry *registry;
    t4_status status = repair_read_roots(p->own, error);
    const struct role_facts facts = repair_role_facts(p->own);

    if (status == T4_OK)
        status = repair_read_roots(p->copy, error);
    if (status != T4_OK ||
        store_role_check(&facts, USE_PUT_BACK, &(struct error){0}) != T4_OK)
        return status;
    if (p->copy->manifest_at.state != STORED_INTACT)
        repair_tell(p->own, REPAIR_NOTE, "there is no copy of it in %s",
                    object_url(p->copy->store));
    else
        status = put_back_all(p, error);
    /* Each branch has a log of its own, which may still fit. */
    if ((status != T4_OK && !p->is_forked) ||
        objectlog_read_registry(p->own->log, &registry, &(struct error){0}) != T4_OK)
        return status;
    for (size_t i = 0; i < registry->n; i++)
        if (registry->line[i].name[0] != '\0')
            buffer_append(queue, &(struct branch_folder){id, registry->line[i].id},
                          sizeof(struct branch_folder));
    return status;
}

void
repair_from_copy(struct repair_run *run, struct object_store *store,
                 struct object_store *copy, struct branch_folder folder)
{
    struct copier *lister = copier_new(
        &(struct copier_options){.timeout_ns = run->options->set->lead.timeout_ns});
    struct buffer queue = {0};

    buffer_append(&queue, &folder, sizeof folder);
    for (size_t at = 0; at < queue.len; at += sizeof folder) {
        struct pair p = {.lister = lister};
        struct error error = {0};
        t4_status status;

        memcpy(&folder, queue.data + at, sizeof folder);
        p.own = repair_new(run, store, folder);
        p.copy = repair_new(run, copy, folder);
        status = repair_pair(&p, &queue, &error);
        if (p.is_forked)
            repair_tell(p.own, REPAIR_FORK, "%s", error.message);
        else if (status != T4_OK)
            repair_tell_error(p.own, &error);
        repair_free(p.own);
        repair_free(p.copy);
    }
    buffer_free(&queue);
    copier_free(lister);
}
