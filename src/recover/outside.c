/*
 * outside.c - the steps for an outside branch that cannot rely on its parent.
 *
 * The other steps would take the inherited files for lost objects of the branch's own store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "recover/recover_int.h"

static struct plan_step *
detach(struct recovery_plan *p, enum step_action action, const char *text)
{
    struct plan_step *s = step_command(p, action, p->primary, "branch detach", text);

    step_word(p, s, "--object-store=%s", p->primary->url);
    return s;
}

/* Only an engine still has what the parent has deleted. */
static void
save_from_engine(struct recovery_plan *p, const struct found_copy *directory)
{
    if (!directory->is_running) {
        struct plan_step *s =
            step_add(p, ACTION_START, directory,
                     "Start the server on %s. It saves the branch's keys in the branch's "
                     "own store.",
                     directory->name);

        step_word(p, s, "--data-dir=%s", directory->path);
        step_word(p, s, "--object-store=%s", p->primary->url);
    }
    step_loses(detach(p, ACTION_WAIT,
                      "Keep the server running until its log says that it has saved its "
                      "keys. Then make the branch an ordinary database:"),
               NULL, "the history that needs a file which the parent has deleted");
}

static void
plan_release(struct recovery_plan *p)
{
    const struct found_database *directory = best_directory(p, "");

    if (!p->primary->lacks_inherited) {
        detach(p, ACTION_RUN,
               "The branch has expired in its parent, or was unforked. Copy the files "
               "that it has inherited, and make it an ordinary database.");
    } else if (directory != NULL) {
        save_from_engine(p, directory->copy);
    } else {
        step_add(p, ACTION_OTHER, p->primary,
                 "The branch has expired in its parent, or was unforked, and files that "
                 "it has inherited are gone. Name its running server or its last data "
                 "directory, which can save its keys, or choose a backup with --keep. "
                 "Otherwise fork again, into a new prefix.");
        plan_note_unseen(p, "the branch's server");
    }
}

bool
plan_outside(struct recovery_plan *p)
{
    const struct parent_report *r = p->primary != NULL ? p->primary->parent : NULL;

    if (r == NULL || own_database(p->primary)->state != STATE_SOUND)
        return false;
    if (r->fate == PARENT_RELEASED)
        plan_release(p);
    else if (r->fate != PARENT_KEEPS)
        step_add(p, ACTION_OTHER, p->primary,
                 "The branch cannot rely on its parent: %s; %s. If the parent is "
                 "lost for good, take a snapshot from the branch's server, and choose it "
                 "or a backup with --keep.",
                 r->why.message, r->why.hint);
    else if (p->primary->lacks_inherited)
        step_add(p, ACTION_OTHER, p->primary,
                 "Run t4 recover with the parent's store, which has lost files that this "
                 "branch has inherited. A server of the branch that has all keys on its "
                 "disk also makes them again.");
    else
        return false;
    return true;
}
