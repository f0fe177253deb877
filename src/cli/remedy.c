/*
 * remedy.c - hints for etcd's errors.  Clients compare those texts, so a server cannot add any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "cli/command.h"
#include "format/wire/etcd_error.h"

static const struct {
    enum etcd_error error;
    const char *remedy;
} remedies[] = {
    {ETCD_NO_SPACE, "t4 usage keys shows what fills it; raise its quota, or delete keys "
                    "and run t4 compact; then run t4 alarm disarm. If t4 status says "
                    "that the disk is full, free some space instead"},
    {ETCD_COMPACTED, "t4 get --at=REVISION reads older revisions from the store"},
    {ETCD_FUTURE_REVISION, "t4 status shows the current revision"},
    {ETCD_REQUEST_TOO_LARGE, "send less, or raise the server's --max-request-bytes"},
    {ETCD_TOO_MANY_OPS, "split it, or raise the server's --max-txn-ops"},
    {ETCD_TOO_MANY_REQUESTS,
     "try again later; t4 usage list shows who keeps the server busy"},
    {ETCD_LEASE_NOT_FOUND, "it may have expired; t4 lease list shows the leases"},
    {ETCD_NO_LEADER, "t4 member list shows which servers are missing"},
    {ETCD_CORRUPT, "t4 alarm list names the server, and its log says what is damaged"},
    {ETCD_MEMBER_NOT_FOUND, "t4 member list shows the IDs"},
    {ETCD_BAD_TRANSFEREE, "choose a healthy follower from t4 member list"},
    {ETCD_USER_NOT_FOUND, "t4 user list shows the users"},
    {ETCD_ROLE_NOT_FOUND, "t4 role list shows the roles"},
    {ETCD_AUTH_FAILED,
     "check the user and the password; in a fleet, each database has its own users"},
    {ETCD_PERMISSION_DENIED, "t4 user get NAME --detail shows what a user may do"},
};

const char *
remedy_for(const struct error *error)
{
    for (size_t i = 0; i < sizeof remedies / sizeof *remedies; i++)
        if (strcmp(error->message, etcd_error_text(remedies[i].error)) == 0)
            return remedies[i].remedy;
    return NULL;
}
