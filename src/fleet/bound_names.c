/*
 * bound_names.c - remembers every certificate name that was ever bound.
 *
 * Its holder must not reach main or the catalog when the binding ends.  The set only grows, so
 * the store's object and the servers' copies repair each other.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/file.h"
#include "base/memory.h"
#include "fleet/fleet_int.h"
#include "format/branch_limits.h"

#define SET_BYTES_MAX (BRANCH_OBJECT_MAX / 2)

struct bound_names {
    struct fleet *fleet;
    size_t n_copied, n_offered; /* [sync] on the disk; to the store */
    struct mutex lock;          /* a leaf */
    struct text_set set;        /* [lock] */
    size_t n_stored;            /* [lock] */
};

/* One entry stands for all names with the prefix, so they need no room. */
static const char *
entry_for(const char *name)
{
    return strncmp(name, BOUND_PREFIX, strlen(BOUND_PREFIX)) == 0 ? BOUND_PREFIX : name;
}

struct bound_names *
bound_names_new(struct fleet *f)
{
    struct bound_names *b = mem_zalloc(sizeof *b);
    struct buffer text = {0};

    b->fleet = f;
    mutex_init(&b->lock);
    if (env_read_file(f->env, f->options.set->place.data_dir, BOUND_NAMES_FILE, SIZE_MAX,
                      &text, NULL) == T4_OK)
        text_set_decode(buffer_slice(&text), &b->set);
    buffer_free(&text);
    b->n_copied = b->set.n;
    f->has_bound_names = b->set.n > 0;
    return b;
}

void
bound_names_free(struct bound_names *b)
{
    text_set_free(&b->set);
    mutex_destroy(&b->lock);
    mem_free(b);
}

t4_status
bound_names_check_room(struct bound_names *b, const char *name, struct error *error)
{
    bool fits;

    mutex_lock(&b->lock);
    fits = b->set.encoded_bytes < SET_BYTES_MAX || entry_for(name) != name ||
           text_set_has(&b->set, name);
    mutex_unlock(&b->lock);
    if (fits)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the server cannot remember more certificate names");
    return error_hint(error, "use a name that begins with " BOUND_PREFIX);
}

void
bound_names_add(struct bound_names *b, const char *name)
{
    mutex_lock(&b->lock);
    text_set_add(&b->set, entry_for(name));
    mutex_unlock(&b->lock);
    b->fleet->has_bound_names = true;
}

bool
bound_names_has(struct bound_names *b, const char *name)
{
    bool has;

    mutex_lock(&b->lock);
    has = text_set_has(&b->set, entry_for(name));
    mutex_unlock(&b->lock);
    return has;
}

bool
bound_names_are_stored(struct bound_names *b)
{
    bool are;

    mutex_lock(&b->lock);
    are = b->n_stored == b->set.n;
    mutex_unlock(&b->lock);
    return are;
}

static bool
unite(void *arg, struct buffer *text)
{
    struct bound_names *b = arg;
    struct text_set stored = {0};
    bool must_write = text_set_decode(buffer_slice(text), &stored) != T4_E_UNSUPPORTED;

    for (size_t i = 0; i < stored.n; i++)
        bound_names_add(b, stored.name[i]);
    mutex_lock(&b->lock);
    b->n_offered = b->set.n;
    must_write &= b->set.n > stored.n;
    if (must_write)
        text_set_encode(text, &b->set);
    mutex_unlock(&b->lock);
    text_set_free(&stored);
    return must_write;
}

static void
write_copy(struct bound_names *b)
{
    struct buffer text = {0};
    size_t n;

    mutex_lock(&b->lock);
    n = b->set.n;
    if (n > b->n_copied)
        text_set_encode(&text, &b->set);
    mutex_unlock(&b->lock);
    if (text.len > 0 && branches_write_file(b->fleet, BOUND_NAMES_FILE, &text))
        b->n_copied = n;
    buffer_free(&text);
}

t4_status
bound_names_sync(struct bound_names *b, struct object_store *store, struct error *error)
{
    t4_status status;

    /* A server without a CA sees no names. */
    if (b->fleet->options.set->tls.ca_file == NULL && bound_names_are_stored(b))
        return T4_OK;
    status = stores_edit(store, BOUND_NAMES_KEY, unite, b, error);
    write_copy(b);
    mutex_lock(&b->lock);
    if (status == T4_OK)
        b->n_stored = b->n_offered;
    mutex_unlock(&b->lock);
    return status;
}
