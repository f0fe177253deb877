/*
 * extent.c - finds out how far a server's log once went, even if its copy cannot be used.
 *
 * Otherwise a damaged disk would look like one that is merely behind.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/file.h"
#include "base/memory.h"
#include "format/entry.h"
#include "recover/reseed/donor_int.h"

struct search {
    const struct subject *subject;
    struct log_extent extent;
};

static void
extend(struct log_extent *x, uint64_t term, uint64_t index)
{
    if (term > x->term || (term == x->term && index > x->index)) {
        x->term = term;
        x->index = index;
    }
}

static t4_status
extend_by_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct byte_reader r = reader_of(bytes);
    struct log_extent *x = arg;
    struct entry e;

    (void)error;
    if (!entry_decode_head(&r, &e))
        e = (struct entry){.term = x->term};
    extend(x, e.term, index);
    if (e.revision > x->revision)
        x->revision = e.revision;
    return T4_OK;
}

/* The entries up to `known` must have been in this log, or before its beginning. */
static void
search_log(struct search *s, const char *parent, const char *name, uint64_t known)
{
    struct wal_inspection found;
    char *dir = env_path(parent, name);
    t4_status status =
        wal_inspect_above(s->subject->donor->env, dir, known, extend_by_entry, NULL,
                          &s->extent, &found, &(struct error){0});

    /* A torn tail may be an acknowledged write whose sector has turned into zeros. */
    s->extent.is_uncertain |=
        status != T4_OK || found.damaged > 0 || found.is_torn || found.end < known;
    if (found.last_damaged > found.last_index)
        extend(&s->extent, found.term, found.last_damaged);
    mem_free(dir);
}

/* A start moves the damage out of the log, even if nobody can replace those entries. */
static void
search_remains(void *arg, const char *name)
{
    struct search *s = arg;

    if (strncmp(name, WAL_DAMAGED_PREFIX, strlen(WAL_DAMAGED_PREFIX)) == 0) {
        char *folder = env_path(s->subject->dir, name);

        s->extent.is_uncertain = true;
        search_log(s, folder, "wal", 0);
        mem_free(folder);
    } else if (strncmp(name, WAL_DIVERGED_PREFIX, strlen(WAL_DIVERGED_PREFIX)) == 0) {
        search_log(s, s->subject->dir, name, 0);
    } else if (strcmp(name, WAL_INCOMPLETE) == 0 || strcmp(name, WAL_NEW) == 0 ||
               strcmp(name, WAL_BEHIND) == 0) {
        s->extent.is_uncertain = true;
    }
}

static void
search_saved_directory(struct search *s)
{
    struct env *env = s->subject->donor->env;
    struct buffer path = {0};

    buffer_printf(&path, "%s" DAMAGED_SUFFIX "%c", s->subject->dir, '\0');
    if (env->stat(env->state, (char *)path.data, &(struct env_stat){0}, NULL) == T4_OK)
        search_log(s, (char *)path.data, "wal", 0);
    buffer_free(&path);
}

struct log_extent
extent_of(const struct subject *subject, const struct copy *c)
{
    const struct chain_floor *stored = &subject->identity.memory.place;
    struct env *env = subject->donor->env;
    struct search s = {subject,
                       {c->last_term, c->last_index, c->last_revision, c->is_damaged}};

    if (c->leads)
        return s.extent;
    search_log(&s, subject->dir, "wal", c->last_index);
    if (env->list(env->state, subject->dir, search_remains, &s, NULL) != T4_OK)
        s.extent.is_uncertain = true;
    if (subject->request->name[0] != '\0')
        search_saved_directory(&s);
    /* A server remembers a place in the store only once it has those entries. */
    s.extent.is_uncertain |= stored->last_index > c->last_index;
    if (stored->last_index > s.extent.index)
        extend(&s.extent, stored->term, stored->last_index);
    CHECK(s.extent.term >= c->last_term && s.extent.revision >= c->last_revision);
    return s.extent;
}
