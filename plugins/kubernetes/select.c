/*
 * select.c - the keys of objects that are named as for kubectl.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "kubernetes.h"

#define KIND_MAX 384 /* a resource, a version and a group */
#define PLURALS_MAX 4
#define DIRECTORY_MAX (KIND_MAX + 8)

enum reach {
    ANY_KIND,
    ANY_GROUP,   /* `directories` are the plurals of a custom resource */
    DIRECTORIES, /* only `directories` */
    COMPACTION
};

struct t4_selection {
    const struct kubernetes *k;
    enum reach reach;
    const struct kube_resource *resource; /* NULL: not a built-in kind */
    size_t n_directories;
    char directories[PLURALS_MAX][DIRECTORY_MAX]; /* sorted */
    struct t4_slice name_space, name;
    size_t room;    /* enough for any key that the members above make up */
    uint8_t *after; /* the last result of kube_next() */
    uint8_t text[]; /* name_space, name, and the two ends of the range */
};

/* --- what a kind means -------------------------------------------------------------- */

static bool
ends_with(const char *word, const char *end)
{
    size_t n = strlen(word), m = strlen(end);

    return n >= m && strcmp(word + n - m, end) == 0;
}

static bool
is_in_list(const char *list, const char *word)
{
    while (*list != '\0') {
        size_t n = strcspn(list, " ");

        if (n == strlen(word) && memcmp(list, word, n) == 0)
            return true;
        list += n + (list[n] == ' ');
    }
    return false;
}

/* False: not a kind in any spelling.  The C library's tolower() depends on the locale. */
static bool
to_lower_case(char to[KIND_MAX], struct t4_slice kind)
{
    if (kind.len >= KIND_MAX)
        return false;
    for (size_t i = 0; i < kind.len; i++) {
        uint8_t c = kind.data[i];

        to[i] = (char)(c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c);
    }
    to[kind.len] = '\0';
    return to[0] != '.' &&
           strspn(to, "abcdefghijklmnopqrstuvwxyz0123456789-.,") == kind.len;
}

/* Skips the version in "v1.apps" or "v2beta1.example.com", but not in "v1.io". */
static const char *
without_version(const char *group, bool needs_dot)
{
    const char *at = group + 1;

    if (group[0] != 'v' || *at < '0' || *at > '9')
        return group;
    at += strspn(at, "0123456789");
    if (strncmp(at, "alpha", 5) == 0 || strncmp(at, "beta", 4) == 0)
        at += strspn(at, "abehlpt0123456789");
    if (*at != '.' && *at != '\0')
        return group;
    at += *at == '.';
    return needs_dot && strchr(at, '.') == NULL ? group : at;
}

static const struct kube_resource *
find_built_in(const char *word, const char *group)
{
    size_t n = strlen(group);

    for (size_t i = 0; i < kube_n_resources; i++) {
        const struct kube_resource *r = &kube_resources[i];
        char singular[KIND_MAX];

        /* kubectl accepts the start of a group, as in "storageclass.storage". */
        if (n > 0 && (strncmp(r->group, group, n) != 0 ||
                      (r->group[n] != '\0' && r->group[n] != '.')))
            continue;
        if (strcmp(word, r->plural) == 0 || is_in_list(r->short_names, word) ||
            (to_lower_case(singular, kube_slice(r->kind)) && strcmp(word, singular) == 0))
            return r;
    }
    return NULL;
}

static void
add_directory(struct t4_selection *s, const char *group, const char *word, size_t drop,
              const char *ending)
{
    snprintf(s->directories[s->n_directories++], DIRECTORY_MAX, "%s%s%.*s%s", group,
             group[0] != '\0' ? "/" : "", (int)(strlen(word) - drop), word, ending);
}

static int
compare_directories(const void *a, const void *b)
{
    return strcmp(a, b);
}

/*
 * Keys have only the plural, and the definition that knows it is out of reach.  So this
 * tries the English plurals.  Each widens the range, so an evident plural gets no others.
 */
static void
add_plurals(struct t4_selection *s, const char *group, const char *word)
{
    add_directory(s, group, word, 0, "");
    if (ends_with(word, "s")) {
        if (ends_with(word, "ss") || ends_with(word, "us") || ends_with(word, "is") ||
            ends_with(word, "alias") || ends_with(word, "dns"))
            add_directory(s, group, word, 0, "es");
        if (ends_with(word, "sis"))
            add_directory(s, group, word, 2, "es");
    } else {
        add_directory(s, group, word, 0, "s");
        if (ends_with(word, "y"))
            add_directory(s, group, word, 1, "ies");
        else if (strchr("hoxz", word[strlen(word) - 1]) != NULL)
            add_directory(s, group, word, 0, "es");
    }
    qsort(s->directories, s->n_directories, DIRECTORY_MAX, compare_directories);
}

static t4_status
refuse(const struct t4_selection *s, struct t4_call *call, const char *before,
       const char *word, const char *after, const char *hint)
{
    char message[KIND_MAX + 100];

    snprintf(message, sizeof message, "%s%s%s", before, word, after);
    return s->k->host->fail(call, T4_E_INVALID, message, NULL, hint);
}

static t4_status
read_kind(struct t4_selection *s, struct t4_call *call, struct t4_slice kind)
{
    char word[KIND_MAX], *dot;
    const char *group = "";

    if (kind.len == 0)
        return T4_OK;
    if (!to_lower_case(word, kind))
        return T4_E_NOTFOUND;
    if (strchr(word, ',') != NULL || strcmp(word, "all") == 0)
        return refuse(s, call, "\"", word, "\" is more than one kind",
                      "name one kind, or only a namespace");
    if ((dot = strchr(word, '.')) != NULL) {
        *dot = '\0';
        group = dot + 1;
    }
    s->reach = DIRECTORIES;
    s->resource = find_built_in(word, without_version(group, false));
    if (s->resource != NULL) {
        add_directory(s, "", s->resource->directory, 0, "");
    } else if (strchr(group, '.') != NULL) {
        add_plurals(s, without_version(group, true), word);
    } else if (group[0] != '\0') {
        *dot = '.';
        return refuse(s, call, "\"", word, "\" is not a built-in kind",
                      "write a custom resource's group in full, as in "
                      "widgets.example.com");
    } else if (strcmp(word, "compaction") == 0) {
        s->reach = COMPACTION;
    } else {
        s->reach = ANY_GROUP;
        add_plurals(s, "", word);
    }
    return T4_OK;
}

static bool
is_cluster_scoped(const struct kube_resource *resource)
{
    return resource != NULL && !resource->is_namespaced;
}

/* kubectl ignores a namespace that does not apply, but a restore must not grow by that. */
static t4_status
check_names(struct t4_selection *s, struct t4_call *call)
{
    struct t4_slice name_space = s->name_space, name = s->name, unused;

    if (kube_cut(&name_space, '/', &unused) || kube_cut(&name, '/', &unused))
        return refuse(s, call, "a name or namespace contains a slash", "", "",
                      "write the object as KIND/NAME, and the namespace separately");
    if (s->name_space.len == 0 ||
        (s->reach != COMPACTION && !is_cluster_scoped(s->resource)))
        return T4_OK;
    if (strcmp(s->directories[0], "namespaces") != 0 ||
        (s->name.len > 0 && kube_compare(s->name, s->name_space) != 0))
        return refuse(s, call, "objects of the kind ",
                      s->resource != NULL ? s->resource->kind : "Compaction",
                      " are not in a namespace", "leave out the namespace");
    s->name = s->name_space;
    s->name_space.len = 0;
    return T4_OK;
}

/* --- keys --------------------------------------------------------------------------- */

static size_t
append(uint8_t *to, size_t n, struct t4_slice part)
{
    if (part.len > 0)
        memcpy(to + n, part.data, part.len);
    return n + part.len;
}

/* Writes "PREFIX DIRECTORY/", and "NAMESPACE/" if that is not empty. */
static size_t
write_folder(uint8_t *to, struct t4_slice prefix, struct t4_slice directory,
             struct t4_slice name_space)
{
    size_t n = append(to, append(to, 0, prefix), directory);

    to[n++] = '/';
    n = append(to, n, name_space);
    if (name_space.len > 0)
        to[n++] = '/';
    return n;
}

/*
 * Writes what all selected keys of a directory begin with.  It ends with a slash, unless
 * it is the only such key.
 */
static size_t
write_start(const struct t4_selection *s, uint8_t *to, struct t4_slice prefix,
            struct t4_slice directory, const struct kube_resource *resource)
{
    size_t n;

    if (is_cluster_scoped(resource)) {
        n = write_folder(to, prefix, directory, (struct t4_slice){0});
        return append(to, n, s->name_space.len > 0 ? s->name_space : s->name);
    }
    n = write_folder(to, prefix, directory, s->name_space);
    return s->name_space.len > 0 ? append(to, n, s->name) : n;
}

static void
find_range(const struct t4_selection *s, uint8_t *first, struct t4_slice *key,
           struct t4_slice *range_end)
{
    struct t4_slice low = s->k->prefixes[0], high = s->k->prefixes[s->k->n_prefixes - 1];
    uint8_t *end = first + s->room;
    size_t n, m;

    if (s->reach == COMPACTION) {
        *key = kube_slice(KUBE_COMPACTION_KEY);
        *range_end = (struct t4_slice){0};
        return;
    }
    if (s->reach == DIRECTORIES) {
        n = write_start(s, first, low, kube_slice(s->directories[0]), s->resource);
        m = write_start(s, end, high, kube_slice(s->directories[s->n_directories - 1]),
                        s->resource);
    } else {
        n = append(first, 0, low);
        m = append(end, 0, high);
    }
    if (end[m - 1] == '/')
        end[m - 1]++;
    else if (n == m && memcmp(first, end, n) == 0)
        m = 0;
    else
        end[m++] = 0;
    *key = (struct t4_slice){first, n};
    *range_end = (struct t4_slice){end, m};
}

t4_status
kube_select(void *plugin, struct t4_call *call, const struct t4_selector *selector,
            struct t4_selection **out, struct t4_slice *key, struct t4_slice *range_end)
{
    const struct kubernetes *k = plugin;
    struct t4_selection *s;
    size_t names = selector->name_space.len + selector->name.len, longest = 0, room;
    t4_status st;

    for (size_t i = 0; i < k->n_prefixes; i++)
        longest = k->prefixes[i].len > longest ? k->prefixes[i].len : longest;
    room = longest + DIRECTORY_MAX + names + 4;
    s = k->host->alloc(k->host, sizeof *s + names + 2 * room);
    if (s == NULL)
        return k->host->fail(call, T4_E_NOMEM, "out of memory", NULL, NULL);
    *s = (struct t4_selection){.k = k, .room = room};
    append(s->text, append(s->text, 0, selector->name_space), selector->name);
    s->name_space = (struct t4_slice){s->text, selector->name_space.len};
    s->name = (struct t4_slice){s->text + s->name_space.len, selector->name.len};
    st = read_kind(s, call, selector->kind);
    if (st == T4_OK)
        st = check_names(s, call);
    if (st != T4_OK) {
        kube_selection_free(s);
        return st;
    }
    find_range(s, s->text + names, key, range_end);
    *out = s;
    return T4_OK;
}

void
kube_selection_free(struct t4_selection *s)
{
    free(s->after);
    s->k->host->free(s->k->host, s);
}

/* --- scans -------------------------------------------------------------------------- */

static bool
has_directory(const struct t4_selection *s, const struct kube_key *key)
{
    if (s->reach == ANY_KIND)
        return s->name_space.len == 0 || !is_cluster_scoped(key->resource) ||
               kube_is_in(key, "namespaces");
    for (size_t i = 0; i < s->n_directories; i++)
        if (s->reach == DIRECTORIES
                ? kube_is_in(key, s->directories[i])
                : key->resource == NULL && kube_is(key->plural, s->directories[i]))
            return true;
    return false;
}

static bool
has_object(const struct t4_selection *s, const struct kube_key *key)
{
    struct t4_slice home = kube_is_in(key, "namespaces") ? key->name : key->name_space;

    return (s->name.len == 0 || kube_compare(key->name, s->name) == 0) &&
           (s->name_space.len == 0 || kube_compare(home, s->name_space) == 0);
}

/* Finds the least of several places to go on that is greater than `key`. */
struct search {
    struct t4_slice key;
    uint8_t *candidate, *best;
    size_t n_best;
};

static void
consider(struct search *f, size_t length)
{
    struct t4_slice candidate = {f->candidate, length}, best = {f->best, f->n_best};

    if (kube_compare(candidate, f->key) > 0 &&
        (best.len == 0 || kube_compare(candidate, best) < 0))
        f->n_best = append(f->best, 0, candidate);
}

static void
consider_successor(struct search *f)
{
    f->candidate[append(f->candidate, 0, f->key)] = 0;
    consider(f, f->key.len + 1);
}

/* The first `length` bytes of the key end with a slash. */
static void
consider_end_of(struct search *f, size_t length)
{
    memcpy(f->candidate, f->key.data, length);
    f->candidate[length - 1]++;
    consider(f, length);
}

static void
search_directory(const struct t4_selection *s, struct search *f,
                 const struct kube_key *key)
{
    size_t folder = f->key.len - key->name.len;

    if (s->name_space.len > 0 || is_cluster_scoped(key->resource)) {
        consider(
            f, write_start(s, f->candidate, key->prefix, key->directory, key->resource));
    } else if (folder > key->prefix.len + key->directory.len + 1) {
        memcpy(f->candidate, f->key.data, folder); /* the name, in this namespace */
        consider(f, append(f->candidate, folder, s->name));
        consider_end_of(f, folder);
    } else {
        consider_successor(f); /* a namespace could sort between any two names */
    }
}

t4_status
kube_next(struct t4_selection *s, struct t4_slice key, struct t4_slice *after)
{
    struct kube_key parts;
    bool is_object = kube_parse_key(s->k, key, &parts);
    bool is_near = is_object && has_directory(s, &parts);
    struct search f = {.key = key};

    if (s->reach == COMPACTION) {
        *after = kube_slice(KUBE_COMPACTION_KEY);
        if (kube_compare(key, *after) >= 0)
            after->len = 0;
        return kube_is(key, KUBE_COMPACTION_KEY) &&
                       (s->name.len == 0 || kube_compare(s->name, key) == 0)
                   ? T4_OK
                   : T4_E_NOTFOUND;
    }
    if (is_near && has_object(s, &parts))
        return T4_OK;
    f.best = malloc(2 * (s->room + key.len));
    if (f.best == NULL) {
        *after = key; /* the host then goes on with the next key */
        return T4_E_NOTFOUND;
    }
    f.candidate = f.best + s->room + key.len;
    if (is_near)
        search_directory(s, &f, &parts);
    for (size_t i = 0; i < s->k->n_prefixes; i++) {
        if (s->reach != DIRECTORIES)
            consider(&f, append(f.candidate, 0, s->k->prefixes[i]));
        for (size_t d = 0; s->reach == DIRECTORIES && d < s->n_directories; d++)
            consider(&f, write_start(s, f.candidate, s->k->prefixes[i],
                                     kube_slice(s->directories[d]), s->resource));
    }
    /* Any directory may follow, so only the scan can find the next one. */
    if (s->reach != DIRECTORIES && is_object)
        consider_end_of(&f, parts.prefix.len + parts.directory.len + 1);
    else if (s->reach != DIRECTORIES && parts.prefix.len > 0)
        consider_successor(&f);
    free(s->after); /* only now, because `key` may be the last result */
    s->after = f.best;
    *after = (struct t4_slice){f.best, f.n_best};
    return T4_E_NOTFOUND;
}
