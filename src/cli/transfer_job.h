/*
 * transfer_job.h - what t4 import and t4 export share: the work folder, progress and report.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_TRANSFER_JOB_H
#define CLI_TRANSFER_JOB_H

#include "cli/command.h"
#include "tools/transfer/transfer.h"

struct job_flags {
    struct transfer_filter filter;
    bool skip_hash_check, json, progress;
};

/* Rows for a command whose flags have a struct job_flags named `job`. */
#define JOB_FLAGS(in)                                                                    \
    FLAG(in, job.filter.prefix, "prefix", TEXT, "PREFIX",                                \
         "take only keys with this prefix"),                                             \
        SWITCH(in, job.filter.no_history, "no-history",                                  \
               "take only the current version of each key"),                             \
        SWITCH(in, job.filter.no_users, "no-users",                                      \
               "leave out users and roles; the copy has authentication off"),            \
        SWITCH(in, job.skip_hash_check, "skip-hash-check",                               \
               "accept a snapshot file without a valid hash, such as a member's "        \
               "member/snap/db"),                                                        \
        SWITCH(in, job.json, "json", "print the report as one JSON object"),             \
        SWITCH(in, job.progress, "progress",                                             \
               "print progress as lines, even without a terminal")

struct transfer_job {
    const struct invocation *v;
    const struct job_flags *flags;
    struct transfer transfer;
    const char *target;                /* for the report; or NULL */
    struct snapshot_restored restored; /* what an import has stored there */
    bool used_range;                   /* the exported server has no snapshots */
    int lock;                          /* the open work folder; -1: it is not ours */
    const char *step;
    uint64_t shown_ns;
};

/* Creates and locks the work folder.  Call job_end() even if this fails. */
t4_status job_begin(struct transfer_job *j, const char *work_dir,
                    const char *how_to_resume, struct error *error);
/* transfer_open(), and a warning if a flag does not apply to that source. */
t4_status job_open(struct transfer_job *j, struct error *error);
/* Removes the work folder, unless `keep` is set and it holds something. */
void job_end(struct transfer_job *j, bool keep);
void job_clear_work(const struct transfer_job *j);
/* Joins two strings.  The result lives as long as the invocation. */
const char *job_join(const struct transfer_job *j, const char *a, const char *b);
void job_progress(void *job, const char *step, uint64_t done, uint64_t all);
void job_report(const struct transfer_job *j, FILE *out);

#endif
