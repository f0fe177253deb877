/*
 * probe.h - what the probe can find, for callers that need more than object_probe()'s status.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef PLUGIN_OBJECT_PROBE_H
#define PLUGIN_OBJECT_PROBE_H

#include "plugin/object/object.h"

/* From the mildest to the worst. */
enum store_flaw {
    FLAW_NONE,
    FLAW_MATCHES_ABSENT, /* If-Match creates an object that does not exist */
    FLAW_RACES,          /* conditions hold only for one writer at a time */
    FLAW_LACKS_REQUEST,  /* the store says that it cannot do what a step asks for */
    FLAW_REFUSES_MATCH,
    FLAW_REFUSES_CREATE,
    FLAW_STALE_LIST,
    FLAW_STALE_READ,
    FLAW_KEEPS_TAG,
    FLAW_IGNORES_MATCH,
    FLAW_IGNORES_ABSENT
};

/*
 * Call it between two writes of a scratch object.  Some stores take one write a second to a name.
 * So once a write with `is_scratch` in its policy has been throttled, this waits for a second.
 */
void object_pace(const struct object_store *s);
/* Is this the key of an object that the probe or the self-test writes, and soon deletes? */
bool object_is_scratch(struct t4_slice key);

/* True if the plugin has seen that conditions are not reliable there.  *why then has its words. */
bool object_is_unsafe(const struct object_store *s, struct error *why);
/* For callers that use the plugin's table: the tag in the form that the probe has found. */
struct t4_slice object_tag_to_send(const struct object_store *s, struct t4_slice tag);

/*
 * For a preview: writes and removes a scratch object below `prefix`.  Returns DENIED if the store
 * refuses the write, or with `deletes` the removal.  Other failures say nothing about rights.
 */
t4_status object_check_rights(struct object_store *s, const char *prefix, bool deletes,
                              struct error *error);

/* Works like object_probe().  If it returns UNSUPPORTED, *worst is the flaw that it reports. */
t4_status object_find_flaw(struct object_store *s, struct t4_slice prefix,
                           enum store_flaw *worst, struct error *error);

#endif
