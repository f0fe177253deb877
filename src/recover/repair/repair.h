/*
 * repair.h - repairs a store from what is left in it.  See README.md.
 *
 * Threads: it repairs databases side by side, but calls `tell` from one thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef REPAIR_REPAIR_H
#define REPAIR_REPAIR_H

#include "base/settings/settings.h"
#include "plugin/object/object.h"

enum repair_news {
    REPAIR_CHANGE, /* made, or in a dry run, planned */
    REPAIR_NOTE,
    REPAIR_LOSS, /* the store has no other copy, or a request failed */
    REPAIR_FORK  /* a loss too: the log of `copy_url` does not continue the store's */
};

struct repair_options {
    struct env *env;
    const struct settings *set;
    const struct object_options *objects;
    const char *url, *tmp;
    /* Optional: the other site, which has the same objects. */
    const char *copy_url;
    const struct object_options *copy_objects;
    bool dry_run;
    bool force; /* trust no lock, manifest or registry */
    /* Of the data directory that the store is built into, and that the caller has locked. */
    uint64_t own_incarnation;
    uint32_t own_format;
    void *arg;
    void (*tell)(void *arg, const char *database, enum repair_news kind,
                 const char *text);
    void (*wait_second)(unsigned seconds_left);
};

struct repair_result {
    _Atomic uint64_t databases, changes, losses;
};

/* Covers all branches and, in a fleet, all databases.  One that fails counts as a loss. */
t4_status repair_store(const struct repair_options *o, struct object_store *store,
                       struct repair_result *out, struct error *error);

/* How many tenants or branches may be read side by side, within the limit of open files. */
uint32_t repair_at_once(void);

#endif
