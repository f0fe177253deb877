/*
 * target.c - reserves the target of a move, and then completes or empties it.  See shipment.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "format/branches.h"
#include "format/places.h"
#include "sites/move/shipment.h"

#define BATCH 100u
#define ELSEWHERE "move to an empty prefix"

struct target {
    bool is_claimed, is_store;
    struct moving_object claim;
    struct cluster_object cluster;
};

/* `moving` would stop the creation of a tenant. */
static struct t4_slice
claim_key(const struct shipment *s)
{
    return slice_str(s->is_tenant ? TRANSIT_KEY "-source" : MOVING_KEY);
}

static t4_status
remove_claim(struct shipment *s, struct error *error)
{
    return copier_remove(s->copier, (struct t4_slice[]){claim_key(s)}, 1, error);
}

static t4_status
get(struct shipment *s, struct t4_slice key, struct buffer *text, struct error *error)
{
    return copier_get(s->copier, s->target, key, OBJECT_TEXT_MAX, text, error);
}

/* The claim comes first, because another run puts `cluster` before it removes that. */
static t4_status
read_target(struct shipment *s, struct target *t, struct error *error)
{
    struct t4_slice key = claim_key(s);
    struct buffer text = {};
    t4_status status = get(s, key, &text, error), decoded = T4_OK;

    *t = (struct target){.is_claimed = status == T4_OK};
    if (t->is_claimed)
        decoded = moving_decode(buffer_slice(&text), &t->claim);
    if (decoded == T4_OK && !s->is_tenant && (t->is_claimed || status == T4_E_NOTFOUND)) {
        status = get(s, key = slice_str(CLUSTER_KEY), &text, error);
        if ((t->is_store = status == T4_OK))
            decoded = cluster_decode(buffer_slice(&text), &t->cluster);
    }
    buffer_free(&text);
    if (decoded != T4_OK)
        return error_set(error, decoded,
                         "the object %.*s of %s is damaged, or from a newer t4",
                         SLICE_ARGS(key), object_url(s->target));
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static bool
is_of_source(const struct shipment *s, uint64_t cluster_id, uint64_t lineage)
{
    return cluster_id == s->claim.cluster_id && lineage == s->claim.lineage;
}

static bool
has_claim_of_source(const struct shipment *s, const struct target *t)
{
    return t->is_claimed && is_of_source(s, t->claim.cluster_id, t->claim.lineage);
}

static bool
has_our_put_id(const struct shipment *s, const struct target *t)
{
    return memcmp(t->claim.put_id, s->claim.put_id, PUT_ID_BYTES) == 0;
}

static bool
has_our_url(const struct shipment *s, const struct target *t)
{
    return strcmp(object_url_inner(t->claim.source), object_url_inner(s->claim.source)) ==
           0;
}

t4_status
shipment_check_own(const struct shipment *s, struct t4_slice key, struct t4_slice body,
                   struct error *error)
{
    struct lock_object l;

    if (place_of_object(branch_relative_key(key)) != PLACE_FOREIGN &&
        (s->is_tenant || !slice_equal(key, slice_str(LOCK_KEY)) ||
         lock_decode(body, &l) != T4_OK || is_of_source(s, l.cluster_id, l.lineage)))
        return T4_OK;
    error_set(error, T4_E_PRECONDITION,
              "%s has an object %.*s that this move did not put there",
              object_url(s->target), SLICE_ARGS(key));
    return error_hint(error, "another program writes there: undo the move with --abort, "
                             "then " ELSEWHERE);
}

/* A server may have begun a store of its own there just before the claim. */
static t4_status
check_lock(struct shipment *s, struct error *error)
{
    struct buffer text = {};
    t4_status status = get(s, slice_str(LOCK_KEY), &text, error);

    if (status == T4_OK)
        status = shipment_check_own(s, slice_str(LOCK_KEY), buffer_slice(&text), error);
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* --- reserving ---------------------------------------------------------------------- */

static t4_status
check_is_empty(struct shipment *s, struct error *error)
{
    struct object_cursor l = {.store = s->target};
    t4_status status;

    while ((status = copier_list_next(s->copier, &l, error)) == T4_OK && !l.has_ended) {
        struct t4_slice key = buffer_slice(&l.key);

        if (slice_equal(key, claim_key(s)) ||
            (slice_has_prefix(key, slice_str(PROBE_PREFIX)) &&
             !slice_equal(key, slice_str(TRANSIT_KEY))))
            continue;
        error_set(error, T4_E_PRECONDITION, "%s is not empty: it has an object %.*s",
                  object_url(s->target), SLICE_ARGS(key));
        status = error_hint(error, ELSEWHERE);
        break;
    }
    object_cursor_free(&l);
    return status;
}

t4_status
shipment_check_target(struct shipment *s, bool *is_ours, struct error *error)
{
    const char *to = object_url(s->target);
    struct target t;
    t4_status status = read_target(s, &t, error);

    *is_ours = false;
    if (status != T4_OK)
        return status;
    if (t.is_store) {
        error_set(error, T4_E_PRECONDITION,
                  "%s is already a store (cluster %016" PRIx64 ")", to,
                  t.cluster.cluster_id);
        return error_hint(error, ELSEWHERE);
    }
    if (!t.is_claimed)
        return check_is_empty(s, error);
    /* A lock that servers hold keeps changing, so their claim has the put id 0. */
    if (!has_claim_of_source(s, &t) ||
        (s->has_servers && !(has_our_url(s, &t) && has_our_put_id(s, &t)))) {
        error_set(error, T4_E_PRECONDITION,
                  "the move of the store %s to %s is not finished", t.claim.source, to);
        return error_hint(error, ELSEWHERE);
    }
    if ((*is_ours = has_our_put_id(s, &t)))
        return check_lock(s, error);
    error_set(error, T4_E_PRECONDITION,
              "%s holds the remains of a move of %s that was undone", to, t.claim.source);
    return error_hint(error, "remove them with --abort, then move again");
}

static t4_status
put_claim(struct shipment *s, struct error *error)
{
    struct buffer text = {};
    t4_status status = shipment_confirm(s, error);

    if (status != T4_OK)
        return status;
    moving_encode(&text, &s->claim);
    status = copier_create(s->copier, claim_key(s), buffer_slice(&text), false, error);
    buffer_free(&text);
    if (status != T4_E_PRECONDITION)
        return status;
    error_set(error, status, "another move to %s has begun", object_url(s->target));
    return error_hint(error, ELSEWHERE);
}

/* A new database creates its lock and then looks for our claim, so we list once more. */
t4_status
shipment_reserve(struct shipment *s, struct error *error)
{
    bool is_ours = s->is_reserved;
    t4_status status = is_ours ? T4_OK : shipment_check_target(s, &is_ours, error);

    if (status == T4_OK && !is_ours && (status = put_claim(s, error)) == T4_OK &&
        (status = check_is_empty(s, error)) != T4_OK &&
        shipment_confirm(s, &(struct error){}) == T4_OK) /* or a later run is copying */
        (void)remove_claim(s, &(struct error){});
    s->is_reserved = status == T4_OK;
    return status;
}

/* --- after the decision ------------------------------------------------------------- */

t4_status
shipment_check_arrival(struct shipment *s, bool *is_store, struct error *error)
{
    struct target t;
    t4_status status = read_target(s, &t, error);

    *is_store = t.is_store;
    if (status != T4_OK ||
        (t.is_store ? is_of_source(s, t.cluster.cluster_id, t.cluster.lineage)
                    : has_claim_of_source(s, &t)))
        return status;
    error_set(error, t.is_store ? T4_E_INVALID : T4_E_CORRUPT,
              "%s was moved to %s, but %s", object_url(s->source), object_url(s->target),
              t.is_store ? "another database is there now" : "the store is not there");
    return error_hint(error, "restore the moved store there");
}

/* A server that finds the move decided does the last two steps too. */
t4_status
shipment_finish(struct shipment *s, struct error *error)
{
    const struct t4_slice key = slice_str(CLUSTER_KEY);
    struct buffer text = {};
    bool is_store = s->is_tenant; /* its `cluster` was copied with the rest */
    t4_status status = is_store ? T4_OK : shipment_check_arrival(s, &is_store, error);

    if (status == T4_OK)
        status = shipment_mark(s, s->edit_lock, MOVE_DONE, error);
    if (status == T4_OK && !is_store &&
        (status = copier_get(s->copier, s->source, key, OBJECT_TEXT_MAX, &text, error)) ==
            T4_OK)
        status = copier_create(s->copier, key, buffer_slice(&text), false, error);
    buffer_free(&text);
    return status == T4_OK ? remove_claim(s, error) : status;
}

/* --- after an abort ----------------------------------------------------------------- */

static t4_status
remove_batch(struct shipment *s, struct buffer *keys, uint64_t *removed,
             struct error *error)
{
    struct byte_reader rest = reader_of(buffer_slice(keys));
    struct t4_slice key[BATCH];
    size_t n = 0;
    t4_status status = T4_OK;

    while (reader_left(&rest) > 0)
        key[n++] = reader_counted(&rest);
    if (n > 0 && (status = shipment_confirm(s, error)) == T4_OK &&
        (status = copier_remove(s->copier, key, n, error)) == T4_OK)
        *removed += n;
    buffer_clear(keys);
    return status;
}

/* The claim proves that the prefix was empty when the move began, so it goes last. */
t4_status
shipment_clean(struct shipment *s, bool is_exact, uint64_t *removed, uint64_t *left,
               struct error *error)
{
    struct object_cursor l = {.store = s->target};
    struct buffer keys = {};
    struct target t;
    t4_status status = read_target(s, &t, error);
    bool is_ours = status == T4_OK && !t.is_store && has_claim_of_source(s, &t) &&
                   (is_exact ? has_our_put_id(s, &t) : has_our_url(s, &t));

    if (is_ours && (status = check_lock(s, error)) == T4_E_PRECONDITION) {
        is_ours = false;
        status = T4_OK;
    }
    for (size_t n = 0; status == T4_OK &&
                       (status = copier_list_next(s->copier, &l, error)) == T4_OK &&
                       !l.has_ended;) {
        struct t4_slice key = buffer_slice(&l.key);

        if (!shipment_carries(s, key))
            continue;
        if (!is_ours || place_of_object(branch_relative_key(key)) == PLACE_FOREIGN) {
            ++*left;
            continue;
        }
        buffer_append_counted(&keys, key);
        if (++n % BATCH == 0)
            status = remove_batch(s, &keys, removed, error);
    }
    if (status == T4_OK)
        status = remove_batch(s, &keys, removed, error);
    if (status == T4_OK && is_ours && *left == 0) {
        buffer_append_counted(&keys, claim_key(s));
        status = remove_batch(s, &keys, removed, error);
    }
    buffer_free(&keys);
    object_cursor_free(&l);
    return status;
}
