/*
 * jobs.c - the jobs of embedded.py in C.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <t4.h>
#include <time.h>

static t4_error error;

static t4_status
must(t4_status status)
{
    if (status < 0) {
        fprintf(stderr, "%s\n", error.message);
        exit(1);
    }
    return status;
}

static struct t4_slice
key_of(int i)
{
    static char key[32];

    snprintf(key, sizeof key, "/k/%08d", i);
    return t4_text(key);
}

static void
transactions(t4_db *db, int n)
{
    static const char value[200];

    for (int i = 0; i < n; i += 100) {
        t4_txn *t = t4_txn_new(db);

        for (int k = i; k < i + 100; k++)
            t4_txn_put(t, T4_SUCCESS, key_of(k), t4_bytes(value, sizeof value), NULL);
        must(t4_txn_commit(t, 0, NULL, &error));
        t4_txn_free(t);
    }
}

static void
gets(t4_db *db, int n)
{
    for (int i = 0; i < n; i++) {
        t4_kv *kv;

        must(t4_get(db, key_of(i), NULL, &kv, &error));
        t4_free(kv);
    }
}

static void
list(t4_db *db)
{
    t4_result *result;

    must(t4_range(db, t4_text("/k/"), t4_text("/k0"), NULL, &result, &error));
    t4_free(result);
}

static void
iterate(t4_db *db)
{
    t4_iterator *it;
    const t4_kv *kv;

    must(t4_iterator_open(db, t4_text("/k/"), t4_text("/k0"), NULL, &it, &error));
    while (must(t4_iterator_next(it, &kv, &error)) != T4_DONE)
        continue;
    t4_iterator_close(it);
}

int
main(int, char **argv)
{
    int n = (int)strtol(argv[2], NULL, 10);
    clock_t began;
    t4_db *db;

    must(t4_open(argv[3], NULL, &db, &error));
    began = clock();
    if (strcmp(argv[1], "transactions") == 0)
        transactions(db, n);
    else if (strcmp(argv[1], "gets") == 0)
        gets(db, n);
    else if (strcmp(argv[1], "list") == 0)
        list(db);
    else if (strcmp(argv[1], "defragment") == 0)
        must(t4_defragment(db, &error));
    else
        iterate(db);
    printf("%f\n", 1000.0 * (double)(clock() - began) / CLOCKS_PER_SEC);
    return t4_close(db) != T4_OK;
}
