/*
 * empty_disk.c - see empty_disk.h, and api/peer/welcome.c for the exchange.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/empty_disk.h"

#include <time.h>
#include <unistd.h>

#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "node/node.h"
#include "server/progress.h"

/* Peers dial every second.  A first start with a wrong store must still fail in the end. */
#define PATIENCE_NS (15 * SECOND)

struct asking {
    struct network *network;
    struct metrics metrics;
    struct welcome welcome;
    _Atomic bool is_welcome;
};

/* On the accepting thread, which has nothing else to do yet. */
static void
ask_caller(void *arg, enum listen_for, int fd)
{
    struct asking *a = arg;

    if (a->is_welcome)
        close(fd);
    else
        a->is_welcome = network_ask_for_welcome(a->network, fd, &a->welcome);
}

t4_status
empty_disk_ask_peers(struct empty_disk *d, struct error *error)
{
    struct env *env = env_posix();
    struct asking *a = mem_zalloc(sizeof *a);
    uint64_t until = env_now_ns(env) + PATIENCE_NS;
    t4_status st = env->mkdir(env->state, d->data_dir, error);

    progress_show("waiting for the object store, or for a peer");
    LOG_WARN("the data directory is empty, and the object store does not answer; waiting "
             "for a peer",
             "hint",
             mutual_has_ca(d->tls)
                 ? "this server must have its old peer address"
                 : "this server must have its old peer address, and a copy of a running "
                   "voter's peer.key in its data directory",
             "data_dir", d->data_dir, NULL);
    if (st == T4_OK && !mutual_has_ca(d->tls))
        st = mutual_use_own_key(d->tls, d->data_dir, d->self.fingerprint, error);
    a->network = network_new(&(struct network_options){.self = d->self,
                                                       .tls = d->tls,
                                                       .checks = d->checks,
                                                       .metrics = &a->metrics,
                                                       .queue_bytes = SERVERS_TEXT_MAX});
    listen_serve_tls(d->listen, ask_caller, a);
    if (st == T4_OK)
        st = listen_begin(d->listen, LISTEN_FOR_CLIENTS, error);
    while (st == T4_OK && !a->is_welcome && env_now_ns(env) < until &&
           !leadership_store_answers(d->store))
        nanosleep(&(struct timespec){.tv_nsec = 200000000}, NULL);
    listen_stop(d->listen);
    if (a->is_welcome) {
        d->cluster_id = a->welcome.cluster_id;
        d->member_id = a->welcome.member_id;
        st = roster_save_copy(env, d->data_dir, &a->welcome.servers, error);
    }
    network_free(a->network);
    mem_free(a);
    return st;
}
