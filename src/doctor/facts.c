/*
 * facts.c - what a server says about itself, so that compare.c can compare it with others.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "doctor/doctor_int.h"
#include "node/cluster.h"
#include "node/standby.h"
#include "plugin/object/place.h"
#include "service/stakes.h"

/* With these, what a client gets would depend on which server it asks, or which one leads. */
static const char *const shared_flags[] = {
    "max-request-bytes", "max-txn-ops",          "quota-backend-bytes",
    "read-consistency",  "auto-compaction-mode", "auto-compaction-retention",
    "history-retention", "upload-max-age",       "follower-wait-mode",
    "script-max-fuel",   "script-max-memory",    "script-max-timeout",
    "no-triggers",       "client-cert-auth",     "auth-token",
    "auth-token-ttl",    "auth-trial",           "auth-plugin"};

static json_t *
shared_settings_of(const struct exam *e, const struct settings *given)
{
    struct settings values = *given;
    json_t *map = json_object();

    if (values.database.quota_bytes == 0) /* another server may spell the default out */
        values.database.quota_bytes = e->status.quota_bytes;
    for (size_t i = 0; i < sizeof shared_flags / sizeof *shared_flags; i++) {
        const struct setting *s =
            setting_find(SETTINGS_SERVER, shared_flags[i], strlen(shared_flags[i]));
        struct buffer text = {0};
        char flag[40];

        CHECK(s != NULL);
        snprintf(flag, sizeof flag, "--%s", s->name);
        setting_show(s, &values, &text);
        member_set(map, flag, doctor_string(buffer_slice(&text)));
        buffer_free(&text);
    }
    return map;
}

static json_t *
own_promise(const struct service *service)
{
    json_t *failures = json_array();
    struct stakes s;

    service_stakes(service, &s);
    for (const struct failure_cost *f = s.failure; f < s.failure + N_FAILURE_COSTS; f++)
        if (f->event != nullptr)
            CHECK(json_array_append_new(
                      failures,
                      json_pack("{ss ss ss sb}", "event", f->event, "loses", f->loses,
                                "outcome", f->outcome, "alarming", f->is_alarming)) == 0);
    return json_pack("{ss ss sI ss sb ss so}", "text", s.promise, "setup", s.setup,
                     "servers", (json_int_t)s.n_servers, "one_server_loses",
                     s.one_server_loses, "survives_one_server", s.survives_one_server,
                     "all_disks_lose", s.all_disks_lose, "failures", failures);
}

int64_t
doctor_time_ms(const struct service *s)
{
    struct env *env = node_env(service_node(s));

    return (int64_t)env_wall_ms(env);
}

void
facts_add(json_t *server, const struct exam *e, const struct doctor_options *o)
{
    struct node *node = service_node(e->service);
    const char *branch = object_place(node_options_of(node)->store).branch;
    struct node_cluster_view v;

    node_cluster_look(node, &v);
    member_set_id(server, "cluster_id", e->status.cluster_id);
    member_set_id(server, "member_id", e->status.member_id);
    member_set(server, "branch", doctor_string(slice_str(branch)));
    /* In an election, a server enters the new term and learns its leader at different times. */
    if (v.leader != 0 && v.term == e->status.term && !node_is_standby(node)) {
        member_set_id(server, "leader_id", v.leader);
        member_set_int(server, "term", (int64_t)v.term);
    }
    member_set_int(server, "time_ms", doctor_time_ms(e->service));
    member_set(server, "promise", own_promise(e->service));
    if (service_limits(e->service)->is_guest) {
        member_set(server, "hosted", json_true());
    } else {
        member_set(server, "object_store", doctor_string(e->store));
        member_set(server, "shared_settings", shared_settings_of(e, o->settings.values));
    }
}
