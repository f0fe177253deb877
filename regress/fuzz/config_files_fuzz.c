/*
 * config_files_fuzz.c - damaged files of settings and of contexts give sound values, or an error.
 *
 *   config_files_fuzz [rounds [seed]]
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <sys/mman.h>
#include <unistd.h>

#include "cli/context_file.h"
#include "cli/settings_file.h"
#include "cli/words.h"
#include "damage.h"
#include "must.h"

/* The readers use neither. */
const struct flag client_flags[] = {FLAGS_END};

const char *
options_variable(char *const *environment, const struct setting *s)
{
    (void)environment;
    (void)s;
    return NULL;
}

static const char *const seeds[] = {
    "data-dir: /a\nlisten: [a:1, 'b:2']\nfleet: yes\nsegment-size: 8 MiB\ncors: []\n",
    "plugin-option:\n  - &a a.b=c,d\n  - *a\nname: |\n  x\nsleep-after: 5m\n",
    "{\"log_level\": \"warn\", \"T4_LISTEN\": null}",
    "current: a\ncontexts:\n  a: &a\n    endpoints: [a:1, b:2]\n    cert: c\n  b: *a\n",
    "contexts: {a: {endpoints: x, user: u, password-file: /p}, b: }",
    "&a {contexts: *a}",
};

static void
try_settings(struct pool *pool, const char *path)
{
    struct settings_file file;
    struct settings values = {0};
    struct error error = {0};

    MUST((settings_file_read(pool, path, &file, &error) == T4_OK) ==
         (error.message[0] == '\0'));
    for (size_t i = 0; i < settings_count; i++)
        if (file.setting[i].value != NULL) {
            MUST(file.setting[i].value[0] != '\0' && file.setting[i].line > 0);
            setting_set(&settings_table[i], file.setting[i].value, &values);
        }
}

static void
try_contexts(struct pool *pool, const char *path)
{
    char *environment[] = {pool_printf(pool, "T4CONTEXTS=%s", path), NULL};
    const struct invocation v = {.pool = pool, .environment = environment};
    struct error error = {0};
    struct contexts all;

    if (contexts_read(&v, &all, &error) != T4_OK) {
        MUST(error.status == T4_E_INVALID && error.hint[0] != '\0');
        return;
    }
    for (const struct context *c = all.first; c != NULL; c = c->next)
        MUST(*contexts_link(&all, c->name) == c && strchr(c->name, '/') == NULL &&
             c->value[CONTEXT_ENDPOINTS] != NULL);
}

int
main(int argc, char **argv)
{
    unsigned long rounds = argc > 1 ? strtoul(argv[1], NULL, 10) : 100000;
    int fd = memfd_create("file", 0);

    chance_state = argc > 2 ? strtoull(argv[2], NULL, 10) : 1;
    for (unsigned long i = 0; i < rounds; i++) {
        const char *seed = seeds[chance(sizeof seeds / sizeof seeds[0])];
        struct buffer text = damage(slice_str(seed));
        struct pool pool = {0};

        MUST(ftruncate(fd, 0) == 0);
        MUST(text.len == 0 || pwrite(fd, text.data, text.len, 0) == (ssize_t)text.len);
        (strstr(seed, "contexts") != NULL ? try_contexts : try_settings)(
            &pool, pool_printf(&pool, "/proc/self/fd/%d", fd));
        pool_free(&pool);
        buffer_free(&text);
    }
    printf("%lu files\n", rounds);
    return 0;
}
