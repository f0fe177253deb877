/*
 * key_folder.c - see key_folder.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/key_folder.h"

#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <jansson.h>
#include <libgen.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/assert.h"
#include "base/encode.h"
#include "format/travel/content.h"

/* A name may end in this, which stands for nothing. */
#define NOTHING "%="
/* It is there while an export runs, because pruning with half a folder would delete keys. */
#define UNFINISHED ".t4-export-unfinished"
#define TEMPORARY ".t4-export-new"
#define ENTRIES_MAX (4 * KEYFILE_KEYS_MAX)

/* Patterns of the names that are not keys.  Nobody needs a warning about the first ones. */
static const char *const expected[] = {".git*",     "..*",       ".hg",         ".svn",
                                       ".DS_Store", "Thumbs.db", "desktop.ini", NULL};
static const char *const unexpected[] = {".*",    "*~",    "#*#", "*.orig",
                                         "*.rej", "*.bak", NULL};

static bool
matches(const char *const *patterns, const char *name)
{
    while (*patterns != NULL && fnmatch(*patterns, name, 0) != 0)
        patterns++;
    return *patterns != NULL;
}

static bool
is_skipped(const char *name)
{
    return matches(expected, name) || matches(unexpected, name);
}

static char *
terminated(struct buffer *b)
{
    *buffer_reserve(b, 1) = '\0';
    return (char *)b->data;
}

/* --- links -------------------------------------------------------------------------- */

/*
 * A commit must not be able to publish a file of the machine that deploys it, or a hidden one such
 * as .git/config.  Kubernetes links a volume's files to a folder whose name begins with two dots.
 * Both paths are real ones.
 */
static bool
is_visible_in(const char *folder, const char *target)
{
    size_t n = strlen(folder);
    char rest[PATH_MAX], *next = rest, *name;

    if (strncmp(target, folder, n) != 0 || target[n] != '/')
        return false;
    snprintf(rest, sizeof rest, "%s", target + n + 1);
    while ((name = strsep(&next, "/")) != NULL)
        if (strncmp(name, "..", 2) != 0 && is_skipped(name))
            return false;
    return true;
}

/* A checkout from an archive has no .git, but a job normally runs in it. */
static bool
is_in_checkout(const char *folder)
{
    static const char *const marks[] = {".git", ".hg", ".svn"};
    char above[PATH_MAX], mark[PATH_MAX + 8], here[PATH_MAX] = "", *slash;

    if (getcwd(here, sizeof here) == NULL)
        return true;
    snprintf(above, sizeof above, "%s", folder);
    for (; (slash = strrchr(above, '/')) != NULL && above[1] != '\0'; *slash = '\0') {
        if (strcmp(above, here) == 0)
            return true;
        for (size_t i = 0; i < sizeof marks / sizeof *marks; i++) {
            snprintf(mark, sizeof mark, "%s/%s", above, marks[i]);
            if (access(mark, F_OK) == 0)
                return true;
        }
    }
    return false;
}

/* Even a link within a checkout could lead to a job's credentials, or let --prune delete sources. */
static bool
may_follow(const char *link)
{
    char copy[PATH_MAX], folder[PATH_MAX], target[PATH_MAX];

    snprintf(copy, sizeof copy, "%s", link);
    if (realpath(dirname(copy), folder) == NULL)
        return false;
    if (link[0] == '/' && !is_in_checkout(folder)) /* such as /dev/stdin or /var/run */
        return true;
    return realpath(link, target) != NULL && is_visible_in(folder, target) &&
           strncmp(target + strlen(folder), "/..", 3) == 0;
}

t4_status
key_path_check(const char *path, struct error *error)
{
    char part[PATH_MAX];
    struct stat st;

    for (size_t end = 0; path[end] != '\0';) {
        end += 1 + strcspn(path + end + 1, "/");
        snprintf(part, sizeof part, "%.*s", (int)end, path);
        if (lstat(part, &st) == 0 && S_ISLNK(st.st_mode) && !may_follow(part)) {
            error_set(error, T4_E_INVALID,
                      "%s is a link, which a commit could have pointed at any file",
                      part);
            return error_hint(error, "name its target instead, if that is what you mean");
        }
    }
    return T4_OK;
}

/* --- walking ------------------------------------------------------------------------ */

struct walk {
    const char *root;
    int root_fd;
    struct buffer path;    /* of the present entry, from the root */
    const char *real_root; /* set to follow links */
    t4_status (*visit)(struct walk *w, const struct stat *st); /* all but folders */
    void *arg;
    struct error *error;
    size_t entries, skipped;
    struct excerpt first_skipped;
};

static t4_status
fail(struct walk *w, enum file_op op, const char *verb)
{
    int number = errno;
    char path[PATH_MAX];

    snprintf(path, sizeof path, "%s/%s", w->root, terminated(&w->path));
    return error_file(w->error, op, number, verb, path);
}

static t4_status
refuse(struct walk *w, const char *what, const char *hint)
{
    error_set(w->error, T4_E_INVALID, "%s in %s %s",
              excerpt_of(buffer_slice(&w->path)).text, w->root, what);
    return error_hint(w->error, "%s", hint);
}

static t4_status
follow_link(struct walk *w, struct stat *st)
{
    char link[2 * PATH_MAX], target[PATH_MAX];

    snprintf(link, sizeof link, "%s/%s", w->real_root, terminated(&w->path));
    if (realpath(link, target) == NULL || stat(target, st) != 0)
        return fail(w, FILE_OP_OPEN, "follow the link");
    if (!is_visible_in(w->real_root, target))
        return refuse(w, "is a link that leaves the folder's keys",
                      "replace it with a copy");
    return T4_OK;
}

static t4_status walk_folder(struct walk *w);

static t4_status
walk_entry(struct walk *w, const char *name)
{
    struct stat st;

    if (matches(expected, name))
        return T4_OK;
    if (matches(unexpected, name)) {
        if (w->skipped++ == 0)
            w->first_skipped = excerpt_of(buffer_slice(&w->path));
        return T4_OK;
    }
    if (++w->entries > ENTRIES_MAX)
        return refuse(w, "is beyond the limit of four million files and folders",
                      "split them among longer prefixes");
    if (fstatat(w->root_fd, terminated(&w->path), &st, AT_SYMLINK_NOFOLLOW) != 0)
        return fail(w, FILE_OP_READ, "examine");
    if (S_ISLNK(st.st_mode) && w->real_root != NULL && follow_link(w, &st) != T4_OK)
        return w->error->status;
    return S_ISDIR(st.st_mode) ? walk_folder(w) : w->visit(w, &st);
}

/* A circle of links ends when the path has too many for the system. */
static t4_status
walk_folder(struct walk *w)
{
    size_t start = w->path.len;
    struct dirent **entries;
    int n = scandirat(w->root_fd, start > 0 ? terminated(&w->path) : ".", &entries, NULL,
                      alphasort);
    t4_status status = T4_OK;

    if (n < 0)
        return fail(w, FILE_OP_READ, "list");
    for (int i = 0; i < n; i++) {
        const char *name = entries[i]->d_name;

        if (status == T4_OK && strcmp(name, ".") != 0) {
            w->path.len = start;
            buffer_printf(&w->path, "%s%s", start > 0 ? "/" : "", name);
            status = walk_entry(w, name);
        }
        free(entries[i]);
    }
    free(entries);
    return status;
}

static t4_status
open_root(struct walk *w)
{
    w->root_fd = open(w->root, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return w->root_fd >= 0 ? T4_OK : fail(w, FILE_OP_OPEN, "open");
}

static void
end_walk(struct walk *w)
{
    if (w->root_fd >= 0)
        close(w->root_fd);
    buffer_free(&w->path);
}

/* Stops soon after `most` bytes.  False: see errno. */
static bool
read_file(struct walk *w, int flags, size_t most, struct buffer *out)
{
    int fd = openat(w->root_fd, terminated(&w->path),
                    O_RDONLY | O_CLOEXEC | O_NONBLOCK | flags);
    ssize_t got = -1;

    while (fd >= 0 && out->len <= most &&
           (got = read(fd, buffer_reserve(out, 65536), 65536)) > 0)
        out->len += (size_t)got;
    if (fd >= 0)
        close(fd);
    return got >= 0;
}

/* --- reading ------------------------------------------------------------------------ */

static void
append_name(struct buffer *name, const char *path)
{
    for (;; path++) {
        size_t n = strcspn(path, "/"), kept = n, mark = strlen(NOTHING);

        while (kept >= mark && memcmp(path + kept - mark, NOTHING, mark) == 0)
            kept -= mark;
        name->len += percent_decode(memcpy(buffer_reserve(name, n + 1), path, kept), kept,
                                    &(bool){false});
        path += n;
        if (*path == '\0')
            return;
        buffer_append_u8(name, '/');
    }
}

static t4_status
add_file(struct walk *w, const struct stat *st)
{
    struct buffer name = {}, value = {};
    t4_status status;

    if (!S_ISREG(st->st_mode))
        return refuse(w, "is not a regular file", "move it out of the folder");
    append_name(&name, terminated(&w->path));
    if (!read_file(w, 0, CONTENT_BYTES_MAX, &value))
        status = fail(w, FILE_OP_READ, "read");
    else
        status = keyfile_add(
            w->arg, (struct keyfile_pair){buffer_slice(&name), buffer_slice(&value), 0},
            w->error);
    buffer_free(&name);
    buffer_free(&value);
    return status;
}

t4_status
key_folder_read(const struct invocation *v, const char *path, struct keyfile *k,
                struct error *error)
{
    char real[PATH_MAX];
    struct walk w = {path, .real_root = real, .visit = add_file, .arg = k,
                     .error = error};
    t4_status status = open_root(&w);

    if (status == T4_OK && realpath(path, real) == NULL)
        status = fail(&w, FILE_OP_OPEN, "resolve");
    if (status == T4_OK && faccessat(w.root_fd, UNFINISHED, F_OK, 0) == 0) {
        error_set(error, T4_E_INVALID, "an export to %s has not finished", path);
        status =
            error_hint(error, "repeat it, or restore the files and remove " UNFINISHED);
    }
    if (status == T4_OK)
        status = walk_folder(&w);
    if (status == T4_OK && keyfile_sort(k, error) != T4_OK)
        status = error_wrap(error, "%s", path);
    if (status == T4_OK && w.skipped > 0)
        command_warn(v,
                     "skipped %zu hidden or backup %s, such as %s; t4 export shows how "
                     "to escape such a name",
                     w.skipped, w.skipped == 1 ? "file" : "files", w.first_skipped.text);
    end_walk(&w);
    return status;
}

/* --- choosing paths ----------------------------------------------------------------- */

/* The tree of the keys' names.  Its objects are hash tables, whose keys may be any text. */
struct layout {
    json_t *folders; /* has each path that is a folder, before the escapes for case */
    json_t
        *spellings; /* from a path in lower case to its spelling, or to null if several */
    json_t *files;  /* has each final path */

    /* What the folder already has. */
    size_t n_wanted, n_others;
    struct excerpt first_other;
    struct buffer *deleted;
};

static void
put(json_t *table, const char *key, json_t *value)
{
    CHECK(json_object_set_new_nocheck(table, key, value) == 0);
}

/* The result is a name that Linux, macOS and Windows can check out, and that we do not skip. */
static void
append_escaped(struct buffer *path, struct t4_slice name)
{
    size_t start = path->len;

    for (size_t i = 0, n; i < name.len; i += n) {
        const uint8_t *p = name.data + i;

        n = utf8_length(p, name.len - i);
        if (n > 0 && !utf8_is_control(p) && strchr("%\\<>:\"|?*", *p) == NULL &&
            (i > 0 || *p != '.')) {
            buffer_append(path, p, n);
        } else {
            buffer_printf(path, "%%%02X", *p);
            n = 1;
        }
    }
    if (name.len == 0 || is_skipped(terminated(path) + start) ||
        strchr(". ", path->data[path->len - 1]) != NULL)
        buffer_append_text(path, NOTHING);
}

static void
escape_path(struct buffer *path, struct t4_slice name)
{
    const uint8_t *slash;

    buffer_clear(path);
    while ((slash = memchr(name.data, '/', name.len)) != NULL) {
        size_t n = (size_t)(slash - name.data);

        append_escaped(path, slice_of(name.data, n));
        buffer_append_u8(path, '/');
        name = slice_of(slash + 1, name.len - n - 1);
    }
    append_escaped(path, name);
}

static const char *
start_of(struct buffer *scratch, const struct buffer *path, size_t n, bool folds)
{
    buffer_clear(scratch);
    for (size_t i = 0; i < n; i++)
        buffer_append_u8(scratch,
                         folds ? (uint8_t)tolower(path->data[i]) : path->data[i]);
    return terminated(scratch);
}

static void
note_path(struct layout *l, const struct buffer *path, struct buffer *scratch)
{
    for (size_t i = 0, start = 0; i <= path->len; i++) {
        const json_t *known;
        const char *name = (const char *)path->data + start;

        if (i < path->len && path->data[i] != '/')
            continue;
        if (i < path->len)
            put(l->folders, start_of(scratch, path, i, false), json_true());
        known = json_object_get(l->spellings, start_of(scratch, path, i, true));
        if (known == NULL)
            put(l->spellings, terminated(scratch), json_stringn_nocheck(name, i - start));
        else if (json_is_string(known) &&
                 memcmp(json_string_value(known), name, i - start) != 0)
            put(l->spellings, terminated(scratch), json_null());
        start = i + 1;
    }
}

/*
 * Names that differ only in case get their capitals escaped, because many file systems would
 * mix them up.  A key that is also a folder gets another name.
 */
static t4_status
append_path(struct layout *l, struct buffer *out, const struct buffer *path,
            struct buffer *scratch, struct error *error)
{
    const char *text = (const char *)path->data;
    size_t first = out->len;

    for (size_t i = 0, start = 0; i <= path->len; start = ++i) {
        size_t name = out->len;
        bool is_ambiguous;

        while (i < path->len && text[i] != '/')
            i++;
        is_ambiguous =
            json_is_null(json_object_get(l->spellings, start_of(scratch, path, i, true)));
        for (size_t k = start, in_escape = 0; k < i; k++) {
            in_escape = text[k] == '%' ? 3 : in_escape - (in_escape > 0);
            buffer_printf(out,
                          is_ambiguous && in_escape == 0 && isupper(path->data[k])
                              ? "%%%02X"
                              : "%c",
                          path->data[k]);
        }
        if (i == path->len &&
            json_object_get(l->folders, start_of(scratch, path, i, false)) != NULL)
            buffer_append_text(out, NOTHING);
        if (out->len - name > NAME_MAX || out->len - first >= PATH_MAX) {
            error_set(error, T4_E_INVALID, "the key %s is too long for a file's name",
                      excerpt_of(buffer_slice(path)).text);
            return error_hint(error, "nothing was written; use --format=yaml");
        }
        buffer_append_u8(out, i < path->len ? '/' : '\0');
    }
    put(l->files, (const char *)out->data + first, json_true());
    return T4_OK;
}

/* Appends the path of each pair, with a NUL. */
static t4_status
choose_paths(struct layout *l, const struct keyfile *k, struct buffer *paths,
             struct error *error)
{
    struct buffer path = {}, scratch = {};
    const struct keyfile_pair *pair;
    t4_status status = T4_OK;

    EACH (pair, k->pairs) {
        escape_path(&path, pair->name);
        note_path(l, &path, &scratch);
    }
    EACH (pair, k->pairs) {
        escape_path(&path, pair->name);
        if (status == T4_OK)
            status = append_path(l, paths, &path, &scratch, error);
    }
    buffer_free(&path);
    buffer_free(&scratch);
    return status;
}

/* --- writing ------------------------------------------------------------------------ */

static bool
is_wanted(struct walk *w)
{
    const struct layout *l = w->arg;

    return json_object_get(l->files, terminated(&w->path)) != NULL;
}

static t4_status
count_file(struct walk *w, const struct stat *)
{
    struct layout *l = w->arg;

    if (is_wanted(w))
        l->n_wanted++;
    else if (l->n_others++ == 0)
        l->first_other = excerpt_of(buffer_slice(&w->path));
    return T4_OK;
}

/* A mistyped prefix or path must not empty a folder, so pruning needs a sign of an earlier export. */
static t4_status
check_others(const struct walk *w, const struct keyfile *k, bool prunes)
{
    const struct layout *l = w->arg;

    if (l->n_others == 0 || (prunes && l->n_wanted > 0))
        return T4_OK;
    error_set(w->error, T4_E_PRECONDITION, "%s has %zu %s not among the keys, such as %s",
              w->root, l->n_others, l->n_others == 1 ? "file that is" : "files that are",
              l->first_other.text);
    return error_hint(
        w->error, "nothing was written; %s",
        k->pairs.len == 0
            ? "the prefix has no keys, so check it, or delete the files yourself"
        : l->n_wanted == 0
            ? "none of its files is a key, so use another folder, or delete the files "
              "yourself"
            : "add --prune to delete all such files, or use another folder");
}

/* That includes links to folders, so no later write can leave the root through one. */
static t4_status
remove_other(struct walk *w, const struct stat *)
{
    const struct layout *l = w->arg;
    char path[PATH_MAX], *slash;

    if (is_wanted(w))
        return T4_OK;
    if (unlinkat(w->root_fd, terminated(&w->path), 0) != 0)
        return fail(w, FILE_OP_WRITE, "remove");
    buffer_append_counted(l->deleted, buffer_slice(&w->path));
    snprintf(path, sizeof path, "%s", terminated(&w->path));
    while ((slash = strrchr(path, '/')) != NULL) {
        *slash = '\0';
        if (unlinkat(w->root_fd, path, AT_REMOVEDIR) != 0)
            break; /* it has other files */
    }
    return T4_OK;
}

static bool
create_file(int root_fd, const char *name, struct t4_slice bytes)
{
    int fd;
    FILE *out;
    bool ok;

    unlinkat(root_fd, name, 0);
    fd = openat(root_fd, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0 || (out = fdopen(fd, "w")) == NULL)
        return false;
    ok = fwrite(bytes.data, 1, bytes.len, out) == bytes.len;
    return fclose(out) == 0 && ok;
}

/* The rename replaces a link instead of following it. */
static t4_status
write_file(struct walk *w, struct t4_slice value)
{
    char *path = terminated(&w->path);
    struct buffer old = {};
    bool is_same = read_file(w, O_NOFOLLOW, value.len, &old) &&
                   slice_equal(buffer_slice(&old), value);

    buffer_free(&old);
    if (is_same)
        return T4_OK;
    for (char *slash = path; (slash = strchr(slash, '/')) != NULL; *slash++ = '/') {
        *slash = '\0';
        mkdirat(w->root_fd, path, 0700); /* the rename reports a failure */
    }
    unlinkat(w->root_fd, path, AT_REMOVEDIR); /* an empty folder may be in the way */
    return create_file(w->root_fd, TEMPORARY, value) &&
                   renameat(w->root_fd, TEMPORARY, w->root_fd, path) == 0
               ? T4_OK
               : fail(w, FILE_OP_WRITE, "write");
}

static t4_status
write_files(struct walk *w, const struct keyfile *k, const char *path)
{
    const struct keyfile_pair *pair;

    w->path.len = w->entries = 0;
    if (!create_file(w->root_fd, UNFINISHED, slice_str("")) || fsync(w->root_fd) != 0)
        return fail(w, FILE_OP_WRITE, "write to");
    w->visit = remove_other;
    if (walk_folder(w) != T4_OK)
        return w->error->status;
    EACH (pair, k->pairs) {
        buffer_clear(&w->path);
        buffer_append_text(&w->path, path);
        path += w->path.len + 1;
        if (write_file(w, pair->value) != T4_OK)
            return w->error->status;
    }
    w->path.len = 0;
    return syncfs(w->root_fd) == 0 && unlinkat(w->root_fd, UNFINISHED, 0) == 0
               ? T4_OK
               : fail(w, FILE_OP_SYNC, "finish");
}

t4_status
key_folder_write(const char *path, const struct keyfile *k, bool prunes,
                 struct buffer *deleted, struct error *error)
{
    struct layout l = {json_object(), json_object(), json_object(), .deleted = deleted};
    struct walk w = {path, -1, .visit = count_file, .arg = &l, .error = error};
    struct buffer paths = {};
    t4_status status = choose_paths(&l, k, &paths, error);

    if (status == T4_OK && mkdir(path, 0700) != 0 && errno != EEXIST)
        status = fail(&w, FILE_OP_CREATE, "create");
    if (status == T4_OK)
        status = open_root(&w);
    if (status == T4_OK)
        status = walk_folder(&w);
    if (status == T4_OK)
        status = check_others(&w, k, prunes);
    if (status == T4_OK)
        status = write_files(&w, k, terminated(&paths));
    end_walk(&w);
    buffer_free(&paths);
    json_decref(l.folders);
    json_decref(l.spellings);
    json_decref(l.files);
    return status;
}
