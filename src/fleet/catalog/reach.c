/*
 * reach.c - passes the addresses, certificate names and CAs of records to the endpoints.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/catalog/catalog_int.h"
#include "fleet/endpoints.h"

struct lists {
    const char *listen[RECORD_LIST_MAX], *names[RECORD_LIST_MAX];
    struct endpoint_set set;
};

static size_t
read_list(const json_t *list, const char **out)
{
    for (size_t i = 0; i < json_array_size(list); i++)
        out[i] = json_string_value(json_array_get(list, i));
    return json_array_size(list);
}

static const struct endpoint_set *
set_of(const struct record *r, struct lists *l)
{
    l->set.listen = l->listen;
    l->set.n_listen = read_list(json_object_get(r->json, "listen"), l->listen);
    l->set.certificate_names = l->names;
    l->set.n_certificate_names =
        read_list(json_object_get(r->json, "certificate_names"), l->names);
    l->set.client_ca = json_string_value(json_object_get(r->json, "client_ca"));
    return &l->set;
}

struct rivals {
    struct work *work;
    const struct record *record;
    t4_status status;
};

static bool
compare(void *rivals, struct t4_slice, struct record *other, const struct error *why)
{
    static const char *const unique[] = {"listen", "certificate_names"};
    struct rivals *r = rivals;

    if (why != NULL || strcmp(other->name, r->record->name) == 0)
        return true;
    for (size_t u = 0; u < sizeof unique / sizeof *unique; u++) {
        const json_t *ours = json_object_get(r->record->json, unique[u]);
        const json_t *theirs = json_object_get(other->json, unique[u]);

        for (size_t i = 0; i < json_array_size(ours); i++)
            for (size_t k = 0; k < json_array_size(theirs); k++)
                if (json_equal(json_array_get(ours, i), json_array_get(theirs, k)))
                    r->status = error_set(
                        &r->work->error, T4_E_PRECONDITION, "%s belongs to database %s",
                        json_string_value(json_array_get(ours, i)), other->name);
    }
    return r->status == T4_OK;
}

/* The endpoints know neither of creations in progress nor of other servers' requests. */
t4_status
reach_check(struct work *w, const struct record *r, int64_t *revision)
{
    struct rivals rivals = {w, r, T4_OK};
    struct lists l;
    t4_status status = T4_OK;

    *revision = 0;
    if (set_of(r, &l)->n_listen + l.set.n_certificate_names > 0)
        status = keys_scan(w->catalog, LIVE_PREFIX, slice_str(""), compare, &rivals,
                           revision, &w->error);
    if (status == T4_OK)
        status = rivals.status;
    if (status == T4_OK)
        status = endpoints_check(w->catalog->fleet, r->name, &l.set, &w->error);
    /* EXISTS is for the database's own name, and BUSY would pass by itself. */
    return status == T4_E_EXISTS || status == T4_E_BUSY ? T4_E_PRECONDITION : status;
}

static bool
fetch_ca(void *catalog, const char *database, struct buffer *pem)
{
    struct error error = {0};
    struct record r = {0};
    bool is_found = keys_get(catalog, LIVE_PREFIX, database, &r, &error) == T4_OK &&
                    json_object_get(r.json, "client_ca") != NULL;

    if (is_found)
        buffer_append_slice(pem, slice_str(member_text(r.json, "client_ca")));
    record_free(&r);
    return is_found;
}

void
reach_start(struct catalog *c)
{
    endpoints_fetch_cas(c->fleet, fetch_ca, c);
}

void
reach_publish(struct catalog *c, const char *name, const struct record *r)
{
    struct lists l;

    if (r != NULL)
        endpoints_set(c->fleet, name, set_of(r, &l));
    else
        endpoints_remove(c->fleet, name);
}

json_t *
reach_urls(struct catalog *c, const char *name)
{
    char *urls = endpoints_urls(c->fleet, name);
    json_t *list = json_array();

    for (const char *p = urls; *p != '\0'; p += *p == ',') {
        size_t n = strcspn(p, ",");

        CHECK(json_array_append_new(list, json_stringn_nocheck(p, n)) == 0);
        p += n;
    }
    mem_free(urls);
    return list;
}
