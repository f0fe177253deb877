/*
 * team.c - what the runs share that check many databases side by side.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hash.h"
#include "base/memory.h"
#include "data/verify/verify_int.h"
#include "format/branches.h"

constexpr uint64_t LARGE_BYTES = 1 << 20;
constexpr uint32_t LARGE_MAX = 16;

struct verify_team {
    struct mutex lock;
    struct condition left;
    uint32_t n_large;         /* [lock] */
    struct hash_table intact; /* [lock] struct name, with place_of() as the index */
};

struct verify_team *
verify_team_new(void)
{
    struct verify_team *t = mem_zalloc(sizeof *t);

    mutex_init(&t->lock);
    condition_init(&t->left);
    return t;
}

void
verify_team_free(struct verify_team *t)
{
    CHECK(t->n_large == 0);
    hash_table_free(&t->intact, mem_free);
    condition_destroy(&t->left);
    mutex_destroy(&t->lock);
    mem_free(t);
}

void
team_announce(struct verify *v, uint64_t bytes)
{
    struct verify_team *t = v->options->team;

    if (t == nullptr || v->is_large || bytes <= LARGE_BYTES)
        return;
    mutex_lock(&t->lock);
    while (t->n_large == LARGE_MAX)
        condition_wait(&t->left, &t->lock);
    t->n_large++;
    mutex_unlock(&t->lock);
    v->is_large = true;
}

void
team_leave(struct verify *v)
{
    struct verify_team *t = v->options->team;

    if (!v->is_large)
        return;
    mutex_lock(&t->lock);
    t->n_large--;
    condition_broadcast(&t->left);
    mutex_unlock(&t->lock);
}

/* Two branches can each write a file with the same name, so the folder that has it counts too. */
static bool
place_of(const struct verify *v, const struct run_sst *file, uint64_t *out)
{
    const struct ancestry *a;

    if (v->options->team == nullptr ||
        object_ancestry(v->options->store, &a, &(struct error){}) != T4_OK)
        return false;
    *out = hash_mix(hash_u64(v->options->family) ^ file->index,
                    hash_u64(ancestry_owner(a, file->term).id + 1));
    return true;
}

void
team_note_intact(struct verify *v, const struct run_sst *file, uint64_t facts)
{
    struct verify_team *t = v->options->team;
    uint64_t place;

    if (!place_of(v, file, &place))
        return;
    mutex_lock(&t->lock);
    name_set_put(&t->intact, file->info.sha256, file->term, place, &(bool){})->facts =
        facts;
    mutex_unlock(&t->lock);
}

bool
team_found_intact(struct verify *v, const struct run_sst *file, uint64_t facts)
{
    struct verify_team *t = v->options->team;
    const struct name *name;
    uint64_t place;
    bool is_intact;

    if (!place_of(v, file, &place))
        return false;
    mutex_lock(&t->lock);
    name = name_set_find(&t->intact, file->info.sha256, file->term, place);
    is_intact = name != nullptr && name->facts == facts;
    mutex_unlock(&t->lock);
    return is_intact;
}
