/*
 * store_state.c - the state that an object store holds, computed from a checkpoint and the log
 * after it, and from nothing else.
 *
 *   store_state URL [first] [revision=N | index=N | time=MS]
 *
 * Prints "index N revision R checkpoint I", then a line for each live user key in order: key and
 * value in hexadecimal ("-" if empty), and the revision that wrote it.  With `first`, it
 * starts from the manifest's oldest checkpoint instead of the nearest. Exits with status
 * 1 if the store is unreadable or incomplete.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/env/env.h"
#include "base/units.h"
#include "data/history/history.h"
#include "format/entry.h"
#include "format/record.h"
#include "plugin/object/object.h"

static _Noreturn void
fail(const struct error *e)
{
    fprintf(stderr, "store_state: %s (%s)\n", e->message, e->hint);
    exit(1);
}

static void
print_hex(struct t4_slice bytes)
{
    static const char digits[] = "0123456789abcdef";

    for (size_t i = 0; i < bytes.len; i++) {
        putchar_unlocked(digits[bytes.data[i] >> 4]);
        putchar_unlocked(digits[bytes.data[i] & 15]);
    }
    if (bytes.len == 0)
        putchar('-');
}

/* Each key's newest version comes first. */
static void
print_records(struct history *h)
{
    struct sst_source records = history_records(h, history_point(h)->revision);
    struct buffer scratch = {0}, last = {0};
    struct t4_slice key, value, ikey;
    struct error error = {0};
    t4_status status;

    while ((status = records.next(records.state, &key, &value, &error)) == T4_OK) {
        struct version v;
        uint64_t stamp;

        if (!record_verify(key, value) ||
            !record_key_decode(key, &scratch, &ikey, &stamp) ||
            !record_value_decode(value, &v)) {
            error_set(&error, T4_E_CORRUPT, "a record is damaged");
            fail(&error);
        }
        if (slice_equal(ikey, buffer_slice(&last)))
            continue;
        buffer_clear(&last);
        buffer_append_slice(&last, ikey);
        if ((v.flags & VERSION_TOMBSTONE) || ikey.data[0] != SPACE_KEYS)
            continue;
        print_hex(slice_of(ikey.data + 1, ikey.len - 1));
        putchar(' ');
        print_hex(v.value);
        printf(" %" PRIu64 "\n", stamp);
    }
    if (status != T4_E_NOTFOUND)
        fail(&error);
    buffer_free(&scratch);
    buffer_free(&last);
}

/* Returns false if the word is not in the synopsis. */
static bool
read_word(const char *word, struct history_options *o, struct history_moment *m)
{
    if (strcmp(word, "first") == 0)
        o->from_oldest = true;
    else if (strncmp(word, "revision=", 9) == 0)
        m->revision = strtoll(word + 9, NULL, 10);
    else if (strncmp(word, "index=", 6) == 0)
        m->index = strtoull(word + 6, NULL, 10);
    else if (strncmp(word, "time=", 5) == 0)
        m->time_ms = strtoull(word + 5, NULL, 10);
    else
        return false;
    return true;
}

int
main(int argc, char **argv)
{
    const char *tmp = getenv("TMPDIR");
    struct object_options options = {.env = env_posix(),
                                     .plugin_dir = getenv("T4_PLUGIN_DIR")};
    struct objectlog_options log_options = {
        .env = env_posix(), .address = "", .timeout_ns = 20 * SECOND};
    struct history_options o = {.env = env_posix(), .tmp = tmp != NULL ? tmp : "/tmp"};
    struct history_moment moment = {0};
    const struct history_point *p;
    enum objectlog_found found;
    struct error error = {0};
    struct history *h;

    for (int i = 2; i < argc; i++)
        if (!read_word(argv[i], &o, &moment))
            argc = 0;
    if (argc < 2) {
        fputs("usage: store_state URL [first] [revision=N | index=N | time=MS]\n",
              stderr);
        return 2;
    }
    if (object_open(argv[1], &options, &log_options.store, &error) != T4_OK ||
        objectlog_open(&log_options, &o.log, &found, &error) != T4_OK ||
        history_open(&o, &moment, &h, &error) != T4_OK)
        fail(&error);
    p = history_point(h);
    printf("index %" PRIu64 " revision %" PRId64 " checkpoint %" PRIu64 "\n", p->index,
           p->revision, p->checkpoint);
    print_records(h);
    history_close(h);
    objectlog_close(o.log);
    object_close(log_options.store);
    return 0;
}
