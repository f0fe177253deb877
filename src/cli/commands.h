/*
 * commands.h - the commands of the program, each defined in a file of its own.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_COMMANDS_H
#define CLI_COMMANDS_H

#include "cli/command.h"

extern const struct command alarm_command, auth_command, branch_command,
    initial_password_command, reset_root_command, cert_command, compact_command,
    completion_command, defrag_command, del_command, endpoint_command, gc_command,
    get_command, inspect_command, lease_command, mirror_command, plugin_command,
    put_command, quota_command, recover_command, role_command, script_command,
    snapshot_command, standby_command, snapshot_status_command, status_command,
    store_command, store_keys_command, store_repair_command, txn_command, user_command,
    verify_command, wal_command, watch_command;

extern const struct command run_command, help_command, context_command;
extern const struct command etcd_command, move_leader_command;
extern const struct command store_reseed_command, backup_command;
extern const struct command activity_command, log_command, mark_command, restore_command;
extern const struct command apply_command;
extern const struct command undo_command, forget_command, doctor_command;
extern const struct command export_command, import_command, member_command, usage_command;
extern const struct command usage_keys_command, database_command;

/* main.c: the list of all of them. */
extern const struct command program;

#endif
