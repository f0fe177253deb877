/*
 * objects.c - reads objects that may be damaged, replaces them, and reports that.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>

#include "format/jump.h"
#include "recover/repair/repair_int.h"

struct repair *
repair_new(struct repair_run *run, struct object_store *store,
           struct branch_folder folder)
{
    struct repair *r = mem_zalloc(sizeof *r);

    r->run = run;
    r->options = run->options;
    r->family = hash_bytes(0, object_url(store), strlen(object_url(store)));
    r->store = object_view(store, folder);
    r->log = objectlog_new(
        &(struct objectlog_options){.env = r->options->env,
                                    .store = r->store,
                                    .address = "",
                                    .use = USE_EXAMINE,
                                    .timeout_ns = r->options->set->lead.timeout_ns});
    return r;
}

void
repair_free(struct repair *r)
{
    objectlog_close(r->log);
    object_close(r->store);
    buffer_free(&r->text);
    buffer_free(&r->faults);
    mem_free(r);
}

void
repair_tell(struct repair *r, enum repair_news kind, const char *format, ...)
{
    char text[2048];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    r->run->result->changes += kind == REPAIR_CHANGE;
    r->run->result->losses += kind >= REPAIR_LOSS;
    r->has_losses |= kind >= REPAIR_LOSS;
    r->changes += kind == REPAIR_CHANGE;
    mutex_lock(&r->run->lock);
    r->options->tell(r->options->arg, object_url(r->store), kind, text);
    mutex_unlock(&r->run->lock);
}

void
repair_tell_error(struct repair *r, const struct error *error)
{
    repair_tell(r, REPAIR_LOSS, "%s%s%s", error->message,
                error->hint[0] != '\0' ? "; " : "", error->hint);
}

t4_status
repair_read(struct repair *r, const char *key, size_t limit, struct stored *out,
            struct error *error)
{
    return stored_read(r->log, key, limit, &r->text, out, error);
}

t4_status
repair_judge(struct repair *r, struct stored *s, t4_status decoded, struct error *error)
{
    return stored_judge(s, buffer_slice(&r->text), decoded, error);
}

t4_status
repair_write(struct repair *r, const struct stored *old, struct t4_slice body,
             const char *how, struct error *error)
{
    static const char *const state[] = {" is missing", " is damaged", ""};
    struct fault *f = repair_fault(r, old->key);
    t4_status status = T4_OK;

    if (!r->options->dry_run)
        status = objectlog_replace_version(
            r->log, old->key, old->state == STORED_MISSING ? NULL : &old->info, body,
            error);
    if (status != T4_OK)
        return status;
    if (f != NULL)
        f->is_mended = true;
    repair_tell(r, REPAIR_CHANGE, "%s%s: %s", old->key, state[old->state], how);
    return T4_OK;
}

t4_status
repair_remove(struct repair *r, const char *key, const char *why, struct error *error)
{
    struct t4_slice name = slice_str(key);
    t4_status status =
        r->options->dry_run ? T4_OK : objectlog_remove(r->log, &name, 1, error);

    if (status == T4_OK)
        repair_tell(r, REPAIR_CHANGE, "%s is damaged: deleted, because %s", key, why);
    return status;
}

struct fault *
repair_fault(const struct repair *r, const char *key)
{
    struct fault *f;

    EACH (f, r->faults)
        if (strcmp(f->key, key) == 0)
            return f;
    return NULL;
}

/*
 * No object changes once a microsecond, so the time also passes the counters of earlier
 * repairs.  With a wrong clock, servers at worst refuse the object as an older one.
 */
uint64_t
repair_counter(const struct repair *r, uint64_t known)
{
    uint64_t now = r->options->env->wall_ns(r->options->env->state) / 1000;
    uint64_t least = r->least_counter > r->manifest.floor.next_slot
                         ? r->least_counter
                         : r->manifest.floor.next_slot;
    /* A re-seed may be ahead of the clock.  Counting on from there still orders the repairs. */
    uint64_t counter = least < now ? now : least + UINT32_MAX + jump_clock_ms(now / 1000);

    return known < counter ? counter : known + UINT32_MAX;
}

struct role_facts
repair_role_facts(const struct repair *r)
{
    return (struct role_facts){.url = object_url(r->store),
                               .lock =
                                   r->lock_at.state == STORED_INTACT ? &r->lock : NULL,
                               .site = &r->run->site};
}

/* Without any other witness, the first intact object says whose store this is. */
bool
repair_is_ours(struct repair *r, uint64_t cluster_id, uint64_t lineage)
{
    if (r->ids.cluster_id == 0)
        r->ids = (struct cluster_object){cluster_id, lineage, WINDOW_MAX};
    return r->ids.cluster_id == cluster_id && r->ids.lineage == lineage;
}
