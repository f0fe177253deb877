/*
 * backup_fuzz.c - damages the index, the records and the images of a backup.
 *
 *   backup_fuzz [rounds [seed]]
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "damage.h"
#include "format/text.h"
#include "must.h"
#include "some_eras.h"
#include "tools/backup/backup_int.h"

static bool
try_index(void)
{
    struct backup_entry entries[] = {{.name = "catalog"},
                                     {.id = 7, .name = "blue", .seal_key = "k"}};
    struct backup_index x = {0};
    struct buffer good = {0}, bad;
    bool is_accepted;

    backup_index_encode(&good,
                        &(struct backup_index){.number = 1, .at = entries, .n = 2});
    bad = damage(slice_of(good.data, good.len - strlen("crc 12345678\n")));
    text_end(&bad); /* or the checksum would hide the parser */
    is_accepted = backup_index_decode(buffer_slice(&bad), &x) == T4_OK;
    MUST(!is_accepted || (x.n > 0 && x.at[0].id == 0));
    backup_index_free(&x);
    buffer_free(&good);
    buffer_free(&bad);
    return is_accepted;
}

static void
try_image(void)
{
    struct store_image image = {0};
    struct buffer good = {0}, bad;

    for (uint64_t id = 0; id < 2; id++)
        image_add(&image, (struct branch_folder){0, id})->lock =
            (struct lock_object){.data_format = DATA_FORMAT_NEWEST, .rule = RULE_OBJECT};
    some_eras(&image.at[0]->eras);
    image_encode(&good, &image);
    MUST(image_decode(buffer_slice(&good), &image) == T4_OK && image.n == 2);
    bad = damage(buffer_slice(&good));
    MUST(image_decode(buffer_slice(&bad), &image) != T4_OK || image.n > 0);
    image_free(&image);
    buffer_free(&good);
    buffer_free(&bad);
}

static void
try_records(const struct settings *set)
{
    struct stored_records records = {0};
    struct buffer good = {0};

    buffer_append_counted(&good, slice_str("databases/a"));
    buffer_append_u64(&good, 2);
    buffer_append_u64(&good, 1);
    buffer_append_counted(
        &good, slice_str("{\"version\":1,\"name\":\"a\",\"id\":\"0000000000000007\","
                         "\"state\":\"ready\",\"sleep\":\"never\",\"url\":\"x://b/a\"}"));
    records.bytes = damage(buffer_slice(&good));
    stored_records_parse(&records, set);
    if (stored_records_find(&records, 7) != NULL)
        stored_check_place("x://b/fleet", stored_records_find(&records, 7),
                           &(struct error){0});
    stored_records_free(&records);
    buffer_free(&good);
}

/* Returns how many indexes were accepted. */
static unsigned long
backup_fuzz(unsigned long rounds, uint64_t seed)
{
    unsigned long accepted = 0;
    struct settings set;

    chance_state = seed;
    settings_default(&set);
    for (unsigned long i = 0; i < rounds; i++) {
        accepted += try_index();
        try_image();
        try_records(&set);
    }
    return accepted;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    printf("%lu indexes were accepted\n",
           backup_fuzz(argc > 1 ? strtoul(argv[1], NULL, 10) : 200000,
                       argc > 2 ? strtoull(argv[2], NULL, 10) : 1));
    return 0;
}
#endif
