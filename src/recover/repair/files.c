/*
 * files.c - repairs what verify finds in checkpoints and in the log.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/aside.h"
#include "data/checkpoint/list.h"
#include "data/verify/verify.h"
#include "format/archive.h"
#include "recover/repair/repair_int.h"

#define FAULTS_MAX 10000u

static void
note_fault(void *arg, const char *object, const char *what)
{
    struct repair *r = arg;
    struct fault f = {0};

    snprintf(f.key, sizeof f.key, "%s", object);
    snprintf(f.what, sizeof f.what, "%s", what);
    if (r->faults.len < FAULTS_MAX * sizeof f && repair_fault(r, f.key) == NULL)
        buffer_append(&r->faults, &f, sizeof f);
}

static void
note_unused(void *arg, const char *object)
{
    struct fault *f = repair_fault(arg, object);

    if (f != NULL)
        f->is_unused = true;
}

t4_status
repair_find_faults(struct repair *r, struct error *error)
{
    struct verify_result result;

    buffer_clear(&r->faults);
    return verify_store(
        &(struct verify_options){.env = r->options->env,
                                 .store = r->store,
                                 .timeout_ns = r->options->set->lead.timeout_ns,
                                 .parallel = repair_requests(r),
                                 .team = r->run->team,
                                 .family = r->family,
                                 .arg = r,
                                 .bad = note_fault,
                                 .unused = note_unused},
        &result, error);
}

/* A leader can repair more than we can, because it has a log and an engine. */
static bool
may_have_leader(const struct repair *r)
{
    return !r->lock.released && !lock_is_repaired(&r->lock) &&
           r->lock.move == MOVE_NONE && r->options->own_incarnation == 0;
}

/* What an older manifest names may be gone, so it must not decide what history we give up. */
static t4_status
renew_if_older(struct repair *r, const struct survey *s, struct error *error)
{
    const struct manifest_object *old = &r->manifest;
    struct manifest_object next;
    t4_status status = manifest_from_survey(r, s, &next, error);
    struct fault *f;

    if (s->term <= old->term && (status != T4_OK || may_have_leader(r) ||
                                 (next.newest.index <= old->newest.index &&
                                  s->floor.next_slot <= old->floor.next_slot)))
        return T4_OK;
    if (status != T4_OK)
        return status;
    EACH (f, r->faults)
        f->is_mended = true;
    return repair_take_term(
        r, s, &next, "made anew, because it is older than other objects", false, error);
}

static t4_status
repair_chain(struct repair *r, struct error *error)
{
    uint64_t changes = r->run->result->changes;
    struct survey s = {0};
    t4_status status = repair_read_roots(r, error);

    if (status == T4_OK)
        status = survey_make(r, 0, &s, error);
    if (status == T4_OK)
        status = renew_if_older(r, &s, error);
    survey_free(&s);
    if (status != T4_OK || r->options->dry_run || changes == r->run->result->changes)
        return status;
    status = repair_find_faults(r, error);
    return status == T4_OK ? repair_read_roots(r, error) : status;
}

/* True if the whole log can be read, up to this slot at least. */
static bool
log_passes(struct repair *r, uint64_t slot)
{
    struct chain_floor end = {0};
    enum objectlog_found found;
    struct error ignored = {0};
    struct objectlog *log;

    if (objectlog_open(objectlog_options(r->log), &log, &found, &ignored) != T4_OK)
        return false;
    if (found == OBJECTLOG_COMPLETE && objectlog_check_chain(log, &ignored) == T4_OK)
        objectlog_place(log, &end);
    objectlog_close(log);
    return end.next_slot > slot;
}

/*
 * Segments or a longer archive may stand in for a damaged archive.  It must go then, or readers
 * would prefer it to a shorter one that a leader makes.
 */
static t4_status
note_replaced_archive(struct repair *r, struct fault *f, struct error *error)
{
    struct archive a = {0};
    uint64_t first, last;
    struct stored at;
    t4_status status;

    if (!archive_key_parse(slice_str(f->key), &first, &last) || !log_passes(r, last))
        return T4_OK;
    status = repair_read(r, f->key, ARCHIVE_OBJECT_MAX, &at, error);
    if (status == T4_OK)
        status = repair_judge(
            r, &at, archive_decode(slice_str(f->key), buffer_slice(&r->text), &a), error);
    f->is_unused = status == T4_OK && at.state == STORED_DAMAGED;
    archive_free(&a);
    return status;
}

static struct checkpointer_options
checkpointer_options_of(const struct repair *r)
{
    return (struct checkpointer_options){.env = r->options->env,
                                         .store = r->store,
                                         .address = "",
                                         .timeout_ns = r->options->set->lead.timeout_ns,
                                         .term = r->manifest.term};
}

static t4_status
has_aside(struct repair *r, bool *has, struct error *error)
{
    struct stored at;
    t4_status status = repair_read(r, ASIDE_KEY, OBJECT_TEXT_MAX, &at, error);

    *has = status == T4_OK && at.state == STORED_INTACT;
    return status;
}

/* The lost object may have been restored since an earlier repair. */
static t4_status
take_back(struct repair *r, struct error *error)
{
    struct manifest_object before;
    struct checkpointer_options options;
    bool has;
    t4_status status = has_aside(r, &has, error);

    if (!has || (status = repair_read_roots(r, error)) != T4_OK || may_have_leader(r))
        return status;
    before = r->manifest;
    options = checkpointer_options_of(r);
    status = checkpointer_take_back(&options, error);
    if (status == T4_OK)
        status = repair_read_roots(r, error);
    if (status == T4_OK && list_has_more_history(&r->manifest, &before))
        repair_tell(r, REPAIR_CHANGE,
                    MANIFEST_KEY ": history that was set aside can be restored again");
    return status;
}

static t4_status
settle_aside(struct repair *r, struct error *error)
{
    bool has;
    t4_status status = has_aside(r, &has, error);

    if (has && r->options->set->lead.accept_loss) {
        if (!r->options->dry_run)
            status = objectlog_remove(r->log, (struct t4_slice[]){slice_str(ASIDE_KEY)},
                                      1, error);
        if (status == T4_OK)
            repair_tell(r, REPAIR_CHANGE,
                        ASIDE_KEY
                        ": deleted, which gives up the history that was set aside");
    } else if (has) {
        struct fault *f;

        EACH (f, r->faults) /* the leader deletes it with the rest of that history */
            f->is_mended |= f->is_unused && may_have_leader(r);
        repair_tell(r, REPAIR_NOTE,
                    "history that needs a lost object is set aside until its retention "
                    "ends; to get it back, restore that object and %s",
                    may_have_leader(r) ? "wait a few minutes" : "run this command again");
    }
    return status;
}

static t4_status
rebuild(struct repair *r, struct error *error)
{
    const struct checkpointer_options options = checkpointer_options_of(r);
    struct buffer before = r->faults;
    struct fault *f;
    t4_status status = checkpointer_repair(&options, error);

    r->faults = (struct buffer){0};
    if (status == T4_OK || status == T4_E_CORRUPT)
        status = repair_find_faults(r, error);
    EACH (f, before)
        if (status == T4_OK && repair_fault(r, f->key) == NULL)
            repair_tell(r, REPAIR_CHANGE, "%s %s: rebuilt, or no longer needed", f->key,
                        f->what);
    EACH (f, r->faults)
        if (status == T4_OK)
            status = note_replaced_archive(r, f, error);
    EACH (f, r->faults)
        if (status == T4_OK && f->is_unused) {
            status = repair_remove(r, f->key, "nothing needs it", error);
            f->is_mended = true;
        }
    buffer_free(&before);
    return status;
}

/* A leader looks for archived segments only when its term begins, so we do not leave them to it. */
static t4_status
remove_archived_slots(struct repair *r, struct error *error)
{
    t4_status status = T4_OK;
    struct fault *f;

    EACH (f, r->faults)
        if (status == T4_OK && f->is_unused && !f->is_mended &&
            slot_key_parse(slice_str(f->key), &(uint64_t){})) {
            status = repair_remove(r, f->key, "an archive has it", error);
            f->is_mended = true;
        }
    return status;
}

t4_status
repair_files(struct repair *r, struct error *error)
{
    t4_status status = r->options->dry_run ? T4_OK : take_back(r, error);
    const struct fault *f;

    if (status == T4_OK)
        status = repair_find_faults(r, error);
    if (status == T4_OK && r->faults.len > 0)
        status = repair_chain(r, error);
    if (status == T4_OK && r->faults.len > 0 && !may_have_leader(r) &&
        !r->options->dry_run)
        status = rebuild(r, error);
    if (status == T4_OK)
        status = remove_archived_slots(r, error);
    if (status == T4_OK)
        status = settle_aside(r, error);
    if (status != T4_OK)
        return status;
    EACH (f, r->faults)
        if (!f->is_mended && !(r->options->dry_run && strcmp(f->key, REGISTRY_KEY) == 0))
            repair_tell(r, REPAIR_LOSS, "%s %s", f->key, f->what);
    if (r->has_losses && may_have_leader(r))
        repair_tell(
            r, REPAIR_NOTE,
            "%s holds the lock, and may repair this from its disk; if that server is "
            "gone, start another one, or add --force",
            r->lock.address);
    else if (r->has_losses && r->options->dry_run)
        repair_tell(r, REPAIR_NOTE,
                    "a repair would try to rebuild these objects, and %s any history "
                    "that it cannot",
                    r->options->set->lead.accept_loss ? "give up" : "set aside");
    return T4_OK;
}
