/*
 * reversal.c - adds up the changes of each key, and merges them with the present.  See reversal.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/reversal.h"

#include "base/memory.h"
#include "data/sort/sort.h"

/* While the changes are added up, each t4_kv owns its value. */
struct reversed {
    struct t4_slice key;
    t4_kv last;       /* after the newest change */
    t4_kv deleted;    /* what that change deleted, if there are older ones */
    t4_kv without;    /* the same without the changes, where that overwrites nothing */
    t4_kv forced;     /* if is_disputed: the same, but it overwrites */
    bool is_disputed; /* a write between two of the changes is in conflict */
    bool stays;       /* its only change may stay */
};

/* What all merges of one undo share. */
struct merging {
    const struct formats *formats;
    const struct travel_request *request;
    int64_t time_ms;
};

static void
release_value(t4_kv *kv)
{
    mem_free((void *)(uintptr_t)kv->value.data);
}

/* `from` may be `to`, or NULL for a missing key. */
static void
assign(t4_kv *to, struct t4_slice key, const t4_kv *from)
{
    t4_kv copy = from != NULL ? *from : (t4_kv){0};
    uint8_t *value = mem_alloc(copy.value.len + 1);

    if (copy.value.len > 0)
        memcpy(value, copy.value.data, copy.value.len);
    copy.key = key;
    copy.value.data = value;
    release_value(to);
    *to = copy;
}

/* --- one merge ---------------------------------------------------------------------- */

/* Takes the change from `before` to `after` out of *kv.  `flags` are T4_REVERSE_*. */
static t4_status
take_out(const struct merging *r, const t4_kv *before, const t4_kv *after, uint32_t flags,
         t4_kv *kv, bool *has_conflict, struct error *error)
{
    struct t4_reversal request = {sizeof request,    flags,          travel_row(before),
                                  travel_row(after), travel_row(kv), r->time_ms};
    bool is_untouched = past_same(kv, after);
    t4_status status = T4_E_NOTFOUND;
    struct buffer value = {0};
    uint32_t outcome = 0;

    if (past_same(before, after) || past_same(before, kv))
        return T4_OK;
    if (!is_untouched || !(flags & T4_REVERSE_INTERIM))
        status = formats_reverse(r->formats, &request, &value, &outcome, error);
    if (status == T4_OK) {
        t4_kv merged = kv->version > 0 ? *kv : *before;

        merged.value = buffer_slice(&value);
        if (before->version > 0 && is_untouched)
            merged.lease = before->lease;
        assign(kv, kv->key, outcome & T4_REVERSED_MISSING ? NULL : &merged);
        *has_conflict |= (outcome & T4_REVERSED_CONFLICT) != 0;
    } else if (status == T4_E_NOTFOUND) {
        if (is_untouched || (flags & T4_REVERSE_OVERWRITE))
            assign(kv, kv->key, before);
        *has_conflict |= !is_untouched;
        status = T4_OK;
    }
    buffer_free(&value);
    return status;
}

/* --- adding up ---------------------------------------------------------------------- */

t4_status
reversal_add(struct reversal *r, const t4_difference *change, int64_t revision,
             bool may_stay, struct error *error)
{
    const struct travel_context *c = r->steps->context;
    const t4_kv missing = {0};
    struct buffer *b = &r->record;
    size_t n;

    if (r->changes == NULL)
        r->changes = steps_new_sort(c);
    usage_hold(&r->held, travel_account(c), USAGE_WORK_MEMORY, sort_bytes(r->changes));
    past_span_add(&r->span, change->key);
    buffer_clear(b);
    record_key_encode(b, change->key, (uint64_t)revision);
    n = b->len;
    steps_encode_kv(b, change->before != NULL ? change->before : &missing, missing.value);
    steps_encode_kv(b, change->after != NULL ? change->after : &missing, missing.value);
    buffer_append_u8(b, may_stay);
    return sort_add(r->changes, slice_of(b->data, n), slice_of(b->data + n, b->len - n),
                    error);
}

static t4_status
add_older(const struct merging *r, struct reversed *k, const t4_kv *before,
          const t4_kv *after, struct error *error)
{
    t4_status status;

    if (k->last.version == 0 && k->deleted.version == 0)
        assign(&k->deleted, k->key, &k->without);
    if (!k->is_disputed)
        assign(&k->forced, k->key, &k->without);
    status = take_out(r, before, after, T4_REVERSE_INTERIM, &k->without, &k->is_disputed,
                      error);
    if (status == T4_OK && k->is_disputed)
        return take_out(r, before, after, T4_REVERSE_INTERIM | T4_REVERSE_OVERWRITE,
                        &k->forced, &k->is_disputed, error);
    assign(&k->forced, k->key, NULL);
    return status;
}

/* A record of the sort, in which a key's changes come newest first. */
struct cursor {
    struct t4_slice key, value;
    bool has_ended;
};

static t4_status
advance(struct reversal *r, struct cursor *at, struct error *error)
{
    t4_status status = sort_next(r->changes, &at->key, &at->value, error);

    at->has_ended = status == T4_E_NOTFOUND;
    return at->has_ended ? T4_OK : status;
}

/* Takes all changes of k->key. */
static t4_status
add_up(struct reversal *r, const struct merging *m, struct cursor *at, struct reversed *k,
       struct error *error)
{
    t4_status status = T4_OK;

    for (bool is_newest = true; status == T4_OK && !at->has_ended &&
                                record_key_is_of(at->key, k->key, &(uint64_t){0});
         is_newest = false) {
        struct byte_reader in = reader_of(at->value);
        t4_kv before = steps_decode_kv(&in, k->key, slice_of("", 0));
        t4_kv after = steps_decode_kv(&in, k->key, slice_of("", 0));

        k->stays = is_newest && reader_u8(&in);
        if (is_newest) {
            assign(&k->last, k->key, &after);
            assign(&k->without, k->key, &before);
        } else {
            status = add_older(m, k, &before, &after, error);
        }
        if (status == T4_OK)
            status = advance(r, at, error);
    }
    return status;
}

/* --- meeting the present ------------------------------------------------------------ */

/*
 * *conflict differs from `now` only in the disputed fields, so a plain diff of the two shows
 * both values of each.  It keeps its empty key if there are none.
 */
static t4_status
meet(const struct merging *r, const struct reversed *k, const t4_kv *now, t4_kv *wanted,
     t4_kv *conflict, struct error *error)
{
    const struct travel_request *q = r->request;
    /* If somebody has brought it back, the changes before its deletion are still to undo. */
    bool is_back = now->version > 0 && k->deleted.version > 0 && k->without.version > 0 &&
                   !past_same(&k->deleted, &k->without);
    const t4_kv *last = is_back ? &k->deleted : &k->last;
    bool is_disputed = k->is_disputed;
    t4_kv forced = {0};
    t4_status status;

    assign(wanted, k->key, now);
    if (q->deleted_only && now->version > 0)
        return T4_OK;
    status = take_out(r, &k->without, last, 0, wanted, &is_disputed, error);
    if (status != T4_OK || !is_disputed)
        return status;
    assign(&forced, k->key, now);
    status = take_out(r, k->is_disputed ? &k->forced : &k->without, last,
                      T4_REVERSE_OVERWRITE, &forced, &is_disputed, error);
    if (status == T4_OK && !past_same(&forced, wanted)) {
        assign(conflict, k->key, now);
        status = take_out(r, &forced, wanted, T4_REVERSE_INTERIM | T4_REVERSE_OVERWRITE,
                          conflict, &is_disputed, error);
        if (q->strategy == T4_MERGE_THEIRS)
            assign(wanted, k->key, &forced);
    }
    release_value(&forced);
    return status;
}

static int64_t
version_stamp(const t4_kv *kv)
{
    return kv->version > 0 ? kv->mod_revision : 0;
}

/* A key's note in the plan.  Most of its values are empty, or the planned one. */
struct note {
    struct reversed changes;
    int64_t time_ms;
    int64_t planned_for; /* the key's mod_revision; 0: it was missing */
    t4_kv conflict;      /* with that version */
};

static void
encode_note(struct buffer *out, const struct note *n, const t4_kv *planned)
{
    const struct reversed *k = &n->changes;
    const t4_kv *kv[] = {&k->last, &k->deleted, &k->without, &k->forced, &n->conflict};

    buffer_clear(out);
    buffer_append_varint(out, (uint64_t)n->time_ms);
    buffer_append_varint(out, (uint64_t)n->planned_for);
    buffer_append_u8(out, k->is_disputed);
    buffer_append_u8(out, n->conflict.key.len > 0);
    for (size_t i = 0; i < sizeof kv / sizeof kv[0]; i++)
        steps_encode_kv(out, kv[i], planned->value);
}

static struct note
decode_note(struct t4_slice bytes, const t4_kv *planned)
{
    struct byte_reader r = reader_of(bytes);
    struct note n = {.changes.key = planned->key};
    struct reversed *k = &n.changes;
    t4_kv *kv[] = {&k->last, &k->deleted, &k->without, &k->forced, &n.conflict};
    bool has_conflict;

    n.time_ms = (int64_t)reader_varint(&r);
    n.planned_for = (int64_t)reader_varint(&r);
    k->is_disputed = reader_u8(&r);
    has_conflict = reader_u8(&r);
    for (size_t i = 0; i < sizeof kv / sizeof kv[0]; i++)
        *kv[i] = steps_decode_kv(&r, k->key, planned->value);
    if (!has_conflict)
        n.conflict.key.len = 0;
    return n;
}

/* [commit role] Writes wait for this, so it only merges a key that has changed since the plan. */
static t4_status
keep_up(struct plan *p, struct t4_slice note, const t4_kv *now, t4_kv *wanted,
        const t4_kv **conflict, struct error *error)
{
    struct note n = decode_note(note, wanted);
    struct merging m = {p->context->node_options->formats, p->request, n.time_ms};
    t4_kv merged = {0}, shown = {0}, *copy;
    t4_status status = T4_OK;

    if (version_stamp(now) != n.planned_for) {
        status = meet(&m, &n.changes, now, &merged, &shown, error);
        *wanted = travel_copy_kv(p->memory, &merged, false);
        n.conflict = shown;
    }
    if (n.conflict.key.len > 0) {
        *conflict = copy = owned_add(p->memory, sizeof *copy);
        *copy = travel_copy_kv(p->memory, &n.conflict, false);
    }
    release_value(&merged);
    release_value(&shown);
    return status;
}

static t4_status
plan_key(struct reversal *r, const struct merging *m, struct note *n,
         struct past_view *view, struct error *error)
{
    t4_kv now, wanted = {0};
    t4_status status = past_get(view, n->changes.key, &now, error);

    if (status == T4_OK)
        status = meet(m, &n->changes, &now, &wanted, &n->conflict, error);
    if (status == T4_OK && (n->conflict.key.len > 0 || !past_same(&now, &wanted))) {
        n->planned_for = version_stamp(&now);
        encode_note(&r->record, n, &wanted);
        if (!steps_add_with(r->steps,
                            &(t4_difference){.key = n->changes.key,
                                             .before = past_existing(&now),
                                             .after = past_existing(&wanted)},
                            -1, buffer_slice(&r->record)))
            status = (*error = r->steps->failure).status;
    }
    release_value(&wanted);
    return status;
}

/* Takes the changes of the cursor's key. */
static t4_status
plan_next(struct reversal *r, const struct merging *m, struct cursor *at,
          struct past_view *view, struct error *error)
{
    struct buffer key = {0}, scratch = {0};
    struct note n = {.time_ms = m->time_ms};
    struct reversed *k = &n.changes;
    t4_status status;

    buffer_append_slice(&key, at->key);
    CHECK(record_key_decode(buffer_slice(&key), &scratch, &k->key, &(uint64_t){0}));
    status = add_up(r, m, at, k, error);
    if (status == T4_OK && !k->stays &&
        (!m->request->deleted_only || k->last.version == 0))
        status = plan_key(r, m, &n, view, error);
    release_value(&k->last);
    release_value(&k->deleted);
    release_value(&k->without);
    release_value(&k->forced);
    release_value(&n.conflict);
    buffer_free(&scratch);
    buffer_free(&key);
    return status;
}

t4_status
reversal_plan(struct reversal *r, struct error *error)
{
    const struct travel_context *c = r->steps->context;
    struct merging m = {c->node_options->formats, r->steps->request,
                        (int64_t)env_wall_ms(c->env)};
    struct past_view_options o = past_span_lookups(&r->span, r->steps->database);
    struct past past = travel_past(c);
    struct past_view *view;
    struct cursor at;
    t4_status status;

    if (r->changes == NULL)
        return T4_OK;
    r->steps->revise = keep_up;
    status = past_open(&past, &o, &view, error);
    if (status == T4_OK)
        status = advance(r, &at, error);
    while (status == T4_OK && !at.has_ended &&
           (status = past_check_cancelled(&past, error)) == T4_OK)
        status = plan_next(r, &m, &at, view, error);
    r->steps->report->bytes_read += (int64_t)past.bytes_read;
    past_close(view);
    return status;
}

void
reversal_free(struct reversal *r)
{
    sort_free(r->changes);
    r->changes = NULL;
    past_span_free(&r->span);
    buffer_free(&r->record);
    usage_hold(&r->held, NULL, USAGE_WORK_MEMORY, 0);
}
