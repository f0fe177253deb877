/*
 * predefined.c - the names of the predefined roles.  See predefined.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/predefined.h"

const char *
predefined_role_name(enum predefined_role role)
{
    switch (role) {
    case ROLE_MONITOR: return "t4:monitor";
    case ROLE_BACKUP: return "t4:backup";
    case ROLE_DEPLOY: return "t4:deploy";
    case ROLE_HISTORY: return "t4:history";
    }
    return NULL;
}

/* A foreign identity keeps the names of deleted roles, which must allow nothing. */
uint32_t
predefined_roles_of(const struct accounts *a, const struct auth_user *user)
{
    uint32_t set = 0;

    for (uint32_t role = 1; user != NULL && role <= ROLE_LAST; role <<= 1) {
        struct t4_slice name = slice_str(predefined_role_name(role));

        if (auth_user_has_role(user, name) && accounts_find_role(a, name) != ACCOUNT_NONE)
            set |= role;
    }
    return set;
}
