/*
 * signers.c - see signers.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/accounts/signers.h"

#define RECORD_FORMAT 1
#define SIGNER_BYTES (SIGNER_KEY_BYTES + 8)

/* Returns a reader of the keys. */
static struct byte_reader
decode(struct t4_slice value, uint64_t *tokens_since)
{
    struct byte_reader r = reader_of(value);
    bool is_known = reader_u8(&r) == RECORD_FORMAT;

    *tokens_since = reader_varint(&r);
    r.bad |= !is_known || reader_left(&r) % SIGNER_BYTES != 0;
    return r;
}

bool
signer_record_is_valid(struct t4_slice value)
{
    return !decode(value, &(uint64_t){0}).bad;
}

static struct t4_slice
trusted_keys(const struct accounts *a)
{
    uint64_t tokens_since;
    struct byte_reader r = decode(accounts_signer_record(a), &tokens_since);

    return r.bad || tokens_since != accounts_state(a)->tokens_since
               ? slice_str("")
               : slice_of(r.next, reader_left(&r));
}

bool
accounts_find_signer(const struct accounts *a, struct t4_slice id,
                     struct token_signer *out)
{
    for (struct byte_reader r = reader_of(trusted_keys(a)); reader_left(&r) > 0;) {
        struct t4_slice key = reader_bytes(&r, SIGNER_KEY_BYTES);

        out->until_ms = reader_u64(&r);
        if (slice_has_prefix(key, id)) {
            memcpy(out->key, key.data, key.len);
            return true;
        }
    }
    return false;
}

void
signer_encode(struct buffer *out, const struct token_signer *s)
{
    buffer_append(out, s->key, sizeof s->key);
    buffer_append_u64(out, s->until_ms);
}

bool
accounts_request_adds_signer(const struct accounts_request *q)
{
    return (q->op == ACCOUNTS_USER_CHANGE_PASSWORD ||
            q->op == ACCOUNTS_USER_RESET_PASSWORD) &&
           q->user.len == 0 && q->password_hash.len == SIGNER_BYTES;
}

/* The auth revision stays, as no user or role changes. */
enum etcd_error
signers_add(const struct accounts *a, struct t4_slice encoded,
            struct auth_records *records)
{
    struct t4_slice others = trusted_keys(a);
    struct buffer value = {0};

    if (accounts_find_signer(a, slice_of(encoded.data, SIGNER_KEY_BYTES),
                             &(struct token_signer){0}))
        return ETCD_OK;
    if (others.len > (SIGNERS_MAX - 1) * SIGNER_BYTES)
        others.len = (SIGNERS_MAX - 1) * SIGNER_BYTES;
    buffer_append_u8(&value, RECORD_FORMAT);
    buffer_append_varint(&value, accounts_state(a)->tokens_since);
    buffer_append_slice(&value, encoded);
    buffer_append_slice(&value, others);
    auth_records_add(records, ACCOUNTS_SIGNERS_KEY, slice_str(""), &value);
    return ETCD_OK;
}
