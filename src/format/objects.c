/*
 * objects.c - encoding of `cluster`, `leader-lock`, `manifest/latest`, `moving`,
 * `restoring` and checkpoints.
 *
 * The tables below define the formats: lines in this order, plus a few that are not
 * simply a member of the struct.  sql-like-docs/internals/formats.md explains each line.
 *
 *   t4-lock        Format 2 is a lock that a move has marked: `moved` holds the location,
 *                  and `move` (begun, done) follows.  Both mean data format 2.  From 3 on,
 *                  the number is the store's data format, and `move`, `watched` and
 *                  `claimant` are always there.  Under the rule `members`, their lines follow.
 *                  So they do under `votes`, and then `epoch`.  `promoted-index`,
 *                  `writer` and `repaired-term` are optional.
 *   t4-checkpoint  After `runs` come the lines of each run, newest first.
 *   t4-manifest    If there are checkpoints, the lines of the newest one follow
 *                  `checkpoints`, from `index` on, then the names of all, newest first.
 *                  Format 1 ended after floor-index; it reads as a manifest without
 *                  checkpoints.  Format 2 had no barrier; it reads as 0.  Format 4 ends with
 *                  the eras, and a manifest without any has format 3.
 * A revision of -1 is written as 18446744073709551615.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/objects.h"

#include <inttypes.h>
#include <stdio.h>

#include "format/text.h"

#define FORMAT 1
#define MANIFEST_FORMAT 3u
#define MANIFEST_WITH_ERAS 4u
#define MANIFEST_WITH_FORGETTING 5u
#define RESTORING_WITH_KEY 2u
#define LOCK_MOVED 2u /* see above */

static const char *const rule_name[] = {"", "object", "local"};
static const char *const move_name[] = {"",         "begun",   "done",    "promoting",
                                        "promoted", "removed", "standby", "fenced"};

#define COUNT(table) (sizeof(table) / sizeof(table)[0])
#define LINE(form, name, type, member) TEXT_LINE(name, TEXT_##form, struct type, member)

static const struct text_line cluster_lines[] = {
    LINE(ID, "cluster", cluster_object, cluster_id),
    LINE(ID, "lineage", cluster_object, lineage),
    LINE(NUMBER, "window", cluster_object, window_max),
};

static const struct text_record cluster_text =
    TEXT_RECORD("t4-cluster", FORMAT, cluster_lines);

void
cluster_encode(struct buffer *out, const struct cluster_object *c)
{
    text_encode(out, &cluster_text, c);
}

t4_status
cluster_decode(struct t4_slice text, struct cluster_object *c)
{
    t4_status status;

    memset(c, 0, sizeof *c);
    status = text_decode(text, &cluster_text, c);
    return status == T4_OK && (c->window_max < 1 || c->window_max > 64) ? T4_E_CORRUPT
                                                                        : status;
}

/* --- the lock ----------------------------------------------------------------------- */

static const struct text_line lock_lines[] = {
    LINE(ID, "cluster", lock_object, cluster_id),
    LINE(ID, "lineage", lock_object, lineage),
    LINE(NUMBER, "counter", lock_object, counter),
    LINE(DIGEST, "put-id", lock_object, put_id),
    LINE(NUMBER, "term", lock_object, term),
    LINE(ID, "holder", lock_object, holder),
    LINE(SENTENCE, "address", lock_object, address),
};
static const struct text_line release_lines[] = {
    LINE(NUMBER, "released-index", lock_object, released_index),
    LINE(NUMBER, "released-revision", lock_object, released_revision),
    LINE(SENTENCE, "moved", lock_object, moved),
};
static const struct text_line claim_lines[] = {
    LINE(NUMBER, "watched", lock_object, is_watched),
    LINE(ID, "claimant", lock_object, claimant),
};

static const struct text_line member_lines[] = {
    LINE(ID, "member", lock_member, id),
    LINE(ID, "incarnation", lock_member, incarnation),
};

/* Older formats have no line `writer`, so their readers go by the address. */
static const struct {
    const char *name, *address;
} writers[LOCK_WRITERS] = {
    [BY_REPAIR] = {"repair", "t4 store repair"},
    [BY_RECOVERY] = {"recovery", "t4 recover"},
    [BY_ROLES] = {"roles", "t4 standby"},
    [BY_CATALOG] = {"catalog", "t4 database"},
    [BY_UNDROP] = {"undrop", "t4 database undrop"},
    [BY_BACKUP] = {"backup", "t4 backup restore"},
};

void
lock_sign(struct lock_object *l, enum lock_writer writer, const char *address)
{
    l->writer = writer;
    snprintf(l->address, sizeof l->address, "%s",
             writer == BY_SERVER ? address : writers[writer].address);
}

bool
lock_shows_repair_of(const struct lock_object *l, uint64_t term, uint64_t earlier)
{
    return term_is_repair_of(term, earlier) &&
           (term <= l->repaired_term || l->data_format < DATA_FORMAT_LOCK_WRITERS);
}

bool
term_is_repair_of(uint64_t term, uint64_t earlier)
{
    return earlier > 0 && term > earlier && (term - earlier) % REPAIR_TERMS == 0;
}

/* After several repairs, a wider range would also match the terms of a re-seed. */
bool
term_is_repair_up_to(uint64_t term, uint64_t last)
{
    const uint64_t terms_back = 64;

    return term >= last &&
           (term - last < REPAIR_TERMS ||
            (last > 0 && (term - last + terms_back) % REPAIR_TERMS <= terms_back));
}

bool
lock_suits_cluster(const struct lock_object *l)
{
    return l->data_format >= DATA_FORMAT_MEMBERS &&
           (l->rule == RULE_OBJECT || (l->released && !lock_is_repaired(l)));
}

bool
lock_has_former_voters(const struct lock_object *l)
{
    return l->n_members > 0 && l->member[0].incarnation == FORMER_VOTER;
}

bool
lock_has_votes(const struct lock_object *l)
{
    return l->n_members > 0 && l->epoch != 0;
}

const char *
lock_rule_name(const struct lock_object *l)
{
    return lock_has_votes(l)  ? "votes"
           : l->n_members > 0 ? "members"
                              : rule_name[l->rule];
}

void
lock_encode(struct buffer *out, const struct lock_object *l)
{
    unsigned format = l->move != MOVE_NONE ? LOCK_MOVED : FORMAT;

    if (l->data_format > DATA_FORMAT_OLDEST)
        format = l->data_format;
    text_begin(out, "t4-lock", format);
    TEXT_LINES(out, lock_lines, l);
    text_string(out, "rule", lock_rule_name(l));
    text_u64(out, "lease-ms", l->lease_ms);
    text_string(out, "released", l->released ? "yes" : "no");
    TEXT_LINES(out, release_lines, l);
    if (format >= LOCK_MOVED)
        text_string(out, "move", move_name[l->move]);
    if (format >= DATA_FORMAT_CLAIMS)
        TEXT_LINES(out, claim_lines, l);
    if (l->n_members > 0)
        text_u64(out, "members", l->n_members);
    for (uint32_t i = 0; i < l->n_members; i++)
        TEXT_LINES(out, member_lines, &l->member[i]);
    if (lock_has_votes(l))
        text_u64(out, "epoch", l->epoch);
    if (l->promoted_index != 0)
        text_u64(out, "promoted-index", l->promoted_index);
    if (format >= DATA_FORMAT_LOCK_WRITERS && l->writer != BY_SERVER)
        text_string(out, "writer", writers[l->writer].name);
    if (format >= DATA_FORMAT_LOCK_WRITERS && l->repaired_term != 0)
        text_u64(out, "repaired-term", l->repaired_term);
    text_end(out);
}

static void
read_members(struct text_reader *r, struct lock_object *l)
{
    uint64_t n = text_read_u64(r, "members");

    r->bad |= n < 2 || n > LOCK_MEMBERS_MAX || l->released;
    for (; !r->bad && l->n_members < n; l->n_members++) {
        TEXT_READ_LINES(r, member_lines, &l->member[l->n_members]);
        r->bad |= l->member[l->n_members].incarnation == 0;
    }
}

static void
read_move(struct text_reader *r, unsigned format, struct lock_object *l)
{
    char word[16];

    if (format >= LOCK_MOVED) {
        text_read_string(r, "move", word, sizeof word);
        for (enum move_state m = MOVE_BEGUN; m <= MOVE_FENCED; m++)
            if (strcmp(word, move_name[m]) == 0)
                l->move = m;
        if (l->move == MOVE_NONE && (word[0] != '\0' || format == LOCK_MOVED))
            r->bad = true;
    }
    if ((l->move != MOVE_NONE) != (l->moved[0] != '\0'))
        r->bad = true;
}

static bool
has_line(const struct text_reader *r, const char *start)
{
    return !r->bad && slice_has_prefix(slice_of(r->next, (size_t)(r->end - r->next)),
                                       slice_str(start));
}

static void
read_writer(struct text_reader *r, struct lock_object *l)
{
    char word[16];

    if (has_line(r, "writer ")) {
        text_read_string(r, "writer", word, sizeof word);
        for (enum lock_writer w = BY_REPAIR; w < LOCK_WRITERS; w++)
            if (strcmp(word, writers[w].name) == 0)
                l->writer = w;
        r->bad |= l->writer == BY_SERVER;
    }
    if (has_line(r, "repaired-term "))
        r->bad = (l->repaired_term = text_read_u64(r, "repaired-term")) == 0 || r->bad;
}

/* A repair adds a suffix for a hosted database, so the longest match counts. */
static void
infer_writer(struct lock_object *l)
{
    for (enum lock_writer w = BY_REPAIR; w < LOCK_WRITERS; w++)
        if (slice_has_prefix(slice_str(l->address), slice_str(writers[w].address)))
            l->writer = w;
    if (lock_is_repaired(l))
        l->repaired_term = l->term;
}

t4_status
lock_decode(struct t4_slice text, struct lock_object *l)
{
    struct text_reader r;
    unsigned format;
    bool has_members, has_votes;
    char word[16];

    memset(l, 0, sizeof *l);
    text_open(&r, text, "t4-lock", &format);
    TEXT_READ_LINES(&r, lock_lines, l);
    text_read_string(&r, "rule", word, sizeof word);
    has_votes = format >= DATA_FORMAT_VOTES && strcmp(word, "votes") == 0;
    has_members =
        has_votes || (format >= DATA_FORMAT_MEMBERS && strcmp(word, "members") == 0);
    if (has_members || strcmp(word, rule_name[RULE_OBJECT]) == 0)
        l->rule = RULE_OBJECT;
    else if (strcmp(word, rule_name[RULE_LOCAL]) == 0)
        l->rule = RULE_LOCAL;
    else
        r.bad = true;
    l->lease_ms = text_read_u64(&r, "lease-ms");
    text_read_string(&r, "released", word, sizeof word);
    l->released = strcmp(word, "yes") == 0;
    if (!l->released && strcmp(word, "no") != 0)
        r.bad = true;
    TEXT_READ_LINES(&r, release_lines, l);
    read_move(&r, format, l);
    if (format >= DATA_FORMAT_CLAIMS)
        TEXT_READ_LINES(&r, claim_lines, l);
    if (has_members)
        read_members(&r, l);
    if (has_votes && (l->epoch = text_read_u64(&r, "epoch")) == 0)
        r.bad = true;
    if (format >= DATA_FORMAT_STANDBY && has_line(&r, "promoted-index "))
        r.bad = (l->promoted_index = text_read_u64(&r, "promoted-index")) == 0 || r.bad;
    if (format >= DATA_FORMAT_LOCK_WRITERS)
        read_writer(&r, l);
    else
        infer_writer(l);
    l->data_format = format > DATA_FORMAT_OLDEST ? format : DATA_FORMAT_OLDEST;
    return text_verdict(&r, format, DATA_FORMAT_NEWEST);
}

/*
 * --- marks of an unfinished store
 * ------------------------------------------------------------
 */

static const struct text_line moving_lines[] = {
    LINE(ID, "cluster", moving_object, cluster_id),
    LINE(ID, "lineage", moving_object, lineage),
    LINE(DIGEST, "put-id", moving_object, put_id),
    LINE(SENTENCE, "source", moving_object, source),
};
static const struct text_line restoring_lines[] = {
    LINE(ID, "cluster", restoring_object, cluster_id),
    LINE(ID, "lineage", restoring_object, lineage),
    LINE(ID, "holder", restoring_object, holder),
    LINE(NUMBER, "time-ms", restoring_object, time_ms),
    LINE(DIGEST, "snapshot", restoring_object, sha256),
    LINE(SENTENCE, "source", restoring_object, source),
};

static const struct text_record moving_text =
    TEXT_RECORD("t4-moving", FORMAT, moving_lines);

void
moving_encode(struct buffer *out, const struct moving_object *m)
{
    text_encode(out, &moving_text, m);
}

t4_status
moving_decode(struct t4_slice text, struct moving_object *m)
{
    memset(m, 0, sizeof *m);
    return text_decode(text, &moving_text, m);
}

void
restoring_encode(struct buffer *out, const struct restoring_object *o)
{
    text_begin(out, "t4-restoring", o->has_token_key ? RESTORING_WITH_KEY : FORMAT);
    TEXT_LINES(out, restoring_lines, o);
    if (o->has_token_key)
        text_bytes(out, "token-key", o->token_key, sizeof o->token_key);
    text_end(out);
}

t4_status
restoring_decode(struct t4_slice text, struct restoring_object *o)
{
    struct text_reader r;
    unsigned format;

    memset(o, 0, sizeof *o);
    text_open(&r, text, "t4-restoring", &format);
    TEXT_READ_LINES(&r, restoring_lines, o);
    o->has_token_key = format == RESTORING_WITH_KEY;
    if (o->has_token_key)
        text_read_bytes(&r, "token-key", o->token_key, sizeof o->token_key);
    return text_verdict(&r, format, RESTORING_WITH_KEY);
}

/* --- checkpoints -------------------------------------------------------------------- */

#define PLACE_LINES(name)                                                                \
    {                                                                                    \
        LINE(NUMBER, name "-slot", chain_floor, next_slot),                              \
            LINE(NUMBER, name "-term", chain_floor, term),                               \
            LINE(DIGEST, name "-hash", chain_floor, hash),                               \
            LINE(NUMBER, name "-index", chain_floor, last_index)                         \
    }
static const struct text_line place_lines[] = PLACE_LINES("place");
static const struct text_line floor_lines[] = PLACE_LINES("floor");
static const struct text_line archive_lines[] = PLACE_LINES("archive");
static const struct text_line forgetting_lines[] = {
    LINE(NUMBER, "forget-number", forgetting, number),
    LINE(NUMBER, "forget-index", forgetting, index),
    LINE(NUMBER, "forget-revision", forgetting, revision),
    LINE(NUMBER, "forget-time-ms", forgetting, time_ms),
    LINE(NUMBER, "forget-compacted-by", forgetting, compacted_by),
    LINE(NUMBER, "forget-unapplied", forgetting, with_unapplied),
    LINE(NUMBER, "forget-unlisted", forgetting, is_unlisted),
};

static const struct text_line checkpoint_lines[] = {
    LINE(ID, "cluster", checkpoint_object, cluster_id),
    LINE(ID, "lineage", checkpoint_object, lineage),
    LINE(NUMBER, "generation", checkpoint_object, generation),
    LINE(NUMBER, "term", checkpoint_object, term),
};
/* Lines that a checkpoint shares with the manifest that contains a copy of it. */
static const struct text_line state_lines[] = {
    LINE(NUMBER, "index", checkpoint_object, index),
    LINE(NUMBER, "revision", checkpoint_object, revision),
    LINE(NUMBER, "compacted", checkpoint_object, compacted),
    LINE(NUMBER, "time-ms", checkpoint_object, time_ms),
};
static const struct text_line run_lines[] = {
    LINE(DIGEST, "run-hash", checkpoint_run, sha256),
    LINE(NUMBER, "run-term", checkpoint_run, term),
    LINE(NUMBER, "run-index", checkpoint_run, index),
    LINE(NUMBER, "run-bytes", checkpoint_run, bytes),
    LINE(NUMBER, "run-base", checkpoint_run, is_base),
};

static void
state_text(struct buffer *out, const struct checkpoint_object *c)
{
    TEXT_LINES(out, state_lines, c);
    TEXT_LINES(out, place_lines, &c->place);
    text_u64(out, "runs", c->n_runs);
    for (uint32_t i = 0; i < c->n_runs; i++)
        TEXT_LINES(out, run_lines, &c->run[i]);
}

static void
state_read(struct text_reader *r, struct checkpoint_object *c)
{
    uint64_t n;

    TEXT_READ_LINES(r, state_lines, c);
    TEXT_READ_LINES(r, place_lines, &c->place);
    n = text_read_u64(r, "runs");
    if (n > CHECKPOINT_RUNS_MAX)
        r->bad = true;
    for (; !r->bad && c->n_runs < n; c->n_runs++) {
        struct checkpoint_run *run = &c->run[c->n_runs];

        TEXT_READ_LINES(r, run_lines, run);
        if (run->is_base && c->n_runs + 1 != n)
            r->bad = true; /* a base must be last: it hides everything after it */
    }
}

void
checkpoint_encode(struct buffer *out, const struct checkpoint_object *c)
{
    text_begin(out, "t4-checkpoint", FORMAT);
    TEXT_LINES(out, checkpoint_lines, c);
    state_text(out, c);
    text_end(out);
}

t4_status
checkpoint_decode(struct t4_slice text, struct checkpoint_object *c)
{
    struct text_reader r;
    unsigned format;

    memset(c, 0, sizeof *c);
    text_open(&r, text, "t4-checkpoint", &format);
    TEXT_READ_LINES(&r, checkpoint_lines, c);
    state_read(&r, c);
    return text_verdict(&r, format, FORMAT);
}

void
checkpoint_key(char key[CHECKPOINT_KEY_BYTES], uint64_t term, int64_t revision,
               uint64_t index)
{
    snprintf(key, CHECKPOINT_KEY_BYTES,
             "checkpoint/%010" PRIu64 "/%020" PRId64 "-%020" PRIu64 "/manifest", term,
             revision, index);
}

bool
checkpoint_key_parse(struct t4_slice key, uint64_t *term, int64_t *revision,
                     uint64_t *index)
{
    char text[CHECKPOINT_KEY_BYTES], again[CHECKPOINT_KEY_BYTES];

    if (key.len >= sizeof text)
        return false;
    memcpy(text, key.data, key.len);
    text[key.len] = '\0';
    if (sscanf(text, "checkpoint/%" SCNu64 "/%" SCNd64 "-%" SCNu64 "/manifest", term,
               revision, index) != 3)
        return false;
    checkpoint_key(again, *term, *revision, *index);
    return strcmp(text, again) == 0; /* accept only the exact spelling */
}

/* --- the manifest ------------------------------------------------------------------- */

static const struct text_line manifest_lines[] = {
    LINE(ID, "cluster", manifest_object, cluster_id),
    LINE(ID, "lineage", manifest_object, lineage),
    LINE(NUMBER, "generation", manifest_object, generation),
    LINE(NUMBER, "counter", manifest_object, counter),
    LINE(DIGEST, "put-id", manifest_object, put_id),
    LINE(NUMBER, "term", manifest_object, term),
};
static const struct text_line name_lines[] = {
    LINE(NUMBER, "checkpoint-term", checkpoint_name, term),
    LINE(NUMBER, "checkpoint-index", checkpoint_name, index),
    LINE(NUMBER, "checkpoint-revision", checkpoint_name, revision),
    LINE(NUMBER, "checkpoint-time-ms", checkpoint_name, time_ms),
    LINE(DIGEST, "checkpoint-hash", checkpoint_name, sha256),
};

static const struct text_line restore_lines[] = {
    LINE(NUMBER, "restore-revision", checkpoint_restore, revision),
    LINE(NUMBER, "restore-previous", checkpoint_restore, previous),
};

bool
manifest_lists(const struct manifest_object *m, uint64_t term, uint64_t index)
{
    for (uint32_t i = 0; i < m->n_checkpoints; i++)
        if (m->checkpoint[i].term == term && m->checkpoint[i].index == index)
            return true;
    return false;
}

const struct checkpoint_name *
manifest_restore_after(const struct manifest_object *m, uint64_t index)
{
    for (uint32_t i = m->n_checkpoints; i-- > 0;)
        if (m->checkpoint[i].index > index && checkpoint_is_restored(&m->checkpoint[i]))
            return &m->checkpoint[i];
    return NULL;
}

static void
name_text(struct buffer *out, const struct checkpoint_name *name)
{
    TEXT_LINES(out, name_lines, name);
    if (checkpoint_is_restored(name))
        TEXT_LINES(out, restore_lines, &name->restore);
}

static void
name_read(struct text_reader *r, struct checkpoint_name *name)
{
    struct text_reader ahead;

    TEXT_READ_LINES(r, name_lines, name);
    ahead = *r;
    if (text_read_u64(&ahead, restore_lines[0].name) != 0 && !ahead.bad)
        TEXT_READ_LINES(r, restore_lines, &name->restore);
}

void
manifest_encode(struct buffer *out, const struct manifest_object *m)
{
    unsigned format = m->forgetting.number > 0 ? MANIFEST_WITH_FORGETTING
                      : m->eras.n > 0          ? MANIFEST_WITH_ERAS
                                               : MANIFEST_FORMAT;

    text_begin(out, "t4-manifest", format);
    TEXT_LINES(out, manifest_lines, m);
    TEXT_LINES(out, floor_lines, &m->floor);
    TEXT_LINES(out, archive_lines, &m->archive);
    text_u64(out, "barrier", m->barrier);
    text_u64(out, "checkpoints", m->n_checkpoints);
    if (m->n_checkpoints > 0)
        state_text(out, &m->newest);
    for (uint32_t i = 0; i < m->n_checkpoints; i++)
        name_text(out, &m->checkpoint[i]);
    if (m->eras.n > 0)
        eras_write_lines(out, &m->eras);
    if (format >= MANIFEST_WITH_FORGETTING)
        TEXT_LINES(out, forgetting_lines, &m->forgetting);
    text_end(out);
}

static void
read_checkpoints(struct text_reader *r, struct manifest_object *m)
{
    uint64_t n = text_read_u64(r, "checkpoints");
    if (n > MANIFEST_CHECKPOINTS_MAX)
        r->bad = true;
    if (n > 0)
        state_read(r, &m->newest);
    for (; !r->bad && m->n_checkpoints < n; m->n_checkpoints++)
        name_read(r, &m->checkpoint[m->n_checkpoints]);
    if (n == 0)
        return;
    if (m->checkpoint[0].index != m->newest.index)
        r->bad = true;
    m->newest.cluster_id = m->cluster_id;
    m->newest.lineage = m->lineage;
    m->newest.generation = m->generation;
    m->newest.term = m->checkpoint[0].term;
}

static bool
eras_follow(struct text_reader ahead)
{
    text_read_u64(&ahead, "eras");
    return !ahead.bad;
}

t4_status
manifest_decode(struct t4_slice text, struct manifest_object *m)
{
    struct text_reader r;
    unsigned format;

    memset(m, 0, sizeof *m);
    text_open(&r, text, "t4-manifest", &format);
    TEXT_READ_LINES(&r, manifest_lines, m);
    TEXT_READ_LINES(&r, floor_lines, &m->floor);
    if (format >= 2)
        TEXT_READ_LINES(&r, archive_lines, &m->archive);
    if (format >= 3)
        m->barrier = text_read_u64(&r, "barrier");
    if (format >= 2)
        read_checkpoints(&r, m);
    /* A standby's manifest may get a request to forget before it gets its first era. */
    if (format == MANIFEST_WITH_ERAS || (format > MANIFEST_WITH_ERAS && eras_follow(r)))
        eras_read_lines(&r, &m->eras);
    if (format >= MANIFEST_WITH_FORGETTING) {
        TEXT_READ_LINES(&r, forgetting_lines, &m->forgetting);
        r.bad |= m->forgetting.number == 0;
    }
    return text_verdict(&r, format, MANIFEST_WITH_FORGETTING);
}
