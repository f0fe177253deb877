/*
 * rest.c - clients of the REST API: idempotency keys, and operations in the background.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>

#include "clients/clients.h"

#define OPERATION_NS (10 * MINUTE)

struct response {
    int status; /* 0: none has arrived */
    bool is_replay;
    json_t *json;
};

/* `headers` are whole lines.  It frees the previous response in `r`. */
static void
request(struct call *c, const char *method, const char *path, const char *headers,
        const char *body, struct response *r)
{
    static unsigned n_calls;
    const char *token = token_of_root(c->server);
    struct buffer text = {0};

    snprintf(c->name, sizeof c->name, "%s %u on %s", method, ++n_calls,
             c->server->machine->name);
    c->began = sim_now();
    c->was_sent = true;
    buffer_printf(&text, "%s %s/t4/v1%s HTTP/1.0\r\nHost: %s\r\nContent-Length: %zu\r\n",
                  method, world.is_fleet ? "/db/catalog" : "", path,
                  c->server->machine->ip, strlen(body));
    if (token != NULL)
        buffer_printf(&text, "Authorization: Bearer %s\r\n", token);
    buffer_printf(&text, "%s\r\n%s", headers, body);
    json_decref(r->json);
    *r = (struct response){.status = server_exchange(c->server, CLIENT_PORT,
                                                     c->began + c->patience_ns, &text,
                                                     &c->process)};
    if (r->status != 0) {
        const char *content = strstr((const char *)text.data, "\r\n\r\n") + 4;

        r->is_replay =
            strcasestr((const char *)text.data, "T4-Idempotent-Replay: true") != NULL;
        r->json = json_loads(content, 0, NULL);
        snprintf(c->message, sizeof c->message, "%.*s", (int)strcspn(content, "\n"),
                 content);
    }
    if (r->json == NULL) /* the server has died in the middle */
        r->status = 0;
    if (sim_is_verbose)
        sim_detail("%s: %s %s gets %d %s", c->name, path, body, r->status, c->message);
    sim_mix((uint64_t)r->status);
    buffer_free(&text);
}

json_t *
rest_get(struct server *s, const char *path)
{
    struct response r = {0};

    request(&(struct call){s, .patience_ns = PATIENCE}, "GET", path, "", "", &r);
    if (r.status == 200)
        return r.json;
    json_decref(r.json);
    return NULL;
}

const char *
text_in(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));

    return text != NULL ? text : "";
}

static int64_t
revision_in(const json_t *object)
{
    return strtoll(text_in(object, "revision"), NULL, 10);
}

/* --- idempotency keys ---------------------------------------------------------------- */

static void
write_once(struct call *c, const char *key, const struct value *v, struct response *r)
{
    struct span header = span_of_key("Idempotency-Key: k%u\r\n", v->id);
    char txn[128];

    snprintf(txn, sizeof txn, "{\"then\":[{\"put\":{\"key\":\"%s\",\"value\":\"#%u\"}}]}",
             key, v->id);
    if (v->id % 2 == 0)
        request(c, "POST", "/txn", header.key, txn, r);
    else
        request(c, "PUT", span_of_key("/keys/%s", key).key, header.key,
                span_of_key("#%u", v->id).key, r);
}

/* Repeats a write on any servers.  The history notices if it is applied twice. */
void
rest_step(struct server *home)
{
    struct span key = span_of_key("/i/%u", (unsigned)sim_below(4));
    struct value v = value_new(key.key, 0);
    uint64_t began = sim_now();
    struct response r = {0};
    struct call c = {0};
    int64_t first = 0;
    bool was_kept_by_jump = false;

    (void)home;
    /* Under a clock that is ahead, the key may expire. */
    for (int i = 0;
         i < 20 && !clients.are_stopping && (i == 0 || world.clock_ahead_until <= began);
         i++) {
        c = (struct call){.server = client_server()};
        c.patience_ns = sim_percent(30) ? sim_below(usual_latency()) : PATIENCE;
        write_once(&c, key.key, &v, &r);
        if (r.status == 400 || r.status == 422)
            sim_fail("not-repeatable", "%s: %s", c.name, c.message);
        if (r.status == 200 && first == 0) {
            history_saw(&c, first = revision_in(r.json));
            was_kept_by_jump = r.is_replay && may_have_rewound(began);
        } else if (r.status == 200 && (revision_in(r.json) != first || !r.is_replay) &&
                   !may_have_rewound(began))
            sim_fail("applied-twice", "%s gets %s after revision %" PRId64, c.name,
                     c.message, first);
        if (r.is_replay)
            sim_count("replayed responses");
        if (r.status == 200 && sim_percent(60))
            break;
        nap(0, SIM_PICK(uint64_t, 5, 200, 1500));
    }
    json_decref(r.json);
    /* A jump may keep an uncommitted write whose revision a lost one had too (I10). */
    value_settle(&c, &v, was_kept_by_jump ? 0 : first);
}

/* --- operations ---------------------------------------------------------------------- */

static bool
shows_running(const json_t *response)
{
    const json_t *items = json_object_get(response, "items");

    for (size_t i = 0; i < json_array_size(items); i++)
        if (shows_running(json_array_get(items, i)))
            return true;
    return strcmp(text_in(response, "state"), "running") == 0;
}

/*
 * Returns its result, which `r` owns, or NULL.  An operation cannot be cancelled, so a client
 * that has not got its id waits for all operations of that server.
 */
static const json_t *
operate(struct call *c, const char *path, const char *body, struct response *r)
{
    struct span place = {.key = "/operations"};
    const struct sim_process *first = c->server->process;
    size_t logged = first->output.len;

    c->code = CODE_UNKNOWN;
    c->patience_ns = 40 * SECOND;
    request(c, "POST", path, "Prefer: respond-async\r\n", body, r);
    if (c->process != first)
        logged = 0;
    if (r->status == 202)
        place = span_of_key("/operations/%s", text_in(r->json, "id"));
    else if (r->status != 0)
        return NULL;
    do {
        struct call poll = {c->server, .patience_ns = PATIENCE};

        nap(50, 1000);
        request(&poll, "GET", place.key, "", "", r);
        memcpy(c->message, poll.message, sizeof c->message);
        if (c->process->has_ended)
            return NULL;
        if (r->status == 404 && world.has_both_modes && logged < c->process->output.len &&
            strstr((const char *)c->process->output.data + logged,
                   "switched to the copy") != NULL)
            return NULL;
        /* A deposed server restarts within its process. */
        if (r->status == 404 && logged < c->process->output.len &&
            strstr((const char *)c->process->output.data + logged,
                   "restarting to take over") != NULL)
            return NULL;
        if (r->status == 404 || sim_now() > c->began + OPERATION_NS)
            sim_fail("lost-operation", "%s of %s: %s", c->name, path, poll.message);
    } while (r->status != 200 || shows_running(r->json));
    if (strcmp(text_in(r->json, "state"), "done") == 0) {
        c->code = CODE_OK;
        sim_count("operations in the background");
    }
    return json_object_get(r->json, "result");
}

int64_t
restore_in_background(struct call *c, int64_t target)
{
    struct response r = {0};
    int64_t revision = revision_in(
        operate(c, "/restore",
                text_of("{\"to_rev\":\"%" PRId64 "\",\"confirm\":true}", target), &r));

    json_decref(r.json);
    return revision;
}

/* Servers stop, crash and lose the lead while these run. */
bool
work_in_background(void)
{
    const char *path =
        SIM_PICK(const char *, "/verify", "/gc", "/checkpoints", "/defragment");
    struct call c = {.server = client_server()};
    struct response r = {0};
    const json_t *result = operate(&c, path, "", &r);

    if (json_is_false(json_object_get(result, "intact")) &&
        !trouble_since(TROUBLE_BUCKET, c.began) &&
        !trouble_since(TROUBLE_LISTING, c.began))
        sim_fail("verify", "%s: %s", c.name, json_dumps(result, 0));
    json_decref(r.json);
    return c.code == CODE_OK;
}
