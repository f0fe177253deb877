/*
 * work.c - the state that the scripts of one request share, and their response.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/script/script_int.h"
#include "format/wire/fields.h"

#define WRITTEN_BYTES_MAX (16u << 20)
#define WRITE_OVERHEAD 16u /* about what a write adds to a log entry */
#define QUOTED_MAX 200u

void
script_work_free(struct script_work *w)
{
    struct buffer *all[] = {&w->result, &w->lease_changes, &w->details,    &w->log,
                            &w->steps,  &w->reads,         &w->used_leases};

    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++)
        buffer_free(all[i]);
    mem_free(w->failure);
    w->failure = NULL;
    catalog_unref(w->draft);
    w->draft = NULL;
}

struct failure_report *
work_failure(struct script_work *w)
{
    if (w->failure == NULL)
        w->failure = mem_alloc(sizeof *w->failure);
    return w->failure;
}

enum etcd_error
work_retry(struct script_work *w, enum script_retry where)
{
    w->retry = where;
    return ETCD_TIMEOUT; /* any error will do: no client sees it */
}

enum etcd_error
work_charge(struct script_work *w, size_t key_bytes, size_t value_bytes)
{
    if (value_bytes > w->runtime->options.max_value_bytes)
        return WORK_FAIL(w, CODE_RESOURCE_EXHAUSTED,
                         "a value of %zu bytes exceeds --max-request-bytes", value_bytes);
    w->written_bytes += key_bytes + value_bytes + WRITE_OVERHEAD;
    if (w->written_bytes > WRITTEN_BYTES_MAX)
        return WORK_FAIL(w, CODE_RESOURCE_EXHAUSTED,
                         "scripts wrote more than %u MiB in one request; split the work",
                         WRITTEN_BYTES_MAX >> 20);
    return ETCD_OK;
}

struct t4_slice
abridged(struct t4_slice text)
{
    return slice_cut(text, QUOTED_MAX);
}

const char *
event_name(uint32_t event)
{
    switch (event) {
    case T4_ON_CREATE: return "create";
    case T4_ON_UPDATE: return "update";
    case T4_ON_DELETE: return "delete";
    default: return "expire";
    }
}

/* --- what the caller may see -------------------------------------------------------- */

bool
work_caller_may(struct script_work *w, uint32_t access, struct t4_slice key,
                struct t4_slice range_end)
{
    return w->hooks->permit_keys(w, access | SCRIPT_ACCESS_QUESTION, key, range_end) ==
           ETCD_OK;
}

/* The same for the module, and for `access` to all of its keys=. */
static bool
work_caller_may_reach(struct script_work *w, uint32_t access,
                      const struct script_module *m)
{
    struct t4_slice list = m->problem == NULL ? m->header.keys : slice_str("");
    bool may = work_caller_may(w, SCRIPT_ACCESS_MODULE, m->name, slice_of(NULL, 0));
    struct buffer end = {0};

    do {
        struct t4_slice prefix = script_split(&list, ',');

        may = may && work_caller_may(
                         w, access, prefix,
                         range_prefix_end(prefix, buffer_reserve(&end, prefix.len + 1)));
    } while (list.len > 0);
    buffer_free(&end);
    return may;
}

/* A trigger sees its module's keys, and the writes that it covers. */
bool
work_shows_run(const struct t4_session *s)
{
    const struct declaration *d = &s->item->is;

    return !s->work->is_limited || d->kind != DECLARES_TRIGGER ||
           (work_caller_may_reach(s->work, T4_ACCESS_READ, s->module) &&
            work_caller_may(s->work, T4_ACCESS_READ, d->key, d->range_end));
}

/* --- leases ------------------------------------------------------------------------- */

const struct lease_change *
script_lease_change(const struct script_work *w, int64_t id)
{
    const struct lease_change *changes = (const void *)w->lease_changes.data;

    for (size_t i = w->lease_changes.len / sizeof *changes; i > 0; i--)
        if (changes[i - 1].id == id)
            return &changes[i - 1];
    return NULL;
}

bool
script_lease_exists(const struct script_work *w, int64_t id)
{
    const struct lease_change *c = script_lease_change(w, id);

    return c != NULL ? c->kind != LEASE_REVOKED : lease_is_alive(w->leases, id);
}

/* --- the response ------------------------------------------------------------------- */

void
work_add_field(struct buffer *out, uint32_t field, struct chain *message)
{
    buffer_append_varint(out, field << 3 | 2);
    buffer_append_varint(out, message->length);
    chain_flatten(message, out);
    chain_free(message);
}

static void
add_effects(struct script_work *w, struct chain *out)
{
    struct buffer field = {0};
    size_t n;
    bool wrote;
    const struct mutation *m = txn_mutations(w->txn, &n, &wrote);

    for (size_t i = 0; i < n && m[i].space == SPACE_KEYS; i++) {
        struct chain one;

        if (w->is_limited &&
            !work_caller_may(w, T4_ACCESS_READ, m[i].key, slice_of(NULL, 0)))
            continue;
        chain_init(&one);
        wire_bytes_field(&one, PB_EFFECT_KEY, m[i].key);
        wire_bytes_field(&one, PB_EFFECT_VALUE, m[i].value);
        wire_varint_field(&one, PB_EFFECT_LEASE, (uint64_t)m[i].lease);
        wire_varint_field(&one, PB_EFFECT_DELETED, m[i].flags & MUTATION_TOMBSTONE);
        /* Copy it: linking would keep a whole block for each small effect. */
        buffer_clear(&field);
        work_add_field(&field, PB_CALL_RESPONSE_EFFECTS, &one);
        chain_append(out, field.data, field.len);
    }
    buffer_free(&field);
}

void
script_respond(struct script_work *w, enum etcd_error error, struct chain *out)
{
    if (error == ETCD_OK && script_waits(w)) {
        wait_encode(w, out);
        return;
    }
    if (error == ETCD_OK)
        wire_bytes_field(out, PB_CALL_RESPONSE_RESULT, buffer_slice(&w->result));
    if (w->function != NULL)
        wire_varint_field(out, PB_CALL_RESPONSE_VERSION,
                          w->function->module->version.number);
    if (w->function != NULL || !w->is_limited) /* a real write does not report it */
        wire_varint_field(out, PB_CALL_RESPONSE_FUEL, w->fuel);
    chain_append(out, w->log.data, w->log.len);
    if (error != ETCD_OK) {
        const char *cause = failure_cause_name(w->failure->cause);
        struct chain failure;

        chain_init(&failure);
        wire_varint_field(&failure, PB_FAILURE_CODE, w->failure->code);
        wire_bytes_field(&failure, PB_FAILURE_MESSAGE, slice_str(w->failure->text));
        wire_bytes_field(&failure, PB_FAILURE_DETAILS, buffer_slice(&w->details));
        wire_varint_field(&failure, PB_FAILURE_KEY_REUSED,
                          w->failure->cause == CAUSE_KEY_REUSED);
        if (cause != NULL)
            wire_bytes_field(&failure, PB_FAILURE_CAUSE, slice_str(cause));
        wire_message_field(out, PB_CALL_RESPONSE_FAILURE, &failure);
    } else if (w->explains) {
        add_effects(w, out);
    }
    chain_append(out, w->steps.data, w->steps.len);
}

enum etcd_error
script_report(const struct script_work *w, struct failure_report *out)
{
    struct t4_slice details =
        slice_of(w->details.data, w->details_are_json ? w->details.len : 0);

    /* The prefix keeps a script from imitating an error that etcd's clients act on. */
    failure_set(out, w->failure->code, "t4: %s%s%s%s%.*s",
                w->function != NULL ? w->function->title : "",
                w->function != NULL ? ": " : "", w->failure->text,
                details.len > 0 ? DETAILS_MARK : "", SLICE_ARGS(details));
    if (out != NULL)
        out->cause = w->failure->cause;
    return ETCD_FAILURE;
}
