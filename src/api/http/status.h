/*
 * status.h - the /status page, which `t4 status` displays.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_HTTP_STATUS_H
#define API_HTTP_STATUS_H

#include "base/buffer.h"
#include "doctor/doctor.h"

struct service;

/*
 * Appends the status as JSON or as text.  `database` is "" outside a fleet.  `backup_ms` is the
 * time of the fleet's last backup, or 0.  Only a monitor sees the URLs of stores.  Any thread.
 */
void status_render(struct service *service, bool is_monitor, const char *database,
                   const struct doctor_summary *found, uint64_t backup_ms, bool text,
                   struct buffer *out);

#endif
