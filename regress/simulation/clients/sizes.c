/*
 * sizes.c - makes requests of every kind just below and above the limits of base/bounds.h.
 *
 * A round draws a kind and a limit, and then keys of its own that add up to about that limit.
 * Below every limit, the request must not be refused for its size.  Above one it may be, but
 * then without effect.  What was accepted is left to the other checks: no server may choke on it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "base/memory.h"
#include "clients/clients.h"
#include "format/entry.h"
#include "format/sst/sst.h"

#define KEYS_MOST 4096
#define NAME_BYTES 10 /* of a key, before its padding.  The model keeps so many */
#define TTL 5
#define LONG_PATIENCE (20 * SECOND)
/* No entry or response needs more besides its keys, and besides each key and value. */
#define HEAD_MOST 512
#define PAIR_HEAD_MOST 48
/* What t4-branch.md allows a merge, and counts for each key. */
#define MERGE_BYTES_MAX (SMALL_SEGMENT_MAX / 4 * 3)
#define MERGE_KEY_BYTES 128

static const char module[] =
    "#!t4 lua name=sizes api=1 fuel=100000000\n"
    "function fill(a)\n"
    "  local padding, value = ('k'):rep(a.padding), ('v'):rep(a.value)\n"
    "  for i = 0, a.n - 1 do kv.put(('%s%03x'):format(a.prefix, i) .. padding, value) "
    "end\n"
    "end\n"
    "function clear(a) kv.delete_prefix(a.prefix) end\n"
    "trigger {name = 'put', after = 'put', prefix = '" LARGE "go/',\n"
    "         call = function(ev) fill(json.decode(ev.new.value)) end}\n"
    "trigger {name = 'end', after = 'expire', prefix = '" LEASED "go/',\n"
    "         call = function(ev) fill(json.decode(ev.old.value)) end}\n";

struct round {
    const struct kind *kind;
    unsigned number, n;
    size_t key_bytes, value_bytes; /* of each of the n keys */
    struct span span;
    bool is_leased;
    int64_t lease;
    uint64_t began;
    unsigned format;  /* the database has at least this one */
    int64_t revision; /* after the last request */
};

/* Without WRITES, the keys are written beforehand. */
enum { WRITES = 1, MAY_LEASE = 2, LEASES = 4, WATCHES = 8 };

struct kind {
    const char *name;
    bool (*run)(struct round *r);
    enum { REQUEST, ENTRY, MERGE, RESPONSE } limit; /* that it meets first */
    unsigned keys, values,
        head; /* what it counts for each key: copies, and further bytes */
    unsigned traits;
};

/* --- judging ------------------------------------------------------------------------- */

static uint64_t
bytes_most(const struct round *r, unsigned keys, unsigned values)
{
    return HEAD_MOST +
           r->n * (keys * (r->key_bytes + PAIR_HEAD_MOST) + values * r->value_bytes);
}

/* Of writing the keys, or of deleting them. */
static bool
entry_fits(const struct round *r, bool writes)
{
    return bytes_most(r, 1 + r->is_leased, writes) <= entry_bytes_max(r->format);
}

static bool
response_fits(const struct round *r, unsigned keys)
{
    return bytes_most(r, keys, 1) + 2 * HEAD_ROOM <= RESPONSE_BYTES_MAX;
}

static bool
is_refused_for_size(const struct call *c)
{
    for (const char *const *text =
             WORDS("too large", "larger than max", "would exceed", "--max-request-bytes",
                   "(limit: work_memory); split");
         *text != NULL; text++)
        if (call_says(c, *text))
            return true;
    return false;
}

/* Nobody else can have changed the round's keys. */
static bool
is_undisturbed(const struct round *r)
{
    return !may_have_rewound(r->began) &&
           (!r->is_leased || sim_now() < r->began + (TTL - 1) * SECOND);
}

static struct call
patient_call(void)
{
    return (struct call){client_server(), .patience_ns = LONG_PATIENCE};
}

/* Returns the number of keys, or -1.  The model then has r->revision. */
static int64_t
count_keys(struct round *r)
{
    struct reading reading = {r->span, .limit = 2};
    struct call c = patient_call();

    if (!get(&c, &reading, false) || !history_await(reading.revision, PATIENCE))
        return -1;
    r->revision = reading.revision;
    return reading.count;
}

/*
 * The request has ended.  If it succeeded, it must have left that many keys, in at most so
 * many revisions.  Returns true if it did.
 */
static bool
judge(struct round *r, const struct call *c, bool fits, int64_t left, int revisions)
{
    int64_t before = r->revision, count;
    int changes;

    if (is_refused_for_size(c)) {
        if (fits && !may_have_rewound(r->began))
            sim_fail("refused-for-size",
                     "%s with %u keys of %zu bytes and values of %zu: %s", c->name, r->n,
                     r->key_bytes, r->value_bytes, c->message);
        sim_count("refusals for size");
    }
    if ((c->code != CODE_OK && !call_was_refused(c)) || (count = count_keys(r)) < 0 ||
        !is_undisturbed(r))
        return false;
    changes = history_changes(&r->span, before, r->revision);
    if (c->code != CODE_OK && changes > 0)
        sim_fail("refused-but-applied", "%s got \"%s\", but has changed %s", c->name,
                 c->message, r->span.key);
    if (c->code == CODE_OK && (count != left || changes > revisions))
        sim_fail("partial-change",
                 "%s leaves %" PRId64 " of %u keys in %s, after %d revisions", c->name,
                 count, r->n, r->span.key, changes);
    return c->code == CODE_OK;
}

/* --- puts and transactions ----------------------------------------------------------- */

/* The noise does not compress, so objects get as large as the entries in them. */
static Mvccpb__KeyValue
pair_new(const struct round *r, unsigned i)
{
    Mvccpb__KeyValue kv = MVCCPB__KEY_VALUE__INIT;
    uint8_t *bytes = mem_alloc(r->key_bytes + r->value_bytes + 1);

    sim_random_bytes(bytes, r->key_bytes + r->value_bytes + 1);
    memcpy(bytes, span_of_key("%s%03x", r->span.key, i).key, NAME_BYTES);
    bytes[r->key_bytes] = '\n';
    kv.key = (ProtobufCBinaryData){r->key_bytes, bytes};
    kv.value = (ProtobufCBinaryData){r->value_bytes, bytes + r->key_bytes};
    kv.version = 1;
    kv.lease = r->lease;
    return kv;
}

static void
expect_pairs(const struct call *c, const struct round *r, unsigned first, unsigned n,
             Mvccpb__KeyValue **kvs, const Etcdserverpb__ResponseHeader *h)
{
    struct span span = span_of_key("%s%03x", r->span.key, first);

    strcpy(span.end, r->span.end);
    for (unsigned i = 0; i < n; i++)
        kvs[i]->create_revision = kvs[i]->mod_revision = h->revision;
    history_saw_newest(c, h, true);
    history_read(c, &(struct reading){span, h->revision, .count = n, .kvs = kvs, .n = n});
}

/* Writes n keys in one request. */
static bool
write_keys(struct round *r, unsigned first, unsigned n)
{
    struct operation {
        Mvccpb__KeyValue kv;
        Etcdserverpb__PutRequest put;
        Etcdserverpb__RequestOp op;
    } *all = mem_alloc(n * sizeof *all);
    Etcdserverpb__RequestOp *ops[KEYS_MOST];
    Mvccpb__KeyValue *kvs[KEYS_MOST];
    Etcdserverpb__TxnRequest q = ETCDSERVERPB__TXN_REQUEST__INIT;
    const Etcdserverpb__ResponseHeader *header = NULL;
    struct call c = patient_call();
    struct round part = *r;

    for (unsigned i = 0; i < n; i++) {
        struct operation *o = &all[i];

        *o = (struct operation){pair_new(r, first + i), ETCDSERVERPB__PUT_REQUEST__INIT,
                                put_op(&o->put)};
        o->put.key = o->kv.key;
        o->put.value = o->kv.value;
        o->put.lease = r->lease;
        ops[i] = &o->op;
        kvs[i] = &o->kv;
    }
    q.success = ops;
    q.n_success = part.n = n;
    if (n == 1) {
        const Etcdserverpb__PutResponse *a = ask(&c, "KV/Put", &all->put);

        header = a != NULL ? a->header : NULL;
    } else {
        const Etcdserverpb__TxnResponse *a = ask(&c, "KV/Txn", &q);

        header = a != NULL ? a->header : NULL;
    }
    if (header != NULL)
        expect_pairs(&c, r, first, n, kvs, header);
    for (unsigned i = 0; i < n; i++)
        mem_free(all[i].kv.key.data);
    mem_free(all);
    return judge(r, &c,
                 entry_fits(&part, true) && bytes_most(&part, 1, 1) <= REQUEST_BYTES_MAX,
                 first + n, 1);
}

static bool
write_at_once(struct round *r)
{
    return write_keys(r, 0, r->n);
}

/* Writes them in requests that every data format takes. */
static bool
fill(struct round *r)
{
    uint64_t each = bytes_most(r, 1 + r->is_leased, 1) / r->n + 1;
    unsigned n = (unsigned)MAX(1, (SMALL_ENTRY_MAX - HEAD_MOST) / each);

    for (unsigned i = 0; i < r->n; i += n)
        if (!write_keys(r, i, MIN(n, r->n - i)))
            return false;
    return true;
}

/* --- reads and deletes --------------------------------------------------------------- */

static bool
read_at_once(struct round *r)
{
    struct call c = patient_call();

    get(&c, &(struct reading){r->span, .limit = r->n}, false);
    return judge(r, &c, response_fits(r, 1), r->n, 0);
}

/* Returns its revision, or 0. */
static int64_t
delete_at(struct round *r)
{
    Etcdserverpb__DeleteRangeRequest q = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
    const Etcdserverpb__DeleteRangeResponse *a;
    struct call c = patient_call();
    int64_t revision;

    q.key = bytes_of(r->span.key);
    q.range_end = bytes_of(r->span.end);
    a = ask(&c, "KV/DeleteRange", &q);
    revision = a != NULL ? a->header->revision : 0;
    return judge(r, &c, entry_fits(r, false), 0, 1) ? revision : 0;
}

static bool
delete_keys(struct round *r)
{
    return delete_at(r) != 0;
}

static bool
delete_and_return(struct round *r)
{
    struct call c = patient_call();

    delete_span(&c, r->span);
    return judge(r, &c, entry_fits(r, false) && response_fits(r, 1), 0, 1);
}

/* --- leases -------------------------------------------------------------------------- */

static bool
grant(struct round *r, int64_t ttl)
{
    Etcdserverpb__LeaseGrantRequest q = ETCDSERVERPB__LEASE_GRANT_REQUEST__INIT;
    const Etcdserverpb__LeaseGrantResponse *a;
    struct call c = patient_call();

    q.ttl = ttl;
    a = ask(&c, "Lease/LeaseGrant", &q);
    r->lease = a != NULL ? a->id : 0;
    return a != NULL;
}

static int
revisions_of_lease(const struct round *r)
{
    return entry_fits(r, false) && !some_disk_was_full() ? 1 : (int)r->n;
}

static bool
revoke_keys(struct round *r)
{
    Etcdserverpb__LeaseRevokeRequest q = ETCDSERVERPB__LEASE_REVOKE_REQUEST__INIT;
    struct call c = patient_call();

    q.id = r->lease;
    ask(&c, "Lease/LeaseRevoke", &q);
    return judge(r, &c, true, 0, revisions_of_lease(r));
}

/* If the keys stay, leases_check_end() finds them. */
static bool
let_expire(struct round *r)
{
    int64_t before = r->revision;
    int changes;

    sim_wait(NULL, r->began + (TTL + 2) * SECOND);
    if (count_keys(r) != 0 || may_have_rewound(r->began))
        return false;
    if ((changes = history_changes(&r->span, before, r->revision)) >
        revisions_of_lease(r))
        sim_fail("partial-change", "the lease of %s has ended in %d revisions",
                 r->span.key, changes);
    return true;
}

/* --- scripts and triggers ------------------------------------------------------------ */

static const char *
arguments(const struct round *r)
{
    return text_of("{\"prefix\":\"%s\",\"n\":%u,\"padding\":%zu,\"value\":%zu}",
                   r->span.key, r->n, r->key_bytes - NAME_BYTES, r->value_bytes);
}

static bool
script_fits(const struct round *r)
{
    return entry_fits(r, true) && r->key_bytes + r->value_bytes <= PAIR_BYTES_MAX;
}

static bool
call_function(struct round *r, const char *name, bool fits, int64_t left)
{
    T4__V1__CallRequest q = T4__V1__CALL_REQUEST__INIT;
    struct call c = patient_call();

    if (!load_module(module))
        return false;
    q.name = field_of(name);
    q.json = bytes_of(arguments(r));
    ask(&c, "Script/Call", &q);
    return judge(r, &c, fits, left, 1);
}

static bool
write_by_script(struct round *r)
{
    return call_function(r, "sizes.fill", script_fits(r), r->n);
}

static bool
delete_by_script(struct round *r)
{
    return call_function(r, "sizes.clear", entry_fits(r, false), 0);
}

static bool
arm_trigger(const struct round *r, struct call *c, const char *prefix)
{
    Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;
    struct span key = span_of_key("%sgo/%u", prefix, r->number);

    q.key = bytes_of(key.key);
    q.value = bytes_of(arguments(r));
    q.lease = r->lease;
    return ask(c, "KV/Put", &q) != NULL;
}

static bool
write_by_trigger(struct round *r)
{
    struct call c = patient_call();

    if (!load_module(module))
        return false;
    arm_trigger(r, &c, LARGE);
    return judge(r, &c, script_fits(r), r->n, 1);
}

/* No request can be refused here.  The lease must end, whatever becomes of the trigger. */
static bool
write_at_expiry(struct round *r)
{
    struct call c = patient_call();

    return load_module(module) && grant(r, 2) && arm_trigger(r, &c, LEASED);
}

/* --- undos and merges ---------------------------------------------------------------- */

static bool
plan_fits(const struct round *r)
{
    return bytes_most(r, 1 + r->is_leased, 1) + r->n * MERGE_KEY_BYTES <= MERGE_BYTES_MAX;
}

static bool
undo_delete(struct round *r)
{
    T4__V1__UndoRequest q = T4__V1__UNDO_REQUEST__INIT;
    int64_t before = r->revision;
    struct call c = patient_call();
    struct round one = *r; /* an undo takes as many revisions as it needs */
    const char *wrong;

    if ((q.revision = delete_at(r)) == 0)
        return false;
    q.count_only = true;
    ask(&c, "Branch/Undo", &q);
    one.n = 1;
    if (!judge(r, &c, entry_fits(&one, true), r->n, plan_fits(r) ? 1 : (int)r->n))
        return false;
    if (history_has(before) &&
        (wrong = history_difference(&r->span, before, r->revision, true)) != NULL)
        sim_fail("bad-restore", "after %s, %s is not as in revision %" PRId64, c.name,
                 wrong, before);
    return true;
}

static bool
merge_into(struct round *r, char *branch)
{
    T4__V1__MergeRequest q = T4__V1__MERGE_REQUEST__INIT;
    T4__V1__ReadRequest read = T4__V1__READ_REQUEST__INIT;
    struct call c = patient_call(), reading = patient_call();
    const T4__V1__Report *a;

    q.branch = field_of("main");
    q.into = read.branch = branch;
    q.key = read.key = bytes_of(r->span.key);
    q.range_end = read.range_end = bytes_of(r->span.end);
    q.count_only = read.count_only = true;
    ask(&c, "Branch/Merge", &q);
    if ((!judge(r, &c, plan_fits(r), r->n, 0) && !is_refused_for_size(&c)) ||
        (a = ask(&reading, "Branch/Read", &read)) == NULL)
        return false;
    if (a->count != (c.code == CODE_OK ? r->n : 0) && is_undisturbed(r) &&
        world.set_back_at < r->began)
        sim_fail("bad-merge", "%s (%s) leaves %" PRId64 " of %u keys in %s", c.name,
                 c.message, a->count, r->n, branch);
    return c.code == CODE_OK;
}

static bool
merge_keys(struct round *r)
{
    T4__V1__ForkRequest fork = T4__V1__FORK_REQUEST__INIT;
    T4__V1__UnforkRequest unfork = T4__V1__UNFORK_REQUEST__INIT;
    struct span name = span_of_key("size%u", r->number);
    struct call c = patient_call();
    bool is_merged;

    fork.branch = unfork.branch = name.key;
    if (ask(&c, "Branch/Fork", &fork) == NULL)
        return false;
    is_merged = fill(r) && merge_into(r, name.key);
    ask(&(struct call){.server = client_server()}, "Branch/Unfork", &unfork);
    return is_merged;
}

/* --- watchers ------------------------------------------------------------------------ */

/* It follows the round as it happens, or catches up later.  Previous values double its load. */
static void
watch_round(void *arg)
{
    struct round r = *(struct round *)arg;
    struct call c = patient_call();
    int64_t missed;

    mem_free(arg);
    nap(0, SIM_PICK(uint64_t, 0, 0, 8000));
    missed = watch_with_previous(r.span, r.revision + 1, (TTL + 3) * SECOND) - 1;
    /* If that revision can still be read, no compaction has ended the watch. */
    if (missed <= 0 || clients.are_stopping ||
        !get(&c, &(struct reading){r.span, missed, .count_only = true}, false))
        return;
    if (response_fits(&r, 2))
        sim_fail("refused-for-size", "a watch of %s was canceled at revision %" PRId64,
                 r.span.key, missed);
    sim_count("watches canceled for size");
}

/* --- rounds -------------------------------------------------------------------------- */

static const struct kind kinds[] = {
    {"sized writes", write_at_once, REQUEST, 1, 1, 12, MAY_LEASE | WRITES},
    {"sized reads", read_at_once, RESPONSE, 1, 1, 16, 0},
    {"sized deletes", delete_keys, ENTRY, 1, 0, 4, MAY_LEASE},
    {"sized deletes for a watcher", delete_keys, RESPONSE, 2, 1, 32, WATCHES},
    {"sized deletes with prev_kv", delete_and_return, RESPONSE, 1, 1, 16, 0},
    {"sized revocations", revoke_keys, ENTRY, 1, 0, 16, LEASES},
    {"sized expiries", let_expire, ENTRY, 1, 0, 16, LEASES},
    {"sized scripts", write_by_script, ENTRY, 1, 1, 12, WRITES},
    {"sized deletes by script", delete_by_script, ENTRY, 1, 0, 4, MAY_LEASE},
    {"sized triggers", write_by_trigger, ENTRY, 1, 1, 12, WRITES},
    {"sized triggers of expiries", write_at_expiry, ENTRY, 1, 1, 12, WRITES},
    {"sized undos", undo_delete, MERGE, 1, 1, MERGE_KEY_BYTES, MAY_LEASE},
    {"sized merges", merge_keys, MERGE, 1, 1, MERGE_KEY_BYTES, WRITES},
};

static uint64_t
any_size(const struct round *r)
{
    const uint64_t limits[] = {[REQUEST] = REQUEST_BYTES_MAX,
                               [ENTRY] = entry_bytes_max(r->format),
                               [MERGE] = MERGE_BYTES_MAX,
                               [RESPONSE] = RESPONSE_BYTES_MAX,
                               PAIR_BYTES_MAX,
                               SMALL_ENTRY_MAX,
                               LOG_GROUP_FULL,
                               PEER_MESSAGE_FULL,
                               SMALL_SEGMENT_MAX,
                               SEGMENT_RAW_MAX,
                               ARCHIVE_FULL,
                               SST_FILE_FULL,
                               SST_OBJECT_MAX,
                               SNAPSHOT_RECORD_MAX};
    uint64_t limit = limits[sim_percent(50) ? r->kind->limit
                                            : sim_below(sizeof limits / sizeof *limits)];
    uint64_t reach = SIM_PICK(uint64_t, 100, 1000, limit / 16, limit / 200);

    return limit - reach + sim_below(2 * reach);
}

/* Draws keys and values that add up to that size.  False: they would be too many. */
static bool
shape(struct round *r, uint64_t size)
{
    const struct kind *k = r->kind;
    unsigned copies = k->keys + r->is_leased;
    uint64_t key = SIM_PICK(uint64_t, NAME_BYTES, 200, 1050, 4000, KEY_BYTES_MAX);
    uint64_t value = k->values == 0 ? SIM_PICK(uint64_t, 0, 100)
                                    : SIM_PICK(uint64_t, 0, 1000, REQUEST_BYTES_MAX / 2,
                                               REQUEST_BYTES_MAX);
    uint64_t n = howmany(size, copies * key + k->values * value + k->head), each;

    if (n > KEYS_MOST)
        return false;
    each = size / n - k->head;
    r->n = (unsigned)n;
    r->key_bytes = MAX(NAME_BYTES, MIN(key, each / copies));
    r->value_bytes = k->values == 0 ? value : each - MIN(each, copies * r->key_bytes);
    return true;
}

/*
 * A run index has two keys of each file.  Keys do not shrink with the files, so long ones would
 * soon fill it, which takes tens of gigabytes in t4 itself.
 */
static bool
fits_run_index(const struct round *r)
{
    static uint64_t taken;
    uint64_t files = MIN(r->n, howmany(bytes_most(r, 2, 2), scaled(SST_RAW_MEAN)));
    uint64_t bytes = files * 2 * r->key_bytes * (1 + r->is_leased);

    if (taken + bytes >
        (r->format < DATA_FORMAT_LARGE_RUNS ? SMALL_RUN_MAX : RUN_OBJECT_MAX) / 4 * 3)
        return false;
    taken += bytes;
    return true;
}

static bool
aim_at_limit(void)
{
    static unsigned n_rounds;
    struct round r = {&kinds[sim_below(sizeof kinds / sizeof *kinds)], .began = sim_now(),
                      .format = stored_format()};
    uint64_t size = any_size(&r);
    /* A script that goes far beyond an entry leaves nothing behind, so it is cheap. */
    bool is_kept = !(r.kind->traits & WRITES && r.kind->limit == ENTRY &&
                     size > ENTRY_BYTES_MAX / 2 * 3 && size < 10 * MIB);

    r.is_leased =
        r.kind->traits & LEASES || (r.kind->traits & MAY_LEASE && sim_percent(20));
    if ((is_kept && size > world.sized_bytes) || n_rounds == UINT8_MAX)
        return false;
    r.number = ++n_rounds;
    r.span = span_of_prefix("%s%02x/", r.is_leased ? LEASED "y" : LARGE, r.number);
    if (count_keys(&r) != 0 || (r.is_leased && !grant(&r, TTL)))
        return false;
    for (int tries = 0; !shape(&r, size) || (is_kept && !fits_run_index(&r)); tries++)
        if (tries == 20)
            return false;
    if (is_kept)
        world.sized_bytes -= MIN(size, world.sized_bytes);
    sim_note("%s: %u keys of %zu bytes in %s, with values of %zu", r.kind->name, r.n,
             r.key_bytes, r.span.key, r.value_bytes);
    if (!(r.kind->traits & WRITES) && !fill(&r))
        return false;
    if (r.kind->traits & WATCHES || sim_percent(50))
        sim_start("watcher", watch_round, memcpy(mem_alloc(sizeof r), &r, sizeof r));
    if (!r.kind->run(&r))
        return false;
    sim_count(r.kind->name);
    return true;
}

bool
aim_at_limits(void)
{
    unsigned n = 0;

    for (int i = 0; i < 6; i++)
        n += aim_at_limit();
    return n > 0;
}
