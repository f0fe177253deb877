/*
 * newest.c - see newest.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/newest.h"

#include <inttypes.h>

#include "base/assert.h"
#include "log/objectlog/store_role.h"

bool
version_is_older(struct object_version a, struct object_version b)
{
    return a.term != b.term ? a.term < b.term : a.counter < b.counter;
}

t4_status
version_check(const char *key, struct object_version found, struct object_version known,
              struct error *error)
{
    if (store_role_of(&(struct role_facts){.wanted = IDS_OF(&known),
                                           .found = IDS_OF(&found)}) == STORE_IS_FOREIGN)
        return error_set(error, T4_E_INVALID, "%s belongs to another database", key);
    if (!version_is_older(found, known))
        return T4_OK;
    return error_set(error, T4_E_CORRUPT,
                     "%s was replaced by an older version (%" PRIu64 " of term %" PRIu64
                     ", after %" PRIu64 " of term %" PRIu64 ")",
                     key, found.counter, found.term, known.counter, known.term);
}

void
newest_manifest_init(struct newest_manifest *n)
{
    *n = (struct newest_manifest){0};
    mutex_init(&n->lock);
}

void
newest_manifest_free(struct newest_manifest *n)
{
    buffer_free(&n->text);
    mutex_destroy(&n->lock);
}

/* A standby's manifest keeps its version while the checkpoints arrive.  This grows meanwhile. */
static uint64_t
reach_of(const struct manifest_object *m)
{
    return m->newest.index + m->archive.last_index + m->forgetting.is_unlisted;
}

void
newest_manifest_note(struct newest_manifest *n, const struct manifest_object *m)
{
    if (n == NULL)
        return;
    mutex_lock(&n->lock);
    if (version_is_older(n->version, VERSION_OF(m)) ||
        (!version_is_older(VERSION_OF(m), n->version) && reach_of(m) > n->reach)) {
        n->version = VERSION_OF(m);
        n->reach = reach_of(m);
        n->changes++;
        manifest_encode(&n->text, m);
    }
    mutex_unlock(&n->lock);
}

struct object_version
newest_manifest_version(struct newest_manifest *n)
{
    struct object_version version = {0};

    if (n == NULL)
        return version;
    mutex_lock(&n->lock);
    version = n->version;
    mutex_unlock(&n->lock);
    return version;
}

void
newest_manifest_copy(struct newest_manifest *n, struct manifest_object *out)
{
    t4_status status;

    mutex_lock(&n->lock);
    status = manifest_decode(buffer_slice(&n->text), out);
    mutex_unlock(&n->lock);
    CHECK(status == T4_OK);
}
