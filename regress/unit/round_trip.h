/*
 * round_trip.h - makes seeded values of any struct, and compares them with what a decoder returns.
 *
 * SOME() fills every byte of a struct, and SAME() compares every byte but the padding.  So a
 * member that is added later fails the test until its codec carries it, or UNSENT() excuses it.
 * A case sets only the members that cannot take any bytes: flags, enums, counts and pointers.
 * SAME() follows each pointer that came from here.
 *
 * A case runs once for every combination of the results of its calls to one_of().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef UNIT_ROUND_TRIP_H
#define UNIT_ROUND_TRIP_H

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/buffer.h"
#include "engine_bed.h"
#include "format/entry.h"
#include "format/era.h"

#define RUNS_AT_LEAST 300u /* so that two flags do not always agree by chance */

static struct chance dice;
static struct buffer wire; /* empty at the start of each run */

/* --- combinations ------------------------------------------------------------------- */

static struct {
    unsigned value, limit;
} choice[32];
static unsigned n_choices, n_fixed;

static unsigned
one_of(unsigned n)
{
    assert_true(n_choices < sizeof choice / sizeof *choice);
    if (n_choices >= n_fixed)
        choice[n_choices].value = 0;
    choice[n_choices].limit = n;
    return choice[n_choices++].value;
}

/* Counts on like an odometer.  False: that was the last one. */
static bool
next_combination(void)
{
    for (n_fixed = n_choices; n_fixed > 0; n_fixed--)
        if (++choice[n_fixed - 1].value < choice[n_fixed - 1].limit)
            return true;
    return false;
}

#define OPTION() (one_of(2) == 1)
#define EACH_OF(first, last) ((first) + one_of((last) - (first) + 1))
#define ONE_OF(first, ...)                                                               \
    __extension__({                                                                      \
        typeof(first) all_[] = {first, __VA_ARGS__};                                     \
                                                                                         \
        all_[one_of(sizeof all_ / sizeof *all_)];                                        \
    })
#define NONE_FEW_OR(most) ONE_OF(0u, 2, most)

/* For what does not change the layout. */
#define ANY_OF(first, last) ((first) + chance_below(&dice, (last) - (first) + 1))
#define FLAGS(...) set_flags((bool *[]){__VA_ARGS__, NULL})

static void
set_flags(bool **flag)
{
    for (; *flag != NULL; flag++)
        **flag = chance_below(&dice, 2);
}

/* --- values ------------------------------------------------------------------------- */

struct label {
    const char *type;
    size_t size; /* of the bytes that follow */
};

/* A bit in `compared` says whether the same bit of `pool` is. */
static alignas(struct label) uint8_t pool[1 << 19], compared[sizeof pool];
static size_t pool_used;

static uint8_t *
mask_of(const void *p)
{
    return compared + ((const uint8_t *)p - pool);
}

/* Each word is below 2^62, as indexes and revisions must be. */
static void *
new_block(const char *type, size_t size)
{
    struct label *b = (struct label *)(pool + pool_used);
    uint8_t *bytes = (uint8_t *)(b + 1);

    pool_used += sizeof *b + (size + 15) / 16 * 16;
    assert_true(pool_used < sizeof pool);
    *b = (struct label){type, size};
    for (size_t at = 0; at < size; at += 8)
        put_u64le(bytes + at, chance_next(&dice) >> 2);
    memset(mask_of(bytes), 0xff, size);
    return bytes;
}

#define MANY(type, n)                                                                    \
    __extension__({                                                                      \
        size_t n_ = (n);                                                                 \
        typeof(type) *all_ = new_block(#type, n_ * sizeof(type));                        \
                                                                                         \
        while (n_-- > 0)                                                                 \
            __builtin_clear_padding((typeof(type) *)mask_of(all_ + n_));                 \
        all_;                                                                            \
    })
#define SOME(type) MANY(type, 1)

/* The format does not carry this member. */
#define UNSENT(member) memset(mask_of((const void *)&(member)), 0, sizeof(member))
/* It is left out this time, so the decoder must return zeros. */
#define ABSENT(member) memset(&(member), 0, sizeof(member))
#define ONLY_IF(is_there, member) ((is_there) ? (void)0 : (void)ABSENT(member))
/* Only the first n elements of the array count. */
#define USED(array, n)                                                                   \
    memset(mask_of((array) + (n)), 0, sizeof(array) - (n) * sizeof *(array))

static struct t4_slice
some_bytes(size_t n)
{
    return slice_of(new_block("bytes", n), n);
}

static struct t4_slice
bytes_if(bool is_there)
{
    return some_bytes(is_there ? ANY_OF(1, 200) : 0);
}
#define BYTES() bytes_if(true)

/* A NUL follows, but is not compared. */
static struct t4_slice
copy_of(const char *text)
{
    char *copy = strcpy(new_block("text", strlen(text) + 1), text);

    UNSENT(copy[strlen(text)]);
    return slice_str(copy);
}

/* Often it fills all its room. */
static char *
write_sentence(char *out, size_t size, size_t least)
{
    size_t n = chance_below(&dice, 3) == 0 ? size - 1 : ANY_OF(least, size - 1);

    for (size_t i = 0; i < n; i++)
        out[i] = (char)ANY_OF(' ', '~');
    memset(out + n, 0, size - n);
    memset(mask_of(out + n + 1), 0, size - n - 1);
    return out;
}
#define SENTENCE(array) write_sentence(array, sizeof(array), 0)
#define WORDS(array) write_sentence(array, sizeof(array), 1) /* never empty */
#define TEXT() write_sentence(new_block("text", 30), 30, 1)

#define SLICES(...) set_slices((struct t4_slice *[]){__VA_ARGS__, NULL})
#define SLICE_LIST(s, list) ((s)->list = some_slices((s)->n_##list = ANY_OF(0, 3)))

static void
set_slices(struct t4_slice **slice)
{
    for (; *slice != NULL; slice++)
        **slice = bytes_if(chance_below(&dice, 4) > 0);
}

static struct t4_slice *
some_slices(size_t n)
{
    struct t4_slice *list = MANY(struct t4_slice, n);

    while (n-- > 0)
        SLICES(&list[n]);
    return list;
}

static void
fill_eras(struct era_list *l, uint32_t n, bool is_text)
{
    l->n = n;
    USED(l->era, n);
    ONLY_IF(n > 0 && !is_text, l->term);
    ONLY_IF(n > 0 && !is_text, l->writer);
    ONLY_IF(n > 0 && !is_text, l->epoch);
    for (uint32_t i = 0; i < n; i++) {
        l->era[i].cause = ANY_OF(ERA_FOUNDING, ERA_BACKUP);
        l->era[i].after = l->era[i].after / 256 + (i > 0 ? l->era[i - 1].after : 0);
        l->era[i].committed %= l->era[i].after;
    }
}

static struct t4_slice
record_key(const char *ikey)
{
    struct t4_slice key;

    record_key_encode(&wire, slice_str(ikey), chance_next(&dice));
    key = slice_of(memcpy(new_block("key", wire.len), wire.data, wire.len), wire.len);
    buffer_clear(&wire);
    return key;
}

/* --- comparing ---------------------------------------------------------------------- */

static void
compare(const void *sent, const void *got)
{
    const uint8_t *x = sent, *y = got;
    const struct label *b;

    if (sent == NULL) {
        assert_null(got);
        return;
    }
    b = (const struct label *)sent - 1;
    for (size_t at = 0; at < b->size; at++) {
        uintptr_t inner = 0, theirs;

        if (y != NULL && at % 8 == 0 && at + 8 <= b->size && *mask_of(x + at) != 0)
            memcpy(&inner, x + at, sizeof inner);
        if (inner - (uintptr_t)pool <= pool_used) {
            memcpy(&theirs, y + at, sizeof theirs);
            compare((const void *)inner, (const void *)theirs);
            at += 7;
        } else if (y == NULL || (*mask_of(x + at) != 0 && x[at] != y[at])) {
            print_error("byte %zu of %s differs (gdb: ptype /o); choices:", at, b->type);
            for (unsigned i = 0; i < n_choices; i++)
                print_error(" %u", choice[i].value);
            print_error("\n");
            fail();
        }
    }
}
#define SAME(sent, got) compare(sent, true ? (got) : (sent))

#define WIRE buffer_slice(&wire)
#define OK(status) assert_int_equal(status, T4_OK)

/* For a pair that follows the usual pattern.  `good` is what the decoder returns. */
#define THERE_AND_BACK(name, sent, good, ...)                                            \
    do {                                                                                 \
        typeof(*(sent)) got = {0};                                                       \
                                                                                         \
        name##_encode(&wire, sent);                                                      \
        assert_int_equal(name##_decode(WIRE, &got), good);                               \
        SAME(sent, &got);                                                                \
        __VA_ARGS__; /* frees `got` */                                                   \
    } while (0)

static void
run_combinations(void **state)
{
    void (*const *run)(void) = *state;

    dice.state = test_seed();
    n_fixed = 0;
    for (unsigned runs = 0; runs++ == 0 || next_combination() || runs <= RUNS_AT_LEAST;) {
        n_choices = 0;
        pool_used = 0;
        buffer_clear(&wire);
        (*run)();
    }
    buffer_free(&wire);
}
#define CASE(run)                                                                        \
    {                                                                                    \
#run, run_combinations, .initial_state = &(void (*)(void))                       \
        {                                                                                \
            run                                                                          \
        }                                                                                \
    }

#endif
