/*
 * servers.c - see servers.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/servers.h"

#include <stdio.h>

#include "format/text.h"

#define KIND "t4-servers"
#define ADDRESSES_KIND "t4-addresses"
#define FORMAT 1
#define FORMAT_ANNOUNCED 2
#define FORMAT_URLS 3

static const struct text_line list_lines[] = {
    TEXT_LINE("version", TEXT_NUMBER, struct server_list, version),
    TEXT_LINE("listed", TEXT_NUMBER, struct server_list, n),
    TEXT_LINE("removed", TEXT_NUMBER, struct server_list, n_removed),
};

static const struct text_line server_lines[] = {
    TEXT_LINE("server", TEXT_ID, struct listed_server, id),
    TEXT_LINE("name", TEXT_SENTENCE, struct listed_server, name),
    TEXT_LINE("host", TEXT_SENTENCE, struct listed_server, host),
    TEXT_LINE("port", TEXT_SENTENCE, struct listed_server, port),
    TEXT_LINE("client-urls", TEXT_SENTENCE, struct listed_server, client_urls),
    TEXT_LINE("fingerprint", TEXT_DIGEST, struct listed_server, fingerprint),
    TEXT_LINE("replica", TEXT_NUMBER, struct listed_server, is_replica),
    TEXT_LINE("promoted", TEXT_NUMBER, struct listed_server, was_promoted),
};

static const struct text_line joined_lines[] = {
    TEXT_LINE("announced-as", TEXT_ID, struct listed_server, announced_id),
    TEXT_LINE("was-learner", TEXT_NUMBER, struct listed_server, was_learner),
};

static const struct text_line url_lines[] = {
    TEXT_LINE("listed-urls", TEXT_SENTENCE, struct listed_server, peer_urls),
};

static const struct text_line announced_lines[] = {
    TEXT_LINE("announced", TEXT_ID, struct announced_server, id),
    TEXT_LINE("peer-urls", TEXT_SENTENCE, struct announced_server, peer_urls),
    TEXT_LINE("learner", TEXT_NUMBER, struct announced_server, is_learner),
};

static const struct text_line address_lines[] = {
    TEXT_LINE("server", TEXT_ID, struct listed_server, id),
    TEXT_LINE("ip", TEXT_SENTENCE, struct listed_server, numeric.ip),
    TEXT_LINE("port", TEXT_SENTENCE, struct listed_server, numeric.port),
};

static unsigned
format_of(const struct server_list *list)
{
    for (uint32_t i = 0; i < list->n; i++)
        if (list->server[i].peer_urls[0] != '\0')
            return FORMAT_URLS;
    for (uint32_t i = 0; i < list->n; i++)
        if (list->server[i].announced_id != 0 || list->server[i].was_learner)
            return FORMAT_ANNOUNCED;
    return list->n_announced > 0 ? FORMAT_ANNOUNCED : FORMAT;
}

void
servers_encode(struct buffer *out, const struct server_list *list)
{
    unsigned format = format_of(list);

    text_begin(out, KIND, format);
    TEXT_LINES(out, list_lines, list);
    for (uint32_t i = 0; i < list->n; i++) {
        TEXT_LINES(out, server_lines, &list->server[i]);
        if (format >= FORMAT_ANNOUNCED)
            TEXT_LINES(out, joined_lines, &list->server[i]);
        if (format >= FORMAT_URLS)
            TEXT_LINES(out, url_lines, &list->server[i]);
    }
    for (uint32_t i = 0; i < list->n_removed; i++)
        text_hex(out, "removed-server", list->removed[i]);
    for (uint32_t i = 0; i < list->n_announced; i++)
        TEXT_LINES(out, announced_lines, &list->announced[i]);
    text_end(out);
}

t4_status
servers_decode(struct t4_slice text, struct server_list *out)
{
    struct text_reader r;
    unsigned format;

    memset(out, 0, sizeof *out);
    if (!text_open(&r, text, KIND, &format) || format < FORMAT)
        return T4_E_CORRUPT;
    if (format > FORMAT_URLS)
        return T4_E_UNSUPPORTED;
    TEXT_READ_LINES(&r, list_lines, out);
    if (out->n > SERVERS_MAX || out->n_removed > SERVERS_REMOVED_MAX)
        return T4_E_CORRUPT;
    for (uint32_t i = 0; i < out->n; i++) {
        TEXT_READ_LINES(&r, server_lines, &out->server[i]);
        if (format >= FORMAT_ANNOUNCED)
            TEXT_READ_LINES(&r, joined_lines, &out->server[i]);
        if (format >= FORMAT_URLS)
            TEXT_READ_LINES(&r, url_lines, &out->server[i]);
    }
    for (uint32_t i = 0; i < out->n_removed; i++)
        out->removed[i] = text_read_hex(&r, "removed-server");
    while (!r.bad && r.next != r.end && out->n_announced < SERVERS_MAX)
        TEXT_READ_LINES(&r, announced_lines, &out->announced[out->n_announced++]);
    return text_close(&r) && format == format_of(out) ? T4_OK : T4_E_CORRUPT;
}

void
addresses_encode(struct buffer *out, const struct server_list *list)
{
    text_begin(out, ADDRESSES_KIND, FORMAT);
    for (uint32_t i = 0; i < list->n; i++)
        if (list->server[i].numeric.ip[0] != '\0')
            TEXT_LINES(out, address_lines, &list->server[i]);
    text_end(out);
}

t4_status
addresses_decode(struct t4_slice text, struct server_list *out)
{
    struct text_reader r;
    unsigned format;

    memset(out, 0, sizeof *out);
    if (!text_open(&r, text, ADDRESSES_KIND, &format) || format != FORMAT)
        return T4_E_CORRUPT;
    while (!r.bad && r.next != r.end && out->n < SERVERS_MAX)
        TEXT_READ_LINES(&r, address_lines, &out->server[out->n++]);
    return text_close(&r) ? T4_OK : T4_E_CORRUPT;
}

void
servers_plain_url(const struct listed_server *s, char out[PEER_URLS_BYTES])
{
    bool v6 = strchr(s->host, ':') != NULL;

    snprintf(out, PEER_URLS_BYTES, "https://%s%.255s%s:%.7s", v6 ? "[" : "", s->host,
             v6 ? "]" : "", s->port);
}

void
servers_set_urls(struct listed_server *s, const char *urls)
{
    servers_plain_url(s, s->peer_urls);
    if (strcmp(s->peer_urls, urls) == 0 || strlen(urls) >= sizeof s->peer_urls)
        urls = "";
    snprintf(s->peer_urls, sizeof s->peer_urls, "%s", urls);
}

struct listed_server *
servers_find(struct server_list *list, uint64_t id)
{
    for (uint32_t i = 0; i < list->n; i++)
        if (list->server[i].id == id)
            return &list->server[i];
    return NULL;
}
