/*
 * abandon.c - keeps what was replaced or given up from ever serving again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "recover/recover_int.h"

static void
name_own_writes(struct recovery_plan *p, struct plan_step *s,
                const struct found_database *d)
{
    const struct found_copy *c = d->copy;

    step_loses(
        s, d->name,
        inventory_text(p->inventory,
                       "the writes to %s that only %s has, up to revision %" PRId64,
                       database_label(d),
                       c->kind == KIND_DIRECTORY && c->path != NULL ? d->place : c->name,
                       d->revision));
}

static void
name_lost_writes(struct recovery_plan *p, struct plan_step *s, const struct found_copy *c,
                 const struct found_database *only)
{
    EACH_DATABASE (d, c) {
        const struct found_database *best =
            d->has_state ? standing_best(p->inventory, d) : NULL;

        if (only != NULL && d != only)
            continue;
        if (d->is_damaged || d->failure != NULL ||
            (d->lineage != 0 && !d->has_state && c->kind == KIND_DIRECTORY))
            step_loses(s, d->name,
                       inventory_text(p->inventory, "any writes to %s that only %s has",
                                      database_label(d), c->name));
        if (d->has_state && !database_contains(best, d))
            name_own_writes(p, s, d);
    }
}

void
stop_abandoned(struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c)
            if (d->standing != STANDING_KEPT ||
                (p->standby != NULL && strcmp(c->address, p->standby->address) == 0 &&
                 own_database(p->standby)->standing == STANDING_GIVEN_UP))
                step_stop(p, c);
}

static struct plan_step *
find_step(const struct recovery_plan *p, enum step_action action, const char *place)
{
    struct plan_step **s;

    EACH (s, p->steps)
        if ((*s)->action == action && (*s)->place == place)
            return *s;
    return nullptr;
}

static struct plan_step *
set_aside(struct recovery_plan *p, const struct found_database *d)
{
    const struct found_copy *c = d->copy;
    bool is_whole = d->name[0] == '\0' || c->is_branch_server;
    struct plan_step *s = find_step(p, ACTION_SET_ASIDE, is_whole ? c->name : d->place);

    if (s != nullptr)
        return s;
    step_stop(p, c);
    s = is_whole
            ? step_add(p, ACTION_SET_ASIDE, c,
                       "Move the data directory%s %s away, and leave it out from now "
                       "on. t4 inspect and t4 wal export can still read it.",
                       c->path != NULL ? "" : " of", c->name)
            : step_add(p, ACTION_SET_ASIDE, c,
                       "Move the folder %s of %s away. It holds that server's copy "
                       "of %s.",
                       d->place, c->name, d->name);
    s->place = is_whole ? c->name : d->place;
    if (!is_whole && d->failure != NULL)
        s->text = inventory_text(p->inventory, "%s The server could not open it: %s.",
                                 s->text, d->failure);
    name_lost_writes(p, s, c, is_whole ? NULL : d);
    return s;
}

/* True if another directory has a branch that has taken this one's name since. */
static bool
has_later_namesake(const struct recovery_plan *p, const struct found_database *d)
{
    const struct found_database *stored =
        p->primary != NULL ? copy_find(p->primary, d->name) : NULL;

    if (d->name[0] == '\0' || database_is_tenant(d) || d->lineage == 0 ||
        (stored != NULL && stored->lineage == d->lineage))
        return false;
    EACH_COPY (c, p->inventory) {
        const struct found_database *other = copy_find(c, d->name);

        if (is_primary_directory(p, c) && database_counts(other) &&
            other->lineage != d->lineage &&
            (other->time_ms > d->time_ms ||
             (stored != NULL && stored->lineage == other->lineage)))
            return true;
    }
    return false;
}

static bool
descends_from_namesake(const struct recovery_plan *p, const struct found_database *d)
{
    EACH_DATABASE (above, d->copy)
        if ((above == d || database_descends_from(d, above)) &&
            has_later_namesake(p, above))
            return d->lineage != 0;
    return false;
}

void
give_up_namesakes(const struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c)
            if (is_primary_directory(p, c) && descends_from_namesake(p, d))
                d->standing = STANDING_GIVEN_UP;
}

void
set_aside_rivals(struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c)
            if (is_primary_directory(p, c) && d->standing != STANDING_KEPT &&
                (best_directory(p, d->name) != NULL || descends_from_namesake(p, d)))
                set_aside(p, d);
}

/* Such a server has read the log before the loss, and would drop those writes after a promotion. */
void
set_aside_fuller_standbys(struct recovery_plan *p)
{
    bool has_seen_one = false;

    EACH_COPY (c, p->inventory) {
        if (c->kind != KIND_DIRECTORY || strcmp(c->address, p->standby->address) != 0)
            continue;
        has_seen_one = true;
        EACH_DATABASE (d, c)
            if (database_counts(d) && database_counts(copy_find(p->standby, d->name)) &&
                !database_contains(copy_find(p->standby, d->name), d))
                name_own_writes(p, set_aside(p, own_database(c)), d);
    }
    if (!has_seen_one)
        plan_note_unseen(p, "the standby's data directories, which may have the writes "
                            "that its store has lost");
}

/* Unless it refuses every server already, or a re-seed or a promotion is going to mark it. */
static bool
must_retire(const struct recovery_plan *p, const struct found_database *d)
{
    if (d->name[0] != '\0' || d->lock.counter == 0 || p->store_url == NULL ||
        p->store_url == d->copy->url ||
        (d->lock.move != MOVE_NONE && d->lock.move != MOVE_STANDBY) ||
        copy_role(p->inventory, d->copy) == STORE_IS_FENCED)
        return false;
    EACH_COPY (c, p->inventory)
        if (copy_is_kept(c) && d->standing == STANDING_REPLACED &&
            (strcmp(c->moved_from, d->copy->address) == 0 ||
             (c->site.must_fence && c->other_site == d->copy && d->state == STATE_SOUND)))
            return false;
    return true;
}

static struct plan_step *
retire(struct recovery_plan *p, const struct found_database *d)
{
    struct plan_step *s = step_command(
        p, ACTION_RUN, d->copy, "recover",
        inventory_text(p->inventory,
                       "Mark %s so that no server uses it again. Its objects stay.",
                       d->copy->name));

    step_word(p, s, "--object-store=%s", d->place);
    step_word(p, s, "--accept-loss");
    /* The mark is also meant for servers that still run there. */
    if (!p->inventory->set->lead.take_over_now)
        step_word(p, s, "--take-over-now");
    step_word(p, s, "--replaced-by=%.*s", (int)strcspn(p->store_url, "?"), p->store_url);
    return s;
}

void
remove_abandoned(struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c) {
            const struct found_database *only = d->name[0] != '\0' ? d : NULL;

            if (d->standing == STANDING_KEPT ||
                (only != NULL && !c->is_branch_server && !copy_is_kept(c)))
                continue;
            if (c->kind == KIND_DIRECTORY)
                set_aside(p, d);
            else if (must_retire(p, d))
                name_lost_writes(p, retire(p, d), c, NULL);
            else if (d->standing == STANDING_GIVEN_UP && p->replacing != NULL)
                name_lost_writes(p, p->replacing, c, only);
        }
}

/* Returns the store of a site that a promotion has replaced, if it needs a step. */
static struct found_copy *
find_old_site(const struct recovery_plan *p)
{
    struct found_copy *old = p->primary->other_site;

    if (old == NULL || p->primary->site.jump == 0 || old == p->standby)
        return NULL;
    if (p->primary->site.must_fence ||
        (p->standby == NULL && copy_role(p->inventory, old) == STORE_IS_FENCED &&
         !database_contains(own_database(p->primary), own_database(old))))
        return old;
    EACH_COPY (c, p->inventory)
        if (c->kind == KIND_DIRECTORY && !copy_is_kept(c) && c->path != NULL &&
            strcmp(c->address, old->address) == 0 &&
            copy_role(p->inventory, old) == STORE_IS_FENCED)
            return old;
    return NULL;
}

void
settle_old_site(struct recovery_plan *p)
{
    struct found_copy *old = find_old_site(p);
    const struct found_database *own = own_database(old);
    struct plan_step *s;

    if (old == NULL)
        return;
    if (own->state != STATE_SOUND || own->lineage != own_database(p->primary)->lineage ||
        copy_role(p->inventory, old) == STORE_IS_MOVED ||
        (p->standby != NULL && copy_role(p->inventory, old) == STORE_IS_FENCED &&
         p->primary->site.must_fence)) {
        if (!p->primary->site.must_fence)
            return;
        s = step_command(
            p, ACTION_TYPE, p->primary, "standby promote",
            "The servers keep trying to shut the old primary out, so that it accepts no "
            "writes if it comes back. If it is gone for good, tell them to stop.");
        step_word(p, s, "--object-store=%s", p->primary->url);
        step_word(p, s, "--force");
        step_word(p, s, "--no-fence");
        return;
    }
    s = step_command(p, ACTION_RUN, old, "standby rejoin",
                     "Mark the old primary's store so that its servers stop. Save the "
                     "writes that only that site has to files in the current folder.");
    step_word(p, s, "--object-store=%s", old->url);
    step_word(p, s, "--standby-of=%s", p->primary->url);
    EACH_COPY (c, p->inventory)
        if (c->kind == KIND_DIRECTORY && c->path != NULL &&
            strcmp(c->address, old->address) == 0)
            step_word(p, s, "--data-dir=%s", c->path);
}
