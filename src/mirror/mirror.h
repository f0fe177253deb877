/*
 * mirror.h - makes a server follow a live etcd until it is promoted.
 *
 * Threads: the server's main thread, with signals blocked.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MIRROR_MIRROR_H
#define MIRROR_MIRROR_H

#include "service/service.h"

struct mirror;

/*
 * Returns NULL if the database needs none.  `set` must outlive the mirror.  The optional
 * promoted(NULL) is called on any thread after the promotion, or at once if that is past.
 */
struct mirror *mirror_open(struct node *node, const struct mirror_settings *set,
                           void (*promoted)(void *));
/*
 * Waits briefly for the first copy.  BUSY: it is not complete, and error->message shows the
 * progress.  After any other error the server must not serve.
 */
t4_status mirror_wait(struct mirror *m, struct error *error);
void mirror_serve(struct mirror *m, struct service *service);

/* Call these before and after node_stop(), and after service_free().  NULL is allowed. */
void mirror_stop(struct mirror *m);
void mirror_join(struct mirror *m);
void mirror_free(struct mirror *m);

#endif
