/*
 * export_plain.c - see export_plain.h.
 *
 * It reads with Range, so it needs only the right to read the prefix, and works with etcd too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/export_plain.h"

#include <inttypes.h>
#include <libgen.h>

#include "base/env/file.h"
#include "base/json_writer.h"
#include "cli/inspect_remote.h"
#include "cli/key_folder.h"
#include "cli/kv_words.h"
#include "server/run.h"

struct collection {
    struct keyfile *file;
    int64_t leased;
    struct error failure;
};

/* Applying a leased key would make a lock or a registration permanent. */
static bool
take_key(void *arg, const struct inspected_version *v)
{
    struct collection *c = arg;
    size_t n = c->file->prefix.len;

    c->leased += v->lease != 0;
    return v->lease != 0 ||
           keyfile_add(c->file,
                       (struct keyfile_pair){slice_of(v->key.data + n, v->key.len - n),
                                             v->value, 0},
                       &c->failure) == T4_OK;
}

static t4_status
read_keys(struct remote *remote, struct collection *c, struct error *error)
{
    struct pool *pool = remote->session->v->pool;
    ProtobufCBinaryData key = data_of(c->file->prefix), end;

    range_of_prefix(pool, &key, &end);
    if (remote_keys(remote, c->file->prefix,
                    range_limit(pool, c->file->prefix, slice_of_data(&end)), 0, take_key,
                    c, error) == T4_OK)
        *error = c->failure;
    return error->status;
}

static void
fill(void *text, const struct env_stat *, struct buffer *out)
{
    buffer_append_slice(out, buffer_slice(text));
}

static t4_status
write_text(struct pool *pool, const struct plain_export *o, const struct keyfile *k,
           struct error *error)
{
    struct buffer text = {};
    t4_status status = keyfile_write(&text, k, o->form, error);

    if (status == T4_OK && strcmp(o->path, "-") == 0)
        fwrite(text.data, 1, text.len, stdout);
    else if (status == T4_OK)
        status = env_replace_file(env_posix(), dirname(pool_printf(pool, "%s", o->path)),
                                  basename(pool_printf(pool, "%s", o->path)), fill, &text,
                                  error);
    buffer_free(&text);
    return status;
}

static void
report(const struct invocation *v, FILE *out, const struct collection *c,
       int64_t revision)
{
    struct buffer json = {};
    size_t n;

    keyfile_pairs(c->file, &n);
    if (!wants_json(v)) {
        fprintf(out, "Exported %zu %s at revision %" PRId64, n, n == 1 ? "key" : "keys",
                revision);
        if (c->leased > 0)
            fprintf(out, ", and left out %" PRId64 " with a lease", c->leased);
        fputc('\n', out);
        return;
    }
    jw_object(&json, NULL);
    jw_number(&json, "revision", revision);
    jw_number(&json, "keys", (int64_t)n);
    jw_number(&json, "leased_keys", c->leased);
    jw_object_end(&json);
    fprintf(out, "%.*s\n", SLICE_ARGS(buffer_slice(&json)));
    buffer_free(&json);
}

int
export_plain(struct client_session *s, const struct plain_export *o)
{
    struct remote remote = {.session = s, .serializable = o->is_serializable};
    struct collection c = {};
    struct error error = {};
    t4_status status;

    if (o->prefix == NULL)
        return misused(s->v, "name the keys to export, as in --prefix=/app/",
                       "this format needs --prefix");
    if (keyfile_new(slice_str(o->prefix), &c.file, &error) != T4_OK)
        return complain(s->v, &error, EXIT_USAGE);
    if (!client_session_connect(s)) {
        keyfile_free(c.file);
        return s->status;
    }
    remote.client = s->client;
    status = read_keys(&remote, &c, &error);
    if (status == T4_OK)
        status = o->is_folder ? key_folder_write(o->path, c.file, o->prunes, &error)
                              : write_text(s->v->pool, o, c.file, &error);
    if (status == T4_OK)
        report(s->v, strcmp(o->path, "-") == 0 ? stderr : stdout, &c,
               remote.header.revision);
    keyfile_free(c.file);
    return status == T4_OK ? EXIT_OK : complain(s->v, &error, EXIT_FAILED);
}
