/*
 * store_loss.c - see store_loss_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/file.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "format/unreadable.h"
#include "node/core/core_int.h"

#define FILE_NAME "store-loss"

void
store_loss_init(struct core *c)
{
    mutex_init(&c->loss.lock);
    if (c->options.guest != NULL && c->options.watch != NULL)
        c->options.watch->n_guests++;
    else
        c->options.watch = &c->loss.own_watch;
}

void
store_loss_free(struct core *c)
{
    if (c->options.watch != &c->loss.own_watch) {
        c->options.watch->n_guests--;
        c->options.watch->n_damaged -= c->loss.level != LOSS_NONE;
    }
    mutex_destroy(&c->loss.lock);
}

static void
log_change(const struct store_loss *loss)
{
    bool is_unreadable = store_loss_is_unreadable(loss);

    if (loss->level == LOSS_OF_RECOVERY)
        LOG_ERROR("the object store has lost data that a recovery needs", "reason",
                  loss->what, "hint",
                  is_unreadable ? UNREADABLE_HINT : "if this lasts, " RECOVER_HINT, NULL);
    else if (loss->level == LOSS_OF_HISTORY)
        LOG_WARN("the object store has lost data that the past or a branch needs",
                 "reason", loss->what, "hint",
                 is_unreadable ? UNREADABLE_HINT : "if this lasts, run t4 verify", NULL);
    else
        LOG_INFO("the object store is complete again", NULL);
}

void
store_loss_set(struct core *c, const struct store_loss *found)
{
    struct known_loss *k = &c->loss;
    struct store_loss now;
    enum loss_level before;
    bool is_logged;

    mutex_lock(&k->lock);
    if (found != NULL)
        k->found = *found;
    now = k->found;
    is_logged = leadership_describe_loss(c->leadership, now.what, sizeof now.what);
    if (is_logged)
        now.level = LOSS_OF_RECOVERY;
    k->shown = now;
    before = atomic_exchange(&k->level, now.level);
    if (c->options.watch != &k->own_watch)
        c->options.watch->n_damaged +=
            (uint32_t)((now.level != LOSS_NONE) - (before != LOSS_NONE));
    metric_set(&c->metrics, METRIC_STORE_LOST, now.level == LOSS_OF_RECOVERY);
    metric_set(&c->metrics, METRIC_STORE_HISTORY_LOST, now.level == LOSS_OF_HISTORY);
    metric_add(&c->metrics, METRIC_STORE_LOSSES, now.level > before);
    mutex_unlock(&k->lock);
    if (now.level == before)
        return;
    if (!is_logged)
        log_change(&now);
    core_stir(c);
}

void
store_loss_look(struct core *c, struct store_loss *out)
{
    mutex_lock(&c->loss.lock);
    *out = c->loss.shown;
    mutex_unlock(&c->loss.lock);
}

void
store_loss_load(struct core *c)
{
    struct env *env = c->options.env;
    char *path = env_path(c->data_dir, FILE_NAME), text[512];
    struct store_loss loss = c->options.known_loss;
    struct env_file *file;
    size_t n;

    if (env->open(env->state, path, ENV_READONLY, &file, NULL) == T4_OK) {
        if (env->pread(env->state, file, text, sizeof text, 0, &n, NULL) == T4_OK &&
            loss.level == LOSS_NONE)
            store_loss_decode(slice_of(text, n), &loss);
        env->close(env->state, file);
        c->loss.saved = LOSS_OF_RECOVERY;
    }
    mem_free(path);
    store_loss_set(c, &loss);
}

static void
fill(void *loss, const struct env_stat *, struct buffer *text)
{
    store_loss_encode(text, loss);
}

void
store_loss_save(struct core *c)
{
    struct env *env = c->options.env;
    struct store_loss loss;
    t4_status status;

    if (c->loss.level == c->loss.saved)
        return;
    store_loss_look(c, &loss);
    status = loss.level == LOSS_NONE ? env_remove_file(env, c->data_dir, FILE_NAME, NULL)
                                     : env_replace_file(env, c->data_dir, FILE_NAME, fill,
                                                        &loss, &(struct error){0});
    if (status == T4_OK || status == T4_E_NOTFOUND)
        c->loss.saved = loss.level;
}
