/*
 * family.c - closes a database together with its branches, and reads their locks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "fleet/catalog/catalog_int.h"
#include "format/codec/codec.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "node/cluster.h"

#define TAKEOVER_NS (30 * SECOND)

static void
add(struct family *f, const char *parent, const char *word, struct branch_folder folder)
{
    struct buffer name = {0};
    struct objectlog_options o;
    struct relative *r;

    buffer_printf(&name, "%s%s%s", parent, parent[0] != '\0' ? "/" : "", word);
    buffer_append_u8(&name, 0);
    f->at = mem_realloc(f->at, (f->n + 1) * sizeof *f->at);
    r = &f->at[f->n++];
    r->name = (char *)name.data;
    r->store = object_view(f->place.store, folder);
    o = place_log_options(&f->place, r->store);
    r->log = objectlog_new(&o);
    r->is_held = false;
}

static bool
has(const struct family *f, uint64_t id)
{
    for (size_t i = 0; i < f->n; i++)
        if (object_folder(f->at[i].store).id == id)
            return true;
    return false;
}

static void
note_waking(void *is_waking, const struct fleet_view *view)
{
    *(bool *)is_waking = view->state == FLEET_WAKING;
}

static void
wait_until_awake(struct fleet *fleet, const char *name)
{
    struct fleet_use use = {0};

    fleet_enter_and_wait(fleet, name, &use);
    fleet_leave(&use);
}

/* Cutting an opening short could leave the lock taken, and then it would wake again. */
t4_status
family_hold(struct fleet *fleet, const char *name, struct error *error)
{
    bool is_waking;

    fleet_look(fleet, name, note_waking, &is_waking);
    if (is_waking)
        wait_until_awake(fleet, name);
    return fleet_hold(fleet, name, error);
}

/* A database is closed before its registry is read, so no server forks it afterwards. */
static t4_status
visit(struct family *f, size_t i, bool holds, struct error *error)
{
    struct relative *r = &f->at[i];
    struct branch_folder child = {object_folder(r->store).id, 0};
    const struct registry *registry;
    t4_status status = T4_OK;
    bool is_damaged;

    if (holds && strlen(r->name) < FLEET_NAME_BYTES) {
        status = family_hold(f->place.catalog->fleet, r->name, error);
        r->is_held = status == T4_OK;
    }
    if (status == T4_OK)
        status = objectlog_look_at_lock(r->log, error);
    is_damaged = status == T4_E_NOTFOUND || status == T4_E_CORRUPT;
    if (status == T4_OK || is_damaged) /* its branches may be intact, and in use */
        status = objectlog_read_registry(r->log, &registry, error);
    for (size_t k = 0; status == T4_OK && k < registry->n; k++) {
        child.id = registry->line[k].id;
        if (registry->line[k].name[0] != '\0' && !has(f, child.id))
            add(f, f->at[i].name, registry->line[k].name, child);
    }
    if (status == T4_OK && is_damaged)
        return error_set(error, T4_E_CORRUPT, "the lock of %s is missing or damaged",
                         f->at[i].name);
    return status;
}

static uint64_t
counter_of(const struct lock_object *lock)
{
    return lock->counter;
}

/* A promotion's jump is not a use. */
static uint64_t
last_entry_of(const struct lock_object *lock)
{
    return lock->released_index - (lock->released_index == lock->promoted_index);
}

static void
digest_locks(const struct family *f, uint64_t (*part)(const struct lock_object *),
             char *out)
{
    struct buffer numbers = {0};
    uint8_t hash[SHA256_BYTES];

    for (const struct relative *r = f->at; r < f->at + f->n; r++) {
        buffer_append_u64(&numbers, object_folder(r->store).id);
        buffer_append_u64(&numbers, part(objectlog_lock(r->log)));
    }
    sha256(buffer_slice(&numbers), hash);
    sha256_hex(hash, out);
    buffer_free(&numbers);
}

static void
take_digest(struct family *f)
{
    digest_locks(f, counter_of, f->digest);
    digest_locks(f, last_entry_of, f->ends);
}

t4_status
family_open(struct catalog *c, const struct record *r, bool holds, struct family *out,
            struct error *error)
{
    t4_status damage = T4_OK, status = place_open(c, r, &out->place, error);

    if (status != T4_OK)
        return status;
    add(out, "", r->name, object_folder(out->place.store));
    for (size_t i = 0; i < out->n; i++) {
        struct error why = {0};

        status = visit(out, i, holds, &why);
        if (status != T4_OK)
            *error = why;
        if (status == T4_E_CORRUPT) /* a forced drop needs the rest */
            damage = status;
        else if (status != T4_OK)
            break;
    }
    if (status == T4_OK || status == damage)
        take_digest(out);
    return status != T4_OK ? status : damage;
}

static bool
is_idle(const struct relative *r)
{
    const struct lock_object *lock = objectlog_lock(r->log);

    return lock->released || lock->move != MOVE_NONE;
}

t4_status
family_check_idle(const struct family *f, struct error *error)
{
    for (const struct relative *r = f->at; r < f->at + f->n; r++)
        if (lock_has_votes(objectlog_lock(r->log))) {
            error_set(error, T4_E_PRECONDITION,
                      "%s is in use by servers with --elections=majority (%s)", r->name,
                      objectlog_lock(r->log)->address);
            return error_hint(
                error, "%s",
                lock_is_hosted(objectlog_lock(r->log))
                    ? "most servers of its fleet must run and reach the store, to drop "
                      "or detach it there"
                    : "restart them with --elections=lock, stop them, and try again");
        } else if (!is_idle(r)) {
            error_set(error, T4_E_PRECONDITION, "%s is in use (%s)", r->name,
                      objectlog_lock(r->log)->address);
            return error_hint(error, "stop that server cleanly, and try again");
        }
    return T4_OK;
}

static void
note_seeking(void *is_seeking, const struct fleet_view *view)
{
    struct node *n = view->service != NULL ? service_node(view->service) : NULL;

    *(bool *)is_seeking = n != NULL && !node_is_clustered(n) && !node_leads(n);
}

/* It may be awake before a dead holder's lease has run out, and closing would restart that wait. */
static void
wait_until_led(struct catalog *c, const char *name)
{
    uint64_t end = env_now_ns(c->env) + TAKEOVER_NS;
    bool is_seeking;

    wait_until_awake(c->fleet, name);
    do
        fleet_look(c->fleet, name, note_seeking, &is_seeking);
    while (is_seeking && follow_pause(c, end));
}

t4_status
family_retire(struct catalog *c, const struct record *r, struct family *out,
              struct error *error)
{
    t4_status status = family_open(c, r, true, out, error);
    struct buffer names = {0};

    if (status != T4_OK || family_check_idle(out, error) == T4_OK)
        return status;
    for (size_t i = 0; i < out->n; i++)
        if (!is_idle(&out->at[i]) && out->at[i].is_held)
            buffer_append(&names, out->at[i].name, strlen(out->at[i].name) + 1);
    family_close(out);
    for (size_t at = 0; at < names.len; at += strlen((char *)names.data + at) + 1)
        wait_until_led(c, (char *)names.data + at);
    buffer_free(&names);
    status = family_open(c, r, true, out, error);
    return status == T4_OK ? family_check_idle(out, error) : status;
}

/* A lock that is not released changes when the database next wakes. */
t4_status
family_touch(struct family *f, struct error *error)
{
    struct lock_object same = *objectlog_lock(f->at[0].log);

    if (same.writer == BY_ROLES) /* or a deletion would ignore its counter */
        lock_sign(&same, BY_CATALOG, NULL);
    return same.counter > 0 && is_idle(&f->at[0])
               ? objectlog_write_lock(f->at[0].log, &same, error)
               : T4_OK;
}

/*
 * A silent server ignores our holds, and may still be retrying a swap that the catalog has
 * allowed.  Otherwise we leave the locks alone: two drops at once would spoil each other's digest.
 */
t4_status
family_shut_out(struct work *w, struct family *f)
{
    t4_status status = T4_OK;

    if (fleet_hears_all(w->catalog->fleet))
        return T4_OK;
    for (const struct relative *r = f->at; status == T4_OK && r < f->at + f->n; r++) {
        struct lock_object same = *objectlog_lock(r->log);

        if (same.released && same.move == MOVE_NONE)
            status = objectlog_write_lock(r->log, &same, &w->error);
    }
    w->has_lost_race = status == T4_E_PRECONDITION;
    take_digest(f);
    return status;
}

void
family_wake_unfinished(const struct family *f)
{
    for (const struct relative *r = f->at; r < f->at + f->n; r++)
        if (objectlog_lock(r->log)->counter > 0 && !is_idle(r) &&
            strlen(r->name) < FLEET_NAME_BYTES)
            fleet_wake(f->place.catalog->fleet, r->name);
}

void
family_close(struct family *f)
{
    for (size_t i = 0; i < f->n; i++) {
        if (f->at[i].is_held)
            fleet_release(f->place.catalog->fleet, f->at[i].name);
        objectlog_close(f->at[i].log);
        object_close(f->at[i].store);
        mem_free(f->at[i].name);
    }
    mem_free(f->at);
    place_close(&f->place);
    *f = (struct family){0};
}

/* The name may have been given to another database since the record was read. */
static bool
belongs_to(struct catalog *c, const struct record *r, struct service *s)
{
    struct t4_slice path =
        place_path(object_url(node_options_of(service_node(s))->store));
    char *url = place_url(c, r);
    bool does = place_overlaps(path, place_path(url));

    mem_free(url);
    return does;
}

t4_status
family_ask(struct catalog *c, const struct record *r, const char *name,
           struct service_request *request, int64_t *revision, struct error *error)
{
    struct failure_report failure;
    struct fleet_use use = {.failure = &failure};
    enum etcd_error e = fleet_enter_and_wait(c->fleet, name, &use);

    if (e == ETCD_OK && !belongs_to(c, r, use.service))
        e = failure_set(&failure, CODE_UNAVAILABLE,
                        "t4: the name %s has just changed hands; try again", r->name);
    if (e == ETCD_OK && request != NULL) {
        request->node.failure = &failure;
        request->node.origin = origin_of_task("catalog");
        service_submit_and_wait(use.service, request);
        request->node.failure = NULL;
        if (revision != NULL && request->node.error == ETCD_OK)
            *revision = wire_response_revision(&request->node.response);
        chain_free(&request->node.response);
        e = request->node.error;
    }
    fleet_leave(&use);
    if (e == ETCD_OK)
        return T4_OK;
    return e == ETCD_FAILURE
               ? failure_to_error(&failure, T4_E_UNAVAILABLE, error)
               : failure_split(slice_str(etcd_error_text(e)), T4_E_UNAVAILABLE, error);
}
