/*
 * keyfile_fuzz.c - the files of t4 apply and the content of its request, on any bytes.
 *
 * Whatever is accepted must come back unchanged from YAML, from JSON and from the wire.  So
 * must the input itself, as a name and as a value.
 *
 * Build it with libFuzzer, or with -DFUZZ_ALONE and run: keyfile_fuzz [rounds [seed]]
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "api/keyfile/keyfile.h"
#include "base/encode.h"
#include "damage.h"
#include "format/travel/content.h"
#include "must.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

static struct keyfile *
empty_file(void)
{
    struct keyfile *k;

    MUST(keyfile_new(slice_str("p/"), &k, &(struct error){}) == T4_OK);
    return k;
}

static struct keyfile *
parse(struct t4_slice text, enum keyfile_form form)
{
    FILE *in = fmemopen((void *)(uintptr_t)text.data, text.len, "r");
    struct keyfile *k = empty_file();
    struct error error = {};
    t4_status status;

    MUST(in != NULL);
    status = keyfile_read(k, in, "the input", form, &error);
    fclose(in);
    if (status == T4_OK)
        return k;
    MUST(strstr(error.message, "line") != NULL);
    keyfile_free(k);
    return NULL;
}

static void
must_hold(struct t4_slice content, const struct keyfile *k)
{
    struct byte_reader r = reader_of(content);
    const struct keyfile_pair *pair;
    t4_kv kv;

    MUST(content.len <= k->bytes);
    MUST(content_check(content, k->prefix, slice_str("p0"), &(struct error){}) == T4_OK);
    EACH (pair, k->pairs)
        MUST(content_next(&r, &kv) && slice_equal(kv.value, pair->value) &&
             slice_equal(slice_of(kv.key.data + 2, kv.key.len - 2), pair->name));
    MUST(!content_next(&r, &kv) && !r.bad);
}

static void
try_content(struct t4_slice content)
{
    struct byte_reader r = reader_of(content);
    t4_kv kv;

    if (content_check(content, slice_str("p/"), slice_str("p0"), &(struct error){}) !=
        T4_OK)
        return;
    while (content_next(&r, &kv))
        MUST(slice_has_prefix(kv.key, slice_str("p/")));
    MUST(!r.bad);
}

static void
round_trip(const struct keyfile *k)
{
    for (enum keyfile_form form = KEYFILE_YAML; form <= KEYFILE_JSON; form++) {
        struct buffer text = {}, content = {}, damaged;
        struct keyfile *again;

        if (keyfile_write(&text, k, form, &(struct error){}) != T4_OK) {
            MUST(form == KEYFILE_JSON);
            buffer_free(&text);
            continue;
        }
        MUST((again = parse(buffer_slice(&text), form)) != NULL);
        keyfile_encode(&content, again);
        must_hold(buffer_slice(&content), k);
        damaged = damage(buffer_slice(&content));
        try_content(buffer_slice(&damaged));
        keyfile_free(again);
        buffer_free(&damaged);
        buffer_free(&content);
        buffer_free(&text);
    }
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct t4_slice input = slice_of(data, n);
    struct keyfile *k = n > 0 ? parse(input, KEYFILE_EITHER) : NULL;

    try_content(input);
    if (k != NULL)
        round_trip(k);
    keyfile_free(k);
    k = empty_file();
    if (keyfile_add(k, (struct keyfile_pair){input, input, 0}, &(struct error){}) ==
        T4_OK)
        round_trip(k);
    keyfile_free(k);
    return 0;
}

static int
keyfile_fuzz(unsigned long rounds, uint64_t seed)
{
    static const char *const samples[] = {
        "a: &x\n  b: 010\n  c: !!binary /w==\nd:\n  <<: [*x, {e: 'f'}]\n  b: |+\n    "
        "g\n\n",
        "%YAML 1.1\n---\n? \"a\\u2028\"\n: &s >-\n  b\n  c\n*s : {$base64: "
        "aGk=}\n...\n---\n",
        "{\"a\": {\"b\": 1.10, \"\": true}, \"c\\u0000\": \"\\ud83d\\ude00\",\n"
        "\"d\": {\"$base64\": \"/w==\"}}"};
    static const char *const pieces[] = {
        "a",    " ",   "\n",  "\r",       "\t",     "#",       ": ",
        "- ",   "---", "...", "'",        "\"",     "\\",      "<<",
        "null", "~",   "/",   "\xff",     "%",      "$base64", "\x7f",
        "é",    "😀",   "|",   "\xc2\x85", "\u2028", "\ufeff",  "\u00a0"};

    chance_state = seed;
    for (unsigned long i = 0; i < rounds; i++) {
        struct t4_slice sample = slice_str(samples[i % 3]);
        struct buffer input = damage(sample);
        struct keyfile *k = i < 3 ? parse(sample, KEYFILE_EITHER) : NULL;

        MUST(i >= 3 || k != NULL);
        keyfile_free(k);
        LLVMFuzzerTestOneInput(input.data, input.len);
        input.len = 0;
        for (uint64_t n = chance(7); n > 0; n--)
            buffer_append_text(&input, pieces[chance(sizeof pieces / sizeof pieces[0])]);
        LLVMFuzzerTestOneInput(input.data, input.len);
        buffer_free(&input);
    }
    return 0;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    return keyfile_fuzz(argc > 1 ? strtoul(argv[1], NULL, 10) : 100000,
                        argc > 2 ? strtoull(argv[2], NULL, 10) : 1);
}
#endif
