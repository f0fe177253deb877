/*
 * export_range.h - reads the database of a server that has no snapshots, such as kine.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_EXPORT_RANGE_H
#define CLI_EXPORT_RANGE_H

#include "cli/client_command.h"
#include "cli/transfer_job.h"

/* Takes the place of job_open() and transfer_read().  The session must be connected. */
t4_status export_range(struct client_session *s, struct transfer_job *j,
                       bool may_be_stale, struct error *error);

#endif
