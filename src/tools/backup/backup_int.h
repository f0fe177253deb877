/*
 * backup_int.h - what the files of backup/ share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BACKUP_BACKUP_INT_H
#define BACKUP_BACKUP_INT_H

#include <inttypes.h>
#include <stdio.h>

#include "base/env/thread.h"
#include "base/memory.h"
#include "data/copier/copier.h"
#include "fleet/catalog/catalog.h"
#include "fleet/catalog/stored.h"
#include "tools/backup/backup.h"

/* What a save knows of a database's locks. */
struct backup_locks {
    struct buffer listed;
    bool is_put_off; /* their leaders are asked, and the second pass will save it */
};

struct backup {
    struct backup_options options;
    struct env *env;
    struct object_store *indexes, *catalog; /* the other stores are their guests */
    struct copier *requests;                /* its target is `indexes` */
    struct backup_index index;              /* [lock] while it is being saved */
    struct backup_locks *locks;             /* for each entry, during a save; else NULL */
    struct stored_records records;
    struct mutex lock;
    struct backup_result result; /* [lock] */
};

/* One database's place in the fleet, and its copy in the backup.  Start with zeros. */
struct backup_pair {
    struct backup *backup;
    struct object_store *live, *copy;
    struct copier *copier;
    struct store_image image;
};

/* stores.c */
t4_status pair_open_live(struct backup_pair *p, const struct record *r,
                         struct error *error);
t4_status pair_open_copy(struct backup_pair *p, const struct backup_entry *e,
                         struct error *error);
void pair_set_direction(struct backup_pair *p, struct object_store *from,
                        struct object_store *to);
t4_status pair_read_image(struct backup_pair *p, const struct backup_entry *e,
                          struct error *error);
/* Opens the copy and reads its image.  It warns if that is of an earlier backup. */
t4_status pair_load(struct backup_pair *p, const struct backup_entry *e,
                    struct error *error);
/* Opens the copy, and passes its image to `live`, or only checks it if that is NULL. */
t4_status pair_replay(struct backup_pair *p, const struct backup_entry *e,
                      struct error *error);
/* Returns the outside branches that its image lists. */
struct name_list pair_outside_branches(const struct backup_pair *p);
void pair_close(struct backup_pair *p);
/* Objects that are named after their hashes. */
[[nodiscard]] t4_status backup_put_state(struct copier *c, struct t4_slice body,
                                         uint8_t hash[HASH_BYTES], struct error *error);
t4_status backup_get_state(struct backup *b, struct object_store *s,
                           const uint8_t hash[HASH_BYTES], struct buffer *out,
                           struct error *error);

/*
 * each.c.  Runs fn on several threads for the index's entries, except the catalog.  An entry that
 * it puts off does not count as done, and a second run takes only those.
 */
typedef t4_status backup_entry_fn(void *arg, struct backup_entry *e, struct error *error);
void backup_each(struct backup *b, backup_entry_fn *fn, void *arg, bool is_second);
void backup_tell(struct backup *b, const char *database, const struct error *what);
[[gnu::format(printf, 3, 4)]] void backup_warn(struct backup *b, const char *database,
                                               const char *format, ...);

/* index.c.  Number 0 is the unfinished backup. */
void backup_index_sort(struct backup_index *x);
const struct backup_entry *backup_index_find(const struct backup_index *x, uint64_t id);
t4_status backup_read_index(struct backup *b, uint64_t number, struct backup_index *out,
                            struct error *error);
[[nodiscard]] t4_status backup_write_index(struct backup *b, uint64_t number,
                                           struct error *error);
t4_status backup_find_last(struct backup *b, uint64_t *last, struct error *error);
/* *out: the newest that can be read, or zeros.  *last: the highest number in use. */
t4_status backup_read_newest(struct backup *b, struct backup_index *out, uint64_t *last,
                             struct error *error);
/* Reads the chosen backup's index and records. */
t4_status backup_load(struct backup *b, struct error *error);

/* revive.c.  The mark's holder is the revision above which they continue. */
t4_status backup_revive(struct backup_pair *p, const struct restoring_object *mark,
                        const struct stored_records *changed, struct error *error);

/* independent.c.  Finds the image of a name such as blue or blue/preview in a loaded pair. */
t4_status independent_choose(const struct backup_pair *p, const char *name,
                             const struct database_image **out, struct error *error);
/* Fills the target, which has this mark, with a new database that has the state of that image. */
[[nodiscard]] t4_status independent_write(struct backup_pair *p,
                                          const struct database_image *d,
                                          struct object_store *target,
                                          const struct restoring_object *mark,
                                          struct error *error);

#endif
