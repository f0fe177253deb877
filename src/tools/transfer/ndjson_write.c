/*
 * ndjson_write.c - writes a database as one JSON object per line.
 *
 * Now and then it syncs the file and saves its position in the work folder.  A later
 * attempt truncates the file to that position and skips the versions before it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <inttypes.h>

#include "base/encode.h"
#include "base/env/file.h"
#include "base/env/text.h"
#include "base/json_writer.h"
#include "base/memory.h"
#include "data/accounts/revocations.h"
#include "data/script/catalog.h"
#include "tools/transfer/transfer_int.h"

#define POSITION_FILE "position"
#define BATCH_BYTES (8u << 20)

struct writer {
    struct transfer *transfer;
    struct env *env;
    struct env_file *file; /* NULL: the standard output */
    struct buffer line, batch;
    uint64_t lines, versions, bytes;
};

/* --- lines -------------------------------------------------------------------------- */

static struct buffer *
begin_line(struct writer *w, const char *type)
{
    buffer_clear(&w->line);
    jw_object(&w->line, NULL);
    jw_text(&w->line, "type", type);
    return &w->line;
}

static void
end_line(struct writer *w)
{
    jw_object_end(&w->line);
    buffer_append_slice(&w->batch, buffer_slice(&w->line));
    buffer_append_u8(&w->batch, '\n');
    w->lines++;
}

#define ADD_BYTES(out, name, bytes)                                                      \
    (utf8_valid(bytes) ? jw_string(out, name, bytes)                                     \
                       : jw_base64(out, name "_base64", bytes))

static void
add_lease_id(struct buffer *out, const char *name, int64_t id)
{
    char text[17];

    snprintf(text, sizeof text, "%016" PRIx64, (uint64_t)id);
    jw_text(out, name, text);
}

static void
write_role(struct writer *w, const struct auth_role *role)
{
    static const char *const names[] = PERMISSION_NAMES;
    struct buffer *out = begin_line(w, "role");

    ADD_BYTES(out, "name", role->name);
    jw_array(out, "permissions");
    for (size_t i = 0; i < role->n_permissions; i++) {
        const struct auth_permission *p = &role->permissions[i];

        jw_object(out, NULL);
        if (p->type >= 0 && p->type <= PERMISSION_READWRITE)
            jw_text(out, "access", names[p->type]);
        else if (p->type == PERMISSION_CALL)
            jw_text(out, "access", "call");
        else
            jw_number(out, "access", p->type);
        ADD_BYTES(out, "key", p->key);
        ADD_BYTES(out, "range_end", p->range_end);
        jw_object_end(out);
    }
    jw_array_end(out);
    end_line(w);
}

static void
write_user(struct writer *w, const struct auth_user *user)
{
    struct buffer *out = begin_line(w, "user");

    ADD_BYTES(out, "name", user->name);
    ADD_BYTES(out, "password_hash", user->password_hash);
    jw_bool(out, "no_password", user->no_password);
    jw_array(out, "roles");
    for (size_t i = 0; i < user->n_roles; i++) {
        jw_object(out, NULL);
        ADD_BYTES(out, "name", user->roles[i]);
        jw_object_end(out);
    }
    jw_array_end(out);
    end_line(w);
}

static void
write_quota(struct writer *w, const struct quota *quota)
{
    struct buffer *out = begin_line(w, "quota");

    jw_text(out, "subject", quota_subject_names[quota->subject]);
    ADD_BYTES(out, "name", quota->name);
    for (unsigned i = 0; i < QUOTA_LIMITS; i++)
        if (quota->limit[i] != QUOTA_NONE)
            jw_number(out, quota_limit_names[i], (int64_t)quota->limit[i]);
    end_line(w);
}

/* Writes everything that precedes the versions. */
static void
write_preamble(struct writer *w, const struct snapshot_content *c)
{
    const struct snapshot_facts *f = &c->facts;
    struct buffer *out = begin_line(w, NDJSON_TYPE);

    jw_number(out, "format", NDJSON_FORMAT);
    jw_number(out, "revision", c->revision);
    jw_number(out, "compact_revision", c->compacted > 0 ? c->compacted : 0);
    end_line(w);
    begin_line(w, "auth");
    jw_bool(out, "enabled", accounts_state(f->accounts)->enabled);
    jw_number(out, "auth_revision", (int64_t)accounts_state(f->accounts)->revision);
    end_line(w);
    for (size_t i = 0; i < accounts_n_roles(f->accounts); i++)
        write_role(w, accounts_role(f->accounts, i));
    for (size_t i = 0; i < accounts_n_users(f->accounts); i++)
        write_user(w, accounts_user(f->accounts, i));
    for (size_t i = 0; i < accounts_n_quotas(f->accounts); i++)
        write_quota(w, accounts_quota(f->accounts, i));
    for (size_t i = 0; i < accounts_n_revoked(f->accounts); i++) {
        struct t4_slice name = accounts_revoked_name(f->accounts, i);

        begin_line(w, "revocation");
        ADD_BYTES(out, "name", name);
        jw_unsigned(out, "time_ms", accounts_revoked_ms(f->accounts, name));
        end_line(w);
    }
    for (size_t i = 0; i < f->n_leases; i++) {
        begin_line(w, "lease");
        add_lease_id(out, "id", f->lease[i].id);
        jw_number(out, "ttl", f->lease[i].ttl);
        jw_number(out, "remaining", f->lease[i].remaining);
        end_line(w);
    }
    for (size_t i = 0; i < f->catalog->n_records; i++) {
        if (!catalog_is_portable(f->catalog, f->catalog->records[i]))
            continue;
        begin_line(w, "script");
        ADD_BYTES(out, "name", f->catalog->records[i]->key);
        jw_base64(out, "record_base64", f->catalog->records[i]->value);
        end_line(w);
    }
}

static void
write_version(struct writer *w, const struct revisions_record *r)
{
    struct buffer *out = begin_line(w, r->tombstone ? "delete" : "put");

    jw_number(out, "revision", r->kv.mod_revision);
    if (r->sub != 0)
        jw_number(out, "sub", r->sub);
    ADD_BYTES(out, "key", r->kv.key);
    if (!r->tombstone) {
        ADD_BYTES(out, "value", r->kv.value);
        jw_number(out, "create_revision", r->kv.create_revision);
        jw_number(out, "version", r->kv.version);
        if (r->kv.lease != 0)
            add_lease_id(out, "lease", r->kv.lease);
        if (r->is_by_trigger)
            jw_bool(out, "by_trigger", true);
    }
    end_line(w);
}

/* --- the file ----------------------------------------------------------------------- */

static t4_status
flush_batch(struct writer *w, struct error *error)
{
    size_t n = w->batch.len;
    t4_status status;

    buffer_clear(&w->batch);
    if (w->file == NULL) {
        if (fwrite(w->batch.data, 1, n, stdout) == n && fflush(stdout) == 0)
            return T4_OK;
        return error_set(error, T4_E_IO, "cannot write the standard output: %s",
                         strerror(errno));
    }
    status = w->env->pwrite(w->env->state, w->file, w->batch.data, n, w->bytes, error);
    w->bytes += n;
    return status == T4_OK ? w->env->sync(w->env->state, w->file, error) : status;
}

static void
position_text(void *arg, const struct env_stat *st, struct buffer *text)
{
    const struct writer *w = arg;

    (void)st;
    buffer_printf(text, "%" PRIu64 " %" PRIu64 "\n", w->versions, w->bytes);
}

static t4_status
open_file(struct writer *w, const char *path, struct error *error)
{
    char *name = env_path(w->transfer->options.work_dir, POSITION_FILE);
    struct buffer text = {0};
    struct env_stat st;
    uint64_t versions, bytes;
    t4_status status = w->env->open(w->env->state, path, ENV_CREATE, &w->file, error);

    if (text_read_file(name, name, &text, &(struct error){0}) == T4_OK &&
        sscanf((const char *)text.data, "%" SCNu64 " %" SCNu64, &versions, &bytes) == 2 &&
        w->env->stat(w->env->state, path, &st, NULL) == T4_OK && st.size >= bytes) {
        w->transfer->reused = versions;
        w->lines += versions;
        w->bytes = bytes;
        buffer_clear(&w->batch); /* the file has the preamble */
    }
    buffer_free(&text);
    mem_free(name);
    return status == T4_OK ? w->env->truncate(w->env->state, w->file, w->bytes, error)
                           : status;
}

t4_status
transfer_write_ndjson(struct transfer *t, const char *path, struct error *error)
{
    struct writer w = {.transfer = t, .env = env_posix()};
    const struct snapshot_content *c = &t->content;
    struct revisions_record r;
    t4_status status;

    t->reused = 0;
    write_preamble(&w, c);
    status = path != NULL ? open_file(&w, path, error) : T4_OK;
    while (status == T4_OK && w.versions < c->n_versions) {
        status = c->next(c->state, &r, error);
        if (status != T4_OK || w.versions++ < t->reused)
            continue;
        show_progress(t, "writing versions", w.versions, c->n_versions);
        write_version(&w, &r);
        if (w.batch.len >= BATCH_BYTES && (status = flush_batch(&w, error)) == T4_OK &&
            path != NULL)
            status = env_replace_file(w.env, t->options.work_dir, POSITION_FILE,
                                      position_text, &w, error);
    }
    if (status == T4_OK) {
        jw_number(begin_line(&w, "end"), "records", (int64_t)w.lines - 1);
        end_line(&w);
        status = flush_batch(&w, error);
    }
    if (w.file != NULL)
        w.env->close(w.env->state, w.file);
    buffer_free(&w.line);
    buffer_free(&w.batch);
    return status;
}
