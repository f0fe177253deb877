/*
 * store_objects_fuzz.c - arbitrary bytes as segments, archives and other store objects.
 *
 * Checks that decoding terminates, stays within the input, and accepts only what encodes
 * back to the same bytes. Errors must be CORRUPT or UNSUPPORTED.
 *
 * libFuzzer:   clang -fsanitize=fuzzer,address ... store_objects_fuzz.c <objects of fmt, codec, base>
 * alone:       gcc -DFUZZ_ALONE ...; then store_objects_fuzz [rounds [seed]] mutates
 *              generated objects.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/crc32c.h"
#include "base/memory.h"
#include "chance.h"
#include "format/ages.h"
#include "format/archive.h"
#include "format/branch_limits.h"
#include "format/branches.h"
#include "format/codec/codec.h"
#include "format/entry.h"
#include "format/forgotten.h"
#include "format/merges.h"
#include "format/objects.h"
#include "format/scrub_record.h"
#include "format/segment.h"
#include "format/servers.h"
#include "format/site.h"
#include "format/standby_report.h"
#include "format/text.h"
#include "format/voters.h"
#include "some_eras.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

#define RAW_MAX                                                                          \
    (1u << 20) /* limits an input's claimed unpacked size, to keep runs fast */

static void
stop_at(const char *what)
{
    fprintf(stderr, "store_objects_fuzz: %s\n", what);
    abort();
}

static void
same_again(struct t4_slice object, struct buffer *again, const char *what)
{
    if (!slice_equal(object, buffer_slice(again)))
        stop_at(what);
}

static void
entries(const struct segment *s)
{
    struct buffer raw = {0};
    struct byte_reader r;
    struct t4_slice bytes;

    if (s->raw_bytes <= RAW_MAX && decompress_append(&raw, s->payload, s->raw_bytes)) {
        if (raw.len != s->raw_bytes)
            stop_at("decompression gave another length");
        r = reader_of(buffer_slice(&raw));
        while (segment_entry_next(&r, &bytes)) {
            struct byte_reader head = reader_of(bytes);
            struct mutation m;
            struct entry e;

            if (entry_decode_head(&head, &e))
                for (uint32_t i = 0; i < e.mutations && entry_next(&head, &m); i++)
                    ;
        }
    }
    buffer_free(&raw);
}

/* An accepted index must point within the object, and must encode to the same bytes. */
static void
archives(struct t4_slice object)
{
    struct buffer again = {0};
    struct archive a, b;
    t4_status status = archive_decode(
        slice_str("log/00000000000000000007-00000000000000000007"), object, &a);

    if (status != T4_OK) {
        if (status != T4_E_CORRUPT && status != T4_E_UNSUPPORTED)
            stop_at("an archive is refused in another way");
        return;
    }
    if (a.is_bare) {
        if (a.n != 1 || a.slot->offset != 0 || a.slot->length != object.len)
            stop_at("a bare archive is more or less than its segment");
        archive_free(&a);
        return;
    }
    b = (struct archive){
        .cluster_id = a.cluster_id, .lineage = a.lineage, .begin = a.begin, .end = a.end};
    archive_begin(&again, &b);
    for (size_t i = 0; i < a.n; i++) {
        struct archive_slot s = a.slot[i];

        if (s.skipped)
            archive_add_skipped(&b, &s);
        else
            archive_add_segment(&again, &b, &s,
                                slice_of(object.data + s.offset, (size_t)s.length));
    }
    archive_end(&again, &b);
    same_again(object, &again, "an archive that is accepted has another encoding");
    archive_free(&a);
    archive_free(&b);
    buffer_free(&again);
}

/* A registry of format 2 without an outside branch is written again as format 1. */
static void
registries(struct t4_slice object)
{
    struct registry r = {0}, second = {0};
    struct buffer again = {0};

    if (registry_decode(object, &r) == T4_OK) {
        registry_encode(&again, &r);
        if (registry_decode(buffer_slice(&again), &second) != T4_OK || second.n != r.n)
            stop_at("an accepted registry cannot be written again");
        for (size_t i = 0; i < r.n; i++) {
            if (second.line[i].is_outside != r.line[i].is_outside ||
                second.line[i].state != r.line[i].state)
                stop_at("a line of a registry changes its state");
            if (r.line[i].is_outside &&
                !slice_has_prefix(buffer_slice(&again), slice_str("t4-branches 2\n")))
                stop_at("an older release would accept an outside branch");
        }
    }
    registry_free(&r);
    registry_free(&second);
    buffer_free(&again);
}

/* A job writes its own `inherits`, and trusted commands read it. */
static void
ancestries(struct t4_slice object)
{
    struct buffer again = {0};
    struct ancestry a, second = {0};

    if (ancestry_decode(object, &a) == T4_OK) {
        if (a.parent_url != NULL && strchr(a.parent_url, '?') != NULL)
            stop_at("the URL of a parent has parameters");
        if (a.parent_url != NULL)
            ancestry_encode_outside(&again, &a);
        else
            ancestry_encode(&again, &(struct ancestry){a.step, .n = a.n - 1},
                            &a.step[a.n - 1]);
        if (ancestry_decode(buffer_slice(&again), &second) != T4_OK || second.n != a.n ||
            (second.parent_url == NULL) != (a.parent_url == NULL))
            stop_at("an accepted `inherits` cannot be written again");
    }
    ancestry_free(&a);
    ancestry_free(&second);
    buffer_free(&again);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct t4_slice object = slice_of(data, n);
    struct buffer again = {0};
    struct cluster_object cluster;
    struct manifest_object manifest;
    struct checkpoint_object checkpoint;
    struct lock_object lock;
    struct moving_object moving;
    struct site_object site;
    struct restoring_object restoring;
    struct server_list servers;
    struct text_set names = {0};
    struct hosted_list hosted = {0};
    struct age_list ages = {0};
    struct standby_report report;
    struct forgotten_report forgotten;
    struct scrub_record scrub;
    struct store_loss loss;
    struct merge_record merges;
    struct segment segment;
    struct voters_record voters;
    struct era_list eras;
    t4_status status;

    if (eras_decode(object, &eras)) {
        eras_encode(&again, &eras);
        if (!eras_decode(buffer_slice(&again), &eras))
            stop_at("accepted eras cannot be written again");
        buffer_clear(&again);
    }
    if (voters_decode(object, &voters) && voters.n > VOTERS_MAX)
        stop_at("too many voters were accepted");
    if ((status = segment_decode(object, &segment)) == T4_OK) {
        segment_encode(&again, &segment);
        same_again(object, &again, "a segment that is accepted has another encoding");
        if (!segment.fence)
            entries(&segment);
    } else if (status != T4_E_CORRUPT && status != T4_E_UNSUPPORTED) {
        stop_at("a segment is refused in another way");
    }
    archives(object);
    registries(object);
    ancestries(object);
    buffer_clear(&again);
    if (merge_record_decode(object, &merges)) {
        merge_record_encode(&again, &merges);
        same_again(object, &again, "a record of merges has another encoding");
    }
    merge_record_free(&merges);
    buffer_clear(&again);
    if (lock_decode(object, &lock) == T4_OK) {
        lock_encode(&again, &lock);
        same_again(object, &again, "a lock that is accepted has another encoding");
    }
    buffer_clear(&again);
    if (moving_decode(object, &moving) == T4_OK) {
        moving_encode(&again, &moving);
        same_again(object, &again, "`moving` that is accepted has another encoding");
    }
    buffer_clear(&again);
    if (site_decode(object, &site) == T4_OK) {
        site_encode(&again, &site);
        same_again(object, &again, "`site` that is accepted has another encoding");
    }
    buffer_clear(&again);
    if (restoring_decode(object, &restoring) == T4_OK) {
        restoring_encode(&again, &restoring);
        same_again(object, &again, "`restoring` that is accepted has another encoding");
    }
    buffer_clear(&again);
    if (manifest_decode(object, &manifest) == T4_OK &&
        (manifest.eras.n > 0 || manifest.forgetting.number > 0 ||
         slice_has_prefix(object,
                          slice_str("t4-manifest 3\n")))) { /* older: written as 3 */
        manifest_encode(&again, &manifest);
        same_again(object, &again, "a manifest that is accepted has another encoding");
    }
    buffer_clear(&again);
    if (checkpoint_decode(object, &checkpoint) == T4_OK) {
        checkpoint_encode(&again, &checkpoint);
        same_again(object, &again, "a checkpoint that is accepted has another encoding");
    }
    buffer_clear(&again);
    if (cluster_decode(object, &cluster) == T4_OK) {
        cluster_encode(&again, &cluster);
        same_again(object, &again,
                   "a cluster object that is accepted has another encoding");
    }
    buffer_clear(&again);
    if (servers_decode(object, &servers) == T4_OK) {
        servers_encode(&again, &servers);
        if (servers_decode(buffer_slice(&again), &servers) != T4_OK)
            stop_at("an accepted list of servers cannot be written again");
    }
    if (addresses_decode(object, &servers) == T4_OK) {
        addresses_encode(&again, &servers);
        if (addresses_decode(buffer_slice(&again), &servers) != T4_OK)
            stop_at("accepted addresses cannot be written again");
    }
    if (hosted_list_decode(object, &hosted) == T4_OK) {
        hosted_list_encode(&again, &hosted);
        if (hosted_list_decode(buffer_slice(&again), &hosted) != T4_OK)
            stop_at("accepted endpoints cannot be written again");
    }
    hosted_list_free(&hosted);
    branch_sizes_decode(object, &again);
    trail_decode(object, &again);
    if (text_set_decode(object, &names) == T4_OK)
        text_set_encode(&again, &names);
    text_set_free(&names);
    if (scrub_record_decode(object, &scrub) == T4_OK)
        scrub_record_encode(&again, &scrub);
    if (standby_report_decode(object, &report) == T4_OK)
        standby_report_encode(&again, &report);
    if (forgotten_decode(object, &forgotten) == T4_OK)
        forgotten_encode(&again, &forgotten);
    if (store_loss_decode(object, &loss) == T4_OK)
        store_loss_encode(&again, &loss);
    if (age_list_decode(object, &ages) == T4_OK) {
        age_list_encode(&again, &ages);
        if (age_list_decode(buffer_slice(&again), &ages) != T4_OK)
            stop_at("accepted ages cannot be written again");
    }
    mem_free(ages.at);
    buffer_free(&again);
    return 0;
}

/* --- alone ------------------------------------------------------------------------------- */

static void
make_segment(struct buffer *out)
{
    struct buffer raw = {0}, packed = {0}, entry = {0};
    struct segment s = {.cluster_id = chance(99),
                        .lineage = 2,
                        .generation = 1,
                        .term = chance(9) + 1,
                        .writer = 7,
                        .fence = chance(4) == 0};
    uint64_t n = chance(5) + 1;

    if (!s.fence) {
        s.rule = chance(2) ? RULE_OBJECT : RULE_LOCAL;
        s.first_index = chance(1000) + 1;
        s.last_index = s.committed = s.first_index + n - 1;
        for (uint64_t i = 0; i < n; i++) {
            struct entry e = {.index = s.first_index + i,
                              .term = s.term,
                              .revision = (int64_t)i,
                              .kind = ENTRY_NORMAL,
                              .mutations = 1};
            struct mutation m = {.space = SPACE_KEYS,
                                 .key = slice_str("key"),
                                 .value = slice_str("value"),
                                 .version = 1};

            e.origin = (struct origin){.via = (uint8_t)chance(3),
                                       .user = slice_of("user", chance(5)),
                                       .name = slice_of("name", chance(5))};
            e.origin.id = (struct write_id){.sender = chance(2), .serial = chance(1000)};
            e.result = slice_of("result", chance(7));
            buffer_clear(&entry);
            entry_encode_head(&entry, &e);
            entry_add(&entry, &m);
            segment_entry_append(&raw, buffer_slice(&entry));
        }
        compress_append(&packed, buffer_slice(&raw));
        s.raw_bytes = (uint32_t)raw.len;
        s.payload = buffer_slice(&packed);
    }
    segment_encode(out, &s);
    buffer_free(&raw);
    buffer_free(&packed);
    buffer_free(&entry);
}

static void
make_archive(struct buffer *out)
{
    struct archive a = {
        .cluster_id = 1, .lineage = 2, .begin = {.next_slot = chance(99)}};
    uint64_t n = chance(5) + 1, slot = a.begin.next_slot;

    archive_begin(out, &a);
    for (uint64_t i = 1; i <= n; i++, slot++) {
        struct archive_slot s = {.slot = slot, .term = i, .hash = {(uint8_t)i}};
        struct buffer object = {0};

        if (i < n && chance(2) > 0) {
            archive_add_skipped(&a, &s);
            continue;
        }
        make_segment(&object);
        s.first_index = i;
        s.first_revision = (int64_t)chance(9);
        archive_add_segment(out, &a, &s, buffer_slice(&object));
        buffer_free(&object);
    }
    a.end = (struct chain_floor){.next_slot = slot, .hash = {(uint8_t)n}};
    archive_end(out, &a);
    archive_free(&a);
}

static void
make_addresses(struct buffer *out)
{
    struct server_list list = {.n = (uint32_t)chance(SERVERS_MAX + 1)};

    for (uint32_t i = 0; i < list.n; i++)
        list.server[i] =
            (struct listed_server){.id = chance(99), .numeric = {"::1", "3380"}};
    for (; list.n_announced < chance(SERVERS_MAX + 1); list.n_announced++)
        list.announced[list.n_announced] =
            (struct announced_server){chance(99), "http://a:1 http://b:2", chance(2)};
    (chance(2) ? addresses_encode : servers_encode)(out, &list);
}

/* It damages the lines before they get their checksum, which would hide that. */
static void
damage_lines(struct buffer *out)
{
    out->len -= strlen("crc 01234567\n");
    if (chance(2) > 0)
        out->data[chance(out->len)] = (uint8_t)chance(256);
    text_end(out);
}

static void
make_notes(struct buffer *out)
{
    struct age at[] = {{chance(9), chance(999)}, {chance(99), UINT64_MAX}};

    if (chance(3) == 0)
        scrub_record_encode(
            out, &(struct scrub_record){7, "sst/a", (uint32_t)chance(3), {"wal/1"}});
    else if (chance(2) == 0)
        store_loss_encode(out, &(struct store_loss){LOSS_OF_HISTORY, "wal/1 is missing"});
    else
        age_list_encode(out, &(struct age_list){{1, chance(99), 3}, at, chance(3)});
    damage_lines(out);
}

static void
make_endpoints(struct buffer *out)
{
    char name[] = "a/b", listen[] = "127.0.0.1:1,unix:a.sock";
    struct hosted_list list = {0};

    for (uint64_t n = chance(4); n > 0; n--) {
        struct hosted_branch b = {name, {chance(2), chance(9)}, chance(99), listen, NULL};

        hosted_list_add(&list, &b);
    }
    hosted_list_encode(out, &list);
    hosted_list_free(&list);
    damage_lines(out);
}

static void
make_limits(struct buffer *out)
{
    struct text_set names = {0};
    struct buffer sizes = {0};

    for (uint64_t n = chance(4); n > 0; n--) {
        struct branch_size size = {
            {chance(2), chance(9)}, chance(9), chance(99), chance(99)};

        buffer_append(&sizes, &size, sizeof size);
        text_set_add(&names, &"a job"[chance(5)]);
    }
    if (chance(2) > 0)
        branch_sizes_encode(out, &sizes);
    else
        text_set_encode(out, &names);
    text_set_free(&names);
    buffer_free(&sizes);
    damage_lines(out);
}

static void
make_registry(struct buffer *out)
{
    struct registry r = {.counter = chance(99) + 1};

    for (uint64_t n = chance(4); n > 0; n--) {
        struct branch_line line = {.name = "ci", .id = chance(99) + 1};

        line.state = (enum branch_state)chance(BRANCH_KEPT + 1);
        line.is_outside = chance(2) > 0;
        line.until_ms = chance(999);
        registry_add(&r, &line);
    }
    registry_encode(out, &r);
    registry_free(&r);
    damage_lines(out);
}

static void
make_ancestry(struct buffer *out)
{
    struct ancestry_step steps[] = {{"a", 7, 1}, {"b", 8, 3}, {"ci", 9, chance(9)}};
    char url[] = "s3://bucket/prefix?endpoint=elsewhere";
    struct ancestry a = {steps, .n = chance(3) + 1, .parent_url = url};

    url[chance(sizeof url)] = '\0';
    if (chance(3) > 0)
        ancestry_encode_outside(out, &a);
    else
        ancestry_encode(out, &(struct ancestry){steps, .n = a.n - 1}, &steps[a.n - 1]);
    damage_lines(out);
}

/* Now and then it has too many states, and must still decode. */
static void
make_merges(struct buffer *out)
{
    struct merge_record r = {.timeline = (int64_t)chance(9)};

    for (uint64_t n = chance(1000) > 0 ? chance(5) : MERGES_STATES_MAX + 9; n > 0; n--)
        merge_record_add(&r, &(struct merged_state){.database.id = chance(999),
                                                    .revision = (int64_t)chance(999) + 1,
                                                    .how = (enum merged_how)chance(3),
                                                    .lo = slice_of("abc", chance(4)),
                                                    .hi = slice_of("xyz", chance(4))});
    buffer_clear(out);
    merge_record_encode(out, &r);
    merge_record_free(&r);
    if (!merge_record_decode(buffer_slice(out), &r))
        stop_at("a record of merges does not decode");
    merge_record_free(&r);
}

static void
make_voters(struct buffer *out)
{
    struct voters_record v = {.epoch = chance(99), .n = (uint32_t)chance(VOTERS_MAX + 1)};

    for (uint32_t i = 0; i < v.n; i++)
        v.voter[i] = (struct voter){i, 1 + chance(999), chance(999)};
    buffer_clear(out);
    voters_encode(out, &v);
}

static void
make_object(struct buffer *out)
{
    struct lock_object lock = {.cluster_id = 1,
                               .lineage = 2,
                               .counter = chance(99),
                               .term = chance(99),
                               .holder = 3,
                               .address = "http://x:1",
                               .rule = RULE_LOCAL,
                               .lease_ms = 6000,
                               .released = chance(2) > 0};
    struct manifest_object manifest = {.cluster_id = 1,
                                       .lineage = 2,
                                       .generation = 1,
                                       .counter = chance(99),
                                       .term = chance(99)};
    struct cluster_object cluster = {1, 2, WINDOW_MAX};
    struct moving_object moving = {.cluster_id = 1, .lineage = 2, .source = "file:///s"};
    struct restoring_object restoring = {.cluster_id = 1,
                                         .lineage = 2,
                                         .holder = 3,
                                         .time_ms = chance(99),
                                         .source = "f.db"};
    struct checkpoint_object checkpoint = {.cluster_id = 1,
                                           .lineage = 2,
                                           .generation = 1,
                                           .index = chance(99),
                                           .compacted = -1,
                                           .n_runs = (uint32_t)chance(4)};

    some_eras(&manifest.eras);
    manifest.forgetting = (struct forgetting){.number = chance(3),
                                              .index = chance(99),
                                              .revision = (int64_t)chance(99),
                                              .is_unlisted = chance(2) > 0};
    manifest.n_checkpoints = (uint32_t)chance(4);
    if (manifest.n_checkpoints > 0) {
        manifest.newest = checkpoint;
        manifest.checkpoint[0].index = checkpoint.index;
    }
    lock.data_format = DATA_FORMAT_OLDEST +
                       (uint32_t)chance(DATA_FORMAT_NEWEST - DATA_FORMAT_OLDEST + 1);
    lock.is_watched = chance(2) > 0;
    lock.claimant = chance(2);
    lock.move = (enum move_state)chance(3);
    if (lock.move != MOVE_NONE)
        snprintf(lock.moved, sizeof lock.moved, "s3://elsewhere/prefix");
    buffer_clear(out);
    switch (chance(23)) {
    case 22: make_ancestry(out); break;
    case 21: make_registry(out); break;
    case 20:
        forgotten_encode(out, &(struct forgotten_report){.number = chance(9),
                                                         .name = "a",
                                                         .n_unapplied = 1,
                                                         .unapplied = "damaged-1"});
        damage_lines(out);
        break;
    case 19:
        if (manifest.eras.n > 0)
            eras_encode(out, &manifest.eras);
        break;
    case 18:
        manifest_encode(out, &manifest);
        damage_lines(out);
        break;
    case 17:
        site_encode(out,
                    &(struct site_object){.counter = 1,
                                          .role = (enum site_role)chance(SITE_FENCED + 1),
                                          .other = "file:///s"});
        break;
    case 16: make_voters(out); break;
    case 15: make_limits(out); break;
    case 14: make_notes(out); break;
    case 13: make_endpoints(out); break;
    case 12: make_merges(out); break;
    case 11: make_addresses(out); break;
    case 10: restoring_encode(out, &restoring); break;
    case 9: moving_encode(out, &moving); break;
    case 7: make_archive(out); break;
    case 8: make_archive(out); break;
    case 6: checkpoint_encode(out, &checkpoint); break;
    case 0: lock_encode(out, &lock); break;
    case 1: manifest_encode(out, &manifest); break;
    case 2: cluster_encode(out, &cluster); break;
    default: make_segment(out); break;
    }
}

static void
mutate(struct buffer *b)
{
    for (uint64_t k = chance(4); k > 0 && b->len > 0; k--)
        switch (chance(4)) {
        case 0: b->data[chance(b->len)] ^= (uint8_t)(1u << chance(8)); break;
        case 1: b->data[chance(b->len)] = (uint8_t)chance(256); break;
        case 2: b->len = chance(b->len + 1); break;
        default: buffer_append_u8(b, (uint8_t)chance(256)); break;
        }
    /* Hide the damage: repair the checksum that ends a segment or an archive. */
    if (b->len > 4 && chance(2) > 0)
        put_u32le(b->data + b->len - 4, crc32c(0, b->data, b->len - 4));
}

int store_objects_fuzz(unsigned long rounds, uint64_t seed);

int
store_objects_fuzz(unsigned long rounds, uint64_t seed)
{
    struct buffer b = {0};

    chance_state = seed;
    for (unsigned long i = 0; i < rounds; i++) {
        make_object(&b);
        LLVMFuzzerTestOneInput(b.data, b.len);
        mutate(&b);
        LLVMFuzzerTestOneInput(b.data, b.len);
    }
    buffer_free(&b);
    return 0;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    return store_objects_fuzz(argc > 1 ? strtoul(argv[1], NULL, 10) : 1000000,
                              argc > 2 ? strtoull(argv[2], NULL, 10) : 1);
}
#endif
