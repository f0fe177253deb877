/*
 * answers.c - lost and late answers: do the protocol's retries work with this store?
 *
 * The store is opened again with the wrapper "fault" around it.  The wrapper loses
 * answers, refuses requests and carries them out late, as its control file says.  The
 * tests check the pair of both.  A put whose answer was lost can be repeated and then
 * read.  A request that arrives late finds that its condition no longer holds.  No
 * request gets past a refusal.
 *
 * Entry point: check_answers().  Runs on: the thread of the check.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/memory.h"
#include "tools/check/check_int.h"

struct faulty {
    struct world world;
    char control[64];
};

/* Replaces the whole control file at once: a call reads the old one or the new one. */
static void
say(struct faulty *f, const char *lines)
{
    char next[80];
    FILE *out;

    snprintf(next, sizeof next, "%s.new", f->control);
    out = fopen(next, "w");
    if (out == NULL || fputs(lines, out) < 0 || fclose(out) != 0 ||
        rename(next, f->control) != 0)
        check_ok(f->world.check, false, "the control file %s can be written", f->control);
}

/*
 * --- what the store does with such answers -------------------------------------------
 */

static void
check_before(struct faulty *f)
{
    struct world *w = &f->world;
    struct answer a = {0};

    say(f, "fail put * 1 before\n");
    world_answer(w, (world_create(w, &a, "before", "1"), &a), T4_E_UNAVAILABLE,
                 "a put that fails before its effect");
    world_answer(w, (world_head(w, &a, "before"), &a), T4_E_NOTFOUND, "it had no effect");
    world_answer(w, (world_create(w, &a, "before", "1"), &a), T4_OK,
                 "and it can be repeated");
    say(f, "fail put * 1 busy\n");
    world_answer(w, (world_create(w, &a, "busy", "1"), &a), T4_E_BUSY,
                 "a put that is throttled");
    world_answer(w, (world_create(w, &a, "busy", "1"), &a), T4_OK, "it can be repeated");
    say(f, "");
}

static void
check_after(struct faulty *f)
{
    struct world *w = &f->world;
    struct answer a = {0}, first = {0};

    say(f, "fail put * 1 after\n");
    world_answer(w, (world_create(w, &a, "after", "mine"), &a), T4_E_UNKNOWN,
                 "a create-if-absent whose answer is lost");
    world_answer(w, (world_create(w, &a, "after", "mine"), &a), T4_E_PRECONDITION,
                 "repeated, it finds the object");
    world_body(w, "after", "mine", "and reads its own bytes");

    world_answer(w, (world_put(w, &first, "after-match", "one"), &first), T4_OK,
                 "an object");
    say(f, "fail put * 1 after #2\n");
    world_answer(w, (world_replace(w, &a, "after-match", "two", &first.info), &a),
                 T4_E_UNKNOWN, "an if-match whose answer is lost");
    world_answer(w, (world_replace(w, &a, "after-match", "two", &first.info), &a),
                 T4_E_PRECONDITION, "repeated, it finds that the tag is stale");
    world_body(w, "after-match", "two", "and reads its own bytes");

    say(f, "fail put * 1 lost\n");
    world_answer(w, (world_create(w, &a, "lost", "1"), &a), T4_E_UNKNOWN,
                 "a put that is lost");
    world_answer(w, (world_head(w, &a, "lost"), &a), T4_E_NOTFOUND, "it had no effect");
    world_answer(w, (world_create(w, &a, "lost", "1"), &a), T4_OK,
                 "and it can be repeated");
    say(f, "");
}

/* The wrapper releases the late request when the line "hold late *" disappears. */
static void
check_late(struct faulty *f)
{
    struct world *w = &f->world;
    struct answer a = {0}, first = {0};

    say(f, "hold late *\nfail put * 1 late 0\n");
    world_answer(w, (world_create(w, &a, "late-create", "late"), &a), T4_E_UNKNOWN,
                 "a create-if-absent that is delayed");
    world_answer(w, (world_create(w, &a, "late-create", "early"), &a), T4_OK,
                 "another one overtakes it");
    say(f, "drain late\n");
    world_answer(w, (world_head(w, &a, "late-create"), &a), T4_OK,
                 "the delayed one arrives");
    world_body(w, "late-create", "early", "and changes nothing");

    say(f, "");
    world_answer(w, (world_put(w, &first, "late-match", "one"), &first), T4_OK,
                 "an object");
    say(f, "hold late *\nfail put * 1 late 0\n");
    world_answer(w, (world_replace(w, &a, "late-match", "late", &first.info), &a),
                 T4_E_UNKNOWN, "an if-match that is delayed");
    world_answer(w, (world_replace(w, &a, "late-match", "two", &first.info), &a), T4_OK,
                 "another one overtakes it");
    say(f, "drain late\n");
    world_answer(w, (world_head(w, &a, "late-match"), &a), T4_OK,
                 "the delayed one arrives");
    world_body(w, "late-match", "two", "and changes nothing");
    say(f, "");
}

static void
check_refusals(struct faulty *f)
{
    struct world *w = &f->world;
    struct answer a = {0}, plain = {0};

    world_answer(w, (world_put(w, &plain, "refuse", "1"), &plain), T4_OK, "an object");
    say(f, "readonly\n");
    world_answer(w, (world_put(w, &a, "refuse", "2"), &a), T4_E_DENIED,
                 "a put to a bucket that is read-only");
    world_body(w, "refuse", "1", "its objects can be read");
    say(f, "outage\n");
    world_answer(w, (world_get(w, &a, "refuse"), &a), T4_E_UNAVAILABLE, "an outage");
    say(f, "full\n");
    world_answer(w, (world_put(w, &a, "refuse", "2"), &a), T4_E_NOSPACE,
                 "a put when the quota is used up");
    say(f, "throttle\n");
    world_answer(w, (world_get(w, &a, "refuse"), &a), T4_E_BUSY, "throttling");
    say(f, "skew 86400000\n");
    world_answer(w, (world_head(w, &a, "refuse"), &a), T4_OK,
                 "a store whose clock is a day ahead");
    if (plain.info.date_ms != 0)
        check_ok(w->check,
                 a.info.date_ms - plain.info.date_ms >= 86400000 &&
                     a.info.date_ms - plain.info.date_ms < 86400000 + 3600000,
                 "its answers show that clock");
    say(f, "");
    world_body(w, "refuse", "1", "none of these requests changed the object");
    check_answer_free(&a);
}

/* --- opening ------------------------------------------------------------------------ */

/* Returns why the wrapper cannot be put around the store, or NULL if it can. */
static const char *
obstacle(struct check *c, const char *url)
{
    const struct check_options *o = c->options;
    struct plugin *p;

    for (size_t i = 0; i < o->n_settings; i++)
        if (strncmp(o->settings[i].name, "fault.", 6) == 0)
            return "settings of fault are given";
    if (strstr(url, "fault+") != NULL)
        return NULL;
    if (plugin_load(o->plugin_dir, "fault", NULL, 0, &p, NULL) != T4_OK &&
        plugin_load(NULL, "fault", NULL, 0, &p, NULL) != T4_OK)
        return "there is no plugin fault";
    plugin_unload(p);
    return NULL;
}

void
check_answers(struct check *c, const char *url)
{
    const char *why = obstacle(c, url),
               *wrap = strstr(url, "fault+") != NULL ? "" : "fault+";
    struct check_options options = *c->options;
    struct plugin_setting *settings;
    char *wrapped;
    struct faulty f = {0};
    struct check own;
    int fd;

    if (why != NULL) {
        check_skip(c, "lost and late answers", why);
        return;
    }
    snprintf(f.control, sizeof f.control, "/tmp/t4-check-XXXXXX");
    fd = mkstemp(f.control);
    if (!check_ok(c, fd >= 0, "a control file in /tmp"))
        return;
    close(fd);
    settings = mem_alloc((options.n_settings + 1) * sizeof *settings);
    if (options.n_settings > 0)
        memcpy(settings, options.settings, options.n_settings * sizeof *settings);
    settings[options.n_settings++] = (struct plugin_setting){"fault.control", f.control};
    options.settings = settings;
    wrapped = mem_alloc(strlen(url) + 16);
    sprintf(wrapped, "%s%s", wrap, url);

    own = *c;
    own.options = &options;
    if (world_open(&f.world, &own, wrapped)) {
        if (object_url_names(url, "s3",
                             2)) /* this client must learn the form of tags too */
            (void)object_probe(f.world.store, slice_str(f.world.prefix), nullptr);
        check_before(&f);
        check_after(&f);
        check_late(&f);
        check_refusals(&f);
        check_ok(&own, world_clear(&f.world), "the objects of this part can be removed");
        world_close(&f.world);
    }
    own.options = c->options;
    *c = own;
    unlink(f.control);
    mem_free(settings);
    mem_free(wrapped);
}
