/*
 * store_moved_fuzz.c - damages the file store-moved, and follows the addresses in it.  It also
 * damages the state of an online move.
 *
 *   store_moved_fuzz [rounds [seed]]
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "damage.h"
#include "format/text.h"
#include "format/transit.h"
#include "must.h"
#include "recover/reseed/donor_int.h"

static void
follow(const struct moved *m)
{
    char address[LOCATION_BYTES], *url;

    for (int is_catalog = 0; is_catalog < 2; is_catalog++) {
        url_address(m->first, is_catalog, address);
        url = url_readdress(m->first, address, address);
        MUST(url == NULL || strcmp(url, m->first) == 0);
        mem_free(url);
    }
    url = url_readdress(m->first, m->from, m->to);
    MUST(url == NULL ||
         strlen(url) + strlen(m->from) == strlen(m->first) + strlen(m->to));
    mem_free(url);
}

static void
damage_transit(void)
{
    struct transit t = {.counter = 1, .phase = (uint32_t)chance(6), .to = "x://a"};
    struct buffer good = {0}, text;

    transit_encode(&good, &t);
    text = damage(slice_of(good.data, good.len - strlen("crc 01234567\n")));
    text_end(&text);
    if (transit_decode(buffer_slice(&text), &t) == T4_OK)
        MUST(t.counter > 0 && t.phase <= TRANSIT_MOVED &&
             memchr(t.to, '\0', sizeof t.to) != NULL);
    buffer_free(&good);
    buffer_free(&text);
}

/* Returns how many files were accepted. */
static unsigned long
store_moved_fuzz(unsigned long rounds, uint64_t seed)
{
    unsigned long accepted = 0;
    struct buffer lines = {0};

    chance_state = seed;
    for (unsigned long i = 0; i < rounds; i++) {
        int width = chance(4) == 0 ? (int)(LOCATION_BYTES - chance(16)) : 1;
        struct buffer text, file;
        struct moved m;

        damage_transit();
        buffer_clear(&lines);
        text_begin(&lines, "t4-store-moved", 1);
        buffer_printf(&lines, "first seal+x://a/b/catalog?c\nfrom x://a/b\nto x://%0*d\n",
                      width, 0);
        text = damage(buffer_slice(&lines));
        text_end(&text); /* or the checksum would hide the parser */
        file = damage(buffer_slice(&text));
        if (text_decode(buffer_slice(&file), &moved_text, &m) == T4_OK) {
            MUST(memchr(m.to, '\0', sizeof m.to) != NULL);
            follow(&m);
            accepted++;
        }
        buffer_free(&text);
        buffer_free(&file);
    }
    buffer_free(&lines);
    return accepted;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    printf("%lu files were accepted\n",
           store_moved_fuzz(argc > 1 ? strtoul(argv[1], NULL, 10) : 200000,
                            argc > 2 ? strtoull(argv[2], NULL, 10) : 1));
    return 0;
}
#endif
