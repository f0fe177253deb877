/*
 * names.c - encrypts the content hashes in the names of objects.
 *
 * Files below sst/ and run/ are named after the SHA-256 of their content.  A small file
 * may hold one weak password, and its hash would let anyone test guesses.  AES key wrap
 * hides the hash.  It is deterministic, so equal files still share one object.  It is also
 * authenticated, so a wrong key cannot make needed files look like garbage.
 *
 * Names must outlive a rotation, so their key is a sealed object of the store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include <openssl/evp.h>

#include "seal.h"

#define HASH_BYTES ((size_t)32)
#define WRAPPED_BYTES ((size_t)40)

static const char digits[] = "0123456789abcdef";

size_t
name_hashed_folder(struct t4_slice name)
{
    for (size_t at = 0; at + 4 <= name.len; at++)
        if ((at == 0 || name.data[at - 1] == '/') &&
            (memcmp(name.data + at, "sst/", 4) == 0 ||
             memcmp(name.data + at, "run/", 4) == 0))
            return at + 4;
    return 0;
}

/* True if n bytes in hexadecimal and a hyphen follow the folder. */
static bool
has_hash(struct t4_slice name, size_t n)
{
    size_t at = name_hashed_folder(name);

    if (at == 0 || name.len <= at + 2 * n || name.len > 1024)
        return false;
    for (size_t i = at; i < at + 2 * n; i++)
        if (memchr(digits, name.data[i], sizeof digits - 1) == NULL)
            return false;
    return name.data[at + 2 * n] == '-';
}

/* --- the key ------------------------------------------------------------------------ */

/* Not CORRUPT: the server would blame the file that it asked for, and replace it. */
static t4_status
key_is_lost(struct t4_store *s, struct t4_call *call)
{
    return s->host->fail(
        call, T4_E_UNAVAILABLE, NAMES_OBJECT " is missing, damaged or from another store",
        NULL,
        "restore it from an older version or a backup; otherwise keep all data "
        "directories, and run t4 recover with the store and each directory or server");
}

static t4_status
note_wrapped(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    (void)info;
    *(bool *)arg |= has_hash(key, WRAPPED_BYTES);
    return T4_OK;
}

static t4_status
fetch_key(struct t4_store *s, struct t4_call *call, uint8_t key[SECRET_BYTES])
{
    const struct name name = {.plain = TEXT(NAMES_OBJECT), .stored = TEXT(NAMES_OBJECT)};
    struct t4_object_info info = {.size = sizeof info};
    struct fixed_sink sink = {key, SECRET_BYTES};
    t4_status status =
        chunks_get(s, call, &name, 0, T4_TO_THE_END, fill_fixed, &sink, &info);

    return status == T4_E_CORRUPT || (status == T4_OK && sink.room != 0)
               ? key_is_lost(s, call)
               : status;
}

static void
keep_key(struct t4_store *s, const uint8_t key[SECRET_BYTES], bool replaces)
{
    pthread_mutex_lock(&s->lock);
    if (replaces || !s->has_name_key) {
        memcpy(s->name_key, key, SECRET_BYTES);
        s->has_name_key = true;
    }
    pthread_mutex_unlock(&s->lock);
}

static void
copy_key(struct t4_store *s, uint8_t key[SECRET_BYTES])
{
    pthread_mutex_lock(&s->lock);
    memcpy(key, s->name_key, SECRET_BYTES);
    pthread_mutex_unlock(&s->lock);
}

static t4_status
read_key(struct t4_store *s, struct t4_call *call)
{
    uint8_t key[SECRET_BYTES];
    t4_status status = fetch_key(s, call, key);

    if (status == T4_OK)
        keep_key(s, key, false);
    explicit_bzero(key, sizeof key);
    return status;
}

static t4_status
create_key(struct t4_store *s, struct t4_call *call, const struct name *name)
{
    struct t4_object_info info = {.size = sizeof info};
    uint8_t key[SECRET_BYTES];
    struct t4_put put = {.condition = T4_PUT_IF_ABSENT, .body = {key, sizeof key}};
    t4_status status;

    s->host->random(key, sizeof key);
    status = chunks_put(s, call, name, &put, &info);
    explicit_bzero(key, sizeof key);
    if (status == T4_E_UNKNOWN) /* the caller's own put was not sent */
        return T4_E_UNAVAILABLE;
    return status == T4_E_PRECONDITION ? T4_OK : status;
}

/* A key is used only once it was read back, so racing creators agree on one. */
static t4_status
need_key(struct t4_store *s, struct t4_call *call, bool create)
{
    const struct name name = {.plain = TEXT(NAMES_OBJECT), .stored = TEXT(NAMES_OBJECT)};
    t4_status status = s->has_name_key ? T4_OK : read_key(s, call);
    bool has_files = false;

    if (status != T4_E_NOTFOUND)
        return status;
    status = s->inner_ops->list(s->inner, call, TEXT("sst/"), TEXT(""), 10, note_wrapped,
                                &has_files);
    if (status == T4_OK && !has_files)
        status = create ? create_key(s, call, &name) : T4_E_NOTFOUND;
    if (status != T4_OK)
        return status;
    status = read_key(s, call);
    return status == T4_E_NOTFOUND ? key_is_lost(s, call) : status;
}

t4_status
name_key_put_back(struct t4_store *s, struct t4_call *call, struct t4_object_info *info)
{
    const struct name name = {.plain = TEXT(NAMES_OBJECT), .stored = TEXT(NAMES_OBJECT)};
    uint8_t key[SECRET_BYTES];
    struct t4_put put = {.body = {key, sizeof key}};
    t4_status status;

    if (!s->has_name_key)
        return key_is_lost(s, call);
    copy_key(s, key);
    status = chunks_put(s, call, &name, &put, info);
    explicit_bzero(key, sizeof key);
    return status;
}

/* --- names -------------------------------------------------------------------------- */

static bool
translate_with(const uint8_t key[SECRET_BYTES], struct name *name, bool hides)
{
    struct t4_slice *text = hides ? &name->stored : &name->plain;
    size_t at = name_hashed_folder(*text), n = hides ? HASH_BYTES : WRAPPED_BYTES;
    uint8_t from[WRAPPED_BYTES], to[WRAPPED_BYTES + 8], *end;
    EVP_CIPHER_CTX *x = EVP_CIPHER_CTX_new();
    int made = 0;
    bool good = x != NULL && hex_decode((const char *)text->data + at, from, n) &&
                EVP_CipherInit_ex(x, EVP_aes_256_wrap(), NULL, key, NULL, hides) == 1 &&
                EVP_CipherUpdate(x, to, &made, from, (int)n) == 1 && made > 0;

    EVP_CIPHER_CTX_free(x);
    if (!good)
        return false;
    end = mempcpy(name->room, text->data, at);
    for (int i = 0; i < made; i++) {
        *end++ = (uint8_t)digits[to[i] >> 4];
        *end++ = (uint8_t)digits[to[i] & 15];
    }
    end = mempcpy(end, text->data + at + 2 * n, text->len - at - 2 * n);
    *text = (struct t4_slice){name->room, (size_t)(end - name->room)};
    return true;
}

/*
 * A repair of an emptied store makes a new key, which a running server must then use too.  But a
 * server with an old key may also upload after its prefix was replaced.  Such a file keeps its
 * stored name, so it counts as an unknown object, and does not stop every listing.
 */
static t4_status
reveal(struct t4_store *s, struct t4_call *call, struct name *name,
       struct stored_key *stored_key)
{
    uint8_t key[SECRET_BYTES];
    t4_status status = T4_OK;

    copy_key(s, key);
    if (!translate_with(key, name, false)) {
        if (!stored_key->is_fetched)
            status = fetch_key(s, call, stored_key->bytes);
        stored_key->is_fetched = status == T4_OK;
        if (status == T4_OK && translate_with(stored_key->bytes, name, false))
            keep_key(s, stored_key->bytes, true);
    }
    explicit_bzero(key, sizeof key);
    return status == T4_E_NOTFOUND ? key_is_lost(s, call) : status;
}

t4_status
name_hide(struct t4_store *s, struct t4_call *call, struct t4_slice plain, bool for_put,
          struct name *out)
{
    uint8_t key[SECRET_BYTES];
    t4_status status =
        keyring_await(s->keyring, call); /* all calls but listings begin here */

    out->plain = out->stored = plain;
    if (status != T4_OK || !has_hash(plain, HASH_BYTES))
        return status;
    if ((status = need_key(s, call, for_put)) != T4_OK)
        return status;
    copy_key(s, key);
    if (!translate_with(key, out, true))
        status = T4_E_NOMEM;
    explicit_bzero(key, sizeof key);
    return status;
}

t4_status
name_reveal(struct t4_store *s, struct t4_call *call, struct t4_slice stored,
            struct stored_key *stored_key, struct name *out)
{
    t4_status status;

    out->plain = out->stored = stored;
    if (!has_hash(stored, WRAPPED_BYTES))
        return T4_OK;
    status = need_key(s, call, false);
    if (status == T4_E_NOTFOUND)
        return key_is_lost(s, call);
    return status == T4_OK ? reveal(s, call, out, stored_key) : status;
}
