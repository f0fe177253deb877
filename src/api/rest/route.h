/*
 * route.h - what a resource needs: the row of a route, and the call that its handler gets.
 *
 * Before a handler runs, the service has checked the caller against the route's `access`,
 * and the arguments are valid.  The handler runs on a worker and may block.  It reads
 * c->in, asks the service, and fills c->out.  README.md has an example.
 *
 * A function that fails records a problem in the call and returns false or NULL.  The
 * handler then just returns.  The call owns everything that these functions return.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_REST_ROUTE_H
#define API_REST_ROUTE_H

#include <protobuf-c/protobuf-c.h>

#include "api/decoded/decoded.h"
#include "api/rest/schema.h"
#include "base/assert.h"
#include "fleet/fleet.h"
#include "service/predefined.h"

#define REST_ROOT "/t4/v1"
#define REST_APPLY_PATH "/keys:apply" /* takes a larger body than all others */

enum rest_problem {
    PROBLEM_NONE,
#define PROBLEM(id, ...) PROBLEM_##id,
#include "api/rest/problems.tbl"
#undef PROBLEM
    PROBLEM_COUNT
};

enum rest_access {
    REST_ADMIN,  /* the role root, or one of the route's `roles`; the default */
    REST_RIGHTS, /* a login, and whatever the handler's requests to the service need */
    REST_USER,   /* a login */
    REST_PUBLIC
};

/* In a fleet, a request for the last two goes to the catalog if it selects no database. */
enum rest_scope {
    REST_DATABASE,
    REST_SERVER_TOO,
    REST_SERVER_ONLY /* refused in every database but the server's own */
};

struct rest_call;

struct rest_route {
    const char *method;
    /* Below REST_ROOT.  {name} matches one segment, and {name*} all the rest. */
    const char *path;
    void (*handle)(struct rest_call *c);
    const char *id; /* OpenAPI's operationId: the handler's name */
    const char *summary, *doc;
    enum rest_access access;
    enum rest_scope scope;
    uint32_t roles; /* with REST_ADMIN: a set of enum predefined_role */

    const struct rest_field *params;  /* of the path and the query */
    const struct rest_field *headers; /* of the request */
    const struct rest_field *body;
    /* A body that is not application/json becomes this member of `body`. */
    const char *raw_body;
    bool
        takes_document; /* instead of `body`: any YAML or JSON, for the handler to parse */
    bool
        needs_body; /* although every member is optional: an empty one is surely a mistake */
    const struct rest_field *response; /* NULL, without `media`: 204 */
    const char *media;                 /* the type that rest_send() sends */
    unsigned status, other_status;     /* of a success; the default is 200 */

    bool dry_run;       /* it takes ?dry_run; the handler must obey c->dry_run */
    bool may_take_long; /* it takes Prefer: respond-async; only with REST_ADMIN */
    bool
        is_exempt; /* from the quota of requests: it renews a lease, or frees something */
    bool idempotent; /* it takes Idempotency-Key */
    bool audited; /* it changes something without the service, so audit it as a write */
};

/* The arguments after the handler are the summary, then any designated members. */
/* clang-format off */
#define ROUTE(method_, path_, handle_, ...) \
    {.method = #method_, .path = path_, .handle = handle_, .id = #handle_, \
     .summary = __VA_ARGS__}
/* clang-format on */

/* Each array ends with {0}. */
#define ROUTES(name, title) extern const struct rest_route rest_##name##_routes[];
#include "api/rest/routes.tbl"
#undef ROUTES

/* How a response shows values.  Zeros and a `preview` give the stored bytes, unnamed. */
struct rest_view {
    struct rest_call *call; /* pays for the memory; may be NULL */
    struct decoder decoder;
    size_t preview;
    bool decodes, as_yaml;
    uint32_t flags; /* T4_RENDER_* */
    size_t work;    /* bytes that were decoded or written */
    /* The rest is private to values.c. */
    uint64_t uncharged, working_memory;
    bool lacks_memory;
};

struct rest_call {
    struct rest *rest;
    const struct rest_route *route;
    struct service *service; /* of the database that the client has chosen */
    struct fleet_use use;    /* keeps it open; `database` is NULL for the server's own */
    struct owned *memory;    /* freed with the call */

    json_t *in; /* path, query, headers and body together, as one plain object */
    struct caller caller;
    struct origin origin; /* with the user's name, unless the route is public */
    bool is_admin;        /* the caller has the role root, or authentication is off */
    bool dry_run, object_durable;
    bool has_written; /* so the response must not be refused any more */
    struct t4_slice idempotency_key;
    struct t4_slice document; /* the body of a route that takes one */
    bool has_document_type;   /* its Content-Type says YAML or JSON */
    struct rest_view view;    /* see rest_read_view() */

    json_t *out; /* the response as a plain object; after a failure, the problem */
    struct buffer items; /* the JSON of its list `items`, if that is not in `out` */
    unsigned status;     /* set it to choose the route's other_status */
    int64_t revision;    /* of the service's last response; sent as T4-Revision */
    enum rest_problem problem;
    enum etcd_error error; /* if the service caused the problem */

    /* The rest is private to the frame. */
    struct http_request *http;
    bool has_clock_warning;
    struct service_identity identity;
    struct usage_account *account; /* of `held` */
    uint64_t held;                 /* see rest_hold() */
    bool is_answered;
    _Atomic int deferrals;
};

/* Lets a handler return early.  Any thread then calls rest_finish() to respond. */
void rest_defer(struct rest_call *c);
void rest_finish(struct rest_call *c);

/*
 * Charges the JSON of that many keys and bytes until the call ends.  The call's first charge
 * waits for room.  Returns false if there is no room for as much again.
 */
bool rest_hold(struct rest_call *c, uint64_t keys, uint64_t bytes);
bool rest_hold_memory(struct rest_call *c, uint64_t memory);
/*
 * Submits a request without waiting for it.  Its done() runs on any thread, and must call
 * rest_conclude(), which returns false after a failure, and then rest_finish().
 */
void rest_submit_async(struct rest_call *c, struct service_request *r);
bool rest_conclude(struct rest_call *c, struct service_request *r);

/* Returns a copy for work that continues after the response.  It cannot send anything. */
struct rest_call *rest_call_copy(const struct rest_call *c);
void rest_call_free(struct rest_call *c);

/* --- responses ---------------------------------------------------------------------- */

/*
 * These replace c->out with a problem, and return false.  The format says what happened, and
 * after "; " what to do.  The console shows only the first part.
 */
bool rest_fail(struct rest_call *c, enum rest_problem problem, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
bool rest_fail_error(struct rest_call *c, const struct error *error);
bool rest_fail_service(struct rest_call *c, enum etcd_error error,
                       const struct failure_report *failure);
/* Gives the problem in c->out another type. */
void rest_retype(struct rest_call *c, enum rest_problem problem);
extern const struct rest_field rest_problem_fields[];
#define REST_PROBLEM .of = rest_problem_fields, .title = "Problem"
/* Forgets the problem, and empties c->out. */
void rest_recover(struct rest_call *c);

void rest_header(struct rest_call *c, const char *name, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* What precedes REST_ROOT in a link: "/db/NAME" if the request began with that, or "". */
const char *rest_base(const struct rest_call *c);
/* Replaces c->out with an object in its wire form, and frees that. */
void rest_set_whole(struct rest_call *c, struct buffer *json);
/* Responds with a copy of these bytes, as the route's `media`, instead of c->out. */
void rest_send(struct rest_call *c, struct t4_slice bytes);

/* --- the service -------------------------------------------------------------------- */

/*
 * Calls a unary gRPC method, such as "/t4.v1.Script/List", in the caller's name.  Returns
 * the unpacked response.  A follower forwards the request if it needs the leader.
 */
void *rest_rpc(struct rest_call *c, const char *method, const ProtobufCMessage *request,
               const ProtobufCMessageDescriptor *response);
/* The same with the options in *r, such as node.dry_run. */
void *rest_rpc_with(struct rest_call *c, struct service_request *r, const char *method,
                    const ProtobufCMessage *request,
                    const ProtobufCMessageDescriptor *response);
/*
 * The same for a t4.v1.CallRequest with wait_ms, but it returns at once and holds no thread.
 * show() gets the CallResponse later, unless the call fails.
 */
void rest_call_waiting(struct rest_call *c, const ProtobufCMessage *request,
                       void (*show)(struct rest_call *c, const void *response));
/* The same for t4.v1.Branch.  Free the report with owned_free(). */
t4_report *rest_travel(struct rest_call *c, const struct travel_request *q);
/* Runs a request on this server.  On success, free r->node.response. */
bool rest_submit(struct rest_call *c, struct service_request *r);
/* Unpacks such a response, and empties the chain. */
void *rest_unpack(struct rest_call *c, struct chain *message,
                  const ProtobufCMessageDescriptor *type);
void *rest_unpack_part(struct rest_call *c, struct t4_slice bytes,
                       const ProtobufCMessageDescriptor *type);

static inline ProtobufCBinaryData
rest_to_pb(struct t4_slice s)
{
    return (ProtobufCBinaryData){s.len, (uint8_t *)(uintptr_t)s.data};
}

static inline struct t4_slice
rest_from_pb(ProtobufCBinaryData b)
{
    return slice_of(b.data, b.len);
}

/* For a handler that leaves out what its caller may not see.  Any thread; never blocks. */
bool rest_may_read(const struct rest_call *c, struct t4_slice key, struct t4_slice end);

/* --- parts that many routes share --------------------------------------------------- */

/* A MOMENT, or zeros if it is a label. */
t4_moment rest_moment(const json_t *o, const char *name);
/* The label in a MOMENT or a TIME, or NULL. */
const char *rest_label(const json_t *o, const char *name);
/* If that parameter is a label, sets *out to the revision and the time of its mark. */
bool rest_find_label(struct rest_call *c, const char *name, t4_moment *out);
extern const struct rest_field rest_when_fields[]; /* rev, at */
/* Sets q->at or q->at_mark from these two, or from `checkpoint`. */
bool rest_source(struct rest_call *c, struct travel_request *q);
/* The same, but it looks a label up. */
bool rest_when(struct rest_call *c, t4_moment *out);

struct rest_range {
    struct t4_slice key, end; /* as in etcd; the key is never empty */
};
struct rest_range rest_prefix(struct rest_call *c, struct t4_slice prefix);
extern const struct rest_field rest_range_fields[]; /* key, range_end, prefix */
/* Reads these fields from `o`.  Without any, the range has all keys. */
bool rest_range(struct rest_call *c, const json_t *o, struct rest_range *out);
/* The same, but fails without any. */
bool rest_explicit_range(struct rest_call *c, const json_t *o, struct rest_range *out);
void rest_set_range(struct rest_call *c, json_t *o, struct rest_range range);

extern const struct rest_field rest_selection_fields[]; /* object, namespace */
/* Reads these, and narrows the range.  Call selection_free(*out); it may be NULL. */
bool rest_select(struct rest_call *c, struct rest_range *range, struct selection **out);

#define REST_LIMIT_MAX 10000

/* Where the next page starts.  A token only fits the path and prefix that it came from. */
struct rest_page {
    int64_t revision, other; /* `other` is for the route's own use */
    struct t4_slice key;
};
extern const struct rest_field rest_page_fields[]; /* limit, token */
extern const struct rest_field rest_next_fields[]; /* next */
/* Reads the token.  Without one, *out is all zeros. */
bool rest_page(struct rest_call *c, struct rest_page *out);
void rest_set_next(struct rest_call *c, struct rest_page next);

/* What a dry run would do: the effects, steps and failure of a t4.v1.CallResponse. */
extern const struct rest_field rest_effects_fields[];
void rest_set_effects(struct rest_call *c, const ProtobufCMessage *call_response);
/* Sets `details` to a script's JSON, or to other text as a string.  It may advise a retry. */
void rest_set_details(struct rest_call *c, struct t4_slice details);
extern const struct rest_field rest_log_fields[]; /* of a line that a script has logged */

/* --- values ------------------------------------------------------------------------- */

/* Returns at most n bytes, and does not cut a UTF-8 character. */
struct t4_slice rest_shorten(struct t4_slice value, size_t n);

#define REST_WHOLE_VALUE SIZE_MAX
#define REST_NO_VALUE 0
extern const struct rest_field rest_preview_fields[]; /* preview, keys_only */
size_t rest_preview(const json_t *o);
extern const struct rest_field rest_decode_fields[]; /* decode, show_secrets, ... */
/* Sets c->view from these two groups of parameters. */
bool rest_read_view(struct rest_call *c);
/* The response has decoded enough, or memory is short.  End the page. */
bool rest_view_is_full(const struct rest_view *v);

/*
 * An object with values, such as a key or a change.  A response may have thousands, and a tree
 * would cost several times as much as reading them.  So the handler writes its members to `out`,
 * with these functions and those of base/json_writer.h.
 */
struct rest_item {
    struct rest_view *view;
    struct buffer *out;
    /* These are about all of its values, so rest_item_end() writes them. */
    bool is_masked, is_truncated;
    int64_t fields_omitted;
    char *decode_error;
};
/* `name` is as in base/json_writer.h. */
struct rest_item rest_item_begin(struct rest_view *v, struct buffer *out,
                                 const char *name);
void rest_item_end(struct rest_item *item);
void rest_write_id(struct buffer *out, const char *name, int64_t id); /* unless it is 0 */
/* The list `keys`, or `keys_base64` if one of them is not UTF-8. */
void rest_write_keys(struct buffer *out, const struct t4_slice *keys, size_t n);

extern const struct rest_field rest_kv_fields[];
#define REST_KV .of = rest_kv_fields, .title = "KeyValue"
/* Writes a whole object with these fields. */
void rest_write_kv(struct rest_view *v, struct buffer *out, const char *name,
                   const t4_kv *kv);
void rest_write_kv_members(struct rest_item *item, const t4_kv *kv);

extern const struct rest_field rest_object_fields[]; /* object */
/* `kv` may be NULL. */
void rest_write_object(struct rest_item *item, struct t4_slice key, const t4_kv *kv);
extern const struct rest_field rest_decoded_fields[]; /* also decoded, masked, ... */
/* Writes the member `name` unless that is NULL.  False: do not show the stored bytes. */
bool rest_decode(struct rest_item *item, const char *name, const t4_kv *kv);

extern const struct rest_field rest_diff_fields[]; /* fields, fields_omitted */
extern const struct rest_field rest_changed_field_fields[];
#define REST_CHANGED_FIELDS                                                              \
    .list = true, .of = rest_changed_field_fields, .title = "ChangedField"
/* Writes the list `name` if the view decodes and neither side is NULL. */
void rest_write_fields(struct rest_item *item, const char *name, const t4_kv *before,
                       const t4_kv *after);
/* Writes `routine` and `manager`, as far as T4_WRITE_* are wanted.  `previous` may be NULL. */
void rest_examine(struct rest_item *item, uint32_t wanted, const t4_kv *previous,
                  const t4_kv *kv);

#endif
