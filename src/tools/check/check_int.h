/*
 * check_int.h - shared by the tests: TAP, a store under test, calls to it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECK_CHECK_INT_H
#define CHECK_CHECK_INT_H

#include "base/buffer.h"
#include "plugin/object/object.h"
#include "tools/check/check.h"

#define CHECK_KEY_MAX 1024

/* --- TAP (tap.c) -------------------------------------------------------------------- */

/* The set-ups that a failed check puts at risk, from the mildest to the worst. */
enum harm {
    HARM_NONE,    /* t4 has no such keys */
    HARM_CLUSTER, /* only a second writer can do damage */
    HARM_ALL
};

struct check {
    const struct check_options *options;
    unsigned count, failed;
    /* The rest is for the verdict on an object store. */
    bool has_verdict;
    enum harm at_stake; /* in the checks that are running now */
    enum harm worst;    /* of the failed checks */
    bool is_in_doubt;   /* an inconclusive failure came before any proof of HARM_ALL */
};

/* Writes one line and returns `good`. */
bool check_ok(struct check *c, bool good, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void check_note(struct check *c, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void check_skip(struct check *c, const char *what, const char *why);
bool check_done(struct check *c); /* writes the plan; true: no check failed */
/* Call it before reporting a failure that says nothing about the store, such as an outage. */
void check_doubt(struct check *c);

struct verdict { /* verdict.c */
    const char *name, *text;
    const char *untested; /* what a good verdict takes for granted, or NULL */
};

struct verdict check_verdict(const struct check *c);

/* --- a store under test (store.c) --------------------------------------------------- */

struct world {
    struct check *check;
    const char *url;
    struct object_store *store;
    const struct t4_object_ops *ops;
    struct t4_store *handle;
    char prefix[64]; /* ends with '/'; all keys are below it */
};

/* The result of one call.  Only a get needs check_answer_free(). */
struct answer {
    t4_status status;
    struct error error;
    struct t4_object_info info;
    struct buffer body;
};

void check_answer_free(struct answer *a);
bool world_open(struct world *w, struct check *c, const char *url);
void world_close(struct world *w);
/*
 * Removes everything below the prefix.  If that fails, writes a note and returns false.
 */
bool world_clear(struct world *w);

/* Returns a key below the prefix, in the caller's buffer. */
struct t4_slice world_key(const struct world *w, uint8_t buffer[CHECK_KEY_MAX],
                          struct t4_slice name);

/*
 * These call the table directly, so they return the plugin's own statuses.  `name` is
 * below the prefix.  Every call has a deadline of 60 s.
 */
t4_status world_put_if(struct world *w, struct answer *a, const char *name,
                       struct t4_slice body, uint32_t condition, struct t4_slice tag);
t4_status world_put(struct world *w, struct answer *a, const char *name,
                    const char *body);
t4_status world_create(struct world *w, struct answer *a, const char *name,
                       const char *body);
t4_status world_replace(struct world *w, struct answer *a, const char *name,
                        const char *body, const struct t4_object_info *tag_of);
t4_status world_get(struct world *w, struct answer *a, const char *name);
t4_status world_get_range(struct world *w, struct answer *a, const char *name,
                          uint64_t offset, uint64_t length);
t4_status world_head(struct world *w, struct answer *a, const char *name);
t4_status world_remove_one(struct world *w, struct answer *a, const char *name);

struct t4_call check_call(struct answer *a, uint64_t deadline_ns,
                          const int32_t *cancelled);

/* Checks that the answer is `status`; if not, a note shows the answer. */
bool world_answer(struct world *w, const struct answer *a, t4_status status,
                  const char *format, ...) __attribute__((format(printf, 4, 5)));
/* Checks that the object exists with this body. */
bool world_body(struct world *w, const char *name, const char *body, const char *what);
bool check_same_tag(const struct t4_object_info *a, const struct t4_object_info *b);

/* Lists the names below the prefix, each with '\n' at its end. */
t4_status world_list_names(struct world *w, struct answer *a, const char *prefix,
                           const char *after, uint32_t max, struct buffer *names,
                           size_t *n);

/* --- parts -------------------------------------------------------------------------- */

void check_descriptor(struct check *c, struct plugin *p);
void check_objects(struct world *w); /* objects.c: single calls and conditions */
void check_keys(struct world *w);    /* keys.c */
void check_listing(struct world *w); /* listing.c */
void check_races(struct world *w);   /* races.c */
void check_limits(struct world *w);  /* limits.c: deadlines, cancelling, large bodies */
void check_answers(struct check *c, const char *url); /* answers.c: through fault+ */
void check_cycles(struct check *c, const char *url);  /* cycles.c: open and close */
/* Counts the entries of a folder such as /proc/self/fd, including "." and "..". */
unsigned check_entries(const char *path);
/* Checks that no more files and threads exist than these. */
void check_nothing_left(struct check *c, unsigned fds, unsigned threads);

#endif
