/*
 * record.h - the JSON value that describes one database in the catalog.
 *
 * A record keeps its JSON tree, so members that a later version has added survive a change.
 * internals/formats.md lists the members.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CATALOG_RECORD_H
#define CATALOG_RECORD_H

#include <jansson.h>

#include "fleet/tenant.h"

#define LIVE_PREFIX "databases/" /* and the name: the key of a database that exists */
#define RECORD_VERSION 1
#define RECORD_BYTES_MAX (128u << 10)
#define RECORD_LIST_MAX 16u /* addresses, and certificate names */

enum record_state {
    RECORD_CREATING,
    RECORD_READY,
    RECORD_DROPPED,
    RECORD_DETACHED,
    RECORD_DELETED
};
extern const char *const record_state_names[];

/* Start with zeros, and free it even after a failure. */
struct record {
    json_t *json;
    struct buffer stored; /* the bytes that it was read from */
    int64_t revision;     /* of its key; only from keys_get() */
    int64_t key_created;  /* a revision; only from keys_scan() */
    /* record_check() takes these from the JSON. */
    char name[TENANT_NAME_BYTES];
    enum record_state state;
    struct tenant tenant;
};

/* INVALID: the error says what a name looks like. */
t4_status record_check_name(const char *name, struct error *error);
/* INVALID names the wrong member.  UNSUPPORTED: a later version wrote it. */
t4_status record_check(struct record *r, const struct settings *defaults,
                       struct error *error);
t4_status record_decode(struct t4_slice value, const struct settings *defaults,
                        struct record *out, struct error *error);
void record_encode(struct buffer *out, const struct record *r);
void record_copy(struct record *to, const struct record *from);
void record_free(struct record *r);

/* True if only the server's flag says whether its retention counts hours or revisions. */
bool record_lacks_unit(const json_t *record);
/* Then this records the unit of that compaction mode.  It also removes a needless unit. */
void record_set_unit(json_t *record, uint32_t mode);
/* For new compaction settings, which have passed record_check(). */
t4_status record_check_mode(const struct record *r, struct error *error);

/* Settings are the members that a client chooses. */
bool record_is_setting(const char *name);
void record_copy_settings(json_t *to, const json_t *from);
bool record_has_same_settings(const json_t *a, const json_t *b);

/* A missing member reads as empty or zero, and setting that removes the member. */
const char *member_text(const json_t *o, const char *name);
int64_t member_int(const json_t *o, const char *name);
bool member_bool(const json_t *o, const char *name);
void member_set(json_t *o, const char *name, json_t *value); /* takes the value over */
void member_set_text(json_t *o, const char *name, const char *text);
void member_set_int(json_t *o, const char *name, int64_t value);
void member_set_id(json_t *o, const char *name, uint64_t id);

#endif
