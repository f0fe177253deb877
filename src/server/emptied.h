/*
 * emptied.h - `t4 etcd` leaves nothing in a data directory that was emptied while it ran.
 *
 * `kubeadm reset` empties the directory first, and stops the server afterwards.  The next
 * `kubeadm init` or `join` refuses the directory if the server has written a file in between.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_EMPTIED_H
#define SERVER_EMPTIED_H

/* Call this once the node is open.  `dir` must stay valid. */
void emptied_watch(const char *dir);
/* Call this just before the exit, on any thread.  Without emptied_watch() it does nothing. */
void emptied_clean_up(void);

#endif
