/*
 * fleet.c - takes the census of every database that a fleet keeps.  See census.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "fleet/rotation/census.h"
#include "format/objects.h"
#include "plugin/object/guest.h"

/* A site that was a standby keeps its copy of a deleted database for a while. */
static bool
is_kept_copy(struct object_store *store)
{
    struct lock_object lock = {0};
    struct buffer text = {0};
    t4_status status = object_get(store, slice_str(LOCK_KEY), 0, T4_TO_THE_END,
                                  OBJECT_TEXT_MAX, NULL, &text, NULL, &(struct error){0});

    if (status == T4_OK)
        status = lock_decode(buffer_slice(&text), &lock);
    buffer_free(&text);
    return status == T4_OK && lock.move == MOVE_STANDBY;
}

static t4_status
add_database(struct key_census *c, const struct census_fleet *f, const struct record *r,
             const char *name, struct error *error)
{
    const bool reseal = c->reseal;
    struct object_store *store = NULL;
    t4_status status = f->open(f->arg, r, &store, error);

    if (r->state == RECORD_DELETED && !f->is_standby &&
        (status != T4_OK || store == NULL || !is_kept_copy(store))) {
        f->close(f->arg, store);
        return T4_OK;
    }
    /* The new owner of a detached database may lack our new key. */
    c->reseal &= f->is_standby || r->state != RECORD_DETACHED;
    if (status == T4_OK && store != NULL && seal_covers(object_url(store)))
        status = census_add(c, store, name, error);
    c->reseal = reseal;
    f->close(f->arg, store);
    if ((status == T4_E_NOTFOUND || (status != T4_OK && object_lacks_folder(error))) &&
        !stored_is_at_both_sites(r))
        return T4_OK; /* it need not have objects */
    return status;
}

void
census_add_databases(struct key_census *c, const struct census_fleet *f)
{
    for (size_t i = 0; i < f->records->n; i++) {
        const struct record *r = &f->records->at[i].record;
        char name[TENANT_NAME_BYTES + 16];
        struct error error = {0};

        if (!f->records->at[i].is_valid) {
            error_set(&error, T4_E_INVALID, "its record in the catalog is invalid");
            error_hint(&error, "t4 database list says why");
            census_add_unknown(c, "a database", &error);
            continue;
        }
        snprintf(name, sizeof name, r->state == RECORD_READY ? "%s" : "%s (%s)", r->name,
                 record_state_names[r->state]);
        if (add_database(c, f, r, name, &error) != T4_OK)
            census_add_unknown(c, name, &error);
        if (error.status == T4_E_CANCELLED)
            return;
    }
}

struct stored_fleet {
    const struct settings *set;
    struct object_store *catalog;
};

static t4_status
open_stored(void *fleet, const struct record *r, struct object_store **out,
            struct error *error)
{
    const struct stored_fleet *f = fleet;

    if (member_text(r->json, "seal_key")[0] == '\0' || f->set->fleet.key_dir != NULL)
        return stored_open_beside(f->set, f->catalog, r, out, error);
    error_set(error, T4_E_INVALID, "it has a seal key of its own");
    return error_hint(error, "add --database-key-dir");
}

static void
close_stored(void *, struct object_store *store)
{
    object_close(store);
}

t4_status
census_add_fleet(struct key_census *c, const struct settings *set,
                 struct object_store *catalog, bool is_standby, const char *tmp,
                 struct error *error)
{
    struct stored_records records = {0};
    struct stored_fleet fleet = {set, catalog};
    t4_status status = seal_covers(object_url(catalog))
                           ? census_add(c, catalog, FLEET_CATALOG, error)
                           : T4_OK;

    if (status == T4_OK)
        status = stored_records_read(set, catalog, tmp, 0, &records, error);
    if (status == T4_OK)
        census_add_databases(c, &(struct census_fleet){&records, is_standby, open_stored,
                                                       close_stored, &fleet});
    stored_records_free(&records);
    return status;
}
