/*
 * first_start.c - see first_start.h.
 *
 * A start that creates or adopts a database changes the store before the directory has an
 * identity.  If it were interrupted there, the next start would refuse that store.  So it first
 * notes the store's URL in the file `first-start`.  So does a restore into an object store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/first_start.h"

#include <time.h>

#include "base/env/file.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/units.h"
#include "server/adopt.h"
#include "server/etcd_flags.h"
#include "server/from_snapshot.h"
#include "server/initial_members.h"
#include "server/move_at_start.h"

#define NOTE "first-start"
#define NOTE_MAX 4096
#define ETCD_GUARD "proxy" /* etcd starts no member in a directory with this entry */

/* --- the directory ------------------------------------------------------------------ */

/* A restored or imported database gets its identity from its first server. */
static bool
has_t4_data(const struct run_options *o)
{
    return directory_has(o->own_dir, "identity") ||
           directory_has(o->own_dir, "restored") ||
           directory_has(o->own_dir, "store/" CLUSTER_KEY);
}

t4_status
first_start_refuse_etcd(const struct run_options *o, struct error *error)
{
    const char *dir = o->set.place.data_dir;
    bool is_joining = o->etcd != NULL && o->etcd->is_joining;

    if (directory_has(dir, "db/CURRENT") && !has_t4_data(o)) {
        error_set(
            error, T4_E_INVALID,
            "the data directory %s holds Go t4's data, which t4 cannot serve in place",
            dir);
        return error_hint(error,
                          "nothing was changed. Convert its bucket with t4 import, "
                          "and start t4 on an empty directory");
    }
    if (!directory_has(dir, "member/snap") && !directory_has(dir, "member/wal"))
        return T4_OK;
    if (from_snapshot_replaces_etcd(o) && !is_joining)
        return T4_OK;
    if (has_t4_data(o) && o->etcd == NULL) /* 0.4.0 has served such directories */
        return T4_OK;
    if (has_t4_data(o)) {
        error_set(error, T4_E_INVALID,
                  "the data directory %s holds both t4's and etcd's data, and either may "
                  "be stale",
                  dir);
        return error_hint(error, "to keep t4's, move the folder member away; to restore "
                                 "etcd's, use t4 snapshot restore and a new directory");
    }
    error_set(error, T4_E_INVALID,
              "the data directory %s holds etcd's data, which t4 cannot serve in place",
              dir);
    return error_hint(
        error,
        "nothing was changed, so etcd can start again. To migrate, "
        "start t4 on an empty directory, with --mirror for a "
        "running etcd, or --from-snapshot and --keep-revisions for a stopped one. If "
        "etcd's "
        "etcdutl has just restored it, start one member with "
        "--from-snapshot=%s/member/snap/db --skip-hash-check%s, and any others "
        "with empty directories, all with the same new, empty --object-store",
        dir, is_joining ? " --initial-cluster-state=new" : "");
}

void
first_start_drop_mirror(struct run_options *o)
{
    if (o->set.mirror.endpoints == NULL || o->set.peers.listen == NULL ||
        !directory_has(o->own_dir, SERVERS_KEY))
        return;
    LOG_WARN("--mirror is ignored, because this server is a member of a cluster", NULL);
    o->set.mirror.endpoints = NULL;
}

t4_status
first_start_note_store(const struct run_options *o, struct object_store *store,
                       struct error *error)
{
    struct env *env = env_posix();
    t4_status st = env->mkdir(env->state, o->own_dir, error);

    return st == T4_OK ? env_replace_file(env, o->own_dir, NOTE, env_fill_text,
                                          (char *)object_url(store), error)
                       : st;
}

static t4_status
note_store(const struct first_start *f, struct error *error)
{
    return first_start_note_store(f->options, f->store, error);
}

/* Leaves `url` empty if there is no note. */
static void
read_note(const struct run_options *o, char url[NOTE_MAX + 1])
{
    struct buffer text = {0};

    url[0] = '\0';
    if (env_read_file(env_posix(), o->own_dir, NOTE, NOTE_MAX, &text,
                      &(struct error){0}) == T4_OK &&
        text.len > 0)
        snprintf(url, NOTE_MAX + 1, "%.*s", (int)text.len, (const char *)text.data);
    buffer_free(&text);
}

static bool
is_store_noted(const struct first_start *f)
{
    char url[NOTE_MAX + 1];

    read_note(f->options, url);
    return strcmp(url, object_url(f->store)) == 0;
}

void
first_start_finish(const struct run_options *o)
{
    struct env *env = env_posix();

    if (directory_has(o->own_dir, "identity")) {
        env_remove_file(env, o->own_dir, NOTE, NULL);
        if (!directory_has(o->set.place.data_dir, ETCD_GUARD)) /* each start tries */
            (void)env_replace_file(
                env, o->set.place.data_dir, ETCD_GUARD, env_fill_text,
                "This directory holds t4's data. This file keeps etcd from "
                "starting an empty database here.\n",
                &(struct error){0});
    }
}

/* --- the store and its servers ------------------------------------------------------ */

static t4_status
find_object(const struct first_start *f, const char *key, struct error *error)
{
    return object_head(f->store, slice_str(key),
                       OBJECT_RETRY(f->options->set.lead.timeout_ns), NULL, error);
}

/* NOTFOUND: the prefix is empty.  One lost object does not make it so. */
static t4_status
find_database(const struct first_start *f, struct error *error)
{
    static const char *const keys[] = {CLUSTER_KEY, LOCK_KEY, MANIFEST_KEY};
    t4_status st = T4_E_NOTFOUND;

    for (size_t i = 0; i < sizeof keys / sizeof keys[0] && st == T4_E_NOTFOUND; i++)
        st = find_object(f, keys[i], error);
    return st;
}

/* Tells whether peers_probe() has heard from a server, and not only reached a proxy. */
static bool
is_answer(t4_status probed)
{
    return probed == T4_OK || probed == T4_E_DENIED;
}

struct sighting {
    const struct listed_server *listener; /* something listens at its address */
    bool has_answer;                      /* and does not stay silent */
    bool has_member;                      /* and that is a peer of ours */
    bool has_initial_member;              /* which --initial-cluster lists */
};

static struct sighting
look_for_servers(const struct first_start *f, const struct server_list *list)
{
    struct sighting seen = {0};

    for (const struct listed_server *s = list->server; s < list->server + list->n; s++) {
        t4_status st = peers_probe(f->peers, s);

        if (is_answer(st) || (st == T4_E_TIMEOUT && !seen.has_answer))
            seen.listener = s;
        seen.has_answer |= is_answer(st);
        seen.has_member |= st == T4_OK;
        seen.has_initial_member |=
            st == T4_OK && etcd_flags_list(f->options->etcd, s->name);
    }
    return seen;
}

/* --- the cases.  BUSY: wait, and look again ----------------------------------------- */

static t4_status
admit_without_store(const struct run_options *o, struct error *error)
{
    const struct etcd_flags *e = o->etcd;

    if (!e->is_joining && e->adopt_word == NULL &&
        !etcd_flags_list_others(e, o->set.clients.node_id))
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "%s needs --object-store; without it, this server would start an empty "
              "database of its own",
              e->is_joining           ? "--initial-cluster-state=existing"
              : e->adopt_word != NULL ? "--adopt-store"
                                      : "--initial-cluster with other members");
    return error_hint(error, "give all members the same --object-store");
}

/* etcd's recovery restores one snapshot on every member, and expects them to form a cluster. */
static t4_status
admit_data_without_store(const struct run_options *o, struct error *error)
{
    if (!etcd_flags_list_others(o->etcd, o->set.clients.node_id))
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "--initial-cluster with other members needs --object-store; without it, "
              "each member would be a database of its own");
    return error_hint(
        error,
        "for a cluster, give all members the same --object-store, with a new, empty "
        "prefix, and start those that lack this data with empty directories; for a "
        "single server, remove the others from --initial-cluster");
}

/*
 * A running member would have created the database, so it must be using another store.  One that
 * is too slow to answer is found later, while the cluster forms (initial_members.c).
 */
static t4_status
check_initial_members(const struct first_start *f, struct error *error)
{
    const char *rest = f->options->etcd->initial_cluster;
    struct listed_server other;

    while (initial_members_next(f->options, &rest, &other))
        if (is_answer(peers_probe(f->peers, &other)))
            return error_set(
                error, T4_E_BUSY,
                "the member %.64s (%.100s port %s) is running, but %s has no "
                "database; give all members the same --object-store",
                other.name, other.host, other.port, object_url(f->store));
    return T4_OK;
}

static t4_status
admit_to_empty_store(const struct first_start *f, struct error *error)
{
    const struct etcd_flags *e = f->options->etcd;

    if (!e->is_joining && e->adopt_word == NULL)
        return check_initial_members(f, error) == T4_OK ? note_store(f, error)
                                                        : T4_E_BUSY;
    error_set(error, T4_E_INVALID, "there is no database in %s, but %s expects one",
              object_url(f->store),
              e->is_joining ? "--initial-cluster-state=existing" : "--adopt-store");
    return error_hint(error,
                      "check --object-store; if the bucket was lost, " RECOVER_HINT);
}

static t4_status
refuse_running(const struct first_start *f, const struct sighting *seen,
               struct error *error)
{
    const struct listed_server *s = seen->listener;

    error_set(error, T4_E_INVALID,
              "the cluster in %s is running (%.100s listens on %.100s port %s), and %s",
              object_url(f->store), s->name, s->host, s->port,
              seen->has_member ? "this server is not a member"
                               : "a TLS handshake with it failed");
    return error_hint(error,
                      "to join it, use kubeadm join or etcdctl member add, with that "
                      "cluster's certificates; for a new cluster, use another prefix");
}

static t4_status
admit_to_database(const struct first_start *f, struct server_list *list,
                  struct error *error)
{
    const struct etcd_flags *e = f->options->etcd;
    bool is_announced = peers_self_is_announced(f->peers, list);
    bool is_expected = is_announced || peers_self_is_listed(f->peers, list);
    bool adopts = e->adopt_word != NULL && !e->is_joining;
    /* The members of a static list may all be starting for the first time. */
    bool may_wait =
        e->is_joining || etcd_flags_list_others(e, f->options->set.clients.node_id);
    struct sighting seen;
    t4_status st;

    if (e->is_joining && is_announced)
        return T4_OK;
    if (e->is_joining && !is_expected)
        return error_set(error, T4_E_BUSY,
                         "%s is not a member of the cluster; waiting for kubeadm join or "
                         "etcdctl member add",
                         e->peer_url);
    seen = look_for_servers(f, list);
    if (seen.has_initial_member || (is_expected && seen.has_member))
        return T4_OK;
    /* A silent listener may be a frozen member, whose store must not be adopted. */
    if (seen.has_answer || (seen.listener != NULL && (adopts || !may_wait)))
        return refuse_running(f, &seen, error);
    if (adopts) {
        st = adopt_store(f, error);
        if (st == T4_OK)
            st = note_store(f, error);
        return st == T4_OK ? adopt_use_up_word(f, error) : st;
    }
    if (may_wait)
        return error_set(
            error, T4_E_BUSY,
            "%s holds a database; waiting for another member. If all data directories "
            "are lost, start one with --initial-cluster-state=new and --adopt-store",
            object_url(f->store));
    error_set(error, T4_E_INVALID,
              "the data directory is empty, but %s holds a database, and none of its "
              "servers answers",
              object_url(f->store));
    return error_hint(error,
                      "for a new cluster, use another prefix. To continue the old one, "
                      "start its other servers; if all are lost, add --adopt-store");
}

static t4_status
admit_member(const struct first_start *f, struct error *error)
{
    struct t4_object_info info;
    struct server_list list;
    bool is_welcome = false;
    t4_status st = T4_OK;

    if (is_store_noted(f))
        return f->options->etcd->adopt_word != NULL ? adopt_use_up_word(f, error) : T4_OK;
    /* Without one of these, no peer would trust this server. */
    if (f->options->set.peers.ca_file != NULL ||
        directory_has(f->options->own_dir, "peer.key"))
        st = peers_ask_for_welcome(f->peers, f->store, &is_welcome, error);
    if (st != T4_OK || is_welcome)
        return st;
    st = find_database(f, error);
    if (st == T4_E_NOTFOUND)
        return admit_to_empty_store(f, error);
    if (st == T4_OK)
        st = adopt_read_servers(f, &list, &info, error);
    return st == T4_OK ? admit_to_database(f, &list, error) : st;
}

/* An asynchronous server has no peers to ask, so only the operator can give it an old database. */
static t4_status
admit_single_server(const struct first_start *f, struct error *error)
{
    const char *word = f->options->etcd->adopt_word;
    t4_status st;

    if (is_store_noted(f))
        return word != NULL ? adopt_use_up_word(f, error) : T4_OK;
    st = find_database(f, error);
    if (st == T4_E_NOTFOUND)
        return admit_to_empty_store(f, error);
    if (st != T4_OK || (word == NULL && f->options->set.lead.take_over_now))
        return st;
    if (word == NULL) {
        error_set(error, T4_E_INVALID,
                  "the data directory is empty, but %s holds a database",
                  object_url(f->store));
        return error_hint(error,
                          "for a new cluster, use another prefix. If the old one's "
                          "data directory is lost, add --adopt-store");
    }
    st = adopt_store(f, error);
    if (st == T4_OK)
        st = note_store(f, error);
    return st == T4_OK ? adopt_use_up_word(f, error) : st;
}

/* --- restored directories ----------------------------------------------------------- */

/*
 * The store may also have begun with this snapshot in an earlier restore, and then has later writes.
 * Its members are listed, so a second restore of them is refused, and does not just rejoin.
 */
static t4_status
join_restored(const struct first_start *f, struct error *error)
{
    struct t4_object_info info;
    struct server_list list;
    struct sighting seen;
    bool is_same;
    t4_status st = move_find_snapshot(f, &is_same, error);

    if (st == T4_OK && is_same)
        st = adopt_read_servers(f, &list, &info, error);
    if (st != T4_OK)
        return st;
    if (!is_same || f->peers == NULL || peers_self_is_listed(f->peers, &list)) {
        error_set(
            error, T4_E_INVALID,
            "the data directory %s was restored from a snapshot, but %s already holds %s",
            f->options->own_dir, object_url(f->store),
            is_same ? "the database of an earlier restore" : "another database");
        return error_hint(
            error,
            "to serve the snapshot, stop all members, restore it on each with the same "
            "flags, and give all the same new, empty prefix in --object-store "
            "(with kubeadm, in the manifests and in the ConfigMap kubeadm-config). The "
            "store was not changed; to go on with its database instead, " RECOVER_HINT);
    }
    seen = look_for_servers(f, &list);
    if (seen.has_member)
        return T4_OK;
    if (seen.has_answer) /* a silent one may only be slow, or a proxy */
        return refuse_running(f, &seen, error);
    return error_set(
        error, T4_E_BUSY,
        "%s began with the same snapshot; waiting for one of its members. If they "
        "are gone, give all new members a new, empty prefix",
        object_url(f->store));
}

/* The first member that moves its copy of the snapshot to the store founds the cluster. */
static t4_status
found_or_join(const struct first_start *f, struct error *error)
{
    struct error why = {0};
    t4_status st = find_database(f, error), moving, cluster;

    if (st == T4_E_NOTFOUND)
        st = check_initial_members(f, error);
    if (st == T4_OK)
        st = move_snapshot(f, error);
    /* The loser of a race gets NOTFOUND if the winner's `moving` is already gone. */
    if (st != T4_E_INVALID && st != T4_E_PRECONDITION && st != T4_E_NOTFOUND)
        return st;
    /* A move puts `cluster` before it removes `moving`, so this order misses none. */
    moving = find_object(f, MOVING_KEY, &why);
    cluster = moving == T4_OK || moving == T4_E_NOTFOUND
                  ? find_object(f, CLUSTER_KEY, &why)
                  : moving;
    if (cluster == T4_OK)
        return join_restored(f, error);
    if (cluster != T4_E_NOTFOUND) {
        *error = why;
        return cluster;
    }
    if (moving == T4_E_NOTFOUND)
        return st;
    return error_set(
        error, T4_E_BUSY,
        "waiting for another server to finish moving its database to %s. If that "
        "server is gone, give all members a new, empty prefix",
        object_url(f->store));
}

/* Afterwards the directory is like one from a restore straight into the object store. */
static t4_status
admit_restored(const struct first_start *f, struct error *error)
{
    t4_status st = found_or_join(f, error);

    /* A word from an earlier loss may still be in the manifests. */
    if (st == T4_OK && f->options->etcd->adopt_word != NULL)
        st = adopt_use_up_word(f, error);
    if (st == T4_OK)
        st = note_store(f, error);
    if (st == T4_OK)
        st = move_drop_snapshot(f->options, error);
    if (st == T4_OK)
        LOG_INFO("the object store holds the restored snapshot", "store",
                 object_url(f->store), NULL);
    return st;
}

/* Such a directory has no data, so with another store it would serve that store's. */
static t4_status
check_restored_elsewhere(const struct first_start *f, struct error *error)
{
    const struct run_options *o = f->options;
    char url[NOTE_MAX + 1];

    read_note(o, url);
    if (url[0] == '\0' || !directory_has(o->own_dir, "restored") ||
        directory_has(o->own_dir, "identity") ||
        directory_has(o->own_dir, "store/" CLUSTER_KEY) ||
        (f->store != NULL && is_store_noted(f)))
        return T4_OK;
    error_set(
        error, T4_E_INVALID,
        "the snapshot of %s was restored into %.300s, which is not this server's store",
        o->own_dir, url);
    return error_hint(error, "give all members that URL in --object-store, and start the "
                             "others with empty directories");
}

/* --- the decision ------------------------------------------------------------------- */

/*
 * The flag stays in manifests, and one server cannot know that the others are gone.  So it removes
 * nobody.  The server goes on starting, because t4 recover works while it runs.
 */
static t4_status
answer_force_new_cluster(const struct first_start *f, struct error *error)
{
    const struct run_options *o = f->options;
    const char *urls = o->set.clients.advertise_urls;
    struct server_list list;
    struct buffer hint = {0};

    roster_read_copy(env_posix(), o->own_dir, &list);
    if (f->peers == NULL || list.n <= 1) {
        LOG_INFO("--force-new-cluster has no effect, because this directory knows no "
                 "other member",
                 NULL);
        return T4_OK;
    }
    /* A copy of the directory would take the original's place. */
    if (!peers_self_is_listed(f->peers, &list)) {
        error_set(error, T4_E_INVALID,
                  "--force-new-cluster cannot make a separate cluster from %s, which "
                  "belongs to the cluster in %s",
                  o->own_dir, object_url(f->store));
        return error_hint(error,
                          "for a separate cluster, restore a snapshot with a new, empty "
                          "prefix. If this member has only moved, remove the flag. If "
                          "the others are gone for good, " RECOVER_HINT);
    }
    buffer_printf(&hint,
                  "if they are gone for good, keep all data directories, run "
                  "\"t4 recover --endpoints=%.*s\" with --kubeadm or your TLS flags, add "
                  "any other directory or server that is left, and follow its plan; "
                  "otherwise remove the flag",
                  (int)strcspn(urls, ","), urls);
    buffer_append_u8(&hint, '\0');
    LOG_WARN("--force-new-cluster does not remove the other members, because they may "
             "have newer writes; starting as a member of the old cluster",
             "hint", (const char *)hint.data, NULL);
    buffer_free(&hint);
    return T4_OK;
}

/* A kubelet waits for minutes before it restarts a server that has failed a few times. */
static t4_status
wait_for_admission(const struct first_start *f,
                   t4_status (*admit)(const struct first_start *, struct error *),
                   struct error *error)
{
    t4_status shown = T4_OK;

    for (uint64_t ns = 100 * MILLISECOND;; ns = ns < SECOND ? 2 * ns : 2 * SECOND) {
        t4_status st = admit(f, error);

        if (!first_start_retries(st))
            return st;
        if (st != shown)
            LOG_WARN("the first start has to wait", "reason", error->message, NULL);
        shown = st;
        f->show_wait(f->arg, error->message);
        nanosleep(&(struct timespec){(time_t)(ns / SECOND), (long)(ns % SECOND)}, NULL);
    }
}

/* A mirror is a single server, so it would take the store away from a cluster. */
static t4_status
admit_mirror(const struct first_start *f, struct error *error)
{
    struct t4_object_info info;
    struct server_list list;
    t4_status st = adopt_read_servers(f, &list, &info, error);

    if (st != T4_OK || list.n == 0)
        return st;
    error_set(error, T4_E_INVALID, "--mirror is set, but %s already belongs to a cluster",
              object_url(f->store));
    return error_hint(
        error,
        "to join that cluster, remove --mirror; for a new mirror, use another prefix");
}

/* kubeadm gives all members the same extra flags, at every start. */
t4_status
first_start_admit(const struct first_start *f, struct error *error)
{
    struct run_options *o = f->options;
    struct settings *set = &o->set;
    bool has_store = set->place.object_store != NULL;
    bool adopts_alone = f->peers == NULL && !has_t4_data(o) &&
                        set->begin.from_snapshot == NULL && set->mirror.endpoints == NULL;
    t4_status st = check_restored_elsewhere(f, error);

    if (st == T4_OK && o->etcd->forces_new_cluster)
        st = answer_force_new_cluster(f, error);
    if (st != T4_OK)
        return st;
    if (set->begin.from_snapshot != NULL &&
        (o->etcd->is_joining ||
         (f->peers != NULL && directory_has(o->own_dir, "identity")))) {
        LOG_WARN("--from-snapshot is ignored, because this server belongs to an existing "
                 "cluster",
                 NULL);
        set->begin.from_snapshot = NULL;
    }
    if (move_at_start_is_of_snapshot(o))
        st = wait_for_admission(f, admit_restored, error);
    /* --from-snapshot makes its own checks of the store. */
    else if (!has_t4_data(o) && set->begin.from_snapshot == NULL &&
             set->mirror.endpoints == NULL)
        st = !has_store
                 ? admit_without_store(o, error)
                 : wait_for_admission(
                       f, f->peers != NULL ? admit_member : admit_single_server, error);
    else if (!has_t4_data(o) && set->mirror.endpoints != NULL &&
             set->peers.listen != NULL)
        st = admit_mirror(f, error);
    else if (f->peers == NULL && set->mirror.endpoints == NULL)
        st = admit_data_without_store(o, error);
    /* An adoption leaves the lock of an asynchronous server to the node. */
    if (o->etcd->adopt_word != NULL && !adopts_alone)
        set->lead.take_over_now = false;
    return st;
}
