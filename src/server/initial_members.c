/*
 * initial_members.c - see initial_members.h.
 *
 * The file `forming` keeps the checks going across restarts.  They must end once the cluster has
 * formed, because the flag stays in manifests while its machines go on to other clusters.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/initial_members.h"

#include "base/env/file.h"
#include "base/env/lazy.h"
#include "base/memory.h"
#include "base/units.h"
#include "server/etcd_flags.h"

#define FORMING "forming"
/* The pause grows, so that of two databases the new one usually notices first, and stops. */
#define PAUSE_MIN_NS (100 * MILLISECOND)
#define PAUSE_MAX_NS (30 * SECOND)

struct initial_members {
    struct initial_members_options o;
    struct lazy_thread thread;
    uint64_t pause_ns; /* [thread] */
    _Atomic bool is_stopping;
};

bool
initial_members_next(const struct run_options *o, const char **rest,
                     struct listed_server *out)
{
    struct t4_slice name, url;

    while (etcd_flags_next_member(rest, &name, &url)) {
        char text[2 * ADDRESS_TEXT_BYTES];
        struct address a;

        snprintf(text, sizeof text, "%.*s", (int)url.len, (const char *)url.data);
        if (slice_equal(name, slice_str(o->set.clients.node_id)) ||
            address_parse(text, &a) != NULL || a.is_unix)
            continue;
        *out = (struct listed_server){0};
        snprintf(out->name, sizeof out->name, "%.*s", (int)name.len,
                 (const char *)name.data);
        snprintf(out->host, sizeof out->host, "%.255s", a.host);
        snprintf(out->port, sizeof out->port, "%s", a.port);
        return true;
    }
    return false;
}

t4_status
initial_members_note(const struct run_options *o, struct error *error)
{
    if (o->etcd == NULL || o->etcd->is_joining ||
        !etcd_flags_list_others(o->etcd, o->set.clients.node_id) ||
        directory_has(o->own_dir, SERVERS_KEY))
        return T4_OK;
    return env_replace_file(env_posix(), o->own_dir, FORMING, env_fill_text,
                            "Most members of --initial-cluster have yet to join.\n",
                            error);
}

/* A member with several URLs has them in a row. */
static uint32_t
count_members(const char *rest)
{
    struct t4_slice name, url, last = {0};
    uint32_t n = 0;

    for (; etcd_flags_next_member(&rest, &name, &url); last = name)
        n += !slice_equal(name, last);
    return n;
}

/* A majority goes on, so that one member with a wrong store cannot stop it. */
static bool
has_formed(const struct initial_members *w)
{
    struct server_list list;

    roster_list(w->o.roster, &list);
    return 2 * list.n > count_members(w->o.options->etcd->initial_cluster);
}

static void
stop_for(const struct initial_members *w, const struct listed_server *other)
{
    struct error why = {0};

    error_set(&why, T4_E_INVALID,
              "the member %.64s of --initial-cluster (%.100s port %s) belongs to another "
              "database",
              other->name, other->host, other->port);
    error_hint(&why, "give all members the same --object-store, and empty the data "
                     "directory of each whose store changes; or remove that member from "
                     "--initial-cluster");
    w->o.fatal(w->o.arg, &why);
}

static uint64_t
ask_members(void *arg)
{
    struct initial_members *w = arg;
    const struct run_options *o = w->o.options;
    const char *rest = o->etcd->initial_cluster;
    struct listed_server other;

    if (has_formed(w)) {
        env_remove_file(env_posix(), o->own_dir, FORMING,
                        NULL); /* or the next start does */
        return UNTIL_WOKEN;
    }
    while (!w->is_stopping && initial_members_next(o, &rest, &other))
        if (network_is_foreign(w->o.network, &other) && !has_formed(w))
            stop_for(w, &other);
    w->pause_ns += w->pause_ns < PAUSE_MAX_NS ? w->pause_ns / 4 : 0;
    return w->pause_ns;
}

struct initial_members *
initial_members_watch(const struct initial_members_options *o)
{
    struct initial_members *w;

    if (o->options->etcd == NULL || !directory_has(o->options->own_dir, FORMING))
        return NULL;
    w = mem_zalloc(sizeof *w);
    w->o = *o;
    w->pause_ns = PAUSE_MIN_NS;
    lazy_init(&w->thread);
    lazy_start(&w->thread, "t4-forming", ask_members, w);
    lazy_wake(&w->thread);
    return w;
}

void
initial_members_free(struct initial_members *w)
{
    if (w == NULL)
        return;
    w->is_stopping = true;
    lazy_destroy(&w->thread);
    mem_free(w);
}
