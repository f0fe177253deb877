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
#include "data/scrub/scrub.h"
#include "log/wal/wal.h"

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

enum { WITH_LOCAL_LOG = 1, SEALED = 2 };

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
    assert_awaited(&s, NULL);
    assert_string_equal(scrub_all(&s).what, "");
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

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_object_is_put_back),
        cmocka_unit_test(test_a_broken_seal_is_one_loss),
        cmocka_unit_test(test_a_suspicion_is_enough),
        cmocka_unit_test(test_a_failed_request_is_no_reason_for_a_new_base),
        cmocka_unit_test(test_only_a_lasting_loss_costs_history),
        cmocka_unit_test(test_the_present_is_never_given_up),
        cmocka_unit_test(test_a_deposed_leader_repairs_nothing),
    };
    int failed;

    log_configure(LOG_LEVEL_ERROR, LOG_FORMAT_TEXT);
    env = *env_posix();
    env.boot_ns = boot_ns;
    failed = cmocka_run_group_tests_name("repair", tests, NULL, NULL);
    scratch_remove(lead_folder());
    return failed;
}
