/*
 * lib_int.h - declarations shared by the library's files.
 *
 * Every API call runs between lib_enter() and lib_leave(), which the comments call
 * "within a call". lib_enter() checks that the database is open, healthy and owned by
 * this process. The node is not freed while a call is active: t4_close() stops the node,
 * which ends every wait, and then waits for the calls to leave.
 *
 * A handle holds a reference to its t4_db, so it can be closed after t4_close().
 *
 * Threads: any, unless stated otherwise.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LIB_LIB_INT_H
#define LIB_LIB_INT_H

#include <stdatomic.h>

#include "base/buffer.h"
#include "base/env/thread.h"
#include "base/log.h"
#include "base/owned.h"
#include "base/usage/workers.h"
#include "include/t4.h"
#include "node/node.h"
#include "plugin/backends/backends.h"
#include "service/service.h"

/* --- errors (error.c) ------------------------------------------------------------------------ */

/* Each fills *error, which may be NULL, and returns the status. */
t4_status lib_fail(t4_error *error, t4_status status, const char *message,
                   const char *hint);
t4_status lib_fail_internal(t4_error *error, const struct error *from);
t4_status lib_fail_request(t4_error *error, enum etcd_error e);
/* The same for an answered request, which may have a failure report. */
t4_status lib_fail_answer(t4_error *error, const struct node_request *r);

/* --- owned memory (owned.c) ------------------------------------------------------------------ */

t4_kv *lib_copy_kv(const t4_kv *kv); /* for t4_free() */

/* --- answers (answer.c) ---------------------------------------------------------------------- */

/* Moves a message into one piece of `o`. */
struct t4_slice lib_flatten(struct owned *o, struct chain *message);
/* Decode a complete response message; the chain is emptied.  NULL: malformed. */
t4_result *lib_answer(int32_t kind, struct chain *message);
/* Repeated KeyValue (field 2): the piece of a range.  Appends to `o`. */
bool lib_answer_kvs(struct owned *o, struct t4_slice message, const t4_kv **kvs,
                    size_t *n);

/* A WatchResponse. */
struct watch_answer {
    bool created, canceled;
    int64_t compact_revision;
    struct t4_slice reason;
    t4_events *events; /* free with t4_free(), which also frees `reason` */
};
bool lib_answer_watch(struct chain *message, struct watch_answer *out);

/* --- the database (open.c) ------------------------------------------------------------------- */

/* Counts the threads inside. A shut gate admits none, so one can wait for it to empty. */
struct gate {
    _Atomic uint64_t inside;
    _Atomic bool shut;
    struct mutex lock;
    struct condition left;
};
bool gate_enter(struct gate *g);
void gate_leave(struct gate *g);
void gate_shut(struct gate *g);
void gate_wait_empty(struct gate *g);

/* A user function that is to be called on the callback thread. */
struct lib_callback {
    struct job job;
    struct t4_db *db;
    void (*run)(struct lib_callback *c); /* may free it */
};

struct t4_db {
    struct backends backends;         /* [const after open] */
    struct node *node;                /* [const after open] */
    struct service *service;          /* [const after open] */
    struct format_holds format_holds; /* none: it knows no other server */
    uint32_t *alive;    /* on a page that fork() wipes: 1 in the process that opened */
    int spare_files[4]; /* for t4_close(); -1: none */
    _Atomic uint32_t references; /* the user's, one for each handle and each call */
    struct log_sink sink;        /* [const after open] */
    t4_log_fn *log;
    void *log_arg;
    t4_failed_fn *failed;
    void *failed_arg;
    uint64_t max_request_bytes; /* [const after open] */

    struct gate calls;             /* threads that may use the node; shut by t4_close() */
    struct gate submits;           /* in service_submit(); shut before node_stop() */
    struct workers *callbacks;     /* one thread: user functions, in order */
    _Atomic uint32_t asynchronous; /* requests whose `done` was not called yet */

    struct mutex lock;
    bool opened;                  /* [lock] node is set */
    bool stopping;                /* [lock] node_stop() was called, or will be */
    bool has_stopper;             /* [lock] */
    bool told;                    /* [lock] `failed` was called, or will be */
    _Atomic bool broken;          /* set with the lock held, once */
    struct error why;             /* [const after broken] */
    struct thread stopper;        /* [lock] stops a broken node */
    struct t4_watch *watches;     /* [lock] open ones */
    struct lib_contest *contests; /* [lock] waiting ones */
    struct condition contests_gone;
};

/* One API call, on the caller's stack. */
struct lib_call {
    t4_db *db;
    t4_error *error;
    const struct log_sink *sink; /* the thread's previous sink */
};

/* Starts a call. Pair it with lib_leave() only if it returns T4_OK. */
t4_status lib_enter(struct lib_call *c, t4_db *db, t4_error *error);
/* Ends a call and returns its status. If the database failed meanwhile, reports why. */
t4_status lib_leave(struct lib_call *c, t4_status status);
/* False in the child of a fork. lib_enter() includes this check. */
bool lib_is_of_this_process(const t4_db *db);
t4_status lib_refuse_forked(t4_error *error);
t4_db *lib_ref(t4_db *db);
void lib_unref(t4_db *db);
/* Queues a callback with c->db set. Use it within a call, or before the node stops. */
void lib_call_back(struct lib_callback *c);
/* The calling thread is in a user function of this database. */
bool lib_is_calling_back(const t4_db *db);

/* Hands a request to the service, or answers it with STOPPED. */
void lib_submit(t4_db *db, struct service_request *r);
/* A one-shot event: one thread waits for it, and another sets it. */
struct lib_signal {
    struct mutex lock;
    struct condition changed;
    bool set;
};
void lib_signal_init(struct lib_signal *s);
void lib_signal_set(struct lib_signal *s);
void lib_signal_wait(struct lib_signal *s); /* and destroys it */

/* contest.c: ends every wait for a lock or an election; the node is still there. */
void lib_contests_end(t4_db *db);

/* watch.c: ends every watch; the node is stopped. */
void lib_watches_end(t4_db *db);

/* --- options (options.c) --------------------------------------------------------------------- */

/*
 * Parses the user's options, which must outlive the result. INVALID names the bad option.
 * Call backends_options_free() even after a failure.
 */
t4_status lib_options_read(const t4_options *options, const char *data_dir,
                           struct settings *out, struct backends_options *backends,
                           struct error *error);
void lib_options_callbacks(const t4_options *options, t4_db *db);

/* --- requests (write.c, read.c, txn.c) --------------------------------------------------------- */

/*
 * Copies a user's options up to their size member. NULL means the defaults. Returns
 * INVALID if the size is unset or a flag is not in `allowed`.
 */
t4_status lib_write_options(const t4_write_options *given, uint32_t allowed,
                            t4_write_options *out, t4_error *error);
t4_status lib_read_options(const t4_read_options *given, uint32_t allowed,
                           t4_read_options *out, t4_error *error);
/* Any struct that begins with its size. */
t4_status lib_take_struct(const void *given, size_t minimum, void *out, size_t n,
                          t4_error *error);
t4_status lib_check_flags(uint32_t flags, uint32_t allowed, t4_error *error);
void lib_put_request(struct t4_slice key, struct t4_slice value,
                     const t4_write_options *o, struct put_request *out);
void lib_delete_request(struct t4_slice key, struct t4_slice end,
                        const t4_write_options *o, struct delete_range_request *out);
void lib_range_request(struct t4_slice key, struct t4_slice end, const t4_read_options *o,
                       struct range_request *out);
#define LIB_PUT_FLAGS (T4_PREV_KV | T4_IGNORE_VALUE | T4_IGNORE_LEASE | T4_OBJECT_DURABLE)
#define LIB_DELETE_FLAGS (T4_PREV_KV | T4_OBJECT_DURABLE)
#define LIB_RANGE_FLAGS (T4_KEYS_ONLY | T4_COUNT_ONLY | T4_SERIALIZABLE | T4_DESCEND)

/* A request of any kind. */
struct lib_request {
    struct service_request request;
    int32_t kind;               /* T4_RESULT_*: of its answer */
    struct lib_signal answered; /* used by blocking requests */
};
/* Encoding overhead of a request or operation, in bytes. */
#define LIB_REQUEST_BASE 64u
/* Sets the request's size and flags. */
void lib_request_size(struct lib_request *q, uint64_t bytes, uint32_t flags);
/* Submits and waits. The response is in q->request.node. Within a call. */
enum etcd_error lib_request_wait(t4_db *db, struct lib_request *q);
/* The same; *result (may be NULL) is the decoded answer. */
t4_status lib_request_do(t4_db *db, struct lib_request *q, t4_result **result,
                         t4_error *error);

/*
 * An asynchronous request. Create it with lib_async_new(), fill it in, and hand it to
 * lib_async_submit(), which takes ownership. Its bytes must live in `memory` or in `txn`.
 */
struct async {
    struct lib_callback callback;
    struct lib_request request;
    t4_done_fn *done;
    void *arg;
    void *result; /* the first piece of `memory` */
    struct owned *memory;
    t4_txn *txn; /* freed with it; may be NULL */
};
struct async *lib_async_new(t4_db *db, t4_done_fn *done, void *arg);
void lib_async_free(struct async *a);
t4_status lib_async_submit(struct async *a, t4_error *error);

#endif
