/*
 * branches.c - encoding of `branches/latest` and `inherits`.
 *
 * Each has a count, followed by that many groups of lines.
 * sql-like-docs/internals/formats.md explains the lines.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/branches.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/assert.h"
#include "base/memory.h"
#include "format/servers.h"
#include "format/text.h"

#define FORMAT 1u
#define FORMAT_OUTSIDE 2u /* only for objects that concern an outside branch */
#define OUTSIDE_STATE "outside"
#define TWO_STEP_STATE "two-step"
#define KEPT_OUTSIDE_STATE "kept-outside"
#define LINE(form, name, type, member) TEXT_LINE(name, TEXT_##form, struct type, member)

void
branch_folder_key(char key[BRANCH_FOLDER_BYTES], struct branch_folder folder)
{
    key[0] = '\0';
    if (folder.id != 0)
        snprintf(key, BRANCH_FOLDER_BYTES,
                 BRANCHES_PREFIX "%016" PRIx64 "-%016" PRIx64 "/", folder.parent,
                 folder.id);
}

bool
branch_folder_parse(struct t4_slice key, struct branch_folder *out)
{
    char text[BRANCH_FOLDER_BYTES] = "", again[BRANCH_FOLDER_BYTES];
    const size_t n = BRANCH_FOLDER_BYTES - 2;

    if (key.len < n || (key.len > n && key.data[n] != '/'))
        return false;
    memcpy(text, key.data, n);
    if (sscanf(text, BRANCHES_PREFIX "%" SCNx64 "-%" SCNx64, &out->parent, &out->id) != 2)
        return false;
    branch_folder_key(again, *out);
    return strncmp(text, again, n) == 0;
}

struct t4_slice
branch_relative_key(struct t4_slice key)
{
    const size_t n = BRANCH_FOLDER_BYTES - 1;
    struct branch_folder folder;

    return key.len > n && branch_folder_parse(key, &folder)
               ? slice_of(key.data + n, key.len - n)
               : key;
}

static bool
is_store_key(struct t4_slice key)
{
    static const char *const names[] = {
        "wal/",          "log/",        "checkpoint/", "run/",      "sst/",
        BRANCHES_PREFIX, LOCK_KEY,      MANIFEST_KEY,  CLUSTER_KEY, SERVERS_KEY,
        MOVING_KEY,      RESTORING_KEY, ALIAS_KEY};

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        struct t4_slice name = slice_str(names[i]);

        if (name.data[name.len - 1] == '/' ? slice_has_prefix(key, name)
                                           : slice_equal(key, name))
            return true;
    }
    return false;
}

size_t
nested_store_prefix(struct t4_slice key)
{
    struct branch_folder folder;

    for (size_t i = branch_folder_parse(key, &folder) ? BRANCH_FOLDER_BYTES : 1;
         i < key.len; i++)
        if (key.data[i - 1] == '/' && is_store_key(slice_of(key.data + i, key.len - i)))
            return i;
    return 0;
}

/* --- the registry ------------------------------------------------------------------- */

static const char *const state_name[] = {"making", "ready", "promoted", "removing",
                                         "kept"};

static const struct text_line registry_lines[] = {
    LINE(NUMBER, "counter", registry, counter),
    LINE(DIGEST, "put-id", registry, put_id),
};
static const struct text_line branch_lines[] = {
    LINE(SENTENCE, "name", branch_line, name),
    LINE(ID, "id", branch_line, id),
    LINE(NUMBER, "revision", branch_line, revision),
    LINE(NUMBER, "created-ms", branch_line, created_ms),
    LINE(NUMBER, "until-ms", branch_line, until_ms),
    LINE(NUMBER, "base-term", branch_line, checkpoint.term),
    LINE(NUMBER, "base-index", branch_line, checkpoint.index),
    LINE(NUMBER, "base-revision", branch_line, checkpoint.revision),
    LINE(DIGEST, "base-hash", branch_line, checkpoint.sha256),
};

static bool
is_outside(const struct branch_line *line)
{
    return line->is_outside &&
           (line->state == BRANCH_READY || line->state == BRANCH_KEPT);
}

static bool
is_two_step(const struct branch_line *line)
{
    return line->may_be_outside && line->state == BRANCH_READY;
}

static const char *
state_word(const struct branch_line *line)
{
    if (is_two_step(line))
        return TWO_STEP_STATE;
    if (!is_outside(line))
        return state_name[line->state];
    return line->state == BRANCH_KEPT ? KEPT_OUTSIDE_STATE : OUTSIDE_STATE;
}

void
registry_encode(struct buffer *out, const struct registry *r)
{
    unsigned format = FORMAT;

    for (size_t i = 0; i < r->n; i++)
        if (is_outside(&r->line[i]) || is_two_step(&r->line[i]))
            format = FORMAT_OUTSIDE;
    text_begin(out, "t4-branches", format);
    TEXT_LINES(out, registry_lines, r);
    text_u64(out, "lines", r->n);
    for (size_t i = 0; i < r->n; i++) {
        text_string(out, "state", state_word(&r->line[i]));
        TEXT_LINES(out, branch_lines, &r->line[i]);
    }
    text_end(out);
}

static void
read_state(struct text_reader *reader, struct branch_line *line)
{
    char word[16] = "";

    text_read_string(reader, "state", word, sizeof word);
    for (line->state = BRANCH_MAKING; line->state <= BRANCH_KEPT; line->state++)
        if (strcmp(word, state_name[line->state]) == 0)
            return;
    line->state = strcmp(word, KEPT_OUTSIDE_STATE) == 0 ? BRANCH_KEPT : BRANCH_READY;
    line->is_outside = line->state == BRANCH_KEPT || strcmp(word, OUTSIDE_STATE) == 0;
    line->may_be_outside = strcmp(word, TWO_STEP_STATE) == 0;
    reader->bad |= !line->is_outside && !line->may_be_outside;
}

t4_status
registry_decode(struct t4_slice text, struct registry *r)
{
    struct text_reader reader;
    unsigned format;

    registry_free(r);
    text_open(&reader, text, "t4-branches", &format);
    TEXT_READ_LINES(&reader, registry_lines, r);
    for (uint64_t n = text_read_u64(&reader, "lines"); n > 0 && !reader.bad; n--) {
        struct branch_line line = {.id = 0};

        read_state(&reader, &line);
        TEXT_READ_LINES(&reader, branch_lines, &line);
        reader.bad |= line.id == 0; /* that would be main */
        registry_add(r, &line);
    }
    return text_verdict(&reader, format, FORMAT_OUTSIDE);
}

void
registry_free(struct registry *r)
{
    mem_free(r->line);
    *r = (struct registry){0};
}

struct branch_line *
registry_find(const struct registry *r, uint64_t id)
{
    for (size_t i = 0; i < r->n; i++)
        if (r->line[i].id == id)
            return &r->line[i];
    return NULL;
}

struct branch_line *
registry_find_name(const struct registry *r, struct t4_slice name)
{
    for (size_t i = 0; i < r->n && name.len > 0; i++)
        if (slice_equal(slice_str(r->line[i].name), name))
            return &r->line[i];
    return NULL;
}

struct branch_line *
registry_kept_line(const struct registry *r)
{
    for (size_t i = 0; i < r->n; i++)
        if (r->line[i].state == BRANCH_KEPT)
            return &r->line[i];
    return NULL;
}

void
registry_add(struct registry *r, const struct branch_line *line)
{
    r->line = mem_realloc(r->line, (r->n + 1) * sizeof *r->line);
    r->line[r->n++] = *line;
}

void
registry_remove(struct registry *r, struct branch_line *line)
{
    *line = r->line[--r->n];
}

size_t
registry_names(const struct registry *r, char *out, size_t size)
{
    size_t n = 0, used = 0;

    out[0] = '\0';
    for (size_t i = 0; i < r->n; i++) {
        if (r->line[i].name[0] == '\0')
            continue;
        if (used < size)
            used += (size_t)snprintf(out + used, size - used, "%s%s", n > 0 ? ", " : "",
                                     r->line[i].name);
        n++;
    }
    if (used >= size)
        memcpy(out + size - sizeof "...", "...", sizeof "...");
    return n;
}

/* --- hosting ------------------------------------------------------------------------ */

bool
lock_is_hosted(const struct lock_object *l)
{
    size_t n = strlen(l->address), suffix = strlen(HOSTED_SUFFIX);

    return !l->released && l->move == MOVE_NONE && n >= suffix &&
           strcmp(l->address + n - suffix, HOSTED_SUFFIX) == 0;
}

bool
lock_is_half_taken(const struct lock_object *l)
{
    return !l->released && l->move == MOVE_NONE && l->rule == RULE_LOCAL &&
           l->n_members == 0 && strcmp(l->address, TEMPORARY_HOLDER) == 0;
}

void
hosted_branch_copy(struct hosted_branch *to, const struct hosted_branch *from)
{
    *to = *from;
    to->name = mem_strdup(from->name);
    to->listen = mem_strdup(from->listen != NULL ? from->listen : "");
    to->certificate_names =
        mem_strdup(from->certificate_names != NULL ? from->certificate_names : "");
}

void
hosted_branch_free(struct hosted_branch *b)
{
    mem_free(b->name);
    mem_free(b->listen);
    mem_free(b->certificate_names);
}

void
hosted_list_encode(struct buffer *out, const struct hosted_list *l)
{
    text_begin(out, "t4-endpoints", FORMAT);
    text_u64(out, "lines", l->n);
    for (const struct hosted_branch *b = l->line; l->n > 0 && b < l->line + l->n; b++) {
        text_string(out, "name", b->name);
        text_hex(out, "parent", b->folder.parent);
        text_hex(out, "id", b->folder.id);
        text_u64(out, "until-ms", b->until_ms);
        text_string(out, "listen", b->listen);
        text_string(out, "certificate-names", b->certificate_names);
    }
    text_end(out);
}

t4_status
hosted_list_decode(struct t4_slice text, struct hosted_list *l)
{
    struct text_reader reader;
    unsigned format;

    hosted_list_free(l);
    text_open(&reader, text, "t4-endpoints", &format);
    for (uint64_t n = text_read_u64(&reader, "lines"); n > 0 && !reader.bad; n--) {
        char name[HOSTED_NAME_BYTES] = "";
        char listen[HOSTED_LIST_BYTES] = "", names[HOSTED_LIST_BYTES] = "";
        struct hosted_branch b = {
            .name = name, .listen = listen, .certificate_names = names};

        text_read_string(&reader, "name", name, sizeof name);
        b.folder.parent = text_read_hex(&reader, "parent");
        b.folder.id = text_read_hex(&reader, "id");
        b.until_ms = text_read_u64(&reader, "until-ms");
        text_read_string(&reader, "listen", listen, sizeof listen);
        text_read_string(&reader, "certificate-names", names, sizeof names);
        reader.bad |= b.folder.id == 0 || name[0] == '\0'; /* that would be main */
        if (!reader.bad)
            hosted_list_add(l, &b);
    }
    return text_verdict(&reader, format, FORMAT);
}

void
hosted_list_free(struct hosted_list *l)
{
    for (size_t i = 0; i < l->n; i++)
        hosted_branch_free(&l->line[i]);
    mem_free(l->line);
    *l = (struct hosted_list){0};
}

struct hosted_branch *
hosted_list_find(const struct hosted_list *l, uint64_t id)
{
    for (size_t i = 0; i < l->n; i++)
        if (l->line[i].folder.id == id)
            return &l->line[i];
    return NULL;
}

void
hosted_list_add(struct hosted_list *l, const struct hosted_branch *b)
{
    l->line = mem_realloc(l->line, (l->n + 1) * sizeof *l->line);
    hosted_branch_copy(&l->line[l->n++], b);
}

bool
hosted_list_remove(struct hosted_list *l, uint64_t id)
{
    struct hosted_branch *b = hosted_list_find(l, id);

    if (b == NULL)
        return false;
    hosted_branch_free(b);
    memmove(b, b + 1, (size_t)(l->line + --l->n - b) * sizeof *b);
    return true;
}

/* --- the trail ---------------------------------------------------------------------- */

static const struct text_line trail_lines[] = {
    LINE(ID, "parent", trail_step, owner.parent),
    LINE(ID, "id", trail_step, owner.id),
    LINE(NUMBER, "counter", trail_step, counter),
    LINE(ID, "child", trail_step, child),
};

void
trail_encode(struct buffer *out, const struct buffer *trail)
{
    const struct trail_step *step = (const void *)trail->data;
    size_t n = trail->len / sizeof *step;

    ASSERT(trail->len % sizeof *step == 0);
    text_begin(out, "t4-trail", FORMAT);
    text_u64(out, "forks", n);
    for (size_t i = 0; i < n; i++)
        TEXT_LINES(out, trail_lines, &step[i]);
    text_end(out);
}

t4_status
trail_decode(struct t4_slice text, struct buffer *trail)
{
    struct text_reader reader;
    unsigned format;

    buffer_clear(trail);
    text_open(&reader, text, "t4-trail", &format);
    for (uint64_t n = text_read_u64(&reader, "forks"); n > 0 && !reader.bad; n--) {
        struct trail_step step = {.counter = 0};

        TEXT_READ_LINES(&reader, trail_lines, &step);
        buffer_append(trail, &step, sizeof step);
    }
    return text_verdict(&reader, format, FORMAT);
}

/* --- the ancestry ------------------------------------------------------------------- */

static const struct text_line step_lines[] = {
    LINE(SENTENCE, "name", ancestry_step, name),
    LINE(ID, "id", ancestry_step, id),
    LINE(NUMBER, "term", ancestry_step, term),
};

void
ancestry_encode(struct buffer *out, const struct ancestry *parent,
                const struct ancestry_step *child)
{
    text_begin(out, "t4-inherits", FORMAT);
    text_u64(out, "forks", parent->n + 1);
    for (size_t i = 0; i < parent->n; i++)
        TEXT_LINES(out, step_lines, &parent->step[i]);
    TEXT_LINES(out, step_lines, child);
    text_end(out);
}

void
ancestry_encode_outside(struct buffer *out, const struct ancestry *a)
{
    ASSERT(a->n > 0 && a->parent_url != NULL);
    text_begin(out, "t4-inherits", FORMAT_OUTSIDE);
    text_string(out, "parent-store", a->parent_url);
    text_u64(out, "forks", a->n);
    for (size_t i = 0; i < a->n; i++)
        TEXT_LINES(out, step_lines, &a->step[i]);
    text_end(out);
}

t4_status
ancestry_decode(struct t4_slice text, struct ancestry *a)
{
    struct text_reader reader;
    struct buffer name = {0};
    unsigned format;

    *a = (struct ancestry){0};
    text_open(&reader, text, "t4-inherits", &format);
    if (format == FORMAT_OUTSIDE) {
        a->parent_url = mem_alloc(LOCATION_BYTES);
        text_read_string(&reader, "parent-store", a->parent_url, LOCATION_BYTES);
        /* Only the operator may give a plugin parameters, such as another host. */
        reader.bad |= strchr(a->parent_url, '?') != NULL;
        for (const char *c = a->parent_url; *c != '\0'; c++) /* commands print it */
            reader.bad |= (unsigned char)*c < ' ' || *c == 0x7f;
    }
    for (uint64_t n = text_read_u64(&reader, "forks"); n > 0 && !reader.bad; n--) {
        struct ancestry_step step = {.id = 0};

        TEXT_READ_LINES(&reader, step_lines, &step);
        reader.bad |= step.term <= ancestry_inherited(a);
        a->step = mem_realloc(a->step, (a->n + 1) * sizeof step);
        a->step[a->n++] = step;
        buffer_append_slice(&name, slice_str(step.name));
        buffer_append_u8(&name, n > 1 ? '/' : '\0');
    }
    a->name = (char *)name.data;
    reader.bad |= a->n == 0;
    return text_verdict(&reader, format, FORMAT_OUTSIDE);
}

void
ancestry_free(struct ancestry *a)
{
    mem_free(a->step);
    mem_free(a->name);
    mem_free(a->parent_url);
    *a = (struct ancestry){0};
}

struct branch_folder
ancestry_owner(const struct ancestry *a, uint64_t term)
{
    struct branch_folder owner = {0, 0};

    for (size_t i = 0; i < a->n && term > a->step[i].term; i++)
        owner = (struct branch_folder){owner.id, a->step[i].id};
    return owner;
}
