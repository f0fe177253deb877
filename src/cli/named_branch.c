/*
 * named_branch.c - checks that a command works on the selected branch. See named_branch.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/named_branch.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "cli/client_command.h"
#include "cli/words.h"
#include "node/node.h"
#include "pb/t4pb/branch.pb-c.h"
#include "server/run.h"

/* main/a is another way to write a. */
static const char *
shortened(const char *name)
{
    size_t n = strlen(BRANCH_MAIN "/");

    return name != NULL && strncmp(name, BRANCH_MAIN "/", n) == 0 ? name + n : name;
}

const char *
named_branch(const struct invocation *v)
{
    return shortened(client_flag_typed(v, "branch") ? v->client.branch
                                                    : setting_word(v, "branch"));
}

/* A request without the header reaches main, if the endpoint leads there at all. */
const char *
named_branch_header(const struct invocation *v)
{
    const char *name = v->branch_is_argument ? NULL : named_branch(v);

    return name != NULL && strcmp(name, BRANCH_MAIN) != 0 ? name : NULL;
}

bool
named_branch_needs_check(const struct invocation *v)
{
    return !v->branch_is_argument &&
           (named_branch(v) != NULL || setting_word(v, "branch-checkpoint") != NULL);
}

/* The flag or variable that selects the branch. */
static const char *
selector(const struct invocation *v)
{
    if (named_branch(v) != NULL)
        return flag_typed(v, "branch") || client_flag_typed(v, "branch") ? "--branch"
                                                                         : "T4_BRANCH";
    return flag_typed(v, "branch-checkpoint") ? "--branch-checkpoint"
                                              : "T4_BRANCH_CHECKPOINT";
}

static const char *
shown_name(const struct invocation *v)
{
    return named_branch(v) != NULL ? named_branch(v) : "a branch";
}

static bool
wants_main(const struct invocation *v)
{
    return strcmp(shown_name(v), BRANCH_MAIN) == 0;
}

/* The two-step form makes the main of a store of its own, whose lineage is the branch's id. */
static bool
selects_lineage(const struct invocation *v, uint64_t lineage)
{
    const char *checkpoint = setting_word(v, "branch-checkpoint");
    struct branch_folder folder;

    return named_branch(v) == NULL && checkpoint != NULL && lineage != 0 &&
           branch_folder_parse(slice_str(checkpoint), &folder) && folder.id == lineage;
}

t4_status
named_branch_check(const struct invocation *v, const char *endpoint, const char *served,
                   const char *database_id, struct error *error)
{
    const char *name = named_branch(v);
    uint64_t lineage;

    if (sscanf(database_id, "%*16[0-9a-f]%16" SCNx64, &lineage) == 1 &&
        selects_lineage(v, lineage))
        return T4_OK;
    /* A checkpoint does not tell the branch's name, only that it is not main. */
    if (!named_branch_needs_check(v) ||
        (name != NULL ? strcmp(name, served) == 0 : strcmp(served, BRANCH_MAIN) != 0))
        return T4_OK;
    error_set(error, T4_E_PRECONDITION, "%s selects %s, but the server at %s serves %s",
              selector(v), shown_name(v), endpoint, served);
    return error_hint(error, "name that branch's server with --endpoints, or remove %s",
                      selector(v));
}

t4_status
named_database_ignored(const struct invocation *v, const char *endpoint,
                       struct error *error)
{
    const char *by = client_flag_typed(v, "database") ? "--database" : "T4_DATABASE";

    error_set(error, T4_E_PRECONDITION,
              "%s selects %s, but the server at %s has only one database", by,
              v->client.database, endpoint);
    return error_hint(error, "name a server of the fleet with --endpoints, or remove %s",
                      by);
}

t4_status
named_branch_check_server(const struct invocation *v, struct client *client,
                          struct error *error)
{
    T4__V1__DescribeResponse *about = NULL;
    t4_status status;
    int code;

    if (!named_branch_needs_check(v) && v->client.database == NULL)
        return T4_OK;
    /* Every server that has this method obeys or refuses both headers. */
    code = client_describe(client, (uint64_t)v->client.command_timeout_ns, &about, error);
    if (code == CLIENT_UNIMPLEMENTED) { /* etcd has only main */
        *error = (struct error){0};
        return v->client.database != NULL
                   ? named_database_ignored(v, client_endpoint(client), error)
                   : named_branch_check(v, client_endpoint(client), BRANCH_MAIN, "",
                                        error);
    }
    if (code != 0)
        return error->status;
    status = named_branch_check(v, client_endpoint(client), about->branch,
                                about->database_id, error);
    client_free_answer(about);
    return status;
}

t4_status
named_branch_check_directory(const struct invocation *v, const char *data_dir,
                             struct error *error)
{
    struct node_directory_view directory = {0};
    bool is_main;

    if (!named_branch_needs_check(v))
        return T4_OK;
    node_directory_look(env_posix(), data_dir, &directory, &(struct error){0});
    if (selects_lineage(v, directory.lineage))
        return T4_OK;
    is_main = !object_url_is_branch(directory.memory.url);
    if (is_main != wants_main(v)) {
        error_set(error, T4_E_PRECONDITION,
                  "%s selects %s, but %s is not its data directory", selector(v),
                  shown_name(v), data_dir);
        return error_hint(error,
                          "give the right directory or only --object-store, or remove %s",
                          selector(v));
    }
    if (!is_main)
        command_warn(v, "%s belongs to a branch, but does not record whether that is %s",
                     data_dir, shown_name(v));
    return T4_OK;
}

static bool
is_within(const char *name, const char *branch)
{
    size_t n = strlen(branch);

    name = shortened(name);
    return name != NULL && strncmp(name, branch, n) == 0 &&
           (name[n] == '\0' || name[n] == '/');
}

int
named_branch_check_arguments(struct invocation *v, const char *name, const char *other)
{
    const char *branch = named_branch(v);
    struct error error = {0};

    if (branch == NULL || wants_main(v))
        return EXIT_OK;
    v->branch_is_argument = is_within(name, branch) || is_within(other, branch);
    if (v->branch_is_argument)
        return EXIT_OK;
    error_set(&error, T4_E_INVALID, "%s selects %s, but this command would work on %s",
              selector(v), branch, name);
    error_hint(&error, "write a branch of %s as %s/NAME, or remove %s", branch, branch,
               selector(v));
    return complain(v, &error, EXIT_USAGE);
}
