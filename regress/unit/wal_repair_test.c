/*
 * wal_repair_test.c - what a start and a repair make of each kind of damage to the log, and
 * what the log holds after any sequence of cuts, gaps and restarts.
 *
 * A repair renames folders, which the simulated disk cannot do.  So the files are real.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/memory.h"
#include "log/wal/wal_int.h"
#include "scratch.h"
#include "wal_world.h"

#define OK(call) assert_int_equal(call, T4_OK)
#define COUNT(array) (sizeof(array) / sizeof(array)[0])

/* --- a disk that fails --- */

static struct {
    unsigned operations, fails_from, fails_to; /* of those that change something */
    int open_files;
    bool has_rebooted;
    /* Reads of this byte of this segment fail with this errno. */
    int read_errno;
    uint64_t bad_offset;
    char bad_path[PATH_BYTES];
    struct env_file *bad_file;
} disk;

static char folder[SCRATCH_ROOM], dir[SCRATCH_ROOM + 8];
static struct error error;

static const char *
path_of(const char *name)
{
    static char path[PATH_BYTES];

    snprintf(path, sizeof path, "%s/%s", folder, name);
    return path;
}

static const char *
segment(unsigned number)
{
    char name[32];

    snprintf(name, sizeof name, "wal/%016x.wal", number);
    return path_of(name);
}

static t4_status
operate(struct error *e)
{
    return ++disk.operations >= disk.fails_from && disk.operations <= disk.fails_to
               ? error_set(e, T4_E_IO, "the test's disk has failed")
               : T4_OK;
}

static t4_status
disk_open(void *state, const char *path, unsigned flags, struct env_file **file,
          struct error *e)
{
    t4_status status;

    if (strstr(path, "boot_id") != NULL && disk.has_rebooted)
        return T4_E_NOTFOUND; /* the log then makes up another id */
    status = env_posix()->open(state, path, flags, file, e);
    disk.open_files += status == T4_OK;
    if (status == T4_OK && strcmp(path, disk.bad_path) == 0)
        disk.bad_file = *file;
    return status;
}

static void
disk_close(void *state, struct env_file *file)
{
    disk.open_files -= file != NULL;
    disk.bad_file = file == disk.bad_file ? NULL : disk.bad_file;
    env_posix()->close(state, file);
}

static t4_status
disk_read(void *state, struct env_file *file, void *data, size_t n, uint64_t at,
          size_t *got, struct error *e)
{
    return file == disk.bad_file && at <= disk.bad_offset && disk.bad_offset < at + n
               ? error_file(e, FILE_OP_READ, disk.read_errno, "read", disk.bad_path)
               : env_posix()->pread(state, file, data, n, at, got, e);
}

static t4_status
disk_sync(void *state, struct env_file *file, struct error *e)
{
    (void)state;
    (void)file;
    return operate(e);
}

static t4_status
disk_sync_dir(void *state, const char *path, struct error *e)
{
    (void)path;
    return disk_sync(state, NULL, e);
}

static t4_status
disk_rename(void *state, const char *from, const char *to, struct error *e)
{
    return operate(e) != T4_OK ? T4_E_IO : env_posix()->rename(state, from, to, e);
}

static t4_status
disk_unlink(void *state, const char *path, struct error *e)
{
    return operate(e) != T4_OK ? T4_E_IO : env_posix()->unlink(state, path, e);
}

/* --- a log, and what was written to it --- */

static struct env env;
static struct wal_options options;
static struct wal *wal;
static struct wal_recovered found;
static size_t
    sizes[200]; /* of the values, by index; they also tell versions of an entry apart */
static uint64_t next; /* that compare() expects */

static t4_status
give_entry(uint64_t index, wal_replay_fn *take, void *arg)
{
    struct buffer entry = {0};
    t4_status status;

    world_entry(&entry, index, index, sizes[index % COUNT(sizes)]);
    status = take(arg, index, buffer_slice(&entry), &error);
    buffer_free(&entry);
    return status;
}

static t4_status
compare(void *unused, uint64_t index, struct t4_slice entry, struct error *e)
{
    struct buffer written = {0};

    (void)unused;
    (void)e;
    assert_int_equal(index, next++);
    world_entry(&written, index, index, sizes[index % COUNT(sizes)]);
    assert_true(slice_equal(entry, buffer_slice(&written)));
    buffer_free(&written);
    return T4_OK;
}

static t4_status
append(void *unused, uint64_t index, struct t4_slice entry, struct error *e)
{
    struct wal_group g = {0};

    (void)unused;
    wal_group_add(&g, index, world_revision(index), entry);
    OK(wal_write(wal, &g, e));
    wal_group_free(&g);
    return wal_sync(wal, NULL, e);
}

static void
put(uint64_t index, size_t size)
{
    sizes[index % COUNT(sizes)] = size;
    OK(give_entry(index, append, NULL));
}

static void
close_log(void)
{
    wal_close(wal);
    wal = NULL;
    assert_int_equal(disk.open_files, 0);
}

static t4_status
reopen(uint64_t flushed)
{
    close_log();
    next = flushed + 1;
    return wal_open(&options, flushed, compare, NULL, &wal, &found, &error);
}

static int
clean_up(void **unused)
{
    (void)unused;
    close_log();
    if (folder[0] != '\0')
        scratch_remove(folder);
    return 0;
}

static void
begin(void)
{
    clean_up(NULL);
    scratch_make_in_memory(folder, sizeof folder, "t4-wal");
    snprintf(dir, sizeof dir, "%s/wal", folder);
    memset(&disk, 0, sizeof disk);
    env = *env_posix();
    env.open = disk_open;
    env.close = disk_close;
    env.pread = disk_read;
    env.datasync = env.sync = disk_sync;
    env.sync_dir = disk_sync_dir;
    env.rename = disk_rename;
    env.unlink = disk_unlink;
    options = (struct wal_options){
        &env, dir, 1, 1, .segment_bytes = WORLD_SEGMENT, .is_only_copy = true};
    OK(reopen(0));
    wal_set_object_frontier(wal, 1);
    OK(wal_start(wal, 2, 5, &error));
}

/* --- damage --- */

enum harm { NONE, FLIP, ZERO, CUT_OFF, REMOVE, MISPLACE, BAD_SECTOR, NO_MEMORY };
/* The parts of a segment.  HEADER | START is both. */
enum { HEADER = 1, START = 2, FIRST = 4, SECOND = 8, THIRD = 16 };
enum { HAS_END = 1, TORN = 2, TORN_AFTER_REBOOT = 4 };

static const struct damage {
    enum harm harm;
    unsigned segment, parts;
    uint64_t after, last; /* what remains */
    unsigned flags;
} damages[] = {
    {FLIP, 2, SECOND, 5, 9, HAS_END},
    {FLIP, 2, THIRD, 6, 9, HAS_END},
    {ZERO, 2, THIRD, 6, 9, HAS_END},
    {NONE, 1, 0, 0, 9, HAS_END},
    {FLIP, 3, THIRD, 0, 8, HAS_END | TORN},
    {ZERO, 3, THIRD, 0, 8, HAS_END | TORN},
    {FLIP, 2, START, 3, 9, HAS_END},
    {FLIP, 2, HEADER, 0, 9, HAS_END},
    {FLIP, 3, HEADER, 0, 9, HAS_END},
    {FLIP, 3, HEADER | THIRD, 0, 8, TORN},
    {ZERO, 2, HEADER, 0, 9, HAS_END},
    {ZERO, 3, HEADER, 0, 9, HAS_END | TORN_AFTER_REBOOT},
    {ZERO, 4, HEADER, 0, 9, HAS_END | TORN_AFTER_REBOOT},
    {ZERO, 3, HEADER | THIRD, 0, 8, TORN},
    {ZERO, 3, HEADER | START, 0, 6, TORN},
    {ZERO, 3, HEADER | FIRST, 0, 6, TORN},
    {CUT_OFF, 2, THIRD, 6, 9, HAS_END},
    {CUT_OFF, 3, SECOND, 0, 7, TORN},
    {REMOVE, 2, 0, 6, 9, HAS_END},
    {REMOVE, 3, 0, 0, 6, TORN},
    {MISPLACE, 3, 0, 0, 6, TORN},
    {BAD_SECTOR, 2, HEADER, 0, 9, HAS_END},
    {BAD_SECTOR, 2, THIRD, 6, 9, HAS_END},
    {BAD_SECTOR, 3, THIRD, 0, 6, TORN},
};

static void
harm_part(enum harm harm, const char *path, off_t at, size_t size)
{
    static const uint8_t zeros[SEGMENT_HEADER_BYTES];
    int fd = open(path, O_RDWR);
    uint8_t byte;

    if (harm == FLIP) {
        assert_int_equal(pread(fd, &byte, 1, at + 40), 1);
        assert_int_equal(pwrite(fd, &(uint8_t){byte ^ 1}, 1, at + 40), 1);
    } else if (harm == ZERO) {
        assert_int_equal(pwrite(fd, zeros, size, at), size);
    } else if (harm == CUT_OFF) {
        assert_int_equal(ftruncate(fd, at), 0);
    } else {
        snprintf(disk.bad_path, sizeof disk.bad_path, "%s", path);
        disk.bad_offset = (uint64_t)at;
        disk.read_errno = harm == BAD_SECTOR ? EIO : ENOMEM;
    }
    close(fd);
}

static size_t
frame_bytes(uint64_t index)
{
    struct buffer entry = {0};
    size_t n;

    world_entry(&entry, index, index, sizes[index % COUNT(sizes)]);
    n = wal_frame_size(entry.len);
    buffer_free(&entry);
    return n;
}

/* Three segments have three entries each, and the fourth is spare. */
static void
make_damaged(const struct damage *d)
{
    char first[PATH_BYTES];
    off_t at = 0;

    begin();
    for (uint64_t index = 1; index <= 9; index++) {
        if (index == 4 || index == 7)
            wal_roll(wal);
        put(index, 100);
        OK(wal_prepare(wal, &error));
    }
    close_log();
    strcpy(first, segment(1));
    for (unsigned i = 0; i < 5; i++) {
        size_t size = i == 0   ? SEGMENT_HEADER_BYTES
                      : i == 1 ? START_FRAME_BYTES
                               : frame_bytes(1);

        if (d->parts >> i & 1)
            harm_part(d->harm, segment(d->segment), at, size);
        at += (off_t)size;
    }
    if (d->harm == REMOVE || d->harm == MISPLACE)
        assert_int_equal(unlink(segment(d->segment)), 0);
    if (d->harm == MISPLACE)
        assert_int_equal(link(first, segment(d->segment)), 0);
}

static enum { RIGHT, SKIPS, ENDS_EARLY, GARBLES } store;

/* It also gives the entry before those that are needed. */
static t4_status
fetch(void *arg, uint64_t last, wal_replay_fn *take, void *take_arg, struct error *e)
{
    const struct wal_repair *plan = arg;
    t4_status status = T4_OK;

    assert_true(plan->base < last); /* otherwise a repair needs no store */
    for (uint64_t i = plan->base + (plan->base == 0); i <= last && status == T4_OK; i++)
        if (i == 2 && store == GARBLES)
            status = take(take_arg, i, slice_str(""), e);
        else if (!(i == 2 && store == SKIPS) && !(i == last && store == ENDS_EARLY))
            status = give_entry(i, take, take_arg);
    return status;
}

static t4_status
repair(struct wal_remains remains, uint64_t base)
{
    struct wal_repair plan = {remains, base, fetch, &plan};
    char *saved;
    t4_status status = wal_repair(&options, folder, &plan, &saved, &error);
    struct wal_inspection old;

    if (status == T4_OK) {
        char log[PATH_BYTES];

        snprintf(log, sizeof log, "%s/wal", saved);
        OK(wal_inspect(env_posix(), log, 1, 0, compare, NULL, NULL, &old, &error));
        assert_true(old.segments > 0);
    }
    mem_free(saved);
    return status;
}

static void
assert_no_leftovers(void)
{
    assert_int_not_equal(access(path_of("wal.tmp"), F_OK), 0);
    assert_int_not_equal(access(path_of("wal.new"), F_OK), 0);
}

static void
assert_repaired(const struct wal_remains *r, uint64_t base)
{
    disk.bad_path[0] = '\0';
    assert_no_leftovers();
    OK(reopen(base));
    assert_true(found.last_index == r->last && next == r->last + 1);
    assert_true(found.generation == 2 && found.last_term == 5 &&
                found.object_frontier == 1);
    assert_true(found.torn == r->is_torn && found.may_be_short == r->is_torn);
}

static void
each_damage_is_named_and_repaired_as_far_as_possible(void **unused)
{
    struct wal_remains r;

    (void)unused;
    for (size_t i = 0; i < 2 * COUNT(damages); i++) {
        const struct damage *d = &damages[i / 2];
        uint64_t base = i % 2 == 0 ? d->after : d->after > 0 ? 1 : 7;
        bool is_torn = d->flags & (i % 2 == 0 ? TORN : TORN | TORN_AFTER_REBOOT);
        bool is_tail = d->last == 8 && d->parts == THIRD; /* no later frame covers it */

        make_damaged(d);
        disk.has_rebooted = i % 2;
        options.cuts_damaged_tail = i % 2;
        assert_int_equal(wal_open(&options, 0, NULL, NULL, &wal, &found, &error),
                         d->harm == NONE || (is_tail && i % 2) ? T4_OK
                         : d->harm == BAD_SECTOR               ? T4_E_IO
                                                               : T4_E_CORRUPT);
        assert_int_equal(found.damaged, is_tail && i % 2);
        assert_true(d->harm == NONE ||
                    (error_is_in(&error, segment(d->segment)) &&
                     strstr(error.message, segment(d->segment)) != NULL));
        close_log();
        OK(wal_find_remains(&options, &r, &error));
        if (r.after != d->after || r.last != d->last ||
            r.has_end != (d->flags & HAS_END) || r.is_torn != is_torn)
            fail_msg("case %zu: after %d, last %d, end %d, torn %d", i, (int)r.after,
                     (int)r.last, r.has_end, r.is_torn);
        assert_true(r.proven_term == (i % 2 ? 0 : 5) && r.proven_last == (i % 2 ? 0 : 9));
        if (r.has_end) {
            OK(repair(r, base));
            assert_repaired(&r, base);
        }
    }
    /* Running out of memory must not be mistaken for a damaged log. */
    for (unsigned part = HEADER; part <= THIRD; part *= 16) {
        make_damaged(&(struct damage){NO_MEMORY, 2, .parts = part});
        assert_int_not_equal(wal_find_remains(&options, &r, &error), T4_OK);
    }
    error_file(&error, FILE_OP_WRITE, EIO, "write", dir);
    assert_false(wal_is_unreadable(T4_E_IO, &error) || wal_is_unreadable(T4_E_IO, NULL));
}

/* After a reboot, a sector of zeros at the end may once have had entries. */
static void
a_log_that_ends_with_a_sector_may_be_short(void **unused)
{
    struct wal_remains r;

    (void)unused;
    for (int i = 0; i < 4; i++) {
        bool is_at_boundary = i & 1;

        begin();
        for (sizes[1] = 1;
             (START_FRAME_BYTES + frame_bytes(1)) % 512 != (is_at_boundary ? 0 : 256);)
            sizes[1]++;
        put(1, sizes[1]);
        OK(wal_prepare(wal, &error));
        disk.has_rebooted = i & 2;
        OK(reopen(0));
        OK(wal_find_remains(&options, &r, &error));
        assert_true(found.may_be_short == (i == 3) && r.is_torn == (i == 3) &&
                    !found.torn);
    }
}

static void
a_failed_repair_leaves_the_old_log_or_the_new_one(void **unused)
{
    struct wal_remains r;
    bool has_failed = true;

    (void)unused;
    make_damaged(damages);
    OK(wal_find_remains(&options, &r, &error));
    for (store = GARBLES; store != RIGHT; store--) {
        assert_int_equal(repair(r, 0), T4_E_CORRUPT);
        assert_non_null(
            strstr(error.message, store == ENDS_EARLY ? "entry 5" : "entry 2"));
        assert_no_leftovers();
    }
    sizes[1] = sizes[2] = 600000; /* they do not fit into one group */
    OK(repair(r, 0));
    assert_repaired(&r, 0);
    for (unsigned n = 2; has_failed;
         n++) { /* one operation fails, or all from there on */
        t4_status status;

        make_damaged(damages);
        disk.fails_from = disk.operations + n / 2;
        disk.fails_to = n % 2 ? UINT32_MAX : disk.fails_from;
        status = repair(r, 0);
        has_failed = disk.operations >= disk.fails_from;
        disk.fails_to = 0;
        OK(wal_finish_repair(&options, folder, &error));
        assert_no_leftovers();
        if (status != T4_OK && reopen(0) == T4_E_CORRUPT)
            OK(repair(r, 0));
        assert_repaired(&r, 0);
    }
}

/* --- cuts, gaps and restarts --- */

/* The log has the entries after `gap`, up to `last`. */
static void
assert_holds(uint64_t gap, uint64_t last)
{
    struct wal_reader *reader;
    struct t4_slice entry;
    uint64_t index;

    OK(wal_sync(wal, &index, &error));
    assert_true(index == last && wal_last_index(wal) == last && !wal_has(wal, last + 1));
    assert_int_equal(wal_first_index(wal), gap + 1);
    assert_int_equal(wal_bytes_from(wal, last + 1), 0);
    assert_true(gap == 0 ||
                (!wal_has(wal, gap) &&
                 wal_reader_open_at(wal, gap, &reader, &error) == T4_E_NOTFOUND));
    for (uint64_t i = gap + 1; i <= last; i++) {
        assert_true(wal_has(wal, i) && wal_bytes_from(wal, i) > 0);
        next = i;
        OK(wal_replay(wal, i - 1, last, compare, NULL, &error));
        assert_int_equal(next, last + 1);
        if (i == gap + 1 || world_revision(i) == world_revision(i - 1))
            continue;
        OK(wal_reader_open(wal, world_revision(i), &reader, &error));
        OK(wal_reader_next(reader, last, &index, &entry, &error));
        assert_int_equal(index, i);
        wal_reader_close(reader);
    }
}

static void
the_log_holds_what_was_neither_cut_nor_skipped(void **unused)
{
    unsigned short seed[3] = {1, 2, 3};

    (void)unused;
    for (int round = 0; round < 60; round++) {
        uint64_t gap = 0, last = 0, term = 5, frontier = 1;

        begin();
        for (size_t step = 1; step <= 20; step++) {
            long choice = nrand48(seed) % 12;
            uint64_t some = gap + (uint64_t)nrand48(seed) % (last - gap + 1);

            if (choice < 7) {
                if (choice < 2)
                    wal_roll(wal);
                put(++last, step);
                continue;
            }
            if (gap > 0) { /* the entries of a gap must come from elsewhere */
                assert_int_equal(reopen(gap - 1), T4_E_CORRUPT);
                assert_true(error_is_in(&error, dir));
            }
            options.begins_anywhere = step % 2;
            OK(reopen(some));
            options.begins_anywhere = false;
            assert_true(next == last + 1 && found.begins == 0 && !found.torn);
            assert_true(found.last_term == term && found.generation == term - 3 &&
                        found.object_frontier == frontier);
            assert_true(last == gap || found.last_revision == world_revision(last));
            if (choice == 7)
                wal_skip(wal, gap = last += 2);
            if (choice == 8 || choice == 9)
                OK(wal_cut(wal, last = gap + (uint64_t)nrand48(seed) % (last - gap + 1),
                           &error));
            if (choice == 10)
                wal_set_object_frontier(wal, ++frontier);
            term++;
            OK(wal_start(wal, term - 3, term, &error));
            assert_holds(gap, last);
        }
    }
}

static void
a_log_may_begin_anywhere_only_if_the_caller_says_so(void **unused)
{
    (void)unused;
    make_damaged(&(struct damage){REMOVE, .segment = 1});
    for (uint64_t i = 0; i < 10; i++) {
        uint64_t flushed = i / 2;

        options.begins_anywhere = i % 2;
        close_log();
        assert_int_equal(wal_open(&options, flushed, NULL, NULL, &wal, &found, NULL),
                         flushed < 3 && i % 2 == 0 ? T4_E_CORRUPT : T4_OK);
        assert_int_equal(found.begins, flushed < 3 && i % 2 == 1 ? 4 : 0);
    }
    for (uint64_t bytes = 1 << 30; bytes <= (1 << 30) + 1; bytes++) {
        options.segment_bytes = bytes;
        assert_int_equal(reopen(3), bytes > 1 << 30 ? T4_E_INVALID : T4_OK);
    }
}

/* The oldest segments may be gone, or the first entries may never have been here. */
static void
a_start_frame_stands_for_the_entries_before_it(void **unused)
{
    const uint64_t far = 1000000;

    (void)unused;
    begin();
    wal_skip(wal, far);
    OK(wal_start(wal, 2, 6, &error));
    put(far + 1, 10);
    put(far + 2, 10);
    options.begins_anywhere = true;
    close_log();
    OK(wal_open(&options, 0, NULL, NULL, &wal, &found, &error));
    assert_true(found.begins == far + 1 && found.last_index == far + 2);
    OK(wal_cut(wal, far + 1, &error));
    OK(wal_start(wal, 2, 7, &error));
    assert_int_equal(unlink(segment(1)) | unlink(segment(2)), 0);
    OK(reopen(far + 1));
    assert_true(found.last_index == far + 1 &&
                found.last_revision == world_revision(far + 1));
}

static uint64_t lowest_write;

static t4_status
disk_write(void *state, struct env_file *file, const void *data, size_t n, uint64_t at,
           struct error *e)
{
    if (at >= SEGMENT_HEADER_BYTES && at < lowest_write)
        lowest_write = at;
    return env_posix()->pwrite(state, file, data, n, at, e);
}

/* After a failed sync, the page cache may hold that group although no sync will save it. */
static void
a_start_writes_the_last_group_again(void **unused)
{
    (void)unused;
    for (uint64_t groups = 1; groups <= 3; groups++) {
        begin();
        for (uint64_t i = 1; i <= groups; i++)
            put(i, 100);
        OK(reopen(0));
        env.pwrite = disk_write;
        lowest_write = UINT64_MAX;
        OK(wal_start(wal, 2, 6, &error));
        assert_int_equal(
            lowest_write,
            SEGMENT_HEADER_BYTES +
                (groups > 1 ? START_FRAME_BYTES + (groups - 1) * frame_bytes(1) : 0));
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_damage_is_named_and_repaired_as_far_as_possible),
        cmocka_unit_test(a_log_that_ends_with_a_sector_may_be_short),
        cmocka_unit_test(a_failed_repair_leaves_the_old_log_or_the_new_one),
        cmocka_unit_test(a_log_may_begin_anywhere_only_if_the_caller_says_so),
        cmocka_unit_test(a_start_frame_stands_for_the_entries_before_it),
        cmocka_unit_test(a_start_writes_the_last_group_again),
        cmocka_unit_test(the_log_holds_what_was_neither_cut_nor_skipped),
    };

    return cmocka_run_group_tests(tests, NULL, clean_up);
}
