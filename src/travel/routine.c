/*
 * routine.c - finds routine writes, and counts them by kind or prefix.  See routine.h.
 *
 * The log has neither old values nor rates, so we remember the most recently written keys.
 * What we know depends only on the mutations since routine_forget().  A scan starts each
 * interval from the same place, and so judges a write the same way on every page.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/routine.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/hash_table.h"
#include "base/memory.h"

#define MEMORY_MAX (16u << 20)
#define PREFIX_MAX 256u

/* What a record is about.  All but the first are named by a directory, up to its last slash. */
enum subject {
    OF_KEY,
    OF_LOCK_CREATIONS, /* of keys that are named after their lease, as etcd's locks are */
    OF_LOCK_EXPIRIES,
    OF_LEADER, /* the user who last took a leased key */
};

struct recent {
    struct hash_link link;
    struct recent *older, *newer;
    enum subject subject;
    int64_t create_revision, mod_revision, version;
    uint64_t time_ms;
    uint64_t user;    /* a hash of the name */
    bool is_leased;   /* so the updates are its creations and expiries, by any user */
    bool is_lock;     /* its name ends in its lease's ID */
    uint64_t updates; /* by that user; the times of the last ones are in a ring */
    uint64_t update_ms[ROUTINE_UPDATES];
    uint64_t tool; /* a hash of the program that made the last of them, once it matters */
    size_t key_length, value_length; /* only values that a format knows are kept */
    uint8_t bytes[];
};

struct routine {
    const struct formats *formats;
    struct past *past;
    uint64_t seed;
    struct hash_table by_key;
    struct recent *oldest, *newest;
    size_t bytes, max_bytes, held;
    struct buffer
        attached; /* an array: the keys that join a lease in the present entry */
    bool knows_attached;
};

/* --- recent writes ------------------------------------------------------------------ */

static struct t4_slice
key_of(const struct recent *k)
{
    return slice_of(k->bytes, k->key_length);
}

static struct recent *
find(const struct routine *r, enum subject subject, struct t4_slice key)
{
    struct recent *k =
        hash_table_find(&r->by_key, hash_bytes(r->seed, key.data, key.len));

    while (k != NULL && (k->subject != subject || !slice_equal(key_of(k), key)))
        k = hash_table_find_next(&k->link);
    return k;
}

/* Removes the record from the table.  The caller frees the result, which may be NULL. */
static struct recent *
take(struct routine *r, enum subject subject, struct t4_slice key)
{
    struct recent *k = find(r, subject, key);

    if (k != NULL) {
        hash_table_remove(&r->by_key, &k->link);
        *(k->older != NULL ? &k->older->newer : &r->oldest) = k->newer;
        *(k->newer != NULL ? &k->newer->older : &r->newest) = k->older;
        r->bytes -= sizeof *k + k->key_length + k->value_length;
    }
    return k;
}

static void
shrink(struct routine *r, size_t bytes)
{
    while (r->bytes > bytes)
        mem_free(take(r, r->oldest->subject, key_of(r->oldest)));
}

/* The links of `head` are NULL. */
static t4_status
keep(struct routine *r, const struct recent *head, struct t4_slice key,
     struct t4_slice value, struct error *error)
{
    size_t bytes = sizeof *head + key.len + value.len, total;
    struct recent *k;

    if (bytes > r->max_bytes)
        return T4_OK;
    shrink(r, r->max_bytes - bytes);
    total = r->bytes + bytes + r->by_key.n_buckets * sizeof *r->by_key.bucket;
    if (total > r->held && past_hold(r->past, &r->held, total, error) != T4_OK)
        return error->status;
    k = memcpy(mem_alloc(bytes), head, sizeof *head);
    k->key_length = key.len;
    k->value_length = value.len;
    memcpy(k->bytes, key.data, key.len);
    if (value.len > 0)
        memcpy(k->bytes + key.len, value.data, value.len);
    hash_table_add(&r->by_key, k, hash_bytes(r->seed, key.data, key.len));
    k->older = r->newest;
    *(k->older != NULL ? &k->older->newer : &r->oldest) = k;
    r->newest = k;
    r->bytes += bytes;
    return T4_OK;
}

struct routine *
routine_new(const struct formats *formats, struct past *p)
{
    struct routine *r = mem_zalloc(sizeof *r);
    uint64_t share = usage_capacity(p->account, USAGE_WORK_MEMORY) / 8;

    r->formats = formats;
    r->past = p;
    p->env->random(p->env->state, &r->seed, sizeof r->seed);
    r->max_bytes = share < MEMORY_MAX ? (size_t)share : MEMORY_MAX;
    return r;
}

void
routine_forget(struct routine *r)
{
    shrink(r, 0);
}

void
routine_free(struct routine *r)
{
    if (r == NULL)
        return;
    routine_forget(r);
    past_hold(r->past, &r->held, 0, NULL);
    hash_table_free(&r->by_key, NULL);
    buffer_free(&r->attached);
    mem_free(r);
}

/* --- the rules ---------------------------------------------------------------------- */

static struct t4_slice
directory_of(struct t4_slice key)
{
    while (key.len > 0 && key.data[key.len - 1] != '/')
        key.len--;
    return key;
}

static uint64_t
user_of(const struct routine *r, const struct entry *e)
{
    return hash_bytes(r->seed, e->origin.user.data, e->origin.user.len);
}

/* After a failover, the new leader writes the heartbeats beside the leader's key. */
static bool
is_new_leader(const struct routine *r, struct t4_slice key, uint64_t user)
{
    const struct recent *leader = find(r, OF_LEADER, directory_of(key));

    return leader != NULL && leader->user == user;
}

/* `last` may be NULL. */
static void
inherit_updates(struct recent *k, const struct recent *last)
{
    if (last == NULL)
        return;
    k->updates = last->updates;
    memcpy(k->update_ms, last->update_ms, sizeof k->update_ms);
}

/* Notes an update.  True: the key is rewritten all the time. */
static bool
count_update(struct recent *k)
{
    uint64_t *oldest = &k->update_ms[k->updates % ROUTINE_UPDATES];
    bool is_frequent =
        k->updates >= ROUTINE_UPDATES && k->time_ms - *oldest <= ROUTINE_PERIOD_MS;

    *oldest = k->time_ms;
    k->updates++;
    return is_frequent;
}

/*
 * One user, such as an API server, may write for many programs.  So another program's write
 * stays visible among frequent ones, and so does the start of a deletion.
 */
static bool
repeats_tool(const struct routine *r, const struct t4_change *change, struct recent *k)
{
    uint64_t last = k->tool;
    struct t4_write write;

    formats_examine(r->formats, change, T4_WRITE_TOOL | T4_WRITE_DELETING, &write);
    k->tool = hash_bytes(r->seed, write.tool, strlen(write.tool));
    return k->tool == last && !(write.flags & T4_WRITE_DELETING);
}

static t4_status
judge_put(struct routine *r, const struct entry *e, const struct mutation *m,
          const struct recent *last, bool *is_routine, struct error *error)
{
    struct t4_change change = {.event = m->version > 1 ? T4_ON_UPDATE : T4_ON_CREATE,
                               .cause = "client",
                               .key = m->key,
                               .value = m->value};
    struct recent k = {.create_revision = m->create_revision,
                       .mod_revision = e->revision,
                       .version = m->version,
                       .time_ms = e->time_ms,
                       .user = user_of(r, e)};
    struct t4_write write;
    bool is_known;

    if (last != NULL && last->value_length > 0)
        change.old = (struct t4_row){
            .key = m->key,
            .value = slice_of(last->bytes + last->key_length, last->value_length),
            .create_revision = last->create_revision,
            .mod_revision = last->mod_revision,
            .version = last->version};
    is_known = formats_examine(r->formats, &change, T4_WRITE_ROUTINE, &write);
    *is_routine = write.flags & T4_WRITE_ROUTINE;
    /* Most keys are written once, and some kinds are routine whatever they were before. */
    if (is_known ? *is_routine && last == NULL : m->version == 1)
        return T4_OK;
    if (last != NULL && (last->user == k.user || is_new_leader(r, m->key, k.user))) {
        inherit_updates(&k, last);
        k.tool = last->tool;
    }
    /* Frequent status updates must not hide a change of the rest, so they do not count. */
    if (!*is_routine && m->version > 1) {
        *is_routine = count_update(&k) && last->user == k.user;
        if (is_known && k.updates >= ROUTINE_UPDATES && !repeats_tool(r, &change, &k))
            *is_routine = false;
    }
    return keep(r, &k, m->key, is_known ? m->value : slice_of("", 0), error);
}

static bool
is_routine_by_format(const struct formats *formats, const t4_difference *d,
                     bool *is_known)
{
    struct t4_change change = travel_change(d);
    struct t4_write write;

    *is_known = formats_examine(formats, &change, T4_WRITE_ROUTINE, &write);
    return write.flags & T4_WRITE_ROUTINE;
}

static bool
is_expiry(const struct entry *e, const struct mutation *m)
{
    return (m->flags & MUTATION_TOMBSTONE) && e->origin.via == VIA_SERVER &&
           slice_equal(e->origin.name, slice_str("lease-expiry"));
}

void
routine_begin_entry(struct routine *r)
{
    r->knows_attached = false;
}

/* Does an update give the key another lease?  The entry's attachments follow its keys. */
static bool
changes_lease(struct routine *r, struct t4_slice key, struct byte_reader rest)
{
    size_t n;

    if (!r->knows_attached) {
        struct mutation m;

        buffer_clear(&r->attached);
        while (reader_left(&rest) > 0 && entry_next(&rest, &m))
            if (m.space == SPACE_ATTACHMENTS && !(m.flags & MUTATION_TOMBSTONE) &&
                m.key.len > sizeof m.lease) {
                struct t4_slice attached =
                    slice_of(m.key.data + sizeof m.lease, m.key.len - sizeof m.lease);

                buffer_append(&r->attached, &attached, sizeof attached);
            }
    }
    if ((n = r->attached.len / sizeof key) > 0 && !r->knows_attached)
        qsort(r->attached.data, n, sizeof key, slice_order);
    r->knows_attached = true;
    return n > 0 && bsearch(&key, r->attached.data, n, sizeof key, slice_order) != NULL;
}

static bool
is_named_after_lease(const struct mutation *m)
{
    size_t n = directory_of(m->key).len;
    char id[24];

    snprintf(id, sizeof id, "%" PRIx64, (uint64_t)m->lease);
    return slice_equal(slice_of(m->key.data + n, m->key.len - n), slice_str(id));
}

/* Each session has its own key for a lock, so all keys of that lock count together. */
static t4_status
count_lock(struct routine *r, const struct entry *e, const struct mutation *m,
           bool *is_frequent, struct error *error)
{
    struct recent k = {.subject = m->flags & MUTATION_TOMBSTONE ? OF_LOCK_EXPIRIES
                                                                : OF_LOCK_CREATIONS,
                       .time_ms = e->time_ms};
    struct recent *last = take(r, k.subject, directory_of(m->key));

    inherit_updates(&k, last);
    mem_free(last);
    *is_frequent = count_update(&k);
    return keep(r, &k, directory_of(m->key), slice_of("", 0), error);
}

static t4_status
note_leader(struct routine *r, const struct entry *e, struct t4_slice key,
            struct error *error)
{
    mem_free(take(r, OF_LEADER, directory_of(key)));
    return keep(r, &(struct recent){.subject = OF_LEADER, .user = user_of(r, e)},
                directory_of(key), slice_of("", 0), error);
}

/*
 * The expiry of a leader's key, and its creation or takeover by the next leader, are a failover.
 * A lock that is taken all the time is not.  `last` is NULL unless it is about a leased key.
 */
static t4_status
judge_leased(struct routine *r, const struct entry *e, const struct mutation *m,
             struct byte_reader rest, const struct recent *last, bool *is_routine,
             struct error *error)
{
    bool is_deleted = m->flags & MUTATION_TOMBSTONE, is_known;
    struct recent k = {.is_leased = true,
                       .is_lock = is_deleted ? last != NULL && last->is_lock
                                             : is_named_after_lease(m),
                       .time_ms = e->time_ms};
    t4_kv kv = {.key = m->key, .value = m->value, .version = 1};
    t4_status status = T4_OK;

    inherit_updates(&k, last);
    *is_routine =
        (m->version > 1 && !changes_lease(r, m->key, rest)) ||
        is_routine_by_format(
            r->formats, &(t4_difference){.key = m->key, .after = is_deleted ? NULL : &kv},
            &is_known);
    if (!*is_routine && (!is_deleted || is_expiry(e, m))) {
        *is_routine = count_update(&k);
        if (k.is_lock)
            status = count_lock(r, e, m, is_routine, error);
        if (status == T4_OK && !*is_routine && !is_deleted)
            status = note_leader(r, e, m->key, error);
    }
    return status == T4_OK && k.updates > 0 ? keep(r, &k, m->key, slice_of("", 0), error)
                                            : status;
}

bool
routine_is_upkeep(const struct entry *e, const struct mutation *m)
{
    return m->lease != 0 ||
           (e->origin.via == VIA_SERVER &&
            !travel_is_mirrored(origin_via_name(e->origin.via), e->origin.name));
}

t4_status
routine_judge(struct routine *r, const struct entry *e, const struct mutation *m,
              struct byte_reader rest, bool *is_routine, struct error *error)
{
    struct recent *last = take(r, OF_KEY, m->key);
    t4_status status = T4_OK;
    bool was_leased = last != NULL && last->is_leased, is_known;

    if (m->lease != 0 || is_expiry(e, m))
        status = judge_leased(r, e, m, rest, was_leased ? last : NULL, is_routine, error);
    else if (routine_is_upkeep(e, m))
        *is_routine = true;
    else if ((m->flags & MUTATION_TOMBSTONE) && was_leased)
        status = judge_leased(r, e, m, rest, last, is_routine, error);
    else if (m->flags & MUTATION_TOMBSTONE)
        *is_routine =
            is_routine_by_format(r->formats, &(t4_difference){.key = m->key}, &is_known);
    else
        status = judge_put(
            r, e, m,
            last != NULL && !was_leased && last->version + 1 == m->version ? last : NULL,
            is_routine, error);
    mem_free(last);
    return status;
}

bool
routine_is_difference(const struct formats *formats, const t4_difference *d,
                      int64_t period_ms)
{
    const t4_kv *newest = d->after != NULL ? d->after : d->before;
    bool is_known;

    if ((newest != NULL && newest->lease != 0) ||
        is_routine_by_format(formats, d, &is_known))
        return true;
    /* An object's many writes may have been status updates around one real change. */
    return !is_known && d->before != NULL && d->after != NULL && period_ms > 0 &&
           d->after->create_revision == d->before->create_revision &&
           d->writes > ROUTINE_UPDATES &&
           d->writes >= period_ms / (ROUTINE_PERIOD_MS / ROUTINE_UPDATES);
}

/* --- the summary -------------------------------------------------------------------- */

/* The first directory below the request's prefix, or else the key's own, or else the key. */
static struct t4_slice
prefix_of(struct t4_slice key, struct t4_slice range)
{
    size_t first = slice_has_prefix(key, range) ? range.len : 0, length = key.len;

    for (size_t i = 1; i < key.len; i++) {
        if (key.data[i] != '/')
            continue;
        length = i + 1;
        if (i >= first)
            break;
    }
    return slice_of(key.data, length < PREFIX_MAX ? length : PREFIX_MAX);
}

static t4_tally
copy_name(t4_report *report, t4_tally t)
{
    struct owned *memory = owned_of(report);

    return (t4_tally){.format = owned_copy(memory, t.format),
                      .kind = owned_copy(memory, t.kind),
                      .group = owned_copy(memory, t.group),
                      .prefix = owned_copy(memory, t.prefix)};
}

size_t
routine_group(struct routine_groups *g, const struct formats *formats,
              struct t4_slice range, const struct mutation *m, t4_report *report)
{
    struct t4_name name;
    const char *format = formats_name(formats, m->key, m->value, &name);
    t4_tally t = {.format = slice_str(format != NULL ? format : ""),
                  .kind = name.kind,
                  .group = name.group,
                  .prefix = format != NULL ? slice_str("") : prefix_of(m->key, range)};

    for (size_t i = 0; i < g->n; i++)
        if (slice_equal(g->at[i].kind, t.kind) &&
            slice_equal(g->at[i].prefix, t.prefix) &&
            slice_equal(g->at[i].group, t.group) &&
            slice_equal(g->at[i].format, t.format))
            return i;
    if (g->n == ROUTINE_GROUPS || t.kind.len + t.group.len > 2 * PREFIX_MAX)
        return ROUTINE_GROUPS;
    g->at[g->n] = copy_name(report, t);
    return g->n++;
}

static int
compare_tallies(const void *a, const void *b)
{
    const t4_tally *x = a, *y = b;
    int order = slice_compare(x->kind, y->kind);

    if (x->count != y->count)
        return x->count > y->count ? -1 : 1;
    return order != 0 ? order : slice_compare(x->prefix, y->prefix);
}

struct note {
    uint32_t item, group;
    int64_t count;
};

void
routine_note(struct routine_groups *g, size_t item, size_t group, int64_t count)
{
    struct note note = {(uint32_t)item, (uint32_t)group, count};
    struct note *last =
        g->notes.len > 0 ? (struct note *)(g->notes.data + g->notes.len) - 1 : nullptr;

    if (last != nullptr && last->item == item && last->group == group)
        last->count += count;
    else if (count > 0)
        buffer_append(&g->notes, &note, sizeof note);
}

void
routine_report(const struct routine_groups *g, size_t first, size_t n, t4_report *report)
{
    const struct note *note = (const void *)g->notes.data;
    size_t notes = g->notes.len / sizeof *note, used = 0;
    size_t i = partition_point(k, notes, note[k].item < first);
    struct routine_counts counts = {};
    t4_tally tally[ROUTINE_GROUPS];

    for (; i < notes && note[i].item < first + n + !report->more; i++) {
        counts.of[note[i].group] += note[i].count;
        report->routine += note[i].count;
    }
    for (i = 0; i < g->n; i++) {
        if (counts.of[i] == 0)
            continue;
        tally[used] = copy_name(report, g->at[i]);
        tally[used++].count = counts.of[i];
    }
    qsort(tally, used, sizeof *tally, compare_tallies);
    for (i = 0; i < used; i++)
        *travel_add_tally(report) = tally[i];
}

void
routine_conclude(const struct travel_context *c, struct routine_groups *g, size_t n,
                 t4_report *report)
{
    routine_report(g, 0, n, report);
    if (c->routine != nullptr)
        *c->routine = *g;
    else
        buffer_free(&g->notes);
}
