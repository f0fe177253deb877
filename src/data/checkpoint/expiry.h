/*
 * expiry.h - lets the history of a database expire while it has no checkpointer.
 *
 * A visit takes no lock, as `t4 gc --retire` does not.  It cannot make a checkpoint, so it tells
 * when a leader is needed.  One thread at a time; object_cancel() ends it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_EXPIRY_H
#define CHECKPOINT_EXPIRY_H

#include "data/checkpoint/checkpoint.h"

/* History expires in steps of about this length, which keeps the requests few. */
uint64_t expiry_step_ns(uint64_t retention_ns);

struct expiry_options {
    struct env *env;
    struct object_store *store; /* belongs to the caller */
    uint64_t timeout_ns;
    struct checkpoint_settings set;
    /*
     * The caller leads, but has not taken its term, and the log ends with `last_index`.  The
     * visit then only measures ages, and leaves all else to a checkpointer.
     */
    bool only_looks;
    uint64_t last_index;
    bool (*may_write)(void *arg); /* asked before each swap and deletion; may be NULL */
    void *arg;
};

struct expiry_result {
    bool needs_leader; /* now */
    uint64_t wait_ns;  /* until the next visit; UINT64_MAX: until the database changes */
    struct history_delays delays;
};

/* What a visit leaves for the next one. */
struct expiry_plan {
    uint8_t manifest[PUT_ID_BYTES];
    uint64_t registry, retention_ms;
    uint64_t made_ms, due_ms; /* due 0: never */
    struct history_delays delays;
};
extern const struct text_record expiry_plan_text;

/* It always sets out->delays.  BUSY: its lock is not released. */
t4_status expiry_visit(const struct expiry_options *o, struct expiry_result *out,
                       struct error *error);

#endif
