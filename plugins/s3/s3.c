/*
 * s3.c - the S3 object store: descriptor, settings, open and close.
 *
 * open() reads settings, environment and files, but sends no requests, so that a server
 * can start during an outage.  It refuses every error that it can find that way.
 *
 * Entry point: t4_plugin_v1().  Runs on: load, open, close: the host's main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "store.h"

enum {
    OPTION_ENDPOINT,
    OPTION_REGION,
    OPTION_PATH_STYLE,
    OPTION_ACCESS_KEY_ID,
    OPTION_SECRET_ACCESS_KEY,
    OPTION_SESSION_TOKEN,
    OPTION_PROFILE,
    OPTION_CA_BUNDLE,
    OPTION_ENCRYPTION,
    OPTION_KMS_KEY_ID,
    OPTION_BARE_ETAGS,
    OPTIONS
};

static const struct t4_option options[OPTIONS] = {
    {
        .name = "endpoint",
        .type = T4_OPTION_STRING,
        .doc =
            "URL of the service, https://host[:port]; default: AWS_ENDPOINT_URL_S3, "
            "AWS_ENDPOINT_URL, the profile's endpoint_url, or AWS's own for the region",
    },
    {
        .name = "region",
        .type = T4_OPTION_STRING,
        .doc = "region for the signature; default: AWS_REGION, AWS_DEFAULT_REGION, the "
               "profile's region, or us-east-1",
    },
    {
        .name = "path_style",
        .type = T4_OPTION_STRING,
        .default_value = "auto",
        .doc =
            "true: https://host/bucket/key; false: https://bucket.host/key; auto: true "
            "with a custom endpoint or a dot in the bucket's name",
    },
    {
        .name = "access_key_id",
        .type = T4_OPTION_STRING,
        .doc = "credentials, used with secret_access_key; default: the environment and "
               "the other sources of AWS's tools",
    },
    {
        .name = "secret_access_key",
        .type = T4_OPTION_STRING,
        .flags = T4_OPTION_SECRET,
        .doc = "belongs to access_key_id",
    },
    {
        .name = "session_token",
        .type = T4_OPTION_STRING,
        .flags = T4_OPTION_SECRET,
        .doc = "belongs to temporary credentials",
    },
    {
        .name = "profile",
        .type = T4_OPTION_STRING,
        .doc = "profile of the shared files of AWS's tools; default: AWS_PROFILE, or the "
               "profile default",
    },
    {
        .name = "ca_bundle",
        .type = T4_OPTION_STRING,
        .doc = "file of PEM certificates for checking the store's certificate; default: "
               "AWS_CA_BUNDLE, or the system's certificates",
    },
    {
        .name = "server_side_encryption",
        .type = T4_OPTION_STRING,
        .doc =
            "AES256, aws:kms or aws:kms:dsse, requested for every object; default: the "
            "bucket's own encryption",
    },
    {
        .name = "kms_key_id",
        .type = T4_OPTION_STRING,
        .doc = "id or ARN of the key for server_side_encryption=aws:kms; default: the "
               "account's own key for S3",
    },
    {
        .name = "bare_etags",
        .type = T4_OPTION_BOOL,
        .default_value = "false",
        .doc =
            "always send the ETag in If-Match without its quotes; default: only if the "
            "store turns out to need that",
    },
};

struct s3_plugin { /* the plugin's state, which load() returns */
    const struct t4_host *host;
    enum address_style style;
    bool bare_etags;
    char *option[OPTIONS]; /* owned, never NULL */
};

/* --- settings ----------------------------------------------------------------------- */

/* Returns NULL, or what is wrong with the settings for encryption. */
static const char *
check_encryption(const struct s3_plugin *p)
{
    static const char *const known[] = {"", "AES256", "aws:kms", "aws:kms:dsse"};
    const char *encryption = p->option[OPTION_ENCRYPTION];
    const char *key = p->option[OPTION_KMS_KEY_ID];
    size_t i = 0;

    while (i < 4 && strcmp(encryption, known[i]) != 0)
        i++;
    if (i == 4)
        return "s3.server_side_encryption must be AES256, aws:kms or aws:kms:dsse";
    if (key[0] != '\0' && i < 2)
        return "s3.kms_key_id needs s3.server_side_encryption=aws:kms";
    return text_is_header(key, strlen(key)) ? NULL
                                            : "s3.kms_key_id contains a line break";
}

/* --- open and close ----------------------------------------------------------------- */

/* Returns the setting or the first of two variables that is set; "": none is. */
static const char *
first(const char *setting, const char *variable, const char *other)
{
    if (setting[0] != '\0')
        return setting;
    return environment(variable)[0] != '\0' ? environment(variable) : environment(other);
}

static t4_status
choose_region_and_endpoint(const struct s3_plugin *p, struct t4_call *call,
                           struct t4_store *s, char *endpoint, size_t room)
{
    const char *region =
        first(p->option[OPTION_REGION], "AWS_REGION", "AWS_DEFAULT_REGION");
    const char *url =
        first(p->option[OPTION_ENDPOINT], "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL");

    if (!text_copy_trimmed(region, s->region, sizeof s->region))
        return p->host->fail(call, T4_E_INVALID, "s3.region is too long", NULL,
                             "use a region such as us-east-1");
    if (!text_copy_trimmed(url, endpoint, room))
        return p->host->fail(call, T4_E_INVALID, "s3.endpoint is too long", NULL, NULL);
    return T4_OK;
}

static t4_status
choose_source(const struct s3_plugin *p, struct t4_call *call, struct t4_store *s,
              char *endpoint, size_t room)
{
    const struct credentials_settings settings = {
        .access_key_id = p->option[OPTION_ACCESS_KEY_ID],
        .secret_access_key = p->option[OPTION_SECRET_ACCESS_KEY],
        .session_token = p->option[OPTION_SESSION_TOKEN],
        .profile = p->option[OPTION_PROFILE],
    };
    t4_status st = credentials_choose(p->host, call, &settings, &s->source, s->region,
                                      sizeof s->region, endpoint, room);

    if (st == T4_OK && s->region[0] == '\0')
        strcpy(s->region, "us-east-1");
    if (st == T4_OK)
        credentials_choose_sts(&s->source, s->region);
    return st;
}

static t4_status
open_address(const struct s3_plugin *p, struct t4_call *call, struct t4_slice url,
             const char *endpoint, struct t4_store *s)
{
    const char *hint, *wrong;
    char message[1300];

    wrong = address_parse(url, endpoint, s->region, p->style, &s->address, &hint);
    if (wrong != NULL) {
        snprintf(message, sizeof message, "cannot use %.*s", (int)(url.len % 1024),
                 (const char *)url.data);
        return p->host->fail(call, T4_E_INVALID, message, wrong, hint);
    }
    if (!s->address.encrypted && !s->address.loopback) {
        snprintf(message, sizeof message,
                 "s3: the connection to %s is not encrypted: others in the network can "
                 "read and change the data",
                 s->address.authority);
        p->host->log(p->host, T4_LOG_WARN, message);
    }
    return T4_OK;
}

static t4_status
open_client(const struct s3_plugin *p, struct t4_call *call, struct t4_store *s)
{
    struct http_client_options how = {.agent = "t4-s3"};
    t4_status st;

    how.ca_bundle = first(p->option[OPTION_CA_BUNDLE], "AWS_CA_BUNDLE", "");
    st = http_client_open(p->host, call, &how, &s->client);
    if (st != T4_OK)
        return st;
    s->keeper = credentials_keep(p->host, s->client, &s->source);
    return s->keeper != NULL ? T4_OK : T4_E_NOMEM;
}

static void
store_close(struct t4_store *s)
{
    const struct t4_host *host = s->host;

    if (s->keeper != NULL)
        credentials_forget(s->keeper);
    http_client_close(s->client);
    explicit_bzero(s, sizeof *s);
    host->free(host, s);
}

static t4_status
store_open(void *plugin, struct t4_call *call, const struct t4_store_open *how,
           struct t4_store **out)
{
    const struct s3_plugin *p = plugin;
    struct t4_store *s = p->host->alloc(p->host, sizeof *s);
    char endpoint[512];
    t4_status st;

    if (s == NULL)
        return T4_E_NOMEM;
    memset(s, 0, sizeof *s);
    s->host = p->host;
    s->encryption = p->option[OPTION_ENCRYPTION];
    s->kms_key_id = p->option[OPTION_KMS_KEY_ID];
    s->bare_etags = p->bare_etags;
    atomic_init(&s->no_bulk_remove, false);
    /* The address comes after the source, whose profile may set region and endpoint. */
    st = choose_region_and_endpoint(p, call, s, endpoint, sizeof endpoint);
    if (st == T4_OK)
        st = choose_source(p, call, s, endpoint, sizeof endpoint);
    if (st == T4_OK)
        st = open_address(p, call, how->url, endpoint, s);
    if (st == T4_OK)
        st = open_client(p, call, s);
    if (st != T4_OK) {
        store_close(s);
        return st;
    }
    *out = s;
    return T4_OK;
}

/* --- the descriptor ----------------------------------------------------------------- */

static void
unload(void *plugin)
{
    struct s3_plugin *p = plugin;
    const struct t4_host *host = p->host;

    for (int i = 0; i < OPTIONS; i++)
        if (p->option[i] != NULL) {
            explicit_bzero(p->option[i], strlen(p->option[i]));
            host->free(host, p->option[i]);
        }
    host->free(host, p);
    http_global_done();
}

static t4_status
load(const struct t4_host *host, struct t4_call *call, const struct t4_values *values,
     void **plugin)
{
    struct s3_plugin *p = host->alloc(host, sizeof *p);
    const char *style, *wrong;

    if (p == NULL)
        return T4_E_NOMEM;
    memset(p, 0, sizeof *p);
    p->host = host;
    /* Other plugins may initialise the same libraries: both calls allow that. */
    xml_init();
    if (http_global_init() != T4_OK) {
        host->free(host, p);
        return host->fail(call, T4_E_INTERNAL, "cannot initialise libcurl", NULL, NULL);
    }
    for (int i = 0; i < OPTIONS; i++) {
        struct t4_slice text = values->value[i].text;

        p->option[i] = host->alloc(host, text.len + 1);
        if (p->option[i] == NULL) {
            unload(p);
            return T4_E_NOMEM;
        }
        if (text.len > 0)
            memcpy(p->option[i], text.data, text.len);
        p->option[i][text.len] = '\0';
    }
    p->bare_etags = values->value[OPTION_BARE_ETAGS].number != 0;
    style = p->option[OPTION_PATH_STYLE];
    p->style = strcmp(style, "true") == 0    ? ADDRESS_PATH
               : strcmp(style, "false") == 0 ? ADDRESS_HOST
                                             : ADDRESS_AUTO;
    if (p->style == ADDRESS_AUTO && strcmp(style, "auto") != 0) {
        unload(p);
        return host->fail(call, T4_E_INVALID, "s3.path_style must be auto, true or false",
                          NULL, NULL);
    }
    wrong = check_encryption(p);
    if (wrong != NULL) {
        unload(p);
        return host->fail(call, T4_E_INVALID, wrong, NULL, NULL);
    }
    *plugin = p;
    return T4_OK;
}

static const struct t4_object_ops ops = {
    .size = sizeof ops,
    .caps = T4_OBJECT_IF_ABSENT | T4_OBJECT_IF_MATCH,
    .open = store_open,
    .close = store_close,
    .put = store_put,
    .get = store_get,
    .head = store_head,
    .remove = store_remove,
    .list = store_list,
};

static const struct t4_role roles[] = {
    {.kind = T4_ROLE_OBJECT, .name = "s3", .ops = &ops},
};

const struct t4_plugin *
t4_plugin_v1(void)
{
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD("s3", "1.1", 7),
        .license = "Apache-2.0",
        .summary = "object store on Amazon S3 and compatible services",
        .options = options,
        .n_options = OPTIONS,
        .roles = roles,
        .n_roles = sizeof roles / sizeof roles[0],
        .load = load,
        .unload = unload,
    };

    return &plugin;
}
