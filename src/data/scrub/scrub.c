/*
 * scrub.c - schedules checks and passes, confirms their findings, and saves the progress.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdatomic.h>
#include <stdio.h>

#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/scrub/inventory_int.h"
#include "format/unreadable.h"
#include "plugin/object/guest.h"
#include "plugin/object/seal.h"

#define STRIKES 3u
#define CONFIRM_NS SECOND
#define REQUEST_BYTES 16384u /* what a request costs besides its bytes */

/* The checks of what a recovery needs, or those of everything. */
struct series {
    uint64_t due_ns;
    uint64_t pause_ns;   /* during a loss; it doubles */
    uint64_t failing_ns; /* since when; 0: the last one succeeded */
};

struct scrub {
    struct scrub_options options;
    struct series needed, all;
    struct buffer faults;   /* of struct fault */
    struct buffer suspects; /* keys for the next check of everything to read */
    bool is_loaded, has_checked, may_save, must_save, wants_pass;
    uint64_t rest_until_ns; /* for the rate */
    uint64_t retry_ns, retry_pause_ns, saved_ns, unhurried_until_ns;

    struct inventory *pass; /* while one is under way */
    size_t next;
    uint64_t pass_ns, pass_failing_ns; /* when it began; as in struct series */
    uint64_t finished_ms, bytes;
    char after[SCRUB_KEY_BYTES];
};

static const struct fault *
faults_of(const struct scrub *s, size_t *n)
{
    *n = s->faults.len / sizeof(struct fault);
    return (const void *)s->faults.data;
}

/* Books the work after it is done, so one step is the largest burst. */
static void
pay(struct scrub *s, struct inventory *v)
{
    uint64_t cost = v->bytes + v->requests * REQUEST_BYTES;
    uint64_t ns = (uint64_t)((double)cost / (double)s->options.set.rate * 1e9);
    uint64_t now = env_now_ns(s->options.env), spent = *s->options.spent_until_ns;

    do
        s->rest_until_ns = (spent > now ? spent : now) + ns;
    while (!atomic_compare_exchange_weak(s->options.spent_until_ns, &spent,
                                         s->rest_until_ns));
    s->bytes += v->bytes;
    v->bytes = v->requests = 0;
}

/* --- suspects, and the record ------------------------------------------------------- */

static bool
is_suspect(const struct scrub *s, const char *key)
{
    size_t n;
    const struct fault *f = faults_of(s, &n);

    for (size_t i = 0; i < n; i++)
        if (strcmp(f[i].suspect, key) == 0)
            return true;
    for (size_t at = 0; at < s->suspects.len; at += SCRUB_KEY_BYTES)
        if (strcmp((const char *)s->suspects.data + at, key) == 0)
            return true;
    return false;
}

static bool
suspect(struct scrub *s, const char key[SCRUB_KEY_BYTES])
{
    bool is_new = !is_suspect(s, key) &&
                  s->suspects.len / SCRUB_KEY_BYTES < (size_t)4 * SCRUB_SUSPECTS_MAX;

    if (is_new)
        buffer_append(&s->suspects, key, SCRUB_KEY_BYTES);
    return is_new;
}

static t4_status
load_from(struct scrub *s, struct branch_folder folder, struct scrub_record *r,
          struct error *error)
{
    struct buffer text = {0};
    t4_status status = scrub_get_hint(&s->options, folder, SCRUB_KEY, &text, error);

    scrub_record_decode(buffer_slice(&text), r);
    for (uint32_t i = 0; i < r->n; i++)
        suspect(s, r->suspect[i]);
    buffer_free(&text);
    return status;
}

/* A hosted branch learns from its ancestors' records which of their files are damaged. */
static t4_status
load(struct scrub *s, struct error *error)
{
    struct scrub_record r = {0};
    const struct ancestry *a;
    t4_status status = T4_OK;

    if (s->options.is_hosted && object_ancestry(s->options.store, &a, error) == T4_OK)
        for (size_t i = 0; i < a->n && status == T4_OK; i++)
            status = load_from(s, ancestry_owner(a, a->step[i].term), &r, error);
    if (status != T4_OK || s->is_loaded)
        return status;
    status = load_from(s, object_folder(s->options.store), &r, error);
    s->is_loaded = status == T4_OK;
    s->finished_ms = r.finished_ms;
    memcpy(s->after, r.after, sizeof s->after);
    s->must_save = r.n > 0;
    if (r.n > 0)
        s->all.due_ns = 0;
    return status;
}

t4_status
scrub_put(struct object_store *store, const char *key, struct t4_slice body,
          uint64_t timeout_ns)
{
    struct t4_put request = {.size = sizeof request, .key = slice_str(key), .body = body};
    /* Leave nothing in the prefix of a database that has been deleted meanwhile. */
    t4_status status =
        object_head(store, slice_str(MANIFEST_KEY), OBJECT_ONCE(timeout_ns), NULL, NULL);

    return status == T4_OK
               ? object_put(store, &request, OBJECT_ONCE(timeout_ns), NULL, NULL)
               : status;
}

/* A write that fails only makes the next leader repeat some reads. */
static void
save(struct scrub *s)
{
    struct scrub_record r = {.finished_ms = s->finished_ms};
    struct buffer text = {0};
    size_t n;
    const struct fault *f = faults_of(s, &n);

    memcpy(r.after, s->after, sizeof r.after);
    for (; r.n < smaller(n, SCRUB_SUSPECTS_MAX); r.n++)
        memcpy(r.suspect[r.n], f[r.n].suspect, SCRUB_KEY_BYTES);
    for (size_t at = 0; at < s->suspects.len && r.n < SCRUB_SUSPECTS_MAX;
         at += SCRUB_KEY_BYTES)
        memcpy(r.suspect[r.n++], s->suspects.data + at, SCRUB_KEY_BYTES);
    scrub_record_encode(&text, &r);
    (void)scrub_put(s->options.store, SCRUB_KEY, buffer_slice(&text),
                    s->options.timeout_ns);
    buffer_free(&text);
    s->must_save = false;
    s->saved_ns = env_now_ns(s->options.env);
}

/* --- a check ------------------------------------------------------------------------ */

static const struct fault *
find_fault(const struct fault *f, size_t n, const char *key)
{
    for (size_t i = 0; i < n; i++)
        if (strcmp(f[i].damage.key, key) == 0)
            return &f[i];
    return NULL;
}

/* Only the seal plugin has that key, and it stores it in place of an empty body. */
static void
repair(struct scrub *s, const struct store_damage *d)
{
    const struct scrub_options *o = &s->options;
    struct object_store *root = object_view(o->store, (struct branch_folder){0, 0});

    if (strcmp(d->key, SEAL_NAMES_KEY) == 0)
        (void)scrub_put(root, d->key, slice_str(""), o->timeout_ns);
    else if (o->repair != NULL)
        o->repair(o->arg, d);
    object_close(root);
}

/* Appends the faults of one level that this check has found. */
static void
take_faults(struct scrub *s, struct inventory *v, bool is_needed, struct buffer *out)
{
    size_t n;
    const struct fault *old = faults_of(s, &n);
    bool is_refused = false;

    /* Whatever made one unreadable has probably hit more than we track. */
    for (size_t i = 0; i < n; i++)
        s->wants_pass |= old[i].is_unreadable && old[i].strikes >= STRIKES &&
                         old[i].damage.is_needed == is_needed &&
                         find_fault(v->fault, v->n_faults, old[i].damage.key) == NULL;
    for (struct fault *f = v->fault; f < v->fault + v->n_faults; f++) {
        const struct fault *before = find_fault(old, n, f->damage.key);

        if (f->damage.is_needed != is_needed)
            continue;
        f->strikes = before != NULL ? before->strikes + 1 : 1;
        s->must_save |= f->strikes == STRIKES;
        buffer_append(out, f, sizeof *f);
        is_refused |= f->is_unreadable && f->strikes == STRIKES;
        /* A repair could only give up history that a restore from the archive would keep. */
        if (f->strikes >= STRIKES && s->options.end_slot != NULL && !f->is_unreadable)
            repair(s, &f->damage);
    }
    if (is_refused)
        LOG_WARN("the object store refuses to return some objects", "reason",
                 v->refusal.message, "hint", v->refusal.hint, NULL);
}

/*
 * Each series decides about the faults of one level, and passes the others on.  So a mass of
 * lost history can neither hide a loss that matters more, nor delay its end.
 */
static void
replace_faults(struct scrub *s, struct inventory *v)
{
    struct series *other = v->with_history ? &s->needed : &s->all;
    bool is_needed = !v->with_history;
    struct buffer before = s->faults, next = {0};
    size_t n;
    const struct fault *old = faults_of(s, &n);

    if (is_needed)
        take_faults(s, v, true, &next);
    for (size_t i = 0; i < n; i++)
        if (old[i].damage.is_needed != is_needed)
            buffer_append(&next, &old[i], sizeof *old);
    if (!is_needed) {
        take_faults(s, v, false, &next);
        buffer_free(&s->suspects);
    }
    s->faults = next;
    for (uint32_t i = 0; i < v->n_faults; i++)
        if (suspect(s, v->fault[i].suspect))
            other->due_ns = 0;
    for (size_t i = 0; i < n; i++) {
        if (old[i].strikes < STRIKES && old[i].damage.is_missing)
            continue;
        s->must_save |= !is_suspect(s, old[i].suspect);
        if (is_needed && suspect(s, old[i].suspect)) /* it may be history now */
            other->due_ns = 0;
    }
    buffer_free(&before);
}

static void
schedule(struct scrub *s, struct series *series)
{
    uint64_t now = env_now_ns(s->options.env), interval = s->options.set.interval_ns;
    bool is_needed = series == &s->needed;
    unsigned strikes = UINT32_MAX;
    size_t n;
    const struct fault *f = faults_of(s, &n);

    for (size_t i = 0; i < n; i++)
        if (f[i].damage.is_needed == is_needed && f[i].strikes < strikes)
            strikes = f[i].strikes;
    series->pause_ns = strikes <= STRIKES
                           ? CONFIRM_NS
                           : smaller(2 * series->pause_ns, is_needed ? MINUTE : HOUR);
    series->due_ns =
        is_needed && interval > 0 ? now + smaller(interval, HOUR) : UINT64_MAX;
    if (strikes < STRIKES)
        series->due_ns = now + CONFIRM_NS;
    else if (strikes != UINT32_MAX)
        series->due_ns = smaller(series->due_ns, now + series->pause_ns);
}

/* Reads what no listing shows, and what was wrong before.  The caller frees the result. */
static struct inventory *
check(struct scrub *s, struct series *series)
{
    struct inventory *v = inventory_take(&s->options, series == &s->all);

    if (v->status == T4_OK)
        v->status = load(s, &v->error);
    for (size_t i = 0; i < v->n; i++)
        if (!v->item[i].is_listed || is_suspect(s, v->item[i].key))
            inventory_read(v, &v->item[i]);
    pay(s, v);
    if (v->status != T4_OK)
        return v;
    replace_faults(s, v);
    schedule(s, series);
    s->has_checked = true;
    s->may_save = !s->options.is_brief && (!v->is_retired || v->n > 0);
    for (uint32_t i = 0; i < v->n_faults; i++) /* the prefix may not be ours any more */
        s->may_save &=
            v->fault[i].damage.kind != DAMAGED_RECORD || !v->fault[i].damage.is_needed;
    return v;
}

/* --- a pass ------------------------------------------------------------------------- */

static uint64_t
pass_at(const struct scrub *s, uint64_t now)
{
    uint64_t interval_ms = s->options.set.interval_ns / MILLISECOND,
             ms = env_wall_ms(s->options.env);
    /* A time in the future must not put it off for ever. */
    uint64_t age_ms = ms > s->finished_ms ? ms - s->finished_ms : s->finished_ms - ms;

    if (interval_ms == 0 || s->options.is_brief)
        return UINT64_MAX;
    if (s->pass != NULL || s->wants_pass || s->after[0] != '\0' || age_ms >= interval_ms)
        return 0;
    return now + (interval_ms - age_ms) * MILLISECOND;
}

static bool
skips(const struct scrub *s, const struct item *item)
{
    return strcmp(item->key, s->after) <= 0 ||
           (item->is_inherited && s->options.is_hosted);
}

/* The inventory is old by now, so a missing item says nothing.  Checks find those. */
static void
read_next(struct scrub *s, struct inventory *v)
{
    while (s->next < v->n && skips(s, &v->item[s->next]))
        s->next++;
    v->n_faults = 0;
    v->status = T4_OK;
    if (s->next == v->n) {
        s->pass = NULL;
        s->after[0] = '\0';
        s->finished_ms = env_wall_ms(s->options.env);
        s->must_save = true;
        return;
    }
    inventory_read(v, &v->item[s->next]);
    pay(s, v);
    if (v->status != T4_OK)
        return;
    memcpy(s->after, v->item[s->next].key, sizeof s->after);
    for (const struct fault *f = v->fault; f < v->fault + v->n_faults; f++)
        if ((!f->damage.is_missing || strcmp(f->damage.key, s->after) != 0) &&
            suspect(s, f->suspect))
            s->needed.due_ns = s->all.due_ns = 0;
    s->must_save |= env_now_ns(s->options.env) - s->saved_ns >=
                    smaller(MINUTE, s->options.set.interval_ns);
}

/* --- the interface ------------------------------------------------------------------ */

static uint64_t
within_rate(const struct scrub *s, uint64_t at)
{
    return at > s->rest_until_ns ? at : s->rest_until_ns;
}

/* Clients may be waiting for a loss to end, so its checks do not wait for the rate. */
static uint64_t
needed_at(const struct scrub *s)
{
    size_t n;
    const struct fault *f = faults_of(s, &n);

    return s->needed.due_ns == 0 || (n > 0 && f->damage.is_needed)
               ? s->needed.due_ns
               : within_rate(s, s->needed.due_ns);
}

static uint64_t
all_at(const struct scrub *s)
{
    return s->options.is_brief ? UINT64_MAX : within_rate(s, s->all.due_ns);
}

static t4_status
work(struct scrub *s, uint64_t now)
{
    struct inventory *v = s->pass;
    uint64_t *failing_ns = &s->pass_failing_ns;
    t4_status status;

    if (needed_at(s) <= now) {
        failing_ns = &s->needed.failing_ns;
        v = check(s, &s->needed);
        /* At a low rate, checks must leave room for the pass. */
        if (v->status == T4_OK && s->faults.len == 0 && s->needed.due_ns != UINT64_MAX)
            s->needed.due_ns += s->rest_until_ns - now;
    } else if (all_at(s) <= now) {
        failing_ns = &s->all.failing_ns;
        v = check(s, &s->all);
    } else if (within_rate(s, pass_at(s, now)) > now) {
        return T4_OK;
    } else if (v != NULL) {
        read_next(s, v);
    } else if ((v = check(s, &s->all))->status == T4_OK) {
        s->pass = v;
        s->pass_ns = now;
        s->next = 0;
        s->wants_pass = false;
    }
    status = v->status;
    if (status == T4_OK || *failing_ns == 0)
        *failing_ns = status == T4_OK ? 0 : now;
    s->retry_pause_ns =
        status == T4_OK ? 0 : smaller(2 * s->retry_pause_ns + CONFIRM_NS, MINUTE);
    s->retry_ns = env_now_ns(s->options.env) + s->retry_pause_ns;
    if (s->retry_pause_ns > MINUTE / 2 && s->retry_pause_ns < MINUTE) /* once */
        LOG_WARN("cannot scrub the object store; trying again", "reason",
                 v->error.message, NULL);
    if (v != s->pass)
        inventory_free(v);
    if (status == T4_OK && s->must_save && s->may_save)
        save(s);
    return status;
}

static bool
is_stuck(const struct scrub *s, uint64_t now)
{
    const uint64_t since[] = {s->needed.failing_ns, s->all.failing_ns,
                              pass_at(s, now) == 0 ? s->pass_failing_ns : 0};
    uint64_t interval = s->options.set.interval_ns;

    for (size_t i = 0; i < sizeof since / sizeof *since; i++)
        if (since[i] != 0 && now - since[i] > scrub_grace_ns(interval))
            return true;
    return s->pass != NULL && now - s->pass_ns > scrub_patience_ns(interval);
}

static void
describe(const struct scrub *s, struct scrub_view *out)
{
    const struct fault *first = NULL;
    size_t n, lost = 0;
    const struct fault *f = faults_of(s, &n);
    char more[48] = "";

    out->is_certain = s->has_checked && s->retry_pause_ns == 0 &&
                      (!s->options.lacks_history || s->all.due_ns != 0);
    for (size_t i = 0; i < n; i++) {
        out->is_certain &= f[i].strikes >= STRIKES ||
                           (!f[i].damage.is_needed && !s->options.lacks_history);
        if (f[i].strikes < STRIKES)
            continue;
        if (lost++ == 0) /* needed ones come first */
            first = &f[i];
        out->lacks_record |= f[i].damage.kind == DAMAGED_RECORD;
    }
    out->is_idle = out->is_certain && lost == n && s->needed.due_ns != 0 &&
                   (s->options.is_brief || s->all.due_ns != 0) && pass_at(s, 1) != 0;
    if (first == NULL)
        return;
    if (lost > 1)
        snprintf(more, sizeof more, " (and at least %zu more)", lost - 1);
    out->loss.level = first->damage.is_needed ? LOSS_OF_RECOVERY : LOSS_OF_HISTORY;
    snprintf(out->loss.what, sizeof out->loss.what, "%s%s is %s%s", first->damage.key,
             first->damage.key[strlen(first->damage.key) - 1] == '-' ? "*" : "",
             first->is_unreadable       ? UNREADABLE
             : first->damage.is_missing ? "missing"
                                        : "damaged",
             more);
}

uint64_t
scrub_step(struct scrub *s, struct scrub_view *out)
{
    uint64_t now = env_now_ns(s->options.env), at;

    *out = (struct scrub_view){0};
    s->bytes = 0;
    object_work_in_background(true);
    if (now >= s->retry_ns)
        out->status = work(s, now);
    object_work_in_background(false);
    describe(s, out);
    /* Clients wait for the end of a worse loss, so that must not wait for the history. */
    s->options.lacks_history &= !out->is_certain && out->loss.level != LOSS_OF_RECOVERY;
    out->finished_ms = s->finished_ms;
    out->bytes = s->bytes;
    now = env_now_ns(s->options.env);
    out->is_stuck = is_stuck(s, now);
    at = smaller(smaller(needed_at(s), all_at(s)), within_rate(s, pass_at(s, now)));
    if (at < s->retry_ns)
        at = s->retry_ns;
    return at == UINT64_MAX ? at : at > now ? at - now : 0;
}

void
scrub_hurry(struct scrub *s, bool reads_all)
{
    uint64_t now = env_now_ns(s->options.env);

    /* Confirmations keep their distance. */
    if (s->needed.due_ns > now + CONFIRM_NS)
        s->needed.due_ns = 0;
    if (s->faults.len > 0 && s->all.due_ns > now + CONFIRM_NS)
        s->all.due_ns = now;
    s->retry_ns = 0;
    if (reads_all && now >= s->unhurried_until_ns) {
        s->wants_pass = true;
        s->unhurried_until_ns = now + HOUR;
    }
}

struct scrub *
scrub_new(const struct scrub_options *options)
{
    struct scrub *s = mem_zalloc(sizeof *s);

    s->options = *options;
    s->all.due_ns = options->lacks_history ? 0 : UINT64_MAX;
    s->saved_ns = env_now_ns(options->env);
    return s;
}

void
scrub_free(struct scrub *s)
{
    if (s == NULL)
        return;
    inventory_free(s->pass);
    buffer_free(&s->faults);
    buffer_free(&s->suspects);
    mem_free(s);
}
