/*
 * seal.c - see seal.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/object/seal.h"

#include <stdio.h>

#include "base/assert.h"

#define KEY_OF "seal/key-of/"
#define ALL_KEYS "seal/keys"
#define ALL_KEYS_BYTES 2048

bool
seal_covers(const char *url)
{
    return url != NULL && object_url_names(url, "seal", strlen("seal"));
}

static bool
drops_seal(const char *source, const char *target, bool allows_plain)
{
    return seal_covers(source) && !seal_covers(target) && !allows_plain;
}

char *
seal_copy_url(const char *source, const char *target, bool allows_plain)
{
    struct buffer url = {0};

    buffer_printf(&url, "%s%s%c", drops_seal(source, target, allows_plain) ? "seal+" : "",
                  target, '\0');
    ASSERT(!drops_seal(source, (const char *)url.data, allows_plain));
    return (char *)url.data;
}

t4_status
seal_check_copy(const char *source, const char *target, bool allows_plain,
                struct error *error)
{
    if (!drops_seal(source, target, allows_plain))
        return T4_OK;
    error_set(error, T4_E_INVALID, "the source is sealed, but %.*s is not",
              (int)strcspn(target, "?"), target);
    return error_hint(error,
                      "use an empty prefix, with seal+ before its URL and with "
                      "the keys; for a copy in plain text, add --standby-unsealed");
}

t4_status
seal_key_of(struct object_store *s, const char *object, char id[SEAL_ID_BYTES],
            struct error *error)
{
    struct buffer key = {0}, text = {0};
    t4_status status;

    buffer_printf(&key, KEY_OF "%s", object);
    status = object_get(s, buffer_slice(&key), 0, T4_TO_THE_END, SEAL_ID_BYTES - 1, NULL,
                        &text, NULL, error);
    buffer_append_u8(&text, 0);
    snprintf(id, SEAL_ID_BYTES, "%s", status == T4_OK ? (const char *)text.data : "");
    buffer_free(&key);
    buffer_free(&text);
    return status;
}

t4_status
seal_list_keys(struct object_store *s, struct buffer *out, struct error *error)
{
    return object_get(s, slice_str(ALL_KEYS), 0, T4_TO_THE_END, ALL_KEYS_BYTES, NULL, out,
                      NULL, error);
}

void
seal_find_problem(struct object_store *s, char out[SEAL_PROBLEM_BYTES])
{
    struct buffer text = {};

    if (seal_covers(object_url(s)))
        object_get(s, slice_str("seal/problem"), 0, T4_TO_THE_END, SEAL_PROBLEM_BYTES - 1,
                   NULL, &text, NULL, &(struct error){});
    buffer_append_u8(&text, 0);
    memcpy(out, text.data, text.len);
    buffer_free(&text);
}
