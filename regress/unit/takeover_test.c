/*
 * takeover_test.c - plays the stories of takeover_stories.txt, in which servers take over a store.
 *
 * That file explains the steps.  Beyond what a story expects, each start must keep the promises
 * of leadership.h, and what the last leader writes must reach a new server.  To play only some
 * stories, pass the file and their line numbers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "takeover_bed.h"

#include <unistd.h>

#include "base/log.h"
#include "engine_bed.h"
#include "format/archive.h"
#include "format/codec/codec.h"

#define STEP_BYTES 200

enum fault {
    NO_FAULT,
    KILL,
    OUTAGE,
    WRONG_404,
    POWER_CUT,
    DISK_ERROR,
    DISK_FULL,
    FAULTS
};
static const char *const fault_name[] = {"nothing",     "a kill",      "an outage",
                                         "a wrong 404", "a power cut", "a disk error",
                                         "a full disk"};

/* These last until the next start has ended. */
static struct {
    struct event {
        char request[32], step[STEP_BYTES]; /* without a request, it follows a pause */
        t4_status status;                   /* instead of a step */
        int skip, times;
        uint64_t at_ns;
    } event[6];
    int n_events, requests, fault_at;
    enum fault fault;
} plan;

static struct server *subject;
static struct buffer said; /* the log and the error of the last start */
static uint64_t took_ns;
static int depth;
static bool is_sweeping; /* a start that follows an interrupted one promises less */

static void play_step(const char *step);

static void
note_said(void *unused, enum log_level level, const char *event)
{
    (void)unused, (void)level;
    buffer_printf(&said, "%s\n", event);
}

static int
times_said(size_t from, const char *words)
{
    uint8_t *at = said.data + from;
    int n = 0;

    while ((at = memmem(at, said.len - (size_t)(at - said.data), words, strlen(words))))
        n++, at++;
    return n;
}

static t4_status
trigger(const char *request)
{
    struct server *before = subject, *was_acting = acting;

    for (struct event *e = plan.event; depth == 1 && e < plan.event + plan.n_events;
         e++) {
        if (*e->request ? !has(request, e->request) : *request || world.now_ns < e->at_ns)
            continue;
        if (e->skip-- > 0 || e->times-- <= 0)
            continue;
        if (e->status != T4_OK)
            return e->status;
        acting = NULL;
        depth++;
        play_step(e->step);
        acting = was_acting;
        subject = before, depth--;
    }
    return T4_OK;
}

static void
after_pause(void)
{
    trigger("");
}

static t4_status
before_request(const char *name)
{
    const struct server *s = acting;
    int since;

    if (s == NULL || has(name, "show:"))
        return trigger(name);
    if (plan.fault == OUTAGE || has(name, plan.fault == WRONG_404 ? "get:" : "put:"))
        plan.requests++;
    since = plan.requests - plan.fault_at;
    if (simdisk_crashed(s->dir.disk) || (plan.fault == KILL && since >= 0) ||
        world.now_ns > s->until_ns + MINUTE)
        return T4_E_CANCELLED;
    if (plan.fault == OUTAGE && since >= 0 &&
        since < 5) /* longer than a request's retries */
        return T4_E_UNAVAILABLE;
    if (plan.fault == WRONG_404 && since == 0 && has(name, "get:"))
        return T4_E_NOTFOUND;
    return trigger(name);
}

/* --- objects ------------------------------------------------------------------------ */

static struct t4_slice
key_of(const char *word)
{
    static char key[SLOT_KEY_BYTES];

    slot_key(key, strtoul(word, NULL, 10));
    return slice_str(*word <= '9' ? key : word);
}

static struct t4_slice
body_of(const char *word)
{
    struct object *o = find(&world.bucket, key_of(word));

    return o != NULL ? buffer_slice(&o->body) : slice_str("");
}

#define READ(kind, key, out) (kind##_decode(body_of(key), out) == T4_OK)
#define WRITE(kind, key, value)                                                          \
    do {                                                                                 \
        struct buffer text = {0};                                                        \
        kind##_encode(&text, value);                                                     \
        keep(&world.bucket, key_of(key), buffer_slice(&text));                           \
        buffer_free(&text);                                                              \
    } while (0)

static struct manifest_object manifest;
static struct lock_object lock;

static uint64_t
read_store(void)
{
    if (!READ(lock, LOCK_KEY, &lock))
        lock = (struct lock_object){0};
    return READ(manifest, MANIFEST_KEY, &manifest) ? manifest.term : 0;
}

static void
write_manifest(void)
{
    manifest.counter++;
    WRITE(manifest, MANIFEST_KEY, &manifest);
}

static uint64_t
number_in(const char *words, const char *name, uint64_t otherwise)
{
    return has(words, name) ? strtoull(strstr(words, name) + strlen(name), NULL, 10)
                            : otherwise;
}

static void
edit_lock(const char *words)
{
    lock.term = number_in(words, "term=", lock.term);
    lock.lease_ms = number_in(words, "lease=", lock.lease_ms);
    lock.released_index = number_in(words, "index=", lock.released_index);
    lock.released_revision =
        (int64_t)number_in(words, "revision=", (uint64_t)lock.released_revision);
    lock.data_format = (uint32_t)number_in(words, "format=", lock.data_format);
    if (has(words, "foreign"))
        lock.holder = 99;
    if (has(words, "repaired"))
        lock_sign(&lock, BY_REPAIR, NULL), lock.term = lock.repaired_term = manifest.term;
    if (has(words, "moving"))
        strcpy(lock.moved, "memory://3"), lock.move = MOVE_BEGUN;
    if (has(words, "member")) {
        lock.member[0] = (struct lock_member){1, world.server[0].dir.incarnation};
        lock.member[1] = (struct lock_member){2, world.server[1].dir.incarnation};
        lock.n_members = 2, lock.released = false, lock.rule = RULE_OBJECT;
        lock.lease_ms = 0, lock.epoch = has(words, "votes");
    }
    if (has(words, "asleep"))
        lock.n_members = 0;
    lock.counter++;
    WRITE(lock, LOCK_KEY, &lock);
}

static void
make_checkpoint(struct server *s, bool is_restore)
{
    struct state *t = &world.checkpoint[world.n_checkpoints++];
    struct checkpoint_object *c = &manifest.newest;
    struct checkpoint_name *name = manifest.checkpoint;
    char key[CHECKPOINT_KEY_BYTES];

    *t = state_at(s, s->l->uploaded);
    if (is_restore) {
        struct entry e = {s->l->uploaded + 1, manifest.term, t->revision += 2,
                          .time_ms = t->time_ms};

        strcat(t->text, "@"), t->generation++;
        if (t->eras.n > 0)
            eras_begin_with(&(struct new_era){&t->eras,
                                              ERA_RESTORE,
                                              {world.n_checkpoints},
                                              .after_term = t->eras.term},
                            &e);
    }
    *c = (struct checkpoint_object){CLUSTER,
                                    s->dir.lineage,
                                    t->generation,
                                    manifest.term,
                                    strlen(t->text),
                                    t->revision,
                                    -1,
                                    t->time_ms,
                                    .place = s->l->memory.place};
    c->place.last_index = c->index;
    memmove(name + 1, name, manifest.n_checkpoints++ * sizeof *name);
    *name = (struct checkpoint_name){c->term, c->index, c->time_ms, c->revision,
                                     .restore = {is_restore, is_restore}};
    checkpoint_key(key, c->term, c->revision, c->index);
    WRITE(checkpoint, key, c);
    sha256(body_of(key), name->sha256);
    manifest.eras = t->eras, manifest.generation = t->generation;
    write_manifest();
}

static void
raise_floor(struct server *s, bool keeps_archive)
{
    struct archive archive = {0};
    uint64_t slot;

    if (keeps_archive) {
        OK(objectlog_refresh_manifest(s->l->chain, IGNORED));
        OK(objectlog_archive(s->l->chain, &manifest.newest.place, 99, &archive, &slot,
                             IGNORED));
        manifest.floor = archive.end;
        archive_free(&archive);
    } else {
        manifest.floor = manifest.archive = manifest.newest.place;
    }
    write_manifest();
    for (struct object *o = world.bucket.at; o->version != 0; o++)
        while (slot_key_parse(slice_str(o->key), &slot) &&
               slot < manifest.floor.next_slot)
            drop(&world.bucket, o);
}

/* A word is a slot's number, or the beginning of a key. */
static void
harm_objects(const char *verb, char *words)
{
    for (char *word; (word = strsep(&words, " ")) != NULL;) {
        struct object *o = world.bucket.at;

        if (*verb == 'o') {
            o = find(&world.backup, key_of(word));
            keep(&world.bucket, slice_str(o->key), buffer_slice(&o->body));
            continue;
        }
        while (!slice_has_prefix(slice_str(o->key), key_of(word)))
            assert_true((++o)->version != 0);
        if (*verb == 'l')
            drop(&world.bucket, o);
        else
            keep(&world.bucket, slice_str(o->key), slice_str("junk"));
    }
}

static void
forge_slot(const char *words)
{
    struct segment s = {CLUSTER, lock.lineage, 1, .writer = 99, .fence = true};

    if (has(words, "from="))
        assert_true(READ(segment, strstr(words, "from=") + 5, &s));
    s.term = number_in(words, "term=", s.term);
    s.committed = number_in(words, "committed=", s.committed);
    WRITE(segment, words, &s);
}

/* Changes a bit of the entry with this letter.  With `whole`, it overwrites that file. */
static void
harm_log(struct server *s, char letter, bool whole)
{
    struct names names = {0};
    char path[64], value[8];

    kill_server(s);
    sprintf(value, "entry %c", letter);
    OK(s->env.list(s->dir.disk, "/d/wal", note_name, &names, NULL));
    for (size_t i = 0, size; i < names.n; i++) {
        uint8_t *data = (sprintf(path, "/d/wal/%s", names.at[i]),
                         simdisk_file(s->dir.disk, path, &size));
        uint8_t *at = memmem(data, size, value, strlen(value));

        if (at != NULL)
            memset(whole ? data : at, 'x', whole ? size : 1);
    }
}

/* --- what a server may store -------------------------------------------------------- */

static const char
    *_Atomic broken_rule; /* uploads have threads, which cannot fail a test */

#define RULE(condition) ((condition) ? (void)0 : (void)(broken_rule = #condition))

/* Only its put id tells a writer whose response was lost that an object is its own. */
static bool
is_new_id(const uint8_t *id, const uint8_t *old)
{
    return memcmp(id, old, PUT_ID_BYTES / 2) != 0;
}

static void
check_new_lock(const struct server *s, struct t4_slice body)
{
    struct lock_object old = {0}, new = {0};
    bool has_old = READ(lock, LOCK_KEY, &old), has_lease;

    RULE(lock_decode(body, &new) == T4_OK);
    RULE(new.counter > old.counter &&is_new_id(new.put_id, old.put_id));
    RULE(new.term >= old.term &&new.data_format >= old.data_format);
    RULE(new.released_revision >= old.released_revision);
    if (!has_old || new.claimant != 0 || new.n_members > 0)
        return;
    has_lease = new.rule == RULE_OBJECT && !new.released;
    RULE(new.is_watched == (has_lease && new.data_format >= DATA_FORMAT_CLAIMS));
    RULE(has_lease || new.lease_ms == 0);
    if (has_lease && old.rule == RULE_LOCAL && s != NULL)
        RULE(new.lease_ms == 6000 || s->l->options.rule == RULE_LOCAL);
    if (new.term == old.term || s == NULL)
        return;
    RULE(new.holder == s->dir.incarnation &&strcmp(new.address, s->l->address) == 0);
    RULE(new.data_format >= s->l->ids.data_format);
}

static void
before_storing(const struct t4_put *put)
{
    static struct manifest_object old, new;
    struct segment s = {0};

    if (is_sweeping)
        return;
    if (slice_equal(put->key, slice_str(LOCK_KEY))) {
        check_new_lock(acting, put->body);
    } else if (slice_equal(put->key, slice_str(MANIFEST_KEY))) {
        RULE(manifest_decode(put->body, &new) == T4_OK);
        if (READ(manifest, MANIFEST_KEY, &old))
            RULE(new.counter > old.counter &&is_new_id(new.put_id, old.put_id) &&
                 new.term >= old.term &&new.barrier >= old.barrier);
    } else if (slot_key_parse(put->key, &(uint64_t){0})) {
        RULE(segment_decode(put->body, &s) == T4_OK && s.cluster_id == CLUSTER);
        if (s.fence && acting != NULL && s.term == acting->l->memory.term &&
            put->condition == T4_PUT_IF_ABSENT)
            RULE(is_new_id(s.put_id, (uint8_t[PUT_ID_BYTES]){0}));
    }
}

/* --- starts ------------------------------------------------------------------------- */

static t4_status
run_member(struct server *s, const char *flags)
{
    struct leadership_acquired *a = &s->acquired;
    bool votes = has(flags, "votes"), wins = votes || has(flags, "wins");
    struct leadership *l = s->l;
    t4_status status = T4_OK;

    if (!l->is_clustered)
        status = leadership_prepare(l, s->dir.format, votes, a, &s->error);
    while (status == T4_OK) {
        read_store();
        if (wins) {
            a->term = lock.term = (lock.term > a->term ? lock.term : a->term) + 1;
            lock.holder = s->dir.incarnation;
            edit_lock(flags);
        }
        leadership_set_applied(l, s->applied);
        if (votes) {
            OK(wal_start(s->wal, a->generation, a->term, IGNORED));
            s->error.status = T4_E_CANCELLED;
            leadership_begin_unfenced(l, a);
            leadership_attach(l, log_end(s));
            leadership_end(l);
            return s->error.status;
        }
        status = leadership_fetch(l, a->term, wins, a, &s->error);
        if (status != T4_E_UNAVAILABLE || leadership_is_latecomer(l))
            break;
        leadership_seek(l, status, &s->error);
        status = leadership_pause(l, 2 * SECOND, &s->error);
    }
    if (status == T4_OK && wins)
        status = leadership_begin_term(l, a->term, has(flags, "alone"),
                                       number_in(flags, "had=", 0), a, &s->error);
    return status;
}

static t4_status
run(struct server *s, const char *flags)
{
    t4_status status = s->l == NULL ? boot(s, flags) : T4_OK;

    if (status != T4_OK)
        return status;
    if (has(flags, "standby")) {
        status = follow_chain(s->l, &s->error);
        return status == T4_E_CANCELLED && !s->l->degraded ? T4_OK : status;
    }
    if (!has(flags, "member"))
        return acquire(s->l, &s->acquired, &s->error);
    status = run_member(s, flags);
    if (!leadership_is_latecomer(s->l) || has(s->notes, "late"))
        return status;
    strcat(s->notes, " late");
    acting = NULL;
    kill_server(s);
    acting = s;
    return run(s, flags);
}

/* The place must name the last segment with entries before it, unless that one is gone. */
static void
check_place(const struct chain_floor *place)
{
    struct segment s;
    char slot[24];

    for (uint64_t i = place->next_slot; i-- > manifest.floor.next_slot;) {
        sprintf(slot, "%u", (unsigned)i);
        if (!READ(segment, slot, &s))
            return;
        assert_true(s.term <= place->term);
        if (sha256_is(body_of(slot), place->hash))
            return;
        assert_true(s.fence || s.term < place->term || s.last_index > place->last_index);
    }
}

/* What the next start will find in store-memory. */
static void
check_memory(struct server *s)
{
    static struct leadership next;
    const struct store_memory *m = &next.memory;

    next.options.env = &s->env, next.data_dir = s->l->data_dir;
    OK(store_memory_read(&next, IGNORED));
    assert_string_equal(m->url, object_url(s->store));
    assert_true(m->incarnation == s->dir.incarnation && m->cluster_id == CLUSTER &&
                m->lineage == s->dir.lineage);
    assert_true(m->led_term == s->acquired.term && !m->joining);
    /* A change of the rule and an accepted loss each write the lock once more. */
    assert_in_range(lock.counter - m->lock_counter, 0, 2);
    assert_memory_equal(&m->place, &s->acquired.place, sizeof m->place);
}

/* What leadership.h and the manual promise of every start that succeeds. */
static void
check_start(struct server *s, const char *flags, const struct state *t, uint64_t old_term)
{
    const struct leadership_acquired *a = &s->acquired;
    bool is_single = !s->l->is_clustered && !s->l->options.built_in;
    struct leadership_recollection memory;

    assert_true(a->generation == t->generation || is_sweeping);
    assert_int_equal(a->place.last_index, a->object_frontier);
    if (a->object_frontier >= strlen(s->dir.engine.text) && !is_single)
        assert_int_equal(a->object_revision, state_at(s, a->object_frontier).revision);
    if (a->all_leases_full)
        assert_true(t->jumped_to == t->revision && t->revision > world.issued);
    assert_true(s->dir.format >= lock.data_format);
    if (!is_sweeping)
        check_place(&a->place);
    if (!s->l->is_clustered || has(flags, "wins"))
        assert_true(a->term > old_term && a->term >= t->eras.term);
    if (!is_single)
        return;
    if (!is_sweeping)
        check_memory(s);
    OK(leadership_recall(&s->env, "/d", &memory, IGNORED));
    assert_true(a->object_frontier == log_end(s) && a->object_revision == t->revision);
    assert_true(lock.term == a->term && manifest.term == a->term &&
                memory.term == a->term);
    assert_true(lock.holder == s->dir.incarnation && !lock.released && !lock.claimant);
    assert_true(memory.rule == s->l->options.rule);
    assert_true(!has(flags, "raise") || lock.data_format == world.format);
    assert_true(memory.manifest_counter == manifest.counter);
    assert_true(memory.place.last_index == a->object_frontier);
    assert_true(lock.released_index <= a->object_frontier || is_sweeping);
    if (s->l->options.rule == RULE_LOCAL)
        assert_true(lock.rule == RULE_LOCAL && lock.lease_ms == 0);
    else if (lock.rule == RULE_LOCAL && !has(flags, "command")) /* as lead() does first */
        OK(objectlog_change_rule(s->l->chain, RULE_OBJECT, IGNORED));
}

static void
describe_saved_tails(struct server *s, struct buffer *out)
{
    struct names names = {0};

    s->env.list(s->dir.disk, "/d", note_name, &names, NULL);
    for (size_t i = 0; i < names.n; i++) {
        struct buffer file = {0};

        if (!has(names.at[i], "divergent-"))
            continue;
        OK(env_read_file(&s->env, "/d", names.at[i], 9999, &file, IGNORED));
        buffer_printf(out, " saved:");
        for (size_t at = 0; at < file.len;) {
            at += 4 + get_u32le(file.data + at);
            buffer_append_u8(out, file.data[at - 2] == ' ' ? file.data[at - 1] : '^');
        }
        buffer_free(&file);
    }
}

static struct names
files_of(const struct server *s)
{
    struct names names = {0};

    simdisk_env(s->dir.disk)->list(s->dir.disk, "/d", note_name, &names, NULL);
    return names;
}

/* The operator must hear of each tail that a start has saved, and of no other tail or jump. */
static void
check_reports(struct server *s, const struct names *before, const struct state *t,
              size_t from)
{
    struct names names = files_of(s);
    int saved = 0;

    for (size_t i = 0; i < names.n; i++) {
        struct entry first = {0}, last = {0};
        struct buffer file = {0};
        char report[200];

        if (!has(names.at[i], "divergent-") ||
            memmem(before->at, sizeof before->at, names.at[i], strlen(names.at[i])))
            continue;
        OK(env_read_file(&s->env, "/d", names.at[i], 9999, &file, IGNORED));
        for (size_t at = 0; at < file.len; at += 4 + get_u32le(file.data + at)) {
            struct byte_reader r =
                reader_of(slice_of(file.data + at + 4, get_u32le(file.data + at)));

            assert_true(entry_decode_head(&r, &last));
            first = at == 0 ? last : first;
        }
        buffer_free(&file);
        sprintf(report, "entries=%d saved=/d/%s revisions=%lld-%lld",
                (int)(last.index + 1 - first.index), names.at[i],
                (long long)first.revision, (long long)last.revision);
        assert_int_equal(times_said(from, report), 1);
        saved++;
    }
    assert_int_equal(times_said(from, "saved="), saved);
    assert_true(has(t->text, "^") || times_said(from, "newest_kept") == 0);
    assert_int_equal(times_said(from, "missing=wal/") +
                         times_said(from, "missing=\"wal/"),
                     times_said(from, "known_by="));
}

/* The cause decides the exit status, and what `t4 recover` offers. */
static void
check_cause(const struct error *e)
{
    assert_int_equal(e->cause == CAUSE_LOG_LOST, has(e->message, "lost a part"));
    assert_int_equal(e->cause == CAUSE_DIVERGENT_TAIL,
                     has(e->message, "acknowledged writes"));
    assert_int_equal(e->cause == CAUSE_STORE_IN_USE,
                     has(e->message, "in use by") && !lock_is_hosted(&lock));
}

/* Returns the outcome in the words of a story.  The caller frees it. */
static char *
start(struct server *s, const char *flags)
{
    uint64_t began_ns = world.now_ns, old_term = read_store();
    struct server *before = acting;
    struct buffer out = {0};
    size_t from = said.len;
    struct names files = files_of(s);
    t4_status status;

    if (!has(flags, "running"))
        kill_server(s);
    else
        s->l->stopping = s->l->finish = false;
    s->notes[0] = '\0', s->rebased_at = 0, s->error = (struct error){0};
    s->until_ns = began_ns + (has(flags, "patient") ? 700 : 25) * SECOND;
    acting = s;
    depth++;
    if (has(flags, "deposed"))
        status = turn_comes_back(s->l, has(flags, "tail")) ? T4_OK : T4_E_CANCELLED;
    else
        status = run(s, flags);
    acting = before;
    depth--;
    took_ns = world.now_ns - began_ns;
    if (read_store() > old_term && status != T4_OK && manifest.term == s->l->memory.term)
        buffer_printf(&out, "fences, ");
    if (has(flags, "deposed")) {
        buffer_printf(&out, status == T4_OK  ? "returns"
                            : s->l->stopping ? "waits"
                                             : "ends");
    } else if (status == T4_E_CANCELLED) {
        buffer_printf(&out, "waits %s %s", s->l->why.message, s->l->degraded_why);
    } else if (status != T4_OK || simdisk_crashed(s->dir.disk)) {
        buffer_printf(&out, "refuses %s; %s", s->error.message, s->error.hint);
        if (!is_sweeping)
            check_cause(&s->error);
    } else {
        struct state t = state_at(s, log_end(s));
        uint64_t frontier = s->acquired.object_frontier;

        check_start(s, flags, &t, old_term);
        if (!is_sweeping && plan.n_events == 0)
            check_reports(s, &files, &t, from);
        for (size_t i = 0; t.text[i] != '\0'; i++)
            buffer_printf(&out, "%s%s%c%s", i == 0 && s->rebased_at ? "[" : "",
                          i == frontier ? "+" : "", t.text[i],
                          i + 1 == s->rebased_at ? "]" : "");
        buffer_printf(&out, "%s%s", s->acquired.gap_end != 0 ? " gap" : "", s->notes);
        describe_saved_tails(s, &out);
        if (s->acquired.all_leases_full)
            assert_true(times_said(from, "newest_kept") > 0);
        if (!s->l->is_clustered || frontier > s->applied)
            s->applied = s->l->is_clustered ? frontier : log_end(s);
        world.issued = t.revision > world.issued ? t.revision : world.issued;
        s->l->synced = log_end(s);
        s->dir.generation = s->acquired.generation;
    }
    buffer_printf(&said, "%.*s\n", (int)out.len, out.len > 0 ? (char *)out.data : "");
    buffer_append_u8(&out, 0);
    return (char *)out.data;
}

/* Leaves what no fault may change: the refusal, or the writes, and whether revisions jump. */
static void
essence(const char *outcome, char out[STEP_BYTES])
{
    const char *saved = strstr(outcome, "saved:");
    size_t n = 0, length = strcspn(outcome, " ");

    for (size_t i = 0; i < length; i++)
        if (strchr("[]+^", outcome[i]) == NULL)
            out[n++] = outcome[i];
    sprintf(out + n, "%s %.*s", memchr(outcome, '^', length) != NULL ? "^" : "",
            saved != NULL ? (int)strcspn(saved, " ") : 0, saved != NULL ? saved : "");
}

/* Meets each fault at each step of this start.  The next start at the latest must end alike. */
static void
sweep(struct server *s, const char *flags, const char *expected)
{
    char wanted[STEP_BYTES], got[STEP_BYTES], *outcome;
    static struct bucket bucket;
    struct directory dir = {0};
    int64_t issued = world.issued;

    kill_server(s);
    copy_bucket(&bucket, &world.bucket);
    copy_directory(&dir, &s->dir);
    essence(expected, wanted);
    is_sweeping = true;
    for (enum fault fault = KILL; fault < FAULTS; fault++) {
        for (int n = 1, is_met = true; is_met; n++) {
            uint64_t operation = simdisk_operations(dir.disk) + (uint64_t)n;
            struct simdisk *used = s->dir.disk;

            plan.fault = fault, plan.fault_at = n, plan.requests = 0;
            simdisk_crash_at(used, fault == POWER_CUT ? operation : 0);
            simdisk_fail_at(used, fault > POWER_CUT ? operation : 0,
                            fault == DISK_FULL ? T4_E_NOSPACE : T4_E_IO);
            outcome = start(s, flags);
            is_met = fault < POWER_CUT ? plan.requests >= n
                                       : simdisk_operations(used) >= operation;
            plan.fault = NO_FAULT;
            if (fault != OUTAGE && (fault == POWER_CUT || has(outcome, "refuses") ||
                                    has(outcome, "waits"))) {
                kill_server(s);
                s->dir.disk =
                    fault == POWER_CUT ? simdisk_image(used, 0) : simdisk_kill(used);
                simdisk_free(used);
                simdisk_crash_at(s->dir.disk, 0);
                simdisk_fail_at(s->dir.disk, 0, T4_OK);
                mem_free(outcome);
                outcome = start(s, flags);
            }
            essence(outcome, got);
            /* A needless jump is safe. */
            if ((fault > OUTAGE || has(expected, "gap")) && !has(wanted, "^") &&
                has(got, "^"))
                memmove(strchr(got, '^'), strchr(got, '^') + 1, strlen(strchr(got, '^')));
            if (strcmp(got, wanted) != 0)
                fail_msg("%s at step %d leads to: %s\n%.*s", fault_name[fault], n,
                         outcome, (int)said.len, (char *)said.data);
            mem_free(outcome);
            kill_server(s);
            copy_bucket(&world.bucket, &bucket);
            copy_directory(&s->dir, &dir);
            world.issued = issued, said.len = 0;
        }
    }
    copy_bucket(&bucket, &(struct bucket){0});
    simdisk_free(dir.disk);
    is_sweeping = false;
}

static void
expect(const char *step, const char *outcome, const char *expected)
{
    const char *verdict = strstr(expected, has(expected, "waits") ? "waits" : "refuses");
    size_t head =
        verdict != NULL ? (size_t)(verdict - expected) + strcspn(verdict, " ") : 99;

    if (strncmp(outcome, expected, head) != 0 ||
        (verdict && !has(outcome, expected + head + (expected[head] != 0))))
        fail_msg("\"%s\" gives: %s", step, outcome);
}

/* --- stories ------------------------------------------------------------------------ */

static void
upload(struct server *s)
{
    if (s->l->options.built_in)
        OK(built_in_take(s->l, IGNORED));
    OK(upload_all(s->l, s->applied = log_end(s), IGNORED));
}

static t4_status
status_named(const char *words)
{
    return has(words, "404")       ? T4_E_NOTFOUND
           : has(words, "corrupt") ? T4_E_CORRUPT
           : has(words, "denied")  ? T4_E_DENIED
           : has(words, "busy")    ? T4_E_BUSY
           : has(words, "timeout") ? T4_E_TIMEOUT
           : has(words, "full")    ? T4_E_NOSPACE
                                   : T4_E_UNAVAILABLE;
}

static void
plan_event(const char *verb, const char *words)
{
    struct event *e = &plan.event[plan.n_events++];

    *e = (struct event){.times = (int)number_in(words, "*", 1),
                        .skip = (int)number_in(words, "#", 1) - 1};
    if (*verb == 'a')
        e->at_ns = world.now_ns + strtoul(words, NULL, 10) * SECOND;
    else
        sscanf(words, "%31[^ *#]", e->request);
    e->status = *verb == 'f' ? status_named(words) : T4_OK;
    strcpy(e->step, strchr(words, ' ') + 1);
}

static t4_status
refill(struct server *s, const char *key, struct error *error)
{
    struct segment fence = {CLUSTER, lock.lineage, 1, .writer = 99, .fence = true};
    struct buffer body = {0};
    t4_status status;

    segment_encode(&body, &fence);
    status =
        objectlog_refill(s->l->chain, s->acquired.term, key, buffer_slice(&body), error);
    assert_true(status != T4_OK || slice_equal(body_of(key), buffer_slice(&body)));
    buffer_free(&body);
    return status;
}

/* A call of objectlog.h on the server's handle. */
static t4_status
call(struct server *s, const char *words, struct error *error)
{
    struct objectlog *c = s->l->chain;
    char key[SLOT_KEY_BYTES];

    slot_key(key, 1);
    if (has(words, "refill"))
        return refill(s, key, error);
    if (has(words, "put-back"))
        return objectlog_put_lock_back(c, NULL, s->l->uploaded, s->l->revision, error);
    if (has(words, "rewrite"))
        return objectlog_rewrite_lock(c, NULL, error);
    if (has(words, "manifest"))
        return objectlog_write_manifest(c, s->acquired.term, objectlog_manifest(c),
                                        error);
    if (has(words, "fence"))
        return objectlog_fence(c, lock.term, error);
    if (has(words, "seize"))
        return objectlog_take_from_members(c, &(uint64_t){number_in(words, "term=", 0)},
                                           error);
    if (has(words, "claim"))
        return objectlog_claim(c, error);
    if (has(words, "look"))
        return objectlog_look_at_lock(c, error);
    return has(words, "renew") ? objectlog_renew(c, 6000, error)
                               : objectlog_keep(c, error);
}

#define IS(word) (strcmp(verb, word) == 0)

static void
play_step(const char *step)
{
    struct server *s = subject, *other;
    char verb[16] = "", words[STEP_BYTES] = "", *expected, *outcome;
    unsigned low, high;

    if (*step >= 'A' && *step <= 'D')
        s = subject = &world.server[*step - 'A'], step += 2;
    sscanf(step, "%15s %199[^\n]", verb, words);
    other = &world.server[(unsigned)(*words - 'A') % 4];
    read_store();
    if (IS("on") || IS("at") || IS("fail")) {
        plan_event(verb, words);
    } else if (IS("start") || IS("call")) {
        if ((expected = strstr(words, " = ")) != NULL || *words == '=')
            expected = expected != NULL ? (*expected = '\0', expected + 3) : words + 2;
        if (depth == 0)
            said.len = 0;
        if (has(words, "sweep"))
            sweep(s, words, expected != NULL ? expected : "");
        if (IS("call")) {
            struct server *before = acting;

            acting = s;
            s->until_ns = world.now_ns, depth++;
            s->error.status = call(s, words, &s->error);
            acting = before;
            depth--;
        }
        outcome = IS("start")
                      ? start(s, words)
                      : mem_strdup(s->error.status == T4_OK               ? "ok"
                                   : s->error.status == T4_E_PRECONDITION ? "deposed"
                                   : s->error.status == T4_E_UNAVAILABLE  ? "later"
                                                                          : "fails");
        expect(step, outcome, expected != NULL ? expected : IS("call") ? "ok" : "");
        mem_free(outcome);
        plan.n_events *= depth > 0;
    } else if (IS("put") || IS("log")) {
        for (const char *letter = words; *letter != '\0'; letter++) {
            write_entry(s, *letter);
            if (IS("put"))
                upload(s);
        }
    } else if (IS("upload")) {
        upload(s);
    } else if (IS("stop")) {
        OK(upload_finish(s->l, IGNORED));
    } else if (IS("mark")) {
        OK(wal_mark(s->wal, IGNORED));
    } else if (IS("remember")) {
        OK(store_memory_write(s->l, IGNORED));
    } else if (IS("copy")) {
        OK(wal_start(s->wal, other->acquired.generation, other->acquired.term, IGNORED));
        OK(wal_replay(other->wal, log_end(s), log_end(other), append_entry, s, IGNORED));
    } else if (IS("hear")) {
        leadership_follow(s->l, &other->l->memory.place, true);
    } else if (IS("apply") || IS("flush") || IS("trim")) {
        if (IS("trim")) {
            upload_from(s->l, s->l->uploaded); /* closes its reader */
            OK(wal_drop_below(s->wal, strlen(s->dir.engine.text), 0, IGNORED));
            s->dir.saved_eras = s->dir.engine.eras;
            return;
        }
        s->applied = log_end(s);
        if (IS("flush")) {
            s->dir.engine = state_at(s, s->applied);
            s->dir.engine.base_term = 0;
            wal_roll(s->wal);
        }
    } else if (IS("checkpoint") || IS("restore")) {
        make_checkpoint(s, IS("restore"));
    } else if (IS("break")) {
        world.checkpoint[world.n_checkpoints - 1].failures = atoi(words);
    } else if (IS("archive") || IS("expire")) {
        raise_floor(s, IS("archive"));
    } else if (IS("lose") || IS("damage") || IS("older")) {
        harm_objects(verb, words);
    } else if (IS("forge")) {
        forge_slot(words);
    } else if (IS("lock")) {
        edit_lock(words);
    } else if (IS("manifest")) {
        manifest.term = number_in(words, "term=", manifest.term);
        write_manifest();
    } else if (IS("repair")) {
        manifest.term += REPAIR_TERMS;
        write_manifest();
        edit_lock("repaired");
    } else if (IS("backup")) {
        copy_bucket(&world.backup, &world.bucket);
    } else if (IS("set-back")) {
        copy_bucket(&world.bucket, &world.backup);
    } else if (IS("snapshot")) {
        copy_directory(&s->snapshot, &s->dir);
    } else if (IS("revert")) {
        kill_server(s);
        copy_directory(&s->dir, &s->snapshot);
    } else if (IS("flip") || IS("smash")) {
        harm_log(s, *words, IS("smash"));
    } else if (IS("rm") && has(words, "engine")) {
        s->dir.engine = empty_state;
    } else if (IS("rm")) {
        OK(s->env.unlink(s->dir.disk, words, NULL));
    } else if (IS("format")) {
        world.format = (unsigned)atoi(words);
    } else if (IS("sleep")) {
        world.now_ns += strtoul(words, NULL, 10) * SECOND;
    } else if (IS("took") && sscanf(words, "%u %u", &low, &high) == 2) {
        assert_in_range(took_ns / MILLISECOND, low, high);
    } else if (IS("says") || IS("once") || IS("never")) {
        low = (unsigned)times_said(0, words);
        if (IS("says") ? low == 0 : low != IS("once"))
            fail_msg("\"%s\" is wrong:\n%.*s", step, (int)said.len, (char *)said.data);
    } else if (IS("has")) {
        assert_true(lock.term == number_in(words, "term=", lock.term) &&
                    lock.lease_ms == number_in(words, "lease=", lock.lease_ms) &&
                    manifest.barrier == number_in(words, "barrier=", manifest.barrier) &&
                    manifest.floor.next_slot ==
                        number_in(words, "floor=", manifest.floor.next_slot));
        assert_true(lock.released_index ==
                        number_in(words, "index=", lock.released_index) &&
                    s->dir.format >= number_in(words, "format=", 0));
        assert_true((uint64_t)lock.released_revision >= number_in(words, "revision=", 0));
        assert_true(!has(words, "fence=") ||
                    s->l->memory.place.next_slot == number_in(words, "fence=", 0) + 1);
    } else if (*verb != '\0') {
        fail_msg("unknown step: %s", step);
    }
}

/* The lock is the witness that tells a later server how long the log must be. */
static void
check_lock_names_end(struct server *s)
{
    read_store();
    assert_int_equal(lock.released_index, log_end(s));
    assert_int_equal(lock.released_revision, state_at(s, log_end(s)).revision);
}

/* A restart goes by the term, the generation and the frontier that the log's frames have. */
static void
check_frames(struct server *s)
{
    struct simdisk *copy = simdisk_kill(s->dir.disk);
    struct env env = *simdisk_env(copy);
    struct wal_options o = {&env,           "/d/wal", CLUSTER,
                            s->dir.lineage, 65536,    .begins_anywhere = true};
    struct wal_recovered r;
    struct wal *wal;

    OK(wal_open(&o, strlen(s->dir.engine.text), NULL, NULL, &wal, &r, IGNORED));
    assert_true(r.last_term == s->acquired.term);
    assert_true(r.generation == s->acquired.generation || s->acquired.all_leases_full);
    assert_true(s->l->is_clustered || r.object_frontier >= s->acquired.object_frontier);
    wal_close(wal);
    simdisk_free(copy);
}

/* If the subject leads at the end, then its next write must reach a new server, without a jump. */
static void
play_epilogue(struct server *s)
{
    struct leadership *l = s->l;
    struct state t;
    char *outcome, got[STEP_BYTES], wanted[STEP_BYTES];

    if (l == NULL || l->stopping || s->error.status != T4_OK || s->acquired.term == 0 ||
        (read_store(), lock.term != s->acquired.term) ||
        lock.holder != s->dir.incarnation)
        return;
    if (!l->is_clustered && !l->options.built_in) {
        play_step("call renew");
        check_lock_names_end(s);
    }
    play_step("put z");
    if (!l->options.built_in)
        check_frames(s);
    if (s->acquired.gap_end != 0)
        play_step("checkpoint");
    t = state_at(s, log_end(s));
    if (!l->is_clustered) {
        play_step("stop");
        check_lock_names_end(s);
    }
    outcome = start(&world.server[3], l->is_clustered ? "member" : "");
    essence(outcome, got), essence(t.text, wanted);
    if (strcmp(got, wanted) != 0 || world.server[3].acquired.all_leases_full)
        fail_msg("a new server gets: %s", outcome);
    if (world.server[3].rebased_at == 0 && !l->is_clustered)
        assert_int_equal(world.server[3].l->compacted,
                         t.jumped_to > 0 ? t.jumped_to : -1);
    mem_free(outcome);
}

static void
play_story(void **story)
{
    char copy[2000], *rest = strcpy(copy, *story), *step;
    bool ends_with_start = false;

    memset(&world, 0, sizeof world), memset(&plan, 0, sizeof plan);
    alarm(600); /* a story that spins must not hang the suite */
    world.now_ns = HOUR;
    world.format = DATA_FORMAT_NEWEST;
    acting = NULL;
    broken_rule = NULL;
    subject = world.server, depth = 0, is_sweeping = false;
    for (uint64_t i = 0; i < 4; i++) {
        struct simdisk *disk = simdisk_new(i);

        world.server[i].dir =
            (struct directory){disk, empty_state, .incarnation = (i + 1) << 32};
        OK(simdisk_env(disk)->mkdir(disk, "/d", NULL));
        OK(simdisk_env(disk)->sync_dir(disk, "/", NULL));
    }
    while ((step = strsep(&rest, ";")) != NULL) {
        for (size_t n = strlen(step); n > 0 && step[n - 1] == ' ';)
            step[--n] = '\0';
        play_step(step + strspn(step, " "));
        if (has(step, "start") || has(step, "call"))
            ends_with_start = has(step, "start") && !has(step, "waits") &&
                              !has(step, "refuses") && !has(step, "deposed");
    }
    if (ends_with_start)
        subject->error.status = T4_OK, play_epilogue(subject);
    if (broken_rule != NULL)
        fail_msg("a stored object breaks the rule %s", broken_rule);
    for (struct server *s = world.server; s < world.server + 4; s++) {
        kill_server(s);
        simdisk_free(s->dir.disk), simdisk_free(s->snapshot.disk);
    }
    copy_bucket(&world.bucket, &(struct bucket){0});
    copy_bucket(&world.backup, &world.bucket);
}

/* Takes the nth choice of each {a|b}, or its last.  Returns false if none has that many. */
static bool
choose(const char *text, int n, struct buffer *out)
{
    bool exists = n == 0;

    for (int choice = -1; *text != '\0'; text++) {
        if (*text == '{' || *text == '}')
            choice = *text == '{' ? 0 : -1;
        else if (*text == '|')
            exists |= ++choice == n;
        else if (choice < 0 || choice == n ||
                 (choice < n && text[strcspn(text, "|}")] == '}'))
            buffer_append_u8(out, *text == '\n' ? ' ' : (uint8_t)*text);
    }
    buffer_append_u8(out, 0);
    return exists;
}

int
main(int argc, char **argv)
{
    static const struct log_sink sink = {LOG_LEVEL_INFO, .write = note_said};
    static struct CMUnitTest tests[1000];
    char *path = env_path(source_folder(), "regress/unit/takeover_stories.txt");
    char line[400], title[400] = "", setting[2000] = "", story[2400], name[24];
    FILE *file = fopen(argc > 1 ? argv[1] : path, "r");
    size_t n = 0;
    int failed;

    for (int number = 1; file != NULL && fgets(line, sizeof line, file) != NULL;
         number++) {
        line[strcspn(line, "\n")] = '\0';
        if (*line == '#')
            strcpy(title, line + 1), *setting = '\0';
        else if (*line != ' ')
            strcpy(setting, line);
        snprintf(story, sizeof story, "%s;%s", setting, line);
        for (int i = 0, exists = *line == ' '; exists; i++) {
            struct buffer text = {0};
            bool is_wanted = argc < 3;

            sprintf(name, "%d.%d", number, i + 1);
            for (int k = 2; k < argc; k++)
                is_wanted |=
                    strcmp(argv[k], name) == 0 || strtod(argv[k], NULL) == number;
            exists = choose(story, i, &text);
            if (!exists || !is_wanted) {
                buffer_free(&text);
                continue;
            }
            buffer_printf(&text, "line %s:%s%c", name, title, 0);
            tests[n++] = (struct CMUnitTest){strchr((char *)text.data, 0) + 1, play_story,
                                             .initial_state = text.data};
        }
    }
    CHECK(n > 0 && fclose(file) == 0);
    is_test_thread = true;
    log_set_sink(&sink);
    buffer_printf(&said, "\n");
    failed = _cmocka_run_group_tests("takeover", tests, n, NULL, NULL);
    while (n > 0)
        mem_free(tests[--n].initial_state);
    buffer_free(&said);
    mem_free(path);
    return failed;
}
