/*
 * jobs.h - CI jobs, which serve outside branches of the servers' own database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_JOBS_H
#define SIMULATION_JOBS_H

#include "clients/clients.h"

/* Starts the jobs, if the seed chooses that.  They follow each other while the faults last. */
void jobs_set_up(void);
/* Returns once the last job has stopped.  Its branch stays. */
void jobs_wait(void);
/* Checks that branch again, after production has collected its garbage for the last time. */
void jobs_check_end(void);
/* Returns true if this is the job's server, and a fault may have hidden objects from it. */
bool job_may_miss_objects(const struct server *s);

#endif
