/*
 * history.c - keeps the model, and compares responses with it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/crc32c.h"
#include "base/memory.h"
#include "clients/clients.h"

/* The arrays of this file are buffers. */
#define COUNT(b, type) ((b).len / sizeof(type))
#define ITEMS(b, type) ((type *)(void *)(b).data)

struct version {
    int64_t since; /* the row's own revision, or that of a base */
    struct row row;
};

struct key {
    char name[TEXT_BYTES];
    struct buffer versions;
    uint64_t deleted_at;
};

struct revision {
    int64_t number;
    uint64_t added_at;
    bool is_base;
    size_t n;
    struct row *events;
};

struct write {
    char key[TEXT_BYTES];
    int64_t applied; /* its newest revision in the history */
    bool was_refused;
};

/* Something that a client was told, until the model has reached its revision. */
struct claim {
    struct claim *next;
    void (*check)(const struct claim *c);
    char who[sizeof((struct call *)0)->name];
    struct reading reading; /* without its kvs */
    int64_t from;           /* of a watch */
    unsigned value;         /* of a write */
    struct row rows[];
};

static struct buffer keys; /* pointers, sorted by name */
static struct buffer revisions, writes;
static struct claim *waiting;
static int64_t known = 1, floor_seen = 1, newest_base = 1;
static struct waiters advanced;

/* --- rows and spans ------------------------------------------------------------------ */

static void
shorten(char out[TEXT_BYTES], ProtobufCBinaryData b)
{
    size_t n = 0;

    while (n < b.len && n < TEXT_BYTES - 1 && b.data[n] >= ' ' && b.data[n] <= '~')
        n++;
    if (n < b.len)
        snprintf(out, TEXT_BYTES, "%.*s %u:%08x", n < 10 ? (int)n : 10,
                 (const char *)b.data, (unsigned)b.len, crc32c(0, b.data, b.len));
    else if (n > 0)
        memcpy(out, b.data, n);
}

struct row
row_of(const Mvccpb__KeyValue *kv)
{
    struct row r = {.create = kv->create_revision,
                    .mod = kv->mod_revision,
                    .version = kv->version,
                    .lease = kv->lease};

    shorten(r.key, kv->key);
    shorten(r.value, kv->value);
    return r;
}

static struct row
row_in(const struct reading *r, size_t i)
{
    return r->rows != NULL ? r->rows[i] : row_of(r->kvs[i]);
}

static bool
rows_equal(const struct row *a, const struct row *b)
{
    return a == NULL || b == NULL ? a == b : memcmp(a, b, sizeof *a) == 0;
}

/* A message can show two rows. */
static const char *
show(const struct row *r)
{
    static char texts[2][200];
    static unsigned turn;
    char *text = texts[turn++ % 2];

    if (r == NULL)
        return "nothing";
    snprintf(text, sizeof texts[0],
             "%s=\"%s\" (create %" PRId64 ", mod %" PRId64 ", version %" PRId64
             ", lease %" PRId64 ")",
             r->key, r->value, r->create, r->mod, r->version, r->lease);
    return text;
}

struct span
span_of_key(const char *format, ...)
{
    struct span s = {0};
    va_list args;

    va_start(args, format);
    vsnprintf(s.key, sizeof s.key, format, args);
    va_end(args);
    return s;
}

struct span
span_of_prefix(const char *format, ...)
{
    struct span s = {0};
    va_list args;

    va_start(args, format);
    vsnprintf(s.key, sizeof s.key, format, args);
    va_end(args);
    memcpy(s.end, s.key, sizeof s.end);
    s.end[strlen(s.end) - 1]++;
    return s;
}

static bool
span_has(const struct span *s, const char *key)
{
    int order = strcmp(key, s->key);

    return s->end[0] == '\0' ? order == 0 : order >= 0 && strcmp(key, s->end) < 0;
}

/* --- the model ----------------------------------------------------------------------- */

static size_t
key_position(const char *name)
{
    size_t low = 0, high = COUNT(keys, struct key *);

    while (low < high) {
        size_t middle = (low + high) / 2;

        if (strcmp(ITEMS(keys, struct key *)[middle]->name, name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* NULL: the ith key lies beyond the span. */
static struct key *
key_in(const struct span *s, size_t i)
{
    struct key *k = i < COUNT(keys, struct key *) ? ITEMS(keys, struct key *)[i] : NULL;

    return k != NULL && span_has(s, k->name) ? k : NULL;
}

static struct key *
key_find(const char *name, bool creates)
{
    size_t i = key_position(name), n = COUNT(keys, struct key *);
    struct key *k, **all;

    if (i < n && strcmp(ITEMS(keys, struct key *)[i]->name, name) == 0)
        return ITEMS(keys, struct key *)[i];
    if (!creates)
        return NULL;
    k = mem_zalloc(sizeof *k);
    snprintf(k->name, sizeof k->name, "%s", name);
    k->deleted_at = SIM_NEVER;
    buffer_append(&keys, &k, sizeof k);
    all = ITEMS(keys, struct key *);
    memmove(all + i + 1, all + i, (n - i) * sizeof k);
    return all[i] = k;
}

static const struct row *
row_at(const struct key *k, int64_t revision)
{
    const struct version *v = ITEMS(k->versions, struct version);
    size_t i = COUNT(k->versions, struct version);

    while (i > 0 && v[i - 1].since > revision)
        i--;
    return i > 0 && v[i - 1].row.version != 0 ? &v[i - 1].row : NULL;
}

static void
add_version(struct key *k, int64_t since, const struct row *r)
{
    buffer_append(&k->versions, &(struct version){since, *r}, sizeof(struct version));
}

/* The first revision at or above that number. */
static size_t
revision_position(int64_t number)
{
    size_t low = 0, high = COUNT(revisions, struct revision);

    while (low < high) {
        size_t middle = (low + high) / 2;

        if (ITEMS(revisions, struct revision)[middle].number < number)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* NULL: the model ends below that number. */
static const struct revision *
revision_from(int64_t number)
{
    size_t i = revision_position(number);

    return i < COUNT(revisions, struct revision) ? &ITEMS(revisions, struct revision)[i]
                                                 : NULL;
}

bool
history_has(int64_t revision)
{
    const struct revision *r = revision_from(revision);

    return revision == 1 || (r != NULL && r->number == revision);
}

uint64_t
history_added_at(int64_t revision)
{
    const struct revision *r = revision_from(revision);

    if (r != NULL && r->is_base &&
        r->number == revision) /* it has no event to wait for */
        r = revision_from(revision + 1);
    return r != NULL ? r->added_at : sim_now();
}

int64_t
history_floor(void)
{
    return floor_seen;
}

int64_t
history_known(void)
{
    return known;
}

bool
history_await(int64_t revision, uint64_t patience_ns)
{
    uint64_t deadline = sim_now() + patience_ns;

    while (known < revision)
        if (!sim_wait(&advanced, deadline))
            return false;
    return true;
}

int64_t
history_past(void)
{
    size_t n = COUNT(revisions, struct revision);
    uint64_t reach = SIM_PICK(uint64_t, 3, 20, 300);
    int64_t revision;

    if (n == 0)
        return 0;
    revision = ITEMS(revisions, struct revision)[n - 1 - sim_below(reach < n ? reach : n)]
                   .number;
    return revision > clients.set_up_revision && revision_was_kept(revision) ? revision
                                                                             : 0;
}

const struct row *
history_row(const char *key, int64_t revision)
{
    const struct key *k = key_find(key, false);

    return k != NULL ? row_at(k, revision) : NULL;
}

uint64_t
history_deleted_at(const char *key)
{
    const struct key *k = key_find(key, false);

    return k != NULL ? k->deleted_at : SIM_NEVER;
}

int
history_changes(const struct span *span, int64_t from, int64_t to)
{
    const struct revision *r;
    int n = 0;

    for (; (r = revision_from(from + 1)) != NULL && r->number <= to; from = r->number) {
        size_t i = 0;

        if (r->is_base)
            return -1;
        while (i < r->n && !span_has(span, r->events[i].key))
            i++;
        n += i < r->n;
    }
    return n;
}

const char *
history_difference(const struct span *span, int64_t a, int64_t b, bool values_only)
{
    const struct key *k;

    for (size_t i = key_position(span->key); (k = key_in(span, i)) != NULL; i++) {
        const struct row *x = row_at(k, a), *y = row_at(k, b);

        if (values_only && x != NULL && y != NULL ? strcmp(x->value, y->value) != 0
                                                  : !rows_equal(x, y))
            return k->name;
    }
    return NULL;
}

/* --- claims -------------------------------------------------------------------------- */

static struct claim *
claim_new(const struct call *from, void (*check)(const struct claim *c),
          const struct reading *r)
{
    struct claim *c = mem_alloc(sizeof *c + r->n * sizeof *c->rows);

    *c = (struct claim){.check = check, .reading = *r};
    memcpy(c->who, from->name, sizeof c->who);
    for (size_t i = 0; (r->kvs != NULL || r->rows != NULL) && i < r->n; i++)
        c->rows[i] = row_in(r, i);
    c->reading.kvs = NULL;
    return c;
}

static void
claim_submit(struct claim *c)
{
    if (c->reading.revision > known) {
        c->next = waiting;
        waiting = c;
        return;
    }
    c->check(c);
    mem_free(c);
}

static void
advance(struct revision *r)
{
    struct claim *c = waiting, *next;

    r->added_at = sim_now();
    buffer_append(&revisions, r, sizeof *r);
    known = r->number;
    for (waiting = NULL; c != NULL; c = next) {
        next = c->next;
        claim_submit(c);
    }
    sim_wake_all(&advanced);
}

static void
check_read(const struct claim *c)
{
    const struct reading *r = &c->reading;
    const struct key *k;
    size_t n = 0;
    int64_t count = 0;

    if (!history_has(r->revision))
        return;
    for (size_t i = key_position(r->span.key); (k = key_in(&r->span, i)) != NULL; i++) {
        const struct row *found = row_at(k, r->revision);
        struct row want;

        if (found == NULL)
            continue;
        count++;
        if (r->count_only || (r->limit > 0 && count > r->limit))
            continue;
        want = *found;
        if (r->keys_only)
            memset(want.value, 0, sizeof want.value);
        if (n == r->n || !rows_equal(&c->rows[n], &want))
            sim_fail("bad-read", "%s at revision %" PRId64 " has %s instead of %s",
                     c->who, r->revision, show(n < r->n ? &c->rows[n] : NULL),
                     show(&want));
        n++;
    }
    if (n < r->n)
        sim_fail("bad-read", "%s at revision %" PRId64 " also has %s", c->who,
                 r->revision, show(&c->rows[n]));
    if (count != r->count)
        sim_fail("bad-count",
                 "%s at revision %" PRId64 " counts %" PRId64 " keys instead of %" PRId64,
                 c->who, r->revision, r->count, count);
    sim_count("checked reads");
}

/* NULL: the value is not one from value_new(). */
static struct write *
write_of(const char *value)
{
    size_t id = value[0] == '#' ? strtoul(value + 1, NULL, 10) : SIZE_MAX;

    return id < COUNT(writes, struct write) ? &ITEMS(writes, struct write)[id] : NULL;
}

static void
check_write(const struct claim *c)
{
    const struct write *w = &ITEMS(writes, struct write)[c->value];
    int64_t revision = c->reading.revision;
    const struct row *r = history_row(w->key, revision);

    if (!history_has(revision) && revision_from(revision)->number > revision + 1)
        return;
    if (r == NULL || r->mod != revision || strcmp(r->value, c->rows[0].value) != 0)
        sim_fail("lost-write", "%s wrote %s=\"%s\" at revision %" PRId64 ", which has %s",
                 c->who, w->key, c->rows[0].value, revision, show(r));
    sim_count("checked writes");
}

static void
check_events(const struct claim *c)
{
    const struct reading *w = &c->reading;
    size_t n = 0;

    for (size_t i = revision_position(c->from); i < COUNT(revisions, struct revision);
         i++) {
        const struct revision *r = &ITEMS(revisions, struct revision)[i];

        if (r->number > w->revision)
            break;
        if (r->is_base && r->number > c->from)
            sim_fail("watch-passes-restore",
                     "%s went from revision %" PRId64 " to %" PRId64
                     ", and was not cancelled at %" PRId64,
                     c->who, c->from, w->revision, r->number);
        for (size_t j = 0; j < r->n; j++) {
            if (!span_has(&w->span, r->events[j].key))
                continue;
            if (n == w->n || !rows_equal(&c->rows[n], &r->events[j]))
                sim_fail(n < w->n && c->rows[n].mod == r->number ? "two-histories"
                                                                 : "watch-gap",
                         "%s has %s instead of %s", c->who,
                         show(n < w->n ? &c->rows[n] : NULL), show(&r->events[j]));
            n++;
        }
    }
    if (n < w->n && history_has(c->rows[n].mod))
        sim_fail("two-histories", "%s also has %s", c->who, show(&c->rows[n]));
    sim_count("checked watch responses");
}

/* --- new revisions ------------------------------------------------------------------- */

static void
note_write(const char *who, const struct row *e)
{
    struct write *w = write_of(e->value);

    if (w != NULL ? strcmp(w->key, e->key) != 0 : e->value[0] == '#')
        sim_fail("invented-write", "%s has %s, which no client wrote", who, show(e));
    if (w == NULL)
        return;
    if (w->was_refused)
        sim_fail("refused-but-applied", "%s has %s", who, show(e));
    if (w->applied > newest_base && strncmp(e->key, RESTORABLE, strlen(RESTORABLE)) != 0)
        sim_fail("applied-twice", "%s has %s, which revision %" PRId64 " had too", who,
                 show(e), w->applied);
    w->applied = e->mod;
}

static void
apply(const char *who, const struct row *e)
{
    struct key *k = key_find(e->key, true);
    const struct row *old = row_at(k, e->mod);
    bool follows = e->version == 0 ? old != NULL
                   : old == NULL
                       ? e->version == 1 && e->create == e->mod
                       : e->version == old->version + 1 && e->create == old->create;

    if (!follows)
        sim_fail("bad-event", "%s has %s after %s", who, show(e), show(old));
    if (e->version == 0 && k->deleted_at == SIM_NEVER)
        k->deleted_at = sim_now();
    note_write(who, e);
    add_version(k, e->mod, e);
}

/* Adds the revisions of a full watch that the model lacks. */
static void
extend(const struct claim *c)
{
    for (size_t i = 0, end = 0; i < c->reading.n; i = end) {
        struct revision r = {.number = c->rows[i].mod};

        while (end < c->reading.n && c->rows[end].mod == r.number)
            end++;
        if (r.number != known + 1)
            continue;
        r.n = end - i;
        r.events = memcpy(mem_alloc(r.n * sizeof *r.events), &c->rows[i],
                          r.n * sizeof *r.events);
        for (size_t j = 0; j < r.n; j++)
            apply(c->who, &r.events[j]);
        scripts_check_events(r.events, r.n);
        advance(&r);
    }
    if (c->from <= known + 1 && c->reading.revision > known)
        sim_fail("watch-gap", "%s reached revision %" PRId64 " without %" PRId64, c->who,
                 c->reading.revision, known + 1);
}

void
history_add_base(const struct call *c, const struct reading *r)
{
    int64_t previous = known;

    sim_note("%s shows a restore or a jump at revision %" PRId64, c->name, r->revision);
    for (size_t i = 0; i < COUNT(keys, struct key *); i++)
        if (row_at(ITEMS(keys, struct key *)[i], known) != NULL)
            add_version(ITEMS(keys, struct key *)[i], r->revision, &(struct row){0});
    for (size_t i = 0; i < r->n; i++) {
        struct row row = row_in(r, i);
        const struct write *w = write_of(row.value);

        if (w != NULL && w->was_refused)
            sim_fail("refused-but-applied", "%s has %s", c->name, show(&row));
        add_version(key_find(row.key, true), r->revision, &row);
    }
    newest_base = r->revision;
    advance(&(struct revision){.number = r->revision, .is_base = true});
    rewinds_see_base(previous, r->revision);
}

/* --- what clients are told ----------------------------------------------------------- */

void
history_saw(const struct call *c, int64_t revision)
{
    rewinds_see_revision(c, revision);
    if (revision > floor_seen)
        floor_seen = revision;
}

void
history_saw_newest(const struct call *c, const Etcdserverpb__ResponseHeader *h,
                   bool has_written)
{
    if (h->revision < c->floor + has_written && !loss_lies_between(h->revision, c->floor))
        sim_fail("stale",
                 "%s is at revision %" PRId64 ", but %" PRId64 " was seen before",
                 c->name, h->revision, c->floor);
    history_saw(c, h->revision);
    if (has_written)
        times_see_write(c, h->revision);
    if (has_written && c->wants_upload)
        rewinds_see_upload(h->revision);
    service_saw(c, h->raft_term, has_written);
}

void
history_read(const struct call *c, const struct reading *r)
{
    claim_submit(claim_new(c, check_read, r));
}

void
history_watched(const struct call *c, const struct span *span, int64_t from, int64_t to,
                Mvccpb__Event *const *events, size_t n)
{
    struct claim *claim =
        claim_new(c, check_events, &(struct reading){*span, .revision = to, .n = n});

    claim->from = from;
    for (size_t i = 0; i < n; i++)
        claim->rows[i] = row_of(events[i]->kv);
    if (strcmp(span->key, "/") == 0)
        extend(claim);
    claim_submit(claim);
}

struct value
value_new(const char *key, size_t padding)
{
    static uint8_t noise[PADDING_MOST + 256];
    struct write w = {0};
    struct value v = {.id = (unsigned)COUNT(writes, struct write)};

    if (v.id == 0)
        sim_random_bytes(noise, sizeof noise);
    snprintf(w.key, sizeof w.key, "%s", key);
    buffer_append(&writes, &w, sizeof w);
    v.bytes.data = mem_alloc(TEXT_BYTES + padding);
    v.bytes.len = (size_t)sprintf((char *)v.bytes.data, "#%u", v.id);
    if (padding > 0) {
        v.bytes.data[v.bytes.len++] = '\n';
        memcpy(v.bytes.data + v.bytes.len, noise + v.id % 256, padding);
        v.bytes.len += padding;
    }
    return v;
}

void
value_settle(const struct call *c, struct value *v, int64_t revision)
{
    struct write *w = &ITEMS(writes, struct write)[v->id];

    if (revision < 0 && w->applied != 0)
        sim_fail("refused-but-applied", "%s got \"%s\", but revision %" PRId64 " has it",
                 c->name, c->message, w->applied);
    w->was_refused = revision < 0;
    if (revision > 0) {
        struct claim *claim =
            claim_new(c, check_write, &(struct reading){.revision = revision, .n = 1});

        claim->value = v->id;
        claim->rows[0] = (struct row){0};
        shorten(claim->rows[0].value, v->bytes);
        claim_submit(claim);
    }
    mem_free(v->bytes.data);
}
