/*
 * reset_root_command.c - t4 auth reset-root.  server/reset_root.c does the work.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/slice.h"
#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "cli/password.h"
#include "server/progress.h"
#include "server/reset_root.h"
#include "server/run.h"

struct reset_flags {
    const char *password_file;
};

/* With an empty directory, it first restores the database from the bucket. */
static t4_status
reset_with_progress(const struct invocation *v, struct run_options *options,
                    const char *password, struct error *error)
{
    t4_status status;

    progress_begin(v->name, "the password may or may not have changed; run it again",
                   nullptr);
    progress_show("opening the database");
    status = reset_root(options, slice_str(password), error);
    progress_end();
    return status;
}

static int
reset(struct invocation *v)
{
    const struct reset_flags *f = v->flags;
    struct run_options options;
    struct error error = {0};
    const char *password = NULL;
    int result = EXIT_OK;
    t4_status status = given_settings(v, NULL, &options, &error);

    if (status == T4_OK)
        status = f->password_file != NULL
                     ? password_read_new(v, f->password_file, &password, &error)
                     : password_prompt_twice(v->pool, "root", &password, &error);
    if (status != T4_OK)
        result = complain(v, &error, EXIT_USAGE);
    else if (reset_with_progress(v, &options, password, &error) != T4_OK)
        result = complain(v, &error, EXIT_FAILED);
    else if (!PRINT_FACTS(TEXT_FACT("user", "root"), BOOL_FACT("password_updated", true)))
        puts("Password updated");
    run_options_free(&options);
    return result;
}

static const struct flag reset_flags[] = {
    SHOWN_SETTING("data-dir", "DIR",
                  "the server's data directory; with a bucket, an empty one will do"),
    SHOWN_SETTING("object-store", "URL", "the server's bucket, if it has one"),
    FLAG(reset_flags, password_file, "new-user-password-file", PATH, "FILE",
         "read the new password from this file instead of asking; - is standard input"),
    FLAGS_END,
};

const struct command reset_root_command = {
    .name = "reset-root",
    .what = "replace a lost root password while the server is stopped",
    .usage = "--data-dir=DIR [--object-store=URL] [--FLAG=VALUE]...",
    .text =
        "Run it as the owner of the data directory, with the server's storage flags.\n",
    .flags = reset_flags,
    .flags_bytes = sizeof(struct reset_flags),
    .takes = TAKES_SETTINGS | TAKES_SECRETS | OPENS_DATABASE,
    .run = reset,
};
