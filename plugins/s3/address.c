/*
 * address.c - from s3://bucket/prefix, a region and an endpoint to hosts and paths.
 *
 * Entry points: address_parse(), address_endpoint(), address_domain(), address_container().
 * Pure; any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "address.h"

#include <stdio.h>
#include <string.h>

#include <curl/curl.h>

#define SCHEME "s3://"

static bool
is_bucket(const char *name, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        char c = name[i];
        bool alphanumeric =
            (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');

        /* AWS allows fewer characters, but other stores have older names. */
        if (!alphanumeric && (i == 0 || (c != '-' && c != '.' && c != '_')))
            return false;
    }
    return n >= 3 && n <= 255;
}

static const char *
parse_url(struct t4_slice url, struct address *out, const char **hint)
{
    const char *p = (const char *)url.data + sizeof SCHEME - 1;
    const char *end = (const char *)url.data + url.len, *slash;

    *hint = "use s3://bucket/prefix";
    if (url.len < sizeof SCHEME - 1 || memcmp(url.data, SCHEME, sizeof SCHEME - 1) != 0)
        return "not a URL of an S3 store";
    slash = memchr(p, '/', (size_t)(end - p));
    if (slash == NULL)
        slash = end;
    if (!is_bucket(p, (size_t)(slash - p)))
        return "the name of the bucket is invalid";
    http_copy(text_slice(p, (size_t)(slash - p)), out->bucket, sizeof out->bucket);
    p = slash;
    while (p < end && *p == '/')
        p++;
    while (end > p && end[-1] == '/')
        end--;
    if (!text_is_plain(text_slice(p, (size_t)(end - p))))
        return "the prefix is not UTF-8, or has control characters";
    if (memchr(p, '?', (size_t)(end - p)) != NULL ||
        memchr(p, '#', (size_t)(end - p)) != NULL) {
        *hint = "use settings such as s3.region instead of URL parameters";
        return "the prefix contains '?' or '#'";
    }
    *hint = "use a shorter prefix: it counts towards the 1,024 bytes of a key";
    if ((size_t)(end - p) > ADDRESS_KEY_MOST / 2)
        return "the prefix is longer than 512 bytes";
    if (end > p)
        snprintf(out->root, sizeof out->root, "%.*s/", (int)(end - p), p);
    out->root_length = strlen(out->root);
    return NULL;
}

/* Is it this host, with any port? */
static bool
is_host(const char *authority, const char *host)
{
    size_t n = strlen(host);

    return strncmp(authority, host, n) == 0 &&
           (authority[n] == '\0' || authority[n] == ':');
}

static void
set_origin(struct address *out, const char *authority)
{
    snprintf(out->authority, sizeof out->authority, "%.511s", authority);
    snprintf(out->origin, sizeof out->origin, "%s://%.511s",
             out->encrypted ? "https" : "http", authority);
}

/* Copies host and port as the Host header has them: without the default port. */
static bool
read_authority(const char *endpoint, char *out, size_t room)
{
    CURLU *url = curl_url();
    char *host = NULL, *port = NULL;
    bool is_valid = curl_url_set(url, CURLUPART_URL, endpoint, 0) == CURLUE_OK &&
                    curl_url_get(url, CURLUPART_HOST, &host, 0) == CURLUE_OK &&
                    curl_url_get(url, CURLUPART_PORT, &port, CURLU_NO_DEFAULT_PORT) !=
                        CURLUE_OUT_OF_MEMORY &&
                    snprintf(out, room, "%s%s%s", host, port != NULL ? ":" : "",
                             port != NULL ? port : "") < (int)room;

    curl_free(host);
    curl_free(port);
    curl_url_cleanup(url);
    return is_valid;
}

const char *
address_endpoint(const char *endpoint, struct address *out, const char **hint)
{
    const char *p = endpoint, *end;
    char host[200];
    size_t n, path;

    memset(out, 0, sizeof *out);
    *hint = "use https://host or http://host:port as s3.endpoint";
    if (strncmp(p, "https://", 8) == 0) {
        out->encrypted = true;
        p += 8;
    } else if (strncmp(p, "http://", 7) == 0) {
        p += 7;
    } else {
        return "the endpoint does not begin with https:// or http://";
    }
    if (strchr(p, '@') != NULL)
        return "the endpoint contains a user name";
    n = strcspn(p, "/");
    if (strpbrk(p + n, "?# %") != NULL || !text_is_plain(http_slice(p + n)))
        return "the endpoint has an invalid path";
    /* libcurl would skip a third slash, and drop a query or an IPv6 zone. */
    if (n == 0 || strpbrk(p, "?#%") != NULL ||
        !read_authority(endpoint, host, sizeof host))
        return "the endpoint has no valid host";
    end = p + n;
    for (path = strlen(end); path > 0 && end[path - 1] == '/';)
        path--;
    if (path > 200)
        return "the endpoint has an invalid path";
    snprintf(out->path, sizeof out->path, "%.*s", (int)path, end);
    set_origin(out, host);
    out->loopback =
        is_host(out->authority, "localhost") || is_host(out->authority, "[::1]") ||
        (strncmp(out->authority, "127.", 4) == 0 &&
         strspn(out->authority, "0123456789.") == strcspn(out->authority, ":"));
    return NULL;
}

/*
 * --- AWS's own hosts -------------------------------------------------------------------
 */

const char *
address_domain(const char *region)
{
    static const struct {
        const char *start, *domain;
    } partitions[] = {
        {"cn-", "amazonaws.com.cn"},    {"eusc-", "amazonaws.eu"},
        {"us-iso-", "c2s.ic.gov"},      {"us-isob-", "sc2s.sgov.gov"},
        {"us-isof-", "csp.hci.ic.gov"}, {"eu-isoe-", "cloud.adc-e.uk"},
    };

    for (size_t i = 0; i < sizeof partitions / sizeof partitions[0]; i++)
        if (strncmp(region, partitions[i].start, strlen(partitions[i].start)) == 0)
            return partitions[i].domain;
    return "amazonaws.com"; /* also for GovCloud */
}

const char *
address_container(const char *relative, const char *full, char out[ADDRESS_URL_ROOM])
{
    static const char *const hosts[] = {"169.254.170.2", "169.254.170.23",
                                        "[fd00:ec2::23]"};
    const char *rest = relative[0] != '\0' ? relative : full, *host, *hint;
    char origin[ADDRESS_URL_ROOM];
    struct address a;

    if (relative[0] != '\0' && relative[0] != '/')
        return "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI does not begin with /";
    if (strlen(rest) >= ADDRESS_URL_ROOM - 32 || strchr(rest, ' ') != NULL ||
        !text_is_plain(text_slice(rest, strlen(rest))))
        return "the URL of a container's credentials is too long or invalid";
    snprintf(out, ADDRESS_URL_ROOM, "%s%s",
             relative[0] != '\0' ? "http://169.254.170.2" : "", rest);
    if (relative[0] != '\0')
        return NULL;
    /* Only the host is checked here: path and query are sent unchanged. */
    host = strstr(full, "://");
    snprintf(origin, sizeof origin, "%.*s",
             host != NULL ? (int)(host + 3 + strcspn(host + 3, "/?#") - full) : 0, full);
    if (address_endpoint(origin, &a, &hint) != NULL)
        return "AWS_CONTAINER_CREDENTIALS_FULL_URI is not a URL with http or https";
    for (size_t i = 0; i < sizeof hosts / sizeof hosts[0]; i++)
        if (is_host(a.authority, hosts[i]))
            return NULL;
    return a.encrypted || a.loopback
               ? NULL
               : "AWS_CONTAINER_CREDENTIALS_FULL_URI uses http to another machine";
}

/*
 * Can a signature contain it?  With AWS's own endpoint, it also becomes part of a host
 * name.
 */
static bool
is_region(const char *region, bool own_endpoint)
{
    size_t n = strlen(region);

    for (size_t i = 0; i < n; i++)
        if (own_endpoint
                ? region[i] <= ' ' || region[i] > '~' || strchr("/,=", region[i]) != NULL
                : strchr("abcdefghijklmnopqrstuvwxyz0123456789-", region[i]) == NULL)
            return false;
    return n > 0 && n < 64 &&
           (own_endpoint || (region[0] != '-' && region[n - 1] != '-'));
}

/*
 * --- the whole address
 * ------------------------------------------------------------------
 */

const char *
address_parse(struct t4_slice url, const char *endpoint, const char *region,
              enum address_style style, struct address *out, const char **hint)
{
    char own[160], host[800];
    const char *wrong;
    size_t used;

    memset(out, 0, sizeof *out);
    *hint = "for example us-east-1";
    if (!is_region(region, endpoint[0] != '\0'))
        return "s3.region is not the name of a region";
    snprintf(own, sizeof own, "https://s3.%s.%s", region, address_domain(region));
    wrong = address_endpoint(endpoint[0] != '\0' ? endpoint : own, out, hint);
    if (wrong == NULL)
        wrong = parse_url(url, out, hint);
    if (wrong != NULL)
        return wrong;
    /* A certificate for *.host does not cover a bucket with dots in its name. */
    if (style == ADDRESS_AUTO)
        style = endpoint[0] != '\0' || strchr(out->bucket, '.') != NULL ? ADDRESS_PATH
                                                                        : ADDRESS_HOST;
    if (style == ADDRESS_PATH) {
        used = strlen(out->path);
        snprintf(out->path + used, sizeof out->path - used, "/%s", out->bucket);
    } else {
        snprintf(host, sizeof host, "%s.%s", out->bucket, out->authority);
        set_origin(out, host);
    }
    *hint = NULL;
    return NULL;
}
