/*
 * program.c - calls the functions that t4.h gained after 0.1.0, and checks their results.
 *
 *   program DIR       exits with 0 if all is as it was; DIR must not exist
 *
 * SPDX-License-Identifier: Apache-2.0
 */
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

static t4_db *
open_branch(const char *branch)
{
    t4_options *options = t4_options_new();
    char path[4096];
    t4_db *db;

    snprintf(path, sizeof path, "file://%s/store", directory);
    t4_options_set(options, "object_store", path);
    t4_options_set(options, "segment_size", "1MiB");
    t4_options_set(options, "reserve_size", "0");
    if (branch != NULL)
        t4_options_set(options, "branch", branch);
    snprintf(path, sizeof path, "%s/%s", directory, branch != NULL ? branch : "main");
    MUST(t4_open(path, options, &db, &error));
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

int
main(int argc, char **argv)
{
    t4_db *db;

    IS(argc == 2 && mkdir(argv[1], 0700) == 0);
    directory = argv[1];
    db = open_branch(NULL);
    locks(db);
    scripts(db);
    the_past(db);
    branches(db);
    t4_free(report);
    MUST(t4_close(db));
    return 0;
}
