/*
 * systemd.h - systemd's socket activation and status notification. Without systemd these
 * functions do nothing.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_SYSTEMD_H
#define SERVER_SYSTEMD_H

#include "server/values.h"

#define SYSTEMD_MAX 16

struct systemd_socket {
    char name[64]; /* FileDescriptorName= of the socket unit */
    struct address address;
};

/*
 * Lists the sockets passed to this process (LISTEN_PID, LISTEN_FDS, LISTEN_FDNAMES).
 * Returns NULL, or why one is unusable.
 */
const char *systemd_sockets(char *const *environment, struct systemd_socket *out,
                            size_t *n);

/* Sends lines such as "READY=1" or "STATUS=..." to $NOTIFY_SOCKET.  Any thread. */
void systemd_notify(const char *state);
/* The interval for sending WATCHDOG=1: half of WatchdogSec=, or 0 for never. */
uint64_t systemd_watchdog_ns(void);

#endif
