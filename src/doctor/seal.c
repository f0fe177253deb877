/*
 * seal.c - the checks of a sealed site: is its copy sealed too, and which keys does it need?
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "doctor/doctor_int.h"
#include "fleet/backups.h"
#include "fleet/rotation/watch.h"
#include "node/standby.h"

static void
examine_plain_copy(struct exam *e, const struct settings *set)
{
    const struct node_options *node = node_options_of(service_node(e->service));
    json_t *f;

    if (node->standby == NULL ||
        seal_check_copy(node->standby->primary, object_url(node->store), false,
                        &(struct error){0}) == T4_OK)
        return;
    f = finding_add(
        e, FOUND_STANDBY_UNSEALED, "",
        "The primary's store is sealed, but this standby's store has its keys, "
        "values and password hashes in plain text.");
    finding_store_command(e, f, "standby status");
    if (set->standby.unsealed)
        member_set_text(f, "severity", "note");
}

static void
report_key(struct exam *e, json_t *f, const char *subject, bool should_reseal)
{
    finding_store_command(e, finding_about(f, subject, 0),
                          should_reseal ? "store keys --reseal" : "store keys");
}

static void
note_awake(void *is_awake, const struct fleet_view *v)
{
    *(bool *)is_awake = v->service != NULL;
}

static void
report_lost_key(struct exam *e, struct fleet *fleet, const struct lost_key *key)
{
    json_t *f = finding_add(e, FOUND_SEAL_KEY_LOST, key->reason,
                            "This server can no longer read the seal keys of the "
                            "database %s, so it could not wake it again.",
                            key->database);
    bool is_awake = false;

    if (finding_about(f, key->database, 0) == NULL)
        return;
    member_set(f, "database", doctor_string(slice_str(key->database)));
    fleet_look(fleet, key->database, note_awake, &is_awake);
    if (is_awake) {
        finding_command(f, "t4 snapshot save %s.snapshot --database=%s", key->database,
                        key->database);
        return;
    }
    member_set_text(f, "advice",
                    "Put its key file back. Until then, keep the data directory, which "
                    "may have the only readable copy.");
    finding_command(f, "t4 database wake %s", key->database);
}

/* The IDs of keys are not secret. */
static void
examine_keys(struct exam *e, const struct doctor_options *o)
{
    bool is_standby = node_is_standby(service_node(e->service));
    const char *site = is_standby ? "This standby" : "This site";
    struct key_watch_view v;
    json_t *f;

    key_watch_look(o->keys, &v);
    if (v.problem[0] != '\0')
        finding_command(
            finding_add(e, FOUND_SEAL_KEY_LOST, v.problem,
                        "This server can no longer read its seal keys, so it could not "
                        "start again."),
            "t4 snapshot save t4.snapshot");
    for (size_t i = 0; i < v.lost.n && i < LOST_KEYS_LISTED; i++)
        report_lost_key(e, o->fleet, &v.lost.at[i]);
    if (v.lost.n > LOST_KEYS_LISTED)
        finding_command(
            finding_about(
                finding_add(
                    e, FOUND_SEAL_KEY_LOST, "",
                    "This server has also lost the seal keys of %zu more databases.",
                    v.lost.n - LOST_KEYS_LISTED),
                "more databases", -1),
            "t4 database list --json");
    if (v.state == ROTATION_NONE)
        return;
    if (v.state == ROTATION_COUNTING)
        f = finding_add(e, FOUND_OLD_KEY, "",
                        "It is not known yet which seal keys this site needs.");
    else if (v.keys.n > 0)
        f = finding_add(e, FOUND_OLD_KEY, name_list_closed(v.users).text,
                        "%s still needs the old seal key %s, as of %" PRIu64 " min ago.",
                        site, name_list_closed(v.keys).text, v.age_ms / 60000);
    else if (v.unknown.n > 0)
        f = NULL;
    else
        f = finding_add(
            e, FOUND_OLD_KEY, "",
            "%s needs no old seal key, and seals with %s. It cannot tell what %s.", site,
            v.current, is_standby ? "its primary needs" : "a standby needs");
    report_key(e, f, "", v.keys.n > 0 && !is_standby);
    if (v.unknown.n > 0)
        report_key(e,
                   finding_add(e, FOUND_OLD_KEY, v.failure.message,
                               "It is unknown which seal keys these need: %s.",
                               name_list_closed(v.unknown).text),
                   "unknown", false);
    if (!is_standby && fleet_backup_times(o->fleet).last_ms != 0)
        finding_store_command(
            e,
            finding_about(finding_add(e, FOUND_OLD_KEY, "",
                                      "It is unknown which seal keys the fleet's backups "
                                      "need, because servers do not read them."),
                          "backups", 0),
            "store keys --backup=URL");
}

void
examine_seal(struct exam *e, const struct doctor_options *o)
{
    if (service_limits(e->service)->is_guest)
        return;
    examine_plain_copy(e, o->settings.values);
    examine_keys(e, o);
}
