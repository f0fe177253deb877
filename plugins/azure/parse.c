/*
 * parse.c - reads connection strings, shared access signatures, names, listings, errors
 * and tokens.  See parse.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "parse.h"

#include <jansson.h>
#include <strings.h>

#define MAX_SEGMENTS 254 /* of a blob's name */
#define MAX_TOKEN_SECONDS (10 * 86400)

/* Every emulator has this account.  Microsoft publishes the key. */
#define EMULATOR_ACCOUNT "devstoreaccount1"
#define EMULATOR_KEY                                                                     \
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/"         \
    "KBHBeksoGMGw=="

/* Compares without case. */
static bool
is(struct t4_slice text, const char *word)
{
    return text.len == strlen(word) &&
           strncasecmp((const char *)text.data, word, text.len) == 0;
}

/* Returns what comes before the separator, and leaves in *rest what comes after it. */
static struct t4_slice
split(struct t4_slice *rest, char separator)
{
    struct t4_slice first = *rest;
    const uint8_t *at = rest->len > 0 ? memchr(rest->data, separator, rest->len) : NULL;

    rest->len = 0;
    if (at != NULL) {
        *rest = (struct t4_slice){at + 1, first.len - (size_t)(at + 1 - first.data)};
        first.len = (size_t)(at - first.data);
    }
    return first;
}

bool
azure_is_word(struct t4_slice text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] <= ' ' || text.data[i] >= 0x7f)
            return false;
    return text.len > 0;
}

/* --- credentials -------------------------------------------------------------------- */

const char *
azure_parse_connection(struct t4_slice text, struct azure_connection *out)
{
    struct t4_slice emulator = {0};
    const struct {
        const char *name;
        struct t4_slice *value;
    } parts[] = {
        {"AccountName", &out->account},
        {"AccountKey", &out->key},
        {"SharedAccessSignature", &out->sas},
        {"BlobEndpoint", &out->endpoint},
        {"DefaultEndpointsProtocol", &out->protocol},
        {"EndpointSuffix", &out->suffix},
        {"UseDevelopmentStorage", &emulator},
    };

    *out = (struct azure_connection){0};
    while (text.len > 0) {
        struct t4_slice value = http_trim(split(&text, ';')), name;

        if (value.len == 0)
            continue;
        name = http_trim(split(&value, '='));
        value = http_trim(value);
        if (!azure_is_word(name) || !azure_is_word(value))
            return "a part is not of the form Name=value";
        /* Other names belong to other services, such as QueueEndpoint. */
        for (size_t i = 0; i < sizeof parts / sizeof parts[0]; i++) {
            if (!is(name, parts[i].name))
                continue;
            if (parts[i].value->len > 0)
                return "a name occurs twice";
            *parts[i].value = value;
        }
    }
    if (is(emulator, "true"))
        *out = (struct azure_connection){
            .account = http_slice(EMULATOR_ACCOUNT),
            .key = http_slice(EMULATOR_KEY),
            .endpoint = http_slice("http://127.0.0.1:10000/" EMULATOR_ACCOUNT),
        };
    if (out->key.len == 0 && out->sas.len == 0)
        return "it has neither AccountKey nor SharedAccessSignature";
    if (out->key.len > 0 && out->account.len == 0)
        return "it has an AccountKey but no AccountName";
    if (out->protocol.len > 0 && !is(out->protocol, "https") &&
        !is(out->protocol, "http"))
        return "DefaultEndpointsProtocol is neither https nor http";
    return NULL;
}

/* A SAS may leave out the seconds, or the whole time of day.  0: invalid. */
static int64_t
sas_time(struct t4_slice value)
{
    char text[64], whole[] = "0000-00-00T00:00:00Z";
    size_t n =
        http_copy(value, text, sizeof text) ? http_decode(text, value.len) : SIZE_MAX;

    if (n == SIZE_MAX)
        return 0;
    if (n != 10 && !(n == 17 && text[16] == 'Z'))
        return http_parse_timestamp((struct t4_slice){(const uint8_t *)text, n});
    memcpy(whole, text, n == 10 ? 10 : 16);
    return http_parse_timestamp(http_slice(whole));
}

bool
azure_parse_sas(struct t4_slice text, struct azure_sas *out)
{
    size_t n;

    if (text.len > 0 && text.data[0] == '?')
        text = (struct t4_slice){text.data + 1, text.len - 1};
    if (!azure_is_word(text) || !http_copy(text, out->query, sizeof out->query) ||
        strpbrk(out->query, "?#") != NULL)
        return false;
    out->signature[0] = '\0';
    out->end_ms = 0;
    while (text.len > 0) {
        struct t4_slice value = split(&text, '&'), name = split(&value, '=');
        /* A user delegation SAS also ends with its key. */
        int64_t end_ms = is(name, "se") || is(name, "ske") ? sas_time(value) : 0;

        if (end_ms > 0 && (out->end_ms == 0 || end_ms < out->end_ms))
            out->end_ms = end_ms;
        if (is(name, "sig"))
            http_copy(value, out->signature, sizeof out->signature);
    }
    memcpy(out->decoded, out->signature, sizeof out->decoded);
    n = http_decode(out->decoded, strlen(out->decoded));
    if (n == 0 || n == SIZE_MAX)
        return false;
    out->decoded[n] = '\0';
    return true;
}

/* --- names and tags ----------------------------------------------------------------- */

const char *
azure_wrong_name(struct t4_slice name)
{
    unsigned segments = 0;

    if (name.len == 0 || name.len > AZURE_MAX_NAME)
        return "prefix and key must have 1 to 1,024 bytes together";
    for (size_t i = 0; i <= name.len; i++) {
        uint8_t c = i < name.len ? name.data[i] : '/';
        uint8_t before = i > 0 ? name.data[i - 1] : '/';

        /* The service would store these under another name. */
        if (c == '\\')
            return "a blob's name cannot contain a backslash";
        if (c == '/' && (before == '/' || before == '.'))
            return "a segment of a blob's name cannot be empty or end with a dot";
        if (c == '/' && ++segments > MAX_SEGMENTS)
            return "a blob's name has at most 254 segments";
        /* U+E000 to U+FFFF have another place in the order of UTF-16 than in ours. */
        if (c < ' ' || c == 0x7f || (before == 0xc2 && c < 0xa0) || c == 0xee ||
            c == 0xef)
            return "a blob's name cannot contain control characters or U+E000 to U+FFFF";
    }
    return NULL;
}

bool
azure_parse_tag(struct t4_slice text, struct t4_object_info *info)
{
    if (text.len >= 2 && text.data[0] == '"' && text.data[text.len - 1] == '"')
        text = (struct t4_slice){text.data + 1, text.len - 2};
    if (!azure_is_word(text) || text.len > T4_TAG_MAX)
        return false;
    /* In If-Match, these would make it match other tags. */
    for (size_t i = 0; i < text.len; i++)
        if (strchr("\"*,", text.data[i]) != NULL)
            return false;
    memcpy(info->tag, text.data, text.len);
    info->tag_length = (uint32_t)text.len;
    return true;
}

/* --- listings ----------------------------------------------------------------------- */

struct page_reader {
    struct azure_page *page;
    t4_list_fn *fn;
    void *arg;
    t4_status st;
    bool has_blobs, has_marker;
    struct entry {
        struct t4_object_info info;
        bool has_length, is_directory;
    } entry;
    struct http_bytes name; /* of that entry */
};

static bool
keep(struct page_reader *r, struct http_bytes *to, struct t4_slice text)
{
    if (to->len > 0) /* the element occurs twice */
        return false;
    if (!http_bytes_add(to, text.data, text.len))
        r->st = T4_E_NOMEM;
    return r->st == T4_OK;
}

static bool
end_entry(struct page_reader *r)
{
    struct entry *e = &r->entry;

    r->page->has_entries = true;
    if (!e->is_directory) {
        if (r->name.len == 0 || !e->has_length || e->info.tag_length == 0)
            return false;
        e->info.size = sizeof e->info;
        r->st = r->fn(r->arg, http_bytes_slice(&r->name), &e->info);
    }
    *e = (struct entry){0};
    r->name.len = 0;
    return r->st == T4_OK;
}

static bool
page_element(void *arg, const char *path, struct t4_slice text)
{
    static const char blob[] = "EnumerationResults/Blobs/Blob";
    struct page_reader *r = arg;
    struct entry *e = &r->entry;

    if (strcmp(path, "EnumerationResults/NextMarker") == 0) {
        r->has_marker = true;
        return text.len <= AZURE_MAX_MARKER && keep(r, &r->page->marker, text);
    }
    if (strcmp(path, "EnumerationResults/Blobs") == 0)
        r->has_blobs = true;
    if (strncmp(path, blob, sizeof blob - 1) != 0)
        return true;
    path += sizeof blob - 1;
    if (*path == '\0')
        return end_entry(r);
    if (strcmp(path, "/Name") == 0)
        return keep(r, &r->name, text);
    if (strcmp(path, "/Properties/Etag") == 0)
        return azure_parse_tag(text, &e->info);
    if (strcmp(path, "/Properties/Content-Length") == 0)
        e->has_length = http_number(text, &e->info.length);
    if (strcmp(path, "/Properties/Last-Modified") == 0)
        e->info.modified_ms = http_parse_date(text);
    if (strcmp(path, "/Properties/ResourceType") == 0) {
        r->page->hierarchical = true;
        e->is_directory = is(text, "directory");
    }
    return true;
}

t4_status
azure_parse_page(struct t4_slice text, t4_list_fn *fn, void *arg, struct azure_page *out)
{
    struct page_reader r = {.page = out, .fn = fn, .arg = arg};
    t4_status st = xml_walk(text, page_element, &r);

    http_bytes_free(&r.name);
    if (r.st != T4_OK)
        return r.st;
    /* Some other document must not look like an empty container. */
    return st == T4_OK && !r.has_blobs && !r.has_marker ? T4_E_CORRUPT : st;
}

/* --- errors and tokens -------------------------------------------------------------- */

/* Leaves out AuthenticationErrorDetail, which quotes signatures. */
static bool
error_element(void *arg, const char *path, struct t4_slice text)
{
    struct azure_refusal *out = arg;

    if (strcmp(path, "Error/Code") == 0)
        http_printable(text, out->code, sizeof out->code);
    if (strcmp(path, "Error/Message") == 0)
        http_printable(text, out->message, sizeof out->message);
    return true;
}

void
azure_parse_error(struct t4_slice xml, struct azure_refusal *out)
{
    *out = (struct azure_refusal){0};
    xml_walk(xml, error_element, out);
}

/* Returns a member that is a string, or "". */
static struct t4_slice
text_of(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));

    return http_slice(text != NULL ? text : "");
}

/* Returns a member that is a number or a string of digits, or 0. */
static int64_t
number_of(const json_t *object, const char *name)
{
    int64_t number = json_integer_value(json_object_get(object, name));
    uint64_t digits;

    if (http_number(text_of(object, name), &digits) && digits <= INT64_MAX)
        return (int64_t)digits;
    return number > 0 ? number : 0;
}

void
azure_parse_token_error(struct t4_slice json, struct azure_refusal *out)
{
    json_t *root = json_loadb((const char *)json.data, json.len, 0, NULL);
    struct t4_slice message = text_of(root, "error_description");

    http_printable(text_of(root, "error"), out->code, sizeof out->code);
    http_printable(message.len > 0 ? message : text_of(root, "message"), out->message,
                   sizeof out->message);
    json_decref(root);
}

bool
azure_parse_token(struct t4_slice json, int64_t now, struct http_bytes *token,
                  int64_t *seconds, int64_t *refresh_in)
{
    json_t *root = json_loadb((const char *)json.data, json.len, 0, NULL);
    struct t4_slice word = text_of(root, "access_token");
    bool good;

    *refresh_in = number_of(root, "refresh_in");
    *seconds = number_of(root, "expires_in");
    if (*seconds == 0) /* App Service only says when it ends */
        *seconds = number_of(root, "expires_on") - now;
    if (*seconds > MAX_TOKEN_SECONDS)
        *seconds = MAX_TOKEN_SECONDS;
    good = *seconds > 0 && azure_is_word(word) && word.len <= AZURE_MAX_TOKEN &&
           http_bytes_add(token, word.data, word.len);
    json_decref(root);
    return good;
}
