/*
 * status_command.c - t4 status.
 *
 * For a running server, it fetches /status.  For an object store, it reads the lock, the
 * manifest, a listing and the newest segments.  It writes nothing.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/commit_rule.h"
#include "base/hints.h"
#include "base/report.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/endpoints.h"
#include "cli/given_store.h"
#include "cli/named_branch.h"
#include "cli/output.h"
#include "cli/unused.h"
#include "format/archive.h"
#include "format/codec/codec.h"
#include "format/entry.h"
#include "plugin/backends/built_in_store.h"
#include "plugin/object/fate.h"
#include "plugin/object/object.h"
#include "server/progress.h"
#include "server/run.h"

#define TIMEOUT_NS UINT64_C(20000000000)

struct status_flags {
    const char *endpoints;
    bool json;
};

/* --- the objects in the store ----------------------------------------------------------- */

/* Kinds of objects, by key prefix.  The last one matches everything. */
static const struct {
    const char *prefix, *key, *label;
} kinds[] = {
    {"cluster", "cluster", "cluster"},
    {"leader-lock", "lock", "lock"},
    {"manifest/", "manifest", "manifest"},
    {"wal/", "segments", "segments"},
    {"log/", "archives", "archives"},
    {"checkpoint/", "checkpoints", "checkpoints"},
    {"run/", "runs", "part lists"},
    {"sst/", "ssts", "data files"},
    {"branches/", "branches", "branches"},
    {"moving", "moving", "unfinished move"},
    {"", "other", "other"},
};
#define KINDS (sizeof kinds / sizeof kinds[0])
#define MOVING_KIND (KINDS - 2)

struct listing {
    uint64_t objects[KINDS], bytes[KINDS], all;
    uint64_t last_slot, slots;
    uint64_t archive_first, archive_last; /* of the archive that ends last */
};

static t4_status
count(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct listing *l = arg;
    uint64_t slot, last;
    size_t k = 0;

    while (strlen(kinds[k].prefix) > key.len ||
           memcmp(kinds[k].prefix, key.data, strlen(kinds[k].prefix)) != 0)
        k++;
    l->objects[k]++;
    l->bytes[k] += info->length;
    l->all++;
    if (slot_key_parse(key, &slot)) {
        l->slots++;
        l->last_slot = slot;
    } else if (archive_key_parse(key, &slot, &last) && last >= l->archive_last) {
        l->archive_first = slot;
        l->archive_last = last;
    }
    return T4_OK;
}

static t4_status
get(struct object_store *s, const char *key, size_t limit, struct buffer *out,
    struct error *error)
{
    buffer_clear(out);
    return object_get(s, slice_str(key), 0, T4_TO_THE_END, limit,
                      OBJECT_RETRY(TIMEOUT_NS), out, NULL, error);
}

static t4_status
damaged(const char *key, t4_status status, struct error *error)
{
    error_set(error, status, "the object %s %s", key,
              status == T4_E_UNSUPPORTED ? "was written by a newer version of t4"
                                         : "is damaged");
    return error_hint(error, status == T4_E_UNSUPPORTED
                                 ? "use that version, or a newer one"
                                 : RECOVER_HINT);
}

/* --- the chain's end ------------------------------------------------------------------------ */

struct newest {
    uint64_t index, time_ms;
    int64_t revision;
};

/* The last entry of a data segment. */
static bool
last_entry(const struct segment *s, struct newest *out)
{
    struct buffer raw = {0};
    struct byte_reader r;
    struct t4_slice bytes;
    bool found = false;

    if (decompress_append(&raw, s->payload, s->raw_bytes)) {
        r = reader_of(buffer_slice(&raw));
        while (segment_entry_next(&r, &bytes)) {
            struct entry e;

            if (!entry_head(bytes, &e))
                break;
            *out = (struct newest){e.index, e.time_ms, e.revision};
            found = true;
        }
    }
    buffer_free(&raw);
    return found;
}

/* Examines one slot of the backward scan.  Sets *done once the newest entry is known. */
static t4_status
look_at_slot(struct object_store *s, uint64_t slot, struct buffer *object,
             uint64_t *candidate_term, struct newest *out, bool *done,
             struct error *error)
{
    char key[SLOT_KEY_BYTES];
    struct segment segment;
    t4_status status;

    slot_key(key, slot);
    status = get(s, key, SEGMENT_OBJECT_MAX, object, error);
    if (status != T4_OK)
        return status;
    status = segment_decode(buffer_slice(object), &segment);
    if (status != T4_OK)
        return damaged(key, status, error);
    if (*candidate_term != 0 && segment.term > *candidate_term)
        *candidate_term = 0; /* it was a leftover */
    if (*candidate_term == 0 && !segment.fence && last_entry(&segment, out))
        *candidate_term = segment.term;
    else if (*candidate_term != 0 && !segment.fence)
        *done = true; /* two in a row that agree */
    return T4_OK;
}

/* The last entry of the newest archive. */
static t4_status
look_at_archive(struct object_store *s, const struct listing *l, struct newest *out,
                struct error *error)
{
    struct buffer object = {0};
    char key[ARCHIVE_KEY_BYTES];
    struct segment segment;
    struct archive a = {0};
    t4_status status;

    archive_key(key, l->archive_first, l->archive_last);
    status = get(s, key, ARCHIVE_OBJECT_MAX, &object, error);
    if (status == T4_OK &&
        (status = archive_decode(slice_str(key), buffer_slice(&object), &a)) != T4_OK)
        status = damaged(key, status, error);
    if (status == T4_OK) {
        const struct archive_slot *last = &a.slot[a.n - 1]; /* always a segment */

        if (segment_decode(slice_of(object.data + last->offset, (size_t)last->length),
                           &segment) != T4_OK ||
            !last_entry(&segment, out))
            status = damaged(key, T4_E_CORRUPT, error);
    }
    archive_free(&a);
    buffer_free(&object);
    return status;
}

/*
 * Scans backward for the newest accepted data segment: one whose term no earlier slot
 * exceeds.  Leftovers after a fence have a lower term, and the scan meets them before the
 * fence, so a higher term discards the candidate.  Slots below the floor may be gone; their
 * newest segment is the last one of the newest archive.  If the whole log has expired, the
 * newest checkpoint ends with it.
 */
static t4_status
find_newest(struct object_store *s, const struct listing *l,
            const struct manifest_object *m, struct newest *out, struct error *error)
{
    struct buffer object = {0};
    uint64_t floor = m->floor.next_slot;
    uint64_t candidate_term = 0, looked = 0, slot = l->last_slot + 1;
    bool done = l->slots == 0;
    t4_status status = T4_OK;

    *out = (struct newest){0};
    for (; status == T4_OK && !done && slot > floor && looked < 1000; looked++) {
        status = look_at_slot(s, --slot, &object, &candidate_term, out, &done, error);
        /* A barrier stands ahead of the chain's end, so the slots below it may be empty. */
        if (status == T4_E_NOTFOUND && candidate_term == 0 && slot < m->barrier)
            status = T4_OK;
    }
    buffer_free(&object);
    if (status != T4_OK || candidate_term != 0 || floor == 0)
        return status;
    if (m->archive.next_slot < floor)
        return look_at_archive(s, l, out, error);
    *out = (struct newest){m->newest.index, m->newest.time_ms, m->newest.revision};
    return T4_OK;
}

/* --- the report ------------------------------------------------------------------------------- */

static void
report_lock(struct report *r, const struct lock_object *l)
{
    report_hex(r, "cluster_id", "cluster", l->cluster_id);
    report_hex(r, "lineage", "history id", l->lineage);
    report_u64(r, "data_format", "data format", l->data_format);
    report_u64(r, "term", "term", l->term);
    report_hex(r, "holder", "lock holder", l->holder);
    report_text(r, "holder_address", "lock holder's address", l->address);
    report_text(r, "commit_rule", NULL, lock_rule_name(l));
    report_text(r, NULL, "acknowledged when", commit_rule_meaning(lock_rule_name(l)));
    if (lock_has_votes(l)) {
        report_text(r, "elections", "elections", "majority");
        report_u64(r, "voters", "voters", l->n_members);
    }
    report_u64(r, "lease_ms", "leadership lease, ms", l->lease_ms);
    report_bool(r, "released", "lock released", l->released);
    if (l->released) {
        report_u64(r, "released_index", "released at index", l->released_index);
        report_i64(r, "released_revision", "released at revision", l->released_revision);
    }
    if (l->move == MOVE_REMOVED)
        report_bool(r, "removed", "removed", true);
    else if (lock_is_read_only(l))
        report_text(r, l->move == MOVE_STANDBY ? "standby_of" : "fenced_by",
                    l->move == MOVE_STANDBY ? "standby of" : "replaced by", l->moved);
    else if (l->move > MOVE_DONE)
        report_text(r, l->move == MOVE_PROMOTED ? "replaced" : "replacing",
                    l->move == MOVE_PROMOTED ? "replaced by" : "being replaced by",
                    l->moved);
    else if (l->move != MOVE_NONE)
        report_text(r, l->move == MOVE_DONE ? "moved" : "moving",
                    l->move == MOVE_DONE ? "moved to" : "being moved to", l->moved);
}

static void
report_listing(struct report *r, const struct listing *l)
{
    for (size_t k = 0; k < KINDS; k++) {
        char key[40], label[60];

        if (l->objects[k] == 0)
            continue;
        snprintf(key, sizeof key, "%s_objects", kinds[k].key);
        snprintf(label, sizeof label, "%s, objects", kinds[k].label);
        report_u64(r, key, label, l->objects[k]);
        snprintf(key, sizeof key, "%s_bytes", kinds[k].key);
        snprintf(label, sizeof label, "%s, bytes", kinds[k].label);
        report_u64(r, key, label, l->bytes[k]);
    }
}

static void
report_checkpoints(struct report *r, const struct manifest_object *m)
{
    const struct checkpoint_object *c = &m->newest;
    uint64_t bytes = 0;

    report_u64(r, "checkpoints_kept", "checkpoints kept", m->n_checkpoints);
    report_u64(r, "floor_slot", "first not archived", m->floor.next_slot);
    report_u64(r, "kept_from_index", "log kept above index", m->archive.last_index);
    if (m->n_checkpoints == 0)
        return;
    for (uint32_t i = 0; i < c->n_runs; i++)
        bytes += c->run[i].bytes;
    report_u64(r, "checkpoint_index", "checkpoint, index", c->index);
    report_i64(r, "checkpoint_revision", "checkpoint, revision", c->revision);
    report_u64(r, "checkpoint_unix_ms", "checkpoint, unix ms", c->time_ms);
    report_u64(r, "checkpoint_runs", "checkpoint, parts", c->n_runs);
    report_u64(r, "checkpoint_bytes", "checkpoint, bytes", bytes);
    report_u64(r, "oldest_checkpoint_index", "oldest kept, index",
               m->checkpoint[m->n_checkpoints - 1].index);
    report_u64(r, "oldest_checkpoint_unix_ms", "oldest kept, unix ms",
               m->checkpoint[m->n_checkpoints - 1].time_ms);
}

static void
report_newest(struct report *r, const struct lock_object *l, const struct newest *n)
{
    report_u64(r, "durable_index", "durable index", n->index);
    report_i64(r, "durable_revision", "durable revision",
               n->revision > 0 ? n->revision : 1);
    report_u64(r, "newest_entry_unix_ms", "newest entry, unix ms", n->time_ms);
    if (n->index > 0 && n->revision < l->released_revision)
        report_line(r, "part of the log is missing; run t4 verify for details");
    else if (l->released && l->released_index == n->index)
        report_line(r, "the last leader released the lock: every acknowledged write is "
                       "in this store");
    else if (l->rule == RULE_LOCAL || l->n_members > 0)
        report_line(r, "the leader acknowledges writes before uploading them; run t4 "
                       "status against it to see what is pending");
    else
        report_line(r, "every write that the leader has acknowledged is in this store");
}

static void
report_parent(struct report *r, struct object_store *s)
{
    const struct object_parent *parent;
    struct parent_report found;

    if (object_look_at_parent(s, OBJECT_RETRY(TIMEOUT_NS), &found, &(struct error){0}) !=
        T4_OK)
        return;
    if ((parent = object_present_parent(s)) != NULL) {
        report_text(r, "outside_branch", "outside branch", parent->ancestry.name);
        report_text(r, "parent_store", "parent's store", parent->url);
    }
    if (found.fate > PARENT_KEEPS)
        report_text(r, "parent_problem", "but", found.why.message);
}

static t4_status
look(struct object_store *s, struct report *r, struct error *error)
{
    struct buffer object = {0};
    struct lock_object lock;
    struct manifest_object manifest;
    struct listing l = {0};
    struct newest newest;
    t4_status status = object_list(s, slice_str(""), slice_str(""), OBJECT_ALL,
                                   OBJECT_RETRY(TIMEOUT_NS), count, &l, error);

    if (status == T4_OK && l.all == 0) {
        error_set(error, T4_E_NOTFOUND,
                  "the store %s is empty: no server has used it yet", object_url(s));
        status = error_hint(error, "check the bucket and the prefix");
    }
    if (status == T4_OK)
        status = get(s, "leader-lock", OBJECT_TEXT_MAX, &object, error);
    if (status == T4_E_NOTFOUND && l.all > 0) {
        error_set(error, T4_E_CORRUPT, "the store %s holds objects but no leader-lock%s",
                  object_url(s),
                  l.objects[MOVING_KIND] > 0 ? ": a move to it is not finished" : "");
        status = error_hint(error, "check the prefix; if it is right, " RECOVER_HINT);
    }
    if (status == T4_OK && (status = lock_decode(buffer_slice(&object), &lock)) != T4_OK)
        status = damaged("leader-lock", status, error);
    if (status == T4_OK)
        status = get(s, "manifest/latest", OBJECT_TEXT_MAX, &object, error);
    if (status == T4_OK &&
        (status = manifest_decode(buffer_slice(&object), &manifest)) != T4_OK)
        status = damaged("manifest/latest", status, error);
    if (status == T4_OK)
        status = find_newest(s, &l, &manifest, &newest, error);
    if (status == T4_OK) {
        report_text(r, "object_store", "object store", object_url(s));
        report_parent(r, s);
        report_lock(r, &lock);
        report_u64(r, "generation", "history generation", manifest.generation);
        report_u64(r, "slots", "log segments", l.slots);
        report_u64(r, "last_slot", "newest segment", l.last_slot);
        report_checkpoints(r, &manifest);
        report_listing(r, &l);
        report_newest(r, &lock, &newest);
    }
    buffer_free(&object);
    return status;
}

/* --- the command --------------------------------------------------------------------------------- */

/* The address may be that of --metrics-addr, which has only pages. */
static t4_status
check_branch(const struct invocation *v, const char *endpoints,
             const struct client_options *options, struct error *error)
{
    struct buffer page = {0};
    char branch[1024], id[64];
    t4_status status =
        endpoints_get(endpoints, v->environment, options, "/status", &page, error);

    if (endpoints == NULL)
        endpoints = v->client.endpoints;
    if (status == T4_OK)
        status_page_field(&page, "database_id", id, sizeof id);
    if (status == T4_OK && v->client.database != NULL &&
        !status_page_field(&page, "database", branch, sizeof branch))
        status = named_database_ignored(v, endpoints, error);
    else if (status == T4_OK && status_page_field(&page, "branch", branch, sizeof branch))
        status = named_branch_check(v, endpoints, branch, id, error);
    else if (status == T4_OK)
        command_warn(v, "the server does not say which branch it serves");
    buffer_free(&page);
    return status;
}

static t4_status
show_server(struct invocation *v, struct error *error)
{
    const struct status_flags *f = v->flags;
    struct client_options options = client_options_of(v);
    struct buffer body = {0};
    t4_status status = named_branch_needs_check(v) || v->client.database != NULL
                           ? check_branch(v, f->endpoints, &options, error)
                           : T4_OK;

    if (status == T4_OK)
        status = endpoints_get(f->endpoints, v->environment, &options,
                               wants_json(v) ? "/status" : "/status?format=text", &body,
                               error);
    if (status == T4_OK)
        output_lines(buffer_slice(&body));
    buffer_free(&body);
    return status;
}

static int
show_store(const struct invocation *v, const struct run_options *,
           struct object_store *store)
{
    struct report r = {0};
    struct error error = {0};
    t4_status status;

    progress_begin("status", "nothing was changed", NULL);
    progress_show("reading %s", object_url(store));
    status = look(store, &r, &error);
    progress_end();
    if (status == T4_OK)
        output_report(&r);
    report_free(&r);
    return status == T4_OK ? EXIT_OK : complain(v, &error, EXIT_FAILED);
}

static int
show_named_store(const struct invocation *v, const struct run_options *o)
{
    const char *named = o->backends.place.object_store;
    struct buffer url = {0};
    struct error error = {0};
    int result;

    warn_of_unused_connection(v);
    if (named != NULL)
        return use_store_at(v, o, named, show_store);
    if (endpoints_find_store(v, o, true, &url, &error) == T4_OK)
        result = use_store_at(v, o, (const char *)url.data, show_store);
    else
        result =
            complain(v, &error, error.status == T4_E_NOTFOUND ? EXIT_USAGE : EXIT_FAILED);
    buffer_free(&url);
    return result;
}

/* The default directory may hold a database that its server has left behind. */
static int
show_server_or_default(struct invocation *v, const struct run_options *o)
{
    const struct status_flags *f = v->flags;
    struct buffer url = {0};
    struct error error = {0};
    int result = client_credentials_load(v);

    if (result != EXIT_OK || show_server(v, &error) == T4_OK)
        return result;
    if (error.status == T4_E_UNAVAILABLE && f->endpoints == NULL &&
        !endpoints_are_named(v->environment) &&
        built_in_store_find(o->set.place.data_dir, &url, &(struct error){0}) == T4_OK) {
        command_warn(v,
                     "no server answers at " CLIENT_DEFAULT_ENDPOINT
                     ", so this is the store in %s",
                     o->set.place.data_dir);
        result = use_store_at(v, o, (const char *)url.data, show_store);
    } else {
        result =
            complain(v, &error, error.status == T4_E_INVALID ? EXIT_USAGE : EXIT_FAILED);
    }
    buffer_free(&url);
    return result;
}

static int
show_status(struct invocation *v)
{
    const struct status_flags *f = v->flags;
    struct run_options options;
    struct error error = {0};
    int status;

    for (size_t i = 0; f->endpoints != NULL && i < v->n_settings; i++)
        if (name_matches("data-dir object-store *-bucket", v->setting[i].setting->name))
            return misused(v, "name either a server or a store",
                           "--endpoints and --%s are mutually exclusive",
                           v->setting[i].setting->name);
    warn_of_unused_format(v);
    if (given_settings(v, NULL, &options, &error) != T4_OK)
        status = complain(v, &error, EXIT_USAGE);
    else if (f->endpoints == NULL &&
             (options.backends.place.object_store != NULL || options.data_dir_given))
        status = show_named_store(v, &options);
    else
        status = show_server_or_default(v, &options);
    run_options_free(&options);
    return status;
}

static const struct flag status_flags[] = {
    FLAG(status_flags, endpoints, "endpoints", TEXT, "LIST",
         "ask the first of these servers that responds (T4_ENDPOINTS; "
         "default " CLIENT_DEFAULT_ENDPOINT "); a --metrics-addr address also works"),
    SHOWN_SETTING("object-store", "URL", "read this object store"),
    SHOWN_SETTING("data-dir", "DIR", "read the built-in store of this data directory"),
    SWITCH(status_flags, json, "json", "print one JSON object"),
    FLAGS_END,
};

const struct command status_command = {
    .name = "status",
    .what = "show the state of a server or an object store",
    .usage = "[--endpoints=LIST] [--json]\n"
             "--object-store=URL [--json] [--FLAG=VALUE]...\n"
             "--data-dir=DIR [--json]",
    .text =
        "Unless a store or a data directory is named, it asks the running server. If "
        "none\n"
        "runs and none is named, it reads the built-in store of the default directory.\n",
    .flags = status_flags,
    .flags_bytes = sizeof(struct status_flags),
    .takes = TAKES_SETTINGS | TAKES_CLIENT_FLAGS | HAS_OWN_FORMS,
    .unused = "object-store-timeout debug dial-timeout keepalive-* max-*-bytes",
    .run = show_status,
};
