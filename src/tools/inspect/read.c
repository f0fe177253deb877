/*
 * read.c - scans the versions of keys, with the one reader that open.c has created.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/entry.h"
#include "tools/inspect/inspect_int.h"

enum change_kind
change_kind(const struct inspected_change *c)
{
    if (!c->was)
        return c->is ? CHANGE_CREATED : CHANGE_CREATED_AND_DELETED;
    if (!c->is)
        return CHANGE_DELETED;
    return c->was_created == c->is_created ? CHANGE_UPDATED : CHANGE_RECREATED;
}

const char *
change_kind_name(enum change_kind k)
{
    static const char *const name[] = {"created", "deleted", "updated", "recreated",
                                       "created+deleted"};

    return name[k];
}

/* --- a scan ------------------------------------------------------------------------- */

/* Returns CANCELLED if the receiver wants no more. */
static t4_status
scan_key(struct mvcc_scan *scan, struct t4_slice key, const struct version_scan *q)
{
    bool has_changed = false;
    struct version v;
    t4_status status;

    while ((status = mvcc_scan_version(scan, &v)) == T4_OK) {
        struct inspected_version x = {.key = key,
                                      .value = v.value,
                                      .revision = (int64_t)v.stamp,
                                      .create_revision = v.create_revision,
                                      .version = v.version,
                                      .lease = v.lease,
                                      .deleted = (v.flags & VERSION_TOMBSTONE) != 0};
        bool is_base = x.revision <= q->from;

        if (is_base && (x.deleted || (q->only_changed && !has_changed)))
            break;
        if (!q->give(q->arg, &x))
            return T4_E_CANCELLED;
        if (is_base)
            break;
        has_changed = true;
    }
    if (status != T4_OK && status != T4_E_NOTFOUND)
        return status;
    return q->end_key == NULL || q->end_key(q->arg) ? T4_OK : T4_E_CANCELLED;
}

t4_status
inspection_scan(struct inspection *i, const struct version_scan *q, struct error *error)
{
    struct buffer lo = {0}, hi = {0};
    struct mvcc_scan scan;
    struct t4_slice ikey;
    t4_status status;

    if (i->facts.hydrating) {
        error_set(error, T4_E_UNAVAILABLE,
                  "the disk is still being filled from the checkpoint of revision %lld: "
                  "%llu of %llu parts are done",
                  (long long)i->facts.checkpoint_revision,
                  (unsigned long long)i->facts.units_done,
                  (unsigned long long)i->facts.units);
        return error_hint(
            error, "ask the server with --endpoints: it reads the missing parts from the "
                   "store; t4 inspect meta shows the progress");
    }
    buffer_append_u8(&lo, SPACE_KEYS);
    buffer_append_slice(&lo, q->lo);
    if (q->hi.len > 0) {
        buffer_append_u8(&hi, SPACE_KEYS);
        buffer_append_slice(&hi, q->hi);
    }
    mvcc_scan_begin(&scan, &i->reader, buffer_slice(&lo), STAMP_NEWEST, buffer_slice(&hi),
                    1, (uint64_t)q->to);
    while ((status = mvcc_scan_key(&scan, &ikey)) == T4_OK &&
           (status = scan_key(&scan, slice_of(ikey.data + 1, ikey.len - 1), q)) == T4_OK)
        continue;
    mvcc_scan_end(&scan);
    buffer_free(&lo);
    buffer_free(&hi);
    if (status == T4_E_NOTFOUND || status == T4_E_CANCELLED)
        return T4_OK;
    error_set(error, status, "cannot read the storage engine: %s", status_text(status));
    return error_hint(error,
                      "stop the server and delete the folder engine: the next start "
                      "restores it from the log and the object store");
}
