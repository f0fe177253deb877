/*
 * steps.c - builds the steps of a plan, and its id.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/assert.h"
#include "base/env/when.h"
#include "format/codec/codec.h"
#include "recover/recover_int.h"

const char *
database_label(const struct found_database *d)
{
    return d->name[0] != '\0'  ? d->name
           : d->copy->is_fleet ? "the catalog"
                               : "the database";
}

struct plan_step *
step_add(struct recovery_plan *p, enum step_action action, const struct found_copy *copy,
         const char *format, ...)
{
    struct plan_step *s = inventory_alloc(p->inventory, sizeof *s);
    va_list args;

    CHECK(p->choices.len == 0);
    va_start(args, format);
    s->text = inventory_vtext(p->inventory, format, args);
    va_end(args);
    s->action = action;
    s->copy = copy;
    buffer_append(&p->steps, &s, sizeof(struct plan_step *));
    return s;
}

void
step_word(struct recovery_plan *p, struct plan_step *s, const char *format, ...)
{
    const char *word;
    va_list args;

    va_start(args, format);
    word = inventory_vtext(p->inventory, format, args);
    va_end(args);
    buffer_append(&s->words, &word, sizeof word);
}

/* The settings that this command was given are those of the other store. */
struct plan_step *
step_command(struct recovery_plan *p, enum step_action action,
             const struct found_copy *store, const char *command, const char *text)
{
    bool has_own_settings = store != NULL && store->is_other_site &&
                            p->inventory->set->standby.plugin_options.n > 0;
    struct plan_step *s =
        step_add(p, has_own_settings ? ACTION_TYPE : action, store, "%s%s", text,
                 has_own_settings ? " Give it the plugin options of that site." : "");
    size_t n = strcspn(command, " ");

    step_word(p, s, "%.*s", (int)n, command);
    if (command[n] != '\0')
        step_word(p, s, "%s", command + n + 1);
    return s;
}

void
step_loses(struct plan_step *s, const char *database, const char *text)
{
    buffer_append(&s->losses, &(struct plan_loss){database, -1, text},
                  sizeof(struct plan_loss));
}

void
step_loses_after(struct recovery_plan *p, struct plan_step *s,
                 const struct found_database *kept, const char *which)
{
    char time[WHEN_BYTES];
    const struct plan_loss loss = {
        kept->name, kept->revision,
        inventory_text(
            p->inventory, "any writes to %s after revision %" PRId64 "%s%s%s%s%s",
            database_label(kept), kept->revision, kept->time_ms != 0 ? " (" : "",
            kept->time_ms != 0 ? when_format(kept->time_ms, time) : "",
            kept->time_ms != 0 ? ")" : "", which[0] != '\0' ? " " : "", which)};

    buffer_append(&s->losses, &loss, sizeof loss);
}

bool
plan_stops(const struct recovery_plan *p, const struct found_copy *server)
{
    struct plan_step **s;

    EACH (s, p->steps)
        if ((*s)->action == ACTION_STOP && (*s)->copy == server)
            return true;
    return false;
}

void
step_stop(struct recovery_plan *p, const struct found_copy *server)
{
    if (server->is_running && !plan_stops(p, server))
        step_add(p, ACTION_STOP, server, "Stop the server %s %s.",
                 server->endpoint != NULL ? "at" : "that uses",
                 server->endpoint != NULL ? server->endpoint : server->path);
}

void
step_stop_site(struct recovery_plan *p, const struct found_copy *store)
{
    EACH_COPY (c, p->inventory)
        if (strcmp(c->address, store->address) == 0)
            step_stop(p, c);
}

void
plan_note_unseen(struct recovery_plan *p, const char *text)
{
    const char **known;

    EACH (known, p->unseen)
        if (strcmp(*known, text) == 0)
            return;
    buffer_append(&p->unseen, &text, sizeof text);
}

const char *
plan_new_store(struct recovery_plan *p)
{
    p->needs_to = p->to == NULL;
    return p->needs_to ? NEW_STORE_PLACEHOLDER : p->to;
}

/* --- the id ------------------------------------------------------------------------- */

/* Under a leader, logs grow all the time.  That changes nothing about what a step gives up. */
static void
append_facts(struct buffer *out, const struct found_copy *c, bool has_leader)
{
    buffer_printf(out, "%s %d %d %d %d\n", c->name, c->kind, c->is_running, c->site.role,
                  c->problem != NULL);
    EACH_DATABASE (d, c) {
        struct era_list eras;
        const struct copy_summary s = database_summary(d, &eras);

        buffer_printf(out,
                      "%s %" PRIx64 " %d %d %d %" PRIx64 " %" PRId64 " %" PRIu64 "\n",
                      d->name, d->lineage, d->state, d->standing, d->lock.move,
                      s.eras != NULL ? eras_tag(s.eras) : 0, has_leader ? 0 : d->revision,
                      has_leader ? 0 : s.last_index);
    }
}

void
plan_set_id(struct recovery_plan *p)
{
    uint8_t hash[SHA256_BYTES];
    struct buffer text = {0};
    bool has_leader = false;
    struct plan_step **s;

    buffer_printf(&text, "%d\n", p->inventory->set->lead.take_over_now);
    EACH_COPY (c, p->inventory)
        has_leader |= own_database(c) != NULL && own_database(c)->leads;
    EACH_COPY (c, p->inventory)
        append_facts(&text, c, has_leader);
    EACH (s, p->steps) {
        const struct plan_loss *loss;
        const char **word;

        buffer_printf(&text, "%d\n", (*s)->action);
        if ((*s)->action != ACTION_RUN)
            continue;
        EACH (word, (*s)->words)
            buffer_printf(&text, "%s\n", *word);
        EACH (loss, (*s)->losses)
            buffer_printf(&text, "%" PRId64 "\n", loss->after_revision);
    }
    sha256(buffer_slice(&text), hash);
    snprintf(p->id, sizeof p->id, "%02x%02x%02x%02x", hash[0], hash[1], hash[2], hash[3]);
    buffer_free(&text);
}

void
plan_discard(struct recovery_plan *p)
{
    struct plan_step **s;

    EACH (s, p->steps) {
        buffer_free(&(*s)->words);
        buffer_free(&(*s)->losses);
    }
    buffer_free(&p->steps);
    buffer_free(&p->choices);
    buffer_free(&p->unseen);
}
