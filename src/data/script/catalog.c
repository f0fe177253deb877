/*
 * catalog.c - the table of module records, and the indexes made from it.  See catalog.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/script/catalog.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/memory.h"
#include "base/owned.h"
#include "format/wire/failure.h"

/* The keys in [lo, hi).  An empty hi means no upper bound. */
struct key_span {
    struct t4_slice lo, hi;
};

static _Atomic uint64_t last_serial;

/* --- records ------------------------------------------------------------------------ */

struct catalog *
catalog_new(void)
{
    struct catalog *c = owned_new(sizeof *c, NULL);

    c->references = 1;
    return c;
}

struct catalog *
catalog_ref(struct catalog *c)
{
    c->references++;
    return c;
}

static void
record_unref(struct catalog_record *r)
{
    if (--r->references == 0)
        mem_free(r);
}

void
catalog_unref(struct catalog *c)
{
    if (c == NULL || --c->references > 0)
        return;
    for (size_t i = 0; i < c->n_records; i++)
        record_unref(c->records[i]);
    mem_free(c->records);
    owned_free(c);
}

/* The position of the first record whose key is not below `key`. */
static size_t
position(const struct catalog *c, struct t4_slice key)
{
    return partition_point(i, c->n_records, slice_compare(c->records[i]->key, key) < 0);
}

static struct catalog_record *
find(const struct catalog *c, struct t4_slice key)
{
    size_t at = position(c, key);

    return at < c->n_records && slice_equal(c->records[at]->key, key) ? c->records[at]
                                                                      : NULL;
}

static struct catalog *
unseal(struct catalog *sealed)
{
    struct catalog *c = catalog_new();

    c->records = mem_alloc((sealed->n_records + 1) * sizeof *c->records);
    c->n_records = sealed->n_records;
    c->bytes = sealed->bytes;
    for (size_t i = 0; i < c->n_records; i++) {
        c->records[i] = sealed->records[i];
        c->records[i]->references++;
    }
    catalog_unref(sealed);
    return c;
}

static void
insert(struct catalog *c, size_t at, struct t4_slice key, struct t4_slice value)
{
    struct catalog_record *r = mem_alloc(sizeof *r + key.len + value.len);

    atomic_init(&r->references, 1);
    r->key = slice_of(memcpy(r->bytes, key.data, key.len), key.len);
    r->value = slice_of(memcpy(r->bytes + key.len, value.data, value.len), value.len);
    c->records = mem_realloc(c->records, (c->n_records + 1) * sizeof *c->records);
    memmove(c->records + at + 1, c->records + at,
            (c->n_records++ - at) * sizeof *c->records);
    c->records[at] = r;
    c->bytes += key.len + value.len;
}

bool
catalog_apply(struct catalog **catalog, struct t4_slice key, const struct t4_slice *value)
{
    struct catalog *c = *catalog;
    struct catalog_record *old = find(c, key);
    size_t at = position(c, key);

    if (value != NULL && !script_record_is_valid(key, *value))
        return false;
    if (c->serial != 0)
        *catalog = c = unseal(c);
    if (old != NULL) {
        c->bytes -= old->key.len + old->value.len;
        memmove(c->records + at, c->records + at + 1,
                (--c->n_records - at) * sizeof *c->records);
        record_unref(old);
    }
    if (value != NULL)
        insert(c, at, key, *value);
    return true;
}

void
catalog_diff(const struct catalog *from, const struct catalog *to,
             struct buffer *mutations)
{
    for (size_t i = 0; i < from->n_records; i++) {
        struct mutation m = {SPACE_SYSTEM, MUTATION_TOMBSTONE,
                             .key = from->records[i]->key};

        if (find(to, m.key) == NULL)
            buffer_append(mutations, &m, sizeof m);
    }
    for (size_t i = 0; i < to->n_records; i++) {
        const struct catalog_record *r = to->records[i], *old = find(from, r->key);
        struct mutation m = {SPACE_SYSTEM, .key = r->key, .value = r->value};

        if (old == NULL || (old != r && !slice_equal(old->value, r->value)))
            buffer_append(mutations, &m, sizeof m);
    }
}

bool
catalog_version_from(const struct catalog *c, struct t4_slice name, uint64_t number,
                     struct module_version *out)
{
    struct buffer key = {0};
    size_t at = position(c, module_version_key(&key, name, number));
    bool found = at < c->n_records &&
                 slice_has_prefix(c->records[at]->key, slice_of(key.data, key.len - 8));

    buffer_free(&key);
    return found &&
           module_version_decode(c->records[at]->key, c->records[at]->value, out);
}

bool
catalog_load_below(const struct catalog *c, uint64_t limit, struct module_load *out)
{
    struct buffer key = {0};
    size_t at = position(c, load_key(&key, limit));

    buffer_free(&key);
    return at > 0 && load_decode(c->records[at - 1]->key, c->records[at - 1]->value, out);
}

bool
catalog_next_version(const struct catalog *c, size_t *at, struct t4_slice *name,
                     struct module_version *out)
{
    const struct catalog_record *r;

    if (*at == 0)
        *at = position(c, slice_str(VERSION_PREFIX));
    if (*at >= c->n_records)
        return false;
    r = c->records[(*at)++];
    *name = module_of_version_key(r->key);
    return module_version_decode(r->key, r->value, out);
}

bool
catalog_is_portable(const struct catalog *c, const struct catalog_record *r)
{
    struct buffer key = {0};
    bool is_loaded;

    if (!slice_has_prefix(r->key, slice_str(VERSION_PREFIX)))
        return slice_has_prefix(r->key, slice_str(MODULE_PREFIX));
    is_loaded = find(c, module_key(&key, module_of_version_key(r->key))) != NULL;
    buffer_free(&key);
    return is_loaded;
}

/* --- sealing ------------------------------------------------------------------------ */

static const char *
keep_text(struct catalog *c, const char *text)
{
    return (const char *)owned_copy(owned_of(c), slice_str(text)).data;
}

static void
read_items(struct catalog *c, struct script_module *m, struct byte_reader r)
{
    struct declaration d;

    for (struct byte_reader ahead = r; module_read_next(&ahead, &d);)
        m->n_items++;
    m->items = owned_add(owned_of(c), m->n_items * sizeof *m->items);
    for (struct script_item *item = m->items; module_read_next(&r, &d); item++) {
        char title[SCRIPT_NAME_MAX + DECLARED_NAME_MAX + 24];

        snprintf(title, sizeof title, "%.*s%c%.*s", SLICE_ARGS(m->name),
                 d.kind == DECLARES_TRIGGER ? '/' : '.', SLICE_ARGS(d.name));
        item->is = d;
        item->module = m;
        item->title = keep_text(c, title);
        snprintf(title, sizeof title, "%s@%" PRIu64, item->title, m->version.number);
        item->origin = keep_text(c, title);
    }
}

/* A module that we cannot run keeps its triggers, which then refuse their writes. */
static void
read_module(struct catalog *c, const struct catalog_record *record,
            struct script_module *m)
{
    struct byte_reader r = reader_of(record->value);
    size_t skip = strlen(MODULE_PREFIX);
    struct error error;
    uint64_t number;

    m->name = slice_of(record->key.data + skip, record->key.len - skip);
    module_read_begin(&r, &number);
    if (!catalog_version_from(c, m->name, number, &m->version) ||
        m->version.number != number) {
        m->version = (struct module_version){.number = number};
        m->problem = "the module's source is missing; load it again";
    } else if (script_header_parse(m->version.source, &m->header, &error) != T4_OK) {
        m->problem = keep_text(c, error.message);
    }
    read_items(c, m, r);
}

static int
by_firing_order(const void *a, const void *b)
{
    const struct script_item *x = *(struct script_item *const *)a;
    const struct script_item *y = *(struct script_item *const *)b;
    int order = slice_compare(x->is.name, y->is.name);

    return order != 0 ? order : slice_compare(x->module->name, y->module->name);
}

static void
order_triggers(struct catalog *c, size_t n_items)
{
    c->triggers = owned_add(owned_of(c), n_items * sizeof *c->triggers);
    for (const struct script_module *m = c->modules; m < c->modules + c->n_modules; m++)
        for (struct script_item *t = m->items; t < m->items + m->n_items; t++)
            if (t->is.kind == DECLARES_TRIGGER && t->is.mode != TRIGGER_OFF) {
                c->triggers[c->n_triggers++] = t;
                c->events |= t->is.events;
            }
    qsort(c->triggers, c->n_triggers, sizeof *c->triggers, by_firing_order);
}

static bool
is_below_end(const struct key_span *s, struct t4_slice key)
{
    return s->hi.len == 0 || slice_compare(key, s->hi) < 0;
}

static void
merge_spans(struct catalog *c)
{
    struct key_span *s = owned_add(owned_of(c), c->n_triggers * sizeof *s);
    size_t n = 0;

    for (size_t i = 0; i < c->n_triggers; i++) {
        const struct declaration *d = &c->triggers[i]->is;

        s[i].lo = d->key;
        if (range_is_single(d->range_end)) /* the copy ends with a zero byte */
            s[i].hi = slice_of(owned_copy(owned_of(c), d->key).data, d->key.len + 1);
        else if (!range_is_open(d->range_end))
            s[i].hi = d->range_end;
    }
    qsort(s, c->n_triggers, sizeof *s, slice_order);
    for (size_t i = 0; i < c->n_triggers; i++) {
        if (n == 0 || !is_below_end(&s[n - 1], s[i].lo))
            s[n++] = s[i];
        else if (s[i].hi.len == 0 || !is_below_end(&s[n - 1], s[i].hi))
            s[n - 1].hi = s[i].hi;
    }
    c->spans = s;
    c->n_spans = n;
}

void
catalog_seal(struct catalog *c)
{
    size_t n_items = 0, first;

    if (c->serial != 0)
        return;
    c->serial = ++last_serial;
    first = position(c, slice_str(MODULE_PREFIX));
    c->n_modules = position(c, slice_str(VERSION_PREFIX)) - first;
    c->modules = owned_add(owned_of(c), c->n_modules * sizeof *c->modules);
    for (size_t i = 0; i < c->n_modules; i++) {
        read_module(c, c->records[first + i], &c->modules[i]);
        n_items += c->modules[i].n_items;
    }
    order_triggers(c, n_items);
    merge_spans(c);
}

/* --- lookups ------------------------------------------------------------------------ */

const struct script_module *
catalog_module(const struct catalog *c, struct t4_slice name)
{
    return bsearch(&name, c->modules, c->n_modules, sizeof *c->modules, slice_order);
}

struct script_item *
module_item(const struct script_module *m, uint8_t kind, struct t4_slice name)
{
    for (size_t i = 0; m != NULL && i < m->n_items; i++)
        if (m->items[i].is.kind == kind && slice_equal(m->items[i].is.name, name))
            return &m->items[i];
    return NULL;
}

struct script_item *
catalog_item(const struct catalog *c, uint8_t kind, struct t4_slice title)
{
    struct t4_slice module = script_split(&title, kind == DECLARES_TRIGGER ? '/' : '.');

    return module_item(catalog_module(c, module), kind, title);
}

bool
trigger_covers(const struct declaration *trigger, struct t4_slice key)
{
    return range_contains(trigger->key, trigger->range_end, key);
}

bool
catalog_covers(const struct catalog *c, struct t4_slice key)
{
    size_t n = partition_point(i, c->n_spans, slice_compare(c->spans[i].lo, key) <= 0);

    return n > 0 && is_below_end(&c->spans[n - 1], key);
}
