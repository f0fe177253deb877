/*
 * record.c - reads, checks and writes the record of a database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/catalog/record.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "base/encode.h"
#include "base/parse.h"
#include "format/branch_limits.h"

#define LOWER_AND_DIGITS "abcdefghijklmnopqrstuvwxyz0123456789"
#define WORD LOWER_AND_DIGITS "ABCDEFGHIJKLMNOPQRSTUVWXYZ._-"
#define VALUES_MAX 1024u /* bounds the memory of the tree */
#define MODE "auto_compaction_mode"
#define RETENTION "auto_compaction_retention"
#define UNIT "auto_compaction_unit"
#define LABELS_MAX 64u
#define ITEM_BYTES 320u
#define NUMBER_MAX ((INT64_C(1) << 53) - 1)

const char *const record_state_names[] = {"creating", "ready", "dropped", "detached",
                                          "deleted"};

enum kind { LINE, PEM, NUMBER, FLAG, LINES, LABELS, LIMITS };

static const struct member {
    const char *name;
    enum kind kind;
    bool is_setting;
    const char *flag; /* of t4 run; it reads the value */
} members[] = {
    {"labels", LABELS, true, NULL},
    {"quota_bytes", NUMBER, true, NULL},
    {"history_retention", LINE, true, "history-retention"},
    {MODE, LINE, true, "auto-compaction-mode"},
    {RETENTION, LINE, true, "auto-compaction-retention"},
    {"upload_max_age", LINE, true, "upload-max-age"},
    {"sleep", LINE, true, NULL},
    {"etcd_prefix", LINE, true, NULL},
    {"lua", FLAG, true, NULL},
    {"no_auth", FLAG, true, NULL},
    {"listen", LINES, true, NULL},
    {"certificate_names", LINES, true, NULL},
    {"client_ca", PEM, true, NULL},
    {"seal_key", LINE, true, NULL},
    {"limits", LIMITS, true, NULL},
    {"name", LINE, false, NULL},
    {"id", LINE, false, NULL},
    {"state", LINE, false, NULL},
    {UNIT, LINE, false, NULL},
    {"url", LINE, false, NULL},
    {"path", LINE, false, NULL},
    {"lineage", LINE, false, NULL},
    {"created", NUMBER, false, NULL},
    {"size_bytes", NUMBER, false, NULL},
    {"alarms", LIMITS, false, NULL},
    {"lost", LINE, false, NULL},
    {"root_hash", LINE, false, NULL},
    {"keep_users", FLAG, false, NULL},
    {"template", LINE, false, NULL},
    {"template_id", LINE, false, NULL},
    {"template_revision", NUMBER, false, NULL},
    {"template_time", NUMBER, false, NULL},
    {"snapshot", LINE, false, NULL},
    {"snapshot_sha256", LINE, false, NULL},
    {"first_revision", LINE, false, NULL},
    {"creator", LINE, false, NULL},
    {"delete_after", NUMBER, false, NULL},
    {"retention_ms", NUMBER, false, NULL},
    {"locks", LINE, false, NULL},
    {"ends", LINE, false, NULL},
    {"forced", FLAG, false, NULL},
    {"deleting", FLAG, false, NULL},
    {"counter", NUMBER, false, NULL},
    {"arrived", FLAG, false, NULL},
    {"undropped", FLAG, false, NULL},
    {"problem", LINE, false, NULL},
};
#define EACH_MEMBER(m)                                                                   \
    for (const struct member *m = members; m < members + sizeof members / sizeof *m; m++)

/* --- members ------------------------------------------------------------------------ */

const char *
member_text(const json_t *o, const char *name)
{
    const char *text = json_string_value(json_object_get(o, name));

    return text != NULL ? text : "";
}

int64_t
member_int(const json_t *o, const char *name)
{
    return json_integer_value(json_object_get(o, name));
}

bool
member_bool(const json_t *o, const char *name)
{
    return json_is_true(json_object_get(o, name));
}

void
member_set(json_t *o, const char *name, json_t *value)
{
    if (value == NULL)
        json_object_del(o, name);
    else
        CHECK(json_object_set_new_nocheck(o, name, value) == 0);
}

void
member_set_text(json_t *o, const char *name, const char *text)
{
    member_set(o, name, text[0] != '\0' ? json_string_nocheck(text) : NULL);
}

void
member_set_int(json_t *o, const char *name, int64_t value)
{
    member_set(o, name, value != 0 ? json_integer(value) : NULL);
}

void
member_set_id(json_t *o, const char *name, uint64_t id)
{
    char text[17];

    snprintf(text, sizeof text, "%016" PRIx64, id);
    member_set_text(o, name, text);
}

bool
record_is_setting(const char *name)
{
    EACH_MEMBER(m)
    {
        if (strcmp(m->name, name) == 0)
            return m->is_setting;
    }
    return false;
}

void
record_copy_settings(json_t *to, const json_t *from)
{
    EACH_MEMBER(m)
    {
        if (m->is_setting)
            member_set(to, m->name, json_deep_copy(json_object_get(from, m->name)));
    }
}

bool
record_has_same_settings(const json_t *a, const json_t *b)
{
    EACH_MEMBER(m)
    {
        const json_t *x = json_object_get(a, m->name), *y = json_object_get(b, m->name);

        if (m->is_setting && x != y && !json_equal(x, y))
            return false;
    }
    return true;
}

/* --- the unit of the retention ------------------------------------------------------ */

static bool
needs_unit(const json_t *o)
{
    int64_t number;

    return json_object_get(o, MODE) == NULL &&
           value_parse_int(member_text(o, RETENTION), &number);
}

bool
record_lacks_unit(const json_t *o)
{
    return needs_unit(o) && json_object_get(o, UNIT) == NULL;
}

void
record_set_unit(json_t *o, uint32_t mode)
{
    if (!needs_unit(o))
        member_set(o, UNIT, NULL);
    else if (record_lacks_unit(o))
        member_set_text(o, UNIT, mode == COMPACTION_REVISION ? "revisions" : "hours");
}

/* The mode of a record that names none. */
static uint32_t
implied_mode(const json_t *o, const struct settings *server)
{
    static const char flag[] = "auto-compaction-retention";
    struct settings trial;

    if (!needs_unit(o))
        return COMPACTION_PERIODIC;
    if (!record_lacks_unit(o))
        return strcmp(member_text(o, UNIT), "revisions") == 0 ? COMPACTION_REVISION
                                                              : COMPACTION_PERIODIC;
    trial = *server; /* a number that is too large for hours was accepted as revisions */
    return setting_set(setting_find(SETTINGS_SERVER, flag, strlen(flag)),
                       member_text(o, RETENTION), &trial) == NULL
               ? server->database.compaction_mode
               : COMPACTION_REVISION;
}

t4_status
record_check_mode(const struct record *r, struct error *error)
{
    const char *mode = member_text(r->json, MODE);

    if (mode[0] == '\0' || (strcasecmp(mode, "revision") == 0) ==
                               (r->tenant.compaction_mode == COMPACTION_REVISION))
        return T4_OK;
    return error_set(error, T4_E_INVALID, MODE " needs " RETENTION " as well");
}

/* --- checks ------------------------------------------------------------------------- */

static bool
consists_of(const char *text, const char *alphabet, size_t most)
{
    size_t n = strspn(text, alphabet);

    return n > 0 && n <= most && text[n] == '\0';
}

t4_status
record_check_name(const char *name, struct error *error)
{
    if (strcmp(name, FLEET_CATALOG) == 0)
        return error_set(error, T4_E_INVALID, "the name catalog is reserved");
    if (consists_of(name, LOWER_AND_DIGITS "-", TENANT_NAME_BYTES - 1) &&
        name[0] != '-' && name[strlen(name) - 1] != '-' && strstr(name, "--") == NULL)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the name of the database is not valid");
    return error_hint(error, "use 1 to 40 lowercase letters and digits, with single "
                             "hyphens between them");
}

/* Terminals show these, so they have no control characters. */
static bool
is_line(const json_t *value, size_t most)
{
    const uint8_t *p = (const uint8_t *)json_string_value(value);
    size_t n = json_string_length(value);

    if (p == NULL || n > most || !utf8_valid(slice_of(p, n)))
        return false;
    for (size_t i = 0; i < n; i++)
        if (p[i] < ' ' || p[i] == 0x7f || (p[i] == 0xc2 && p[i + 1] < 0xa0))
            return false;
    return true;
}

static bool
is_number(const json_t *value, int64_t least)
{
    return json_is_integer(value) && json_integer_value(value) >= least &&
           json_integer_value(value) <= NUMBER_MAX;
}

static bool
are_items_valid(enum kind kind, json_t *value)
{
    for (size_t i = 0; i < json_array_size(value); i++)
        if (!is_line(json_array_get(value, i), ITEM_BYTES) ||
            json_string_length(json_array_get(value, i)) == 0)
            return false;
    for (void *i = json_object_iter(value); i != NULL;
         i = json_object_iter_next(value, i))
        if (!consists_of(json_object_iter_key(i), WORD "/", ITEM_BYTES) ||
            !(kind == LABELS ? is_line(json_object_iter_value(i), ITEM_BYTES)
                             : is_number(json_object_iter_value(i), 0)))
            return false;
    return true;
}

/* Returns NULL, or what the member must be. */
static const char *
complaint(const struct member *m, json_t *value)
{
    const char *text = json_string_value(value);

    switch (m->kind) {
    case LINE:
        return is_line(value, 1024) ? NULL : "a line of text of at most 1,024 bytes";
    case PEM:
        return text != NULL && strlen(text) <= 65536 && utf8_valid(slice_str(text)) &&
                       strstr(text, "PRIVATE KEY") == NULL
                   ? NULL
                   : "at most 64 KiB of certificates in PEM, without a private key";
    case NUMBER:
        return is_number(value, m->is_setting ? -1 : 0) ? NULL : "a number below 2^53";
    case FLAG: return json_is_boolean(value) ? NULL : "true or false";
    case LINES:
        return json_is_array(value) && json_array_size(value) <= RECORD_LIST_MAX &&
                       are_items_valid(m->kind, value)
                   ? NULL
                   : "a list of lines of 1 to 320 bytes; a database can "
                     "have " ENDPOINT_LIMITS_TEXT;
    case LABELS:
    case LIMITS: break;
    }
    if (json_is_object(value) && json_object_size(value) <= LABELS_MAX &&
        are_items_valid(m->kind, value))
        return NULL;
    return m->kind == LIMITS ? "numbers from 0 to 2^53 - 1"
                             : "at most 64 pairs of a key (letters, digits and . _ - /) "
                               "and a line of text, each of at most 320 bytes";
}

static t4_status
check_members(const json_t *o, struct settings *set, struct error *error)
{
    uint32_t mode = set->database.compaction_mode;

    set->database.compaction_mode = implied_mode(o, set);
    EACH_MEMBER(m)
    {
        json_t *value = json_object_get(o, m->name);
        const char *why = value != NULL ? complaint(m, value) : NULL;
        const struct setting *s;
        char valid[200];

        if (why != NULL)
            return error_set(error, T4_E_INVALID, "%s must be %s", m->name, why);
        if (value == NULL || m->flag == NULL)
            continue;
        s = setting_find(SETTINGS_SERVER, m->flag, strlen(m->flag));
        why = setting_set(s, json_string_value(value), set);
        if (why != NULL) {
            setting_valid(s, valid, sizeof valid);
            error_set(error, T4_E_INVALID, "%s %s", m->name, why);
            return error_hint(error, "valid values: %s", valid);
        }
    }
    /* The server's retention has the unit of the server's mode. */
    if (json_object_get(o, RETENTION) == NULL)
        set->database.compaction_mode = mode;
    return T4_OK;
}

static struct tenant
tenant_of(const json_t *o, const struct settings *set)
{
    const json_t *limits = json_object_get(o, "limits");
    struct node_options node = {0};
    struct tenant t = {0};

    node_options_take(&node, set);
    t.id = strtoull(member_text(o, "id"), NULL, 16);
    t.quota_bytes = member_int(o, "quota_bytes");
    if (t.quota_bytes == 0)
        t.quota_bytes = node.database.quota_bytes;
    t.retention_ns = node.checkpoint.retention_ns;
    t.upload_age_ns = node.lead.upload_age_ns;
    t.compaction_mode = node.database.compaction_mode;
    t.compaction_retention = node.database.compaction_retention;
    t.never_sleeps = strcmp(member_text(o, "sleep"), "never") == 0;
    snprintf(t.etcd_prefix, sizeof t.etcd_prefix, "%s", member_text(o, "etcd_prefix"));
    t.lua = member_bool(o, "lua");
    t.no_auth = member_bool(o, "no_auth");
    t.limits.connections = (uint64_t)member_int(limits, "connections");
    t.limits.watchers = (uint64_t)member_int(limits, "watchers");
    t.limits.requests_per_second = (uint64_t)member_int(limits, "requests_per_second");
    t.limits.bytes_in_flight = (uint64_t)member_int(limits, "bytes_in_flight");
    return t;
}

t4_status
record_check(struct record *r, const struct settings *defaults, struct error *error)
{
    const json_t *o = r->json;
    const char *id = member_text(o, "id"), *sleep = member_text(o, "sleep");
    const char *key = member_text(o, "seal_key");
    struct settings set = *defaults;
    unsigned state = 0;

    if (member_int(o, "version") > RECORD_VERSION)
        return error_set(error, T4_E_UNSUPPORTED, "a later version of t4 wrote it");
    if (member_int(o, "version") != RECORD_VERSION)
        return error_set(error, T4_E_INVALID, "it has no valid version");
    if (check_members(o, &set, error) != T4_OK ||
        record_check_name(member_text(o, "name"), error) != T4_OK)
        return T4_E_INVALID;
    while (state <= RECORD_DELETED &&
           strcmp(record_state_names[state], member_text(o, "state")) != 0)
        state++;
    r->tenant = tenant_of(o, &set);
    if (strcmp(r->tenant.etcd_prefix, member_text(o, "etcd_prefix")) != 0)
        return error_set(error, T4_E_INVALID, "etcd_prefix is longer than 255 bytes");
    if (state > RECORD_DELETED || strlen(id) != 16 ||
        !consists_of(id, "0123456789abcdef", 16) || r->tenant.id == 0 ||
        r->tenant.id == UINT64_MAX)
        return error_set(error, T4_E_INVALID, "its state or id is not valid");
    if (sleep[0] != '\0' && strcmp(sleep, "auto") != 0 && !r->tenant.never_sleeps)
        return error_set(error, T4_E_INVALID, "sleep must be auto or never");
    if (key[0] != '\0' && (key[0] == '.' || !consists_of(key, WORD, 200)))
        return error_set(error, T4_E_INVALID,
                         "seal_key must be the name of a file in --database-key-dir");
    r->state = (enum record_state)state;
    snprintf(r->name, sizeof r->name, "%s", member_text(o, "name"));
    return T4_OK;
}

/* --- bytes -------------------------------------------------------------------------- */

t4_status
record_decode(struct t4_slice value, const struct settings *defaults, struct record *out,
              struct error *error)
{
    record_free(out);
    if (value.len > 0 && value.len <= RECORD_BYTES_MAX &&
        json_count_values(value) <= VALUES_MAX)
        out->json =
            json_loadb((const char *)value.data, value.len, JSON_REJECT_DUPLICATES, NULL);
    if (!json_is_object(out->json))
        return error_set(error, T4_E_INVALID,
                         "it is not a JSON object of a record's size");
    buffer_append_slice(&out->stored, value);
    return record_check(out, defaults, error);
}

static int
append(const char *bytes, size_t n, void *out)
{
    buffer_append(out, bytes, n);
    return 0;
}

void
record_encode(struct buffer *out, const struct record *r)
{
    CHECK(json_dump_callback(r->json, append, out, JSON_COMPACT) == 0);
}

void
record_copy(struct record *to, const struct record *from)
{
    record_free(to);
    *to = *from;
    to->stored = (struct buffer){0};
    to->json = json_deep_copy(from->json);
    CHECK(to->json != NULL);
}

void
record_free(struct record *r)
{
    json_decref(r->json);
    buffer_free(&r->stored);
    *r = (struct record){0};
}
