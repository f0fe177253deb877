/*
 * options_unused.c - warns of settings that have no effect beside the others.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/settings/shown.h"
#include "server/options_int.h"

static bool
uses_plugin(const struct backends_options *b, const char *plugin)
{
    const char *urls[] = {b->place.object_store, b->other_store, b->other_site,
                          b->next_store};

    for (size_t i = 0; i < sizeof urls / sizeof *urls; i++)
        if (urls[i] != NULL && object_url_names(urls[i], plugin, strlen(plugin)))
            return true;
    return false;
}

/* Commands often share the server's variables, so for them only flags count. */
static void
warn_unless(struct options_reader *r, bool is_used, const char *names, const char *when)
{
    for (size_t i = 0; !is_used && i < settings_count; i++) {
        const struct setting *s = &settings_table[i];
        const struct found *f = &r->found[i];
        char variable[SETTING_NAME_BYTES];

        if (f->source == FROM_DEFAULT || !name_matches(names, s->name) ||
            (s->default_text != NULL && strcmp(f->text, s->default_text) == 0))
            continue;
        setting_variable(s->name, variable, sizeof variable);
        if (f->source == FROM_FLAG)
            options_warn(r->out, "--%s has no effect %s", s->name, when);
        else if (!r->out->backends.for_command)
            options_warn(r->out, "the %s %s has no effect %s",
                         f->source == FROM_FILE ? "setting" : "variable",
                         f->source == FROM_FILE ? s->name : variable, when);
    }
}

static void
check_store(struct options_reader *r)
{
    const struct backends_options *b = &r->out->backends;
    bool stays = b->place.object_store == NULL && !b->for_command;

    warn_unless(r, uses_plugin(b, "s3"), "s3-*",
                stays ? "without --s3-bucket or --object-store=s3://...; the data stays "
                        "on this disk"
                      : "without an s3:// store");
    warn_unless(r, uses_plugin(b, "gcs"), "gcs-*",
                stays ? "without --gcs-bucket or --object-store=gs://...; the data stays "
                        "on this disk"
                      : "without a gs:// store");
    warn_unless(r, uses_plugin(b, "seal"), "object-store-encryption-*",
                "without a sealed store");
}

static bool
has_variable(const struct options_reader *r, const char *pattern)
{
    for (char *const *entry = r->environment; *entry != NULL; entry++)
        if (name_matches(pattern, *entry))
            return true;
    return false;
}

static void
check_features(struct options_reader *r)
{
    const struct settings *s = &r->out->set;

    warn_unless(r, s->begin.from_snapshot != NULL, "skip-hash-check",
                "without --from-snapshot");
    warn_unless(r, s->mirror.endpoints != NULL, "mirror-*", "without --mirror");
    warn_unless(r, s->fleet.enabled, "backup-store", "without --fleet");
    warn_unless(r, s->fleet.backup_store != NULL, "backup-plugin-option",
                "without --backup-store");
    warn_unless(r, s->auth.audit_log != NULL, "audit-*", "without --audit-log");
    warn_unless(r, s->tls.cert_file != NULL,
                "tls-*-version cipher-suites client-tls-key-password-file",
                "on clients without --client-tls-cert");
    warn_unless(r, s->peers.listen != NULL,
                "elections follower-wait-mode election-timeout member-wait "
                "peer-check-interval peer-tls-*",
                r->out->etcd != NULL ? "without --object-store"
                                     : "without --peer-listen");
    warn_unless(r,
                s->tracing.enabled || has_variable(r, "OTEL_EXPORTER_OTLP_*ENDPOINT=?*"),
                "distributed-tracing-*", "without --enable-distributed-tracing");
    warn_unless(r, options_is_default(r, "segment-size"), "segment-max-size-mb",
                "with --segment-size");
    warn_unless(r, options_is_default(r, "checkpoint-interval"),
                "checkpoint-interval-min", "with --checkpoint-interval");
    warn_unless(r, options_is_default(r, "auto-compaction-retention"),
                "auto-compact-mode auto-compact-ret*",
                "with --auto-compaction-retention");
    /* These are accepted only so that the Go implementation's command lines work. */
    for (size_t i = 0; i < settings_count; i++)
        if (settings_table[i].group == SETTINGS_WITHOUT_EFFECT &&
            r->found[i].source != FROM_DEFAULT)
            options_warn(r->out, "--%s has no effect here. %s", settings_table[i].name,
                         settings_table[i].help);
}

/* Whatever --check does not print may be a secret. */
static bool
is_masked(const struct setting *s, const char *value)
{
    struct buffer shown = {0};
    bool is;

    if (s->type == SETTING_LIST)
        return true;
    setting_show_text(s, value, &shown);
    is = value[0] != '\0' && !slice_equal(buffer_slice(&shown), slice_str(value));
    buffer_free(&shown);
    return is;
}

void
options_warn_public(struct options_reader *r)
{
    if (r->file == NULL || !r->file->is_public || r->out->backends.for_command)
        return;
    for (size_t i = 0; i < settings_count; i++)
        if (r->file->setting[i].value != NULL &&
            is_masked(&settings_table[i], r->file->setting[i].value))
            options_warn(r->out,
                         "every user can read %s in %s; run chmod o-r on that file",
                         settings_table[i].name, r->file->path);
}

static void
check_settings_file(struct options_reader *r)
{
    for (size_t i = 0; r->file != NULL && i < settings_count; i++) {
        const struct setting *s = &settings_table[i];
        const char *value = r->file->setting[i].value;
        int64_t is_on = 0;

        if (value == NULL)
            continue;
        /* The flag may be out of sight, in a unit or an image. */
        if (name_matches(PLACE_SETTINGS, s->name) && r->found[i].text != NULL &&
            strcmp(r->found[i].text, value) != 0)
            options_warn(r->out, "%s in %s has no effect, because a %s overrides it",
                         s->name, r->file->path,
                         r->found[i].source == FROM_FLAG ? "flag" : "variable");
        if (name_matches("accept-loss discard-divergent-tail take-over-now moved",
                         s->name) &&
            value_parse_bool(value, &is_on) && is_on)
            options_warn(r->out,
                         "%s is meant for one start; remove it from %s afterwards",
                         s->name, r->file->path);
    }
}

void
options_warn_unused(struct options_reader *r)
{
    check_store(r);
    if (r->out->backends.for_command)
        return;
    check_features(r);
    check_settings_file(r);
}
