/*
 * catalog.h - all modules of a database at one point of its log.
 *
 * A catalog is built from records and then sealed.  A sealed one never changes, so any
 * thread may read it while it holds a reference.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRIPT_CATALOG_H
#define SCRIPT_CATALOG_H

#include <stdatomic.h>

#include "data/script/header.h"
#include "data/script/record.h"
#include "format/entry.h"

#define CATALOG_BYTES_MAX (32u << 20)
#define CATALOG_MODULES_MAX 1024u
#define CATALOG_TRIGGERS_MAX 1024u /* that are not off */
#define MODULE_VERSIONS_MAX 10u
#define CATALOG_LOADS_MAX 100u

/* A function, a trigger or a dependency. */
struct script_item {
    struct declaration is;
    const struct script_module *module;
    const char *title;  /* "module.function" or "module/trigger" */
    const char *origin; /* the title, "@" and the version */
    _Atomic bool slow;  /* a hint: its last run was too long for a polling thread */
    struct script_tally *_Atomic tally; /* the runtime's; NULL: not looked up yet */
};

struct script_module {
    struct t4_slice name;
    struct module_version version; /* the current one */
    struct script_header header;
    const char *problem; /* why this server cannot run it; or NULL */
    struct script_item *items;
    size_t n_items;
};

struct catalog_record {
    _Atomic uint32_t references;
    struct t4_slice key, value;
    uint8_t bytes[];
};

struct catalog {
    _Atomic uint32_t references;
    struct catalog_record **records; /* sorted by key */
    size_t n_records, bytes;

    /* Set by catalog_seal(). */
    uint64_t serial;               /* unique in this process; 0: not sealed */
    struct script_module *modules; /* sorted by name */
    struct script_item **triggers; /* in firing order, without those that are off */
    struct key_span *spans;        /* the keys that those cover: sorted and disjoint */
    size_t n_modules, n_triggers, n_spans;
    uint32_t events; /* of all those triggers */
};

struct catalog *catalog_new(void);
struct catalog *catalog_ref(struct catalog *c);
void catalog_unref(struct catalog *c); /* NULL is allowed */

/*
 * Applies a record; value NULL deletes it.  If *c is sealed, the caller's reference first
 * moves to an unsealed copy.  Returns false if the record is damaged or unknown.
 */
bool catalog_apply(struct catalog **c, struct t4_slice key, const struct t4_slice *value);
void catalog_seal(struct catalog *c);
/* Appends a struct mutation for each record that differs.  They borrow from both. */
void catalog_diff(const struct catalog *from, const struct catalog *to,
                  struct buffer *mutations);
/* Finds a module's oldest stored version that is at least `number`. */
bool catalog_version_from(const struct catalog *c, struct t4_slice name, uint64_t number,
                          struct module_version *out);

/* Finds the newest record of a load whose number is below `limit`. */
bool catalog_load_below(const struct catalog *c, uint64_t limit, struct module_load *out);
/*
 * Steps through all stored versions, including those of pruned modules.  Start with *at = 0.
 * The catalog must not change meanwhile.
 */
bool catalog_next_version(const struct catalog *c, size_t *at, struct t4_slice *name,
                          struct module_version *out);
/*
 * False for the records of loads and the sources of pruned modules.  Snapshots and exports leave
 * them out, because they must also open in an older data format.
 */
bool catalog_is_portable(const struct catalog *c, const struct catalog_record *r);

/* The rest needs a sealed catalog.  Lookups return NULL for an unknown name. */
const struct script_module *catalog_module(const struct catalog *c, struct t4_slice name);
struct script_item *catalog_item(const struct catalog *c, uint8_t kind,
                                 struct t4_slice title);
/* `m` may be NULL. */
struct script_item *module_item(const struct script_module *m, uint8_t kind,
                                struct t4_slice name);
bool trigger_covers(const struct declaration *trigger, struct t4_slice key);
/* True if any trigger covers the key.  This is one binary search. */
bool catalog_covers(const struct catalog *c, struct t4_slice key);

#endif
