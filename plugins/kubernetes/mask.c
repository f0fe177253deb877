/*
 * mask.c - replaces credentials with KUBE_MASK.  The manual lists them, in
 * ref/kubernetes.md.
 *
 * It works on the decoded tree, so every encoding gets the same rules.  Only strings
 * change, so that the host can compare a masked tree with an unmasked one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "tree.h"

#define COUNT(array) (sizeof(array) / sizeof(array)[0])

struct masking {
    bool shows_secrets;
    bool
        is_in_annotation; /* a copy of an object, which is not searched for more copies */
    bool has_failed;
    size_t n_hidden;
};

static bool
contains(struct t4_slice s, const char *text)
{
    return s.len > 0 && memmem(s.data, s.len, text, strlen(text)) != NULL;
}

bool
kube_is_secret_kind(struct t4_slice api_version, struct t4_slice kind)
{
    return !contains(api_version, "/") &&
           (kube_is(kind, "Secret") || kube_is(kind, "SecretList"));
}

static void
hide_string(struct masking *m, json_t *value)
{
    if (m->shows_secrets || !json_is_string(value))
        return;
    m->has_failed |= json_string_set_nocheck(value, KUBE_MASK) != 0;
    m->n_hidden++;
}

struct text {
    char *data;
    size_t used, room;
};

static t4_status
collect(void *arg, struct t4_slice part)
{
    struct text *t = arg;

    if (part.len > t->room - t->used) {
        size_t room = 2 * (t->used + part.len);
        char *data = realloc(t->data, room);

        if (data == NULL)
            return T4_E_NOMEM;
        t->data = data;
        t->room = room;
    }
    memcpy(t->data + t->used, part.data, part.len);
    t->used += part.len;
    return T4_OK;
}

/* Returns the value's JSON and `end` as a string, or NULL. */
static json_t *
as_string(json_t *value, const char *end)
{
    struct text t = {0};
    json_t *string = NULL;

    if (print_json(value, collect, &t) == T4_OK && collect(&t, kube_slice(end)) == T4_OK)
        string = json_stringn_nocheck(t.data, t.used);
    free(t.data);
    return string;
}

/*
 * Hides everything in a value, and returns what takes its place, or NULL after a failure.
 * A number becomes a string first, even if secrets are shown.
 */
static json_t *
hide_all(struct masking *m, json_t *value)
{
    json_t *result = json_is_number(value) ? as_string(value, "") : json_incref(value);

    hide_string(m, result);
    for (size_t i = 0; i < json_array_size(value); i++)
        m->has_failed |=
            json_array_set_new(value, i, hide_all(m, json_array_get(value, i))) != 0;
    for (void *at = json_object_iter(value); at; at = json_object_iter_next(value, at))
        m->has_failed |= json_object_iter_set_new(
                             value, at, hide_all(m, json_object_iter_value(at))) != 0;
    return result;
}

static void
hide_member(struct masking *m, json_t *object, const char *name)
{
    void *at = json_object_iter_at(object, name);

    if (at != NULL)
        m->has_failed |= json_object_iter_set_new(
                             object, at, hide_all(m, json_object_iter_value(at))) != 0;
}

static bool
has_private_key(const json_t *value)
{
    return contains(kube_string(value), "PRIVATE KEY-----") ||
           contains(kube_string(value), "PRIVATE KEY BLOCK-----");
}

/* Tools keep a copy or a hash of a Secret in its annotations. */
static bool
reveals_secret(const char *annotation, const json_t *value)
{
    static const char *const words[] = {"applied", "original", "checksum",
                                        "hash",    "digest",   "token-secret.value"};

    if (json_is_string(value) && strcmp(annotation, KUBE_LAST_APPLIED) == 0)
        return false; /* it is masked field by field */
    for (size_t i = 0; i < COUNT(words); i++)
        if (strstr(annotation, words[i]) != NULL)
            return true;
    return !json_is_string(value) || has_private_key(value) ||
           contains(kube_string(value), "\"data\"") ||
           contains(kube_string(value), "\"stringData\"");
}

static bool
is_content(const char *name, const json_t *value)
{
    static const char *const others[] = {"apiVersion", "kind", "metadata", "type",
                                         "immutable"};

    (void)value;
    for (size_t i = 0; i < COUNT(others); i++)
        if (strcmp(name, others[i]) == 0)
            return false;
    return true;
}

static bool
is_unknown(const char *name, const json_t *value)
{
    (void)value;
    return name[0] >= '0' && name[0] <= '9';
}

static void
hide_members(struct masking *m, json_t *object,
             bool (*is_secret)(const char *, const json_t *))
{
    for (void *at = json_object_iter(object); at; at = json_object_iter_next(object, at))
        if (is_secret(json_object_iter_key(at), json_object_iter_value(at)))
            hide_member(m, object, json_object_iter_key(at));
}

static void
mask_secret(struct masking *m, json_t *secret)
{
    json_t *metadata = json_object_get(secret, "metadata");

    hide_members(m, secret, is_content);
    hide_members(m, metadata, is_unknown);
    hide_members(m, json_object_get(metadata, "labels"), reveals_secret);
    hide_members(m, json_object_get(metadata, "annotations"), reveals_secret);
}

/* Such as DB_PASSWORD, but not DB_PASSWORD_FILE. */
static bool
names_credential(struct t4_slice name)
{
    static const char *const endings[] = {
        "PASSWORD", "PASSWD",  "PASSPHRASE", "SECRET",     "TOKEN",
        "APIKEY",   "API_KEY", "SECRET_KEY", "ACCESS_KEY", "PRIVATE_KEY"};

    for (size_t i = 0; i < COUNT(endings); i++) {
        size_t n = strlen(endings[i]), same = 0;

        while (n <= name.len && same < n &&
               (name.data[name.len - n + same] | 0x20) == (endings[i][same] | 0x20))
            same++;
        if (same == n)
            return true;
    }
    return false;
}

/* "SCHEME://USER:PASSWORD@HOST", unless the password is a reference such as $(NAME). */
static bool
is_url_with_password(struct t4_slice rest)
{
    struct t4_slice authority, user_info, unused;

    if (!kube_cut(&rest, '/', &unused) || !kube_cut(&rest, '/', &unused) ||
        unused.len > 0)
        return false;
    if (!kube_cut(&rest, '/', &authority))
        authority = rest;
    return kube_cut(&authority, '@', &user_info) && kube_cut(&user_info, ':', &unused) &&
           !kube_begins(user_info, kube_slice("$("));
}

static void
mask_variable(struct masking *m, const json_t *variable)
{
    json_t *value = json_object_get(variable, "value");

    if (names_credential(kube_string(json_object_get(variable, "name"))) ||
        is_url_with_password(kube_string(value)))
        hide_string(m, value);
}

static void mask_value(struct masking *, json_t *, bool is_secret);

/* A tool's copy of an object stays as it is, unless it may hold a credential. */
static void
mask_copy(struct masking *m, json_t *annotation, bool is_secret)
{
    struct masking inner = {.is_in_annotation = true};
    struct reader r = {0};
    json_t *copy = NULL, *text;

    if (m->shows_secrets || !json_is_string(annotation))
        return;
    if (!m->is_in_annotation)
        copy = read_json(&r, kube_string(annotation), ELSEWHERE);
    if (json_is_object(copy))
        mask_value(&inner, copy, is_secret);
    else
        hide_string(m, annotation); /* nobody can tell what it holds */
    if (json_is_object(copy) && (is_secret || inner.n_hidden > 0)) {
        text = as_string(copy, "\n");
        m->has_failed |= json_string_setn_nocheck(annotation, json_string_value(text),
                                                  json_string_length(text)) != 0;
        json_decref(text);
    }
    m->has_failed |= inner.has_failed || r.status == T4_E_NOMEM;
    json_decref(copy);
}

static bool
is_secret_data(const char *name)
{
    return strcmp(name, "data") == 0 || strcmp(name, "stringData") == 0;
}

/* Nothing is visited twice, or nested Secrets would take quadratic time. */
static void
mask_object(struct masking *m, json_t *object, bool is_secret)
{
    struct t4_slice kind = kube_string(json_object_get(object, "kind"));
    json_t *version = json_object_get(object, "apiVersion");
    json_t *metadata = json_object_get(object, "metadata");
    json_t *annotations = json_object_get(metadata, "annotations");
    json_t *env = json_object_get(object, "env");

    /* A reference to a Secret has the same kind, but no metadata. */
    is_secret |= metadata != NULL && kube_is_secret_kind(kube_string(version), kind);
    for (const char *const *name = kube_copies; *name != NULL; name++)
        mask_copy(m, json_object_get(annotations, *name), is_secret);
    if (is_secret) {
        mask_secret(m, object);
        return;
    }
    for (size_t i = 0; i < json_array_size(env); i++)
        mask_variable(m, json_array_get(env, i));
    for (void *at = json_object_iter(object); at; at = json_object_iter_next(object, at))
        if (kube_is(kind, "Secret") && is_secret_data(json_object_iter_key(at)))
            hide_member(m, object, json_object_iter_key(at));
        else
            mask_value(m, json_object_iter_value(at), false);
}

static void
mask_value(struct masking *m, json_t *value, bool is_secret)
{
    if (json_is_object(value))
        mask_object(m, value, is_secret);
    else if (has_private_key(value))
        hide_string(m, value);
    for (size_t i = 0; i < json_array_size(value); i++)
        mask_value(m, json_array_get(value, i), false);
}

bool
kube_mask(const struct kubernetes *k, const struct t4_row *row, json_t *object,
          uint32_t flags)
{
    struct masking m = {.shows_secrets = flags & T4_RENDER_SECRETS};
    struct kube_key parts;

    /* Ciphertext is useless to read, but it shows that the value has changed. */
    if (kube_is_encrypted(row->value))
        hide_member(&m, json_object_get(object, "encrypted"), "ciphertext");
    else
        mask_value(
            &m, object,
            (kube_parse_key(k, row->key, &parts) && kube_is_in(&parts, "secrets")) ||
                kube_is_secret_kind(kube_string(json_object_get(object, "apiVersion")),
                                    kube_string(json_object_get(object, "kind"))));
    return !m.has_failed;
}
