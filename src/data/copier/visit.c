/*
 * visit.c - brings a standby's copy of one database up to its source.
 *
 * The log never waits for a checkpoint's files.  Until they have arrived, the target's manifest has
 * the source's term and floor, but an older list of checkpoints.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "data/copier/follower_int.h"
#include "log/objectlog/compare.h"

#define ATTEMPTS 4
#define CONFIRM_NS (5 * SECOND) /* between listings of the target, while its log grows */

struct visit {
    struct follower *follower;
    struct followed *b;
    struct round r;
    uint64_t began_ns;
};

/* --- the target --------------------------------------------------------------------- */

static t4_status
read_stored(struct visit *v, const char *key, struct target_object *o)
{
    char room[IMAGE_KEY_BYTES];

    return copier_get_version(v->r.copier, image_key(room, v->b->image.folder, key),
                              &o->text, &o->version, v->r.error);
}

static void
begin_at(struct database_image *d, const struct chain_floor *place)
{
    d->end = *place;
    memset(d->last_slot, 0, HASH_BYTES);
    d->sample.index = d->eras.n = 0;
}

/* A damaged one is replaced, like a missing one. */
static t4_status
read_stored_registry(struct visit *v)
{
    struct followed *b = v->b;
    t4_status status = read_stored(v, REGISTRY_KEY, &b->registry_object);

    if (registry_decode(buffer_slice(&b->registry_object.text), &b->stored_registry) !=
        T4_OK)
        registry_free(&b->stored_registry);
    b->is_surveyed &= status == T4_OK;
    return status;
}

/* Reads what the target has, and where its chain ends. */
static t4_status
survey(struct visit *v)
{
    struct followed *b = v->b;
    struct database_image *d = &b->image;
    struct round r = {.copier = v->follower->reader,
                      .image = d,
                      .error = v->r.error,
                      .is_following = true};
    t4_status status = read_stored(v, MANIFEST_KEY, &b->manifest_object);

    memset(&b->stored, 0, sizeof b->stored);
    b->mirrored.term = b->checked_ns = b->continued_slot = 0;
    if (status == T4_OK && b->manifest_object.version.tag_length > 0)
        status = round_decoded(
            &r, MANIFEST_KEY,
            manifest_decode(buffer_slice(&b->manifest_object.text), &b->stored));
    if (status == T4_OK && b->stored.counter > 0) {
        if (b->ready.counter == 0 || b->ready.newest.index < b->stored.newest.index)
            b->ready = b->stored;
        d->manifest = b->stored;
        d->lock.cluster_id = b->stored.cluster_id;
        d->lock.lineage = b->stored.lineage;
        d->lock.data_format = DATA_FORMAT_NEWEST;
        d->revision = 0;
        begin_at(d, &b->stored.floor);
        status = round_read_to_end(&r);
    }
    copier_rest(r.copier);
    buffer_free(&r.body);
    b->is_surveyed = status == T4_OK;
    b->confirmed_slot = d->end.next_slot;
    b->confirmed_ns = env_now_ns(v->follower->options.env);
    return status;
}

/* The primary may be gone before the loss is mended.  The lock then tells a promotion of it. */
static t4_status
record_end(struct visit *v)
{
    const struct followed *b = v->b;
    const struct lock_object reached = {.cluster_id = b->stored.cluster_id,
                                        .lineage = b->stored.lineage,
                                        .term = b->stored.term,
                                        .released_index = b->image.end.last_index,
                                        .released_revision =
                                            b->image.revision > b->stored.newest.revision
                                                ? b->image.revision
                                                : b->stored.newest.revision};
    struct objectlog *log = follower_open_log(v->follower, b->image.folder);
    t4_status status =
        site_mirror_lock(v->follower->options.site, log, &reached, true, v->r.error);

    objectlog_close_with_view(log);
    return status;
}

/*
 * A slot is written once, so nothing else shows that the target has lost one.  Readers would stop
 * there.  Other objects may be gone too, so CANCELLED asks for a follower that remembers nothing.
 */
static t4_status
confirm_target(struct visit *v)
{
    struct followed *b = v->b;
    struct round r = {
        .copier = v->follower->reader, .image = &b->image, .error = v->r.error};
    uint64_t now = env_now_ns(v->follower->options.env), end = b->image.end.next_slot,
             slot = b->stored.floor.next_slot;
    char key[SLOT_KEY_BYTES], room[IMAGE_KEY_BYTES];
    t4_status status;

    if (b->stored.counter == 0 || b->image.lock.move == MOVE_REMOVED ||
        now - b->confirmed_ns < (end > b->confirmed_slot ? CONFIRM_NS : CHECK_NS))
        return T4_OK;
    if (b->confirmed_slot > slot)
        slot = b->confirmed_slot - 1;
    if ((status = round_skip_listed_slots(&r, &slot)) != T4_OK)
        return status == T4_E_CORRUPT ? T4_OK : status; /* the scrub reports damage */
    if (slot >= end) {
        b->confirmed_slot = end;
        b->confirmed_ns = now;
        return T4_OK;
    }
    b->fresh_ns = 0;
    if ((status = record_end(v)) != T4_OK)
        return status;
    b->is_surveyed = false;
    known_forget(v->r.copier);
    slot_key(key, slot);
    image_key(room, b->image.folder, key);
    LOG_WARN("the standby's store has lost a part of its log; copying it again", "store",
             object_url(v->follower->options.target), "key", room, NULL);
    return error_set(v->r.error, T4_E_CANCELLED, "%s has lost %s",
                     object_url(v->follower->options.target), room);
}

static t4_status
head_stored(struct visit *v, const char *key)
{
    char room[IMAGE_KEY_BYTES];

    return object_head(
        v->follower->options.target, image_key(room, v->b->image.folder, key),
        OBJECT_ONCE(v->follower->options.timeout_ns), NULL, &(struct error){0});
}

/*
 * Only the source's next manifest would show that the target's is gone, and that may take long.
 * The remembered one goes back, because a first copy cannot check that the source continues the
 * target's history.  An emptied folder has lost its slots too, which confirm_target() finds.
 */
static t4_status
mend_manifest(struct visit *v)
{
    struct followed *b = v->b;
    struct target_object made = {0};
    t4_status status;

    if (b->manifest_object.text.len == 0 || b->image.lock.move == MOVE_REMOVED ||
        head_stored(v, MANIFEST_KEY) != T4_E_NOTFOUND ||
        head_stored(v, CLUSTER_KEY) != T4_OK)
        return T4_OK;
    status = follower_swap(v->follower, b->image.folder, MANIFEST_KEY, &made,
                           buffer_slice(&b->manifest_object.text), v->r.error);
    buffer_free(&made.text);
    if (status != T4_OK)
        return status;
    b->manifest_object.version = made.version;
    b->mirrored.term = 0; /* the lock may be gone too */
    LOG_WARN("the standby's store had lost a manifest; it is written again", "store",
             object_url(v->follower->options.target), NULL);
    return T4_OK;
}

static t4_status
publish(struct visit *v, const struct manifest_object *m)
{
    t4_status status;

    manifest_encode(&v->r.body, m);
    status = follower_swap(v->follower, v->b->image.folder, MANIFEST_KEY,
                           &v->b->manifest_object, buffer_slice(&v->r.body), v->r.error);
    if (status == T4_OK)
        v->b->stored = *m;
    return status;
}

static t4_status
mirror_lock(struct visit *v, bool is_complete)
{
    struct followed *b = v->b;
    struct lock_object next = b->image.lock;
    struct objectlog *log;
    t4_status status;

    if (next.term < b->image.manifest.term)
        next.term = b->image.manifest.term;
    if (!is_complete)
        next.released_index = b->mirrored.released_index;
    /* Only under a standby's mark may slots overtake each other. */
    if (!is_complete && next.move == MOVE_PROMOTED && b->mirrored.move != MOVE_PROMOTED)
        next.move = MOVE_PROMOTING;
    if (next.term == b->mirrored.term && next.move == b->mirrored.move &&
        next.data_format == b->mirrored.data_format &&
        next.released_index == b->mirrored.released_index)
        return T4_OK;
    log = follower_open_log(v->follower, b->image.folder);
    status =
        site_mirror_lock(v->follower->options.site, log, &next, is_complete, v->r.error);
    objectlog_close_with_view(log);
    if (status == T4_OK)
        b->mirrored = next;
    return status;
}

/* The source's manifest with the checkpoints that have arrived, and with this part of the log. */
static t4_status
publish_ready(struct visit *v, struct chain_floor archive, struct chain_floor floor)
{
    const struct manifest_object *ready = &v->b->ready;
    struct manifest_object m = v->b->image.manifest;

    m.archive = archive;
    m.floor = floor;
    m.newest = ready->newest;
    /* The request holds at once, but the old files go only when the new ones are here. */
    m.forgetting.is_unlisted &= ready->forgetting.is_unlisted &&
                                ready->forgetting.number == m.forgetting.number &&
                                archive.next_slot >= ready->archive.next_slot;
    m.n_checkpoints = ready->n_checkpoints;
    memcpy(m.checkpoint, ready->checkpoint, sizeof m.checkpoint);
    return publish(v, &m);
}

/* --- the source --------------------------------------------------------------------- */

/*
 * A command that began before a switchover may still edit the old primary's registry, though it
 * cannot add a branch.  So a higher counter alone does not show that the source was set back.
 */
static t4_status
check_older_registry(struct visit *v)
{
    struct registry *target = &v->b->stored_registry;

    for (size_t i = 0; i < target->n; i++) {
        const struct branch_line *line =
            registry_find(&v->b->registry, target->line[i].id);

        if (target->line[i].state != BRANCH_MAKING &&
            (line == NULL || line->state == BRANCH_MAKING))
            return error_set(v->r.error, T4_E_NOTFOUND,
                             "a registry of branches in %s is missing, or was set back",
                             object_url(v->follower->options.source));
    }
    target->counter = v->b->registry.counter;
    return T4_OK;
}

static t4_status
read_source(struct visit *v)
{
    struct followed *b = v->b;
    struct database_image *d = &b->image;
    t4_status status = round_read_roots(&v->r);

    buffer_clear(&d->registry);
    registry_free(&b->registry);
    if (status != T4_OK)
        return status;
    if (b->stored.counter > 0 &&
        (d->manifest.cluster_id != b->stored.cluster_id ||
         d->manifest.lineage != b->stored.lineage ||
         d->manifest.counter < b->stored.counter || d->manifest.term < b->stored.term))
        return round_diverged(&v->r);
    if (b->checked_ns == 0) {
        status = round_read_registry(&v->r);
    } else if ((status = round_get(&v->r, d->folder, REGISTRY_KEY)) == T4_OK) {
        buffer_append_slice(&d->registry, buffer_slice(&v->r.body));
    } else if (status == T4_E_NOTFOUND) {
        status = T4_OK;
    }
    if (status == T4_OK && d->registry.len > 0)
        status = round_decoded(&v->r, REGISTRY_KEY,
                               registry_decode(buffer_slice(&d->registry), &b->registry));
    if (status == T4_OK && b->registry.counter < b->stored_registry.counter)
        status = check_older_registry(v);
    return status;
}

/* Close it with objectlog_close_with_view(). */
static t4_status
open_source(struct visit *v, struct objectlog **out)
{
    const struct follower *f = v->follower;
    const struct objectlog_options options = {
        .env = f->options.env,
        .store = object_view(f->options.source, v->b->image.folder),
        .address = "",
        .timeout_ns = f->options.timeout_ns,
        .use = USE_EXAMINE};
    enum objectlog_found found;
    t4_status status = objectlog_open(&options, out, &found, v->r.error);

    if (status != T4_OK)
        object_close(options.store);
    return status;
}

static t4_status
compare_with_source(struct visit *v, const struct copy_summary *copy,
                    enum copy_relation *out)
{
    struct objectlog *log;
    t4_status status = open_source(v, &log);

    if (status != T4_OK)
        return status;
    status = objectlog_compare(log, copy, out, v->r.error);
    objectlog_close_with_view(log);
    return status;
}

/* While the source has the slot at which the target ends, its hash shows the rest. */
static t4_status
check_history(struct visit *v)
{
    struct followed *b = v->b;
    const struct manifest_object *source = &b->image.manifest;
    struct era_list eras;
    const struct copy_summary copy = image_describe(&b->image, &b->stored, &eras),
                              store = copy_of_manifest(source);
    enum copy_relation relation = copies_compare(&copy, &store).relation;
    t4_status status;

    if (relation == COPY_FORKED)
        return round_diverged(&v->r);
    if (b->image.end.next_slot >= source->archive.next_slot ||
        b->continued_slot == source->archive.next_slot)
        return round_check_end(&v->r);
    if ((status = compare_with_source(v, &copy, &relation)) != T4_OK)
        return status;
    if (relation == COPY_UNKNOWN) {
        error_set(v->r.error, T4_E_PRECONDITION,
                  "nothing shows that %s still has the writes of its copy",
                  object_url(v->follower->options.source));
        return error_hint(v->r.error,
                          "if it does, start the copy again in an empty prefix");
    }
    if (relation != COPY_SAME && relation != COPY_BEHIND)
        return round_diverged(&v->r);
    b->continued_slot = source->archive.next_slot;
    return T4_OK;
}

/* --- the log ------------------------------------------------------------------------ */

static t4_status
copy_up_to(struct visit *v, struct chain_floor *floor, uint64_t until, bool is_history)
{
    t4_status status = round_unpack_archives(&v->r, floor, until, is_history);

    return status == T4_OK ? round_copy_slots(&v->r, until) : status;
}

static t4_status
stop_at_entry(void *wanted, uint64_t index, struct t4_slice, const struct segment *,
              struct error *)
{
    return index >= *(const uint64_t *)wanted ? T4_E_CANCELLED : T4_OK;
}

/*
 * A re-seeded log may begin before the target's end.  The target then lacks some writes until it has
 * copied them again.  So we first check that they can be read, and note that end for a promotion.
 */
static t4_status
prepare_step_back(struct visit *v, const struct chain_floor *place)
{
    uint64_t end = v->b->image.end.last_index;
    struct objectlog_tail tail;
    struct objectlog *log;
    t4_status status;

    if (place->next_slot <= v->b->image.end.next_slot || place->last_index >= end)
        return T4_OK;
    if ((status = open_source(v, &log)) != T4_OK)
        return status;
    objectlog_begin_at(log, place);
    status = objectlog_read(log, stop_at_entry, &end, &tail, v->r.error);
    objectlog_close_with_view(log);
    if (status == T4_OK)
        return error_set(v->r.error, T4_E_PRECONDITION,
                         "the log of %s ends before that of its copy",
                         object_url(v->follower->options.source));
    return status == T4_E_CANCELLED ? record_end(v) : status;
}

/*
 * The target has no log yet, or the source's does not continue it.  It then skips to the newest
 * checkpoint, and gets its history afterwards.
 */
static t4_status
begin_log(struct visit *v)
{
    struct followed *b = v->b;
    struct database_image *d = &b->image;
    struct chain_floor floor = d->manifest.archive, place = b->ready.newest.place;
    t4_status status = T4_OK;

    if (b->stored.counter == 0)
        status = copier_wait(v->r.copier, round_copy_cluster(&v->r), v->r.error);
    else if (place.next_slot <= b->stored.floor.next_slot) /* only history is missing */
        place = b->stored.floor;
    else if ((status = prepare_step_back(v, &place)) == T4_OK)
        status = publish_ready(v, place, place);
    if (status == T4_OK && floor.next_slot < d->manifest.floor.next_slot)
        status = known_list(v->r.copier, v->r.error);
    begin_at(d, &floor);
    if (status == T4_OK)
        status = copy_up_to(v, &floor, place.next_slot, true);
    known_forget(v->r.copier);
    return status == T4_OK ? publish_ready(v, d->manifest.archive, floor) : status;
}

/* No slot after a restore may arrive before a manifest that lists it.  Its files may be on their way. */
static t4_status
pass_restore(struct visit *v, const struct checkpoint_name *name,
             struct chain_floor *floor, bool *must_wait)
{
    const struct followed *b = v->b;
    struct manifest_object m = b->stored;
    char key[CHECKPOINT_KEY_BYTES];
    t4_status status;

    checkpoint_key(key, name->term, name->revision, name->index);
    if ((status = round_get(&v->r, b->image.folder, key)) != T4_OK)
        return status;
    if (!sha256_is(buffer_slice(&v->r.body), name->sha256) ||
        checkpoint_decode(buffer_slice(&v->r.body), &m.newest) != T4_OK)
        return round_damaged(&v->r, key);
    status = copy_up_to(v, floor, m.newest.place.next_slot, false);
    *must_wait = !manifest_lists(&b->ready, name->term, name->index);
    if (status != T4_OK || *must_wait)
        return status;
    m.generation = m.newest.generation;
    m.eras = b->image.manifest.eras;
    m.n_checkpoints = 0;
    for (uint32_t i = 0; i < b->ready.n_checkpoints; i++)
        if (b->ready.checkpoint[i].index <= name->index)
            m.checkpoint[m.n_checkpoints++] = b->ready.checkpoint[i];
    return publish(v, &m);
}

/* Copies the log that the source's manifest names, and then that manifest. */
static t4_status
follow_manifest(struct visit *v, bool *must_wait)
{
    struct followed *b = v->b;
    const struct manifest_object *source = &b->image.manifest;
    struct manifest_object m = b->stored;
    struct chain_floor floor = m.floor;
    const struct checkpoint_name *restore;
    uint64_t until = source->newest.place.next_slot;
    t4_status status;

    m.term = source->term;
    m.barrier = source->barrier;
    if (m.forgetting.number != source->forgetting.number) {
        m.forgetting = source->forgetting;
        m.forgetting.is_unlisted = false;
    }
    status = publish(v, &m);
    while (status == T4_OK && !*must_wait &&
           (restore = manifest_restore_after(source, b->stored.newest.index)) != NULL)
        status = pass_restore(v, restore, &floor, must_wait);
    if (status != T4_OK || *must_wait)
        return status;
    status = copy_up_to(v, &floor,
                        until > source->floor.next_slot ? until : source->floor.next_slot,
                        false);
    if (b->ready.archive.next_slot >= m.archive.next_slot)
        m.archive = b->ready.archive;
    return status == T4_OK ? publish_ready(v, m.archive, source->floor) : status;
}

static bool
must_begin_log(const struct followed *b)
{
    const struct manifest_object *source = &b->image.manifest, *target = &b->stored;

    return target->counter == 0 || target->floor.next_slot < source->archive.next_slot ||
           target->archive.next_slot > source->archive.next_slot ||
           target->floor.next_slot > source->floor.next_slot;
}

static bool
can_begin_log(const struct followed *b)
{
    const struct manifest_object *source = &b->image.manifest;

    return b->ready.counter > 0 &&
           b->ready.newest.place.next_slot >= source->archive.next_slot &&
           manifest_restore_after(source, b->ready.newest.index) == NULL;
}

/* An idle source costs one GET here, instead of a listing. */
static t4_status
copy_new_slots(struct visit *v, bool is_thorough)
{
    const struct database_image *d = &v->b->image;
    char key[SLOT_KEY_BYTES], room[IMAGE_KEY_BYTES];

    slot_key(key, d->end.next_slot);
    if (!is_thorough && d->lock.released_index <= d->end.last_index &&
        object_head(v->follower->options.source, image_key(room, d->folder, key),
                    OBJECT_ONCE(v->follower->options.timeout_ns), NULL,
                    v->r.error) == T4_E_NOTFOUND)
        return T4_OK;
    return round_copy_tail(&v->r);
}

static t4_status
copy_log(struct visit *v, bool is_thorough)
{
    struct followed *b = v->b;
    bool must_wait = false;
    t4_status status;

    if (must_begin_log(b) && !can_begin_log(b))
        return T4_OK;
    status = mirror_lock(v, false);
    if (status == T4_OK)
        status = follower_publish_registry(v->follower, b, v->r.error);
    if (status == T4_OK && must_begin_log(b))
        status = begin_log(v);
    if (status == T4_OK)
        status = follow_manifest(v, &must_wait);
    if (status != T4_OK || must_wait ||
        (status = copy_new_slots(v, is_thorough)) != T4_OK)
        return status;
    b->fresh_ns = v->began_ns;
    return mirror_lock(v, b->image.lock.released_index <= b->image.end.last_index);
}

/* It has only what its children need. */
static t4_status
copy_removed(struct visit *v, bool has_files)
{
    struct followed *b = v->b;
    t4_status status = T4_OK;

    b->fresh_ns = v->began_ns;
    if (!has_files ||
        (b->stored.counter > 0 && follower_keeps(v->follower, b->image.folder.id)))
        return T4_OK;
    if (b->stored.counter == 0)
        status = copier_wait(v->r.copier, round_copy_cluster(&v->r), v->r.error);
    if (status == T4_OK)
        status = mirror_lock(v, false);
    return status == T4_OK ? publish(v, &b->image.manifest) : status;
}

static t4_status
attempt(struct visit *v)
{
    struct followed *b = v->b;
    const struct database_image *d = &b->image;
    t4_status status = b->is_surveyed ? confirm_target(v) : survey(v);
    bool is_thorough, has_files;

    v->began_ns = env_now_ns(v->follower->options.env);
    if (v->began_ns - b->checked_ns >= CHECK_NS)
        b->checked_ns = 0;
    if (status == T4_OK && b->checked_ns == 0)
        status = read_stored_registry(v);
    if (status == T4_OK && b->checked_ns == 0)
        status = mend_manifest(v);
    if (status != T4_OK || (status = read_source(v)) != T4_OK)
        return status;
    is_thorough = b->checked_ns == 0 || d->lock.move != b->mirrored.move ||
                  memcmp(d->manifest.put_id, b->stored.put_id, PUT_ID_BYTES) != 0;
    if (is_thorough && b->stored.counter > 0 && d->lock.move != MOVE_REMOVED &&
        (status = check_history(v)) != T4_OK)
        return status;
    b->is_trusted = true;
    if ((status = follower_publish_removals(v->follower, b, v->r.error)) != T4_OK)
        return status;
    has_files = follower_want_files(v->follower, b);
    status = d->lock.move == MOVE_REMOVED ? copy_removed(v, has_files)
                                          : copy_log(v, is_thorough);
    b->is_surveyed &= status == T4_OK; /* slots may have been dropped on their way */
    b->is_settled = status == T4_OK && has_files;
    if (status == T4_OK && b->checked_ns == 0)
        b->checked_ns = v->began_ns;
    return status;
}

/* The source's leader may delete any object meanwhile.  One that stays missing is lost. */
t4_status
follower_visit(struct follower *f, struct followed *b, struct error *error)
{
    struct visit v = {f, b,
                      .r = {.copier = f->log,
                            .image = &b->image,
                            .previous = &b->image,
                            .is_following = true,
                            .error = error}};
    t4_status status = T4_E_NOTFOUND;

    b->is_settled = b->is_trusted = false;
    for (int i = 1; status == T4_E_NOTFOUND && i <= ATTEMPTS; i++) {
        v.r.is_last_attempt = i == ATTEMPTS;
        status = attempt(&v);
    }
    buffer_free(&v.r.body);
    buffer_free(&b->image.archives);
    if (status != T4_OK)
        b->checked_ns = 0;
    else if (b->files_failure.status != T4_OK)
        status = (*error = b->files_failure).status;
    return error->status = status == T4_E_NOTFOUND ? T4_E_CORRUPT : status;
}
