/*
 * kubernetes_fuzz.c - damaged and random values, and random keys, for the kubernetes plugin.
 *
 * Nothing may crash or leak.  A rendering is JSON within the host's bound, and masking
 * changes only strings.  A selection has exactly the keys whose names it matches, and a
 * scan that skips misses none.
 *
 * alone:  gcc -DFUZZ_ALONE ...; then kubernetes_fuzz [rounds [seed]]
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <jansson.h>
#include <zlib.h>

#include "base/crc32c.h"
#include "base/encode.h"
#include "damage.h"
#include "engine_bed.h"
#include "must.h"
#include "plugin/formats/formats.h"

#define ONE_OF(array) (array)[chance(sizeof(array) / sizeof(array)[0])]
#define SEEDS_MAX 400
#define N_KEYS 60

static struct seed {
    struct buffer key, value;
} seeds[SEEDS_MAX];
static size_t n_seeds;

static void
add_seed(const char *key, const char *base64)
{
    MUST(n_seeds < SEEDS_MAX);
    buffer_append_slice(&seeds[n_seeds].key, slice_str(key));
    MUST(base64_decode(&seeds[n_seeds++].value, slice_str(base64)));
}

/* See regress/lib/kubevalues.py.  Of the history, a few writes are enough. */
static void
read_seeds(void)
{
    static char line[1 << 16];
    gzFile file;

    snprintf(line, sizeof line, "%s/regress/kubernetes/recorded.jsonl.gz",
             source_folder());
    MUST((file = gzopen(line, "r")) != NULL);
    while (gzgets(file, line, sizeof line) != NULL) {
        json_t *record = json_loads(line, JSON_ALLOW_NUL | JSON_DECODE_INT_AS_REAL, NULL);
        const char *key = json_string_value(json_object_get(record, "key"));
        const char *value = json_string_value(json_object_get(record, "value"));

        MUST(key != NULL);
        if (value != NULL && strstr(key, "/web-") == NULL)
            add_seed(key, value);
        json_decref(record);
    }
    gzclose(file);
    /* {_ "a": [_ 1.5, (_ "b", "c"), 22(h'ff')], "kind": "K"}, which Go never writes */
    for (int i = 0; i < 8; i++)
        add_seed("/registry/a.b/c/d", "2dn3v2Fhn/k+AH9hYmFj/9ZB//9ka2luZGFL/w==");
}

/* --- values ------------------------------------------------------------------------- */

static void
append_varint(struct buffer *out, uint64_t n)
{
    for (; n >= 0x80; n >>= 7)
        buffer_append_u8(out, (uint8_t)(n | 0x80));
    buffer_append_u8(out, (uint8_t)n);
}

static void
append_field(struct buffer *out, uint64_t number, struct t4_slice bytes)
{
    append_varint(out, number << 3 | 2);
    append_varint(out, bytes.len);
    buffer_append_slice(out, bytes);
}

/* Well-formed protobuf, so that it reaches deep fields with the wrong types. */
static void
append_message(struct buffer *out, int depth)
{
    for (uint64_t n = chance(depth > 0 ? 5 : 2); n > 0; n--) {
        uint64_t number = 1 + chance(chance(2) ? 3 : chance(2) ? 10 : 45);
        struct buffer inner = {0};

        if (chance(4) == 0) {
            append_varint(out, number << 3);
            append_varint(out, chance(1u << 31) << chance(64));
            continue;
        }
        if (depth > 0 && chance(8) > 0)
            append_message(&inner, depth - 1);
        else if (chance(20) == 0)
            buffer_append_slice(&inner, buffer_slice(&seeds[chance(n_seeds)].value));
        append_field(out, number, buffer_slice(&inner));
        buffer_free(&inner);
    }
}

static struct buffer
some_value(const struct seed *seed)
{
    struct t4_slice real = buffer_slice(&seed->value);
    struct buffer value = {0}, object = {0}, exact;

    if (chance(3) > 0 || real.data[3] != 0)
        return damage(real);
    buffer_append_slice(&value,
                        slice_of(real.data, 6u + real.data[5])); /* up to the kind */
    append_message(&object, 5);
    append_field(&value, 2, buffer_slice(&object));
    exact = damage(buffer_slice(&value));
    buffer_free(&value);
    buffer_free(&object);
    return exact;
}

static bool
differs_only_in_strings(json_t *a, json_t *b)
{
    if (b == NULL || json_typeof(a) != json_typeof(b) ||
        json_array_size(a) != json_array_size(b) ||
        json_object_size(a) != json_object_size(b))
        return false;
    for (size_t i = 0; i < json_array_size(a); i++)
        if (!differs_only_in_strings(json_array_get(a, i), json_array_get(b, i)))
            return false;
    for (void *at = json_object_iter(a); at; at = json_object_iter_next(a, at))
        if (!differs_only_in_strings(json_object_iter_value(at),
                                     json_object_get(b, json_object_iter_key(at))))
            return false;
    return json_is_string(a) || json_is_array(a) || json_is_object(a) || json_equal(a, b);
}

static json_t *
must_render(const struct formats *f, const struct t4_row *row, uint32_t flags)
{
    struct buffer text = {0};
    struct error error = {0};
    t4_status st = formats_render(f, row, flags, &text, &error);
    json_t *tree = NULL;

    MUST(st == T4_OK || st == T4_E_NOTFOUND ||
         strstr(error.message, "value: it") != NULL);
    if (st == T4_OK) {
        tree = json_loadb((const char *)text.data, text.len,
                          JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES, NULL);
        MUST(json_is_object(tree));
    }
    buffer_free(&text);
    return tree;
}

static t4_status
scan_seeds(void *arg, struct t4_slice key, struct t4_slice range_end, t4_row_fn *visit,
           void *visit_arg)
{
    const struct t4_row *row = arg;

    if (slice_compare(row->key, key) < 0 || slice_compare(row->key, range_end) >= 0)
        return T4_OK;
    return visit(visit_arg, row);
}

static void
take_warning(void *arg, struct t4_slice key, const char *text)
{
    (void)arg;
    MUST(key.len > 0 && text[0] != '\0');
}

/* What is merged from sound versions of an object must be readable again. */
static void
fuzz_reversal(const struct formats *f, const struct seed *seed, struct t4_row damaged)
{
    struct t4_reversal q = {.size = sizeof q, .flags = (uint32_t)chance(4)};
    struct t4_row *side[] = {&q.before, &q.after, &q.now};
    struct buffer result = {0};
    bool is_sound = chance(2);
    uint32_t outcome;
    t4_status st;

    for (size_t i = 0; i < 3; i++) {
        const struct seed *version;

        do
            version = &seeds[chance(n_seeds)];
        while (!slice_equal(buffer_slice(&version->key), buffer_slice(&seed->key)));
        *side[i] = damaged;
        side[i]->version = (int64_t)chance(10);
        if (is_sound || chance(3) > 0)
            side[i]->value = buffer_slice(&version->value);
    }
    st = formats_reverse(f, &q, &result, &outcome, &(struct error){0});
    MUST(st == T4_OK || st == T4_E_NOTFOUND);
    if (st == T4_OK && is_sound && !(outcome & T4_REVERSED_MISSING)) {
        json_t *tree;

        q.now.value = buffer_slice(&result);
        MUST((tree = must_render(f, &q.now, 0)) != NULL);
        json_decref(tree);
    }
    buffer_free(&result);
}

static void
fuzz_filter(const struct formats *f, struct t4_change change)
{
    struct buffer tools = damage(slice_str("helm,kube*"));
    struct buffer labels = damage(slice_str("!a,b!=c, d notin (e,f)"));
    struct t4_filter filter = {sizeof filter, 0, buffer_slice(&tools),
                               buffer_slice(&labels)};
    uint32_t verdict;

    change.cause = "client";
    filter.labels.len *= chance(2);
    MUST(formats_match(f, &filter, &change, &verdict, &(struct error){0}) == T4_OK);
    buffer_free(&tools);
    buffer_free(&labels);
}

/* The checksum is made last, so that the damage reaches the length and the stream. */
static void
fuzz_frame(const struct formats *f, struct t4_row row)
{
    uint8_t low = (uint8_t)row.value.len, high = (uint8_t)(row.value.len >> 8);
    struct buffer frame = {0}, body;
    uint32_t crc;

    buffer_append_varint(&frame, row.value.len);
    buffer_append(&frame, (uint8_t[]){1, low, high, (uint8_t)~low, (uint8_t)~high}, 5);
    buffer_append_slice(&frame, row.value);
    body = damage(buffer_slice(&frame));
    buffer_clear(&frame);
    buffer_append(&frame, "\0k8s\1", 5);
    crc = crc32c(crc32c(0, frame.data, frame.len), body.data, body.len);
    for (int shift = 0; shift < 32; shift += 8)
        buffer_append_u8(&frame, (uint8_t)(crc >> shift));
    buffer_append_slice(&frame, buffer_slice(&body));
    row.value = buffer_slice(&frame);
    json_decref(must_render(f, &row, 0));
    buffer_free(&frame);
    buffer_free(&body);
}

static void
take_link(void *arg, uint32_t link, struct t4_slice name)
{
    (void)arg;
    MUST(link <= T4_LINK_LOST_WITH && name.len > 0);
}

static void
fuzz_export(const struct formats *f, struct t4_row before, struct t4_row after)
{
    struct t4_export change = {sizeof change, (uint32_t)chance(4), before, after,
                               slice_of("n", chance(4) == 0)};
    struct buffer text = {0};

    formats_links(f, &after, take_link, NULL);
    (chance(2) ? &change.before : &change.after)->version = (int64_t)chance(3);
    if (formats_export(f, &change, &text, &(struct error){0}) == T4_OK && text.len > 0)
        MUST(memmem(text.data, text.len, "(hidden)", 8) == NULL);
    buffer_free(&text);
}

static void
fuzz_value(const struct formats *f)
{
    const struct seed *seed = &seeds[chance(n_seeds)];
    struct buffer value = some_value(seed);
    struct t4_slice key =
        buffer_slice(chance(8) ? &seed->key : &seeds[chance(n_seeds)].key);
    struct t4_row row = {key, buffer_slice(&value), 1, 2, 2, 0};
    struct t4_change change = {.event = T4_ON_UPDATE,
                               .key = key,
                               .value = row.value,
                               .old = {key, buffer_slice(&seed->value), 1, 1, 1, 0}};
    struct t4_order order = {0};
    struct t4_review review = {.size = sizeof review,
                               .rows = &row,
                               .n_rows = 1,
                               .arg = &row,
                               .scan = scan_seeds,
                               .warn = take_warning,
                               .order = &order};
    uint32_t flags = chance(2) ? T4_RENDER_TO_COMPARE : 0;
    json_t *masked = must_render(f, &row, flags);
    json_t *shown = must_render(f, &row, flags | T4_RENDER_SECRETS);
    struct error error = {0};
    struct t4_write write;
    struct t4_name name;

    MUST(masked == NULL ? shown == NULL : differs_only_in_strings(masked, shown));
    MUST(formats_name(f, key, row.value, &name) != NULL && name.kind.len > 0);
    formats_examine(f, &change, (uint32_t)(1 + chance(7)), &write);
    MUST(formats_review(f, &review, &error) == T4_OK);
    fuzz_reversal(f, seed, row);
    fuzz_filter(f, change);
    if (chance(4) == 0) {
        fuzz_frame(f, row);
        fuzz_export(f, change.old, row);
    }
    json_decref(masked);
    json_decref(shown);
    buffer_free(&value);
}

/* --- keys --------------------------------------------------------------------------- */

static void
append_key(struct buffer *out)
{
    static const char *const prefixes[] = {"/a/", "/a/", "/a-b/", "/a0/", "/b/", "/a"};
    static const char *const directories[] = {
        "pods/",       "pods/",           "pods-x/",     "minions/",
        "namespaces/", "services/specs/", "services/x/", "x.io/cats/",
        "x.io/cat/",   "x.io-y/cats/",    "x.io/dogs/",  "cats/",
        "x.io/",       "x.io/pods/",      "/",           ""};
    static const char *const words[] = {"n",  "n",  "n/", "n/", "m",
                                        "m/", "n-", "n0", "/",  ""};

    buffer_append_slice(out, slice_str(ONE_OF(prefixes)));
    buffer_append_slice(out, slice_str(ONE_OF(directories)));
    for (uint64_t n = chance(4); n > 0; n--)
        buffer_append_slice(out, slice_str(ONE_OF(words)));
}

static bool
is_blank_or(const char *wanted, struct t4_slice actual)
{
    return wanted[0] == '\0' || slice_equal(slice_str(wanted), actual);
}

static void
fuzz_selection(const struct formats *f)
{
    /* How people write a kind; the one or two kinds and the group in its names. */
    static const char *const kinds[][4] = {{"", "", "", ""},
                                           {"po", "Pod", "Pod", ""},
                                           {"nodes", "Node", "Node", ""},
                                           {"ns", "Namespace", "Namespace", ""},
                                           {"Service", "Service", "Service", ""},
                                           {"cats", "cats", "cats", ""},
                                           {"cat", "cat", "cats", ""},
                                           {"Cat.x.io", "cat", "cats", "x.io"},
                                           {"pods.v1.x.io", "pods", "pods", "x.io"}};
    static const char *const words[] = {"", "n", "m"};
    const char *const *kind = ONE_OF(kinds);
    const char *name_space = ONE_OF(words), *name = kind[0][0] ? ONE_OF(words) : "";
    struct buffer keys[N_KEYS] = {{0}};
    bool is_wanted[N_KEYS];
    struct error error = {0};
    struct selection *s;
    char object[40];

    snprintf(object, sizeof object, "%s%s%s", kind[0], name[0] ? "/" : "", name);
    if (selection_new(f, slice_str(object), slice_str(name_space), slice_str(""),
                      slice_str(""), &s, &error) != T4_OK)
        MUST(strstr(error.message, "not in a namespace") != NULL);
    for (size_t i = 0; s != NULL && i < N_KEYS; i++) {
        struct t4_name n;

        append_key(&keys[i]);
        is_wanted[i] =
            formats_name(f, buffer_slice(&keys[i]), slice_str(""), &n) != NULL &&
            (is_blank_or(kind[1], n.kind) || is_blank_or(kind[2], n.kind)) &&
            is_blank_or(kind[3], n.group) && is_blank_or(name, n.name) &&
            is_blank_or(name_space,
                        n.flags & T4_NAME_IS_NAMESPACE ? n.name : n.name_space);
        MUST(selection_has(s, buffer_slice(&keys[i])) == is_wanted[i]);
    }
    for (size_t i = 0; s != NULL && i < N_KEYS; i++) {
        struct t4_slice key = buffer_slice(&keys[i]);
        struct t4_slice after = is_wanted[i] ? key : selection_skip(s, key);

        for (size_t j = 0; j < N_KEYS; j++)
            if (is_wanted[j] && slice_compare(buffer_slice(&keys[j]), key) > 0)
                MUST(after.len > 0 && slice_compare(buffer_slice(&keys[j]), after) >= 0);
    }
    for (size_t i = 0; i < N_KEYS; i++)
        buffer_free(&keys[i]);
    selection_free(s);
}

static struct formats *
load_kubernetes(const char *prefix)
{
    struct plugin_setting setting = {"kubernetes.prefix", prefix};
    struct error error = {0};
    struct formats *f;

    formats_load(build_folder("plugins"), "kubernetes", &setting, 1, &f, &error);
    return f;
}

static int
kubernetes_fuzz(unsigned long rounds, uint64_t seed)
{
    struct formats *f = load_kubernetes("/registry /a /a-b /b");

    MUST(f != NULL);
    chance_state = seed;
    read_seeds();
    for (unsigned long i = 0; i < rounds; i++) {
        fuzz_value(f);
        if (i % 4 == 0)
            fuzz_selection(f);
    }
    while (n_seeds > 0) {
        buffer_free(&seeds[--n_seeds].key);
        buffer_free(&seeds[n_seeds].value);
    }
    formats_free(f);
    return 0;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    return kubernetes_fuzz((argc > 1 ? strtoul(argv[1], NULL, 10) : 5000000) / 20,
                           argc > 2 ? strtoull(argv[2], NULL, 10) : 1);
}
#endif
