/*
 * network_faults.c - links between servers that are cut, slow or lossy.
 *
 * The clients' links stay whole, so a server that is cut off is still asked.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "format/objects.h"
#include "os/sockets.h"
#include "os/store.h"
#include "world/world_int.h"

#define ALL_SERVERS (~0u)

static void
let_it_last(void)
{
    uint64_t most = SIM_PICK(uint64_t, 2, 5, 10, 30) * SECOND;

    trouble_begin(TROUBLE_SILENCE);
    sim_sleep(sim_between(SECOND / 4, most));
    trouble_end(TROUBLE_SILENCE);
}

void
network_cut(const struct server *s, unsigned others, enum cut_way way, int change)
{
    for (unsigned i = 0; i < world.n_servers; i++) {
        const struct machine *other = world.servers[i]->machine;

        if (other == s->machine || !(others >> i & 1))
            continue;
        if (way & CUT_IN)
            link_between(other, s->machine)->cuts += (unsigned)change;
        if (way & CUT_OUT)
            link_between(s->machine, other)->cuts += (unsigned)change;
    }
}

static bool
partition(void)
{
    static const char *const ways[] = {"", "hears nothing from", "cannot send to",
                                       "is cut off from"};
    struct server *s = server_victim();
    unsigned others =
        sim_percent(50) ? ALL_SERVERS : (unsigned)sim_below(1u << SERVERS_MOST);
    enum cut_way way = SIM_PICK(enum cut_way, CUT_IN, CUT_OUT, CUT_BOTH, CUT_BOTH);
    bool from_store = world.has_bucket && sim_percent(30);

    if (!world.is_cluster)
        return false;
    sim_note("%s %s servers 0x%x%s", s->name, ways[way], others & 0x1f,
             from_store ? ", and cannot reach the store" : "");
    network_cut(s, others, way, 1);
    if (from_store)
        store_cut_off(s->machine, true);
    let_it_last();
    sim_note("%s's links are back", s->name);
    network_cut(s, others, way, -1);
    if (from_store)
        store_cut_off(s->machine, false);
    return true;
}

void
network_split(unsigned group, int change)
{
    for (unsigned i = 0; i < world.n_servers; i++)
        if (group >> i & 1)
            network_cut(world.servers[i], ~group, CUT_BOTH, change);
}

static bool
split(void)
{
    unsigned group = (unsigned)sim_below(1u << world.n_servers);

    if (world.n_servers < 4)
        return false;
    sim_note("servers 0x%x are cut off from the others", group);
    network_split(group, 1);
    let_it_last();
    sim_note("the split ends");
    network_split(group, -1);
    return true;
}

static bool
degrade(void)
{
    const struct server *from = server_victim(), *to = server_any();
    struct link *l = link_between(from->machine, to->machine);
    uint64_t delay = SIM_PICK(uint64_t, 0, 20, 200, 900) * MILLISECOND;
    unsigned loss = SIM_PICK(unsigned, 1, 10, 30);

    if (from == to || l->loss_percent > 0)
        return false;
    sim_note("the link from %s to %s loses %u %%, and takes %" PRIu64 " ms more",
             from->name, to->name, loss, delay / MILLISECOND);
    l->delay_ns += delay;
    l->loss_percent = loss;
    l->packet_bytes = SIM_PICK(size_t, 0, 1400, 16384);
    let_it_last();
    sim_note("the link from %s to %s is well", from->name, to->name);
    l->delay_ns -= delay;
    l->loss_percent = 0;
    l->packet_bytes = 0;
    return true;
}

static bool
reset(void)
{
    const struct server *s = server_victim();
    const struct machine *other = sim_percent(30) ? world.operator: server_any()->machine;

    sim_note("the connections between %s and %s are reset", s->name, other->name);
    sockets_reset(s->machine, other);
    return true;
}

static void
reject_links(const struct server *s, unsigned others, int change)
{
    for (unsigned i = 0; i < world.n_servers; i++) {
        const struct machine *other = world.servers[i]->machine;

        if (other == s->machine || !(others >> i & 1))
            continue;
        link_between(other, s->machine)->rejects += (unsigned)change;
        link_between(s->machine, other)->rejects += (unsigned)change;
        if (change > 0)
            sockets_reset(s->machine, other);
    }
}

/* A firewall makes a server look dead to its peers, while it goes on serving its clients. */
static bool
feign_death(void)
{
    const struct server *s = server_victim();
    unsigned others =
        sim_percent(60) ? ALL_SERVERS : (unsigned)sim_below(1u << SERVERS_MOST);

    if (!world.is_cluster)
        return false;
    sim_note("a firewall resets and refuses the connections of %s with servers 0x%x",
             s->name, others & 0x1f);
    reject_links(s, others, 1);
    if (sim_percent(70)) {
        let_it_last();
    } else {
        trouble_begin(TROUBLE_SILENCE);
        nap(5, 200);
        trouble_end(TROUBLE_SILENCE);
    }
    sim_note("the firewall lets %s through again", s->name);
    reject_links(s, others, -1);
    return true;
}

static struct waiters switching;

void
faults_see_switch(void)
{
    sim_wake_all(&switching);
}

/* Both rules may have a leader for only a few seconds, and the usual readers are stuck by then. */
static void
read_meanwhile(void)
{
    uint64_t end = sim_now() + sim_between(SECOND, 10 * SECOND);

    trouble_begin(TROUBLE_SILENCE);
    for (; sim_now() < end; nap(50, 200))
        clients_read_briefly(server_any());
    trouble_end(TROUBLE_SILENCE);
    if (sim_percent(50))
        let_it_last();
}

/* The leader does not learn that its swap has changed the rule, but the others can read it. */
static bool
tear_switch(void)
{
    struct store_fault slow = {.part = LOCK_KEY, .latency_ns = 100 * MILLISECOND};
    unsigned group = 1u << sim_below(world.n_servers);
    unsigned storeless =
        sim_percent(70) ? ~group : (unsigned)sim_below(1u << SERVERS_MOST);
    bool has_switched;

    if (!world.has_both_modes)
        return false;
    store_add_fault(&slow);
    has_switched = sim_wait(&switching, sim_now() + 20 * SECOND);
    store_remove_fault(&slow);
    if (!has_switched)
        return false;
    sim_note("in a switch, servers 0x%x lose the others, and 0x%x the store", group,
             storeless & 0x1f);
    for (int change = 1; change >= -1; change -= 2) {
        network_split(group, change);
        for (unsigned i = 0; i < world.n_servers; i++)
            if (storeless >> i & 1)
                store_cut_off(world.servers[i]->machine, change > 0);
        if (change > 0)
            read_meanwhile();
    }
    sim_note("the links of that switch are back");
    return true;
}

const struct action network_faults[] = {
    {"torn-switch", 4, tear_switch}, {"lagging-switch", 2, switch_with_newcomers},
    {"partition", 6, partition},     {"split", 2, split},
    {"bad-link", 2, degrade},        {"reset", 2, reset},
    {"false-death", 3, feign_death}, {NULL, 0, NULL}};
