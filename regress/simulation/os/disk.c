/*
 * disk.c - a disk's tree of files, and what a power failure does to it.
 *
 * The tree is the one that processes see.  Each unsynced change of names remembers what it
 * replaced.  A power failure undoes them all, and then repeats some.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <stdio.h>
#include <sys/param.h>

#include "base/memory.h"
#include "os/inode.h"

/* t4 sizes its files by the volume.  This one gets the smallest. */
#define VOLUME_BYTES (UINT64_C(64) << 20)
#define WRITEBACK_NS (30 * SECOND) /* then names are durable without a sync */
#define SYMLINKS_MOST 8

struct edit {
    struct inode *folder; /* NULL: this edit is unused */
    char *name;
    struct inode *before, *after;
};

struct change {
    struct edit edits[2];
    uint64_t at;
    bool is_chosen;
};

struct disk {
    struct disk_health health;
    uint64_t id, used_bytes;
    struct inode *root;
    struct change *changes; /* the unsynced ones, oldest first */
    size_t n_changes;
    struct waiters resumed;
};

/* --- inodes ------------------------------------------------------------------------- */

static void
give_identity(struct inode *i)
{
    static uint64_t last_number;

    i->number = ++last_number;
    inode_touch(i);
    i->born_ns = i->modified_ns;
}

void
inode_touch(struct inode *i)
{
    const struct sim_process *p = sim_self();

    /* Only processes have a clock, but other changes need distinct times too. */
    i->modified_ns = p != NULL ? machine_wall_ns(p->machine) : SECOND + sim_now();
}

static struct inode *
inode_on(struct disk *d, mode_t mode)
{
    struct inode *i = mem_zalloc(sizeof *i);

    i->disk = d;
    i->mode = mode;
    give_identity(i);
    return i;
}

struct inode *
inode_new(struct inode *folder, mode_t mode)
{
    struct inode *i = inode_on(folder->disk, mode);

    i->is_in_memory = folder->is_in_memory;
    return i;
}

static void
drop_link(struct inode *i)
{
    i->links--;
    inode_settle(i);
}

void
inode_settle(struct inode *i)
{
    bool is_used = i->links > 0 || i->files != NULL;

    i->disk->used_bytes -= i->charged;
    i->charged = is_used && !i->is_in_memory ? roundup(i->content.size, PAGE_BYTES) : 0;
    i->disk->used_bytes += i->charged;
    if (is_used || i->holds > 0)
        return;
    for (size_t k = 0; k < i->n_names; k++) {
        mem_free(i->names[k].text);
        i->names[k].inode->parent = NULL;
        drop_link(i->names[k].inode);
    }
    mem_free(i->names);
    content_free(&i->content);
    mem_free(i);
}

static void
hold(struct inode *i)
{
    if (i != NULL)
        i->holds++;
}

static void
release(struct inode *i)
{
    if (i != NULL) {
        i->holds--;
        inode_settle(i);
    }
}

static void
visit(struct inode *i, void (*fn)(struct inode *))
{
    fn(i);
    for (size_t k = 0; k < i->n_names; k++)
        visit(i->names[k].inode, fn);
}

/* --- names -------------------------------------------------------------------------- */

/* Sets *at to where the name is, or belongs. */
static struct inode *
look_up(const struct inode *folder, const char *name, size_t *at)
{
    size_t low = 0, high = folder->n_names;

    while (low < high) {
        int order = strcmp(name, folder->names[ *at = (low + high) / 2].text);

        if (order == 0)
            return folder->names[*at].inode;
        if (order < 0)
            high = *at;
        else
            low = *at + 1;
    }
    *at = low;
    return NULL;
}

/* NULL removes the name. */
static void
set_name(struct inode *folder, const char *name, struct inode *i)
{
    size_t at;
    struct inode *old = look_up(folder, name, &at);

    if (old == NULL && i != NULL) {
        folder->names =
            mem_realloc(folder->names, ++folder->n_names * sizeof(struct name));
        memmove(folder->names + at + 1, folder->names + at,
                (folder->n_names - 1 - at) * sizeof(struct name));
        folder->names[at].text = mem_strdup(name);
    } else if (old != NULL && i == NULL) {
        mem_free(folder->names[at].text);
        memmove(folder->names + at, folder->names + at + 1,
                (--folder->n_names - at) * sizeof(struct name));
    }
    if (i != NULL) {
        folder->names[at].inode = i;
        i->parent = folder;
        i->links++;
        inode_settle(i);
    }
    if (old != NULL)
        drop_link(old);
}

static int
find(struct disk *d, struct inode *at, const char *path, bool follows, unsigned depth,
     struct place *out)
{
    if (path[0] == '\0')
        return -ENOENT;
    *out = (struct place){.inode = path[0] == '/' || at == NULL ? d->root : at};
    while (*(path += strspn(path, "/")) != '\0') {
        size_t n = strcspn(path, "/"), position;

        if ((at = out->inode) == NULL)
            return -ENOENT;
        if (!S_ISDIR(at->mode))
            return -ENOTDIR;
        if (n > NAME_MAX)
            return -ENAMETOOLONG;
        *(char *)mempcpy(out->name, path, n) = '\0';
        path += n;
        if (strcmp(out->name, ".") == 0)
            continue;
        if (at->links == 0)
            return -ENOENT;
        out->folder = at;
        if (strcmp(out->name, "..") == 0)
            out->inode = at->parent != NULL ? at->parent : at;
        else
            out->inode = look_up(at, out->name, &position);
        if (out->inode != NULL && out->inode->mounted != NULL)
            out->inode = out->inode->mounted->root;
        if (out->inode != NULL && S_ISLNK(out->inode->mode) && (follows || *path != 0)) {
            char target[PATH_MAX] = "";
            int result;

            content_read(&out->inode->content, target, out->inode->content.size, 0);
            result = depth < SYMLINKS_MOST ? find(d, at, target, true, depth + 1, out)
                                           : -ELOOP;
            if (result < 0)
                return result;
        }
    }
    return 0;
}

int
disk_find(struct disk *d, struct inode *start, const char *path, bool follows,
          struct place *out)
{
    return find(d, start, path, follows, 0, out);
}

/* --- unsynced names ----------------------------------------------------------------- */

static bool
share_a_name(const struct change *a, const struct change *b)
{
    for (int i = 0; i < 4; i++) {
        const struct edit *x = &a->edits[i / 2], *y = &b->edits[i % 2];

        if (x->folder != NULL && x->folder == y->folder && strcmp(x->name, y->name) == 0)
            return true;
    }
    return false;
}

/* A change cannot reach the disk before an earlier one of the same name. */
static void
choose_predecessors(struct disk *d)
{
    for (size_t i = d->n_changes; i-- > 0;)
        for (size_t k = 0; k < i && d->changes[i].is_chosen; k++)
            if (!d->changes[k].is_chosen)
                d->changes[k].is_chosen = share_a_name(&d->changes[i], &d->changes[k]);
}

/* Makes the chosen changes final, or all of them. */
static void
forget_changes(struct disk *d, bool all)
{
    size_t left = 0;

    for (size_t i = 0; i < d->n_changes; i++) {
        struct change *c = &d->changes[i];

        if (!c->is_chosen && !all) {
            d->changes[left++] = *c;
            continue;
        }
        for (int k = 0; k < 2; k++) {
            mem_free(c->edits[k].name);
            release(c->edits[k].before);
            release(c->edits[k].after);
            release(c->edits[k].folder);
        }
    }
    d->n_changes = left;
}

static struct edit
edit_of(const struct place *p, struct inode *after)
{
    if (p == NULL)
        return (struct edit){0};
    hold(p->folder);
    hold(p->inode);
    hold(after);
    inode_touch(p->folder);
    return (struct edit){p->folder, mem_strdup(p->name), p->inode, after};
}

static void
apply(const struct change *c, bool forwards)
{
    for (int k = 0; k < 2; k++) {
        const struct edit *e = &c->edits[k];

        if (e->folder != NULL)
            set_name(e->folder, e->name, forwards ? e->after : e->before);
    }
}

void
names_change(const struct place *from, const struct place *to, struct inode *inode)
{
    const struct inode *folder = (to != NULL ? to : from)->folder;
    struct disk *d = folder->disk;
    struct change c = {.at = sim_now(), .is_chosen = folder->is_in_memory};

    c.edits[0] = edit_of(to, inode);
    c.edits[1] = edit_of(from, NULL);
    apply(&c, true);
    for (size_t i = 0; i < d->n_changes; i++)
        d->changes[i].is_chosen = d->changes[i].at + WRITEBACK_NS < c.at;
    d->changes = mem_realloc(d->changes, (d->n_changes + 1) * sizeof c);
    d->changes[d->n_changes++] = c;
    forget_changes(d, false);
}

void
names_sync(const struct inode *folder)
{
    struct disk *d = folder->disk;

    for (size_t i = 0; i < d->n_changes; i++) {
        struct change *c = &d->changes[i];

        c->is_chosen = c->edits[0].folder == folder || c->edits[1].folder == folder;
    }
    choose_predecessors(d);
    forget_changes(d, false);
}

static void
lose_cache(struct inode *i)
{
    if (S_ISREG(i->mode))
        content_lose_power(&i->content);
    inode_settle(i);
}

void
disk_lose_power(struct disk *d)
{
    unsigned percent = SIM_PICK(unsigned, 0, 20, 50, 100);

    for (size_t i = d->n_changes; i-- > 0;) {
        apply(&d->changes[i], false);
        d->changes[i].is_chosen = sim_percent(percent);
    }
    choose_predecessors(d);
    for (size_t i = 0; i < d->n_changes; i++)
        if (d->changes[i].is_chosen)
            apply(&d->changes[i], true);
    forget_changes(d, true);
    visit(d->root, lose_cache);
}

/* --- the device --------------------------------------------------------------------- */

static struct inode *
make_folders(struct disk *d, const char *path, size_t length)
{
    struct inode *at = d->root;
    char copy[PATH_MAX], *rest;

    snprintf(copy, sizeof copy, "%.*s", (int)length, path);
    for (char *name = strtok_r(copy, "/", &rest); name != NULL;
         name = strtok_r(NULL, "/", &rest)) {
        size_t position;
        struct inode *next = look_up(at, name, &position);

        if (next == NULL)
            set_name(at, name, next = inode_new(at, S_IFDIR | 0755));
        at = next;
    }
    return at;
}

struct disk *
disk_new(void)
{
    struct disk *d = mem_zalloc(sizeof *d);

    d->health.volume_bytes = VOLUME_BYTES;
    d->health.sync_ns = SIM_PICK(uint64_t, 50, 500, 500, 4000) * MILLISECOND / 1000;
    d->root = inode_on(d, S_IFDIR | 0755);
    d->root->links = 1;
    d->id = d->root->number;
    make_folders(d, "/data", PATH_MAX);
    make_folders(d, "/tmp", PATH_MAX);
    make_folders(d, "/proc", PATH_MAX)->is_in_memory = true;
    make_folders(d, "/dev/shm", PATH_MAX)->is_in_memory = true;
    return d;
}

struct disk_health *
disk_health(struct disk *d)
{
    return &d->health;
}

uint64_t
disk_id(const struct disk *d)
{
    return d->id;
}

uint64_t
disk_space_left(const struct disk *d)
{
    uint64_t taken = d->used_bytes + d->health.foreign_bytes;

    return (d->health.volume_bytes - MIN(taken, d->health.volume_bytes)) / PAGE_BYTES *
           PAGE_BYTES;
}

void
disk_wait(struct disk *d, enum disk_access access)
{
    const struct disk_health *h = &d->health;
    uint64_t ns = access == DISK_SYNC    ? h->sync_ns
                  : access == DISK_WRITE ? h->write_ns
                                         : 0;

    if (ns > 0)
        sim_sleep(sim_between(ns / 2, ns + ns / 2));
    else
        sim_yield();
    while (h->everything_hangs || (h->syncs_hang && access == DISK_SYNC))
        sim_wait(&d->resumed, SIM_NEVER);
}

void
disk_resume(struct disk *d)
{
    d->health.syncs_hang = d->health.everything_hangs = false;
    sim_wake_all(&d->resumed);
}

bool
disk_fails(struct disk *d, unsigned percent)
{
    bool fails = percent > 0 && sim_percent(percent);

    d->health.failures += fails;
    return fails;
}

static bool
contains(const struct inode *folder, const struct inode *i)
{
    for (size_t k = 0; k < folder->n_names; k++)
        if (contains(folder->names[k].inode, i))
            return true;
    return folder == i;
}

bool
inode_fails_to_sync(const struct inode *i)
{
    const struct disk_health *h = &i->disk->health;
    struct place p;
    bool must = h->failing_folder != NULL &&
                disk_find(i->disk, NULL, h->failing_folder, true, &p) == 0 &&
                p.inode != NULL && contains(p.inode, i);

    return disk_fails(i->disk, must ? 100 : h->failing_syncs);
}

/* --- images ------------------------------------------------------------------------- */

static struct inode *
copy_tree(struct disk *to, struct inode *from)
{
    struct inode *i = from->copy;

    if (i != NULL) /* a hard link */
        return i;
    i = from->copy = mem_alloc(sizeof *i);
    *i = (struct inode){.disk = to,
                        .number = from->number,
                        .born_ns = from->born_ns,
                        .modified_ns = from->modified_ns,
                        .mode = from->mode,
                        .is_in_memory = from->is_in_memory};
    content_copy(&i->content, &from->content);
    for (size_t k = 0; k < from->n_names; k++)
        set_name(i, from->names[k].text, copy_tree(to, from->names[k].inode));
    return i;
}

static void
forget_copy(struct inode *i)
{
    i->copy = NULL;
}

void
disk_restore(struct disk *d, const struct disk *image)
{
    forget_changes(d, true);
    if (d->root != NULL)
        drop_link(d->root);
    d->id = image->id;
    d->root = copy_tree(d, image->root);
    d->root->links = 1;
    visit(image->root, forget_copy);
}

struct disk *
disk_image(const struct disk *d)
{
    struct disk *image = mem_zalloc(sizeof *image);

    disk_restore(image, d);
    return image;
}

void
disk_free(struct disk *image)
{
    drop_link(image->root);
    mem_free(image);
}

void
disk_copy_files(struct disk *d)
{
    visit(d->root, give_identity);
    d->id = d->root->number;
}

/* --- files, from outside ------------------------------------------------------------ */

static struct inode *
inode_at(struct disk *d, const char *path)
{
    struct place p;

    return disk_find(d, NULL, path, true, &p) == 0 ? p.inode : NULL;
}

void
disk_put_file(struct disk *d, const char *path, const void *data, size_t n, mode_t mode)
{
    const char *slash = strrchr(path, '/');
    struct inode *folder = make_folders(d, path, (size_t)(slash - path));
    struct inode *i = inode_new(folder, S_IFREG | mode);

    content_write(&i->content, data, n, 0);
    content_sync(&i->content, i->content.writes);
    names_sync(folder);
    set_name(folder, slash + 1, i);
}

bool
disk_get_file(struct disk *d, const char *path, struct buffer *out)
{
    const struct inode *i = inode_at(d, path);

    if (i != NULL && out != NULL && i->content.size > 0) {
        content_read(&i->content, buffer_reserve(out, i->content.size), i->content.size,
                     0);
        out->len += i->content.size;
    }
    return i != NULL;
}

const char *
disk_name_in(struct disk *d, const char *folder, size_t nth)
{
    const struct inode *i = inode_at(d, folder);

    return i != NULL && nth < i->n_names ? i->names[nth].text : NULL;
}

void
disk_remove(struct disk *d, const char *path)
{
    struct place p;

    forget_changes(d, true);
    if (disk_find(d, NULL, path, false, &p) == 0)
        set_name(p.folder, p.name, NULL);
}

void
disk_restore_folder(struct disk *d, struct disk *image, const char *path)
{
    struct inode *old = inode_at(image, path);
    struct place p;

    disk_remove(d, path);
    if (old != NULL && disk_find(d, NULL, path, false, &p) == 0) {
        set_name(p.folder, p.name, copy_tree(d, old));
        visit(old, forget_copy);
    }
}

void
disk_mount(struct disk *d, const char *path, struct disk *other)
{
    if (inode_at(d, path) != NULL)
        return;
    disk_put_file(d, path, "", 0, 0600);
    inode_at(d, path)->mounted = other;
}

void
disk_flip_bit(struct disk *d, const char *path, uint64_t offset, unsigned bit)
{
    struct inode *i = inode_at(d, path);

    if (i != NULL && offset < i->content.size)
        content_flip_bit(&i->content, offset, bit);
}
