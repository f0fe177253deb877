/*
 * guests.h - the accounts of hosted databases, and what these databases share.
 *
 * The clients of the server's own database are directly below the server's account.  Every
 * other database is a guest, with an account between its clients and the server's.  A
 * tenant's branches are below the tenant, so they add nothing to its share.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef USAGE_GUESTS_H
#define USAGE_GUESTS_H

#include "base/usage/gate.h"
#include "base/usage/usage.h"

struct usage *usage_table(const struct usage_account *a);
/*
 * Finds or creates a database's account, sets its capacities, and returns a reference.  It
 * replaces an account with the same name and another id.
 */
struct usage_account *usage_guest_get(struct usage_account *parent, struct t4_slice name,
                                      uint64_t id);
bool usage_is_replaced(const struct usage_account *a);

/* --- how many may be open ----------------------------------------------------------- */

struct usage_room {
    uint64_t guests;      /* that the system's other limits allow */
    const char *scarcest; /* of those limits; a constant */
    uint64_t descriptors; /* for connections and guests together; 0: unknown */
};
/* Call it before the first guest opens.  Guests are unlimited until then. */
void usage_set_room(struct usage *u, const struct usage_room *room);
/*
 * Counts a guest that opens, and returns NULL.  Or returns what the server lacks for it.
 * With `is_allowed`, an operator has set the number, so only descriptors are checked.  There must
 * be room left for `spare` more.
 */
const char *usage_open_guest(struct usage *u, bool is_allowed, uint64_t spare);
void usage_close_guest(struct usage *u);
bool usage_has_guests(const struct usage *u);
uint64_t usage_open_guests(const struct usage *u);
/* Counts a socket on which a guest listens.  False: too few descriptors would be left. */
bool usage_open_socket(struct usage *u);
void usage_close_socket(struct usage *u);
/* Lowers a limit of connections, so that guests and their sockets keep their descriptors. */
uint64_t usage_connections_max(const struct usage *u, uint64_t most);

/* --- the limits that an operator gives a database ------------------------------------ */

/* They bind its root too, and have no reserve.  0: no limit. */
struct usage_guest_limits {
    uint64_t connections, watchers, requests_per_second, bytes_in_flight;
};
void usage_set_guest_limits(struct usage_account *guest,
                            const struct usage_guest_limits *l);

/*
 * Charges the connection to the client's database, unless it has been.  `client` is a user
 * or an address of a guest.  Returns NULL, or why the database takes no further connection.
 */
const struct usage_refusal *usage_admit_connection(struct usage_account *client,
                                                   const struct peer *p);
/* Counts a request against the rate of the client's database. */
const struct usage_refusal *usage_admit_rate(struct usage_account *client,
                                             uint64_t now_ns);
/* Adds n bytes to what the client's database has in flight, unless that is at its limit. */
const struct usage_refusal *usage_admit_bytes(struct usage_account *client, uint64_t n);
void usage_release_bytes(struct usage_account *guest, uint64_t n);

/* --- memtables ---------------------------------------------------------------------- */

#define USAGE_MEMTABLES_GUARANTEED (128u << 10) /* of each guest, beside the budget */

/* What all guests share.  Set it before the first one opens. */
void usage_set_memtable_budget(struct usage *u, uint64_t bytes);
/* Notes how much a guest holds now.  False: that is too much, so it must flush. */
bool usage_hold_memtables(struct usage_account *guest, uint64_t bytes);

/* --- sweeps of the storage engines -------------------------------------------------- */

/* Books a turn of this length after those of all guests, and returns when it ends. */
uint64_t usage_book_sweep(struct usage_account *guest, uint64_t now_ns, uint64_t ns);

/* --- permits ------------------------------------------------------------------------ */

/* Each database has its own threads for these.  Permits bound how many of them work at once. */
enum usage_permit {
    PERMIT_PASSWORD,
    PERMIT_READ,
    PERMIT_SCRIPT,
    PERMIT_TRAVEL,
    PERMIT_CHECKPOINT,
    PERMIT_HYDRATION,
    PERMIT_SNAPSHOT, /* a stream that has a file, for as long as its client takes */
    USAGE_PERMITS
};

/* Scales the numbers of permits.  Call it before the first guest opens. */
void usage_set_cores(struct usage *u, uint32_t cores);
/*
 * Blocks until the account's tenant has a permit.  False: it has given up.  The server's own
 * database needs none, and neither does NULL.
 */
bool usage_take_permit(struct usage_account *a, enum usage_permit which,
                       gate_gives_up *gives_up, const void *arg);
/* The same, but gives up at once. */
bool usage_try_permit(struct usage_account *a, enum usage_permit which);
void usage_return_permit(struct usage_account *a, enum usage_permit which);

#endif
