/*
 * kubernetes_test.c - the kubernetes plugin's names, ranges, scans and limits, and a short
 * run of its fuzzer.  regress/t/641_kubernetes_values.t checks what it decodes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../fuzz/kubernetes_fuzz.c"
#include "kubernetes/times.c"

#define COUNT(array) (sizeof(array) / sizeof(array)[0])

static int
load(void **state)
{
    *state = load_kubernetes("r");
    return *state == NULL;
}

static int
unload(void **state)
{
    formats_free(*state);
    return 0;
}

/* Compares and frees. */
static void
assert_text(struct buffer *got, const char *expected)
{
    buffer_append_u8(got, 0);
    assert_string_equal((const char *)got->data, expected);
    buffer_free(got);
}

static void
keys_have_names(void **state)
{
    /* The key, the value, and "label|group|the shared part of the key". */
    static const char *const cases[][3] = {
        {"/r/deployments/shop/web", "", "Deployment shop/web|apps|/r/deployments/shop/"},
        {"/r/services/specs/shop/web", "", "Service shop/web||/r/services/specs/shop/"},
        {"/r/minions/one", "", "Node one||/r/minions/"},
        {"/r/events/shop/e", "", "Event shop/e||/r/events/shop/"},
        {"/r/ingress/a/b", "", "Ingress a/b|networking.k8s.io|/r/ingress/a/"},
        {"/r/masterleases/10.0.0.1", "", "MasterLease 10.0.0.1||/r/masterleases/"},
        {"/r/x.io/cats/shop/tom", "", "cats shop/tom|x.io|/r/x.io/cats/shop/"},
        {"/r/x.io/cats/tom", "{\"a\":{\"kind\":\"}\"},\"kind\":\"Cat\"}",
         "Cat tom|x.io|"},
        {"/r/x.io/cats/tom", "\xd9\xd9\xf7\xa2\x41s\x81\x01\x44kind\x43\x43\x61t",
         "Cat tom|x.io|"},
        {"/r/x.io/cats/tom", "{\"kind\":\"\x1b[2J\"}", "cats tom|x.io|"},
        {"compact_rev_key", "7", "Compaction compact_rev_key||"},
        {"/r/health", "", "||"},
        {"/registry/pods/a/b", "", "||"}};

    for (size_t i = 0; i < COUNT(cases); i++) {
        struct buffer got = {0};
        struct t4_name name;

        formats_name(*state, slice_str(cases[i][0]), slice_str(cases[i][1]), &name);
        formats_write_label(&got, &name);
        buffer_append_u8(&got, '|');
        buffer_append_slice(&got, name.group);
        buffer_printf(&got, "|%.*s", (int)name.shared, cases[i][0]);
        assert_text(&got, cases[i][2]);
    }
}

static struct buffer
range_of(const struct formats *f, const char *object, const char *name_space)
{
    struct t4_slice key, end;
    struct error error = {0};
    struct buffer text = {0};
    struct selection *s;

    if (selection_new(f, slice_str(object), slice_str(name_space), slice_str(""),
                      slice_str(""), &s, &error) != T4_OK) {
        buffer_append_text(&text, error.message);
        return text;
    }
    selection_range(s, &key, &end);
    buffer_append_slice(&text, key);
    buffer_append_text(&text, end.len > 0 ? " " : "");
    buffer_append_slice(&text, end);
    selection_free(s);
    return text;
}

/* A user needs the right to read the whole range. */
static void
ranges_are_narrow(void **state)
{
    static const char *const cases[][3] = {
        {"deploy/web", "shop", "/r/deployments/shop/web"},
        {"Deployment", "shop", "/r/deployments/shop/ /r/deployments/shop0"},
        {"deployments.apps/web", "", "/r/deployments/ /r/deployments0"},
        {"deployment.v1.apps", "", "/r/deployments/ /r/deployments0"},
        {"events.events.k8s.io", "", "/r/events/ /r/events0"},
        {"storageclass.storage/fast", "", "/r/storageclasses/fast"},
        {"svc/web", "shop", "/r/services/specs/shop/web"},
        {"no/one", "", "/r/minions/one"},
        {"namespace/shop", "", "/r/namespaces/shop"},
        {"ns", "shop", "/r/namespaces/shop"},
        {"crd/cats.x.io", "",
         "/r/apiextensions.k8s.io/customresourcedefinitions/cats.x.io"},
        {"cats.x.io/tom", "shop", "/r/x.io/cats/shop/tom"},
        {"services.v1beta2.x.io", "shop",
         "/r/x.io/services/shop/ /r/x.io/services/shop0"},
        {"Policy.x.io", "", "/r/x.io/policies/ /r/x.io/policys0"},
        {"prometheus.x.io", "", "/r/x.io/prometheus/ /r/x.io/prometheuses0"},
        {"cats", "shop", "/r/ /r0"},
        {"", "shop", "/r/ /r0"},
        {"Compaction", "", "compact_rev_key"},
        {"nodes", "shop", "objects of the kind Node are not in a namespace"},
        {"ns/other", "shop", "objects of the kind Namespace are not in a namespace"},
        {"pods/shop/web", "", "a name or namespace contains a slash"},
        {"pods.apps", "", "\"pods.apps\" is not a built-in kind"},
        {"all", "shop", "\"all\" is more than one kind"},
        {"pods,svc", "", "\"pods,svc\" is more than one kind"},
        {"a b", "", "no value format can select these objects"}};

    for (size_t i = 0; i < COUNT(cases); i++) {
        struct buffer got = range_of(*state, cases[i][0], cases[i][1]);

        assert_text(&got, cases[i][2]);
    }
}

/* Scans 4 kinds with 26 namespaces of 26 objects, and counts the keys that it meets. */
static void
assert_scan(const struct formats *f, const char *object, const char *name_space,
            size_t selected, size_t others)
{
    static const char *const directories[] = {"pods", "secrets", "services/specs",
                                              "x.io/cats"};
    struct t4_slice from, end;
    struct error error = {0};
    struct selection *s;
    size_t met[2] = {0};

    assert_int_equal(selection_new(f, slice_str(object), slice_str(name_space),
                                   slice_str(""), slice_str(""), &s, &error),
                     T4_OK);
    selection_range(s, &from, &end);
    for (int i = 0; i < 4 * 26 * 26 && from.len > 0; i++) {
        char key[40];
        bool has;

        snprintf(key, sizeof key, "/r/%s/%c/%c", directories[i / 676], 'a' + i / 26 % 26,
                 'a' + i % 26);
        if (slice_compare(slice_str(key), from) < 0)
            continue;
        met[has = selection_has(s, slice_str(key))]++;
        if (!has)
            from = selection_skip(s, slice_str(key));
    }
    assert_int_equal(met[true], selected);
    assert_in_range(met[false], 0, others);
    selection_free(s);
}

static void
scans_skip_other_objects(void **state)
{
    assert_scan(*state, "", "m", 4 * 26, 4 * 2);
    assert_scan(*state, "cat", "m", 26, 3 + 2);
    assert_scan(*state, "secret/m", "", 26, 26 * 2 + 1);
}

static void
prefixes_are_checked(void **state)
{
    struct formats *f = load_kubernetes(" /b/  a//x ");
    struct buffer got = range_of(f, "pods", "");

    (void)state;
    assert_text(&got, "/a/x/pods/ /b/pods0");
    formats_free(f);
    assert_null(load_kubernetes("/a /a/b"));
    assert_null(load_kubernetes(" "));
}

/* The rendering, or the error.  Frees `value`. */
static struct buffer
rendered(const struct formats *f, struct buffer *value, uint32_t flags)
{
    struct t4_row row = {slice_str("/r/x.io/cats/tom"), buffer_slice(value), 1, 7, 1, 0};
    struct error error = {0};
    struct buffer text = {0};

    if (formats_render(f, &row, flags, &text, &error) != T4_OK)
        buffer_append_text(&text, strchr(error.message, ':') + 2);
    buffer_free(value);
    return text;
}

static void
comparisons_leave_out_noise(void **state)
{
    struct buffer value = {0}, got;

    buffer_append_text(
        &value,
        "{\"metadata\":{\"name\":\"tom\",\"generation\":2,\"managedFields\":[{}],"
        "\"annotations\":{\"kubectl.kubernetes.io/last-applied-configuration\":\"{}\"}},"
        "\"spec\":{\"generation\":0.1},\"status\":{\"observedGeneration\":2,"
        "\"conditions\":[{\"lastHeartbeatTime\":\"now\",\"status\":\"True\"}]}}");
    got = rendered(*state, &value, T4_RENDER_TO_COMPARE);
    assert_text(&got, "{\"metadata\":{\"name\":\"tom\"},\"spec\":{\"generation\":0.1},"
                      "\"status\":{\"conditions\":[{\"status\":\"True\"}]}}");
}

static void
depth_and_size_are_limited(void **state)
{
    static const char *const cases[][3] = {
        {"{\"a\":", "[", "it is nested more than 200 levels deep"},
        {"\xd9\xd9\xf7", "\xa1\x40", "it is nested more than 200 levels deep"},
        {"{\"a\":[", "\"\",", "it has more than 200,000 fields"},
        {"\xd9\xd9\xf7\xa1\x40\x9f", "\xf6", "it has more than 200,000 fields"},
        {"\xd9\xd9\xf7\xa1\x40\x9b", "\xff", "its CBOR is damaged"}};
    struct buffer value = {0}, object = {0}, got;

    for (size_t i = 0; i < COUNT(cases); i++) {
        buffer_append_text(&value, cases[i][0]);
        for (int n = 0; n < 200000; n++)
            buffer_append_text(&value, cases[i][1]);
        got = rendered(*state, &value, 0);
        assert_text(&got, cases[i][2]);
    }
    /* spec.validation.openAPIV3Schema.not.not... */
    for (int n = 1000; n > 0; n--) {
        append_field(&value,
                     n == 1   ? 2
                     : n == 2 ? 5
                     : n == 3 ? 1
                              : 28,
                     buffer_slice(&object));
        buffer_free(&object);
        object = value;
        value = (struct buffer){0};
    }
    buffer_append_slice(&value, slice_of("k8s", 4));
    append_field(
        &value, 1,
        slice_str("\n\034apiextensions.k8s.io/v1beta1\022\030CustomResourceDefinition"));
    append_field(&value, 2, buffer_slice(&object));
    buffer_free(&object);
    got = rendered(*state, &value, 0);
    assert_text(&got, "it is nested more than 200 levels deep");
}

/* No stored kind has a Duration yet, so no recorded value does. */
static void
durations_and_times_look_as_in_go(void **state)
{
    static const struct {
        int64_t nanoseconds;
        const char *text;
    } cases[] = {{0, "0s"},
                 {1, "1ns"},
                 {1001, "1.001\xc2\xb5s"},
                 {-1500000, "-1.5ms"},
                 {60000000000, "1m0s"},
                 {3600500000000, "1h0m0.5s"},
                 {INT64_MIN, "-2562047h47m16.854775808s"}};
    char text[TIME_TEXT_MAX];

    (void)state;
    for (size_t i = 0; i < COUNT(cases); i++) {
        format_duration(text, cases[i].nanoseconds);
        assert_string_equal(text, cases[i].text);
    }
    assert_true(format_time(text, 253402300799, 1));
    assert_string_equal(text, "9999-12-31T23:59:59.000001Z");
    assert_true(format_time(text, 4107542400, -1));
    assert_string_equal(text, "2100-03-01T00:00:00Z");
    assert_false(format_time(text, 253402300800, -1));
}

static void
damaged_values_are_harmless(void **state)
{
    (void)state;
    assert_int_equal(kubernetes_fuzz(3000, 4711), 0);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(keys_have_names),
        cmocka_unit_test(ranges_are_narrow),
        cmocka_unit_test(scans_skip_other_objects),
        cmocka_unit_test(prefixes_are_checked),
        cmocka_unit_test(comparisons_leave_out_noise),
        cmocka_unit_test(depth_and_size_are_limited),
        cmocka_unit_test(durations_and_times_look_as_in_go),
        cmocka_unit_test(damaged_values_are_harmless)};

    return cmocka_run_group_tests(tests, load, unload);
}
