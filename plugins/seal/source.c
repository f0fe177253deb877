/*
 * source.c - reads the list of keys from a file, a variable or a command.
 *
 * Messages name a key by its position, because any part of the text may be a secret.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <fcntl.h>
#include <openssl/crypto.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <openssl/evp.h>

#include "seal.h"

#define OUTPUT_BYTES 16384
#define COMMAND_NS UINT64_C(10000000000)
#define SEPARATORS " \t\r\n,"
#define HOW_TO_WRITE                                                                     \
    "write each key as ID:SECRET; echo k1:$(openssl rand -hex 32) makes one"

static t4_status
refuse(const struct keyring *r, struct t4_call *call, const char *why, const char *hint)
{
    char text[300];

    if (call == NULL && !r->stopping && (r->has_keys || !r->has_tried)) {
        snprintf(text, sizeof text, "%s: %s",
                 r->has_keys ? "cannot reload the keys, so they stay as they are"
                             : "cannot read the keys yet, and will keep trying",
                 why);
        r->host->log(r->host, T4_LOG_WARN, text);
    }
    return r->host->fail(call, T4_E_INVALID, "cannot read the keys", why, hint);
}

/* --- the text ----------------------------------------------------------------------- */

bool
hex_decode(const char *text, uint8_t *out, size_t n_bytes)
{
    for (size_t i = 0; i < 2 * n_bytes; i++) {
        int c = OPENSSL_hexchar2int((uint8_t)text[i]);

        if (c < 0)
            return false;
        out[i / 2] = (uint8_t)(i % 2 == 0 ? c << 4 : out[i / 2] | c);
    }
    return true;
}

bool
key_id_is_valid(const char *id)
{
    return id[0] != '\0' && id[strspn(id, "abcdefghijklmnopqrstuvwxyz0123456789._-"
                                          "ABCDEFGHIJKLMNOPQRSTUVWXYZ")] == '\0';
}

static bool
decode_secret(const char *text, size_t length, uint8_t secret[SECRET_BYTES])
{
    uint8_t padded[SECRET_BYTES + 1] = {0};
    bool good;

    if (length == 2 * SECRET_BYTES)
        return hex_decode(text, secret, SECRET_BYTES);
    good = length == 44 && strcspn(text, "=") == 43 &&
           EVP_DecodeBlock(padded, (const uint8_t *)text, 44) == sizeof padded;
    memcpy(secret, padded, SECRET_BYTES);
    explicit_bzero(padded, sizeof padded);
    return good;
}

/* Returns what is wrong with the word, or NULL. */
static const char *
add_key(struct key_list *list, const char *word, size_t length)
{
    size_t id = strcspn(word, ":"), secret = id < length ? id + 1 : 0;
    struct key *key = list->key + list->n;

    if (list->n == KEYS_MAX)
        return "exceeds the limit on the number of keys";
    if (secret == 0)
        strcpy(key->id, "default");
    else if (id <= KEY_ID_BYTES)
        memcpy(key->id, word, id);
    if (!key_id_is_valid(key->id))
        return "needs an ID of 1 to 16 letters, digits, dots, hyphens or underscores";
    if (!decode_secret(word + secret, length - secret, key->secret))
        return "needs a secret of 32 bytes, in hexadecimal or base64";
    for (size_t i = 0; i < list->n; i++)
        if (strcmp(list->key[i].id, key->id) == 0)
            return "has the same ID as an earlier key";
    list->n++;
    return NULL;
}

static t4_status
parse(const struct keyring *r, struct t4_call *call, const char *text,
      struct key_list *out)
{
    memset(out, 0, sizeof *out);
    while (*(text += strspn(text, SEPARATORS)) != '\0') {
        size_t length = strcspn(text, *text == '#' ? "\n" : SEPARATORS);
        const char *wrong = *text == '#' ? NULL : add_key(out, text, length);
        char why[128];

        if (wrong != NULL) {
            snprintf(why, sizeof why, "key %zu %s", out->n + 1, wrong);
            return refuse(r, call, why, HOW_TO_WRITE);
        }
        text += length;
    }
    return out->n > 0 ? T4_OK : refuse(r, call, "the list is empty", HOW_TO_WRITE);
}

/* --- a command ---------------------------------------------------------------------- */

/* The child gets a process group, so that a timeout also ends a whole pipeline. */
static bool
start_shell(const char *command, int output, pid_t *pid)
{
    char shell[] = "/bin/sh", flag[] = "-c";
    char *argv[] = {shell, flag, (char *)(uintptr_t)command, NULL};
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t signals;
    bool started;

    posix_spawnattr_init(&attributes);
    sigemptyset(&signals);
    posix_spawnattr_setsigmask(&attributes, &signals);
    sigfillset(&signals);
    posix_spawnattr_setsigdefault(&attributes, &signals);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF |
                                              POSIX_SPAWN_SETPGROUP);
    posix_spawn_file_actions_init(&files);
    started =
        posix_spawn_file_actions_adddup2(&files, output, 1) == 0 &&
        posix_spawn_file_actions_addopen(&files, 0, "/dev/null", O_RDONLY, 0) == 0 &&
        posix_spawn_file_actions_addopen(&files, 2, "/dev/null", O_WRONLY, 0) == 0 &&
        posix_spawn_file_actions_addclosefrom_np(&files, 3) == 0 &&
        posix_spawn(pid, shell, &files, &attributes, argv, environ) == 0;
    posix_spawn_file_actions_destroy(&files);
    posix_spawnattr_destroy(&attributes);
    return started;
}

/* Reads the output and reaps the child.  Returns what went wrong, or NULL. */
static const char *
await_shell(const struct keyring *r, pid_t pid, int output, char text[OUTPUT_BYTES])
{
    const struct t4_host *host = r->host;
    uint64_t deadline = host->now_ns() + COMMAND_NS;
    struct pollfd input = {.fd = output, .events = POLLIN};
    size_t used = 0;
    int status = 0;

    while (!r->stopping && host->now_ns() < deadline && used < OUTPUT_BYTES - 1) {
        if (input.fd < 0 && waitpid(pid, &status, WNOHANG) != 0)
            return status == 0 ? NULL : "the key command failed";
        if (poll(&input, 1, 10) > 0) {
            ssize_t n = read(output, text + used, OUTPUT_BYTES - 1 - used);

            if (n > 0)
                used += (size_t)n;
            else if (n == 0 || errno != EINTR)
                input.fd = -1;
        }
    }
    kill(-pid, SIGKILL);
    waitpid(pid, NULL, 0);
    return used < OUTPUT_BYTES - 1 ? "the key command did not finish within 10 s"
                                   : "the key command printed more than 16 KiB";
}

static t4_status
read_command(const struct keyring *r, struct t4_call *call, struct key_list *out)
{
    const char *wrong = "the key command could not be started";
    char text[OUTPUT_BYTES] = "";
    t4_status status;
    int ends[2];

    if (pipe2(ends, O_CLOEXEC) == 0) {
        pid_t pid;
        bool started = start_shell(r->where, ends[1], &pid);

        close(ends[1]);
        if (started)
            wrong = await_shell(r, pid, ends[0], text);
        close(ends[0]);
    }
    status = wrong != NULL ? refuse(r, call, wrong, "run the command by hand to see why")
                           : parse(r, call, text, out);
    explicit_bzero(text, sizeof text);
    return status;
}

/* --- any source --------------------------------------------------------------------- */

static t4_status
read_file(const struct keyring *r, struct t4_call *call, struct key_list *out)
{
    char *text;
    t4_status status = r->host->read_text(r->host, call, "the key file", r->where, &text);

    if (status != T4_OK) /* not NOTFOUND, which would mean that the plugin is missing */
        return call != NULL ? T4_E_INVALID
                            : refuse(r, NULL, "the key file is unreadable", NULL);
    status = parse(r, call, text, out);
    explicit_bzero(text, strlen(text));
    r->host->free(r->host, text);
    return status;
}

t4_status
source_read(const struct keyring *r, struct t4_call *call, struct key_list *out)
{
    const char *text;

    if (r->source == KEYS_IN_FILE)
        return read_file(r, call, out);
    if (r->source == KEYS_FROM_COMMAND)
        return read_command(r, call, out);
    text = getenv(r->where);
    return text != NULL ? parse(r, call, text, out)
                        : refuse(r, call, "their variable is not set",
                                 "give the variable's name, not its value");
}
