/*
 * t4_plugin.h - the plugin ABI of t4.  A plugin needs no other header of t4.
 *
 * A plugin is a shared object that exports one function, t4_plugin_v1(), which returns a
 * constant descriptor.  Everything else goes through tables: the descriptor tells the
 * host what the plugin offers, and struct t4_host tells the plugin what the host offers.
 *
 * The offsets in all tables and the values of all constants are frozen (regress/abi).
 * The ABI grows only at the end.  A new member is appended to a struct that has a `size`
 * (for t4_option: `option_size`), constants are added, and T4_ABI_MINOR is raised.
 * t4_slice, t4_value, t4_op, t4_permission, t4_order and t4_role never grow.  Any other
 * change raises T4_ABI_MAJOR and the number in the entry symbol.  Before you read a
 * member that is newer than your plugin's needs_minor, check the table's `size` (T4_HAS).
 *
 * The host loads plugins that were built for 1.6 or later.
 *
 * Types in the ABI are fixed-width integers, size_t and pointers.  Bytes are passed as
 * struct t4_slice; do not expect a NUL behind them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef T4_PLUGIN_H
#define T4_PLUGIN_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define T4_ABI_MAJOR 1
#define T4_ABI_MINOR 7
#define T4_PLUGIN_MAGIC 0x54345047u /* "T4PG" */

/* 0 = OK, negative = one of T4_E_*.  Treat an unknown one as INTERNAL: more may come. */
typedef int32_t t4_status;
enum {
    T4_OK = 0,
    T4_E_NOTFOUND = -1,
    T4_E_EXISTS = -2,
    T4_E_PRECONDITION = -3,
    T4_E_BUSY = -4,
    T4_E_TIMEOUT = -5,
    T4_E_CANCELLED = -6,
    T4_E_UNKNOWN = -7, /* a write that may or may not have happened */
    T4_E_UNAVAILABLE = -8,
    T4_E_DENIED = -9,
    T4_E_INVALID = -10,
    T4_E_CORRUPT = -11,
    T4_E_NOSPACE = -12,
    T4_E_NOMEM = -13,
    T4_E_UNSUPPORTED = -14,
    T4_E_INTERNAL = -15,
    T4_E_IO = -16
};

/* Borrowed bytes; the lender defines how long they are valid. */
struct t4_slice {
    const uint8_t *data;
    size_t len;
};

struct t4_call;   /* one call of the host into the plugin, opaque */
struct t4_engine; /* the plugin's handles, opaque to the host */
struct t4_snap;
struct t4_iter;

/* True if table *p is long enough to hold member m and the member is set. */
#define T4_HAS(p, m)                                                                     \
    (offsetof(__typeof__(*(p)), m) + sizeof((p)->m) <= (p)->size && (p)->m)

#define T4_LOG_ERROR 1
#define T4_LOG_WARN 2
#define T4_LOG_INFO 3
#define T4_LOG_DEBUG 4

/* Kinds of requests to an object store. */
#define T4_REQUEST_PUT 0u
#define T4_REQUEST_GET 1u
#define T4_REQUEST_HEAD 2u
#define T4_REQUEST_LIST 3u
#define T4_REQUEST_DELETE 4u

/* What the host offers.  Valid until unload() returns; any thread may call any member. */
struct t4_host {
    uint32_t size;
    uint16_t abi_major, abi_minor;
    const char *version; /* of the server, for messages */
    /* The host counts allocations per plugin.  NULL: out of memory. */
    void *(*alloc)(const struct t4_host *, size_t n);
    void (*free)(const struct t4_host *, void *p);
    void (*log)(const struct t4_host *, int32_t level, const char *message);
    /*
     * Records why a call failed and returns `status`, so a plugin can write
     * `return host->fail(...)`.  The strings are copied; detail and hint may be NULL.
     * The host never interprets them.  With a storage engine's IO it notes errno, so that
     * it does not take a lack of descriptors or threads (EMFILE, EAGAIN) for damage.
     */
    t4_status (*fail)(struct t4_call *, t4_status status, const char *message,
                      const char *detail, const char *hint);
    uint64_t (*deadline_ns)(const struct t4_call *); /* compare with now_ns(); 0 = none */
    int32_t (*cancelled)(const struct t4_call *);
    uint64_t (*now_ns)(void);
    void (*random)(void *buffer, size_t n);
    /*
     * Reads a text file that a person has saved (settings, keys,
     * certificates), whichever editor wrote it.  The result is UTF-8 without a byte-order
     * mark, with LF line ends and a NUL at the end.  Release it with free(); if it holds
     * secrets, overwrite it first.  `what` names the file in messages, for example "the
     * key file".  NOTFOUND, DENIED (permissions), INVALID (not text, or over 4 MiB), IO,
     * NOMEM: already reported through fail(), with path and line.
     */
    t4_status (*read_text)(const struct t4_host *, struct t4_call *, const char *what,
                           const char *path, char **text);
    /*
     * An object store reports each request that a call makes, for the metrics.
     * `kind` is a T4_REQUEST_*.  `result` is OK, NOTFOUND, PRECONDITION, BUSY (throttled),
     * DENIED, UNKNOWN (no response), UNAVAILABLE (not sent) or any other error.  A call
     * that reports nothing counts as one request.  A success may move the deadline.
     */
    void (*count_request)(struct t4_call *, uint32_t kind, t4_status result);
    /*
     * The 32 bytes of the SHA-256 of `body`, if the host has given this very slice to
     * put() in this call, and had hashed it anyway.  Otherwise NULL.
     */
    const uint8_t *(*known_sha256)(const struct t4_call *, struct t4_slice body);
    /*
     * Tells t4 doctor when a credential ends that the plugin cannot renew, in
     * milliseconds since 1970; 0 withdraws that, and so does unloading.  `what` identifies it and
     * begins the sentence, as in "The Azure SAS".  It is copied, up to 99 bytes, and has no secret.
     */
    void (*announce_end)(const struct t4_host *, const char *what, int64_t end_ms);
    /*
     * Since 1.7.  An object store calls this during a put or a remove, if the answer shows that
     * conditions are not reliable in this bucket.  The probe then refuses the store, and a
     * running server reports a critical finding.  Both strings must last until unload().
     */
    void (*report_unsafe)(struct t4_call *, const char *reason, const char *hint);
};

#define T4_OPTION_STRING 1u
#define T4_OPTION_BOOL 2u
#define T4_OPTION_INT 3u
#define T4_OPTION_SIZE 4u     /* bytes; written as 64 MB or 1.5GiB (powers of 1,024) */
#define T4_OPTION_DURATION 5u /* nanoseconds; written as 500 ms, 5min, 1h30m or 7d */
#define T4_OPTION_SECRET 1u   /* flag: never log or return the value */
#define T4_OPTION_REQUIRED 2u /* flag */

/* A setting of the plugin, "<plugin>.<name>".  The host parses and range-checks it. */
struct t4_option {
    const char *name;
    uint32_t type;  /* T4_OPTION_* */
    uint32_t flags; /* T4_OPTION_SECRET, _REQUIRED */
    const char *default_value, *min, *max;
    const char *doc;
};

/*
 * Values in the order of the plugin's options[].  `number`: of INT, SIZE, DURATION, BOOL.
 */
struct t4_value {
    struct t4_slice text;
    int64_t number;
};
struct t4_values {
    uint32_t size, n;
    const struct t4_value *value;
};

/* --- role: storage engine (ordered bytes -> bytes, local) --------------------------- */

#define T4_OP_PUT 1u
#define T4_OP_DELETE 2u /* a missing key is not an error */
struct t4_op {
    uint32_t kind;
    uint32_t reserved;
    struct t4_slice key, value;
};

struct t4_engine_stats {
    uint32_t size;
    uint32_t reserved;
    uint64_t records;      /* key/value pairs stored */
    uint64_t file_bytes;   /* disk space that the engine uses (0: in memory only) */
    uint64_t in_use_bytes; /* the part of file_bytes that the engine cannot reuse */
    /* How far a defragmentation has got; 0: unknown. */
    uint64_t copied_records;
};

/* caps: writes survive a restart after sync() has returned. */
#define T4_ENGINE_DURABLE 1u

/*
 * Contract of a storage engine
 *  - Keys are ordered by memcmp, and a shorter key comes before its extensions.  Keys of
 *    1 byte to max_key bytes and values of 0 to 1 GiB must work.
 *  - write() applies all ops in order, or none of them, together with the number
 *    `flushed`, which means nothing to the engine.  The host never calls write() from two
 *    threads at once.  Any thread may take and read snapshots at the same time.
 *  - After a crash, the engine shows a prefix of the writes.  The prefix contains at
 *    least the writes before the last sync() that returned OK.  flushed() returns the
 *    number of the last write in the prefix, or 0 for an empty engine.
 *  - A snapshot never changes.  One thread at a time uses it, not always the same one.
 *    Slices from get() and iterators are valid until snap_end(); an iterator's keys only
 *    until it moves.
 *  - A call that fails with NOMEM has changed nothing, and the host may repeat it.
 *  - An iterator starts before the first key.  When seek() or next() returns NOTFOUND, it
 *    stands after the last key, and prev() returns the last one.  When prev() returns
 *    NOTFOUND, it stands before the first key, and next() returns the first one.  seek()
 *    with an empty key goes to the first key.
 *  - The host closes iterators first, then snapshots, then the engine.  Closing cannot fail.
 *  - open() creates its folder if that is missing.  The host creates only the parent.
 *  - open_reading() may be NULL.  It opens an engine that another process may have opened
 *    with open() and may be writing to.  It changes nothing that is stored.  NOTFOUND:
 *    dir holds no engine.  The host uses the handle only for snapshots, stats() and
 *    close().  Each snapshot shows whole write()s: all that had returned when it was
 *    taken, and never fewer than an earlier snapshot.
 *  - defragment() does one step, which takes at most some tens of milliseconds besides
 *    the disk's time, and sets *more to 1 if there are more steps.  The writing thread
 *    calls it, possibly with writes between two steps; all snapshots stay valid.  After a
 *    crash, the engine is as before the first step, or as after the last.  An error ends
 *    the defragmentation and leaves the engine as it was (NOSPACE: there is no room for
 *    the smaller file).  Only after IO is the engine unusable.
 *  - The writing thread calls keep_format() before the first write, and again between
 *    writes.  The operator may still go back to any release of t4 that reads
 *    this format, so the engine should write only what that release's plugin can open.
 *  - The host verifies each record that a durable engine returns, and both neighbours of a
 *    key that it does not find.  An engine with checksums of its own spares it that:
 *    verify_with() returns a length, and promises CORRUPT wherever damage would hide, alter
 *    or bring back a key of at most that length.  The host calls it while no snapshot is
 *    open.  Any thread may ask `is_intact` whether a record is as the host wrote it.
 *  - After avoid_disk(snap, 1), a read of that snapshot returns UNAVAILABLE instead of waiting
 *    for the disk, and the host repeats it on another thread.  An iterator must then seek before
 *    it steps.  Values may still be on the disk: the host asks is_in_memory() before it touches
 *    one above 512 bytes.  Both are hints, so a wrong guess costs only time.
 */
struct t4_engine_ops {
    uint32_t size;
    uint32_t min_minor;
    uint64_t caps;
    /* The longest key in bytes that the engine accepts; t4 run needs 32,780. */
    uint64_t max_key;
    t4_status (*open)(void *plugin, struct t4_call *, struct t4_slice dir,
                      struct t4_engine **);
    void (*close)(struct t4_engine *);
    t4_status (*write)(struct t4_engine *, struct t4_call *, const struct t4_op *,
                       size_t n, uint64_t flushed);
    t4_status (*sync)(struct t4_engine *, struct t4_call *);
    t4_status (*flushed)(struct t4_engine *, uint64_t *);
    t4_status (*snap)(struct t4_engine *, struct t4_snap **);
    void (*snap_end)(struct t4_snap *);
    t4_status (*get)(struct t4_snap *, struct t4_slice key, struct t4_slice *value);
    t4_status (*iter)(struct t4_snap *, struct t4_iter **);
    /*
     * seek(): the first key >= `key`.  next(), prev(): the key after or before.
     * NOTFOUND: none.
     */
    t4_status (*seek)(struct t4_iter *, struct t4_slice key, struct t4_slice *out_key,
                      struct t4_slice *out_value);
    t4_status (*next)(struct t4_iter *, struct t4_slice *out_key,
                      struct t4_slice *out_value);
    t4_status (*prev)(struct t4_iter *, struct t4_slice *out_key,
                      struct t4_slice *out_value);
    void (*iter_end)(struct t4_iter *);
    t4_status (*stats)(struct t4_engine *, struct t4_engine_stats *);
    /* May be NULL; see the contract. */
    t4_status (*open_reading)(void *plugin, struct t4_call *, struct t4_slice dir,
                              struct t4_engine **);
    /* May be NULL, but t4 forget needs it: it must leave no deleted record in any file. */
    t4_status (*defragment)(struct t4_engine *, struct t4_call *, int32_t *more);
    /* May be NULL.  Tells the database's data format; see the contract. */
    void (*keep_format)(struct t4_engine *, uint32_t data_format);
    /* May be NULL.  See the contract. */
    uint64_t (*verify_with)(struct t4_engine *,
                            int32_t (*is_intact)(struct t4_slice key,
                                                 struct t4_slice value));
    void (*avoid_disk)(struct t4_snap *, int32_t avoids);
    int32_t (*is_in_memory)(struct t4_snap *, struct t4_slice value);
};

/* --- role: object store ------------------------------------------------------------- */

struct t4_store; /* the plugin's handle, opaque to the host */

#define T4_PUT_ANY 0u       /* create or replace */
#define T4_PUT_IF_ABSENT 1u /* create; PRECONDITION if the object exists */
/* Replace the object that has this tag; otherwise PRECONDITION. */
#define T4_PUT_IF_MATCH 2u

struct t4_put {
    uint32_t size;
    uint32_t condition; /* T4_PUT_* */
    struct t4_slice key, body;
    struct t4_slice if_match; /* a tag, exactly as received */
};

#define T4_TAG_MAX 128
/*
 * What the store reports about an object.  The tag changes whenever the object's bytes
 * change (equal bytes may have equal tags).  It is opaque: pass it back exactly as
 * received, quotes included.
 */
struct t4_object_info {
    uint32_t size;
    uint32_t tag_length;
    uint64_t length;     /* bytes of the whole object */
    int64_t modified_ms; /* since 1970, by the store's clock; 0: unknown */
    int64_t date_ms;     /* the store's clock when it answered; 0: unknown */
    char tag[T4_TAG_MAX];
};

/*
 * Receives bytes in order.  Any status but T4_OK ends the call, which then returns that
 * status.
 */
typedef t4_status t4_sink_fn(void *arg, struct t4_slice part);
/* Receives one object of a listing.  Any status but T4_OK ends the call, too. */
typedef t4_status t4_list_fn(void *arg, struct t4_slice key,
                             const struct t4_object_info *);

struct t4_object_ops;
struct t4_store_open {
    uint32_t size;
    uint32_t reserved;
    struct t4_slice url; /* scheme://...; a wrapper's own scheme is removed */
    /*
     * The store to wrap, if the role has T4_OBJECT_WRAPS; it outlives this one.  Else
     * NULL.
     */
    const struct t4_object_ops *inner_ops;
    struct t4_store *inner;
};

#define T4_OBJECT_IF_ABSENT 1u /* caps: the store checks the condition atomically */
#define T4_OBJECT_IF_MATCH 2u
#define T4_OBJECT_WRAPS 4u /* works on an inner store: "<role>+<inner url>" */

/*
 * Contract of an object store
 *  - Keys are 1 to 1,024 bytes of UTF-8 without control characters, separated by '/'.
 *    Bodies are 0 bytes to 5 GiB.
 *  - The role's name is the URL's scheme.  A call blocks until it is done, its deadline
 *    (host->deadline_ns) passes, or host->cancelled() says so.  The host runs many calls
 *    on one store at a time, on its own threads, but never two of open and close.
 *  - put() is atomic: readers see either the old object or the new one, whole.
 *    PRECONDITION: the condition did not hold; that includes IF_MATCH when the object
 *    does not exist.  UNKNOWN: the store may have carried out the request, or still may
 *    (no answer, a 5xx answer, or a timeout after sending it).  TIMEOUT, CANCELLED,
 *    UNAVAILABLE: it certainly did not.  A plugin must never repeat a conditional put by
 *    itself, because the second try would lose to the first.
 *  - get() passes `length` bytes from `offset` to the sink.  If the range reaches past
 *    the end, the sink gets the part that exists, possibly nothing.  info->length is the
 *    object's full length.  NOTFOUND: the object does not exist.  After an error, the
 *    host discards what the sink received.
 *  - remove() of an absent key is OK.  After an error, any of the keys may be gone.
 *  - list() returns keys with the prefix, strictly after `after`, in bytewise order, at
 *    most `max`.  Fewer than `max` means that there are no more.  It reflects every put
 *    and remove that was answered before it began.
 *  - DENIED: credentials or permissions, and the hint says which; BUSY: throttled, try
 *    later; NOSPACE: quota exceeded.
 *  - Messages never contain a secret.
 *  - The call may be NULL (a wrapper's own requests); the host's functions accept that.
 */
#define T4_TO_THE_END UINT64_MAX
struct t4_object_ops {
    uint32_t size;
    uint32_t min_minor;
    uint64_t caps;
    t4_status (*open)(void *plugin, struct t4_call *, const struct t4_store_open *,
                      struct t4_store **);
    void (*close)(struct t4_store *);
    t4_status (*put)(struct t4_store *, struct t4_call *, const struct t4_put *,
                     struct t4_object_info *);
    t4_status (*get)(struct t4_store *, struct t4_call *, struct t4_slice key,
                     uint64_t offset, uint64_t length, t4_sink_fn *, void *arg,
                     struct t4_object_info *);
    t4_status (*head)(struct t4_store *, struct t4_call *, struct t4_slice key,
                      struct t4_object_info *);
    t4_status (*remove)(struct t4_store *, struct t4_call *, const struct t4_slice *keys,
                        size_t n);
    t4_status (*list)(struct t4_store *, struct t4_call *, struct t4_slice prefix,
                      struct t4_slice after, uint32_t max, t4_list_fn *, void *arg);
};

/* --- role: auth --------------------------------------------------------------------- */

struct t4_rights; /* what one user may do; the plugin's handle, opaque to the host */

#define T4_ACCESS_READ 1u
#define T4_ACCESS_WRITE 2u
#define T4_ACCESS_ADMIN 4u /* manage users and roles, compact, take snapshots, ... */

/*
 * Ranges are written as in etcd.  An empty range_end means the single key, one zero byte
 * means no upper bound, and anything else is an exclusive end.
 */
struct t4_permission {
    uint32_t access; /* T4_ACCESS_READ, T4_ACCESS_WRITE, or both */
    uint32_t reserved;
    struct t4_slice key, range_end;
};

struct t4_user {
    uint32_t size;
    uint32_t reserved;
    struct t4_slice name;         /* empty: every foreign identity with these roles */
    const struct t4_slice *roles; /* their names, sorted */
    size_t n_roles;
    /* The permissions of all these roles, in no order; they may overlap. */
    const struct t4_permission *permissions;
    size_t n_permissions;
};

#define T4_PASSWORD_HASH_MAX 256
#define T4_IDENTITY_NAME_MAX 512
#define T4_IDENTITY_ROLES_MAX 64

/* The bearer of a foreign token.  Names are UTF-8 without control characters. */
struct t4_identity {
    uint32_t size;
    uint32_t reserved;
    struct t4_slice name;         /* the host prepends the plugin's name and a colon */
    const struct t4_slice *roles; /* distinct, in any order */
    size_t n_roles;
    uint64_t expires_ms; /* since 1970 */
    /*
     * The earliest time at which the token may have been issued.  0 means unknown;
     * then every revocation of this name applies to it.
     */
    uint64_t issued_ms;
    /*
     * The databases that the token is for, such as "blue" or "blue/preview".  An
     * empty name stands for the server's own, and so does an empty list.
     */
    const struct t4_slice *databases;
    size_t n_databases;
};
typedef void t4_accept_fn(void *arg, const struct t4_identity *);

/*
 * Contract of an auth plugin
 *  - The host stores users and roles, serves etcd's Auth API, and issues tokens.  The
 *    plugin makes the two decisions: is this the user's password, and may the user do
 *    this?  Every status other than OK refuses the request.
 *  - hash_password() writes what the host stores for a new password, at most
 *    T4_PASSWORD_HASH_MAX bytes.  A new password has at most 72 bytes.  A plugin that
 *    keeps passwords elsewhere writes 0 bytes.
 *  - authenticate() returns OK, or DENIED if the password is wrong.  `hash` is what the
 *    host has stored.  It may come from etcd or another plugin, and may be any bytes.
 *  - These two run on the host's workers, several at a time, and may block until the
 *    call's deadline.  Passwords contain no zero byte.  Never log a password or a hash.
 *  - rights_open() prepares the decisions for one user.  The bytes of the slices in *user
 *    stay valid until rights_close(); the struct and its arrays do not.  The host opens
 *    new rights after every change of users or roles.
 *  - authorize() returns OK if the user has `access` (one T4_ACCESS_*) to every key of
 *    the range, else DENIED.  ADMIN comes with empty slices.  A range whose end is not
 *    above its key counts as that single key.  Deny an access that you do not know.  A
 *    user with the role "root" must get every access, so that nobody locks root out.
 *    Deny whatever neither a permission nor an explicit rule of yours grants.
 *  - extent() may be NULL.  For a key that authorize() permits, it returns a range_end
 *    for which authorize() would also say OK, valid until rights_close().  The host then
 *    skips those keys when it checks the keys of a lease.
 *  - These four functions run on the threads that serve requests, several at a time.
 *    They must not block, and their results must depend only on their arguments.
 *
 * Foreign tokens (optional)
 *  - Plugins form a stack.  Only the first one checks passwords and permissions.  A
 *    plugin for a later position may leave all six functions above NULL.
 *  - verify_token() gets the tokens that the host did not issue, as untrusted bytes.  To
 *    accept one, call accept(arg, &identity) once and return OK; the host copies the
 *    identity.  NOTFOUND passes the token to the next plugin, and any other status
 *    refuses it.  The host logs the message of fail(), so keep the token out of it.
 *  - The host enforces expires_ms.  Accept a token whose only fault is that it has
 *    expired, because a request that is already running may finish.
 *  - verify_token() runs on the threads that serve requests, and must not block.
 *  - refresh() may be NULL.  One thread calls it about once a second, concurrently with
 *    verify_token(), and it may read files.  The host caches accepted tokens until
 *    refresh() sets *changed to 1, whichever status it returns.
 */
struct t4_auth_ops {
    uint32_t size;
    uint32_t min_minor;
    uint64_t caps; /* none yet */
    t4_status (*hash_password)(void *plugin, struct t4_call *, struct t4_slice password,
                               uint8_t *hash, size_t *hash_length);
    t4_status (*authenticate)(void *plugin, struct t4_call *, struct t4_slice name,
                              struct t4_slice password, struct t4_slice hash);
    t4_status (*rights_open)(void *plugin, struct t4_call *, const struct t4_user *user,
                             struct t4_rights **);
    void (*rights_close)(struct t4_rights *);
    t4_status (*authorize)(const struct t4_rights *, uint32_t access, struct t4_slice key,
                           struct t4_slice range_end);
    struct t4_slice (*extent)(const struct t4_rights *, uint32_t access,
                              struct t4_slice key);
    t4_status (*verify_token)(void *plugin, struct t4_call *, struct t4_slice token,
                              t4_accept_fn *accept, void *arg);
    t4_status (*refresh)(void *plugin, struct t4_call *, int32_t *changed);
};

/* --- role: language ----------------------------------------------------------------- */

struct t4_vm;      /* runs one script at a time; the plugin's handle */
struct t4_program; /* a module compiled for one VM; the plugin's handle */
struct t4_session; /* one compile() or run(); the host's handle */

/* A key as a script sees it.  Never grows. */
struct t4_row {
    struct t4_slice key, value;
    int64_t create_revision, mod_revision;
    int64_t version; /* 0: the key does not exist, and the other members mean nothing */
    int64_t lease;
};

#define T4_SCAN_DESCENDING 1u
#define T4_SCAN_KEYS_ONLY 2u
#define T4_SCAN_COUNT_ONLY 4u /* sets *n and no rows */
struct t4_scan {
    uint32_t size;
    uint32_t flags;                 /* T4_SCAN_* */
    struct t4_slice key, range_end; /* as in t4_permission */
    int64_t revision;               /* 0: the snapshot, with the script's own writes */
    int64_t limit;                  /* 0: none */
    /* Only the keys of these objects, such as "deployment/web" in "shop". */
    struct t4_slice object, name_space;
};

#define T4_KEEP_VALUE 1u /* flags of put(): etcd's ignore_value and ignore_lease */
#define T4_KEEP_LEASE 2u

struct t4_caller {
    uint32_t size;
    uint32_t reserved;
    struct t4_slice user, address, method; /* each may be empty */
    const struct t4_slice *roles;
    size_t n_roles;
};

/*
 * The database, as a running script sees it
 *  - Call these functions only inside run(), on its thread.  Never jump out of one.
 *  - The host copies the arguments.  Results are valid until the next of these calls.
 *  - Any status other than OK ends the script, unless the function's comment lists it.
 *    The script must not be able to catch it.  The host knows the reason, so run() only
 *    reports T4_END_HOST.
 *  - One of them may use another VM on the same thread.
 */
struct t4_script_host {
    uint32_t size;
    uint32_t reserved;
    /* `revision` as in t4_scan.  A missing key is OK, with row->version 0. */
    t4_status (*get)(struct t4_session *, struct t4_slice key, int64_t revision,
                     struct t4_row *row);
    t4_status (*scan)(struct t4_session *, const struct t4_scan *,
                      const struct t4_row **rows, size_t *n);
    /* The uncompacted versions of a key since it was created, newest first. */
    t4_status (*history)(struct t4_session *, struct t4_slice key, int64_t limit,
                         const struct t4_row **rows, size_t *n);
    /* `previous` may be NULL.  remove() fills it only for a single key. */
    t4_status (*put)(struct t4_session *, struct t4_slice key, struct t4_slice value,
                     int64_t lease, uint32_t flags, struct t4_row *previous);
    t4_status (*remove)(struct t4_session *, struct t4_slice key,
                        struct t4_slice range_end, int64_t *count,
                        struct t4_row *previous);
    /* Times are in seconds.  All but lease_grant() may return NOTFOUND. */
    t4_status (*lease_grant)(struct t4_session *, int64_t ttl, int64_t *id);
    t4_status (*lease_revoke)(struct t4_session *, int64_t id);
    t4_status (*lease_keepalive)(struct t4_session *, int64_t id, int64_t *ttl);
    t4_status (*lease_ttl)(struct t4_session *, int64_t id, int64_t *left,
                           int64_t *granted);
    t4_status (*lease_keys)(struct t4_session *, int64_t id, const struct t4_slice **keys,
                            size_t *n);
    int64_t (*revision)(struct t4_session *); /* of the snapshot */
    int64_t (*now_us)(struct t4_session *);   /* since 1970; constant during a run */
    /* Printable, of fixed length, never repeated; later ids sort after earlier ones. */
    t4_status (*unique_id)(struct t4_session *, struct t4_slice *id);
    /* The revision at which the run's writes will commit, as 19 decimal digits. */
    t4_status (*revision_token)(struct t4_session *, struct t4_slice *token);
    t4_status (*caller)(struct t4_session *, struct t4_caller *);
    t4_status (*log)(struct t4_session *, int32_t level, struct t4_slice message);
    /* NULL except in the tests of `t4 script test`.  Both texts are JSON. */
    t4_status (*test)(struct t4_session *, struct t4_slice request,
                      struct t4_slice *response);
    /*
     * What the server's value formats make of a row.  Both results are JSON.
     * *name is empty if no format knows the key, and *value if none can decode the value.
     * `flags` are T4_RENDER_*.
     */
    t4_status (*decode)(struct t4_session *, const struct t4_row *, uint32_t flags,
                        struct t4_slice *name, struct t4_slice *value);
    /*
     * Since 1.7.  If the function returns without writing, the host runs it again when something
     * that it read changes, or `us` after now_us(); negative: at no fixed time.  Returns 1, or 0
     * if it has no effect: in a trigger, or because the caller does not wait any longer.
     */
    int32_t (*wait)(struct t4_session *, int64_t us);
};

#define T4_ON_CREATE 1u
#define T4_ON_UPDATE 2u
#define T4_ON_DELETE 4u
#define T4_ON_EXPIRE 8u /* the key's lease ended */

#define T4_TRIGGER_AFTER 1u    /* flags; without this one it runs before the write */
#define T4_TRIGGER_EACH_TXN 2u /* one run for all changes; only with AFTER */
#define T4_TRIGGER_OFF 4u      /* the state in which it starts */
#define T4_TRIGGER_LOG_ONLY 8u
struct t4_trigger {
    uint32_t size;
    uint32_t flags;  /* T4_TRIGGER_* */
    uint32_t events; /* T4_ON_* */
    uint32_t entry;  /* for t4_run */
    struct t4_slice name;
    struct t4_slice key, range_end; /* as in t4_permission */
};

/* What a trigger is told.  Never grows. */
struct t4_change {
    uint32_t event; /* one T4_ON_* */
    uint32_t reserved;
    const char *cause; /* "client", "script", "trigger", "expire", ... */
    struct t4_slice key;
    struct t4_slice value; /* the new value and lease: CREATE and UPDATE */
    int64_t lease;
    struct t4_row old;
};

/* Never grows.  No member is 0. */
struct t4_script_limits {
    uint64_t fuel;   /* about one unit for each instruction */
    uint64_t memory; /* bytes */
    uint64_t cpu_ns; /* CPU time, so that a busy machine does not fail a script */
    uint64_t result; /* bytes */
};

#define T4_FUNCTION_READ_ONLY 1u /* flag of function() */
#define T4_COMPILE_TESTS 1u      /* a test file: report each test as a function */

/*
 * A source is the whole file, including the "#!t4" line, which the host has parsed.  A
 * callback's status other than OK ends compile() with T4_END_HOST.
 */
struct t4_compile {
    uint32_t size;
    uint32_t flags; /* T4_COMPILE_* */
    struct t4_session *session;
    struct t4_slice name, source;
    struct t4_script_limits limits;
    /*
     * Called once for each direct or indirect dependency.  The source stays valid until
     * compile() returns.  NOTFOUND: the plugin reports it, with the line.
     */
    t4_status (*require)(struct t4_session *, struct t4_slice name,
                         struct t4_slice *source);
    /*
     * What the module offers; each may be NULL.  The host checks and copies the names.
     * The same sources give the same entries in every VM.
     */
    t4_status (*function)(struct t4_session *, struct t4_slice name, uint32_t flags,
                          uint32_t entry);
    t4_status (*trigger)(struct t4_session *, const struct t4_trigger *);
    /* Set for lint and for a load: receives what is legal but probably a mistake. */
    void (*warning)(struct t4_session *, uint32_t line, const char *message);
};

struct t4_run {
    uint32_t size;
    uint32_t entry; /* of a function or a trigger */
    const struct t4_script_host *host;
    struct t4_session *session;
    struct t4_script_limits limits;
    /* A function receives one JSON value (unchecked; may be empty), then the strings. */
    struct t4_slice json;
    const struct t4_slice *strings;
    size_t n_strings;
    /* A trigger receives one change, or several with T4_TRIGGER_EACH_TXN. */
    const struct t4_change *changes;
    size_t n_changes;
    /*
     * The host may first try a run with little fuel, and repeat it with this much more.
     * Add it to the remaining fuel that a script is told.
     */
    uint64_t fuel_withheld;
};

#define T4_END_OK 0u
#define T4_END_FAIL 1u      /* the script refused, with code, message and details */
#define T4_END_ERROR 2u     /* a syntax error, or an error that nothing caught */
#define T4_END_ARGUMENTS 3u /* t4_run.json is not valid */
#define T4_END_HOST 4u      /* a callback failed */
#define T4_END_FUEL 5u
#define T4_END_MEMORY 6u
#define T4_END_TIME 7u /* cpu_ns, or the deadline of the t4_call */
#define T4_END_CANCELLED 8u
#define T4_END_RESULT 9u /* the result is too large */

/* The host zeroes it and sets `size`.  The slices are valid until the VM's next use. */
struct t4_outcome {
    uint32_t size;
    uint32_t end;     /* T4_END_* */
    uint32_t code;    /* FAIL: a gRPC status code */
    uint32_t changed; /* 1: a trigger before a put replaced the value with `result` */
    uint64_t fuel, memory;   /* used */
    struct t4_slice result;  /* OK: what the function returned, as JSON */
    struct t4_slice message; /* unless OK: UTF-8, such as "orders:17: no such item" */
    struct t4_slice details; /* FAIL: JSON; otherwise a stack trace; or empty */
};

struct t4_vm_options {
    uint32_t size;
    /*
     * A signal that the plugin may handle, unblock and send, to stop a script inside a
     * slow instruction.  0: the plugin must not touch any signal.
     */
    int32_t signal;
    uint64_t max_memory; /* no t4_script_limits.memory will be larger */
};

/*
 * Contract of a language
 *  - The role's name is the word after "#!t4" in a module's first line.
 *  - One thread at a time uses a VM and its programs, not always the same one.  It has at
 *    least 512 KiB of stack for each VM that it is running.  The host frees the programs
 *    before it closes their VM.
 *  - compile() has no access to the database.  It sets *program if the outcome is OK.
 *  - Every run() starts from the state in which compile() left the module.  Nothing that
 *    a run does, and no way in which it ends, is visible to a later run.
 *  - Both enforce the limits and the call's deadline, and end soon after
 *    host->cancelled() becomes true.  Sources and arguments are untrusted.
 *  - host->cancelled(), deadline_ns() and now_ns() are safe in a signal handler.
 */
struct t4_language_ops {
    uint32_t size;
    uint32_t min_minor;
    uint64_t caps; /* none yet */
    uint32_t api;  /* the highest api= of a module's first line that it supports */
    uint32_t reserved;
    t4_status (*vm_open)(void *plugin, struct t4_call *, const struct t4_vm_options *,
                         struct t4_vm **);
    void (*vm_close)(struct t4_vm *);
    void (*compile)(struct t4_vm *, struct t4_call *, const struct t4_compile *,
                    struct t4_program **program, struct t4_outcome *);
    void (*program_free)(struct t4_vm *, struct t4_program *);
    void (*run)(struct t4_vm *, struct t4_call *, const struct t4_program *,
                const struct t4_run *, struct t4_outcome *);
};

/* --- role: value format ------------------------------------------------------------- */

struct t4_selection; /* a set of keys; the plugin's handle */

#define T4_NAME_IS_NAMESPACE 1u /* flag: the object is the namespace called `name` */
/* What people call the object that a key holds. */
struct t4_name {
    uint32_t size;
    uint32_t flags;             /* T4_NAME_* */
    struct t4_slice kind;       /* such as "Deployment"; never empty */
    struct t4_slice group;      /* tells kinds of the same name apart; may be empty */
    struct t4_slice name_space; /* may be empty */
    struct t4_slice name;
    /*
     * All keys that begin with this many bytes of the key have the same kind, group and
     * namespace.  0: unknown.
     */
    size_t shared;
};

#define T4_RENDER_SECRETS 1u    /* flags: do not mask secret fields */
#define T4_RENDER_TO_COMPARE 2u /* leave out what changes with every write */

#define T4_WRITE_ROUTINE 1u  /* flags: a heartbeat, or other noise */
#define T4_WRITE_DELETING 2u /* the object still exists, but its deletion has begun */
#define T4_WRITE_TOOL 4u     /* `tool` is set */
#define T4_TOOL_MAX 136
/* What a format can tell about one write. */
struct t4_write {
    uint32_t size;
    uint32_t flags;         /* T4_WRITE_* */
    char tool[T4_TOOL_MAX]; /* the program that made it; ends with a NUL */
};

/* Objects as a person names them.  An empty member matches everything. */
struct t4_selector {
    uint32_t size;
    uint32_t reserved;
    struct t4_slice kind, name_space, name;
};

/* Any status but T4_OK ends the scan, which then returns that status. */
typedef t4_status t4_row_fn(void *arg, const struct t4_row *);
/* When a row should be written, relative to the others. */
struct t4_order {
    uint32_t stage; /* watchers must have seen all lower stages first */
    uint32_t rank;  /* within a stage, if that needs several transactions */
};
/* Old values that are about to be written again, and the database that gets them. */
struct t4_review {
    uint32_t size;
    uint32_t reserved;
    const struct t4_row *rows; /* sorted by key; version 0: the key will be deleted */
    size_t n_rows;
    void *arg;
    /*
     * Visits the present rows of a range (as in t4_permission), in order.  Do not call it
     * from `visit`.  DENIED: the person who restores may not read the range.
     */
    t4_status (*scan)(void *arg, struct t4_slice key, struct t4_slice range_end,
                      t4_row_fn *visit, void *visit_arg);
    /* One sentence about one of the rows.  The host copies it. */
    void (*warn)(void *arg, struct t4_slice key, const char *text);
    /* One for each row, zeroed; review() may raise them.  NULL: all are written at once. */
    struct t4_order *order;
    /*
     * A warning that stops the restore until the person accepts `name`, which
     * consists of up to 32 small letters and hyphens.
     */
    void (*danger)(void *arg, struct t4_slice key, const char *name, const char *text);
};

/* Changes as a person selects them.  An empty member matches everything. */
struct t4_filter {
    uint32_t size;
    uint32_t reserved;
    struct t4_slice tools;  /* such as "helm,kubectl*" */
    struct t4_slice labels; /* such as "app=web,tier!=db" */
};
#define T4_MATCH_NO 0u
#define T4_MATCH_YES 1u
#define T4_MATCH_UNKNOWN 2u /* the values do not tell */

#define T4_REVERSE_OVERWRITE 1u /* flags: in a conflict, `before` wins instead of `now` */
#define T4_REVERSE_INTERIM 2u /* the result is not stored, so advance no counter in it */
/* A change from `before` to `after`, which is to be taken out of `now`. */
struct t4_reversal {
    uint32_t size;
    uint32_t flags;                   /* T4_REVERSE_* */
    struct t4_row before, after, now; /* each has the key, even with version 0 */
    int64_t time_ms;                  /* the present */
};
#define T4_REVERSED_CONFLICT 1u /* outcome: a field of the change has changed again */
#define T4_REVERSED_MISSING 2u  /* the key should not exist */

/* How deletions spread between objects.  The host only compares the names. */
#define T4_LINK_IS 1u        /* a name that no other object will ever have */
#define T4_LINK_HOLDS 2u     /* a name that a successor has too, such as a namespace's */
#define T4_LINK_NEEDS 3u     /* it is deleted after the object with this name */
#define T4_LINK_LOST_WITH 4u /* the same, but its value alone does not bring it back */
typedef void t4_link_fn(void *arg, uint32_t link, struct t4_slice name);

#define T4_EXPORT_SECRETS 1u /* flags: the output may contain secrets */
#define T4_EXPORT_COMMAND                                                                \
    2u /* shell commands for the change, instead of `after` as JSON */
/* A change that the application's own tools are to make. */
struct t4_export {
    uint32_t size;
    uint32_t flags;              /* T4_EXPORT_* */
    struct t4_row before, after; /* each has the key, even with version 0 */
    struct t4_slice name_space;  /* not empty: create a copy there */
};

/*
 * Contract of a value format
 *  - A format explains values to people.  Only the result of reverse() is ever stored.
 *  - Keys and values are untrusted bytes.  Time, memory and output must stay in
 *    proportion to their length.  NOTFOUND means "not mine", and the host then asks the
 *    next format.
 *  - Any thread may call any function, several at a time.  None may block, and each
 *    result depends only on the arguments and the plugin's settings.
 *  - name() and render() are required.  So are next() and selection_free(), if select()
 *    is set.  The host zeroes each struct that it passes for a result, and sets `size`.
 *  - name() must be cheap, because it runs for every key of a scan.  `value` is empty if
 *    the host does not have it; with it, the kind may be more exact.  The slices point
 *    into the key, the value, or memory that lasts until unload().
 *  - render() passes one JSON value in UTF-8 to the sink.  CORRUPT: the value is this
 *    format's, but damaged; the host then discards what the sink received, and shows
 *    nothing of the value.  Masking replaces a string with another string, and changes
 *    nothing else.  So the host can tell that a secret has changed without showing it.
 *  - examine() sets those of the `wanted` flags that apply.  change->old.version is 0 if
 *    the key is new or the host does not have its old value.  With only T4_WRITE_ROUTINE
 *    wanted it must be cheap, because it runs for every write of a log.
 *  - select() gives a range (as in t4_permission) that contains all selected keys.  It is
 *    valid until selection_free().  INVALID: the selector is this format's, but wrong.
 *  - next() returns OK if the key is selected.  Otherwise it returns NOTFOUND, and sets
 *    *after to a greater key such that no key between the two is selected; to `key` if it
 *    cannot tell; or to an empty slice if no greater key is selected.  *after is valid
 *    until the next call.  One thread at a time uses a selection.
 *  - review() warns of what will not come back as it was.  It ignores rows that are not
 *    its own, and may block only in scan().  Its warnings contain no secret.
 *  - match() sets *verdict to a T4_MATCH_*.  With a NULL change it only checks the filter.
 *    INVALID: the filter is wrong.
 *  - reverse() passes the sink `now` without the change, and sets *outcome.  It keeps all
 *    other fields, also those that it does not know.  If nothing is left to reverse, the
 *    result has the bytes of `now`.  After NOTFOUND, the host compares whole values.
 *  - links() reports an object's own names, and those that it needs, closest first.  After
 *    any error but NOTFOUND, it may need more than was reported.
 *  - export_change() passes the sink nothing if the application makes the change by itself.
 *    It never masks.  DENIED: the output would contain a secret.
 *  - with_prefix() makes a `plugin` for the other functions, whose objects are stored below
 *    other prefixes.  These are untrusted, and separated by spaces.  It needs prefix_free().
 */
struct t4_format_ops {
    uint32_t size;
    uint32_t min_minor;
    uint64_t caps; /* none yet */
    t4_status (*name)(void *plugin, struct t4_slice key, struct t4_slice value,
                      struct t4_name *);
    t4_status (*render)(void *plugin, struct t4_call *, const struct t4_row *,
                        uint32_t flags, t4_sink_fn *, void *arg);
    t4_status (*examine)(void *plugin, const struct t4_change *change, uint32_t wanted,
                         struct t4_write *);
    t4_status (*select)(void *plugin, struct t4_call *, const struct t4_selector *,
                        struct t4_selection **, struct t4_slice *key,
                        struct t4_slice *range_end);
    t4_status (*next)(struct t4_selection *, struct t4_slice key, struct t4_slice *after);
    void (*selection_free)(struct t4_selection *);
    t4_status (*review)(void *plugin, struct t4_call *, const struct t4_review *);
    t4_status (*match)(void *plugin, struct t4_call *, const struct t4_filter *,
                       const struct t4_change *, uint32_t *verdict);
    t4_status (*reverse)(void *plugin, struct t4_call *, const struct t4_reversal *,
                         t4_sink_fn *, void *arg, uint32_t *outcome);
    t4_status (*links)(void *plugin, const struct t4_row *, t4_link_fn *, void *arg);
    t4_status (*export_change)(void *plugin, struct t4_call *, const struct t4_export *,
                               t4_sink_fn *, void *arg);
    t4_status (*with_prefix)(void *plugin, struct t4_call *, struct t4_slice prefixes,
                             void **out);
    void (*prefix_free)(void *plugin);
};

/* --- the descriptor ----------------------------------------------------------------- */

#define T4_ROLE_OBJECT 1u
#define T4_ROLE_ENGINE 2u
#define T4_ROLE_AUTH 3u
#define T4_ROLE_LANGUAGE 4u
#define T4_ROLE_FORMAT 5u
struct t4_role {
    uint32_t kind;
    uint32_t reserved;
    const char *name;
    const void *ops; /* begins with `size`, `min_minor` */
};

struct t4_plugin {
    /* The first four lines never change, and protect the rest. */
    uint32_t magic, size;
    uint16_t abi_major, abi_minor; /* compiled against */
    uint16_t needs_minor;          /* oldest host it runs on */
    uint16_t option_size;          /* sizeof(struct t4_option) */
    const char *name, *version, *license, *summary;
    const struct t4_option *options;
    size_t n_options;
    const struct t4_role *roles;
    size_t n_roles;
    /*
     * Both may be NULL.  load: called once, before any role is used; unload: at the end.
     */
    t4_status (*load)(const struct t4_host *, struct t4_call *, const struct t4_values *,
                      void **plugin);
    void (*unload)(void *plugin);
};

#define T4_PLUGIN_HEAD(plugin_name, plugin_version, needs)                               \
    .magic = T4_PLUGIN_MAGIC, .size = (uint32_t)sizeof(struct t4_plugin),                \
    .abi_major = T4_ABI_MAJOR, .abi_minor = T4_ABI_MINOR, .needs_minor = (needs),        \
    .option_size = (uint16_t)sizeof(struct t4_option), .name = (plugin_name),            \
    .version = (plugin_version)

#define T4_PLUGIN_EXPORT __attribute__((visibility("default")))
typedef const struct t4_plugin *t4_plugin_entry_fn(void);
/* The one exported symbol.  It is a function because dlsym() of data is not portable. */
T4_PLUGIN_EXPORT const struct t4_plugin *t4_plugin_v1(void);

#ifdef __cplusplus
}
#endif
#endif
