/*
 * filter.c - selects changes by their field manager and by the object's labels.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <strings.h>

#include "members.h"
#include "tree.h"

#define NO_MANAGER "-"

/* --- label selectors, as kubectl takes them ----------------------------------------- */

static bool
take_token(struct t4_slice *in, const char *token)
{
    while (in->len > 0 && in->data[0] == ' ')
        *in = kube_after(*in, 1);
    if (!kube_begins(*in, kube_slice(token)))
        return false;
    *in = kube_after(*in, strlen(token));
    return true;
}

static bool
is_label_character(uint8_t c)
{
    return ((c | 0x20) >= 'a' && (c | 0x20) <= 'z') || (c >= '-' && c <= '9') || c == '_';
}

static struct t4_slice
take_label_word(struct t4_slice *in)
{
    struct t4_slice word;

    take_token(in, "");
    word = (struct t4_slice){in->data, 0};
    while (word.len < in->len && is_label_character(in->data[word.len]))
        word.len++;
    *in = kube_after(*in, word.len);
    return word;
}

/* Takes a value, and tells whether the label has it. */
static bool
take_label_value(struct t4_slice *in, const json_t *label)
{
    return kube_compare(take_label_word(in), kube_string(label)) == 0 && label != NULL;
}

/* Takes one requirement.  False: it is malformed. */
static bool
take_requirement(struct t4_slice *in, const json_t *labels, bool *holds)
{
    bool negates = take_token(in, "!"), has = false;
    struct t4_slice key = take_label_word(in);
    char name[320] = ""; /* a prefix of 253 bytes, and a name of 63 */
    const json_t *label;

    if (key.len == 0 || key.len >= sizeof name)
        return false;
    label = json_object_get(labels, memcpy(name, key.data, key.len));
    if (negates) {
        *holds = label == NULL;
    } else if (take_token(in, "!=")) {
        *holds = !take_label_value(in, label);
    } else if (take_token(in, "==") || take_token(in, "=")) {
        *holds = take_label_value(in, label);
    } else if ((negates = take_token(in, "notin")) || take_token(in, "in")) {
        if (!take_token(in, "("))
            return false;
        do
            has |= take_label_value(in, label);
        while (take_token(in, ","));
        *holds = has != negates;
        return take_token(in, ")");
    } else {
        *holds = label != NULL;
    }
    return true;
}

/* OK: the object's labels match.  NOTFOUND: they do not.  INVALID: the selector is malformed. */
static t4_status
check_labels(struct t4_slice selector, const json_t *object)
{
    bool all_hold = object != NULL, holds;

    do {
        if (!take_requirement(&selector, kube_metadata(object, "labels"), &holds))
            return T4_E_INVALID;
        all_hold &= holds;
    } while (take_token(&selector, ","));
    return selector.len > 0 ? T4_E_INVALID : all_hold ? T4_OK : T4_E_NOTFOUND;
}

/* --- managers ----------------------------------------------------------------------- */

/* Case is ignored, because Helm writes as both "helm" and "Helm". */
static bool
is_listed(struct t4_slice patterns, struct t4_slice manager)
{
    for (bool has_more = manager.len > 0; has_more;) {
        struct t4_slice pattern;
        bool is_prefix;

        has_more = kube_cut(&patterns, ',', &pattern);
        if (!has_more)
            pattern = patterns;
        is_prefix = pattern.len > 0 && pattern.data[pattern.len - 1] == '*';
        pattern.len -= is_prefix;
        if ((is_prefix ? manager.len >= pattern.len : manager.len == pattern.len) &&
            strncasecmp((const char *)manager.data, (const char *)pattern.data,
                        pattern.len) == 0)
            return true;
    }
    return false;
}

/* Can `part` be made from `whole` by only removing members and items? */
static bool
is_part_of(json_t *part, const json_t *whole, long *steps)
{
    size_t found = 0;

    *steps -= 1 + (long)json_string_length(part) / 64;
    if (*steps < 0 || whole == NULL || json_typeof(part) != json_typeof(whole))
        return false;
    for (void *at = json_object_iter(part); at; at = json_object_iter_next(part, at))
        if (!is_part_of(json_object_iter_value(at),
                        json_object_get(whole, json_object_iter_key(at)), steps))
            return false;
    for (size_t i = 0; i < json_array_size(whole) && found < json_array_size(part); i++)
        found += is_part_of(json_array_get(part, found), json_array_get(whole, i), steps);
    return json_is_array(part) ? found == json_array_size(part)
                               : json_is_object(part) || json_equal(part, whole);
}

/* Did one of these managers own something that `new` lacks?  `new` may be NULL. */
static bool
has_lost_fields(struct t4_slice patterns, const json_t *old, const json_t *new)
{
    const json_t *entries = kube_metadata(old, "managedFields");
    const json_t *left = kube_metadata(new, "managedFields");
    long steps = TREE_VALUES_MAX;

    for (size_t i = 0; i < json_array_size(entries); i++) {
        json_t *entry = json_array_get(entries, i);
        bool has_lost =
            json_object_get(entry, "subresource") == NULL &&
            is_listed(patterns, kube_string(json_object_get(entry, "manager")));

        for (size_t k = 0; k < json_array_size(left) && has_lost; k++)
            has_lost = !is_part_of(entry, json_array_get(left, k), &steps) && steps > 0;
        if (has_lost)
            return true;
    }
    return false;
}

/* Kubernetes records no manager for a removal, so we assume whoever managed what was removed. */
static uint32_t
match_removal(struct t4_slice patterns, const json_t *old, json_t *new)
{
    bool is_deletion = new == NULL || kube_is_terminating(new);

    if (!has_lost_fields(patterns, old, is_deletion ? NULL : new))
        return T4_MATCH_UNKNOWN;
    json_object_del(json_object_get(new, "metadata"), "generation");
    json_object_del(json_object_get(new, "metadata"), "managedFields");
    return is_deletion || is_part_of(new, old, &(long){TREE_VALUES_MAX})
               ? T4_MATCH_YES
               : T4_MATCH_UNKNOWN;
}

static uint32_t
match_manager(struct t4_slice patterns, const struct kube_key *key,
              const struct t4_change *c, json_t *old, json_t *new)
{
    /* What t4 itself has written names some earlier manager. */
    bool is_by_client = strcmp(c->cause, "client") == 0;
    struct t4_slice manager = kube_slice("");
    uint32_t verdict;

    if (is_by_client && new != NULL && (old != NULL || c->event == T4_ON_CREATE))
        manager = kube_find_manager(old, new);
    if (is_listed(patterns, manager.len > 0 ? manager : kube_slice(NO_MANAGER)))
        return T4_MATCH_YES;
    if (!is_by_client || (manager.len > 0 && !kube_is_terminating(new)))
        return T4_MATCH_NO;
    if (kube_is_made_by_cluster(key, old)) /* then it was most likely a controller */
        return T4_MATCH_NO;
    verdict = match_removal(patterns, old, new);
    return verdict == T4_MATCH_UNKNOWN && manager.len > 0 ? T4_MATCH_NO : verdict;
}

/* --- both --------------------------------------------------------------------------- */

static t4_status
decode_visible(const struct kubernetes *k, const struct t4_filter *f, struct t4_slice key,
               struct t4_slice value, json_t **out)
{
    uint32_t flags = f->tools.len > 0 ? 0 : KUBE_ONLY_METADATA | KUBE_NO_MANAGED_FIELDS;

    return kube_is_encrypted(value) ? T4_E_NOTFOUND
                                    : kube_decode(k, key, value, flags, out, NULL);
}

static uint32_t
match_objects(const struct t4_filter *f, const struct kube_key *key,
              const struct t4_change *c, json_t *old, json_t *new)
{
    if (f->labels.len > 0 && old == NULL && new == NULL)
        return T4_MATCH_UNKNOWN;
    if (f->labels.len > 0 && check_labels(f->labels, old) != T4_OK &&
        check_labels(f->labels, new) != T4_OK)
        return T4_MATCH_NO;
    return f->tools.len > 0 ? match_manager(f->tools, key, c, old, new) : T4_MATCH_YES;
}

t4_status
kube_match(void *plugin, struct t4_call *call, const struct t4_filter *f,
           const struct t4_change *c, uint32_t *verdict)
{
    const struct kubernetes *k = plugin;
    json_t *old = NULL, *new = NULL;
    t4_status st = T4_OK;
    struct kube_key key;

    if (c == NULL && f->labels.len > 0 && check_labels(f->labels, NULL) == T4_E_INVALID)
        return k->host->fail(
            call, T4_E_INVALID, "the label selector is malformed", NULL,
            "write it as for kubectl, such as app=web,tier!=db or 'env in (a,b)'");
    if (c == NULL)
        return T4_OK;
    if (!kube_parse_key(k, c->key, &key))
        return T4_E_NOTFOUND;
    if (c->event == T4_ON_CREATE || c->event == T4_ON_UPDATE)
        st = decode_visible(k, f, c->key, c->value, &new);
    if (st == T4_OK && c->old.version > 0)
        st = decode_visible(k, f, c->key, c->old.value, &old);
    *verdict = match_objects(f, &key, c, old, new);
    json_decref(old);
    json_decref(new);
    return st == T4_E_NOMEM ? k->host->fail(call, st, "out of memory", NULL, NULL)
                            : T4_OK;
}
