/*
 * export_plain.c - see export_plain.h.
 *
 * It reads with Range, so it needs only the right to read the prefix, and works with etcd too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/export_plain.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/env/env.h"
#include "base/json_writer.h"
#include "cli/inspect_remote.h"
#include "cli/key_folder.h"
#include "cli/kv_words.h"
#include "cli/quoted.h"
#include "server/run.h"

struct collection {
    struct keyfile *file;
    int64_t leased, maintained; /* keys that are left out; the latter by triggers */
    struct buffer deleted;      /* counted paths of pruned files */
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
    struct t4_slice limit;
    uint64_t all;
    size_t n;

    range_of_prefix(pool, &key, &end);
    limit = range_limit(pool, c->file->prefix, slice_of_data(&end));
    client_skip_trigger_keys(remote->client);
    if (remote_keys(remote, c->file->prefix, limit, 0, take_key, c, error) == T4_OK)
        *error = c->failure;
    if (error->status != T4_OK ||
        remote_count(remote, c->file->prefix, limit, remote->header.revision, &all,
                     error) != T4_OK)
        return error->status;
    keyfile_pairs(c->file, &n);
    c->maintained = (int64_t)(all - n) - c->leased;
    return T4_OK;
}

/* The temporary name is a new one, because all other files in that folder are the user's. */
static t4_status
replace_file(struct pool *pool, const char *path, struct t4_slice text,
             struct error *error)
{
    const char *folder = dirname(pool_printf(pool, "%s", path));
    char *temporary = pool_printf(pool, "%s/.t4-export-XXXXXX", folder);
    int fd = mkostemp(temporary, O_CLOEXEC);
    FILE *out = fd >= 0 ? fdopen(fd, "w") : NULL;
    struct env *env = env_posix();
    t4_status status;

    if (out == NULL)
        return error_file(error, FILE_OP_CREATE, errno, "create", path);
    if (fwrite(text.data, 1, text.len, out) == text.len && fflush(out) == 0 &&
        fsync(fd) == 0 && rename(temporary, path) == 0) {
        status = env->sync_dir(env->state, folder, error);
    } else {
        status = error_file(error, FILE_OP_WRITE, errno, "write", path);
        unlink(temporary);
    }
    fclose(out);
    return status;
}

/* A mistyped prefix must not empty a file that has more than `{}`. */
static t4_status
check_not_emptied(const char *path, const struct keyfile *k, size_t bytes,
                  struct error *error)
{
    struct stat st;

    if (k->pairs.len > 0 || stat(path, &st) != 0 || (size_t)st.st_size <= bytes)
        return T4_OK;
    error_set(error, T4_E_PRECONDITION,
              "the prefix has no keys to export, so this would empty %s", path);
    return error_hint(
        error, "nothing was written; check the prefix, or delete the file yourself");
}

static t4_status
write_text(struct pool *pool, const struct plain_export *o, const struct keyfile *k,
           struct error *error)
{
    struct buffer text = {};
    t4_status status = keyfile_write(&text, k, o->form, error);

    if (status == T4_OK && strcmp(o->path, "-") == 0)
        fwrite(text.data, 1, text.len, stdout);
    else if (status == T4_OK &&
             (status = check_not_emptied(o->path, k, text.len, error)) == T4_OK)
        status = replace_file(pool, o->path, buffer_slice(&text), error);
    buffer_free(&text);
    return status;
}

static void
print_deleted(const struct collection *c)
{
    struct buffer quoted = {};

    for (struct byte_reader r = reader_of(buffer_slice(&c->deleted));
         reader_left(&r) > 0;) {
        buffer_clear(&quoted);
        quoted_write(&quoted, reader_counted(&r));
        printf("Deleted %.*s\n", SLICE_ARGS(buffer_slice(&quoted)));
    }
    buffer_free(&quoted);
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
        if (c->maintained > 0)
            fprintf(out, "%s %" PRId64 " that triggers maintain",
                    c->leased > 0 ? " and" : ", and left out", c->maintained);
        fputc('\n', out);
        return;
    }
    jw_object(&json, NULL);
    jw_number(&json, "revision", revision);
    jw_number(&json, "keys", (int64_t)n);
    jw_number(&json, "leased_keys", c->leased);
    jw_number(&json, "trigger_keys", c->maintained);
    jw_array(&json, "deleted_files");
    for (struct byte_reader r = reader_of(buffer_slice(&c->deleted));
         reader_left(&r) > 0;)
        jw_string(&json, NULL, reader_counted(&r));
    jw_array_end(&json);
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
    if (key_path_check(o->path, &error) != T4_OK)
        return complain(s->v, &error, EXIT_FAILED);
    if (keyfile_new(slice_str(o->prefix), &c.file, &error) != T4_OK)
        return complain(s->v, &error, EXIT_USAGE);
    if (!client_session_connect(s)) {
        keyfile_free(c.file);
        return s->status;
    }
    remote.client = s->client;
    status = read_keys(&remote, &c, &error);
    if (status == T4_OK)
        status = o->is_folder
                     ? key_folder_write(o->path, c.file, o->prunes, &c.deleted, &error)
                     : write_text(s->v->pool, o, c.file, &error);
    if (!wants_json(s->v))
        print_deleted(&c);
    if (status == T4_OK)
        report(s->v, strcmp(o->path, "-") == 0 ? stderr : stdout, &c,
               remote.header.revision);
    keyfile_free(c.file);
    buffer_free(&c.deleted);
    return status == T4_OK ? EXIT_OK : complain(s->v, &error, EXIT_FAILED);
}
