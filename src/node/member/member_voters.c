/*
 * member_voters.c - numbers the servers for the state machine, and tells it the last list of
 * voters in the log.
 *
 * A list applies as soon as it is written, and a truncation brings back the one before. So we
 * keep the newest committed list, and all that follow it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/evaluation/evaluation_int.h"
#include "node/member/member_int.h"

/* For the leader. Its followers, who may succeed it, wait as long again. */
#define SUSPENSION_US UINT64_C(300000000)

_Static_assert(VOTERS_MAX >= CLUSTER_MAX, "the record must hold any list");

/* --- numbers ------------------------------------------------------------------------ */

uint32_t
member_find(const struct member *m, uint64_t id)
{
    for (uint32_t i = 0; i < m->machine.o.nodes; i++)
        if (m->peer[i].id == id)
            return i;
    return CLUSTER_MAX;
}

void
member_close_reader(struct member_peer *p)
{
    wal_reader_close(p->reader);
    p->reader = NULL;
}

uint32_t
member_add(struct member *m, uint64_t id, const struct cluster_set *keep)
{
    uint32_t i = member_find(m, id);

    if (i < CLUSTER_MAX)
        return i;
    for (i = SELF + 1; i < CLUSTER_MAX; i++) {
        if (m->peer[i].is_up || keep->inc[i] != 0 || !cluster_forget_peer(&m->machine, i))
            continue;
        member_close_reader(&m->peer[i]);
        m->peer[i] = (struct member_peer){.id = id};
        if (i >= m->machine.o.nodes)
            m->machine.o.nodes = i + 1;
        break;
    }
    return i;
}

/* --- lists -------------------------------------------------------------------------- */

static size_t
count_lists(const struct member *m)
{
    return m->lists.len / sizeof(struct voters_record);
}

static const struct voters_record *
list_at(const struct member *m, size_t i)
{
    return (const struct voters_record *)(const void *)m->lists.data + i;
}

void
member_show_voters(struct member *m)
{
    const struct voters_record *r =
        count_lists(m) > 0 ? list_at(m, count_lists(m) - 1) : NULL;
    struct cluster_voters list = {0};

    if (r != NULL && r->lineage == m->core->identity.lineage) {
        list.index = r->index;
        list.term = r->term;
        list.epoch = r->epoch;
        list.is_open = r->is_open && r->generation >= m->own.generation &&
                       r->generation >= m->newest_generation;
        for (uint32_t k = 0; k < r->n; k++) {
            uint32_t i = member_add(m, r->voter[k].id, &list.set);

            if (i == CLUSTER_MAX) { /* a part of the list would make a wrong quorum */
                list.set = (struct cluster_set){0};
                break;
            }
            list.set.inc[i] = r->voter[k].incarnation;
            list.since[i] = r->voter[k].since;
        }
    }
    cluster_set_voters(&m->machine, &list);
}

void
member_note_voters(struct member *m, struct byte_reader mutations)
{
    struct voters_record r;

    if (!voters_of_entry(mutations, &r))
        return;
    while (count_lists(m) > 1 && list_at(m, 1)->index <= m->machine.commit) {
        m->lists.len -= sizeof r;
        memmove(m->lists.data, m->lists.data + sizeof r, m->lists.len);
    }
    buffer_append(&m->lists, &r, sizeof r);
    member_show_voters(m);
}

void
member_cut_voters(struct member *m, uint64_t last)
{
    while (count_lists(m) > 0 && list_at(m, count_lists(m) - 1)->index > last)
        m->lists.len -= sizeof(struct voters_record);
    member_show_voters(m);
}

static t4_status
collect_list(void *lists, uint64_t, struct t4_slice bytes, struct error *)
{
    struct byte_reader r = reader_of(bytes);
    struct voters_record list;
    struct entry e;

    if (entry_decode_head(&r, &e) && voters_of_entry(r, &list))
        buffer_append(lists, &list, sizeof list);
    return T4_OK;
}

t4_status
member_load_voters(struct member *m, struct cluster_log *log, struct error *error)
{
    const struct evaluation *e = role_take(m->role);
    const struct voters_record applied = e->voters;
    const struct identity *id = &m->core->identity;
    uint64_t index = e->now.index;
    struct buffer lists = {0};
    t4_status status = T4_OK;

    role_leave(m->role);
    if (applied.index != 0)
        buffer_append(&lists, &applied, sizeof applied);
    /* Each term of voters begins with a list, which a checkpoint keeps. */
    if (log->run[0].term == 0 && applied.is_open && applied.index <= log->run[0].first &&
        applied.lineage == id->lineage && applied.generation == id->generation)
        log->run[0].term = applied.term;
    if (id->format >= DATA_FORMAT_VOTES)
        status = wal_replay(m->core->wal, index, log->last, collect_list, &lists, error);
    mutex_lock(&m->lock);
    buffer_free(&m->lists);
    m->lists = lists;
    if (m->is_running)
        member_show_voters(m);
    mutex_unlock(&m->lock);
    return status;
}

void
member_suspend_votes(struct member *m)
{
    const struct node_options *o = &m->core->options;

    m->suspended_until = m->machine.now + SUSPENSION_US;
    if (o->lock_wanted != NULL)
        o->lock_wanted(o->deposed_arg);
}

void
member_lock_wanted(struct member *m)
{
    mutex_lock(&m->lock);
    member_suspend_votes(m);
    mutex_unlock(&m->lock);
}

void
member_next_voters(const struct member *m, uint64_t index, struct voters_record *out)
{
    const struct cluster_voters *list = &m->machine.next;

    *out = (struct voters_record){.lineage = m->core->identity.lineage,
                                  .generation = m->own.generation,
                                  .index = index,
                                  .term = m->led_term,
                                  .epoch = list->epoch,
                                  .is_open = list->is_open};
    for (uint32_t i = 0; i < CLUSTER_MAX; i++)
        if (list->set.inc[i] != 0)
            out->voter[out->n++] = (struct voter){
                m->peer[i].id, list->set.inc[i],
                list->since[i] == CLUSTER_THIS_ENTRY ? index : list->since[i]};
}
