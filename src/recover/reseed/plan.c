/*
 * plan.c - chooses the copy of each database, and the order of the steps.
 *
 * It first only looks, so that nothing is switched or stored before a loss is accepted.  It
 * remembers nothing: a database whose lock is in the target is done.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/memory.h"
#include "format/choice.h"
#include "format/jump.h"
#include "recover/reseed/reseed.h"

#define NOBODY NO_CANDIDATE

typedef T4__V1__ReseedResponse report;

struct database {
    char name[FLEET_NAME_BYTES];
    ProtobufCBinaryData record;
    struct buffer inherits;
    uint64_t id, until_ms;
    size_t family, parent; /* indexes; a parent comes before its children */
    size_t next;           /* of the same family; 0: none */
    bool is_missing, has_copy, is_awake;
    bool has_heir;   /* a branch below it has a copy */
    bool has_jumped; /* its revisions, as they do at a promotion */
    bool is_promoted, is_replaced;
};

struct plan {
    const struct reseed_options *options;
    report *own[DONORS_MAX], *list[DONORS_MAX];
    report *copy[DONORS_MAX]; /* of the database in hand */
    bool is_bad[DONORS_MAX];  /* that copy has failed its verification */
    struct era_list eras[DONORS_MAX];
    struct copy_summary summary[DONORS_MAX];
    struct database *database;
    const char *own_branch; /* the name of the first one, if that is a branch */
    size_t n, n_losses, n_saved, n_continued;
    bool has_stale_target; /* it was re-seeded without writes that a donor has */
};

static void __attribute__((format(printf, 2, 3)))
say(const struct plan *p, const char *format, ...)
{
    char line[3 * LOCATION_BYTES];
    va_list args;

    va_start(args, format);
    vsnprintf(line, sizeof line, format, args);
    va_end(args);
    p->options->say(p->options->arg, line);
}

static const char *
name_of(const struct database *d)
{
    return d->name[0] != '\0' ? d->name : "the server's own database";
}

/* --- asking ------------------------------------------------------------------------- */

static T4__V1__ReseedRequest
request_for(const struct plan *p, struct database *d, T4__V1__ReseedRequest__Step step)
{
    T4__V1__ReseedRequest q = T4__V1__RESEED_REQUEST__INIT;

    q.step = step;
    if (p->options->to != NULL)
        q.to = (char *)(uintptr_t)p->options->to;
    q.name = d->name;
    q.record = d->record;
    q.inherits = (ProtobufCBinaryData){d->inherits.len, d->inherits.data};
    q.until_ms = d->until_ms;
    q.replaces = (char **)(uintptr_t)p->options->replaces;
    q.n_replaces = p->options->n_replaces;
    return q;
}

static void
forget(report **r)
{
    if (*r != NULL)
        protobuf_c_message_free_unpacked(&(*r)->base, NULL);
    *r = NULL;
}

static t4_status
ask(const struct plan *p, size_t donor, T4__V1__ReseedRequest q, report **out,
    struct error *error)
{
    t4_status status;

    forget(out);
    status = p->options->ask(p->options->arg, donor, &q, out, error);
    if (status != T4_OK)
        error_wrap(error, "%s%s%s", q.name, q.name[0] != '\0' ? " on " : "",
                   p->options->names[donor]);
    return status;
}

static t4_status
ask_all(struct plan *p, struct database *d, T4__V1__ReseedRequest__Step step,
        report **out, struct error *error)
{
    t4_status status = T4_OK;

    for (size_t i = 0; i < p->options->n_donors && status == T4_OK; i++)
        status = ask(p, i, request_for(p, d, step), &out[i], error);
    return status;
}

static size_t
donor_of(const struct plan *p, uint64_t member)
{
    for (size_t i = 0; i < p->options->n_donors; i++)
        if (p->own[i]->member_id == member)
            return i;
    return NOBODY;
}

/* A server that is left out would keep the old store, or the old key of a seal. */
static t4_status
check_donors(const struct plan *p, struct error *error)
{
    const char *const *names = p->options->names;

    for (size_t i = 0; i < p->options->n_donors; i++) {
        const report *r = p->own[i];

        if (r->lineage != p->own[0]->lineage)
            return error_set(error, T4_E_INVALID,
                             "%s and %s belong to different databases", names[0],
                             names[i]);
        if (strcmp(r->target, p->own[0]->target) != 0) {
            error_set(error, T4_E_INVALID, "%s uses %s, but %s uses %s", names[0],
                      p->own[0]->target, names[i], r->target);
            return error_hint(error, "name the new store with --to");
        }
        for (size_t k = 0; k < r->n_reachable; k++)
            if (donor_of(p, r->reachable[k]) == NOBODY) {
                error_set(error, T4_E_INVALID, "member %" PRIx64 " is running too",
                          r->reachable[k]);
                return error_hint(error, "name every running server with --endpoints");
            }
    }
    return T4_OK;
}

/* --- choosing a copy ---------------------------------------------------------------- */

static struct copy_summary
summary_of(const report *r, struct era_list *eras)
{
    eras_decode(slice_of(r->eras.data, r->eras.len), eras);
    return (struct copy_summary){eras,
                                 r->last_index,
                                 r->committed < r->last_index ? r->committed
                                                              : r->last_index,
                                 r->last_term,
                                 r->is_uncertain ? 0 : r->term,
                                 .sample = {r->last_index, r->revision},
                                 .generation = r->generation};
}

static bool
is_usable(const struct plan *p, size_t i)
{
    return p->copy[i]->defect[0] == '\0' && !p->is_bad[i];
}

/* A leader has every acknowledged write, unless another server has seen a later term. */
static size_t
find_leader(const struct plan *p)
{
    size_t best = 0;

    for (size_t i = 1; i < p->options->n_donors; i++)
        if (p->copy[i]->term > p->copy[best]->term ||
            (p->copy[i]->term == p->copy[best]->term && p->copy[i]->leads))
            best = i;
    return p->copy[best]->leads ? best : NOBODY;
}

/* Of equal copies, one that knows of no gap is better, and then one that knows its last term. */
static struct candidates
candidates_of(struct plan *p)
{
    struct candidates c = {.n = p->options->n_donors};

    for (size_t i = 0; i < c.n; i++) {
        const report *r = p->copy[i];

        p->summary[i] = summary_of(r, &p->eras[i]);
        c.copy[i] = &p->summary[i];
        c.usable |= is_usable(p, i) ? CANDIDATE(i) : 0;
        c.rank[i] = 2 * (r->lack[0] == '\0') + (r->last_term != 0);
    }
    return c;
}

/* A follower's report may be the later one, so a running leader is not compared. */
static size_t
best_donor(struct plan *p)
{
    const struct candidates c = candidates_of(p);
    size_t leader = find_leader(p);

    return leader != NOBODY && is_usable(p, leader) ? leader
                                                    : choose(&c, NO_CANDIDATE).best;
}

/* Damage may hide a copy's newest eras, so its traces are taken for a part of the chosen history. */
static bool
has_seen_more(const report *r, const struct copy_summary *chosen)
{
    const struct copy_summary seen = {.eras = chosen->eras,
                                      .last_index = r->seen_index,
                                      .last_term = r->seen_term,
                                      .sample = {r->seen_index, chosen->sample.revision},
                                      .generation = r->generation};
    struct copy_comparison c = copies_compare(chosen, &seen);

    return (r->seen_index > r->last_index || r->seen_term > r->last_term) &&
           !copy_contains(c.relation) && c.succession != COPY_AHEAD;
}

/* Returns why the chosen copy seems to lack writes, or NULL. */
static const char *
known_lack(struct plan *p, size_t best)
{
    const struct candidates c = candidates_of(p);
    const struct losses lost = losses_of(&c, best);

    if (lost.forked != 0)
        return "another copy has gone on with other writes; name only the one that you "
               "trust";
    if (best == find_leader(p)) /* it vouches for its own history */
        return NULL;
    if (lost.ahead != 0)
        return "the copies that have them cannot be used";
    if (p->copy[best]->lack[0] != '\0')
        return p->copy[best]->lack;
    for (size_t i = 0; i < c.n; i++)
        if (has_seen_more(p->copy[i], c.copy[best]))
            return "a server has seen them, but its copy is damaged or incomplete";
    return lost.unknown == 0
               ? NULL
               : "another copy may be newer, but the two cannot be compared; "
                 "name more servers, or only the one that you trust";
}

/* Another copy would lose what the leader commits meanwhile. */
static t4_status
check_no_other_leader(const struct plan *p, const struct database *d, size_t best,
                      struct error *error)
{
    size_t leader = find_leader(p);

    if (leader != NOBODY && leader != best) {
        error_set(error, T4_E_BUSY, "%s leads %s, but its copy is incomplete or damaged",
                  p->options->names[leader], name_of(d));
        return error_hint(error, "stop that server, and run the command for the others");
    }
    for (size_t i = 0; leader == NOBODY && i < p->options->n_donors; i++)
        if (p->copy[i]->follows) {
            error_set(error, T4_E_BUSY, "%s has a leader that was not named", name_of(d));
            return error_hint(error, "name every running server, and try again");
        }
    return T4_OK;
}

/* --- the list of databases ---------------------------------------------------------- */

static struct database *
add(struct plan *p, struct t4_slice name, size_t family)
{
    struct database *d;

    if ((p->n & (p->n - 1)) == 0)
        p->database = mem_realloc(p->database, (2 * p->n + 1) * sizeof *d);
    d = &p->database[p->n];
    *d = (struct database){.family = family, .parent = family};
    snprintf(d->name, sizeof d->name, "%.*s", SLICE_ARGS(name));
    d->record = p->database[family].record;
    while (p->database[family].next != 0)
        family = p->database[family].next;
    if (family != p->n)
        p->database[family].next = p->n;
    p->n++;
    return d;
}

static void
add_tenants(struct plan *p, const report *list)
{
    for (size_t i = 0; i < list->n_databases; i++) {
        const T4__V1__ReseedDatabase *t = list->databases[i];

        if (t->is_unlisted)
            say(p, "not covered: %s, which was dropped or detached", t->name);
        else if (t->id == 0)
            add(p, slice_str(t->name), p->n)->record = t->record;
        if (t->is_outside && !t->is_unlisted && p->options->to != NULL)
            say(p,
                "%s keeps its URL outside the fleet's prefix; if it does not open, "
                "detach "
                "it and attach it with --force",
                t->name);
    }
}

static size_t
find_family(const struct plan *p, const T4__V1__ReseedDatabase *b)
{
    struct t4_slice tenant = slice_of(b->name, strcspn(b->name, "/"));

    if (strlen(b->name) <= strlen(b->branch) ||
        slice_equal(tenant, slice_str(FLEET_CATALOG)))
        return 0;
    for (size_t i = 1; i < p->n; i++)
        if (slice_equal(tenant, slice_str(p->database[i].name)))
            return i;
    return NOBODY;
}

static size_t
find_branch(const struct plan *p, size_t family, uint64_t id)
{
    size_t i = family;

    while (id != 0 && p->database[i].id != id)
        if ((i = p->database[i].next) == 0)
            return NOBODY;
    return i;
}

/* A branch at depth n has only terms above n, so with these it inherits no file. */
static void
set_ancestry(struct database *d, const struct database *parent, const char *word,
             uint64_t id)
{
    struct ancestry_step step = {.id = id};
    struct ancestry above = {0};

    if (parent != NULL && parent->inherits.len > 0)
        ancestry_decode(buffer_slice(&parent->inherits), &above);
    step.term = above.n + 1;
    snprintf(step.name, sizeof step.name, "%.*s", (int)strcspn(word, "/"), word);
    ancestry_encode(&d->inherits, &above, &step);
    ancestry_free(&above);
    d->id = id;
}

static void
add_branch(struct plan *p, const T4__V1__ReseedDatabase *b)
{
    const char *slash = strrchr(b->branch, '/');
    size_t family = find_family(p, b), parent;
    struct database *d;

    if (family == NOBODY || find_branch(p, family, b->id) != NOBODY)
        return;
    parent = find_branch(p, family, b->parent);
    /* Servers forget a parent that was removed.  Its place is known only below main. */
    if (parent == NOBODY && slash != NULL && slash == strchr(b->branch, '/')) {
        const char *name = b->name[0] != '\0' ? b->name : b->branch;

        parent = p->n;
        d = add(p, slice_of(name, strlen(name) - strlen(slash)), family);
        set_ancestry(d, NULL, b->branch, b->parent);
    }
    if (parent == NOBODY) {
        say(p, "cannot save %s: no server knows its ancestors", b->branch);
        p->n_losses++;
        return;
    }
    d = b->name[0] != '\0' ? add(p, slice_str(b->name), family) : p->database;
    if (d == p->database)
        p->own_branch = b->branch;
    d->parent = parent;
    d->until_ms = b->until_ms;
    set_ancestry(d, b->parent != 0 ? &p->database[parent] : NULL,
                 slash != NULL ? slash + 1 : b->branch, b->id);
}

static int
by_name(const void *a, const void *b)
{
    return strcmp((*(T4__V1__ReseedDatabase *const *)a)->name,
                  (*(T4__V1__ReseedDatabase *const *)b)->name);
}

/* The best copy of the catalog names the databases.  Any server may know of a branch. */
static t4_status
list_all(struct plan *p, size_t best, struct error *error)
{
    for (size_t k = 0; k < p->options->n_donors; k++) {
        size_t i = (best + k) % p->options->n_donors;
        report *list;

        if (!is_usable(p, i))
            continue;
        if (ask(p, i, request_for(p, p->database, STEP(LIST)), &p->list[i], error) !=
            T4_OK)
            return error->status;
        list = p->list[i];
        if (list->n_databases > 0)
            qsort(list->databases, list->n_databases, sizeof(void *), by_name);
        if (i == best)
            add_tenants(p, list);
        for (size_t n = 0; n < list->n_databases; n++)
            if (list->databases[n]->id != 0)
                add_branch(p, list->databases[n]);
    }
    return T4_OK;
}

/* --- promotions --------------------------------------------------------------------- */

static const char *
branch_name(const struct plan *p, const struct database *d)
{
    CHECK(d->id != 0);
    return d == p->database ? p->own_branch : d->name;
}

static t4_status
note_promotion(struct plan *p, const char *name, struct error *error)
{
    for (struct database *d = p->database; d < p->database + p->n; d++)
        if (d->id != 0 && strcmp(branch_name(p, d), name) == 0) {
            d->is_promoted = true;
            if (d->parent != d->family)
                p->database[d->parent].is_replaced = true;
            return T4_OK;
        }
    error_set(error, T4_E_NOTFOUND, "these servers know no branch %s", name);
    return error_hint(error, "give --promoted the branch's full name");
}

/*
 * On a disk, a promotion looks like a restore.  A wrong guess would either revive a retired
 * parent or retire a live one.  But a host that still has the parent has not seen it replaced.
 */
static t4_status
check_none_promoted(const struct plan *p, struct error *error)
{
    for (const struct database *d = p->database; d < p->database + p->n; d++) {
        const struct database *parent = &p->database[d->parent];

        if (d->id != 0 && d->has_jumped &&
            (d == p->database ||
             (parent->id != 0 && parent->is_missing && !parent->has_copy))) {
            error_set(error, T4_E_PRECONDITION,
                      "the branch %s may have replaced its parent, which only the store "
                      "recorded",
                      branch_name(p, d));
            return error_hint(
                error,
                "if it was promoted, add --promoted=%s; otherwise add --none-promoted",
                branch_name(p, d));
        }
    }
    return T4_OK;
}

/* A branch needs its lock first, so children precede parents: the own one, then backwards. */
static t4_status
retire_parents(struct plan *p, struct error *error)
{
    for (size_t i = p->n; i > 0; i--) {
        struct database *d = &p->database[i % p->n];

        if (!d->is_promoted)
            continue;
        if (ask(p, 0, request_for(p, d, STEP(RETIRE_PARENT)), p->copy, error) != T4_OK)
            return error->status;
        say(p, "%s has replaced its parent", branch_name(p, d));
    }
    return T4_OK;
}

/* --- looking ------------------------------------------------------------------------ */

static bool
is_stored(const struct plan *p)
{
    return p->copy[p->options->n_donors - 1]->is_stored;
}

static const char *
obstacle(const struct plan *p)
{
    for (size_t i = 0; i < p->options->n_donors; i++)
        if (p->copy[i]->obstacle[0] != '\0')
            return p->copy[i]->obstacle;
    return NULL;
}

/* Only the best copy counts: the others may end in entries that were never committed. */
static void
survey_stored(struct plan *p, const struct database *d)
{
    size_t best = best_donor(p);

    if (best != NOBODY && p->copy[best]->successor[0] != '\0')
        say(p, "not covered: %s, which the branch %s has replaced", name_of(d),
            p->copy[best]->successor);
    if (best == NOBODY || !p->copy[best]->is_stored || p->copy[best]->lack[0] == '\0')
        return;
    say(p, "cannot save the last writes to %s on %s, up to revision %" PRId64 ": %s",
        name_of(d), p->options->names[best], p->copy[best]->revision,
        p->copy[best]->lack);
    p->has_stale_target = true;
    p->n_losses++;
}

static void
name_stray_tails(struct plan *p, const struct database *d, size_t best)
{
    const struct candidates c = candidates_of(p);
    uint64_t stray = losses_of(&c, best).stray;

    for (size_t i = 0; i < c.n; i++)
        if (stray & CANDIDATE(i))
            say(p,
                "not saving the last entries of %s on %s, which a later leader has "
                "replaced",
                name_of(d), p->options->names[i]);
}

static t4_status
survey(struct plan *p, struct database *d, struct error *error)
{
    t4_status status = ask_all(p, d, STEP(EXAMINE), p->copy, error);
    size_t best;

    if (status != T4_OK)
        return status;
    if (obstacle(p) == NULL && is_stored(p)) {
        survey_stored(p, d);
        return T4_OK;
    }
    d->is_missing = obstacle(p) == NULL;
    best = d->is_missing ? best_donor(p) : NOBODY;
    for (size_t i = 0; i < p->options->n_donors; i++)
        if (!is_usable(p, i) && p->copy[i]->lineage != 0)
            say(p, "cannot use %s on %s: %s", name_of(d), p->options->names[i],
                p->copy[i]->defect);
        else if (is_usable(p, i) && p->copy[i]->is_uncertain && find_leader(p) == NOBODY)
            say(p, "the log of %s on %s is or was damaged, and may have lost writes",
                name_of(d), p->options->names[i]);
    if (best == NOBODY && d->is_replaced)
        return T4_OK;
    if (best == NOBODY) {
        say(p, "cannot save %s: %s", name_of(d),
            d->is_missing ? "none of these servers has a complete copy" : obstacle(p));
        p->n_losses++;
        return T4_OK;
    }
    if (known_lack(p, best) != NULL) {
        say(p, "cannot save the writes to %s after revision %" PRId64 ": %s", name_of(d),
            p->copy[best]->revision, known_lack(p, best));
        say(p, "--accept-loss takes the copy on %s", p->options->names[best]);
        p->n_losses++;
    }
    name_stray_tails(p, d, best);
    d->has_copy = true;
    d->has_jumped = p->copy[best]->generation > 1;
    p->database[d->family].is_awake |= p->copy[best]->leads;
    for (size_t i = d->parent; i != d->family; i = p->database[i].parent)
        p->database[i].has_heir = true;
    return check_no_other_leader(p, d, best, error);
}

static t4_status
refuse_loss(const struct plan *p, struct error *error)
{
    error_set(error, T4_E_PRECONDITION, "not everything can be saved");
    if (p->has_stale_target)
        return error_hint(
            error,
            "--accept-loss keeps the store's version; to give up all its later writes "
            "instead, stop all servers, and add --replace with that database's name");
    return error_hint(error,
                      "name more servers or data directories, or add --accept-loss");
}

static t4_status
check_replaced(const struct plan *p, const char *name, struct error *error)
{
    for (const struct database *d = p->database; d < p->database + p->n; d++)
        if (strcmp(d->id != 0 ? branch_name(p, d) : d->name, name) == 0)
            return T4_OK;
    return strcmp(name, OWN_DATABASE) == 0 || strcmp(name, FLEET_CATALOG) == 0
               ? T4_OK
               : error_set(error, T4_E_NOTFOUND,
                           "--replace: these servers know no database or branch %s",
                           name);
}

static t4_status
survey_all(struct plan *p, struct error *error)
{
    t4_status status = ask_all(p, p->database, STEP(EXAMINE), p->own, error);

    if (status == T4_OK)
        status = check_donors(p, error);
    if (status == T4_OK)
        status = survey(p, p->database, error);
    if (status != T4_OK)
        return status;
    if (best_donor(p) == NOBODY) {
        error_set(error, T4_E_NOTFOUND,
                  "no copy of the server's own database is complete");
        return error_hint(
            error,
            "name more servers or data directories, or run t4 recover with a backup");
    }
    for (size_t i = 0; i < p->options->n_donors && p->database->is_missing; i++)
        if (p->own[i]->previous_is_usable) {
            say(p,
                "cannot save what only %s has: it still has a lock and a manifest, and "
                "any server that uses it would be stopped",
                p->own[i]->previous);
            p->n_losses++;
            break;
        }
    status = list_all(p, best_donor(p), error);
    for (size_t i = 0; i < p->options->n_promoted && status == T4_OK; i++)
        status = note_promotion(p, p->options->promoted[i], error);
    for (size_t i = 0; i < p->options->n_replaces && status == T4_OK; i++)
        status = check_replaced(p, p->options->replaces[i], error);
    for (size_t i = 1; i < p->n && status == T4_OK; i++)
        status = survey(p, &p->database[i], error);
    if (status == T4_OK && p->options->n_promoted == 0 && !p->options->none_promoted)
        status = check_none_promoted(p, error);
    return status == T4_OK && p->n_losses > 0 && !p->options->accept_loss
               ? refuse_loss(p, error)
               : status;
}

/* --- writing ------------------------------------------------------------------------ */

/* Each generation began with a jump.  Damage may hide those, even the chosen copy's last one. */
static int64_t
highest_revision(const struct plan *p, size_t best)
{
    uint64_t generation = p->copy[best]->generation, hidden = 0;
    int64_t highest = 0;

    for (size_t i = 0; i < p->options->n_donors; i++) {
        const report *c = p->copy[i];

        highest = c->revision > highest ? c->revision : highest;
        highest = c->seen_revision > highest ? c->seen_revision : highest;
        if ((c->is_uncertain || !is_usable(p, i)) && c->generation > 1 &&
            c->generation >= generation + hidden)
            hidden = c->generation - generation + 1;
    }
    return jump_highest_known((struct jump){
        .known = highest, .above = p->options->above_revision, .hidden = hidden});
}

static t4_status
seed_from(struct plan *p, struct database *d, size_t best, struct error *error)
{
    T4__V1__ReseedRequest q = request_for(p, d, STEP(SEED));
    int64_t kept = p->copy[best]->revision;
    const char *name = p->options->names[best];
    report *r = NULL;

    q.keeps_leading = best == find_leader(p);
    q.last_index = p->copy[best]->last_index;
    for (size_t i = 0; i < p->options->n_donors; i++) {
        const report *c = p->copy[i];

        q.term = c->term > q.term ? c->term : q.term;
        q.term = c->seen_term > q.term ? c->seen_term : q.term;
        q.epoch = c->epoch > q.epoch ? c->epoch : q.epoch;
    }
    q.jump_above = q.keeps_leading ? 0 : highest_revision(p, best);
    if (check_no_other_leader(p, d, best, error) != T4_OK ||
        ask(p, best, q, &r, error) != T4_OK)
        return error->status;
    p->is_bad[best] = r->defect[0] != '\0';
    p->n_saved += !p->is_bad[best];
    p->n_continued += r->is_stored;
    if (p->is_bad[best])
        say(p, "cannot use %s on %s: %s", name_of(d), name, r->defect);
    else if (!q.keeps_leading)
        say(p,
            "saved %s from %s up to revision %" PRId64 "; another disk may have later "
            "writes, so revisions continue at %" PRId64,
            name_of(d), name, kept, r->revision);
    else
        say(p, "saved %s from %s with all its writes", name_of(d), name);
    if (d->id != 0 && !p->is_bad[best] && !r->is_stored)
        say(p, "%s can no longer be merged or reset: only the store had its fork",
            name_of(d));
    forget(&r);
    return T4_OK;
}

/* It looks again, because a leader may have gone since the survey. */
static t4_status
seed(struct plan *p, struct database *d, struct error *error)
{
    t4_status status = ask_all(p, d, STEP(EXAMINE), p->copy, error);
    size_t saved = p->n_saved;

    memset(p->is_bad, 0, sizeof p->is_bad);
    while (status == T4_OK && !is_stored(p) && p->n_saved == saved) {
        size_t best = obstacle(p) == NULL ? best_donor(p) : NOBODY;

        if (best == NOBODY)
            say(p, "cannot save %s: no copy is left", name_of(d));
        if (best == NOBODY && d == p->database)
            return error_set(error, T4_E_CORRUPT,
                             "every copy is damaged; restore a backup");
        if (!p->options->accept_loss && (best == NOBODY || known_lack(p, best) != NULL))
            return refuse_loss(p, error);
        if (best == NOBODY)
            break;
        status = seed_from(p, d, best, error);
    }
    return status;
}

static t4_status
prepare(struct plan *p, struct database *d, struct error *error)
{
    t4_status status = d->is_missing || d == p->database
                           ? ask_all(p, d, STEP(SWITCH), p->copy, error)
                           : T4_OK;

    if (status != T4_OK || !d->is_missing ||
        (d->id != 0 && !d->has_copy && !d->has_heir && !d->is_replaced))
        return status;
    return ask(p, 0, request_for(p, d, STEP(REGISTER)), p->copy, error);
}

static t4_status
store(struct plan *p, struct database *d, struct error *error)
{
    if (d->has_copy)
        return seed(p, d, error);
    return d->is_missing && d->has_heir && !d->is_replaced
               ? ask(p, 0, request_for(p, d, STEP(BURY)), p->copy, error)
               : T4_OK;
}

/* Once main has a lock, servers delete the directories of unregistered branches. */
static t4_status
write_family(struct plan *p, size_t family, struct error *error)
{
    t4_status status = prepare(p, &p->database[family], error);

    for (size_t i = family; status == T4_OK && (i = p->database[i].next) != 0;)
        status = prepare(p, &p->database[i], error);
    if (status == T4_OK)
        status = store(p, &p->database[family], error);
    for (size_t i = family; status == T4_OK && (i = p->database[i].next) != 0;)
        status = store(p, &p->database[i], error);
    return status;
}

static void
conclude(const struct plan *p, const report *fenced)
{
    const char *target = p->own[0]->target;

    if (p->n_saved == 0)
        say(p, "nothing to re-seed in %s; t4 verify checks its objects", target);
    else if (p->n_continued == p->n_saved)
        say(p, "re-seeded %s, which keeps its history", target);
    else
        say(p, "re-seeded %s; earlier checkpoints and compacted history are not in it",
            target);
    if (p->own_branch != NULL && p->database->has_copy && !p->database->is_promoted)
        say(p,
            "the parent of %s needs a command of its own; if %s had replaced it, repeat "
            "this one with --promoted=%s instead",
            p->own_branch, p->own_branch, p->own_branch);
    if (fenced->previous[0] == '\0')
        return;
    if (fenced->obstacle[0] != '\0')
        say(p,
            "%s %s; it is not fenced, and its later writes are not in the new store; "
            "t4 recover compares the two",
            fenced->previous, fenced->obstacle);
    else
        say(p, "%s %s", fenced->previous,
            fenced->previous_is_usable
                ? "cannot be fenced against writes now; the servers do that if it returns"
                : "is fenced, so no server can write to it");
    say(p, "change --object-store to the new URL; until then only these data directories "
           "find it");
}

static t4_status
write_all(struct plan *p, struct error *error)
{
    t4_status status = write_family(p, 0, error);

    for (int awake = 1; awake >= 0; awake--)
        for (size_t i = 1; i < p->n && status == T4_OK; i++)
            if (p->database[i].family == i && p->database[i].is_awake == awake)
                status = write_family(p, i, error);
    if (status == T4_OK)
        status = ask(p, 0, request_for(p, p->database, STEP(FENCE)), p->copy, error);
    if (status == T4_OK)
        conclude(p, p->copy[0]);
    return status == T4_OK ? retire_parents(p, error) : status;
}

t4_status
reseed_run(const struct reseed_options *o, struct error *error)
{
    struct plan *p = mem_zalloc(sizeof *p);
    t4_status status;

    CHECK(o->n_donors > 0 && o->n_donors <= DONORS_MAX);
    p->options = o;
    add(p, slice_str(""), 0);
    status = survey_all(p, error);
    if (status == T4_OK)
        status = write_all(p, error);
    for (size_t i = 0; i < o->n_donors; i++) {
        forget(&p->own[i]);
        forget(&p->list[i]);
        forget(&p->copy[i]);
    }
    for (size_t i = 0; i < p->n; i++)
        buffer_free(&p->database[i].inherits);
    mem_free(p->database);
    mem_free(p);
    return status;
}
