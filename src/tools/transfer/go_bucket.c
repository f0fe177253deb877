/*
 * go_bucket.c - reads a bucket's newest checkpoint and the log after it.
 *
 * The checkpoint holds all history that was not compacted, so the early log may be gone.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/memory.h"
#include "log/objectlog/objectlog.h"
#include "tools/transfer/go_int.h"

/* With synchronous upload, each write has a tiny segment of its own. */
#define PREFETCH_SEGMENTS 16u
#define PREFETCH_BYTES_MAX (4 << 20)
#define NEXT_TERMS 8u /* a term may have no segment */

/* What the bucket held at one moment. */
struct inventory {
    json_t *checkpoint; /* NULL: there is none yet */
    json_t *segments;   /* from go_list() */
};

struct go_bucket {
    struct transfer *transfer;
    struct go_objects own, ancestor;
    struct inventory inventory;
    struct buffer object;
    uint8_t key[GO_KEY_BYTES];
};

struct go_segment {
    const char *key, *tag;
    json_int_t bytes;
    uint64_t term, first, overruled;
};

/* --- opening ------------------------------------------------------------------------ */

static t4_status
fetch_json(struct go_bucket *b, const char *key, json_t **out, struct error *error)
{
    t4_status status = go_fetch(&b->own, key, NULL, &b->object, error);

    if (status != T4_OK)
        return status;
    *out = json_loadb((const char *)b->object.data, b->object.len, 0, NULL);
    if (json_integer_value(json_object_get(*out, "format_version")) > 1) {
        go_refuse_release(error);
        return error_wrap(error, "%s", key);
    }
    if (!json_is_integer(json_object_get(*out, "revision")))
        return error_set(error, T4_E_CORRUPT, "%s is damaged", key);
    return T4_OK;
}

/*
 * Lists the log first.  In the other order, a running server could write a checkpoint in
 * between and delete the log, and we would see an old state as complete.
 */
static t4_status
take_inventory(struct go_bucket *b, struct inventory *out, struct error *error)
{
    json_t *manifest = NULL;
    t4_status status = go_list(&b->own, "wal", out->segments = json_array(), error);

    if (status != T4_OK)
        return status;
    status = fetch_json(b, "manifest/latest", &manifest, error);
    if (status == T4_E_NOTFOUND) {
        *error = (struct error){0};
        return T4_OK;
    }
    if (status == T4_OK)
        status =
            fetch_json(b, json_string_value(json_object_get(manifest, "checkpoint_key")),
                       &out->checkpoint, error);
    json_decref(manifest);
    return status;
}

static void
inventory_free(struct inventory *i)
{
    json_decref(i->checkpoint);
    json_decref(i->segments);
}

static bool
parse_segment(const struct go_bucket *b, size_t i, struct go_segment *s)
{
    return json_unpack(json_array_get(b->inventory.segments, i), "[sIs]", &s->key,
                       &s->bytes, &s->tag) == 0 &&
           strlen(s->key) == sizeof "wal/" + 10 + 20 &&
           sscanf(s->key, "wal/%10" SCNu64 "/%20" SCNu64, &s->term, &s->first) == 2;
}

static struct go_objects
open_place(struct go_bucket *b, struct transfer_place place)
{
    const struct transfer_options *o = &b->transfer->options;
    struct objectlog_options options = {
        .env = env_posix(), .store = place.store, .timeout_ns = o->timeout_ns};

    return (struct go_objects){b->transfer, place.path,
                               place.store != NULL ? objectlog_new(&options) : NULL,
                               o->key_file != NULL ? b->key : NULL};
}

t4_status
go_bucket_open(struct transfer *t, struct error *error)
{
    struct go_bucket *b = t->bucket = mem_zalloc(sizeof *b);
    t4_status status = T4_OK;

    b->transfer = t;
    b->own = open_place(b, t->options.source);
    b->ancestor = open_place(b, t->options.ancestor);
    if (t->options.key_file != NULL)
        status = go_key_read(t->options.key_file, b->key, error);
    if (status == T4_OK)
        status = take_inventory(b, &b->inventory, error);
    if (status != T4_OK || b->inventory.checkpoint != NULL ||
        parse_segment(b, 0, &(struct go_segment){0}))
        return status;
    error_set(error, T4_E_INVALID, "found no database of the Go implementation");
    return error_hint(error,
                      "name the prefix or folder that contains manifest/ and wal/");
}

void
go_bucket_close(struct go_bucket *b)
{
    if (b == NULL)
        return;
    if (b->own.store != NULL)
        object_ahead_end(b->transfer->options.source.store);
    objectlog_close(b->own.store);
    objectlog_close(b->ancestor.store);
    inventory_free(&b->inventory);
    buffer_free(&b->object);
    explicit_bzero(b->key, sizeof b->key);
    mem_free(b);
}

/* --- the checkpoint ----------------------------------------------------------------- */

static t4_status
read_table(struct go_bucket *b, struct go_objects *from, const char *key,
           struct sort *records, struct error *error)
{
    t4_status status = go_fetch(from, key, "", &b->object, error);
    uint8_t hash[SHA256_BYTES];
    char prefix[32];

    if (status == T4_OK) {
        sha256(buffer_slice(&b->object), hash);
        snprintf(prefix, sizeof prefix, "sst/%016" PRIx64 "/", get_u64be(hash));
        status = slice_has_prefix(slice_str(key), slice_str(prefix))
                     ? go_table_read(buffer_slice(&b->object), records, error)
                     : T4_E_CORRUPT;
        if (status == T4_E_CORRUPT)
            error_set(error, status, "the table %s is damaged, or in an unknown format",
                      key);
    }
    if (status == T4_E_CORRUPT && key != NULL)
        go_forget(from, key, "");
    return status;
}

static t4_status
read_checkpoint(struct go_bucket *b, struct go_state *state, struct error *error)
{
    const json_t *own = json_object_get(b->inventory.checkpoint, "sst_files");
    const json_t *shared = json_object_get(b->inventory.checkpoint, "ancestor_sst_files");
    size_t n_own = json_array_size(own), n = n_own + json_array_size(shared);
    struct sort *records;
    t4_status status = T4_OK;

    if (n > n_own && b->ancestor.folder == NULL && b->ancestor.store == NULL) {
        error_set(error, T4_E_INVALID,
                  "it is a branch that shares tables with its parent");
        return error_hint(error, "name the parent with --ancestor");
    }
    records = sort_new(env_posix(), b->transfer->options.work_dir, 0);
    for (size_t i = 0; i < n && status == T4_OK; i++) {
        const json_t *key =
            i < n_own ? json_array_get(own, i) : json_array_get(shared, i - n_own);

        show_progress(b->transfer, "reading tables", i + 1, n);
        status = read_table(b, i < n_own ? &b->own : &b->ancestor, json_string_value(key),
                            records, error);
    }
    if (status == T4_OK)
        status = go_read_checkpoint(state, records, error);
    sort_free(records);
    return status;
}

/* --- the log ------------------------------------------------------------------------ */

/* A term ends where the earliest of all later terms begins. */
static t4_status
plan_log(const struct go_bucket *b, struct go_segment *s, size_t n, struct error *error)
{
    uint64_t earliest = UINT64_MAX;

    for (size_t i = n; i-- > 0;) {
        if (!parse_segment(b, i, &s[i]))
            return error_set(error, T4_E_INVALID, "%s is not a log segment", s[i].key);
        s[i].overruled =
            i + 1 < n && s[i].term == s[i + 1].term ? s[i + 1].overruled : earliest;
        if (s[i].first < earliest)
            earliest = s[i].first;
    }
    return T4_OK;
}

static t4_status
read_log(struct go_bucket *b, struct go_state *state, struct error *error)
{
    size_t n = json_array_size(b->inventory.segments), ahead = 1;
    struct go_segment *s = mem_zalloc((n + 1) * sizeof *s);
    t4_status status = plan_log(b, s, n, error);

    for (size_t i = 0; i < n && status == T4_OK; i++) {
        for (; ahead < n && ahead <= i + PREFETCH_SEGMENTS; ahead++)
            if (s[ahead].bytes <= PREFETCH_BYTES_MAX)
                go_prefetch(&b->own, s[ahead].key, s[ahead].tag);
        show_progress(b->transfer, "reading log segments", i + 1, n);
        /* Without a tag, we could not tell later whether the segment has changed. */
        status = go_fetch(&b->own, s[i].key, s[i].tag[0] != '\0' ? s[i].tag : NULL,
                          &b->object, error);
        if (status == T4_OK && (status = go_read_segment(state, buffer_slice(&b->object),
                                                         s[i].overruled, error)) != T4_OK)
            error_wrap(error, "%s", s[i].key);
        if (status == T4_E_CORRUPT)
            go_forget(&b->own, s[i].key, s[i].tag);
    }
    mem_free(s);
    return status;
}

/* --- the whole bucket --------------------------------------------------------------- */

static t4_status
check_unchanged(struct go_bucket *b, struct error *error)
{
    const struct inventory *before = &b->inventory;
    struct inventory now = {0};
    t4_status status = take_inventory(b, &now, error);

    if (status == T4_OK &&
        (!json_equal(now.segments, before->segments) ||
         (now.checkpoint != NULL && !json_equal(now.checkpoint, before->checkpoint)))) {
        error_set(error, T4_E_BUSY, "the bucket changed while it was read");
        status = error_hint(
            error, "stop its servers and try again; for a rehearsal, add --live");
    }
    inventory_free(&now);
    return status;
}

/* A listing that ends early leaves no gap, so we ask for the segment that would follow. */
static t4_status
check_end(struct go_bucket *b, uint64_t next, struct error *error)
{
    const struct transfer_options *o = &b->transfer->options;
    struct go_segment last = {.key = "",
                              .term = (uint64_t)json_integer_value(
                                  json_object_get(b->inventory.checkpoint, "term"))};

    parse_segment(b, json_array_size(b->inventory.segments) - 1, &last);
    for (unsigned i = 0; i <= NEXT_TERMS; i++) {
        char key[48];
        t4_status status;

        snprintf(key, sizeof key, "wal/%010" PRIu64 "/%020" PRIu64, last.term + i, next);
        if (strcmp(key, last.key) <= 0)
            continue;
        status = object_head(o->source.store, slice_str(key), OBJECT_RETRY(o->timeout_ns),
                             NULL, error);
        if (status != T4_E_NOTFOUND)
            return status == T4_OK ? object_listing_lacks(o->source.store, key, error)
                                   : status;
    }
    *error = (struct error){0};
    return T4_OK;
}

t4_status
go_bucket_read(struct go_bucket *b, struct draft *d, struct error *error)
{
    struct go_state state = go_state_new(d);
    json_t *branches = json_array();
    t4_status status = read_checkpoint(b, &state, error);

    if (status == T4_OK)
        status = read_log(b, &state, error);
    if (status == T4_OK && d->revision <= json_integer_value(json_object_get(
                                              b->inventory.checkpoint, "revision")))
        status = error_set(error, T4_E_CORRUPT,
                           "the tables end before the checkpoint's revision");
    if (status == T4_E_CORRUPT || status == T4_E_NOTFOUND)
        error_hint(error, "stop all servers of the bucket; if the error remains, restore "
                          "the object from a backup");
    if (status == T4_OK)
        status = go_state_finish(&state, error);
    if (status == T4_OK)
        status = go_list(&b->own, "branches", branches, error);
    if (status == T4_OK && !b->transfer->options.live)
        status = check_unchanged(b, error);
    if (status == T4_OK && !b->transfer->options.live && b->own.store != NULL)
        status = check_end(b, state.sequence + 1, error);
    b->transfer->omitted[OMIT_BRANCHES] = json_array_size(branches);
    json_decref(branches);
    go_state_free(&state);
    return status;
}
