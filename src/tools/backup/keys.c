/*
 * keys.c - takes the census of the seal keys in all backups.
 *
 * The indexes say which backups a copy belongs to.  A listing adds the copies that an
 * interrupted run has left, because a leaked key opens those too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "plugin/object/redirect.h"
#include "tools/backup/backup_int.h"

#define FOLDER_BYTES 40 /* ID.COPY */

struct known_copy {
    struct backup_entry entry;
    uint64_t first, last; /* the backups that need it; 0: no finished one */
};

struct known_copies {
    struct known_copy *at;
    size_t n;
    json_t *places; /* in `at`, by ID.COPY */
};

/* Call it for the newest backup first. */
static void
note_copy(struct known_copies *k, const struct backup_entry *e, uint64_t number)
{
    char folder[FOLDER_BYTES];
    const json_t *place;

    snprintf(folder, sizeof folder, "%016" PRIx64 ".%" PRIu64, e->id, e->copy);
    if ((place = json_object_get(k->places, folder)) != NULL) {
        if (number > 0)
            k->at[json_integer_value(place)].first = number;
        return;
    }
    member_set(k->places, folder, json_integer((json_int_t)k->n));
    k->at = mem_realloc(k->at, (k->n + 1) * sizeof *k->at);
    k->at[k->n++] = (struct known_copy){*e, number, number};
}

static void
note_folder(void *copies, const char *folder)
{
    struct known_copies *k = copies;
    struct backup_entry e = {.name = "a database"};
    char *end;
    uint64_t id = strtoull(folder, &end, 16);

    if (end != folder + 16 || *end != '.')
        return;
    for (size_t i = 0; i < k->n && json_object_get(k->places, folder) == NULL; i++)
        if (k->at[i].entry.id == id)
            e = k->at[i].entry; /* for its seal key */
    e.id = id;
    e.copy = strtoull(end + 1, NULL, 10);
    note_copy(k, &e, 0);
}

static t4_status
take_first(void *folder, struct t4_slice key, const struct t4_object_info *)
{
    const uint8_t *slash = memchr(key.data, '/', key.len);

    buffer_clear(folder);
    buffer_append(folder, key.data, slash != NULL ? (size_t)(slash - key.data) : key.len);
    buffer_append_u8(folder, 0);
    return OBJECT_ENOUGH;
}

/* It looks below the seal, because each copy hides the names of its files in another way. */
static t4_status
list_folders(struct backup *b, struct known_copies *k, struct error *error)
{
    char *url = catalog_url_below(object_url_inner(b->options.url), "db");
    struct buffer after = {0}, folder = {0};
    struct object_store *all = NULL;
    t4_status status;

    if (object_url_names(url, "dir", 3)) { /* it does not show the stores below it */
        url[strcspn(url, "?")] = '\0';
        status =
            b->env->list(b->env->state, strstr(url, "://") + 3, note_folder, k, error);
    } else {
        status = object_open(url, &b->options.objects, &all, error);
    }
    while (all != NULL &&
           (status = object_list(all, slice_str(""), buffer_slice(&after), OBJECT_PAGE,
                                 NULL, take_first, &folder, error)) == T4_OK &&
           folder.len > 0) {
        note_folder(k, (const char *)folder.data);
        buffer_clear(&after);
        buffer_printf(&after, "%s/~", (const char *)folder.data); /* after its objects */
        buffer_clear(&folder);
    }
    object_close(all);
    buffer_free(&after);
    buffer_free(&folder);
    mem_free(url);
    return status;
}

/* Only an index says that a tenant has a key of its own. */
static t4_status
check_unsealed(struct object_store *copy, struct error *error)
{
    t4_status status = object_head(copy, slice_str(SEAL_NAMES_KEY), NULL, NULL, error);

    if (status != T4_OK)
        return status;
    error_set(error, T4_E_INVALID, "it is sealed with a tenant's own key");
    return error_hint(error, "delete %s, or finish that backup", object_url(copy));
}

static void
count_copy(struct backup *b, const struct known_copy *k, struct key_census *c)
{
    struct backup_pair p = {.backup = b};
    char name[TENANT_NAME_BYTES + 64];
    struct error error = {0};
    t4_status status = pair_open_copy(&p, &k->entry, &error);

    snprintf(name, sizeof name,
             k->last == 0          ? "%s in an unfinished backup"
             : k->first == k->last ? "%s in backup %" PRIu64
                                   : "%s in backups %" PRIu64 " to %" PRIu64,
             k->entry.name, k->first, k->last);
    if (status == T4_OK && seal_covers(object_url(p.copy)))
        status = census_add(c, p.copy, name, &error);
    else if (status == T4_OK && k->last == 0)
        status = check_unsealed(p.copy, &error);
    if (status != T4_OK && status != T4_E_NOTFOUND) /* the operator may have deleted it */
        census_add_unknown(c, name, &error);
    pair_close(&p);
}

t4_status
backup_count_keys(struct backup *b, struct key_census *c, struct error *error)
{
    struct known_copies k = {.places = json_object()};
    uint64_t number;
    t4_status status = backup_find_last(b, &number, error);

    if (status == T4_OK && seal_covers(b->options.url))
        status = census_add(c, b->indexes, "the index", error);
    for (number++; status == T4_OK && number-- > 0;) {
        struct error why = {0};

        /* Without its index, the listing still finds a backup's copies. */
        if (backup_read_index(b, number, &b->index, &why) != T4_OK &&
            why.status != T4_E_NOTFOUND)
            census_add_unknown(c, "the index", &why);
        for (size_t i = 0; i < b->index.n; i++)
            if (b->index.at[i].saved_in > 0)
                note_copy(&k, &b->index.at[i], number);
        backup_index_free(&b->index);
    }
    if (status == T4_OK)
        status = list_folders(b, &k, error);
    if (status == T4_OK && k.n == 0)
        status = error_set(error, T4_E_NOTFOUND, "there is no backup at that URL");
    for (size_t i = 0; status == T4_OK && i < k.n; i++)
        count_copy(b, &k.at[i], c);
    json_decref(k.places);
    mem_free(k.at);
    return status;
}
