/*
 * known.c - remembers which objects the target has, by the hashes of their keys.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/copier_int.h"

struct known_key {
    uint8_t hash[SHA256_BYTES];
    uint8_t presence;
};

static struct known_key *
place_of(const struct copier *c, const uint8_t hash[SHA256_BYTES])
{
    size_t i = (size_t)get_u64le(hash) % c->capacity;

    while (c->known[i].presence != OBJECT_ABSENT &&
           memcmp(c->known[i].hash, hash, SHA256_BYTES) != 0)
        i = (i + 1) % c->capacity;
    return &c->known[i];
}

static void
grow(struct copier *c)
{
    struct known_key *old = c->known;
    size_t n = c->capacity;

    c->capacity = 2 * n + 64;
    c->known = mem_zalloc(c->capacity * sizeof *old);
    for (size_t i = 0; i < n; i++)
        if (old[i].presence != OBJECT_ABSENT)
            *place_of(c, old[i].hash) = old[i];
    mem_free(old);
}

enum presence
known_get(struct copier *c, struct t4_slice key)
{
    uint8_t hash[SHA256_BYTES];
    enum presence found;

    sha256(key, hash);
    mutex_lock(&c->lock);
    found = c->capacity > 0 ? (enum presence)place_of(c, hash)->presence : OBJECT_ABSENT;
    mutex_unlock(&c->lock);
    return found;
}

void
known_raise(struct copier *c, struct t4_slice key, enum presence to)
{
    struct known_key next = {.presence = (uint8_t)to}, *at;

    sha256(key, next.hash);
    mutex_lock(&c->lock);
    if (2 * c->n_known >= c->capacity)
        grow(c);
    at = place_of(c, next.hash);
    c->n_known += at->presence == OBJECT_ABSENT;
    if (at->presence < next.presence)
        *at = next;
    mutex_unlock(&c->lock);
}

/* An object that a listing misses is only copied again. */
t4_status
known_list(struct copier *c, struct error *error)
{
    struct object_cursor l = {.store = c->options.target};
    t4_status status = T4_OK;

    while (!c->has_listed && l.store != NULL &&
           (status = copier_list_next(c, &l, error)) == T4_OK && !l.has_ended)
        known_raise(c, buffer_slice(&l.key), OBJECT_LISTED);
    object_cursor_free(&l);
    c->has_listed = status == T4_OK;
    return status == T4_E_CORRUPT ? (error->status = T4_E_PRECONDITION) : status;
}

void
known_forget(struct copier *c)
{
    mutex_lock(&c->lock);
    mem_free(c->known);
    c->known = NULL;
    c->n_known = c->capacity = 0;
    c->has_listed = false;
    mutex_unlock(&c->lock);
}
