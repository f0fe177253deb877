/*
 * stores.c - opens the stores of a fleet and of its backups.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/reseed.h"
#include "format/branch_limits.h"
#include "plugin/object/guest.h"
#include "tools/backup/backup_int.h"

#define MEMORY_BYTES (32u << 20) /* for each database in progress */
#define STATE_PREFIX "states/"
#define STATE_KEY_BYTES (sizeof STATE_PREFIX + 2 * HASH_BYTES)

/* On a file system, opening a store creates only the last folder of its path. */
static t4_status
open_below(const char *url, const char *own, const struct object_options *o,
           struct object_store **out, struct error *error)
{
    const char *const paths[] = {NULL, "db", own};
    t4_status status = T4_OK;

    for (size_t i = object_url_names(url, "dir", 3) ? 0 : 2; status == T4_OK && i < 3;
         i++) {
        char *below = i > 0 ? catalog_url_below(url, paths[i]) : mem_strdup(url);

        object_close(*out);
        status = object_open(below, o, out, error);
        mem_free(below);
    }
    return status;
}

t4_status
backup_open(const struct backup_options *o, struct backup **out, struct error *error)
{
    struct backup *b = *out = mem_zalloc(sizeof *b);
    t4_status status = open_below(o->url, "index", &o->objects, &b->indexes, error);

    b->options = *o;
    b->env = o->objects.env;
    mutex_init(&b->lock);
    b->requests = copier_new(&(struct copier_options){
        .target = b->indexes, .timeout_ns = o->set->lead.timeout_ns});
    if (status == T4_OK && o->fleet_url != NULL)
        status = open_below(o->fleet_url, FLEET_CATALOG, &o->fleet_objects, &b->catalog,
                            error);
    return status;
}

void
backup_cancel(struct backup *b)
{
    object_cancel(b->indexes);
    if (b->catalog != NULL)
        object_cancel(b->catalog);
}

static void
close_store(struct backup *b, struct object_store *s)
{
    struct object_spending spent;

    if (s == NULL)
        return;
    object_spending(s, &spent);
    object_close(s);
    mutex_lock(&b->lock);
    b->result.requests += spent.reads + spent.writes + spent.deletes;
    mutex_unlock(&b->lock);
}

void
backup_close(struct backup *b, struct backup_result *result)
{
    copier_free(b->requests);
    close_store(b, b->indexes);
    close_store(b, b->catalog);
    *result = b->result;
    result->number = b->index.number;
    result->time_ms = b->index.time_ms;
    backup_index_free(&b->index);
    stored_records_free(&b->records);
    mutex_destroy(&b->lock);
    mem_free(b);
}

/* --- one database ------------------------------------------------------------------- */

/* Takes the URL over. */
static t4_status
open_guest(const struct backup *b, struct object_store *host, char *url,
           const char *seal_key, struct object_store **out, struct error *error)
{
    t4_status status;

    url[strcspn(url, "?")] = '\0';
    status = fleet_open_store_beside(host, b->options.set, url, seal_key, out, error);
    mem_free(url);
    if (status == T4_OK)
        object_cancel_with_host(*out);
    if (seal_key[0] == '\0' || b->options.set->fleet.key_dir != NULL)
        return status;
    error_set(error, T4_E_INVALID, "it has a seal key of its own");
    return error_hint(error, "add --database-key-dir");
}

t4_status
pair_open_live(struct backup_pair *p, const struct record *r, struct error *error)
{
    const struct backup *b = p->backup;

    if (stored_check_place(b->options.fleet_url, r, error) != T4_OK)
        return error->status;
    return open_guest(b, b->catalog, catalog_url_of(b->options.fleet_url, r),
                      member_text(r->json, "seal_key"), &p->live, error);
}

t4_status
pair_open_copy(struct backup_pair *p, const struct backup_entry *e, struct error *error)
{
    struct backup *b = p->backup;
    char path[64];

    close_store(b, p->copy);
    snprintf(path, sizeof path, "db/%016" PRIx64 ".%" PRIu64, e->id, e->copy);
    return open_guest(b, b->indexes, catalog_url_below(b->options.url, path), e->seal_key,
                      &p->copy, error);
}

static void
count_object(void *backup, uint64_t bytes)
{
    struct backup *b = backup;

    mutex_lock(&b->lock);
    b->result.counts.objects++;
    b->result.counts.bytes += bytes;
    b->options.progress(b->options.arg, &b->result.counts);
    mutex_unlock(&b->lock);
}

void
pair_set_direction(struct backup_pair *p, struct object_store *from,
                   struct object_store *to)
{
    static const char *const of_catalog[] = {ENDPOINTS_KEY, BOUND_NAMES_KEY, NULL};
    static const char *const of_tenant[] = {ENDPOINTS_KEY, SIZES_KEY, NULL};
    struct backup *b = p->backup;

    copier_free(p->copier);
    p->copier = copier_new(
        &(struct copier_options){.source = from,
                                 .target = to,
                                 .timeout_ns = b->options.set->lead.timeout_ns,
                                 .memory_bytes = MEMORY_BYTES,
                                 .extras = from == b->catalog ? of_catalog : of_tenant,
                                 .copied = count_object,
                                 .arg = b});
}

struct name_list
pair_outside_branches(const struct backup_pair *p)
{
    struct name_list names = {0};
    struct registry r = {0};

    for (size_t i = 0; i < p->image.n; i++) {
        if (registry_decode(buffer_slice(&p->image.at[i]->registry), &r) != T4_OK)
            continue;
        for (size_t k = 0; k < r.n; k++)
            if (r.line[k].is_outside && branch_is_ready(&r.line[k]))
                name_list_add(&names, r.line[k].name);
    }
    registry_free(&r);
    return name_list_closed(names);
}

void
pair_close(struct backup_pair *p)
{
    copier_free(p->copier);
    image_free(&p->image);
    close_store(p->backup, p->copy);
    if (p->live != p->backup->catalog)
        close_store(p->backup, p->live);
    *p = (struct backup_pair){.backup = p->backup};
}

static struct t4_slice
state_key(char key[STATE_KEY_BYTES], const uint8_t hash[HASH_BYTES])
{
    memcpy(key, STATE_PREFIX, sizeof STATE_PREFIX);
    sha256_hex(hash, key + strlen(STATE_PREFIX));
    return slice_str(key);
}

t4_status
backup_put_state(struct copier *c, struct t4_slice body, uint8_t hash[HASH_BYTES],
                 struct error *error)
{
    char key[STATE_KEY_BYTES];

    sha256(body, hash);
    return copier_create(c, state_key(key, hash), body, false, error);
}

t4_status
backup_get_state(struct backup *b, struct object_store *s, const uint8_t hash[HASH_BYTES],
                 struct buffer *out, struct error *error)
{
    char key[STATE_KEY_BYTES];
    t4_status status =
        copier_get(b->requests, s, state_key(key, hash), STORE_OBJECT_MAX, out, error);

    if (status == T4_E_NOTFOUND ||
        (status == T4_OK && !sha256_is(buffer_slice(out), hash)))
        return error_set(error, T4_E_CORRUPT, "the object %s of %s is %s", key,
                         object_url(s), status == T4_OK ? "damaged" : "missing");
    return status;
}

t4_status
pair_read_image(struct backup_pair *p, const struct backup_entry *e, struct error *error)
{
    struct buffer bytes = {0};
    t4_status status = backup_get_state(p->backup, p->copy, e->image, &bytes, error);

    if (status == T4_OK && image_decode(buffer_slice(&bytes), &p->image) != T4_OK)
        status = error_set(error, T4_E_UNSUPPORTED, "a newer version of t4 has saved it");
    buffer_free(&bytes);
    return status;
}

t4_status
pair_load(struct backup_pair *p, const struct backup_entry *e, struct error *error)
{
    t4_status status;

    if (e->saved_in == 0)
        return error_set(error, T4_E_CORRUPT, "no backup has been able to read it");
    if (e->saved_in != p->backup->index.number)
        backup_warn(p->backup, e->name,
                    "this backup could not read it, and has its state of backup %" PRIu64,
                    e->saved_in);
    status = pair_open_copy(p, e, error);
    return status == T4_OK ? pair_read_image(p, e, error) : status;
}

t4_status
pair_replay(struct backup_pair *p, const struct backup_entry *e, struct error *error)
{
    t4_status status = pair_load(p, e, error);

    pair_set_direction(p, p->copy, p->live);
    return status == T4_OK ? copier_repeat(p->copier, &p->image, error) : status;
}
