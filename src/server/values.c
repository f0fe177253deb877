/*
 * values.c - variables, and addresses.  See values.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/values.h"
#include "base/parse.h"

#include <arpa/inet.h>
#include <fnmatch.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/un.h>

bool
word_is_flag(const char *word)
{
    char c = word[0] == '-' ? word[1] : '\0';

    return c == '-' || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

const char *
environment_value(char *const *environment, const char *name)
{
    size_t n = strlen(name);

    for (; *environment != NULL; environment++) {
        if (strncmp(*environment, name, n) == 0 && (*environment)[n] == '=')
            return (*environment)[n + 1] != '\0' ? *environment + n + 1 : NULL;
    }
    return NULL;
}

bool
name_matches(const char *patterns, const char *name)
{
    while (patterns != NULL && *patterns != '\0') {
        size_t n = strcspn(patterns, " ");
        char one[64];

        /* Every command tries thousands of pairs, and most differ in their first letter. */
        if (*patterns == *name || strchr("*?[", *patterns) != nullptr) {
            snprintf(one, sizeof one, "%.*s", (int)n, patterns);
            if (fnmatch(one, name, 0) == 0)
                return true;
        }
        patterns += n + (patterns[n] == ' ');
    }
    return false;
}

void
print_wrapped(FILE *out, const char *text, int column, int indent)
{
    bool first = true;

    while (*text != '\0') {
        int n = (int)strcspn(text, " ");

        if (!first && column + 1 + n > 80) {
            fprintf(out, "\n%*s", indent, "");
            column = indent;
            first = true;
        }
        column += fprintf(out, "%s%.*s", first ? "" : " ", n, text);
        first = false;
        text += n;
        text += strspn(text, " ");
    }
    fputc('\n', out);
}

/* --- addresses ---------------------------------------------------------------------- */

/* Validates the host, and decides whether other machines can reach it. */
static const char *
classify_host(struct address *a, bool brackets)
{
    struct in_addr v4;
    struct in6_addr v6;

    if (brackets) {
        if (inet_pton(AF_INET6, a->host, &v6) != 1)
            return "has an invalid IPv6 address in brackets";
        a->is_wildcard = IN6_IS_ADDR_UNSPECIFIED(&v6);
        a->is_private = IN6_IS_ADDR_LOOPBACK(&v6) ||
                        (IN6_IS_ADDR_V4MAPPED(&v6) && v6.s6_addr[12] == 127);
        return NULL;
    }
    if (inet_pton(AF_INET, a->host, &v4) == 1) {
        a->is_wildcard = v4.s_addr == htonl(INADDR_ANY);
        a->is_private = ntohl(v4.s_addr) >> 24 == 127;
        return NULL;
    }
    if (a->host[strspn(a->host, "0123456789.")] == '\0')
        return "has an invalid IPv4 address";
    for (const char *p = a->host; *p != '\0'; p++) {
        if (!is_digit(*p) && !(*p >= 'a' && *p <= 'z') && !(*p >= 'A' && *p <= 'Z') &&
            *p != '.' && *p != '-' && *p != '_')
            return "has an invalid character in the host name";
    }
    a->is_private = strcmp(a->host, "localhost") == 0;
    return NULL;
}

static const char *
parse_unix(const char *path, struct address *out)
{
    struct sockaddr_un un;

    if (strncmp(path, "//", 2) == 0)
        path += 2;
    if (*path == '\0')
        return "has no path for the unix socket";
    if (strlen(path) >= sizeof un.sun_path)
        return "has a unix socket path longer than 107 bytes";
    snprintf(out->host, sizeof out->host, "%s", path);
    out->is_unix = out->is_private = true;
    return NULL;
}

const char *
address_parse(const char *text, struct address *out)
{
    const char *host = text, *end, *port;
    bool brackets = text[0] == '[';
    int64_t number;

    *out = (struct address){.fd = -1};
    if (strncmp(text, "unix:", 5) == 0)
        return parse_unix(text + 5, out);
    if (strncmp(text, "http://", 7) == 0 || strncmp(text, "https://", 8) == 0) {
        const char *why = address_parse(strchr(text, '/') + 2, out);

        out->https = text[4] == 's';
        out->http = !out->https;
        return why;
    }
    if (strstr(text, "://") != NULL)
        return "must begin with http://, https:// or unix://";
    if (brackets) {
        host++;
        end = strchr(host, ']');
        if (end == NULL || end[1] != ':')
            return "must have the form [IPv6]:port";
        port = end + 2;
    } else {
        end = strrchr(text, ':');
        if (end == NULL)
            return "has no port";
        if (memchr(text, ':', (size_t)(end - text)) != NULL)
            return "needs the IPv6 address in brackets";
        port = end + 1;
    }
    if (!is_digit(port[0]) || !value_parse_int(port, &number) || number < 1 ||
        number > 65535)
        return "needs a port from 1 to 65535";
    snprintf(out->port, sizeof out->port, "%d", (int)number);
    if ((size_t)(end - host) >= sizeof out->host)
        return "has a host name that is too long";
    if (end == host)
        snprintf(out->host, sizeof out->host, "0.0.0.0");
    else
        snprintf(out->host, sizeof out->host, "%.*s", (int)(end - host), host);
    return classify_host(out, brackets);
}

void
address_format(const struct address *a, char *out, size_t n)
{
    bool v6 = strchr(a->host, ':') != NULL;

    if (a->is_unix)
        snprintf(out, n, "unix:%s", a->host);
    else
        snprintf(out, n, "%s%s%s:%s", v6 ? "[" : "", a->host, v6 ? "]" : "", a->port);
}
