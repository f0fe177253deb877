/*
 * key_files.c - see key_files.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/rotation/key_files.h"

#include <stdio.h>

#include "base/env/file.h"
#include "base/hash.h"
#include "base/memory.h"
#include "base/units.h"
#include "fleet/catalog/stored.h"
#include "fleet/reseed.h"
#include "format/objects.h"
#include "plugin/object/guest.h"

#define REST_NS                                                                          \
    (5 * MILLISECOND) /* for each file or record, so more of them cost no more time */
#define READ_NS (3 * SECOND)

struct look {
    struct key_files *k;
    json_t *present; /* the stamps of all files, by name */
    uint64_t stamp;
    bool store_is_silent;
};

static void
stamp_file(void *look, const char *name)
{
    struct look *l = look;
    struct env *env = l->k->env;
    char *path = env_path(l->k->folder, name);
    struct env_stat st;

    if (env->stat(env->state, path, &st, NULL) == T4_OK) {
        const uint64_t facts[] = {st.inode, st.size, st.modified_ns};
        uint64_t stamp =
            hash_bytes(hash_bytes(0, name, strlen(name)), facts, sizeof facts);

        l->stamp += stamp;
        CHECK(json_object_set_new_nocheck(l->present, name,
                                          json_integer((json_int_t)stamp)) == 0);
    }
    mem_free(path);
}

enum verdict { KEYS_WORK, KEYS_LOST, KEYS_UNTESTED };

/* Does what a wake would do.  A database without objects is the business of other checks. */
static enum verdict
try_keys(struct look *l, const struct record *r, const char *file, struct error *error)
{
    char *url = catalog_url_of(fleet_store_url(l->k->fleet), r);
    struct object_store *store;
    struct buffer text = {};
    t4_status status = fleet_open_store(l->k->fleet, url, file, &store, error);

    mem_free(url);
    if (status != T4_OK)
        return object_lacks_folder(error) ? KEYS_WORK
               : status == T4_E_INVALID   ? KEYS_LOST
                                          : KEYS_UNTESTED;
    status = l->store_is_silent
                 ? T4_E_UNAVAILABLE
                 : object_get(store, slice_str(CLUSTER_KEY), 0, T4_TO_THE_END,
                              OBJECT_TEXT_MAX, OBJECT_ONCE(READ_NS), &text, NULL, error);
    buffer_free(&text);
    object_close(store);
    if (status == T4_OK || status == T4_E_NOTFOUND || status == T4_E_CORRUPT)
        return KEYS_WORK;
    l->store_is_silent = status != T4_E_DENIED;
    return status == T4_E_DENIED ? KEYS_LOST : KEYS_UNTESTED;
}

static enum verdict
judge(struct look *l, const struct record *r, const char *file, struct error *error)
{
    const json_t *stamp = json_object_get(l->present, file);
    const struct lost_keys *before = &l->k->lost;
    enum verdict verdict;

    if (stamp == NULL) {
        error_set(error, T4_E_INVALID, "its key file %s is not in %s", file,
                  l->k->folder);
        return KEYS_LOST;
    }
    if (json_equal(stamp, json_object_get(l->k->trusted, file)))
        return KEYS_WORK;
    verdict = try_keys(l, r, file, error);
    /* An outage must not end a finding. */
    for (size_t i = 0; verdict == KEYS_UNTESTED && i < before->n && i < LOST_KEYS_LISTED;
         i++)
        if (strcmp(before->at[i].database, r->name) == 0) {
            error_set(error, T4_E_DENIED, "%s", before->at[i].reason);
            verdict = KEYS_LOST;
        }
    return verdict;
}

static void
judge_all(struct look *l, const struct stored_records *records)
{
    struct key_files *k = l->k;
    json_t *trusted = json_copy(l->present);
    struct lost_keys lost = {};

    k->has_doubts = false;
    for (size_t i = 0; i < records->n && !*k->is_stopping; i++) {
        const struct record *r = &records->at[i].record;
        const char *file = records->at[i].is_valid && r->state == RECORD_READY
                               ? member_text(r->json, "seal_key")
                               : "";
        struct error error = {};
        enum verdict verdict = file[0] != '\0' ? judge(l, r, file, &error) : KEYS_WORK;

        if (verdict == KEYS_WORK)
            continue;
        k->has_doubts = true;
        json_object_del(trusted, file);
        if (verdict == KEYS_LOST && lost.n++ < LOST_KEYS_LISTED) {
            struct lost_key *key = &lost.at[lost.n - 1];

            snprintf(key->database, sizeof key->database, "%s", r->name);
            snprintf(key->reason, sizeof key->reason, "%.255s", error.message);
        }
    }
    json_decref(k->trusted);
    k->trusted = trusted;
    k->lost = lost;
}

void
key_files_look(struct key_files *k, struct catalog *catalog)
{
    struct stored_records records = {};
    struct look l = {.k = k};

    if (k->folder == NULL || catalog == NULL || env_now_ns(k->env) < k->due_ns)
        return;
    l.present = json_object();
    k->env->list(k->env->state, k->folder, stamp_file, &l, NULL);
    /* A file that was wrong before the start is found by a wake, or by the sleepers' scrub. */
    if (k->trusted == NULL) {
        k->trusted = json_copy(l.present);
        k->has_doubts = true;
    }
    k->has_doubts |= l.stamp != k->stamp;
    k->stamp = l.stamp;
    if (k->has_doubts &&
        stored_records_ask(catalog, &records, &(struct error){}) == T4_OK)
        judge_all(&l, &records);
    k->due_ns = env_now_ns(k->env) + (json_object_size(l.present) + records.n) * REST_NS;
    stored_records_free(&records);
    json_decref(l.present);
}

void
key_files_free(struct key_files *k)
{
    json_decref(k->trusted);
}
