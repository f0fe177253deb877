/*
 * copy_prune.c - deletes a standby's copies of the databases that the primary has deleted.
 *
 * Only the catalog's record of a deletion counts, never the absence of a record (I8).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/catalog/catalog_int.h"

#define AGES_OF_COPIES AGES_PREFIX "deleted-copies"

struct deleted_copies {
    struct record *record;
    struct age *age;
    size_t n;
};

static bool
note_deleted(void *deleted, struct t4_slice, struct record *r, const struct error *why)
{
    struct deleted_copies *d = deleted;

    if (why != NULL)
        return true;
    d->record = mem_realloc(d->record, (d->n + 1) * sizeof *d->record);
    d->age = mem_realloc(d->age, (d->n + 1) * sizeof *d->age);
    d->age[d->n] = (struct age){.id = r->tenant.id};
    d->record[d->n++] = *r;
    *r = (struct record){0};
    return true;
}

/* The lock proves that it is this database's copy.  It goes last, so that a repetition finishes. */
static t4_status
erase_copy(struct place *p, const struct record *r, struct error *error)
{
    struct objectlog_options o = place_log_options(p, p->store);
    struct objectlog *log = objectlog_new(&o);
    const struct lock_object *lock = objectlog_lock(log);
    t4_status status = objectlog_look_at_lock(log, error);
    json_t *found = json_object();

    place_set_lineage(found, lock->cluster_id, lock->lineage);
    if (status == T4_OK && lock->move == MOVE_STANDBY &&
        strcmp(member_text(found, "lineage"), member_text(r->json, "lineage")) == 0 &&
        (status = place_erase(p, true, error)) == T4_OK &&
        (status = place_erase(p, false, error)) == T4_OK)
        LOG_INFO("deleted the copy of a deleted database", "name", r->name, "url",
                 object_url(p->store), NULL);
    json_decref(found);
    objectlog_close(log);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

void
copies_prune(struct catalog *c)
{
    uint64_t now = env_now_ns(c->env), keep_ns = c->set->standby.keep_ns;
    struct deleted_copies d = {0};
    struct error error = {0};

    if (now < c->copies_prune_ns)
        return;
    c->copies_prune_ns = now + prune_every_ns(keep_ns);
    if (keys_scan(c, DELETED_PREFIX, slice_str(""), note_deleted, &d, NULL, &error) ==
            T4_OK &&
        d.n > 0)
        chores_measure(c, AGES_OF_COPIES, d.age, d.n);
    for (size_t i = 0; i < d.n; i++) {
        struct place p = {0};

        if (d.age[i].ms >= keep_ns / MILLISECOND && !c->is_stopping &&
            place_open(c, &d.record[i], &p, &error) == T4_OK &&
            erase_copy(&p, &d.record[i], &error) != T4_OK)
            LOG_WARN("cannot delete the copy of a deleted database yet", "name",
                     d.record[i].name, "reason", error.message, NULL);
        place_close(&p);
        record_free(&d.record[i]);
    }
    mem_free(d.record);
    mem_free(d.age);
}
