/*
 * key_files.h - finds the tenants whose file in --database-key-dir no longer opens their store.
 *
 * It tries a file only when that has changed, so sleepers cost no requests.  One thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ROTATION_KEY_FILES_H
#define ROTATION_KEY_FILES_H

#include "fleet/catalog/catalog.h"
#include "fleet/catalog/record.h"

#define LOST_KEYS_LISTED 16u

struct lost_keys {
    size_t n; /* only the first few are listed */
    struct lost_key {
        char database[TENANT_NAME_BYTES];
        char reason[256];
    } at[LOST_KEYS_LISTED];
};

/* Start with the first four, and zeros. */
struct key_files {
    struct env *env;
    struct fleet *fleet;
    const char *folder; /* NULL: there is none */
    const _Atomic bool *is_stopping;

    uint64_t stamp; /* changes with any file */
    struct lost_keys lost;

    /* Private. */
    json_t *trusted; /* the stamps of the files that need no check, by name */
    bool has_doubts;
    uint64_t due_ns;
};

/* Updates `stamp` and `lost` if that is due.  It blocks. */
void key_files_look(struct key_files *k, struct catalog *catalog);
void key_files_free(struct key_files *k);

#endif
