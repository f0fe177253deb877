/*
 * damage.c - flips bits in a server's files, where t4 has checksums.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "base/crc32c.h"
#include "os/disk.h"
#include "world/storage.h"

#define LOG_DIR DATA_DIR "/wal"
#define ENGINE_FILE DATA_DIR "/engine/data.mdb"

static struct buffer file; /* the one that was read last */

static void
read_file(struct machine *m, const char *path)
{
    buffer_clear(&file);
    disk_get_file(m->disk, path, &file);
}

static unsigned
flip(struct machine *m, const char *path, uint64_t offset)
{
    unsigned bit = (unsigned)sim_below(8);

    sim_note("%s: bit %u is flipped at offset %" PRIu64 " of %s", m->name, bit, offset,
             path);
    disk_flip_bit(m->disk, path, offset, bit);
    file.data[offset] ^= (uint8_t)(1u << bit);
    return bit;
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

struct flip
damage_log(struct machine *m, bool only_last_frame)
{
    bool in_last_frame = only_last_frame || sim_percent(50);
    struct flip f = {0};
    size_t n = 0, last = 0, end = 0;

    while (disk_name_in(m->disk, LOG_DIR, n) != NULL)
        n++;
    for (n = in_last_frame ? n : sim_between(MIN(n, 1), n); n > 0 && end == 0; n--) {
        snprintf(f.path, sizeof f.path, LOG_DIR "/%s",
                 disk_name_in(m->disk, LOG_DIR, n - 1));
        if (strcmp(f.path + strlen(f.path) - 4, ".wal") == 0) {
            read_file(m, f.path);
            end = find_frames(&last);
        }
    }
    if (end == 0)
        return (struct flip){0};
    f.offset = in_last_frame     ? sim_between(last, end - 1)
               : sim_percent(30) ? sim_below(sizeof f.header)
                                 : sim_between(SEGMENT_HEADER, end - 1);
    f.bit = flip(m, f.path, f.offset);
    memcpy(f.header, file.data, sizeof f.header);
    return f;
}

bool
repair_log(struct machine *m, const struct flip *f)
{
    const char *name;

    read_file(m, f->path);
    if (file.len > f->offset && memcmp(file.data, f->header, sizeof f->header) == 0)
        disk_flip_bit(m->disk, f->path, f->offset, f->bit);
    for (size_t i = 0; (name = disk_name_in(m->disk, LOG_DIR, i)) != NULL; i++)
        if (strstr(name, ".damaged") != NULL)
            return true;
    return false;
}

/* --- the engine --------------------------------------------------------------------- */

/* LMDB's pages; plugins/lmdb/store.h has the format of packs. */
#define PAGE 4096
#define PAGE_HEADER 16
#define PAGE_IS_LEAF 2
#define PAGE_IS_OVERFLOW 4
#define NODE_HEADER 8
#define PACK_ENTRY_HEADER 4

struct choice {
    size_t seen, offset, length;
};

static size_t
u16_at(size_t offset)
{
    return offset + 2 <= file.len ? file.data[offset] | (size_t)file.data[offset + 1] << 8
                                  : 0;
}

/* A record of t4 is a key, a value, and in the value's last 4 bytes a checksum of both. */
static bool
consider(struct choice *c, size_t key, size_t key_length, size_t length)
{
    size_t value = key + key_length;

    if (length <= 4 || value + length > file.len ||
        crc32c(0, file.data + key, key_length + length - 4) !=
            get_u32le(file.data + value + length - 4))
        return false;
    if (sim_below(++c->seen) == 0)
        *c = (struct choice){c->seen, value, length};
    return true;
}

static void
consider_page(struct choice *c, size_t page)
{
    size_t flags = u16_at(page + 10), at = page + PAGE_HEADER;

    if (flags == PAGE_IS_LEAF) {
        for (; at < page + MIN(u16_at(page + 12), PAGE); at += 2) {
            size_t node = page + u16_at(at);

            consider(c, node + NODE_HEADER, u16_at(node + 6), u16_at(node));
        }
    } else if (flags == PAGE_IS_OVERFLOW) {
        while (consider(c, at + PACK_ENTRY_HEADER, u16_at(at), u16_at(at + 2)))
            at += PACK_ENTRY_HEADER + u16_at(at) + u16_at(at + 2);
    }
}

/*
 * Only values are damaged.  LMDB's own bytes have no checksum, and a damaged key hides its
 * record.  The record may be in a free page.
 */
void
damage_engine(struct machine *m)
{
    struct choice c = {0};

    read_file(m, ENGINE_FILE);
    for (size_t page = 2 * PAGE; page < file.len; page += PAGE)
        consider_page(&c, page);
    if (c.seen > 0)
        flip(m, ENGINE_FILE, c.offset + sim_below(c.length));
}
