/*
 * fate.c - see fate.h.
 *
 * An outside branch has `inherits`, and a KEPT line in its registry.  A detach drops the line
 * first, and we read it second.  So a line without `inherits` means a loss, except in a copy that
 * has the inherited files itself, such as a standby's.
 *
 * To a caller who may not list it, S3 denies a missing object.  So a parent that was deleted looks
 * like one that we may not read.  Either way a branch cannot rely on it, and after GONE_NS we take
 * the denied files for lost, so that the scrub replaces them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/assert.h"
#include "base/log.h"
#include "base/units.h"
#include "format/branch_limits.h"
#include "format/sst/sst.h"
#include "plugin/object/parent_int.h"

#define AWAY_NS (2 * MINUTE) /* a server looks more often, and so renews or ends it */
/* It outlasts a change of policy, and a renewal of credentials. */
#define GONE_NS (10 * MINUTE)
#define WARNING_LEAST_MS (10 * MINUTE / MILLISECOND)
#define WARNING_MOST_MS (24 * HOUR / MILLISECOND)
#define MAIN ((struct branch_folder){0, 0})

static t4_status
get_in(struct object_store *s, struct branch_folder folder, const char *key,
       const struct object_policy *policy, struct buffer *text, struct error *error)
{
    struct object_store *view = object_view(s, folder);
    t4_status status;

    buffer_clear(text);
    status = object_get(view, slice_str(key), 0, T4_TO_THE_END, BRANCH_OBJECT_MAX, policy,
                        text, NULL, error);
    object_close(view);
    return status;
}

static t4_status
read_registry(struct object_store *s, struct branch_folder folder,
              const struct object_policy *policy, struct registry *r, struct error *error)
{
    struct buffer text = {0};
    t4_status status = get_in(s, folder, REGISTRY_KEY, policy, &text, error);

    if (status == T4_OK && (status = registry_decode(buffer_slice(&text), r)) != T4_OK)
        error_set(error, status,
                  REGISTRY_KEY " is damaged, or a newer version of t4 wrote it");
    buffer_free(&text);
    return status;
}

/* Gives main's KEPT line, or zeros. */
static t4_status
read_kept(struct object_store *s, const struct object_policy *policy,
          struct branch_line *kept, struct error *error)
{
    struct registry r = {0};
    t4_status status = read_registry(s, MAIN, policy, &r, error);

    *kept = (struct branch_line){0};
    if (status == T4_OK && registry_kept_line(&r) != NULL)
        *kept = *registry_kept_line(&r);
    registry_free(&r);
    return status;
}

/* --- the parent's side -------------------------------------------------------------- */

/* A removed ancestor keeps its line for as long as it has branches.  Its expiry ends them too. */
static t4_status
read_lines(struct object_store *parent, const struct ancestry *a,
           const struct object_policy *policy, struct parent_report *out)
{
    struct branch_folder folder = MAIN;
    struct registry r = {0};
    t4_status status = T4_OK;

    out->fate = PARENT_KEEPS;
    for (size_t i = 0; i < a->n && out->fate == PARENT_KEEPS; i++) {
        const struct branch_line *line;

        if ((status = read_registry(parent, folder, policy, &r, &out->why)) != T4_OK)
            break;
        line = registry_find(&r, a->step[i].id);
        if (line == NULL ||
            (i + 1 == a->n && (!branch_is_ready(line) || branch_was_removed(line)))) {
            out->fate = PARENT_RELEASED;
            break;
        }
        out->created_ms = line->created_ms;
        if (line->state == BRANCH_READY && !branch_was_removed(line) &&
            line->until_ms != 0 && (out->until_ms == 0 || line->until_ms < out->until_ms))
            out->until_ms = line->until_ms;
        folder = (struct branch_folder){folder.id, line->id};
    }
    registry_free(&r);
    return status;
}

/* The registry that a move leaves behind no longer changes, so only the lock tells. */
static void
note_move(struct object_store *parent, const char *url,
          const struct object_policy *policy, struct parent_report *out)
{
    struct buffer text = {0};
    struct lock_object lock;

    if (get_in(parent, MAIN, LOCK_KEY, policy, &text, NULL) == T4_OK &&
        lock_decode(buffer_slice(&text), &lock) == T4_OK && lock.move == MOVE_DONE) {
        out->fate = PARENT_MOVED;
        error_set(&out->why, T4_E_INVALID, "the parent has moved from %s to %.*s", url,
                  (int)strcspn(lock.moved, "?"), lock.moved);
        error_hint(&out->why, "give its new URL with --parent-store, or run t4 branch "
                              "detach, before its old store is deleted");
    }
    buffer_free(&text);
}

static void
note_unreadable(const char *url, t4_status status, struct parent_report *out)
{
    const char *hint = "if the parent has moved, give its new URL with --parent-store";

    out->fate = PARENT_UNREADABLE;
    if (status == T4_E_NOTFOUND) {
        error_set(&out->why, status,
                  "the parent's store %s has no registry of branches, so it has probably "
                  "moved or was deleted",
                  url);
    } else if (out->seems_gone) {
        error_wrap(&out->why,
                   "the parent's store %s has denied access for over %d minutes, so it "
                   "may have been deleted",
                   url, (int)(GONE_NS / MINUTE));
        hint = "keep the branch's server running, which saves its keys in the branch's "
               "own store. If the parent is gone, then run t4 branch detach with "
               "credentials that may list the parent's bucket; otherwise allow this "
               "branch to read the parent again, and give it the parent's seal keys";
    } else {
        error_wrap(&out->why, "the parent's store %s cannot be read", url);
        if (status == T4_E_DENIED)
            hint = "this branch must be allowed to read that store, and needs its seal "
                   "keys; --parent-plugin-option gives it other credentials, and "
                   "--parent-store another URL. If nothing was changed, the parent may "
                   "have been deleted: keep the branch's server and its data directory, "
                   "which can save its keys";
    }
    out->why.status = status;
    error_hint(&out->why, "%s", hint);
}

/*
 * True if S3 has refused a read for lack of a permission.  A seal, bad credentials and a wrong
 * clock also give DENIED, and only the plugin's words tell them apart.
 */
static bool
may_hide_absence(const struct error *denial)
{
    return denial != nullptr &&
           strstr(denial->hint, "need the permission s3:") != nullptr;
}

/* Call it with each result of reading the parent's registry. */
static bool
seems_gone(struct parent_link *link, t4_status status, const struct error *why,
           uint64_t now)
{
    uint64_t at = 0;
    /* A refusal without S3's code may come from a proxy. */
    bool is_denied = status == T4_E_DENIED && may_hide_absence(why) &&
                     strstr(why->message, "AccessDenied") != nullptr;

    if (!is_denied && status != T4_E_NOTFOUND) {
        link->gone_at_ns = 0;
        return false;
    }
    return !atomic_compare_exchange_strong(&link->gone_at_ns, &at, now + GONE_NS) &&
           now >= at;
}

static void
ask_parent(struct object_store *s, const struct object_policy *policy, bool reads_lock,
           struct parent_report *out)
{
    struct parent_link *link = link_of(s);
    const struct object_parent *known = object_known_parent(s);
    struct object_store *parent;
    t4_status status = object_view_parent(s, &parent, &out->why);

    if (status == T4_OK)
        status = read_lines(parent, &known->ancestry, policy, out);
    out->seems_gone = seems_gone(link, status, &out->why, env_now_ns(s->env));
    if (status != T4_OK) {
        note_unreadable(known->url, status, out);
    } else if (out->fate == PARENT_RELEASED) {
        error_set(&out->why, T4_E_NOTFOUND,
                  "the parent %s no longer keeps the files of the branch %s, which has "
                  "expired there or was unforked",
                  known->url, known->ancestry.name);
        error_hint(&out->why,
                   "run t4 branch detach with the branch's store; if files are gone "
                   "already, first start a server on the branch's last data directory, "
                   "which saves its keys; without one, restore a backup or fork again");
    } else if (reads_lock) {
        note_move(parent, known->url, policy, out);
    }
    object_close(parent);
    if (out->fate != PARENT_KEEPS)
        out->created_ms = out->until_ms = 0;
    /* A store that answers and has nothing is not away.  The scrub must repair that loss. */
    link->away_until_ns = status != T4_OK && status != T4_E_NOTFOUND &&
                                  status != T4_E_CORRUPT && !out->seems_gone
                              ? env_now_ns(s->env) + AWAY_NS
                              : 0;
}

static void
remember(struct parent_link *link, const struct parent_report *r)
{
    mutex_lock(&link->lock);
    link->report = *r;
    mutex_unlock(&link->lock);
}

/* --- a look ------------------------------------------------------------------------- */

/* Returns NOTFOUND or CORRUPT if the object is lost. */
static t4_status
read_inherits(struct object_store *s, const struct object_policy *policy,
              struct error *error)
{
    struct buffer text = {0};
    struct ancestry a = {0};
    t4_status status = get_in(s, MAIN, INHERITS_KEY, policy, &text, error);

    if (status == T4_OK && (status = ancestry_decode(buffer_slice(&text), &a)) != T4_OK)
        error_set(error, status,
                  INHERITS_KEY " is damaged, or a newer version of t4 wrote it");
    if (status == T4_OK && a.parent_url == NULL)
        status = view_ancestry_damaged(s, error);
    ancestry_free(&a);
    buffer_free(&text);
    return status;
}

static bool
is_lost(t4_status status)
{
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT;
}

/* One 404 proves nothing (I8). */
static t4_status
confirm_absence(struct object_store *s, const struct object_policy *policy,
                struct error *error)
{
    struct object_store *root = object_view(s, MAIN);
    bool is_listed = false;
    t4_status status = object_list(root, slice_str(INHERITS_KEY), slice_str(""), 1,
                                   policy, object_note_any, &is_listed, error);

    object_close(root);
    return is_listed
               ? error_set(error, T4_E_UNAVAILABLE,
                           "the store lists " INHERITS_KEY ", but does not return it")
               : status;
}

/* Sets *has if our own store has a run of this first checkpoint.  The parent must be unknown. */
static t4_status
find_own_run(struct object_store *s, const struct checkpoint_name *name,
             const struct object_policy *policy, bool *has, struct error *error)
{
    struct object_store *root = object_view(s, MAIN);
    struct checkpoint_object first = {0};
    char key[CHECKPOINT_KEY_BYTES], run[SST_KEY_BYTES];
    struct buffer text = {0};
    t4_status status;

    checkpoint_key(key, name->term, name->revision, name->index);
    status = get_in(s, MAIN, key, policy, &text, error);
    if (status == T4_OK)
        status = checkpoint_decode(buffer_slice(&text), &first);
    *has = status == T4_OK && first.n_runs == 0;
    for (uint32_t i = 0; status == T4_OK && !*has && i < first.n_runs; i++) {
        run_key(run, first.run[i].sha256, first.run[i].term, first.run[i].index);
        status = object_head(root, slice_str(run), policy, NULL, error);
        *has = status == T4_OK;
        status = is_lost(status) ? T4_OK : status;
    }
    buffer_free(&text);
    object_close(root);
    return is_lost(status) ? T4_OK : status;
}

t4_status
object_look_at_parent(struct object_store *s, const struct object_policy *policy,
                      struct parent_report *out, struct error *error)
{
    struct parent_link *link = link_of(s);
    const struct object_parent *parent;
    t4_status status, inherits;
    struct branch_line kept = {0};
    bool is_copy = false;

    *out = (struct parent_report){0};
    if (link == NULL)
        return T4_OK;
    status = inherits = read_inherits(s, policy, error);
    if (is_lost(inherits)) {
        status = read_kept(s, policy, &kept, error);
        /* An outside branch always has a registry, so a store without one proves no detach. */
        if (is_lost(status) && !object_is_outside(s))
            return T4_OK;
    }
    if (status == T4_OK && inherits == T4_E_NOTFOUND && kept.id != 0 && !link->is_known)
        status = find_own_run(s, &kept.checkpoint, policy, &is_copy, error);
    if (status == T4_OK && inherits == T4_E_NOTFOUND &&
        ((kept.id != 0 && !is_copy) || object_is_outside(s)))
        status = confirm_absence(s, policy, error);
    if (status != T4_OK)
        return status;
    if (inherits != T4_OK && (kept.id == 0 || is_copy)) {
        link->is_detached = link->is_known;
        remember(link, out);
        return T4_OK;
    }
    link->is_detached = false;
    out->lacks_inherits = inherits != T4_OK;
    status = object_find_parent(s, policy, &parent, error);
    if (parent != NULL) {
        ask_parent(s, policy, true, out);
    } else if (out->lacks_inherits) {
        out->fate = PARENT_UNKNOWN;
        error_set(&out->why, T4_E_CORRUPT,
                  "this is an outside branch, but its object " INHERITS_KEY
                  ", which names its parent, is %s",
                  inherits == T4_E_NOTFOUND ? "missing" : "damaged");
        error_hint(&out->why, "run t4 store repair with the branch's store, and with the "
                              "parent's URL as --parent-store");
    } else {
        return status != T4_OK ? status
                               : error_set(error, T4_E_UNAVAILABLE,
                                           INHERITS_KEY " has just been deleted");
    }
    remember(link, out);
    return T4_OK;
}

void
object_recall_parent(const struct object_store *s, struct parent_report *out)
{
    struct parent_link *link = link_of(s);

    *out = (struct parent_report){0};
    if (link == NULL)
        return;
    mutex_lock(&link->lock);
    *out = link->report;
    mutex_unlock(&link->lock);
}

const struct object_parent *
object_present_parent(const struct object_store *s)
{
    const struct object_parent *parent = object_known_parent(s);

    return parent != NULL && !link_of(s)->is_detached ? parent : NULL;
}

bool
object_is_outside(const struct object_store *s)
{
    struct parent_report r;

    object_recall_parent(s, &r);
    return object_present_parent(s) != NULL || r.fate == PARENT_UNKNOWN;
}

bool
object_is_inherited(const struct object_store *s, uint64_t term)
{
    const struct object_parent *parent = object_present_parent(s);

    return parent != NULL && term <= parent->term;
}

bool
object_parent_is_away(const struct object_store *s)
{
    return object_present_parent(s) != NULL &&
           env_now_ns(s->env) < link_of(s)->away_until_ns;
}

/* The last quarter of its life leaves a short job in peace, and gives a person time. */
uint64_t
parent_warning_ms(const struct parent_report *r)
{
    uint64_t ahead = r->until_ms > r->created_ms ? (r->until_ms - r->created_ms) / 4 : 0;

    if (r->fate != PARENT_KEEPS || r->until_ms == 0)
        return UINT64_MAX;
    if (ahead < WARNING_LEAST_MS)
        ahead = WARNING_LEAST_MS;
    if (ahead > WARNING_MOST_MS)
        ahead = WARNING_MOST_MS;
    return r->until_ms > ahead ? r->until_ms - ahead : 0;
}

/* --- failed reads ------------------------------------------------------------------- */

/* Takes the last report, or a new one.  A release is final, so it is not asked for again. */
static void
find_cause(struct object_store *s, const struct object_policy *policy,
           struct parent_report *r)
{
    object_recall_parent(s, r);
    if (r->fate == PARENT_RELEASED)
        return;
    *r = (struct parent_report){.lacks_inherits = r->lacks_inherits};
    ask_parent(s, policy, false, r);
    if (r->fate == PARENT_RELEASED)
        remember(link_of(s), r);
    if (r->fate != PARENT_KEEPS)
        return;
    error_set(&r->why, T4_E_CORRUPT,
              "the parent %s has lost a file that it should keep for the branch %s",
              object_known_parent(s)->url, object_known_parent(s)->ancestry.name);
    error_hint(&r->why, "run t4 recover with the parent's store");
}

t4_status
parent_explain(struct object_store *s, t4_status status, uint64_t timeout_ns,
               struct error *error)
{
    struct parent_link *link = link_of(s);
    struct parent_report r = {0};

    ASSERT(status != T4_OK);
    if (status == T4_E_NOTFOUND || status == T4_E_DENIED || status == T4_E_INVALID)
        find_cause(s, OBJECT_ONCE(timeout_ns), &r);
    else if (object_is_passing(status))
        link->away_until_ns = env_now_ns(s->env) + AWAY_NS;
    if (status == T4_E_DENIED &&
        (r.fate == PARENT_RELEASED || (r.seems_gone && may_hide_absence(error))))
        status = T4_E_NOTFOUND;
    if (status == T4_E_NOTFOUND && !atomic_exchange(&link->has_warned, true))
        LOG_WARN("the parent's store lacks a file that this branch has inherited",
                 "reason", r.why.message, "hint", r.why.hint, NULL);
    if (error == NULL)
        return status;
    error_wrap(error, "the parent's store %s", link->parent.url);
    error->status = status;
    if (r.fate != PARENT_NONE && (status == T4_E_NOTFOUND || r.fate != PARENT_KEEPS))
        error_hint(error, "%s", r.why.hint);
    else if (status == T4_E_DENIED)
        error_hint(error, "either this branch must be allowed to read that object, for "
                          "example with other credentials in --parent-plugin-option, "
                          "and needs its seal keys; or the parent has lost it, which S3 "
                          "also reports as denied, so run t4 recover with the parent's "
                          "store");
    return status;
}

void
object_explain_loss(struct object_store *s, struct t4_slice key,
                    const struct object_policy *policy, struct error *error)
{
    struct parent_report r = {0};
    uint8_t hash[SHA256_BYTES];
    uint64_t term, index;

    if (!sst_key_parse(key, hash, &term, &index) &&
        !run_key_parse(key, hash, &term, &index))
        return;
    if (object_is_inherited(s, term))
        find_cause(s, policy, &r);
    else if (object_known_parent(s) != NULL ||
             object_look_at_parent(s, policy, &r, &(struct error){0}) != T4_OK ||
             r.fate != PARENT_UNKNOWN)
        return;
    error_wrap(error, "%s", r.why.message);
    error_hint(error, "%s", r.why.hint);
}

/* --- a lost `inherits` -------------------------------------------------------------- */

t4_status
object_restore_inherits(struct object_store *s, const struct object_policy *policy,
                        struct error *error)
{
    const struct object_parent *parent = object_known_parent(s);
    struct object_store *root = object_view(s, MAIN);
    struct t4_put put = {.size = sizeof put, .key = slice_str(INHERITS_KEY)};
    struct buffer text = {0};
    struct branch_line kept;
    t4_status status = read_kept(s, policy, &kept, error);

    CHECK(parent != NULL);
    ancestry_encode_outside(&text, &parent->ancestry);
    put.body = buffer_slice(&text);
    if (status == T4_OK && kept.id == ancestry_id(&parent->ancestry)) {
        status = object_put(root, &put, policy, NULL, error);
        /*
         * A detach may have finished meanwhile.  If we fail here, the branch only looks
         * attached, and the command can be repeated.
         */
        if (read_kept(s, policy, &kept, &(struct error){0}) == T4_OK && kept.id == 0)
            status = object_remove(root, &put.key, 1, policy, error);
    }
    buffer_free(&text);
    object_close(root);
    return status;
}
