/*
 * lost_objects_test.c - what t4 store repair and the scrub make of each kind of harm, to
 * stores with each kind of past.  The bucket is in memory, and the scrub's clock is simulated.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <malloc.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "checkpoint_bed.h"
#include "data/branch/branch.h"
#include "data/scrub/scrub.h"
#include "format/servers.h"
#include "format/site.h"
#include "format/text.h"
#include "format/voters.h"
#include "log/objectlog/newest.h"
#include "recover/repair/repair.h"

#pragma GCC diagnostic ignored "-Wunused-parameter" /* most functions are callbacks */

#define URL "test_memory://"
#define SAY(...) buffer_printf(&said, __VA_ARGS__)
#define SAID (buffer_append_u8(&said, 0), said.len--, (char *)said.data)
#define EXPECT(x)                                                                        \
    if (!(x))                                                                            \
    fail_msg("not %s (%s)\n%s", #x, error.message, SAID)
#define MUST(call) EXPECT((call) == T4_OK)
#define EACH_OBJECT(o, b) for (struct object *o = (b).at; o < (b).at + (b).n; o++)

/* FAILS: each request fails once.  RACE: the first writes lose to another writer. */
enum {
    DRY = 1,
    FORCE = 2,
    ACCEPT = 4,
    OWN = 8,
    COPY = 16,
    HERE = 32,
    FAILS = 64,
    RACE = 128
};
enum { SCRUB = 256, LEADS = 512, BRIEF = 1024, HOSTED = 2048, TENANT = 4096 };

static struct buffer said, kept; /* a run's report; pointers to all keys and bodies */
static struct error error;

/* --- the bucket --------------------------------------------------------------------- */

static struct bucket {
    size_t n;
    struct object {
        const char *key;
        struct t4_slice body; /* each version has another address */
        bool is_unreadable;
    } at[200];
} bucket, earlier;
static pthread_mutex_t lock = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP;
static struct object_options objects;
static const char *place; /* the prefix that is harmed and described */
static int countdown, races, file_reads;
static _Thread_local int rival_at; /* another repair runs before this read of the lock */
static void run_rival(void);

static char *
keep(const void *data, size_t n)
{
    char *p = calloc(1, n + 1);

    pthread_mutex_lock(&lock);
    buffer_append(&kept, &p, sizeof p);
    pthread_mutex_unlock(&lock);
    return n > 0 ? memcpy(p, data, n) : p;
}
static _Thread_local char scratch[400];
#define TEXT(...) keep(scratch, (size_t)snprintf(scratch, sizeof scratch, __VA_ARGS__))

static struct object *
find(struct bucket *b, const char *key)
{
    EACH_OBJECT(o, *b)
    if (strcmp(o->key, key) == 0)
        return o;
    return NULL;
}

static struct t4_slice
get(const char *key)
{
    const struct object *o = find(&bucket, TEXT("%s/%s", place, key));

    return o != NULL ? o->body : slice_str("");
}

/* A NULL body removes the object. */
static void
put(const char *key, const struct t4_slice *body)
{
    struct object *o = find(&bucket, key);

    if (o != NULL)
        memmove(o, o + 1, (size_t)(bucket.at + --bucket.n - o) * sizeof *o);
    if (body == NULL)
        return;
    CHECK(bucket.n < sizeof bucket.at / sizeof *o);
    for (o = bucket.at + bucket.n++; o > bucket.at && strcmp(o[-1].key, key) > 0; o--)
        *o = o[-1];
    *o = (struct object){key, slice_of(keep(body->data, body->len), body->len), false};
}

static struct t4_object_info *
describe(const struct object *o, struct t4_object_info *info)
{
    info->length = o->body.len;
    info->tag_length = (uint32_t)sprintf(info->tag, "%p", (const void *)o->body.data);
    return info;
}

/* Gets, puts or removes an object, or copies the bucket to *out.  A store's handle is its prefix. */
static t4_status
request(char kind, struct t4_store *s, struct t4_slice name, const struct t4_put *p,
        struct t4_object_info *info, void *out)
{
    const char *key =
        (pthread_mutex_lock(&lock), TEXT("%s/%.*s", (char *)s, (int)name.len, name.data));
    struct object *o = find(&bucket, key);
    t4_status status = T4_OK;

    file_reads += kind == 'g' && strstr(key, "/sst/") != NULL;
    if (p != NULL && o != NULL && races > 0 && races-- > 0)
        put(key, &(struct t4_slice){o->body.data, o->body.len});
    if (countdown-- == 0)
        status = T4_E_DENIED;
    else if (kind == 'l')
        *(struct bucket *)out = bucket;
    else if (kind == 'g' && o == NULL)
        status = T4_E_NOTFOUND;
    else if (p != NULL && p->condition != T4_PUT_ANY &&
             !slice_equal(p->if_match,
                          slice_str(o != NULL ? describe(o, info)->tag : "")))
        status = T4_E_PRECONDITION;
    else if (kind != 'g')
        put(key, p != NULL ? &p->body : NULL);
    if (status == T4_OK && info != NULL && describe(find(&bucket, key), info) &&
        out != NULL)
        *(struct object *)out = *o;
    pthread_mutex_unlock(&lock);
    return status;
}

static t4_status
on_open(void *p, struct t4_call *c, const struct t4_store_open *a, struct t4_store **out)
{
    *out = (void *)keep(a->url.data + strlen(URL), a->url.len - strlen(URL));
    return T4_OK;
}

static void
on_close(struct t4_store *s)
{
}

static t4_status
on_put(struct t4_store *s, struct t4_call *c, const struct t4_put *p,
       struct t4_object_info *info)
{
    return request('p', s, p->key, p, info, NULL);
}

static t4_status
on_head(struct t4_store *s, struct t4_call *c, struct t4_slice key,
        struct t4_object_info *info)
{
    return request('g', s, key, NULL, info, NULL);
}

static t4_status
on_get(struct t4_store *s, struct t4_call *c, struct t4_slice key, uint64_t at,
       uint64_t n, t4_sink_fn *sink, void *arg, struct t4_object_info *info)
{
    struct object o = {0};
    t4_status status;

    if (rival_at > 0 && slice_equal(key, slice_str(LOCK_KEY)) && --rival_at == 0)
        run_rival();
    status = request('g', s, key, NULL, info, &o);
    if (at >= o.body.len || o.is_unreadable)
        return o.is_unreadable ? T4_E_CORRUPT : status;
    return sink(arg,
                slice_of(o.body.data + at, n < o.body.len - at ? n : o.body.len - at));
}

static t4_status
on_remove(struct t4_store *s, struct t4_call *c, const struct t4_slice *keys, size_t n)
{
    while (n > 0 && request('r', s, *keys++, NULL, NULL, NULL) == T4_OK)
        n--;
    return n > 0 ? T4_E_DENIED : T4_OK;
}

static t4_status
on_list(struct t4_store *s, struct t4_call *c, struct t4_slice prefix,
        struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    struct t4_object_info info = {.size = sizeof info};
    struct bucket b = {0};
    t4_status status = request('l', s, prefix, NULL, NULL, &b);
    size_t n = strlen((char *)s);

    EACH_OBJECT(o, b)
    if (status == T4_OK && strncmp(o->key, (char *)s, n) == 0 && o->key[n] == '/' &&
        slice_has_prefix(slice_str(o->key + n + 1), prefix) &&
        slice_compare(slice_str(o->key + n + 1), after) > 0 && max > 0)
        max--, status = fn(arg, slice_str(o->key + n + 1), describe(o, &info));
    return status;
}

static struct object_store *
open_store(const char *prefix)
{
    struct object_store *s;

    MUST(object_open(TEXT(URL "%s", prefix), &objects, &s, &error));
    return s;
}

/* --- the past ----------------------------------------------------------------------- */

static void
write_entry(struct lead *l, char step)
{
    struct log_model *m = l->model;
    struct entry e = {.kind = ENTRY_NORMAL,
                      .revision = m->n > 0 ? m->revision[m->n - 1] : 1,
                      .origin.via = step == 'o'};
    struct mutation u = {.space = SPACE_SYSTEM,
                         .key = slice_str(step == 'e' ? ERAS_KEY : VOTERS_KEY)};
    struct checkpoint_mark mark = {.index = m->n + 1};
    struct buffer value = {0}, raw = {0};

    if (step == 'e')
        eras_encode(&value, &(struct era_list){
                                .n = 1, .era = {{{1}, m->n, .cause = ERA_UPGRADE}}});
    else if (strchr("vVu", step) != NULL)
        voters_encode(
            &value,
            &(struct voters_record){
                88, 1, m->n + 1, step != 'u', 9, step != 'V', 2, {{7, 7, 1}, {8, 9, 1}}});
    else
        u = (struct mutation){SPACE_KEYS, strchr("po", step) ? 0 : MUTATION_CREATES,
                              slice_str(TEXT("databases/%d", (int)m->n)),
                              .create_revision = ++e.revision, .version = 1};
    if (step == 'd' || step == 'D')
        buffer_printf(&value,
                      "{\"version\":1,\"name\":\"n\",\"id\":\"%016d\",\"path\":\"db/"
                      "%c\",\"state\":\"%s\"}",
                      step, step, step == 'd' ? "ready" : "dropped");
    u.value = buffer_slice(&value);
    log_model_add(m, &e, &u, 1);
    segment_entry_append(&raw, buffer_slice(&m->entry[m->n - 1]));
    MUST(objectlog_append(l->chain, m->n, m->n, m->n - 1 - (step == 'i'),
                          buffer_slice(&raw), &error));
    objectlog_place(l->chain, &mark.place);
    checkpointer_mark(l->checkpointer, &mark);
    buffer_free(&value);
    buffer_free(&raw);
}

/* Puts what an encoder has left in `said`. */
static void
put_said(const char *key)
{
    pthread_mutex_lock(&lock); /* the leader may be reading ahead */
    put(TEXT("%s/%s", place, key), &(struct t4_slice){said.data, said.len});
    pthread_mutex_unlock(&lock);
}

/* It was sent while the segment before it was losing its slot to the fence. */
static void
put_leftover(struct lead *l)
{
    struct chain_floor end;
    struct segment s;

    objectlog_place(l->chain, &end);
    MUST(segment_decode(get(TEXT("wal/%020d", (int)end.next_slot - 2)), &s));
    s.last_index = s.first_index += 2, s.previous[0]++;
    buffer_clear(&said);
    segment_encode(&said, &s);
    put_said(TEXT("wal/%020d", (int)end.next_slot));
}

static void
restore(struct lead *l, bool is_cancelled)
{
    struct objectlog *log = (lead_do(l, 0), l->checkpointer->log);
    struct checkpoint_object c = objectlog_manifest(log)->newest;
    struct system_records system = {0};
    struct moment m = {0};
    uint8_t sha[HASH_BYTES];

    MUST(moment_open(&m, &(struct history_options){.env = env_posix(), .log = log},
                     &(struct history_moment){0}, &error));
    objectlog_place(l->chain, &c.place);
    c.generation++, c.term = l->term, c.index = ++c.place.last_index;
    c.compacted = c.revision = m.point.revision + 1;
    c.time_ms = m.point.time_ms;
    MUST(moment_write_runs(&m, log, c.term, c.index, &error));
    MUST(moment_write_checkpoint(&m, log, &system, &c, sha, &error));
    moment_close(&m);
    if (!is_cancelled) {
        MUST(moment_publish_restore(log, &c, sha, (struct checkpoint_restore){2, 2},
                                    &(struct era_list){0}, &error));
        objectlog_skip(l->chain, &c);
        checkpointer_free(l->checkpointer);
        l->checkpointer = checkpointer_new(&l->check);
        log_model_add(l->model,
                      &(struct entry){.kind = ENTRY_NORMAL, .revision = c.revision}, NULL,
                      0);
    }
    system_records_free(&system);
}

/*
 * Each letter is a step of a leader.  Those of the first three lines fill one slot each.
 *   T  a new leader's fence; the Nth has directory N   w  a put; i: sent before the last was stored
 *   l  a leftover of the leader before    p, o  a put of data format 2, 3    e  an era
 *   v  voters; V: closed; u: of another term    d, D  a fleet's record of db/d, and of a dropped db/D
 *   c  checkpoint    f  fold    a  archive    g  collect    r  restore in place; x: cancelled
 *   s  release the lock    L  the rule `local`    2 to 6  that data format    .  see `<` below
 * At the beginning, X gives the database another cluster id, and Y another lineage.
 */
static void
lead(const char *s)
{
    static const char works[] = "cfag";
    static const unsigned work[] = {WORK_CHECKPOINT, WORK_FOLD, WORK_ARCHIVE,
                                    WORK_COLLECT};
    struct log_model m = {0};
    struct lead l = {.store = open_store(place), .model = &m};

    enum objectlog_found found;

    l.options = (struct objectlog_options){env_posix(), l.store, 1, .address = "leader"};
    l.check = (struct checkpointer_options){
        env_posix(), l.store,         0,
        "leader",    .generation = 1, .set.retention_ns = 1000000 * HOUR};
    MUST(objectlog_open(&l.options, &l.chain, &found, &error));
    if (found != OBJECTLOG_COMPLETE)
        MUST(objectlog_bootstrap(l.chain, 77 + (*s == 'X'), 88 + (*s == 'Y'), RULE_OBJECT,
                                 &error));
    for (const struct lock_object *at = objectlog_lock(l.chain);
         m.n < at->released_index;)
        log_model_add(
            &m, &(struct entry){.kind = ENTRY_NORMAL, .revision = at->released_revision},
            NULL, 0);
    for (s += strspn(s, "XY"); *s != '\0'; s++) {
        t4_status status = T4_OK;

        l.options.incarnation = l.check.incarnation += *s == 'T';
        switch (*s) {
        case 'T': status = lead_take(&l, &error); break;
        case 'l': put_leftover(&l); break;
        case 'r':
        case 'x': restore(&l, *s == 'x'); break;
        case 's':
            status = objectlog_release(l.chain, m.n, m.revision[m.n - 1], &error);
            break;
        case 'L': status = objectlog_change_rule(l.chain, RULE_LOCAL, &error); break;
        case '2' ... '6':
            status = objectlog_raise_format(l.chain, *s - '0', &error);
            break;
        case '.': earlier = bucket; break;
        default:
            strchr(works, *s) ? lead_do(&l, work[strchr(works, *s) - works])
                              : write_entry(&l, *s);
        }
        MUST(status);
    }
    lead_free(&l);
    log_model_free(&m);
}

/* --- the words of a case ------------------------------------------------------------ */

static const char *branch[3]; /* the prefixes of the forks */
static int n_branches;
static bool repair(unsigned flags);

static void
note_branch(void *arg, const struct branch_info *b)
{
    char folder[BRANCH_FOLDER_BYTES];

    branch_folder_key(folder, (struct branch_folder){b->parent_id, b->id});
    branch[n_branches++] = TEXT("db/%.*s", (int)strlen(folder) - 1, folder);
}

/*
 * "@7" names a slot, "log/#1" the second key with that prefix, and anything else all such keys.
 * Before that, - removes them, ~ flips a bit, ! makes them unreadable, < sets them back to the last
 * `.` or fork, = takes them from the prefix "other", > from the next key, and & copies them there.
 */
static void
harm(char how, const char *name)
{
    const char *prefix = *name == '@'
                             ? TEXT("%s/wal/%020d", place, atoi(name + 1))
                             : TEXT("%s/%.*s", place, (int)strcspn(name, "#"), name);
    const char *nth = strchr(name, '#');
    struct bucket b = bucket;
    int n = 0;

    EACH_OBJECT(o, b)
    {
        const char *other = TEXT("other%s", o->key + 2);
        struct object *from = how == '<'   ? find(&earlier, o->key)
                              : how == '=' ? find(&b, other)
                                           : o + (how == '>');

        if (strncmp(o->key, prefix, strlen(prefix)) != 0 ||
            (n++, nth != NULL && n != atoi(nth + 1) + 1))
            continue;
        put(how == '&' ? other : o->key, how == '-' || from == NULL ? NULL : &from->body);
        if (how == '~')
            ((uint8_t *)find(&bucket, o->key)->body.data)[o->body.len / 2] ^= 1;
        if (how == '!')
            find(&bucket, o->key)->is_unreadable = true;
    }
    EXPECT(n > (nth != NULL ? atoi(nth + 1) : 0));
}

/* Gives a text object the format 99 or more.  Without a new checksum, that is damage. */
static void
raise_format(const char *key, bool is_damage)
{
    const char *text = (const char *)get(key).data, *number = strchr(text, ' ') + 1;

    buffer_clear(&said);
    SAY("%.*s99%s", (int)(number - text), text, number);
    if (!is_damage)
        said.len -= strlen("crc 12345678\n"), text_end(&said);
    put_said(key);
}

/* Turns the newest line of the registry back into the hold that its fork began with. */
static void
hold_line(void)
{
    struct registry r = {0};

    MUST(registry_decode(get(REGISTRY_KEY), &r));
    r.line[r.n - 1].state = BRANCH_MAKING, r.line[r.n - 1].name[0] = '\0';
    registry_encode(&said, &r);
    put_said(REGISTRY_KEY);
    registry_free(&r);
}

static void
edit_lock(const char *how, int n)
{
    struct lock_object l;

    MUST(lock_decode(get(LOCK_KEY), &l));
    l.data_format = 5;
    if (strcmp(how, "mark") == 0)
        l.move = (enum move_state)n, strcpy(l.moved, n > 0 ? "b" : "");
    else
        l.n_members = 2, l.member[0] = (struct lock_member){5, 1},
        l.member[1] = (struct lock_member){3, 1}, l.term -= n;
    lock_encode(&said, &l);
    put_said(LOCK_KEY);
}

/* "new" empties the bucket.  "in" takes a prefix or a fork's number.  "KEY:TEXT" puts an object. */
static void
act(const char *words)
{
    static struct server_list servers = {
        .server = {{.id = 5}, {.id = 4, .is_replica = true}, {.id = 6}}};
    char word[80], *arg;

    for (int n; sscanf(words, "%79s%n", word, &n) == 1; words += n) {
        arg = strchrnul(word, ':');
        arg += *arg == ':' ? (*arg = '\0', 1) : 0;
        if (strchr("-~!<=>&", *word) != NULL && *word != '\0') {
            harm(*word, word + 1);
        } else if (strcmp(word, "new") == 0) {
            bucket.n = 0, n_branches = 0, place = "db";
            lead(arg);
        } else if (*word == '\0') {
            lead(arg);
        } else if (strcmp(word, "repair") == 0) {
            repair(0);
        } else if (strcmp(word, "newer") == 0 || strcmp(word, "garbled") == 0) {
            raise_format(arg, *word == 'g');
        } else if (strcmp(word, "hold") == 0) {
            hold_line();
        } else if (strcmp(word, "in") == 0) {
            place = *arg <= '9' ? branch[atoi(arg)] : TEXT("%s", arg);
        } else if (strcmp(word, "fork") == 0) {
            struct branch_options o = {.env = env_posix(), .store = open_store("db")};

            earlier = bucket;
            MUST(branch_fork(&o, &(struct branch_fork){.name = arg}, 0, note_branch, NULL,
                             &error));
            object_close(o.store);
        } else if (strcmp(word, "mark") == 0 || strcmp(word, "members") == 0) {
            edit_lock(word, atoi(arg));
        } else {
            servers.n = (uint32_t)atoi(arg);
            buffer_clear(&said);
            if (strcmp(word, SERVERS_KEY) == 0)
                servers_encode(&said, &servers);
            else if (strcmp(word, SITE_KEY) == 0)
                site_encode(
                    &said, &(struct site_object){1, {0}, SITE_STANDBY, .other = "x://y"});
            else
                SAY("%s", arg);
            put_said(word);
        }
    }
}

/* `facts` are separated by |, and must not appear after a ^.  Only they may name a loss. */
static void
assert_said(const char *facts)
{
    char fact[100];

    EXPECT((strstr(SAID, "BAD") != NULL) == (strstr(facts, "BAD") != NULL));
    for (int n; sscanf(facts, "%99[^|]%n", fact, &n) == 1; facts += n + (facts[n] == '|'))
        if ((strstr(SAID, fact + (*fact == '^')) == NULL) != (*fact == '^'))
            fail_msg("expected \"%s\" in:\n%s", fact, SAID);
}

/* Whether the bucket has other versions than `b`, apart from the scrub's record. */
static bool
has_changed(struct bucket *b, const char *prefix)
{
    for (int i = 0; i < 2; i++)
        EACH_OBJECT(o, *(i == 0 ? b : &bucket))
        {
            const struct object *same = find(i == 0 ? &bucket : b, o->key);

            if (strstr(o->key, prefix) != NULL && strstr(o->key, SCRUB_KEY) == NULL &&
                (same == NULL || same->body.data != o->body.data))
                return true;
        }
    return false;
}

/* --- the command -------------------------------------------------------------------- */

static struct repair_result told;
static bool is_dry, ends_at_wait;
static uint64_t awaited_term;

/* Later steps would hide a wrong choice, by giving up the log that the manifest names in vain. */
static void
assert_manifest_names_no_gap(void)
{
    struct manifest_object m;

    MUST(manifest_decode(get(MANIFEST_KEY), &m));
    for (int slot = (int)m.archive.next_slot; slot < (int)m.newest.place.next_slot;
         slot++) {
        bool is_archived = false;
        uint64_t first, last;

        EACH_OBJECT(o, bucket)
        is_archived |= strncmp(o->key, "db/", 3) == 0 &&
                       archive_key_parse(slice_str(o->key + 3), &first, &last) &&
                       (int)first <= slot && slot <= (int)last;
        EXPECT(slot < (int)m.floor.next_slot ? is_archived
                                             : get(TEXT("wal/%020d", slot)).len > 0);
    }
}

static void
tell(void *arg, const char *database, enum repair_news kind, const char *text)
{
    SAY("%s %s\n", (const char *[]){"repair", "note", "BAD", "BAD"}[kind], text);
    if (!is_dry && kind == REPAIR_CHANGE && strcmp(database, URL "db") == 0 &&
        strcmp(place, "db") == 0 && strstr(text, MANIFEST_KEY) == text &&
        strstr(text, "made anew") != NULL)
        assert_manifest_names_no_gap();
    told.changes += kind == REPAIR_CHANGE;
    told.losses += kind >= REPAIR_LOSS;
}

static void
wait_second(unsigned left)
{
    struct lock_object l;

    SAY("waits %u\n", left);
    if (ends_at_wait)
        countdown = 0;
    else if (lock_decode(get(LOCK_KEY), &l) == T4_OK)
        awaited_term = l.term;
}

/* A checkpoint appears as the slot that follows it, and the lock's position as index/revision. */
static void
describe_store(void)
{
    struct checkpoint_object c;
    struct manifest_object m;
    struct registry r = {0};
    struct lock_object l;
    struct segment s;

    if (manifest_decode(get(MANIFEST_KEY), &m) == T4_OK) {
        SAY("list");
        for (struct checkpoint_name *n = m.checkpoint; n < m.checkpoint + m.n_checkpoints;
             n++)
            if (checkpoint_key(scratch, n->term, n->revision, n->index),
                checkpoint_decode(get(keep(scratch, strlen(scratch))), &c) == T4_OK)
                SAY(" %d%s", (int)c.place.next_slot,
                    checkpoint_is_restored(n) ? "r" : "");
            else
                SAY(" ?");
        SAY("; log %d floor %d; generation %d barrier %d eras %u\n",
            (int)m.archive.next_slot, (int)m.floor.next_slot, (int)m.generation,
            (int)m.barrier, m.eras.n);
    }
    if (lock_decode(get(LOCK_KEY), &l) == T4_OK) {
        SAY("lock of %d term %d format %u; %s%s%s at %d/%d; by %s; mark %d %s;",
            (int)l.holder, (int)l.term, l.data_format, lock_rule_name(&l),
            l.lease_ms > 0 && l.is_watched ? " leased" : "",
            l.released ? " released" : "", (int)l.released_index,
            (int)l.released_revision, l.address, l.move, l.moved);
        for (uint32_t i = 0; i < l.n_members; i++)
            SAY(" %d=%d", (int)l.member[i].id, (int)l.member[i].incarnation);
    }
    for (int slot = 0; slot < 15; slot++)
        if (segment_decode(get(TEXT("wal/%020d", slot)), &s) == T4_OK && s.fence)
            SAY("\nfence %d of %d term %d;", slot, (int)s.writer, (int)s.term);
    registry_decode(get(REGISTRY_KEY), &r);
    for (struct branch_line *b = r.line; b < r.line + r.n; b++)
        SAY("\nline %.5s state %d at %d needs %d;", b->name, b->state, (int)b->revision,
            (int)b->checkpoint.index);
    registry_free(&r);
}

/* Returns whether it has anything to report.  Without that, or in a dry run, it must not write. */
static bool
repair(unsigned flags)
{
    struct object_store *store = open_store(flags & HERE ? place : "db");
    struct bucket before = bucket;
    struct repair_result result;
    struct settings set;

    settings_default(&set);
    set.lead.lease_ns = 3 * SECOND, set.lead.timeout_ns = MINUTE;
    set.lead.accept_loss = flags & ACCEPT;
    buffer_clear(&said);
    told = (struct repair_result){0}, is_dry = flags & DRY;
    if (repair_store(
            &(struct repair_options){
                env_posix(), &set, &objects, object_url(store), scratch_parent(),
                flags & COPY ? URL "other" : NULL, &objects, flags & DRY, flags & FORCE,
                flags & OWN ? 9 : 0, flags & OWN ? 5 : 0, NULL, tell, wait_second},
            store, &result, &error) != T4_OK)
        tell(NULL, NULL, REPAIR_LOSS, error.message), result.losses++;
    object_close(store);
    describe_store();
    EXPECT(result.changes == told.changes && result.losses == told.losses);
    EXPECT((told.changes + told.losses > 0 && !(flags & DRY)) || (flags & RACE) ||
           !has_changed(&before, ""));
    return told.changes + told.losses > 0;
}

/* Every run says that history is set aside, as long as it is. */
static bool
has_other_note(void)
{
    static const char aside[] = "note history that needs a lost object is set aside";

    for (const char *at = SAID; (at = strstr(at, "note")) != NULL; at++)
        if (strncmp(at, aside, strlen(aside)) != 0)
            return true;
    return false;
}

/* A dry run announces the repair.  After a complete one, a second finds nothing. */
static void
check_repair(unsigned flags, const char *facts, int failing)
{
    bool is_announced = failing < 0 && repair(flags | DRY), is_repeated;
    int left;

    countdown = failing, races = flags & RACE ? flags & FORCE ? 4 : 100 : 0;
    EXPECT(repair(flags) == is_announced || failing >= 0 || (flags & RACE));
    left = countdown, countdown = -1, races = 0;
    is_repeated = failing >= 0 && told.losses > 0 && (repair(flags), true);
    assert_said(facts);
    if (told.losses == 0 && !(flags & DRY) && !is_repeated)
        EXPECT(!repair(flags & ~FORCE) && !has_other_note() &&
               strstr(SAID, "waits") == NULL);
    countdown = left;
}

static unsigned rival_flags;
static uint64_t rival_term;

static uint64_t
lock_term(bool *is_released)
{
    struct lock_object l;

    MUST(lock_decode(get(LOCK_KEY), &l));
    *is_released = l.released;
    return l.term;
}

/* A forced rival leaves a lock of its own, and ends before it can release that. */
static void
run_rival(void)
{
    struct repair_result own = told;

    ends_at_wait = rival_flags & FORCE;
    repair(rival_flags);
    rival_term = lock_term(&(bool){false});
    told = own, ends_at_wait = false, countdown = -1;
}

/* The term never falls, and a run releases only the lock that it has waited for. */
static void
test_two_repairs_race(void **state)
{
    for (int i = 0; i < 4; i++) {
        struct bucket harmed =
            (act(i < 2 ? "new:Tpp -leader" : "new:Tppp -leader -@2"), bucket);

        rival_flags = i % 2 * FORCE;
        for (int n = 1; rival_at == 0; n++) {
            bool is_released;
            uint64_t term;

            bucket = harmed, rival_at = n, rival_term = awaited_term = 0;
            repair(RACE);
            term = lock_term(&is_released);
            EXPECT(term >= rival_term && (!is_released || term == awaited_term));
            EXPECT(is_released || rival_flags == FORCE);
            EXPECT(i >= 2 || told.losses == 0);
        }
        rival_at = 0;
    }
}

/* --- the scrub ---------------------------------------------------------------------- */

static uint64_t now_ns = 1000 * HOUR;
static struct scrub_view view;

static uint64_t
read_clock(void *state)
{
    return now_ns;
}

static void
mend(void *arg, const struct store_damage *d)
{
    SAY("mend %d slot %d\n", d->kind, (int)d->slot);
}

/* A pass is due every 100 hours, and a request takes a second of the rate. */
static struct scrub *
new_scrub(unsigned flags, struct object_store *store, struct newest_manifest *newest)
{
    static _Atomic uint64_t spent, end = 11;
    static struct env env;

    env = *env_posix(), env.boot_ns = env.wall_ns = read_clock;
    view = (struct scrub_view){0}, file_reads = 0;
    return scrub_new(&(struct scrub_options){&env,
                                             store,
                                             MINUTE,
                                             {.interval_ns = 100 * HOUR, .rate = 16384},
                                             &spent,
                                             flags & HOSTED,
                                             flags & TENANT,
                                             false,
                                             flags & BRIEF,
                                             flags & LEADS ? &end : NULL,
                                             newest,
                                             mend,
                                             NULL});
}

/* Takes steps until `done`.  A failed request is reported, decides nothing, and brings a pause. */
#define STEP_UNTIL(s, done)                                                              \
    for (int steps = 0; step(s), !(done); steps++)                                       \
    EXPECT(steps < 400)
static void
step(struct scrub *s)
{
    static uint64_t pause_ns;
    enum loss_level before = view.loss.level;
    int left = countdown;

    if (s != NULL && pause_ns > 0) /* a step that comes early does nothing */
        EXPECT(scrub_step(s, &(struct scrub_view){0}) == pause_ns && countdown == left);
    now_ns += s != NULL ? pause_ns : 0;
    pause_ns = s != NULL ? scrub_step(s, &view) : 0;
    EXPECT(s == NULL || view.status == T4_OK ||
           (!view.is_certain && pause_ns >= SECOND && view.loss.level == before));
}

/* The finding names a harmed object, outlasts a restart, and ends soon after the harm. */
static void
check_scrub(unsigned flags, const char *facts, int failing, struct bucket *whole)
{
    struct object_store *store = open_store(place);
    struct bucket harmed = bucket;
    struct scrub *s = new_scrub(flags, store, NULL);
    struct store_loss loss;
    uint64_t since = now_ns;
    int left;

    buffer_clear(&said);
    countdown = failing;
    step(NULL);
    STEP_UNTIL(s, view.is_idle || view.loss.level != LOSS_NONE || said.len > 0);
    EXPECT((said.len > 0) == ((flags & LEADS) && view.loss.level != LOSS_NONE));
    EXPECT(view.loss.level == LOSS_NONE || now_ns - since >= 2 * SECOND);
    if (!view.is_idle)
        STEP_UNTIL(s, view.is_idle);
    left = countdown, countdown = -1, loss = view.loss;
    SAY("%s %s\n%s read %d files%s",
        (const char *[]){"whole", "BAD history", "BAD recovery"}[loss.level], loss.what,
        view.lacks_record ? "record" : "", file_reads,
        get(SCRUB_KEY).len > 0 ? ", saved" : "");
    assert_said(facts);
    EXPECT(!has_changed(&harmed, "") &&
           (loss.level == LOSS_NONE ||
            has_changed(whole,
                        strchr(loss.what, '*')
                            ? "log/"
                            : TEXT("%.*s", (int)strcspn(loss.what, " "), loss.what))));
    if (failing < 0) {
        scrub_free(s);
        s = new_scrub(flags, store, NULL), step(NULL);
        STEP_UNTIL(s, view.is_idle);
        EXPECT(strcmp(view.loss.what, loss.what) == 0 &&
               (loss.level != LOSS_NONE || file_reads == 0));
        countdown = 0, step(s), countdown = -1;
        bucket = *whole, since = now_ns;
        STEP_UNTIL(s, view.loss.level < loss.level || loss.level == LOSS_NONE);
        EXPECT(now_ns - since <= (loss.level == LOSS_OF_RECOVERY ? MINUTE : 2 * HOUR));
    }
    countdown = left;
    scrub_free(s);
    object_close(store);
}

static void
test_the_schedule_of_the_scrub(void **state)
{
    struct object_store *store = (act("new:T4wcwcwcws"), open_store("db"));
    struct scrub *s = new_scrub(0, store, NULL);
    struct newest_manifest newest;
    struct manifest_object m;
    uint64_t since = now_ns, finished;

    countdown = -1, step(NULL);

    STEP_UNTIL(s, view.is_idle);
    EXPECT(file_reads == 3 && (now_ns - since) / SECOND >= (uint64_t)-countdown - 8);
    finished = view.finished_ms, act("-run/#0"), since = now_ns;
    STEP_UNTIL(s, view.loss.level != LOSS_NONE);
    EXPECT(now_ns - since < HOUR + 2 * MINUTE && view.finished_ms == finished);
    act("new:T4wc.wcwcws"), file_reads = 0;
    STEP_UNTIL(s, view.finished_ms != finished);
    EXPECT(file_reads == 3 &&
           (view.finished_ms - finished) / (HOUR / MILLISECOND) == 100);
    for (int i = 0; i < 4; i++) { /* only the second and the last may begin a pass */
        now_ns += i == 3 ? HOUR : 0, file_reads = 0, since = now_ns, countdown = -1;
        scrub_hurry(s, i > 0), step(NULL);
        STEP_UNTIL(s, view.is_idle);
        EXPECT(countdown < -1 && file_reads == i % 2 * 3 && now_ns - since < 5 * MINUTE);
    }
    scrub_free(s);

    scrub_record_encode(&said,
                        &(struct scrub_record){now_ns / MILLISECOND, "wal/", .n = 0});
    put_said(SCRUB_KEY), act("~@3 ~sst/");
    s = new_scrub(0, store, NULL), step(NULL); /* continues that pass */
    STEP_UNTIL(s, view.is_idle);
    EXPECT(file_reads == 0 && strstr(view.loss.what, "03 is damaged") != NULL);
    scrub_free(s);

    newest_manifest_init(&newest);
    MUST(manifest_decode(get(MANIFEST_KEY), &m));
    newest_manifest_note(&newest, &m);
    act("<manifest"); /* a leader looks after that one itself */
    EXPECT(scrub_step(s = new_scrub(LEADS, store, &newest), &view) > 0 &&
           view.status == T4_E_UNAVAILABLE);
    scrub_free(s);
    newest_manifest_free(&newest);
    object_close(store);
}

/* An old loss is checked only once a minute.  A new one must not inherit that pace. */
static void
test_a_second_loss_is_confirmed_quickly(void **state)
{
    static const char *const harms[] = {"-sst/", "-@2"};

    for (int first = 0; first < 2; first++) {
        struct object_store *store =
            (countdown = -1, act("new:T4wcwws"), open_store("db"));
        struct scrub *s = new_scrub(BRIEF, store, NULL);
        uint64_t since = now_ns;

        act(harms[first]), step(NULL);
        STEP_UNTIL(s, now_ns - since > 10 * MINUTE);
        EXPECT(view.is_certain && view.loss.level == LOSS_OF_RECOVERY);
        act(harms[!first]);
        STEP_UNTIL(s, !view.is_certain);
        since = now_ns;
        STEP_UNTIL(s, view.is_certain);
        EXPECT(now_ns - since < MINUTE && strstr(view.loss.what, "1 more") != NULL);
        scrub_free(s);
        object_close(store);
    }
}

/* --- the cases ---------------------------------------------------------------------- */

#define ROOTS "-leader -manifest "
/* Fences in the slots 0 and 2, a leftover in 3, archives up to 4 and 6, and the last segment in 10. */
#define PAST "T4wTlwacwwacwcfwcww"
#define ALL "list 9 8 7 5; "
#define FAMILY "new:T4wcwcws fork:a in:0 :Twcws fork:a/deep in:db :Twcws fork:b"
#define STANDBY " mark:6"
#define MANY "wwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwww"

/* `past` lasts, and `harm` does not.  A row without `harm` is the name of a test. */
static const struct row {
    const char *past, *harm;
    unsigned flags;
    const char *facts;
} rows[] = {
    /* clang-format off */
    {.past = "a new lock says who may lead"},
    {"new:TpTlp", "", 0, "^repair |^note|^waits"},
    {"", "-leader", 0, "lock is missing|will jump|of 2 term 10010 format 2; local released at 1/3|5 of 2 term 10010|waits 4"},
    {"", "!leader", OWN, "lock is damaged|^note|of 9 term 10010 format 5; local at 2/3; by t4 store repair;"},
    {"", "~manifest", 0, "^note|lock of 2|object at|list; log 0"},
    {"", "~manifest", RACE, "BAD|keeps changing"},
    {"", "", FORCE | RACE, "--force is left out|2 term 3 format"},
    {"", "-cluster", 0, "cluster is missing|2 term 3 format"},
    {"", "~cluster -manifest", 0, "cluster is damaged|term 10010 "},
    {"new:To", ROOTS, 0, "format 3"},
    {"new:Tpwp", ROOTS, 0, "format 4"},
    {"new:T4wcew", ROOTS, 0, "format 6|eras 1"},
    {"new:T6eacw", ROOTS "-cluster", FAILS, "format 6|list 2; log 0 floor 2|eras 1"},
    {"new:T6ewcwcw", "-leader", 0, "format 6|eras 1"},
    {"", "-manifest", 0, "eras 1"},
    {"", ROOTS "~@4", 0, "BAD|format 6|eras 1"},
    {"", ROOTS "-run/", 0, "rebuilt|format 6"},
    {"new:TwLw servers:3", "", ACCEPT, "^repair |^waits"},
    {"", "mark:4", FORCE | ACCEPT, "mark 4 b;\n|^note|^fence 3|^waits"},
    {"", "-leader", 0, "data directory may lead|local at 2/3|^waits"},
    {"", "-leader", ACCEPT, "local released"},
    {"-leader repair", "", ACCEPT | DRY, "local at|^waits"},
    {"new:T", ROOTS, 0, "local at 0/1|^waits"},
    {"new:Tvw", ROOTS, 0, "2 voters|format 5; votes|7=7 8=9|^waits"},
    {"", "-manifest", 0, "^votes"},
    {"new:TvV", ROOTS, 0, "^votes"},
    {"new:Tu", ROOTS, 0, "^votes"},
    {"new:Tw.Tws", "<leader", 0, "of 2 term 10010 format 4; local released"},
    {"", "<manifest", 0, "older than|of 2 term 10010 format 2; object released at 2/3"},
    {"", "<manifest <leader", 0, "older than|of 2 term 10010 format 4; local released"},
    {"", "-wal/ -manifest", 0, "BAD the prefix has no readable log"},
    {"new:TpTp servers:2", "-leader", 0, "format 3; local released"},
    {"servers:3", "-leader", 0, "the 2 servers|members leased at 2/3|; 5=-1 6=-1\n|^waits"},
    {"", "-leader", ACCEPT, "are given up|^members leased|waits 4"},
    {"", "-leader ~servers", 0, "servers is damaged|local released"},
    {"", "members:0", FORCE, "; 5=-1 3=-1\n"},
    {"", "members:1", 0, "; 5=-1 6=-1\n"},
    {"", "addresses:x endpoints:x !addresses", 0, "addresses is damaged|^endpoints"},
    {"", "-cluster restoring:x", 0, "BAD the object restoring|^repair th"},
    {"", "-manifest mark:2", 0, "BAD|was moved|^list"},
    
    {"", "-manifest mark:5", 0, "^list"},

    {.past = "a new manifest keeps what the log continues"},
    {"new:" PAST "s", "-manifest", 0, ALL "log 0 floor 7|fence 11 of 2|released at 8/9"},
    {"", "-leader", 0, ALL "log 0 floor 7"},
    {"", ROOTS "-cluster", 0, ALL "log 0 floor 7|local released"},
    {"", ROOTS "~checkpoint/#3", 0, "list 8 7 5; log 0"},
    {"", ROOTS ">checkpoint/#1", 0, "list 9 8 5; log 0|is damaged: deleted"},
    {"", ROOTS "-log/#1", 0, ALL "log 0 floor 5"},
    {"", ROOTS "-log/#0", 0, ALL "log 0 floor 0"},
    {"", ROOTS "~log/#0 -@1", 0, ALL "log 5"},
    {"", ROOTS ">log/#0 -@1", 0, ALL "log 5"},
    {"", ROOTS "-log/#0 -@2", 0, ALL "log 5"},
    {"", ROOTS "-log/#0 -@6", 0, ALL "log 5 floor 7"},
    {"", ROOTS "-log/#1 -@5", 0, "list 9 8 7; log 7 floor 7"},
    {"", ROOTS "~@7", 0, "list 9 8; log 8 floor 8"},
    {"", "-@8", FORCE, ALL "log 9 floor 9|is set aside"},
    {"", "-@8 -checkpoint/#3", FORCE, "BAD|^made anew"},
    {"", "-log/#1 -@5", FORCE, ALL "log 7 floor 7|^no longer needed"},
    {"", ROOTS "-checkpoint/ -log/#0 -@1", 0, "BAD too little is left|^lock of"},
    {"new:T4wacwacg", ROOTS "-checkpoint/ -log/#0", 0, "BAD too little is left"},
    {"new:T4wTTTw", ROOTS "-@2 ~@3", 0, "fence 2 of 4 term 5|fence 3 of 4 term 5"},
    {"new:T4wTTwTlwTw", ROOTS "-@2 -@0", 0, "fence 0 of 1 term 2|fence 2 of 3 term 4|at 3/5"},
    {"new:T4wc.wacgws", "<manifest", 0, "older than|list 3 2; log 0 floor 3"},
    {"new:T4wc.wacgw", "<manifest", 0, "BAD|leader holds the lock|list 2;"},

    {.past = "a lost end is named, and gets no fence"},
    {"new:T4wwws", "-manifest -@3", 0, "BAD the log breaks off at segment 3, after revision 3|^fence 3|at 3/4"},
    {"", "-@3", FORCE, "BAD the log breaks off|^fence 3|local released at 3/4"},
    {"", ROOTS "~@3", 0, "BAD the log breaks off at segment 3|^fence 3|at 3/3"},
    {"", ROOTS "-@2", 0, "BAD the log breaks off at segment 2|^fence 2|at 3/2|barrier 3"},
    {"", ROOTS ">@2", 0, "BAD the log breaks off at segment 2|^fence 2"},
    {"new:T4wwi", ROOTS "-@2", 0, "fence 2 of 1|barrier 3"},
    {"new:T4wwT", ROOTS "-@2", 0, "BAD the log breaks off at segment 2|of 2 term 10010"},

    {.past = "a restore stays, unless it was cancelled"},
    {"new:T4wcwr", ROOTS, 0, "list 3r 2; log 0|generation 2|at 2/4"},
    {"new:T4wcwrwcws", ROOTS, 0, "list 4 3r 2; log 0|generation 2"},
    {"", ROOTS "-checkpoint/#1", 0, "list 4; log 4|generation 2"},
    {"", "-checkpoint/#1", 0, "list 4; log 4"},
    {"", ROOTS "-checkpoint/#1 -checkpoint/#1", 0, "BAD too little is left"},
    {"new:T4wcwrs", "-checkpoint/#1", FORCE, "BAD too little is left"},
    {"new:T4wcwxw", ROOTS, 0, "list 2;|generation 1"},
    {"new:T4wcwxT", ROOTS, 0, "list 2;|at 1/3"},
    {"new:T4wcwxs", "-manifest", 0, "list 2;|generation 1"},
    {"new:T4wcwxTr", ROOTS, 0, "list 4r 2;|generation 2"},
    {"new:T4wcwxTrw", ROOTS, 0, "list 4r 2;|generation 2"},

    {.past = "a newer format is not damage"},
    {"new:T4wcs servers:3 fork:a", "newer:leader-lock", FORCE, "BAD leader-lock was written by a newer|^made anew"},
    {"", "newer:manifest/latest", 0, "BAD manifest/latest was written by a newer|^made anew"},
    {"", "newer:cluster", 0, "BAD cluster was written by a newer|^made anew"},
    {"", "newer:servers", 0, "BAD servers was written by a newer|^made anew"},
    {"", "newer:branches/latest", 0, "BAD branches/latest was written by a newer|^made anew"},
    {"", "in:0 newer:inherits", 0, "BAD inherits was written by a newer|^made anew"},
    {"", "garbled:manifest/latest", 0, "manifest/latest is damaged|list 2;"},

    {.past = "files are rebuilt, or their history is given up"},
    {"new:T4wacwacs", "~sst/#0 ~log/#0 -run/#1", FAILS, "list 3 2; log 0"},
    {"new:" PAST "s", "-sst/", 0, "rebuilt|" ALL "log 0"},
    
    {"", "-checkpoint/#3", 0, ALL "log 0"},
    {"", "-run/#0", 0, ALL "log 0|^is set aside"},
    {"", "!run/#1", 0, ALL "log 0"},
    {"", "-run/#2", 0, ALL "log 0"},
    {"", "~run/#3", 0, ALL "log 0"},
    {"", "-run/#4", 0, ALL "log 0"},
    {"", "-log/ -@2 ~@0", 0, ALL "log 0"},
    {"", ">log/#0", 0, ALL "log 0"},
    {"", ">@2", 0, ALL "log 0|fence 2 of 0 term 3"},
    {"", ">@7", 0, ALL "log 8"},
    {"", "-checkpoint/#0", 0, "list 9 8 7; log 0"},
    {"", "-log/#1 -@6", 0, ALL "log 7 floor 7|is set aside"},
    {"", "-log/#1 -@6", ACCEPT, ALL "log 7 floor 7|set-aside: deleted|^is set aside"},
    {"", "-log/#0 -@4 -checkpoint/#0", 0, "list 9 8 7; log 7"},
    {"", "-sst/", DRY, "BAD sst/|would try|^holds the lock"},
    {"", "-sst/ -log/ -@7", 0, "BAD sst/|^note|^repair sst"},
    {"in:other :X" PAST " in:db", "=leader", 0, "BAD|different databases|^repair l"},
    {"", "=@0", 0, "00 is not the object|" ALL "log 0"},
    {"", "", COPY, "BAD|another database"},
    {"new:" PAST " in:other :Y" PAST " in:db", "=manifest", 0, "BAD|different databases|^repair m"},
    {"", ROOTS "=checkpoint/#3 =@0 =log/#0 -@1", 0, "list 8 7 5; log 5"},
    {"", "=@0 =log/#1", OWN, ALL "log 0"},
    {"", "-sst/", 0, "BAD sst/|leader holds the lock|^repair sst"},

    {.past = "the registry and the branches repair each other"},
    {FAMILY, "<branches/latest", 0, "^line b"}, /* an unfinished fork looks the same */
    {"", "<branches/latest", FORCE, "found the branch b"},
    {"in:2 :Tws in:db", "<branches/latest", 0, "found the branch b|^branch a"},
    {"", "hold", 0, "found the branch b|line b state 1 at 6|^state 0"},
    {"", "~branches/latest", 0, "line a state 1 at 4 needs 2;|line b state 1 at 6|^line deep|^state 4"},
    {"", "-branches/latest", DRY, "branches/latest is missing"},
    {"", "-branches/latest -checkpoint/", 0, "BAD|forked from is lost too"},
    {"", "-branches/latest in:0 -checkpoint/#0 in:db", 0, "BAD the first checkpoint"},
    {"", "-branches/latest in:0 -inherits in:db", 0, "line found state 1"},
    {"", "-branches/latest in:2 mark:5 in:db", 0, "line b state 3|^found the branch b"},
    {"", "-branches/latest in:2 mark:5 -inherits in:db", 0, "state 3|^inherits is"},
    {"", "-checkpoint/#0 -checkpoint/#0", 0, "list 6; log 0|needs 2"},
    {"in:0", "-branches/latest", 0, "line deep state 1 at 6 needs 5;|line  state 4 at 4 needs 4;"},
    {"", ROOTS, 0, "list 2 0; log 0|by t4 store repair (hosted)|local released"},
    {"", "-manifest -checkpoint/", 0, "BAD too little is left"},
    {"", "-inherits", DRY, "inherits is missing|cannot be checked"},
    {"", "-inherits -checkpoint/#0", 0, "BAD|^inherits is missing: made"},
    {"", "-branches/latest in:1 -checkpoint/ -inherits in:0", 0, "^line deep|^inherits"},
    {"", "-branches/latest -leader", HERE, "line deep|line  state 4|released"},
    {"in:1", ROOTS "~inherits", 0, "inherits is damaged|format 4; local released"},
    {":T", "-leader", 0, "local released"},
    {"", "-leader in:db servers:3 in:1", 0, "(hosted)|; 5=-1 6=-1"},
    {"", "-manifest -checkpoint/ -branches/latest", 0, "BAD too little is left"},
    {"in:db mark:4", "-branches/latest", 0, "line b state 2|line a state 1"},
    {"-branches/latest repair", "-leader", 0, "mark 4 b;"},
    {"new:T4wcs fork:x fork:a in:1 :Tws in:db <branches/latest fork:a", "", 0, "line a state 1|line found state 1"},
    {"new:T4wcs fork:a", "-branches/latest", FAILS, "line a state 1 at 2 needs 1"},

    {.past = "the other site puts objects back"},
    {"new:" PAST "gs fork:a in:0 :Tws in:db", "", COPY | DRY, "no copy of it"},
    {"", "&", COPY, "BAD|neither"},
    {STANDBY " in:0" STANDBY " in:db & mark:0 in:0 mark:0 in:db", "", COPY, "^repair "},
    {"", "-log/ -wal/ ~sst/ -run/ -checkpoint/", COPY, ALL "log 0 floor 7|^rebuilt|2 term 3 format"},
    {"", "~@10", COPY, "10 is damaged: taken from the copy"},
    {"", "-", COPY, ALL "log 0|line a|^found the branch"},
    {"", ">@9 -@10", COPY, "BAD|another history|^taken"},
    {"", "-@10 in:other ~@10 in:db", COPY, "BAD|^taken"},
    {"", "in:other ~@10 in:db", COPY, "^repair "},
    {"", "-sst/ mark:7", COPY, "BAD|is fenced|^taken"},
    {"", "-sst/ in:other -sst/ in:db", COPY, "rebuilt"},
    
    {"", "in:0 -@1 -inherits", COPY, "01 is missing: taken|inherits is missing: taken"},
    {"", "in:0 ~inherits", COPY, "inherits is damaged"},
    {"new:" PAST "gww &" STANDBY, "-sst/", 0, "BAD|add --from-copy|^repair sst"},
    {"", "-sst/", COPY | DRY, "taken"},
    {"", "-sst/ -@9 -@12 site:", COPY, "09 is missing: taken|^12 is missing"},
    
    {"", "-leader", COPY, "BAD|standby of " URL "other|^lock of"},
    {"", "-leader site:", 0, "BAD|restart the standby's servers|^lock of"},
    {"", "-checkpoint/#0 in:other -checkpoint/#0", COPY, "BAD checkpoint/"},
    {"new:T4wcs fork:a &" STANDBY " in:0" STANDBY, "-inherits", COPY, "inherits is missing: taken"},
    {"new:Tpps &" STANDBY, "~@1", COPY | FAILS, "lock of"},

    {.past = "a fleet"},
    {"new:T - in:db/catalog :TdDs in:db/db/D :XTps fleet:../.. in:db/db/d :YTps fleet:../..", "", 0, ""},
    {"", "-leader", 0, "format 3; local released|(hosted)"},
    {"", "-leader", HERE | OWN, "lock of 1|local released|(hosted)"},
    {"", "-leader in:db/catalog servers:3 in:db/db/d", HERE, "(hosted)|; 5=-1 6=-1"},
    {"", "-fleet -cluster " ROOTS, 0, "fleet is missing"},
    {"", "-manifest", FAILS, "list; log 0"},
    {"", "fleet:./x", 0, "fleet is damaged"},
    {"", "fleet:./x", HERE, "BAD|belongs to a fleet"},
    {"", "-manifest fleet:", 0, "BAD|has left this fleet|^list"},
    {"", "fleet:..", 0, "BAD|has left this fleet"},
    {"", "fleet:s3://x", 0, "BAD|has left this fleet"},
    {"", "", COPY, "BAD --from-copy is not"},
    {"", "-fleet", SCRUB | TENANT, "BAD recovery fleet is missing"},
    {"in:db/db/D", "-manifest", 0, "^list"},
    {"", "-manifest in:db/catalog &", COPY | DRY, "BAD|manifest/latest is missing"},
    {"in:db/catalog", "-manifest", DRY, "note the databases were not checked"},
    {"", "~@1", 0, "BAD the databases were not checked"},
    {"", "- :Tws", 0, "BAD the record databases/0 is invalid"},

    {.past = "the scrub names what is lost"},
    {"new:" PAST "gs in:other :X" PAST "gs in:db", "", SCRUB | LEADS, "whole|read 5 files, saved"},
    
    {"", "~sst/ ~@10 -log/ -checkpoint/", SCRUB | BRIEF, "BAD recovery wal|read 0 files|^saved"},
    {"", "-sst/ -checkpoint/", SCRUB | BRIEF, "BAD recovery sst/|is missing (and at least 1 more)|^mend"},
    {"", "~log/#1", SCRUB | LEADS, "BAD history log/|^more|mend 2 slot 5|^record"},
    {"", "-log/#0", SCRUB | LEADS, "BAD history log/00000000000000000000-* is missing|mend 2 slot 0"},
    {"", "=log/#0", SCRUB, "BAD history log/|is damaged"},
    {"", ">log/#0", SCRUB, "BAD history log/|is damaged"},
    {"", "-@3", SCRUB | LEADS, "BAD history wal/|mend 1 slot 3"},
    {"", "=@8", SCRUB | LEADS, "BAD history wal/|is damaged|^more"},
    {"", "-@8 ~@9", SCRUB | LEADS, "BAD recovery wal/00000000000000000009 is damaged (and at least 1 more)"},
    {"", "-@10", SCRUB, "BAD recovery wal/00000000000000000010 is missing\n|^mend"},
    {"", ">checkpoint/#0", SCRUB, "BAD history checkpoint/|is damaged\n"},
    {"", "~manifest", SCRUB, "BAD recovery manifest/latest is damaged\n|record|^saved"},
    {"", "-manifest", SCRUB, "BAD recovery manifest/latest is missing\n"},
    {"", "=leader", SCRUB, "BAD recovery leader-lock is damaged|^saved"},
    {"", "=cluster", SCRUB, "BAD recovery cluster is damaged\n"},
    {"", "-cluster", SCRUB, "BAD recovery cluster is missing\n"},
    {"", "~cluster", SCRUB, "BAD recovery cluster is damaged\n"},
    {"", "mark:2 -sst/ -wal/ -cluster", SCRUB, "whole|^saved"},
    {"new:T4wcwTlws in:other :YT4wcwTlws in:db", "=@5", SCRUB | BRIEF, "BAD recovery wal/"},
    {STANDBY, "-@5", SCRUB | BRIEF, "BAD recovery wal/"},
    {"new:T4wacws", "~sst/", SCRUB | FAILS, "BAD recovery sst/|damaged\n"},
    {"", "", SCRUB | FAILS, "whole"},
    {"new:T4wcwwawas", "-log/#1", SCRUB | BRIEF, "BAD recovery log/"},
    {"", "~log/#2", SCRUB, "BAD recovery log/"},
    {"new:T4wac.was", "<manifest ~log/#1", SCRUB, "whole"},
    {"new:T4ws fork:a", "", SCRUB, "whole"},
    {"new:T4" MANY MANY "cs", "-wal/", SCRUB, "BAD history wal/|at least 63 more"},
    {FAMILY, "~branches/latest", SCRUB, "BAD history branches/latest is damaged|record"},
    {"in:0", "", SCRUB | HOSTED, "whole|read 2 files"},
    {"", "in:db -branches/latest in:0", SCRUB, "BAD recovery branches/latest is missing"},
    {"", "-inherits", SCRUB, "BAD recovery inherits is missing\n"},
    {"", "in:db -sst/#0 in:0", SCRUB | BRIEF, "BAD recovery sst/"},
    {"", "in:db ~sst/ in:0", SCRUB | TENANT, "BAD recovery sst/|damaged"},
    {"mark:4", "-checkpoint/#0", SCRUB, "BAD history checkpoint/"},
    /* clang-format on */
    {.past = NULL}};

static void
test_rows(void **state)
{
    for (const struct row *r = (struct row *)*state + 1; r->harm != NULL; r++) {
        const char *at = (countdown = -1, act(r->past), place);
        struct bucket whole = bucket;

        for (int n = -1; n <= 0 || countdown < 0; n++) {
            countdown = -1, act(r->harm);
            snprintf(error.message, sizeof error.message, "%s, request %d", r->harm, n);
            if (r->flags & SCRUB)
                check_scrub(r->flags, r->facts, n, &whole);
            else
                check_repair(r->flags, r->facts, n);
            bucket = whole, place = at;
            if (!(r->flags & FAILS))
                break;
        }
    }
}

int
main(void)
{
    struct CMUnitTest tests[20] = {cmocka_unit_test(test_the_schedule_of_the_scrub),
                                   cmocka_unit_test(test_two_repairs_race)};
    static struct plugin *plugin; /* stays loaded */
    size_t n = 2;

    log_configure(LOG_LEVEL_ERROR, LOG_FORMAT_TEXT);
    mallopt(M_TRIM_THRESHOLD, 1 << 28),
        mallopt(M_MMAP_THRESHOLD, 32 << 20); /* fewer page faults */
    countdown = -1;
    objects = (struct object_options){
        env_posix(), .plugin_dir = TEXT("%s", build_folder("regress/plugins"))};
    CHECK(plugin_describe(objects.plugin_dir, "test_memory", &plugin, &error) == T4_OK);
    *(struct t4_object_ops *)plugin_descriptor(plugin)->roles->ops =
        (struct t4_object_ops){sizeof(struct t4_object_ops),
                               0,
                               T4_OBJECT_IF_ABSENT | T4_OBJECT_IF_MATCH,
                               on_open,
                               on_close,
                               on_put,
                               on_get,
                               on_head,
                               on_remove,
                               on_list};
    tests[n++] =
        (struct CMUnitTest)cmocka_unit_test(test_a_second_loss_is_confirmed_quickly);
    for (const struct row *r = rows; r->past != NULL; r++)
        if (r->harm == NULL)
            tests[n++] =
                (struct CMUnitTest){r->past, test_rows, .initial_state = (void *)r};
    return _cmocka_run_group_tests("lost objects", tests, n, NULL, NULL);
}
