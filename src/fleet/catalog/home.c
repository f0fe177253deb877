/*
 * home.c - keeps a copy of a fleet from sharing tokens with its original.
 *
 * The catalog's key `home` stands for the fleet's first URL, and never changes.  Anywhere else,
 * the URL becomes part of every signature.  So no database has to be woken or rewritten.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "fleet/catalog/catalog_int.h"
#include "format/codec/codec.h"

/* Wrappers and parameters may differ between servers. */
static uint64_t
present_home(const struct catalog *c)
{
    const char *url = fleet_store_url(c->fleet), *scheme = object_url_inner(url);
    struct t4_slice path = place_path(url);
    uint8_t hash[SHA256_BYTES];

    sha256(slice_of(scheme, (size_t)((const char *)path.data - scheme) + path.len), hash);
    return get_u64be(hash) | 1;
}

void
home_check(struct catalog *c, bool may_write)
{
    struct work w = {.catalog = c};
    struct buffer text = {0};
    uint64_t here = present_home(c);

    if (c->home == 0 && keys_get_plain(c, HOME_KEY, &text, &w.error) == T4_OK) {
        if (text.len > 0) {
            buffer_append_u8(&text, 0);
            c->home = strtoull((const char *)text.data, NULL, 16) | 1;
        } else if (may_write) {
            buffer_printf(&text, "%016" PRIx64, here);
            (void)keys_create_plain(&w, HOME_KEY, buffer_slice(&text));
        }
    }
    buffer_free(&text);
    if (c->home != 0)
        service_catalog_salt_tokens(c->service, c->home != here ? here : 0);
}

/* A new fleet gets its home with its first database, and an upgraded one here. */
void
home_watch(struct catalog *c)
{
    bool has_databases;

    mutex_lock(&c->lock);
    has_databases = c->n_listed > 0;
    mutex_unlock(&c->lock);
    if (has_databases || c->home != 0)
        home_check(c, node_leads(service_node(c->service)));
}
