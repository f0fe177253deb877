/*
 * seal.c - an object store that encrypts another one: its table and its settings.
 *
 * Conditions and tags pass through unchanged, so the inner store still decides every race.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "seal.h"

#define KEY_OF TEXT("seal/key-of/")
#define ALL_KEYS TEXT("seal/keys")
#define PROBLEM TEXT("seal/problem")

/* --- the table ---------------------------------------------------------------------- */

static t4_status
seal_put(struct t4_store *s, struct t4_call *call, const struct t4_put *put,
         struct t4_object_info *info)
{
    struct name name;
    t4_status status = name_hide(s, call, put->key, true, &name);

    if (status == T4_OK && put->body.len == 0 &&
        starts_with(put->key, TEXT(NAMES_OBJECT)))
        return name_key_put_back(s, call, info);
    return status == T4_OK ? chunks_put(s, call, &name, put, info) : status;
}

static t4_status
answer(const char *text, t4_sink_fn *sink, void *arg, struct t4_object_info *info)
{
    info->length = strlen(text);
    info->tag_length = 1;
    info->tag[0] = '-';
    return sink(arg, (struct t4_slice){(const uint8_t *)text, info->length});
}

/* Serves seal/keys. */
static t4_status
get_key_ids(struct t4_store *s, struct t4_call *call, t4_sink_fn *sink, void *arg,
            struct t4_object_info *info)
{
    char text[KEY_IDS_BYTES];
    t4_status status = keyring_await(s->keyring, call);

    if (status != T4_OK)
        return status;
    keyring_ids(s->keyring, text);
    return answer(text, sink, arg, info);
}

/* Serves seal/key-of/NAME.  An empty name stands for the next object to be written. */
static t4_status
get_key_id(struct t4_store *s, struct t4_call *call, struct t4_slice of, t4_sink_fn *sink,
           void *arg, struct t4_object_info *info)
{
    struct name name;
    struct key key;
    t4_status status = name_hide(s, call, of, false, &name);

    keyring_current(s->keyring, &key);
    explicit_bzero(key.secret, sizeof key.secret);
    if (status == T4_OK && of.len > 0)
        status = chunks_key_id(s, call, &name, key.id, info);
    return status == T4_OK ? answer(key.id, sink, arg, info) : status;
}

static t4_status
seal_get(struct t4_store *s, struct t4_call *call, struct t4_slice key, uint64_t offset,
         uint64_t length, t4_sink_fn *sink, void *arg, struct t4_object_info *info)
{
    struct name name;
    t4_status status;

    if (key.len == ALL_KEYS.len && starts_with(key, ALL_KEYS))
        return get_key_ids(s, call, sink, arg, info);
    if (key.len == PROBLEM.len && starts_with(key, PROBLEM)) {
        const char *problem = s->keyring->problem;

        return answer(problem != NULL ? problem : "", sink, arg, info);
    }
    if (starts_with(key, KEY_OF))
        return get_key_id(s, call,
                          (struct t4_slice){key.data + KEY_OF.len, key.len - KEY_OF.len},
                          sink, arg, info);
    status = name_hide(s, call, key, false, &name);
    return status == T4_OK ? chunks_get(s, call, &name, offset, length, sink, arg, info)
                           : status;
}

static t4_status
seal_head(struct t4_store *s, struct t4_call *call, struct t4_slice key,
          struct t4_object_info *info)
{
    struct name name;
    t4_status status = name_hide(s, call, key, false, &name);

    if (status == T4_OK)
        status = s->inner_ops->head(s->inner, call, name.stored, info);
    if (status == T4_OK)
        info->length = plain_length(info->length);
    return status;
}

static t4_status
seal_remove(struct t4_store *s, struct t4_call *call, const struct t4_slice *keys,
            size_t n)
{
    struct name *names = s->host->alloc(s->host, (n + 1) * sizeof *names);
    struct t4_slice *stored = s->host->alloc(s->host, (n + 1) * sizeof *stored);
    t4_status status = names != NULL && stored != NULL ? T4_OK : T4_E_NOMEM;
    size_t count = 0;

    for (size_t i = 0; i < n && status == T4_OK; i++) {
        status = name_hide(s, call, keys[i], false, &names[i]);
        if (status == T4_OK)
            stored[count++] = names[i].stored;
        else if (status == T4_E_NOTFOUND)
            status = T4_OK;
    }
    if (status == T4_OK && count > 0)
        status = s->inner_ops->remove(s->inner, call, stored, count);
    s->host->free(s->host, stored);
    s->host->free(s->host, names);
    return status;
}

static t4_status
seal_open(void *plugin, struct t4_call *call, const struct t4_store_open *arguments,
          struct t4_store **out)
{
    struct keyring *r = plugin;

    if (arguments->inner == NULL)
        return r->host->fail(call, T4_E_INVALID, "seal needs a store to wrap", NULL,
                             "use seal+URL, for example seal+s3://bucket/prefix");
    *out = r->host->alloc(r->host, sizeof **out);
    if (*out == NULL)
        return T4_E_NOMEM;
    **out = (struct t4_store){r->host, r, arguments->inner_ops, arguments->inner,
                              .lock = PTHREAD_MUTEX_INITIALIZER};
    return T4_OK;
}

static void
seal_close(struct t4_store *s)
{
    explicit_bzero(s->name_key, sizeof s->name_key);
    s->host->free(s->host, s);
}

static const struct t4_object_ops ops = {
    .size = sizeof ops,
    .min_minor = 1,
    .caps = T4_OBJECT_IF_ABSENT | T4_OBJECT_IF_MATCH | T4_OBJECT_WRAPS,
    .open = seal_open,
    .close = seal_close,
    .put = seal_put,
    .get = seal_get,
    .head = seal_head,
    .remove = seal_remove,
    .list = seal_list,
};

/* --- the plugin --------------------------------------------------------------------- */

enum { SET_REFRESH = KEY_SOURCES, SET_BACKGROUND, OPTIONS };

static const struct t4_option options[OPTIONS] = {
    [KEYS_IN_FILE] = {"key_file", T4_OPTION_STRING, 0, NULL, NULL, NULL,
                      "file with the keys, one ID:SECRET per line; the first one seals"},
    [KEYS_IN_VARIABLE] = {"key_env", T4_OPTION_STRING, T4_OPTION_SECRET, NULL, NULL, NULL,
                          "name of an environment variable with the keys"},
    [KEYS_FROM_COMMAND] = {"key_command", T4_OPTION_STRING, T4_OPTION_SECRET, NULL, NULL,
                           NULL, "shell command that prints the keys"},
    [SET_REFRESH] = {"refresh", T4_OPTION_DURATION, 0, "1min", "100ms", "365d",
                     "how often to reread the file or rerun the command"},
    [SET_BACKGROUND] =
        {"background", T4_OPTION_BOOL, 0, "false", NULL, NULL,
         "do not wait for the key command; the store is unavailable until it succeeds"},
};

static t4_status
choose_source(struct keyring *r, struct t4_call *call, const struct t4_value *value)
{
    unsigned given = 0;

    for (enum key_source source = 0; source < KEY_SOURCES; source++) {
        struct t4_slice text = value[source].text;

        if (text.len >= sizeof r->where)
            return r->host->fail(call, T4_E_INVALID, options[source].name,
                                 "the value is longer than 4,095 bytes", NULL);
        if (text.len > 0) {
            memcpy(r->where, text.data, text.len);
            r->source = source;
            given++;
        }
    }
    if (given != 1)
        return r->host->fail(
            call, T4_E_INVALID, "seal needs exactly one source of keys", NULL,
            "give one of --object-store-encryption-key-file, -env and -command");
    return T4_OK;
}

/* Only a warning, because Kubernetes mounts secrets with mode 0644 by default. */
static void
check_file_mode(const struct keyring *r)
{
    char text[sizeof r->where + 100];
    struct stat file;

    if (r->source != KEYS_IN_FILE || stat(r->where, &file) != 0 ||
        !S_ISREG(file.st_mode) || (file.st_mode & (S_IROTH | S_IWOTH)) == 0)
        return;
    snprintf(
        text, sizeof text,
        "the key file %s has mode %04o, so other users can %s it; run chmod o= on it",
        r->where, (unsigned)file.st_mode & 07777,
        file.st_mode & S_IROTH ? "read" : "change");
    r->host->log(r->host, T4_LOG_WARN, text);
}

static void
free_keyring(struct keyring *r)
{
    const struct t4_host *host = r->host;

    explicit_bzero(r, sizeof *r);
    host->free(host, r);
}

static t4_status
load(const struct t4_host *host, struct t4_call *call, const struct t4_values *values,
     void **plugin)
{
    struct keyring *r = host->alloc(host, sizeof *r);
    t4_status status;

    if (r == NULL)
        return T4_E_NOMEM;
    *r =
        (struct keyring){host, .refresh_ns = (uint64_t)values->value[SET_REFRESH].number};
    status = choose_source(r, call, values->value);
    r->starts_late =
        r->source == KEYS_FROM_COMMAND && values->value[SET_BACKGROUND].number != 0;
    if (status == T4_OK)
        status = keyring_start(r, call);
    if (status == T4_OK)
        check_file_mode(r);
    if (status == T4_OK)
        *plugin = r;
    else
        free_keyring(r);
    return status;
}

static void
unload(void *plugin)
{
    keyring_stop(plugin);
    free_keyring(plugin);
}

const struct t4_plugin *
t4_plugin_v1(void)
{
    static const struct t4_role role = {
        .kind = T4_ROLE_OBJECT, .name = "seal", .ops = &ops};
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD("seal", "0.1.0", 6),
        .license = "Apache-2.0",
        .summary = "encrypts another object store with AES-256-GCM (seal+URL)",
        .options = options,
        .n_options = OPTIONS,
        .roles = &role,
        .n_roles = 1,
        .load = load,
        .unload = unload,
    };

    return &plugin;
}
