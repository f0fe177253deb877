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
    "a: &a {name: a, b: [{c: *a}]}\nb: &b {<<: [*a, *a], name: b}\n<<: [*b, {}, *a]\n",
    "<<: &l [{<<: *l}, {socket-options: {<<: *l}}]",
    "a: 8_589_934_592\nb: -8e9\nc: 0x1_F\nd: +0o17\ne: 0b101\nf: .5e1\ng: !!int '019'\n",
    "a: 18446744073709551615\nb: 9.9e18\nc: 1e-999\nd: 0x\ne: !!binary YQ==\n",
};

static t4_status
count_flag(void *count, const char *name, const struct config_entry *e,
           struct error *error)
{
    (void)error;
    MUST(strlen(name) < 100 && strlen(e->value) <= ETCD_CONFIG_MAX);
    MUST(!e->is_nested || (e->value[0] == '\0' && e->number == NULL));
    if (e->number != NULL) {
        const char *digits = e->number + (e->number[0] == '-');
        char again[24];

        snprintf(again, sizeof again, "%llu", strtoull(digits, NULL, 10));
        MUST(strcmp(again, digits) == 0 && !e->is_list);
    }
    MUST(++*(unsigned *)count <= 512);
    return T4_OK;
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
