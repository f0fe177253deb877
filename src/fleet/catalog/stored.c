/*
 * stored.c - see stored.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/catalog/stored.h"

#include <stdlib.h>

#include "data/history/history.h"
#include "fleet/catalog/catalog_int.h"
#include "format/entry.h"
#include "format/servers.h"
#include "plugin/object/guest.h"

static struct objectlog_options
reading(const struct settings *set, struct object_store *store)
{
    return (struct objectlog_options){.env = env_posix(),
                                      .store = store,
                                      .address = "",
                                      .timeout_ns = set->lead.timeout_ns,
                                      .use = USE_EXAMINE,
                                      .needs_no_lock = true};
}

/* --- records ------------------------------------------------------------------------ */

static bool
is_record_key(struct t4_slice key)
{
    return slice_has_prefix(key, slice_str(LIVE_PREFIX)) ||
           slice_has_prefix(key, slice_str(DROPPED_PREFIX)) ||
           slice_has_prefix(key, slice_str(DETACHED_PREFIX)) ||
           slice_has_prefix(key, slice_str(DELETED_PREFIX));
}

static t4_status
collect_records(struct history *h, struct stored_records *out, struct error *error)
{
    struct sst_source all =
        history_records(h, out->revision = history_point(h)->revision);
    struct t4_slice encoded, key, value;
    struct buffer scratch = {0};
    struct version v;
    t4_status status;

    while ((status = all.next(all.state, &encoded, &value, error)) == T4_OK) {
        if (!record_value_decode(value, &v) ||
            !record_key_decode(encoded, &scratch, &key, &v.stamp) ||
            key.data[0] != SPACE_KEYS || (v.flags & VERSION_TOMBSTONE) != 0 ||
            !is_record_key(key = slice_of(key.data + 1, key.len - 1)))
            continue;
        buffer_append_counted(&out->bytes, key);
        buffer_append_u64(&out->bytes, (uint64_t)v.create_revision);
        buffer_append_u64(&out->bytes, (uint64_t)v.version);
        buffer_append_counted(&out->bytes, v.value);
    }
    buffer_free(&scratch);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
stored_records_read(const struct settings *set, struct object_store *catalog,
                    const char *tmp, uint64_t index, struct stored_records *out,
                    struct error *error)
{
    struct objectlog_options options = reading(set, catalog);
    struct history_options source = {.env = options.env, .tmp = tmp, .committed = index};
    struct history *h = NULL;
    enum objectlog_found found;
    t4_status status = objectlog_open(&options, &source.log, &found, error);

    if (status == T4_OK)
        status =
            history_open(&source, &(struct history_moment){.index = index}, &h, error);
    if (status == T4_OK)
        status = collect_records(h, out, error);
    history_close(h);
    objectlog_close(source.log);
    stored_records_parse(out, set);
    return status;
}

static bool
keep_record(void *records, struct t4_slice, struct record *r, const struct error *why)
{
    struct stored_records *s = records;

    s->at = mem_realloc(s->at, (s->n + 1) * sizeof *s->at);
    s->at[s->n] = (struct stored_record){.is_valid = why == NULL};
    if (why == NULL)
        record_copy(&s->at[s->n].record, r);
    s->n++;
    return true;
}

t4_status
stored_records_ask(struct catalog *c, struct stored_records *out, struct error *error)
{
    static const char *const prefixes[] = {LIVE_PREFIX, DROPPED_PREFIX, DETACHED_PREFIX,
                                           DELETED_PREFIX};
    t4_status status = T4_OK;

    for (size_t i = 0; status == T4_OK && i < sizeof prefixes / sizeof *prefixes; i++)
        status = keys_scan(c, prefixes[i], slice_str(""), keep_record, out, NULL, error);
    return status;
}

/* Whether its settings are valid may depend on the servers' flags, and does not concern its data. */
static bool
decode_leniently(struct t4_slice value, const struct settings *set, struct record *r)
{
    struct error ignored = {0};
    bool is_valid = record_decode(value, set, r, &ignored) == T4_OK;
    json_t *whole = r->json;

    if (is_valid || !json_is_object(whole))
        return is_valid;
    r->json = json_copy(whole);
    record_copy_settings(r->json, NULL);
    is_valid = record_check(r, set, &ignored) == T4_OK;
    json_decref(r->json);
    r->json = whole;
    return is_valid;
}

void
stored_records_parse(struct stored_records *s, const struct settings *set)
{
    for (struct byte_reader all = reader_of(buffer_slice(&s->bytes));
         reader_left(&all) > 0;) {
        struct stored_record r = {.key = reader_counted(&all)};

        r.create_revision = (int64_t)reader_u64(&all);
        r.version = (int64_t)reader_u64(&all);
        r.is_valid = decode_leniently(reader_counted(&all), set, &r.record);
        s->at = mem_realloc(s->at, (s->n + 1) * sizeof r);
        s->at[s->n++] = r;
    }
}

void
stored_records_free(struct stored_records *s)
{
    for (size_t i = 0; i < s->n; i++)
        record_free(&s->at[i].record);
    mem_free(s->at);
    buffer_free(&s->bytes);
    *s = (struct stored_records){0};
}

bool
stored_has_data(const struct stored_record *r)
{
    return r->is_valid && (r->record.state == RECORD_READY ||
                           (r->record.state == RECORD_DROPPED &&
                            !member_bool(r->record.json, "deleting")));
}

const struct record *
stored_records_find(const struct stored_records *s, uint64_t id)
{
    for (size_t i = 0; i < s->n; i++)
        if (s->at[i].record.tenant.id == id && stored_has_data(&s->at[i]))
            return &s->at[i].record;
    return NULL;
}

/* A command may reach the fleet through other wrappers than its servers, and uses its own. */
t4_status
stored_check_place(const char *fleet_url, const struct record *r, struct error *error)
{
    char *url = catalog_url_of(fleet_url, r);
    const char *place = strstr(url, "://");
    struct buffer ours = {0};
    t4_status status;

    buffer_printf(&ours, "%.*s%s%c", (int)strcspn(fleet_url, ":"), fleet_url,
                  place != NULL ? place : "", 0);
    status = place_is_chosen(r)
                 ? place_check_url(fleet_url, (const char *)ours.data, error)
                 : T4_OK;
    buffer_free(&ours);
    mem_free(url);
    return status;
}

/* --- the databases of either site --------------------------------------------------- */

bool
stored_is_at_both_sites(const struct record *r)
{
    return r->state == RECORD_READY ||
           (r->state == RECORD_DROPPED && !member_bool(r->json, "deleting") &&
            !member_bool(r->json, "forced"));
}

/* Free it. */
static char *
url_above(const char *url)
{
    char *above = mem_strdup(url);

    above[strcspn(above, "?")] = '\0';
    *strrchr(above, '/') = '\0';
    return above;
}

t4_status
stored_open_beside(const struct settings *set, struct object_store *catalog,
                   const struct record *r, struct object_store **out, struct error *error)
{
    char *fleet = url_above(object_url(catalog)), *url = catalog_url_of(fleet, r);
    t4_status status = stored_check_place(fleet, r, error);

    *out = NULL;
    if (status == T4_OK)
        status = fleet_open_store_beside(catalog, set, url,
                                         member_text(r->json, "seal_key"), out, error);
    mem_free(fleet);
    mem_free(url);
    return status;
}

t4_status
stored_create_beside(const struct settings *set, struct object_store *catalog,
                     const struct record *r, struct object_store **out,
                     struct error *error)
{
    t4_status status = stored_open_beside(set, catalog, r, out, error);
    const char *path = member_text(r->json, "path");
    char *fleet, *url;

    if (status == T4_OK || !object_lacks_folder(error))
        return status;
    fleet = url_above(object_url(catalog));
    url = catalog_url_below(fleet, path[0] != '\0' ? path : "db/");
    for (char *end = url + strlen(fleet); (end = strchr(end + 1, '/')) != NULL;
         *end = '/') {
        *end = '\0';
        fleet_open_store_beside(catalog, set, url, NULL, out, error);
        object_close(*out);
    }
    mem_free(fleet);
    mem_free(url);
    return stored_open_beside(set, catalog, r, out, error);
}

static t4_status
compare_claim(const struct settings *set, struct object_store *catalog,
              struct object_store *database, bool creates, struct error *error)
{
    struct objectlog_options options = reading(set, database);
    struct objectlog *log = objectlog_new(&options);
    char *fleet = url_above(object_url(catalog));
    struct buffer text = {0};
    t4_status status = objectlog_fetch(log, FLEET_KEY, OBJECT_TEXT_MAX, &text, error);

    buffer_append_u8(&text, 0);
    if (status == T4_E_NOTFOUND)
        status = creates ? objectlog_create(log, FLEET_KEY,
                                            catalog_claim(fleet, database), error)
                         : T4_OK;
    else if (status == T4_OK &&
             !slice_equal(slice_str(object_url_inner((const char *)text.data)),
                          catalog_claim(object_url_inner(fleet), database))) {
        error_set(error, T4_E_PRECONDITION, "%s does not belong to the fleet %s",
                  object_url(database), fleet);
        status = error_hint(
            error, creates ? "the copy needs that place; give the standby a bucket of "
                             "its own, and remove what was detached there"
                           : "run t4 database detach, or attach it again");
    }
    buffer_free(&text);
    mem_free(fleet);
    objectlog_close(log);
    return status;
}

t4_status
stored_check_claim(const struct settings *set, struct object_store *catalog,
                   struct object_store *database, struct error *error)
{
    return compare_claim(set, catalog, database, false, error);
}

t4_status
stored_claim(const struct settings *set, struct object_store *catalog,
             struct object_store *database, struct error *error)
{
    return compare_claim(set, catalog, database, true, error);
}

/* --- revisions ---------------------------------------------------------------------- */

static t4_status
note_head(void *keys, struct t4_slice key, const struct t4_object_info *)
{
    size_t skip = key.len >= BRANCH_FOLDER_BYTES &&
                          branch_folder_parse(key, &(struct branch_folder){0})
                      ? BRANCH_FOLDER_BYTES - 1
                      : 0;
    struct t4_slice rest = slice_of(key.data + skip, key.len - skip);

    if (slice_equal(rest, slice_str(LOCK_KEY)) ||
        slice_equal(rest, slice_str(MANIFEST_KEY)))
        buffer_printf(keys, "%.*s%c", SLICE_ARGS(key), 0);
    return T4_OK;
}

static int64_t
revision_in(struct t4_slice text)
{
    struct manifest_object manifest;
    struct lock_object lock;

    if (lock_decode(text, &lock) == T4_OK)
        return lock.released_revision;
    return manifest_decode(text, &manifest) == T4_OK ? manifest.newest.revision : 0;
}

/* What is lost or unreadable for good must not stand in the way of its restore. */
static t4_status
unless_lost(t4_status status)
{
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT || status == T4_E_DENIED
               ? T4_OK
               : status;
}

t4_status
stored_note_revision(const struct settings *set, const struct record *r,
                     struct object_store *store, int64_t *revision, struct error *error)
{
    static const char of_main[] = LOCK_KEY "\0" MANIFEST_KEY;
    struct objectlog_options options = reading(set, store);
    struct buffer keys = {0}, text = {0};
    int64_t found = strtoll(member_text(r->json, "first_revision"), NULL, 16);
    struct objectlog *log;
    t4_status status;

    *revision = found > *revision ? found : *revision;
    if (store == NULL)
        return T4_OK;
    log = objectlog_new(&options);
    buffer_append(&keys, of_main, sizeof of_main);
    status =
        unless_lost(objectlog_walk(log, BRANCHES_PREFIX, "", note_head, &keys, error));
    for (size_t at = 0; status == T4_OK && at < keys.len;
         at += strlen((char *)keys.data + at) + 1) {
        status =
            objectlog_fetch(log, (char *)keys.data + at, OBJECT_TEXT_MAX, &text, error);
        if (status == T4_OK && (found = revision_in(buffer_slice(&text))) > *revision)
            *revision = found;
        status = unless_lost(status);
    }
    objectlog_close(log);
    buffer_free(&keys);
    buffer_free(&text);
    return status;
}

t4_status
stored_reserve_revision(struct jump j, int64_t *revision, struct error *error)
{
    *revision = jump_revision(j);
    return *revision <= REVISION_HIGHEST / 2
               ? T4_OK
               : error_set(error, T4_E_INVALID, "too few revisions are left above %lld",
                           (long long)jump_highest_known(j));
}
