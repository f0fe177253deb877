/*
 * replication_test.c - one server of the cluster protocol reacts to each event as its rules say.
 *
 * This file plays replication_stories.txt, which also explains the notation.  The simulator judges
 * whole clusters under random faults, but it seldom meets a rare event, and forgives a late or
 * needless action.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "engine_bed.h"
#include "log/replication/replication_int.h"

#define COUNT(array) (sizeof(array) / sizeof *(array))
#define PICK(name, names) pick(name, names, COUNT(names))
enum { SERVERS = 6, RECENT = 4, TEXT = 1024 };

/* All that a step can name. */
struct values {
    struct cluster_event e;
    struct cluster_action a;
    struct cluster_msg m;
    struct cluster_lock l;
    struct cluster_voters v;
    struct cluster_options o;
    struct surroundings {
        bool disk, gets, swaps, fences, begins, uploads, drains, proposes, full, busy;
        uint64_t chain, oldest;
        struct cluster_set voting;
    } s;
    struct {
        uint64_t terms, start, promise, back;
    } x;
};

/* clang-format off */
#define F(part, name) \
    {#part, #name, offsetof(struct values, part.name), sizeof((struct values *)0)->part.name}
static const struct field {
    const char *part, *name;
    size_t offset, size;
} fields[] = {
    F(e, id), F(e, seq), F(e, index), F(e, term), F(e, writer), F(e, count), F(e, status),
    F(a, first), F(a, index), F(a, term), F(a, id), F(a, alone), F(a, in_doubt),
    F(m, term), F(m, seq), F(m, abstains), F(m, prev), F(m, prev_term), F(m, last), F(m, commit),
    F(m, nruns), F(m, install), F(m, take_over), F(m, prepare), F(m, able), F(m, member),
    F(m, by_votes), F(m, is_notice), F(m, reset), F(m, matched), F(m, index), F(m, end), F(m, id),
    F(m, is_fetching), F(m, lost_entries), F(m, wants_votes), F(m, needs_lock),
    F(m, synced), F(m, synced_term), F(m, is_preparing), F(m, yields),
    F(l, version), F(l, term), F(l, holder), F(l, epoch), F(l, set), F(l, lease), F(l, claimed),
    F(l, for_majority),
    F(v, index), F(v, term), F(v, epoch), F(v, is_open), F(v, set), F(v, since[0]),
    F(o, nodes), F(o, lost_entries), F(o, member_wait), F(o, mode), F(o, replica), F(o, majority),
    F(o, wants_votes), F(o, needs_lock), F(o, needs_fence), F(o, take_over), F(o, jitter),
    F(o, awaits_store), F(o, lacked_chain),
    F(o, settle), F(o, lock_lease), F(o, idle_read), F(o, retry), F(o, batch), F(o, window),
    F(s, disk), F(s, gets), F(s, swaps), F(s, fences), F(s, begins), F(s, uploads), F(s, drains),
    F(s, proposes), F(s, full), F(s, busy), F(s, chain), F(s, oldest), F(s, voting),
    F(x, terms), F(x, start), F(x, promise), F(x, back)};

/* These three are in the order of their enums. */
static const char *const messages[] = {
    "append", "ack", "ask", "read_ok", "pull", "entries", "campaign", "vote", "witness"};
static const char *const events[] = {
    "tick", "", "synced", "installed", "trimmed", "got", "swapped", "fenced", "begun", "stored",
    "propose", "read", "leave", "resign", "move", "drained", "long_write", "gone"};
static const char *const actions[] = {
    "promise", "cut", "keep", "write", "install", "get", "swap", "fence", "begin", "begin_unfenced",
    "voters", "", "commit", "leads", "answer", "reset", "conflict", "left", "follows"};

#define Q(name) {#name, cluster_##name}
static const struct {
    const char *name;
    bool (*holds)(const struct cluster *);
} queries[] = {
    Q(accepts), Q(is_able), Q(needs_chain), Q(is_leaderless), Q(has_votes), Q(awaits_naming),
    Q(awaits_voters), Q(lacks_logs), Q(lacks_voters), Q(may_fence)};
/* clang-format on */

/* The server, and all that it talks to.  Lists of ids begin with the newest. */
static struct world {
    char name[32];
    struct cluster c;
    struct surroundings s;
    struct cluster_lock lock;
    struct cluster_action swap;
    uint64_t now, ids, etag, synced_seq, gets[RECENT], polls[RECENT];
    bool is_open[COUNT(actions)]; /* the requests that have no answer yet */
    struct {
        struct cluster_msg ack; /* what it answers by itself; inc 0: nothing */
        uint64_t seqs[RECENT], last;
        bool owes_ack;
    } peer[SERVERS];
} w, saved[64];

/* The actions since the step began. */
static struct {
    const char *name;
    struct cluster_action a;
    struct cluster_voters list;
} seen[4096];
static size_t seen_count, saved_count, failures;

/* --- the notation ------------------------------------------------------------------- */

static int
pick(const char *name, const char *const *names, size_t n)
{
    while (n > 0 && strcmp(name, names[n - 1]) != 0)
        n--;
    return (int)n - 1;
}

static uint64_t
process(uint64_t server, char letter)
{
    uint64_t directory = (server + 1) << 32;

    switch (letter) {
    case '-': return 0;
    case 'g': return CLUSTER_GIVEN_UP;
    case 's': return cluster_stand_in(process(1, 'a'));
    case 'x': return process(server + SERVERS, 'a');
    default: return cluster_incarnation(directory, 2 * (uint64_t)(letter - 'a'));
    }
}

static void
assign_one(struct values *v, const struct field *f, const char *text)
{
    void *place = (char *)v + f->offset;
    char *end;
    uint64_t n = strtoull(text, &end, 10);

    if (f->size == sizeof(struct cluster_set)) {
        memset(place, 0, f->size);
        for (size_t i = 0; text[i] != '\0'; i++)
            ((uint64_t *)place)[i] = process(i, text[i]);
    } else if (f->size == sizeof(uint64_t))
        *(uint64_t *)place = *end != '\0' ? process(n, *end) : n;
    else if (f->size == sizeof(uint32_t))
        *(uint32_t *)place = (uint32_t)n;
    else
        *(bool *)place = n != 0;
}

/* Assigns the words to fields of these parts.  Returns whether they had those values already. */
static bool
assign(struct values *v, const char *parts, const char *words)
{
    struct values before;
    char word[64];

    memcpy(&before, v, sizeof before);
    for (int n; sscanf(words, "%63s%n", word, &n) == 1; words += n) {
        char *value = word, *name = strsep(&value, "=") + (word[0] == '!');
        const struct field *f = fields;

        while (strchr(parts, f->part[0]) == NULL || strcmp(f->name, name) != 0)
            if (++f == fields + COUNT(fields))
                fail_msg("no field %s", name);
        assign_one(v, f, value != NULL ? value : name == word ? "1" : "0");
    }
    return memcmp(&before, v, sizeof before) == 0;
}

/* "[COUNT*|!]verb [NUMBER[PROCESS]] words".  A number that is left out is -1. */
struct phrase {
    long count, number;
    char verb[32], letter, *words;
};

static struct phrase
parse(char *text)
{
    struct phrase p = {.count = -1, .number = -1, .letter = 'a'};
    int n = 0;

    text += strspn(text, " ");
    if (isdigit(*text) || *text == '!') {
        p.count = strtol(text, &text, 10);
        text++;
    }
    assert_int_equal(sscanf(text, "%31s %n", p.verb, &n), 1);
    p.words = text + n;
    if (isdigit(*p.words)) {
        p.number = strtol(p.words, &p.words, 10);
        if (*p.words > ' ')
            p.letter = *p.words++;
    }
    return p;
}

/* Each digit is the term of one more entry. */
static void
grow(struct cluster_log *log, uint64_t terms)
{
    if (terms == 0)
        return;
    grow(log, terms / 10);
    log_grow(log, log->last + 1, terms % 10);
}

/* --- the surroundings --------------------------------------------------------------- */

static void
push(uint64_t *recent, uint64_t id)
{
    if (recent[0] != id)
        memmove(recent + 1, recent, (RECENT - 1) * sizeof *recent);
    recent[0] = id;
}

static void
note(const struct cluster_action *a)
{
    const struct cluster_msg *m = &a->msg;
    bool follows = a->kind == ACT_ROLE && a->role == CLUSTER_FOLLOWER;

    assert_true(seen_count < COUNT(seen));
    seen[seen_count].name = follows ? "follows" : actions[a->kind];
    seen[seen_count].a = *a;
    seen[seen_count++].list = w.c.next;
    w.is_open[a->kind] = !follows;
    if (a->kind == ACT_LOCK_READ)
        push(w.gets, a->id);
    if (a->kind == ACT_LOCK_SWAP && a->id == w.swap.id)
        assert_memory_equal(a, &w.swap, sizeof *a);
    if (a->kind == ACT_LOCK_SWAP)
        memcpy(&w.swap, a, sizeof *a);
    if (a->kind != ACT_SEND)
        return;
    assert_in_range(m->to, 1, w.c.o.nodes - 1);
    seen[seen_count - 1].name = messages[m->kind];
    if (m->kind == MSG_CAMPAIGN)
        push(w.polls, m->id);
    if (m->kind == MSG_APPEND && !m->is_notice) {
        push(w.peer[m->to].seqs, m->seq);
        w.peer[m->to].last = m->last;
        w.peer[m->to].owes_ack = w.peer[m->to].ack.inc != 0;
    }
}

static void
step(struct cluster_event ev)
{
    static struct cluster_actions out;

    ev.now = w.now;
    ev.full = w.s.full;
    ev.busy = w.s.busy;
    cluster_step(&w.c, &ev, &out);
    for (uint32_t i = 0; i < out.n; i++)
        note(&out.a[i]);
}

/* What the words leave out is as a healthy peer with the same log would send it. */
static struct cluster_msg
message(enum cluster_msg_kind kind, uint32_t from, uint64_t inc, const char *words)
{
    struct values v = {.m = {.prev = w.c.log.last, .end = w.c.log.last}};
    struct cluster_msg *m = &v.m;
    struct cluster_log log;

    assign(&v, "mx", words);
    log_begin(&log, m->prev, 0);
    grow(&log, v.x.terms);
    m->kind = kind;
    m->from = from;
    m->inc = inc;
    m->term = w.c.promise;
    m->last = log.last;
    m->nruns = log.n - 1;
    memcpy(m->run, log.run + 1, sizeof m->run);
    m->prev_term = log_term(&w.c.log, m->prev);
    m->seq = kind == MSG_ACK ? w.peer[from].seqs[v.x.back] : ++w.ids;
    m->id = kind == MSG_VOTE ? w.polls[v.x.back] : kind == MSG_CAMPAIGN;
    m->able = m->member = kind == MSG_APPEND;
    m->matched = m->wants_votes = true;
    m->index = kind == MSG_APPEND ? 0 : w.peer[from].last;
    m->synced = m->end;
    m->synced_term = log_term(&w.c.log, m->end);
    assign(&v, "mx", words);
    return *m;
}

/* What the words leave out is as in the successful answer to the newest request. */
static void
event(enum cluster_event_kind kind, uint32_t peer, const char *words)
{
    struct cluster_log log = w.c.log;
    struct values v = {.e = {.kind = kind, .peer = peer, .lock = &w.lock, .log = &log}};

    assign(&v, "ex", words);
    grow(&log, v.x.terms);
    v.e.id = kind == EV_LOCK_READ   ? w.gets[v.x.back]
             : kind == EV_LOCK_SWAP ? w.swap.id
             : kind == EV_DRAINED   ? w.c.yield_at
                                    : ++w.ids;
    v.e.index = kind == EV_SYNCED ? log.last : w.s.chain;
    v.e.seq = w.c.disk_seq;
    v.e.term = v.e.writer = w.c.promise;
    v.e.etag = w.etag;
    v.e.count = 1;
    assign(&v, "ex", words);
    step(v.e);
}

static bool
apply_swap(void)
{
    if (w.swap.etag != w.etag)
        return false;
    w.lock = w.swap.lock;
    w.etag++;
    return true;
}

static bool
take(enum cluster_action_kind kind, bool works)
{
    bool is_due = works && w.is_open[kind];

    w.is_open[kind] &= !works;
    return is_due;
}

static void
log_voters(void)
{
    struct cluster_voters list = w.c.next;

    list.index = w.c.log.last + 1;
    list.term = w.c.term;
    for (uint32_t i = 0; i < SERVERS; i++)
        list.since[i] = lower(list.since[i], list.index);
    cluster_set_voters(&w.c, &list);
}

/* Lets one part of the surroundings answer.  Returns false if none has anything to do. */
static bool
respond(void)
{
    bool leads = w.c.role == CLUSTER_LEADER;

    for (uint32_t i = 1; i < SERVERS; i++)
        if (w.peer[i].owes_ack) {
            struct cluster_msg m = w.peer[i].ack;

            w.peer[i].owes_ack = false;
            m.term = w.c.promise;
            m.seq = w.peer[i].seqs[0];
            m.end = w.c.log.last;
            m.index = lower(m.index, w.peer[i].last);
            step((struct cluster_event){.kind = EV_MESSAGE, .msg = &m});
            return true;
        }
    if (w.s.disk && w.synced_seq < w.c.disk_seq) {
        w.synced_seq = w.c.disk_seq;
        event(EV_SYNCED, 0, "");
    } else if (take(ACT_LOCK_READ, w.s.gets))
        event(EV_LOCK_READ, 0, "");
    else if (take(ACT_LOCK_SWAP, w.s.swaps))
        event(EV_LOCK_SWAP, 0, apply_swap() ? "" : "status=1");
    else if (take(ACT_CHAIN_TAKE, w.s.fences))
        event(EV_CHAIN_TAKEN, 0, "");
    else if (take(ACT_BEGIN, w.s.begins) || take(ACT_BEGIN_UNFENCED, w.s.begins))
        event(EV_BEGUN, 0, "");
    else if (w.s.proposes && (take(ACT_ROLE, true) || w.c.has_next)) {
        if (w.c.has_next)
            log_voters();
        event(EV_PROPOSE, 0, "");
    } else if (w.s.drains && leads && !cluster_accepts(&w.c) && !w.c.drained)
        event(EV_DRAINED, 0, "");
    else if (w.s.uploads && cluster_may_fence(&w.c) && cluster_needs_chain(&w.c) &&
             w.s.chain < cluster_uploadable(&w.c)) {
        w.s.chain = cluster_uploadable(&w.c);
        event(EV_CHAIN_STORED, 0, "");
    } else
        return false;
    return true;
}

static void
settle(void)
{
    for (int n = 0; respond(); n++)
        assert_true(n < 1000);
}

/* --- the stories -------------------------------------------------------------------- */

static void
perform(struct phrase p)
{
    struct values v = {.l = w.lock, .v = w.c.voters, .o = w.c.o, .s = w.s};
    uint32_t peer = p.number < 0 ? 1 : (uint32_t)p.number;
    uint64_t inc = process(peer, p.letter);

    if (PICK(p.verb, messages) >= 0) {
        v.m = message(PICK(p.verb, messages), peer, inc, p.words);
        step((struct cluster_event){.kind = EV_MESSAGE, .msg = &v.m});
    } else if (PICK(p.verb, events) >= 0) {
        event(PICK(p.verb, events), peer, p.words);
    } else if (strcmp(p.verb, "wait") == 0) {
        for (long ms = 0; ms < p.number; ms += 50) {
            w.now += 50;
            event(EV_TICK, 0, "");
            settle();
        }
    } else if (strcmp(p.verb, "sleep") == 0) {
        w.now += (uint64_t)p.number;
    } else if (strcmp(p.verb, "set") == 0) {
        assign(&v, "os", p.words);
        for (uint32_t i = 0; i < SERVERS; i++)
            v.o.may_vote[i] = v.s.voting.inc[i] != 0;
        w.c.o = v.o;
        w.c.oldest = v.s.oldest;
        w.s = v.s;
    } else if (strcmp(p.verb, "boot") == 0) {
        struct cluster_log log;

        assign(&v, "ex", p.words);
        log_begin(&log, v.x.start, v.e.term);
        grow(&log, v.x.terms);
        cluster_start(&w.c, &v.o, w.now, 1, process(0, 'a'), v.x.promise, &log);
    } else if (strcmp(p.verb, "store") == 0) {
        v.l.version++;
        v.l.put_id = ++w.etag;
        assign(&v, "l", p.words);
        w.lock = v.l;
    } else if (strcmp(p.verb, "list") == 0) {
        assign(&v, "v", p.words);
        cluster_set_voters(&w.c, &v.v);
    } else if (strcmp(p.verb, "peer") == 0) {
        v.m = message(MSG_ACK, peer, inc, "index=-1");
        assign(&v, "m", p.words);
        w.peer[peer].ack = v.m;
    } else if (strcmp(p.verb, "pause") == 0) {
        assign(&v, "m", p.words);
        cluster_pause_peer(&w.c, peer, v.m.last);
    } else {
        assert_string_equal(p.verb, "apply");
        assert_true(apply_swap());
    }
    settle();
}

/* How many actions of this step match.  A query that holds counts as one. */
static long
count(struct phrase p)
{
    const char *parts = PICK(p.verb, messages) >= 0     ? "m"
                        : strcmp(p.verb, "swap") == 0   ? "l"
                        : strcmp(p.verb, "voters") == 0 ? "va"
                                                        : "a";
    long n = 0;

    for (size_t i = 0; i < COUNT(queries); i++)
        if (strcmp(p.verb, queries[i].name) == 0)
            return queries[i].holds(&w.c);
    if (strcmp(p.verb, "awaits") == 0)
        return cluster_awaits(&w.c, (uint32_t)p.number);
    if (strcmp(p.verb, "is_eligible") == 0)
        return cluster_is_eligible(&w.c, (uint32_t)p.number);
    if (strcmp(p.verb, "leader_is") == 0)
        return w.c.leader == p.number;
    if (strcmp(p.verb, "uploadable") == 0)
        return cluster_uploadable(&w.c) == (uint64_t)p.number;
    if (PICK(p.verb, messages) < 0 && PICK(p.verb, actions) < 0)
        fail_msg("no action %s", p.verb);
    for (size_t i = 0; i < seen_count; i++) {
        const struct cluster_action *a = &seen[i].a;

        if (strcmp(p.verb, seen[i].name) == 0 && (p.number < 0 || p.number == a->msg.to))
            n += assign(
                &(struct values){.a = *a, .m = a->msg, .l = a->lock, .v = seen[i].list},
                parts, p.words);
    }
    return n;
}

static void
play(char *story, int line)
{
    char name[32] = "", start[32], *head = strsep(&story, ":");
    size_t from = 0;

    if (sscanf(head, "%31s = %31s", name, start) != 2)
        strcpy(start, name);
    while (strcmp(saved[from].name, start) != 0)
        assert_true(++from < saved_count);
    w = saved[from];
    for (int steps = 1; story != NULL; steps++) {
        char *text = strsep(&story, ";"), *outcomes = strstr(text, " -> ");

        if (outcomes != NULL) {
            *outcomes = '\0';
            outcomes += strlen(" -> ");
        }
        seen_count = 0;
        for (long n = labs(parse(text).count); n > 0; n--)
            perform(parse(text));
        while (outcomes != NULL) {
            char *outcome = strsep(&outcomes, ",");
            long wanted = parse(outcome).count, found = count(parse(outcome));

            if (wanted < 0 ? found > 0 : found == wanted)
                continue;
            print_error("line %d, step %d,%s: %s, but found %ld\n", line, steps, text,
                        outcome, found);
            failures++;
        }
    }
    if (strcmp(name, start) != 0) {
        assert_true(saved_count < COUNT(saved));
        strcpy(w.name, name);
        saved[saved_count++] = w;
    }
}

/* Copies the story with the nth choice of each {a|b}.  Returns whether more choices follow. */
static bool
choose(const char *story, int nth, char *out)
{
    int at = -1, choices = 0;

    for (; *story != '\0'; story++)
        if (*story == '{' || *story == '|') {
            at++;
        } else if (*story == '}') {
            assert_true(choices == 0 || choices == at + 1);
            choices = at + 1;
            at = -1;
        } else if (at < 0 || at == nth) {
            *out++ = *story == '\n' ? ' ' : *story;
        }
    *out = '\0';
    return nth + 1 < choices;
}

static void
test_stories(void **state)
{
    char story[TEXT], variant[TEXT], path[4096];
    size_t length = 0;
    FILE *file;

    (void)state;
    snprintf(path, sizeof path, "%s/regress/unit/replication_stories.txt",
             source_folder());
    file = fopen(path, "r");
    assert_non_null(file);
    saved[saved_count++] = (struct world){.name = "nothing", .now = 100000};
    cluster_defaults(&saved[0].c.o, 0, SERVERS - 1, 1000);
    saved[0].c.o.directory = process(0, 'a');
    for (int line = 1; fgets(story + length, TEXT - (int)length, file) != NULL; line++) {
        bool goes_on = ungetc(getc(file), file) == ' ',
             has_more = isalpha(*story) && !goes_on;

        length = goes_on ? strlen(story) : 0;
        for (int nth = 0; has_more; nth++) {
            has_more = choose(story, nth, variant);
            play(variant, line);
        }
    }
    fclose(file);
    assert_true(saved_count > 1);
    assert_int_equal(failures, 0);
}

/* --- two rules that can be enumerated ----------------------------------------------- */

/* Each voter is absent, its listed process, one not yet named, restarted, damaged, or replaced. */
static void
test_a_quorum_is_most_processes_or_all_directories(void **state)
{
    static struct cluster c = {.o.nodes = 5, .commit = 7};

    (void)state;
    for (uint32_t code = 0; code < 6 * 6 * 6 * 6 * 6; code++) {
        struct cluster_voters list = {0};
        struct cluster_vote vote[CLUSTER_MAX];
        uint64_t wanted = 0;

        for (uint32_t i = 0, rest = code; i < 5; i++, rest /= 6) {
            list.set.inc[i] = process(i, "-aabbx"[rest % 6]);
            list.since[i] = c.commit + (rest % 6 == 2);
            vote[i] = (struct cluster_vote){process(i, 'a'), 1 + (code / 7 + i * 3) % 5,
                                            rest % 6 == 4};
        }
        for (uint64_t value = 1; value <= 5; value++) {
            uint32_t n = cluster_set_count(&list.set), named = 0, disks = 0, whole = 0;

            for (uint32_t i = 0, rest = code; i < 5; i++, rest /= 6) {
                named += vote[i].value >= value && rest % 6 == 1;
                disks += vote[i].value >= value && rest % 6 >= 1 && rest % 6 <= 4;
                whole += rest % 6 >= 1 && rest % 6 <= 3;
            }
            if (2 * named > n || (disks == n && n >= 3 && 2 * whole > n))
                wanted = value;
        }
        assert_int_equal(votes_quorum(&c, &list, vote), wanted);
    }
}

static void
test_a_log_knows_the_terms_of_all_that_it_retains(void **state)
{
    struct cluster_log log;

    (void)state;
    log_begin(&log, 0, 0);
    for (uint64_t term = 1; term < 3 * CLUSTER_RUNS; term++) { /* of two entries each */
        log_grow(&log, 2 * term + 1, term);
        log_cut(&log, 2 * term);
        log_grow(&log, 2 * term - term % 2, term + 1); /* this adds nothing */
        assert_int_equal(log.last, 2 * term);
        assert_int_equal(log.start,
                         term < CLUSTER_RUNS ? 0 : 2 * (term - CLUSTER_RUNS) + 1);
        for (uint64_t i = log.start; i <= log.last; i++)
            assert_int_equal(log_term(&log, i), (i + 1) / 2);
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_stories),
        cmocka_unit_test(test_a_quorum_is_most_processes_or_all_directories),
        cmocka_unit_test(test_a_log_knows_the_terms_of_all_that_it_retains),
    };

    return cmocka_run_group_tests_name("replication", tests, NULL, NULL);
}
