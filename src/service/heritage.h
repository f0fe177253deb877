/*
 * heritage.h - lets a hosted branch lose the users and rights that its ancestors take away.
 *
 * The branch's log is not changed.  Each server subtracts the losses from the accounts that it
 * checks requests against.  An ancestor that is open on this server reports its changes by
 * itself.  For any other, the host reads the accounts from the store.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_HERITAGE_H
#define SERVICE_HERITAGE_H

#include "service/service.h"

struct heritage;

/* `host` is the service of the server's own database, and must outlive the result. */
struct heritage *heritage_new(struct service *host);
/*
 * Adds the next ancestor, from the parent upward.  Its name is that of a guest, or "" for the
 * host.  `at_fork` are the accounts with which its child began; this takes over the reference,
 * which may be NULL (see accounts_inherit()).  It has no users until heritage_offer().
 */
void heritage_add(struct heritage *h, const char *name, struct accounts *at_fork);
/* Gives the last ancestor these accounts, unless it has reported newer ones. */
void heritage_offer(struct heritage *h, struct accounts *a);
/* After the service that uses it.  Accepts NULL. */
void heritage_free(struct heritage *h);

/* Call it before the first request.  `h` may be NULL. */
void service_inherit(struct service *s, struct heritage *h);
/* The accounts that apply to its requests.  Release them with accounts_unref(). */
struct accounts *service_current_accounts(struct service *s);

#endif
