/*
 * credentials.c - chooses credentials and endpoint from the environment.
 *
 * First come the variables of `az storage`: connection string, key, SAS.  Then come the
 * identities of the SDKs' DefaultAzureCredential: client secret, workload identity,
 * managed identity.
 *
 * Invariants:
 *  (1) A source that is incomplete or unsupported is refused: the next one could be the
 *      machine's own identity.
 *  (2) No message quotes the value of a variable.
 *
 * Entry points: azure_find_credentials(), on the host's main thread;
 * azure_announce_sas_end(), on any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <time.h>

#include "azure.h"

#define AUTHORITY "login.microsoftonline.com"
#define PUBLIC_CLOUD "core.windows.net"
#define HOUR_MS INT64_C(3600000)
#define INSTANCE "http://169.254.169.254"

/* Returns a variable without the blanks and line ends that files leave around it. */
static struct t4_slice
variable(const char *name)
{
    const char *text = getenv(name);

    return http_trim(http_slice(text != NULL ? text : ""));
}

static bool
is_set(const char *name)
{
    return variable(name).len > 0;
}

static bool
equals(const char *name, const char *word)
{
    struct t4_slice text = variable(name);

    return text.len == strlen(word) &&
           strncasecmp((const char *)text.data, word, text.len) == 0;
}

/* The state of a search.  Only the first error is reported. */
struct search {
    struct azure *a;
    struct t4_call *call;
    t4_status st;
};

static void
refuse(struct search *s, const char *what, const char *why, const char *hint)
{
    char message[256];

    snprintf(message, sizeof message, "%s %s", what, why);
    if (s->st == T4_OK)
        s->st = s->a->host->fail(s->call, T4_E_INVALID, message, NULL, hint);
}

/* Copies text that becomes part of a URL or a header.  Empty text changes nothing. */
static void
take_word(struct search *s, const char *what, struct t4_slice text, char *out,
          size_t size)
{
    if (text.len > 0 && !(azure_is_word(text) && http_copy(text, out, size)))
        refuse(s, what, "is too long or has invalid characters", NULL);
}

static void
need(struct search *s, const char *name, char *out, size_t size)
{
    char hint[128];

    snprintf(hint, sizeof hint, "%s needs it", s->a->source_name);
    if (!is_set(name))
        refuse(s, name, "is not set", hint);
    take_word(s, name, variable(name), out, size);
}

/* Checks a server's URL, and removes the '/' at its end. */
static void
tidy_url(struct search *s, const char *what, char *url)
{
    size_t n = strlen(url);

    while (n > 0 && url[n - 1] == '/')
        url[--n] = '\0';
    if ((strncmp(url, "http://", 7) != 0 && strncmp(url, "https://", 8) != 0) ||
        !azure_is_word(http_slice(url)) || strpbrk(url, "?#@") != NULL)
        refuse(s, what, "is not the URL of a server",
               "begin it with https://, and leave out '?', '#' and '@'");
}

/* --- keys and shared access signatures ---------------------------------------------- */

static void
use_key(struct search *s, struct t4_slice text)
{
    struct azure *a = s->a;
    int n = -1;

    a->source = AZURE_KEY;
    if (azure_is_word(text) && text.len % 4 == 0 && text.len / 4 * 3 <= sizeof a->key)
        n = EVP_DecodeBlock(a->key, text.data, (int)text.len);
    if (n > 0) /* OpenSSL counts the padding */
        n -= (text.data[text.len - 1] == '=') + (text.data[text.len - 2] == '=');
    if (n > 0)
        a->key_length = (size_t)n;
    else
        refuse(s, a->source_name, "has no account key in base64",
               "az storage account keys list shows the keys");
}

static void
use_sas(struct search *s, struct t4_slice text)
{
    s->a->source = AZURE_SAS;
    if (!azure_parse_sas(text, &s->a->sas))
        refuse(s, s->a->source_name, "has no valid shared access signature",
               "give only the part of the URL after the '?', including sig=");
}

void
azure_announce_sas_end(struct azure *a, bool is_start)
{
    int64_t now, warned = a->sas_warned_ms;
    time_t end = (time_t)(a->sas.end_ms / 1000);
    char when[32], message[200];
    struct tm parts;
    bool is_near;

    if (end == 0)
        return;
    if (is_start)
        a->host->announce_end(a->host, "The Azure SAS", a->sas.end_ms);
    now = http_wall_ms();
    is_near = a->sas.end_ms - now < 48 * HOUR_MS;
    if (is_near ? llabs(now - warned) < HOUR_MS ||
                      !atomic_compare_exchange_strong(&a->sas_warned_ms, &warned, now)
                : !is_start)
        return;
    strftime(when, sizeof when, "%Y-%m-%dT%H:%M:%SZ", gmtime_r(&end, &parts));
    snprintf(message, sizeof message, "azure: the SAS %s at %s%s",
             now < a->sas.end_ms ? "expires" : "expired", when,
             is_near ? "; restart with a new one, or use an identity" : "");
    a->host->log(a->host, is_near ? T4_LOG_WARN : T4_LOG_INFO, message);
}

static void
use_connection_string(struct search *s)
{
    struct azure *a = s->a;
    struct azure_connection c;
    const char *name = a->source_name = "AZURE_STORAGE_CONNECTION_STRING";
    const char *wrong = azure_parse_connection(variable(name), &c);

    if (wrong != NULL) {
        refuse(s, "AZURE_STORAGE_CONNECTION_STRING is invalid:", wrong,
               "az storage account show-connection-string prints one");
        return;
    }
    take_word(s, "AccountName", c.account, a->account, sizeof a->account);
    take_word(s, "DefaultEndpointsProtocol", c.protocol, a->protocol, sizeof a->protocol);
    take_word(s, "EndpointSuffix", c.suffix, a->suffix, sizeof a->suffix);
    if (strpbrk(a->suffix, "/?#@") != NULL)
        refuse(s, "EndpointSuffix", "is not a domain", NULL);
    if (a->endpoint[0] == '\0')
        take_word(s, "BlobEndpoint", c.endpoint, a->endpoint, sizeof a->endpoint);
    if (c.key.len > 0)
        use_key(s, c.key);
    else
        use_sas(s, c.sas);
}

/* Returns false if none of the variables is set. */
static bool
find_storage_secret(struct search *s)
{
    struct azure *a = s->a;

    if (is_set("AZURE_STORAGE_CONNECTION_STRING")) {
        use_connection_string(s);
        return true;
    }
    if (is_set("AZURE_STORAGE_KEY"))
        use_key(s, variable(a->source_name = "AZURE_STORAGE_KEY"));
    else if (is_set("AZURE_STORAGE_SAS_TOKEN"))
        use_sas(s, variable(a->source_name = "AZURE_STORAGE_SAS_TOKEN"));
    else
        return false;
    take_word(s, "AZURE_STORAGE_ACCOUNT", variable("AZURE_STORAGE_ACCOUNT"), a->account,
              sizeof a->account);
    return true;
}

/* --- identities --------------------------------------------------------------------- */

/* Prepares a source that asks Microsoft Entra ID itself. */
static void
use_entra(struct search *s, enum azure_source source, const char *name)
{
    struct azure *a = s->a;
    char host[512] = AUTHORITY, url[sizeof host + 8], tenant[256] = "";

    a->source = source;
    a->source_name = name;
    need(s, "AZURE_TENANT_ID", tenant, sizeof tenant);
    need(s, "AZURE_CLIENT_ID", a->client_id, sizeof a->client_id);
    if (strpbrk(tenant, "/?#%") != NULL)
        refuse(s, "AZURE_TENANT_ID", "is not the ID or the domain of a tenant", NULL);
    take_word(s, "AZURE_AUTHORITY_HOST", variable("AZURE_AUTHORITY_HOST"), host,
              sizeof host);
    snprintf(url, sizeof url, "%s%s", strstr(host, "://") == NULL ? "https://" : "",
             host);
    tidy_url(s, "AZURE_AUTHORITY_HOST", url);
    if (strncmp(url, "https://", 8) != 0 && !http_url_is_loopback(url))
        refuse(s, "AZURE_AUTHORITY_HOST", "uses http to another machine", "use https");
    snprintf(a->token_url, sizeof a->token_url, "%s/%s/oauth2/v2.0/token", url, tenant);
}

static void
use_client_secret(struct search *s)
{
    use_entra(s, AZURE_CLIENT_SECRET, "a service principal's client secret");
    need(s, "AZURE_CLIENT_SECRET", s->a->secret, sizeof s->a->secret);
}

static void
use_workload_identity(struct search *s)
{
    static const char name[] = "AZURE_FEDERATED_TOKEN_FILE";

    use_entra(s, AZURE_WORKLOAD_IDENTITY, "workload identity");
    s->a->has_token_proxy = is_set("AZURE_KUBERNETES_TOKEN_PROXY");
    if (!is_set(name) ||
        !http_copy(variable(name), s->a->assertion_file, sizeof s->a->assertion_file))
        refuse(s, name, "does not name a file", "workload identity needs it");
}

static void
unsupported(struct search *s, const char *name)
{
    refuse(s, name, "asks for a kind of identity that t4 does not support",
           "use a client secret, workload identity, a key or a SAS");
}

static void
use_managed_identity(struct search *s)
{
    static const char instance[] = "AZURE_POD_IDENTITY_AUTHORITY_HOST";
    struct azure *a = s->a;
    char url[1024] = INSTANCE;

    take_word(s, "AZURE_CLIENT_ID", variable("AZURE_CLIENT_ID"), a->client_id,
              sizeof a->client_id);
    if (is_set("IDENTITY_SERVER_THUMBPRINT")) { /* Service Fabric */
        unsupported(s, "IDENTITY_SERVER_THUMBPRINT");
    } else if (is_set("IMDS_ENDPOINT") && !is_set("IDENTITY_HEADER")) { /* Azure Arc */
        unsupported(s, "IMDS_ENDPOINT");
    } else if (is_set("IDENTITY_ENDPOINT")) {
        a->source = AZURE_APP_SERVICE;
        a->source_name = "the app's managed identity";
        need(s, "IDENTITY_HEADER", a->secret, sizeof a->secret);
        need(s, "IDENTITY_ENDPOINT", a->token_url, sizeof a->token_url);
        tidy_url(s, "IDENTITY_ENDPOINT", a->token_url);
    } else if (is_set("MSI_ENDPOINT")) { /* Cloud Shell, Machine Learning */
        unsupported(s, "MSI_ENDPOINT");
    } else {
        a->source = AZURE_INSTANCE;
        a->source_name = "the machine's managed identity";
        take_word(s, instance, variable(instance), url, sizeof url);
        tidy_url(s, instance, url);
        snprintf(a->token_url, sizeof a->token_url, "%s/metadata/identity/oauth2/token",
                 url);
    }
}

static void
find_identity(struct search *s)
{
    static const char choice[] = "AZURE_TOKEN_CREDENTIALS";

    if (equals(choice, "EnvironmentCredential"))
        use_client_secret(s);
    else if (equals(choice, "WorkloadIdentityCredential"))
        use_workload_identity(s);
    else if (equals(choice, "ManagedIdentityCredential"))
        use_managed_identity(s);
    else if (is_set(choice) && !equals(choice, "prod"))
        unsupported(s, choice);
    else if (is_set("AZURE_CLIENT_SECRET"))
        use_client_secret(s);
    else if (is_set("AZURE_CLIENT_CERTIFICATE_PATH"))
        unsupported(s, "AZURE_CLIENT_CERTIFICATE_PATH");
    else if (is_set("AZURE_FEDERATED_TOKEN_FILE"))
        use_workload_identity(s);
    else
        use_managed_identity(s);
}

/* Returns the domain of the authority's cloud, or NULL if t4 does not know it. */
static const char *
suffix_of_authority(void)
{
    static const struct {
        const char *authority, *suffix;
    } clouds[] = {
        {AUTHORITY, PUBLIC_CLOUD},
        {"login.microsoft.com", PUBLIC_CLOUD},
        {"login.windows.net", PUBLIC_CLOUD},
        {"sts.windows.net", PUBLIC_CLOUD},
        {"login.microsoftonline.us", "core.usgovcloudapi.net"},
        {"login.usgovcloudapi.net", "core.usgovcloudapi.net"},
        {"login.chinacloudapi.cn", "core.chinacloudapi.cn"},
        {"login.partner.microsoftonline.cn", "core.chinacloudapi.cn"},
    };
    struct t4_slice host = variable("AZURE_AUTHORITY_HOST");

    for (size_t i = 0; i < sizeof clouds / sizeof clouds[0]; i++)
        if (host.len == 0 ||
            strcasestr((const char *)host.data, clouds[i].authority) != NULL)
            return clouds[i].suffix;
    return NULL;
}

t4_status
azure_find_credentials(struct azure *a, struct t4_call *call)
{
    static const char endpoint[] = "AZURE_STORAGE_SERVICE_ENDPOINT";
    const char *suffix = suffix_of_authority();
    struct search s = {a, call, T4_OK};

    snprintf(a->protocol, sizeof a->protocol, "https");
    snprintf(a->suffix, sizeof a->suffix, "%s", suffix != NULL ? suffix : PUBLIC_CLOUD);
    if (equals("AZURE_STORAGE_AUTH_MODE", "login") || !find_storage_secret(&s))
        find_identity(&s);
    if (a->endpoint[0] == '\0')
        take_word(&s, endpoint, variable(endpoint), a->endpoint, sizeof a->endpoint);
    if (a->endpoint[0] != '\0')
        tidy_url(&s, "the Blob service's endpoint", a->endpoint);
    /* A sovereign cloud's tokens must not go to the public cloud. */
    else if (suffix == NULL && a->source != AZURE_KEY && a->source != AZURE_SAS)
        refuse(&s, "AZURE_AUTHORITY_HOST",
               "names a cloud whose storage domain t4 does not know",
               "set azure.endpoint");
    return s.st;
}
