/*
 * apply.c - makes the keys under a prefix match the YAML or JSON file in the body.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "api/keyfile/keyfile.h"
#include "api/rest/report_int.h"
#include "base/encode.h"

/* The text, its tree and its pairs, if the names and values have a usual length. */
#define MEMORY_PER_BYTE 8u

static bool
hold(struct rest_call *c, uint64_t memory)
{
    return rest_hold_memory(c, memory) ||
           rest_fail(c, PROBLEM_BUSY, "the server has too little memory for this file");
}

static bool
read_file(struct rest_call *c, struct keyfile *k)
{
    struct t4_slice body = c->document;
    struct error error = {};
    t4_status status;
    FILE *in;

    if (body.len == 0)
        return rest_fail(c, PROBLEM_INVALID, "the body is empty; send YAML or JSON");
    /* curl -d @FILE removes the line ends, which would join all lines into one value. */
    if (memchr(body.data, '\n', body.len) == NULL && !c->has_document_type &&
        body.data[body.len - 1] != '}')
        return rest_fail(c, PROBLEM_INVALID,
                         "the body has no line end; use curl --data-binary instead of "
                         "-d, or send Content-Type: application/yaml");
    if (!hold(c, MEMORY_PER_BYTE * body.len))
        return false;
    in = fmemopen((void *)(uintptr_t)body.data, body.len, "r");
    if (in == NULL)
        return rest_fail(c, PROBLEM_BUSY, "the server has too little memory");
    status = keyfile_read(k, in, "the body", KEYFILE_EITHER, &error);
    fclose(in);
    if (status == T4_E_NOSPACE)
        return rest_fail(c, PROBLEM_TOO_LARGE, "%s; %s", error.message, error.hint);
    return status == T4_OK ? hold(c, k->bytes) : rest_fail_error(c, &error);
}

static void
show_applied(struct rest_call *c, const t4_report *r)
{
    if (r->unresolved > 0 && !c->dry_run)
        rest_fail(c, PROBLEM_PRECONDITION,
                  "%s has changed after revision %" PRId64
                  ", so nothing was written; review the result of ?dry_run again",
                  excerpt_of(r->conflicts[0]->key).text, rest_int(c->in, "if_rev"));
    else
        report_show_plan(c, r);
}

static void
apply_keys(struct rest_call *c)
{
    struct t4_slice prefix = rest_bytes(c->in, "prefix");
    struct rest_range range = rest_prefix(c, prefix);
    struct buffer content = {};
    struct error error = {};
    struct keyfile *k;

    if (keyfile_new(prefix, &k, &error) != T4_OK)
        rest_fail_error(c, &error);
    else if (read_file(c, k))
        keyfile_encode(&content, k);
    keyfile_free(k);
    if (c->problem == PROBLEM_NONE)
        report_ask(c,
                   (struct travel_request){.op = TRAVEL_APPLY,
                                           .key = range.key,
                                           .range_end = range.end,
                                           .content = buffer_slice(&content),
                                           .prune = rest_bool(c->in, "prune"),
                                           .if_revision = rest_int(c->in, "if_rev"),
                                           .limit = rest_int(c->in, "limit")},
                   show_applied);
    buffer_free(&content);
}

/* clang-format off */
const struct rest_route rest_apply_routes[] = {
    ROUTE(POST, REST_APPLY_PATH, apply_keys, "Make the keys under a prefix match a file",
          .doc = "The body is a YAML or JSON file, as `t4 apply` reads it. Only the differences are written, in one revision. "
                 "You need read and write permission on the prefix, also for a dry run, which runs the triggers. "
                 "If `revision` is missing, nothing was written. Send a dry run's `target_revision` as `if_rev` to write only what it showed.",
          .access = REST_RIGHTS, .dry_run = true, .takes_document = true,
          .params = FIELDS(
              REQUIRED("prefix", BYTES, "It precedes each name in the file, and ends in a separator such as `/`.", .min = 1),
              OPTIONAL("prune", BOOL, "Delete the other keys under the prefix, except those that have a lease or that triggers maintain."),
              OPTIONAL("if_rev", INT64, "Fail with 412 if a key to be written changed after this revision.", .min = 1),
              OPTIONAL("accept", TEXT, "The `dangers` that do not stop it, separated by commas.", .max = 1024),
              INCLUDE(report_listing_fields), INCLUDE(report_branch_fields)),
          .response = report_plan_fields),
    {0}};
/* clang-format on */
