/*
 * verdict.c - concludes a store's check by saying which set-ups may use that store.
 *
 * Entry point: check_verdict().  Runs on: the thread of the check.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "tools/check/check_int.h"

static const char UNTESTED[] =
    "This check cannot tell whether the store syncs what it acknowledges, or whether "
    "servers in other places see each write at once. t4 needs both, so look them up in "
    "the "
    "store's manual.";

struct verdict
check_verdict(const struct check *c)
{
    if (c->failed == 0)
        return (struct verdict){"cluster", "The store is safe for a cluster.", UNTESTED};
    if (c->is_in_doubt)
        return (struct verdict){
            "unknown",
            "The store could not be tested. Remove the cause of the first failure that "
            "matters, such as an outage or an overloaded machine, and run the check "
            "again.",
            NULL};
    if (c->worst == HARM_NONE)
        return (struct verdict){"cluster",
                                "The store is safe for a cluster. The failed checks do "
                                "not matter to t4's own "
                                "keys.",
                                UNTESTED};
    if (c->worst == HARM_CLUSTER)
        return (struct verdict){
            "one_server",
            "The store is safe for one server only, because its conditions cannot keep "
            "two "
            "writers apart. A server refuses it without --object-store-unsafe, and with "
            "that "
            "flag you must make sure that nothing else writes to the prefix.",
            UNTESTED};
    return (struct verdict){
        "unsafe",
        "The store is not safe at all with these settings, not even for one server. The "
        "failed checks above say why.",
        NULL};
}
