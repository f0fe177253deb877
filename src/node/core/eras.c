/*
 * eras.c - keeps the node's list of eras, and decides when a leader begins one.
 *
 * <data>/eras repeats the list once the log no longer reaches back to its record.  So a directory
 * that loses its engine still knows its history.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/file.h"
#include "format/epoch.h"
#include "format/text.h"
#include "node/core/core_int.h"

#define FILE_NAME "eras"
#define KIND "t4-eras"
#define FORMAT 1u
#define FILE_MAX 32768u

void
core_set_eras(struct core *c, const struct era_list *list)
{
    mutex_lock(&c->eras.lock);
    if (list != NULL)
        c->eras.list = *list;
    else
        memset(&c->eras.list, 0, offsetof(struct era_list, era));
    c->eras.tag = eras_tag(&c->eras.list);
    mutex_unlock(&c->eras.lock);
}

void
core_read_eras(struct core *c, struct era_list *out)
{
    mutex_lock(&c->eras.lock);
    *out = c->eras.list;
    mutex_unlock(&c->eras.lock);
}

/* --- the file ----------------------------------------------------------------------- */

void
node_directory_eras(struct env *env, const char *data_dir, struct era_list *out)
{
    struct buffer text = {0};
    struct text_reader r = {.bad = true};
    unsigned format = 0;

    if (env_read_file(env, data_dir, FILE_NAME, FILE_MAX, &text, &(struct error){0}) ==
        T4_OK)
        text_open(&r, buffer_slice(&text), KIND, &format);
    eras_read_lines(&r, out);
    if (text_verdict(&r, format, FORMAT) != T4_OK)
        out->n = 0;
    buffer_free(&text);
}

void
core_recall_eras(struct core *c, struct era_list *out)
{
    core_read_eras(c, out);
    if (out->n == 0 && c->identity.format >= DATA_FORMAT_ERAS)
        node_directory_eras(c->options.env, c->data_dir, out);
}

void
core_forget_saved_eras(struct core *c)
{
    env_remove_file(c->options.env, c->data_dir, FILE_NAME, NULL);
    c->eras.knows_file = true;
    c->eras.file_tag = 0;
}

static void
write_text(void *list, const struct env_stat *, struct buffer *out)
{
    text_begin(out, KIND, FORMAT);
    eras_write_lines(out, list);
    text_end(out);
}

/* A full disk must still drop its log.  No list is better than an outdated one. */
void
core_save_eras(struct core *c, uint64_t index)
{
    struct era_list list;

    if (c->eras.tag == 0 || (c->eras.knows_file && c->eras.tag == c->eras.file_tag))
        return;
    if (!c->eras.knows_file) {
        node_directory_eras(c->options.env, c->data_dir, &list);
        c->eras.file_tag = eras_tag(&list);
        c->eras.knows_file = true;
    }
    core_read_eras(c, &list);
    eras_cut(&list, index);
    if (list.n == 0 || eras_tag(&list) == c->eras.file_tag)
        return;
    if (env_replace_file(c->options.env, c->data_dir, FILE_NAME, write_text, &list,
                         &(struct error){0}) == T4_OK)
        c->eras.file_tag = eras_tag(&list);
    else
        core_forget_saved_eras(c);
}

/* --- a leader's entries ------------------------------------------------------------- */

/* The store that it has replaced may come back, and another re-seed may use the same disks. */
static bool
was_reseeded(const struct core *c)
{
    return epoch_of(atomic_load_explicit(&c->eras.slot, memory_order_relaxed)) >
           c->eras.list.epoch;
}

bool
core_eras_are_due(const struct core *c, const struct entry *head)
{
    const struct era_list *list = &c->eras.list;

    return (list->term != head->term || head->kind == ENTRY_RESET || was_reseeded(c)) &&
           eras_are_kept(list, c->identity.format);
}

/* A hosted database often moves among its hosts.  An era for each move would soon fill the list. */
uint64_t
core_era_writer(const struct core *c)
{
    return c->options.guest != NULL ? c->options.host_id : c->identity.incarnation;
}

/*
 * A leader that has neither written nor witnessed the last term knows only what the store or its
 * disk holds now, and that may have been set back.  If both were, it takes a term again, and only an
 * era tells the new entries from the old ones that a peer or a standby still has.
 */
static bool
adopts_history(const struct core *c)
{
    bool has_restarted =
        c->options.guest == NULL && c->eras.list.term != c->eras.own_term;

    return !c->eras.has_followed &&
           (c->eras.list.writer != core_era_writer(c) || has_restarted);
}

void
core_next_eras(struct core *c, const struct entry *head, const struct new_era *jump,
               uint64_t committed, struct era_list *out)
{
    struct new_era era = {out, .after_term = c->eras.list.term,
                          .writer = core_era_writer(c), .slot = c->eras.slot};

    *out = c->eras.list;
    era.in_doubt = head->index - 1 - committed;
    if (out->n == 0 && head->index == 1)
        eras_found(out, c->identity.cluster_id, c->identity.lineage, head->revision,
                   head->time_ms);
    else if (jump != NULL)
        era.cause = jump->cause;
    else if (out->n == 0)
        era.cause = ERA_UPGRADE;
    else if (epoch_of(era.slot) > out->epoch)
        era.cause = ERA_RESEED;
    else if (adopts_history(c))
        era.cause = ERA_ADOPTION;
    if (era.cause != 0) {
        if (jump != NULL)
            memcpy(era.id, jump->id, sizeof era.id);
        else
            c->options.env->random(c->options.env->state, era.id, sizeof era.id);
        eras_begin_with(&era, head);
    }
    out->term = c->eras.own_term = head->term;
    out->writer = era.writer;
    if (out->epoch < epoch_of(era.slot))
        out->epoch = epoch_of(era.slot);
}
