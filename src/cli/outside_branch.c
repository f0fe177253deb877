/*
 * outside_branch.c - see outside_branch.h.
 *
 * The command writes the new prefix itself, so the parent's server needs no rights there.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/outside_branch.h"

#include <inttypes.h>
#include <sys/stat.h>

#include "base/report.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "data/branch/outside.h"
#include "plugin/object/parent.h"
#include "server/progress.h"
#include "server/run.h"

/* --- fork --into -------------------------------------------------------------------- */

static bool
url_has_user(const char *url)
{
    const char *host = strstr(url, "://") + 3;

    return memchr(host, '@', strcspn(host, "/")) != NULL;
}

static t4_status
begin(struct travel_link *l, const t4_branch *b, const char *url,
      struct object_store **store, struct error *error)
{
    struct object_options options = backends_object_options(&l->options.backends);
    const char *parent = options.parent_url != NULL ? options.parent_url
                                                    : travel_branch_of(b)->parent_store;
    struct branch_folder folder;

    if (strcmp(b->state, BRANCH_STATE_OUTSIDE) != 0 ||
        !branch_folder_parse(slice_str(b->checkpoint), &folder) || folder.id == 0)
        return error_set(error, T4_E_INTERNAL, "the server sent a malformed response");
    if (parent == NULL || parent[0] == '\0') {
        error_set(error, T4_E_INVALID,
                  "the server tells only its own root where its store is");
        return error_hint(error,
                          "give the URL of this database's main with --parent-store");
    }
    /* Merely opening a directory would create it inside the parent's. */
    if (stores_overlap(parent, url) || object_url_is_branch(url)) {
        error_set(error, T4_E_INVALID, "it overlaps the prefix of another database");
        return error_hint(error,
                          "use a new prefix beside the parent's, or another bucket");
    }
    if (l->backends.store != NULL)
        url = given_copy_url(l->v, &l->options, parent, url);
    if (object_open(url, &options, store, error) != T4_OK)
        return error->status;
    return outside_begin(&(struct branch_options){.env = options.env, .store = *store},
                         parent, folder, error);
}

/* Nobody has been told of the branch yet, and it would keep its parent's files. */
static void
take_back(struct travel_link *l, const char *name)
{
    struct error error = {0};
    t4_report *r = NULL;

    if (travel_send(l, &(struct travel_request){.op = TRAVEL_UNFORK, .branch = name}, &r,
                    &error) != T4_OK)
        command_warn(l->v, "%s stays registered in its parent, so unfork it: %s", name,
                     error.message);
    owned_free(r);
}

int
outside_fork(struct travel_link *l, const struct travel_request *q, const char *url,
             struct object_store **store, t4_report **out)
{
    struct error error = {0};
    int status;

    /* An error must not repeat a password. */
    if (!backends_is_url(url) || url_has_user(url))
        return misused(l->v, "write it like --object-store, without a user or a password",
                       "--into is not the URL of a store");
    status = travel_ask_over(l, q, out);
    if (status != EXIT_OK || (*out)->n_branches == 0 ||
        begin(l, (*out)->branches[0], url, store, &error) == T4_OK)
        return status;
    take_back(l, (*out)->branches[0]->name);
    owned_free(*out);
    *out = NULL;
    error_wrap(&error, "the branch could not begin in %.*s", (int)strcspn(url, "?"), url);
    return complain(l->v, &error, EXIT_FAILED);
}

/* --- detach ------------------------------------------------------------------------- */

static void
print_detached(const struct invocation *v, const struct object_store *store,
               const struct outside_detached *d)
{
    const struct object_parent *parent = object_known_parent(store);
    struct report r = {0};

    if (d->lost > 0)
        command_warn(
            v,
            "the parent had already deleted %" PRIu64
            " files, so some of the branch's history is lost; its keys are complete",
            d->lost);
    if (!wants_json(v)) {
        printf(
            "%s is now an ordinary database; copied %" PRIu64 " files, %s\n"
            "its parent %s still keeps the files of the fork; to release them, unfork %s "
            "there\n",
            object_url(store), d->files, size_text(d->bytes).text, parent->url,
            parent->ancestry.name);
        return;
    }
    report_text(&r, "name", NULL, parent->ancestry.name);
    report_text(&r, "parent_store", NULL, parent->url);
    report_i64(&r, "copied_files", NULL, (int64_t)d->files);
    report_i64(&r, "copied_bytes", NULL, (int64_t)d->bytes);
    report_i64(&r, "lost_files", NULL, (int64_t)d->lost);
    report_end(&r);
    fwrite(r.json.data, 1, r.json.len, stdout);
    report_free(&r);
}

static int
detach_store(const struct invocation *v, const struct run_options *o,
             struct object_store *store)
{
    const struct branch_options options = {
        .env = env_posix(), .store = store, .timeout_ns = o->set.lead.timeout_ns};
    struct outside_detached detached;
    struct error error = {0};
    t4_status status;

    umask(077);
    progress_begin(v->name, "repeat the command to finish", NULL);
    status = outside_detach(&options, &detached, &error);
    progress_end();
    if (status != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    print_detached(v, store, &detached);
    return EXIT_OK;
}

static int
detach(struct invocation *v)
{
    return use_given_store(v, false, detach_store);
}

static const struct flag detach_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the branch's own store"),
    SHOWN_SETTING("parent-store", "URL", "where its parent is now, if that has moved"),
    FLAGS_END,
};

const struct command branch_detach_command = {
    .name = "detach",
    .what = "make a branch in its own prefix an ordinary database",
    .usage = "--object-store=URL [--FLAG=VALUE]...",
    .text =
        "Copies the files that it reads from its parent. Its server may keep running.\n",
    .flags = detach_flags,
    .takes = TAKES_SETTINGS,
    .run = detach,
};
