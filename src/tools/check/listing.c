/*
 * listing.c - order, prefixes, paging and freshness of listings, and removing many
 * objects.
 *
 * Entry point: check_listing().  Runs on: the thread of the check; other threads write
 * the many objects.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/env/env.h"
#include "base/env/thread.h"
#include "base/memory.h"
#include "tools/check/check_int.h"

/* More than one of the pages of 1,000 that many stores use internally. */
#define MANY 1050
#define WRITERS 16

/* In bytewise order: '!' before '-' before '.' before '/' before '0' before 'A', 'a'. */
static const char *const names[] = {
    "list/!",       "list/-",     "list/0",       "list/00",    "list/1",     "list/10",
    "list/2",       "list/A",     "list/a!b",     "list/a-b",   "list/a.b",   "list/a/0",
    "list/a/b/c/d", "list/a/b/d", "list/a0",      "list/aa",    "list/ab",    "list/b/1",
    "list/b/2",     "list/c",     "list/d-2.1/x", "list/d.1/x", "list/z/z/z",
};
#define N_NAMES (sizeof names / sizeof names[0])

/*
 * A store that sorts folder by folder lists these after a/0.  That does not matter to t4, whose
 * folders never have a neighbour that continues their name with a byte below '/'.
 */
static bool
is_before_its_folder(const char *name)
{
    return strncmp(name, "list/a", 6) == 0 && name[6] < '/';
}

struct shelf {
    struct world *world;
    bool has_all; /* also the names of is_before_its_folder() */
};

/* Compares `got` with the listing that the contract demands. */
static bool
same_names(const struct shelf *s, const struct buffer *got, const char *prefix,
           const char *after, uint32_t max, const char *what)
{
    struct buffer want = {0};
    bool good;

    for (size_t i = 0; i < N_NAMES && max > 0; i++) {
        if ((!s->has_all && is_before_its_folder(names[i])) ||
            strncmp(names[i], prefix, strlen(prefix)) != 0 ||
            (after != NULL && strcmp(names[i], after) <= 0))
            continue;
        buffer_printf(&want, "%s\n", names[i]);
        max--;
    }
    good = slice_equal(buffer_slice(got), buffer_slice(&want));
    check_ok(s->world->check, good, "%s", what);
    if (!good)
        check_note(s->world->check, "got \"%.*s\", expected \"%.*s\"",
                   (int)(got->len < 700 ? got->len : 700), (const char *)got->data,
                   (int)(want.len < 700 ? want.len : 700), (const char *)want.data);
    buffer_free(&want);
    return good;
}

static bool
check_list(const struct shelf *s, const char *prefix, const char *after, uint32_t max,
           const char *what)
{
    struct buffer got = {0};
    struct answer a = {0};
    size_t n;
    bool good = world_list_names(s->world, &a, prefix, after, max, &got, &n) == T4_OK
                    ? same_names(s, &got, prefix, after, max, what)
                    : world_answer(s->world, &a, T4_OK, "%s", what);

    buffer_free(&got);
    return good;
}

static void
check_pages(const struct shelf *s, uint32_t size)
{
    struct buffer page = {0}, all = {0};
    char after[CHECK_KEY_MAX] = "";
    struct answer a = {0};
    bool good;
    size_t n;

    do {
        world_list_names(s->world, &a, "list/", after[0] != '\0' ? after : NULL, size,
                         &page, &n);
        good = a.status == T4_OK && n <= size && all.len < 65536;
        if (n > 0) {
            size_t start = page.len - 1;

            while (start > 0 && page.data[start - 1] != '\n')
                start--;
            snprintf(after, sizeof after, "%.*s", (int)(page.len - 1 - start),
                     (const char *)page.data + start);
        }
        buffer_append_slice(&all, buffer_slice(&page));
    } while (good && n == size);
    world_answer(s->world, &a, T4_OK, "pages of %u", size);
    same_names(s, &all, "list/", NULL, N_NAMES, "they have each object once");
    buffer_free(&page);
    buffer_free(&all);
}

/* Lists parts of the `n` objects. */
static void
check_parts(const struct shelf *s, uint32_t n)
{
    const uint32_t sizes[] = {1, 2, 3, 7, n - 1, n, n + 1};

    check_list(s, "list/a/b", NULL, 1000, "a prefix need not end with a '/'");
    check_list(s, "list/a", NULL, 1000,
               "it can match the beginning of names and folders");
    check_list(s, "list/c", NULL, 1000, "a prefix can be a whole key");
    check_list(s, "list/c/", NULL, 1000, "that key with a '/' after it matches nothing");
    check_list(s, "list/nothing", NULL, 1000, "a prefix without objects");
    for (size_t i = 0; i < sizeof sizes / sizeof sizes[0]; i++)
        check_pages(s, sizes[i]);
    check_list(s, "list/", "list/b0", 1000, "a listing after a key that does not exist");
    check_list(s, "list/", "list/a/b/c/d", 2, "a listing after a key in a subfolder");
    check_list(s, "list/", "list/a0", 1,
               "a listing after a key does not include that key");
    check_list(s, "list/b/", "list/a", 1000,
               "a listing after a key that sorts before the prefix");
    check_list(s, "list/b/", "list/c", 1000,
               "a listing after a key that sorts after the prefix");
    check_list(s, "list/", "list/z/z/z", 1000, "a listing after the last key");
}

/* Writes the names of one kind, in a mixed order.  Returns their number. */
static uint32_t
write_names(struct world *w, bool before_their_folder)
{
    struct answer a = {0};
    uint32_t n = 0;

    for (size_t i = 0; i < N_NAMES && a.status == T4_OK; i++) {
        const char *name = names[(i * 8 + 5) % N_NAMES];

        if (is_before_its_folder(name) != before_their_folder)
            continue;
        world_put(w, &a, name, "x");
        n++;
    }
    world_answer(w, &a, T4_OK, "%u objects are written", n);
    return n;
}

static void
check_order(struct world *w)
{
    struct shelf s = {.world = w};
    struct buffer got = {0};
    struct answer a = {0};
    uint32_t written;
    size_t n;

    world_answer(w, (world_list_names(w, &a, "list/", NULL, 100, &got, &n), &a), T4_OK,
                 "listing of an empty prefix");
    check_ok(w->check, n == 0, "it is empty");
    buffer_free(&got);
    written = write_names(w, false);
    check_list(&s, "list/", NULL, 1000, "it has all of them in bytewise order");
    check_parts(&s, written > 1 ? written : 2);

    w->check->at_stake = HARM_NONE;
    /* t4 never starts a listing after the name of a folder. */
    check_list(&s, "list/", "list/a", 1000, "a listing after the name of a folder");
    s.has_all = true;
    write_names(w, true);
    if (check_list(&s, "list/", NULL, 1000, "a-b is listed before a/b"))
        check_parts(&s, N_NAMES);
    for (size_t i = 0; i < N_NAMES;
         i++) /* later listings must not fail because of them */
        if (is_before_its_folder(names[i]))
            world_remove_one(w, &a, names[i]);
    w->check->at_stake = HARM_ALL;
}

struct found {
    struct t4_object_info info;
    unsigned times;
};

static t4_status
note_info(void *arg, struct t4_slice, const struct t4_object_info *info)
{
    struct found *f = arg;

    f->info = *info;
    f->times++;
    return T4_OK;
}

static t4_status
stop_at_once(void *arg, struct t4_slice, const struct t4_object_info *)
{
    ++*(unsigned *)arg;
    return T4_E_CORRUPT;
}

static void
check_fresh(struct world *w)
{
    uint8_t buffer[CHECK_KEY_MAX];
    struct t4_slice key = world_key(w, buffer, slice_str("fresh/object"));
    struct found found = {0};
    struct answer written = {0}, a = {0};
    struct t4_call call;
    unsigned calls = 0;
    size_t n;
    struct buffer got = {0};
    bool good = true;

    world_put(w, &a, "fresh/object", "1");
    world_put(w, &written, "fresh/object", "seven..");
    call = check_call(&a, posix_now_ns() + 60 * SECOND, NULL);
    a.status =
        w->ops->list(w->handle, &call, key, slice_of(NULL, 0), 10, note_info, &found);
    world_answer(w, &a, T4_OK, "listing of one object");
    check_ok(w->check, found.times == 1 && found.info.length == 7,
             "it has the new length");
    check_ok(w->check, check_same_tag(&found.info, &written.info),
             "and the tag of the last put");
    call = check_call(&a, posix_now_ns() + 60 * SECOND, NULL);
    a.status = w->ops->list(w->handle, &call, slice_str(w->prefix), slice_of(NULL, 0),
                            1000, stop_at_once, &calls);
    world_answer(w, &a, T4_E_CORRUPT, "a listing ends with the callback's error");
    check_ok(w->check, calls == 1, "and does not call the callback again");

    for (unsigned i = 0; i < w->check->options->rounds && good; i++) {
        good = world_put(w, &a, "fresh/come-and-go", "x") == T4_OK &&
               world_list_names(w, &a, "fresh/come", NULL, 10, &got, &n) == T4_OK &&
               n == 1 && world_remove_one(w, &a, "fresh/come-and-go") == T4_OK &&
               world_list_names(w, &a, "fresh/come", NULL, 10, &got, &n) == T4_OK &&
               n == 0;
    }
    check_ok(w->check, good, "a listing sees every earlier put and remove (%u rounds)",
             w->check->options->rounds);
    buffer_free(&got);
}

/* --- many objects ------------------------------------------------------------------- */

struct writer {
    struct world *world;
    struct thread thread;
    unsigned first;
    struct answer answer;
};

static void *
write_some(void *arg)
{
    struct writer *t = arg;
    char name[32];

    for (unsigned i = t->first; i < MANY && t->answer.status == T4_OK; i += WRITERS) {
        snprintf(name, sizeof name, "many/%06u", i);
        world_create(t->world, &t->answer, name, name);
    }
    return NULL;
}

static void
check_many(struct world *w)
{
    struct writer writers[WRITERS] = {0};
    struct buffer got = {0}, keys = {0};
    struct t4_slice *list = mem_alloc((MANY + 1) * sizeof *list);
    struct answer a = {0};
    struct t4_call call;
    bool good = true;
    char name[32];
    size_t n;

    for (unsigned i = 0; i < WRITERS; i++) {
        writers[i].world = w;
        writers[i].first = i;
        thread_start(&writers[i].thread, "check-writer", write_some, &writers[i]);
    }
    for (unsigned i = 0; i < WRITERS; i++) {
        thread_join(&writers[i].thread);
        if (writers[i].answer.status != T4_OK)
            a = writers[i].answer;
    }
    world_answer(w, &a, T4_OK, "%d objects are written by %d threads", MANY, WRITERS);
    world_answer(w, (world_list_names(w, &a, "many/", NULL, 5000, &got, &n), &a), T4_OK,
                 "one listing of all of them");
    for (unsigned i = 0; i < MANY && good; i++) {
        snprintf(name, sizeof name, "many/%06u\n", i);
        good = got.len >= (i + 1) * 12u && memcmp(got.data + i * 12, name, 12) == 0;
    }
    check_ok(w->check, good && n == MANY, "it has all of them in order (%zu)", n);
    world_list_names(w, &a, "many/", "many/000001", 1001, &got, &n);
    check_ok(w->check, n == 1001 && memcmp(got.data, "many/000002\n", 12) == 0,
             "a page of 1,001");

    buffer_reserve(&keys, MANY * 64);
    for (unsigned i = 0; i <= MANY; i++) { /* the last one does not exist */
        size_t start = keys.len;

        snprintf(name, sizeof name, "many/%06u", i);
        buffer_append(&keys, w->prefix, strlen(w->prefix));
        buffer_append(&keys, name, 11);
        list[i] = slice_of(keys.data + start, keys.len - start);
    }
    call = check_call(&a, posix_now_ns() + 60 * SECOND, NULL);
    a.status = w->ops->remove(w->handle, &call, list + 10, MANY - 9);
    world_answer(w, &a, T4_OK, "remove of %d keys in one call, one of them absent",
                 MANY - 9);
    world_list_names(w, &a, "many/", NULL, 5000, &got, &n);
    check_ok(w->check, a.status == T4_OK && n == 10, "the others remain (%zu)", n);
    mem_free(list);
    buffer_free(&keys);
    buffer_free(&got);
}

void
check_listing(struct world *w)
{
    check_order(w);
    check_fresh(w);
    check_many(w);
}
