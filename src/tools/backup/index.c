/*
 * index.c - the object that lists the databases of one backup.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/array.h"
#include "format/text.h"
#include "tools/backup/backup_int.h"

#define KIND "t4-backup"
#define FORMAT 1
#define PREFIX "backups/"
#define KEY_BYTES 32
#define LINE(form, name, type, member)                                                   \
    TEXT_LINE(name, TEXT_##form, struct backup_##type, member)

static const struct text_line index_lines[] = {
    LINE(NUMBER, "number", index, number),   LINE(NUMBER, "time-ms", index, time_ms),
    LINE(ID, "lineage", index, lineage),     LINE(NUMBER, "full", index, is_full),
    LINE(DIGEST, "records", index, records),
};
static const struct text_line entry_lines[] = {
    LINE(SENTENCE, "name", entry, name),
    LINE(ID, "id", entry, id),
    LINE(SENTENCE, "seal-key", entry, seal_key),
    LINE(NUMBER, "dropped", entry, is_dropped),
    LINE(NUMBER, "saved-in", entry, saved_in),
    LINE(NUMBER, "copy", entry, copy),
    LINE(NUMBER, "branches", entry, branches),
    LINE(NUMBER, "revision", entry, revision),
    LINE(NUMBER, "highest-revision", entry, highest_revision),
    LINE(DIGEST, "image", entry, image),
    LINE(DIGEST, "stamp", entry, stamp),
};

void
backup_index_encode(struct buffer *out, const struct backup_index *x)
{
    text_begin(out, KIND, FORMAT);
    TEXT_LINES(out, index_lines, x);
    text_u64(out, "databases", x->n);
    for (size_t i = 0; i < x->n; i++)
        TEXT_LINES(out, entry_lines, &x->at[i]);
    text_end(out);
}

t4_status
backup_index_decode(struct t4_slice text, struct backup_index *out)
{
    struct text_reader r;
    unsigned format = 0;
    uint64_t n;

    backup_index_free(out);
    if (!text_open(&r, text, KIND, &format))
        return T4_E_CORRUPT;
    TEXT_READ_LINES(&r, index_lines, out);
    n = text_read_u64(&r, "databases");
    r.bad |= n == 0 || n > text.len / (4 * HASH_BYTES);
    if (!r.bad)
        out->at = mem_zalloc(n * sizeof *out->at);
    for (struct backup_entry *e = out->at; !r.bad && out->n < n; e++) {
        TEXT_READ_LINES(&r, entry_lines, e);
        r.bad |= out->n++ == 0 ? e->id != 0 : e->id < e[-1].id;
    }
    return text_verdict(&r, format, FORMAT);
}

void
backup_index_free(struct backup_index *x)
{
    mem_free(x->at);
    *x = (struct backup_index){0};
}

void
backup_index_sort(struct backup_index *x)
{
    qsort(x->at, x->n, sizeof *x->at, u64_order);
}

const struct backup_entry *
backup_index_find(const struct backup_index *x, uint64_t id)
{
    return x->n > 0 ? bsearch(&id, x->at, x->n, sizeof *x->at, u64_order) : NULL;
}

/* --- in the store ------------------------------------------------------------------- */

static struct t4_slice
index_key(char key[KEY_BYTES], uint64_t number)
{
    snprintf(key, KEY_BYTES, PREFIX "%010" PRIu64, number);
    return slice_str(number > 0 ? key : "unfinished");
}

t4_status
backup_read_index(struct backup *b, uint64_t number, struct backup_index *out,
                  struct error *error)
{
    struct buffer text = {0};
    char key[KEY_BYTES];
    t4_status status = copier_get(b->requests, b->indexes, index_key(key, number),
                                  STORE_OBJECT_MAX, &text, error);

    if (status == T4_OK &&
        (status = backup_index_decode(buffer_slice(&text), out)) != T4_OK)
        error_set(error, status, "%s",
                  status == T4_E_CORRUPT ? "its index is damaged"
                                         : "a newer version of t4 wrote it");
    if (status == T4_E_NOTFOUND)
        error_set(error, status, "it does not exist");
    buffer_free(&text);
    if (status == T4_OK)
        return T4_OK;
    backup_index_free(out);
    if (error->hint[0] == '\0')
        error_hint(error, "t4 backup list shows the backups, and --number chooses one");
    return error_wrap(error, "cannot read backup %" PRIu64, number);
}

t4_status
backup_write_index(struct backup *b, uint64_t number, struct error *error)
{
    struct buffer text = {0};
    char room[KEY_BYTES];
    struct t4_slice key = index_key(room, number);
    t4_status status;

    mutex_lock(&b->lock);
    backup_index_encode(&text, &b->index);
    mutex_unlock(&b->lock);
    status = number > 0
                 ? copier_create(b->requests, key, buffer_slice(&text), false, error)
                 : copier_replace(b->requests, key, buffer_slice(&text), error);
    buffer_free(&text);
    if (status != T4_E_PRECONDITION)
        return status;
    error_set(error, status, "another command has saved backup %" PRIu64 " meanwhile",
              number);
    return error_hint(error, "run this one again");
}

/* A listing may be short or fail on a damaged object, so the next numbers are asked for too (I8). */
t4_status
backup_find_last(struct backup *b, uint64_t *last, struct error *error)
{
    struct object_cursor l = {.store = b->indexes, .prefix = slice_str(PREFIX)};
    struct buffer text = {0};
    char key[KEY_BYTES];
    t4_status status;

    *last = 0;
    while ((status = copier_list_next(b->requests, &l, error)) == T4_OK && !l.has_ended) {
        uint64_t number;

        snprintf(key, sizeof key, "%.*s", (int)l.key.len, (const char *)l.key.data);
        number = strtoull(key + strlen(PREFIX), NULL, 10);
        if (slice_equal(index_key(key, number), buffer_slice(&l.key)))
            *last = number;
    }
    while (status == T4_OK || status == T4_E_CORRUPT) {
        status = copier_get(b->requests, b->indexes, index_key(key, *last + 1),
                            STORE_OBJECT_MAX, &text, error);
        *last += status != T4_E_NOTFOUND;
    }
    object_cursor_free(&l);
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Tells a refusal for want of an old seal key from one for want of credentials. */
static bool
has_old_key(struct backup *b, uint64_t number)
{
    char key[KEY_BYTES], its[SEAL_ID_BYTES], current[SEAL_ID_BYTES];
    struct error ignored = {0};

    index_key(key, number);
    return seal_covers(b->options.url) &&
           seal_key_of(b->indexes, key, its, &ignored) == T4_OK &&
           seal_key_of(b->indexes, "", current, &ignored) == T4_OK &&
           strcmp(its, current) != 0;
}

t4_status
backup_read_newest(struct backup *b, struct backup_index *out, uint64_t *last,
                   struct error *error)
{
    t4_status status = backup_find_last(b, last, error);

    for (uint64_t number = *last; status == T4_OK && number > 0 && out->n == 0;
         number--) {
        status = backup_read_index(b, number, out, error);
        if (status == T4_E_DENIED && has_old_key(b, number)) {
            error_wrap(error, "copying everything again");
            error->status = T4_OK;
            backup_tell(b, NULL, error);
            return T4_OK;
        }
        if (status == T4_E_CORRUPT || status == T4_E_NOTFOUND)
            status = T4_OK;
    }
    return status;
}

static t4_status
choose_number(struct backup *b, uint64_t *number, struct error *error)
{
    t4_status status =
        (*number = b->options.number) == 0 ? backup_find_last(b, number, error) : T4_OK;

    if (status != T4_OK || *number > 0)
        return status;
    error_set(error, T4_E_NOTFOUND, "%.*s has no finished backup",
              (int)strcspn(b->options.url, "?"), b->options.url);
    return error_hint(error, "check the URL, or run t4 backup save");
}

t4_status
backup_load(struct backup *b, struct error *error)
{
    struct backup_pair catalog = {.backup = b};
    uint64_t number;
    t4_status status = choose_number(b, &number, error);

    if (status == T4_OK)
        status = backup_read_index(b, number, &b->index, error);
    if (status == T4_OK)
        status = pair_open_copy(&catalog, b->index.at, error);
    if (status == T4_OK)
        status =
            backup_get_state(b, catalog.copy, b->index.records, &b->records.bytes, error);
    if (status == T4_OK)
        stored_records_parse(&b->records, b->options.set);
    pair_close(&catalog);
    return status;
}

t4_status
backup_list(struct backup *b, void (*fn)(void *arg, const struct backup_index *x),
            struct error *error)
{
    bool is_one = b->options.number > 0;
    uint64_t last;
    t4_status status = choose_number(b, &last, error);

    for (uint64_t number = is_one ? last : 1; status == T4_OK && number <= last;
         number++) {
        if ((status = backup_read_index(b, number, &b->index, error)) == T4_OK) {
            fn(b->options.arg, &b->index);
        } else if (!is_one && (status == T4_E_CORRUPT || status == T4_E_NOTFOUND ||
                               (status == T4_E_DENIED && has_old_key(b, number)))) {
            backup_tell(b, NULL, error);
            status = T4_OK;
        }
    }
    return status;
}
