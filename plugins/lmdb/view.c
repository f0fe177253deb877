/*
 * view.c - reads and checks LMDB's meta pages, its list of tables and its free list.  See tree.h.
 *
 * Transaction n writes meta page n % 2.  The writer takes the lock after each commit, so while a
 * reader holds it, no commit overwrites the meta page of that reader's transaction.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "page.h"

#define PAGE_BYTES_MIN ((size_t)4096)
#define PAGE_BYTES_MAX ((size_t)65536)

size_t lmdb_small_file_bytes = (size_t)2 << 20;

const char *const table_names[TABLES] = {
    [TABLE_KEYS] = "keys",   [TABLE_LAYERS] = "layers", [TABLE_STATE] = "state",
    [TABLE_PACKS] = "packs", [TABLE_USAGE] = "usage",   [TABLE_SPARSE] = "sparse",
};

/* --- the free list ------------------------------------------------------------------ */

/* A record is a count, and then page numbers in descending order.  Returns those. */
static int
free_record(const struct view *v, MDB_val key, MDB_val value, struct t4_slice *numbers)
{
    size_t txn = load_size(key.mv_data), room = value.mv_size / sizeof(size_t);

    if (txn == 0 || txn > v->txn || room == 0 || load_size(value.mv_data) >= room)
        return MDB_CORRUPTED;
    *numbers = (struct t4_slice){(const uint8_t *)value.mv_data + sizeof(size_t),
                                 load_size(value.mv_data) * sizeof(size_t)};
    return 0;
}

static int
mark_pages(const struct view *v, struct t4_slice numbers, void *bits)
{
    size_t above = v->pages;

    for (size_t at = 0; at < numbers.len; at += sizeof(size_t)) {
        size_t page = load_size(numbers.data + at);

        if (page < META_PAGES || page >= above || bit_is_set(bits, page))
            return MDB_CORRUPTED;
        bit_set(bits, page);
        above = page;
    }
    return 0;
}

static int
count_pages(const struct view *v, struct t4_slice numbers, void *count)
{
    (void)v;
    *(uint64_t *)count += numbers.len / sizeof(size_t);
    return 0;
}

static int
hash_pages(const struct view *v, struct t4_slice numbers, void *hash)
{
    (void)v;
    *(uint32_t *)hash = hash_bytes(*(uint32_t *)hash, numbers.data, numbers.len);
    return 0;
}

static int
each_free_record(const struct view *v,
                 int (*visit)(const struct view *, struct t4_slice numbers, void *),
                 void *arg)
{
    struct t4_slice numbers;
    struct cursor c;
    MDB_val key, value;
    int rc;

    cursor_init(&c, v, TABLE_FREE);
    for (MDB_cursor_op op = MDB_FIRST; (rc = cursor_get(&c, &key, &value, op)) == 0;
         op = MDB_NEXT)
        if ((rc = cursor_verify_overflow(&c)) != 0 ||
            (rc = free_record(v, key, value, &numbers)) != 0 ||
            (rc = visit(v, numbers, arg)) != 0)
            break;
    return rc == MDB_NOTFOUND ? 0 : rc;
}

int
view_hash_free_list(const struct view *v, uint32_t *hash)
{
    *hash = 0;
    return each_free_record(v, hash_pages, hash);
}

int
view_mark_freed(const struct view *v, uint8_t *bits)
{
    size_t txn = v->txn;
    MDB_val key = {sizeof txn, &txn}, value;
    struct t4_slice numbers;
    int rc = view_get(v, TABLE_FREE, key, &value);

    if (rc == 0)
        rc = free_record(v, key, value, &numbers);
    return rc == 0 ? mark_pages(v, numbers, bits) : rc;
}

/* [free_lock] Makes free_pages that of this view. */
static int
load_free_pages(const struct view *v)
{
    struct environment *environment = v->environment;
    int rc;

    if (environment->free_pages != NULL && environment->free_txn == v->txn)
        return 0;
    free(environment->free_pages);
    environment->free_pages = calloc(1, howmany(v->pages, 8));
    if (environment->free_pages == NULL)
        return ENOMEM;
    rc = each_free_record(v, mark_pages, environment->free_pages);
    environment->free_txn = rc == 0 ? v->txn : SIZE_MAX;
    return rc;
}

int
view_uses_pages(const struct view *v, size_t first, size_t n)
{
    struct environment *environment = v->environment;
    int rc;

    if (!view_has_pages(v, first, n))
        return MDB_CORRUPTED;
    pthread_mutex_lock(&environment->free_lock);
    rc = load_free_pages(v);
    for (size_t i = 0; rc == 0 && i < n; i++)
        if (bit_is_set(environment->free_pages, first + i))
            rc = MDB_CORRUPTED;
    pthread_mutex_unlock(&environment->free_lock);
    return rc;
}

/* --- views -------------------------------------------------------------------------- */

static const struct meta *
meta_of(const struct environment *environment, size_t txn)
{
    return (const void *)(page_at(environment, txn % META_PAGES) + 1);
}

static size_t
newest_txn(const struct environment *environment)
{
    size_t even = __atomic_load_n(&meta_of(environment, 0)->txn, __ATOMIC_ACQUIRE),
           odd = __atomic_load_n(&meta_of(environment, 1)->txn, __ATOMIC_ACQUIRE);

    return MAX(even, odd);
}

static bool
tree_makes_sense(const struct view *v, enum table table)
{
    const struct tree *t = &v->tree[table];

    /* The free list also has the flags with which the file was created. */
    if (table == TABLE_FREE ? (t->flags & ~MDB_NOSUBDIR) != MDB_INTEGERKEY
                            : t->flags != 0)
        return false;
    if (t->depth == 0)
        return t->root == NO_PAGE && t->leaf_pages == 0 && t->entries == 0;
    for (enum table other = 0; other < table; other++)
        if (v->tree[other].root == t->root)
            return false;
    return t->depth <= (table == TABLE_NAMES ? 1 : TREE_DEPTH_MAX) &&
           view_has_pages(v, t->root, 1) &&
           t->entries / (v->environment->page_bytes / sizeof(struct node)) <=
               t->leaf_pages;
}

static struct t4_slice
stored_name(enum table table)
{
    return (struct t4_slice){(const uint8_t *)table_names[table],
                             strlen(table_names[table])};
}

static enum table
table_named(MDB_val name)
{
    enum table t = TABLE_KEYS;

    while (t < TABLES && compare_keys(slice_of_val(&name), stored_name(t)) != 0)
        t++;
    return t;
}

static int
load(struct environment *environment, size_t txn, struct view *v)
{
    const struct meta *m = meta_of(environment, txn);
    struct cursor c;
    MDB_val key, value;
    int rc;

    *v = (struct view){environment, txn, m->last_page + 1, {m->free, m->names}, NULL, 0};
    if (m->txn != txn || !tree_makes_sense(v, TABLE_FREE) ||
        !tree_makes_sense(v, TABLE_NAMES))
        return MDB_CORRUPTED;
    cursor_init(&c, v, TABLE_NAMES);
    for (MDB_cursor_op op = MDB_FIRST; (rc = cursor_get(&c, &key, &value, op)) == 0;
         op = MDB_NEXT) {
        enum table table = table_named(key);

        if (table == TABLES)
            return MDB_INVALID;
        memcpy(&v->tree[table], value.mv_data, sizeof v->tree[table]);
    }
    for (enum table table = TABLE_KEYS; table < TABLES; table++) {
        static const struct tree absent;

        if (memcmp(&v->tree[table], &absent, sizeof absent) != 0 &&
            !tree_makes_sense(v, table))
            return MDB_CORRUPTED;
    }
    return rc == MDB_NOTFOUND ? 0 : rc;
}

/*
 * pwrite() does not order its bytes, so on arm64 a meta page may show its new transaction before
 * its new roots.  But Linux locks a page both to write it and to map it.
 */
static void
await_meta_write(const struct environment *environment)
{
    size_t bytes = META_PAGES * environment->page_bytes;
    void *map = MAP_FAILED;
    int fd;

    if (mdb_env_get_fd(environment->env, &fd) == 0)
        map = mmap(NULL, bytes, PROT_READ, MAP_SHARED | MAP_POPULATE, fd, 0);
    if (map != MAP_FAILED)
        munmap(map, bytes);
}

/* No lock stops a writer in another process.  But a reader also protects all later commits. */
static int
load_newest(struct environment *environment, struct view *v)
{
    int rc;

    do {
        size_t txn = newest_txn(environment);

        await_meta_write(environment);
        rc = load(environment, txn, v);
        MAP_FENCE(memory_order_acquire); /* or the check could overtake those reads */
    } while (v->txn != newest_txn(environment));
    return v->pages > environment->mapped_pages ? MDB_MAP_RESIZED : rc;
}

int
view_take(struct environment *environment, size_t txn, struct view *out)
{
    int rc = 0;

    if (environment->engine->reading)
        return load_newest(environment, out);
    if (environment->is_damaged)
        return MDB_CORRUPTED;
    if (environment->view.txn == txn)
        *out = environment->view;
    else if ((rc = load(environment, txn, out)) == 0)
        environment->view = *out;
    return rc;
}

uint64_t
view_used_pages(const struct view *v)
{
    uint64_t pages = META_PAGES;

    for (const struct tree *t = v->tree; t < v->tree + TABLES; t++)
        pages += (uint64_t)t->branch_pages + t->leaf_pages + t->overflow_pages;
    return pages;
}

/* Each page is either in a table or free.  That covers all counters of pages. */
static int
check_balance(const struct view *v)
{
    uint64_t pages = view_used_pages(v);
    int rc = each_free_record(v, count_pages, &pages);

    return rc == 0 && pages != v->pages ? MDB_CORRUPTED : rc;
}

int
view_verify(const struct view *v)
{
    struct view now;
    uint32_t hash;
    int rc = load(v->environment, v->txn, &now);

    if (rc == 0 &&
        (now.pages != v->pages || memcmp(now.tree, v->tree, sizeof v->tree) != 0))
        rc = MDB_CORRUPTED;
    if (rc == 0)
        rc = view_hash_free_list(v, &hash);
    return rc == 0 && hash != v->environment->free_list_hash ? MDB_CORRUPTED : rc;
}

/* --- opening ------------------------------------------------------------------------ */

/* LMDB does not tell where its map begins.  But the names lie at the end of a numbered page. */
int
view_find_map(struct environment *environment, MDB_txn *txn)
{
    static _Atomic uint32_t maps;
    MDB_val key = val_of(stored_name(TABLE_KEYS)), value;
    const struct page *p;
    MDB_envinfo info;
    MDB_stat st;
    MDB_dbi names;
    int rc = mdb_dbi_open(txn, NULL, 0, &names);

    if (rc != 0 || (rc = must_exist(mdb_get(txn, names, &key, &value))) != 0 ||
        (rc = mdb_env_stat(environment->env, &st)) != 0 ||
        (rc = mdb_env_info(environment->env, &info)) != 0)
        return rc;
    p = (const void *)(roundup((uintptr_t)value.mv_data, PAGE_BYTES_MIN) - st.ms_psize);
    if (p->number > info.me_last_pgno)
        return MDB_CORRUPTED;
    environment->serial = ++maps;
    environment->page_bytes = st.ms_psize;
    environment->map = (const uint8_t *)p - p->number * st.ms_psize;
    environment->mapped_pages = info.me_mapsize / st.ms_psize;
    return 0;
}

static int
audit_metas(struct environment *environment, size_t file_bytes)
{
    const struct meta *even = meta_of(environment, 0), *odd;
    size_t bytes = even->free.page_bytes;

    if (bytes < PAGE_BYTES_MIN || bytes > PAGE_BYTES_MAX || !powerof2(bytes) ||
        file_bytes < META_PAGES * bytes)
        return MDB_INVALID;
    environment->page_bytes = bytes;
    environment->mapped_pages = file_bytes / bytes;
    odd = meta_of(environment, 1);
    if (odd->free.page_bytes != bytes || odd->version != even->version ||
        MAX(even->txn, odd->txn) - MIN(even->txn, odd->txn) != 1)
        return MDB_INVALID;
    return even->version == FILE_VERSION ? 0 : MDB_VERSION_MISMATCH;
}

/* A small file has no data.sums to vouch for its free list, so we compare that with all pages. */
static int
audit_table(const struct view *v, enum table table)
{
    struct cursor c;
    MDB_val key, value;
    int rc = view_uses_pages(v, v->tree[table].root, 1);

    if (v->pages > lmdb_small_file_bytes / v->environment->page_bytes)
        return rc;
    cursor_init(&c, v, table);
    c.skips_records = true;
    for (MDB_cursor_op op = MDB_FIRST; rc == 0; op = MDB_NEXT)
        rc = cursor_get(&c, &key, &value, op);
    return rc == MDB_NOTFOUND ? 0 : rc;
}

static int
audit(struct environment *environment, size_t file_bytes)
{
    struct view v;
    int rc = audit_metas(environment, file_bytes);

    if (rc != 0 || (rc = load(environment, newest_txn(environment), &v)) != 0 ||
        (rc = check_balance(&v)) != 0)
        return rc;
    if (view_used_pages(&v) > environment->mapped_pages)
        return MDB_CORRUPTED;
    rc = load_free_pages(&v);
    /* LMDB does not write pages that a transaction both took and freed. */
    for (size_t page = environment->mapped_pages; rc == 0 && page < v.pages; page++)
        if (!bit_is_set(environment->free_pages, page))
            rc = MDB_CORRUPTED;
    for (enum table table = 0; rc == 0 && table < TABLES; table++)
        if (v.tree[table].depth > 0)
            rc = audit_table(&v, table);
    return rc;
}

static int
map_and_audit(struct environment *environment, int fd, size_t bytes)
{
    void *map = mmap(NULL, bytes, PROT_READ, MAP_SHARED, fd, 0);
    int rc;

    if (map == MAP_FAILED)
        return errno;
    if (bytes > lmdb_small_file_bytes)
        madvise(map, bytes, MADV_RANDOM);
    environment->map = map;
    rc = audit(environment, bytes);
    environment->map = NULL;
    munmap(map, bytes);
    return rc;
}

int
file_audit(struct environment *environment, const char *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC), rc = 0;
    struct stat st;

    if (fd < 0)
        return errno == ENOENT ? 0 : errno;
    if (fstat(fd, &st) != 0)
        rc = errno;
    else if (st.st_size > 0)
        rc = map_and_audit(environment, fd, (size_t)st.st_size);
    close(fd);
    return rc;
}
