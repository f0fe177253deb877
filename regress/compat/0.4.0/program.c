/*
 * program.c - uses the flags and fields that t4.h gained after 0.3.0, and checks their results.
 *
 *   program DIR       exits with 0 if all is as it was; DIR must not exist
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <t4.h>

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

#define WEB "/registry/configmaps/shop/web"
#define MAP(port)                                                                        \
    "{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"data\":{\"port\":\"" port "\"}}"

static void
writes(t4_db *db)
{
    MUST(t4_put(db, t4_text(WEB), t4_text(MAP("80")), NULL, NULL, &error));
    MUST(t4_put(db, t4_text("k"), t4_text("1"), NULL, NULL, &error)); /* revision 3 */
    MUST(t4_put(db, t4_text("k"), t4_text("1"), NULL, NULL, &error));
    MUST(t4_put(db, t4_text(WEB), t4_text(MAP("81")), NULL, NULL, &error));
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

int
main(int argc, char **argv)
{
    t4_options *options = t4_options_new();
    t4_db *db;

    IS(argc == 2);
    t4_options_set(options, "segment_size", "1MiB");
    t4_options_set(options, "reserve_size", "0");
    t4_options_set(options, "value_formats", "kubernetes");
    MUST(t4_open(argv[1], options, &db, &error));
    t4_options_free(options);
    writes(db);
    objects(db);
    whole(db);
    t4_free(report);
    MUST(t4_close(db));
    return 0;
}
