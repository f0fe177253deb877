/*
 * keys.c - reads and writes the records in the catalog.
 *
 * A change compares values instead of revisions, so it also holds across a restore.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "fleet/catalog/catalog_int.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"

#define PAGE_KEYS 128

/* Appends the response to `out`, which may be NULL. */
static t4_status
ask(struct catalog *c, struct service_request *r, struct buffer *out, struct error *error)
{
    struct failure_report failure;
    enum etcd_error e;

    r->may_keep_thread = true;
    r->node.failure = &failure;
    service_submit_and_wait(c->service, r);
    r->node.failure = NULL;
    e = r->node.error;
    if (out != NULL) {
        chain_flatten(&r->node.response, out);
    }
    chain_free(&r->node.response);
    if (e == ETCD_OK)
        return T4_OK;
    if (r->op == SERVICE_TXN &&
        (e == ETCD_UNKNOWN_OUTCOME || e == ETCD_LEADER_LOST || e == ETCD_TIMEOUT))
        return error_set(error, T4_E_UNKNOWN, "the catalog may or may not have changed");
    error_set(error, e == ETCD_PERMISSION_DENIED ? T4_E_DENIED : T4_E_UNAVAILABLE,
              "cannot %s the catalog: %s", r->op == SERVICE_TXN ? "change" : "read",
              e == ETCD_FAILURE ? failure.text : etcd_error_text(e));
    return e == ETCD_NO_LEADER ? error_hint(error, "check that the object store answers")
                               : error->status;
}

/* Unlike a range, this stays linearizable with --read-consistency=serializable. */
t4_status
keys_catch_up(struct catalog *c, struct error *error)
{
    struct service_request r = {.op = SERVICE_MEMBER_LIST, .linearizable = true};

    return c->is_standby ? T4_OK : ask(c, &r, NULL, error);
}

static struct t4_slice
key_of(const struct record *r, char key[CATALOG_KEY_BYTES])
{
    if (r->state == RECORD_DROPPED)
        snprintf(key, CATALOG_KEY_BYTES, DROPPED_PREFIX "%s.%016" PRIx64, r->name,
                 r->tenant.id);
    else if (r->state == RECORD_DELETED)
        snprintf(key, CATALOG_KEY_BYTES, DELETED_PREFIX "%016" PRIx64, r->tenant.id);
    else
        snprintf(key, CATALOG_KEY_BYTES, "%s%s",
                 r->state == RECORD_DETACHED ? DETACHED_PREFIX : LIVE_PREFIX, r->name);
    return slice_str(key);
}

t4_status
keys_decode(struct catalog *c, struct t4_slice key, struct t4_slice value,
            struct record *out, struct error *error)
{
    char expected[CATALOG_KEY_BYTES];
    t4_status status = record_decode(value, c->set, out, error);

    if (status != T4_OK)
        return status;
    if (!slice_equal(key, key_of(out, expected)))
        return error_set(error, T4_E_INVALID, "it belongs under the key %s", expected);
    /* Whoever may write these keys must not send the server's credentials elsewhere. */
    if (place_is_chosen(out)) {
        char *url = place_url(c, out);

        status = place_check_url(fleet_store_url(c->fleet), url, error);
        mem_free(url);
    }
    return status;
}

t4_status
keys_scan(struct catalog *c, const char *prefix, struct t4_slice first, keys_fn *fn,
          void *arg, int64_t *revision, struct error *error)
{
    uint8_t room[CATALOG_KEY_BYTES];
    struct t4_slice end = range_prefix_end(slice_str(prefix), room);
    struct buffer from = {0}, page = {0};
    struct response_header header = {0};
    struct record record = {0};
    t4_status status = T4_OK;
    bool goes_on = true, has_more = true;

    buffer_append_slice(
        &from, slice_compare(first, slice_str(prefix)) > 0 ? first : slice_str(prefix));
    while (status == T4_OK && goes_on && has_more) {
        struct service_request r = {.op = SERVICE_RANGE,
                                    .range = {.key = buffer_slice(&from),
                                              .range_end = end,
                                              .limit = PAGE_KEYS,
                                              .revision = header.revision,
                                              .serializable = true}};
        struct byte_reader in;
        struct wire_field f;

        buffer_clear(&page);
        status = ask(c, &r, &page, error);
        has_more = false;
        for (in = reader_of(buffer_slice(&page)); goes_on && wire_next_field(&in, &f);) {
            struct error why = {0};
            struct key_value kv;
            bool is_valid;

            if (f.number == PB_HEADER && header.revision == 0)
                wire_read_header(f.bytes, &header);
            has_more |= f.number == PB_RANGE_RESPONSE_MORE;
            if (f.number != PB_RANGE_RESPONSE_KVS || !wire_read_key_value(f.bytes, &kv))
                continue;
            is_valid = keys_decode(c, kv.key, kv.value, &record, &why) == T4_OK;
            record.key_created = kv.create_revision;
            goes_on = fn(arg, kv.key, &record, is_valid ? NULL : &why);
            buffer_clear(&from);
            buffer_append_slice(&from, kv.key);
            buffer_append_u8(&from, 0);
        }
    }
    if (revision != NULL)
        *revision = header.revision;
    record_free(&record);
    buffer_free(&from);
    buffer_free(&page);
    return status;
}

static t4_status
missing(const char *name, struct error *error)
{
    error_set(error, T4_E_NOTFOUND, "database %s does not exist", name);
    return error_hint(error, "t4 database list shows the databases");
}

t4_status
keys_get(struct catalog *c, const char *prefix, const char *name, struct record *out,
         struct error *error)
{
    char key[CATALOG_KEY_BYTES];
    struct service_request r = {.op = SERVICE_RANGE, .range.serializable = true};
    struct buffer response = {0};
    struct byte_reader in;
    struct wire_field f;
    struct key_value kv;
    t4_status status = record_check_name(name, error);

    snprintf(key, sizeof key, "%s%s", prefix, name);
    r.range.key = slice_str(key);
    if (status == T4_OK)
        status = ask(c, &r, &response, error);
    if (status == T4_OK)
        status = missing(name, error);
    for (in = reader_of(buffer_slice(&response)); wire_next_field(&in, &f);) {
        if (f.number != PB_RANGE_RESPONSE_KVS || !wire_read_key_value(f.bytes, &kv))
            continue;
        status = keys_decode(c, kv.key, kv.value, out, error);
        out->revision = kv.mod_revision;
        if (status != T4_OK) {
            status = error->status = T4_E_CORRUPT;
            error_wrap(error, "the catalog's record of %s is invalid", name);
            error_hint(error,
                       "t4 database set can replace a wrong setting; otherwise "
                       "restore or delete the catalog's key %s",
                       key);
        }
    }
    buffer_free(&response);
    return status;
}

bool
keys_is_deleted(struct catalog *c, uint64_t id)
{
    struct record r = {0};
    char text[17];
    t4_status status;

    snprintf(text, sizeof text, "%016" PRIx64, id);
    status = keys_get(c, DELETED_PREFIX, text, &r, &(struct error){0});
    record_free(&r);
    return status == T4_OK;
}

t4_status
keys_get_named(struct work *w, const char *name, const char *id, struct record *out)
{
    t4_status status = keys_get(w->catalog, LIVE_PREFIX, name, out, &w->error);

    if (status == T4_OK && id[0] != '\0' && strcmp(id, member_text(out->json, "id")) != 0)
        return error_set(&w->error, T4_E_NOTFOUND,
                         "the name %s now belongs to a database with another id", name);
    if (status != T4_OK || out->state == RECORD_READY)
        return status;
    error_set(&w->error, T4_E_UNAVAILABLE, "database %s is still being created", name);
    return error_hint(&w->error, "try again later");
}

t4_status
keys_get_owner(struct work *w, const char *name, const char *id, struct record *out)
{
    char database[FLEET_NAME_BYTES];

    snprintf(database, sizeof database, "%.*s", (int)strcspn(name, "/"), name);
    return keys_get_named(w, database, id, out);
}

const char *
keys_encode_txn(struct service_request *r, struct chain *out)
{
    service_encode_plain_txn(out, &r->node.txn);
    return "/etcdserverpb.KV/Txn";
}

static t4_status
commit(struct work *w, struct txn_request txn, bool changes_list)
{
    struct service_request r = {
        .op = SERVICE_TXN, .node = {.txn = txn, .origin = origin_of_task("catalog")}};
    struct response_header header = {0};
    struct buffer response = {0};
    struct byte_reader in;
    struct wire_field f;
    bool has_succeeded = false;
    t4_status status;

    r.encode = keys_encode_txn;
    if (w->request != NULL) { /* the log checks the caller again, and names it */
        r.caller = w->request->caller;
        r.node.origin = w->request->node.origin;
        r.running = true;
    }
    /* Otherwise a cluster that loses all disks could forget what it has done in the bucket. */
    r.object_durable = w->request != NULL || w->is_deleting;
    status = ask(w->catalog, &r, &response, &w->error);
    for (in = reader_of(buffer_slice(&response)); wire_next_field(&in, &f);) {
        if (f.number == PB_HEADER)
            wire_read_header(f.bytes, &header);
        has_succeeded |= f.number == PB_TXN_RESPONSE_SUCCEEDED && f.v != 0;
    }
    buffer_free(&response);
    w->has_lost_race = status == T4_OK && !has_succeeded;
    if (w->has_lost_race)
        return error_set(&w->error, T4_E_UNAVAILABLE,
                         "another request has changed the catalog meanwhile; try again");
    w->is_stored = status == T4_OK && r.object_durable;
    if (status == T4_OK && changes_list)
        follow_await(w->catalog, header.revision);
    return status;
}

t4_status
keys_await_store(struct work *w)
{
    struct service_request r = {
        .op = SERVICE_TXN, .object_durable = true, .encode = keys_encode_txn};
    t4_status status = w->is_stored ? T4_OK : ask(w->catalog, &r, NULL, &w->error);

    w->is_stored = status == T4_OK;
    return status;
}

t4_status
keys_get_plain(struct catalog *c, const char *key, struct buffer *out,
               struct error *error)
{
    struct service_request r = {.op = SERVICE_RANGE,
                                .range = {.key = slice_str(key), .serializable = true}};
    struct buffer response = {0};
    t4_status status = ask(c, &r, &response, error);
    struct key_value kv;
    struct wire_field f;

    for (struct byte_reader in = reader_of(buffer_slice(&response));
         wire_next_field(&in, &f);)
        if (f.number == PB_RANGE_RESPONSE_KVS && wire_read_key_value(f.bytes, &kv))
            buffer_append_slice(out, kv.value);
    buffer_free(&response);
    return status;
}

t4_status
keys_put_plain(struct work *w, const char *key, struct t4_slice value)
{
    struct operation put = {.kind = OPERATION_PUT,
                            .put = {.key = slice_str(key), .value = value}};

    return commit(w, (struct txn_request){.success = &put, .n_success = 1}, false);
}

t4_status
keys_create_plain(struct work *w, const char *key, struct t4_slice value)
{
    struct compare is_absent = {.key = slice_str(key)};
    struct operation put = {.kind = OPERATION_PUT,
                            .put = {.key = is_absent.key, .value = value}};

    return commit(
        w,
        (struct txn_request){
            .compare = &is_absent, .n_compare = 1, .success = &put, .n_success = 1},
        false);
}

static t4_status
make_put(struct work *w, struct record *next, char key[CATALOG_KEY_BYTES],
         struct operation *out)
{
    if (record_check(next, w->catalog->set, &w->error) != T4_OK)
        return w->error.status;
    buffer_clear(&next->stored);
    record_encode(&next->stored, next);
    if (next->stored.len > RECORD_BYTES_MAX - 4096) /* a drop adds some members */
        return error_set(&w->error, T4_E_INVALID, "the settings are too large");
    out->kind = OPERATION_PUT;
    out->put.key = key_of(next, key);
    out->put.value = buffer_slice(&next->stored);
    return T4_OK;
}

t4_status
keys_replace(struct work *w, const struct record *old, struct record *next,
             int64_t unchanged_since)
{
    return keys_succeed(w, old, next, NULL, unchanged_since);
}

t4_status
keys_succeed(struct work *w, const struct record *old, struct record *next,
             struct record *heir, int64_t unchanged_since)
{
    char old_key[CATALOG_KEY_BYTES] = "", next_key[CATALOG_KEY_BYTES] = "";
    char heir_key[CATALOG_KEY_BYTES] = "";
    uint8_t room[sizeof LIVE_PREFIX];
    struct compare compare[3] = {0};
    struct operation then[2] = {0};
    struct txn_request txn = {.compare = compare, .success = then};
    struct t4_slice live = slice_str(LIVE_PREFIX);

    if ((next != NULL && make_put(w, next, next_key, &then[txn.n_success++]) != T4_OK) ||
        (heir != NULL && make_put(w, heir, heir_key, &then[txn.n_success++]) != T4_OK))
        return w->error.status;
    if (old != NULL) {
        compare[txn.n_compare].target = COMPARE_VALUE;
        compare[txn.n_compare].key = key_of(old, old_key);
        compare[txn.n_compare++].value = buffer_slice(&old->stored);
    }
    CHECK(heir == NULL || strcmp(heir_key, old_key) == 0);
    if (old != NULL && heir == NULL && strcmp(old_key, next_key) != 0) {
        then[txn.n_success].kind = OPERATION_DELETE_RANGE;
        then[txn.n_success++].delete_range.key = slice_str(old_key);
    }
    if (slice_has_prefix(slice_str(next_key), live) && strcmp(old_key, next_key) != 0)
        compare[txn.n_compare++].key = slice_str(next_key); /* its version is 0 */
    if (unchanged_since != 0) {
        struct compare *all = &compare[txn.n_compare++];

        all->result = COMPARE_LESS;
        all->target = COMPARE_MOD;
        all->key = live;
        all->range_end = range_prefix_end(live, room);
        all->number = unchanged_since + 1;
    }
    return commit(w, txn,
                  slice_has_prefix(slice_str(old_key), live) ||
                      slice_has_prefix(slice_str(next_key), live));
}
