/*
 * decoded_fuzz.c - arbitrary values for the diff by field, and for the YAML writer.
 *
 * Two values must differ in a field exactly if they are different JSON, and YAML must be
 * readable.
 *
 * Build it with libFuzzer, or with -DFUZZ_ALONE and run: decoded_fuzz [rounds [seed]]
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <jansson.h>
#include <yaml.h>

#include "api/decoded/decoded.h"
#include "damage.h"
#include "must.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

static const char *const samples[] = {
    "{\"a\":[{\"name\":\"x\",\"v\":[1,2,2]},{\"name\":\"y\"},{\"name\":7}],\"a.b\":{}}",
    "[[], [[1], [1, 2]], {\"id\":1,\"id\":2}, null, \"\\u0000\\ud83d\\ude00\\u2028\"]",
    "{\"a9\":\"1:20\",\"a10\":\"0x1F\",\"\":\" a\\nb \\n\\n\",\"t\":\"2024-1-2T3:4:5Z\"}",
    "[18446744073709551615,1e21,-1.5e-7,1234567.5,\"1e3\",\"- a\",\"y\"]",
};
#define N_SAMPLES (sizeof samples / sizeof samples[0])

static void
check_yaml(struct t4_slice json)
{
    struct buffer text = {0};
    yaml_document_t document;
    yaml_parser_t parser;

    decoded_append_yaml(&text, json);
    MUST(yaml_parser_initialize(&parser));
    yaml_parser_set_input_string(&parser, text.data, text.len);
    MUST(text.len <= 16 * json.len + 4096);
    /* libyaml refuses a few things in JSON, such as surrogate pairs. */
    if (yaml_parser_load(&parser, &document))
        yaml_document_delete(&document);
    else
        MUST(slice_has_prefix(buffer_slice(&text), json));
    yaml_parser_delete(&parser);
    buffer_free(&text);
}

static json_t *
load(struct t4_slice text)
{
    return json_loadb((const char *)text.data, text.len, JSON_ALLOW_NUL, NULL);
}

/* jansson cannot read all of them, and takes 1.0 and 1.00 for the same. */
static void
check_verdict(struct t4_slice before, struct t4_slice after,
              const struct field_diff *diff)
{
    json_t *a = load(before), *b = load(after);

    MUST(a == NULL || b == NULL || json_equal(a, b) || diff->n > 0);
    MUST(diff->n == 0 || !slice_equal(before, after));
    json_decref(a);
    json_decref(b);
}

static bool
try_input(struct t4_slice before, struct t4_slice after)
{
    const struct decoder decoder = {0};
    const struct t4_row a = {.value = before}, b = {.value = after};
    struct buffer json = {0}, text = {0};
    struct error error = {0};
    struct field_diff diff;
    bool is_json = decoded_value(&decoder, &b, 0, &json, &error) == DECODED_JSON;

    if (decoded_diff(&decoder, &a, &b, 0, &diff, &error) == T4_OK)
        check_verdict(before, after, &diff);
    for (size_t i = 0; i < diff.n; i++)
        field_change_append(&text, &diff.at[i]);
    MUST(text.len == 0 || memchr(text.data, '\n', text.len) == NULL);
    decoded_append_indented(&text, after); /* also if it is not JSON */
    if (is_json)
        check_yaml(buffer_slice(&json));
    field_diff_free(&diff);
    buffer_free(&json);
    buffer_free(&text);
    return is_json;
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    for (size_t i = 0; i < N_SAMPLES; i++)
        try_input(slice_str(samples[i]), slice_of(data, n));
    return 0;
}

static int
decoded_fuzz(unsigned long rounds, uint64_t seed)
{
    chance_state = seed;
    for (size_t i = 0; i < N_SAMPLES; i++)
        MUST(try_input(slice_str(samples[i]), slice_str(samples[i])));
    for (unsigned long i = 0; i < rounds; i++) {
        struct t4_slice sample = slice_str(samples[i % N_SAMPLES]);
        struct buffer input = damage(sample);

        try_input(sample, buffer_slice(&input));
        try_input(buffer_slice(&input), sample);
        buffer_free(&input);
    }
    return 0;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    return decoded_fuzz(argc > 1 ? strtoul(argv[1], NULL, 10) : 1000000,
                        argc > 2 ? strtoull(argv[2], NULL, 10) : 1);
}
#endif
