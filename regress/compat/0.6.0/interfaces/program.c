/*
 * program.c - calls every function of t4.h, and checks the results.
 *
 *   program DIR       exits with 0 if all is as it was; DIR must not exist
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <t4.h>

static const char *directory;
static t4_error error;
static t4_report *report;

#define IS(condition)                                                                    \
    do {                                                                                 \
        if (!(condition)) {                                                              \
            printf("line %d: not so: %s (%s)\n", __LINE__, #condition, error.message);   \
            exit(1);                                                                     \
        }                                                                                \
    } while (0)
#define MUST(status) IS((status) == T4_OK)
/* Calls a function whose last arguments are a report and an error. */
#define REPORT(function, ...)                                                            \
    do {                                                                                 \
        t4_free(report);                                                                 \
        MUST(function(__VA_ARGS__, &report, &error));                                    \
    } while (0)
#define SAME(slice, text)                                                                \
    ((slice).len == strlen(text) && memcmp((slice).data, text, (slice).len) == 0)

static const t4_travel_options defaults = T4_TRAVEL_OPTIONS_INIT;

/* Takes over the options. */
static t4_db *
open_with(const char *name, t4_options *options)
{
    char path[4096];
    t4_db *db;

    snprintf(path, sizeof path, "%s/%s", directory, name);
    t4_options_set(options, "segment_size", "1 MB");
    t4_options_set(options, "reserve_size", "0");
    MUST(t4_open(path, options, &db, &error));
    IS(t4_open(path, options, &(t4_db *){NULL}, &error) == T4_E_BUSY);
    t4_options_free(options);
    return db;
}

static int64_t
put(t4_db *db, const char *key, const char *value)
{
    t4_result *result;
    int64_t revision;

    MUST(t4_put(db, t4_text(key), t4_text(value), NULL, &result, &error));
    revision = result->revision;
    t4_free(result);
    return revision;
}

static int
has(t4_db *db, const char *key, const char *value)
{
    t4_kv *kv;
    int same =
        t4_get(db, t4_text(key), NULL, &kv, &error) == T4_OK && SAME(kv->value, value);

    t4_free(kv);
    return same;
}

/* --- keys, leases and watches ------------------------------------------------------- */

static t4_watch *all, *called; /* one is asked, one calls */
static t4_snapshot *snapshot;  /* of revision 3 */
static int completions, callback_events;

static void
on_log(void *arg, int32_t level, const char *event)
{
    (void)arg, (void)level, (void)event;
}

static void
on_failed(void *arg, const t4_error *e)
{
    (void)arg;
    printf("failed: %s\n", e->message);
    exit(1);
}

static void
on_done(void *arg, t4_status status, t4_result *result, const t4_error *e)
{
    (void)arg, (void)e;
    IS(status == T4_OK && result->revision > 0);
    t4_free(result);
    __atomic_add_fetch(&completions, 1, __ATOMIC_SEQ_CST);
}

static void
on_events(void *arg, t4_status status, t4_events *events, const t4_error *e)
{
    (void)arg, (void)e;
    if (status == T4_OK) {
        __atomic_add_fetch(&callback_events, (int)events->n_events, __ATOMIC_SEQ_CST);
        t4_free(events);
    }
}

static void
wait_for(int *what, int n)
{
    while (__atomic_load_n(what, __ATOMIC_SEQ_CST) < n)
        poll(NULL, 0, 1);
}

static t4_db *
open_watched(void)
{
    t4_watch_options w = T4_WATCH_OPTIONS_INIT;
    t4_options *options = t4_options_new();
    struct t4_slice key, end;
    char room[8];
    t4_db *db;

    t4_options_set(options, "lmdb.map_size", "1 GB");
    t4_options_set(options, "checkpoint_interval", "500 ms");
    t4_options_set_log(options, T4_LOG_INFO, on_log, NULL);
    t4_options_set_failed(options, on_failed, NULL);
    db = open_with("keys", options);
    t4_all_keys(&key, &end);
    MUST(t4_watch_open(db, key, end, NULL, &all, &error));
    w.callback = on_events;
    w.flags = T4_PREV_KV;
    MUST(t4_watch_open(db, t4_text("p/"), t4_prefix_end(t4_text("p/"), room), &w, &called,
                       &error));
    return db;
}

static void
write_keys(t4_db *db)
{
    t4_write_options w = T4_WRITE_OPTIONS_INIT;
    t4_result *result;

    MUST(t4_put(db, t4_text("a"), t4_text("1"), NULL, NULL, &error));
    w.flags = T4_PREV_KV;
    MUST(t4_put(db, t4_text("a"), t4_text("2"), &w, &result, &error));
    IS(result->kind == T4_RESULT_PUT && result->n_kvs == 1 &&
       SAME(result->kvs[0].value, "1") && result->revision == 3);
    t4_free(result);
    MUST(t4_snapshot_open(db, 0, &snapshot, &error));
    IS(t4_snapshot_revision(snapshot) == 3);
    for (char c = '0'; c < '3'; c++) {
        char name[] = {'p', '/', c};

        MUST(t4_put_async(db, t4_bytes(name, 3), t4_text("x"), NULL, on_done, NULL,
                          &error));
    }
    MUST(t4_delete_async(db, t4_text("p/0"), t4_bytes(NULL, 0), NULL, on_done, NULL,
                         &error));
    MUST(t4_barrier(db, 0, &error));
    wait_for(&completions, 4);
    wait_for(&callback_events, 4);
}

static void
read_keys(t4_db *db)
{
    t4_read_options r = T4_READ_OPTIONS_INIT;
    t4_iterator *iterator;
    struct t4_slice key, end;
    t4_result *result;
    const t4_kv *row;
    t4_kv *kv;

    t4_all_keys(&key, &end);
    MUST(t4_get(db, t4_text("a"), NULL, &kv, &error));
    IS(SAME(kv->value, "2") && kv->version == 2 && kv->create_revision == 2 &&
       kv->mod_revision == 3 && kv->lease == 0);
    t4_free(kv);
    IS(t4_get(db, t4_text("p/0"), NULL, &kv, &error) == T4_E_NOTFOUND && kv == NULL);
    r.flags = T4_DESCEND;
    r.limit = 1;
    MUST(t4_range(db, key, end, &r, &result, &error));
    IS(result->count == 3 && result->n_kvs == 1 && result->more &&
       SAME(result->kvs[0].key, "p/2"));
    t4_free(result);
    r = (t4_read_options)T4_READ_OPTIONS_INIT;
    r.snapshot = snapshot;
    MUST(t4_iterator_open(db, key, end, &r, &iterator, &error));
    IS(t4_iterator_revision(iterator) == 3);
    MUST(t4_iterator_next(iterator, &row, &error));
    IS(SAME(row->key, "a") && t4_iterator_next(iterator, &row, &error) == T4_DONE);
    t4_iterator_close(iterator);
    t4_snapshot_close(snapshot);
}

static void
transactions(t4_db *db)
{
    struct t4_slice none = t4_bytes(NULL, 0);
    t4_txn *txn = t4_txn_new(db), *nested = t4_txn_new(db);
    t4_result *result;

    t4_txn_compare(txn, t4_text("a"), none, T4_COMPARE_MOD, T4_EQUAL, 3);
    t4_txn_compare_value(txn, t4_text("a"), none, T4_EQUAL, t4_text("2"));
    t4_txn_put(txn, T4_SUCCESS, t4_text("b"), t4_text("3"), NULL);
    t4_txn_range(txn, T4_SUCCESS, t4_text("a"), none, NULL);
    t4_txn_delete(nested, T4_SUCCESS, t4_text("p/1"), none, NULL);
    t4_txn_nest(txn, T4_SUCCESS, nested);
    MUST(t4_txn_commit(txn, 0, &result, &error));
    IS(result->succeeded && result->n_results == 3 && result->results[1].count == 1 &&
       result->results[2].kind == T4_RESULT_TXN);
    t4_free(result);
    t4_txn_free(txn);
    txn = t4_txn_new(db);
    t4_txn_put(txn, T4_SUCCESS, t4_text("c"), t4_text("4"), NULL);
    MUST(t4_txn_commit_async(txn, 0, on_done, NULL, &error));
    wait_for(&completions, 5);
}

static void
leases(t4_db *db)
{
    t4_write_options w = T4_WRITE_OPTIONS_INIT;
    int64_t lease = 0, ttl, granted;
    t4_result *result;

    MUST(t4_lease_grant(db, 100, &lease, &granted, &error));
    w.lease = lease;
    MUST(t4_put(db, t4_text("l"), t4_text("x"), &w, NULL, &error));
    MUST(t4_lease_keep_alive(db, lease, &ttl, &error));
    IS(granted == 100 && ttl == 100);
    MUST(t4_lease_time_to_live(db, lease, &result, &error));
    IS(result->kind == T4_RESULT_LEASE && result->granted_ttl == 100 &&
       result->n_kvs == 1 && SAME(result->kvs[0].key, "l"));
    t4_free(result);
    MUST(t4_lease_list(db, &result, &error));
    IS(result->n_kvs == 1 && result->kvs[0].lease == lease);
    t4_free(result);
    MUST(t4_lease_revoke(db, lease, &error));
    IS(t4_lease_revoke(db, lease, &error) == T4_E_NOTFOUND);
}

static void
watches(void)
{
    t4_events *events;
    int n = 0;

    IS(t4_watch_fd(all) >= 0 && t4_watch_fd(called) == -1);
    while (n < 11) { /* a, a, p/0, p/1, p/2, p/0 gone, b and p/1 gone, c, l, l gone */
        MUST(t4_watch_next(all, 20000, &events, &error));
        n += (int)events->n_events;
        t4_free(events);
    }
    IS(n == 11 && t4_watch_next(all, 0, &events, &error) == T4_E_TIMEOUT);
    MUST(t4_watch_progress(all, &error));
    MUST(t4_watch_next(all, 20000, &events, &error));
    IS(events->n_events == 0 && events->revision == 11);
    t4_free(events);
    t4_watch_close(all);
    t4_watch_close(called);
}

static void
maintenance(t4_db *db)
{
    t4_info info = {.size = sizeof info};
    t4_result *result;
    char *text;

    MUST(t4_delete(db, t4_text("b"), T4_END, NULL, &result, &error));
    IS(result->kind == T4_RESULT_DELETE && result->count == 3);
    t4_free(result);
    MUST(t4_compact(db, 12, T4_PHYSICAL, &error));
    IS(t4_snapshot_open(db, 3, &snapshot, &error) == T4_E_COMPACTED);
    MUST(t4_defragment(db, &error));
    MUST(t4_get_info(db, &info, &error));
    IS(info.revision == 12 && info.compacted_revision == 12 && info.leads &&
       !info.no_space);
    MUST(t4_get_metrics(db, &text, &error));
    IS(strstr(text, "t4_revision") != NULL);
    t4_free(text);
}

/* --- locks, scripts, time travel and branches --------------------------------------- */

static t4_db *
open_branch(const char *branch)
{
    t4_options *options = t4_options_new();
    char url[4096];

    snprintf(url, sizeof url, "file://%s/store", directory);
    t4_options_set(options, "object_store", url);
    if (branch != NULL)
        t4_options_set(options, "branch", branch);
    return open_with(branch != NULL ? branch : "main", options);
}

static void
locks(t4_db *db)
{
    t4_kv *own, *other;

    MUST(t4_lock(db, t4_text("lock"), 0, -1, &own, &error));
    IS(own->lease != 0 && own->create_revision > 0);
    IS(t4_lock(db, t4_text("lock"), 0, 1, &other, &error) == T4_E_TIMEOUT &&
       other == NULL);
    MUST(t4_unlock(db, own->key, &error));
    t4_free(own);
    MUST(t4_campaign(db, t4_text("e"), t4_text("me"), 0, -1, &own, &error));
    MUST(t4_proclaim(db, own, t4_text("still me"), &error));
    MUST(t4_leader(db, t4_text("e"), &other, &error));
    IS(SAME(other->value, "still me") && other->lease == own->lease);
    t4_free(other);
    MUST(t4_resign(db, own, &error));
    IS(t4_proclaim(db, own, t4_text("x"), &error) == T4_E_NOTFOUND);
    IS(t4_leader(db, t4_text("e"), &other, &error) == T4_E_NOTFOUND);
    t4_free(own);
}

#define MODULE                                                                           \
    "#!t4 lua name=m\n"                                                                  \
    "function add(args, key) log('info', 'adding') return kv.incr(key, args.by) end\n"   \
    "function refuse() fail('OUT_OF_RANGE', 'no', {left = 0}) end\n"                     \
    "trigger {name = 'no', before = 'put', key = 't', call = function() fail('no') "     \
    "end}\n"

static void
calls(t4_db *db)
{
    t4_call_options options = T4_CALL_OPTIONS_INIT;
    struct t4_slice key = t4_text("n");
    t4_call_result *result;
    size_t killed = 1;

    options.strings = &key;
    options.n_strings = 1;
    options.idempotency_key = t4_text("once");
    for (int again = 0; again < 2; again++) {
        MUST(t4_script_call(db, "m.add", t4_text("{\"by\":5}"), &options, &result,
                            &error));
        IS(strcmp(result->json, "5") == 0 && result->replayed == again &&
           result->code == 0);
        IS(again || (result->revision > 0 && result->version == 2 && result->fuel > 0 &&
                     result->n_log == 1 && strstr(result->log[0], "adding") != NULL));
        t4_free(result);
    }
    IS(t4_script_call(db, "m.refuse", t4_text(""), NULL, NULL, &error) == T4_E_INVALID);
    options = (t4_call_options)T4_CALL_OPTIONS_INIT;
    options.flags = T4_INLINE_FAILURE;
    MUST(t4_script_call(db, "m.refuse", t4_text(""), &options, &result, &error));
    IS(result->code == 11 && strcmp(result->message, "no") == 0 &&
       strcmp(result->details, "{\"left\":0}") == 0);
    t4_free(result);
    MUST(t4_script_kill(db, NULL, &killed, &error));
    IS(killed == 0);
}

static void
scripts(t4_db *db)
{
    struct t4_slice sources[] = {t4_text(MODULE), t4_text(MODULE "-- changed\n")};
    t4_modules *list;

    MUST(t4_script_load(db, &sources[1], 1, T4_DRY_RUN, &error));
    MUST(t4_script_load(db, &sources[0], 1, 0, &error));
    MUST(t4_script_load(db, &sources[1], 1, T4_OBJECT_DURABLE, &error));
    calls(db);
    IS(t4_put(db, t4_text("t"), t4_text(""), NULL, NULL, &error) == T4_E_REFUSED);
    MUST(t4_script_set_trigger(db, "m/no", T4_MODE_OFF, &error));
    put(db, "t", "");
    MUST(t4_script_rollback(db, "m", 0, &error));
    MUST(t4_script_list(db, "m", &list, &error));
    IS(list->n_modules == 2);
    for (const t4_module *m = list->modules; m < list->modules + 2; m++)
        IS(strcmp(m->name, "m") == 0 && strlen(m->sha256) == 64 && m->time_ms > 0 &&
           m->current == (m->version == 1));
    t4_free(list);
    MUST(t4_script_remove(db, "m", &error));
    IS(t4_script_remove(db, "m", &error) == T4_E_NOTFOUND);
}

static void
the_past(t4_db *db)
{
    t4_travel_options o = defaults;
    int64_t first = put(db, "k", "1"), second = put(db, "k", "2");
    int kinds = 0;

    REPORT(t4_mark, db, "here");
    MUST(t4_compact(db, second, 0, &error));
    o.key = t4_text("k");
    REPORT(t4_history, db, NULL, &o);
    IS(report->n_changes == 2 && report->changes[0]->revision == second &&
       SAME(report->changes[1]->after->value, "1"));
    o.before.revision = first;
    REPORT(t4_diff, db, NULL, NULL, &o);
    IS(report->updated == 1 && report->before.revision == first &&
       report->n_changes == 1 && SAME(report->changes[0]->key, "k") &&
       SAME(report->changes[0]->before->value, "1"));
    REPORT(t4_revisions, db, NULL, &o);
    IS(report->n_transactions == 1 && report->transactions[0]->revision == second &&
       report->transactions[0]->count == 1 &&
       SAME(report->transactions[0]->keys[0], "k"));
    o.before.revision = 0;
    o.at.revision = first;
    REPORT(t4_read_at, db, NULL, &o);
    IS(report->at.revision == first && report->n_kvs == 1 &&
       SAME(report->kvs[0]->value, "1"));
    REPORT(t4_restore, db, NULL, &o);
    IS(report->revision == second + 1 && has(db, "k", "1"));
    o = defaults;
    o.at.revision = second;
    REPORT(t4_restore, db, NULL, &o);
    IS(report->revision == second + 3 && has(db, "k", "2"));
    REPORT(t4_restore_list, db, NULL, NULL);
    for (size_t i = 0; i < report->n_periods; i++) {
        const t4_period *p = report->periods[i];

        IS(p->kind != T4_PERIOD_MARK || strcmp(p->text, "here") == 0);
        IS(p->kind != T4_PERIOD_RESTORE || p->restored == second);
        kinds |= 1 << p->kind;
    }
    IS(kinds & 1 << T4_PERIOD_WINDOW && kinds & 1 << T4_PERIOD_MARK &&
       kinds & 1 << T4_PERIOD_RESTORE);
}

static void
branches(t4_db *db)
{
    t4_travel_options o = defaults;
    t4_db *branch;

    o.expires_ms = 86400000;
    REPORT(t4_branch_fork, db, "b", &o);
    IS(report->n_branches == 1 && strcmp(report->branches[0]->parent, "main") == 0 &&
       report->branches[0]->expires_ms > report->branches[0]->created_ms);
    IS(t4_branch_fork(db, "b", NULL, NULL, &error) == T4_E_EXISTS);
    branch = open_branch("b");
    put(branch, "k", "theirs");
    put(branch, "new", "1");
    MUST(t4_close(branch));
    put(db, "k", "ours");
    REPORT(t4_branch_merge, db, "b", "main", NULL);
    IS(report->revision == 0 && report->conflicting == 1 && report->unresolved == 1 &&
       report->n_conflicts == 1 && SAME(report->conflicts[0]->base->value, "2"));
    o = defaults;
    o.strategy = T4_MERGE_THEIRS;
    REPORT(t4_branch_merge, db, "b", "main", &o);
    IS(report->revision > 0 && report->created == 1 && has(db, "k", "theirs"));
    REPORT(t4_branch_reset, db, "b", NULL);
    o = defaults;
    o.key = t4_text("new");
    REPORT(t4_read_at, db, "b", &o);
    IS(report->n_kvs == 0);
    REPORT(t4_branch_unfork, db, "b", NULL);
    IS(t4_branch_unfork(db, "b", NULL, NULL, &error) == T4_E_NOTFOUND);
    REPORT(t4_branch_fork, db, "c", NULL);
    REPORT(t4_branch_fork, db, "c/d", NULL);
    REPORT(t4_branch_promote, db, "c/d", NULL);
    REPORT(t4_branch_list, db, NULL, NULL);
    IS(report->n_branches == 3 && strcmp(report->branches[1]->name, "c") == 0 &&
       strcmp(report->branches[1]->state, "replaced") == 0);
}

/* --- objects of Kubernetes ---------------------------------------------------------- */

static t4_db *
open_kubernetes(const char *name)
{
    t4_options *options = t4_options_new();

    t4_options_set(options, "value_formats", "kubernetes");
    return open_with(name, options);
}

#define WEB "/registry/configmaps/shop/web"
#define WITH_PORT(port)                                                                  \
    "{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"data\":{\"port\":\"" port "\"}}"

static void
write_objects(t4_db *db)
{
    put(db, WEB, WITH_PORT("80"));
    put(db, "k", "1"); /* revision 3 */
    put(db, "k", "1");
    put(db, WEB, WITH_PORT("81"));
    MUST(t4_delete(db, t4_text(WEB), t4_text(""), NULL, NULL, &error));
}

static void
objects(t4_db *db)
{
    t4_travel_options o = defaults;

    o.object = t4_text("configmap/web");
    o.name_space = t4_text("shop");
    o.flags = T4_OBJECTS | T4_WITH_CHANGES | T4_WITH_MANAGERS | T4_SKIP_ROUTINE;
    REPORT(t4_revisions, db, NULL, &o);
    IS(report->selected && report->n_transactions == 3 && report->routine == 0);
    IS(report->transactions[1]->n_changes == 1 &&
       SAME(report->transactions[1]->keys[0], WEB));
    o.flags = T4_OBJECTS | T4_DELETED_ONLY;
    REPORT(t4_revisions, db, NULL, &o);
    IS(report->n_transactions == 1);
    o.at.revision = 3;
    REPORT(t4_restore, db, NULL, &o);
    IS(report->n_tallies == 1 && SAME(report->tallies[0]->kind, "ConfigMap") &&
       report->tallies[0]->created == 1);
}

static void
whole(t4_db *db)
{
    t4_travel_options o = defaults;

    o.flags = T4_COUNT_WRITES;
    o.key = t4_text("k");
    o.before.revision = 3;
    REPORT(t4_diff, db, NULL, NULL, &o);
    IS(report->n_changes == 1 && report->changes[0]->same);
    o = defaults;
    o.flags = T4_KEEP_SCRIPTS;
    o.at.revision = 2;
    REPORT(t4_restore, db, NULL, &o);
    IS(report->n_scripts == 0);
    REPORT(t4_revisions, db, NULL, NULL);
    IS(report->transactions[0]->restored == 2);
}

#define SHOP "/registry/namespaces/shop"
#define MAPS "/registry/configmaps/shop/"
#define NAMESPACE(name)                                                                  \
    "{\"apiVersion\":\"v1\",\"kind\":\"Namespace\",\"metadata\":{\"name\":\"" name "\"}" \
    "}"
#define MAP(name)                                                                        \
    "{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"metadata\":{\"name\":\"" name       \
    "\",\"namespace\":\"shop\"}}"
#define TERMINATING                                                                      \
    "{\"apiVersion\":\"v1\",\"kind\":\"Namespace\",\"metadata\":{\"name\":\"shop\","     \
    "\"deletionTimestamp\":\"2026-01-01T00:00:00Z\"}}"

/* A namespace is deleted with its two objects, in the order of Kubernetes. */
static void
delete_namespace(t4_db *db)
{
    put(db, "/registry/namespaces/default", NAMESPACE("default"));
    put(db, SHOP, NAMESPACE("shop"));
    put(db, MAPS "web", MAP("web"));
    put(db, MAPS "db", MAP("db"));
    put(db, SHOP, TERMINATING);
    MUST(t4_delete(db, t4_text(MAPS "web"), t4_text(""), NULL, NULL, &error));
    MUST(t4_delete(db, t4_text(MAPS "db"), t4_text(""), NULL, NULL, &error));
    MUST(t4_delete(db, t4_text(SHOP), t4_text(""), NULL, NULL, &error)); /* revision 9 */
}

static void
dangers(t4_db *db)
{
    t4_travel_options o = defaults;
    size_t named = 0;

    o.object = t4_text("configmap/web");
    o.name_space = t4_text("shop");
    o.at.revision = 5;
    o.flags = T4_OBJECTS | T4_DRY_RUN;
    REPORT(t4_restore, db, NULL, &o);
    IS(report->n_dangers == 1 && SAME(report->dangers[0], "missing-namespace"));
    for (size_t i = 0; i < report->n_warnings; i++)
        named += strcmp(report->warnings[i]->danger, "missing-namespace") == 0;
    IS(named == 1 && report->etcd_prefix.len == 0);
    o.accept = "missing-namespace";
    REPORT(t4_restore, db, NULL, &o);
    IS(report->n_dangers == 0);
}

static void
dependents(t4_db *db)
{
    t4_travel_options o = defaults;
    size_t missing = 0;

    o.object = t4_text("namespace/shop");
    o.flags = T4_OBJECTS | T4_DELETED_ONLY | T4_NO_DEPENDENTS | T4_DRY_RUN;
    REPORT(t4_restore, db, NULL, &o);
    for (size_t i = 0; i < report->n_warnings; i++)
        missing += report->warnings[i]->missing != 0;
    IS(report->missing == 2 && missing > 0 && report->dependents == 0);
    o.flags = T4_OBJECTS | T4_DELETED_ONLY | T4_ONE_REVISION;
    REPORT(t4_restore, db, NULL, &o);
    IS(report->missing == 0 && report->dependents == 2);
    REPORT(t4_revisions, db, NULL, NULL);
    IS(report->transactions[0]->revision == 10);
}

int
main(int argc, char **argv)
{
    t4_db *db;

    IS(argc == 2 && mkdir(argv[1], 0700) == 0);
    IS(t4_version()[0] != '\0' && t4_status_text(T4_E_BUSY)[0] != '\0');
    directory = argv[1];

    db = open_watched();
    write_keys(db);
    read_keys(db);
    transactions(db);
    leases(db);
    watches();
    maintenance(db);
    MUST(t4_close(db));

    db = open_branch(NULL);
    locks(db);
    scripts(db);
    the_past(db);
    branches(db);
    MUST(t4_close(db));

    db = open_kubernetes("objects");
    write_objects(db);
    objects(db);
    whole(db);
    MUST(t4_close(db));

    db = open_kubernetes("namespaces");
    delete_namespace(db);
    dangers(db);
    dependents(db);
    t4_free(report);
    MUST(t4_close(db));
    return 0;
}
