/*
 * links.c - finds the stores that other copies name, and orders the reads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "plugin/object/redirect.h"
#include "recover/recover_int.h"

/* How much of the end of this address names a database within a fleet. */
static size_t
length_within_fleet(const char *address)
{
    const char *last = strrchr(address, '/'), *dot = strrchr(address, '.');
    size_t n = last != NULL ? (size_t)(last - address) : 0;

    if (last != NULL && last[-1] != '/' && strcmp(last + 1, FLEET_CATALOG) == 0)
        return strlen(last);
    return n > 3 && strncmp(last - 3, "/db", 3) == 0 && dot > last &&
                   strlen(dot + 1) == 16 && strspn(dot + 1, "0123456789abcdef") == 16
               ? strlen(last - 3)
               : 0;
}

bool
url_may_be_shown(const char *url)
{
    const char *place = strstr(url, "://");

    return place != NULL && backends_is_url(url) &&
           memchr(place + 3, '@', strcspn(place + 3, "/")) == NULL;
}

/* The URL of a branch, a catalog or a tenant stands for the whole store. */
struct found_copy *
inventory_add_store(struct inventory *i, enum copy_kind kind, const char *url)
{
    char address[LOCATION_BYTES];
    struct found_copy *c;
    const char *name;
    size_t within;

    url_address(url, false, address);
    within = length_within_fleet(address);
    EACH_COPY (known, i) /* a single database may have such a prefix too */
        if (known->kind == KIND_DIRECTORY && !known->is_fleet &&
            strcmp(known->address, address) == 0)
            within = 0;
    address[strlen(address) - within] = '\0';
    EACH_COPY (known, i)
        if (known->kind != KIND_DIRECTORY && strcmp(known->address, address) == 0)
            return known;
    name = inventory_text(i, "%.*s%s", (int)(object_url_inner(url) - url), url, address);
    c = inventory_add(i, kind, name);
    if (c == NULL)
        return NULL;
    c->url = inventory_text(i, "%s%s", name, url + strcspn(url, "?"));
    c->is_fleet = within > 0;
    memcpy(c->address, address, sizeof address);
    return c;
}

static struct found_copy *
add_link(struct inventory *i, const char *url, bool is_other_site)
{
    size_t known = i->n;
    struct found_copy *c =
        url_may_be_shown(url) ? inventory_add_store(i, KIND_STORE, url) : NULL;

    if (i->n > known) {
        c->is_linked = true;
        c->is_other_site = is_other_site;
    }
    return c;
}

/* A mark has only the address of the new store, which takes the wrappers of the old one. */
static void
follow_links(struct inventory *i, struct found_copy *c)
{
    const struct lock_object *lock = &own_database(c)->lock;
    const char *other = c->site.counter > 0       ? c->site.other
                        : lock_is_read_only(lock) ? lock->moved
                                                  : NULL;

    if (other != NULL &&
        (c->other_site = add_link(i, other, !c->is_other_site)) != NULL &&
        !c->other_site->is_read)
        c->other_site->is_other_site = !c->is_other_site;
    if (lock->move == MOVE_DONE || lock->move == MOVE_BEGUN)
        c->successor = add_link(
            i,
            object_url_inner(lock->moved) != lock->moved
                ? lock->moved
                : inventory_text(i, "%.*s%s", (int)(object_url_inner(c->url) - c->url),
                                 c->url, lock->moved),
            c->is_other_site);
}

/* The directory of a server with --branch does not know the branch's name. */
static void
name_branch(struct inventory *i, struct found_database *branch)
{
    EACH_COPY (c, i)
        EACH_DATABASE (d, c)
            if (!c->is_branch_server && d->lineage == branch->lineage) {
                branch->name = d->name;
                return;
            }
    branch->name = inventory_text(i, "branch-%016" PRIx64, branch->lineage);
}

void
inventory_read_stores(struct inventory *i)
{
    const char *url = i->stores->place.object_store;
    char own[LOCATION_BYTES];

    url_address(url != NULL ? url : "", false, own);

    EACH_COPY (c, i)
        if (c->kind == KIND_DIRECTORY && c->url != NULL) {
            struct found_copy *store = add_link(i, c->url, strcmp(c->address, own) != 0);

            if (store != NULL) {
                store->is_linked = false;
                store->is_fleet |= c->is_fleet;
                store->is_built_in |= c->is_built_in;
            }
        }
    EACH_COPY (c, i) /* which grows meanwhile */
        if (c->kind != KIND_DIRECTORY && c->kind != KIND_SNAPSHOT) {
            store_read_links(i, c);
            c->is_read = true;
            if (c->kind == KIND_STORE)
                follow_links(i, c);
        }
    for (int is_standby = 1; is_standby >= 0; is_standby--)
        EACH_COPY (c, i)
            if (c->kind == KIND_STORE && site_follows(&c->site) == is_standby)
                store_read_databases(i, c);
    EACH_COPY (c, i)
        if (!copy_is_live(c))
            backup_read(i, c);
        else if (c->is_branch_server)
            name_branch(i, own_database(c));
}
