/*
 * steps.h - writes the keys of a restore or an undo, however many they are.
 *
 * The keys wait in a temporary file.  If they fit into one plan, that is all.  Otherwise they
 * become a series of small plans, or steps, which add up to one report.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_STEPS_H
#define TRAVEL_STEPS_H

#include "travel/travel_int.h"

struct steps {
    /* Set these, and zero the rest. */
    const struct travel_context *context;
    const struct travel_request *request;
    t4_report *report;
    const struct past_database *database;
    bool selects_objects;    /* they are always reviewed first, and written as steps */
    bool undeletes;          /* the caller finds the dependents, and successors stay */
    bool admits_keys;        /* the request names none, so its permission is still open */
    plan_revise_fn *revise;  /* may be NULL */
    struct revival *revival; /* may be NULL */
    struct undone_merges undone_merges;

    struct error failure; /* of steps_add() */
    uint64_t keys, objects;
    uint64_t bytes, object_bytes, note_bytes;
    uint64_t deletion_bytes; /* of the objects that are deleted, in a review */
    bool lacks_seen;         /* if_revision is still to be looked up */
    struct past_span span;
    struct sort *by_key;
    struct buffer record;
    struct usage_holding held;
};

/* Adds a key, in any order but only once.  False: steps_apply() will report a failure. */
past_difference_fn steps_add;
/* The same with the `seen` of a struct item, and a note for revise(). */
bool steps_add_with(struct steps *s, const t4_difference *d, int64_t seen,
                    struct t4_slice note);
/* Writes the keys to the request's branch, and fills the report. */
t4_status steps_apply(struct steps *s, struct error *error);
void steps_free(struct steps *s);

/* A sort that takes a small part of the server's memory. */
struct sort *steps_new_sort(const struct travel_context *c);
/* For its records.  The key is left out, and so is a value that equals `known`. */
void steps_encode_kv(struct buffer *out, const t4_kv *kv, struct t4_slice known);
t4_kv steps_decode_kv(struct byte_reader *r, struct t4_slice key, struct t4_slice known);

#endif
