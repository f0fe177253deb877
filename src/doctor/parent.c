/*
 * parent.c - the checks of an outside branch, which depends on its parent's store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/units.h"
#include "doctor/doctor_int.h"
#include "node/parent_watch.h"

#define MINUTE_MS (MINUTE / MILLISECOND)

static void
examine_deadline(struct exam *e, const struct parent_report *r)
{
    const struct object_parent *parent =
        object_known_parent(node_options_of(service_node(e->service))->store);
    uint64_t now = (uint64_t)doctor_time_ms(e->service);
    char words[400];
    json_t *f;

    if (now < parent_warning_ms(r))
        return;
    if (now < r->until_ms)
        f = finding_add(e, FOUND_BRANCH_EXPIRING, "",
                        "This outside branch expires in %" PRIu64
                        " min. Its parent then deletes the files that it has inherited.",
                        (r->until_ms - now + MINUTE_MS - 1) / MINUTE_MS);
    else
        f = finding_add(e, FOUND_BRANCH_EXPIRING, "",
                        "This outside branch is past its expiry. Its parent may delete "
                        "the files that it has inherited at any moment.");
    if (parent == NULL)
        return;
    snprintf(words, sizeof words,
             "t4 branch set %.300s --expires=24h --object-store=", parent->ancestry.name);
    finding_host_command(f, words, slice_str(parent->url));
}

static void
advise(struct exam *e, json_t *f, const char *advice, const char *command)
{
    if (f != NULL && advice != NULL && !service_limits(e->service)->is_guest)
        member_set_text(f, "advice", advice);
    finding_store_command(e, f, command);
}

void
examine_parent(struct exam *e)
{
    struct parent_report r;
    const char *why = r.why.message;

    node_parent_report(service_node(e->service), &r);
    switch (r.fate) {
    case PARENT_NONE: break;
    case PARENT_KEEPS: examine_deadline(e, &r); break;
    case PARENT_RELEASED:
        advise(e,
               finding_add(e, FOUND_BRANCH_EXPIRED, why,
                           "This outside branch has expired in its parent, or was "
                           "unforked there."),
               NULL, "branch detach");
        break;
    case PARENT_MOVED:
        advise(
            e,
            finding_add(e, FOUND_PARENT_UNREADABLE, why,
                        "The parent of this outside branch has moved to another store."),
            "Restart with --parent-store and the new URL, or detach the branch, "
            "before the old store is deleted.",
            "branch detach");
        break;
    case PARENT_UNREADABLE:
        advise(e,
               finding_add(e, FOUND_PARENT_UNREADABLE, why,
                           "This outside branch cannot read its parent, so a start on an "
                           "empty disk may fail."),
               r.seems_gone ? "Keep the server running, which saves the keys in the "
                              "branch's own store. If the parent is gone, then detach "
                              "the branch, with credentials that may list its bucket."
                            : NULL,
               r.seems_gone ? "branch detach" : "verify");
        break;
    case PARENT_UNKNOWN:
        advise(
            e,
            finding_add(e, FOUND_PARENT_UNREADABLE, why,
                        "This outside branch has lost the object that names its parent."),
            "Repair its store, and give the parent's URL as --parent-store.",
            "store repair");
        break;
    }
}
