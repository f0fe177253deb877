/*
 * form.c - recognises files that are not snapshots: packed, text, a directory.
 *
 * Only for the words of a refusal.  Messages never show the file's content: it may be
 * anything, even a secret.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/snapshot/restore_int.h"

#define HEAD 512u /* how many bytes to look at */

struct form {
    uint16_t offset, n;
    const char *bytes, *what, *hint;
};

#define BINARY "it was copied as text: copy it again in binary mode"
static const struct form forms[] = {
    {0, 2, "\x1f\x8b", "compressed with gzip", "unpack it first, with gunzip"},
    {0, 6,
     "\xfd"
     "7zXZ\0",
     "compressed with xz", "unpack it first, with unxz"},
    {0, 4, "\x28\xb5\x2f\xfd", "compressed with zstd", "unpack it first, with unzstd"},
    {0, 3, "BZh", "compressed with bzip2", "unpack it first, with bunzip2"},
    {0, 4, "PK\3\4", "a zip archive", "unpack it first, with unzip"},
    {257, 5, "ustar", "a tar archive", "unpack it first, with tar xf"},
    /*
     * The magic number of bbolt, after the head of page 0, as text converters leave it.
     */
    {0, 2, "\xff\xfe", "text in UTF-16", BINARY},
    {20, 4, "\xef\xbf\xbd\xef", "changed by a text conversion", BINARY},
    {16, 4, "\xef\xbf\xbd\xef", "changed by a text conversion", BINARY},
    {16, 4, "\xc3\xad\xc3\x9a", "changed by a text conversion", BINARY},
};

static bool
is_text(const uint8_t *head, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (head[i] < ' ' && head[i] != '\n' && head[i] != '\r' && head[i] != '\t')
            return false;
    return true;
}

static t4_status
not_a_database(const char *what, const char *hint, struct error *error)
{
    error_set(error, T4_E_INVALID, "it is not a bbolt database, but %s", what);
    return error_hint(error, "%s", hint);
}

static void
ignore(void *, const char *)
{
}

t4_status
snapshot_check_form(struct snapshot_file *f, const char *path, struct error *error)
{
    struct env *env = f->env;
    uint8_t head[HEAD];
    size_t n = 0;
    t4_status status;

    if (env->list(env->state, path, ignore, NULL, NULL) == T4_OK)
        return not_a_database("a directory",
                              "in a copied etcd data directory, use the file "
                              "member/snap/db with --skip-hash-check",
                              error);
    status = env->pread(env->state, f->file, head, sizeof head, 0, &n, error);
    if (status != T4_OK)
        return error_hint(error, "a snapshot is read more than once: use a file, not a "
                                 "pipe");
    for (size_t i = 0; i < sizeof forms / sizeof forms[0]; i++) {
        const struct form *o = &forms[i];

        if (n >= o->offset + o->n && memcmp(head + o->offset, o->bytes, o->n) == 0)
            return not_a_database(o->what, o->hint, error);
    }
    if (n == 0)
        return not_a_database("empty", "take another copy", error);
    if (head[0] == '{' && memmem(head, n, "\"type\"", strlen("\"type\"")) != NULL)
        return not_a_database("JSON", "if it is from t4 export, read it with t4 import",
                              error);
    if (is_text(head, n))
        return not_a_database("text",
                              "it may be an error message that was saved instead of a "
                              "download; use a file from etcdctl snapshot save",
                              error);
    return T4_OK;
}
