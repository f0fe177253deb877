/*
 * etcd_flags.c - see etcd_flags.h.
 *
 * We first collect names and values from all sources, then translate each by etcd_flags.tbl,
 * and last add etcd's defaults.  options.c checks the values.  A value may be a secret, so
 * messages about unknown flags quote only names.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/etcd_flags.h"

#include <ctype.h>
#include <stdarg.h>
#include <string.h>

#include "api/tls/peer_names.h"
#include "base/flag_names.h"
#include "base/log.h"
#include "base/memory.h"
#include "server/auto_tls.h"
#include "server/etcd_config.h"
#include "server/options_int.h"

#define EXPERIMENTAL "experimental-"
#define DEFAULT_PEER_URL "http://localhost:2380"

enum treatment { IS_SAME, IS_IGNORED, IS_REFUSED, IS_READ_HERE };

static const struct row {
    enum treatment treatment;
    const char *names, *text;
} rows[] = {
    {IS_READ_HERE,
     "initial-cluster initial-cluster-state listen-client-http-urls adopt-store "
     "config-file force-new-cluster auto-tls peer-skip-client-san-verification",
     NULL},
#define SAME(names) {IS_SAME, names, NULL},
#define IGNORED(names, reason) {IS_IGNORED, names, reason},
#define REFUSED(names, way) {IS_REFUSED, names, way},
#include "server/etcd_flags.tbl"
};

/* As in Go, a switch never takes the next word as its value. */
static const char switches[] =
    "adopt-store *auto-tls compact-hash-check-enabled discovery-insecure-* "
    "enable-lease-* "
    "enable-log-rotation enable-pprof enable-v2 force-new-cluster initial-corrupt-check "
    "initial-election-tick-advance memory-mlock peer-skip-* pre-vote socket-reuse-* "
    "stop-grpc-* strict-reconfig-check txn-mode-* unsafe-no-fsync";

static const char known_gates[] =
    "AllAlpha AllBeta CompactHashCheck FastLeaseKeepAlive InitialCorruptCheck "
    "LeaseCheckpoint LeaseCheckpointPersist PriorityRequest SetMemberLocalAddr "
    "StopGRPCServiceOnDefrag TxnModeWriteWithSharedBuffer";

struct pair {
    const char *name, *value;
};

struct translation {
    struct etcd_flags *out;
    char *const *environment;
    struct pair *pairs;
    size_t n_pairs;
    struct error *error;
};

/* --- helpers ------------------------------------------------------------------------ */

__attribute__((format(printf, 2, 3))) static char *
kept_text(struct translation *t, const char *format, ...)
{
    struct etcd_flags *e = t->out;
    va_list list;
    size_t size;

    va_start(list, format);
    size = (size_t)vsnprintf(NULL, 0, format, list) + 1;
    va_end(list);
    e->texts = mem_realloc(e->texts, (e->n_texts + 1) * sizeof *e->texts);
    e->texts[e->n_texts] = mem_alloc(size);
    va_start(list, format);
    vsnprintf(e->texts[e->n_texts], size, format, list);
    va_end(list);
    return e->texts[e->n_texts++];
}

#define WARN_LATER(t, ...)                                                               \
    (buffer_printf(&(t)->out->warnings, __VA_ARGS__),                                    \
     buffer_append_u8(&(t)->out->warnings, '\0'))

static const struct row *
row_of(const char *name)
{
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++)
        if (name_matches(rows[i].names, name))
            return rows[i].treatment != IS_SAME || options_named(name) != NULL ? &rows[i]
                                                                               : NULL;
    return NULL;
}

static const char *
stable_name(const char *name)
{
    return name_matches(EXPERIMENTAL "*", name) &&
                   row_of(name + strlen(EXPERIMENTAL)) != NULL
               ? name + strlen(EXPERIMENTAL)
               : name;
}

/* "; did you mean NAME?", or nothing. */
static const char *
suggestion(struct translation *t, const char *name, const char *dashes)
{
    struct nearest near = {.word = name};

    settings_offer(SETTINGS_SERVER, &near);
    if (dashes[0] == '\0') /* it is a key of the file */
        etcd_config_offer(&near);
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++)
        for (char *rest = kept_text(t, "%s", rows[i].names); rest != NULL;)
            nearest_offer(&near, strsep(&rest, " "));
    return near.best != NULL ? kept_text(t, "; did you mean %s%s?", dashes, near.best)
                             : "";
}

static bool
is_off(const char *value)
{
    int64_t truth;

    return value[0] == '\0' || (value_parse_bool(value, &truth) && truth == 0);
}

/* --- collecting --------------------------------------------------------------------- */

static void
add_pair(struct translation *t, const char *name, const char *value)
{
    t->pairs = mem_realloc(t->pairs, (t->n_pairs + 1) * sizeof *t->pairs);
    t->pairs[t->n_pairs++] = (struct pair){name, value};
}

/* The last value of a flag, or "". */
static const char *
pair_value(const struct translation *t, const char *name)
{
    for (size_t i = t->n_pairs; i-- > 0;)
        if (strcmp(t->pairs[i].name, name) == 0)
            return t->pairs[i].value;
    return "";
}

/* Sets *takes_next if `next` is the flag's value. */
static t4_status
collect_flag(struct translation *t, const char *word, const char *next, bool *takes_next)
{
    char *rest = kept_text(t, "%s", word + (word[1] == '-' ? 2 : 1));
    const char *name = stable_name(strsep(&rest, "=")), *value = rest;
    const struct setting *s = options_named(name);
    char variable[SETTING_NAME_BYTES];

    if (s == NULL && row_of(name) == NULL) {
        error_set(t->error, T4_E_INVALID, "\"--%.64s\" is not a flag%s", name,
                  suggestion(t, name, "--"));
        return error_hint(
            t->error,
            "it takes the flags of etcd 3.5 to 3.7, and those that t4 help run lists");
    }
    if (s != NULL && s->type == SETTING_SECRET) {
        setting_variable(s->name, variable, sizeof variable);
        error_set(t->error, T4_E_INVALID,
                  "--%s: others can read a secret on the command line", name);
        return error_hint(t->error, "set %s, or use a credentials file", variable);
    }
    if (value == NULL &&
        (s != NULL ? s->type == SETTING_BOOL : name_matches(switches, name)))
        value = "true";
    *takes_next = value == NULL;
    if (*takes_next && (next == NULL || word_is_flag(next))) {
        error_set(t->error, T4_E_INVALID, "--%s needs a value", name);
        return error_hint(t->error, "write --%s=VALUE", name);
    }
    add_pair(t, name, *takes_next ? next : value);
    return T4_OK;
}

static t4_status
collect_flags(struct translation *t, int argc, const char *const *argv)
{
    t4_status st = T4_OK;

    for (int i = 0; i < argc && st == T4_OK; i++) {
        bool takes_next = false;

        if (name_matches("-h -help --help", argv[i])) {
            t->out->wants_help = true;
        } else if (name_matches("-version --version", argv[i])) {
            t->out->wants_version = true;
        } else if (strcmp(argv[i], "--dry-run") == 0) {
            t->out->is_dry_run = true;
        } else if (word_is_flag(argv[i])) {
            st = collect_flag(t, argv[i], i + 1 < argc ? argv[i + 1] : NULL, &takes_next);
        } else {
            error_set(t->error, T4_E_INVALID, "unexpected argument \"%.64s\"", argv[i]);
            st = error_hint(
                t->error,
                "write --FLAG=VALUE; t4 has neither etcd's gateway nor its grpc-proxy");
        }
        i += takes_next;
    }
    return st;
}

/* Backup tools use names such as ETCD_S3_BUCKET, so these never select t4's own settings. */
static void
collect_variable(struct translation *t, const char *entry)
{
    int length = (int)strcspn(entry, "=");
    char *lower = kept_text(t, "%.*s", length, entry) + strlen("ETCD_");
    const char *name;

    for (char *p = lower; *p != '\0'; p++)
        *p = *p == '_' ? '-' : (char)tolower((unsigned char)*p);
    name = stable_name(lower);
    if (row_of(name) == NULL && options_named(name) != NULL)
        WARN_LATER(t,
                   "the variable %.*s has no effect; t4's own variables begin with T4_",
                   length, entry);
    else if (row_of(name) == NULL)
        WARN_LATER(t, "the variable %.*s is not known and has no effect", length, entry);
    else if (pair_value(t, name)[0] != '\0')
        WARN_LATER(t, "the variable %.*s has no effect, because --%s is given", length,
                   entry, name);
    else
        add_pair(t, name, entry + length + 1);
}

/* A name such as 007 or 8e9 only looks like a number. */
static bool
takes_number(const struct setting *s)
{
    return s != NULL && s->type >= SETTING_NUMBER && s->type <= SETTING_MINUTES;
}

static t4_status
collect_key(void *arg, const char *key, const struct config_entry *e, struct error *error)
{
    struct translation *t = arg;
    const char *name = stable_name(kept_text(t, "%s", key));
    const struct setting *s = options_named(name);
    const char *value = e->number != NULL && takes_number(s) ? e->number : e->value;
    /* In etcd's file, a duration is a number of nanoseconds. */
    bool lacks_unit = s != NULL && s->type == SETTING_DURATION && row_of(name) != NULL &&
                      !is_off(value) && value[strspn(value, "0123456789")] == '\0';

    if (e->is_nested && (s != NULL || row_of(name) != NULL))
        return config_refuse_nested(error);
    if (s != NULL && s->type == SETTING_LIST)
        for (char *rest = kept_text(t, "%s", value); rest != NULL;)
            add_pair(t, name, strsep(&rest, ","));
    else if (s != NULL || row_of(name) != NULL)
        add_pair(t, name, kept_text(t, "%s%s", value, lacks_unit ? "ns" : ""));
    else
        WARN_LATER(t, "\"%s\" in the configuration file is not known and has no effect%s",
                   name, suggestion(t, name, ""));
    return T4_OK;
}

/* t4's own flags still apply, so that a file can stay as it was written for etcd. */
static t4_status
collect_file(struct translation *t, const char *path)
{
    struct pair *earlier = t->pairs;
    size_t n = t->n_pairs;
    t4_status st;

    t->pairs = NULL;
    t->n_pairs = 0;
    st = etcd_config_read(path, collect_key, t, t->error);
    for (size_t i = 0; i < n; i++)
        if (row_of(earlier[i].name) == NULL ||
            name_matches("adopt-store config-file", earlier[i].name))
            add_pair(t, earlier[i].name, earlier[i].value);
        else
            WARN_LATER(t, "--%s and its variable have no effect with --config-file",
                       earlier[i].name);
    mem_free(earlier);
    return st;
}

/* --- translating -------------------------------------------------------------------- */

static void
add_setting(struct etcd_flags *e, const char *name, const char *value)
{
    e->settings = mem_realloc(e->settings, (e->n_settings + 1) * sizeof *e->settings);
    e->settings[e->n_settings++] = (struct given_setting){options_named(name), value};
}

static void
drop_settings(struct etcd_flags *e, const char *names)
{
    size_t kept = 0;

    for (size_t i = 0; i < e->n_settings; i++)
        if (!name_matches(names, e->settings[i].setting->name))
            e->settings[kept++] = e->settings[i];
    e->n_settings = kept;
}

/* What t4 run would read for this setting, or NULL. */
static const char *
setting_text(const struct translation *t, const char *name)
{
    const struct setting *s = options_named(name);

    for (size_t i = t->out->n_settings; i-- > 0;)
        if (t->out->settings[i].setting == s)
            return t->out->settings[i].value;
    return options_variable(t->environment, s);
}

static const char *
setting_or_default(struct translation *t, const char *name, const char *value)
{
    if (setting_text(t, name) == NULL)
        add_setting(t->out, name, value);
    return setting_text(t, name);
}

static void
replace_setting(struct etcd_flags *e, const char *name, const char *value)
{
    drop_settings(e, name);
    add_setting(e, name, value);
}

static void
ignore_flag(struct etcd_flags *e, const char *name, const char *reason)
{
    buffer_printf(&e->ignored, "%s--%s", e->ignored.len > 0 ? " " : "", name);
    buffer_printf(&e->reasons, "ignored: --%s: %s\n", name, reason);
}

/* etcd reads an empty value as "not given", and for some flags also a zero. */
static bool
means_default(const struct pair *p)
{
    return p->value[0] == '\0' ||
           (name_matches("0 0s", p->value) &&
            name_matches("watch-progress-* grpc-keepalive-timeout max-concurrent-streams "
                         "auth-token-ttl bcrypt-cost",
                         p->name));
}

/* etcd starts with almost any number, so its users give huge ones for "no limit". */
static const char *
supported_value(struct translation *t, const struct pair *p)
{
    const struct setting *s = options_named(p->name);
    char bound[32] = "10"; /* etcd's choice for a cost that bcrypt does not have */
    int64_t cost;

    if (strcmp(p->name, "bcrypt-cost") == 0
            ? !value_parse_int(p->value, &cost) || (cost >= 4 && cost <= 31)
            : !setting_passed_bound(s, p->value, bound))
        return p->value;
    WARN_LATER(t, "using --%s=%s instead of %.64s; t4 supports %s", p->name, bound,
               p->value, s->valid);
    return kept_text(t, "%s", bound);
}

static t4_status
translate_pair(struct translation *t, const struct pair *p)
{
    const struct row *row = row_of(p->name);

    if (row == NULL || (row->treatment == IS_SAME && !means_default(p))) {
        add_setting(t->out, p->name, row != NULL ? supported_value(t, p) : p->value);
    } else if (strcmp(p->name, "listen-metrics-urls") == 0) {
        drop_settings(t->out, "metrics-addr"); /* the last flag counts, even if empty */
    } else if (row->treatment == IS_IGNORED) {
        ignore_flag(t->out, p->name, row->text);
    } else if (row->treatment == IS_REFUSED && is_off(p->value)) {
        ignore_flag(t->out, p->name, "it is turned off");
    } else if (row->treatment == IS_REFUSED) {
        error_set(t->error, T4_E_INVALID, "t4 does not support --%s", p->name);
        return error_hint(t->error, "%s", row->text);
    }
    return T4_OK;
}

static void
check_gates(struct translation *t)
{
    for (char *rest = kept_text(t, "%s", pair_value(t, "feature-gates")); rest != NULL;) {
        char *gate = strsep(&rest, ",");
        const char *name = value_trim(strsep(&gate, "="));

        if (name[0] != '\0' && !name_matches(known_gates, name))
            WARN_LATER(t, "the feature gate %.64s is not known and has no effect", name);
    }
}

static t4_status
read_first_start(struct translation *t)
{
    const char *state = pair_value(t, "initial-cluster-state");
    const char *members = pair_value(t, "initial-cluster");
    const char *word = pair_value(t, "adopt-store");

    t->out->is_joining = strcmp(state, "existing") == 0;
    t->out->initial_cluster = members[0] != '\0' ? members : NULL;
    t->out->forces_new_cluster = !is_off(pair_value(t, "force-new-cluster"));
    t->out->adopt_word = is_off(word) ? NULL : word;
    if (state[0] != '\0' && !name_matches("new existing", state)) {
        error_set(t->error, T4_E_INVALID,
                  "--initial-cluster-state: \"%.64s\" is not a state", state);
        return error_hint(t->error, "valid: new or existing");
    }
    if (strlen(word) > 64 || strchr(word, '\n') != NULL) {
        error_set(t->error, T4_E_INVALID, "--adopt-store takes a word of up to 64 bytes");
        return error_hint(t->error, "use today's date, for example");
    }
    return T4_OK;
}

/* --- etcd's defaults ---------------------------------------------------------------- */

/* t4 has one peer address: the `preferred` one, or the first that other machines reach. */
static const char *
choose_peer_url(struct translation *t, const char *name, const char *preferred)
{
    const char *urls = setting_text(t, name), *best = NULL;
    int best_rank = -1;

    if (urls == NULL || strchr(urls, ',') == NULL)
        return urls;
    for (char *rest = kept_text(t, "%s", urls); rest != NULL;) {
        const char *url = value_trim(strsep(&rest, ","));
        struct address a;
        int rank = strcmp(url, preferred) == 0
                       ? 2
                       : address_parse(url, &a) == NULL && !a.is_private;

        if (rank > best_rank) {
            best = url;
            best_rank = rank;
        }
    }
    WARN_LATER(t, "--%s lists several URLs, and only %.300s is used",
               setting_alias(SETTINGS_SERVER, options_named(name)), best);
    replace_setting(t->out, name, best);
    return best;
}

static const char *
join_with_spaces(struct translation *t, const char *urls)
{
    const char *joined = "";

    for (char *rest = kept_text(t, "%s", urls); rest != NULL;)
        joined = kept_text(t, "%s%s%s", joined, joined[0] != '\0' ? " " : "",
                           value_trim(strsep(&rest, ",")));
    return joined;
}

/* A server that expects other members keeps its peer flags, and is refused for them. */
static bool
is_alone_and_asynchronous(const struct translation *t)
{
    const char *syncs = setting_text(t, "wal-sync-upload");

    return syncs != NULL && syncs[0] != '\0' && is_off(syncs) && !t->out->is_joining &&
           !etcd_flags_list_others(t->out, setting_text(t, "node-id"));
}

/* A cluster needs an object store, and its leader decides when to upload. */
static void
settle_peers(struct translation *t)
{
    const char *all = setting_text(t, "advertise-peer");
    const char *advertised = choose_peer_url(t, "advertise-peer", "");
    const char *listening =
        choose_peer_url(t, "peer-listen", advertised != NULL ? advertised : "");
    const char *wait_mode = setting_text(t, "follower-wait-mode");
    bool has_store = setting_text(t, "object-store") != NULL ||
                     setting_text(t, "s3-bucket") != NULL ||
                     setting_text(t, "gcs-bucket") != NULL;

    t->out->peer_url = advertised != NULL  ? advertised
                       : listening != NULL ? listening
                                           : DEFAULT_PEER_URL;
    t->out->peer_urls = join_with_spaces(t, all != NULL ? all : t->out->peer_url);
    if (!has_store || is_alone_and_asynchronous(t)) {
        drop_settings(t->out, "peer-listen advertise-peer peer-tls-* election-timeout");
        return;
    }
    setting_or_default(t, "peer-listen", DEFAULT_PEER_URL);
    if (wait_mode == NULL || strcmp(wait_mode, "quorum") == 0)
        setting_or_default(t, "elections", "majority");
}

/* The etcd that this server replaces has the same CA. */
static void
settle_mirror(struct translation *t)
{
    static const struct pair files[] = {{"mirror-cacert", "client-tls-ca"},
                                        {"mirror-cert", "client-tls-cert"},
                                        {"mirror-key", "client-tls-key"}};
    const char *urls = setting_text(t, "mirror");

    if (urls == NULL || !name_matches("https://*", urls) ||
        setting_text(t, "mirror-cert") != NULL)
        return;
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++)
        if (setting_text(t, files[i].value) != NULL)
            setting_or_default(t, files[i].name, setting_text(t, files[i].value));
}

/* As in etcd, a given certificate wins. */
static void
settle_auto_tls(struct translation *t)
{
    const char *dir;

    if (is_off(pair_value(t, "auto-tls")))
        return;
    if (setting_text(t, "client-tls-cert") != NULL ||
        setting_text(t, "client-tls-key") != NULL ||
        setting_text(t, "client-tls-dir") != NULL) {
        ignore_flag(t->out, "auto-tls", "a certificate is given");
        return;
    }
    dir = kept_text(t, "%s/" AUTO_TLS_FOLDER, setting_text(t, "data-dir"));
    t->out->auto_tls_dir = dir;
    add_setting(t->out, "client-tls-cert", kept_text(t, "%s/" AUTO_TLS_NAME ".pem", dir));
    add_setting(t->out, "client-tls-key", kept_text(t, "%s/" AUTO_TLS_NAME ".key", dir));
}

/* Kubernetes' integration tests advertise port 0, because etcd wants some URL. */
static void
settle_advertised_urls(struct translation *t)
{
    const char *urls = setting_text(t, "advertise-client-urls");

    if (urls == NULL || !name_matches("http*://*:0", urls) || strchr(urls, ',') != NULL)
        return;
    drop_settings(t->out, "advertise-client-urls");
    ignore_flag(t->out, "advertise-client-urls", "no client can connect to port 0");
}

static void
add_defaults(struct translation *t)
{
    const char *name = setting_or_default(t, "node-id", "default");
    const char *urls = setting_or_default(t, "listen", "http://localhost:2379");
    const char *http_urls = pair_value(t, "listen-client-http-urls");

    if (http_urls[0] != '\0') {
        t->out->http_urls = http_urls;
        replace_setting(t->out, "listen", kept_text(t, "%s,%s", urls, http_urls));
    }
    setting_or_default(t, "data-dir", kept_text(t, "%s.etcd", name));
    setting_or_default(t, "metrics-addr", "off");
    settle_advertised_urls(t);
    settle_peers(t);
    settle_mirror(t);
    settle_auto_tls(t);
}

/* Messages use etcd's name for a flag, unless the user has chosen t4's. */
static void
use_etcd_names(const struct translation *t)
{
    for (const struct setting *s = settings_table; s < settings_table + settings_count;
         s++) {
        const char *alias = setting_alias(SETTINGS_SERVER, s);

        if (alias != NULL && pair_value(t, s->name)[0] == '\0')
            flag_names_add(s->name, alias);
    }
}

/* With a separate certificate for dialing, which we ignore, the other may be only for servers. */
static void
choose_peer_checks(struct translation *t)
{
    t->out->peer_checks =
        PEER_CHECK_HOST |
        (is_off(pair_value(t, "peer-skip-client-san-verification")) ? PEER_CHECK_ADDRESS
                                                                    : 0) |
        (pair_value(t, "peer-client-cert-file")[0] == '\0' ? PEER_CHECK_CLIENT : 0);
}

/* --- the interface ------------------------------------------------------------------ */

static t4_status
translate_all(struct translation *t)
{
    t4_status st = T4_OK;

    for (char *const *entry = t->environment; *entry != NULL; entry++)
        if (name_matches("ETCD_*=?*", *entry) &&
            !options_is_service_link(*entry, strchr(*entry, '=') + 1))
            collect_variable(t, *entry);
    if (pair_value(t, "config-file")[0] != '\0')
        st = collect_file(t, pair_value(t, "config-file"));
    for (size_t i = 0; i < t->n_pairs && st == T4_OK; i++)
        st = translate_pair(t, &t->pairs[i]);
    if (st == T4_OK)
        st = read_first_start(t);
    if (st != T4_OK)
        return st;
    check_gates(t);
    choose_peer_checks(t);
    add_defaults(t);
    use_etcd_names(t);
    buffer_append_u8(&t->out->ignored, '\0');
    buffer_append_u8(&t->out->reasons, '\0');
    return T4_OK;
}

t4_status
etcd_flags_read(int argc, const char *const *argv, char *const *environment,
                struct etcd_flags *out, struct error *error)
{
    struct translation t = {.out = out, .environment = environment, .error = error};
    t4_status st;

    *out = (struct etcd_flags){0};
    st = collect_flags(&t, argc, argv);
    if (st == T4_OK && !out->wants_help && !out->wants_version)
        st = translate_all(&t);
    mem_free(t.pairs);
    return st;
}

void
etcd_flags_log(const struct etcd_flags *e)
{
    const char *warnings = (const char *)e->warnings.data;

    if (e->ignored.len > 1)
        LOG_INFO("ignoring flags of etcd that t4 does not need", "flags",
                 (const char *)e->ignored.data, "hint", "--dry-run prints the reasons",
                 NULL);
    for (size_t at = 0; at < e->warnings.len; at += strlen(warnings + at) + 1)
        LOG_WARN(warnings + at, NULL);
}

void
etcd_flags_free(struct etcd_flags *e)
{
    for (size_t i = 0; i < e->n_texts; i++)
        mem_free(e->texts[i]);
    mem_free(e->texts);
    mem_free(e->settings);
    buffer_free(&e->ignored);
    buffer_free(&e->reasons);
    buffer_free(&e->warnings);
}

bool
etcd_flags_next_member(const char **rest, struct t4_slice *name, struct t4_slice *url)
{
    const char *p = *rest;

    if (p == NULL || *(p += strspn(p, ", ")) == '\0')
        return false;
    *name = slice_of(p, strcspn(p, "=,"));
    p += name->len + (p[name->len] == '=');
    *url = slice_of(p, strcspn(p, ", "));
    *rest = strchr(p, ',');
    return true;
}

static bool
has_member(const char *members, const char *name, bool is_equal)
{
    struct t4_slice listed, url;

    while (etcd_flags_next_member(&members, &listed, &url))
        if (slice_equal(listed, slice_str(name)) == is_equal)
            return true;
    return false;
}

bool
etcd_flags_list(const struct etcd_flags *e, const char *name)
{
    return has_member(e->initial_cluster, name, true);
}

bool
etcd_flags_list_others(const struct etcd_flags *e, const char *name)
{
    return has_member(e->initial_cluster, name, false);
}
