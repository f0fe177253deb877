/*
 * contents.c - what fills the database, and who writes it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/report_int.h"

static void
set_figures(json_t *o, const t4_contents *g)
{
    rest_set_int(o, "keys", g->keys);
    rest_set_int(o, "bytes", g->bytes);
    rest_set_bool(o, "keys_estimated", g->keys_estimated);
    rest_set_bool(o, "bytes_estimated", g->bytes_estimated);
    rest_set_int(o, "writes", g->writes);
    rest_set_int(o, "written_bytes", g->written_bytes);
}

static void
set_optional(json_t *o, const char *name, struct t4_slice text)
{
    if (text.len > 0)
        rest_set_bytes(o, name, text);
}

static void
show_contents(struct rest_call *c, const t4_report *r)
{
    for (size_t i = 0; i < r->n_contents; i++) {
        const t4_contents *g = r->contents[i];
        json_t *o = rest_add(c->out, "items");

        set_optional(o, "kind", g->kind);
        set_optional(o, "group", g->group);
        set_optional(o, "namespace", g->name_space);
        if (g->is_prefix)
            rest_set_bytes(o, "prefix", g->prefix);
        set_figures(o, g);
        set_optional(o, "user", g->user);
        set_optional(o, "manager", g->manager);
        set_optional(o, "busiest_key", g->busiest_key);
    }
    set_figures(c->out, r->total != NULL ? r->total : &(t4_contents){0});
    rest_set_int(c->out, "groups", r->count);
    rest_set_int(c->out, "ungrouped_keys", r->skipped);
    rest_set_int(c->out, "revision", r->at.revision);
    rest_set_int(c->out, "from", r->before.time_ms);
    rest_set_int(c->out, "to", r->at.time_ms);
}

static void
get_contents(struct rest_call *c)
{
    struct travel_request q = {.op = TRAVEL_CONTENTS,
                               .text = rest_text(c->in, "by"),
                               .object = rest_bytes(c->in, "object"),
                               .name_space = rest_bytes(c->in, "namespace"),
                               .depth = rest_int(c->in, "depth"),
                               .period_ms = 1000 * rest_int(c->in, "seconds"),
                               .limit = rest_int(c->in, "limit")};
    struct rest_range range;

    if (!rest_range(c, c->in, &range))
        return;
    q.key = range.key;
    q.range_end = range.end;
    report_ask(c, q, show_contents);
}

/* clang-format off */
static const struct rest_field figure_fields[] = {
    REQUIRED("keys", INT64, "The number of keys."),
    REQUIRED("bytes", INT64, "The size of the keys and their present values."),
    REQUIRED("keys_estimated", BOOL, "`keys` comes from a sample."),
    REQUIRED("bytes_estimated", BOOL, "`bytes` comes from a sample."),
    REQUIRED("writes", INT64, "Puts and deletions between `from` and `to`."),
    REQUIRED("written_bytes", INT64, "The size of their keys and values."),
    {0}};

const struct rest_route rest_contents_routes[] = {
    ROUTE(GET, "/contents", get_contents, "See what fills the database, and who writes it",
          .doc = "Objects are grouped as `by` says, and other keys by prefix. In a large "
                 "database, sizes come from a sample.",
          .access = REST_RIGHTS,
          .params = FIELDS(INCLUDE(rest_range_fields),
              OPTIONAL("object", BYTES, "Only objects of this kind.", .min = 1, .max = 1024),
              OPTIONAL("namespace", BYTES, "Only objects in this namespace.", .min = 1, .max = 1024),
              OPTIONAL("by", TEXT, "How to group objects.",
                       .choices = "kind|namespace|kind,namespace|prefix", .preset = "kind"),
              OPTIONAL("depth", INT, "The levels of a group's prefix, after `prefix`.", .min = 1,
                       .max = 100, .preset = "1"),
              OPTIONAL("seconds", INT, "Count the writes of this much time.", .min = 1, .max = 604800,
                       .preset = "60"),
              OPTIONAL("limit", INT, "List this many of the largest groups, and as many of the busiest.",
                       .min = 1, .max = 1000, .preset = "20")),
          .response = FIELDS(
              REQUIRED("items", OBJECT, "The groups, largest first.", .list = true, .of = FIELDS(
                  OPTIONAL("kind", TEXT, "The kind of its objects."),
                  OPTIONAL("group", TEXT, "Tells kinds of the same name apart."),
                  OPTIONAL("namespace", TEXT, "The namespace of its objects."),
                  OPTIONAL("prefix", BYTES, "Other keys have this instead. It excludes longer prefixes."),
                  INCLUDE(figure_fields),
                  OPTIONAL("user", TEXT, "The user with the most writes, if one stands out."),
                  OPTIONAL("manager", TEXT, "The program with the most writes."),
                  OPTIONAL("busiest_key", BYTES, "The most written key, up to 256 bytes."))),
              INCLUDE(figure_fields),
              REQUIRED("groups", INT, "The number of groups, listed or not."),
              REQUIRED("ungrouped_keys", INT64, "Keys that count only in the totals, because the groups were too many."),
              REQUIRED("revision", INT64, "The revision that was read."),
              REQUIRED("from", TIME, "The start of the period whose writes were counted."),
              REQUIRED("to", TIME, "Its end."))),
    {0}};
/* clang-format on */
