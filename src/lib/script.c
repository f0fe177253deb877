/*
 * script.c - calls functions, and manages modules and triggers.
 *
 * Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/owned.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "lib/lib_int.h"

/* Fills the zeroed result, which owns the message. */
typedef void reader_fn(void *result, struct t4_slice message);

struct asking {
    struct script_request request;
    uint32_t flags, allowed_flags;
    reader_fn *read; /* NULL: the response is not needed */
    size_t result_bytes;
    void *result;
};

static t4_status
ask(t4_db *db, struct asking *a, t4_error *error)
{
    const struct script_request *s = &a->request;
    uint64_t bytes = LIB_REQUEST_BASE + s->name.len + s->json.len;
    struct failure_report failure;
    struct lib_request q = {
        .request = {SERVICE_SCRIPT, .node = {.script = *s, .failure = &failure}}};
    struct node_request *r = &q.request.node;
    struct lib_call c;
    t4_status st = lib_check_flags(a->flags, a->allowed_flags, error);

    if (st != T4_OK || (st = lib_enter(&c, db, error)) != T4_OK)
        return st;
    for (size_t i = 0; i < s->n_strings; i++)
        bytes += s->strings[i].len + 2;
    lib_request_size(&q, bytes, a->flags);
    r->dry_run = a->flags & T4_DRY_RUN;
    if (lib_request_wait(db, &q) != ETCD_OK) {
        st = lib_fail_answer(error, r);
    } else if (a->read != NULL) {
        a->result = owned_new(a->result_bytes, NULL);
        a->read(a->result, lib_flatten(owned_of(a->result), &r->response));
    }
    chain_free(&r->response);
    return lib_leave(&c, st);
}

/* The last occurrence of a field; zeros if it has none. */
static struct wire_field
field_of(struct t4_slice message, uint32_t number)
{
    struct wire_field found = {.bytes = slice_str("")}, f;

    for (struct byte_reader r = reader_of(message); wire_next_field(&r, &f);)
        if (f.number == number)
            found = f;
    return found;
}

static const char *
text_of(void *result, struct t4_slice message, uint32_t number)
{
    return (const char *)owned_copy(owned_of(result), field_of(message, number).bytes)
        .data;
}

/* Returns an array with one element for each occurrence of a field. */
static const void *
list_of(void *result, struct t4_slice message, uint32_t number, size_t size, size_t *n,
        void (*read)(void *result, struct t4_slice message, void *element))
{
    struct wire_field f;
    uint8_t *list, *next;

    for (struct byte_reader r = reader_of(message); wire_next_field(&r, &f);)
        *n += f.number == number;
    list = next = owned_add(owned_of(result), *n * size);
    for (struct byte_reader r = reader_of(message); wire_next_field(&r, &f);)
        if (f.number == number) {
            read(result, f.bytes, next);
            next += size;
        }
    return list;
}

/* Both a log line and a running script have their text in this field. */
static void
read_text(void *result, struct t4_slice message, void *element)
{
    *(const char **)element = text_of(result, message, PB_LOG_LINE_TEXT);
}

/* --- calls -------------------------------------------------------------------------- */

static void
read_call(void *result, struct t4_slice message)
{
    struct t4_slice failure = field_of(message, PB_CALL_RESPONSE_FAILURE).bytes;
    t4_call_result *out = result;

    *out = (t4_call_result){
        .json = text_of(result, message, PB_CALL_RESPONSE_RESULT),
        .revision = (int64_t)field_of(field_of(message, PB_HEADER).bytes,
                                      PB_RESPONSE_HEADER_REVISION)
                        .v,
        .version = field_of(message, PB_CALL_RESPONSE_VERSION).v,
        .fuel = field_of(message, PB_CALL_RESPONSE_FUEL).v,
        .replayed = (int32_t)field_of(message, PB_CALL_RESPONSE_REPLAYED).v,
        .code = (int32_t)field_of(failure, PB_FAILURE_CODE).v,
        .message = text_of(result, failure, PB_FAILURE_MESSAGE),
        .details = text_of(result, failure, PB_FAILURE_DETAILS),
    };
    out->log = list_of(result, message, PB_CALL_RESPONSE_LOG, sizeof *out->log,
                       &out->n_log, read_text);
}

t4_status
t4_script_call(t4_db *db, const char *name, struct t4_slice json,
               const t4_call_options *options, t4_call_result **result, t4_error *error)
{
    t4_call_options o;
    t4_status st =
        lib_take_struct(options, offsetof(t4_call_options, wait_ms), &o, sizeof o, error);
    struct asking a = {
        .request = {SCRIPT_CALL, .name = slice_str(name), .strings = o.strings,
                    .n_strings = o.n_strings, .json = json,
                    .idempotency_key = o.idempotency_key,
                    .serializable = o.flags & T4_SERIALIZABLE,
                    .inline_failure = result != NULL && (o.flags & T4_INLINE_FAILURE),
                    .wait_ms = o.wait_ms},
        .flags = o.flags,
        .allowed_flags = T4_SERIALIZABLE | T4_OBJECT_DURABLE | T4_INLINE_FAILURE,
        .read = result != NULL ? read_call : NULL,
        .result_bytes = sizeof **result,
    };

    if (st == T4_OK)
        st = ask(db, &a, error);
    if (result != NULL)
        *result = a.result;
    return st;
}

static void
read_count(void *result, struct t4_slice message)
{
    list_of(result, message, PB_RUNNING_RESPONSE_SCRIPTS, sizeof(const char *), result,
            read_text);
}

t4_status
t4_script_kill(t4_db *db, const char *name, size_t *killed, t4_error *error)
{
    struct asking a = {{SCRIPT_KILL, .name = slice_str(name != NULL ? name : "")},
                       .read = read_count,
                       .result_bytes = sizeof *killed};
    t4_status st = ask(db, &a, error);

    if (killed != NULL)
        *killed = a.result != NULL ? *(size_t *)a.result : 0;
    t4_free(a.result);
    return st;
}

/* --- modules ------------------------------------------------------------------------ */

static void
read_module(void *result, struct t4_slice message, void *element)
{
    *(t4_module *)element = (t4_module){
        .name = text_of(result, message, PB_MODULE_NAME),
        .sha256 = text_of(result, message, PB_MODULE_SHA256),
        .version = field_of(message, PB_MODULE_VERSION).v,
        .time_ms = (int64_t)field_of(message, PB_MODULE_TIME_MS).v,
        .current = (int32_t)field_of(message, PB_MODULE_CURRENT).v,
    };
}

static void
read_modules(void *result, struct t4_slice message)
{
    t4_modules *out = result;

    out->modules = list_of(result, message, PB_MODULES_RESPONSE_MODULES,
                           sizeof *out->modules, &out->n_modules, read_module);
}

t4_status
t4_script_list(t4_db *db, const char *name, t4_modules **out, t4_error *error)
{
    struct asking a = {{SCRIPT_LIST, .name = slice_str(name != NULL ? name : "")},
                       .read = read_modules,
                       .result_bytes = sizeof **out};
    t4_status st = ask(db, &a, error);

    *out = a.result;
    return st;
}

t4_status
t4_script_load(t4_db *db, const struct t4_slice *sources, size_t n, uint32_t flags,
               t4_error *error)
{
    struct asking a = {{SCRIPT_LOAD, .strings = sources, .n_strings = n},
                       flags,
                       .allowed_flags = T4_DRY_RUN | T4_OBJECT_DURABLE};

    return ask(db, &a, error);
}

t4_status
t4_script_rollback(t4_db *db, const char *name, uint64_t version, t4_error *error)
{
    struct asking a = {.request = {SCRIPT_ROLLBACK, .name = slice_str(name),
                                   .number = (int64_t)version}};

    return ask(db, &a, error);
}

t4_status
t4_script_remove(t4_db *db, const char *name, t4_error *error)
{
    struct asking a = {.request = {SCRIPT_REMOVE, .name = slice_str(name)}};

    return ask(db, &a, error);
}

t4_status
t4_script_set_trigger(t4_db *db, const char *name, int32_t mode, t4_error *error)
{
    struct asking a = {.request = {SCRIPT_SET_TRIGGER, mode, .name = slice_str(name)}};

    return ask(db, &a, error);
}
