/*
 * guest.h - the stores of hosted databases: one client, and turns at its requests.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_GUEST_H
#define OBJECT_GUEST_H

#include "plugin/object/object.h"

/* The most urgent first. */
enum object_urgency { URGENCY_LOCK, URGENCY_COMMIT, URGENCY_FETCH, URGENCY_BACKGROUND };

/* `kind` is T4_REQUEST_...; `bytes` is the size of a put. */
typedef enum object_urgency object_ranker(uint32_t kind, struct t4_slice key,
                                          uint64_t bytes);

/* What all guests share. */
struct object_host;

/*
 * `own` is the store of the server's own database.  The result belongs to it, so close all
 * guests first.  The first call's other arguments count, and must outlive it.
 */
struct object_host *object_host(struct object_store *own, const char *plugin_dir,
                                object_ranker *rank);

/*
 * Opens another database of the same service, with the credentials and the wrappers of the
 * server's own store.  With `key_file` it is sealed with those keys, instead of the server's.
 * The result has an object_cancel() of its own.  It makes no request, but may block.
 */
t4_status object_open_guest(struct object_host *h, const char *url, const char *key_file,
                            struct object_store **out, struct error *error);
/* Lets object_cancel() of the server's own store end the calls of this unused guest too. */
void object_cancel_with_host(struct object_store *guest);
/* True if object_open_guest() has failed because the folder above the store does not exist. */
bool object_lacks_folder(const struct error *error);
/* Gives an unused view a database's own turns, counts and object_cancel(). */
void object_make_guest(struct object_host *h, struct object_store *view);

/* From now on, or no longer, none of this thread's requests is urgent. */
void object_work_in_background(bool is_background);

/* The requests of a store and its views, since it was opened. */
struct object_spending {
    uint64_t writes, reads, deletes; /* a list is priced as a write */
    double dollars_a_month; /* at that rate and S3's list prices, without storage */
};
void object_spending(const struct object_store *s, struct object_spending *out);

#endif
