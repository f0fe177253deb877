/*
 * backup.h - saves a fleet in another store, checks that, and brings it back.
 *
 * One thread calls these functions, except backup_cancel().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BACKUP_BACKUP_H
#define BACKUP_BACKUP_H

#include "base/settings/settings.h"
#include "fleet/catalog/record.h"
#include "fleet/rotation/census.h"
#include "plugin/object/object.h"

struct backup_progress {
    uint64_t done, all, unchanged, failed; /* databases, without the catalog */
    uint64_t objects, bytes;
};

struct backup_options {
    const struct settings *set;
    const char *url, *fleet_url; /* the second is NULL for a list and a check */
    struct object_options objects, fleet_objects;
    const char *tmp;
    uint64_t number; /* of the backup to read; 0: the newest */
    bool is_full;    /* save: share nothing with earlier backups */
    bool is_flushed; /* save: the fleet's servers have just uploaded all that they host */
    bool accepts_loss; /* save: take what the bucket has, and ask no leader */
    int64_t
        above_revision; /* restore: the user's bound on all revisions that were served */
    /* These run on any thread, one at a time. */
    void (*progress)(void *arg, const struct backup_progress *p);
    void (*tell)(void *arg, const char *database,
                 const struct error *what); /* OK: a warning */
    void *arg;
};

struct backup_result {
    struct backup_progress counts;
    uint64_t number, time_ms, requests;
    int64_t revision; /* where restored databases continue */
};

/* One database in a backup.  The catalog has id 0. */
struct backup_entry {
    uint64_t id;
    char name[TENANT_NAME_BYTES], seal_key[256];
    bool is_dropped;
    uint64_t saved_in; /* the last backup that could read it; 0: none */
    uint64_t copy;     /* part of its prefix */
    uint64_t branches;
    int64_t revision, highest_revision; /* of main; of any branch */
    uint8_t image[HASH_BYTES];
    uint8_t stamp[HASH_BYTES]; /* of its locks and registries; zeros: it was awake */
};

/* Start with zeros. */
struct backup_index {
    uint64_t number, time_ms;
    uint64_t lineage; /* of the catalog */
    bool is_full;
    uint8_t records[HASH_BYTES];
    struct backup_entry *at; /* by id */
    size_t n;
};
void backup_index_encode(struct buffer *out, const struct backup_index *x);
/* OK, CORRUPT or UNSUPPORTED.  Free *out in any case. */
t4_status backup_index_decode(struct t4_slice text, struct backup_index *out);
void backup_index_free(struct backup_index *x);

struct backup;
/* Close *out even after a failure.  It serves for one of the calls below. */
t4_status backup_open(const struct backup_options *o, struct backup **out,
                      struct error *error);
/* Makes the running call and all later ones fail soon.  Only after backup_open() has succeeded. */
void backup_cancel(struct backup *b);
void backup_close(struct backup *b, struct backup_result *result);

/* A database that fails is told and counted, and does not make these three fail. */
t4_status backup_save(struct backup *b, struct error *error);
t4_status backup_verify(struct backup *b, struct error *error);
t4_status backup_list(struct backup *b,
                      void (*fn)(void *arg, const struct backup_index *x),
                      struct error *error);
/* Counts the seal keys in all backups, finished or not. */
t4_status backup_count_keys(struct backup *b, struct key_census *c, struct error *error);
/* Fills the fleet's empty prefix, or continues with that. */
t4_status backup_restore(struct backup *b, struct error *error);

/* The restore of one database into a running fleet. */
struct backup_one {
    const char *name; /* with `as`, it may be a branch such as blue/preview */
    const char *as;   /* NULL: it replaces the database; else it is an independent one */
    bool is_dry_run;  /* only read and check what the restore needs */
    /* Has the fleet adopt the new prefix, or in a dry run check the record.  It gets the options' `arg`. */
    t4_status (*attach)(void *arg, const struct record *r, struct error *error);

    /* The rest is the outcome. */
    int64_t saved_revision;
    struct error refusal; /* after a dry run: why the real one could not write, if so */
    bool was_restored;    /* an earlier run has made the database `as` from this backup */
    struct {
        uint64_t id;       /* 0: no database had the name */
        uint64_t until_ms; /* when its data is deleted; 0: not known */
        bool is_damaged;   /* or it was not closed cleanly */
    } dropped;
};
t4_status backup_restore_one(struct backup *b, struct backup_one *one,
                             struct error *error);

#endif
