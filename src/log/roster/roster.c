/*
 * roster.c - see roster.h.
 *
 * Every update reads the list, edits it, and swaps it in if it differs. Edits are
 * idempotent, so an update with an unknown outcome can simply run again.
 *
 * Whoever writes `addresses` then writes `servers`, so the version of `servers` covers both.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/roster/roster.h"

#include "base/env/file.h"
#include "base/env/thread.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/slice.h"
#include "base/units.h"
#include "log/objectlog/store_role.h"

#define IDLE_NS (60000 * MILLISECOND) /* between reads while nothing happens */
#define RETRY_NS (2000 * MILLISECOND)
#define SPACING_NS (200 * MILLISECOND) /* between reads, which any connection can cause */
#define GIVE_WAY_NS (60 * SECOND)  /* a database that was created by mistake needs 20 s */
#define ATTEMPTS (2 * SERVERS_MAX) /* all servers may start at once */
#define UNKNOWN_ATTEMPTS 3
#define NEW_SERVER_ATTEMPTS 3
#define STALE_ATTEMPTS 4 /* with one tag, before we ask what is wrong with the store */
#define CHANGES_MAX 64   /* that wait; each costs a store request */

struct change {
    struct roster_edit edit;
    enum roster_outcome outcome; /* of the latest attempt */
    bool may_be_stored;          /* by an attempt whose answer was lost */
    roster_done *done;
    void *arg;
    struct change *next;
};

struct roster {
    _Atomic uint32_t n_outdated;   /* reads of roster_outdate() that have not ended */
    struct roster_options options; /* [const] */
    struct thread thread;
    bool started;

    /* [thread], or the caller's before the thread starts */
    bool is_offline;    /* the first read failed */
    bool is_registered; /* this process has had its own entry */
    bool is_displaced;  /* and now the entry is another's */
    uint64_t restore_at_ns;
    uint64_t foreign_since_ns; /* 0: the store is not known to hold another database */
    struct server_list addresses;
    struct t4_object_info addresses_info;
    bool has_addresses;            /* those of list.version */
    struct t4_object_info refused; /* the condition of the last swap that failed it */
    uint32_t n_refusals;           /* of that condition in a row, in this update */
    bool owes_new_version; /* we may have written `addresses`, but not yet `servers` */

    struct mutex lock; /* protects the rest */
    struct condition changed;
    struct server_list list;
    struct server_list offer; /* the newest one from a peer */
    uint64_t offered_by;      /* 0: there is none */
    uint64_t offered_at;      /* the refresh that settles it */
    struct listed_server rival;
    uint64_t rival_until_ns;
    struct change *changes, **last_change;
    uint32_t n_changes;
    uint64_t requested, served; /* counts of refreshes */
    bool stopping;
};

/* [lock] Waits for a change. Returns false once the time has come or the roster stops. */
static bool
wait_until(struct roster *r, uint64_t until)
{
    uint64_t now = env_now_ns(r->options.env);

    if (r->stopping || now >= until)
        return false;
    condition_wait_for(&r->changed, &r->lock, until - now);
    return true;
}

static void
sleep_for(struct roster *r, uint64_t ns)
{
    uint64_t until = env_now_ns(r->options.env) + ns;

    mutex_lock(&r->lock);
    while (wait_until(r, until))
        continue;
    mutex_unlock(&r->lock);
}

/* --- edits -------------------------------------------------------------------------- */

typedef void list_encoder(struct buffer *out, const struct server_list *list);

static bool
encode_alike(list_encoder *encode, const struct server_list *a,
             const struct server_list *b)
{
    struct buffer x = {0}, y = {0};
    bool equal;

    encode(&x, a);
    encode(&y, b);
    equal = slice_equal(buffer_slice(&x), buffer_slice(&y));
    buffer_free(&x);
    buffer_free(&y);
    return equal;
}

static bool
lists_equal(const struct server_list *a, const struct server_list *b)
{
    return encode_alike(servers_encode, a, b) && encode_alike(addresses_encode, a, b);
}

static bool
shares_address(const struct listed_server *s, const struct listed_server *self)
{
    return s->id != self->id && servers_advertise_alike(s, self);
}

/*
 * Is this new server a learner that has lost its disk? That is no promotion. The entry with
 * its address decides. Else the address may be spelled differently now, or a pod may have
 * kept only its name and port. That entry stays until api/peer finds it unreachable.
 */
static bool
replace_learner(const struct roster *r, struct server_list *list)
{
    const struct listed_server *self = &r->options.self;
    struct listed_server *s;
    uint32_t n_namesakes = 0;
    bool namesake_learns = false;

    for (s = list->server; s < list->server + list->n; s++)
        if (shares_address(s, self))
            return s->was_learner && s->is_replica;
    for (s = list->server; s < list->server + list->n; s++) {
        bool learns = s->was_learner && s->is_replica;

        if (learns && r->options.is_own_address(r->options.arg, s->host, s->port)) {
            roster_erase(list, s);
            return true;
        }
        if (strcmp(s->name, self->name) == 0 && strcmp(s->port, self->port) == 0) {
            n_namesakes++;
            namesake_learns = learns;
        }
    }
    return n_namesakes == 1 && namesake_learns;
}

/* A starting server has just bound its address, so other entries for it are outdated. */
static void
erase_same_address(struct server_list *list, const struct listed_server *self)
{
    for (uint32_t i = list->n; i-- > 0;)
        if (shares_address(&list->server[i], self))
            roster_erase(list, &list->server[i]);
}

/* The learner may be this server, behind a name that does not resolve here. */
static void
warn_of_unstarted_learners(const struct server_list *list,
                           const struct listed_server *self)
{
    for (uint32_t i = 0; self != NULL && !self->is_replica && i < list->n_announced; i++)
        if (list->announced[i].is_learner)
            LOG_WARN("this server joins as a full member, while a learner with another "
                     "address has not started",
                     "learner", list->announced[i].peer_urls, "host", self->host, "port",
                     self->port, "remedy",
                     "if this server was meant, remove it, and start it with an empty "
                     "data directory and the learner's address in --advertise-peer",
                     NULL);
}

static void
warn_of_same_address(const struct roster *r, const struct server_list *list,
                     const char *message, const char *remedy)
{
    for (const struct listed_server *s = list->server; s < list->server + list->n; s++)
        if (shares_address(s, &r->options.self))
            LOG_WARN(message, "name", s->name, "host", s->host, "port", s->port, "remedy",
                     remedy, NULL);
}

/* Compares what would be stored, which lacks control characters. */
static bool
is_own_entry(const struct listed_server *entry, const struct listed_server *self)
{
    struct server_list a = {.n = 1, .server = {*entry}}, b = {.n = 1, .server = {*self}};

    /* A missing address is no sign of another process. */
    if (entry->numeric.ip[0] == '\0')
        a.server[0].numeric = self->numeric;
    a.server[0].announced_id = self->announced_id;
    memcpy(a.server[0].peer_urls, self->peer_urls, sizeof self->peer_urls);
    return lists_equal(&a, &b);
}

/*
 * A start takes the entry. Later only a server with a leader takes it back, at most once a
 * minute. Twins have no leader at the same time for long, so they do not take turns.
 */
static bool
may_replace(struct roster *r, const struct listed_server *rival)
{
    mutex_lock(&r->lock);
    r->rival = *rival;
    r->rival_until_ns = env_now_ns(r->options.env) + IDLE_NS;
    mutex_unlock(&r->lock);
    if (!r->is_registered)
        return true;
    if (!r->is_displaced)
        LOG_WARN("another process has registered under this server's member id", "name",
                 rival->name, "host", rival->host, "port", rival->port, "remedy",
                 "it runs on a copy of this data directory; stop one of the two", NULL);
    r->is_displaced = true;
    return env_now_ns(r->options.env) >= r->restore_at_ns &&
           r->options.has_leader(r->options.arg);
}

/*
 * Completes `self` with what the member requests have said about it. The announcement goes
 * in the swap that lists the server, so no other directory can adopt its id afterwards.
 */
static void
take_membership(struct roster *r, struct server_list *list, struct listed_server *self)
{
    const struct listed_server *known = servers_find(list, self->id);
    struct announced_server *a = roster_announcement_of(
        list, self, r->started ? NULL : r->options.is_own_address, r->options.arg);

    if (known == NULL) /* the list has lost us */
        known = servers_find(&r->list, self->id);
    if (known != NULL) {
        self->announced_id = known->announced_id;
        self->was_learner = known->was_learner;
        /* As in etcd, the listed URLs outlast the flags, but not a change of address. */
        if (known->peer_urls[0] != '\0' && servers_advertise_alike(known, self))
            memcpy(self->peer_urls, known->peer_urls, sizeof self->peer_urls);
    } else if (!r->started && a == NULL) {
        self->was_learner = replace_learner(r, list);
    }
    if (a != NULL) {
        if (a->id != self->id)
            self->announced_id = a->id;
        /* A server that has been a voter may be in the sync set, so it stays one. */
        self->was_learner |= a->is_learner && known == NULL;
        roster_withdraw(list, a);
    }
    self->is_replica |= self->was_learner;
    self->was_promoted = self->is_replica && known != NULL && known->was_promoted;
    self->is_replica = self->is_replica && !self->was_promoted;
}

/* Sets *yields if it leaves the entry to another process. */
static t4_status
add_self(struct roster *r, struct server_list *list, bool *yields, struct error *error)
{
    struct listed_server self = r->options.self, *entry;

    if (roster_was_removed(list, self.id))
        return T4_OK;
    take_membership(r, list, &self);
    if (!r->started)
        erase_same_address(list, &self);
    entry = servers_find(list, self.id);
    if (entry == NULL && list->n == SERVERS_MAX) {
        error_set(error, T4_E_INVALID, "the cluster already has %u servers", SERVERS_MAX);
        return error_hint(error, "remove one with etcdctl member remove; if none is "
                                 "running, delete the object \"" SERVERS_KEY "\"");
    }
    *yields = entry != NULL && !is_own_entry(entry, &self) && !may_replace(r, entry);
    if (entry == NULL)
        entry = &list->server[list->n++];
    if (!*yields)
        *entry = self;
    return T4_OK;
}

/* --- the local copy ----------------------------------------------------------------- */

static void
fill_copy(void *list, const struct env_stat *, struct buffer *text)
{
    servers_encode(text, list);
}

static void
fill_addresses(void *list, const struct env_stat *, struct buffer *text)
{
    addresses_encode(text, list);
}

t4_status
roster_save_copy(struct env *env, const char *data_dir, struct server_list *list,
                 struct error *error)
{
    return env_replace_file(env, data_dir, SERVERS_KEY, fill_copy, list, error);
}

static void
read_copy(struct env *env, const char *data_dir, const char *name,
          t4_status (*decode)(struct t4_slice, struct server_list *),
          struct server_list *out)
{
    struct buffer text = {0};

    if (env_read_file(env, data_dir, name, SERVERS_TEXT_MAX, &text, &(struct error){0}) !=
            T4_OK ||
        decode(buffer_slice(&text), out) != T4_OK)
        memset(out, 0, sizeof *out);
    buffer_free(&text);
}

void
roster_read_copy(struct env *env, const char *data_dir, struct server_list *out)
{
    read_copy(env, data_dir, SERVERS_KEY, servers_decode, out);
}

static void
add_numeric_addresses(struct roster *r, struct server_list *list)
{
    for (struct listed_server *s = list->server; s < list->server + list->n; s++) {
        const struct listed_server *found = servers_find(&r->addresses, s->id);

        if (found != NULL)
            s->numeric = found->numeric;
    }
}

/* Returns true if the start needs nothing else.  Name servers may be down with the store. */
static bool
load_copy(struct roster *r)
{
    const struct listed_server *self = &r->options.self, *listed;

    roster_read_copy(r->options.env, r->options.data_dir, &r->list);
    if (!r->options.is_voter)
        return false;
    read_copy(r->options.env, r->options.data_dir, ADDRESSES_KEY, addresses_decode,
              &r->addresses);
    add_numeric_addresses(r, &r->list);
    listed = servers_find(&r->list, self->id);
    return listed != NULL && servers_advertise_alike(listed, self) &&
           !listed->is_replica && (!self->is_replica || listed->was_promoted) &&
           (!servers_has_key(self) ||
            memcmp(listed->fingerprint, self->fingerprint, FINGERPRINT_BYTES) == 0);
}

static void
publish(struct roster *r, struct server_list *list)
{
    struct error error = {0};

    if (lists_equal(list, &r->list)) /* only this thread writes r->list */
        return;
    mutex_lock(&r->lock);
    r->list = *list;
    mutex_unlock(&r->lock);
    if (r->started) {
        warn_of_same_address(r, list, "another server advertises the same peer address",
                             "give each server its own address with --advertise-peer");
        r->options.changed(r->options.arg);
    }
    if (roster_save_copy(r->options.env, r->options.data_dir, list, &error) != T4_OK ||
        (r->options.is_voter &&
         env_replace_file(r->options.env, r->options.data_dir, ADDRESSES_KEY,
                          fill_addresses, list, &error) != T4_OK))
        LOG_WARN("cannot save a copy of the list of servers", "reason", error.message,
                 NULL);
}

/* --- the store ---------------------------------------------------------------------- */

/* A store that hangs must not delay a start that the local copy allows. */
static uint64_t
timeout_ns(const struct roster *r)
{
    return !r->started && r->list.n > 0 ? RETRY_NS : r->options.timeout_ns;
}

static bool
is_new_server(struct roster *r)
{
    return !r->started && servers_find(&r->list, r->options.self.id) == NULL;
}

/*
 * A new server has no copy of the list to go on with, so one failed request would end it.
 * The others ask again later.
 */
static struct object_policy
policy_of(struct roster *r)
{
    return (struct object_policy){.timeout_ns = timeout_ns(r),
                                  .tries = is_new_server(r) ? NEW_SERVER_ATTEMPTS : 1,
                                  .first_pause_ns = SPACING_NS};
}

/* NOTFOUND leaves *info without a tag. */
static t4_status
get(struct roster *r, const char *key, struct buffer *text, struct t4_object_info *info,
    struct error *error)
{
    const struct object_policy policy = policy_of(r);
    t4_status st;

    buffer_clear(text);
    *info = (struct t4_object_info){.size = sizeof *info};
    st = object_get(r->options.store, slice_str(key), 0, T4_TO_THE_END, SERVERS_TEXT_MAX,
                    &policy, text, info, error);
    if (st == T4_E_NOTFOUND)
        info->tag_length = 0;
    return st;
}

/* Addresses are only hints, so a damaged object counts as empty, and is written again. */
static t4_status
fetch_addresses(struct roster *r, struct server_list *list, struct error *error)
{
    struct buffer text = {0};
    t4_status st = T4_OK;

    if (!r->has_addresses || list->version != r->list.version) {
        st = get(r, ADDRESSES_KEY, &text, &r->addresses_info, error);
        if (st != T4_OK || addresses_decode(buffer_slice(&text), &r->addresses) != T4_OK)
            r->addresses.n = 0;
        r->has_addresses = st == T4_OK || st == T4_E_NOTFOUND;
        buffer_free(&text);
    }
    add_numeric_addresses(r, list);
    return r->has_addresses ? T4_OK : st;
}

/* A missing object reads as our copy, so that a cluster outlives the loss of its store. */
static t4_status
fetch(struct roster *r, struct server_list *list, struct t4_object_info *info,
      struct error *error)
{
    struct buffer text = {0};
    t4_status st = get(r, SERVERS_KEY, &text, info, error);

    if (st == T4_E_NOTFOUND) {
        *list = r->list;
        r->owes_new_version = true;
        r->has_addresses &= r->addresses_info.tag_length == 0;
        st = T4_OK;
    } else if (st == T4_OK && servers_decode(buffer_slice(&text), list) != T4_OK) {
        error_set(error, T4_E_CORRUPT, "the object \"" SERVERS_KEY "\" of %s is damaged",
                  object_url(r->options.store));
        st = error_hint(error, "delete it; the servers will register again");
    }
    buffer_free(&text);
    return st == T4_OK ? fetch_addresses(r, list, error) : st;
}

/*
 * Call it after reading `servers`, so that the swap fails if the prefix changes hands later.
 *
 * A server that has come to the wrong store ends.  One that has lost its prefix to another
 * database may have the only good copy, so it stays.  But voters would go on accepting writes
 * beside that database, so they only wait for it to give way (prefix_guard.c).
 */
static t4_status
check_owner(struct roster *r, struct error *error)
{
    uint64_t now = env_now_ns(r->options.env);
    struct cluster_object owner = {0};
    struct t4_object_info info;
    struct buffer text = {0};
    t4_status st = get(r, CLUSTER_KEY, &text, &info, error);

    if (st == T4_OK && cluster_decode(buffer_slice(&text), &owner) != T4_OK)
        owner = (struct cluster_object){0};
    buffer_free(&text);
    if (st != T4_OK && st != T4_E_NOTFOUND && st != T4_E_CORRUPT)
        return st;
    if (store_role_check(&(struct role_facts){.url = object_url(r->options.store),
                                              .wanted = {r->options.cluster_id, 0},
                                              .found = IDS_OF(&owner)},
                         USE_EXAMINE, error) == T4_OK) {
        r->foreign_since_ns = 0;
        return T4_OK;
    }
    error_hint(error, "check --object-store; if it is right, " RECOVER_HINT);
    if (r->foreign_since_ns == 0)
        r->foreign_since_ns = now;
    if (r->started && (!r->is_registered ||
                       (r->options.is_voter && now - r->foreign_since_ns >= GIVE_WAY_NS)))
        r->options.refused(r->options.arg, error);
    return T4_E_INVALID;
}

static t4_status
swap(struct roster *r, const char *key, list_encoder *encode,
     const struct server_list *list, const struct t4_object_info *old,
     struct error *error)
{
    struct t4_object_info info = {.size = sizeof info};
    struct t4_put put = {.size = sizeof put,
                         .condition =
                             old->tag_length > 0 ? T4_PUT_IF_MATCH : T4_PUT_IF_ABSENT,
                         .key = slice_str(key),
                         .if_match = slice_of(old->tag, old->tag_length)};
    const struct object_policy policy = policy_of(r);
    struct buffer text = {0};
    t4_status st;

    encode(&text, list);
    put.body = buffer_slice(&text);
    st = object_put(r->options.store, &put, &policy, &info, error);
    buffer_free(&text);
    if (st != T4_E_PRECONDITION)
        return st;
    if (!slice_equal(put.if_match, slice_of(r->refused.tag, r->refused.tag_length)))
        r->n_refusals = 0;
    r->refused = *old;
    r->n_refusals++;
    return st;
}

/*
 * Each server writes its own address. That of an unlisted server stays while there is room,
 * because that server may be about to register. MemberUpdate drops that of a moved server.
 */
static t4_status
store_address(struct roster *r, struct server_list *wanted, struct error *error)
{
    const struct listed_server *self = servers_find(wanted, r->options.self.id);
    struct listed_server *stored = servers_find(&r->addresses, r->options.self.id);
    const struct numeric_address none = {0};
    bool has_changed = false;

    if (self != NULL && !numeric_address_equal(stored != NULL ? &stored->numeric : &none,
                                               &self->numeric)) {
        if (stored == NULL && r->addresses.n < SERVERS_MAX)
            stored = &r->addresses.server[r->addresses.n++];
        if (stored != NULL)
            *stored = *self;
        else
            r->addresses = *wanted;
        has_changed = true;
    }
    for (struct listed_server *s = wanted->server; s < wanted->server + wanted->n; s++) {
        stored = servers_find(&r->addresses, s->id);
        if (stored != NULL && s->numeric.ip[0] == '\0' && stored->numeric.ip[0] != '\0') {
            stored->numeric = none;
            has_changed = true;
        }
    }
    if (!has_changed)
        return T4_OK;
    r->has_addresses = false;
    r->owes_new_version = true;
    return swap(r, ADDRESSES_KEY, addresses_encode, &r->addresses, &r->addresses_info,
                error);
}

static t4_status
try_update(struct roster *r, struct change *change, struct error *error)
{
    struct t4_object_info info;
    struct server_list stored, wanted;
    t4_status st = fetch(r, &stored, &info, error);
    bool yields = false;

    /* While the list is the one that we know, the store is, and we write nothing. */
    if (st == T4_OK && (!r->is_registered || r->owes_new_version || r->is_displaced ||
                        change != NULL || !lists_equal(&stored, &r->list)))
        st = check_owner(r, error);
    if (st != T4_OK)
        return st;
    wanted = stored;
    st = add_self(r, &wanted, &yields, error);
    if (st == T4_OK && change != NULL)
        change->outcome = roster_apply(&wanted, &change->edit, change->may_be_stored);
    if (st == T4_OK)
        st = store_address(r, &wanted, error);
    if (st == T4_OK && (r->owes_new_version || !lists_equal(&stored, &wanted))) {
        wanted.version++;
        st = swap(r, SERVERS_KEY, servers_encode, &wanted, &info, error);
        if (st == T4_E_UNKNOWN && change != NULL && change->outcome == ROSTER_DONE)
            change->may_be_stored = true;
    }
    if (st != T4_OK)
        return st;
    if (!r->started)
        warn_of_same_address(r, &stored,
                             "replaced a listed server that has the same peer address",
                             "if that server still runs, give each its own address with "
                             "--advertise-peer");
    if (!r->started && servers_find(&stored, r->options.self.id) == NULL)
        warn_of_unstarted_learners(&wanted, servers_find(&wanted, r->options.self.id));
    if (r->is_displaced && !yields)
        r->restore_at_ns = env_now_ns(r->options.env) + IDLE_NS;
    r->is_displaced = yields;
    r->is_registered = true;
    r->owes_new_version = false;
    publish(r, &wanted);
    return T4_OK;
}

/*
 * Reads keep returning a version whose swap was refused, so no other writer explains that.
 * Returns OK after a pause if the update should go on.  Only a new server waits for long,
 * because it would have to exit.  It has not probed the store yet, which may refuse every swap.
 */
static t4_status
outwait_stale_reads(struct roster *r, struct error *error)
{
    static const char hint[] =
        "all servers need strongly consistent reads: check for a "
        "cache, or for a bucket that is replicated between regions";
    t4_status st;

    if (r->n_refusals == STALE_ATTEMPTS) {
        if (!is_new_server(r)) {
            error_hint(error, "%s", hint);
            return T4_E_PRECONDITION;
        }
        st = object_probe(r->options.store, slice_str(PROBE_PREFIX), error);
        if (st != T4_OK)
            return st;
        LOG_WARN("the object store returns an outdated list of servers; waiting for the "
                 "current one",
                 "hint", hint, NULL);
    }
    if (!r->started && !r->options.may_wait(r->options.arg))
        return error_set(error, T4_E_CANCELLED, "the server is stopping");
    sleep_for(r, object_pause_ns(r->options.env, SPACING_NS, r->n_refusals - 1));
    return T4_OK;
}

/* Without a change, this only makes sure that our own entry is current. */
static t4_status
update(struct roster *r, struct change *change, struct error *error)
{
    r->n_refusals = 0;
    for (uint32_t attempt = 0;;) {
        t4_status st = try_update(r, change, error);

        if (st == T4_E_PRECONDITION && r->n_refusals > 1) {
            if ((st = outwait_stale_reads(r, error)) != T4_OK)
                return st;
            continue;
        }
        if (++attempt >= (st == T4_E_UNKNOWN ? UNKNOWN_ATTEMPTS : ATTEMPTS) ||
            (st != T4_E_PRECONDITION && st != T4_E_BUSY && st != T4_E_UNKNOWN))
            return st;
        if (st != T4_E_PRECONDITION)
            sleep_for(r, object_busy_ns(r->options.env));
    }
}

/* --- the thread --------------------------------------------------------------------- */

static void
finish(struct change *c, enum roster_outcome outcome)
{
    if (c->done != NULL)
        c->done(c->arg, outcome);
    mem_free(c);
}

/* The list may have changed since the offer came, so its sender is checked again. */
static void
take_offer(struct roster *r)
{
    struct server_list list;
    uint64_t sender;

    mutex_lock(&r->lock);
    list = r->offer;
    sender = r->offered_by;
    r->offered_by = 0;
    mutex_unlock(&r->lock);
    if (sender == 0 || !roster_may_take(&r->list, &list, r->options.self.id, sender))
        return;
    ASSERT(list.version > r->list.version);
    for (struct listed_server *s = list.server; s < list.server + list.n; s++) {
        const struct listed_server *known = servers_find(&r->list, s->id);

        if (known != NULL && servers_advertise_alike(known, s))
            s->numeric = known->numeric;
    }
    r->has_addresses = false; /* they belong to the older version */
    LOG_INFO("took a newer list of servers from a peer, because the object store fails",
             "peer", servers_find(&r->list, sender)->name, NULL);
    publish(r, &list);
}

static void *
roster_main(void *arg)
{
    struct roster *r = arg;
    uint64_t last = env_now_ns(r->options.env);
    bool failing = false;

    mutex_lock(&r->lock);
    while (!r->stopping || r->changes != NULL) {
        uint64_t requested = r->requested;
        uint64_t pause = requested != r->served       ? SPACING_NS
                         : failing || r->is_displaced ? RETRY_NS
                                                      : IDLE_NS;
        struct change *change = r->changes;
        struct error error = {0};
        t4_status st = T4_OK;

        if (change == NULL && wait_until(r, last + pause))
            continue;
        if (change != NULL && (r->changes = change->next) == NULL)
            r->last_change = &r->changes;
        r->n_changes -= change != NULL;
        mutex_unlock(&r->lock);
        if (change != NULL || pause != IDLE_NS ||
            !r->options.may_skip_read(r->options.arg))
            st = update(r, change, &error);
        if (st != T4_OK && st != T4_E_CANCELLED && !failing)
            LOG_WARN("cannot update the list of servers", "reason", error.message, "hint",
                     error.hint, NULL);
        failing = st != T4_OK;
        if (st != T4_E_CANCELLED)
            r->options.asked(r->options.arg, failing ? &error : NULL);
        if (st != T4_E_CANCELLED && failing)
            take_offer(r);
        last = env_now_ns(r->options.env);
        if (change != NULL)
            finish(change, st == T4_OK ? change->outcome : ROSTER_UNKNOWN);
        mutex_lock(&r->lock);
        if (r->offered_at <= requested) /* the store's answer is newer, and wins */
            r->offered_by = 0;
        r->served = requested;
        condition_broadcast(&r->changed);
    }
    mutex_unlock(&r->lock);
    return NULL;
}

/* --- the interface ------------------------------------------------------------------ */

uint64_t
roster_announced_id(struct object_store *store, uint64_t timeout_ns, uint64_t earlier,
                    const struct listed_server *self, roster_address_test *is_own_address,
                    void *arg)
{
    struct t4_object_info info = {.size = sizeof info};
    const struct announced_server *a = NULL;
    struct buffer text = {0};
    struct error error = {0};
    struct server_list list;

    if (object_get(store, slice_str(SERVERS_KEY), 0, T4_TO_THE_END, SERVERS_TEXT_MAX,
                   OBJECT_ONCE(timeout_ns), &text, &info, &error) == T4_OK &&
        servers_decode(buffer_slice(&text), &list) == T4_OK &&
        (earlier == 0 || roster_was_removed(&list, earlier))) {
        earlier = 0;
        a = roster_announcement_of(&list, self, is_own_address, arg);
    }
    buffer_free(&text);
    return a != NULL ? a->id : earlier;
}

t4_status
roster_open(const struct roster_options *o, struct roster **out, struct error *error)
{
    struct roster *r = mem_zalloc(sizeof *r);
    struct t4_object_info info;
    struct server_list stored;
    t4_status st;

    r->options = *o;
    r->last_change = &r->changes;
    mutex_init(&r->lock);
    condition_init(&r->changed);
    st = load_copy(r) ? T4_E_UNAVAILABLE : fetch(r, &stored, &info, error);
    r->is_offline = st != T4_OK && st != T4_E_BUSY;
    if (r->is_offline && servers_find(&r->list, o->self.id) == NULL &&
        !roster_was_removed(&r->list, o->self.id)) {
        roster_free(r);
        return st;
    }
    if (st == T4_OK && (servers_find(&stored, o->self.id) != NULL ||
                        roster_was_removed(&stored, o->self.id)))
        publish(r, &stored);
    *out = r;
    return T4_OK;
}

t4_status
roster_register(struct roster *r, struct error *error)
{
    t4_status st = r->is_offline ? T4_E_UNAVAILABLE : update(r, NULL, error);

    if (roster_was_removed(&r->list, r->options.self.id)) {
        error_set(error, T4_E_INVALID, "this server was removed from the cluster");
        return error_hint(
            error, "to add it again, give it a new data directory, and keep this one");
    }
    if (st == T4_OK || st == T4_E_INVALID ||
        servers_find(&r->list, r->options.self.id) == NULL)
        return st;
    r->requested++; /* the thread keeps trying */
    return T4_OK;
}

void
roster_start(struct roster *r)
{
    r->started = true;
    thread_start(&r->thread, "t4-roster", roster_main, r);
}

void
roster_stop(struct roster *r)
{
    mutex_lock(&r->lock);
    r->stopping = true;
    condition_broadcast(&r->changed);
    mutex_unlock(&r->lock);
    if (r->started)
        thread_join(&r->thread);
}

void
roster_free(struct roster *r)
{
    if (r == NULL)
        return;
    condition_destroy(&r->changed);
    mutex_destroy(&r->lock);
    mem_free(r);
}

void
roster_list(struct roster *r, struct server_list *out)
{
    mutex_lock(&r->lock);
    *out = r->list;
    mutex_unlock(&r->lock);
}

bool
roster_find(struct roster *r, uint64_t id, struct listed_server *out)
{
    const struct listed_server *s;

    mutex_lock(&r->lock);
    s = servers_find(&r->list, id);
    if (s != NULL)
        *out = *s;
    mutex_unlock(&r->lock);
    return s != NULL;
}

bool
roster_find_rival(struct roster *r, struct listed_server *out)
{
    bool found;

    mutex_lock(&r->lock);
    found = env_now_ns(r->options.env) < r->rival_until_ns;
    if (found)
        *out = r->rival;
    mutex_unlock(&r->lock);
    return found;
}

uint64_t
roster_version(struct roster *r)
{
    uint64_t version;

    mutex_lock(&r->lock);
    version = r->list.version;
    mutex_unlock(&r->lock);
    return version;
}

void
roster_refresh(struct roster *r, uint64_t wait_ns)
{
    uint64_t until = env_now_ns(r->options.env) + wait_ns, ticket;

    mutex_lock(&r->lock);
    ticket = ++r->requested;
    condition_broadcast(&r->changed);
    while (r->served < ticket && wait_until(r, until))
        continue;
    mutex_unlock(&r->lock);
}

void
roster_offer(struct roster *r, uint64_t sender, struct server_list *list)
{
    mutex_lock(&r->lock);
    if (roster_may_take(&r->list, list, r->options.self.id, sender) &&
        (r->offered_by == 0 || list->version > r->offer.version)) {
        r->offer = *list;
        r->offered_by = sender;
        r->offered_at = r->requested + 1;
    }
    mutex_unlock(&r->lock);
}

void
roster_change(struct roster *r, const struct roster_edit *edit, roster_done *done,
              void *arg)
{
    struct change *c = mem_alloc(sizeof *c);
    bool stopping, is_queued;

    *c = (struct change){.edit = *edit, .done = done, .arg = arg};
    mutex_lock(&r->lock);
    stopping = r->stopping;
    is_queued = !stopping && r->n_changes < CHANGES_MAX;
    if (is_queued) {
        *r->last_change = c;
        r->last_change = &c->next;
        r->n_changes++;
        condition_broadcast(&r->changed);
    }
    mutex_unlock(&r->lock);
    if (!is_queued)
        finish(c, stopping ? ROSTER_UNKNOWN : ROSTER_BUSY);
}

static void
read_again(void *arg, enum roster_outcome)
{
    struct roster *r = arg;

    r->n_outdated--;
}

void
roster_outdate(struct roster *r)
{
    r->n_outdated++;
    roster_change(r, &(struct roster_edit){.action = ROSTER_READ}, read_again, r);
}

bool
roster_is_outdated(struct roster *r)
{
    return r->n_outdated > 0;
}
