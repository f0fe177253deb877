/*
 * own_certificate.h - the finding of t4 doctor about the files that it connects with.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_OWN_CERTIFICATE_H
#define CLI_OWN_CERTIFICATE_H

#include "cli/command.h"
#include "pb/t4pb/server.pb-c.h"

/* Returns a shallow copy of `r`, with that finding if there is one.  It lives in v's pool. */
T4__V1__DiagnoseResponse *with_own_certificate(const struct invocation *v,
                                               const T4__V1__DiagnoseResponse *r);

#endif
