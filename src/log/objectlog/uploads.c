/*
 * uploads.c - see uploads.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/uploads.h"

#include "format/text.h"
#include "log/objectlog/objectlog_int.h"

#define RECORD_BYTES_MAX 1024u
#define PAUSE_STEP 4u           /* at most 400 ms */
#define READ_ONLY_PAUSE_STEP 7u /* about 3 s */

static const struct text_line lines[] = {
    TEXT_LINE("asked", TEXT_NUMBER, struct uploads_record, asked),
    TEXT_LINE("answered", TEXT_NUMBER, struct uploads_record, answered),
    TEXT_LINE("index", TEXT_NUMBER, struct uploads_record, index)};
static const struct text_record record = TEXT_RECORD("t4-uploads", 1, lines);

t4_status
uploads_read(struct object_store *store, uint64_t timeout_ns, struct uploads_record *out,
             struct error *error)
{
    struct buffer text = {0};
    t4_status status;

    *out = (struct uploads_record){.version.size = sizeof out->version};
    status = object_get(store, slice_str(UPLOADS_KEY), 0, T4_TO_THE_END, RECORD_BYTES_MAX,
                        OBJECT_ONCE(timeout_ns), &text, &out->version, error);
    if (status == T4_OK && (text_decode(buffer_slice(&text), &record, out) != T4_OK ||
                            out->answered > out->asked || out->asked > INT64_MAX))
        status = T4_E_CORRUPT;
    buffer_free(&text);
    switch (status) {
    case T4_E_NOTFOUND: *out = (struct uploads_record){.found = UPLOADS_MISSING}; break;
    case T4_E_CORRUPT:
    case T4_E_INVALID:
    case T4_E_DENIED: /* its seal key may be gone */
        *out = (struct uploads_record){.found = UPLOADS_UNREADABLE};
        break;
    default: return status;
    }
    return T4_OK;
}

t4_status
uploads_write(struct object_store *store, uint64_t timeout_ns,
              const struct uploads_record *r, struct error *error)
{
    struct t4_put put = {.size = sizeof put, .key = slice_str(UPLOADS_KEY)};
    struct buffer text = {0};
    t4_status status;

    put.condition = r->found == UPLOADS_INTACT    ? T4_PUT_IF_MATCH
                    : r->found == UPLOADS_MISSING ? T4_PUT_IF_ABSENT
                                                  : T4_PUT_ANY;
    if (r->found == UPLOADS_INTACT)
        put.if_match = slice_of(r->version.tag, r->version.tag_length);
    text_encode(&text, &record, r);
    put.body = buffer_slice(&text);
    status = object_put(store, &put, OBJECT_ONCE(timeout_ns), NULL, error);
    buffer_free(&text);
    return status;
}

/* --- the reader --------------------------------------------------------------------- */

/* Nobody leads a standby, nor a store that was fenced, replaced, moved or removed. */
bool
lock_allows_late_uploads(const struct lock_object *l)
{
    return !l->released && (l->rule == RULE_LOCAL || l->n_members > 0) &&
           !lock_is_half_taken(l) && !lock_is_read_only(l) && !lock_is_retired(l) &&
           l->move != MOVE_DONE;
}

struct asking {
    struct objectlog *log;
    struct uploads_request request;
    bool is_made;         /* only the answer is missing */
    struct error failure; /* of the last attempt */
};

/* One 404 may be wrong (I8), and an old answer would then pass for the first. */
static bool
is_unlisted(struct objectlog *c)
{
    bool is_listed = false;

    return objectlog_list(c, UPLOADS_KEY, "", object_note_any, &is_listed,
                          &(struct error){0}) == T4_OK &&
           !is_listed;
}

/* Returns true once the request is answered. */
static bool
ask(struct asking *a, uint64_t *index)
{
    const struct objectlog_options *o = &a->log->options;
    struct uploads_record r;
    t4_status status = uploads_read(o->store, o->timeout_ns, &r, &a->failure);

    if (status != T4_OK)
        return false;
    a->failure = (struct error){0};
    if (a->request.number == 0 && (r.found == UPLOADS_INTACT ||
                                   (r.found == UPLOADS_MISSING && is_unlisted(a->log))))
        a->request.number = r.asked + 1;
    if (a->request.number != 0 && r.answered >= a->request.number) {
        *index = r.index;
        return true;
    }
    a->is_made = a->request.number != 0 && r.asked >= a->request.number;
    if (a->is_made || a->request.is_read_only)
        return false;
    r.asked = a->request.number != 0 ? a->request.number : 1;
    status = uploads_write(o->store, o->timeout_ns, &r, &a->failure);
    if (status == T4_OK)
        a->request.number = r.asked;
    a->request.is_read_only = status == T4_E_DENIED;
    a->is_made = status == T4_OK || a->request.is_read_only;
    if (status == T4_E_PRECONDITION || a->request.is_read_only)
        a->failure = (struct error){0};
    return false;
}

static uint64_t
patience_ns(const struct asking *a)
{
    uint64_t look_ns =
        lock_is_hosted(&a->log->leader) ? UPLOADS_IDLE_LOOK_NS : UPLOADS_LOOK_NS;

    return look_ns + look_ns / 4 + a->log->options.timeout_ns +
           (a->request.is_read_only ? UPLOADS_UNASKED_NS + look_ns : 0);
}

static t4_status
refuse_silence(const struct asking *a, struct error *error)
{
    bool has_failed = a->failure.status != T4_OK;

    return error_set(error, T4_E_PRECONDITION,
                     "%s may lack the newest writes: its leader %.200s uploads in the "
                     "background, has not released the lock, and %s%.200s",
                     object_url(a->log->options.store), a->log->leader.address,
                     has_failed ? "cannot be asked: " : "does not answer",
                     has_failed ? a->failure.message : "");
}

void
objectlog_request_uploads(struct objectlog *c, struct uploads_request *request)
{
    struct asking a = {.log = c};

    for (unsigned tries = 1; !ask(&a, &(uint64_t){0}) && !a.is_made && tries < TRIES;
         tries++)
        if (objectlog_pause(c, tries, &a.failure) != T4_OK)
            break;
    *request = a.request;
}

t4_status
objectlog_await_request(struct objectlog *c, struct uploads_request request,
                        uint64_t since_ns, objectlog_waiting_fn *waiting, void *arg,
                        uint64_t *index, struct error *error)
{
    struct asking a = {.log = c, .request = request};
    bool has_told = false;
    t4_status status;

    *index = 0;
    for (unsigned tries = 1; lock_allows_late_uploads(&c->leader); tries++) {
        if (ask(&a, index))
            return T4_OK;
        /* The time may be over before our first read, and one failed read proves nothing. */
        if (env_now_ns(c->options.env) - since_ns >= patience_ns(&a) &&
            (a.failure.status == T4_OK || tries >= TRIES))
            return refuse_silence(&a, error);
        if (!waiting(arg,
                     !has_told && a.request.is_read_only
                         ? "waiting up to five minutes for the leader to confirm its "
                           "uploads; with the right to write " UPLOADS_KEY
                           ", this takes seconds"
                         : NULL))
            return error_set(error, T4_E_CANCELLED, "stopped while waiting for uploads");
        has_told = a.request.is_read_only;
        status = objectlog_pause(
            c, a.request.is_read_only ? READ_ONLY_PAUSE_STEP : PAUSE_STEP, error);
        if (status == T4_OK) /* a leader that stops releases it instead of answering */
            status = objectlog_look_at_lock(c, error);
        if (status != T4_OK)
            return status;
    }
    return T4_OK;
}

t4_status
objectlog_await_uploads(struct objectlog *c, objectlog_waiting_fn *waiting, void *arg,
                        uint64_t *index, struct error *error)
{
    return objectlog_await_request(c, (struct uploads_request){0},
                                   env_now_ns(c->options.env), waiting, arg, index,
                                   error);
}
