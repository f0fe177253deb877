/*
 * probe.c - the probe at start: does this store honour what the protocol relies on?  (I9)
 *
 * Some stores accept If-None-Match and If-Match, and silently ignore them.  On such a
 * store, two servers would overwrite each other's log.  So before the first conditional
 * write, we try every condition, once where it holds and once where it does not.  Several
 * writers also compete for objects (race.c).  The report names the worst flaw that was
 * found.  If there is none, an error that proves nothing (no answer, no permission) is
 * passed on.
 *
 * A start waits for the probe.  So each check has its own scratch object and thread,
 * and none takes more than five round trips.  They pause between their writes only on a store
 * that has throttled one (object_pace()).
 *
 * Some S3 services accept an entity tag only without its quotes.  If the current tag is refused,
 * all checks run again in that form.  The process keeps it only if they show that it is compared.
 *
 * Entry points: object_probe(), object_find_flaw().  They run on any thread, and start some
 * of their own.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/object/probe.h"

#include <stdio.h>
#include <string.h>

#include "base/slice.h"
#include "base/units.h"
#include "plugin/object/object_int.h"

#define ATTEMPTS 4 /* of one check, each with another object */
/* A scratch object of this age belongs to no running test. */
#define LEFTOVER_MS ((int64_t)(24 * HOUR / MILLISECOND))
#define LEFTOVERS_MOST 20u /* that one probe deletes: a few more than it can leave */

struct probe {
    struct object_store *store;
    enum tag_form form;
    struct error *error;
    struct t4_slice key;
    enum store_flaw flaw;
    bool is_reachable;    /* the store has decided one of our puts */
    bool has_written;     /* we have sent one */
    int64_t listed_ms;    /* the object's time in a listing; 0: unknown */
    char tag[T4_TAG_MAX]; /* the object's current tag */
    size_t tag_length;
    char old_tag[T4_TAG_MAX];
    size_t old_tag_length;
};

static t4_status
refuse(struct probe *p, enum store_flaw flaw, const char *what)
{
    p->flaw = flaw;
    error_set(p->error, T4_E_UNSUPPORTED,
              "object store %s does not honour conditions: %s", object_url(p->store),
              what);
    return T4_E_UNSUPPORTED;
}

static t4_status
failed(struct probe *p, t4_status st, const char *what)
{
    if (st == T4_E_UNSUPPORTED)
        p->flaw = FLAW_LACKS_REQUEST;
    p->error->status = st;
    error_wrap(p->error, "probing %s: %s", object_url(p->store), what);
    return st;
}

static t4_status
put(struct probe *p, uint32_t condition, const char *body, const char *tag, size_t n)
{
    const struct t4_put request = {.size = sizeof request,
                                   .condition = condition,
                                   .key = p->key,
                                   .body = slice_str(body),
                                   .if_match = slice_of(tag, n)};
    struct t4_object_info info;
    t4_status st;

    if (p->has_written)
        object_pace(p->store);
    p->has_written = true;
    st = object_put_in_form(p->store, &request, p->form, SCRATCH_POLICY, &info, p->error);
    p->is_reachable |= st == T4_OK || st == T4_E_PRECONDITION;
    if (st == T4_OK) {
        memcpy(p->old_tag, p->tag, p->tag_length);
        p->old_tag_length = p->tag_length;
        memcpy(p->tag, info.tag, info.tag_length);
        p->tag_length = info.tag_length;
    }
    return st;
}

static t4_status
get(struct probe *p, struct buffer *got, struct t4_object_info *info)
{
    return object_get(p->store, p->key, 0, T4_TO_THE_END, 4096, SCRATCH_POLICY, got, info,
                      p->error);
}

/*
 * OK: the object has this body.  UNSUPPORTED: it does not, and the report is `otherwise`.
 */
static t4_status
expect_body(struct probe *p, const char *body, const char *otherwise)
{
    struct t4_object_info info;
    struct buffer got = {0};
    t4_status st = get(p, &got, &info);

    if (st == T4_E_NOTFOUND || st == T4_E_CORRUPT ||
        (st == T4_OK && !slice_equal(buffer_slice(&got), slice_str(body)))) {
        st = refuse(p, FLAW_STALE_READ, otherwise);
    } else if (st != T4_OK) {
        st = failed(p, st, "reading the scratch object");
    } else { /* the next If-Match must use the tag from this answer */
        memcpy(p->tag, info.tag, info.tag_length);
        p->tag_length = info.tag_length;
    }
    buffer_free(&got);
    return st;
}

/* Makes a put that must fail its condition. */
static t4_status
expect_loss(struct probe *p, uint32_t condition, const char *tag, size_t n,
            const char *attempt, enum store_flaw flaw, const char *otherwise)
{
    t4_status st = put(p, condition, "intruder", tag, n);

    if (st == T4_E_PRECONDITION)
        return T4_OK;
    return st == T4_OK ? refuse(p, flaw, otherwise) : failed(p, st, attempt);
}

/* --- the steps ---------------------------------------------------------------------- */

static t4_status
match_absent(struct probe *p)
{
    return expect_loss(p, T4_PUT_IF_MATCH, "\"0123456789abcdef\"", 18,
                       "if-match on an absent object", FLAW_MATCHES_ABSENT,
                       "if-match (If-Match) succeeded on an object that does not exist");
}

/* Gives a cache the chance to remember a 404.  The read after the put is the test. */
static t4_status
read_absent(struct probe *p)
{
    struct buffer got = {0};
    t4_status st = get(p, &got, NULL);

    buffer_free(&got);
    return st == T4_OK || st == T4_E_NOTFOUND ? T4_OK
                                              : failed(p, st, "reading an absent object");
}

static t4_status
create(struct probe *p)
{
    t4_status st = put(p, T4_PUT_IF_ABSENT, "one", NULL, 0);

    if (st == T4_E_PRECONDITION)
        return refuse(p, FLAW_REFUSES_CREATE,
                      "create-if-absent (If-None-Match: *) of a new object was refused");
    return st == T4_OK ? T4_OK : failed(p, st, "create-if-absent");
}

static t4_status
create_again(struct probe *p)
{
    return expect_loss(
        p, T4_PUT_IF_ABSENT, NULL, 0, "create-if-absent, the second time",
        FLAW_IGNORES_ABSENT,
        "create-if-absent (If-None-Match: *) succeeded twice for one object");
}

static t4_status
read_created(struct probe *p)
{
    return expect_body(p, "one",
                       "an object could not be read back right after create-if-absent "
                       "(read-after-write)");
}

static t4_status
match_fresh(struct probe *p)
{
    t4_status st = put(p, T4_PUT_IF_MATCH, "two", p->tag, p->tag_length);

    if (st == T4_E_PRECONDITION)
        return refuse(p, FLAW_REFUSES_MATCH,
                      "if-match (If-Match) with the object's current tag was refused");
    if (st != T4_OK)
        return failed(p, st, "if-match with a fresh tag");
    if (p->old_tag_length == p->tag_length &&
        memcmp(p->old_tag, p->tag, p->tag_length) == 0)
        return refuse(p, FLAW_KEEPS_TAG, "the tag did not change when the object did");
    return T4_OK;
}

static t4_status
match_stale(struct probe *p)
{
    return expect_loss(p, T4_PUT_IF_MATCH, p->old_tag, p->old_tag_length,
                       "if-match with a stale tag", FLAW_IGNORES_MATCH,
                       "if-match (If-Match) with a stale tag succeeded");
}

static t4_status
read_replaced(struct probe *p)
{
    return expect_body(p, "two",
                       "a replaced object could not be read back right after if-match "
                       "(read-after-write)");
}

struct seen {
    struct t4_slice key;
    unsigned times;
    int64_t modified_ms;
};

static t4_status
note(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct seen *s = arg;

    if (slice_equal(key, s->key)) {
        s->times++;
        s->modified_ms = info->modified_ms;
    }
    return T4_OK;
}

static t4_status
list(struct probe *p)
{
    struct seen seen = {.key = p->key};
    t4_status st = object_list(p->store, p->key, slice_of(NULL, 0), 10, SCRATCH_POLICY,
                               note, &seen, p->error);

    if (st != T4_OK)
        return failed(p, st, "listing");
    p->listed_ms = seen.modified_ms;
    return seen.times == 1 ? T4_OK
                           : refuse(p, FLAW_STALE_LIST,
                                    "an object was not listed right after it was written "
                                    "(list-after-write)");
}

bool
object_is_scratch(struct t4_slice key)
{
    return slice_has_prefix(key, slice_str(PROBE_PREFIX "probe-")) ||
           slice_has_prefix(key, slice_str(PROBE_PREFIX "race-")) ||
           slice_has_prefix(key, slice_str(PROBE_PREFIX "member-"));
}

struct leftovers {
    int64_t before_ms;
    struct t4_slice key[LEFTOVERS_MOST];
    char room[LEFTOVERS_MOST][64];
    size_t n;
};

static t4_status
note_leftover(void *leftovers, struct t4_slice key, const struct t4_object_info *info)
{
    struct leftovers *l = leftovers;

    if (object_is_scratch(key) && key.len <= sizeof *l->room && info->modified_ms > 0 &&
        info->modified_ms < l->before_ms) {
        l->key[l->n] = slice_of(memcpy(l->room[l->n], key.data, key.len), key.len);
        l->n++;
    }
    return l->n < LEFTOVERS_MOST ? T4_OK : OBJECT_ENOUGH;
}

/*
 * Deletes what a crash or an outage has kept earlier tests from deleting.  Both times come from the
 * store's listings, so our own clock does not matter.  A failure says nothing about the store.
 */
static t4_status
sweep(struct probe *p)
{
    struct leftovers l = {.before_ms = p->listed_ms - LEFTOVER_MS};

    if (object_is_scratch(p->key) &&
        object_list(p->store, slice_str(PROBE_PREFIX), slice_of(nullptr, 0), OBJECT_PAGE,
                    OBJECT_ONCE(0), note_leftover, &l, nullptr) == T4_OK)
        (void)object_remove(p->store, l.key, l.n, OBJECT_ONCE(0), nullptr);
    return T4_OK;
}

static t4_status
remove_scratch(struct probe *p)
{
    t4_status st;

    object_pace(p->store);
    st = object_remove(p->store, &p->key, 1, SCRATCH_POLICY, p->error);
    return st == T4_OK ? T4_OK : failed(p, st, "removing the scratch object");
}

/* --- the checks --------------------------------------------------------------------- */

#define CHECKS 5u
#define STEPS 5u

typedef t4_status step_fn(struct probe *p);

/* A read follows each refused put, because the store may have carried it out anyway. */
static step_fn *const STEPS_OF[CHECKS][STEPS] = {
    {match_absent, read_absent, create, read_created, remove_scratch},
    {create, create_again, read_created, remove_scratch},
    /* This one uses the tag of a read, and finds a cache that keeps the old version. */
    {create, read_created, match_fresh, read_replaced, remove_scratch},
    {create, match_fresh, match_stale, read_replaced, remove_scratch},
    {create, match_fresh, list, sweep, remove_scratch},
};

struct check {
    struct object_store *store;
    struct t4_slice prefix;
    enum tag_form form;
    step_fn *const *steps;
    struct thread thread;
    t4_status status;
    enum store_flaw flaw;
    struct error error;
};

/* Makes a name that nobody else uses. */
static void
name_object(struct object_store *s, struct t4_slice prefix, const char *kind,
            struct buffer *key)
{
    char name[64];
    uint8_t id[16];
    size_t n = (size_t)snprintf(name, sizeof name, "%s-", kind);

    s->env->random(s->env->state, id, sizeof id);
    for (size_t i = 0; i < sizeof id; i++)
        n += (size_t)snprintf(name + n, sizeof name - n, "%02x", id[i]);
    buffer_clear(key);
    buffer_append_slice(key, prefix);
    buffer_append(key, name, n);
}

/* Returns true if a single request failed, so that another attempt may succeed. */
static bool
attempt_check(struct check *c)
{
    /* After any failure but BUSY, the check begins again with another object. */
    struct probe p = {.store = c->store, .form = c->form, .error = &c->error};
    struct buffer key = {0};

    name_object(c->store, c->prefix, "probe", &key);
    p.key = buffer_slice(&key);
    c->status = T4_OK;
    for (unsigned i = 0; i < STEPS && c->steps[i] != NULL && c->status == T4_OK; i++)
        c->status = c->steps[i](&p);
    c->flaw = p.flaw;
    if (c->status != T4_OK && p.is_reachable)
        object_pace(c->store);
    if (c->status != T4_OK) /* its result does not change the verdict */
        (void)object_remove(c->store, &p.key, 1,
                            p.is_reachable ? SCRATCH_POLICY : OBJECT_ONCE(0), nullptr);
    buffer_free(&key);
    return c->status == T4_E_UNKNOWN || (c->status == T4_E_UNAVAILABLE && p.is_reachable);
}

static void *
check_main(void *check)
{
    for (unsigned i = 0; i < ATTEMPTS; i++)
        if (!attempt_check(check))
            break;
    return NULL;
}

/* --- the report --------------------------------------------------------------------- */

/* Returns what to do about a flaw, or NULL if the plugin's own hint says that. */
static const char *
advice(const struct object_store *s, enum store_flaw worst)
{
    if (worst == FLAW_LACKS_REQUEST)
        return NULL;
    if (worst == FLAW_STALE_READ || worst == FLAW_STALE_LIST)
        return "if a proxy or a CDN stands before the store, switch off its cache, also "
               "for "
               "404s; otherwise use a store with consistent reads";
    if (worst == FLAW_MATCHES_ABSENT)
        return "a delayed write could bring back a lock that was deleted; use a newer "
               "version of this store, or another store";
    if (worst == FLAW_REFUSES_MATCH && object_url_names(object_url(s), "s3", 2))
        return "remove s3.bare_etags if you have set it; otherwise the store accepts a "
               "tag neither with its quotes nor without them, so use a newer version of "
               "it, or another store";
    return "two servers could overwrite each other's data there; use a store with "
           "conditional writes (If-None-Match and If-Match), or a newer version of this "
           "one";
}

/* A flaw is proof, so it counts for more than a request that failed. */
static const struct check *
worst_of(const struct check checks[CHECKS + 1])
{
    const struct check *worst = checks;

    for (const struct check *c = checks; c <= checks + CHECKS; c++)
        if (worst->status == T4_OK || c->flaw > worst->flaw)
            worst = c;
    ASSERT((worst->flaw != FLAW_NONE) == (worst->status == T4_E_UNSUPPORTED));
    return worst;
}

static t4_status
report(const struct object_store *s, const struct check *worst, enum store_flaw *flaw,
       struct error *error)
{
    const char *hint;

    *flaw = worst->flaw;
    /* The plugin knows the cause.  And the duels may have missed the flaw by chance. */
    if (object_is_unsafe(s, error)) {
        *flaw = *flaw > FLAW_RACES ? *flaw : FLAW_RACES;
        return T4_E_UNSUPPORTED;
    }
    if (worst->status != T4_OK && error != NULL)
        *error = worst->error;
    if (*flaw != FLAW_NONE && (hint = advice(s, *flaw)) != NULL)
        error_hint(error, "%s", hint);
    return worst->status;
}

static void
check_races(struct check *c)
{
    struct probe p = {.store = c->store, .error = &c->error};
    struct buffer name = {0};
    bool lacks_threads = false;
    const char *found;

    name_object(c->store, c->prefix, "race", &name);
    found = object_race(c->store, buffer_slice(&name), c->form, &lacks_threads);
    buffer_free(&name);
    if (found != NULL) {
        c->status = refuse(&p, FLAW_RACES, found);
        c->flaw = p.flaw;
    } else if (lacks_threads) {
        c->status = error_set(&c->error, T4_E_UNAVAILABLE,
                              "cannot start the threads that probe the store");
        error_hint(&c->error, "raise the limit on threads (ulimit -u, TasksMax=)");
    }
}

/* The last check stands for the races. */
static void
run_checks(struct object_store *s, struct t4_slice prefix, enum tag_form form,
           struct check checks[CHECKS + 1])
{
    for (unsigned i = 0; i <= CHECKS; i++)
        checks[i] = (struct check){.store = s, .prefix = prefix, .form = form};
    for (unsigned i = 0; i < CHECKS; i++) {
        checks[i].steps = STEPS_OF[i];
        thread_start_or_run(&checks[i].thread, "t4-probe", check_main, &checks[i]);
    }
    check_races(&checks[CHECKS]);
    for (unsigned i = 0; i < CHECKS; i++)
        thread_join(&checks[i].thread);
}

/* Every check must have come to its end.  The mildest flaws still allow a single server. */
static bool
compares_tags(const struct check checks[CHECKS + 1])
{
    for (const struct check *c = checks; c <= checks + CHECKS; c++)
        if (c->status != T4_OK && (c->flaw == FLAW_NONE || c->flaw > FLAW_RACES))
            return false;
    return true;
}

t4_status
probe_now(struct object_store *s, struct t4_slice prefix, enum store_flaw *worst,
          struct error *error)
{
    struct check checks[CHECKS + 1];
    const struct object_store *probed = object_current(s);
    enum tag_form form = probed->traits->tags == TAGS_BARE ? TAGS_BARE : TAGS_QUOTED;
    t4_status st;

    *worst = FLAW_NONE;
    run_checks(s, prefix, form, checks);
    if (form == TAGS_QUOTED && worst_of(checks)->flaw == FLAW_REFUSES_MATCH &&
        object_url_names(object_url(s), "s3", 2)) {
        form = TAGS_BARE;
        run_checks(s, prefix, form, checks);
    }
    if (object_current(s) != probed)
        return error_set(error, T4_E_UNAVAILABLE, "the store moved during its probe");
    if (form == TAGS_BARE && compares_tags(checks))
        probed->traits->tags = TAGS_BARE;
    st = report(s, worst_of(checks), worst, error);
    if (st == T4_OK)
        s->traits->is_probed = true;
    return st;
}

t4_status
object_find_flaw(struct object_store *s, struct t4_slice prefix, enum store_flaw *worst,
                 struct error *error)
{
    *worst = FLAW_NONE;
    return s->host != NULL && s->traits->is_probed ? T4_OK
                                                   : probe_now(s, prefix, worst, error);
}

t4_status
object_probe(struct object_store *s, struct t4_slice prefix, struct error *error)
{
    enum store_flaw worst;

    return object_find_flaw(s, prefix, &worst, error);
}

t4_status
object_check_rights(struct object_store *s, const char *prefix, bool deletes,
                    struct error *error)
{
    struct error why = {0};
    struct probe p = {.store = s, .form = TAGS_QUOTED, .error = &why};
    struct buffer key = {0};
    bool is_denied;

    name_object(s, slice_str(prefix), "probe", &key);
    p.key = buffer_slice(&key);
    is_denied = put(&p, T4_PUT_IF_ABSENT, "preview", NULL, 0) == T4_E_DENIED;
    if (!is_denied) {
        object_pace(s);
        is_denied =
            object_remove(s, &p.key, 1, &(struct object_policy){.is_scratch = true},
                          &why) == T4_E_DENIED &&
            deletes;
    }
    buffer_free(&key);
    if (!is_denied)
        return T4_OK;
    *error = why;
    error_wrap(error, "the real run would be refused, because it cannot change %s",
               object_url(s));
    return error_hint(error, "run it with credentials that may write there");
}
