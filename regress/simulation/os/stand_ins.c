/*
 * stand_ins.c - what stands in for the parts of t4 and its libraries that are left out.
 *
 * The linker takes a file from t4's archive only for a symbol that is still missing.  So
 * defining all of a file's functions here replaces it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dlfcn.h>
#include <string.h>
#include <sys/socket.h>

#include "api/tls/mutual.h"
#include "base/assert.h"
#include "base/env/file.h"
#include "base/memory.h"
#include "cli/commands.h"
#include "include/t4_plugin.h"
#include "os/disk.h"
#include "os/kernel_int.h"
#include "server/progress.h"

/* --- plugins: the build links them in ------------------------------------------------ */

t4_plugin_entry_fn dir_plugin_entry, lmdb_plugin_entry, lua_plugin_entry,
    rbac_plugin_entry, seal_plugin_entry, store_plugin_entry;

static struct library {
    const char *path;
    t4_plugin_entry_fn *entry;
} libraries[] = {{PLUGIN_DIR "/dir.so", dir_plugin_entry},
                 {PLUGIN_DIR "/lmdb.so", lmdb_plugin_entry},
                 {PLUGIN_DIR "/lua.so", lua_plugin_entry},
                 {PLUGIN_DIR "/rbac.so", rbac_plugin_entry},
                 {PLUGIN_DIR "/seal.so", seal_plugin_entry},
                 {PLUGIN_DIR "/sim.so", store_plugin_entry},
                 {NULL, NULL}};

void
plugins_install(struct machine *m)
{
    for (const struct library *l = libraries; l->path != NULL; l++)
        disk_put_file(m->disk, l->path, "", 0, 0644);
}

SYS(void *, dlopen, const char *path, int flags)
{
    (void)flags;
    for (struct library *l = libraries; l->path != NULL; l++)
        if (strcmp(l->path, path) == 0)
            return l;
    return NULL;
}

SYS(void *, dlsym, const struct library *l, const char *name)
{
    return l != NULL && strcmp(name, "t4_plugin_v1") == 0 ? (void *)l->entry : NULL;
}

/* All code is in one library, which has no path. */
SYS(int, dladdr, const void *address, Dl_info *info)
{
    (void)address;
    *info = (Dl_info){0};
    return 1;
}

SYS(int, dlclose, void *library)
{
    (void)library;
    return 0;
}

/* `t4 plugin` has large thread-local variables, which every switch would have to copy. */
const struct command plugin_command = {.name = "plugin"};

/* --- TLS between peers: each side sends its fingerprint, and then plain text --------- */

#define RECORD_HANDSHAKE 22 /* the listener knows TLS by this first byte */
#define KEY_FILE "peer.key"

struct mutual_tls {
    uint8_t fingerprint[TLS_FINGERPRINT_BYTES];
};

struct tls_session {
    struct tls_wire *wire;
    struct buffer in;
    uint8_t theirs[TLS_FINGERPRINT_BYTES];
};

t4_status
mutual_open(const struct peers_settings *set, struct mutual_tls **out,
            struct error *error)
{
    (void)set;
    (void)error;
    *out = mem_zalloc(sizeof **out);
    return T4_OK;
}

static void
fill_key_file(void *arg, const struct env_stat *found, struct buffer *text)
{
    (void)found;
    buffer_append(text, arg, TLS_FINGERPRINT_BYTES);
}

t4_status
mutual_use_own_key(struct mutual_tls *m, const char *dir,
                   uint8_t fingerprint[TLS_FINGERPRINT_BYTES], struct error *error)
{
    char *path = env_path(dir, KEY_FILE);
    struct buffer key = {0};
    t4_status st = T4_OK;

    sim_random_bytes(m->fingerprint, sizeof m->fingerprint);
    if (disk_get_file(sim_self()->machine->disk, path, &key))
        memcpy(m->fingerprint, key.data, sizeof m->fingerprint);
    else
        st = env_replace_file(env_posix(), dir, KEY_FILE, fill_key_file, m->fingerprint,
                              error);
    memcpy(fingerprint, m->fingerprint, sizeof m->fingerprint);
    buffer_free(&key);
    mem_free(path);
    return st;
}

bool
mutual_has_ca(const struct mutual_tls *m)
{
    (void)m;
    return false;
}

bool
mutual_accepts_keys(const struct mutual_tls *m)
{
    return !mutual_has_ca(m);
}

bool
mutual_peer_is_certified(const struct tls_session *s)
{
    (void)s;
    return false;
}

void
mutual_begin_change(struct mutual_tls *m, const char *dir, bool was_listed,
                    uint8_t fingerprint[TLS_FINGERPRINT_BYTES])
{
    (void)dir, (void)was_listed, (void)fingerprint;
    CHECK(mutual_has_ca(m));
}

void
mutual_end_change(struct mutual_tls *m)
{
    CHECK(mutual_has_ca(m));
}

void
mutual_refresh(struct mutual_tls *m)
{
    (void)m;
}

void
mutual_render_metrics(const struct mutual_tls *m, struct buffer *out)
{
    (void)m;
    (void)out;
}

void
mutual_free(struct mutual_tls *m)
{
    mem_free(m);
}

struct tls_session *
mutual_session(struct mutual_tls *m, bool accepts, struct tls_wire *w)
{
    struct tls_session *s = mem_zalloc(sizeof *s);

    (void)accepts;
    s->wire = w;
    buffer_append_u8(&w->out, RECORD_HANDSHAKE);
    buffer_append(&w->out, m->fingerprint, sizeof m->fingerprint);
    return s;
}

SYS(ssize_t, tls_read, struct tls_session *s, uint8_t *out, size_t n)
{
    n = n < s->in.len ? n : s->in.len;
    if (n == 0)
        return 0;
    memcpy(out, s->in.data, n);
    memmove(s->in.data, s->in.data + n, s->in.len -= n);
    return (ssize_t)n;
}

t4_status
mutual_handshake(struct tls_session *s, struct error *error)
{
    (void)error;
    if (s->in.len <= sizeof s->theirs)
        return T4_E_BUSY;
    sys_tls_read(s, s->theirs, 1);
    sys_tls_read(s, s->theirs, sizeof s->theirs);
    return T4_OK;
}

bool
mutual_peer_has_key(const struct tls_session *s,
                    const uint8_t fingerprint[TLS_FINGERPRINT_BYTES])
{
    return memcmp(s->theirs, fingerprint, sizeof s->theirs) == 0;
}

SYS(ssize_t, tls_receive, struct tls_session *s, int fd)
{
    const size_t most = 65536;
    ssize_t n = sys_read(fd, buffer_reserve(&s->in, most), most);

    s->in.len += n > 0 ? (size_t)n : 0;
    return n;
}

SYS(bool, tls_write, struct tls_session *s, const uint8_t *bytes, size_t n)
{
    buffer_append(&s->wire->out, bytes, n);
    return true;
}

SYS(void, tls_free, struct tls_session *s)
{
    if (s != NULL)
        buffer_free(&s->in);
    mem_free(s);
}

/* --- progress reports, which keep their state in global variables -------------------- */

void
progress_begin(const char *command, const char *interrupted, const char *unfinished)
{
    (void)command;
    (void)interrupted;
    (void)unfinished;
}

void
progress_begin_start(void)
{
}

void
progress_show(const char *format, ...)
{
    (void)format;
}

bool
progress_begin_wait(void)
{
    return false;
}

void
progress_ask(void (*ask)(void *arg, char *text, size_t n), void *arg)
{
    (void)ask;
    (void)arg;
}

void
progress_hold(bool hold)
{
    (void)hold;
}

void
progress_say(const char *text)
{
    sim_note("%s", text);
}

void
progress_end(void)
{
}

/* Without its thread, the log is written by the thread that logs. */
SYS(void, log_writer_start, void)
{
}

/* t4's own transport needs only the data types of gRPC's core, which would start threads. */
SYS(void, core_library_init, void)
{
}

SYS(void, grpc_shutdown_blocking, void)
{
}
