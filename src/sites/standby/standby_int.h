/*
 * standby_int.h - what the files of standby/ share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef STANDBY_STANDBY_INT_H
#define STANDBY_STANDBY_INT_H

#include "base/env/lazy.h"
#include "base/log.h"
#include "base/memory.h"
#include "data/copier/follower.h"
#include "sites/standby/standby.h"

struct standby {
    struct standby_options options; /* [const] with a view and a URL of its own */
    struct node_standby for_nodes;  /* [const] */
    char source_url[LOCATION_BYTES], primary[LOCATION_BYTES];
    uint64_t id, home;
    _Atomic uint64_t
        cut_off_ns; /* since when requests of the copier fail; 0: they do not */
    struct objectlog *site;
    struct catalog *_Atomic catalog;
    struct lazy_thread elector, copier;

    /* [elector] */
    struct t4_object_info version; /* of the report */
    uint64_t counter, changed_ns;

    /* [copier] */
    struct object_store *source;
    uint64_t prune_ns;
    unsigned n_failures;
    t4_status last_status;
    struct tenant_copies *tenants;
    struct error tenant_failure;

    struct mutex lock; /* only those of follower_cancel() follow it */
    struct condition changed;
    bool is_elected, is_stopping; /* [lock] */
    bool is_set_back;          /* [lock] the store lacks what the follower has copied */
    struct follower *follower; /* [lock] only the copier's thread changes it */
    struct standby_report report; /* [lock] */
    uint64_t report_ns;           /* [lock] the time that its lag refers to */
};

/* election.c */
void standby_look(struct node_standby *self, struct standby_report *out);
uint64_t standby_election_turn(void *standby);
void standby_resign(struct standby *s);

/* rounds.c */
uint64_t standby_copier_turn(void *standby);
void standby_drop_follower(struct standby *s);

#endif
