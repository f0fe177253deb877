/*
 * txn_command.c - t4 txn: reads a transaction from standard input.
 *
 * The syntax is etcdctl's: conditions, success requests and failure requests, each ended
 * by an empty line.  Nothing is sent until all three are read, so truncated input is safe.
 * Unlike etcdctl, we refuse input of which a part would be dropped.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <fcntl.h>
#include <poll.h>
#include <string.h>
#include <unistd.h>

#include "base/bounds.h"
#include "base/buffer.h"
#include "base/env/text.h"
#include "base/memory.h"
#include "base/parse.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/kv_words.h"
#include "cli/quoted.h"
#include "cli/target.h"
#include "cli/unused.h"
#include "cli/words.h"
#include "server/run.h"

#define ESCAPE_BYTES 4u             /* \x00 */
#define LAST_LINE (4 * TXN_OPS_MAX) /* even of the empty ones after the third part */
#define BLANKS " \t\r\v\f"
#define SILENCE_MS 1000 /* after the third part, if the writer leaves its pipe open */

struct txn_flags {
    bool interactive;
};

struct transaction {
    struct client_session *s;
    Etcdserverpb__Compare **compare;
    size_t n_compare;
    Etcdserverpb__RequestOp **part[2];
    size_t n_part[2];
    size_t bytes; /* of all those, encoded */
};

/* Returns a list of n pointers with room for one more.  It doubles, since realloc() may copy. */
static void *
with_room(void *list, size_t n)
{
    return (n & (n - 1)) == 0 ? mem_realloc(list, (2 * n + 1) * sizeof(void *)) : list;
}

/* --- conditions ---------------------------------------------------------------------------- */

static t4_status
malformed(struct error *error, const char *line, const char *why)
{
    error_set(error, T4_E_INVALID, "malformed comparison: %.200s (%s)", line, why);
    return error_hint(error, "write value(\"key\") = \"text\"");
}

static const struct {
    const char *name, *other;
    Etcdserverpb__Compare__CompareTarget target;
    Etcdserverpb__Compare__TargetUnionCase member;
} targets[] = {
    {"ver", "version", ETCDSERVERPB__COMPARE__COMPARE_TARGET__VERSION,
     ETCDSERVERPB__COMPARE__TARGET_UNION_VERSION},
    {"c", "create", ETCDSERVERPB__COMPARE__COMPARE_TARGET__CREATE,
     ETCDSERVERPB__COMPARE__TARGET_UNION_CREATE_REVISION},
    {"m", "mod", ETCDSERVERPB__COMPARE__COMPARE_TARGET__MOD,
     ETCDSERVERPB__COMPARE__TARGET_UNION_MOD_REVISION},
    {"val", "value", ETCDSERVERPB__COMPARE__COMPARE_TARGET__VALUE,
     ETCDSERVERPB__COMPARE__TARGET_UNION_VALUE},
    {"lease", "lease", ETCDSERVERPB__COMPARE__COMPARE_TARGET__LEASE,
     ETCDSERVERPB__COMPARE__TARGET_UNION_LEASE},
};

static t4_status
set_target(Etcdserverpb__Compare *c, const char *line, const char *name, size_t n,
           const struct buffer *value, struct error *error)
{
    const char *text = (const char *)value->data; /* NUL-terminated */
    size_t i = 0;
    bool good = true;

    while (i < sizeof targets / sizeof targets[0] &&
           (strlen(targets[i].name) != n || memcmp(targets[i].name, name, n) != 0) &&
           (strlen(targets[i].other) != n || memcmp(targets[i].other, name, n) != 0))
        i++;
    if (i == sizeof targets / sizeof targets[0])
        return malformed(error, line,
                         "it must begin with value, version, create, mod or lease");
    c->target = targets[i].target;
    c->target_union_case = targets[i].member;
    if (c->target == ETCDSERVERPB__COMPARE__COMPARE_TARGET__VALUE)
        c->value = (ProtobufCBinaryData){value->len - 1, value->data};
    else if (c->target == ETCDSERVERPB__COMPARE__COMPARE_TARGET__LEASE)
        good = word_parse_id(text, &c->lease);
    else
        good = value_parse_int(text, &c->version); /* all numbers share the union */
    return good ? T4_OK : malformed(error, line, "the operand must be a number");
}

static bool
set_result(Etcdserverpb__Compare *c, const char *op, size_t n)
{
    static const char *const results[] = {"=", ">", "<", "!="}; /* the API's numbers */

    for (int i = 0; i < 4; i++)
        if (strlen(results[i]) == n && memcmp(results[i], op, n) == 0) {
            c->result = (Etcdserverpb__Compare__CompareResult)i;
            return true;
        }
    return false;
}

/* Copies the quoted string at *p into the pool, with a NUL, and advances *p. */
static bool
take_quoted(struct pool *pool, const char **p, struct buffer *out)
{
    struct buffer text = {0};
    bool good = quoted_append(&text, p);

    out->data = (uint8_t *)pool_copy(pool, buffer_slice(&text));
    out->len = text.len + 1;
    buffer_free(&text);
    return good;
}

static t4_status
read_compare(struct transaction *t, const char *line, struct error *error)
{
    struct pool *pool = t->s->v->pool;
    Etcdserverpb__Compare *c = pool_alloc(pool, sizeof *c);
    const char *parenthesis = strchr(line, '('), *p, *op;
    struct buffer key, value;
    size_t n;
    t4_status status;

    etcdserverpb__compare__init(c);
    if (parenthesis == NULL)
        return malformed(error, line, "the opening parenthesis is missing");
    p = parenthesis + 1;
    if (!take_quoted(pool, &p, &key) || *p != ')')
        return malformed(error, line, "the key must be in quotes and parentheses");
    p += 1 + strspn(p + 1, " \t");
    op = p;
    n = strspn(p, "=!<>");
    p += n;
    p += strspn(p, " \t");
    if (!set_result(c, op, n))
        return malformed(error, line, "the operator must be =, !=, < or >");
    if (!take_quoted(pool, &p, &value) || *p != '\0')
        return malformed(error, line, "the line must end with a quoted operand");
    c->key = (ProtobufCBinaryData){key.len - 1, key.data};
    status = set_target(c, line, line, (size_t)(parenthesis - line), &value, error);
    if (status != T4_OK)
        return status;
    t->compare = with_room(t->compare, t->n_compare);
    t->compare[t->n_compare++] = c;
    t->bytes += protobuf_c_message_get_packed_size(&c->base);
    return T4_OK;
}

/* --- requests -------------------------------------------------------------------------------- */

/* Parses a line like t4 put, get or del, but without the client flags. */
static t4_status
read_words(struct invocation *v, int argc, char *const *argv, struct error *error)
{
    bool help = false;
    t4_status status = words_parse(v, argc, argv, &help, error);

    if (status != T4_OK && v->n > v->command->most)
        return error_hint(error, "put quotes around text with spaces; nothing was done");
    if (status != T4_OK)
        return status;
    if (help)
        return error_set(error, T4_E_INVALID, "--help is for the command line");
    if (flag_typed(v, "at")) {
        error_set(error, T4_E_INVALID, "--at does not work in a transaction");
        return error_hint(error, "use --rev");
    }
    if (flag_typed(v, "object") || flag_typed(v, "namespace") ||
        flag_typed(v, "decode")) {
        error_set(error, T4_E_INVALID,
                  "--object, --namespace and --decode do not work in a transaction");
        return error_hint(error, "give a key, or use t4 get");
    }
    warn_of_unused_flags(v);
    return T4_OK;
}

static t4_status
make_put(struct invocation *v, Etcdserverpb__RequestOp *op, struct error *error)
{
    const struct put_flags *f = v->flags;

    if (v->n == 1 && !f->ignore_value) { /* the standard input is the transaction */
        error_set(error, T4_E_INVALID, "VALUE is missing");
        return error_hint(error, "write put KEY VALUE");
    }
    op->request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
    op->request_put = pool_alloc(v->pool, sizeof *op->request_put);
    return put_request_make(v, op->request_put, error);
}

static t4_status
make_get(struct invocation *v, Etcdserverpb__RequestOp *op, struct error *error)
{
    op->request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_RANGE;
    op->request_range = pool_alloc(v->pool, sizeof *op->request_range);
    return get_request_make(v, op->request_range, error);
}

static t4_status
make_del(struct invocation *v, Etcdserverpb__RequestOp *op, struct error *error)
{
    op->request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_DELETE_RANGE;
    op->request_delete_range = pool_alloc(v->pool, sizeof *op->request_delete_range);
    return del_request_make(v, op->request_delete_range, error);
}

static t4_status
read_request(struct transaction *t, int part, const char *line, struct error *error)
{
    static const struct {
        const struct command *command;
        t4_status (*make)(struct invocation *v, Etcdserverpb__RequestOp *op,
                          struct error *error);
    } request[] = {
        {&put_command, make_put}, {&get_command, make_get}, {&del_command, make_del}};
    struct pool *pool = t->s->v->pool;
    Etcdserverpb__RequestOp *op = pool_alloc(pool, sizeof *op), ***list = &t->part[part];
    char *argv[QUOTED_WORDS_MAX + 1];
    int argc;

    etcdserverpb__request_op__init(op);
    if (!quoted_split(pool, line, argv, &argc)) {
        error_set(error, T4_E_INVALID, "malformed quoted string in: %.200s", line);
        return error_hint(error,
                          "close each quote, and use Go's escapes: \"a\\nb\\x00\"");
    }
    if (argc > QUOTED_WORDS_MAX) {
        error_set(error, T4_E_INVALID, "a request has more than %d words: %.200s",
                  QUOTED_WORDS_MAX, line);
        return error_hint(error, "put quotes around text with spaces; nothing was done");
    }
    for (size_t i = 0; argc > 0 && i < 3; i++) {
        struct command command = *request[i].command;
        struct invocation v = {
            .command = &command, .environment = t->s->v->environment, .pool = pool};
        t4_status status;

        if (strcmp(argv[0], command.name) != 0)
            continue;
        command.takes &=
            ~(unsigned)TAKES_CLIENT_FLAGS; /* those belong on the command line */
        command.takes &= ~(unsigned)DROPS_ARGUMENTS;
        command.unused = "stream print-value-only";
        snprintf(v.name, sizeof v.name, "%s", command.name);
        status = read_words(&v, argc - 1, argv + 1, error);
        if (status == T4_OK)
            status = request[i].make(&v, op, error);
        if (status != T4_OK) {
            error_wrap(error, "%.200s", line);
            return status;
        }
        *list = with_room(*list, t->n_part[part]);
        (*list)[t->n_part[part]++] = op;
        t->bytes += protobuf_c_message_get_packed_size(&op->base);
        return T4_OK;
    }
    error_set(error, T4_E_INVALID, "invalid txn request: %.200s", line);
    return error_hint(error, "it must begin with put, get or del");
}

/* --- reading ----------------------------------------------------------------------------------- */

static t4_status
cut_off(int part, struct error *error)
{
    error_set(error, T4_E_INVALID, "the input ended within the %s part",
              part == 0   ? "first"
              : part == 1 ? "second"
                          : "third");
    return error_hint(error,
                      "end each of the three parts with an empty line; nothing was done");
}

/* Reads a line into `line`, and points *text at its trimmed content. */
static t4_status
next_line(struct text_reader *in, int part, struct buffer *line, char **text,
          struct error *error)
{
    t4_status status;
    char *end;

    buffer_clear(line);
    status = text_next(in, line, error);
    if (status == T4_OK && !in->ended && memchr(line->data, '\r', line->len) != NULL) {
        error_set(error, T4_E_INVALID, "the lines on standard input end in a bare CR");
        return error_hint(error, "save it with Unix or Windows line endings");
    }
    if (status == T4_E_NOTFOUND || (status == T4_OK && !in->ended))
        return cut_off(part, error);
    if (status != T4_OK)
        return status;
    buffer_append_u8(line, 0);
    *text = (char *)line->data;
    end = *text + line->len - 1;
    while (end > *text && strchr(BLANKS, end[-1]) != NULL)
        *--end = '\0';
    *text += strspn(*text, BLANKS);
    return T4_OK;
}

/* We cannot know the server's limits, but we stop at the highest that it may have. */
static t4_status
check_size(const struct transaction *t, int part, struct error *error)
{
    if (t->bytes > REQUEST_BYTES_MAX)
        return refuse_request_size("the transaction", error);
    if ((part == 0 ? t->n_compare : t->n_part[part - 1]) <= TXN_OPS_MAX)
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "the transaction is too long: no server accepts more than %u lines in a "
              "part, the highest --max-txn-ops",
              (unsigned)TXN_OPS_MAX);
    return error_hint(error, "split it; nothing was done");
}

static t4_status
read_part(struct transaction *t, struct text_reader *in, int part, struct error *error)
{
    static const char *const prompt[] = {"compares:", "success requests (get, put, del):",
                                         "failure requests (get, put, del):"};
    const struct txn_flags *f = t->s->v->flags;
    struct buffer line = {0};
    char *text = NULL;
    t4_status status;

    if (f->interactive)
        fprintf(t->s->v->client.json ? stderr : stdout, "%s\n", prompt[part]);
    fflush(stdout);
    while ((status = next_line(in, part, &line, &text, error)) == T4_OK &&
           *text != '\0') {
        status = part == 0 ? read_compare(t, text, error)
                           : read_request(t, part - 1, text, error);
        if (status != T4_OK || (status = check_size(t, part, error)) != T4_OK)
            break;
    }
    buffer_free(&line);
    return status;
}

/*
 * A person or a program may keep the input open while it waits for the response, so we cannot
 * wait for its end.  poll() alone would miss what the stream has buffered.
 */
static bool
has_more(FILE *in)
{
    struct pollfd input = {.fd = fileno(in), .events = POLLIN};
    int flags = fcntl(input.fd, F_GETFL), c;

    if (flags < 0 || fcntl(input.fd, F_SETFL, flags | O_NONBLOCK) != 0)
        return false;
    c = getc(in);
    fcntl(input.fd, F_SETFL, flags);
    if (c != EOF)
        return ungetc(c, in) != EOF;
    if (feof(in))
        return false;
    clearerr(in);
    return poll(&input, 1, isatty(input.fd) ? 0 : SILENCE_MS) > 0;
}

/* One empty line too many moves requests into the wrong part, and the last ones to here. */
static t4_status
refuse_rest(struct text_reader *in, struct error *error)
{
    struct buffer line = {0};
    t4_status status = T4_OK;

    while (status == T4_OK && has_more(in->in)) {
        buffer_clear(&line);
        status = text_next(in, &line, error);
        buffer_append_u8(&line, 0);
        if (status == T4_OK && in->line > LAST_LINE)
            status = error_set(error, T4_E_INVALID, "%s has more than %u lines", in->name,
                               (unsigned)LAST_LINE);
        if (status != T4_OK || strspn((char *)line.data, BLANKS) == line.len - 1)
            continue;
        error_set(error, T4_E_INVALID, "line %u comes after the third part: %.200s",
                  in->line, (char *)line.data);
        status = error_hint(error, "each empty line ends a part, so look for one too "
                                   "many; nothing was done");
    }
    buffer_free(&line);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static int
send(struct transaction *t)
{
    Etcdserverpb__TxnRequest request = ETCDSERVERPB__TXN_REQUEST__INIT;
    Etcdserverpb__TxnResponse *answer;
    int64_t deleted = 0;

    request.compare = t->compare;
    request.n_compare = t->n_compare;
    request.success = t->part[0];
    request.n_success = t->n_part[0];
    request.failure = t->part[1];
    request.n_failure = t->n_part[1];
    answer = client_session_ask(t->s, "/etcdserverpb.KV/Txn", &request,
                                &etcdserverpb__txn_response__descriptor);
    if (answer == NULL)
        return t->s->status;
    print_txn(&t->s->style, answer);
    for (size_t i = 0; i < answer->n_responses; i++)
        if (answer->responses[i]->response_case ==
            ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_DELETE_RANGE)
            deleted += answer->responses[i]->response_delete_range->deleted;
    if (deleted > 1 && answer->header != NULL)
        note_deleted(t->s->v, t->s->client, deleted, answer->header->revision, NULL);
    client_free_answer(answer);
    return EXIT_OK;
}

static int
transact(struct client_session *s)
{
    struct text_reader in = {.in = stdin,
                             .name = "the standard input",
                             .most = REQUEST_BYTES_MAX,
                             .most_in_all = (size_t)ESCAPE_BYTES * REQUEST_BYTES_MAX};
    struct transaction t = {.s = s};
    struct error error = {0};
    t4_status status = T4_OK;
    int code;

    for (int part = 0; part < 3 && status == T4_OK; part++)
        status = read_part(&t, &in, part, &error);
    if (status == T4_OK)
        status = refuse_rest(&in, &error);
    code = status == T4_OK ? send(&t) : complain(s->v, &error, EXIT_USAGE);
    mem_free(t.compare);
    mem_free(t.part[0]);
    mem_free(t.part[1]);
    return code;
}

static const struct flag txn_flags[] = {
    SWITCH(txn_flags, interactive, "interactive", "prompt for each part", .letter = 'i'),
    FLAGS_END,
};

const struct command txn_command = {
    .name = "txn",
    .what = "run conditions and requests as one transaction",
    .usage = "[--FLAG=VALUE]... < LINES",
    .text =
        "Standard input has three parts, each ended by an empty line: the conditions,\n"
        "the requests to run if all of them hold, and the requests to run otherwise:\n"
        "\n"
        "  value(\"KEY\") = \"TEXT\"     also version, create, mod (numbers), lease\n"
        "                            (hexadecimal); = != < >\n"
        "  put KEY VALUE, get KEY, del KEY, with the flags of these commands\n",
    .flags = txn_flags,
    .flags_bytes = sizeof(struct txn_flags),
    .takes = TAKES_CLIENT_FLAGS | PRINTS_KEYS | LIKE_ETCDCTL,
    .ask = transact,
};
