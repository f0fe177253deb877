/*
 * seal.h - what the files of the seal plugin share.  README.md describes the format.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SEAL_SEAL_H
#define SEAL_SEAL_H

#include <pthread.h>
#include <stdbool.h>

#include "t4_plugin.h"

#define KEY_ID_BYTES 16
#define SECRET_BYTES 32
#define KEYS_MAX 64
#define KEY_IDS_BYTES (KEYS_MAX * (KEY_ID_BYTES + 2)) /* all, with ", " between them */
#define NAME_BYTES (1024 + 16) /* an object's name, with its hash encrypted */
#define NAMES_OBJECT "seal/names"

struct key {
    char id[KEY_ID_BYTES + 1];
    uint8_t secret[SECRET_BYTES];
};

struct key_list {
    size_t n;
    struct key key[KEYS_MAX]; /* the first one seals */
};

enum key_source { KEYS_IN_FILE, KEYS_IN_VARIABLE, KEYS_FROM_COMMAND, KEY_SOURCES };

/* The plugin's state. */
struct keyring {
    const struct t4_host *host;
    enum key_source source;
    char where[4096]; /* the path, the variable's name or the command */
    uint64_t refresh_ns;
    bool
        starts_late; /* the thread runs the command first; until it succeeds, calls fail */
    pthread_t thread;

    pthread_mutex_t reloading; /* taken before `lock` */
    uint64_t missed_ns;        /* [reloading] the last reload that did not find a key */

    pthread_mutex_t lock;
    pthread_cond_t stop;
    _Atomic bool stopping; /* set under the lock */
    _Atomic bool has_keys, has_tried;
    const char
        *_Atomic problem; /* why the last reload left the list as it was; or NULL */
    struct key_list list; /* [lock] */
};

struct t4_store {
    const struct t4_host *host;
    struct keyring *keyring;
    const struct t4_object_ops *inner_ops;
    struct t4_store *inner;

    pthread_mutex_t lock;
    _Atomic bool has_name_key;
    uint8_t name_key[SECRET_BYTES]; /* under the lock */
};

/* An object's name as the server knows it, and as the inner store does. */
struct name {
    struct t4_slice plain, stored;
    uint8_t room[NAME_BYTES];
};

/* source.c: reads and parses the keys.  Without a call, it logs why it failed. */
t4_status source_read(const struct keyring *r, struct t4_call *call,
                      struct key_list *out);
bool key_id_is_valid(const char *id);
bool hex_decode(const char *text, uint8_t *out, size_t n_bytes);

/* keyring.c */
t4_status keyring_start(struct keyring *r, struct t4_call *call);
void keyring_stop(struct keyring *r);
/* Returns UNAVAILABLE until keys are loaded.  The next three functions need them. */
t4_status keyring_await(struct keyring *r, struct t4_call *call);
void keyring_current(struct keyring *r, struct key *out);
void keyring_ids(struct keyring *r, char out[KEY_IDS_BYTES]);
bool keyring_find(struct keyring *r, const char *id, struct key *out);

/* chunks.c */
uint64_t plain_length(uint64_t sealed);
t4_status chunks_put(struct t4_store *s, struct t4_call *call, const struct name *name,
                     const struct t4_put *put, struct t4_object_info *info);
t4_status chunks_get(struct t4_store *s, struct t4_call *call, const struct name *name,
                     uint64_t offset, uint64_t length, t4_sink_fn *sink, void *arg,
                     struct t4_object_info *info);
/* Works without the key itself. */
t4_status chunks_key_id(struct t4_store *s, struct t4_call *call, const struct name *name,
                        char id[KEY_ID_BYTES + 1], struct t4_object_info *info);

/* A sink that fills `room` bytes at `to`, and refuses more. */
struct fixed_sink {
    uint8_t *to;
    size_t room;
};
t4_sink_fn fill_fixed;

/* Stores the key of the names again.  UNAVAILABLE: this process has not read it. */
t4_status name_key_put_back(struct t4_store *s, struct t4_call *call,
                            struct t4_object_info *info);
/* names.c.  NOTFOUND, unless `for_put`: no object can have this name yet. */
t4_status name_hide(struct t4_store *s, struct t4_call *call, struct t4_slice plain,
                    bool for_put, struct name *out);
/* The key of the names as the store has it now.  A listing fetches it once at most. */
struct stored_key {
    bool is_fetched;
    uint8_t bytes[SECRET_BYTES];
};
/* A name that another key has made stays as it is. */
t4_status name_reveal(struct t4_store *s, struct t4_call *call, struct t4_slice stored,
                      struct stored_key *stored_key, struct name *out);
/* The length of the name up to and including "sst/" or "run/", or 0. */
size_t name_hashed_folder(struct t4_slice name);

/* list.c */
t4_status seal_list(struct t4_store *s, struct t4_call *call, struct t4_slice prefix,
                    struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg);

#define TEXT(literal) ((struct t4_slice){(const uint8_t *)(literal), sizeof(literal) - 1})

static inline bool
starts_with(struct t4_slice s, struct t4_slice prefix)
{
    return prefix.len == 0 || (s.len >= prefix.len &&
                               __builtin_memcmp(s.data, prefix.data, prefix.len) == 0);
}

#endif
