/*
 * txn_model.h - the plainest possible model of etcd's rules for keys and transactions.
 *
 * At every revision, the store is an array over the few keys that a test uses. Every
 * request scans all of them. Responses use the text format of txn_bed.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TXN_MODEL_H
#define TXN_MODEL_H

#include "txn_bed.h"

#define MODEL_KEYS 9
#define MODEL_REVISIONS 4096

extern const struct t4_slice model_key[MODEL_KEYS]; /* sorted */

struct model_value {
    int64_t create, mod, version, lease; /* version 0: the key is absent */
    struct t4_slice value;
};

struct model_state {
    struct model_value key[MODEL_KEYS];
};

struct model {
    struct model_state *history; /* by revision */
    int64_t revision, compacted;
    bool lease[STORE_LEASES + 1];
    /* state of the request in progress */
    struct model_state now;
    int written[MODEL_KEYS]; /* order of the last write; 0: none */
    int writes;
    char *text, *effects;
};

void model_open(struct model *m);
void model_close(struct model *m);

/* These mirror the functions of txn_bed.h. Values in requests must outlive the model. */
const char *model_put(struct model *m, const struct put_request *r);
const char *model_delete(struct model *m, const struct delete_range_request *r);
const char *model_txn(struct model *m, const struct txn_request *r);
const char *model_range(struct model *m, const struct range_request *r);
void model_revoke(struct model *m, int64_t lease);
const char *model_effects(const struct model *m);

/* The request may put only keys that the model knows. */
enum etcd_error model_validate(const struct txn_request *r, uint32_t max_ops);

#endif
