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

/* Appends the status as JSON or as text.  `database` is "" outside a fleet.  Any thread. */
void status_render(struct service *service, const char *database,
                   const struct doctor_summary *found, bool text, struct buffer *out);

#endif
