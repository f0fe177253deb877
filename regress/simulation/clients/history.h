/*
 * history.h - the model of the database: every version of every key.
 *
 * The watches of all servers together give one history.  Whatever else a client is told
 * must agree with it, and is checked as soon as the history reaches that revision.
 *
 * A restore or a jump begins a new state, a base, and cancels all watches.  They may then
 * have missed the last revisions before it, which stay unknown and unchecked.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_HISTORY_H
#define SIMULATION_HISTORY_H

#include "clients/grpc.h"

#define TEXT_BYTES 32

/* Longer keys and values are cut, and get a checksum.  Version 0 is a deletion. */
struct row {
    char key[TEXT_BYTES], value[TEXT_BYTES];
    int64_t create, mod, version, lease;
};

/* The keys from `key` up to `end`, or only `key` if `end` is empty. */
struct span {
    char key[TEXT_BYTES], end[TEXT_BYTES];
};

/* What a response says about a span at one revision. */
struct reading {
    struct span span;
    int64_t revision, limit, count;
    bool count_only, keys_only;
    Mvccpb__KeyValue *const *kvs;
    const struct row *rows; /* instead of `kvs`, after several responses */
    size_t n;
};

/* A value that no other write has. */
struct value {
    unsigned id;
    ProtobufCBinaryData bytes;
};

struct row row_of(const Mvccpb__KeyValue *kv);
struct span span_of_key(const char *format, ...) __attribute__((format(printf, 1, 2)));
struct span span_of_prefix(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* --- what clients are told ----------------------------------------------------------- */

void history_saw(const struct call *c, int64_t revision);
/* A linearizable response is at least as new as all that was seen before its request. */
void history_saw_newest(const struct call *c, const Etcdserverpb__ResponseHeader *h,
                        bool has_written);
void history_read(const struct call *c, const struct reading *r);
/* A watch has had exactly these events in these revisions.  Full watches add to the history. */
void history_watched(const struct call *c, const struct span *span, int64_t from,
                     int64_t to, Mvccpb__Event *const *events, size_t n);
/* All keys at a base that is above history_known(). */
void history_add_base(const struct call *c, const struct reading *r);

struct value value_new(const char *key, size_t padding);
/* Frees it.  `revision` is that of its write; 0: unknown; -1: certainly not written. */
void value_settle(const struct call *c, struct value *v, int64_t revision);

/* --- questions ----------------------------------------------------------------------- */

/* The newest revision that a client has seen, and the newest one of the model. */
int64_t history_floor(void);
int64_t history_known(void);
/* False: the model has not reached that revision in time. */
bool history_await(int64_t revision, uint64_t patience_ns);
bool history_has(int64_t revision);
/* When did the model reach that revision?  Now, if it has not yet. */
uint64_t history_added_at(int64_t revision);
/* A recent revision that the model has, after the set-up.  0: there is none. */
int64_t history_past(void);
/* NULL: the key does not exist at that revision.  Valid until the caller waits. */
const struct row *history_row(const char *key, int64_t revision);
/* When did a watch first report a deletion of this key?  SIM_NEVER if none has. */
uint64_t history_deleted_at(const char *key);
/* How many revisions after `from`, up to `to`, change the span?  -1: a base hides that. */
int history_changes(const struct span *span, int64_t from, int64_t to);
/* Returns the first key of the span that differs between two revisions, or NULL. */
const char *history_difference(const struct span *span, int64_t a, int64_t b,
                               bool values_only);

/* --- rewinds.c: restores and jumps --------------------------------------------------- */

struct restore {
    int64_t target;
    int64_t landed;    /* the base that it made, or 0 */
    int64_t not_after; /* it must not undo this revision; 0: no limit */
    bool was_refused;
    uint64_t closed_at; /* when it was known to have happened, or never to happen */
};

/* NULL: an earlier one is still open. */
struct restore *restore_open(int64_t target);
void restore_close(struct restore *r);
/* Watches that have missed a jump just before a restore show both as one base. */
void restore_was_reported(int64_t revision);
bool restore_is_open(void);
/* May acknowledged writes have been lost since then, by the manual? */
bool may_have_lost(uint64_t since);
/* The same, or a restore may have taken them back. */
bool may_have_rewound(uint64_t since);
/* False: a jump has taken this revision back. */
bool revision_was_kept(int64_t revision);

/* For history.c and the log. */
void rewinds_see_revision(const struct call *c, int64_t revision);
void rewinds_see_upload(int64_t revision);
void rewinds_see_base(int64_t previous, int64_t base);
void rewinds_see_reseed(struct t4_slice output);
void rewinds_see_log(const struct server *s, const char *line);
/* True if a jump that may lose writes lies between the two. */
bool loss_lies_between(int64_t low, int64_t high);

#endif
