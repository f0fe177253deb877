/*
 * damage.c - flips bits in the logs and engines of a server's databases.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "os/disk.h"
#include "world/storage.h"

#define ID_DIGITS 16

static struct buffer file; /* the one that was read last */

static void
read_file(struct machine *m, const char *path)
{
    buffer_clear(&file);
    disk_get_file(m->disk, path, &file);
}

const char *
guests_folder(void)
{
    return world.is_fleet ? FLEET_DIR "/db" : DATA_DIR "/db";
}

struct folder
some_guest_folder(const struct machine *m)
{
    struct folder f = {DATA_DIR};
    const char *name;

    for (size_t i = 0, n = 0; (name = disk_name_in(m->disk, guests_folder(), i)) != NULL;
         i++)
        if (strlen(name) == ID_DIGITS && sim_below(++n) == 0)
            snprintf(f.path, sizeof f.path, "%s/%.16s", guests_folder(), name);
    return f;
}

/* --- the log; src/log/wal/frame.c has its format ------------------------------------ */

#define SEGMENT_HEADER 4096
#define FRAME_HEADER 24

/* Returns where the frames end, and sets where the last one begins.  0: there are none. */
static size_t
find_frames(size_t *last)
{
    size_t end = 0;

    for (size_t at = SEGMENT_HEADER; at + 4 <= file.len && get_u32le(file.data + at) != 0;
         at = end) {
        *last = at;
        end = at + roundup(FRAME_HEADER + (size_t)get_u32le(file.data + at), 8);
    }
    return MIN(end, file.len);
}

static void
toggle(struct machine *m, const struct damage *d)
{
    for (unsigned bit = 0; bit < 8 * sizeof d->flipped; bit++)
        if (d->flipped[bit / 8] >> bit % 8 & 1)
            disk_flip_bit(m->disk, d->path, d->offset + bit / 8, bit % 8);
}

static const char *
name_in_log(const struct machine *m, const struct damage *d, size_t nth)
{
    char folder[PATH_BYTES];

    snprintf(folder, sizeof folder, "%s/wal", d->database.path);
    return disk_name_in(m->disk, folder, nth);
}

void
damage_log(struct machine *m, struct damage *d)
{
    size_t n = 0, last = 0, end = 0;

    while (name_in_log(m, d, n) != NULL)
        n++;
    for (n = d->kind != FLIP_ANYWHERE ? n : sim_between(MIN(n, 1), n); n > 0 && end == 0;
         n--) {
        snprintf(d->path, sizeof d->path, "%s/wal/%.40s", d->database.path,
                 name_in_log(m, d, n - 1));
        if (strcmp(d->path + strlen(d->path) - 4, ".wal") == 0) {
            read_file(m, d->path);
            end = find_frames(&last);
        }
    }
    if (end == 0) {
        d->path[0] = '\0';
        return;
    }
    if (d->kind == ZERO_LAST_SECTOR) {
        d->offset = (end - 1) / SECTOR_BYTES * SECTOR_BYTES;
        memcpy(d->flipped, file.data + d->offset, end - d->offset);
    } else {
        d->offset = d->kind == FLIP_IN_LAST_FRAME ? sim_between(last, end - 1)
                    : sim_percent(20)             ? sim_below(sizeof d->header)
                                                  : sim_between(SEGMENT_HEADER, end - 1);
        d->flipped[0] = (uint8_t)(1u << sim_below(8));
    }
    sim_note("%s: %s at offset %" PRIu64 " of %s", m->name,
             d->kind == ZERO_LAST_SECTOR ? "a sector turns into zeros"
                                         : "a bit is flipped",
             d->offset, d->path);
    toggle(m, d);
    read_file(m, d->path);
    memcpy(d->header, file.data, sizeof d->header);
}

bool
undo_log_damage(struct machine *m, struct damage *d)
{
    const char *name;

    read_file(m, d->path);
    if (file.len > d->offset && memcmp(file.data, d->header, sizeof d->header) == 0) {
        sim_note("%s: %s is restored", m->name, d->path);
        toggle(m, d);
    }
    d->path[0] = '\0';
    for (size_t i = 0; (name = name_in_log(m, d, i)) != NULL; i++)
        if (strstr(name, ".damaged") != NULL)
            return true;
    return false;
}

/* --- the engine --------------------------------------------------------------------- */

void
damage_engine(struct machine *m, struct folder database)
{
    bool in_tree = sim_percent(90);
    unsigned bit = (unsigned)sim_below(8);
    const char *what = "flips in checksums of pages";
    char path[PATH_BYTES];
    size_t offset;

    snprintf(path, sizeof path, "%s/engine/data.%s", database.path,
             in_tree ? "mdb" : "sums");
    read_file(m, path);
    if (file.len == 0)
        return;
    if (!in_tree)
        offset = sim_below(file.len);
    else if ((what = engine_byte_in_use(buffer_slice(&file), &offset)) == NULL)
        return;
    sim_note("%s: bit %u %s, at offset %zu of %s", m->name, bit, what, offset, path);
    sim_count(what);
    disk_flip_bit(m->disk, path, offset, bit);
}
