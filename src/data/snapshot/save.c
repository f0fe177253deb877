/*
 * save.c - writes the buckets of etcd's database from a history and the other facts.
 *
 * There is one order of buckets and keys, and two receivers: the file, and the hash of
 * everything.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/crc32c.h"
#include "base/json_writer.h"
#include "data/accounts/revocations.h"
#include "data/script/catalog.h"
#include "data/snapshot/restore_int.h"
#include "data/snapshot/schema.h"
#include "data/sort/sort.h"
#include "format/bolt/bolt.h"
#include "format/wire/fields.h"

/* Receives buckets by ascending names, and their records by ascending keys. */
struct taker {
    t4_status (*bucket)(void *arg, const char *name, struct error *error);
    t4_status (*put)(void *arg, struct t4_slice key, struct t4_slice value,
                     struct error *error);
    void *arg;
    /* Holds the trigger marks until the bucket `key` is complete.  NULL: leave them out. */
    struct sort *marks;
};

static t4_status
put_text(const struct taker *t, const char *key, struct t4_slice value,
         struct error *error)
{
    return t->put(t->arg, slice_str(key), value, error);
}

static t4_status
put_number(const struct taker *t, const char *key, uint64_t n, struct error *error)
{
    uint8_t bytes[8];

    put_u64be(bytes, n);
    return put_text(t, key, slice_of(bytes, sizeof bytes), error);
}

static void
append_number_field(struct buffer *out, uint8_t field, int64_t v)
{
    if (v == 0)
        return;
    buffer_append_u8(out, (uint8_t)(field << 3));
    buffer_append_varint(out, (uint64_t)v);
}

static void
append_message_field(struct buffer *out, uint8_t field, struct t4_slice message)
{
    buffer_append_u8(out, (uint8_t)(field << 3 | 2));
    buffer_append_counted(out, message);
}

static void
append_bytes_field(struct buffer *out, uint8_t field, struct t4_slice bytes)
{
    if (bytes.len > 0)
        append_message_field(out, field, bytes);
}

/* --- users and roles ---------------------------------------------------------------- */

static t4_status
put_role(const struct taker *t, const struct auth_role *role, struct error *error)
{
    struct buffer value = {0}, permission = {0};
    t4_status status;

    append_bytes_field(&value, PB_ROLE_NAME, role->name);
    for (size_t i = 0; i < role->n_permissions; i++) {
        buffer_clear(&permission);
        append_number_field(&permission, PB_PERMISSION_PERM_TYPE,
                            role->permissions[i].type);
        append_bytes_field(&permission, PB_PERMISSION_KEY, role->permissions[i].key);
        append_bytes_field(&permission, PB_PERMISSION_RANGE_END,
                           role->permissions[i].range_end);
        append_message_field(&value, PB_ROLE_KEY_PERMISSION, buffer_slice(&permission));
    }
    status = t->put(t->arg, role->name, buffer_slice(&value), error);
    buffer_free(&permission);
    buffer_free(&value);
    return status;
}

static t4_status
put_user(const struct taker *t, const struct auth_user *user, struct error *error)
{
    struct buffer value = {0}, options = {0};
    t4_status status;

    append_bytes_field(&value, PB_USER_NAME, user->name);
    append_bytes_field(&value, PB_USER_PASSWORD, user->password_hash);
    for (size_t i = 0; i < user->n_roles; i++)
        append_bytes_field(&value, PB_USER_ROLES, user->roles[i]);
    append_number_field(&options, PB_USER_ADD_OPTIONS_NO_PASSWORD, user->no_password);
    append_message_field(&value, PB_USER_OPTIONS, buffer_slice(&options));
    status = t->put(t->arg, user->name, buffer_slice(&value), error);
    buffer_free(&options);
    buffer_free(&value);
    return status;
}

/* The token key stays out: with it, anyone who has a backup could sign tokens. */
static t4_status
put_auth(const struct taker *t, const struct accounts *a, struct error *error)
{
    t4_status status = t->bucket(t->arg, BUCKET_AUTH, error);

    if (status == T4_OK && accounts_state(a)->enabled)
        status = put_text(t, AUTH_ENABLED, slice_str("\1"), error);
    if (status == T4_OK)
        status = put_number(t, AUTH_REVISION, accounts_state(a)->revision, error);
    if (status == T4_OK)
        status = t->bucket(t->arg, BUCKET_AUTH_ROLES, error);
    for (size_t i = 0; i < accounts_n_roles(a) && status == T4_OK; i++)
        status = put_role(t, accounts_role(a, i), error);
    if (status == T4_OK)
        status = t->bucket(t->arg, BUCKET_AUTH_USERS, error);
    for (size_t i = 0; i < accounts_n_users(a) && status == T4_OK; i++)
        status = put_user(t, accounts_user(a, i), error);
    return status;
}

/* --- the other buckets -------------------------------------------------------------- */

static t4_status
put_cluster(const struct taker *t, struct error *error)
{
    t4_status status = t->bucket(t->arg, BUCKET_CLUSTER, error);

    if (status == T4_OK)
        status = put_text(t, "clusterVersion", slice_str(ETCD_SNAPSHOT_VERSION), error);
    if (status == T4_OK)
        status =
            put_text(t, "downgrade",
                     slice_str("{\"target-version\":\"\",\"enabled\":false}"), error);
    return status;
}

static t4_status
put_history(const struct taker *t, const struct snapshot_content *c, struct error *error)
{
    struct buffer key = {0}, value = {0};
    struct revisions_record r;
    int64_t last = 1;
    t4_status status = t->bucket(t->arg, BUCKET_KEY, error);

    while (status == T4_OK) {
        status = c->next(c->state, &r, error);
        if (status != T4_OK)
            break;
        revisions_etcd_record(&r, &key, &value);
        status = t->put(t->arg, buffer_slice(&key), buffer_slice(&value), error);
        if (status == T4_OK && r.is_by_trigger && t->marks != nullptr)
            status = sort_add(t->marks, buffer_slice(&key), slice_str(""), error);
        last = r.kv.mod_revision;
    }
    /* After an import, the last revision may have no version.  An empty record keeps it. */
    if (status == T4_E_NOTFOUND && c->revision > last && c->revision > c->compacted) {
        buffer_clear(&key);
        revision_encode(&key, c->revision, 0, false);
        status = t->put(t->arg, buffer_slice(&key), slice_str(""), error);
    }
    buffer_free(&key);
    buffer_free(&value);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

enum { LEASE_ID = 1, LEASE_TTL, LEASE_REMAINING_TTL }; /* etcd's leasepb.Lease */

static t4_status
put_leases(const struct taker *t, const struct snapshot_facts *facts, struct error *error)
{
    struct buffer value = {0};
    t4_status status = t->bucket(t->arg, BUCKET_LEASE, error);

    for (size_t i = 0; i < facts->n_leases && status == T4_OK; i++) {
        const struct lease_record *l = &facts->lease[i];
        uint8_t key[8];

        put_u64be(key, (uint64_t)l->id);
        buffer_clear(&value);
        append_number_field(&value, LEASE_ID, l->id);
        append_number_field(&value, LEASE_TTL, l->ttl);
        append_number_field(&value, LEASE_REMAINING_TTL,
                            l->remaining < l->ttl ? l->remaining : 0);
        status = t->put(t->arg, slice_of(key, sizeof key), buffer_slice(&value), error);
    }
    buffer_free(&value);
    return status;
}

/* Appends a comma-separated list as a JSON list of strings. */
static void
append_list(struct buffer *out, const char *name, const char *list)
{
    const char *end;

    jw_array(out, name);
    for (const char *at = list; at != NULL && *at != '\0'; at = end) {
        end = strchr(at, ',');
        jw_string(out, NULL, slice_of(at, end != NULL ? (size_t)(end - at) : strlen(at)));
        end = end != NULL ? end + 1 : NULL;
    }
    jw_array_end(out);
}

static t4_status
put_members(const struct taker *t, const struct snapshot_facts *facts,
            struct error *error)
{
    struct buffer json = {0};
    char id[24];
    t4_status status = t->bucket(t->arg, BUCKET_MEMBERS, error);

    snprintf(id, sizeof id, "%" PRIx64, facts->member_id);
    jw_object(&json, NULL);
    jw_unsigned(&json, "id", facts->member_id);
    append_list(&json, "peerURLs", facts->peer_url);
    jw_text(&json, "name", facts->name);
    append_list(&json, "clientURLs", facts->client_urls);
    jw_object_end(&json);
    if (status == T4_OK)
        status = put_text(t, id, buffer_slice(&json), error);
    buffer_free(&json);
    return status == T4_OK ? t->bucket(t->arg, BUCKET_MEMBERS_REMOVED, error) : status;
}

static t4_status
put_revision(const struct taker *t, const char *key, int64_t revision,
             struct error *error)
{
    struct buffer bytes = {0};
    t4_status status;

    revision_encode(&bytes, revision, 0, false);
    status = put_text(t, key, buffer_slice(&bytes), error);
    buffer_free(&bytes);
    return status;
}

static t4_status
put_meta(const struct taker *t, const struct snapshot_facts *facts, int64_t compacted,
         struct error *error)
{
    struct buffer conf = {0};
    t4_status status = t->bucket(t->arg, BUCKET_META, error);

    jw_object(&conf, NULL);
    jw_array(&conf, "voters");
    jw_unsigned(&conf, NULL, facts->member_id);
    jw_array_end(&conf);
    jw_bool(&conf, "auto_leave", false);
    jw_object_end(&conf);
    if (status == T4_OK)
        status = put_text(t, META_CONF_STATE, buffer_slice(&conf), error);
    buffer_free(&conf);
    if (status == T4_OK)
        status = put_number(t, META_CONSISTENT_INDEX, facts->index, error);
    if (status == T4_OK && compacted > 0)
        status = put_revision(t, META_FINISHED_COMPACT, compacted, error);
    if (status == T4_OK && compacted > 0)
        status = put_revision(t, META_SCHEDULED_COMPACT, compacted, error);
    if (status == T4_OK)
        status =
            put_text(t, META_STORAGE_VERSION, slice_str(ETCD_SNAPSHOT_VERSION), error);
    return status == T4_OK ? put_number(t, META_TERM, facts->term, error) : status;
}

/* etcd ignores a bucket that it does not know. */
static t4_status
put_quotas(const struct taker *t, const struct accounts *a, struct error *error)
{
    size_t n = accounts_n_quotas(a);
    t4_status status = n > 0 ? t->bucket(t->arg, BUCKET_QUOTAS, error) : T4_OK;

    for (size_t i = 0; i < n && status == T4_OK; i++) {
        struct auth_records record = {0};

        auth_records_put_quota(&record, accounts_quota(a, i));
        status = t->put(t->arg, record.at->key, record.at->value, error);
        auth_records_free(&record);
    }
    return status;
}

static t4_status
put_revocations(const struct taker *t, const struct accounts *a, struct error *error)
{
    size_t n = accounts_n_revoked(a);
    t4_status status = n > 0 ? t->bucket(t->arg, BUCKET_REVOCATIONS, error) : T4_OK;

    for (size_t i = 0; i < n && status == T4_OK; i++) {
        struct t4_slice name = accounts_revoked_name(a, i);
        struct auth_records record = {0};

        auth_records_put_revocation(&record, name, accounts_revoked_ms(a, name));
        status = t->put(t->arg, name, record.at->value, error);
        auth_records_free(&record);
    }
    return status;
}

static t4_status
put_modules(const struct taker *t, const struct catalog *c, struct error *error)
{
    size_t n = c != NULL ? c->n_records : 0;
    t4_status status = n > 0 ? t->bucket(t->arg, BUCKET_SCRIPTS, error) : T4_OK;

    for (size_t i = 0; i < n && status == T4_OK; i++)
        if (catalog_is_portable(c, c->records[i]))
            status = t->put(t->arg, c->records[i]->key, c->records[i]->value, error);
    return status;
}

static t4_status
put_marks(const struct taker *t, struct error *error)
{
    struct t4_slice key, value;
    t4_status status = sort_next(t->marks, &key, &value, error);

    if (status == T4_OK)
        status = t->bucket(t->arg, BUCKET_TRIGGER_MARKS, error);
    while (status == T4_OK && (status = t->put(t->arg, key, value, error)) == T4_OK)
        status = sort_next(t->marks, &key, &value, error);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
put_all(const struct taker *t, const struct snapshot_content *c, struct error *error)
{
    const struct snapshot_facts *facts = &c->facts;
    t4_status status = t->bucket(t->arg, BUCKET_ALARM, error);

    if (status == T4_OK)
        status = put_auth(t, facts->accounts, error);
    if (status == T4_OK)
        status = put_cluster(t, error);
    if (status == T4_OK)
        status = put_history(t, c, error);
    if (status == T4_OK)
        status = put_leases(t, facts, error);
    if (status == T4_OK)
        status = put_members(t, facts, error);
    if (status == T4_OK)
        status = put_meta(t, facts, c->compacted, error);
    if (status == T4_OK)
        status = put_quotas(t, facts->accounts, error);
    if (status == T4_OK)
        status = put_revocations(t, facts->accounts, error);
    if (status == T4_OK)
        status = put_modules(t, facts->catalog, error);
    return status == T4_OK && t->marks != nullptr ? put_marks(t, error) : status;
}

static t4_status
next_revision(void *state, struct revisions_record *r, struct error *error)
{
    return revisions_next(state, r, error);
}

static struct snapshot_content
content_of(struct revisions *h, const struct snapshot_facts *facts)
{
    return (struct snapshot_content){.revision = revisions_revision(h),
                                     .compacted = revisions_compacted(h),
                                     .facts = *facts,
                                     .next = next_revision,
                                     .state = h};
}

/* --- into a file -------------------------------------------------------------------- */

static t4_status
file_bucket(void *arg, const char *name, struct error *error)
{
    return bolt_writer_bucket(arg, slice_str(name), error);
}

static t4_status
file_put(void *arg, struct t4_slice key, struct t4_slice value, struct error *error)
{
    return bolt_writer_put(arg, key, value, error);
}

static t4_status
write_file(struct env *env, const char *dir, struct env_file *file,
           const struct snapshot_content *c, uint64_t *size, struct error *error)
{
    struct bolt_writer *w = bolt_writer_new(env, file);
    struct taker t = {file_bucket, file_put, w, sort_new(env, dir, 0)};
    t4_status status = put_all(&t, c, error);

    if (status == T4_OK)
        status = bolt_writer_finish(w, size, error);
    sort_free(t.marks);
    bolt_writer_free(w);
    return status;
}

t4_status
snapshot_create(struct env *env, const char *dir, struct env_file *file,
                const struct snapshot_content *content, struct error *error)
{
    struct snapshot_file f = {.env = env, .file = file};
    struct snapshot_content c = *content;
    t4_status status;

    /* etcd expects a member, which every restore replaces. */
    c.facts.member_id = c.facts.index = c.facts.term = 1;
    c.facts.name = "t4";
    status = write_file(env, dir, file, &c, &f.bytes, error);
    if (status == T4_OK)
        status = snapshot_hash_file(&f, error);
    if (status == T4_OK)
        status = env->pwrite(env->state, file, f.sha256, SHA256_BYTES, f.bytes, error);
    return status;
}

t4_status
snapshot_write(struct env *env, const char *dir, struct revisions *h,
               const struct snapshot_facts *facts, struct env_file **out, uint64_t *size,
               struct error *error)
{
    struct snapshot_content content = content_of(h, facts);
    t4_status status = temporary_open(env, dir, out, error);

    if (status != T4_OK)
        return status;
    status = write_file(env, dir, *out, &content, size, error);
    if (status != T4_OK) {
        env->close(env->state, *out);
        *out = NULL;
    }
    return status;
}

/* --- into a hash -------------------------------------------------------------------- */

struct hashing {
    uint32_t hash;
    bool in_meta;
};

static void
add(struct hashing *h, struct t4_slice s)
{
    h->hash = crc32c(h->hash, s.data, s.len);
}

static t4_status
hash_bucket(void *arg, const char *name, struct error *)
{
    struct hashing *h = arg;

    add(h, slice_str(name));
    h->in_meta = strcmp(name, BUCKET_META) == 0;
    return T4_OK;
}

static t4_status
hash_put(void *arg, struct t4_slice key, struct t4_slice value, struct error *)
{
    struct hashing *h = arg;

    if (h->in_meta && (slice_equal(key, slice_str(META_CONSISTENT_INDEX)) ||
                       slice_equal(key, slice_str(META_STORAGE_VERSION)) ||
                       slice_equal(key, slice_str(META_TERM))))
        return T4_OK;
    add(h, key);
    add(h, value);
    return T4_OK;
}

t4_status
snapshot_hash(struct revisions *h, const struct snapshot_facts *facts, uint32_t *hash,
              struct error *error)
{
    struct hashing hashing = {0};
    struct taker t = {hash_bucket, hash_put, &hashing, nullptr};
    struct snapshot_content content = content_of(h, facts);
    t4_status status = put_all(&t, &content, error);

    *hash = hashing.hash;
    return status;
}
