/*
 * receipt.h - the stored results of calls with an idempotency key, as records of space 's'.
 *
 *   "call/id/" id            u8 format (1), 32 bytes SHA-256 of the request,
 *                            varint revision, varint module version, counted result
 *   "call/time/" u64 time_ms (big endian), id      varint bytes that the pair counts for,
 *                                                  [16 bytes owner]
 *   "call/owner/" owner      varint bytes of that owner's pairs
 *   "call/total"             varint bytes of all pairs, varint time_ms of the last deleted,
 *                            [struct receipt_ages, as varints]
 *
 * t4 forget leaves a *blank*: its SHA-256 is zeros, and its version and result are empty.
 *
 * The result of a transaction is its TxnResponse, and its module version is 0.
 *
 * The owner is a hash of the account, so that shares survive a failover.  Receipts from
 * before data format 4 have none.
 *
 * The id is the SHA-256 of the user and the key.  Nothing is kept in memory.  Each new
 * receipt deletes a few expired ones in the same log entry, and receipt_expire() the rest.
 * Runs in the commit role.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRIPT_RECEIPT_H
#define SCRIPT_RECEIPT_H

#include "base/usage/usage.h"
#include "data/script/work.h"
#include "format/codec/codec.h"

struct receipt {
    uint8_t id[SHA256_BYTES], request[SHA256_BYTES];
    int64_t revision; /* 0: there is none */
    uint64_t version;
    struct t4_slice result;
    /* For receipt_store(), which sets the refusal if there is no room. */
    struct usage_account *account;
    const struct usage_refusal *refusal;
};

/* The part that "call/id/" stores.  The result points into `value`. */
void receipt_encode(struct buffer *out, const struct receipt *r);
bool receipt_decode(struct t4_slice value, struct receipt *out);

struct receipt_total {
    uint64_t bytes, swept_ms;
    /* 0.6.0 ignores these, and leaves them out when it writes. */
    struct receipt_ages {
        uint64_t time_ms, boot_id, boot_ms; /* the clocks at the newest receipt */
        uint64_t
            leap_ms; /* how far the entries' time has lately outrun the boot clocks */
        uint64_t calm_ms; /* measured since it last did */
    } ages;
};
void receipt_total_encode(struct buffer *out, const struct receipt_total *t);
/* What the record leaves out is zero. */
void receipt_total_decode(struct byte_reader *in, struct receipt_total *out);

/* Receipts expire only when both the entries' time and a boot clock say so (I8). */
struct receipt_clock {
    uint64_t time_ms;          /* of this entry */
    uint64_t boot_id, boot_ms; /* of this machine */
    uint64_t led_ms;           /* since another server can last have stored a receipt */
};

static inline bool
receipt_is_key(struct t4_slice key)
{
    return slice_has_prefix(key, slice_str(RECEIPT_PREFIX));
}

/* Looks for the receipt of a call.  Fails if its key was used for a different call. */
enum etcd_error receipt_find(struct script_work *w, struct mvcc_reader *reader,
                             const struct script_request *r, struct receipt *out);
/* Appends the struct mutations that store a receipt.  Their bytes live in w->txn. */
enum etcd_error receipt_store(struct script_work *w, struct mvcc_reader *reader,
                              struct receipt *r, const struct receipt_clock *now,
                              struct buffer *mutations);

/* A retention under which none expires. */
#define RECEIPTS_STAY_NS INT64_MAX

enum receipts_left { RECEIPTS_NONE, RECEIPTS_YOUNG, RECEIPTS_DUE };
/* Appends the struct mutations that delete some expired receipts.  Their bytes live in `txn`. */
enum etcd_error receipt_expire(struct txn *txn, struct mvcc_reader *reader,
                               const struct script_settings *set,
                               const struct receipt_clock *now, struct buffer *mutations,
                               enum receipts_left *left);

#define RECEIPT_BLANKS_MAX 256u
struct receipt_blanks {
    struct mutation record[RECEIPT_BLANKS_MAX];
    uint8_t bytes[RECEIPT_BLANKS_MAX][96]; /* the key and the value of each */
    uint32_t n;
    uint64_t newest_blank; /* the highest index among those that were blank already */
    bool has_more;
};
/*
 * Looks at the next receipts after the key *after, which it moves, and makes blanks for those up to
 * a revision.  A retry of such a call is refused, so it still does not run twice.  Start with zeros.
 */
enum etcd_error receipt_blank(struct mvcc_reader *reader, int64_t revision,
                              struct buffer *after, struct receipt_blanks *out);

#endif
