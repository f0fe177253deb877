/*
 * predefined.h - the roles whose names give their users a part of root's rights.
 *
 * They are created, granted and stored like any other role.  permit.c says what each one
 * allows.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_PREDEFINED_H
#define SERVICE_PREDEFINED_H

#include "data/accounts/accounts.h"

/* Bits of a set. */
enum predefined_role {
    ROLE_MONITOR = 1 << 0,
    ROLE_BACKUP = 1 << 1,
    ROLE_DEPLOY = 1 << 2,
    ROLE_HISTORY = 1 << 3,
    ROLE_LAST = ROLE_HISTORY
};

/* For audit_check(): a part of root's rights.  The key is the role that allows it. */
#define AUDIT_PREDEFINED (-2)

const char *predefined_role_name(enum predefined_role role);
/* The set of those that the user has, and that exist.  `user` may be NULL. */
uint32_t predefined_roles_of(const struct accounts *a, const struct auth_user *user);

struct caller;
struct service;
/*
 * True if the caller has root or one of these roles, or needs none.  Its request has been
 * permitted, so this audits nothing.
 */
bool service_caller_has_role(struct service *s, const struct caller *c, uint32_t roles);

#endif
