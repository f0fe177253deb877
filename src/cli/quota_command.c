/*
 * quota_command.c - t4 quota set, list and remove.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/quota_command.h"

#include <inttypes.h>
#include <string.h>

#include "base/encode.h"
#include "base/json_writer.h"
#include "base/parse.h"
#include "cli/answer_table.h"
#include "cli/auth_command.h"
#include "cli/commands.h"
#include "cli/output.h"
#include "cli/quoted.h"
#include "server/run.h"

struct quota_flags {
    const char *limit[QUOTA_LIMITS];
    bool json;
};

/* --- messages ----------------------------------------------------------------------- */

static ProtobufCBinaryData
name_of(const struct quota *q)
{
    return (ProtobufCBinaryData){q->name.len, (uint8_t *)(uintptr_t)q->name.data};
}

void *
quota_set_request(struct pool *pool, const struct quota *q)
{
    T4__V1__QuotaSetRequest *request = pool_alloc(pool, sizeof *request);

    t4__v1__quota_set_request__init(request);
    request->subject = (char *)(uintptr_t)quota_subject_names[q->subject];
    request->name = name_of(q);
    request->limits = pool_alloc(pool, QUOTA_LIMITS * sizeof *request->limits);
    request->keep_others = true;
    for (unsigned i = 0; i < QUOTA_LIMITS; i++) {
        T4__V1__QuotaLimit *l;

        if (q->limit[i] == QUOTA_UNCHANGED)
            continue;
        l = request->limits[request->n_limits++] = pool_alloc(pool, sizeof *l);
        t4__v1__quota_limit__init(l);
        l->name = (char *)(uintptr_t)quota_limit_names[i];
        l->limit = q->limit[i] == QUOTA_NONE ? -1 : (int64_t)q->limit[i];
    }
    return request;
}

void *
quota_remove_request(struct pool *pool, const struct quota *q)
{
    T4__V1__QuotaRemoveRequest *request = pool_alloc(pool, sizeof *request);

    t4__v1__quota_remove_request__init(request);
    request->subject = (char *)(uintptr_t)quota_subject_names[q->subject];
    request->name = name_of(q);
    return request;
}

struct quota
quota_of_item(const T4__V1__QuotaItem *item)
{
    struct quota q = quota_without_limits(quota_subject_named(slice_str(item->subject)),
                                          slice_of(item->name.data, item->name.len));

    for (size_t i = 0; i < item->n_limits; i++) {
        enum quota_limit which = quota_limit_named(slice_str(item->limits[i]->name));

        if (which < QUOTA_LIMITS)
            q.limit[which] = (uint64_t)item->limits[i]->limit;
    }
    return q;
}

/* --- output ------------------------------------------------------------------------- */

const char *
quota_shown_name(struct pool *pool, struct t4_slice name)
{
    struct buffer quoted = {0};
    char *text;

    quoted_write(&quoted, name);
    if (quoted.len > name.len + 2 || memchr(name.data, ' ', name.len) != NULL)
        name = buffer_slice(&quoted);
    text = pool_copy(pool, name);
    buffer_free(&quoted);
    return text;
}

static void
print_quota_json(const T4__V1__QuotaItem *q, const T4__V1__QuotaLimit *l)
{
    struct t4_slice name = slice_of(q->name.data, q->name.len);
    struct buffer line = {0};

    jw_object(&line, NULL);
    jw_text(&line, "subject", q->subject);
    if (utf8_valid(name))
        jw_string(&line, "name", name);
    else
        jw_base64(&line, "name_base64", name);
    jw_text(&line, "resource", l->name);
    jw_number(&line, "limit", l->limit);
    if (l->used >= 0)
        jw_number(&line, "used", l->used);
    jw_object_end(&line);
    print_json(&line);
}

static void
add_amount(struct cells *c, const T4__V1__QuotaLimit *l, int64_t n)
{
    if (quota_limit_named(slice_str(l->name)) == QUOTA_BYTES)
        cells_add(c, "%s", size_or_number((uint64_t)n, "").text);
    else
        cells_add(c, "%" PRId64, n);
}

static void
add_row(struct pool *pool, struct cells *c, const T4__V1__QuotaItem *q,
        const T4__V1__QuotaLimit *l)
{
    cells_add(c, "%s", q->subject);
    cells_add(c, "%s", quota_shown_name(pool, slice_of(q->name.data, q->name.len)));
    cells_add(c, "%s", l->name);
    add_amount(c, l, l->limit);
    if (l->used >= 0)
        add_amount(c, l, l->used);
    else
        cells_add(c, "%s", strcmp(q->subject, "prefix") == 0 ? "counting" : "-");
}

/* --- subcommands -------------------------------------------------------------------- */

/* The rows are in the order of enum quota_limit. */
static const struct flag set_flags[] = {
    FLAG(quota_flags, limit[QUOTA_REQUESTS], "requests-per-second", TEXT, "N",
         "of a user or role, on each server; or none"),
    FLAG(quota_flags, limit[QUOTA_LEASES], "leases", TEXT, "N",
         "of a user or role, in the whole cluster; or none"),
    FLAG(quota_flags, limit[QUOTA_WATCHERS], "watchers", TEXT, "N",
         "of a user or role, on each server; or none"),
    FLAG(quota_flags, limit[QUOTA_BYTES], "bytes", TEXT, "SIZE",
         "of the keys and values under a prefix, such as 64MiB; or none"),
    FLAGS_END,
};

/* This function and the next return an exit status. */
static int
read_subject(const struct invocation *v, struct quota *q)
{
    *q = quota_without_limits(quota_subject_named(slice_str(v->word[0])),
                              slice_str(v->word[1]));
    if (q->subject == QUOTA_SUBJECTS)
        return misused(v, "write user NAME, role NAME or prefix PREFIX",
                       "%s cannot have a quota", v->word[0]);
    if (q->name.len == 0)
        return misused(v, "--quota-backend-bytes of t4 run limits the whole database",
                       "the name or prefix is empty");
    return EXIT_OK;
}

static int
read_limit(const struct invocation *v, enum quota_limit i, struct quota *q)
{
    const char *text = ((const struct quota_flags *)v->flags)->limit[i];
    int least = i == QUOTA_REQUESTS;
    int64_t n;

    q->limit[i] = text == NULL ? QUOTA_UNCHANGED : QUOTA_NONE;
    if (text != NULL && !quota_limit_applies(q->subject, i))
        return misused(v, "prefixes have --bytes, and users and roles the other limits",
                       "a %s has no --%s", v->word[0], set_flags[i].name);
    if (text == NULL || strcmp(text, "none") == 0)
        return EXIT_OK;
    if (!(i == QUOTA_BYTES ? value_parse_size(text, &n) : value_parse_int(text, &n)) ||
        n < least || n > QUOTA_VALUE_MAX)
        return misused(v, "the word none removes a limit",
                       "--%s must be a %s from %d to 2^53 - 1", set_flags[i].name,
                       i == QUOTA_BYTES ? "size" : "number", least);
    q->limit[i] = (uint64_t)n;
    return EXIT_OK;
}

static int
change(struct client_session *s, const void *request, const struct quota *q,
       const char *what)
{
    return auth_change(s, request, "Quota of %s %s %s", quota_subject_names[q->subject],
                       quota_shown_name(s->v->pool, q->name), what);
}

static int
set(struct client_session *s)
{
    struct quota q;
    int status = read_subject(s->v, &q);

    if (status == EXIT_OK && s->v->given == 0)
        return misused(s->v, "add one, such as --leases=100 or --bytes=64MiB",
                       "no limit is given");
    for (unsigned i = 0; i < QUOTA_LIMITS && status == EXIT_OK; i++)
        status = read_limit(s->v, i, &q);
    return status == EXIT_OK ? change(s, quota_set_request(s->v->pool, &q), &q, "set")
                             : status;
}

static int
remove_quota(struct client_session *s)
{
    struct quota q;
    int status = read_subject(s->v, &q);

    return status == EXIT_OK
               ? change(s, quota_remove_request(s->v->pool, &q), &q, "removed")
               : status;
}

static void
print_list(struct client_session *s, const T4__V1__QuotaResponse *m, bool as_json)
{
    static const char *const heading[] = {"SUBJECT", "NAME", "RESOURCE",
                                          "LIMIT",   "USED", NULL};
    struct cells cells = {0};

    for (size_t i = 0; i < m->n_quotas; i++) {
        for (size_t k = 0; k < m->quotas[i]->n_limits; k++) {
            if (as_json)
                print_quota_json(m->quotas[i], m->quotas[i]->limits[k]);
            else
                add_row(s->v->pool, &cells, m->quotas[i], m->quotas[i]->limits[k]);
        }
    }
    if (cells.text.len > 0 || for_people())
        cells_print_table(&cells, heading);
}

static int
list(struct client_session *s)
{
    bool as_json = wants_json(s->v);
    T4__V1__QuotaListRequest request = T4__V1__QUOTA_LIST_REQUEST__INIT;
    T4__V1__QuotaResponse *m = auth_ask(s, &request);

    if (m == NULL)
        return s->status;
    if (as_json || s->style.form == ANSWER_SIMPLE)
        print_list(s, m, as_json);
    else
        print_message(&s->style, m);
    client_free_answer(m);
    return EXIT_OK;
}

static const struct flag list_flags[] = {
    SWITCH(quota_flags, json, "json", "print one JSON object per line"),
    FLAGS_END,
};

#define SUBJECT "[--FLAG=VALUE]... user|role|prefix NAME"
#define WITH(table) .flags = table, .flags_bytes = sizeof(struct quota_flags)

const struct command quota_command = {
    .name = "quota",
    .what = "limit what a user, a role or a prefix may use",
    .subcommand =
        (const struct command *const[]){
            AUTH_SUBCOMMAND(set, "set", SUBJECT, 2, 2,
                            "set the given limits, and keep the others", WITH(set_flags)),
            AUTH_SUBCOMMAND(list, "list", "[--json] [--FLAG=VALUE]...", 0, 0,
                            "list the quotas and their use", WITH(list_flags)),
            AUTH_SUBCOMMAND(remove_quota, "remove", SUBJECT, 2, 2,
                            "remove all its limits"),
            NULL},
};
