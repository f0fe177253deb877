/*
 * outside.c - lets a merge or a diff read an outside branch, within limits.
 *
 * Whoever runs the branch can write any bytes to its store.  A request of root is otherwise
 * unlimited, so we bound its memory and its time.  merge_sides.c distrusts the record of merges.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/units.h"
#include "travel/plan_int.h"

#define SERVER_NS (600 * SECOND) /* other restores and merges wait meanwhile */
#define MEMORY_LEAST (UINT64_C(128) << 20)
#define RUN_PART 32u /* a run index may unpack to that many times its size */

uint64_t
travel_outside_memory(const struct travel_context *c)
{
    uint64_t share = 2 * c->node_options->backlog_bytes;

    return share > MEMORY_LEAST ? share : MEMORY_LEAST;
}

/* The server's credentials reach further than a tenant or a branch may. */
static t4_status
check_caller(const struct travel_context *c, struct error *error)
{
    if (c->node == NULL || (object_folder(c->store).id == 0 && !travel_is_limited(c) &&
                            (c->host == NULL || !c->host->is_hosted)))
        return T4_OK;
    error_set(error, T4_E_DENIED,
              "only root of the server's own main may make it read another store");
    return error_hint(error, "ask the server of main; or, while the target is idle, use "
                             "--object-store with your own credentials");
}

static bool
names_branch(const char *name)
{
    return travel_has_name(name) && strcmp(name, BRANCH_MAIN) != 0;
}

t4_status
travel_open_outside(const struct travel_context *c, const struct travel_request *q,
                    struct travel_outside *o, struct error *error)
{
    const char *names[] = {q->branch, q->op == TRAVEL_DIFF ? q->other : NULL};
    struct branch_options b = travel_branch_options(c);
    struct graft_options limits = {
        .is_for_server = c->node != NULL,
        .run_bytes = (size_t)(travel_outside_memory(c) / RUN_PART),
        .until_ns = c->node != NULL ? c->env->boot_ns(c->env->state) + SERVER_NS : 0};
    t4_status status = check_caller(c, error);

    if (status != T4_OK)
        return status;
    if (!names_branch(names[0]) && !names_branch(names[1]))
        return error_set(error, T4_E_INVALID,
                         "--from needs the name of an outside branch");
    /* Either side of a diff may be the one.  If neither is, the later side gets the blame. */
    for (size_t i = 0; i < 2; i++) {
        struct error why = {0};

        if (!names_branch(names[i]))
            continue;
        branch_source_close(&o->source);
        o->name = names[i];
        why.status =
            branch_source_open(&b, o->name, q->from_store, &limits, &o->source, &why);
        if (why.status == T4_OK)
            return T4_OK;
        if (status == T4_OK)
            status = why.status, *error = why;
    }
    return status;
}

t4_status
travel_check_outside_plan(const struct plan *p, struct error *error)
{
    uint64_t most = (uint64_t)p->context->node_options->requests.max_bytes;
    size_t n;
    const struct item *item = items(p, &n);

    for (size_t i = 0; i < n; i++) {
        const t4_kv *kv = &item[i].wanted;

        if (kv->key.len > KEY_BYTES_MAX)
            return error_set(error, T4_E_INVALID,
                             "the outside branch has a key that is longer than 16 KiB");
        if (kv->version > 0 && kv->key.len + kv->value.len > most) {
            error_set(error, T4_E_NOSPACE,
                      "the outside branch has a value of %zu bytes, but "
                      "--max-request-bytes is %" PRIu64,
                      kv->value.len, most);
            return error_hint(error, "nothing was written; t4 branch diff shows the key, "
                                     "and --prefix can leave it out");
        }
    }
    return T4_OK;
}
