/*
 * world_int.h - what the parts of the simulated world share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATOR_WORLD_INT_H
#define SIMULATOR_WORLD_INT_H

#include <stddef.h>

#include "world.h"

enum kind {
    E_TICK,
    E_MESSAGE,
    E_GONE, /* id: the server that seems to have died */
    E_SYNCED,
    E_INSTALL,
    E_READ_LOCK, /* at the store */
    E_SWAP_LOCK, /* at the store */
    E_LOCK_READ, /* the answer */
    E_LOCK_SWAP, /* the answer */
    E_TAKE,      /* the chain, at the store */
    E_TAKEN,     /* the answer */
    E_PUT,       /* a segment, at the store */
    E_STORED,    /* the answer */
    E_BEGIN,
    E_LIST,
    E_ATTACH, /* at the store */
    E_ATTACHED,
    E_TAKE_AGAIN, /* retry timers */
    E_PUT_AGAIN,
    E_CLIENT,
    E_CHECKPOINT
};

struct event {
    uint64_t at, order, life;
    enum kind kind;
    int node;
    uint64_t id, etag, term;
    enum cluster_status status;
    void *data; /* freed when the event is done */
};

struct packet {
    struct cluster_msg m;
    uint64_t generation;
    uint64_t queued_at; /* on a slow link, or 0 */
    struct entry e[64];
};

/* world.c */
void event_add(struct event e);
/* In no order.  NULL after the last. */
const struct event *event_pending(uint32_t nth);
void event_after(uint64_t delay, enum kind kind, int node);
void *copy_of(const void *p, size_t n);

/* checker.c */
/* A jump ends the history that such a server still has. */
bool is_before_jump(const struct node *n);
/* A voter's disk is good again once it has a committed list that names its process. */
void note_named(struct node *n);
/* With a bad disk and a silent voter, a jump may lose entries. Nothing is promised then. */
void check_voted_jump(void);
void check_commit(int i, uint64_t index);
/* A new leader's log must hold everything that an earlier term committed. */
void check_leader(int i, uint64_t term);
/* The chain has just got this server's log and a jump. What the log lacks is now lost. */
void check_jump(int i);
/* Responds to the requests that the applied state now covers. */
void answer_clients(int i);

/* disks.c */
uint64_t hash_entry(uint64_t previous, uint64_t term, uint64_t value);
void disk_write(struct node *n, struct write w);
void begin_sync(int i);
void make_durable(struct node *n, uint32_t count);
void terms_of(const struct image *d, uint64_t start, struct cluster_log *l);
void new_directory(int i);

/* network.c */
void send_message(int i, const struct cluster_msg *m);
/* Sends a request, which may be lost, duplicated or delayed. */
void to_store(struct event e, const void *data, size_t size);
void from_store(struct event e);

/* store.c */
void print_set(const struct cluster_set *s, const char *end);
/* Like S3, uses a hash of the body. */
uint64_t etag_of(const struct cluster_lock *l);
/* Committed entries that the chain holds are folded into a checkpoint; logs may forget them. */
void make_checkpoint(void);
void at_store(struct event *e);

/* servers.c */
void node_step(int i, struct cluster_event ev, const struct packet *p);
void node_stop(int i, uint32_t durable);
void at_server(struct event *e);

#endif
