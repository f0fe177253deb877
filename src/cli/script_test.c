/*
 * script_test.c - t4 script test and t4 script lint, which need no server.
 *
 * A test runs in its language's sandbox, and sends JSON requests to a testbed.
 * guide/language-plugin.md describes them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <jansson.h>

#include "base/assert.h"
#include "base/encode.h"
#include "base/log.h"
#include "base/memory.h"
#include "cli/output.h"
#include "cli/script_command.h"
#include "data/script/header.h"
#include "server/run.h"
#include "tools/script/compiler.h"
#include "tools/script/testbed.h"

struct local_flags {
    const char *plugin_dir, *filter;
};

/* One file that is being tested or linted. */
struct file_job {
    struct compiler compiler;
    struct testbed *testbed;
    struct pool pool; /* for the current request */
    struct buffer response;
    unsigned warnings;
};

/* `module` is a source, or the name of a module. */
static t4_status
load_module(struct file_job *j, struct t4_slice module, bool optional,
            struct error *error)
{
    struct compiler c = {.plugin_dir = j->compiler.plugin_dir, .path = j->compiler.path};
    struct script_files files = {0};
    t4_status status;

    if (!slice_has_prefix(module, slice_str("#!"))) {
        status = script_files_add_module(&files, c.path, module, error);
        if (status != T4_OK)
            return optional && status == T4_E_NOTFOUND ? T4_OK : status;
        module = buffer_slice(&files.file[0].text);
    }
    status = compiler_open(&c, module, error);
    if (status == T4_OK)
        status = testbed_load(j->testbed, module, &c.dependencies, error);
    compiler_close(&c);
    script_files_free(&files);
    return status;
}

/* --- the requests of a test --------------------------------------------------------- */

/* Decodes base64.  Anything else counts as empty. */
static struct t4_slice
bytes_of(struct file_job *j, const json_t *value)
{
    struct t4_slice copy = slice_str("");
    struct buffer bytes = {0};

    if (json_is_string(value) &&
        base64_decode(&bytes, slice_str(json_string_value(value))) && bytes.len > 0)
        copy = slice_of(memcpy(pool_alloc(&j->pool, bytes.len), bytes.data, bytes.len),
                        bytes.len);
    buffer_free(&bytes);
    return copy;
}

static struct t4_slice
get_bytes(struct file_job *j, const json_t *object, const char *name)
{
    return bytes_of(j, json_object_get(object, name));
}

static int64_t
get_number(const json_t *object, const char *name)
{
    return json_integer_value(json_object_get(object, name));
}

static const struct t4_slice *
get_list(struct file_job *j, const json_t *object, const char *name, size_t *n)
{
    const json_t *array = json_object_get(object, name);
    struct t4_slice *list;

    *n = json_array_size(array);
    list = pool_alloc(&j->pool, (*n + 1) * sizeof *list);
    for (size_t i = 0; i < *n; i++)
        list[i] = bytes_of(j, json_array_get(array, i));
    return list;
}

static struct txn_request
get_writes(struct file_job *j, const json_t *request)
{
    const json_t *array = json_object_get(request, "writes");
    size_t n = json_array_size(array);
    struct operation *ops = pool_alloc(&j->pool, (n + 1) * sizeof *ops);

    for (size_t i = 0; i < n; i++) {
        const json_t *write = json_array_get(array, i);
        struct t4_slice key = get_bytes(j, write, "key");

        if (json_object_get(write, "value") == NULL)
            ops[i] = (struct operation){OPERATION_DELETE_RANGE, .delete_range.key = key};
        else
            ops[i] = (struct operation){OPERATION_PUT,
                                        .put = {.key = key,
                                                .value = get_bytes(j, write, "value"),
                                                .lease = get_number(write, "lease")}};
    }
    return (struct txn_request){.success = ops, .n_success = (uint32_t)n};
}

static void
get_arguments(struct file_job *j, const json_t *q, struct service_request *r)
{
    struct script_request *call = &r->node.script;

    switch (r->op) {
    case SERVICE_SCRIPT:
        *call = (struct script_request){SCRIPT_CALL, .name = get_bytes(j, q, "name"),
                                        .json = get_bytes(j, q, "json"),
                                        .inline_failure = true};
        call->may_wait = json_is_true(json_object_get(q, "may_wait"));
        call->strings = get_list(j, q, "strings", &call->n_strings);
        break;
    case SERVICE_TXN:
        r->node.txn = get_writes(j, q);
        r->node.no_triggers = json_is_true(json_object_get(q, "no_triggers"));
        break;
    case SERVICE_RANGE:
        r->range =
            (struct range_request){get_bytes(j, q, "key"), get_bytes(j, q, "range_end"),
                                   .revision = get_number(q, "revision")};
        break;
    case SERVICE_LEASE_GRANT:
        r->node.lease_grant.id = get_number(q, "id");
        r->node.lease_grant.ttl = get_number(q, "ttl");
        break;
    default: r->node.lease.id = get_number(q, "id");
    }
}

static const struct {
    const char *name;
    enum service_op op;
    enum node_op node_op;
    const ProtobufCMessageDescriptor *response;
} operations[] = {
    {"Call", SERVICE_SCRIPT, NODE_SCRIPT, &t4__v1__call_response__descriptor},
    {"Txn", SERVICE_TXN, NODE_TXN, &etcdserverpb__txn_response__descriptor},
    {"Range", SERVICE_RANGE, NODE_BARRIER, &etcdserverpb__range_response__descriptor},
    {"LeaseGrant", SERVICE_LEASE_GRANT, NODE_LEASE_GRANT,
     &etcdserverpb__lease_grant_response__descriptor},
    {"LeaseKeepAlive", SERVICE_LEASE_KEEPALIVE, NODE_LEASE_KEEPALIVE,
     &etcdserverpb__lease_keep_alive_response__descriptor},
    {"LeaseTimeToLive", SERVICE_LEASE_TIME_TO_LIVE, NODE_LEASE_TIME_TO_LIVE,
     &etcdserverpb__lease_time_to_live_response__descriptor},
    {"LeaseLeases", SERVICE_LEASE_LEASES, NODE_LEASE_LEASES,
     &etcdserverpb__lease_leases_response__descriptor},
};

static void
run_operation(struct file_job *j, const json_t *q, size_t i,
              struct failure_report *failure)
{
    struct service_request r = {.op = operations[i].op, .node.op = operations[i].node_op};
    struct t4_caller who = {
        .size = sizeof who, .user = get_bytes(j, q, "user"), .method = slice_str("test")};
    struct buffer encoded = {0};

    who.roles = get_list(j, q, "roles", &who.n_roles);
    get_arguments(j, q, &r);
    if (testbed_run(j->testbed, &r, &who, &encoded, failure)) {
        ProtobufCMessage *message = protobuf_c_message_unpack(
            operations[i].response, NULL, encoded.len, encoded.data);

        CHECK(message != NULL);
        message_json_append(&j->response, NULL, message);
        client_free_answer(message);
    }
    buffer_free(&encoded);
}

/* Appends the response, or else fills *failure. */
static void
run_request(struct file_job *j, const json_t *q, const char *op,
            struct failure_report *failure)
{
    struct error error = {0};

    for (size_t i = 0; i < sizeof operations / sizeof operations[0]; i++) {
        if (strcmp(op, operations[i].name) == 0) {
            run_operation(j, q, i, failure);
            return;
        }
    }
    if (strcmp(op, "Advance") == 0)
        testbed_advance((uint64_t)get_number(q, "ms"));
    else if (strcmp(op, "Load") == 0)
        load_module(j, get_bytes(j, q, "module"), false, &error);
    else
        error_set(&error, T4_E_INVALID, "unknown test request \"%s\"", op);
    if (error.status == T4_OK)
        buffer_append_slice(&j->response, slice_str("{}"));
    else
        failure_set(failure, CODE_INVALID_ARGUMENT, "%s", error.message);
}

static struct t4_slice
on_request(struct compiler *c, struct t4_slice text)
{
    struct file_job *j = container_of(c, struct file_job, compiler);
    json_t *request = json_loadb((const char *)text.data, text.len, 0, NULL);
    const char *op = json_string_value(json_object_get(request, "op"));
    struct failure_report report = {0};

    buffer_clear(&j->response);
    run_request(j, request, op != NULL ? op : "", &report);
    if (j->response.len == 0) {
        T4__V1__CallResponse__Failure failure = T4__V1__CALL_RESPONSE__FAILURE__INIT;
        T4__V1__CallResponse response = T4__V1__CALL_RESPONSE__INIT;

        failure.code = (int32_t)report.code;
        failure.message = report.text;
        response.failure = &failure;
        message_json_append(&j->response, NULL, &response.base);
    }
    json_decref(request);
    pool_free(&j->pool);
    j->pool = (struct pool){0};
    return buffer_slice(&j->response);
}

/* --- test --------------------------------------------------------------------------- */

struct tally {
    unsigned tests, failed;
};

/* Prints a line of TAP.  In TAP, an unescaped '#' would start a directive such as TODO. */
static void
report(struct tally *tally, bool ok, const char *path, const char *name)
{
    tally->tests++;
    tally->failed += !ok;
    if (PRINT_FACTS(TEXT_FACT("file", path), TEXT_FACT("test", name),
                    BOOL_FACT("ok", ok)))
        return;
    printf("%s %u - %s: ", ok ? "ok" : "not ok", tally->tests, basename(path));
    for (; *name != '\0'; name++)
        printf("%s%c", *name == '#' ? "\\" : "", *name);
    putchar('\n');
}

static void
print_test_note(struct t4_slice text)
{
    struct buffer note = {0};

    buffer_append_slice(&note, text);
    buffer_append_u8(&note, '\0');
    if (!PRINT_FACTS(TEXT_FACT("note", (const char *)note.data)))
        printf("# %s\n", (const char *)note.data);
    buffer_free(&note);
}

static void
report_error(struct tally *tally, const char *path, const char *name,
             const struct error *error)
{
    report(tally, false, path, name);
    print_test_note(slice_str(error->message));
    if (error->hint[0] != '\0')
        print_test_note(slice_str(error->hint));
}

/* Leaves out the frames of the test library.  A single frame is already in the message. */
static void
print_stack(struct t4_slice stack)
{
    struct buffer note = {0};
    unsigned n = 0;

    while (stack.len > 0) {
        struct t4_slice frame = script_split(&stack, ',');
        const uint8_t *space = memrchr(frame.data, ' ', frame.len);
        const uint8_t *place = space != NULL ? space + 1 : frame.data;

        if (!slice_has_prefix(slice_of(place, frame.len - (size_t)(place - frame.data)),
                              slice_str("t4test:")))
            buffer_printf(&note, "%s%.*s", n++ == 0 ? "at " : ", called from ",
                          (int)(frame.data + frame.len - place), (const char *)place);
    }
    if (n > 1)
        print_test_note(buffer_slice(&note));
    buffer_free(&note);
}

static void
run_test(struct file_job *j, size_t i, struct tally *tally)
{
    struct compiler *c = &j->compiler;
    struct error error = {0};

    if (testbed_open(c->plugin_dir, &j->testbed, &error) == T4_OK &&
        load_module(j, script_tested_module(c->path), true, &error) == T4_OK) {
        struct t4_outcome outcome = compiler_run_test(c, i);

        report(tally, outcome.end == T4_END_OK, c->path, c->function[i].name);
        if (outcome.end != T4_END_OK)
            print_test_note(outcome.message);
        if (outcome.end != T4_END_OK && outcome.end != T4_END_FAIL)
            print_stack(outcome.details);
    } else {
        report_error(tally, c->path, c->function[i].name, &error);
    }
    testbed_close(j->testbed);
    fflush(stdout);
}

static void
test_file(const struct local_flags *f, const struct script_file *file,
          struct tally *tally)
{
    struct file_job j = {.compiler = {f->plugin_dir, file->path, .is_test = true,
                                      .request = on_request, .log = print_test_note}};
    struct error error = {0};

    if (compiler_open(&j.compiler, buffer_slice(&file->text), &error) != T4_OK)
        report_error(tally, file->path, "the file does not load", &error);
    else if (j.compiler.n_functions == 0)
        report(tally, false, file->path, "the file has no tests");
    else
        for (size_t i = 0; i < j.compiler.n_functions; i++)
            if (f->filter == NULL ||
                strstr(j.compiler.function[i].name, f->filter) != NULL)
                run_test(&j, i, tally);
    compiler_close(&j.compiler);
    buffer_free(&j.response);
}

static int
test(struct invocation *v)
{
    struct script_files files = {0};
    struct tally tally = {0};
    struct error error = {0};

    log_configure(LOG_LEVEL_WARN, LOG_FORMAT_TEXT);
    if (script_read_arguments(v, SCRIPT_TESTS, &files, &error) == T4_OK) {
        for (size_t i = 0; i < files.n; i++)
            test_file(v->flags, &files.file[i], &tally);
        if (!PRINT_FACTS(NUMBER_FACT("tests", tally.tests),
                         NUMBER_FACT("failed", tally.failed)))
            printf("1..%u\n", tally.tests);
        if (tally.tests == 0)
            error_set(&error, T4_E_NOTFOUND, "no test matches --filter");
        else if (tally.failed > 0)
            error_set(&error, T4_E_INVALID, "%u of %u tests failed", tally.failed,
                      tally.tests);
    }
    script_files_free(&files);
    return error.status == T4_OK ? EXIT_OK : complain(v, &error, EXIT_FAILED);
}

/* --- lint --------------------------------------------------------------------------- */

static void
on_warning(struct compiler *c, uint32_t line, const char *message)
{
    if (!PRINT_FACTS(TEXT_FACT("file", c->path), NUMBER_FACT("line", line),
                     TEXT_FACT("warning", message)))
        printf("%s:%u: warning: %s\n", c->path, line, message);
    container_of(c, struct file_job, compiler)->warnings++;
}

/* A real load finds what only the database checks, such as the names of triggers. */
static bool
lint_file(const struct local_flags *f, const struct script_file *file)
{
    bool is_test = script_tested_module(file->path).len > 0;
    struct file_job j = {
        .compiler = {f->plugin_dir, file->path, is_test, .warning = on_warning}};
    struct t4_slice source = buffer_slice(&file->text);
    struct error error = {0};
    t4_status status = compiler_open(&j.compiler, source, &error);

    if (status == T4_OK && !is_test &&
        (status = testbed_open(f->plugin_dir, &j.testbed, &error)) == T4_OK)
        status = testbed_load(j.testbed, source, &j.compiler.dependencies, &error);
    if (!PRINT_FACTS(TEXT_FACT("file", file->path),
                     BOOL_FACT("ok", status == T4_OK && j.warnings == 0),
                     TEXT_FACT("error", status != T4_OK ? error.message : NULL)) &&
        status != T4_OK)
        printf("%s: error: %s%s%s\n", file->path, error.message,
               error.hint[0] != '\0' ? "\n  " : "", error.hint);
    testbed_close(j.testbed);
    compiler_close(&j.compiler);
    return status == T4_OK && j.warnings == 0;
}

static int
lint(struct invocation *v)
{
    struct script_files files = {0};
    struct error error = {0};
    int status = EXIT_OK;

    log_configure(LOG_LEVEL_WARN, LOG_FORMAT_TEXT);
    if (script_read_arguments(v, SCRIPT_MODULES | SCRIPT_TESTS, &files, &error) != T4_OK)
        status = complain(v, &error, EXIT_FAILED);
    for (size_t i = 0; i < files.n; i++)
        if (!lint_file(v->flags, &files.file[i]))
            status = EXIT_FAILED;
    script_files_free(&files);
    return status;
}

/* --- the commands ------------------------------------------------------------------- */

#define PLUGIN_DIR_FLAG                                                                  \
    FLAG(local_flags, plugin_dir, "plugin-dir", PATH, "DIR",                             \
         "look for language plugins here first")

static const struct flag test_flags[] = {
    FLAG(local_flags, filter, "filter", TEXT, "TEXT",
         "run only the tests whose names contain this"),
    PLUGIN_DIR_FLAG,
    FLAGS_END,
};

static const struct flag lint_flags[] = {PLUGIN_DIR_FLAG, FLAGS_END};

const struct command script_test_command = {
    .name = "test",
    .what = "run *_test.lua files against temporary databases",
    .usage = "[--FLAG=VALUE]... [PATH]...",
    .flags = test_flags,
    .flags_bytes = sizeof(struct local_flags),
    .most = ANY_NUMBER,
    .run = test,
};

const struct command script_lint_command = {
    .name = "lint",
    .what = "check modules for errors and likely mistakes",
    .usage = "[--FLAG=VALUE]... [PATH]...",
    .flags = lint_flags,
    .flags_bytes = sizeof(struct local_flags),
    .most = ANY_NUMBER,
    .run = lint,
};
