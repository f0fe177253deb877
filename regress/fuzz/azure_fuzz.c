/*
 * azure_fuzz.c - feeds the Azure plugin's parsers arbitrary connection strings, shared
 * access signatures, names, listings, errors and tokens.  Whatever they accept must be
 * safe in a URL, a header or a message.
 *
 * azure_fuzz [rounds [seed]] mutates valid texts; regress/unit/azure_test.c does so briefly.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "../../plugins/azure/parse.h"
#include "base/slice.h"
#include "damage.h"
#include "must.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

static struct {
    unsigned long connections, signatures, blobs, tokens;
} accepted;

static void
must_be_printable(const struct azure_refusal *why)
{
    MUST(strnlen(why->code, sizeof why->code) < sizeof why->code);
    MUST(strnlen(why->message, sizeof why->message) < sizeof why->message);
    MUST(strpbrk(why->code, "\r\n\033") == NULL &&
         strpbrk(why->message, "\r\n\033") == NULL);
}

static t4_status
on_blob(void *arg, struct t4_slice name, const struct t4_object_info *info)
{
    (void)arg;
    MUST(name.len > 0 && memchr(name.data, 0, name.len) == NULL);
    MUST(info->tag_length <= T4_TAG_MAX &&
         azure_is_word(slice_of(info->tag, info->tag_length)));
    MUST(memchr(info->tag, '"', info->tag_length) == NULL &&
         memchr(info->tag, '*', info->tag_length) == NULL);
    accepted.blobs++;
    return T4_OK;
}

static void
try_credentials(struct t4_slice text)
{
    static struct azure_sas sas;
    struct azure_connection c;

    if (azure_parse_connection(text, &c) == NULL) {
        MUST(azure_is_word(c.sas) || (azure_is_word(c.key) && azure_is_word(c.account)));
        MUST(c.endpoint.len == 0 || azure_is_word(c.endpoint));
        accepted.connections++;
    }
    if (azure_parse_sas(text, &sas)) {
        MUST(azure_is_word(http_slice(sas.query)) && strpbrk(sas.query, "?#") == NULL);
        MUST(sas.signature[0] != '\0' && strstr(sas.query, sas.signature) != NULL);
        accepted.signatures++;
    }
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct t4_slice text = {data, n};
    struct azure_page page = {0};
    struct http_bytes token = {0};
    struct azure_refusal why;
    int64_t refresh_in, seconds;
    t4_status st;

    xml_init();
    try_credentials(text);
    if (azure_wrong_name(text) == NULL)
        MUST(n > 0 && data[0] != '/' && memmem(data, n, "./", 2) == NULL &&
             memchr(data, '\\', n) == NULL);
    st = azure_parse_page(text, on_blob, NULL, &page);
    MUST((st == T4_OK || st == T4_E_CORRUPT) && page.marker.len <= AZURE_MAX_MARKER);
    http_bytes_free(&page.marker);
    azure_parse_error(text, &why);
    must_be_printable(&why);
    azure_parse_token_error(text, &why);
    must_be_printable(&why);
    if (azure_parse_token(text, 1000, &token, &seconds, &refresh_in)) {
        MUST(azure_is_word(http_bytes_slice(&token)) && seconds > 0 && seconds < 1000000);
        accepted.tokens++;
    }
    http_bytes_free(&token);
    return 0;
}

static inline void
azure_fuzz(unsigned long rounds, uint64_t seed)
{
    static const char *const seeds[] = {
        "DefaultEndpointsProtocol=https;AccountName=abc;AccountKey=a2V5Cg==;"
        "EndpointSuffix=x.invalid",
        "BlobEndpoint=https://x.invalid/; "
        "SharedAccessSignature=sv=2023-11-03&sig=a%2Bb%3D;",
        "UseDevelopmentStorage=true",
        "?sp=rcwdl&se=2030-01-01T00%3A00Z&sig=AbC%2F%2b123%3D&sr=c",
        "wal/a.b/\xc3\xa4/0001",
        "\xef\xbb\xbf<?xml version=\"1.0\" "
        "encoding=\"utf-8\"?><EnumerationResults><Blobs><Blob>"
        "<Name>a&amp;b</Name><Properties><Last-Modified>Sun, 06 Nov 1994 08:49:37 "
        "GMT</Last-Modified>"
        "<Etag>0x8D1</Etag><Content-Length>12</Content-Length></Properties></"
        "Blob><Blob><Name>d</Name>"
        "<Properties><ResourceType>directory</ResourceType></Properties></Blob></Blobs>"
        "<NextMarker>2!68!</NextMarker></EnumerationResults>",
        "<Error><Code>ServerBusy</Code><Message>Busy.\nRequestId:1</Message></Error>",
        "{\"access_token\":\"ey.J.0\",\"expires_in\":\"86399\",\"expires_on\":"
        "\"9223372036854775807\"}",
        "{\"access_token\":\"a\\u0041\",\"expires_on\":4600}",
        "{\"error\":\"invalid_client\",\"error_description\":\"AADSTS7000215:"
        "\\r\\n\\u001b\"}",
    };

    chance_state = seed;
    for (unsigned long i = 0; i < rounds; i++) {
        struct buffer text =
            damage(http_slice(seeds[chance(sizeof seeds / sizeof seeds[0])]));

        LLVMFuzzerTestOneInput(text.data, text.len);
        buffer_free(&text);
    }
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    azure_fuzz(argc > 1 ? strtoul(argv[1], NULL, 10) : 200000,
               argc > 2 ? strtoull(argv[2], NULL, 10) : 1);
    printf("accepted %lu connection strings, %lu signatures, %lu blobs, %lu tokens\n",
           accepted.connections, accepted.signatures, accepted.blobs, accepted.tokens);
    return 0;
}
#endif
