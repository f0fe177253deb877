/*
 * place.c - where a database lies in the bucket, and which fleet it belongs to.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/array.h"
#include "base/hints.h"
#include "fleet/catalog/catalog_int.h"
#include "format/servers.h"
#include "log/route/route.h"
#include "plugin/object/seal.h"

#define SEAL "seal+"
#define URL_BYTES_MAX 900

/* --- URLs --------------------------------------------------------------------------- */

static struct t4_slice
without_query(const char *url)
{
    size_t n = strcspn(url, "?");

    while (n > 0 && url[n - 1] == '/')
        n--;
    return slice_of(url, n);
}

static const char *
without_seal(const char *url)
{
    return strncmp(url, SEAL, strlen(SEAL)) == 0 ? url + strlen(SEAL) : url;
}

char *
catalog_url_below(const char *fleet_url, const char *path)
{
    struct t4_slice base = without_query(fleet_url);
    struct buffer url = {0};

    buffer_printf(&url, "%.*s/%s%s", SLICE_ARGS(base), path,
                  fleet_url + strcspn(fleet_url, "?"));
    buffer_append_u8(&url, 0);
    return (char *)url.data;
}

struct t4_slice
place_path(const char *url)
{
    return without_query(strstr(url, "://") + 3);
}

static bool
is_below(struct t4_slice path, struct t4_slice top)
{
    return path.len > top.len && slice_has_prefix(path, top) && path.data[top.len] == '/';
}

/* Keys imply seal+, so users may leave it out. */
bool
place_is_at(const struct catalog *c, const struct record *r, const char *url)
{
    char *its = place_url(c, r);
    bool is_same = strcmp(its, url) == 0 || strcmp(without_seal(its), url) == 0;

    mem_free(its);
    return is_same;
}

/* A copy of the fleet must not lead back to the original's databases. */
void
place_set_url(const struct catalog *c, struct record *r, const char *url)
{
    struct t4_slice own = place_path(fleet_store_url(c->fleet)), path = place_path(url);

    member_set(r->json, "url", NULL);
    member_set_text(r->json, "path",
                    is_below(path, own) ? (const char *)path.data + own.len + 1 : "");
    if (!is_below(path, own) || !place_is_at(c, r, url)) {
        member_set(r->json, "path", NULL);
        member_set_text(r->json, "url", url);
    }
}

bool
place_is_chosen(const struct record *r)
{
    return json_object_get(r->json, "url") != NULL ||
           json_object_get(r->json, "path") != NULL;
}

bool
place_overlaps(struct t4_slice a, struct t4_slice b)
{
    return slice_equal(a, b) || is_below(a, b) || is_below(b, a);
}

/* The schemes and the bucket.  On a file system, the folder above the fleet's counts as that. */
static struct t4_slice
bucket_of(const char *fleet_url)
{
    struct t4_slice url = without_query(without_seal(fleet_url));
    const char *text = (const char *)url.data, *path = strstr(text, "://") + 3;
    size_t n = (size_t)(path - text) + strcspn(path, "/?");

    if (*path == '/')
        for (n = url.len; text + n > path && text[n] != '/';)
            n--;
    else if (object_url_names(text, "azure", 5) && text[n] == '/')
        n += 1 + strcspn(text + n + 1, "/?"); /* the container */
    return slice_of(text, n);
}

/* A record's own URL holds only in its bucket.  A standby keeps that database below its prefix. */
static bool
has_url_here(const char *fleet, const struct record *r)
{
    return is_below(slice_str(object_url_inner(member_text(r->json, "url"))),
                    bucket_of(object_url_inner(fleet)));
}

char *
catalog_url_of(const char *fleet, const struct record *r)
{
    bool adds_seal = member_text(r->json, "seal_key")[0] != '\0' && !seal_covers(fleet);
    struct t4_slice base = without_query(fleet);
    struct buffer url = {0};

    if (has_url_here(fleet, r))
        return mem_strdup(member_text(r->json, "url"));
    buffer_printf(&url, "%s%.*s/", adds_seal ? SEAL : "", SLICE_ARGS(base));
    if (json_object_get(r->json, "path") != NULL)
        buffer_append_slice(&url, slice_str(member_text(r->json, "path")));
    else
        buffer_printf(&url, "db/%s.%016" PRIx64,
                      place_is_chosen(r) ? "attached" : r->name, r->tenant.id);
    buffer_append_u8(&url, 0);
    return (char *)url.data;
}

char *
place_url(const struct catalog *c, const struct record *r)
{
    return catalog_url_of(fleet_store_url(c->fleet), r);
}

static bool
has_plain_segments(struct t4_slice path)
{
    for (size_t i = 0; i < path.len; i++) {
        size_t n = strcspn((const char *)path.data + i, "/");

        if ((n == 0 && i > 0) || (n > 0 && strspn((const char *)path.data + i, ".") == n))
            return false;
        i += n;
    }
    return true;
}

t4_status
place_check_url(const char *fleet, const char *url, struct error *error)
{
    const char *plain = without_seal(url);
    struct t4_slice bucket = bucket_of(fleet), path, own = place_path(fleet);
    char *catalog;
    bool overlaps;

    if (!is_below(slice_str(plain), bucket)) {
        error_set(error, T4_E_INVALID, "the URL is outside the fleet's bucket");
        return error_hint(error,
                          "it must begin with %.*s/; t4 store move copies a "
                          "database there",
                          SLICE_ARGS(bucket));
    }
    path = place_path(url);
    if (strlen(url) > URL_BYTES_MAX || strpbrk(url, "?#%\\") != NULL ||
        url[strlen(url) - 1] == '/' || !has_plain_segments(path))
        return error_set(error, T4_E_INVALID,
                         "the URL must be a plain path of at most 900 bytes, without "
                         "parameters, escapes, dots or empty segments");
    if (object_url_is_branch(url))
        return error_set(
            error, T4_E_INVALID,
            "the URL names a branch; attach the database that it belongs to");
    catalog = catalog_url_below(fleet, FLEET_CATALOG);
    overlaps = place_overlaps(path, place_path(catalog)) ||
               (is_below(path, own) &&
                slice_equal(slice_of(path.data + own.len, path.len - own.len),
                            slice_str("/db")));
    mem_free(catalog);
    return overlaps
               ? error_set(error, T4_E_INVALID, "the URL overlaps the fleet's own prefix")
               : T4_OK;
}

/* --- stores ------------------------------------------------------------------------- */

t4_status
place_open_store(struct catalog *c, const struct record *r, struct object_store **out,
                 struct error *error)
{
    char *url = place_url(c, r);
    t4_status status =
        fleet_open_store(c->fleet, url, member_text(r->json, "seal_key"), out, error);

    mem_free(url);
    return status;
}

t4_status
place_open(struct catalog *c, const struct record *r, struct place *out,
           struct error *error)
{
    t4_status status = place_open_store(c, r, &out->store, error);

    out->catalog = c;
    if (status != T4_OK)
        return status;
    mutex_lock(&c->lock);
    out->next = c->places;
    c->places = out;
    if (c->is_stopping)
        object_cancel(out->store);
    mutex_unlock(&c->lock);
    return T4_OK;
}

void
place_close(struct place *p)
{
    if (p->store == NULL)
        return;
    mutex_lock(&p->catalog->lock);
    list_remove(&p->catalog->places, p, next);
    mutex_unlock(&p->catalog->lock);
    object_close(p->store);
    p->store = NULL;
}

struct objectlog_options
place_log_options(const struct place *p, struct object_store *store)
{
    struct objectlog_options o = {.env = p->catalog->env,
                                  .store = store,
                                  .address = "",
                                  .writer = BY_CATALOG,
                                  .timeout_ns = p->catalog->set->lead.timeout_ns,
                                  .use = USE_EXAMINE};

    o.incarnation = env_random_id(p->catalog->env);
    return o;
}

static struct objectlog *
log_of(const struct place *p)
{
    struct objectlog_options o = place_log_options(p, p->store);

    return objectlog_new(&o);
}

t4_status
place_check_complete(struct place *p, struct error *error)
{
    struct objectlog *log = log_of(p);
    struct buffer text = {0};
    t4_status status = objectlog_fetch(log, CLUSTER_KEY, OBJECT_TEXT_MAX, &text, error);

    buffer_free(&text);
    objectlog_close(log);
    return status;
}

void
place_set_lineage(json_t *record, uint64_t cluster_id, uint64_t lineage)
{
    char text[NODE_DATABASE_ID_BYTES];

    snprintf(text, sizeof text, "%016" PRIx64 "%016" PRIx64, cluster_id, lineage);
    member_set_text(record, "lineage", text);
}

t4_status
place_read_lineage(struct place *p, json_t *record, struct error *error)
{
    struct objectlog *log = log_of(p);
    t4_status status = objectlog_look_at_lock(log, error);

    if (status == T4_OK)
        place_set_lineage(record, objectlog_lock(log)->cluster_id,
                          objectlog_lock(log)->lineage);
    objectlog_close(log);
    return status;
}

/* --- the owner ---------------------------------------------------------------------- */

/* Below its own prefix a fleet uses a relative name, which also holds in a copy of it. */
static struct t4_slice
claim_at(const char *fleet, struct t4_slice path_below)
{
    static const char up[] = "../../../../../../../..";
    size_t n = 0;

    for (size_t i = 0; i < path_below.len; i++)
        n += path_below.data[i] == '/' ? strlen("../") : 0;
    return n > 0 && n <= sizeof up ? slice_of(up, n - 1)
                                   : without_query(without_seal(fleet));
}

struct t4_slice
catalog_claim(const char *fleet, const struct object_store *store)
{
    struct t4_slice path = place_path(object_url(store)), own = place_path(fleet);
    size_t n = is_below(path, own) ? own.len : path.len;

    return claim_at(fleet, slice_of(path.data + n, path.len - n));
}

/* During an online move, a database may be in another bucket than its catalog. */
static struct t4_slice
own_claim(const struct catalog *c, const struct object_store *store)
{
    const char *fleet = fleet_store_url(c->fleet);
    const char *path = route_tenant_path(fleet_own_store(c->fleet), store);

    return path != NULL ? claim_at(fleet, slice_str(path)) : catalog_claim(fleet, store);
}

t4_status
catalog_locate(const struct settings *set, const char *fleet_url, struct t4_slice record,
               struct catalog_place *out, struct error *error)
{
    struct record r = {0};
    t4_status status = record_decode(record, set, &r, error);

    *out = (struct catalog_place){.id = r.tenant.id};
    if (status == T4_OK) {
        char *url = catalog_url_of(fleet_url, &r);

        out->is_ready = r.state == RECORD_READY;
        out->is_unlisted = r.state == RECORD_DROPPED || r.state == RECORD_DETACHED;
        out->is_detached = r.state == RECORD_DETACHED;
        out->is_deleted = r.state == RECORD_DELETED;
        out->is_outside = has_url_here(fleet_url, &r);
        snprintf(out->name, sizeof out->name, "%s", r.name);
        snprintf(out->url, sizeof out->url, "%s", url);
        snprintf(out->seal_key, sizeof out->seal_key, "%s",
                 member_text(r.json, "seal_key"));
        if (place_is_chosen(&r))
            status = place_check_url(fleet_url, url, error);
        mem_free(url);
    }
    record_free(&r);
    return status;
}

bool
catalog_is_claim(struct t4_slice object, struct t4_slice claim)
{
    return slice_has_prefix(object, claim) &&
           (object.len == claim.len || object.data[claim.len] == '\0');
}

bool
catalog_claim_is_damaged(struct t4_slice object)
{
    char *text = mem_zalloc(object.len + 1);
    bool is_claim;

    if (object.len > 0)
        memcpy(text, object.data, object.len);
    is_claim = (text[0] != '\0' && strspn(text, "./") == strlen(text)) ||
               strstr(text, "://") != NULL;
    mem_free(text);
    return object.len > 0 && !is_claim;
}

/*
 * Some stores derive a version's tag from its bytes.  So a claim must differ from the one before
 * the detach, or a late repetition of that detach's put would match it (I7).
 */
static void
new_claim(const struct place *p, struct buffer *out)
{
    struct env *env = p->catalog->env;
    struct node_status status;
    uint64_t random;

    node_status(service_node(p->catalog->service), &status);
    buffer_append_slice(out, own_claim(p->catalog, p->store));
    if (status.data_format < DATA_FORMAT_ERAS)
        return;
    env->random(env->state, &random, sizeof random);
    buffer_printf(out, "%c%016" PRIx64, '\0', random);
}

/* A sleeper's lock is released, so only this object tells that a fleet still serves it. */
t4_status
place_claim(struct place *p, bool force, struct error *error)
{
    struct objectlog *log = log_of(p);
    struct buffer fresh = {0};
    t4_status status;

    new_claim(p, &fresh);
    status =
        force ? objectlog_replace(log, FLEET_KEY, buffer_slice(&fresh), error)
              : objectlog_create(log, FLEET_KEY, own_claim(p->catalog, p->store), error);
    if (status == T4_E_EXISTS)
        status = objectlog_exchange(log, FLEET_KEY, slice_str(""), buffer_slice(&fresh),
                                    error);
    if (status == T4_E_PRECONDITION) /* it may be that of an earlier attempt */
        status = place_check_claim(p, error);
    if (status == T4_E_NOTFOUND) /* another request has detached it meanwhile */
        status = T4_E_PRECONDITION;
    buffer_free(&fresh);
    objectlog_close(log);
    return status == T4_E_PRECONDITION || status == T4_E_CORRUPT
               ? place_refuse_claim(error)
               : status;
}

t4_status
place_claim_first(struct place *p, struct error *error)
{
    struct objectlog *log = log_of(p);
    t4_status status =
        objectlog_create(log, FLEET_KEY, own_claim(p->catalog, p->store), error);

    objectlog_close(log);
    if (status != T4_E_EXISTS)
        return status;
    error_set(error, T4_E_PRECONDITION, "the database has left this fleet");
    return error_hint(error, "t4 database attach takes it back");
}

t4_status
place_refuse_claim(struct error *error)
{
    error_set(error, T4_E_PRECONDITION, "the database is attached to another fleet");
    return error_hint(error, "detach it there first; if that fleet is gone, add --force");
}

t4_status
place_judge_claim(void *catalog, struct object_store *store, struct t4_slice text,
                  struct error *error)
{
    if (catalog_is_claim(text, own_claim(catalog, store)))
        return T4_OK;
    error_set(error, T4_E_PRECONDITION, "%s",
              text.len > 0 ? "it has moved to another fleet" : "it has been detached");
    return error_hint(error,
                      "the fleet's administrator can detach it here, or attach it again; "
                      "if its object " FLEET_KEY " was lost, " RECOVER_HINT);
}

t4_status
place_check_claim(struct place *p, struct error *error)
{
    struct t4_slice own = own_claim(p->catalog, p->store);
    struct objectlog *log = log_of(p);
    struct buffer text = {0};
    t4_status status = objectlog_fetch(log, FLEET_KEY, OBJECT_TEXT_MAX, &text, error);

    if (status == T4_OK && text.len == 0)
        status = error_set(error, T4_E_NOTFOUND, "the database has been detached");
    else if (status == T4_OK && !catalog_is_claim(buffer_slice(&text), own))
        status = catalog_claim_is_damaged(buffer_slice(&text))
                     ? error_set(error, T4_E_CORRUPT,
                                 "the database's object " FLEET_KEY " is damaged")
                     : error_set(error, T4_E_PRECONDITION,
                                 "the database is attached to another fleet");
    buffer_free(&text);
    objectlog_close(log);
    return status;
}

/* A delete has no condition, so a late one could remove the next fleet's claim. */
t4_status
place_disclaim(struct place *p, struct error *error)
{
    struct objectlog *log = log_of(p);
    struct buffer text = {0};
    t4_status status = objectlog_fetch(log, FLEET_KEY, OBJECT_TEXT_MAX, &text, error);

    if (status == T4_OK &&
        catalog_is_claim(buffer_slice(&text), own_claim(p->catalog, p->store)))
        status =
            objectlog_exchange(log, FLEET_KEY, buffer_slice(&text), slice_str(""), error);
    buffer_free(&text);
    objectlog_close(log);
    return status == T4_E_NOTFOUND || status == T4_E_PRECONDITION ? T4_OK : status;
}
