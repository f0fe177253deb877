/*
 * store_memory.c - what a data directory remembers about its store, in
 * <data>/store-memory.
 *
 * The file is a text record (format/text.h) that we replace atomically. It holds:
 *  - the probe's verdict, so that a restart works during an outage
 *  - the highest counters seen, to detect a store that was rolled back
 *  - the last term that we asked for
 *  - the place up to which we have accepted the chain, so that a start need not reread it
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/file.h"
#include "base/memory.h"
#include "format/text.h"
#include "log/leadership/leadership_int.h"

#define FILE_MAX 4096
#define REFUSED_NAME "store-refused"
#define NAME "store-memory"

#define LINE(form, name, member) TEXT_LINE(name, TEXT_##form, struct store_memory, member)
static const struct text_line memory_lines[] = {
    LINE(ID, "incarnation", incarnation),
    LINE(SENTENCE, "url", url),
    LINE(NUMBER, "probed", probed),
    LINE(ID, "cluster", cluster_id),
    LINE(ID, "lineage", lineage),
    LINE(NUMBER, "lock-counter", lock_counter),
    LINE(NUMBER, "manifest-counter", manifest_counter),
    LINE(NUMBER, "term", term),
    LINE(NUMBER, "led-term", led_term),
    LINE(NUMBER, "rule", rule),
    LINE(NUMBER, "joining", joining),
    LINE(NUMBER, "taken-ours", taken.was_ours),
    LINE(NUMBER, "taken-released", taken.released),
    LINE(NUMBER, "taken-released-index", taken.released_index),
    LINE(NUMBER, "taken-rule", taken.rule),
    LINE(NUMBER, "next-slot", place.next_slot),
    LINE(NUMBER, "chain-term", place.term),
    LINE(NUMBER, "last-index", place.last_index),
    LINE(DIGEST, "hash", place.hash),
};
const struct text_record store_memory_text =
    TEXT_RECORD("t4-store-memory", 2, memory_lines);

static bool
parse(struct t4_slice text, struct store_memory *m)
{
    const struct text_record *r = &store_memory_text;
    const struct text_record without_incarnation = {r->kind, 1, r->lines + 1, r->n - 1};

    return text_decode(text, r, m) == T4_OK ||
           text_decode(text, &without_incarnation, m) == T4_OK;
}

/* Returns NOTFOUND if the file does not exist. */
static t4_status
read_file(struct env *env, const char *data_dir, struct store_memory *m,
          struct error *error)
{
    char *path = env_path(data_dir, NAME), text[FILE_MAX];
    size_t got = 0;
    t4_status status = env_read_start(env, path, text, sizeof text, &got, error);

    if (status == T4_OK && !parse(slice_of(text, got), m)) {
        status = error_set(error, T4_E_CORRUPT, "the file %s is damaged", path);
        error_at(error, FILE_OP_READ, path);
        error_hint(error, "delete it: the server rebuilds it from the store, but "
                          "then cannot detect a store that was rolled back");
    }
    mem_free(path);
    return status;
}

t4_status
store_memory_read(struct leadership *l, struct error *error)
{
    struct env *env = l->options.env;
    t4_status status = read_file(env, l->data_dir, &l->memory, error);

    l->was_refused =
        l->options.wants_majority && env_has_file(env, l->data_dir, REFUSED_NAME);
    l->stored = l->memory;
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* See follow.c.  A take-over that was not completed can look the same. */
bool
store_memory_was_standby(const struct store_memory *m)
{
    return m->joining && m->taken.rule == RULE_OBJECT && !m->taken.was_ours &&
           !m->taken.released;
}

t4_status
leadership_recall(struct env *env, const char *data_dir,
                  struct leadership_recollection *out, struct error *error)
{
    struct store_memory m = {0};
    t4_status status = read_file(env, data_dir, &m, error);

    *out = (struct leadership_recollection){0};
    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_OK : status;
    out->built_in = strcmp(m.url, BUILT_IN_URL) == 0;
    /* See finish() in upload.c and look_at_past() in built_in.c. */
    out->all_in_store = out->built_in && m.lock_counter > 0 && m.led_term == 0;
    out->was_standby = store_memory_was_standby(&m);
    out->rule = m.rule;
    out->term = m.term;
    out->place = m.place;
    out->lock_counter = m.lock_counter;
    out->manifest_counter = m.manifest_counter;
    memcpy(out->url, m.url, sizeof out->url);
    return T4_OK;
}

static void
memory_text(void *arg, const struct env_stat *, struct buffer *text)
{
    text_encode(text, &store_memory_text, arg);
}

t4_status
store_memory_write(struct leadership *l, struct error *error)
{
    struct env *env = l->options.env;
    t4_status status =
        env_replace_file(env, l->data_dir, NAME, memory_text, &l->memory, error);

    /* Without this file, a server on a full disk could not even start to serve deletes. */
    if (status == T4_E_NOSPACE && l->wal != NULL) {
        wal_give_up_reserve(l->wal);
        status = env_replace_file(env, l->data_dir, NAME, memory_text, &l->memory, error);
    }
    if (status == T4_E_NOSPACE && !l->options.built_in) /* that one tries again */
        error_hint(error, "free some space on that disk, and start the server again");
    if (status == T4_OK) {
        l->stored = l->memory;
        atomic_store(&l->remembered, l->memory.place.last_index);
    }
    l->stored_ns = env->boot_ns(env->state);
    return status;
}

/* Voters need no store to elect a leader, so refused ones could revive their old history. */
void
store_memory_note_verdict(struct leadership *l, t4_status status, const struct error *why)
{
    struct env *env = l->options.env;

    if (status == T4_E_INVALID && why->cause == CAUSE_DIVERGENT_TAIL &&
        l->options.wants_majority && !l->was_refused) {
        l->was_refused =
            env_replace_file(
                env, l->data_dir, REFUSED_NAME, env_fill_text,
                "The store has gone on without some writes of this directory.\n",
                &(struct error){0}) == T4_OK;
    } else if (status == T4_OK && l->was_refused) {
        /* If a power failure brings the file back, the next start only asks the store. */
        env_remove_file(env, l->data_dir, REFUSED_NAME, NULL);
        l->was_refused = false;
    }
}

t4_status
leadership_adopt_memory(struct env *env, const char *data_dir,
                        const struct leadership_ids *ids,
                        const struct leadership_recollection *from, struct error *error)
{
    struct store_memory old = {0}, m = {.cluster_id = ids->cluster_id,
                                        .lineage = ids->lineage,
                                        .lock_counter = from->lock_counter,
                                        .manifest_counter = from->manifest_counter,
                                        .rule = RULE_OBJECT,
                                        .place = from->place};

    memcpy(m.url, from->url, sizeof from->url);
    m.probed = read_file(env, data_dir, &old, &(struct error){0}) == T4_OK &&
               old.probed && strcmp(old.url, m.url) == 0;
    own_slots_forget(env, data_dir);
    return env_replace_file(env, data_dir, NAME, memory_text, &m, error);
}
