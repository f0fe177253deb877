/*
 * script_int.h - shared by the files of this folder: interpreters, and one run of a script.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRIPT_SCRIPT_INT_H
#define SCRIPT_SCRIPT_INT_H

#include "base/env/thread.h"
#include "data/script/work.h"
#include "plugin/plugin.h"

#define LANGUAGES_MAX 8u
#define PROGRAMS_MAX 64u /* compiled modules that one interpreter keeps */

/* What a polling thread spends on a function before it leaves it to a worker. */
#define BRIEF_FUEL 50000u
#define BRIEF_NS 1000000u
#define BRIEF_KEYS 256u

struct program {
    uint64_t serial; /* of the catalog; 0: a free slot */
    size_t module;   /* its position there */
    struct t4_program *code;
    int64_t *entries; /* for each item of the module; -1: compiling did not report it */
};

struct interpreter {
    struct interpreter *next;
    struct language *language;
    struct t4_vm *vm;
    struct program programs[PROGRAMS_MAX];
};

struct language {
    char name[SCRIPT_NAME_MAX + 1];
    struct plugin *plugin;
    struct t4_language_ops ops;
    struct interpreter *idle; /* [runtime.lock] */
};

struct script_runtime {
    struct script_options options; /* [const] */
    char *plugin_dir;
    uint64_t salt; /* [const] keeps our unique ids apart from other servers' */
    _Atomic int64_t clock_us, last_id_us;
    _Atomic uint64_t log_window; /* limits the rate of log lines */

    struct mutex loading; /* held while a plugin loads */
    struct language languages[LANGUAGES_MAX];
    _Atomic uint32_t n_languages; /* [written with loading] */

    struct mutex lock;
    struct t4_session *running;    /* [lock] */
    struct script_ticket *tickets; /* [lock] the open ones */
    struct script_tally *tallies;  /* [lock] the list only grows, at its front */
    uint32_t n_tallies;            /* [lock] */
    uint64_t last_id;              /* [lock] */
    _Atomic bool stopped;          /* [written with lock] */
};

/* What a run has learned about the range that begins at `from`.  See hints.c. */
struct range_hint {
    struct buffer from;
    struct buffer gap_end; /* no key exists from `from` up to this one; empty: unknown */
    struct buffer
        keys;       /* that a descending scan has yet to return, each before its length */
    uint64_t worth; /* the steps that it saves */
    uint64_t prepaid; /* keys that were counted as reads, but not returned */
};
#define HINTS_MAX 8u

/* One compilation or run.  The caller sets the first four members. */
struct t4_session {
    struct script_work *work;
    const struct script_module *module;
    const struct script_item *item; /* NULL: it only compiles */
    bool brief;
    bool is_conditional; /* the call has if_revision, so all its reads are recorded */

    struct t4_session *next; /* [runtime.lock] */
    uint64_t began_ns;
    int32_t killed;
    struct interpreter *interpreter;
    struct t4_call call;
    enum etcd_error error; /* why a callback failed */

    struct buffer *declarations; /* compiling for a load: the module's record */
    int64_t *entries;            /* compiling for a run */
    /* Compiling for a load: receives likely mistakes. */
    void (*warning)(struct t4_session *, uint32_t line, const char *message);
    /* Compiling for a load.  False: the module gets an empty one instead of this. */
    bool (*may_require)(struct t4_session *, struct t4_slice name);

    uint64_t n_reads, n_writes;
    int64_t usable_lease;     /* the last one found to have no key outside keys= */
    struct buffer rows, keys; /* results of the last callback */
    char text[48];
    struct range_hint *hints; /* HINTS_MAX of them, or NULL */

    /* The outcome. */
    uint64_t fuel, ran_ns;
    bool left_its_keys;    /* it tried to use one outside keys= */
    bool refused;          /* by fail() */
    bool changed;          /* a trigger replaced the value ... */
    struct t4_slice value; /* ... with this one */
};

/* work.c */
/* Allocates the work's report if needed, for failure_set(). */
struct failure_report *work_failure(struct script_work *w);
#define WORK_FAIL(w, ...) failure_set(work_failure(w), __VA_ARGS__)
enum etcd_error work_retry(struct script_work *w, enum script_retry where);
/* Moves an encoded message into `out`, as a field. */
void work_add_field(struct buffer *out, uint32_t field, struct chain *message);
/* Counts a write against the limits of the request. */
enum etcd_error work_charge(struct script_work *w, size_t key_bytes, size_t value_bytes);
const char *event_name(uint32_t event);
/* The start of a key or a name, for messages. */
struct t4_slice abridged(struct t4_slice text);

/* Has the caller this permission?  The answer is not a refusal, so nothing records it. */
bool work_caller_may(struct script_work *w, uint32_t access, struct t4_slice key,
                     struct t4_slice range_end);
/* False if a dry run must not show what this run of a trigger did. */
bool work_shows_run(const struct t4_session *s);

/* runtime.c */
/* Borrows an interpreter, and lists the session as running. */
enum etcd_error runtime_enter(struct t4_session *s);
/* Undoes that.  Returns the session's final result: a late kill still counts. */
enum etcd_error runtime_leave(struct t4_session *s, enum etcd_error error);
void runtime_free_program(struct interpreter *i, struct program *p);

/* tally.c.  Dry runs do not count. */
void tally_run(const struct t4_session *s);
/* Counts, keeps and logs the failure of a broken script. */
void tally_error(const struct t4_session *s);
/* A function or a trigger, as it was when it failed. */
struct error_origin {
    struct t4_slice title, keys;    /* the latter from its module's header */
    struct t4_slice key, range_end; /* of a trigger; both are empty for a function */
};
/* Appends ErrorsResponse.errors for the wanted functions and triggers. */
void tally_list_errors(struct script_runtime *rt,
                       bool (*is_wanted)(void *arg, const struct error_origin *),
                       void *arg, struct chain *out);
/* False if scripts have written too many lines to the server's log lately. */
bool runtime_may_log(struct script_runtime *rt);
void tallies_free(struct script_runtime *rt);

/* wait.c */
/* Makes the function run again after `us` at the latest, if it waits. */
void wait_at_most(struct script_work *w, uint64_t us);
/* Appends the Wait of a CallResponse. */
void wait_encode(const struct script_work *w, struct chain *out);

/* hints.c */
/* NULL if there is none. */
struct range_hint *hint_find(struct t4_session *s, struct t4_slice from);
/* Notes that no key exists from `from` up to `end`, after a scan has passed that many. */
void hint_note_gap(struct t4_session *s, struct t4_slice from, struct t4_slice end,
                   uint64_t passed);
void hint_note_put(struct t4_session *s, struct t4_slice key);
/* Notes the rows, in ascending order, that a descending scan has read but not returned. */
void hint_note_rows(struct t4_session *s, struct t4_slice from, const struct t4_row *rows,
                    size_t n);
/* Drops the keys that are not below `end`, and n more.  Returns the last of those, or `from`. */
struct t4_slice hint_step_back(struct range_hint *h, struct t4_slice end, size_t n);
uint64_t hints_bytes(const struct t4_session *s);
void hints_free(struct t4_session *s);

/* host.c */
extern const struct t4_script_host script_host;

/* run.c */
/* Compiles the session's module, and appends what it declares to s->declarations. */
enum etcd_error run_compile(struct t4_session *s);
/* Runs the session's item.  The caller sets the arguments in *run. */
enum etcd_error run_item(struct t4_session *s, struct t4_run *run);

/* manage.c */
/* Checks the request's if_version. */
enum etcd_error manage_check_version(struct script_work *w,
                                     const struct script_request *r,
                                     const struct script_module *m);
/* Checks the dry run of a call, and makes w->draft if the request has a source. */
enum etcd_error manage_prepare_dry_run(struct script_work *w,
                                       const struct script_request *r);

#endif
