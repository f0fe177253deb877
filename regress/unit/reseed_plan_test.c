/*
 * reseed_plan_test.c - what t4 store reseed decides and reports, given what its donors say.
 *
 * A scene describes the donors a, b and c in clauses such as "ab:shop@seed defect=torn".  That
 * sets a field of what a and b answer to the step SEED for the database shop.  Without a step,
 * a clause is about EXAMINE, and "@later" is about it once the writing has begun.  Each "@list"
 * adds a database.  What no clause mentions is an intact copy of ten entries.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "format/jump.h"
#include "recover/reseed/reseed.h"

struct scene {
    size_t n; /* donors */
    const char *facts;
    const char *steps; /* those that store something */
    const char *said;  /* a part of each line, and then of the error, separated by | */
    t4_status status;
    bool accepts, none_promoted, has_no_target;
    const char *promoted;
    int64_t above;
};

#define OWN(from) "seed  from " from ";"
#define WHOLE(from) OWN(from), "with all its writes|re-seeded new"
#define JUMPS "continue at 99|re-seeded"
#define LOSS .status = T4_E_PRECONDITION
#define REFUSED "|or add --accept-loss", LOSS
#define AHEAD " last_index=11 committed=11"
#define NO_COPY " defect=none lineage=0"
#define UNORDERED "abc eras=, b generation=2 term=1 last_term=1 last_index=11 committed=5"
#define SHOP "a@list name=shop record=shop"
#define X "a@list name=x branch=x id=5"
#define XY "a@list name=x/y branch=x/y id=6 parent=5"
#define LED "a leads, "
#define LED_OWN OWN("leader a")
#define BRANCH "continue at|no longer be merged|"

/* clang-format off */
static const struct scene scenes[] = {
    /* The donors must belong together. */
    {.n = 2, "b lineage=2", "", "different databases", .status = T4_E_INVALID},
    {.n = 2, "b target=other", "", "b uses other", .status = T4_E_INVALID},
    {.n = 2, "b reachable=3", "", "member 3 is running", .status = T4_E_INVALID},
    {.n = 2, "b follows", "", "leader that was not named", .status = T4_E_BUSY},
    {.n = 2, "b@later follows", "", "leader that was not named", .status = T4_E_BUSY},
    {.n = 2, "a leads defect=torn", "", "on a: torn|a leads", .status = T4_E_BUSY},
    {.n = 1, "a defect=torn", "", "on a: torn|none of these|no copy", .status = T4_E_NOTFOUND},
    /* Which copy is taken. */
    {.n = 2, "a leads, b follows epoch=7 reachable=2", WHOLE("leader a")},
    {.n = 3, "b leads, a is_uncertain" AHEAD, WHOLE("leader b")},
    {.n = 2, "a leads, b term=3 last_term=3" AHEAD, OWN("b above 20"), JUMPS},
    {.n = 2, "b leads, a term=3 last_term=3" AHEAD, OWN("a above 20"), JUMPS},
    {.n = 3, "b" AHEAD, OWN("b above 20"), JUMPS},
    {.n = 2, "a last_index=12 committed=8, b term=3 last_term=3", OWN("b above 20"), JUMPS},
    {.n = 2, "a last_index=15 committed=15, b era=10" AHEAD, "",
     "other writes|the copy on b" REFUSED},
    {.n = 2, "a lack=gap", OWN("b above 20"), JUMPS},
    {.n = 2, "a last_term=0", OWN("b above 20"), JUMPS},
    {.n = 2, "a last_term=0, b lack=gap", OWN("a above 20"), JUMPS},
    {.n = 2, "b last_index=8 seen_index=9", OWN("a above 20"), JUMPS},
    {.n = 2, "b last_index=8 seen_index=10", OWN("a above 20"), JUMPS},
    {.n = 3, UNORDERED ", c generation=2 last_index=9", OWN("a above 20"), JUMPS},
    /* Without a leader, revisions jump above all that any donor may have had. */
    {.n = 1, "", OWN("a above 20"), "from a up to revision 20|re-seeded"},
    {.n = 2, "", OWN("a above 50"), JUMPS, .above = 50},
    {.n = 2, "ab generation=2", OWN("a above 20"), JUMPS},
    {.n = 2, "b defect=torn, b@list name=x branch=x id=5", OWN("a above 20"), "on b: torn|" JUMPS},
    {.n = 2, "b is_uncertain", OWN("a above 20"), "on b is or was damaged|" JUMPS},
    {.n = 2, "ab generation=2, b is_uncertain", OWN("a above 20 and 1 jumps"), "damaged|" JUMPS},
    {.n = 2, "b defect=torn generation=3", OWN("a above 20 and 3 jumps"), "torn|" JUMPS},
    {.n = 2, "a generation=4, b generation=2 is_uncertain", OWN("a above 20"), "damaged|" JUMPS},
    /* Losses. */
    {.n = 1, "a lack=gap", "", "after revision 20: gap|the copy on a" REFUSED},
    {.n = 2, "b defect=torn" AHEAD, "", "torn|cannot be used|the copy on a" REFUSED},
    {.n = 2, "ab era=10" AHEAD, "", "other writes|the copy on a" REFUSED},
    {.n = 2, UNORDERED, "", "cannot be compared|the copy on a" REFUSED},
    {.n = 3, UNORDERED ", c generation=2 last_index=9 defect=torn", "",
     "torn|cannot be compared|the copy on a" REFUSED},
    {.n = 2, "b seen_index=11 seen_term=4 seen_revision=25", OWN("a above 25"),
     "has seen them|the copy on a|" JUMPS, .accepts = true},
    {.n = 2, "ab previous=old previous_is_usable", "", "what only old has" REFUSED},
    {.n = 2, "b previous=old previous_is_usable, a@fence previous=old", OWN("a above 20"),
     "only old|" JUMPS "|old is fenced|change --object-store", .accepts = true},
    {.n = 1, LED "a@fence previous=old previous_is_usable", WHOLE("leader a") "|old cannot be fenced|change"},
    /* A copy fails its verification. */
    {.n = 2, "a@seed defect=bit", OWN("a above 20") OWN("b above 20"), "on a: bit|" JUMPS},
    {.n = 2, "a@seed defect=bit, a" AHEAD, OWN("a above 20"), "on a: bit" REFUSED},
    {.n = 1, "a@seed defect=bit", OWN("a above 20"), "bit|no copy is left|every copy",
     .status = T4_E_CORRUPT, .accepts = true},
    {.n = 1, LED SHOP ", a:shop@seed defect=bit", LED_OWN "seed shop from a above 20;",
     "all its|bit|shop: no copy is left" REFUSED},
    {.n = 1, LED X ", a:x@seed defect=bit", "register x;" LED_OWN "seed x from a above 20;",
     "all its|bit|x: no copy is left|re-seeded", .accepts = true},
    /* The target has the database. */
    {.n = 2, "ab is_stored previous_is_usable", "", "nothing to re-seed"},
    {.n = 2, "ab@later is_stored", "", "nothing to re-seed"},
    {.n = 2, "ab is_stored, a lack=tail, b" AHEAD, "", "nothing to re-seed"},
    {.n = 2, "b is_stored, a lack=gap" AHEAD, "", "nothing to re-seed"},
    {.n = 1, "a is_stored lack=older", "", "revision 20: older|keeps the store's version", LOSS},
    {.n = 1, "a is_stored successor=x", "", "the branch x has replaced|nothing to re-seed"},
    {.n = 1, "a is_stored, " SHOP ", a:shop is_stored" NO_COPY, "", "nothing to re-seed"},
    /* A fleet: the best catalog counts, and databases that are awake come first. */
    {.n = 2, "b leads, a@list name=old, b@list name=z record=z, b@list name=m record=m is_outside, "
        "b@list name=gone is_unlisted is_outside, b:z leads, b:m" NO_COPY,
     OWN("leader b") "seed z from leader b;seed m from a above 20;",
     "not covered: gone|m keeps its URL|own|saved z|saved m|re-seeded"},
    {.n = 1, "a is_stored, " SHOP " is_outside, a:shop is_stored", "", "nothing", .has_no_target = true},
    {.n = 1, SHOP ", a:shop is_stored obstacle=foreign", "", "cannot save shop: foreign" REFUSED},
    {.n = 1, LED SHOP ", a:shop" NO_COPY, LED_OWN, "shop: none of these|own|re-seeded", .accepts = true},
    {.n = 1, LED SHOP ", a@list name=shop/x branch=x id=5 until_ms=7, a@list name=gone/x branch=x id=6, "
        "a@list name=catalog/y branch=y id=7",
     "register y;" LED_OWN "seed catalog/y from a above 20;register x until 7;"
     "seed shop from a above 20;seed shop/x from a above 20;",
     "own|" BRANCH "saved shop|" BRANCH "re-seeded"},
    /* Branches: any server may know of one, and a lost parent keeps the names below it. */
    {.n = 2, LED XY ", " X ", b@list name=x branch=x id=5, b@list name=x/y/z branch=x/y/z id=7 parent=6",
     "register x;register x/y;register x/y/z;" LED_OWN
     "seed x from a above 20;seed x/y from a above 20;seed x/y/z from a above 20;",
     "own|" BRANCH BRANCH BRANCH "re-seeded"},
    {.n = 1, LED X ", a:x" NO_COPY, LED_OWN, "cannot save x|own|re-seeded", .accepts = true},
    {.n = 1, LED XY ", a:x" NO_COPY, "register x;register x/y;" LED_OWN "bury x;seed x/y from a above 20;",
     "cannot save x|own|" BRANCH "re-seeded", .accepts = true},
    {.n = 1, "a@list name=x/y/z branch=x/y/z id=7 parent=6", "", "x/y/z: no server knows" REFUSED},
    {.n = 1, "a@list name=y branch=y id=7 parent=6", "", "y: no server knows" REFUSED},
    /* A promotion is never guessed. */
    {.n = 1, X, "", "no branch y", .status = T4_E_NOTFOUND, .promoted = "y"},
    {.n = 1, XY ", a:x" NO_COPY ", a:x/y generation=2", "", "cannot save x|--promoted=x/y", LOSS, .accepts = true},
    {.n = 1, LED XY ", a:x" NO_COPY ", a:x/y generation=2",
     "register x;register x/y;" LED_OWN "seed x/y from a above 20;retire the parent of x/y;",
     "own|" BRANCH "re-seeded|x/y has replaced", .promoted = "x/y"},
    {.n = 1, LED X ", " XY,
     "register x;register x/y;" LED_OWN "seed x from a above 20;seed x/y from a above 20;retire the parent of x/y;",
     "own|" BRANCH BRANCH "re-seeded|x/y has replaced", .promoted = "x/y"},
    {.n = 1, LED X ", a:x generation=2", "register x;" LED_OWN "seed x from a above 20;", "own|" BRANCH "re-seeded"},
    {.n = 1, "a@list branch=x id=5, a generation=2", "", "--promoted=x", LOSS},
    {.n = 1, "a@list branch=x id=5, a generation=2", "register x;" OWN("a above 20"),
     BRANCH "re-seeded|the parent of x needs", .none_promoted = true},
    {.n = 1, "a@list branch=x id=5", "register x;" OWN("a above 20") "retire the parent of x;",
     BRANCH "re-seeded|x has replaced", .promoted = "x"},
    {.n = 1, "a@list branch=x id=5, a is_stored", "", "nothing to re-seed"},
};
/* clang-format on */

/* --- the donors --------------------------------------------------------------------- */

struct play {
    const struct scene *scene;
    unsigned n_asked, fails_at;
    char steps[512], said[4096], seen[512]; /* seen: each SWITCH and REGISTER */
};

struct answer {
    T4__V1__ReseedResponse r;
    T4__V1__ReseedDatabase database[8], *list[8];
    struct era_list eras;
    char facts[512];
};

#define APPEND(text, ...)                                                                \
    snprintf((text) + strlen(text), sizeof(text) - strlen(text), __VA_ARGS__)

/* A list gets the members from 1 to that number. */
static void
set_field(ProtobufCMessage *m, const char *name, char *value)
{
    static uint64_t members[] = {1, 2, 3};
    const ProtobufCFieldDescriptor *f =
        protobuf_c_message_descriptor_get_field_by_name(m->descriptor, name);
    void *at = (char *)m + f->offset;

    if (f->label == PROTOBUF_C_LABEL_REPEATED) {
        *(uint64_t **)at = members;
        *(size_t *)(void *)((char *)m + f->quantifier_offset) = strtoul(value, NULL, 10);
    } else if (f->type == PROTOBUF_C_TYPE_BOOL) {
        *(protobuf_c_boolean *)at = true;
    } else if (f->type == PROTOBUF_C_TYPE_STRING) {
        *(char **)at = value;
    } else if (f->type == PROTOBUF_C_TYPE_BYTES) {
        *(ProtobufCBinaryData *)at =
            (ProtobufCBinaryData){strlen(value), (uint8_t *)value};
    } else {
        *(uint64_t *)at = strtoull(value, NULL, 10);
    }
}

static void
apply_clause(struct answer *a, size_t donor, const char *about, char *clause)
{
    char *rest, *word = strtok_r(clause, " ", &rest);
    size_t n = strspn(word, "abc");
    ProtobufCMessage *m = &a->r.base;

    if (memchr(word, 'a' + (int)donor, n) == NULL || strcmp(word + n, about) != 0)
        return;
    if (strcmp(about, "@list") == 0) {
        a->list[a->r.n_databases] = &a->database[a->r.n_databases];
        t4__v1__reseed_database__init(a->list[a->r.n_databases]);
        m = &a->list[a->r.n_databases++]->base;
    }
    while ((word = strtok_r(NULL, " ", &rest)) != NULL) {
        char *value = word + strcspn(word, "=");

        if (*value != '\0')
            *value++ = '\0';
        if (strcmp(word, "era") ==
            0) /* this donor alone was re-seeded after that entry */
            eras_begin_with(
                &(struct new_era){
                    &a->eras, ERA_RESEED, {9, (uint8_t)donor}, .after_term = 2},
                &(struct entry){strtoull(value, NULL, 10) + 1, .term = 2});
        else if (strcmp(word, "eras") == 0)
            a->eras.n = 0;
        else
            set_field(m, word, value);
    }
}

static T4__V1__ReseedResponse *
answer(const struct scene *s, size_t donor, const char *name, const char *step)
{
    static struct answer a;
    static char copy[] = "a lineage=1 term=2 last_term=2 last_index=10 committed=10 "
                         "revision=20 generation=1 target=new";
    bool is_examined = step[0] == '\0' || strcmp(step, "@later") == 0;
    T4__V1__ReseedResponse *r = &a.r;
    struct buffer eras = {0};
    uint8_t packed[1024];
    char about[64], *rest;

    t4__v1__reseed_response__init(r);
    r->databases = a.list;
    r->member_id = donor + 1;
    eras_found(&a.eras, 1, 1, 1, 0);
    snprintf(a.facts, sizeof a.facts, "%s, %s", copy, s->facts);
    apply_clause(&a, 0, "", strtok_r(a.facts, ",", &rest));
    r->revision = is_examined ? r->revision : 99;
    for (char *clause;
         (clause = strtok_r(NULL, ",", &rest)) != NULL && clause[1] != '\0';) {
        snprintf(about, sizeof about, "%s%s%s", name[0] != '\0' ? ":" : "", name,
                 is_examined && strchr(clause, '@') == NULL ? "" : step);
        apply_clause(&a, donor, about, clause);
    }
    r->seen_index = r->seen_index != 0 ? r->seen_index : r->last_index;
    r->seen_term = r->seen_term != 0 ? r->seen_term : r->last_term;
    if (a.eras.n > 0)
        eras_encode(&eras, &a.eras);
    r->eras = (ProtobufCBinaryData){eras.len, eras.data};
    r = t4__v1__reseed_response__unpack(NULL, t4__v1__reseed_response__pack(r, packed),
                                        packed);
    buffer_free(&eras);
    return r;
}

/* All servers have switched, the database is registered, and no server has a higher term. */
static void
note_seed(struct play *p, size_t donor, const T4__V1__ReseedRequest *q)
{
    int64_t jump = jump_highest_known((struct jump){.hidden = 1});
    char mark[64];

    for (size_t i = 0; i < p->scene->n; i++) {
        T4__V1__ReseedResponse *r = answer(p->scene, i, q->name, "");

        assert_true(q->term >= r->term && q->term >= r->seen_term &&
                    q->epoch >= r->epoch);
        assert_true(i != donor || q->last_index == r->last_index);
        t4__v1__reseed_response__free_unpacked(r, NULL);
        snprintf(mark, sizeof mark, "(%d %zu %s)", STEP(SWITCH), i, q->name);
        assert_non_null(strstr(p->seen, mark));
    }
    snprintf(mark, sizeof mark, "(%d 0 %s)", STEP(REGISTER), q->name);
    assert_non_null(strstr(p->seen, mark));
    APPEND(p->steps, "seed %s from %s%c", q->name, q->keeps_leading ? "leader " : "",
           'a' + (int)donor);
    if (q->jump_above != 0)
        APPEND(p->steps, " above %" PRId64, q->jump_above % jump);
    if (q->jump_above >= jump)
        APPEND(p->steps, " and %" PRId64 " jumps", q->jump_above / jump);
    APPEND(p->steps, ";");
}

static t4_status
ask(void *play, size_t donor, const T4__V1__ReseedRequest *q,
    T4__V1__ReseedResponse **out, struct error *error)
{
    struct play *p = play;
    struct ancestry a = {0};
    char record[64];

    if (++p->n_asked == p->fails_at)
        return error_set(error, T4_E_TIMEOUT, "no answer");
    assert_string_equal(q->to, p->scene->has_no_target ? "" : "new");
    snprintf(record, sizeof record, "record=%.*s", (int)strcspn(q->name, "/"), q->name);
    if (q->name[0] != '\0' && strstr(p->scene->facts, record) != NULL)
        assert_true(
            slice_equal(slice_of(q->record.data, q->record.len), slice_str(record + 7)));
    if (q->inherits.len > 0)
        assert_int_equal(ancestry_decode(slice_of(q->inherits.data, q->inherits.len), &a),
                         T4_OK);
    if (q->step == STEP(SWITCH) || q->step == STEP(REGISTER))
        APPEND(p->seen, "(%d %zu %s)", q->step, donor, q->name);
    if (q->step == STEP(REGISTER) && a.n > 0)
        APPEND(p->steps, "register %s%s;", a.name, q->until_ms == 7 ? " until 7" : "");
    if (q->step == STEP(BURY) || q->step == STEP(RETIRE_PARENT))
        APPEND(p->steps, "%s %s;",
               q->step == STEP(BURY) ? "bury" : "retire the parent of", a.name);
    if (q->step == STEP(SEED))
        note_seed(p, donor, q);
    ancestry_free(&a);
    *out = answer(p->scene, donor, q->name,
                  q->step == STEP(LIST)    ? "@list"
                  : q->step == STEP(SEED)  ? "@seed"
                  : q->step == STEP(FENCE) ? "@fence"
                  : p->seen[0] != '\0'     ? "@later"
                                           : "");
    return T4_OK;
}

static void
say(void *play, const char *line)
{
    APPEND(((struct play *)play)->said, "%s\n", line);
}

/* --- the cases ---------------------------------------------------------------------- */

static t4_status
run(struct play *p)
{
    const struct scene *s = p->scene;
    struct error error = {0};
    t4_status status = reseed_run(
        &(struct reseed_options){s->n, (const char *[]){"a", "b", "c"},
                                 s->has_no_target ? NULL : "new", s->accepts, p, ask, say,
                                 &s->promoted, s->promoted != NULL, s->none_promoted,
                                 s->above, NULL, 0},
        &error);

    if (status != T4_OK)
        APPEND(p->said, "%s; %s\n", error.message, error.hint);
    return status;
}

static bool
has_lines(const char *lines, const char *parts)
{
    for (size_t n; *lines != '\0' && *parts != '\0'; parts += n + (parts[n] == '|')) {
        size_t length = strcspn(lines, "\n");

        if (memmem(lines, length, parts, n = strcspn(parts, "|")) == NULL)
            return false;
        lines += length + 1;
    }
    return *lines == *parts;
}

static void
each_scene_ends_as_the_manual_says(void **state)
{
    unsigned wrong = 0;

    (void)state;
    for (const struct scene *s = scenes; s < scenes + sizeof scenes / sizeof *s; s++) {
        struct play p = {.scene = s};
        t4_status status = run(&p);
        bool may_write = status == T4_OK || strstr(s->facts, "@seed") != NULL ||
                         strstr(s->facts, "@later") != NULL;

        if (status != s->status || strcmp(p.steps, s->steps) != 0 ||
            !has_lines(p.said, s->said) || (p.seen[0] != '\0') != may_write) {
            print_error("%s: %s\n%s\n%s", s->facts, status_text(status), p.steps, p.said);
            wrong++;
        }
    }
    assert_int_equal(wrong, 0);
}

static void
any_failed_step_is_the_last_and_fails_the_command(void **state)
{
    (void)state;
    for (const struct scene *s = scenes; s < scenes + sizeof scenes / sizeof *s; s++) {
        struct play whole = {.scene = s};

        run(&whole);
        for (unsigned n = 1; n <= whole.n_asked; n++) {
            struct play p = {.scene = s, .fails_at = n};

            assert_int_equal(run(&p), T4_E_TIMEOUT);
            assert_int_equal(p.n_asked, n);
        }
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_scene_ends_as_the_manual_says),
        cmocka_unit_test(any_failed_step_is_the_last_and_fails_the_command)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
