/*
 * azure.c - Azure Blob Storage as an object store: descriptor, settings, open and close.
 *
 * Opening a store sends no requests, so that a server can start during an outage.
 *
 * Entry point: t4_plugin_v1().  Runs on: load, unload, open, close: the host's main
 * thread; everything else: many threads at once.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "azure.h"

#include <stdio.h>
#include <strings.h>

#define LETTERS_AND_DIGITS "abcdefghijklmnopqrstuvwxyz0123456789"

enum option { OPTION_ENDPOINT, OPTION_CA_BUNDLE, OPTION_BLOCK_SIZE, N_OPTIONS };
static const struct t4_option options[N_OPTIONS] = {
    [OPTION_ENDPOINT] = {.name = "endpoint",
                         .type = T4_OPTION_STRING,
                         .default_value = "",
                         .doc = "URL of the account's Blob service, instead of "
                                "https://ACCOUNT.blob.core.windows.net"},
    [OPTION_CA_BUNDLE] = {.name = "ca_bundle",
                          .type = T4_OPTION_STRING,
                          .default_value = "",
                          .doc =
                              "file of CA certificates (PEM), instead of the system's"},
    [OPTION_BLOCK_SIZE] = {.name = "block_size",
                           .type = T4_OPTION_SIZE,
                           .default_value = "64 MB",
                           .min = "256 kB", /* a blob has at most 50,000 blocks */
                           .max = "1 GB",
                           .doc = "a larger object is uploaded in blocks of this size"},
};

/* --- a store ------------------------------------------------------------------------ */

/* Copies the next segment of the URL, and moves *text past it and its '/'. */
static bool
take_name(const char **text, const char *allowed, char *out, size_t size)
{
    size_t n = strspn(*text, allowed);

    if (n < 3 || n != strcspn(*text, "/") ||
        !http_copy((struct t4_slice){(const uint8_t *)*text, n}, out, size))
        return false;
    *text += n + strspn(*text + n, "/");
    return true;
}

/* Returns NULL, or what is wrong with the URL. */
static const char *
parse_url(struct t4_store *s, struct t4_slice url)
{
    char copy[2 * AZURE_MAX_NAME];
    const char *text = copy + 5, *wrong;
    struct t4_slice prefix;

    if (!http_copy(url, copy, sizeof copy))
        return "it is too long";
    if (strncmp(copy, "az://", 5) != 0)
        return "it does not begin with az://";
    if (strpbrk(text, "?#") != NULL)
        return "it contains '?' or '#'; a SAS belongs in AZURE_STORAGE_SAS_TOKEN";
    if (!take_name(&text, LETTERS_AND_DIGITS, s->account, sizeof s->account))
        return "an account's name has 3 to 24 characters: a-z and 0-9";
    if (!take_name(&text, LETTERS_AND_DIGITS "-", s->container, sizeof s->container))
        return "a container's name has 3 to 63 characters: a-z, 0-9 and '-'";
    prefix = http_slice(text);
    while (prefix.len > 0 && prefix.data[prefix.len - 1] == '/')
        prefix.len--;
    if (prefix.len == 0)
        return NULL;
    wrong = azure_wrong_name(prefix);
    if (wrong == NULL)
        snprintf(s->prefix, sizeof s->prefix, "%.*s/", (int)prefix.len, text);
    return wrong;
}

/* Finds the container's URL, and refuses it if the credentials must not go there. */
static t4_status
locate(struct t4_store *s, struct t4_call *call)
{
    const struct azure *a = s->azure;
    const char *host, *dot;
    char message[256];

    if (a->account[0] != '\0' && strcmp(a->account, s->account) != 0) {
        snprintf(message, sizeof message, "%s is for the account %s, not for %s",
                 a->source_name, a->account, s->account);
        return a->host->fail(call, T4_E_INVALID, message, NULL,
                             "correct the URL, az://account/container/prefix, or the "
                             "AZURE_STORAGE_* variables");
    }
    if (a->endpoint[0] != '\0')
        snprintf(s->url, sizeof s->url, "%s/%s", a->endpoint, s->container);
    else
        snprintf(s->url, sizeof s->url, "%s://%s.blob.%s/%s", a->protocol, s->account,
                 a->suffix, s->container);
    host = strstr(s->url, "://") + 3;
    s->path_start = (size_t)(strchr(host, '/') - s->url);
    /*
     * An access token would work there too, and t4 would use the wrong account.  Names such as
     * ACCOUNT-secondary are the account's own.
     */
    dot = host + strcspn(host, "./");
    if (strncasecmp(dot, ".blob.core.", 11) == 0 &&
        (strcspn(host, "-.") != strlen(s->account) ||
         strncasecmp(host, s->account, strlen(s->account)) != 0))
        return a->host->fail(call, T4_E_INVALID,
                             "the endpoint belongs to another account than the URL", NULL,
                             "correct azure.endpoint or the URL");
    /* A key never leaves this machine; only signatures do. */
    if (a->source != AZURE_KEY && strncasecmp(s->url, "https://", 8) != 0 &&
        !http_url_is_loopback(s->url))
        return a->host->fail(call, T4_E_INVALID,
                             "the endpoint uses http to another machine: the SAS or the "
                             "access token would not be encrypted",
                             NULL, "use https");
    return T4_OK;
}

static void
store_close(struct t4_store *s)
{
    s->azure->host->free(s->azure->host, s);
}

static t4_status
store_open(void *plugin, struct t4_call *call, const struct t4_store_open *open,
           struct t4_store **out)
{
    struct azure *a = plugin;
    struct t4_store *s = a->host->alloc(a->host, sizeof *s);
    const char *wrong;
    t4_status st;

    *out = NULL;
    if (s == NULL)
        return T4_E_NOMEM;
    memset(s, 0, sizeof *s);
    s->azure = a;
    wrong = parse_url(s, open->url);
    st = wrong == NULL ? locate(s, call)
                       : a->host->fail(call, T4_E_INVALID, "the URL is invalid", wrong,
                                       "use az://account/container/prefix");
    if (st == T4_OK)
        *out = s;
    else
        store_close(s);
    return st;
}

/* --- load and unload ---------------------------------------------------------------- */

static void
azure_unload(void *plugin)
{
    struct azure *a = plugin;
    const struct t4_host *host = a->host;

    http_token_close(a->token);
    http_client_close(a->http);
    explicit_bzero(a, sizeof *a);
    host->free(host, a);
    http_global_done();
}

static t4_status
azure_load(const struct t4_host *host, struct t4_call *call,
           const struct t4_values *values, void **plugin)
{
    char ca_bundle[4096], message[128];
    struct azure *a;
    t4_status st = http_global_init();

    if (st != T4_OK)
        return st;
    xml_init();
    a = host->alloc(host, sizeof *a);
    if (a == NULL) {
        http_global_done();
        return T4_E_NOMEM;
    }
    memset(a, 0, sizeof *a);
    a->host = host;
    a->block_size = (uint64_t)values->value[OPTION_BLOCK_SIZE].number;
    if (!http_copy(values->value[OPTION_ENDPOINT].text, a->endpoint,
                   sizeof a->endpoint) ||
        !http_copy(values->value[OPTION_CA_BUNDLE].text, ca_bundle, sizeof ca_bundle))
        st = host->fail(call, T4_E_INVALID,
                        "azure.endpoint or azure.ca_bundle is too long", NULL, NULL);
    if (st == T4_OK)
        st = azure_find_credentials(a, call);
    if (st == T4_OK)
        st = http_client_open(
            host, call,
            &(struct http_client_options){.ca_bundle = ca_bundle, .agent = "t4-azure"},
            &a->http);
    if (st == T4_OK && a->source != AZURE_KEY && a->source != AZURE_SAS) {
        a->token = http_token_open(host, "azure", azure_fetch_token, a);
        if (a->token == NULL)
            st = T4_E_NOMEM;
    }
    if (st != T4_OK) {
        azure_unload(a);
        return st;
    }
    snprintf(message, sizeof message, "azure: credentials come from %s", a->source_name);
    host->log(host, T4_LOG_INFO, message);
    azure_announce_sas_end(a, true);
    *plugin = a;
    return T4_OK;
}

static const struct t4_object_ops ops = {
    .size = sizeof ops,
    .min_minor = 0,
    .caps = T4_OBJECT_IF_ABSENT | T4_OBJECT_IF_MATCH,
    .open = store_open,
    .close = store_close,
    .put = azure_put,
    .get = azure_get,
    .head = azure_head,
    .remove = azure_remove,
    .list = azure_list,
};

static const struct t4_role roles[] = {
    {.kind = T4_ROLE_OBJECT, .name = "az", .ops = &ops},
};

static const struct t4_plugin descriptor = {
    T4_PLUGIN_HEAD("azure", "0.1.0", 6),
    .license = "Apache-2.0",
    .summary = "object store on Azure Blob Storage",
    .options = options,
    .n_options = N_OPTIONS,
    .roles = roles,
    .n_roles = sizeof roles / sizeof roles[0],
    .load = azure_load,
    .unload = azure_unload,
};

const struct t4_plugin *
t4_plugin_v1(void)
{
    return &descriptor;
}
