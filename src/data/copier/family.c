/*
 * family.c - a standby's registries, and other objects that a follower replaces.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "data/copier/follower_int.h"
#include "format/branch_limits.h"
#include "format/removals.h"

#include <stdio.h>

struct followed *
follower_find(const struct follower *f, uint64_t id)
{
    for (size_t i = 0; i < f->n; i++)
        if (f->at[i]->image.folder.id == id)
            return f->at[i];
    return NULL;
}

bool
follower_keeps(const struct follower *f, uint64_t id)
{
    for (size_t at = 0; at < f->expired.len; at += sizeof id)
        if (get_u64le(f->expired.data + at) == id)
            return false;
    return !f->is_exact && f->options.keep_ns > 0;
}

struct objectlog *
follower_open_log(const struct follower *f, struct branch_folder folder)
{
    return objectlog_new(
        &(struct objectlog_options){.env = f->options.env,
                                    .store = object_view(f->options.target, folder),
                                    .address = "",
                                    .timeout_ns = f->options.timeout_ns});
}

t4_status
follower_swap(struct follower *f, struct branch_folder folder, const char *key,
              struct target_object *o, struct t4_slice text, struct error *error)
{
    char room[IMAGE_KEY_BYTES];
    t4_status status;

    if (slice_equal(text, buffer_slice(&o->text)))
        return T4_OK;
    status = site_check_follows(f->options.site, error);
    if (status == T4_OK)
        status =
            copier_swap(f->log, image_key(room, folder, key), text, &o->version, error);
    buffer_clear(&o->text);
    if (status == T4_OK)
        buffer_append_slice(&o->text, text);
    return status == T4_E_PRECONDITION ? (error->status = T4_E_NOTFOUND) : status;
}

/* A source that went back to the middle of a fork has only the hold. */
static const struct branch_line *
find_branch(const struct registry *r, uint64_t id)
{
    const struct branch_line *line = registry_find(r, id);

    return line != NULL && line->state != BRANCH_MAKING ? line : NULL;
}

/* A new branch may have its name by now. */
static void
add_removed(struct registry *next, const struct branch_line *old)
{
    struct branch_line line = *old;

    if (!branch_is_missing(old) && registry_find_name(next, slice_str(old->name)) != NULL)
        branch_name_as_removed(&line);
    for (unsigned i = 0;
         branch_is_missing(old) && registry_find_name(next, slice_str(line.name)) != NULL;
         i++) {
        snprintf(line.name, sizeof line.name, "branch%u", i);
        branch_name_as_missing(&line);
    }
    registry_add(next, &line);
}

static bool
lacks_proof(const struct branch_line *line)
{
    return !branch_was_removed(line) || branch_is_missing(line);
}

/* Only if a line needs them.  An unfork writes them before it changes the registry. */
static t4_status
read_removals(struct follower *f, struct followed *b, const struct registry *next,
              struct removed_ids *out, struct error *error)
{
    bool is_due = b->checked_ns == 0 || b->removals_counter != b->registry.counter,
         is_needed = false;
    char room[IMAGE_KEY_BYTES];
    struct buffer text = {};
    t4_status status;

    out->n = 0;
    for (const struct branch_line *line = next->line;
         line != NULL && line < next->line + next->n; line++)
        is_needed |= branch_is_ready(line) &&
                     (branch_is_missing(line) ? is_due : !branch_was_removed(line)) &&
                     find_branch(&b->registry, line->id) == NULL;
    if (!is_needed)
        return T4_OK;
    status = copier_get(f->log, f->options.source,
                        image_key(room, b->image.folder, REMOVED_KEY), OBJECT_TEXT_MAX,
                        &text, error);
    if (status == T4_OK)
        removed_ids_decode(buffer_slice(&text), out);
    buffer_free(&text);
    if (status != T4_OK && status != T4_E_NOTFOUND && status != T4_E_CORRUPT)
        return status;
    b->removals_counter = b->registry.counter;
    return T4_OK;
}

/*
 * Goes by the source's newest registry, so that a removal waits neither for files nor for the log.
 * An absent line alone proves no removal, because a rollback or a re-seed may have lost it (I16).
 */
static t4_status
mark_removed(struct follower *f, struct followed *b, struct registry *next,
             bool *has_changed, struct error *error)
{
    struct removed_ids removed;
    t4_status status;

    if (b->registry.counter < next->counter)
        return T4_OK;
    status = read_removals(f, b, next, &removed, error);
    for (size_t i = 0; status == T4_OK && i < next->n; i++) {
        struct branch_line *line = &next->line[i];
        const struct branch_line old = *line,
                                 *original = find_branch(&b->registry, line->id);

        if (!branch_is_ready(line) ||
            (original != NULL && original->state != BRANCH_REMOVING))
            continue;
        line->state = BRANCH_READY;
        line->until_ms = original != NULL ? UNTIL_REMOVED : UNTIL_ALL_REMOVED;
        if (original != NULL || removed_ids_has(&removed, line->id)) {
            if (branch_is_missing(line))
                branch_name_as_removed(line);
        } else if (!branch_was_removed(&old)) {
            branch_name_as_missing(line);
            LOG_WARN("a branch has vanished from the primary without a record of its "
                     "removal; keeping its copy",
                     "store", object_url(f->options.target), "branch", line->name, "hint",
                     MISSING_HINT, NULL);
        }
        *has_changed |= line->state != old.state || line->until_ms != old.until_ms ||
                        strcmp(line->name, old.name) != 0;
    }
    return status;
}

/* The source's lines, without branches that are not copied yet, and with those that we keep. */
static t4_status
compose_registry(struct follower *f, struct followed *b, struct registry *next,
                 struct error *error)
{
    const struct registry *source = &b->ready_registry, *target = &b->stored_registry;

    *next = (struct registry){.counter = source->counter};
    memcpy(next->put_id, source->put_id, PUT_ID_BYTES);
    for (size_t i = 0; i < source->n; i++) {
        const struct branch_line *line = &source->line[i],
                                 *old = registry_find(target, line->id);
        const struct followed *child = follower_find(f, line->id);
        bool was_named = old != NULL && old->name[0] != '\0';

        if (was_named && line->state == BRANCH_MAKING)
            continue;
        /* Our line may have been marked by a newer registry than this one. */
        if (was_named &&
            ((line->state == BRANCH_REMOVING && follower_keeps(f, line->id)) ||
             (branch_was_removed(old) && find_branch(&b->registry, old->id) == NULL)))
            registry_add(next, old);
        else if (line->name[0] == '\0' || was_named ||
                 (child != NULL && child->stored.counter > 0))
            registry_add(next, line);
    }
    for (size_t i = 0; i < target->n; i++)
        if (branch_is_ready(&target->line[i]) && lacks_proof(&target->line[i]) &&
            find_branch(source, target->line[i].id) == NULL)
            add_removed(next, &target->line[i]);
    if (next->n > REGISTRY_LINES_MAX) {
        error_set(error, T4_E_INVALID,
                  "%s keeps too many branches that the primary lacks",
                  object_url(f->options.target));
        return error_hint(error,
                          "t4 branch list shows them there; unfork some at the primary");
    }
    for (size_t i = 0; i < target->n && next->n < REGISTRY_LINES_MAX; i++)
        if (!lacks_proof(&target->line[i]) && follower_keeps(f, target->line[i].id) &&
            find_branch(source, target->line[i].id) == NULL)
            add_removed(next, &target->line[i]);
    return mark_removed(f, b, next, &(bool){}, error);
}

static t4_status
store_registry(struct follower *f, struct followed *b, struct error *error)
{
    struct buffer text = {0};
    t4_status status;

    registry_encode(&text, &b->stored_registry);
    status = follower_swap(f, b->image.folder, REGISTRY_KEY, &b->registry_object,
                           buffer_slice(&text), error);
    b->is_surveyed = status == T4_OK;
    buffer_free(&text);
    return status;
}

t4_status
follower_publish_removals(struct follower *f, struct followed *b, struct error *error)
{
    bool has_changed = false;
    t4_status status;

    ASSERT(b->is_surveyed);
    status = mark_removed(f, b, &b->stored_registry, &has_changed, error);
    return has_changed ? store_registry(f, b, error) : status;
}

t4_status
follower_publish_registry(struct follower *f, struct followed *b, struct error *error)
{
    struct registry next;
    t4_status status;

    if (!b->is_surveyed || b->ready_registry.counter == 0 ||
        b->ready_registry.counter < b->stored_registry.counter)
        return T4_OK;
    if ((status = compose_registry(f, b, &next, error)) != T4_OK) {
        registry_free(&next);
        return status;
    }
    registry_free(&b->stored_registry);
    b->stored_registry = next;
    return store_registry(f, b, error);
}

/* A certificate that was bound to a branch must not reach main at this site either. */
t4_status
follower_copy_bound_names(struct follower *f, struct error *error)
{
    struct t4_slice key = slice_str(BOUND_NAMES_KEY);
    struct target_object there = {0};
    struct text_set names = {0};
    struct buffer text = {0};
    t4_status status =
        copier_get(f->log, f->options.source, key, BRANCH_OBJECT_MAX, &text, error);

    if (status == T4_OK && text_set_decode(buffer_slice(&text), &names) == T4_OK &&
        (status = copier_get_version(f->log, key, &there.text, &there.version, error)) ==
            T4_OK) {
        text_set_decode(buffer_slice(&there.text), &names);
        text_set_encode(&text, &names);
        status = follower_swap(f, (struct branch_folder){0}, BOUND_NAMES_KEY, &there,
                               buffer_slice(&text), error);
    }
    text_set_free(&names);
    buffer_free(&there.text);
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
follower_copy_endpoints(struct follower *f, struct error *error)
{
    struct objectlog *log = follower_open_log(f, (struct branch_folder){0});
    struct objectlog_options options = *objectlog_options(log);
    struct objectlog *source;
    t4_status status;

    options.store = f->options.source;
    source = objectlog_new(&options);
    status = site_mirror_endpoints(log, source, error);
    objectlog_close(source);
    objectlog_close_with_view(log);
    return status;
}
