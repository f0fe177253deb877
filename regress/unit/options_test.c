/*
 * options_test.c - every flag of `t4 run`: good and bad values, variables, precedence,
 * refusals.
 *
 * The library that tests link with excludes server/ and cli/. We therefore compile the
 * option files and the command-line parser in here. They need nothing else from their
 * folders.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/words.c"
#include "server/option_help.c"
#include "server/options.c"
#include "server/options_make.c"
#include "server/options_unused.c"
#include "server/systemd.c"
#include "server/values.c"

#define S INT64_C(1000000000)

const struct flag client_flags[] = {FLAGS_END};
static const struct command run = {
    .name = "run", .usage = "[--FLAG=VALUE]...", .takes = TAKES_SETTINGS};
static struct run_options options;
static struct error failure;
static struct pool pool;
static char *no_environment[] = {NULL};

/* Parses as t4 run does. The next call frees the options. */
static t4_status
parse_words(int argc, char **argv, char **environment)
{
    struct invocation v = {
        .command = &run, .name = "run", .environment = environment, .pool = &pool};
    struct given_settings given = {0};
    bool help = false;
    t4_status status;

    run_options_free(&options);
    pool_free(&pool);
    failure = (struct error){0};
    status = words_parse(&v, argc, argv, &help, &failure);
    given.at = v.setting;
    given.n = v.n_settings;
    return status == T4_OK ? run_options_make(&given, environment, &options, &failure)
                           : status;
}

/* Parses up to four words and one variable. */
static t4_status
parse(const char *variable, const char *a, const char *b, const char *c, const char *d)
{
    char *argv[] = {(char *)(uintptr_t)a, (char *)(uintptr_t)b, (char *)(uintptr_t)c,
                    (char *)(uintptr_t)d, NULL};
    char *environment[] = {(char *)(uintptr_t)variable, NULL};
    int argc = 0;

    while (argv[argc] != NULL)
        argc++;
    return parse_words(argc, argv, environment);
}

static void
accepts(const char *variable, const char *a)
{
    if (parse(variable, a, NULL, NULL, NULL) != T4_OK)
        fail_msg("%s %s: %s", variable != NULL ? variable : "", a != NULL ? a : "",
                 failure.message);
}

/* The message and the hint together must contain all of `words`, separated by |. */
static void
refuses(const char *variable, const char *a, const char *words)
{
    char whole[2048], copy[512], *rest = copy, *word;

    if (parse(variable, a, NULL, NULL, NULL) == T4_OK)
        fail_msg("accepted: %s %s", variable != NULL ? variable : "", a != NULL ? a : "");
    assert_int_equal(failure.status, T4_E_INVALID);
    snprintf(whole, sizeof whole, "%s (%s)", failure.message, failure.hint);
    assert_true(failure.hint[0] != '\0');
    snprintf(copy, sizeof copy, "%s", words);
    while ((word = strsep(&rest, "|")) != NULL) {
        if (strstr(whole, word) == NULL)
            fail_msg("'%s' is not in: %s", word, whole);
    }
}

/* --- values ------------------------------------------------------------------------- */

static void
sizes_and_durations(void **state)
{
    static const struct {
        const char *text;
        int64_t size, duration; /* -1: malformed */
    } cases[] = {
        {"0", 0, 0},
        {"1572864", 1572864, -1},
        {"512KiB", 524288, -1},
        {"1.5MiB", 1572864, -1},
        {"1.5M", 1572864, -1},
        {"2kB", 2048, -1},
        {"8GB", INT64_C(8) << 30, -1},
        {"1TiB", INT64_C(1) << 40, -1},
        {"7B", 7, -1},
        {"10s", -1, 10 * S},
        {"1h30m", -1, 5400 * S},
        {"1.5h", -1, 5400 * S},
        {"300ms", -1, 300000000},
        {"2us", -1, 2000},
        {"2\xc2\xb5s", -1, 2000},
        {"1m0.5s", -1, 60 * S + S / 2},
        {"5ns", -1, 5},
        {"5m", 5 << 20, 300 * S},
        {"", -1, -1},
        {"-1", -1, -1},
        {"-1s", -1, -1},
        {"1 s", -1, S},
        {" 1s", -1, S},
        {"1s\r\n", -1, S}, /* from a file with CRLF line endings */
        {"5min", -1, 300 * S},
        {"5 min", -1, 300 * S},
        {"5 minutes", -1, 300 * S},
        {"1h 30min", -1, 5400 * S},
        {"7d", -1, 7 * 86400 * S},
        {"2 weeks", -1, 14 * 86400 * S},
        {"5M", 5 << 20, -1}, /* other tools read this as months */
        {"5 m s", -1, -1},
        {"64GiB", INT64_C(64) << 30, -1},
        {"64 MB", 64 << 20, -1},
        {"1gb", 1 << 30, -1},
        {"1 Gb", 1 << 30, -1},
        {"1 x", -1, -1},
        {"1GB 2", -1, -1},
        {".", -1, -1},
        {"s", -1, -1},
        {".5s", -1, S / 2},
        {"1e3", 1000, -1},
        {"1.7179869184e+10", INT64_C(16) << 30, -1},
        {"1e", -1, -1},
        {"1e-3", -1, -1},
        {"1e19", -1, -1},
        {"8Gi", INT64_C(8) << 30, -1},
        {"1.5Ki", 1536, -1},
        {"500M", 500 << 20, -1},
        {"0x10", -1, -1},
        {"1kib", 1024, -1},
        {"99999999999999999999", -1, -1},
        {"9223372036854775807", INT64_MAX, -1},
        {"9223372036854775808", -1, -1},
        {"9000000TiB", -1, -1},
        {"9223372036s", -1, INT64_C(9223372036000000000)},
        {"9223372037s", -1, -1},
        {"2562047h60m", -1, -1},
    };
    int64_t v;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        v = -1;
        if (value_parse_size(cases[i].text, &v) != (cases[i].size >= 0) ||
            v != cases[i].size)
            fail_msg("size %s: %lld", cases[i].text, (long long)v);
        v = -1;
        if (value_parse_duration(cases[i].text, &v) != (cases[i].duration >= 0) ||
            v != cases[i].duration)
            fail_msg("duration %s: %lld", cases[i].text, (long long)v);
    }
}

static void
addresses(void **state)
{
    static const struct {
        const char *text, *formatted; /* NULL: refused */
        bool is_private, is_wildcard;
    } cases[] = {
        {"127.0.0.1:3379", "127.0.0.1:3379", true, false},
        {"127.8.0.1:1", "127.8.0.1:1", true, false},
        {"localhost:65535", "localhost:65535", true, false},
        {"[::1]:3379", "[::1]:3379", true, false},
        {"[::ffff:127.0.0.1]:1", "[::ffff:127.0.0.1]:1", true, false},
        {"unix:/run/t4.sock", "unix:/run/t4.sock", true, false},
        {"unix:///run/t4.sock", "unix:/run/t4.sock", true, false},
        {"0.0.0.0:3379", "0.0.0.0:3379", false, true},
        {":3379", "0.0.0.0:3379", false, true},
        {"[::]:3379", "[::]:3379", false, true},
        {"10.0.0.7:3379", "10.0.0.7:3379", false, false},
        {"db-1.example.org:03379", "db-1.example.org:3379", false, false},
        {"[fe80::1]:9", "[fe80::1]:9", false, false},
        {"", NULL, false, false},
        {"3379", NULL, false, false},
        {"127.0.0.1", NULL, false, false},
        {"127.0.0.1:", NULL, false, false},
        {"127.0.0.1:0", NULL, false, false},
        {"127.0.0.1:65536", NULL, false, false},
        {"127.0.0.1:-1", NULL, false, false},
        {"127.0.0.1:http", NULL, false, false},
        {"127.0.0.1:1x", NULL, false, false},
        {"127.0.0.256:1", NULL, false, false},
        {"127.1:1", NULL, false, false},
        {"::1:3379", NULL, false, false},
        {"[::1]", NULL, false, false},
        {"[::1]3379", NULL, false, false},
        {"[127.0.0.1]:1", NULL, false, false},
        {"[::1", NULL, false, false},
        {"a b:1", NULL, false, false},
        {"http://127.0.0.1:3379", "127.0.0.1:3379", true, false},
        {"http://[::1]:3379", "[::1]:3379", true, false},
        {"https://127.0.0.1:3379", "127.0.0.1:3379", true, false},
        {"ftp://127.0.0.1:3379", NULL, false, false},
        {"http://127.0.0.1:3379/", NULL, false, false},
        {"http://", NULL, false, false},
        {"unix:", NULL, false, false},
        {"unix://", NULL, false, false},
        {"h\xc3\xb6st:1", NULL, false, false},
    };
    struct address a;
    char text[ADDRESS_TEXT_BYTES], longest[400];

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const char *why = address_parse(cases[i].text, &a);

        if ((why == NULL) != (cases[i].formatted != NULL))
            fail_msg("%s: %s", cases[i].text, why != NULL ? why : "accepted");
        if (why != NULL)
            continue;
        address_format(&a, text, sizeof text);
        assert_string_equal(text, cases[i].formatted);
        assert_int_equal(a.is_private, cases[i].is_private);
        assert_int_equal(a.is_wildcard, cases[i].is_wildcard);
    }
    memset(longest, 'a', sizeof longest);
    snprintf(longest + 300, 10, ":1");
    assert_non_null(address_parse(longest, &a));
    memcpy(longest, "unix:/", 6);
    longest[200] = '\0';
    assert_non_null(address_parse(longest, &a));
    longest[5 + 107] = '\0';
    assert_null(address_parse(longest, &a));
}

static void
formats(void **state)
{
    char text[32];

    (void)state;
    value_format_size(1572864, text, sizeof text);
    assert_string_equal(text, "1536KiB");
    value_format_size(0, text, sizeof text);
    assert_string_equal(text, "0");
    value_format_size(INT64_C(64) << 20, text, sizeof text);
    assert_string_equal(text, "64MiB");
    value_format_duration(90 * S, text, sizeof text);
    assert_string_equal(text, "90s");
    value_format_duration(86400 * S, text, sizeof text);
    assert_string_equal(text, "24h");
    value_format_duration(S / 10, text, sizeof text);
    assert_string_equal(text, "100ms");
}

/* --- flags -------------------------------------------------------------------------- */

static void
defaults(void **state)
{
    (void)state;
    accepts(NULL, NULL);
    assert_string_equal(options.set.place.data_dir, "/var/lib/t4");
    assert_string_equal(options.set.place.storage_engine, "lmdb");
    assert_null(options.set.place.plugin_dir);
    assert_int_equal(options.n_listen, 1);
    assert_string_equal(options.listen[0].host, "127.0.0.1");
    assert_string_equal(options.listen[0].port, "3379");
    assert_string_equal(options.set.clients.advertise_urls, "http://127.0.0.1:3379");
    assert_true(strlen(options.set.clients.node_id) > 0);
    assert_int_equal(options.set.requests.read_consistency, 0);
    assert_int_equal(options.set.process.log_level, LOG_LEVEL_INFO);
    assert_int_equal(options.set.process.log_format, 0);
    assert_false(options.metrics_off);
    assert_string_equal(options.metrics[0].port, "3381");
    assert_int_equal(options.set.requests.max_bytes, 1572864);
    assert_int_equal(options.set.requests.max_txn_ops, 128);
    assert_int_equal(options.set.grpc.keepalive_min_time_ns, 5 * S);
    assert_int_equal(options.set.grpc.keepalive_interval_ns, 7200 * S);
    assert_int_equal(options.set.grpc.keepalive_timeout_ns, 20 * S);
    assert_int_equal(options.set.grpc.permit_without_stream, 1);
    assert_int_equal(options.set.wal.segment_bytes, 16 << 20);
    assert_int_equal(options.set.wal.segment_age_ns, 0);
    assert_int_equal(options.set.database.watch_progress_ns, 600 * S);
    assert_int_equal(options.set.process.shutdown_grace_ns, 5 * S);
    assert_int_equal(options.set.grpc.threads, 0);
    assert_int_equal(options.set.database.moved, 0);
    assert_int_equal(options.backends.n_engine_settings, 0);
    assert_int_equal(options.n_warnings, 0);
    assert_string_equal(options.changed, "");
}

/* For each flag: one valid value and several invalid ones. */
static const struct {
    const char *name, *good, *bad[5];
} flags[] = {
    {"data-dir", "/srv/t4", {""}},
    {"storage-engine", "memory", {"", "../x", "LMDB", "a-b", "x.so"}},
    {"plugin-dir", "/opt/plugins", {""}},
    {"plugin-option",
     "lmdb.map_size=8GB",
     {"", "map_size=8GB", "lmdb.map_size", "lmdb.=1", "ldap.x=1"}},
    {"segment-size", "64 MB", {"0", "1025MB", "-1", "x", ""}},
    {"segment-max-size-mb", "1024", {"1025", "-1", "16KB", "0.5", ""}},
    {"segment-max-age-sec", "10", {"-1", "31536001", "1.5s", "x"}},
    {"moved", "true", {"maybe", "2", ""}},
    {"data-format", "7", {"5", "8", ""}},
    {"from-snapshot", "/backup/etcd.db", {""}},
    {"skip-hash-check", "true", {"maybe"}},
    {"bump-revision", NULL, {"-1", "x"}}, /* needs other flags */
    {"above-revision", NULL, {"-1", "x"}},
    {"keep-revisions", NULL, {"maybe"}},
    {"mark-compacted", NULL, {"maybe"}},
    {"next-object-store", NULL, {"", "bucket", "s3://without/own-store"}},
    {"next-plugin-option", "s3.region=eu-west-1", {"", "region=x", "s3.region"}},
    {"standby-of", NULL, {"", "bucket", "s3://without/own-store"}},
    {"standby-plugin-option", "s3.region=eu-west-1", {"", "region=x", "s3.region"}},
    {"standby-interval", "5s", {"0", "2m"}},
    {"standby-max-lag", "30s", {"0", "soon"}},
    {"standby-keep-deleted", "0", {"-1s", "long"}},
    {"standby-unsealed", "true", {"maybe"}},
    {"mirror", NULL, {""}},
    {"mirror-cacert", NULL, {""}},
    {"mirror-cert", NULL, {""}},
    {"mirror-key", NULL, {""}},
    {"mirror-user", NULL, {""}},
    {"mirror-password-file", NULL, {""}},
    {"object-store", "s3://bucket/some/prefix", {"", "bucket"}},
    {"wal-sync-upload", "false", {"maybe", ""}},
    {"start-without-store", "false", {"maybe", ""}},
    {"upload-max-age", "10ms", {"9ms", "2h", "10"}},
    {"upload-window", "4", {"0", "5", "1.5", "-1"}},
    {"upload-segment-size", "64KiB", {"65535", "9MiB", "-1", "x"}},
    {"checkpoint-interval", "90s", {"90ms", "25h", "soon", ""}},
    {"checkpoint-bytes", "1MiB", {"1KiB", "2TiB", ""}},
    {"checkpoint-max-lag", "0", {"-1", "17TiB", ""}},
    {"history-disk-percent", "0", {"-1", "101", ""}},
    {"history-retention", "0s", {"-1s", "90000h", ""}},
    {"wal-keep-bytes", "64MiB", {"-1", "64TiB", ""}},
    {"take-over-now", "true", {"2"}},
    {"discard-divergent-tail", "true", {"2"}},
    {"accept-loss", "true", {"2"}},
    {"leadership-lease", "500ms", {"499ms", "11m", "6"}},
    {"object-store-timeout", "1s", {"999ms", "11m", "20"}},
    {"object-store-unsafe", "true", {"2"}},
    {"s3-bucket", "bucket", {""}},
    {"s3-prefix", NULL, {"without-a-bucket"}},
    {"branch", "a/b", {""}},
    {"branch-prefix", NULL, {"without-a-checkpoint"}},
    {"branch-checkpoint", NULL, {"without-a-prefix"}},
    {"parent-store", "s3://bucket/production", {"", "bucket"}},
    {"parent-plugin-option", "s3.region=eu-west-1", {"", "region=x", "s3.region"}},
    {"s3-endpoint", "http://127.0.0.1:9000", {""}},
    {"s3-region", "eu-central-1", {""}},
    {"s3-profile", "ops", {""}},
    {"s3-access-key-id", "AKIA", {""}},
    {"s3-secret-access-key", NULL, {NULL}},
    {"s3-session-token", NULL, {NULL}},
    {"s3-ca-bundle", "/etc/ca.pem", {""}},
    {"gcs-credentials-file", "/etc/key.json", {""}},
    {"gcs-endpoint", "http://127.0.0.1:9000", {""}},
    {"object-store-encryption-key-file", NULL, {NULL}},
    {"object-store-encryption-key-env", NULL, {NULL}},
    {"object-store-encryption-key-command", NULL, {NULL}},
    {"listen",
     "127.0.0.1:1,[::1]:2,unix:/x",
     {"", "127.0.0.1", "127.0.0.1:1,", "127.0.0.1:1,127.0.0.1:01",
      "https://127.0.0.1:1"}},
    {"unix-socket-mode", "0660", {"", "600", "0500", "1777", "0688"}},
    {"advertise-client-urls",
     "http://10.0.0.1:1,unix:///x",
     {"", "10.0.0.1:1", "http://10.0.0.1", "http://10.0.0.1:1/", "ftp://10.0.0.1:1"}},
    {"node-id", "node-7", {"", "a b", "h\xc3\xb6", "\x01"}},
    {"read-consistency",
     "serializable",
     {"", "eventual", "linear", "linearizable|serializable"}},
    {"client-tls-dir", NULL, {"", "/an/empty/folder"}},
    {"client-tls-cert", "server.pem", {""}},
    {"client-tls-key", NULL, {"without-a-certificate"}},
    {"client-tls-ca", NULL, {"without-a-certificate"}},
    {"client-cert-auth", NULL, {"true"}},
    {"client-crl-file", NULL, {"without-a-ca"}},
    {"client-tls-key-password-file", "passphrase", {""}},
    {"client-cert-allowed-hostname", NULL, {"without-a-ca"}},
    {"tls-min-version", "TLS1.3", {"", "1.3", "TLS1.1"}},
    {"tls-max-version", "TLS1.2", {"", "TLS1.4"}},
    {"cipher-suites", "TLS_RSA_WITH_AES_128_CBC_SHA", {""}},
    {"auth-token", "jwt,sign-method=HS256,priv-key=secret", {""}},
    {"auth-token-ttl", "60", {"", "0", "x"}},
    {"audit-log", "/var/log/audit", {""}},
    {"audit-reads", "false", {"", "x"}},
    {"audit-failure-stops-writes", "true", {"", "x"}},
    {"initial-access", "closed", {"", "x"}},
    {"initial-users", "/etc/t4/users.json", {""}},
    {"auth-trial", "true", {"", "x"}},
    {"auth-plugin", "ldap", {""}},
    {"value-formats", "none", {""}},
    {"bcrypt-cost", "12", {""}},
    {"auth-threads", "2", {"", "65"}},
    {"script-dir", "/scripts", {""}},
    {"call-key-prefix", "/call/", {""}},
    {"no-triggers", "true", {"", "x"}},
    {"script-threads", "3", {"0", "65"}},
    {"script-max-fuel", "5000", {"999", "x"}},
    {"script-max-memory", "2MiB", {"1KiB", "2GiB"}},
    {"script-max-timeout", "1s", {"0", "2h"}},
    {"script-exclusive-timeout", "10ms", {"0", "2h"}},
    {"idempotency-retention", "1h", {"0", "31d"}},
    {"idempotency-max-bytes", "1MiB", {"1", "2GiB"}},
    {"max-request-bytes", "8MiB", {"1023", "65MiB", "x", "-1", "1.5"}},
    {"max-txn-ops", "65536", {"0", "65537", "1k", "99999999999999999999"}},
    {"quota-backend-bytes", "-1", {"", "x", "-1k", "--1", "9999999TB"}},
    {"auto-compaction-mode", "revision", {"", "periodical", "1"}},
    {"auto-compaction-retention", "72", {"", "-1", "x", "-5m", "87601"}},
    {"max-concurrent-streams", "4294967295", {"0", "4294967296", "-1"}},
    {"memory-limit", "256MiB", {"-1", "17TiB", "x"}},
    {"max-request-memory", "64MiB", {"63MiB", "2TiB", "-1", "x"}},
    {"cors", "https://example.com", {NULL}},
    {"host-whitelist", "db.example.com", {NULL}},
    {"enable-grpc-gateway", "false", {"maybe"}},
    {"max-connections", "1000", {"-1", "10000001", "1k"}},
    {"engine-check-interval", "0", {"721h", "-1s", "10", ""}},
    {"check-cpu-percent", "100", {"0", "101", "2%"}},
    {"commit-delay", "0", {"101ms", "-1ms", "10", ""}},
    {"watch-progress-notify-interval", "100ms", {"99ms", "25h", "10", ""}},
    {"watch-max-lag", "0", {"2h", "10", ""}},
    {"max-pending-writes", "0", {"-1", "100000001", ""}},
    {"threads", "64", {"-1", "65", "1.5"}},
    {"grpc-transport", "core", {"", "C", "h2"}},
    {"grpc-keepalive-min-time", "0", {"25h", "5", "-5s"}},
    {"grpc-keepalive-interval", "720h", {"721h", "2", "x"}},
    {"grpc-keepalive-timeout", "100ms", {"0", "61m", "20"}},
    {"grpc-keepalive-permit-without-stream", "false", {"ja", ""}},
    {"log-level", "debug", {"", "war", "debugx", "error|warn"}},
    {"config", "/etc/t4/t4.yaml", {""}},
    {"final-exit-status", "78", {"0", "126"}},
    {"log-format", "json", {"", "xml", "text|json"}},
    {"metrics-addr", "off", {"", "OFF", "9090", "127.0.0.1:1,off", "127.0.0.1:0"}},
    {"metrics", "extensive", {"", "all", "none"}},
    {"shutdown-grace", "0", {"601s", "5", "-1s"}},
    {"enable-distributed-tracing", "true", {"ja", ""}},
    {"distributed-tracing-address", "collector:4318", {""}},
    {"distributed-tracing-service-name", "config", {""}},
    {"distributed-tracing-instance-id", "a", {""}},
    {"distributed-tracing-sampling-rate", "100", {"-1", "1000001", "0.5"}},
    {"gcs-bucket", "bucket", {""}},
    {"gcs-prefix", NULL, {"without-a-bucket"}},
    {"checkpoint-interval-min", "5", {"-1", "1441", "90s"}},
    {"auto-compact-mode", "time", {"", "periodic"}},
    {"auto-compact-retention", "24h", {"", "5", "-1h"}},
    {"auto-compact-retain-revisions", "1000", {"", "-1", "x"}},
    {"auto-compact-interval", "1m", {"x"}},
    {"auto-compact-sample-interval", "1m", {"x"}},
    {"history-ring-size", "-1", {"x"}},
    {"watch-send-timeout", "30s", {"30"}},
    {"grpc-stream-workers", "-1", {"x"}},
    {"pprof", "true", {"maybe"}},
    {"peer-listen", NULL, {"127.0.0.1:1"}}, /* needs a store */
    {"advertise-peer", NULL, {"127.0.0.1:1"}},
    {"elections", "majority", {"", "raft"}},
    {"follower-wait-mode", "all", {"", "some"}},
    {"replica", "false", {"maybe", "true"}},
    {"max-learners", "0", {"", "16"}},
    {"election-timeout", "200", {"199", "199ms", "2m", "1.5"}},
    {"member-wait", "forever", {"0", "25h", "always"}},
    {"peer-check-interval", "5m", {"soon"}},
    {"serve-branches", "true", {"maybe"}},
    {"scrub-interval", "0", {"87601h", "-1s", ""}},
    {"scrub-rate", "16KiB", {"15KiB", "17GiB", ""}},
    {"main-hosts", "etcd.example.com", {""}},
    {"database-domain", "t4.example.com", {""}},
    {"sleep-after", "forever", {"0", "721h"}},
    {"max-awake", "10", {"-1", "1000001"}},
    {"fleet", "false", {"maybe"}},
    {"drop-retention", "1h", {"soon"}},
    {"database-key-dir", "/etc/t4/keys", {""}},
    {"backup-store", NULL, {"", "bucket", "s3://without/own-store"}},
    {"backup-plugin-option", "s3.region=eu-west-1", {"", "region=x", "s3.region"}},
    {"peer-tls-cert", NULL, {"peer.pem"}},
    {"peer-tls-key", NULL, {""}},
    {"peer-tls-ca", NULL, {""}},
    {"leader-watch-interval-sec", "20", {"x"}},
    {"follower-max-retries", "5", {"x"}},
    {"peer-auto-tls", "true", {"maybe"}},
    {"peer-client-cert-auth", "true", {"maybe"}},
};

static void
every_flag(void **state)
{
    char flag[512], variable[512], name[SETTING_NAME_BYTES], range[160], words[512];
    size_t n = 0;

    (void)state;
    for (size_t i = 0; i < settings_count; i++)
        n += (settings_table[i].takers & SETTINGS_SERVER) != 0;
    assert_int_equal(sizeof flags / sizeof flags[0], n);
    for (size_t i = 0; i < sizeof flags / sizeof flags[0]; i++) {
        const struct setting *row =
            setting_find(SETTINGS_SERVER, flags[i].name, strlen(flags[i].name));

        if (row == NULL) {
            fail_msg("no row for %s", flags[i].name);
            return;
        }
        setting_variable(row->name, name, sizeof name);
        setting_valid(row, range, sizeof range);
        if (flags[i].good != NULL) {
            snprintf(flag, sizeof flag, "--%s=%s", flags[i].name, flags[i].good);
            snprintf(variable, sizeof variable, "%s=%s", name, flags[i].good);
            accepts(NULL, flag);
            accepts(variable, NULL);
        }
        if (flags[i].good != NULL && row->type != SETTING_BOOL) {
            snprintf(flag, sizeof flag, "--%s", flags[i].name);
            assert_int_equal(parse(NULL, flag, flags[i].good, NULL, NULL), T4_OK);
            refuses(NULL, flag, "needs a value");
        }
        for (size_t j = 0; j < 5 && flags[i].bad[j] != NULL; j++) {
            snprintf(flag, sizeof flag, "--%s=%s", flags[i].name, flags[i].bad[j]);
            if (row->type == SETTING_LIST) {
                refuses(NULL, flag, flags[i].name);
                continue;
            }
            snprintf(words, sizeof words, "--%s|\"%s\"|%s", flags[i].name,
                     flags[i].bad[j], strchr(flags[i].bad[j], '|') != NULL ? "" : range);
            refuses(NULL, flag,
                    strchr(flags[i].bad[j], '|') != NULL ? flags[i].name : words);
            snprintf(variable, sizeof variable, "%s=%s", name, flags[i].bad[j]);
            snprintf(words, sizeof words, "%s:", name);
            if (flags[i].bad[j][0] == '\0')
                accepts(variable, NULL); /* an empty variable counts as unset */
            else
                refuses(variable, NULL, words);
        }
    }
}

static void
values_arrive(void **state)
{
    (void)state;
    accepts(NULL, "--listen=127.0.0.1:1,[::1]:2,unix:/x");
    assert_int_equal(options.n_listen, 3);
    assert_true(options.listen[2].is_unix);
    assert_string_equal(options.listen[2].host, "/x");
    assert_string_equal(options.set.clients.advertise_urls,
                        "http://127.0.0.1:1,http://[::1]:2,unix:///x");
    accepts(NULL, "--log-level=error");
    assert_int_equal(options.set.process.log_level, LOG_LEVEL_ERROR);
    accepts("T4_LOG_FORMAT=json", NULL);
    assert_int_equal(options.set.process.log_format, 1);
    accepts("T4_READ_CONSISTENCY=serializable", NULL);
    assert_int_equal(options.set.requests.read_consistency, 1);
    accepts(NULL, "--moved");
    assert_int_equal(options.set.database.moved, 1);
    accepts(NULL, "--metrics-addr=off");
    assert_true(options.metrics_off);
    accepts(NULL, "--metrics-addr=[::1]:9");
    assert_string_equal(options.metrics[0].host, "::1");
    accepts(NULL, "--metrics-addr=http://127.0.0.1:9,unix:/m");
    assert_int_equal(options.n_metrics, 2);
    assert_string_equal(options.metrics[1].host, "/m");
    accepts(NULL, "--unix-socket-mode=0660");
    assert_int_equal(options.set.clients.unix_mode, 0660);
    accepts(NULL, "--max-request-bytes=2MiB");
    assert_int_equal(options.set.requests.max_bytes, 2 << 20);
    assert_string_equal(options.changed, "--max-request-bytes=2MiB");
    accepts(NULL, "--node-id=a");
    assert_string_equal(options.set.clients.node_id, "a");
    accepts(NULL, "--quota-backend-bytes=8GB");
    assert_int_equal(options.set.database.quota_bytes, INT64_C(8) << 30);
    accepts(NULL, "--quota-backend-bytes=-3");
    assert_int_equal(options.set.database.quota_bytes, -3);
}

/* As in etcd, a number without a unit means hours or revisions. */
static void
auto_compaction(void **state)
{
    (void)state;
    accepts(NULL, NULL);
    assert_int_equal(options.set.database.compaction_retention, 0);
    accepts(NULL, "--auto-compaction-retention=2");
    assert_int_equal(options.set.database.compaction_retention, 7200 * S);
    accepts(NULL, "--auto-compaction-retention=1h30m");
    assert_int_equal(options.set.database.compaction_retention, 5400 * S);
    accepts("T4_AUTO_COMPACTION_MODE=revision", "--auto-compaction-retention=1000");
    assert_int_equal(options.set.database.compaction_mode, 1);
    assert_int_equal(options.set.database.compaction_retention, 1000);
    refuses("T4_AUTO_COMPACTION_MODE=revision", "--auto-compaction-retention=10m",
            "number of revisions");
}

/* An etcd runbook keeps working wherever the flags mean the same. */
static void
names_of_etcd(void **state)
{
    (void)state;
    accepts(NULL, "--listen-client-urls=http://127.0.0.1:1,http://[::1]:2,unix:///x");
    assert_int_equal(options.n_listen, 3);
    assert_string_equal(options.listen[0].host, "127.0.0.1");
    assert_string_equal(options.changed,
                        "--listen=http://127.0.0.1:1,http://[::1]:2,unix:///x");
    accepts(NULL, "--listen-metrics-urls=http://127.0.0.1:9");
    assert_string_equal(options.metrics[0].port, "9");
    accepts(NULL, "--name=n1");
    assert_string_equal(options.set.clients.node_id, "n1");
    accepts("T4_NAME=n2", NULL);
    assert_string_equal(options.set.clients.node_id, "n2");
    accepts("T4_LISTEN_CLIENT_URLS=http://127.0.0.1:7", NULL);
    assert_string_equal(options.listen[0].port, "7");
    accepts(NULL, "--log-format=console");
    assert_int_not_equal(options.set.process.log_format, 1);
    refuses(NULL, "--listen-client-urls=https://127.0.0.1:1", "needs --client-tls-cert");
    refuses(NULL, "--listen=0.0.0.0:1,[::]:1", "both 0.0.0.0 and [::]");
    accepts(NULL, "--listen=0.0.0.0:1,[::]:2");
    refuses("T4_TLS_MIN_VERSION=TLS1.3", "--tls-max-version=TLS1.2", "newer than");
}

static void
speaks(const char *listen, bool http, bool https)
{
    accepts("T4_CERT_FILE=x", listen);
    assert_int_equal(options.n_listen, 1);
    assert_int_equal(options.listen[0].http, http);
    assert_int_equal(options.listen[0].https, https);
}

/* With a certificate, the server speaks plain text only where it is asked to. */
static void
tls_by_address(void **state)
{
    (void)state;
    speaks("--listen=127.0.0.1:1", false, true);
    speaks("--listen=https://127.0.0.1:1", false, true);
    speaks("--listen=http://127.0.0.1:1", true, false);
    speaks("--listen=http://127.0.0.1:1,https://127.0.0.1:1", true, true);
    speaks("--listen=unix:/x", false, false);
    assert_string_equal(options.set.clients.advertise_urls, "unix:///x");
    accepts("T4_CLIENT_TLS_CERT=x", "--listen=127.0.0.1:1");
    assert_string_equal(options.set.clients.advertise_urls, "https://127.0.0.1:1");
    accepts(NULL, "--listen=127.0.0.1:1");
    assert_false(options.listen[0].https);
}

/* Clients cannot connect to 0.0.0.0, so the server advertises a name. */
static void
wildcards_are_not_advertised(void **state)
{
    (void)state;
    accepts(NULL, "--listen=0.0.0.0:3379,[::]:3380");
    assert_null(strstr(options.set.clients.advertise_urls, "0.0.0.0"));
    assert_null(strstr(options.set.clients.advertise_urls, "[::]"));
    assert_memory_equal(options.set.clients.advertise_urls, "http://", 7);
}

static void
precedence(void **state)
{
    (void)state;
    assert_int_equal(parse("T4_MAX_TXN_OPS=7", "--max-txn-ops", "9", NULL, NULL), T4_OK);
    assert_int_equal(options.set.requests.max_txn_ops, 9);
    assert_int_equal(parse("T4_MAX_TXN_OPS=x", "--max-txn-ops", "9", NULL, NULL), T4_OK);
    accepts("T4_MAX_TXN_OPS=7", NULL);
    assert_int_equal(options.set.requests.max_txn_ops, 7);
    accepts("T4_MAX_TXN_OPS=", NULL);
    assert_int_equal(options.set.requests.max_txn_ops, 128);
    assert_int_equal(parse(NULL, "--max-txn-ops=1", "--max-txn-ops=2", NULL, NULL),
                     T4_OK);
    assert_int_equal(options.set.requests.max_txn_ops, 2);
    assert_int_equal(parse("T4_MOVED=true", "--moved=false", NULL, NULL, NULL), T4_OK);
    assert_int_equal(options.set.database.moved, 0);
}

static void
plugin_settings(void **state)
{
    (void)state;
    assert_int_equal(parse(NULL, "--plugin-option=lmdb.map_size=8GB", "--plugin-option",
                           "lmdb.a=b=c,d", NULL),
                     T4_OK);
    assert_int_equal(options.backends.n_engine_settings, 2);
    assert_string_equal(options.backends.engine_settings[0].name, "map_size");
    assert_string_equal(options.backends.engine_settings[0].value, "8GB");
    assert_string_equal(options.backends.engine_settings[1].name, "a");
    assert_string_equal(options.backends.engine_settings[1].value, "b=c,d");
    accepts("T4_PLUGIN_OPTION=lmdb.a=1,lmdb.b=2", NULL);
    assert_int_equal(options.backends.n_engine_settings, 2);
    assert_string_equal(options.backends.engine_settings[1].name, "b");
    assert_string_equal(options.backends.engine_settings[1].value, "2");
    assert_int_equal(
        parse("T4_PLUGIN_OPTION=lmdb.a=1", "--plugin-option=lmdb.z=3", NULL, NULL, NULL),
        T4_OK);
    assert_int_equal(options.backends.n_engine_settings, 1);
    assert_string_equal(options.backends.engine_settings[0].name, "z");
    assert_int_equal(
        parse(NULL, "--storage-engine=memory", "--plugin-option=lmdb.a=1", NULL, NULL),
        T4_E_INVALID);
    assert_non_null(strstr(failure.hint, "which is memory"));
    refuses(NULL, "--plugin-option=ldap.x=1", "no plugin ldap");
}

/* Values of plugins' settings may be secrets. */
static void
secrets_are_not_repeated(void **state)
{
    (void)state;
    accepts(NULL, "--plugin-option=lmdb.password=hunter2");
    assert_string_equal(options.changed, "--plugin-option=lmdb.password");
    assert_int_equal(parse(NULL, "--plugin-option=hunter2", NULL, NULL, NULL),
                     T4_E_INVALID);
    assert_null(strstr(failure.message, "hunter2"));
    assert_int_equal(parse(NULL, "--plugin-option=ldap.key=hunter2", NULL, NULL, NULL),
                     T4_E_INVALID);
    assert_null(strstr(failure.message, "hunter2"));
}

static void
unknown_flags(void **state)
{
    (void)state;
    refuses(NULL, "--datadir=/x", "--datadir|--data-dir");
    refuses(NULL, "--max-txn-op=1", "--max-txn-ops");
    refuses(NULL, "--metric-addr=off", "--metrics-addr");
    refuses(NULL, "--zzz", "\"--zzz\" is not a flag|t4 help run");
    refuses(NULL, "-data-dir", "did you mean --data-dir?");
    refuses(NULL, "now", "unexpected argument \"now\"");
    refuses(NULL, "--=x", "is not a flag");
    refuses(NULL, "--listen-client", "did you mean --listen-client-urls");
    assert_int_equal(parse(NULL, "--moved", "now", NULL, NULL), T4_E_INVALID);
}

/* Common spellings are accepted wherever they appear. */
static void
spellings(void **state)
{
    (void)state;
    accepts("T4_LOG_LEVEL=INFO", "--history-retention=7d");
    assert_int_equal(options.set.process.log_level, LOG_LEVEL_INFO);
    assert_int_equal(options.set.checkpoint.retention_ns, 7 * 86400 * S);
    accepts("T4_LOG_LEVEL=Warning", "--max-request-bytes=2 mb");
    assert_int_equal(options.set.process.log_level, LOG_LEVEL_WARN);
    assert_int_equal(options.set.requests.max_bytes, 2 << 20);
    accepts("T4_MOVED=True", "--log-level=trace");
    assert_int_equal(options.set.process.log_level, LOG_LEVEL_DEBUG);
    assert_int_equal(options.set.database.moved, 1);
    accepts("T4_LISTEN=127.0.0.1:1, [::1]:2 ", NULL);
    assert_int_equal(options.n_listen, 2);
    accepts("T4_LOG_FORMAT=JSON", "--auto-compaction-retention=7 days");
    assert_int_equal(options.set.process.log_format, 1);
    assert_int_equal(options.set.database.compaction_retention, 7 * 86400 * S);
    assert_int_equal(parse(NULL, "--wal-sync-upload", "false", "--moved", "--threads=2"),
                     T4_OK);
    assert_int_equal(options.set.lead.sync_upload, 0);
    assert_int_equal(options.set.database.moved, 1);
}

static void
a_flag_is_no_value(void **state)
{
    (void)state;
    assert_int_equal(parse(NULL, "--data-dir", "--listen=127.0.0.1:1", NULL, NULL),
                     T4_E_INVALID);
    assert_non_null(strstr(failure.message, "--data-dir needs a value"));
    assert_non_null(strstr(failure.hint, "\"--listen\" is the next flag"));
    assert_int_equal(
        parse(NULL, "--plugin-option", "--plugin-option=s3.secret=hunter2", NULL, NULL),
        T4_E_INVALID);
    assert_null(strstr(failure.message, "hunter2"));
    assert_int_equal(parse(NULL, "--quota-backend-bytes", "-1", NULL, NULL), T4_OK);
    assert_int_equal(options.set.database.quota_bytes, -1);
}

/* A command line for the Go implementation works wherever we have an equivalent. */
static void
names_of_the_go_implementation(void **state)
{
    (void)state;
    accepts(NULL, "--checkpoint-interval-min=5");
    assert_int_equal(options.set.checkpoint.interval_ns, 300 * S);
    accepts("T4_CHECKPOINT_INTERVAL_MIN=5", "--checkpoint-interval=1m");
    assert_int_equal(options.set.checkpoint.interval_ns, 60 * S);
    accepts("T4_AUTO_COMPACT_RETENTION=24h", NULL);
    assert_int_equal(options.set.database.compaction_mode, 0);
    assert_int_equal(options.set.database.compaction_retention, 86400 * S);
    accepts("T4_AUTO_COMPACT_RETAIN_REVISIONS=1000", NULL);
    assert_int_equal(options.set.database.compaction_mode, 1);
    assert_int_equal(options.set.database.compaction_retention, 1000);
    accepts("T4_AUTO_COMPACT_RETENTION=24h", "--auto-compact-mode=off");
    assert_int_equal(options.set.database.compaction_retention, 0);
    accepts("T4_GCS_PREFIX=a/b", "--gcs-bucket=c");
    assert_string_equal(options.set.place.object_store, "gs://c/a/b");
    refuses("T4_S3_BUCKET=b", "--gcs-bucket=c", "use one of them");
    accepts(NULL, "--history-ring-size=100");
    assert_int_equal(options.n_warnings, 1);
    assert_non_null(strstr(options.warnings[0], "--history-ring-size has no effect"));
    accepts(NULL, "--pprof");
    assert_int_equal(options.n_warnings, 1);
}

/*
 * Flags of later versions and of etcd are refused with a reason, as are their variables.
 */
static void
later_flags(void **state)
{
    static const struct {
        const char *name, *reason;
    } cases[] = {
        {"auto-tls", "certificates made at the start"},
        {"auth-enabled", "t4 auth enable"},
        {"token-ttl", "--auth-token-ttl"},
        {"initial-cluster", "list of servers"},
        {"clone", "t4 branch fork"},
        {"checkpoint-entries", "checkpoints"},
    };
    char text[128], words[256], name[SETTING_NAME_BYTES];

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        snprintf(text, sizeof text, "--%s=x", cases[i].name);
        snprintf(words, sizeof words, "--%s needs|%s|this version does not have|remove",
                 cases[i].name, cases[i].reason);
        refuses(NULL, text, words);
        text[strlen(text) - 2] = '\0';
        refuses(NULL, text, cases[i].reason);
        setting_variable(cases[i].name, name, sizeof name);
        snprintf(text, sizeof text, "%s=x", name);
        snprintf(words, sizeof words, "%s needs|%s|unset %s", name, cases[i].reason,
                 name);
        refuses(text, NULL, words);
        text[strlen(text) - 1] = '\0';
        accepts(text, NULL); /* empty: not set */
    }
}

/* Secrets come from the variable, and go only to the plugin. */
static void
secrets(void **state)
{
    (void)state;
    refuses(NULL, "--s3-secret-access-key=hunter2",
            "T4_S3_SECRET_ACCESS_KEY|command line");
    assert_null(strstr(failure.message, "hunter2"));
    refuses(NULL, "--s3-session-token=hunter2", "T4_S3_SESSION_TOKEN");
    accepts("T4_S3_SECRET_ACCESS_KEY=hunter2", "--s3-bucket=b");
    assert_string_equal(options.set.place.object_store, "s3://b");
    assert_int_equal(options.backends.n_store_settings, 1);
    assert_string_equal(options.backends.store_settings[0].name, "s3.secret_access_key");
    assert_string_equal(options.backends.store_settings[0].value, "hunter2");
    assert_null(strstr(options.changed, "hunter2"));
}

static void
store_urls(void **state)
{
    (void)state;
    assert_int_equal(parse("T4_S3_PREFIX=p/q/", "--s3-bucket=b", NULL, NULL, NULL),
                     T4_OK);
    assert_string_equal(options.set.place.object_store, "s3://b/p/q");
    refuses("T4_S3_BUCKET=b", "--object-store=file:///x", "--object-store|one of them");
    accepts("T4_PLUGIN_OPTION=fault.seed=3,dir.x=1", "--object-store=fault+file:///x");
    assert_int_equal(options.backends.n_store_settings, 2);
    assert_string_equal(options.backends.store_settings[0].name, "fault.seed");
    refuses("T4_PLUGIN_OPTION=s3.region=x", "--object-store=file:///x", "no plugin s3");
    /* The other site may be at another provider, and known only from the store. */
    accepts("T4_S3_REGION=x", "--object-store=az://a/b");
    assert_int_equal(options.other_site.n_settings, 1);
    accepts("T4_S3_REGION=x", "--s3-bucket=b");
    assert_int_equal(options.other_site.n_settings, 1);
}

static void
other_variables(void **state)
{
    static const char *const links[] = {
        "T4_SERVICE_HOST=10.0.0.1",      "T4_SERVICE_PORT=3379",
        "T4_PORT=tcp://10.0.0.1:3379",   "T4_PORT_3379_TCP_ADDR=10.0.0.1",
        "T4_PEER_SERVICE_HOST=10.0.0.2", "T4_PEER_PORT=tcp://10.0.0.2:3380",
        "T4_TEST_HOLD_SYNC=1",           "HOME=/root",
    };

    (void)state;
    accepts("T4_DATADIR=/x", NULL);
    assert_int_equal(options.n_warnings, 1);
    assert_non_null(strstr(options.warnings[0], "T4_DATADIR"));
    assert_non_null(strstr(options.warnings[0], "T4_DATA_DIR"));
    accepts("T4_SOMETHING_ELSE=1", NULL);
    assert_int_equal(options.n_warnings, 1);
    for (size_t i = 0; i < sizeof links / sizeof links[0]; i++) {
        accepts(links[i], NULL);
        assert_int_equal(options.n_warnings, 0);
    }
}

static void
help_text(void **state)
{
    char *text = NULL, words[128], name[SETTING_NAME_BYTES];
    size_t n = 0;
    FILE *out = open_memstream(&text, &n);

    (void)state;
    run_options_help(out);
    fclose(out);
    for (size_t i = 0; i < settings_count; i++) {
        if (settings_table[i].takers == SETTINGS_LIBRARY)
            continue;
        snprintf(words, sizeof words, "\n  --%s", settings_table[i].name);
        assert_non_null(strstr(text, words));
        setting_variable(settings_table[i].name, name, sizeof name);
        snprintf(words, sizeof words, "[%s;", name);
        assert_non_null(strstr(text, words));
    }
    for (char *line = text, *end; (end = strchr(line, '\n')) != NULL; line = end + 1)
        assert_true(end - line <= 90);
    free(text);
}

static void
bounds(void **state)
{
    char *argv[SETTING_LIST_MAX + 2] = {NULL}, listen[512] = "--listen=127.0.0.1:1";

    (void)state;
    for (int i = 0; i <= SETTING_LIST_MAX; i++)
        argv[i] = (char *)(uintptr_t) "--plugin-option=lmdb.a=1";
    assert_int_equal(parse_words(SETTING_LIST_MAX, argv, no_environment), T4_OK);
    assert_int_equal(parse_words(SETTING_LIST_MAX + 1, argv, no_environment),
                     T4_E_INVALID);
    for (int i = 2; i <= MAX_LISTEN; i++)
        snprintf(listen + strlen(listen), 32, ",127.0.0.1:%d", i);
    accepts(NULL, listen);
    snprintf(listen + strlen(listen), 32, ",127.0.0.1:99");
    refuses(NULL, listen, "more than 16");
}

static int
tear_down(void **state)
{
    (void)state;
    run_options_free(&options);
    return 0;
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sizes_and_durations),
        cmocka_unit_test(addresses),
        cmocka_unit_test(formats),
        cmocka_unit_test(defaults),
        cmocka_unit_test(every_flag),
        cmocka_unit_test(values_arrive),
        cmocka_unit_test(tls_by_address),
        cmocka_unit_test(names_of_etcd),
        cmocka_unit_test(wildcards_are_not_advertised),
        cmocka_unit_test(auto_compaction),
        cmocka_unit_test(precedence),
        cmocka_unit_test(plugin_settings),
        cmocka_unit_test(secrets_are_not_repeated),
        cmocka_unit_test(unknown_flags),
        cmocka_unit_test(spellings),
        cmocka_unit_test(a_flag_is_no_value),
        cmocka_unit_test(names_of_the_go_implementation),
        cmocka_unit_test(later_flags),
        cmocka_unit_test(secrets),
        cmocka_unit_test(store_urls),
        cmocka_unit_test(other_variables),
        cmocka_unit_test(help_text),
        cmocka_unit_test(bounds),
    };

    return cmocka_run_group_tests_name("options", tests, NULL, tear_down);
}
