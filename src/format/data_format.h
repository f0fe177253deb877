/*
 * data_format.h - the one number that says what a database may contain.
 *
 * A data directory has it in `identity`, a store in `leader-lock`.  Every version of t4
 * reads these two first, and refuses a number that it does not know.  A server raises
 * the number of a place before it writes anything newer there (I15), and never lowers it.
 *
 *   1  the first directories; a start raises them to 2
 *   2  t4 0.1.0: the version in `identity`, alarms in the log
 *   3  t4 0.3.0: origins in entries, users and roles, claims on the lock, feature lines
 *   4  t4 0.4.0: revoked tokens, records of merges, quotas, the owners of leases, announced
 *      members, modules that a deployer loaded, sorted files of format 2, folds beside
 *      checkpoints
 *   5  t4 0.5.0: voters, standbys, unfinished changes
 *   6  t4 0.6.0: eras, t4 forget, outside branches
 *   7  what t4 0.6.0 would misread: see the features below
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_DATA_FORMAT_H
#define FORMAT_DATA_FORMAT_H

#define DATA_FORMAT_OLDEST 2u   /* that a lock can have */
#define DATA_FORMAT_PREVIOUS 6u /* the last release's; whoever leads raises a lower one */
#define DATA_FORMAT_NEWEST 7u

/*
 * The first format with a feature.  A node logs entries only in format 6 or later, or as a voter
 * without the bucket in format 5.  The lower numbers are for readers, and for commands that work
 * on a store which no server has raised yet.
 */
#define DATA_FORMAT_ORIGINS 3u
#define DATA_FORMAT_BRANCHES 3u
#define DATA_FORMAT_CLAIMS 3u
#define DATA_FORMAT_MEMBERS 3u
#define DATA_FORMAT_SEEDS 3u /* a store that begins with a checkpoint */
#define DATA_FORMAT_MERGES 4u
#define DATA_FORMAT_COUNTS 4u
#define DATA_FORMAT_INDEX_HASHES 4u /* sorted files of format 2 */
#define DATA_FORMAT_LONG_FOLDS 4u   /* a removal spares the objects of unfinished folds */
#define DATA_FORMAT_VOTES 5u
#define DATA_FORMAT_STANDBY 5u
#define DATA_FORMAT_ERAS 6u
#define DATA_FORMAT_FORGETTING 6u
#define DATA_FORMAT_PEER_URLS 6u     /* `servers` of format 3 */
#define DATA_FORMAT_LARGE_ENTRIES 7u /* and so segments of format 2 */
#define DATA_FORMAT_TRIGGER_MARKS 7u /* MUTATION_MARKED, and so VERSION_RECREATES */
#define DATA_FORMAT_LOADS 7u         /* records of loads, and sources of pruned modules */
#define DATA_FORMAT_GRANTS 7u        /* a permission in a record of its own */
#define DATA_FORMAT_UNDONE_MERGES 7u /* MERGED_UNDONE */
#define DATA_FORMAT_WRITE_IDS 7u     /* entries of format 3 */
#define DATA_FORMAT_LARGE_RUNS 7u    /* a key in several files; a larger run index */
#define DATA_FORMAT_SIGNERS 7u       /* auth/signers */
#define DATA_FORMAT_INHERITED 7u     /* auth/inherited/ */
#define DATA_FORMAT_MODULE_EXPIRY 7u /* the retention deletes replaced versions */
#define DATA_FORMAT_LOCK_WRITERS 7u  /* the lines `writer` and `repaired-term` */
#define DATA_FORMAT_BARE_ARCHIVES 7u /* an archive that is one segment's object */
#define DATA_FORMAT_SKIMMING 7u      /* 0.6.0 reads it, but could not rebuild it */

#endif
