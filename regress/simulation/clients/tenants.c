/*
 * tenants.c - the administrator of a fleet.  guests.c has the clients of its databases.
 *
 * It repeats a request until it knows the outcome, and sometimes sends it to two servers at
 * once.  The next change of that database waits until no copy can still be on its way.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>

#include "clients/tenants.h"
#include "format/objects.h"
#include "format/servers.h"
#include "os/disk.h"
#include "os/store.h"
#include "world/world_int.h"

#define ALIVE_MOST 4
#define HEALING_NS (2 * MINUTE)
#define UNKNOWN_REVISIONS (INT64_C(1) << 43) /* that a reused name skips */
#define PIECE_BYTES 20000u

/* The same index as in `guests`. */
static struct tenant {
    char id[ID_BYTES];
    bool is_busy;
    bool is_replacing;      /* each repetition gives it another id */
    int64_t quota_bytes;    /* -1: not known */
    struct buffer snapshot; /* while it is being created from one */
    uint64_t drop_began;
    uint64_t doubt_at;                /* when a request last ended without an outcome */
    const struct sim_process *orphan; /* may still work on one whose client has gone */
} tenants[GUESTS_MOST];

static unsigned n_names;
static unsigned n_steps; /* of the administrator, that are under way */
static bool is_paused;
static bool has_unknown_drops; /* after a restore, or a repeated replacement */

static struct tenant *
tenant_of(const struct guest *g)
{
    return &tenants[g - guests];
}

static bool
is_quiet_for(enum trouble kind, uint64_t since, uint64_t ns)
{
    return sim_now() >= since + ns &&
           trouble_during(kind, sim_now() - ns, sim_now()) == 0;
}

static bool
is_free(const struct guest *g)
{
    struct tenant *t = tenant_of(g);

    if (t->orphan != NULL &&
        (t->orphan->has_ended || is_quiet_for(TROUBLE_ANY, t->doubt_at, 15 * SECOND)))
        t->orphan = NULL;
    if (t->orphan == NULL && is_quiet_for(TROUBLE_SILENCE, t->doubt_at, SECOND))
        t->doubt_at = 0;
    return !t->is_busy && t->doubt_at == 0;
}

/* Returns NULL if no tenant with that standing is free.  Clear is_busy afterwards. */
static struct guest *
take(enum standing standing)
{
    unsigned first = (unsigned)sim_below(n_guests);

    for (unsigned i = 0; i < n_guests; i++) {
        struct guest *g = &guests[(first + i) % n_guests];

        if (g->root == g && g->standing == standing && is_free(g)) {
            tenant_of(g)->is_busy = true;
            return g;
        }
    }
    return NULL;
}

bool
guests_are_at_rest(void)
{
    EACH_GUEST (g)
        if (g->is_taken || tenant_of(g)->is_busy)
            return false;
    return !is_paused;
}

struct guest *
tenant_with_id(const char *id)
{
    EACH_GUEST (g)
        if (strcmp(tenant_of(g)->id, id) == 0)
            return g;
    return NULL;
}

void
tenant_await_requests(struct guest *g)
{
    while (!is_free(g))
        nap(100, 300);
}

static bool
are_all_free(void)
{
    EACH_GUEST (g)
        if (g->is_taken || !is_free(g))
            return false;
    return n_steps == 0;
}

bool
tenants_pause(void)
{
    uint64_t deadline = sim_now() + 10 * SECOND;

    if (is_paused)
        return false;
    for (is_paused = true; !are_all_free() && sim_now() < deadline;)
        nap(100, 300);
    return is_paused = are_all_free();
}

void
tenants_resume(void)
{
    EACH_GUEST (g)
        tenant_of(g)->quota_bytes = -1;
    is_paused = false;
    has_unknown_drops = true;
}

void
tenants_doubt(void)
{
    EACH_GUEST (g)
        guest_set_standing(g, FORSAKEN);
}

/* --- requests ------------------------------------------------------------------------ */

struct outcome {
    enum code code;
    char message[256];
};

static void
take_answer(struct guest *g, struct call *c, struct outcome *o)
{
    struct tenant *t = tenant_of(g);
    const T4__V1__DatabaseResponse *a;

    grpc_wait(c, SIM_NEVER);
    a = ask_end(c);
    if (a == NULL && c->was_sent) {
        t->doubt_at = sim_now();
        if (!c->has_status && !c->process->has_ended)
            t->orphan = c->process;
    }
    if (o->code != CODE_OK) {
        o->code =
            call_says(c, "does not have that snapshot") ? CODE_UNAVAILABLE : c->code;
        memcpy(o->message, c->message, sizeof o->message);
    }
    if (a == NULL || g->standing == FORSAKEN || t->is_replacing)
        return;
    if (t->id[0] != '\0' && strcmp(t->id, a->database->id) != 0)
        sim_fail("wrong-database", "%s gives %s the id %s after %s", c->name, g->name,
                 a->database->id, t->id);
    snprintf(t->id, sizeof t->id, "%s", a->database->id);
    snprintf(
        g->path, sizeof g->path, "%s",
        strchr(strstr(a->database->url, BUCKET_URL "/") + strlen(BUCKET_URL "/"), '/'));
}

/* After a failure, the creation fails too, because the server does not know the id. */
static void
upload_and_create(struct call *c, const struct buffer *file,
                  T4__V1__DatabaseCreateRequest create)
{
    T4__V1__DatabaseUploadRequest q = T4__V1__DATABASE_UPLOAD_REQUEST__INIT;
    char id[ID_BYTES] = "";

    create.snapshot = q.snapshot = id;
    for (size_t at = 0; at < file->len; at += PIECE_BYTES) {
        const T4__V1__DatabaseUploadResponse *a;

        q.offset = (int64_t)at;
        q.data = (ProtobufCBinaryData){
            file->len - at < PIECE_BYTES ? file->len - at : PIECE_BYTES, file->data + at};
        a = ask(&(struct call){c->server, .patience_ns = MINUTE}, "Database/Upload", &q);
        snprintf(id, sizeof id, "%s", a != NULL ? a->snapshot : "0");
        if (a == NULL)
            break;
    }
    ask_begin(c, "Database/Create", &create);
}

static struct outcome
try_once(struct guest *g, const char *method, const void *request)
{
    struct outcome o = {.code = CODE_UNKNOWN};
    unsigned n = sim_percent(20) ? 2 : 1;
    struct call calls[2];

    for (unsigned i = 0; i < n; i++) {
        calls[i] = (struct call){client_server(), .patience_ns = 10 * MINUTE};
        if (tenant_of(g)->snapshot.len > 0)
            upload_and_create(&calls[i], &tenant_of(g)->snapshot,
                              *(const T4__V1__DatabaseCreateRequest *)request);
        else
            ask_begin(&calls[i], method, request);
        grpc_wait(&calls[i], sim_now() + sim_below(4 * usual_latency()));
    }
    for (unsigned i = 0; i < n; i++)
        take_answer(g, &calls[i], &o);
    sim_note("%s of %s: %s", method, g->name, o.code == CODE_OK ? "done" : o.message);
    return o;
}

void
tenants_expect_healing(const char *name, uint64_t began, const char *what,
                       const char *why)
{
    if (is_quiet_for(TROUBLE_ANY, began, HEALING_NS + world.member_wait_ns) &&
        !members_end_wait_for_directory())
        sim_fail("no-healing", "%s of %s does not finish: %s", what, name, why);
    nap(100, 2000);
}

bool
tenant_insist(struct guest *g, const char *method, const void *request,
              bool may_be_missing)
{
    for (uint64_t began = sim_now();;) {
        struct outcome o = try_once(g, method, request);

        if (g->standing == FORSAKEN || (o.code == CODE_NOT_FOUND && may_be_missing))
            return false;
        if (o.code == CODE_OK) {
            sim_count(method);
            return true;
        }
        if (o.code == CODE_NOT_FOUND)
            sim_fail("lost-database", "%s of %s: %s", method, g->name, o.message);
        if (o.code == CODE_EXISTS)
            sim_fail("not-repeatable", "%s of %s: %s", method, g->name, o.message);
        tenants_expect_healing(g->name, began, method, o.message);
    }
}

T4__V1__DatabaseRequest
tenant_request(struct guest *g)
{
    T4__V1__DatabaseRequest q = T4__V1__DATABASE_REQUEST__INIT;

    q.name = g->name;
    q.id = tenant_of(g)->id;
    return q;
}

/* --- names --------------------------------------------------------------------------- */

static bool
is_gone(const struct guest *g)
{
    return g->standing == DROPPED || g->standing == DETACHED || g->standing == DELETED;
}

/* Have all tenants of that name gone? */
static bool
is_vacant(const char *name)
{
    EACH_GUEST (g)
        if (strcmp(g->name, name) == 0 && !(is_gone(g) && is_free(g)))
            return false;
    return name[0] != '\0';
}

static void
invent_name(char name[NAME_BYTES])
{
    snprintf(name, NAME_BYTES, "t%u", ++n_names);
}

/* A database comes back under its name only if no other has had it. */
static void
rename_if_needed(struct guest *g)
{
    bool must = sim_percent(20) || g->has_given_up_name;

    EACH_GUEST (other)
        must |= other != g && strcmp(other->name, g->name) == 0;
    if (!must)
        return;
    guest_give_up_name(g);
    invent_name(g->name);
    g->has_given_up_name = false;
}

/* --- create -------------------------------------------------------------------------- */

/* The client of a creation has given up.  The fleet must finish it or remove it. */
static bool
await_creation(struct guest *g)
{
    T4__V1__DatabaseRequest q = tenant_request(g);

    tenant_of(g)->is_busy = false; /* nobody takes an unborn one */
    for (uint64_t began = sim_now(); g->standing != FORSAKEN;) {
        struct call c = {.server = client_server()};
        bool is_settled = is_free(g);
        const T4__V1__DatabaseResponse *a = ask(&c, "Database/Show", &q);

        if (a != NULL && strcmp(a->database->state, "ready") == 0 &&
            a->warning[0] == '\0') {
            sim_count("creations that the fleet finished");
            return true;
        }
        if (c.code == CODE_NOT_FOUND && is_settled)
            break;
        tenants_expect_healing(g->name, began, "the creation", c.message);
    }
    return false;
}

/* A snapshot of the template, the template as it is, or as it was a moment ago. */
static void
choose_source(struct guest *g, struct guest *template, T4__V1__DatabaseCreateRequest *q)
{
    if (sim_percent(40) && guest_snapshot(template, &tenant_of(g)->snapshot)) {
        sim_count("creations from snapshots");
        q->keep_revisions = sim_percent(50);
        return;
    }
    q->template_ = template->name;
    if (world.history_retention_ns >= 60 * MINUTE && !world.has_losses &&
        (world.waits_forever || world.commits_by_upload) && !may_have_lost(0) &&
        sim_percent(60)) {
        /* Until a replacement has answered, the model has only a bound for its revision. */
        q->template_revision = template->cluster_id != 0 ? template->revision : 0;
        guests_are_served_by(server_any()); /* adds a write that the copy must lack */
        sim_count("creations from the past");
    }
}

/* Clients must have read both, so that the model knows their revisions. */
static void
check_kept_revisions(const struct guest *g, const struct guest *template)
{
    if (!guests_are_served_by(server_any()) || may_have_lost(0))
        return;
    if (g->revision - template->revision > UNKNOWN_REVISIONS)
        sim_fail("wrong-state", "%s has not kept the revisions of %s", g->name,
                 template->name);
    sim_count("creations that keep the revisions");
}

static bool
create_as(struct guest *g, struct guest *template)
{
    T4__V1__DatabaseCreateRequest q = T4__V1__DATABASE_CREATE_REQUEST__INIT;
    T4__V1__DatabaseInfo info = T4__V1__DATABASE_INFO__INIT;
    uint64_t began = sim_now();

    info.name = g->name;
    info.no_auth = g->password[0] == '\0';
    q.database = &info;
    q.keep_users =
        template != NULL && !info.no_auth && strcmp(g->password, template->password) == 0;
    q.root_password = q.keep_users ? field_of("") : g->password;
    if (template != NULL)
        choose_source(g, template, &q);
    if (sim_percent(50) && try_once(g, "Database/Create", &q).code != CODE_OK &&
        !await_creation(g))
        return false;
    tenant_of(g)->is_busy = true;
    if (!tenant_insist(g, "Database/Create", &q, template != NULL && may_have_lost(0)))
        return false;
    if (template != NULL)
        guest_inherit(g, template, began);
    for (unsigned i = 0; template != NULL && q.template_revision != 0 && i < WRITES_MOST;
         i++)
        if (template->of[i].revision > q.template_revision)
            g->of[i].presence = ABSENT;
    guest_set_standing(g, SERVED);
    if (q.keep_users)
        sim_count("creations that keep the users");
    if (template != NULL && q.keep_revisions)
        check_kept_revisions(g, template);
    return true;
}

static void
create(void)
{
    const struct guest *earlier = n_guests > 0 ? &guests[sim_below(n_guests)] : NULL;
    bool reuses = earlier != NULL && is_vacant(earlier->name);
    struct guest *g, *template;
    unsigned n_alive = 0;

    EACH_GUEST (other)
        n_alive += guest_has_been(other, SERVED, SIM_NEVER) || tenant_of(other)->is_busy;
    if (n_alive >= ALIVE_MOST || (g = guest_new(NULL)) == NULL)
        return;
    tenant_of(g)->is_busy = true;
    template = sim_percent(40) ? take(SERVED) : NULL;
    if (sim_percent(50))
        snprintf(g->password, sizeof g->password, "secret%u", n_guests);
    if (template != NULL && !reuses && sim_percent(50)) /* it then keeps the users */
        strcpy(g->password, template->password);
    if (reuses)
        strcpy(g->name, earlier->name);
    else
        invent_name(g->name);
    EACH_GUEST (other)
        if (other != g && g->password[0] == '\0' && strcmp(other->name, g->name) == 0)
            guest_give_up_name(other);
    if (create_as(g, template) && reuses)
        sim_count("reused names");
    buffer_free(&tenant_of(g)->snapshot);
    tenant_of(g)->is_busy = false;
    if (template != NULL)
        tenant_of(template)->is_busy = false;
}

/* --- set, sleep, wake and fork ------------------------------------------------------- */

/* Another quota reopens the database. */
static void
set(struct guest *g)
{
    T4__V1__DatabaseSetRequest q = T4__V1__DATABASE_SET_REQUEST__INIT;
    T4__V1__DatabaseInfo info = T4__V1__DATABASE_INFO__INIT;

    info.name = g->name;
    info.quota_bytes = tenant_of(g)->quota_bytes = SIM_PICK(int64_t, 0, 32, 48) << 20;
    info.sleep = field_of(sim_percent(25) ? "never" : "auto");
    q.database = &info;
    q.fields = (char *[]){field_of("quota_bytes"), field_of("sleep")};
    q.n_fields = 2;
    q.disarm = sim_percent(30);
    tenant_insist(g, "Database/Set", &q, false);
}

static void
set_password(struct guest *g)
{
    T4__V1__DatabaseSetRequest q = T4__V1__DATABASE_SET_REQUEST__INIT;
    T4__V1__DatabaseInfo info = T4__V1__DATABASE_INFO__INIT;
    Etcdserverpb__RangeRequest read = range_request(&(struct reading){.span.key = "/"});
    char old[NAME_BYTES], token[TOKEN_BYTES];
    struct call c = {server_any(), .token = token, .guest = g->name};

    EACH_GUEST (other)
        if (other != g && other->root == g) /* the model has one password for both */
            return;
    if (g->password[0] == '\0')
        return;
    strcpy(old, g->password);
    snprintf(g->password, sizeof g->password, "new%u", ++n_names);
    info.name = g->name;
    q.database = &info;
    q.root_password = g->password;
    /* A login is local, so a server that is behind may still issue a useless token. */
    if (tenant_insist(g, "Database/Set", &q, false) &&
        log_in_by((struct call){c.server, .guest = g->name}, "root", old, token) &&
        ask(&c, "KV/Range", &read) != NULL)
        sim_fail("wrongly-allowed", "the old password of %s still works", g->name);
    sim_count("new passwords");
}

static void
fork_tenant(struct guest *g)
{
    EACH_GUEST (other)
        if (other != g && other->root == g && other->standing == SERVED)
            return;
    if (guest_fork(g) != NULL)
        sim_count("branches of tenants");
}

/* These change no record, so they may meet any other request. */
static void
sleep_or_wake(void)
{
    struct guest *g = guests[sim_below(n_guests)].root;
    T4__V1__DatabaseRequest q = tenant_request(g);
    struct call c = {client_server(), .patience_ns = MINUTE};
    const char *method = sim_percent(60) ? "Database/Sleep" : "Database/Wake";

    if (g->standing != SERVED && g->standing != CHANGING)
        return;
    sim_note("%s of %s begins", method, g->name);
    if (ask(&c, method, &q) != NULL)
        sim_count(method);
    if (c.code == CODE_NOT_FOUND && guest_has_been(g, SERVED, c.began))
        sim_fail("lost-database", "%s: %s", c.name, c.message);
}

/* --- drop and undrop ----------------------------------------------------------------- */

/*
 * The first object that a deletion must remove, or NULL.  The retention is so short here that a
 * frozen server or a late write may add one afterwards.  An undrop that comes too late may
 * leave its claim, which holds no data.
 */
static const char *
data_of(const struct guest *g)
{
    uint64_t began = tenant_of(g)->drop_began, at;
    uint64_t from = began > MINUTE ? began - MINUTE : 0;
    const char *url = guest_url(g), *key;

    for (size_t i = 0; (key = store_key_below(url, i, &at)) != NULL; i++)
        if (strstr(key, LOCK_KEY) == NULL && strncmp(key, "seal/", 5) != 0 &&
            strcmp(key, FLEET_KEY) != 0 &&
            (at < began || trouble_during(TROUBLE_ANY, from, at) == 0))
            break;
    return key;
}

static void
note_deletion(struct guest *g)
{
    uint64_t began = tenant_of(g)->drop_began;

    if (g->standing == FORSAKEN)
        return;
    if (sim_now() + clock_skew() < began + world.drop_retention_ns)
        sim_fail("deleted-early", "%s is deleted %" PRIu64 " ms after its drop", g->name,
                 (sim_now() - began) / MILLISECOND);
    guest_set_standing(g, DELETED);
    sim_count("checked deletions");
}

static void
retire(struct guest *g, const char *method, enum standing standing)
{
    T4__V1__DatabaseRequest q = tenant_request(g);
    uint64_t began = tenant_of(g)->drop_began = sim_now();

    guest_set_standing(g, CHANGING);
    /* The retention may pass before a repetition gets through. */
    if (tenant_insist(g, method, &q, standing == DROPPED)) {
        guest_note_upload(g, began);
        guest_set_standing(g, standing);
    } else {
        note_deletion(g);
    }
}

/* A follower has the tenant awake, and misses its drop.  It still reaches the store. */
static void
drop_behind_follower(struct guest *g, struct server *follower)
{
    struct reading all = {.span = span_of_prefix("/")};
    Etcdserverpb__RangeRequest q = range_request(&all);

    guest_ask_main(g, &(struct call){.server = follower}, "KV/Range", &q);
    sim_note("%s is cut off during the drop of %s", follower->name, g->name);
    trouble_begin(TROUBLE_ANY);
    trouble_begin(TROUBLE_SILENCE);
    network_cut(follower, ~0u, CUT_BOTH, 1);
    nap(0, 5000); /* the others may or may not have noticed */
    retire(g, "Database/Drop", DROPPED);
    for (int i = 0; i < 3; i++, sim_sleep(world.election_ns))
        guest_ask_main(g, &(struct call){.server = follower}, "KV/Range", &q);
    network_cut(follower, ~0u, CUT_BOTH, -1);
    trouble_end(TROUBLE_SILENCE);
    trouble_end(TROUBLE_ANY);
}

static void
drop(struct guest *g)
{
    static bool is_cut_off;
    struct server *s = is_chosen("missed-drop", 0) ? server_any() : NULL;

    if (s != NULL && !is_cut_off && s != server_leader()) {
        is_cut_off = true;
        drop_behind_follower(g, s);
        is_cut_off = false;
    } else {
        retire(g, "Database/Drop", DROPPED);
    }
}

static void
undrop(struct guest *g)
{
    T4__V1__DatabaseRequest q = tenant_request(g);
    char old_name[NAME_BYTES];
    unsigned n_namesakes = 0;

    EACH_GUEST (other)
        n_namesakes += strcmp(other->name, g->name) == 0;
    if (n_namesakes == 1 && !has_unknown_drops && sim_percent(50))
        q.id = field_of("");
    q.name = strcpy(old_name, g->name);
    rename_if_needed(g);
    q.new_name = g->name;
    guest_set_standing(g, CHANGING);
    if (tenant_insist(g, "Database/Undrop", &q, true))
        guest_set_standing(g, SERVED);
    else
        note_deletion(g);
}

/* Its own snapshot replaces it.  The name keeps its settings, and its revisions must rise. */
static void
replace(struct guest *old)
{
    T4__V1__DatabaseCreateRequest q = T4__V1__DATABASE_CREATE_REQUEST__INIT;
    T4__V1__DatabaseInfo info = T4__V1__DATABASE_INFO__INIT;
    T4__V1__DatabaseRequest wake;
    uint64_t began = sim_now();
    struct buffer file = {0};
    struct guest *g;

    if (sim_percent(50) || !guest_snapshot(old, &file) || old->standing != SERVED ||
        (g = guest_new(NULL)) == NULL) {
        buffer_free(&file);
        return;
    }
    *tenant_of(g) = (struct tenant){.is_busy = true,
                                    .is_replacing = true,
                                    .snapshot = file,
                                    .quota_bytes = tenant_of(old)->quota_bytes};
    guest_inherit(g, old, began);
    info.name = strcpy(g->name, old->name);
    if (old->password[0] != '\0')
        snprintf(g->password, sizeof g->password, "secret%u", n_guests);
    q.database = &info;
    q.root_password = g->password;
    q.replace = has_unknown_drops = true;
    guest_give_up_name(old);
    guest_set_standing(old, CHANGING);
    tenant_of(old)->drop_began = sim_now();
    tenant_insist(g, "Database/Create", &q, false);
    buffer_free(&tenant_of(g)->snapshot);
    tenant_of(g)->is_busy = tenant_of(g)->is_replacing = false; /* it is still unborn */
    tenant_await_requests(g);
    wake = tenant_request(g);
    tenant_insist(g, "Database/Wake", &wake, false);
    g->revision = old->revision + 1;
    g->revision_seen_at = old->revision_seen_at;
    guest_set_standing(old, DROPPED);
    guest_set_standing(g, SERVED);
    sim_count("replaced tenants");
}

/* --- detach and attach --------------------------------------------------------------- */

static void
detach(struct guest *g)
{
    retire(g, "Database/Detach", DETACHED);
}

static void
check_dry_run(struct guest *g, T4__V1__DatabaseAttachRequest q)
{
    T4__V1__DatabaseRequest named = tenant_request(g);
    struct server *s = server_any();
    const T4__V1__DatabaseResponse *a;

    q.dry_run = true;
    if (ask(&(struct call){.server = s}, "Database/Attach", &q) == NULL)
        return;
    a = ask(&(struct call){.server = s}, "Database/Show", &named);
    if (a != NULL && a->warning[0] == '\0' && g->standing != FORSAKEN)
        sim_fail("served-when-gone", "a dry run has attached %s", g->name);
    sim_count("dry runs");
}

bool
tenant_attach(struct guest *g, bool force)
{
    T4__V1__DatabaseAttachRequest q = T4__V1__DATABASE_ATTACH_REQUEST__INIT;
    T4__V1__DatabaseInfo info = T4__V1__DATABASE_INFO__INIT;

    info.name = g->name;
    info.no_auth = g->password[0] == '\0';
    q.database = &info;
    q.url = field_of(guest_url(g));
    q.force = force;
    tenant_of(g)->quota_bytes = 0;
    guest_set_standing(g, CHANGING);
    if (sim_percent(30))
        check_dry_run(g, q);
    return tenant_insist(g, "Database/Attach", &q, false);
}

static void
attach(struct guest *g)
{
    bool force = sim_percent(30) && !guest_visit(g, sim_percent(70) ? SIGTERM : SIGKILL);

    rename_if_needed(g);
    if (tenant_attach(g, force))
        guest_set_standing(g, SERVED);
    if (force) { /* until then the dead server has the lock, and a drop asks for --force */
        T4__V1__DatabaseRequest wake = tenant_request(g);

        tenant_insist(g, "Database/Wake", &wake, false);
    }
}

/* --- list ---------------------------------------------------------------------------- */

const T4__V1__DatabaseListResponse *
tenants_list(struct call *c, bool of_dropped)
{
    T4__V1__DatabaseListRequest q = T4__V1__DATABASE_LIST_REQUEST__INIT;
    const T4__V1__DatabaseListResponse *a;

    q.dropped = of_dropped;
    a = ask(c, "Database/List", &q);
    return a != NULL && a->warning[0] == '\0' ? a : NULL;
}

static const T4__V1__DatabaseInfo *
item_of(const T4__V1__DatabaseListResponse *a, const struct guest *g)
{
    for (size_t i = 0; i < a->n_items; i++)
        if (strcmp(a->items[i]->id, tenant_of(g)->id) == 0)
            return a->items[i];
    return NULL;
}

static void
check_list(void)
{
    struct call c = {.server = client_server()};
    const T4__V1__DatabaseListResponse *a = tenants_list(&c, false);

    EACH_GUEST (g) {
        const T4__V1__DatabaseInfo *item = a != NULL ? item_of(a, g) : NULL;

        if (a == NULL || g->root != g || g->standing_since > c.began)
            continue;
        if (g->standing == SERVED && (item == NULL || strcmp(item->name, g->name) != 0))
            sim_fail("lost-database", "%s does not show %s", c.name, g->name);
        if (is_gone(g) && item != NULL)
            sim_fail("served-when-gone", "%s shows %s", c.name, g->name);
    }
}

/* The settings stay as they are while the tenant is taken. */
static void
show(struct guest *g)
{
    T4__V1__DatabaseRequest q = tenant_request(g);
    struct call c = {.server = client_server()};
    const T4__V1__DatabaseResponse *a = ask(&c, "Database/Show", &q);

    if (a != NULL && a->warning[0] == '\0' && g->standing == SERVED &&
        tenant_of(g)->quota_bytes >= 0 &&
        a->database->quota_bytes != tenant_of(g)->quota_bytes)
        sim_fail("lost-write", "%s shows an earlier quota of %s", c.name, g->name);
}

/* --- the administrator --------------------------------------------------------------- */

void
tenants_set_up(void)
{
    while (n_guests < 2)
        create();
}

void
administrator_step(struct server *home)
{
    static const struct {
        enum standing from;
        void (*run)(struct guest *g);
    } changes[] = {{SERVED, set},     {SERVED, show},        {SERVED, set_password},
                   {SERVED, replace}, {SERVED, fork_tenant}, {SERVED, drop},
                   {SERVED, drop},    {SERVED, detach},      {DROPPED, undrop},
                   {DROPPED, undrop}, {DETACHED, attach},    {DETACHED, attach}};
    size_t i = sim_below(sizeof changes / sizeof *changes);
    struct guest *g;

    (void)home;
    if (is_paused)
        return;
    if (world.keeper != NULL) /* a drop or a detach would delete its copy */
        return;
    EACH_GUEST (other)
        if (other->standing == DROPPED && !tenant_of(other)->is_busy &&
            data_of(other) == NULL)
            note_deletion(other);
    n_steps++;
    if (sim_percent(20)) {
        create();
    } else if (sim_percent(20)) {
        sleep_or_wake();
    } else if (sim_percent(10)) {
        check_list();
    } else if ((g = take(changes[i].from)) != NULL) {
        changes[i].run(g);
        tenant_of(g)->is_busy = false;
    }
    n_steps--;
}

/* --- the end ------------------------------------------------------------------------- */

static void
expect_deletion(struct guest *g)
{
    const struct tenant *t = tenant_of(g);
    uint64_t deadline = sim_now() + 2 * world.drop_retention_ns + clock_skew() + MINUTE;

    for (; trouble_during(TROUBLE_CLOCK, t->drop_began, sim_now()) == 0;
         nap(1000, 1000)) {
        struct call c = {.server = server_any()};
        const T4__V1__DatabaseListResponse *a = tenants_list(&c, true);
        const T4__V1__DatabaseInfo *item = a != NULL ? item_of(a, g) : NULL;

        if (a != NULL && item == NULL &&
            (data_of(g) == NULL ||
             trouble_during(TROUBLE_LISTING, t->drop_began, sim_now()) > 0))
            return;
        /* The manual allows this if a server has opened it since the drop. */
        if (item != NULL && item->problem[0] != '\0' &&
            trouble_during(TROUBLE_ANY, t->drop_began, sim_now()) > 0) {
            sim_count("dropped databases that were kept");
            return;
        }
        if (sim_now() > deadline)
            sim_fail("not-deleted", "%s still has %s", guest_url(g),
                     item != NULL ? "its record" : data_of(g));
    }
}

/* It asks the catalog, which may also have records that the model has forsaken. */
static void
let_all_sleep(void)
{
    for (uint64_t began = sim_now();;) {
        struct call c = {.server = server_any()};
        const T4__V1__DatabaseListResponse *a = tenants_list(&c, false);
        const char *name = NULL;

        for (size_t i = 0; a != NULL && i < a->n_items; i++)
            if (strcmp(a->items[i]->sleep, "never") == 0)
                name = a->items[i]->name;
        if (a != NULL && name == NULL)
            return;
        if (name != NULL) {
            struct span copy = span_of_key("%s", name);
            T4__V1__DatabaseSetRequest q = T4__V1__DATABASE_SET_REQUEST__INIT;
            T4__V1__DatabaseInfo info = T4__V1__DATABASE_INFO__INIT;

            info.name = copy.key;
            q.database = &info;
            q.fields = (char *[]){field_of("sleep")};
            q.n_fields = 1;
            ask(&(struct call){.server = server_any()}, "Database/Set", &q);
        }
        tenants_expect_healing("a tenant", began, "a change", c.message);
    }
}

/* Only now does no other request change the state before the response describes it. */
static void
check_wake_and_sleep(struct guest *g)
{
    T4__V1__DatabaseRequest q = tenant_request(g);
    struct server *s = server_any();
    const T4__V1__DatabaseResponse *a =
        ask(&(struct call){.server = s}, "Database/Wake", &q);

    if (a != NULL && strcmp(a->database->run_state, "asleep") == 0)
        sim_fail("wrong-state", "%s is asleep after t4 database wake", g->name);
    a = ask(&(struct call){s, .patience_ns = MINUTE}, "Database/Sleep", &q);
    if (a != NULL && a->warning[0] == '\0' &&
        strcmp(a->database->run_state, "awake") == 0)
        sim_fail("wrong-state", "%s is awake after t4 database sleep", g->name);
}

/* Other clients would take the alarm for a fault, so this too waits until they have stopped. */
static void
check_disarm(struct guest *g)
{
    Etcdserverpb__AlarmRequest alarm = ETCDSERVERPB__ALARM_REQUEST__INIT;
    T4__V1__DatabaseSetRequest q = T4__V1__DATABASE_SET_REQUEST__INIT;
    T4__V1__DatabaseInfo info = T4__V1__DATABASE_INFO__INIT;
    const Etcdserverpb__AlarmResponse *a;

    alarm.action = ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__ACTIVATE;
    alarm.alarm = sim_percent(50) ? ETCDSERVERPB__ALARM_TYPE__NOSPACE
                                  : ETCDSERVERPB__ALARM_TYPE__CORRUPT;
    if (guest_ask_main(g, &(struct call){.server = server_any()}, "Maintenance/Alarm",
                       &alarm) != NULL)
        sim_count("alarms of tenants");
    if (sim_percent(50))
        check_wake_and_sleep(g);
    info.name = g->name;
    q.database = &info;
    q.disarm = true;
    tenant_insist(g, "Database/Set", &q, false);
    alarm.action = ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__GET;
    a = guest_ask_main(g, &(struct call){.server = server_any()}, "Maintenance/Alarm",
                       &alarm);
    if (a != NULL && a->n_alarms > 0)
        sim_fail("wrong-state", "%s keeps an alarm after --disarm", g->name);
}

static void
check_summary(void)
{
    T4__V1__DatabaseSummaryRequest q = T4__V1__DATABASE_SUMMARY_REQUEST__INIT;
    struct call c = {.server = server_any()};
    const T4__V1__DatabaseSummaryResponse *a;
    int64_t least = 0, most = 0;

    EACH_GUEST (g) {
        least += g->root == g && g->standing == SERVED;
        most += g->root == g && !is_gone(g);
    }
    nap(1000, 1000); /* each server counts what its watch has seen */
    a = ask(&c, "Database/Summary", &q);
    if (a != NULL && !trouble_since(TROUBLE_ANY, c.began - SECOND) &&
        (a->databases < least || a->databases > most))
        sim_fail("wrong-state", "%s counts %" PRId64 " databases", c.name, a->databases);
}

void
tenants_check_end(void)
{
    for (struct guest *g; (g = take(DETACHED)) != NULL; tenant_of(g)->is_busy = false)
        attach(g);
    check_list();
    EACH_GUEST (g)
        if (g->standing == DROPPED || g->standing == DELETED)
            expect_deletion(g);
    let_all_sleep();
    if (world.has_both_modes) /* each server reopens a tenant that stops voting */
        sim_sleep(10 * SECOND);
    check_summary();
    EACH_GUEST (g)
        if (g->root == g && g->standing == SERVED && sim_percent(50))
            (sim_percent(50) ? check_disarm : check_wake_and_sleep)(g);
}
