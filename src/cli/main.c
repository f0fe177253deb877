/*
 * main.c - the program t4: its commands.
 *
 * `program` lists them, each defined in a file of its own; t4 version is here.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <fcntl.h>
#include <grpc/grpc.h>
#include <jansson.h>
#include <protobuf-c/protobuf-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "api/http/http.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/shortage.h"
#include "cli/commands.h"
#include "cli/output.h"
#include "cli/terminal.h"
#include "include/t4_plugin.h"
#include "node/node.h"
#include "server/run.h"
#include "server/values.h"

extern char **environ;

/* --- t4 version ---------------------------------------------------------------------------- */

struct version_flags {
    bool only_number;
};

static int
version(struct invocation *v)
{
    const struct version_flags *f = v->flags;

    if (f->only_number) {
        if (!PRINT_FACTS(TEXT_FACT("t4", T4_VERSION)))
            puts(T4_VERSION);
        return EXIT_OK;
    }
    if (PRINT_FACTS(TEXT_FACT("t4", T4_VERSION), TEXT_FACT("etcd_api", NODE_ETCD_VERSION),
                    NUMBER_FACT("plugin_abi_major", T4_ABI_MAJOR),
                    NUMBER_FACT("plugin_abi_minor", T4_ABI_MINOR),
                    TEXT_FACT("grpc", grpc_version_string()),
                    TEXT_FACT("protobuf_c", protobuf_c_version()),
                    TEXT_FACT("libmicrohttpd", http_library_version()),
                    TEXT_FACT("compiler", __VERSION__)))
        return EXIT_OK;
    if (v->is_etcdctl) /* scripts read these two lines */
        printf("%s version: %s\nAPI version: %.3s\n", program_invocation_short_name,
               NODE_ETCD_VERSION, NODE_ETCD_VERSION);
    printf("t4 %s\n", T4_VERSION);
    printf("etcd API %s\n", NODE_ETCD_VERSION);
    printf("plugin ABI %d.%d\n", T4_ABI_MAJOR, T4_ABI_MINOR);
    printf("gRPC %s\n", grpc_version_string());
    printf("protobuf-c %s\n", protobuf_c_version());
    printf("libmicrohttpd %s\n", http_library_version());
    printf("compiler %s\n", __VERSION__);
    return EXIT_OK;
}

static const struct flag version_flags[] = {
    SWITCH(version_flags, only_number, "short", "print only t4's version number"),
    FLAGS_END,
};

static const struct command version_command = {
    .name = "version",
    .what = "print the versions of t4 and its libraries",
    .usage = "[--short]",
    .flags = version_flags,
    .flags_bytes = sizeof(struct version_flags),
    .run = version,
};

/* --- the program --------------------------------------------------------------------------- */

/* In the order of the help, whose headings are in help_brief.c. */
const struct command program = {
    .name = "t4",
    .subcommand =
        (const struct command *const[]){&run_command,        &put_command,
                                        &get_command,        &del_command,
                                        &watch_command,      &log_command,
                                        &undo_command,       &status_command,
                                        &doctor_command,     &context_command,
                                        &txn_command,        &apply_command,
                                        &lease_command,      &script_command,
                                        &activity_command,   &mark_command,
                                        &restore_command,    &branch_command,
                                        &compact_command,    &forget_command,
                                        &endpoint_command,   &alarm_command,
                                        &usage_command,      &defrag_command,
                                        &user_command,       &role_command,
                                        &auth_command,       &quota_command,
                                        &cert_command,       &database_command,
                                        &member_command,     &move_leader_command,
                                        &standby_command,    &snapshot_command,
                                        &backup_command,     &export_command,
                                        &import_command,     &recover_command,
                                        &etcd_command,       &mirror_command,
                                        &store_command,      &verify_command,
                                        &gc_command,         &inspect_command,
                                        &wal_command,        &plugin_command,
                                        &completion_command, &version_command,
                                        &help_command,       NULL},
};

/*
 * Our parent may have closed the standard descriptors. A data file could then become
 * descriptor 2 and receive log lines. We open them in the wrong direction, so that using
 * them still fails.
 */
static void
occupy_standard_descriptors(void)
{
    for (int fd = 0; fd <= 2; fd++)
        if (fcntl(fd, F_GETFD) < 0)
            (void)!open("/dev/null", fd == 0 ? O_WRONLY : O_RDONLY);
}

/*
 * Scripts must learn of any failed write to standard output, such as a full disk or a
 * closed pipe. Some file systems report the error only on close.
 */
static int
close_output(int status)
{
    bool failed = ferror(stdout) != 0;

    errno = 0;
    if (fclose(stdout) == 0 && !failed)
        return status;
    fprintf(stderr, "t4: writing to standard output: %s\n",
            errno != 0 ? strerror(errno) : "the output is incomplete");
    return status == EXIT_OK ? EXIT_FAILED : status;
}

/* `value` points at the entry's "=", or is NULL. */
static void
strip_quotes(char *value)
{
    size_t n = value != NULL ? strlen(++value) : 0;

    if (n < 2 || (value[0] != '"' && value[0] != '\'') || value[n - 1] != value[0])
        return;
    memmove(value, value + 1, n - 2);
    value[n - 2] = '\0';
}

/*
 * Removes debris from variables that came from files. Windows leaves a trailing CR and a
 * byte-order mark before the first name. Kubernetes secrets end in a newline. docker run
 * --env-file keeps shell quotes.
 */
static void
tidy_environment(void)
{
    for (char **entry = environ; *entry != NULL; entry++) {
        size_t n = strlen(*entry);

        while (n > 0 && ((*entry)[n - 1] == '\r' || (*entry)[n - 1] == '\n'))
            (*entry)[--n] = '\0';
        if (strncmp(*entry, "\xef\xbb\xbf", 3) == 0)
            memmove(*entry, *entry + 3, n - 2);
        if (strncmp(*entry, "T4_", 3) == 0)
            strip_quotes(strchr(*entry, '='));
    }
}

/*
 * gRPC's own resolver waits for DNS even if /etc/hosts has the name.  A server keeps it,
 * because it can be interrupted.  This must precede the constructor in api/core/library.c,
 * where gRPC may read all its variables.  glibc gives a constructor the arguments of main().
 */
__attribute__((constructor(101))) static void
choose_resolver(int argc, char **argv)
{
    if (argc > 1 && !program_is_named("etcd") && !name_matches("run etcd", argv[1]))
        setenv("GRPC_DNS_RESOLVER", "native", 0);
}

int
main(int argc, char **argv)
{
    static char version_name[] = "version", help_name[] = "help", etcd_name[] = "etcd";

    shortage_give_up_soon();
    json_set_alloc_funcs(mem_alloc, mem_free); /* or good JSON could seem damaged */
    occupy_standard_descriptors();
    terminal_escape_output();
    tidy_environment();
    log_configure(LOG_LEVEL_WARN, LOG_FORMAT_TEXT); /* t4 run has flags for that */
    if (argc > 0 && program_is_named("etcd")) {
        argv[0] = etcd_name;
        return close_output(command_run(&program, argc, argv, environ));
    }
    if (argc > 1 && strcmp(argv[1], "--version") == 0)
        argv[1] = version_name;
    else if (argc > 1 && (strcmp(argv[1], "--help") == 0 || strcmp(argv[1], "-h") == 0))
        argv[1] = help_name;
    return close_output(argc > 0 ? command_run(&program, argc - 1, argv + 1, environ)
                                 : EXIT_USAGE);
}
