/*
 * initial_password_command.c - t4 auth initial-password.
 *
 * It only prints or deletes a file, but the container image has neither cat nor rm.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <unistd.h>

#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "cli/password.h"
#include "server/run.h"

struct initial_password_flags {
    bool deletes;
};

static t4_status
print_password(struct invocation *v, const char *dir, const char *path,
               struct error *error)
{
    const char *password;

    if (access(path, R_OK) != 0) {
        if (errno != ENOENT)
            return error_system(error, T4_E_IO, errno, "cannot read %s", path);
        error_set(error, T4_E_NOTFOUND, "%s has no generated password", dir);
        return error_hint(error,
                          "only one server of a cluster has it, once that is ready; "
                          "t4 auth reset-root replaces a lost password");
    }
    if (password_read(v->pool, path, &password, error) != T4_OK)
        return error->status;
    if (!PRINT_FACTS(TEXT_FACT("user", "root"), TEXT_FACT("password", password)))
        puts(password);
    return T4_OK;
}

/* A missing file is not an error, so one loop can run this on all servers. */
static t4_status
delete_password(const char *dir, const char *path, struct error *error)
{
    bool is_deleted = unlink(path) == 0;

    if (!is_deleted && (errno != ENOENT || access(dir, F_OK) != 0))
        return error_system(error, T4_E_IO, errno, "cannot delete %s", path);
    if (!PRINT_FACTS(BOOL_FACT("deleted", is_deleted)))
        printf(is_deleted ? "Deleted %s\n" : "There is no %s\n", path);
    return T4_OK;
}

static int
run(struct invocation *v)
{
    const struct initial_password_flags *f = v->flags;
    struct run_options o;
    struct error error = {0};
    int result = EXIT_OK;

    if (given_settings(v, NULL, &o, &error) != T4_OK) {
        result = complain(v, &error, EXIT_USAGE);
    } else {
        const char *dir = o.set.place.data_dir;
        const char *path = pool_printf(v->pool, "%s/" INITIAL_PASSWORD_FILE, dir);
        t4_status status = f->deletes ? delete_password(dir, path, &error)
                                      : print_password(v, dir, path, &error);

        if (status != T4_OK)
            result = complain(v, &error, EXIT_FAILED);
    }
    run_options_free(&o);
    return result;
}

static const struct flag flags[] = {
    SHOWN_SETTING("data-dir", "DIR", "the server's data directory"),
    SWITCH(initial_password_flags, deletes, "delete",
           "delete the file instead; the password stays valid"),
    FLAGS_END,
};

const struct command initial_password_command = {
    .name = "initial-password",
    .what = "print the password that a server has generated for root",
    .usage = "[--data-dir=DIR] [--delete]",
    .flags = flags,
    .flags_bytes = sizeof(struct initial_password_flags),
    .takes = TAKES_SETTINGS,
    .settings = "data-dir",
    .unused = "object-store* plugin-* branch* parent-* s3-* gcs-* next-*",
    .run = run,
};
