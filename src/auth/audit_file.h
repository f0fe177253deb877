/*
 * audit_file.h - appends lines to the audit log without blocking the caller.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef AUTH_AUDIT_FILE_H
#define AUTH_AUDIT_FILE_H

#include "base/error.h"
#include "base/metrics.h"

struct audit_file;

/* `own` is what the lines call the server's own database: a constant, or NULL for nothing. */
t4_status audit_file_open(const char *path, const char *own, struct audit_file **out,
                          struct error *error);
/* Writes the remaining lines, and waits up to 5 s for the disk.  NULL is allowed. */
void audit_file_close(struct audit_file *f);
/* Where to report its state from now on; NULL: nowhere. */
void audit_file_report_to(struct audit_file *f, struct metrics *metrics);

/*
 * `members`: those of a JSON object, without the braces.  The time goes before them.  `tenant`
 * says whose part of the queue the line takes; it is empty for the server's own database.
 */
void audit_file_append(struct audit_file *f, struct t4_slice tenant,
                       struct t4_slice members);
/* True while the disk fails, hangs or cannot keep up. */
bool audit_file_is_failing(const struct audit_file *f);
/* True while the tenant is close to losing lines, because it causes too many. */
bool audit_file_is_crowded(struct audit_file *f, struct t4_slice tenant);

#endif
