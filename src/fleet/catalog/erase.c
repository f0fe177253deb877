/*
 * erase.c - deletes the objects of a database.
 *
 * An attached prefix may also hold the user's own files, or other databases.  So a key is
 * deleted only if it has exactly the form of one that t4 writes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "fleet/catalog/catalog_int.h"
#include "format/archive.h"
#include "format/places.h"
#include "format/sst/sst.h"

#define ERASE_KEYS 1000u

struct erasure {
    bool keeps_locks;
    struct buffer keys; /* each with a NUL */
    size_t n_foreign;
    char first_foreign[256];
};

static bool
is_probe_key(struct t4_slice key)
{
    for (size_t i = strlen(PROBE_PREFIX); i < key.len; i++)
        if (strchr("abcdefghijklmnopqrstuvwxyz0123456789-", key.data[i]) == NULL)
            return false;
    return slice_has_prefix(key, slice_str(PROBE_PREFIX)) &&
           nested_store_prefix(key) == 0;
}

/* The key is relative to the database or to one of its branches. */
static bool
is_in_layout(struct t4_slice key)
{
    uint8_t hash[SHA256_BYTES];
    uint64_t a, b;
    int64_t revision;

    return place_of_object(key) == PLACE_PLAIN || slot_key_parse(key, &a) ||
           archive_key_parse(key, &a, &b) ||
           checkpoint_key_parse(key, &a, &revision, &b) ||
           sst_key_parse(key, hash, &a, &b) || run_key_parse(key, hash, &a, &b) ||
           is_probe_key(key);
}

static t4_status
note_key(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    struct erasure *e = arg;
    struct t4_slice relative = branch_relative_key(key);

    if (!is_in_layout(relative)) {
        if (e->n_foreign++ == 0)
            snprintf(e->first_foreign, sizeof e->first_foreign, "%.*s", SLICE_ARGS(key));
    } else if (!e->keeps_locks || !slice_equal(relative, slice_str(LOCK_KEY))) {
        buffer_append_slice(&e->keys, key);
        buffer_append_u8(&e->keys, 0);
    }
    return T4_OK;
}

t4_status
place_erase(struct place *p, bool keeps_locks, struct error *error)
{
    struct objectlog_options o = place_log_options(p, p->store);
    struct objectlog *log = objectlog_new(&o);
    struct erasure e = {.keeps_locks = keeps_locks};
    t4_status status = objectlog_walk(log, "", "", note_key, &e, error);

    for (size_t at = 0; status == T4_OK && at < e.keys.len;) {
        struct t4_slice keys[ERASE_KEYS];
        size_t n = 0;

        for (; n < ERASE_KEYS && at < e.keys.len; at += keys[n++].len + 1)
            keys[n] = slice_str((const char *)e.keys.data + at);
        status = objectlog_remove(log, keys, n, error);
    }
    if (status == T4_OK && e.n_foreign > 0)
        LOG_WARN("kept objects that lie below a deleted database, but are not part of it",
                 "url", object_url(p->store), "objects", log_u64(e.n_foreign).text,
                 "first", e.first_foreign, NULL);
    buffer_free(&e.keys);
    objectlog_close(log);
    return status;
}
