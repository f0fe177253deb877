/*
 * period.h - the flags with which t4 log and t4 undo select the same changes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_PERIOD_H
#define CLI_PERIOD_H

#include "cli/travel_ask.h"

struct period_flags {
    const char *since, *until, *prefix, *author, *manager, *selector;
};

#define PERIOD_FLAGS(in, member)                                                         \
    FLAG(in, member.since, "since", TEXT, "MOMENT", "after " MOMENT_HELP),               \
        FLAG(in, member.until, "until", TEXT, "MOMENT",                                  \
             "up to and including this moment"),                                         \
        FLAG(in, member.prefix, "prefix", TEXT, "PREFIX", "only keys with this prefix"), \
        FLAG(in, member.author, "author", NAME, "USER", "only this user's changes"),     \
        FLAG(in, member.manager, "manager", NAME, "NAME,...",                            \
             "only changes by these field managers, such as helm or 'kubectl*'"),        \
        FLAG(in, member.selector, "selector", NAME, "LABELS",                            \
             "only objects with these labels, such as app=web", .letter = 'l')

/* Prints errors, and returns the exit status. */
int period_read(struct invocation *v, const struct period_flags *f,
                struct travel_request *q);

#endif
