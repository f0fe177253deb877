/*
 * revocations.h - lists the revocations of other issuers' tokens, for snapshots and exports.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ACCOUNTS_REVOCATIONS_H
#define ACCOUNTS_REVOCATIONS_H

#include "data/accounts/accounts.h"

/* The names for which accounts_revoked_ms() has a time, in their order. */
size_t accounts_n_revoked(const struct accounts *a);
struct t4_slice accounts_revoked_name(const struct accounts *a, size_t number);

#endif
