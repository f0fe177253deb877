/*
 * options.c - builds a node's options from the settings.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/units.h"
#include "data/script/receipt.h"
#include "node/node.h"

#define QUOTA_BYTES (2048 * (int64_t)MIB) /* if none is given, as in etcd */

void
node_options_take(struct node_options *o, const struct settings *s)
{
    o->data_dir = s->place.data_dir;
    o->engine_name = s->place.storage_engine;
    o->store_is_built_in = s->place.object_store == NULL;
    o->commit_rule =
        s->lead.sync_upload && !o->store_is_built_in ? RULE_OBJECT : RULE_LOCAL;
    o->wal = s->wal;
    o->lead = s->lead;
    o->checkpoint = s->checkpoint;
    o->scrub = s->scrub;
    o->database = s->database;
    o->requests = s->requests;
    o->script = s->script;
    o->plugin_dir = s->place.plugin_dir;
    if (o->database.quota_bytes == 0)
        o->database.quota_bytes = QUOTA_BYTES;
}

void
node_options_default(struct node_options *o)
{
    struct settings s;

    *o = (struct node_options){
        .name = "t4",
        .advertise_urls = "http://127.0.0.1:3379",
        .backlog_bytes = 256 * MIB,
        .hydration_bytes = 64 * MIB,
        .watch_bytes = 64 * MIB,
        .store_grace_ns = 5 * SECOND,
    };
    settings_default(&s);
    node_options_take(o, &s);
}

void
node_options_for_one_task(struct node_options *o, const char *holder)
{
    o->name = "t4";
    o->advertise_urls = holder;
    o->deposed = NULL;
    o->leading = o->vacant = o->hand_over = NULL;
    o->may_take_lock = NULL;
    o->lock_wanted = NULL;
    o->clustered = false;
    o->usage = NULL; /* its leases are not the server's */
    o->guest = NULL;
    o->shared_quota = NULL;
    o->format_holds = NULL;             /* a job is upgraded before the servers */
    o->store_grace_ns = UINT64_MAX / 4; /* until we lead or fail */
    o->returns = o->yields = true;
    o->database.moved = o->lead.take_over_now = o->lead.discard_divergent_tail =
        o->lead.accept_loss = false;
    /* The database's own server may keep more history, and have another quota. */
    o->checkpoint.interval_ns = o->scrub.interval_ns = 0;
    o->database.compaction_retention = 0;
    o->database.quota_bytes = -1;
    o->script.receipt_ns = RECEIPTS_STAY_NS;
    o->script.dir = o->script.call_prefix = NULL;
}
