/*
 * check_peers.c - what both sides of a check use: messages, waits, this server's hashes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/running_hash.h"
#include "node/checking/checking_int.h"
#include "node/commit/intake_int.h"
#include "node/member/member_int.h"

/* The encoded key before all records of a space (record.c). */
#define BOUND(space) slice_of(space "\0\1\0\0\0\0\0\0\0\0", 11)

struct check_place
check_look(struct checking *k)
{
    struct member *m = k->core->member;
    struct check_place p;

    mutex_lock(&m->lock);
    p = (struct check_place){.leader = m->is_ready ? atomic_load(&m->leader) : 0,
                             .term = m->machine.promise,
                             .generation = m->own.generation};
    mutex_unlock(&m->lock);
    return p;
}

bool
check_is_in_place(struct checking *k)
{
    struct check_place p = check_look(k);

    return p.leader == k->place.leader && p.term == k->place.term &&
           p.generation == k->place.generation;
}

void
check_send(struct checking *k, uint64_t peer, const struct check_message *message)
{
    struct member *m = k->core->member;
    struct buffer bytes = {0};

    check_message_encode(&bytes, message);
    mutex_lock(&m->lock);
    for (uint32_t i = SELF + 1; m->is_running && i < m->machine.o.nodes; i++)
        if (m->peer[i].is_up && (peer == 0 || peer == m->peer[i].id))
            m->options.send(m->options.arg, m->peer[i].id, buffer_slice(&bytes));
    mutex_unlock(&m->lock);
    buffer_free(&bytes);
}

bool
check_wait(struct checking *k, uint64_t until_ns)
{
    uint64_t now = core_now(k->core);

    if (now >= until_ns || atomic_load(&k->core->stopping))
        return false;
    condition_wait_for(&k->wake, &k->lock, until_ns - now);
    return true;
}

bool
check_pause(struct checking *k, uint64_t ns)
{
    uint64_t until_ns = core_now(k->core) + ns;

    mutex_lock(&k->lock);
    while (check_wait(k, until_ns))
        continue;
    mutex_unlock(&k->lock);
    return !atomic_load(&k->core->stopping);
}

static struct running_hash *
take_role(struct checking *k)
{
    role_take(k->core->member->role);
    return mvcc_running_hash(k->core->mvcc);
}

static void
leave_role(struct checking *k)
{
    role_leave(k->core->member->role);
    intake_wake(k->core->member->intake);
}

void
check_limit_entries(struct checking *k, struct check_message *m)
{
    /* Index 0 would mean "no bound" to a replay.  Entry 1 only begins the first term. */
    m->after = running_hash_reach(take_role(k), m->after > 0 ? m->after : 1);
    leave_role(k);
}

bool
check_hash_entries(struct checking *k, const struct check_message *m, uint64_t *hash)
{
    bool is_known = running_hash_interval(take_role(k), m->after, m->slice.index, hash);

    leave_role(k);
    return is_known;
}

struct t4_slice
check_sweep_begin(void)
{
    return BOUND("k");
}

struct t4_slice
check_sweep_end(void)
{
    return BOUND("t");
}

struct t4_slice
check_space_end(struct t4_slice key)
{
    return key.data[0] == SPACE_KEYS          ? BOUND("l")
           : key.data[0] == SPACE_ATTACHMENTS ? BOUND("s")
                                              : check_sweep_end();
}
