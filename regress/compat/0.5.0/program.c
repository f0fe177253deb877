/*
 * program.c - uses the flags and fields that t4.h gained after 0.4.0, and checks their results.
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
writes(t4_db *db)
{
    MUST(t4_put(db, t4_text("/registry/namespaces/default"),
                t4_text(NAMESPACE("default")), NULL, NULL, &error));
    MUST(t4_put(db, t4_text(SHOP), t4_text(NAMESPACE("shop")), NULL, NULL, &error));
    MUST(t4_put(db, t4_text(MAPS "web"), t4_text(MAP("web")), NULL, NULL, &error));
    MUST(t4_put(db, t4_text(MAPS "db"), t4_text(MAP("db")), NULL, NULL, &error));
    MUST(t4_put(db, t4_text(SHOP), t4_text(TERMINATING), NULL, NULL, &error));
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
    t4_options *options = t4_options_new();
    t4_db *db;

    IS(argc == 2);
    t4_options_set(options, "segment_size", "1MiB");
    t4_options_set(options, "reserve_size", "0");
    t4_options_set(options, "value_formats", "kubernetes");
    MUST(t4_open(argv[1], options, &db, &error));
    t4_options_free(options);
    writes(db);
    dangers(db);
    dependents(db);
    t4_free(report);
    MUST(t4_close(db));
    return 0;
}
