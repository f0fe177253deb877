/*
 * scan.c - reads keys in bounded batches, at any moment that is still kept.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/keys_int.h"
#include "format/wire/decode.h"

#define BATCH_BYTES (1u << 20)

t4_kv
key_decode(struct t4_slice message)
{
    struct key_value kv = {0};

    CHECK(wire_read_key_value(message, &kv));
    return (t4_kv){kv.key,          kv.value,   kv.create_revision,
                   kv.mod_revision, kv.version, kv.lease};
}

/* In this file, a max_keys of 0 asks only for the count. */
static t4_report *
read_store(struct key_scan *s, struct rest_range range, uint32_t max_keys)
{
    struct travel_request q = {.op = TRAVEL_READ,
                               .key = range.key,
                               .range_end = range.end,
                               .limit = max_keys,
                               .keys_only = s->keys_only,
                               .count_only = max_keys == 0};

    if (s->at.revision != 0)
        q.at.revision = s->at.revision;
    else
        q.at.time_ms = s->at.time_ms;
    return rest_travel(s->call, &q);
}

static t4_report *
report_of_piece(struct chain *piece, const struct range_progress *progress)
{
    t4_report *report = travel_report_new();
    uint8_t *bytes = owned_add(owned_of(report), piece->length + 1);
    struct byte_reader in = reader_of(slice_of(bytes, piece->length));
    struct wire_field f;

    chain_copy(piece, bytes);
    chain_free(piece);
    while (wire_next_field(&in, &f))
        *travel_add_kv(report) = key_decode(f.bytes);
    report->count = progress->count;
    report->more = !progress->done;
    return report;
}

static t4_report *
read_here(struct key_scan *s, struct rest_range range, uint32_t max_keys)
{
    struct range_progress progress = {0};
    struct response_header header;
    /* A revision never changes, so only the first read must be linearizable. */
    struct service_request r = {
        .op = SERVICE_RANGE_PIECE,
        .range = {range.key, range.end, .revision = s->at.revision,
                  .serializable = s->has_begun || rest_bool(s->call->in, "serializable"),
                  .keys_only = s->keys_only, .count_only = max_keys == 0},
        .piece = {BATCH_BYTES, max_keys > 0 ? max_keys : UINT32_MAX, &progress, &header},
        .running = s->has_begun};
    bool succeeded = rest_submit(s->call, &r);

    buffer_free(&progress.next);
    if (!succeeded)
        return NULL;
    if (!s->has_begun) /* later batches reuse this memory */
        rest_hold(s->call, 0, r.node.response.length);
    s->has_begun = true;
    s->at.revision = progress.revision;
    return report_of_piece(&r.node.response, &progress);
}

t4_report *
key_scan_read(struct key_scan *s, struct rest_range range, uint32_t max_keys)
{
    struct rest_call *c = s->call;
    t4_report *report = NULL;

    if (s->at.revision == 0 && s->at.time_ms != 0) { /* only the log has times */
        report = read_store(s, (struct rest_range){.key = range.key}, 0);
        if (report == NULL)
            return NULL;
        s->at.revision = report->at.revision > 0 ? report->at.revision : 1;
        owned_free(report);
    }
    report = s->is_from_store ? NULL : read_here(s, range, max_keys);
    if (c->error == ETCD_COMPACTED &&
        node_options_of(service_node(c->service))->store != NULL) {
        rest_recover(c);
        s->is_from_store = true;
    }
    if (s->is_from_store)
        report = read_store(s, range, max_keys);
    if (report != NULL)
        c->revision = s->at.revision;
    return report;
}

bool
key_scan_count(struct key_scan *s, struct rest_range range, int64_t *count)
{
    t4_report *report = key_scan_read(s, range, 0);

    if (report == NULL)
        return false;
    *count = report->count;
    owned_free(report);
    return true;
}
