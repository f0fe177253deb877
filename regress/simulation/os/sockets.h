/*
 * sockets.h - TCP between the simulated machines.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_SOCKETS_H
#define SIMULATION_SOCKETS_H

#include "os/kernel.h"

/* One direction between two machines.  Faults change it at any time. */
struct link {
    unsigned cuts;         /* nothing passes while it is above 0 */
    unsigned rejects;      /* new connections are refused while it is above 0 */
    unsigned loss_percent; /* a lost packet is sent again, later each time */
    size_t packet_bytes;   /* one packet at a time is on its way; 0: of any size */
    size_t mtu_bytes;      /* a socket with more to send gets nothing through; 0: none */
    uint64_t delay_ns;     /* at most */
};

struct link *link_between(const struct machine *from, const struct machine *to);
/* Resets all connections between the two, as a firewall that forgets them does. */
void sockets_reset(const struct machine *a, const struct machine *b);

/*
 * For the simulator's own clients.  Returns a descriptor, or -1.  sys_read() and sys_write()
 * never block on it: they fail with EAGAIN.
 */
int socket_dial(const struct machine *to, int port, uint64_t deadline);
/* Waits for POLLIN, POLLOUT or an end.  False: the deadline came first. */
bool socket_wait(int fd, unsigned events, uint64_t deadline);
/* Returns the result of ioctl(), or -errno. */
int socket_ioctl(struct descriptor *d, unsigned long request, void *arg);

#endif
