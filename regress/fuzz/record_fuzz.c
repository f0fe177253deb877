/*
 * record_fuzz.c - damages the records of a fleet's catalog.
 *
 * A record that is accepted has a valid name and id, and stays the same when it is written
 * and read again.  One that is refused has a reason.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "damage.h"
#include "fleet/catalog/record.h"
#include "must.h"

static const char *const seeds[] = {
    "{\"version\":1,\"name\":\"a\",\"id\":\"00000000000000a1\",\"state\":\"creating\"}",
    "{\"version\":1,\"name\":\"blue-1\",\"id\":\"0123456789abcdef\",\"state\":\"ready\","
    "\"labels\":{\"a/b\":\"c\"},\"quota_bytes\":-1,\"history_retention\":\"1h\","
    "\"auto_compaction_mode\":\"revision\",\"auto_compaction_retention\":\"100\","
    "\"sleep\":\"never\",\"lua\":true,\"listen\":[\"h:1\"],\"seal_key\":\"k\","
    "\"limits\":{\"watchers\":5},\"later\":[{\"x\":null}]}"};

static bool
try_record(struct t4_slice value, const struct settings *defaults)
{
    struct record r = {0}, again = {0};
    struct buffer text = {0};
    struct error error = {0};
    bool is_valid = record_decode(value, defaults, &r, &error) == T4_OK;

    if (is_valid) {
        MUST(record_check_name(r.name, &error) == T4_OK && r.tenant.id != 0);
        MUST(strchr(member_text(r.json, "seal_key"), '/') == NULL);
        record_encode(&text, &r);
        MUST(record_decode(buffer_slice(&text), defaults, &again, &error) == T4_OK);
        MUST(json_equal(r.json, again.json));
    } else {
        MUST(error.message[0] != '\0');
    }
    buffer_free(&text);
    record_free(&r);
    record_free(&again);
    return is_valid;
}

int
main(int argc, char **argv)
{
    unsigned long rounds = argc > 1 ? strtoul(argv[1], NULL, 10) : 200000, valid = 0;
    struct settings defaults;

    chance_state = argc > 2 ? strtoull(argv[2], NULL, 10) : 1;
    settings_default(&defaults);
    for (size_t i = 0; i < sizeof seeds / sizeof seeds[0]; i++)
        MUST(try_record(slice_str(seeds[i]), &defaults));
    for (unsigned long i = 0; i < rounds; i++) {
        struct buffer value =
            damage(slice_str(seeds[chance(sizeof seeds / sizeof seeds[0])]));

        valid += try_record(buffer_slice(&value), &defaults);
        buffer_free(&value);
    }
    printf("%lu records, %lu of them valid\n", rounds, valid);
    return 0;
}
