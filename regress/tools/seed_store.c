/*
 * seed_store.c - creates a large database quickly, for contrib/bench/branches.
 *
 *   seed_store URL KEYS VALUE_BYTES
 *
 * Writes a first checkpoint into an empty store, as t4 import does, but has nothing to parse
 * or sort.  The keys are /bench/ and 25 digits.  The values are the same in each run, and do
 * not compress.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/memory.h"
#include "data/checkpoint/checkpoint_int.h"
#include "format/entry.h"
#include "format/record.h"

struct generator {
    int64_t next, keys;
    size_t value_bytes;
    uint64_t state, *words;
    struct buffer key, value;
};

static t4_status
next_record(void *arg, struct t4_slice *key, struct t4_slice *value, struct error *error)
{
    struct generator *g = arg;
    struct version v = {.stamp = (uint64_t)g->next + 2,
                        .create_revision = g->next + 2,
                        .version = 1,
                        .value = slice_of(g->words, g->value_bytes)};
    char name[48];

    (void)error;
    if (g->next >= g->keys)
        return T4_E_NOTFOUND;
    for (size_t i = 0; i * sizeof *g->words < g->value_bytes; i++) {
        g->state = g->state * 6364136223846793005u + 1442695040888963407u;
        g->words[i] = g->state ^ (g->state >> 32);
    }
    snprintf(name, sizeof name, "%c/bench/%025" PRId64, SPACE_KEYS, g->next++);
    buffer_clear(&g->key);
    record_key_encode(&g->key, slice_str(name), v.stamp);
    *key = buffer_slice(&g->key);
    buffer_clear(&g->value);
    record_value_encode(&g->value, *key, &v);
    *value = buffer_slice(&g->value);
    return T4_OK;
}

static t4_status
fill(const char *url, struct generator *g, struct error *error)
{
    struct env *env = env_posix();
    struct objectlog_options options = {.env = env, .incarnation = 1, .address = ""};
    struct checkpoint_seed seed = {.cluster_id = 1,
                                   .lineage = 2,
                                   .holder = options.incarnation,
                                   .index = CHECKPOINT_SEED_INDEX,
                                   .time_ms = env->wall_ns(env->state) / 1000000,
                                   .rule = RULE_OBJECT,
                                   .revision = g->keys + 1,
                                   .compacted = -1};
    enum objectlog_found found;
    struct objectlog *log;
    t4_status status =
        object_open(url, &(struct object_options){.env = env}, &options.store, error);

    if (status != T4_OK)
        return status;
    status = objectlog_open(&options, &log, &found, error);
    if (status == T4_OK && found != OBJECTLOG_EMPTY)
        status =
            error_set(error, T4_E_EXISTS, "%s is not empty", object_url(options.store));
    if (status == T4_OK)
        status = checkpoint_seed(log, &seed, (struct sst_source){next_record, g}, error);
    objectlog_close(log);
    object_close(options.store);
    return status;
}

int
main(int argc, char **argv)
{
    struct generator g = {0};
    struct error error = {0};
    t4_status status;

    if (argc != 4) {
        fprintf(stderr, "usage: seed_store URL KEYS VALUE_BYTES\n");
        return 2;
    }
    g.keys = strtoll(argv[2], NULL, 10);
    g.value_bytes = strtoul(argv[3], NULL, 10);
    g.words = mem_alloc(g.value_bytes + sizeof *g.words);
    status = fill(argv[1], &g, &error);
    if (status != T4_OK)
        fprintf(stderr, "seed_store: %s\n", error.message);
    mem_free(g.words);
    buffer_free(&g.key);
    buffer_free(&g.value);
    return status != T4_OK;
}
