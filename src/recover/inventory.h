/*
 * inventory.h - all copies of a database that t4 recover was given, or has found through them.
 *
 * A *copy* is a store, a data directory, a backup or a snapshot.  It holds its own database, which
 * is main or a fleet's catalog, and perhaps branches and tenants.
 *
 * Threads: the caller's, and a fleet's readers within inventory_read_stores().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef RECOVER_INVENTORY_H
#define RECOVER_INVENTORY_H

#include "format/choice.h"
#include "format/servers.h"
#include "format/site.h"
#include "log/objectlog/store_role.h"
#include "plugin/object/fate.h"
#include "recover/reseed/reseed.h"

#define COPIES_MAX CANDIDATES_MAX

enum copy_kind {
    KIND_STORE,
    KIND_DIRECTORY,     /* also that of a running server */
    KIND_FLEET_BACKUP,  /* of t4 backup save */
    KIND_RESTORED_COPY, /* of t4 restore --into */
    KIND_SNAPSHOT
};

/* Of one database in a store. */
enum store_state {
    STATE_SILENT, /* the store does not answer */
    STATE_EMPTY,
    STATE_UNFINISHED, /* a restore or a move has begun to fill it */
    STATE_ROOTLESS,   /* it has other objects, but neither a lock nor a manifest */
    STATE_DAMAGED, /* `cluster`, the lock or the manifest is lost, or older than the rest */
    STATE_SOUND
};

enum standing {
    STANDING_KEPT,
    STANDING_REPLACED, /* a promotion or a move has gone on without it */
    STANDING_GIVEN_UP  /* the operator has chosen another history */
};

/* One database of a copy. */
struct found_database {
    struct found_copy *copy;
    const char *name;    /* as clients select it; empty for the copy's own */
    const char *place;   /* its URL or folder */
    const char *problem; /* or NULL */
    uint64_t lineage;    /* 0: the copy only knows of it */
    enum standing standing;

    bool has_state;              /* otherwise the following are zeros */
    struct copy_summary summary; /* without its eras */
    struct buffer eras;          /* encoded */
    int64_t revision;
    uint64_t time_ms; /* 0: unknown */
    /* Its relation to the store with that number, if only that store's log could tell. */
    uint8_t relation_to[COPIES_MAX];

    uint64_t lock_counter,
        manifest_counter;  /* a directory: the highest that it has seen */
    uint64_t stored_index; /* the store's log has once gone this far */

    /* In a directory */
    uint64_t incarnation, asked_term;
    uint64_t oldest_index, last_damaged; /* entries of its log */
    bool leads, follows, is_copied, is_uncertain, is_damaged, is_diverged;
    const char *failure; /* why its running server could not open it; or NULL */
    bool has_seen_more;  /* than its log has */
    bool lacks_engine;   /* a start needs a checkpoint that its log continues */
    bool has_lost_store; /* its server has noticed that */
    bool reaches_store;  /* its server leads, and has no trouble with the store */
    /* A bit for each store's number: its log contradicts this one, or is not known to. */
    uint64_t contradicting, agreeing;
    uint64_t contradicted_index; /* the first entry that has shown it */

    /* In a store */
    enum store_state state;
    struct lock_object lock; /* zeros if it is lost */
    uint64_t checkpoint_index;
    /* If a lost archive breaks the log: the last archived entry.  Otherwise 0. */
    uint64_t archived_index;
    bool has_archived_slots; /* so a repair can rebuild the lost archive */
    int64_t later_revision;  /* the highest that the store shows beyond a lost end */
    bool has_lost_end, has_damaged_end,
        is_mixed;          /* mixed: its lock or manifest is older than the rest */
    const char *key_file;  /* of a tenant that has a seal key of its own */
    bool has_lost_fence;   /* that only hides the end of the log */
    bool lacks_checkpoint; /* a server cannot open it, and has none to begin from */
    /* An intact checkpoint before the log's start; or zeros. */
    int64_t older_revision, older_index;
    bool has_free_slot; /* before a segment; that need not be a loss */
    bool has_cluster, has_reseed_mark;
    bool has_lost_names; /* of its seal, so only a new prefix can take checkpoints */
    bool has_two_owners; /* `cluster` and the last segment are of different databases */
    /* A server went on writing after the store was set back. */
    bool has_later_slots; /* their term is above the lock's */
    uint64_t stray_slot;  /* it does not continue the log; 0: none */
    bool
        is_forked_from_other_site; /* inventory_check_store() has found two slots that differ */
    uint64_t tenant_id;            /* also in a fleet's backup */
    int64_t
        branch_revision; /* only there: no branch has a higher one; 0: it has no branch */
    bool is_dropped;
    bool has_left_branches; /* it is empty, but the folders of its branches are not */
    bool is_presumed;       /* a tenant that only a directory's catalog names */
    bool is_replaced;       /* the plan begins an era here from a directory */
    bool has_lost_history;  /* only a dropped tenant is read that far */
};

/* What t4 store repair --dry-run has found. */
struct store_check {
    bool is_done, has_failed;
    uint64_t repairs, problems;
    const char *first; /* of those, in words */
};

struct found_copy {
    enum copy_kind kind;
    size_t number;       /* in the inventory */
    const char *name;    /* its URL without parameters, its path, or else its endpoint */
    const char *problem; /* why it cannot be read, or NULL */
    bool blocks;         /* that problem is not a loss, so no plan may pass over it */
    bool is_denied;      /* the store refuses our credentials or our key */
    bool is_linked;      /* nobody has named it */
    bool is_fleet;
    struct buffer databases; /* struct found_database *, by name */

    /* The store itself, or the one that a directory uses; NULL: unknown. */
    const char *url;
    char address[LOCATION_BYTES];
    bool is_built_in;
    struct site_object site; /* a directory has only the role */
    uint32_t n_servers;      /* without replicas; 0: a single server */
    uint64_t server_id[SERVERS_MAX];

    /* A directory */
    const char *path, *endpoint; /* either may be NULL */
    const char *peer_address;    /* empty for a single server */
    char moved_from[LOCATION_BYTES];
    uint64_t member_id;
    bool is_running, is_branch_server, is_read_only;
    bool refuses_reseed; /* its running server says so */
    bool has_seat;       /* its server is going to run on it */
    bool
        becomes_primary; /* it is the best that is left, although its site had another role */

    /* A store */
    const char *server_name[SERVERS_MAX];
    const char *copier_problem;
    struct buffer
        dropped; /* struct found_database *: tenants that every backup stumbles over */
    bool has_dropped_gap; /* in the log of a dropped tenant */
    bool has_leftovers;   /* its own database is empty, but the prefix is not */
    bool is_other_site;   /* it takes --standby-plugin-option */
    bool is_standby_of;   /* --standby-of names it */
    bool is_read;
    struct found_copy *other_site, *successor; /* as it names them; or NULL */
    struct store_check check, check_with_standby;
    const struct parent_report *parent; /* NULL unless it is an outside branch */
    bool lacks_inherited;               /* a file of its newest checkpoint is gone */

    uint64_t backup_number; /* of a fleet's newest backup */
    uint64_t modified_ms;   /* of a snapshot's file, which has no time of its own */
};

struct inventory {
    struct env *env;
    /* Needed from inventory_add_directory() on. */
    const struct settings *set;
    const struct backends_options *stores;
    const struct object_options *other_site;
    const struct backends *backends;
    const char *tmp;
    void (*looking)(const char *name);

    struct found_copy *copy[COPIES_MAX];
    size_t n;
    struct mutex lock;
    struct buffer allocations; /* [lock] */
};

#define EACH_COPY(c, inventory)                                                          \
    for (struct found_copy *const *c##_at = (inventory)->copy, *c;                       \
         c##_at < (inventory)->copy + (inventory)->n && (c = *c##_at) != NULL; c##_at++)
#define EACH_DATABASE(d, copy)                                                           \
    for (struct found_database *const *d##_at = (void *)(copy)->databases.data, *d;      \
         d##_at != NULL &&                                                               \
         (const uint8_t *)d##_at < (copy)->databases.data + (copy)->databases.len &&     \
         (d = *d##_at) != NULL;                                                          \
         d##_at++)

/* --- inventory.c -------------------------------------------------------------------- */

void inventory_open(struct inventory *i, struct env *env);
void inventory_close(struct inventory *i);
/* These last as long as the inventory.  Any thread. */
void *inventory_alloc(struct inventory *i, size_t n);
const char *inventory_text(struct inventory *i, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* Returns NULL if the inventory is full. */
struct found_copy *inventory_add(struct inventory *i, enum copy_kind kind,
                                 const char *name);
/* Any thread.  Call copy_sort() before the next copy_find(). */
struct found_database *copy_add(struct inventory *i, struct found_copy *c,
                                const char *name);
void copy_sort(struct found_copy *c);
/* These return NULL if there is none. */
struct found_database *copy_find(const struct found_copy *c, const char *name);
struct found_copy *inventory_store_at(const struct inventory *i, const char *address);

/* A store or a directory, as opposed to a backup. */
bool copy_is_live(const struct found_copy *c);
/* The role of a store, or of a directory's site. */
enum store_role copy_role(const struct inventory *i, const struct found_copy *c);

struct kinship {
    enum copy_relation relation;
    enum copy_relation succession;
    uint64_t common; /* the logs are the same up to here at least */
    /* The first operation after the fork on each side; cause 0: none. */
    struct era next, other_next;
    uint32_t causes;         /* of all eras that only the first has */
    bool other_was_promoted; /* since the fork, and the first was not */
};
/* Both must have a state.  Entries that were never acknowledged make no fork. */
struct kinship databases_compare(const struct found_database *d,
                                 const struct found_database *other);
/* True if both are the same database, and `d` has all acknowledged writes of `other`. */
bool database_contains(const struct found_database *d,
                       const struct found_database *other);
/* For copies_compare().  It refers to *eras. */
struct copy_summary database_summary(const struct found_database *d,
                                     struct era_list *eras);

/* --- directory.c -------------------------------------------------------------------- */

/* `answer` is that to the step DESCRIBE.  Add servers before directories. */
void inventory_describe(struct inventory *i, struct found_copy *c,
                        const T4__V1__ReseedResponse *answer);
/* The URL of a directory's store, or NULL.  It needs no settings. */
const char *inventory_store_of(struct inventory *i, const char *data_dir);
/* False: the inventory is full. */
bool inventory_add_directory(struct inventory *i, const char *path);
/* Adds the directories of running servers without a bucket, if they can be read here. */
void inventory_add_built_in_stores(struct inventory *i);

/* --- store.c, links.c --------------------------------------------------------------- */

/* False unless it is a URL, and has no user or password. */
bool url_may_be_shown(const char *url);
/* Adds a store unless it is known, without reading it.  NULL: the inventory is full. */
struct found_copy *inventory_add_store(struct inventory *i, enum copy_kind kind,
                                       const char *url);
/* Reads the stores, backups and snapshots, and the stores that any copy names. */
void inventory_read_stores(struct inventory *i);
/* Reads all objects of a store, once.  `standby` may be NULL. */
const struct store_check *inventory_check_store(struct inventory *i,
                                                struct found_copy *store,
                                                const struct found_copy *standby);

#endif
