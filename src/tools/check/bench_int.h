/*
 * bench_int.h - a storage engine, an auth plugin or a value format under test.
 *
 * Each part runs in a process of its own, which loads the plugin again.  So an engine
 * that crashes, hangs or leaks fails only that part.  Calls go through src/plugin/engine, as the
 * server's do, which adds the functions that a shorter table lacks.  A part makes many
 * comparisons and keeps the first difference (bench_complain).  One line of TAP then says
 * whether there was any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECK_BENCH_INT_H
#define CHECK_BENCH_INT_H

#include <limits.h>
#include <stdatomic.h>

#include "plugin/engine/engine.h"
#include "tools/check/check_int.h"
#include "tools/check/reference.h"

#define ROLES_MAX 16

struct shared_role {
    uint32_t kind;
    char name[40];
};

/* In memory that all processes of a check share. */
struct shared {
    struct check check;
    unsigned n_roles;
    struct shared_role roles[ROLES_MAX];
    bool durable;  /* of the engine that was loaded last */
    bool reads;    /* it has open_reading() */
    bool unusable; /* it did not load or open: skip the other parts */
    /* These belong to the process that will be killed (engine_crash.c). */
    _Atomic uint64_t written; /* the last write() that returned */
    _Atomic uint64_t synced;  /* the last write before a sync() that returned */
    uint64_t flushed;         /* what the engine returned afterwards */
    char complaint[256];
};

struct bench {
    struct shared *shared;
    struct check *check;
    const char *plugin_name; /* NULL: the built-in engine */
    const char *engine_name, *auth_name,
        *format_name;                      /* of the role under test, or NULL */
    const struct plugin_setting *settings; /* of this plugin, without its name */
    size_t n_settings;
    char scratch[PATH_MAX - 64]; /* a folder for this part only */
    char dir[PATH_MAX];          /* the engine's, below it */
    struct plugin *plugin;       /* NULL: the built-in engine */
    struct t4_engine_ops ops;
    struct t4_auth_ops auth;
    struct engine *engine;
    bool durable;
    struct chance chance; /* from the seed */
    char complaint[256];  /* the first difference; empty: none */
};

/* --- the engine (engine.c) ---------------------------------------------------------- */

/* They return false after they have reported an error. */
bool bench_load(struct bench *b);
bool bench_open(struct bench *b);
/* Like bench_open(), but writes no TAP. */
t4_status bench_try_open(struct bench *b, struct error *error);
void bench_close(struct bench *b);
void *bench_state(struct bench *b); /* the state that open() needs */

/* --- differences (bench.c) ---------------------------------------------------------- */

/* Keeps the first complaint; returns false. */
bool bench_complain(struct bench *b, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Complains if a call returned another status than expected. */
bool bench_status(struct bench *b, t4_status got, t4_status due, const char *call);
/* Writes one line of TAP: ok if there was no complaint since the last line. */
bool bench_line(struct bench *b, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/*
 * --- shorthand (engine.c) ------------------------------------------------------------
 */

struct t4_op put_op(struct t4_slice key, struct t4_slice value);
struct t4_op delete_op(struct t4_slice key);
/* Calls write() and, if `sync`, sync(); complains if either fails. */
bool bench_write(struct bench *b, const struct t4_op *ops, size_t n, uint64_t flushed,
                 bool sync);
/* Return NULL after a complaint if the call fails. */
struct t4_snap *bench_snap(struct bench *b);
struct t4_iter *bench_iter(struct bench *b, struct t4_snap *s);
bool bench_flushed(struct bench *b, uint64_t due);
/*
 * Checks that the key has this value in the snapshot; expected.data NULL: it is absent.
 */
bool bench_get(struct bench *b, struct t4_snap *s, struct t4_slice key,
               struct t4_slice expected);
/* Calls defragment() until it is done.  If the engine lacks it, it is done at once. */
bool bench_defragment(struct bench *b);

/* --- against the reference (engine_model.c) ----------------------------------------- */

/* --- parts -------------------------------------------------------------------------- */

void check_engine(struct bench *b);     /* engine.c: runs all parts for an engine */
void engine_contract(struct bench *b);  /* engine_contract.c: writes, sizes, stats */
void engine_snapshots(struct bench *b); /* engine_snapshots.c */
void engine_iterators(struct bench *b); /* engine_snapshots.c: order, ends, slices */
void engine_model(struct bench *b);     /* engine_model.c */
void engine_races(struct bench *b);     /* engine_races.c */
void engine_faults(struct bench *b);    /* engine_faults.c */
void engine_hygiene(struct bench *b);   /* engine_hygiene.c */
/*
 * engine_crash.c: runs in the process that never loads the plugin, and forks its own
 * children.
 */
void engine_crash(struct bench *b);
/* engine_races.c: a process reads what another one writes; runs like engine_crash(). */
void engine_reading(struct bench *b);

void check_auth(struct bench *b); /* auth.c: runs all parts for an auth role */
/* Loads the plugin and fills in b->auth.  Returns false after reporting an error. */
bool bench_load_auth(struct bench *b);
/* Runs fn on several threads at once, each with its own copy of the bench and seed. */
void bench_in_threads(struct bench *b, void (*fn)(struct bench *, void *), void *arg);
void auth_passwords(struct bench *b); /* auth_passwords.c */
void auth_rights(struct bench *b);    /* auth_rights.c */

void check_format(struct bench *b); /* format.c */

/* --- processes (bench.c) ------------------------------------------------------------ */

/* Runs a part in a child, and reports a crash or hang of the `subject`. */
void bench_part(struct bench *b, const char *what, const char *subject,
                void (*part)(struct bench *));
void bench_unload(struct bench *b); /* and reports leaks */
/*
 * Runs `fn` in a child.  False: signal *killed ended it (0: it exited with a wrong
 * status).  bench_child_start() does not wait for the child.
 */
bool bench_child(struct bench *b, void (*fn)(struct bench *), int *killed);
int bench_child_start(struct bench *b, void (*fn)(struct bench *));

#endif
