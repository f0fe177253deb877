/*
 * methods.c - the table of methods. unknown.c handles every other path.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc_int.h"
#include "pb/etcd/election.pb-c.h"
#include "pb/etcd/lock.pb-c.h"
#include "pb/etcd/rpc.pb-c.h"
#include "pb/grpc/health.pb-c.h"
#include "pb/t4pb/branch.pb-c.h"
#include "pb/t4pb/database.pb-c.h"
#include "pb/t4pb/mirror.pb-c.h"
#include "pb/t4pb/quota.pb-c.h"
#include "pb/t4pb/script.pb-c.h"
#include "pb/t4pb/server.pb-c.h"
#include "pb/t4pb/store.pb-c.h"
#include "pb/t4pb/usage.pb-c.h"

#define UNARY(path_, slots_, write_, type_, schema_, handle_)                            \
    {                                                                                    \
        .path = path_, .slots = slots_, .write = write_, .type = &type_##__descriptor,   \
        .schema = wire_schema_##schema_, .handle = handle_                               \
    }
#define AUTH(path_, type_, schema_, handle_, op_)                                        \
    {                                                                                    \
        .path = path_, .slots = 2, .type = &type_##__descriptor,                         \
        .schema = wire_schema_##schema_, .handle = handle_, .strict_text = true,         \
        .accounts_op = op_                                                               \
    }
#define BRANCH(path_, op_, type_)                                                        \
    {                                                                                    \
        .path = path_, .slots = 2, .type = &t4__v1__##type_##_request__descriptor,       \
        .schema = wire_schema_flat, .handle = branch_call, .strict_text = true,          \
        .travel_op = TRAVEL_##op_                                                        \
    }
#define ACCOUNTS(path_, op_, type_, schema_)                                             \
    AUTH(path_, type_, schema_, auth_accounts, ACCOUNTS_##op_)
#define SCRIPT(path_, slots_, op_, type_)                                                \
    {                                                                                    \
        .path = path_, .slots = slots_, .write = true,                                   \
        .type = &t4__v1__##type_##_request__descriptor, .schema = wire_schema_flat,      \
        .handle = scripts_##type_, .strict_text = true, .script_op = SCRIPT_##op_        \
    }
#define STREAM(path_, slots_, type_, schema_, kind_)                                     \
    {                                                                                    \
        .path = path_, .slots = slots_, .type = &type_##__descriptor,                    \
        .schema = wire_schema_##schema_, .kind = &kind_                                  \
    }

/* clang-format off */
const struct method methods[] = {
    UNARY("/etcdserverpb.KV/Range", 64, false,
          etcdserverpb__range_request, flat, kv_range),
    UNARY("/etcdserverpb.KV/Put", 64, true,
          etcdserverpb__put_request, flat, kv_put),
    UNARY("/etcdserverpb.KV/Txn", 64, true,
          etcdserverpb__txn_request, txn, kv_txn),
    UNARY("/etcdserverpb.KV/DeleteRange", 16, true,
          etcdserverpb__delete_range_request, flat, kv_delete_range),
    UNARY("/etcdserverpb.KV/Compact", 4, true,
          etcdserverpb__compaction_request, flat, kv_compact),
    UNARY("/etcdserverpb.Lease/LeaseGrant", 8, true,
          etcdserverpb__lease_grant_request, flat, lease_grant),
    UNARY("/etcdserverpb.Lease/LeaseRevoke", 8, true,
          etcdserverpb__lease_revoke_request, flat, lease_revoke),
    UNARY("/etcdserverpb.Lease/LeaseTimeToLive", 4, false,
          etcdserverpb__lease_time_to_live_request, flat, lease_time_to_live),
    UNARY("/etcdserverpb.Lease/LeaseLeases", 4, false,
          etcdserverpb__lease_leases_request, flat, lease_leases),
    UNARY("/etcdserverpb.Maintenance/Status", 4, false,
          etcdserverpb__status_request, flat, maintenance_status),
    UNARY("/etcdserverpb.Maintenance/Alarm", 4, false,
          etcdserverpb__alarm_request, flat, maintenance_alarm),
    UNARY("/etcdserverpb.Maintenance/Defragment", 2, false,
          etcdserverpb__defragment_request, flat, maintenance_defragment),
    UNARY("/etcdserverpb.Maintenance/Hash", 2, false,
          etcdserverpb__hash_request, flat, maintenance_hash),
    UNARY("/etcdserverpb.Maintenance/HashKV", 2, false,
          etcdserverpb__hash_kvrequest, flat, maintenance_hash_kv),
    UNARY("/etcdserverpb.Cluster/MemberList", 4, false,
          etcdserverpb__member_list_request, flat, cluster_member_list),
    UNARY("/grpc.health.v1.Health/Check", 4, false,
          grpc__health__v1__health_check_request, flat, health_check),
    UNARY("/etcdserverpb.Maintenance/MoveLeader", 2, false,
          etcdserverpb__move_leader_request, flat, maintenance_move_leader),
    UNARY("/etcdserverpb.Maintenance/Downgrade", 2, false,
          etcdserverpb__downgrade_request, flat, maintenance_downgrade),
    UNARY("/etcdserverpb.Cluster/MemberAdd", 2, false,
          etcdserverpb__member_add_request, flat, cluster_member_add),
    UNARY("/etcdserverpb.Cluster/MemberRemove", 2, false,
          etcdserverpb__member_remove_request, flat, cluster_member_remove),
    UNARY("/etcdserverpb.Cluster/MemberUpdate", 2, false,
          etcdserverpb__member_update_request, flat, cluster_member_update),
    UNARY("/etcdserverpb.Cluster/MemberPromote", 2, false,
          etcdserverpb__member_promote_request, flat, cluster_member_promote),
    BRANCH("/t4.v1.Branch/Read", READ, read),
    BRANCH("/t4.v1.Branch/History", HISTORY, history),
    BRANCH("/t4.v1.Branch/Diff", DIFF, diff),
    BRANCH("/t4.v1.Branch/Window", WINDOW, window),
    BRANCH("/t4.v1.Branch/Restore", RESTORE, restore),
    BRANCH("/t4.v1.Branch/List", LIST, branch),
    BRANCH("/t4.v1.Branch/Fork", FORK, fork),
    BRANCH("/t4.v1.Branch/Merge", MERGE, merge),
    BRANCH("/t4.v1.Branch/Reset", RESET, reset),
    BRANCH("/t4.v1.Branch/Promote", PROMOTE, promote),
    BRANCH("/t4.v1.Branch/Unfork", UNFORK, unfork),
    BRANCH("/t4.v1.Branch/Revisions", REVISIONS, revisions),
    BRANCH("/t4.v1.Branch/Activity", ACTIVITY, activity),
    BRANCH("/t4.v1.Branch/Contents", CONTENTS, contents),
    BRANCH("/t4.v1.Branch/Mark", MARK, mark),
    BRANCH("/t4.v1.Branch/Checkpoint", CHECKPOINT, branch),
    BRANCH("/t4.v1.Branch/Verify", VERIFY, verify),
    BRANCH("/t4.v1.Branch/Collect", COLLECT, collect),
    BRANCH("/t4.v1.Branch/Undo", UNDO, undo),
    BRANCH("/t4.v1.Branch/Apply", APPLY, apply),
    BRANCH("/t4.v1.Branch/Unmark", UNMARK, unmark),
    BRANCH("/t4.v1.Branch/Forget", FORGET, forget),
    BRANCH("/t4.v1.Branch/Forgotten", FORGOTTEN, forgotten),
    BRANCH("/t4.v1.Branch/Set", SET, set),
    UNARY("/t4.v1.Mirror/Status", 2, false,
          t4__v1__mirror_status_request, flat, mirror_status_call),
    UNARY("/t4.v1.Mirror/Promote", 2, false,
          t4__v1__mirror_promote_request, flat, mirror_promote_call),
    ACCOUNTS("/etcdserverpb.Auth/AuthEnable", ENABLE,
             etcdserverpb__auth_enable_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/AuthDisable", DISABLE,
             etcdserverpb__auth_disable_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/AuthStatus", STATUS,
             etcdserverpb__auth_status_request, flat),
    AUTH("/etcdserverpb.Auth/Authenticate",
         etcdserverpb__authenticate_request, flat, auth_authenticate, 0),
    ACCOUNTS("/etcdserverpb.Auth/UserAdd", USER_ADD,
             etcdserverpb__auth_user_add_request, user),
    ACCOUNTS("/etcdserverpb.Auth/UserGet", USER_GET,
             etcdserverpb__auth_user_get_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/UserList", USER_LIST,
             etcdserverpb__auth_user_list_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/UserDelete", USER_DELETE,
             etcdserverpb__auth_user_delete_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/UserChangePassword", USER_CHANGE_PASSWORD,
             etcdserverpb__auth_user_change_password_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/UserGrantRole", USER_GRANT_ROLE,
             etcdserverpb__auth_user_grant_role_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/UserRevokeRole", USER_REVOKE_ROLE,
             etcdserverpb__auth_user_revoke_role_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/RoleAdd", ROLE_ADD,
             etcdserverpb__auth_role_add_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/RoleGet", ROLE_GET,
             etcdserverpb__auth_role_get_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/RoleList", ROLE_LIST,
             etcdserverpb__auth_role_list_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/RoleDelete", ROLE_DELETE,
             etcdserverpb__auth_role_delete_request, flat),
    ACCOUNTS("/etcdserverpb.Auth/RoleGrantPermission", ROLE_GRANT_PERMISSION,
             etcdserverpb__auth_role_grant_permission_request, permission),
    ACCOUNTS("/etcdserverpb.Auth/RoleRevokePermission", ROLE_REVOKE_PERMISSION,
             etcdserverpb__auth_role_revoke_permission_request, flat),
    AUTH("/t4.v1.Quota/Set",
         t4__v1__quota_set_request, quota, quota_call, ACCOUNTS_QUOTA_SET),
    AUTH("/t4.v1.Quota/Remove",
         t4__v1__quota_remove_request, flat, quota_call, ACCOUNTS_QUOTA_REMOVE),
    AUTH("/t4.v1.Quota/List",
         t4__v1__quota_list_request, flat, quota_call, ACCOUNTS_QUOTA_LIST),
    UNARY("/grpc.health.v1.Health/List", 2, false,
          grpc__health__v1__health_list_request, flat, health_list),
    UNARY("/t4.v1.Server/Describe", 2, false, t4__v1__describe_request, flat, server_describe),
    AUTH("/t4.v1.Server/Diagnose", t4__v1__diagnose_request, flat, server_diagnose, 0),
    AUTH("/t4.v1.Store/Reseed", t4__v1__reseed_request, flat, store_reseed_call, 0),
    AUTH("/t4.v1.Usage/List", t4__v1__usage_list_request, flat, usage_list_call, 0),
    AUTH("/t4.v1.Usage/Disconnect", t4__v1__disconnect_request, flat, usage_disconnect_call, 0),
    AUTH("/t4.v1.Usage/RevokeTokens", t4__v1__revoke_tokens_request, flat, usage_revoke_call, 0),
    AUTH("/t4.v1.Database/Create", t4__v1__database_create_request, database, database_call, 0),
    AUTH("/t4.v1.Database/List", t4__v1__database_list_request, flat, database_call, 0),
    AUTH("/t4.v1.Database/Show", t4__v1__database_request, flat, database_call, 0),
    AUTH("/t4.v1.Database/Set", t4__v1__database_set_request, database, database_call, 0),
    AUTH("/t4.v1.Database/Drop", t4__v1__database_request, flat, database_call, 0),
    AUTH("/t4.v1.Database/Undrop", t4__v1__database_request, flat, database_call, 0),
    AUTH("/t4.v1.Database/Sleep", t4__v1__database_request, flat, database_call, 0),
    AUTH("/t4.v1.Database/Wake", t4__v1__database_request, flat, database_call, 0),
    AUTH("/t4.v1.Database/Attach", t4__v1__database_attach_request, database, database_call, 0),
    AUTH("/t4.v1.Database/Detach", t4__v1__database_request, flat, database_call, 0),
    AUTH("/t4.v1.Database/Flush", t4__v1__database_flush_request, flat, database_call, 0),
    AUTH("/t4.v1.Database/Upload", t4__v1__database_upload_request, flat, database_call, 0),
    AUTH("/t4.v1.Database/Summary", t4__v1__database_summary_request, flat, database_call, 0),
    SCRIPT("/t4.v1.Script/Call", 64, CALL, call),
    SCRIPT("/t4.v1.Script/Load", 1, LOAD, load),
    SCRIPT("/t4.v1.Script/List", 1, LIST, module),
    SCRIPT("/t4.v1.Script/Get", 1, GET, module),
    SCRIPT("/t4.v1.Script/Rollback", 1, ROLLBACK, module),
    SCRIPT("/t4.v1.Script/Loads", 1, LOADS, module),
    SCRIPT("/t4.v1.Script/RollbackLoad", 1, ROLLBACK_LOAD, rollback_load),
    SCRIPT("/t4.v1.Script/Errors", 1, ERRORS, module),
    SCRIPT("/t4.v1.Script/Remove", 1, REMOVE, module),
    SCRIPT("/t4.v1.Script/SetTrigger", 1, SET_TRIGGER, set_trigger),
    SCRIPT("/t4.v1.Script/Explain", 1, CALL, explain),
    SCRIPT("/t4.v1.Script/Running", 1, RUNNING, running),
    SCRIPT("/t4.v1.Script/Kill", 1, KILL, running),
    STREAM("/etcdserverpb.Watch/Watch", 16,
           etcdserverpb__watch_request, watch, watch_stream_kind),
    STREAM("/etcdserverpb.Lease/LeaseKeepAlive", 8,
           etcdserverpb__lease_keep_alive_request, flat, keepalive_stream_kind),
    STREAM("/etcdserverpb.KV/RangeStream", 4,
           etcdserverpb__range_request, flat, range_stream_kind),
    STREAM("/grpc.health.v1.Health/Watch", 2,
           grpc__health__v1__health_check_request, flat, health_stream_kind),
    STREAM("/v3lockpb.Lock/Lock", 16,
           v3lockpb__lock_request, flat, lock_lock_kind),
    STREAM("/v3lockpb.Lock/Unlock", 8,
           v3lockpb__unlock_request, flat, lock_unlock_kind),
    STREAM("/v3electionpb.Election/Campaign", 16,
           v3electionpb__campaign_request, flat, election_campaign_kind),
    STREAM("/v3electionpb.Election/Proclaim", 4,
           v3electionpb__proclaim_request, leader, election_proclaim_kind),
    STREAM("/v3electionpb.Election/Leader", 4,
           v3electionpb__leader_request, flat, election_leader_kind),
    STREAM("/v3electionpb.Election/Resign", 4,
           v3electionpb__resign_request, leader, election_resign_kind),
    STREAM("/v3electionpb.Election/Observe", 4,
           v3electionpb__leader_request, flat, election_observe_kind),
    STREAM("/etcdserverpb.Maintenance/Snapshot", 2,
           etcdserverpb__snapshot_request, flat, snapshot_stream_kind),
};
/* clang-format on */

const uint32_t n_methods = sizeof methods / sizeof methods[0];
_Static_assert(sizeof methods / sizeof methods[0] <= METHODS_MAX, "raise METHODS_MAX");
