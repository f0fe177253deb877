/*
 * error.c - the library's statuses and error messages.
 *
 * The node reports etcd's errors (format/wire/etcd_errors.tbl). We map each to a status
 * of t4.h and a message that makes sense without a server.
 *
 * Entry points: t4_status_text(), lib_fail*(). Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "lib/lib_int.h"

const char *
t4_status_text(t4_status status)
{
    switch (status) {
    case T4_DONE: return "done";
    case T4_E_COMPACTED: return "compacted";
    case T4_E_FUTURE: return "future revision";
    case T4_E_CLOSED: return "closed";
    case T4_E_REFUSED: return "refused";
    default: return status_text(status);
    }
}

static void
copy_text(char *to, size_t n, const char *from)
{
    size_t length = strnlen(from, n - 1);

    memcpy(to, from, length);
    to[length] = '\0';
}

t4_status
lib_fail(t4_error *error, t4_status status, const char *message, const char *hint)
{
    if (error != NULL) {
        error->status = status;
        copy_text(error->message, sizeof error->message, message);
        copy_text(error->hint, sizeof error->hint, hint);
    }
    return status;
}

t4_status
lib_fail_internal(t4_error *error, const struct error *from)
{
    return lib_fail(error, from->status, from->message, from->hint);
}

struct meaning {
    enum etcd_error error;
    t4_status status;
    const char *message, *hint;
};

static const struct meaning meanings[] = {
    {ETCD_EMPTY_KEY, T4_E_INVALID, "the key is empty",
     "a key must be 1 byte to 16 KiB long"},
    {ETCD_KEY_TOO_LONG, T4_E_INVALID, "the key is too long",
     "a key must be 1 byte to 16 KiB long"},
    {ETCD_KEY_NOT_FOUND, T4_E_NOTFOUND,
     "there is no such key, so its value or lease cannot be kept",
     "put it without T4_IGNORE_VALUE and T4_IGNORE_LEASE"},
    {ETCD_VALUE_PROVIDED, T4_E_INVALID, "a value was given together with T4_IGNORE_VALUE",
     "pass an empty value"},
    {ETCD_LEASE_PROVIDED, T4_E_INVALID, "a lease was given together with T4_IGNORE_LEASE",
     "pass 0 as the lease"},
    {ETCD_TOO_MANY_OPS, T4_E_INVALID, "the transaction has too many operations",
     "split it, or set the option max_txn_ops"},
    {ETCD_DUPLICATE_KEY, T4_E_INVALID,
     "a key is put twice in one branch of the transaction", "keep only the last put"},
    {ETCD_INVALID_SORT_OPTION, T4_E_INVALID, "sort_by is not one of T4_SORT_*", ""},
    {ETCD_REQUEST_TOO_LARGE, T4_E_INVALID, "the request is too large",
     "split it, or set the option max_request_bytes"},
    {ETCD_CHANGE_TOO_LARGE, T4_E_INVALID, "the change is too large for one revision",
     "split it into smaller ranges of keys"},
    {ETCD_NO_ROOM_FOR_CHANGE, T4_E_NOSPACE,
     "the disk has no room for such a large change",
     "split it into smaller ranges of keys, or free some space"},
    {ETCD_COMPACTED, T4_E_COMPACTED, "the revision was compacted",
     "read at a newer revision: t4_get_info() gives the compacted one"},
    {ETCD_FUTURE_REVISION, T4_E_FUTURE, "the revision does not exist yet",
     "read at revision 0, the newest"},
    {ETCD_LEASE_TTL_TOO_LARGE, T4_E_INVALID, "the lease's time to live is too large",
     "at most 9,000,000,000 seconds"},
    {ETCD_NO_SPACE, T4_E_NOSPACE, "the disk is full; writes are refused",
     "free space on the data directory's file system; reads and deletes still work (if a "
     "server raised a quota alarm, clear it with etcdctl alarm disarm)"},
    {ETCD_CORRUPT, T4_E_CORRUPT, "the alarm CORRUPT is raised in this directory",
     "check the store with t4 verify; to clear the alarm, start a server and run etcdctl "
     "alarm disarm"},
    {ETCD_DEFRAGMENT_NO_SPACE, T4_E_NOSPACE,
     "there is no room for a smaller copy of the storage engine's file",
     "see the log for the space needed"},
    {ETCD_DEFRAGMENT_FAILED, T4_E_IO,
     "the storage engine could not be defragmented; it is unchanged", "see the log"},
    {ETCD_TOO_MANY_REQUESTS, T4_E_BUSY, "too many requests are in progress", "try again"},
    {ETCD_LEASE_NOT_FOUND, T4_E_NOTFOUND, "there is no such lease",
     "it has expired or was revoked: grant a new one"},
    {ETCD_LEASE_EXISTS, T4_E_EXISTS, "the lease already exists",
     "pass 0 to have an id chosen"},
    {ETCD_SESSION_EXPIRED, T4_E_NOTFOUND, "the lease ended while waiting for the lock",
     "keep it alive from another thread while t4_lock() waits"},
    {ETCD_ELECTION_SESSION_EXPIRED, T4_E_NOTFOUND,
     "the lease ended while waiting to be elected",
     "keep it alive from another thread while t4_campaign() waits"},
    {ETCD_ELECTION_NOT_LEADER, T4_E_NOTFOUND, "this leader's key no longer exists",
     "campaign again"},
    {ETCD_ELECTION_NO_LEADER, T4_E_NOTFOUND, "nobody leads",
     "the election has a leader once a t4_campaign() succeeds"},
    {ETCD_NO_LEADER, T4_E_UNAVAILABLE,
     "this database does not lead: its object store does not answer, or another process "
     "has taken it over",
     "the log says which; old state can be read with T4_SERIALIZABLE"},
    {ETCD_FAILURE, T4_E_REFUSED, "a trigger refused the request", ""},
    {ETCD_STOPPED, T4_E_CLOSED, "the database is closed", ""},
    {ETCD_TIMEOUT, T4_E_TIMEOUT, "the request timed out", "try again"},
    {ETCD_NESTING_TOO_DEEP, T4_E_INVALID, "transactions are nested too deep",
     "at most 32 levels"},
    {ETCD_BACKLOG_FULL, T4_E_BUSY, "too much uncommitted work, the write was not applied",
     "try again after some writes have completed"},
    {ETCD_DURABILITY_UNREACHABLE, T4_E_INVALID,
     "T4_OBJECT_DURABLE without an object store", "set the option object_store"},
    {ETCD_UNKNOWN_OUTCOME, T4_E_UNKNOWN,
     "the database stopped before the outcome of the write was known",
     "open it again and read: the write happened as a whole or not at all"},
    {ETCD_NOT_HYDRATED, T4_E_UNAVAILABLE,
     "the data is not on this disk yet, and fetching it from the object store timed out",
     "try again"},
    {ETCD_DATA_MISSING, T4_E_CORRUPT,
     "an object of the checkpoint is missing or damaged; the log names it",
     "check the whole store with t4 verify"},
    {ETCD_LOG_IS_GONE, T4_E_IO,
     "the log was removed from the data directory, so the write was not applied",
     "put it back, or copy the keys elsewhere before you close the database"},
    {ETCD_STORE_IS_UNWRITABLE, T4_E_IO,
     "the disk of the built-in store is full or failing, so the write was not applied",
     "free some space or repair the disk, and try again"},
    {ETCD_STORE_IS_INCOMPLETE, T4_E_UNAVAILABLE,
     "the object store has lost data that a recovery needs, so the write was not applied",
     "try again; if this lasts, keep the data directory and run t4 recover"},
    {ETCD_READ_FAILED, T4_E_IO, "the storage engine failed to read", "see the log"},
    {ETCD_ENGINE_NO_MEMORY, T4_E_NOMEM,
     "the storage engine had no memory for the call, which changed nothing", "try again"},
};

t4_status
lib_fail_request(t4_error *error, enum etcd_error e)
{
    for (size_t i = 0; i < sizeof meanings / sizeof meanings[0]; i++)
        if (meanings[i].error == e)
            return lib_fail(error, meanings[i].status, meanings[i].message,
                            meanings[i].hint);
    return lib_fail(error, T4_E_INTERNAL, etcd_error_text(e), "");
}

static t4_status
status_of(enum failure_code code)
{
    switch (code) {
    case CODE_CANCELLED: return T4_E_CANCELLED;
    case CODE_INVALID_ARGUMENT:
    case CODE_OUT_OF_RANGE: return T4_E_INVALID;
    case CODE_DEADLINE_EXCEEDED: return T4_E_TIMEOUT;
    case CODE_NOT_FOUND: return T4_E_NOTFOUND;
    case CODE_ALREADY_EXISTS: return T4_E_EXISTS;
    case CODE_ABORTED: return T4_E_BUSY;
    case CODE_UNIMPLEMENTED: return T4_E_UNSUPPORTED;
    case CODE_INTERNAL: return T4_E_INTERNAL;
    case CODE_UNAVAILABLE: return T4_E_UNAVAILABLE;
    case CODE_DATA_LOSS: return T4_E_CORRUPT;
    default: return T4_E_REFUSED;
    }
}

t4_status
lib_fail_answer(t4_error *error, const struct node_request *r)
{
    if (r->error != ETCD_FAILURE || r->failure == NULL)
        return lib_fail_request(error, r->error);
    return lib_fail(error, status_of(r->failure->code), failure_plain(r->failure->text),
                    "");
}
