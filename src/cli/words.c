/*
 * words.c - the command-line parser. See words.h.
 *
 * We apply defaults, then flags in order, then the variables of absent flags. Variables
 * come last so that --help works even if one is invalid.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/words.h"

#include <errno.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "base/assert.h"
#include "base/distance.h"
#include "base/memory.h"
#include "base/parse.h"
#include "base/settings/settings.h"
#include "server/options.h"

#define MAX_NAME 64

/* A table of flags, and what it fills in. */
struct set {
    const struct flag *table; /* NULL if the command does not take these */
    char *values;
    uint64_t given;       /* a bit for each row that a flag or a variable has set */
    const char *text[64]; /* of each row on the command line */
};

struct reader {
    struct invocation *v;
    struct set own, client;
    struct error *error;
};

void *
pool_alloc(struct pool *p, size_t n)
{
    if ((p->n & (p->n - 1)) == 0) /* it doubles, since realloc() may copy */
        p->piece = mem_realloc(p->piece, (2 * p->n + 1) * sizeof *p->piece);
    p->piece[p->n] = (struct pool_piece){mem_zalloc(n), n};
    return p->piece[p->n++].at;
}

void
pool_free(struct pool *p)
{
    for (size_t i = 0; i < p->n; i++) {
        explicit_bzero(p->piece[i].at, p->piece[i].n);
        mem_free(p->piece[i].at);
    }
    mem_free(p->piece);
    *p = (struct pool){0};
}

char *
pool_printf(struct pool *p, const char *format, ...)
{
    va_list list;
    size_t size;
    char *text;

    va_start(list, format);
    size = (size_t)vsnprintf(NULL, 0, format, list) + 1;
    va_end(list);
    text = pool_alloc(p, size);
    va_start(list, format);
    vsnprintf(text, size, format, list);
    va_end(list);
    return text;
}

char *
pool_copy(struct pool *p, struct t4_slice bytes)
{
    char *copy = pool_alloc(p, bytes.len + 1);

    return bytes.len > 0 ? memcpy(copy, bytes.data, bytes.len) : copy;
}

char *
word_hide(struct pool *pool, const char *argument)
{
    char *copy = pool_printf(pool, "%s", argument);

    explicit_bzero((char *)(uintptr_t)argument, strlen(argument));
    return copy;
}

void
command_warn(const struct invocation *v, const char *format, ...)
{
    va_list list;

    fprintf(stderr, "t4 %s: warning: ", v->name);
    va_start(list, format);
    vfprintf(stderr, format, list);
    va_end(list);
    fputc('\n', stderr);
}

/* --- values -------------------------------------------------------------------------------- */

bool
word_parse_id(const char *text, int64_t *out)
{
    const char *digits = text + (text[0] == '-' || text[0] == '+');
    char *end;

    if (digits[0] == '\0' || digits[strspn(digits, "0123456789abcdefABCDEF")] != '\0')
        return false;
    errno = 0;
    *out = strtoll(text, &end, 16);
    return errno == 0 && *end == '\0';
}

/* Parses a number and checks it against a range such as "1 to 64" or "1 or more". */
static bool
parse_number(const struct flag *f, const char *text, int64_t *out)
{
    long long least = INT64_MIN, most = INT64_MAX;

    if (f->valid != NULL)
        sscanf(f->valid, "%lld to %lld", &least, &most);
    return (value_parse_int(text, out) ||
            (strcmp(f->argument, "SIZE") == 0 && value_parse_size(text, out))) &&
           *out >= least && *out <= most;
}

/* The same for a range such as "1s to 7d". */
static bool
parse_duration(const struct flag *f, const char *text, int64_t *out)
{
    int64_t least = 0, most = INT64_MAX;
    char low[16], high[16];

    if (f->valid != NULL && sscanf(f->valid, "%15s to %15s", low, high) == 2)
        CHECK(value_parse_duration(low, &least) && value_parse_duration(high, &most));
    return value_parse_duration(text, out) && *out >= least && *out <= most;
}

static void
append_text(struct pool *pool, struct text_list *list, const char *text)
{
    const char **longer = pool_alloc(pool, (list->n + 1) * sizeof *longer);

    if (list->n > 0)
        memcpy(longer, list->text, list->n * sizeof *longer);
    longer[list->n++] = text;
    list->text = longer;
}

/* Returns false if the value is invalid. */
static bool
set_value(struct pool *pool, const struct flag *f, char *values, const char *text)
{
    void *member = values + f->offset;
    int64_t truth = 0;

    switch (f->type) {
    case FLAG_SWITCH:
        if (!value_parse_bool(text, &truth))
            return false;
        *(bool *)member = truth != 0;
        return true;
    case FLAG_NUMBER: return parse_number(f, text, member);
    case FLAG_ID: return word_parse_id(text, member);
    case FLAG_DURATION: return parse_duration(f, text, member);
    case FLAG_CHOICE: /* an empty one is the default, as in etcdctl */
        return text[0] == '\0' || value_parse_choice(f->valid, text, member);
    case FLAG_LIST: append_text(pool, member, text); return true;
    case FLAG_NAME:
    case FLAG_PATH:
    case FLAG_SECRET:
    case FLAG_TEXT: *(const char **)member = text; return true;
    case FLAG_SETTING: break;
    }
    return true;
}

static void
describe_valid(const struct flag *f, char *out, size_t n)
{
    static const char *const types[] = {
        [FLAG_SWITCH] = "true or false",
        [FLAG_NUMBER] = "a whole number",
        [FLAG_ID] = "hexadecimal digits",
        [FLAG_DURATION] = "a duration such as 500ms or 5s",
    };
    const struct setting choice = {.type = SETTING_CHOICE, .valid = f->valid};

    if (f->type == FLAG_CHOICE)
        setting_valid(&choice, out, n);
    else if (f->type == FLAG_NUMBER && strcmp(f->argument, "SIZE") == 0)
        snprintf(out, n, "a size such as 1572864 or 2Mi");
    else
        snprintf(out, n, "%s", f->valid != NULL ? f->valid : types[f->type]);
}

/* where: the flag with its dashes, or the variable. */
static t4_status
set_checked(struct reader *r, struct set *s, const struct flag *f, const char *where,
            const char *text)
{
    char valid[160];

    if (text[0] == '\0' &&
        (f->type == FLAG_PATH || f->type == FLAG_NAME || f->type == FLAG_NUMBER)) {
        error_set(r->error, T4_E_INVALID, "%s needs a value", where);
        return error_hint(r->error, "write --%s=%s", f->name, f->argument);
    }
    s->given |= UINT64_C(1) << (f - s->table);
    if (set_value(r->v->pool, f, s->values, text))
        return T4_OK;
    error_set(r->error, T4_E_INVALID, "invalid value \"%.128s\" for %s", text, where);
    describe_valid(f, valid, sizeof valid);
    return error_hint(r->error, "valid: %s", valid);
}

/* --- flags --------------------------------------------------------------------------------- */

const struct flag *
shared_flags(const struct command *c)
{
    static const struct flag output_flags[] = {
        OUTPUT_FLAGS("simple|json|table", "output format: simple, json or table"),
        FLAGS_END,
    };

    return (c->takes & TAKES_CLIENT_FLAGS) != 0 ? client_flags : output_flags;
}

const struct flag *
flag_find(const struct flag *table, const char *word)
{
    size_t n = strcspn(word, "=");

    for (const struct flag *f = table; f != NULL && f->name != NULL; f++)
        if (word[1] == '-'
                ? strlen(f->name) + 2 == n && memcmp(word + 2, f->name, n - 2) == 0
                : word[1] != '\0' && word[1] == f->letter)
            return f;
    return NULL;
}

/* Returns the value attached to the flag in the same word, or NULL. */
static const char *
value_within(const char *word)
{
    const char *equals = strchr(word, '=');

    if (word[1] == '-')
        return equals != NULL ? equals + 1 : NULL;
    return word[2] == '\0' ? NULL : word + 2 + (word[2] == '=');
}

bool
command_is_server(const struct command *c)
{
    return strcmp(c->name, "run") == 0;
}

bool
command_reads_setting(const struct command *c, const char *name)
{
    static const char store[] =
        "data-dir object-store object-store-timeout object-store-encryption-* plugin-* "
        "branch branch-* parent-* s3-* gcs-* next-* config";
    static const char database[] =
        "storage-engine segment-* wal-* upload-* leadership-lease object-store-unsafe "
        "data-format max-request-bytes max-txn-ops commit-delay no-triggers "
        "script-threads script-max-* script-exclusive-timeout auth-plugin bcrypt-cost";

    if ((c->takes & TAKES_SETTINGS) == 0 || name_matches(c->unused, name))
        return false;
    for (const struct flag *f = c->flags; f != NULL && f->name != NULL; f++)
        if (f->type == FLAG_SETTING ? strcmp(f->name, name) == 0
                                    : strcmp(name, "value-formats") == 0 &&
                                          name_matches("decode object", f->name) &&
                                          !name_matches(c->unused, f->name))
            return true;
    return command_is_server(c) || name_matches(store, name) ||
           name_matches(c->settings, name) ||
           ((c->takes & OPENS_DATABASE) != 0 && name_matches(database, name));
}

static const struct setting *
find_setting(const struct reader *r, const char *word)
{
    if ((r->v->command->takes & TAKES_SETTINGS) == 0 || strncmp(word, "--", 2) != 0)
        return NULL;
    return setting_find(SETTINGS_SERVER, word + 2, strcspn(word + 2, "="));
}

/* Is `next` the value of the flag before it? */
static bool
is_value(const struct reader *r, const char *next)
{
    if (next == NULL || strncmp(next, "--", 2) == 0)
        return false;
    if ((r->v->command->takes & TAKES_SETTINGS) != 0)
        return !word_is_flag(next);
    return next[0] != '-' || (flag_find(r->own.table, next) == NULL &&
                              flag_find(r->client.table, next) == NULL);
}

static t4_status
refuse_missing(const struct reader *r, const char *name, const char *argument,
               const char *next)
{
    error_set(r->error, T4_E_INVALID, "--%s needs a value", name);
    if (next == NULL)
        return error_hint(r->error, "write --%s=%s", name, argument);
    /* Print only the next flag's name: its value may be a secret. */
    return error_hint(r->error, "write --%s=%s; \"%.*s\" is the next flag", name,
                      argument, (int)strcspn(next, "="), next);
}

static t4_status
refuse_secret(const struct reader *r, const struct setting *s)
{
    char variable[SETTING_NAME_BYTES];

    setting_variable(s->name, variable, sizeof variable);
    error_set(r->error, T4_E_INVALID,
              "--%s: other users of this machine can read a secret on the command line",
              s->name);
    return error_hint(r->error, "set the variable %s instead", variable);
}

/* Reads one of t4 run's flags. */
static t4_status
take_setting(struct reader *r, const struct setting *s, char *const *argv, int *i)
{
    const char *value = value_within(argv[*i]), *next = argv[*i + 1];
    int64_t ignored;

    if (s->type == SETTING_SECRET)
        return refuse_secret(r, s);
    if (value == NULL && s->type == SETTING_BOOL) /* the value is optional */
        value = next != NULL && value_parse_bool(next, &ignored) ? argv[++*i] : "true";
    if (value == NULL && !is_value(r, next))
        return refuse_missing(r, s->name, s->argument, next);
    if (value == NULL)
        value = argv[++*i];
    r->v->setting[r->v->n_settings++] = (struct given_setting){s, value};
    return T4_OK;
}

/*
 * A second value would silently replace the first. Where etcdctl or t4 run allow that,
 * scripts use it to override their defaults, so it gets only a warning.
 */
static t4_status
check_repeated(struct reader *r, struct set *s, const struct flag *f, const char *value)
{
    bool replaces = false, is_shared;
    char word[MAX_NAME];

    for (const struct flag *g = s->table; g->name != NULL;
         g++) /* a flag may have two names */
        replaces |= g->offset == f->offset && s->text[g - s->table] != NULL &&
                    strcmp(s->text[g - s->table], value) != 0;
    s->text[f - s->table] = value;
    if (!replaces || f->type == FLAG_LIST)
        return T4_OK;
    snprintf(word, sizeof word, "--%s", f->name);
    is_shared = name_matches("endpoint*", f->name) || s == &r->client ||
                find_setting(r, word) != NULL;
    if (is_shared || f->type == FLAG_SWITCH ||
        (r->v->command->takes & LIKE_ETCDCTL) != 0) {
        command_warn(r->v, "%s is given more than once, and only the last value counts",
                     word);
        return T4_OK;
    }
    error_set(r->error, T4_E_INVALID, "%s is given more than once", word);
    return error_hint(r->error, "it takes one value: write %s=%s", word, f->argument);
}

static t4_status
take_flag(struct reader *r, struct set *s, const struct flag *f, char *const *argv,
          int *i)
{
    const char *value = value_within(argv[*i]), *next = argv[*i + 1];
    char where[MAX_NAME];

    if (value == NULL && f->type == FLAG_SWITCH)
        value = "true";
    if (value == NULL && !is_value(r, next))
        return refuse_missing(r, f->name, f->argument,
                              f->type == FLAG_SECRET ? NULL : next);
    if (value == NULL)
        value = argv[++*i];
    if (f->type == FLAG_SECRET)
        value = word_hide(r->v->pool, value);
    if (check_repeated(r, s, f, value) != T4_OK)
        return T4_E_INVALID;
    snprintf(where, sizeof where, "--%s", f->name);
    return set_checked(r, s, f, where, value);
}

static void
offer_all(struct nearest *n, const struct flag *table)
{
    for (; table != NULL && table->name != NULL; table++)
        nearest_offer(n, table->name);
}

/* The flag that was probably meant, without its dashes, or NULL. */
static const char *
nearest_flag(const struct reader *r, const char *name)
{
    struct nearest n = {.word = name};

    offer_all(&n, r->own.table);
    offer_all(&n, r->client.table);
    if ((r->v->command->takes & TAKES_SETTINGS) != 0)
        settings_offer(SETTINGS_SERVER, &n);
    return n.best;
}

/* Prints only the flag's name: its value may be a secret. */
static t4_status
refuse_flag(const struct reader *r, const char *word)
{
    const struct command *c = r->v->command;
    const char *near, *needs = NULL;
    char name[MAX_NAME];

    snprintf(name, sizeof name, "%.*s", (int)strcspn(word, "="), word);
    if ((c->takes & TAKES_SETTINGS) != 0)
        needs = setting_refusal(name + strspn(name, "-"));
    if (needs != NULL) {
        error_set(r->error, T4_E_INVALID, "%s needs %s", name, needs);
        return error_hint(r->error, "remove %s", name);
    }
    near = strcmp(name, "--config-file") == 0 && command_is_server(c)
               ? "config"
               : nearest_flag(r, name + strspn(name, "-"));
    error_set(r->error, T4_E_INVALID, "\"%s\" is not a flag", name);
    if (strcmp(name, "--endpoints") == 0 && flag_find(c->flags, "--object-store") != NULL)
        return error_hint(r->error, "this command takes --object-store; t4 status shows "
                                    "the store of a running server");
    if (strcmp(name, "--data-dir") == 0 && strcmp(c->name, "defrag") == 0)
        return error_hint(r->error, "t4 defragments while it serves: start the server, "
                                    "and run defrag with --endpoints");
    if (r->v->is_etcdctl &&
        name_matches("--wal-dir --initial-memory-map-size --timeout", name) &&
        strncmp(r->v->name, "snapshot ", strlen("snapshot ")) == 0)
        return error_hint(r->error, "remove it; only etcd's files need it");
    return error_hint(r->error, "%s%s%st4 help %s lists the flags%s",
                      near != NULL ? "did you mean --" : "", near != NULL ? near : "",
                      near != NULL ? "?  " : "", r->v->name,
                      c->most > 0 ? "; put -- before arguments that begin with a dash"
                                  : "");
}

/* --- variables and defaults ---------------------------------------------------------------- */

static void
set_defaults(struct reader *r, struct set *s)
{
    for (const struct flag *f = s->table; f != NULL && f->name != NULL; f++)
        if (f->default_text != NULL)
            set_value(r->v->pool, f, s->values, f->default_text);
}

/* In a variable, commas separate the values of a list. */
static t4_status
set_from_variable(struct reader *r, struct set *s, const struct flag *f, const char *name)
{
    const char *text = environment_value(r->v->environment, name);
    t4_status status = T4_OK;
    char *rest, *one;

    if (text == NULL)
        return T4_OK;
    if (f->type != FLAG_LIST)
        return set_checked(r, s, f, name, text);
    rest = pool_printf(r->v->pool, "%s", text);
    while (status == T4_OK && (one = strsep(&rest, ",")) != NULL)
        status = set_checked(r, s, f, name, value_trim(one));
    return status;
}

/*
 * ETCDCTL_* variables describe some other server if T4_ENDPOINTS is set, so we then
 * ignore them all.
 */
static t4_status
set_from_variables(struct reader *r, struct set *s)
{
    bool etcdctl = s->table == client_flags &&
                   environment_value(r->v->environment, "T4_ENDPOINTS") == NULL;
    t4_status status = T4_OK;
    char name[MAX_NAME];

    for (const struct flag *f = s->table; f != NULL && f->name != NULL && status == T4_OK;
         f++) {
        if (s->given >> (f - s->table) & 1 || strcmp(f->name, "json") == 0)
            continue;
        if (f->variable != NULL)
            status = set_from_variable(r, s, f, f->variable);
        flag_etcdctl_variable(f, name, sizeof name);
        if (etcdctl && status == T4_OK && (s->given >> (f - s->table) & 1) == 0)
            status = set_from_variable(r, s, f, name);
    }
    return status;
}

const char *
words_set_variable(struct invocation *v, const char *name, const char *value)
{
    char **longer;
    size_t n = 0;

    while (v->environment[n] != NULL)
        n++;
    longer = pool_alloc(v->pool, (n + 2) * sizeof *longer);
    longer[0] = pool_printf(v->pool, "%s=%s", name, value);
    memcpy(longer + 1, v->environment, n * sizeof *longer);
    v->environment = longer;
    return longer[0] + strlen(name) + 1;
}

t4_status
words_reread_variables(struct invocation *v, struct error *error)
{
    struct set own = {.table = v->command->flags,
                      .values = (char *)(uintptr_t)v->flags,
                      .given = v->given};
    t4_status status = set_from_variables(&(struct reader){.v = v, .error = error}, &own);

    v->given = own.given;
    return status;
}

uint64_t
client_flag_bit(const char *name)
{
    const struct flag *f = client_flags;

    while (strcmp(f->name, name) != 0)
        f++;
    return UINT64_C(1) << (f - client_flags);
}

void
client_flag_set(struct invocation *v, const char *name, const char *text)
{
    uint64_t bit = client_flag_bit(name);
    const struct flag *f = &client_flags[__builtin_ctzll(bit)];

    v->client_given = text != NULL ? v->client_given | bit : v->client_given & ~bit;
    if (text == NULL && f->type == FLAG_SWITCH)
        text = f->default_text != NULL ? f->default_text : "false";
    if (text == NULL)
        *(const char **)(void *)((char *)&v->client + f->offset) = NULL;
    else
        set_value(v->pool, f, (char *)&v->client, text);
}

const char *
setting_word(const struct invocation *v, const char *name)
{
    char variable[SETTING_NAME_BYTES];

    for (size_t i = v->n_settings; i > 0; i--)
        if (strcmp(v->setting[i - 1].setting->name, name) == 0)
            return v->setting[i - 1].value;
    setting_variable(name, variable, sizeof variable);
    return environment_value(v->environment, variable);
}

void
flag_etcdctl_variable(const struct flag *f, char *out, size_t n)
{
    /* etcdctl would ignore these, and so write to another database than we do. */
    snprintf(out, n, "%s%s",
             name_matches("branch database context", f->name) ? "T4_" : "ETCDCTL_",
             f->name);
    for (char *p = out; *p != '\0'; p++)
        *p = *p == '-' ? '_' : *p >= 'a' && *p <= 'z' ? (char)(*p - 'a' + 'A') : *p;
}

/* --- words --------------------------------------------------------------------------------- */

/* Finds the name of argument `n` in the synopsis, such as "KEY". */
static void
name_word(const char *usage, int n, char *out, size_t size)
{
    for (const char *p = usage; *p != '\0' && *p != '\n'; p += strspn(p, " ")) {
        size_t length = strcspn(p, " \n");

        if (p[0] >= 'A' && p[0] <= 'Z' && n-- == 0) {
            snprintf(out, size, "%.*s", (int)length, p);
            return;
        }
        p += length;
    }
    snprintf(out, size, "an argument");
}

static t4_status
count_words(struct reader *r)
{
    const struct command *c = r->v->command;
    char missing[MAX_NAME];

    if (r->v->n > c->most && (c->takes & DROPS_ARGUMENTS) != 0) {
        command_warn(
            r->v, "only the first %d arguments count; put quotes around text with spaces",
            c->most);
        return T4_OK;
    }
    if (r->v->n >= c->least && r->v->n <= c->most)
        return T4_OK;
    if (r->v->n > c->most && (c->takes & TAKES_SECRETS) != 0) {
        error_set(r->error, T4_E_INVALID, "too many arguments");
    } else if (r->v->n > c->most) {
        error_set(r->error, T4_E_INVALID, "unexpected argument \"%.64s\"",
                  r->v->word[c->most]);
    } else {
        name_word(c->usage, r->v->n, missing, sizeof missing);
        if (strcmp(missing, "KEY") == 0 &&
            (flag_typed(r->v, "object") || flag_typed(r->v, "namespace")))
            return T4_OK; /* these select keys too */
        error_set(r->error, T4_E_INVALID, "%s is missing", missing);
    }
    return error_hint(r->error, "write t4 %s %.*s", r->v->name,
                      (int)strcspn(c->usage, "\n"), c->usage);
}

static t4_status
read_word(struct reader *r, char *const *argv, int *i)
{
    const char *word = argv[*i];
    const struct flag *f = flag_find(r->own.table, word);
    const struct setting *s = find_setting(r, word);

    if (f != NULL && f->type != FLAG_SETTING)
        return take_flag(r, &r->own, f, argv, i);
    f = flag_find(r->client.table, word);
    if (s != NULL && (f == NULL || command_reads_setting(r->v->command, s->name)))
        return take_setting(r, s, argv, i);
    if (f == NULL && (r->v->command->takes & NAMES_FLAGS) != 0) {
        r->v->word[r->v->n++] = word;
        return T4_OK;
    }
    return f != NULL ? take_flag(r, &r->client, f, argv, i) : refuse_flag(r, word);
}

bool
words_ask_for_help(struct invocation *v, int argc, char *const *argv)
{
    bool has_all =
        argc > 1 && (strcmp(argv[0], "--all") == 0 || strcmp(argv[1], "--all") == 0);
    const char *word = argv[has_all && strcmp(argv[0], "--all") == 0];

    if (!name_matches("--help -h --help=all", word))
        return false;
    v->wants_all_help = has_all || strchr(word, '=') != NULL;
    return true;
}

t4_status
words_parse(struct invocation *v, int argc, char *const *argv, bool *help,
            struct error *error)
{
    const struct command *c = v->command;
    struct reader r = {.v = v, .error = error};
    bool only_words = false;
    t4_status status = T4_OK;

    r.own = (struct set){.table = c->flags,
                         .values = pool_alloc(v->pool, c->flags_bytes + 1)};
    v->flags = r.own.values;
    r.client = (struct set){.table = v->is_etcdctl ? client_flags : shared_flags(c),
                            .values = (char *)&v->client};
    v->word = pool_alloc(v->pool, ((size_t)argc + 1) * sizeof *v->word);
    v->setting = pool_alloc(v->pool, ((size_t)argc + 1) * sizeof *v->setting);
    set_defaults(&r, &r.own);
    set_defaults(&r, &r.client);
    for (int i = 0; i < argc && status == T4_OK; i++) {
        if (only_words || argv[i][0] != '-' || argv[i][1] == '\0') {
            v->word[v->n++] = argv[i];
        } else if (strcmp(argv[i], "--") == 0) {
            only_words = true;
        } else if (words_ask_for_help(v, argc - i, argv + i)) {
            *help = true;
            return T4_OK;
        } else {
            status = read_word(&r, argv, &i);
        }
    }
    v->typed = r.own.given;
    v->client_typed = r.client.given;
    if (status == T4_OK)
        status = count_words(&r);
    if (status == T4_OK)
        status = set_from_variables(&r, &r.own);
    if (status == T4_OK)
        status = set_from_variables(&r, &r.client);
    v->given = r.own.given;
    v->client_given = r.client.given;
    return status;
}

bool
client_flag_typed(const struct invocation *v, const char *name)
{
    return (v->client_typed & client_flag_bit(name)) != 0;
}

bool
flag_typed(const struct invocation *v, const char *name)
{
    const struct flag *own = v->command->flags;

    for (size_t i = 0; i < v->n_settings; i++)
        if (strcmp(v->setting[i].setting->name, name) == 0)
            return true;
    for (const struct flag *f = own; f != NULL && f->name != NULL; f++)
        if (strcmp(f->name, name) == 0)
            return v->typed >> (f - own) & 1;
    return false;
}

bool
flag_given(const struct invocation *v, const char *name)
{
    const struct flag *own = v->command->flags, *f;
    char word[MAX_NAME];

    snprintf(word, sizeof word, "--%s", name);
    f = flag_find(own, word);
    return f != NULL
               ? v->given >> (f - own) & 1
               : v->client_given >> (flag_find(client_flags, word) - client_flags) & 1;
}
