/*
 * snapshot_command.c - t4 snapshot save: writes a server's database to a file.
 *
 * The data goes to FILE.part, which is renamed only after its SHA-256 has been checked and
 * the file synced.  So FILE is never incomplete.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/snapshot_command.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <string.h>
#include <unistd.h>

#include "base/env/task.h"
#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "cli/server_task.h"
#include "cli/words.h"
#include "format/codec/codec.h"
#include "mirror/remote.h"
#include "server/progress.h"
#include "server/run.h"

#define HASH SHA256_BYTES
#define PAGE 512u /* the database's length is a multiple of it; the hash follows */

struct saving {
    struct client_session *s;
    const char *path;
    char part[4096];
    int fd;
    struct sha256_stream *hash;
    uint8_t tail[HASH]; /* the newest bytes, not hashed yet */
    size_t tail_bytes;
    uint64_t bytes;
    char version[64];
    download_progress_fn *progress;
    void *arg;
    bool may_be_stale;
};

static t4_status
system_error(struct error *error, const char *what, const char *path)
{
    return error_set(error, errno == ENOSPC ? T4_E_NOSPACE : T4_E_IO, "cannot %s %s: %s",
                     what, path, strerror(errno));
}

static t4_status
write_all(struct saving *v, const uint8_t *data, size_t n, struct error *error)
{
    while (n > 0) {
        ssize_t done = write(v->fd, data, n);

        if (done < 0 && errno == EINTR)
            continue;
        if (done < 0)
            return system_error(error, "write", v->part);
        data += done;
        n -= (size_t)done;
    }
    return T4_OK;
}

/* Hashes all but the last 32 bytes received so far. */
static void
hash_but_tail(struct saving *v, const uint8_t *data, size_t n)
{
    size_t all = v->tail_bytes + n, out = all > HASH ? all - HASH : 0;
    size_t of_tail = out < v->tail_bytes ? out : v->tail_bytes;

    sha256_add(v->hash, slice_of(v->tail, of_tail));
    memmove(v->tail, v->tail + of_tail, v->tail_bytes - of_tail);
    v->tail_bytes -= of_tail;
    out -= of_tail;
    sha256_add(v->hash, slice_of(data, out));
    memcpy(v->tail + v->tail_bytes, data + out, n - out);
    v->tail_bytes += n - out;
}

static t4_status
receive(struct saving *v, struct client_stream *stream, struct error *error)
{
    for (;;) {
        Etcdserverpb__SnapshotResponse *r;
        t4_status status;
        uint64_t silence_ns = flag_given(v->s->v, "command-timeout")
                                  ? (uint64_t)v->s->v->client.command_timeout_ns
                                  : CLIENT_FOREVER;
        int code = client_stream_receive(
            stream, &etcdserverpb__snapshot_response__descriptor, silence_ns, &r, error);

        if (r == NULL)
            return code == 0 ? T4_OK : error->status;
        if (r->version[0] != '\0')
            snprintf(v->version, sizeof v->version, "%s", r->version);
        v->bytes += r->blob.len;
        hash_but_tail(v, r->blob.data, r->blob.len);
        v->progress(v->arg, v->bytes, v->bytes + r->remaining_bytes);
        status = write_all(v, r->blob.data, r->blob.len, error);
        client_free_answer(r);
        if (status != T4_OK)
            return status;
    }
}

static t4_status
check(struct saving *v, struct error *error)
{
    uint8_t found[SHA256_BYTES];

    sha256_end(v->hash, found);
    if (v->bytes % PAGE == HASH && memcmp(found, v->tail, HASH) == 0)
        return T4_OK;
    error_set(error, T4_E_CORRUPT,
              "received %" PRIu64 " bytes, but the checksum is wrong or missing",
              v->bytes);
    return error_hint(error, "try again; nothing was written to %s", v->path);
}

/*
 * A snapshot has the state of one server, which may lag or be cut off.  AuthStatus makes it catch
 * up first, and needs no permission.  etcd 3.4 lacks that method.
 */
static t4_status
catch_up(struct client_session *s, struct error *error)
{
    Etcdserverpb__AuthStatusRequest request = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
    Etcdserverpb__AuthStatusResponse *answer;
    int code = client_session_call(
        s, s->client, "/etcdserverpb.Auth/AuthStatus", &request,
        &etcdserverpb__auth_status_response__descriptor, &answer, error);

    if (code == 0)
        client_free_answer(answer);
    if (code != GRPC_STATUS_UNAVAILABLE && code != GRPC_STATUS_RESOURCE_EXHAUSTED &&
        code != CLIENT_TIMEOUT) {
        error_clear(error); /* the download reports what else is wrong */
        return T4_OK;
    }
    error_wrap(error, "%s cannot confirm that it has the newest writes",
               client_endpoint(s->client));
    return error_hint(
        error, "ask another server, or add --consistency=s to save what this one has");
}

static t4_status
fetch(struct saving *v, struct error *error)
{
    Etcdserverpb__SnapshotRequest request = ETCDSERVERPB__SNAPSHOT_REQUEST__INIT;
    struct client_stream *stream;
    t4_status status = T4_OK;

    if (!v->may_be_stale && catch_up(v->s, error) != T4_OK)
        return error->status;
    if (client_stream_open(v->s->client, "/etcdserverpb.Maintenance/Snapshot",
                           CLIENT_FOREVER, &stream, error) != 0)
        return error->status;
    if (client_stream_send(stream, &request, error) != 0 ||
        client_stream_send_end(stream, error) != 0)
        status = error->status;
    if (status == T4_OK)
        status = receive(v, stream, error);
    client_stream_close(stream);
    return status == T4_OK ? check(v, error) : status;
}

/* Makes the file durable under its name. */
static t4_status
finish(struct saving *v, struct error *error)
{
    char copy[sizeof v->part];
    t4_status status = T4_OK;
    int dir;

    if (fsync(v->fd) != 0)
        return system_error(error, "sync", v->part);
    if (rename(v->part, v->path) != 0)
        return system_error(error, "rename", v->part);
    snprintf(copy, sizeof copy, "%s", v->path);
    dir = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir < 0 || fsync(dir) != 0)
        status = system_error(error, "sync the directory of", v->path);
    if (dir >= 0)
        close(dir);
    return status;
}

static void
warn_about_source(const struct client_session *s)
{
    T4__V1__DescribeResponse *about = NULL;

    if (client_describe(s->client, (uint64_t)s->v->client.command_timeout_ns, &about,
                        &(struct error){0}) != 0)
        return;
    progress_hold(true);
    warn_of_clear_copy(s->v, about->object_store, NULL);
    warn_of_catalog_copy(s->v, about->object_store);
    progress_hold(false);
    client_free_answer(about);
}

static t4_status
download(struct saving *v, struct error *error)
{
    t4_status status;

    v->fd = open(v->part, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (v->fd < 0)
        return system_error(error, "create", v->part);
    v->hash = sha256_stream_new();
    status = fetch(v, error);
    if (status == T4_OK)
        status = finish(v, error);
    sha256_stream_free(v->hash);
    close(v->fd);
    if (status != T4_OK)
        unlink(v->part);
    else
        warn_about_source(v->s);
    return status;
}

t4_status
snapshot_download(struct client_session *s, const char *path, bool may_be_stale,
                  download_progress_fn *progress, void *arg, struct error *error)
{
    struct saving v = {.s = s,
                       .path = path,
                       .progress = progress,
                       .arg = arg,
                       .may_be_stale = may_be_stale};

    if (snprintf(v.part, sizeof v.part, "%s.part", path) >= (int)sizeof v.part)
        return error_set(error, T4_E_INVALID, "the path is too long");
    return download(&v, error);
}

static void
show_progress(void *, uint64_t bytes, uint64_t all)
{
    task_step(task_current(), "downloading", TASK_BYTES, all);
    task_advance(task_current(), TASK_BYTES, bytes);
}

static int
save_to(struct saving *v)
{
    struct error error = {0};
    struct server_task task;
    t4_status status;

    if (snprintf(v->part, sizeof v->part, "%s.part", v->path) >= (int)sizeof v->part)
        return misused(v->s->v, "choose a shorter one", "the path is too long");
    progress_begin("snapshot save",
                   "no partial file is left; run the command again to start over",
                   v->part);
    progress_show("waiting for the server, which sorts its history first");
    server_task_follow(&task, v->s->v, v->s->client, "Snapshot");
    status = download(v, &error);
    progress_end();
    server_task_free(&task);
    if (status == T4_OK) {
        if (PRINT_FACTS(TEXT_FACT("file", v->path), NUMBER_FACT("bytes", v->bytes),
                        TEXT_FACT("version", v->version)))
            return EXIT_OK;
        printf("Snapshot saved at %s\n", v->path);
        if (v->version[0] != '\0')
            printf("Server version %s\n", v->version);
        return EXIT_OK;
    }
    if (remote_lacks_method(&error))
        error_hint(&error,
                   "this server has no snapshots; use t4 export --format=snapshot FILE");
    return complain(v->s->v, &error, EXIT_FAILED);
}

struct save_flags {
    int64_t consistency;
};

static int
save(struct client_session *s)
{
    const struct save_flags *f = s->v->flags;
    struct saving v = {.s = s, .path = s->v->word[0], .progress = show_progress};

    /* etcd's runbooks take a snapshot after the loss of the majority. */
    v.may_be_stale =
        flag_given(s->v, "consistency") ? f->consistency != 0 : s->v->is_etcdctl;
    if (v.path[0] == '\0')
        return misused(s->v, "write t4 snapshot save FILE", "FILE is missing");
    return client_session_connect(s) ? save_to(&v) : s->status;
}

static const struct flag save_flags[] = {CONSISTENCY_FLAG(save_flags), FLAGS_END};

static const struct command save_command = {
    .name = "save",
    .what = "write a server's database to a file",
    .usage = "[--FLAG=VALUE]... FILE",
    .text = "FILE appears only when it is complete and its checksum is right.\n"
            "To restore it: t4 snapshot restore, or t4 run --from-snapshot=FILE.\n\n"
            "--command-timeout limits the pause between messages.  By default there is "
            "no limit,\n"
            "because a server sorts its whole history before it sends the first byte.\n",
    .flags = save_flags,
    .flags_bytes = sizeof(struct save_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 1,
    .unused = "write-out debug",
    .ask = save,
};

const struct command snapshot_command = {
    .name = "snapshot",
    .what = "save a snapshot file, summarize one, or restore one",
    .subcommand = (const struct command *const[]){&save_command, &snapshot_status_command,
                                                  &snapshot_restore_command, NULL},
};
