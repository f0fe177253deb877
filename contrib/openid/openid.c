/*
 * openid.c - an auth plugin that accepts the tokens of one OpenID Connect issuer.
 *
 * It never uses the network, and ignores any key or URL in a token's header.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "openid.h"

#include <pthread.h>
#include <time.h>

#ifndef NAME
#define NAME "openid"
#endif
#define DATABASES_MAX 64u
#define LAST_SECOND 253402300799.0 /* of the year 9999 */

enum { ISSUER, AUDIENCE, KEY_FILE, ROLE_FILE, NAME_CLAIM, N_TEXTS, LEEWAY = N_TEXTS };

static const struct t4_option options[] = {
    {"issuer", T4_OPTION_STRING, T4_OPTION_REQUIRED, NULL, NULL, NULL,
     "the exact value of the claim iss"},
    {"audience", T4_OPTION_STRING, T4_OPTION_REQUIRED, NULL, NULL, NULL,
     "a value that the claim aud must contain"},
    {"key_file", T4_OPTION_STRING, T4_OPTION_REQUIRED, NULL, NULL, NULL,
     "the issuer's public keys, as JWKS or PEM"},
    {"role_file", T4_OPTION_STRING, T4_OPTION_REQUIRED, NULL, NULL, NULL,
     "lines of ROLE CLAIM VALUE"},
    {"name_claim", T4_OPTION_STRING, 0, "sub", NULL, NULL,
     "the claim that names the caller"},
    {"leeway", T4_OPTION_DURATION, 0, "30s", "0s", "10min",
     "how far the issuer's clock may differ"},
};

struct file {
    const char *what, *path;
    void *(*parse)(const char *text, char why[WHY_BYTES]);
    void (*release)(void *content);
    char *text;    /* the source of `content` */
    void *content; /* [lock] */
};

struct openid {
    const struct t4_host *host;
    char *option[N_TEXTS];
    double leeway; /* seconds */
    pthread_rwlock_t lock;
    struct file keys, rules;
};

/* --- tokens ------------------------------------------------------------------------- */

/* AUDIENCE stands for the server's own database, and AUDIENCE/NAME for a hosted one. */
static size_t
find_databases(const struct openid *o, const json_t *aud, struct t4_slice *out)
{
    const char *own = o->option[AUDIENCE];
    size_t n = 0, length = strlen(own);

    if (claim_has(aud, own))
        out[n++] = (struct t4_slice){(const uint8_t *)"", 0};
    for (size_t i = 0; i == 0 || (i < json_array_size(aud) && n < DATABASES_MAX); i++) {
        const json_t *one = json_is_array(aud) ? json_array_get(aud, i) : aud;
        const char *text = json_string_value(one);

        if (json_string_length(one) > length + 1 && memcmp(text, own, length) == 0 &&
            text[length] == '/')
            out[n++] = (struct t4_slice){(const uint8_t *)text + length + 1,
                                         json_string_length(one) - length - 1};
    }
    return n;
}

/* Accepts the claims of a verified token, or returns the reason why not.  [lock] */
static const char *
accept_claims(const struct openid *o, const json_t *claims, t4_accept_fn *accept,
              void *arg)
{
    const json_t *name = claim_find(claims, o->option[NAME_CLAIM]);
    const json_t *start = json_object_get(claims, "nbf");
    double expiry = json_number_value(json_object_get(claims, "exp"));
    double issued = json_number_value(json_object_get(claims, "iat"));
    struct t4_slice roles[T4_IDENTITY_ROLES_MAX], databases[DATABASES_MAX];
    struct t4_identity id = {.size = sizeof id, .roles = roles};

    id.databases = databases;
    id.n_databases = find_databases(o, json_object_get(claims, "aud"), databases);
    if (id.n_databases == 0)
        return "it is for another audience (aud)";
    if (expiry <= 0 || expiry > LAST_SECOND)
        return "it has no valid expiry time (exp)";
    if (start != NULL && (!json_is_number(start) ||
                          json_number_value(start) > (double)time(NULL) + o->leeway))
        return "it is not valid yet (nbf)";
    if (!json_is_string(name))
        return "its name claim is missing, or is an unverified email address";
    id.name = (struct t4_slice){(const uint8_t *)json_string_value(name),
                                json_string_length(name)};
    id.expires_ms = (uint64_t)((expiry + o->leeway) * 1000);
    /* The issuer's clock may be ahead, which must not save a token from a revocation. */
    if (issued > o->leeway && issued <= expiry)
        id.issued_ms = (uint64_t)((issued - o->leeway) * 1000);
    id.n_roles = rules_apply(o->rules.content, claims, roles);
    if (id.n_roles == 0)
        return "no line of the role file matches it";
    if (id.n_roles > T4_IDENTITY_ROLES_MAX)
        return "it maps to more than 64 roles";
    accept(arg, &id);
    return NULL;
}

static t4_status
verify_token(void *plugin, struct t4_call *call, struct t4_slice text,
             t4_accept_fn *accept, void *arg)
{
    struct openid *o = plugin;
    struct token token = token_parse(text);
    const json_t *issuer = json_object_get(token.claims, "iss");
    const char *why = issuer != NULL ? "it is from another issuer (iss)" : NULL;
    t4_status status = T4_E_NOTFOUND;

    if (is_text(issuer, o->option[ISSUER])) {
        pthread_rwlock_rdlock(&o->lock);
        why = token_verify(&token, o->keys.content);
        if (why == NULL)
            why = accept_claims(o, token.claims, accept, arg);
        pthread_rwlock_unlock(&o->lock);
        status = why == NULL ? T4_OK : T4_E_DENIED;
    }
    json_decref(token.header);
    json_decref(token.claims);
    return why != NULL ? o->host->fail(call, status, NAME, why, NULL) : status;
}

/* --- files -------------------------------------------------------------------------- */

/* Compares the text, because a timestamp can miss a quick edit or a swapped link. */
static t4_status
reload(struct openid *o, struct t4_call *call, struct file *f, int32_t *changed)
{
    const struct t4_host *host = o->host;
    char *text, why[WHY_BYTES], message[400];
    void *content, *old = f->content;
    t4_status status = host->read_text(host, call, f->what, f->path, &text);

    if (status != T4_OK)
        return status;
    if (f->text != NULL && strcmp(text, f->text) == 0) {
        host->free(host, text);
        return T4_OK;
    }
    content = f->parse(text, why);
    snprintf(message, sizeof message, "%s %s %s",
             content != NULL ? "loaded" : "cannot use", f->what, f->path);
    if (content == NULL) {
        explicit_bzero(text, strlen(text)); /* it may be a private key */
        host->free(host, text);
        return host->fail(call, T4_E_INVALID, message, why, NULL);
    }
    pthread_rwlock_wrlock(&o->lock);
    f->content = content;
    pthread_rwlock_unlock(&o->lock);
    if (old != NULL)
        host->log(host, T4_LOG_INFO, message);
    f->release(old);
    host->free(host, f->text);
    f->text = text;
    *changed = 1;
    return T4_OK;
}

/* A broken file must not hold up a revocation in the other one. */
static t4_status
refresh(void *plugin, struct t4_call *call, int32_t *changed)
{
    struct openid *o = plugin;
    t4_status rules = reload(o, call, &o->rules, changed);
    t4_status keys = reload(o, call, &o->keys, changed);

    return keys != T4_OK ? keys : rules;
}

/* --- the descriptor ----------------------------------------------------------------- */

static void
unload(void *plugin)
{
    struct openid *o = plugin;

    keys_free(o->keys.content);
    free(o->rules.content);
    o->host->free(o->host, o->keys.text);
    o->host->free(o->host, o->rules.text);
    for (size_t i = 0; i < N_TEXTS; i++)
        free(o->option[i]);
    pthread_rwlock_destroy(&o->lock);
    o->host->free(o->host, o);
}

static t4_status
configure(struct openid *o, struct t4_call *call, const struct t4_value *value)
{
    int32_t changed;

    for (size_t i = 0; i < N_TEXTS; i++) {
        if (value[i].text.len == 0)
            return o->host->fail(call, T4_E_INVALID, "an option is empty",
                                 options[i].name, NULL);
        o->option[i] = strndup((const char *)value[i].text.data, value[i].text.len);
        if (o->option[i] == NULL)
            return T4_E_NOMEM;
    }
    o->leeway = (double)value[LEEWAY].number / 1e9;
    o->keys = (struct file){
        "the key file", o->option[KEY_FILE], keys_parse, keys_free, NULL, NULL};
    o->rules = (struct file){
        "the role file", o->option[ROLE_FILE], rules_parse, free, NULL, NULL};
    return refresh(o, call, &changed);
}

static t4_status
load(const struct t4_host *host, struct t4_call *call, const struct t4_values *values,
     void **plugin)
{
    struct openid *o = host->alloc(host, sizeof *o);
    t4_status status;

    if (o == NULL)
        return T4_E_NOMEM;
    /* Writers go first, so that a flood of tokens cannot delay a rotation. */
    *o = (struct openid){.host = host,
                         .lock = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP};
    status = configure(o, call, values->value);
    if (status == T4_OK)
        *plugin = o;
    else
        unload(o);
    return status;
}

T4_PLUGIN_EXPORT const struct t4_plugin *
t4_plugin_v1(void)
{
    static const struct t4_auth_ops ops = {.size = sizeof ops,
                                           .min_minor = 2,
                                           .verify_token = verify_token,
                                           .refresh = refresh};
    static const struct t4_role role = {.kind = T4_ROLE_AUTH, .name = NAME, .ops = &ops};
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD(NAME, "0.1", 6),
        .license = "Apache-2.0",
        .summary = "verifies OpenID Connect tokens and maps their claims to roles",
        .options = options,
        .n_options = COUNT(options),
        .roles = &role,
        .n_roles = 1,
        .load = load,
        .unload = unload,
    };

    return &plugin;
}
