/*
 * seal.h - what t4 knows of the seal plugin: which stores it seals, and with which keys.
 *
 * Any thread.  plugins/seal/README.md describes the names that it answers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_SEAL_H
#define OBJECT_SEAL_H

#include "plugin/object/object.h"

#define SEAL_NAMES_KEY "seal/names"
#define SEAL_ID_BYTES 17 /* of a key's ID, with its NUL */
#define SEAL_PROBLEM_BYTES 128

bool seal_covers(const char *url); /* accepts NULL */

/*
 * The rule for all that copy a store: the copy of a sealed one is sealed, unless the operator
 * `allows_plain` with --standby-unsealed.  Whoever creates the copy with the source's keys asks
 * for its URL, and frees that.  If the target has keys and servers of its own, it can only
 * be checked: INVALID.
 */
char *seal_copy_url(const char *source, const char *target, bool allows_plain);
t4_status seal_check_copy(const char *source, const char *target, bool allows_plain,
                          struct error *error);

/* The key that seals this object, even if it is missing.  "" asks for that of new objects. */
t4_status seal_key_of(struct object_store *s, const char *object, char id[SEAL_ID_BYTES],
                      struct error *error);
/* Appends the IDs of the keys at hand: the current one first, with ", " between them. */
t4_status seal_list_keys(struct object_store *s, struct buffer *out, struct error *error);
/* Why the keys at hand can no longer be read from their file or command; "" if they can. */
void seal_find_problem(struct object_store *s, char out[SEAL_PROBLEM_BYTES]);

#endif
