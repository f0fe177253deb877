/*
 * donor_int.h - what the files of a donor share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef RESEED_DONOR_INT_H
#define RESEED_DONOR_INT_H

#include "fleet/catalog/catalog.h"
#include "fleet/reseed.h"
#include "format/voters.h"
#include "log/objectlog/objectlog.h"
#include "node/reseed.h"
#include "plugin/object/redirect.h"
#include "recover/reseed/reseed.h"
#include "tools/inspect/inspect.h"

#define GLANCE_NS UINT64_C(5000000000) /* for a store that may be gone */
/* Such a store is asked again only if it throttles, or each database of a fleet would wait. */
#define GLANCE                                                                           \
    (&(const struct object_policy){.timeout_ns = GLANCE_NS,                              \
                                   .busy_pause_ns = GLANCE_NS / 25})
#define EPOCH_MAX (1u << 28)

struct donor {
    struct donor_options options;
    struct object_options plugins;
    struct env *env;
    bool is_fleet;
    char *own_dir;
    struct env_file *lock_file; /* of a stopped server */

    char
        from[LOCATION_BYTES]; /* the address in use; empty for a stopped built-in store */
    char to[LOCATION_BYTES];
    char *url;          /* of the target, as --object-store would give it */
    struct buffer lent; /* the char * of each URL that the fleet has got */

    struct mutex lock;
    struct object_store *target; /* [lock to set] of main, or of the catalog */
    struct object_store *tenant; /* [lock to set] during a step */
    _Atomic bool is_stopping;
};

/* The database of one step. */
struct subject {
    struct donor *donor;
    const T4__V1__ReseedRequest *request; /* may be NULL for the open, own database */
    struct catalog_place place;           /* id 0 outside a fleet, and for the catalog */
    struct ancestry ancestry;
    struct object_store *store; /* in the target */
    struct objectlog *log;      /* on that */
    char *dir;
    struct node_directory_view identity; /* zeros without a directory */
    struct fleet_use use;
    struct node *node; /* NULL unless it is open */
    bool is_held;      /* closed for us */
};

/* moved.c */
struct moved {
    char first[LOCATION_BYTES]; /* differs from `from` after several moves */
    char from[LOCATION_BYTES], to[LOCATION_BYTES];
};
extern const struct text_record moved_text;
bool url_is_directory(const char *url);
[[nodiscard]] t4_status moved_record(const struct donor *d, struct error *error);
[[nodiscard]] t4_status moved_record_online(const struct donor *d, struct error *error);
/* False: the directory's store has not moved to `to`. */
bool moved_from(const struct donor *d, const char *to, char from[LOCATION_BYTES]);
/* Opens a store without creating its folder. */
t4_status moved_open(const struct donor *d, const char *url, struct object_store **out,
                     struct error *error);
t4_status moved_get_lock(struct object_store *store, struct lock_object *lock,
                         struct t4_object_info *info, struct error *error);
/* Marks the lock of `old`.  With `creates`, also if there is none.  `found` may be NULL. */
[[nodiscard]] t4_status moved_fence(const struct donor *d, struct object_store *old,
                                    struct object_store *current, const char *to,
                                    bool creates, struct lock_object *found,
                                    struct error *error);

/* target.c */
/* The version of an object that a re-seed replaces, so that it never replaces a newer one. */
struct old_object {
    const char *key;
    bool exists;
    struct t4_object_info version;
};
struct target_state {
    bool is_stored;
    bool was_reseeded; /* it is stored, and may have come from another copy */
    bool is_replaced;  /* the operator gives up what it has */
    char successor[LOCATION_BYTES]; /* the branch that has replaced it, or empty */
    uint64_t epoch;
    uint64_t term, last_index; /* of the newest upload that has survived */
    struct old_object lock, manifest;
};
/* EXISTS: the target holds something that we must not replace. */
t4_status target_examine(const struct subject *s, struct target_state *out,
                         struct error *error);
/* Fences the chain that is replaced.  Raises *term and *revision to the highest that it may have. */
[[nodiscard]] t4_status target_fence(const struct subject *s, uint64_t *term,
                                     int64_t *revision, struct error *error);
t4_status target_check_family(const struct subject *s, struct error *error);
t4_status target_check_empty(const struct subject *s, struct error *error);
/* True if the store answers with a lock and a manifest that our server would accept. */
bool target_is_usable(const struct subject *s, struct object_store *store);
/*
 * Call it before the first segment of the epoch that begins at `start`.  A segment may arrive after
 * the next attempt has looked, which must still choose a higher epoch.
 */
t4_status target_announce_epoch(const struct subject *s, uint64_t start,
                                struct error *error);
/* Raises the counter of its registry into the epoch that begins at `start`. */
t4_status target_raise_registry(const struct subject *s, uint64_t start,
                                struct error *error);
t4_status target_register(const struct subject *s, enum branch_state state,
                          struct error *error);

/* copy.c: a committed state in the engine, and the log after it. */
struct copy {
    struct inspection *inspection; /* of a database that is not open */
    struct mvcc_reader own, *reader;
    struct node_copy base;
    uint64_t time_ms, term, generation; /* the base's; the newest that the log has seen */
    uint64_t last_index, last_term, last_time_ms, last_compaction;
    int64_t last_revision;
    struct voters_record voters; /* the newest list, if there is one */
    struct era_list eras;
    uint64_t stored_index;               /* its store once had the entries up to here */
    uint64_t oldest_index, last_damaged; /* entries of its log */
    bool leads, is_damaged, is_diverged;
    bool lacks_engine; /* only one that was set aside has its data */
    bool has_time;     /* last_time_ms is that of an entry */
};
/* Sets the directory and the identity of a branch or a tenant, after `place` and `node`. */
void subject_find_hosted(struct subject *s, uint64_t branch_id);
/* Gives the database back to its server, and frees `dir`. */
void subject_leave(struct subject *s);
/* With `applies_log`, the reader of a closed database also shows the whole log.  Always close. */
t4_status copy_open(struct subject *s, bool applies_log, struct copy *out,
                    struct error *error);
/* Passes on the entries after `after`.  They may have gaps, and go beyond last_index. */
t4_status copy_read_log(const struct subject *s, uint64_t after, wal_replay_fn *take,
                        void *arg, struct wal_inspection *found, struct error *error);
void copy_close(struct copy *c);
/* CORRUPT if it has no entry, although the chain had some at the place `known`. */
t4_status copy_check_has_entries(const struct copy *c, const struct chain_floor *known,
                                 struct error *error);
/* How far the directory knows the store's log to have come. */
uint64_t copy_stored_end(const struct subject *s, const struct copy *c);
/* The last entry that it knows to be committed, because its engine or the store had it. */
uint64_t copy_committed(const struct subject *s, const struct copy *c);
/* For a re-seeded target: sets *lack if its history may not contain the copy's writes. */
t4_status copy_compare(const struct subject *s, const struct copy *c, const char **lack,
                       struct error *error);

/* extent.c: the newest entry of which a directory has a trace. */
struct log_extent {
    uint64_t term, index;
    int64_t revision;  /* the highest that can be read */
    bool is_uncertain; /* damage may hide later entries */
};
/* Also after copy_open() has failed. */
struct log_extent extent_of(const struct subject *subject, const struct copy *c);

/* seed.c */
/* Sets r->revision, and r->is_stored if it has continued the log that the target had. */
[[nodiscard]] t4_status seed_write(struct subject *s, T4__V1__ReseedResponse *r,
                                   struct error *error);
t4_status seed_bury(struct subject *s, struct error *error);
t4_status seed_retire_parent(struct subject *s, struct error *error);

/* list.c */
void append_response(struct buffer *out, const T4__V1__ReseedResponse *r);
/* Only the name, the id and the state are of use if the settings name no store. */
void list_locate(const struct settings *set, struct t4_slice record,
                 struct catalog_place *out);
typedef t4_status list_record_fn(void *arg, struct t4_slice record, struct error *error);
t4_status list_records(struct subject *own, list_record_fn *fn, void *arg,
                       struct error *error);
t4_status list_databases(struct subject *own, struct buffer *out, struct error *error);
/* The record of the tenant that a listed database belongs to; NULL for a branch of the own one. */
const ProtobufCBinaryData *list_record_of(const T4__V1__ReseedResponse *list,
                                          const char *name);
void list_servers(const struct subject *own, struct buffer *out);

/* describe.c: also after copy_open() has failed.  r->eras points into *eras. */
void describe_copy(const struct subject *s, const struct copy *c, struct buffer *eras,
                   T4__V1__ReseedResponse *r);
/* Why the running server cannot take part in a re-seed, or NULL. */
const char *describe_obstacle(const struct subject *s);
t4_status describe_directory(struct donor *d, struct buffer *out, struct error *error);

/* donor.c: replaces one of the stores that a stop cancels. */
void donor_set_store(struct donor *d, struct object_store **slot,
                     struct object_store *store);

#endif
