/*
 * contents.c - what fills the database, and who writes it.
 *
 * Keys are grouped by what a value format calls them, or else by prefix.  The engine has
 * their number and size, and the end of the log has their writes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/hash_table.h"
#include "base/memory.h"
#include "node/sample.h"
#include "plugin/formats/formats.h"
#include "travel/travel_int.h"

#define DEFAULT_LIMIT 20
#define DEFAULT_PERIOD_MS 60000
#define GROUPS_MAX 50000
#define NAME_BYTES 256           /* of a prefix, a user or a key; longer ones are cut */
#define EXAMINED_BYTES (8 << 20) /* of values, to find their managers */
#define CANDIDATES 3

enum { BY_KIND = 1, BY_NAMESPACE = 2 };

/* Finds the most frequent of many names, by the method of Misra and Gries. */
struct vote {
    int64_t total, count[CANDIDATES];
    struct buffer name[CANDIDATES];
};

struct writers {
    struct vote user, manager, key;
};

struct key_group {
    struct hash_link link;
    struct t4_slice id; /* four counted strings: kind, group, namespace, prefix */
    t4_contents figures;
    struct writers *writers; /* NULL: no writes */
    bool is_listed;
};

struct survey {
    struct mvcc_sample sample;
    struct past_scan scan;
    const struct travel_context *context;
    const struct travel_request *request;
    const struct formats *formats; /* NULL: by prefix */
    struct selection *selection;
    unsigned by;
    size_t prefix_length; /* of the range, if it is a prefix */

    struct owned *memory;
    struct hash_table by_id;
    struct key_group **group, *recent;
    size_t n_groups;
    struct key_group rest; /* has the keys for which we had no room */
    uint64_t seed, calls;
    struct buffer id;
    int64_t examined_bytes;
};

/* --- groups ------------------------------------------------------------------------- */

/* A slash at the very start does not end a level. */
static struct t4_slice
prefix_of(const struct survey *s, struct t4_slice key)
{
    int64_t levels = s->request->depth > 0 ? s->request->depth : 1;
    size_t length = s->prefix_length < key.len ? s->prefix_length : key.len;

    for (size_t i = length + 1; i < key.len && levels > 0; i++)
        if (key.data[i] == '/') {
            length = i + 1;
            levels--;
        }
    return slice_of(key.data, length < s->prefix_length + NAME_BYTES
                                  ? length
                                  : s->prefix_length + NAME_BYTES);
}

static void
write_id(const struct survey *s, struct t4_slice key, unsigned by, struct buffer *out)
{
    struct t4_slice none = slice_of(NULL, 0);
    struct t4_name name;
    bool is_named = formats_name(s->formats, key, none, &name) != NULL;

    if (name.flags & T4_NAME_IS_NAMESPACE && !(by & BY_KIND))
        name.name_space = name.name;
    buffer_append_u8(out, is_named);
    buffer_append_counted(out, by & BY_KIND ? slice_cut(name.kind, NAME_BYTES) : none);
    buffer_append_counted(out, by & BY_KIND ? slice_cut(name.group, NAME_BYTES) : none);
    buffer_append_counted(out, by & BY_NAMESPACE ? slice_cut(name.name_space, NAME_BYTES)
                                                 : none);
    buffer_append_counted(out, is_named ? none : prefix_of(s, key));
}

static bool
hold(struct survey *s, size_t bytes)
{
    return s->context->budget == NULL || budget_hold(s->context->budget, bytes);
}

static struct key_group *
group_of(struct survey *s, struct t4_slice key)
{
    struct key_group *g;
    struct t4_slice id;
    uint64_t hash;

    buffer_clear(&s->id);
    write_id(s, key, s->by, &s->id);
    id = buffer_slice(&s->id);
    if (s->recent != NULL && slice_equal(s->recent->id, id))
        return s->recent;
    hash = hash_bytes(s->seed, id.data, id.len);
    for (g = hash_table_find(&s->by_id, hash); g != NULL;
         g = hash_table_find_next(&g->link))
        if (slice_equal(g->id, id))
            return s->recent = g;
    if (s->n_groups == GROUPS_MAX || s->rest.figures.keys + s->rest.figures.writes > 0 ||
        !hold(s, sizeof *g + id.len))
        return &s->rest;
    g = s->group[s->n_groups++] = owned_add(s->memory, sizeof *g);
    g->id = owned_copy(s->memory, id);
    hash_table_add(&s->by_id, g, hash);
    return s->recent = g;
}

/* --- keys and bytes ----------------------------------------------------------------- */

/* Between two keys that skip to the same place, no key is selected. */
static void
label_key(struct mvcc_sample *sample, struct t4_slice key, struct buffer *out)
{
    struct survey *s = container_of(sample, struct survey, sample);

    if (selection_has(s->selection, key)) {
        write_id(s, key, s->selection != NULL ? BY_KIND | BY_NAMESPACE : s->by | BY_KIND,
                 out);
        if (!(s->by & BY_KIND)) /* each Namespace object then has a group of its own */
            write_id(s, key, s->by, out);
    } else {
        buffer_append_u8(out, 0xff);
        buffer_append_slice(out, selection_skip(s->selection, key));
    }
}

static bool
add_keys(struct mvcc_sample *sample, struct t4_slice key, int64_t keys, int64_t bytes,
         enum sample_precision precision)
{
    struct survey *s = container_of(sample, struct survey, sample);

    if (selection_has(s->selection, key)) {
        t4_contents *figures = &group_of(s, key)->figures;

        figures->keys += keys;
        figures->bytes += bytes;
        figures->bytes_estimated |= precision != SAMPLE_EXACT;
        figures->keys_estimated |= precision == SAMPLE_ALL_ESTIMATED;
    }
    return s->context->cancelled == NULL || !*s->context->cancelled;
}

/* --- writes ------------------------------------------------------------------------- */

static void
cast(struct vote *v, struct t4_slice name)
{
    int unused = -1;

    name = slice_cut(name, NAME_BYTES);
    v->total++;
    for (int i = 0; i < CANDIDATES; i++) {
        if (v->count[i] == 0) {
            unused = i;
        } else if (slice_equal(buffer_slice(&v->name[i]), name)) {
            v->count[i]++;
            return;
        }
    }
    if (unused >= 0) {
        buffer_assign(&v->name[unused], name);
        v->count[unused] = 1;
    }
    for (int i = 0; unused < 0 && i < CANDIDATES; i++)
        v->count[i]--;
}

/* Counts are never too high, so the winner has at least a quarter of the votes. */
static struct t4_slice
winner(const struct vote *v, int64_t least, t4_report *report)
{
    int best = 0;

    for (int i = 1; i < CANDIDATES; i++)
        best = v->count[i] > v->count[best] ? i : best;
    if (v->count[best] < least || 4 * v->count[best] < v->total)
        return slice_of(NULL, 0);
    return owned_copy(owned_of(report), buffer_slice(&v->name[best]));
}

static void
vote_free(struct vote *v)
{
    for (int i = 0; i < CANDIDATES; i++)
        buffer_free(&v->name[i]);
}

/*
 * Decoding is slow, so it asks about a group's first writes and a sample of the others.  The
 * log lacks the old value, so it asks who would have created the object as it is now.
 */
static void
note_manager(struct survey *s, struct key_group *g, const struct mutation *m)
{
    struct t4_change change = {.event = T4_ON_CREATE,
                               .cause = "client",
                               .key = m->key,
                               .value = m->value,
                               .lease = m->lease};
    uint64_t rarity = 1 + (uint64_t)g->figures.writes / 16;
    struct t4_write write;

    if (m->flags & MUTATION_TOMBSTONE || s->examined_bytes > EXAMINED_BYTES ||
        hash_u64(s->calls++) % rarity != 0 ||
        !formats_examine(s->context->node_options->formats, &change, T4_WRITE_TOOL,
                         &write))
        return;
    s->examined_bytes += (int64_t)m->value.len;
    cast(&g->writers->manager, slice_str(write.tool));
}

static void
note_write(struct survey *s, const struct entry *e, const struct mutation *m)
{
    struct key_group *g = group_of(s, m->key);

    g->figures.writes++;
    g->figures.written_bytes += (int64_t)(m->key.len + m->value.len);
    if (g->writers == NULL && g != &s->rest &&
        hold(s, sizeof *g->writers + 3 * CANDIDATES * NAME_BYTES))
        g->writers = owned_add(s->memory, sizeof *g->writers);
    if (g->writers == NULL)
        return;
    cast(&g->writers->user, e->origin.user);
    cast(&g->writers->key, m->key);
    note_manager(s, g, m);
}

static bool
note_entry(struct past_scan *scan, const struct entry *e, struct byte_reader *mutations)
{
    struct survey *s = container_of(scan, struct survey, scan);
    const struct travel_request *q = s->request;

    for (uint32_t i = 0; i < e->mutations; i++) {
        struct mutation m;

        if (!entry_next(mutations, &m)) {
            mutations->bad = true;
            break;
        }
        if (m.space == SPACE_KEYS && range_contains(q->key, q->range_end, m.key) &&
            selection_has(s->selection, m.key))
            note_write(s, e, &m);
    }
    return true;
}

/* The log may be kept for less time than the request asks for. */
static int64_t
start_of_log(const struct past_database *d)
{
    const struct manifest_object *m = objectlog_manifest(d->log);
    int64_t oldest = 0;

    for (uint32_t i = 0; m->archive.last_index > 0 && i < m->n_checkpoints; i++)
        if (m->checkpoint[i].index >= m->archive.last_index)
            oldest = (int64_t)m->checkpoint[i].time_ms;
    return oldest;
}

static t4_status
count_writes(struct survey *s, t4_report *report, struct error *error)
{
    struct past past = travel_past(s->context);
    struct past_database d;
    t4_status status = travel_open(s->context, NULL, &d, error);
    int64_t *since = &report->before.time_ms;

    s->scan = (struct past_scan){.after.time_ms = *since,
                                 .until.revision = report->at.revision,
                                 .entry = note_entry};
    if (status == T4_OK)
        status = past_scan(&past, &d, &s->scan, error);
    if (status == T4_OK) {
        int64_t first = s->scan.cut.revision > 0 ? s->scan.cut.time_ms : start_of_log(&d);

        *since = first > *since && first < report->at.time_ms ? first : *since;
    }
    report->bytes_read += (int64_t)past.bytes_read;
    travel_close(&d);
    return status;
}

/* --- the report --------------------------------------------------------------------- */

static int
compare_groups(int64_t a, int64_t b, const struct key_group *x, const struct key_group *y)
{
    return a != b ? (a < b) - (a > b) : slice_compare(x->id, y->id);
}

static int
by_bytes(const void *a, const void *b)
{
    const struct key_group *const *x = a, *const *y = b;

    return compare_groups((*x)->figures.bytes, (*y)->figures.bytes, *x, *y);
}

static int
by_writes(const void *a, const void *b)
{
    const struct key_group *const *x = a, *const *y = b;

    return compare_groups((*x)->figures.writes, (*y)->figures.writes, *x, *y);
}

static void
add_figures(t4_contents *sum, const t4_contents *f)
{
    sum->keys += f->keys;
    sum->bytes += f->bytes;
    sum->writes += f->writes;
    sum->written_bytes += f->written_bytes;
    sum->keys_estimated |= f->keys_estimated;
    sum->bytes_estimated |= f->bytes_estimated;
}

static void
list_group(const struct key_group *g, t4_report *report)
{
    struct byte_reader id = reader_of(owned_copy(owned_of(report), g->id));
    t4_contents *out = travel_add_contents(report);

    *out = g->figures;
    out->is_prefix = !reader_u8(&id);
    out->kind = reader_counted(&id);
    out->group = reader_counted(&id);
    out->name_space = reader_counted(&id);
    out->prefix = reader_counted(&id);
    if (g->writers != NULL) {
        out->user = winner(&g->writers->user, 1, report);
        out->manager = winner(&g->writers->manager, 1, report);
        out->busiest_key = winner(&g->writers->key, 2, report);
    }
}

/* A group of heartbeats is small, so both the largest and the busiest ones are listed. */
static void
list_groups(struct survey *s, t4_report *report)
{
    size_t limit = s->request->limit > 0 ? (size_t)s->request->limit : DEFAULT_LIMIT;
    struct travel_request unlimited = {.limit = -1, .max_bytes = s->request->max_bytes};
    struct travel_page page = {&unlimited, report, s->context->budget, 0};
    t4_contents *total = owned_add(owned_of(report), sizeof *total);

    qsort(s->group, s->n_groups, sizeof *s->group, by_writes);
    for (size_t i = 0; i < s->n_groups && i < limit; i++)
        s->group[i]->is_listed = s->group[i]->figures.writes > 0;
    qsort(s->group, s->n_groups, sizeof *s->group, by_bytes);
    *total = s->rest.figures;
    report->total = total;
    for (size_t i = 0; i < s->n_groups; i++) {
        const struct key_group *g = s->group[i];

        add_figures(total, &g->figures);
        if ((i < limit || g->is_listed) &&
            travel_fits(&page, report->n_contents, g->id.len + 3 * NAME_BYTES))
            list_group(g, report);
    }
    total->keys_estimated &= s->selection != NULL; /* each key counts somewhere */
    report->count = (int64_t)s->n_groups;
    report->more = report->n_contents < s->n_groups;
    report->skipped = s->rest.figures.keys;
}

static void
survey_free(struct survey *s)
{
    for (size_t i = 0; i < s->n_groups; i++) {
        struct writers *w = s->group[i]->writers;

        if (w != NULL) {
            vote_free(&w->user);
            vote_free(&w->manager);
            vote_free(&w->key);
        }
    }
    buffer_free(&s->id);
    hash_table_free(&s->by_id, NULL);
    owned_free(s->group);
}

static bool
read_grouping(struct survey *s, const char *text)
{
    struct t4_slice by = slice_str(travel_has_name(text) ? text : "kind");

    s->by = slice_equal(by, slice_str("kind"))             ? BY_KIND
            : slice_equal(by, slice_str("namespace"))      ? BY_NAMESPACE
            : slice_equal(by, slice_str("kind,namespace")) ? BY_KIND | BY_NAMESPACE
                                                           : 0;
    s->formats = s->by != 0 ? s->context->node_options->formats : NULL;
    return s->by != 0 || slice_equal(by, slice_str("prefix"));
}

static size_t
prefix_length_of(const struct travel_request *q)
{
    uint8_t *room = mem_alloc(q->key.len + 1);
    bool is_prefix = slice_equal(range_prefix_end(q->key, room), q->range_end);

    mem_free(room);
    return is_prefix ? q->key.len : 0;
}

t4_status
travel_contents(const struct travel_context *c, const struct travel_request *request,
                t4_report *report, struct error *error)
{
    struct travel_request q = *request;
    struct survey s = {.sample = {label_key, add_keys},
                       .context = c,
                       .request = &q,
                       .selection = q.selection,
                       .prefix_length = prefix_length_of(&q)};
    int64_t now = (int64_t)env_wall_ms(c->env);
    enum etcd_error failure;
    t4_status status;

    if (c->node == NULL || travel_has_name(q.branch))
        return error_set(error, T4_E_INVALID,
                         "only a database's own server can list its contents");
    if (!read_grouping(&s, q.text))
        return error_set(
            error, T4_E_INVALID,
            "group by \"kind\", \"namespace\", \"kind,namespace\" or \"prefix\"");
    if (q.period_ms < 0 || q.depth < 0)
        return error_set(error, T4_E_INVALID, "the period or the depth is negative");
    if (q.key.len == 0)
        q.key = q.range_end = slice_of("", 1);
    if (q.period_ms == 0)
        q.period_ms = DEFAULT_PERIOD_MS;
    report->at.time_ms = now;
    report->before.time_ms = q.period_ms < now ? now - q.period_ms : 1;
    c->env->random(c->env->state, &s.seed, sizeof s.seed);
    s.group = owned_new(GROUPS_MAX * sizeof *s.group, &s.memory);

    failure = node_sample(c->node, q.key, q.range_end, &s.sample, &report->at.revision);
    if (failure == ETCD_OK) {
        status = count_writes(&s, report, error);
    } else {
        status = error_set(error, T4_E_UNAVAILABLE, "%s",
                           failure_plain(etcd_error_text(failure)));
        if (c->refusal != NULL)
            *c->refusal = failure;
    }
    if (status == T4_OK)
        list_groups(&s, report);
    survey_free(&s);
    return status;
}
