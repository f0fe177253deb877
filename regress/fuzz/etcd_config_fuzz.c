/*
 * etcd_config_fuzz.c - damaged configuration files of etcd give bounded flags, or an error.
 *
 *   etcd_config_fuzz [rounds [seed]]
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "damage.h"
#include "must.h"
#include "server/etcd_config.h"

static const char *const seeds[] = {
    "name: a\ndata-dir: '/b'\nwal-dir: ~\ncipher-suites:\n  - A\n  - \"B\\0\"\n",
    "client-transport-security: &t\n  allowed-cn: [a]\npeer-transport-security: *t\n",
    "{\"socket-options\": {\"reuse-port\": true}, \"discovery-config\": null}",
    "---\ncors: |\n  a\nb: &b [*b]\n...\n---\n",
    "&a {name: a, <<: *a}",
};

static void
count_flag(void *count, const char *name, const char *value)
{
    MUST(strlen(name) < 100 && strlen(value) <= ETCD_CONFIG_MAX);
    MUST(++*(unsigned *)count <= 512);
}

int
main(int argc, char **argv)
{
    unsigned long rounds = argc > 1 ? strtoul(argv[1], NULL, 10) : 100000;

    chance_state = argc > 2 ? strtoull(argv[2], NULL, 10) : 1;
    for (unsigned long i = 0; i < rounds; i++) {
        struct buffer text =
            damage(slice_str(seeds[chance(sizeof seeds / sizeof seeds[0])]));
        struct error error = {0};
        unsigned count = 0;
        t4_status st = etcd_config_parse(buffer_slice(&text), count_flag, &count, &error);

        MUST(st == T4_OK ||
             ((st == T4_E_INVALID || st == T4_E_NOTFOUND) && error.message[0] != '\0'));
        buffer_free(&text);
    }
    printf("%lu files\n", rounds);
    return 0;
}
