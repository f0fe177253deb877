/*
 * graft.c - see graft.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/object/graft.h"

#include "base/assert.h"
#include "base/memory.h"
#include "format/sst/sst.h"
#include "plugin/object/object_int.h"
#include "plugin/object/parent.h"
#include "plugin/object/seal.h"

static t4_status
open_for_command(struct object_store *registered, const char *url,
                 struct object_store **out, struct error *error)
{
    /* The outside branch of a sealed store is always sealed. */
    char *sealed = seal_copy_url(object_url(registered), url, false);
    t4_status status = object_open_parent(registered, sealed, out, error);

    mem_free(sealed);
    return status;
}

t4_status
object_open_graft(struct object_store *registered, const char *url,
                  const struct graft_options *options, struct object_store **out,
                  struct error *error)
{
    const struct ancestry *a;
    t4_status status = object_ancestry(registered, &a, error);
    struct object_store *s;

    *out = NULL;
    CHECK(registered->folder.id != 0 && !object_is_graft(registered));
    if (status == T4_OK && (strchr(url, '?') != NULL || object_url_is_branch(url)))
        return error_set(error, T4_E_INVALID,
                         "the URL must name a whole store, and have no parameters");
    if (status == T4_OK)
        status = options->is_for_server || registered->owner->link == NULL
                     ? guest_open_alike(registered, url, out, error)
                     : open_for_command(registered, url, out, error);
    if (status != T4_OK)
        return status;
    s = *out;
    s->is_read_only = true;
    s->cancel = registered->cancel;
    s->folder = registered->folder;
    /* The fork has written its own runs one term above its parent. */
    s->graft = (struct graft){registered, ancestry_inherited(a) + 1, options->run_bytes,
                              options->until_ns};
    ASSERT(s->link == NULL && s->prefix[0] == '\0');
    return T4_OK;
}

bool
object_is_graft(const struct object_store *s)
{
    return s->owner->graft.registered != NULL;
}

t4_status
graft_check_time(const struct object_store *s, struct error *error)
{
    uint64_t until_ns = s->owner->graft.until_ns;

    if (until_ns == 0 || s->env->boot_ns(s->env->state) < until_ns)
        return T4_OK;
    error_set(error, T4_E_NOSPACE, "reading the outside branch takes too long");
    error_hint(error, "limit the request with --prefix");
    return T4_E_NOSPACE;
}

struct object_store *
graft_locate(const struct object_store *s, struct t4_slice key, size_t *limit)
{
    const struct graft *g = &s->owner->graft;
    uint8_t hash[SHA256_BYTES];
    uint64_t term, index;
    bool is_run = run_key_parse(key, hash, &term, &index);

    if (slice_equal(key, slice_str(INHERITS_KEY)) ||
        ((is_run || sst_key_parse(key, hash, &term, &index)) && term <= g->term))
        return g->registered;
    if (is_run && *limit > g->run_bytes)
        *limit = g->run_bytes;
    return NULL;
}
