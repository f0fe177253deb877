/*
 * repair_test.c - the scrub finds each object that the store loses, and the checkpointer puts
 * it back, or gives up as little history as it can.
 *
 * The test runs the steps of both itself, and moves their clock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "base/log.h"
#include "checkpoint_bed.h"
#include "data/checkpoint/aside.h"
#include "data/scrub/scrub.h"
#include "log/objectlog/damage.h"
#include "log/wal/wal.h"
#include "spy_store.h"

#define SLOT(nn) "wal/000000000000000000" nn
#define WAIT_NS (20 * MINUTE) /* before history is given up */

/* --- the clock ---------------------------------------------------------------------- */

static struct env env;
static _Atomic uint64_t skipped_ns;

static uint64_t
boot_ns(void *state)
{
    return env_posix()->boot_ns(state) + skipped_ns;
}

/* --- a leader with some history ----------------------------------------------------- */

struct site {
    char name[16], harmed[SCRUB_KEY_BYTES];
    struct log_model model;
    struct lead lead;
    struct wal *wal;
    _Atomic uint64_t end_slot, spent_until_ns;
    uint64_t engine_index, remembered;
    unsigned bases, suspicions;
    bool uploads_stall;
};

static struct error error;

static void
succeeds(t4_status status)
{
    if (status != T4_OK)
        fail_msg("%s (%s)", error.message, error.hint);
}

static bool
begins(const char *key, const char *prefix)
{
    return strncmp(key, prefix, strlen(prefix)) == 0;
}

static const struct manifest_object *
manifest(const struct site *s)
{
    return objectlog_manifest(s->lead.checkpointer->log);
}

static void
take_term(struct site *s)
{
    struct checkpoint_mark first;

    succeeds(lead_take(&s->lead, &error));
    first = checkpointer_newest_mark(s->lead.checkpointer);
    checkpointer_mark(s->lead.checkpointer, &first);
}

/* Unlike lead_upload(), it sets `committed` as a server does, so a repair can guess that. */
static void
write_segment(struct site *s)
{
    struct log_model *m = &s->model;
    struct lead *l = &s->lead;
    struct checkpoint_mark mark = {.index = m->n + 2};
    struct wal_group group = {0};
    struct buffer raw = {0};
    char key[24];

    while (m->n < mark.index) {
        snprintf(key, sizeof key, "k%05u", (unsigned)m->n);
        log_model_put(m, key, "value");
        wal_group_add(&group, m->n, m->revision[m->n - 1],
                      buffer_slice(&m->entry[m->n - 1]));
        segment_entry_append(&raw, buffer_slice(&m->entry[m->n - 1]));
    }
    assert_int_equal(wal_reserve(s->wal, group.frames.len, false), T4_OK);
    succeeds(wal_write(s->wal, &group, &error));
    succeeds(wal_sync(s->wal, &(uint64_t){0}, &error));
    succeeds(objectlog_append(l->chain, l->uploaded + 1, m->n, l->uploaded,
                              buffer_slice(&raw), &error));
    l->uploaded = m->n;
    mark.bytes = raw.len;
    objectlog_place(l->chain, &mark.place);
    checkpointer_mark(l->checkpointer, &mark);
    s->end_slot = mark.place.next_slot;
    wal_group_free(&group);
    buffer_free(&raw);
}

static void
write_segments(struct site *s, unsigned n, unsigned then)
{
    while (n-- > 0)
        write_segment(s);
    lead_do(&s->lead, then);
}

static void
seal(struct lead *l, const char *name)
{
    char keys[SCRATCH_ROOM + 32], url[SCRATCH_ROOM + 64];
    struct plugin_setting settings[] = {{"fault.control", l->control},
                                        {"seal.key_file", keys}};
    int fd;

    snprintf(keys, sizeof keys, "%s/%s.keys", lead_folder(), name);
    fd = open(keys, O_WRONLY | O_CREAT, 0600);
    assert_true(dprintf(fd, "one:%064x\n", 0x1a2b3c4d) > 0);
    close(fd);
    snprintf(url, sizeof url, "seal+fault+file://%s/%s", lead_folder(), name);
    object_close(l->store);
    succeeds(object_open(url,
                         &(struct object_options){.env = env_posix(),
                                                  .plugin_dir = build_folder("plugins"),
                                                  .settings = settings,
                                                  .n_settings = 2},
                         &l->store, &error));
    l->options.store = l->check.store = l->store;
}

static t4_status
read_engine(void *site, engine_state_fn *fn, void *arg, struct error *e)
{
    struct site *s = site;
    struct checkpoint_seed state = {.index = s->engine_index,
                                    .revision = s->model.revision[s->engine_index - 1]};
    struct records records = {0};
    struct array_source array;
    t4_status status;

    s->bases++;
    log_model_state(&s->model, state.index, &records);
    status = fn(arg, &state, array_source(&array, &records), e);
    records_free(&records);
    return status;
}

static void
advance(void *site, uint64_t index)
{
    struct site *s = site;

    if (s->uploads_stall)
        skipped_ns += 2 * MINUTE;
    else if (s->model.n < index)
        write_segment(s);
}

static void
suspects(void *site)
{
    ((struct site *)site)->suspicions++;
}

static uint64_t
remembered(void *site)
{
    return ((struct site *)site)->remembered;
}

static void
spy_on(struct object_store *store)
{
    struct t4_object_ops *ops = (void *)object_table(store, &(struct t4_store *){NULL});

    if (ops->put != spy_put)
        spied_ops = *ops;
    ops->put = spy_put, ops->get = spy_get, ops->list = spy_list;
}

enum { WITH_LOCAL_LOG = 1, SEALED = 2, WITH_ENGINE = 4 };

/*
 * Slots 0 and 2 are fences.  The archives have the slots 0 to 4 and 5 to 6, and their raw
 * segments are gone.  Checkpoints follow the slots 4, 6, 8 and 10.  The last slot is 12.
 */
static void
site_open(struct site *s, unsigned flags)
{
    static unsigned n;
    char dir[SCRATCH_ROOM + 32];

    *s = (struct site){0};
    snprintf(s->name, sizeof s->name, "site%u", n++);
    snprintf(dir, sizeof dir, "%s/%s-wal", lead_folder(), s->name);
    succeeds(wal_open(&(struct wal_options){.env = env_posix(),
                                            .dir = dir,
                                            .cluster_id = 77,
                                            .lineage = 88,
                                            .segment_bytes = 64 << 10},
                      0, NULL, NULL, &s->wal, &(struct wal_recovered){0}, &error));
    succeeds(wal_start(s->wal, 1, 1, &error));
    lead_init(&s->lead, s->name, NULL, &s->model, 1);
    if (flags & SEALED)
        seal(&s->lead, s->name);
    else
        spy_on(s->lead.store);
    if (flags & WITH_ENGINE) {
        s->lead.check.arg = s;
        s->lead.check.read_engine = read_engine;
        s->lead.check.advance = advance;
        s->lead.check.suspects = suspects;
        s->lead.check.remembered = remembered;
    }
    s->lead.check.env = &env;
    s->lead.check.wal = flags & WITH_LOCAL_LOG ? s->wal : NULL;
    s->lead.check.least_interval_ns = MINUTE;
    s->lead.check.set.retention_ns = 1000 * HOUR;
    take_term(s);
    write_segments(s, 1, 0);
    take_term(s);
    write_segments(s, 2, WORK_ARCHIVE | WORK_CHECKPOINT);
    write_segments(s, 2, WORK_ARCHIVE | WORK_CHECKPOINT);
    write_segments(s, 2, WORK_CHECKPOINT);
    write_segments(s, 2, WORK_CHECKPOINT | WORK_COLLECT);
    write_segments(s, 2, 0);
    assert_int_equal(s->end_slot, 13);
    assert_int_equal(count_objects(s->lead.store, "wal/"), 8);
    assert_int_equal(manifest(s)->n_checkpoints, 4);
}

static void
site_close(struct site *s)
{
    lead_free(&s->lead);
    wal_close(s->wal);
    log_model_free(&s->model);
}

/* --- harm --------------------------------------------------------------------------- */

enum harm { REMOVED, FLIPPED, UNREADABLE, SEAL_BROKEN };

static void
put(struct site *s, const char *key, const struct buffer *body)
{
    struct t4_put request = {.size = sizeof request,
                             .condition = T4_PUT_ANY,
                             .key = slice_str(key),
                             .body = buffer_slice(body)};

    succeeds(object_put(s->lead.store, &request, 0, NULL, &error));
}

/* Leaves the good bytes in *body. */
static void
harm(struct site *s, const char *key, enum harm how, struct buffer *body)
{
    char path[SCRATCH_ROOM + 256];
    int len = snprintf(path, sizeof path, "%s/%s/", lead_folder(), s->name);

    snprintf(s->harmed, sizeof s->harmed, "%s", key);
    succeeds(objectlog_fetch(s->lead.chain, key, 1 << 20, body, &error));
    for (const char *c = key; *c != '\0'; c++)
        len += sprintf(path + len, "%s%c", *c == '/' ? "+" : "", *c);
    if (how == FLIPPED) {
        body->data[body->len / 2] ^= 1;
        put(s, key, body);
        body->data[body->len / 2] ^= 1;
    } else if (how == SEAL_BROKEN) {
        int fd = open(path, O_RDWR);
        off_t middle = lseek(fd, 0, SEEK_END) / 2;
        uint8_t byte;

        assert_int_equal(pread(fd, &byte, 1, middle), 1);
        byte ^= 1;
        assert_int_equal(pwrite(fd, &byte, 1, middle), 1);
        close(fd);
    } else { /* the store itself rejects a file without its trailer */
        assert_int_equal(how == REMOVED ? unlink(path) : truncate(path, 1), 0);
    }
}

static bool
nth_key(struct site *s, const char *prefix, unsigned n, char key[SCRUB_KEY_BYTES])
{
    struct buffer keys = {0};
    const char *at;
    int len;

    list_objects(s->lead.store, prefix, &keys);
    buffer_append_u8(&keys, 0);
    for (at = (const char *)keys.data; n > 0 && *at != '\0'; n--)
        at = strchr(at, '\n') + 1;
    len = snprintf(key, SCRUB_KEY_BYTES, "%.*s", (int)strcspn(at, "\n"), at);
    buffer_free(&keys);
    return len > 0;
}

/* Its key is in s->harmed.  `body` may be NULL. */
static void
harm_nth(struct site *s, const char *prefix, unsigned n, enum harm how,
         struct buffer *body)
{
    char key[SCRUB_KEY_BYTES];
    struct buffer unused = {0};

    assert_true(nth_key(s, prefix, n, key));
    harm(s, key, how, body != NULL ? body : &unused);
    buffer_free(&unused);
}

/* --- the scrub and the repair ------------------------------------------------------- */

static void
report(void *site, const struct store_damage *damage)
{
    checkpointer_mend(((struct site *)site)->lead.checkpointer, damage);
}

/* Reads every object, and goes on until all findings are confirmed. */
static struct store_loss
scrub_all(struct site *s)
{
    struct scrub *scrub = scrub_new(
        &(struct scrub_options){.env = &env,
                                .store = s->lead.store,
                                .timeout_ns = MINUTE,
                                .set = {.interval_ns = 100 * HOUR, .rate = 1u << 30},
                                .spent_until_ns = &s->spent_until_ns,
                                .end_slot = &s->end_slot,
                                .repair = report,
                                .arg = s});
    struct scrub_view view = {0};
    uint64_t pause_ns = 0;

    scrub_hurry(scrub, true);
    for (unsigned steps = 0; !view.is_idle; steps++) {
        assert_in_range(steps, 0, 200);
        skipped_ns += pause_ns;
        pause_ns = scrub_step(scrub, &view);
        if (view.status != T4_OK)
            fail_msg("the scrub fails with %d after harm to %s", view.status, s->harmed);
    }
    scrub_free(scrub);
    return view.loss;
}

static bool
repair_is_planned(const struct site *s)
{
    return s->lead.checkpointer->repair.due_ns != UINT64_MAX;
}

/* Waits for the next pass, as the checkpointer's thread would. */
static t4_status
repair(struct site *s)
{
    struct checkpointer *c = s->lead.checkpointer;
    uint64_t now = checkpointer_now(c);

    assert_true(repair_is_planned(s));
    if (c->repair.due_ns > now)
        skipped_ns += c->repair.due_ns - now;
    return checkpointer_do(c, WORK_REPAIR, &error);
}

static void
repair_fails(struct site *s, const char *control)
{
    lead_control(&s->lead, control);
    if (repair(s) == T4_OK)
        fail_msg("a repair of %s has succeeded despite: %s", s->harmed, control);
    lead_control(&s->lead, "");
}

/* Fails the first request of a pass, then the second of the next, until a pass succeeds. */
static void
repair_despite_each_failure(struct site *s)
{
    t4_status status = T4_E_DENIED;

    for (unsigned n = 1; status != T4_OK; n++) {
        assert_int_equal(status, T4_E_DENIED);
        assert_in_range(n, 1, 200);
        spy = (struct spy){spy_deny, .at = n};
        status = repair(s);
        spy.act = NULL;
    }
}

/* The status page names this object.  NULL: none. */
static void
assert_awaited(struct site *s, const char *key)
{
    struct checkpoint_view view;

    checkpointer_look(s->lead.checkpointer, &view);
    assert_int_equal(view.lacks_data, key != NULL);
    if (key != NULL && strstr(view.why, key) == NULL)
        fail_msg("\"%s\" does not name %s", view.why, key);
}

static void
assert_repaired(struct site *s)
{
    if (repair_is_planned(s))
        fail_msg("%s is not repaired: %s", s->harmed, s->lead.checkpointer->repair.why);
    assert_awaited(s, NULL);
    assert_string_equal(scrub_all(s).what, "");
    assert_store_is_whole(&s->lead);
}

/* A pass that fails keeps its reports, so the next one needs no others. */
static void
repair_after_failures(struct site *s)
{
    repair_fails(s, "denied\n");
    repair_fails(s, "readonly\n");
    succeeds(repair(s));
    assert_repaired(s);
    assert_int_equal(manifest(s)->n_checkpoints, 4);
    assert_int_equal(manifest(s)->archive.next_slot, 0);
}

/* --- the tests ---------------------------------------------------------------------- */

static void
lose_and_repair(struct site *s, const char *key, enum harm how, enum loss_level level)
{
    struct buffer body = {0};
    struct store_loss loss;
    char what[sizeof loss.what];

    harm(s, key, how, &body);
    buffer_free(&body);
    if (how == REMOVED && begins(key, "log/")) /* nothing says where it ended */
        snprintf(what, sizeof what, "%.*s-* is missing", (int)strcspn(key, "-"), key);
    else
        snprintf(what, sizeof what, "%s is %s", key,
                 how == REMOVED ? "missing" : "damaged");
    loss = scrub_all(s);
    assert_string_equal(loss.what, what);
    assert_int_equal(loss.level, level);
    repair_after_failures(s);
}

static void
test_each_object_is_put_back(void **state)
{
    /* Archives come first: a new fence does not name the writer of the next segment. */
    static const struct {
        const char *prefix;
        unsigned n;
        enum loss_level level;
    } objects[] = {{"log/", 0, LOSS_OF_HISTORY},       {"log/", 1, LOSS_OF_HISTORY},
                   {SLOT("00"), 0, LOSS_OF_HISTORY},   {SLOT("02"), 0, LOSS_OF_HISTORY},
                   {SLOT("07"), 0, LOSS_OF_HISTORY},   {SLOT("10"), 0, LOSS_OF_HISTORY},
                   {SLOT("11"), 0, LOSS_OF_RECOVERY},  {SLOT("12"), 0, LOSS_OF_RECOVERY},
                   {"sst/", 0, LOSS_OF_RECOVERY},      {"sst/", 3, LOSS_OF_RECOVERY},
                   {"run/", 0, LOSS_OF_RECOVERY},      {"run/", 3, LOSS_OF_RECOVERY},
                   {"checkpoint/", 3, LOSS_OF_HISTORY}};
    char key[SCRUB_KEY_BYTES];
    struct site s;

    (void)state;
    site_open(&s, WITH_LOCAL_LOG);
    assert_repaired(&s);
    for (size_t i = 0; i < sizeof objects / sizeof objects[0]; i++)
        for (enum harm how = 0; how <= UNREADABLE; how++) {
            assert_true(nth_key(&s, objects[i].prefix, objects[i].n, key));
            lose_and_repair(&s, key, how, objects[i].level);
        }
    site_close(&s);
}

/* A sealed store returns an error instead of the damaged bytes. */
static void
test_a_broken_seal_is_one_loss(void **state)
{
    char key[SCRUB_KEY_BYTES];
    struct site s;

    (void)state;
    site_open(&s, WITH_LOCAL_LOG | SEALED);
    assert_true(nth_key(&s, "log/", 1, key));
    lose_and_repair(&s, key, SEAL_BROKEN, LOSS_OF_HISTORY);
    lose_and_repair(&s, SLOT("02"), SEAL_BROKEN, LOSS_OF_HISTORY);
    lose_and_repair(&s, SLOT("11"), SEAL_BROKEN, LOSS_OF_RECOVERY);
    site_close(&s);
}

/* Other work that meets damage does not say which object it is. */
static void
test_a_suspicion_is_enough(void **state)
{
    static const struct {
        const char *prefix;
        unsigned work;
    } cases[] = {{SLOT("08"), WORK_ARCHIVE},
                 {"sst/", WORK_FOLD},
                 {"sst/", WORK_CHECKPOINT},
                 {"run/", WORK_COLLECT}};
    char key[SCRUB_KEY_BYTES];
    struct buffer body = {0};
    struct site s;

    (void)state;
    site_open(&s, WITH_LOCAL_LOG);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        assert_true(nth_key(&s, cases[i].prefix, 0, key));
        harm(&s, key, FLIPPED, &body);
        repair_suspect(s.lead.checkpointer, cases[i].work);
        repair_after_failures(&s);
    }
    buffer_free(&body);
    site_close(&s);
}

/* CORRUPT means that the repair wants a new base, which these tests cannot write. */
static void
test_a_failed_request_is_no_reason_for_a_new_base(void **state)
{
    static const char *const prefixes[] = {"sst/", "run/"};
    static const char *const control = "fail get wal/ 1000 denied\n";
    char key[SCRUB_KEY_BYTES];
    struct buffer body = {0};
    struct site s;

    (void)state;
    site_open(&s, 0);
    write_segments(&s, 0, WORK_CHECKPOINT);
    for (size_t i = 0; i < 2; i++) {
        const struct checkpoint_run *run = &manifest(&s)->newest.run[0];
        uint8_t hash[SHA256_BYTES];
        uint64_t term, index = 0;

        for (unsigned n = 0; index != run->index; n++) {
            assert_true(nth_key(&s, prefixes[i], n, key));
            assert_true(sst_key_parse(slice_str(key), hash, &term, &index) ||
                        run_key_parse(slice_str(key), hash, &term, &index));
        }
        harm(&s, key, REMOVED, &body);
        scrub_all(&s);
        lead_control(&s.lead, control);
        assert_int_equal(repair(&s), T4_E_DENIED);
        skipped_ns += WAIT_NS; /* unless the request never succeeds */
        assert_int_equal(repair(&s), T4_E_CORRUPT);
        lead_control(&s.lead, "");
        succeeds(repair(&s));
        assert_repaired(&s);
    }
    buffer_free(&body);
    site_close(&s);
}

/* A round deletes what the one before has given up. */
static void
collect_twice(struct site *s)
{
    lead_do(&s->lead, WORK_COLLECT);
    lead_do(&s->lead, WORK_COLLECT);
}

/* Without a local log, these cannot be rebuilt. */
static const struct hopeless {
    const char *prefix;
    unsigned n;
    const char *named;    /* NULL: its key */
    uint64_t first_slot;  /* of the log that remains */
    uint32_t checkpoints; /* that remain */
} hopeless[] = {{"log/", 0, "archive that ends with " SLOT("04"), 5, 4},
                {"log/", 1, "archive that ends with " SLOT("06"), 7, 4},
                {SLOT("07"), 0, "object " SLOT("07"), 9, 4},
                {SLOT("08"), 0, "object " SLOT("08"), 9, 4},
                {SLOT("09"), 0, "object " SLOT("09"), 11, 4},
                {SLOT("10"), 0, "object " SLOT("10"), 11, 4},
                {"checkpoint/", 0, NULL, 0, 3},
                {"checkpoint/", 2, NULL, 0, 3}};

static void
give_up(const struct hopeless *h, enum harm how)
{
    char key[SCRUB_KEY_BYTES];
    struct buffer body = {0};
    struct checkpoint_view view;
    uint64_t counter, since;
    struct site s;

    site_open(&s, 0);
    counter = manifest(&s)->counter;
    assert_true(nth_key(&s, h->prefix, h->n, key));
    /* An object that returns ends the wait, so its next loss begins a new one. */
    harm(&s, key, how, &body);
    assert_int_equal(scrub_all(&s).level, LOSS_OF_HISTORY);
    succeeds(repair(&s));
    assert_awaited(&s, h->named != NULL ? h->named : key);
    put(&s, key, &body);
    skipped_ns += WAIT_NS;
    succeeds(repair(&s));
    assert_repaired(&s);
    assert_int_equal(manifest(&s)->counter, counter);

    harm(&s, key, how, &body);
    scrub_all(&s);
    since = env_now_ns(&env);
    for (unsigned looks = 0; manifest(&s)->counter == counter; looks++) {
        assert_in_range(looks, 0, 10);
        /* A read that fails proves nothing, however long the loss has lasted. */
        repair_fails(&s, "fail get log/ 1000 denied\nfail get wal/ 1000 denied\n"
                         "fail get checkpoint/ 1000 denied\n");
        assert_int_equal(manifest(&s)->counter, counter);
        succeeds(repair(&s));
    }
    assert_true(env_now_ns(&env) - since >= WAIT_NS);
    assert_int_equal(manifest(&s)->archive.next_slot, h->first_slot);
    assert_int_equal(manifest(&s)->n_checkpoints, h->checkpoints);
    checkpointer_look(s.lead.checkpointer, &view);
    assert_int_equal(view.archived, h->first_slot > 7 ? h->first_slot : 7);
    assert_awaited(&s, NULL);
    assert_string_equal(scrub_all(&s).what, "");

    /* The next leader deletes nothing of that history, and lists it once the object is back. */
    if (how == UNREADABLE && !begins(key, "log/")) /* as t4 store repair would */
        succeeds(objectlog_remove(s.lead.chain, (struct t4_slice[]){slice_str(key)}, 1,
                                  &error));
    collect_twice(&s);
    take_term(&s);
    collect_twice(&s);
    assert_int_equal(manifest(&s)->archive.next_slot, h->first_slot);
    assert_int_equal(manifest(&s)->n_checkpoints, h->checkpoints);
    put(&s, key, &body);
    collect_twice(&s);
    assert_int_equal(manifest(&s)->archive.next_slot, 0);
    assert_int_equal(manifest(&s)->n_checkpoints, 4);
    assert_int_equal(count_objects(s.lead.store, ASIDE_KEY), 0);
    assert_repaired(&s);
    buffer_free(&body);
    site_close(&s);
}

static void
test_only_a_lasting_loss_costs_history(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof hopeless / sizeof hopeless[0]; i++)
        give_up(&hopeless[i], (enum harm)(i % (UNREADABLE + 1)));
    give_up(&hopeless[0], UNREADABLE);
}

static void
repair_until_done(struct site *s)
{
    scrub_all(s);
    for (unsigned looks = 0; repair_is_planned(s); looks++) {
        assert_in_range(looks, 0, 10);
        succeeds(repair(s));
    }
    collect_twice(s);
}

/* Loses an archive, a segment, and then a file that the four older checkpoints need. */
static void
lose_three(struct site *s, char key[3][SCRUB_KEY_BYTES], struct buffer body[3])
{
    struct run_index run;

    site_open(s, 0);
    succeeds(run_fetch(s->lead.chain, &manifest(s)->newest.run[3], &run, &error));
    assert_true(nth_key(s, "log/", 0, key[0]));
    strcpy(key[1], SLOT("09"));
    sst_key(key[2], run.sst[0].info.sha256, run.sst[0].term, run.sst[0].index);
    run_index_free(&run);
    lead_do(&s->lead, WORK_FOLD);
    write_segments(s, 1, WORK_CHECKPOINT);
    for (unsigned i = 0; i < 3; i++) {
        harm(s, key[i], FLIPPED, &body[i]);
        repair_until_done(s);
    }
    assert_int_equal(manifest(s)->archive.next_slot, 11);
    assert_int_equal(manifest(s)->n_checkpoints, 1);
}

static void
test_history_returns_in_parts(void **state)
{
    static const struct {
        unsigned object, first_slot, checkpoints;
    } steps[] = {{2, 11, 5}, {1, 5, 5}, {0, 0, 5}};
    char key[3][SCRUB_KEY_BYTES];
    struct buffer body[3] = {};
    struct site s;

    (void)state;
    lose_three(&s, key, body);
    for (unsigned i = 0; i < 3; i++) {
        take_term(&s);
        put(&s, key[steps[i].object], &body[steps[i].object]);
        buffer_free(&body[steps[i].object]);
        collect_twice(&s);
        assert_int_equal(manifest(&s)->archive.next_slot, steps[i].first_slot);
        assert_int_equal(manifest(&s)->n_checkpoints, steps[i].checkpoints);
    }
    assert_repaired(&s);
    site_close(&s);
}

static void
test_what_is_set_aside_does_not_stay(void **state)
{
    enum { RETENTION, DISK_LIMIT, FORGET };

    (void)state;
    for (unsigned cause = RETENTION; cause <= FORGET; cause++) {
        char key[3][SCRUB_KEY_BYTES];
        struct buffer body[3] = {};
        struct manifest_object next;
        struct checkpointer *c;
        struct site s;

        lose_three(&s, key, body);
        c = s.lead.checkpointer;
        next = *manifest(&s);
        assert_int_equal(count_objects(s.lead.store, "checkpoint/"), 5);
        assert_int_equal(count_objects(s.lead.store, "log/"), 2);
        if (cause == RETENTION) { /* it ends for one checkpoint after another */
            c->options.trusts_entry_times = true;
            c->options.set.retention_ns =
                (next.newest.time_ms -
                 c->collector.aside->history.checkpoint[1].time_ms) *
                MILLISECOND;
            collect_twice(&s);
            assert_int_equal(count_objects(s.lead.store, "checkpoint/"), 3);
            assert_int_equal(count_objects(s.lead.store, "log/"), 0);
            assert_int_equal(count_objects(s.lead.store, ASIDE_KEY), 1);
            write_segments(&s, 1, WORK_CHECKPOINT);
            c->options.set.retention_ns = MILLISECOND;
        } else if (cause == DISK_LIMIT) {
            c->space.history_bytes = 0;
        } else {
            next.forgetting =
                (struct forgetting){.number = 1, .index = 1, .compacted_by = 2};
            succeeds(publish_manifest(c, &next, &error));
        }
        collect_twice(&s);
        assert_int_equal(count_objects(s.lead.store, "checkpoint/"),
                         manifest(&s)->n_checkpoints);
        assert_int_equal(count_objects(s.lead.store, "log/0000000000000000000"), 0);
        assert_int_equal(count_objects(s.lead.store, key[2]), 0);
        assert_int_equal(count_objects(s.lead.store, ASIDE_KEY), 0);
        assert_int_equal(store_get(s.lead.store, SLOT("10")).len, FENCE_OBJECT_BYTES);
        for (unsigned i = 0; i < 3; i++)
            buffer_free(&body[i]);
        site_close(&s);
    }
}

/* Writes are refused, so no later checkpoint would push the others off the list. */
static void
test_a_full_disk_keeps_one_checkpoint(void **state)
{
    struct site s;

    (void)state;
    site_open(&s, 0);
    s.lead.checkpointer->space = (struct checkpoint_space){.due_bytes = 1, .room = 1};
    collect_twice(&s);
    assert_int_equal(count_objects(s.lead.store, "checkpoint/"), 1);
    assert_store_is_whole(&s.lead);
    site_close(&s);
}

/* This leader has no engine to make a checkpoint from, like the command. */
static void
test_the_present_is_never_given_up(void **state)
{
    struct buffer body = {0};
    struct site s;

    (void)state;
    site_open(&s, 0);
    harm(&s, SLOT("11"), REMOVED, &body);
    assert_int_equal(scrub_all(&s).level, LOSS_OF_RECOVERY);
    for (unsigned i = 0; i < 3; i++, skipped_ns += WAIT_NS) {
        assert_int_equal(repair(&s), T4_E_CORRUPT);
        assert_non_null(strstr(error.message, SLOT("11")));
    }
    put(&s, SLOT("11"), &body);
    succeeds(repair(&s));
    assert_repaired(&s);
    assert_int_equal(manifest(&s)->archive.next_slot, 0);
    buffer_free(&body);
    site_close(&s);
}

static void
test_a_deposed_leader_repairs_nothing(void **state)
{
    struct buffer body = {0};
    struct lead next;
    struct site s;

    (void)state;
    site_open(&s, WITH_LOCAL_LOG);
    lead_init(&next, s.name, NULL, &s.model, 2);
    succeeds(lead_take(&next, &error));
    harm(&s, SLOT("08"), REMOVED, &body);
    repair_suspect(s.lead.checkpointer, WORK_ARCHIVE);
    assert_int_equal(repair(&s), T4_E_PRECONDITION);
    assert_int_equal(count_objects(next.store, SLOT("08")), 0);
    buffer_free(&body);
    lead_free(&next);
    site_close(&s);
}

static void
test_a_failed_request_only_delays_a_repair(void **state)
{
    static const char *const prefixes[] = {"log/", SLOT("08"), SLOT("02"), "run/"};
    struct site s;

    (void)state;
    site_open(&s, WITH_LOCAL_LOG);
    for (size_t i = 0; i < sizeof prefixes / sizeof prefixes[0]; i++) {
        harm_nth(&s, prefixes[i], i == 0, FLIPPED, NULL);
        /* Neither a record nor repeated reports may keep the others out. */
        checkpointer_mend(s.lead.checkpointer, &(struct store_damage){DAMAGED_RECORD});
        assert_false(repair_is_planned(&s));
        for (unsigned n = 0; n < REPORTED_SLOTS_MAX; n++)
            report(&s, &(struct store_damage){DAMAGED_SEGMENT, .slot = 12});
        scrub_all(&s);
        repair_despite_each_failure(&s);
        assert_false(repair_is_planned(&s));
    }
    assert_repaired(&s);
    site_close(&s);
}

/* The first file is in each checkpoint, and only the first archive has its entries. */
static void
test_the_engine_gives_a_new_base(void **state)
{
    struct site s;

    (void)state;
    for (unsigned ahead = 0; ahead <= 4; ahead += 4) {
        uint64_t counter;

        site_open(&s, WITH_ENGINE);
        counter = manifest(&s)->counter;
        while (count_objects(s.lead.store, "sst/") > 0)
            harm_nth(&s, "sst/", 0, REMOVED, NULL);
        harm_nth(&s, "log/", 0, REMOVED, NULL);
        assert_int_equal(scrub_all(&s).level, LOSS_OF_RECOVERY);
        s.engine_index = manifest(&s)->newest.index - 1;
        assert_int_equal(repair(&s), T4_E_UNAVAILABLE);
        assert_non_null(strstr(error.message, "sst/"));
        assert_int_equal(manifest(&s)->counter, counter);
        s.engine_index += 1 + ahead;
        succeeds(repair(&s));
        assert_int_equal(s.bases, 2);
        assert_int_equal(s.suspicions, 2);
        assert_int_equal(manifest(&s)->n_checkpoints, 5);
        assert_int_equal(scrub_all(&s).level, LOSS_OF_HISTORY);

        /* The log stays until this server would find its place in the rest of it. */
        skipped_ns += WAIT_NS;
        s.uploads_stall = true;
        s.remembered = 5;
        assert_int_equal(repair(&s), T4_E_TIMEOUT);
        assert_int_equal(manifest(&s)->n_checkpoints, 5);
        s.uploads_stall = ahead > 0;
        s.remembered += ahead > 0 ? 100 : 0;
        succeeds(repair(&s));
        assert_int_equal(s.end_slot, ahead > 0 ? 13 : 14);
        assert_int_equal(manifest(&s)->n_checkpoints, 1);
        assert_int_not_equal(manifest(&s)->archive.next_slot, 0);
        assert_repaired(&s);
        site_close(&s);
    }
}

static t4_status
upload_slowly(char kind, struct t4_slice key)
{
    (void)key;
    skipped_ns += kind == 'p' ? MINUTE : 0;
    return T4_OK;
}

/* After a fold, only older checkpoints need the first files. */
static void
test_history_waits_and_yields(void **state)
{
    char key[2][SCRUB_KEY_BYTES];
    struct buffer body = {0};
    struct site s;
    size_t files;

    (void)state;
    site_open(&s, 0);
    assert_true(nth_key(&s, "sst/", 0, key[0]) && nth_key(&s, "sst/", 1, key[1]));
    lead_do(&s.lead, WORK_FOLD);
    write_segments(&s, 1, WORK_CHECKPOINT);
    files = count_objects(s.lead.store, "sst/");
    for (unsigned i = 0; i < 2; i++)
        harm(&s, key[i], REMOVED, &body);
    repair_suspect(s.lead.checkpointer, WORK_COLLECT); /* a listing finds them */
    for (unsigned i = 0; i < 3; i++, skipped_ns += WAIT_NS) {
        repair_fails(&s, "fail get log/ 1000 denied\nfail get wal/ 1000 denied\n");
        assert_int_equal(error.status, T4_E_DENIED);
    }
    for (size_t back = files - 1; back <= files; back++) {
        spy = (struct spy){.act = upload_slowly};
        succeeds(repair(&s));
        assert_int_equal(count_objects(s.lead.store, "sst/"), back);
    }
    spy.act = NULL;
    succeeds(repair(&s));
    assert_repaired(&s);
    assert_int_equal(manifest(&s)->n_checkpoints, 5);
    buffer_free(&body);
    site_close(&s);
}

/* Only the registry names the oldest checkpoint. */
static void
test_a_pinned_checkpoint_is_repaired(void **state)
{
    struct branch_line line = {.id = 1, .state = BRANCH_KEPT};
    struct buffer body = {0};
    struct manifest_object next;
    struct site s;

    (void)state;
    site_open(&s, 0);
    next = *manifest(&s);
    line.checkpoint = next.checkpoint[3];
    registry_encode(&body, &(struct registry){.counter = 9, .line = &line, .n = 1});
    put(&s, REGISTRY_KEY, &body);
    list_take_off(&next, 3);
    succeeds(publish_manifest(s.lead.checkpointer, &next, &error));
    lead_do(&s.lead, WORK_COLLECT);
    harm_nth(&s, "checkpoint/", 0, FLIPPED, &body);
    repair_suspect(s.lead.checkpointer, WORK_COLLECT);
    repair_despite_each_failure(&s);
    assert_true(slice_equal(store_get(s.lead.store, s.harmed), buffer_slice(&body)));

    /* The next leader has no copy of it, but must still be able to collect garbage. */
    harm_nth(&s, "checkpoint/", 0, REMOVED, NULL);
    take_term(&s);
    assert_int_equal(lead_work(&s.lead, WORK_COLLECT, &error), T4_E_CORRUPT);
    repair_suspect(s.lead.checkpointer, WORK_COLLECT);
    succeeds(repair(&s));
    lead_do(&s.lead, WORK_COLLECT);
    buffer_free(&body);
    site_close(&s);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_object_is_put_back),
        cmocka_unit_test(test_a_broken_seal_is_one_loss),
        cmocka_unit_test(test_a_suspicion_is_enough),
        cmocka_unit_test(test_a_failed_request_is_no_reason_for_a_new_base),
        cmocka_unit_test(test_only_a_lasting_loss_costs_history),
        cmocka_unit_test(test_history_returns_in_parts),
        cmocka_unit_test(test_what_is_set_aside_does_not_stay),
        cmocka_unit_test(test_a_full_disk_keeps_one_checkpoint),
        cmocka_unit_test(test_the_present_is_never_given_up),
        cmocka_unit_test(test_a_deposed_leader_repairs_nothing),
        cmocka_unit_test(test_a_failed_request_only_delays_a_repair),
        cmocka_unit_test(test_the_engine_gives_a_new_base),
        cmocka_unit_test(test_history_waits_and_yields),
        cmocka_unit_test(test_a_pinned_checkpoint_is_repaired),
    };
    int failed;

    log_configure(LOG_LEVEL_ERROR, LOG_FORMAT_TEXT);
    env = *env_posix();
    env.boot_ns = boot_ns;
    failed = cmocka_run_group_tests_name("repair", tests, NULL, NULL);
    scratch_remove(lead_folder());
    return failed;
}
