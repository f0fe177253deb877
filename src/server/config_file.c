/*
 * config_file.c - see config_file.h.
 *
 * libyaml resolves aliases, so a document may have cycles.  We count the keys and merges
 * that we follow, and never enter a mapping that is not a section.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/config_file.h"

#include <ctype.h>
#include <errno.h>
#include <strings.h>
#include <yaml.h>

#include "base/memory.h"

#define BINARY_TAG "tag:yaml.org,2002:binary"
#define EXPECTED_VALUE "expected a value or a list of values; check the indentation"
#define NUMBER_BYTES 80 /* 64 binary digits fit */
#define DEPTH_MAX 32u
#define ANCHORS_MAX 1000u /* with the %TAG directives */
#define TOKENS_MAX 200000u

struct config_reader {
    yaml_document_t document;
    const struct config_format *format;
    void *arg;
    size_t n_keys;
    struct error *error;
};

static t4_status
refuse_at(struct config_reader *r, const yaml_node_t *node, const char *why)
{
    return error_set(r->error, T4_E_INVALID, "line %zu: %s", node->start_mark.line + 1,
                     why);
}

/* NULL unless the node is a scalar without a NUL. */
static const char *
scalar_text(const yaml_node_t *node)
{
    const char *text;

    if (node->type != YAML_SCALAR_NODE)
        return NULL;
    text = (const char *)node->data.scalar.value;
    if (node->data.scalar.style == YAML_PLAIN_SCALAR_STYLE &&
        (strcmp(text, "~") == 0 || strcasecmp(text, "null") == 0))
        return "";
    return strlen(text) == node->data.scalar.length ? text : NULL;
}

/* Templates print large numbers as 8.589934592e+09 or 5000000000.0, and etcd takes those. */
static bool
is_whole_float(const char *text)
{
    char *end;
    double number = strtod(text, &end);

    return *end == '\0' && strpbrk(text, ".+") != NULL && number >= 0 && number < 1e18 &&
           (double)(uint64_t)number >= number;
}

static bool
has_tag(const yaml_node_t *node, const char *tag)
{
    return strcmp((const char *)node->tag, tag) == 0;
}

/* Reads digits in YAML's bases: 10, 0x10, 0o10, 010 and 0b10. */
static bool
parse_integer(const char *text, unsigned long long *out)
{
    int mark = text[0] == '0' ? tolower((unsigned char)text[1]) : '\0';
    int base = mark == '\0' ? 10 : mark == 'x' ? 16 : mark == 'b' ? 2 : 8;
    const char *digits = isalpha(mark) && strchr("xob", mark) != NULL ? text + 2 : text;
    char *end;

    errno = 0;
    *out = strtoull(digits, &end, base);
    return digits[0] != '\0' && *end == '\0' && errno == 0 &&
           digits[strspn(digits, "0123456789abcdefABCDEF")] == '\0';
}

/* Returns the decimal form of a whole number such as 8_000, 0x1f40 or 8e3, or else NULL. */
static const char *
decimal_form(const yaml_node_t *node, char out[NUMBER_BYTES])
{
    const char *text = scalar_text(node);
    unsigned long long whole;
    size_t n = 0, sign;

    if (text == NULL || text[0] == '_' ||
        (node->data.scalar.style != YAML_PLAIN_SCALAR_STYLE &&
         !has_tag(node, YAML_INT_TAG) && !has_tag(node, YAML_FLOAT_TAG)))
        return NULL;
    for (; *text != '\0' && n < NUMBER_BYTES - 1; text++)
        if (*text != '_')
            out[n++] = *text;
    out[n] = '\0';
    sign = out[0] == '+' || out[0] == '-';
    if (*text != '\0' || (!isdigit((unsigned char)out[sign]) && out[sign] != '.'))
        return NULL;
    if (!parse_integer(out + sign, &whole)) {
        char *end;
        double number = strtod(out + sign, &end);

        if (*end != '\0' || strspn(out, "+-.eE0123456789") < n || number >= 1e19 ||
            (double)(whole = (unsigned long long)number) < number)
            return NULL;
    }
    snprintf(out, NUMBER_BYTES, "%s%llu", out[0] == '-' && whole > 0 ? "-" : "", whole);
    return out;
}

static bool
append_item(const struct config_reader *r, struct buffer *out, const yaml_node_t *node)
{
    const char *text = scalar_text(node);

    if (text == NULL || has_tag(node, BINARY_TAG))
        return false;
    if (r->format->like_etcd && node->data.scalar.style == YAML_PLAIN_SCALAR_STYLE &&
        is_whole_float(text))
        buffer_printf(out, "%.0f", strtod(text, NULL));
    else
        buffer_append_text(out, text);
    while (out->len > 0 && out->data[out->len - 1] == '\n') /* of a block scalar */
        out->len--;
    buffer_append_u8(out, '\0');
    return out->len <= r->format->max_bytes;
}

static t4_status
pass_entry(struct config_reader *r, const struct config_entry *e)
{
    return r->format->take(r->arg, e, r->error) == T4_OK
               ? T4_OK
               : error_wrap(r->error, "line %zu", e->line);
}

static bool
is_nested(struct config_reader *r, const yaml_node_t *node)
{
    if (node->type == YAML_SEQUENCE_NODE)
        for (const yaml_node_item_t *item = node->data.sequence.items.start;
             item < node->data.sequence.items.top; item++)
            if (yaml_document_get_node(&r->document, *item)->type != YAML_SCALAR_NODE)
                return true;
    return node->type == YAML_MAPPING_NODE;
}

static t4_status
pass_value(struct config_reader *r, struct config_entry e, const yaml_node_t *node)
{
    struct buffer items = {0}, joined = {0};
    char number[NUMBER_BYTES];
    bool is_valid = true;
    t4_status st;

    if (r->format->like_etcd && is_nested(r, node)) {
        e.is_nested = true;
        e.value = "";
        return pass_entry(r, &e);
    }
    e.number = r->format->like_etcd ? decimal_form(node, number) : NULL;
    e.is_list = node->type == YAML_SEQUENCE_NODE;
    e.n_items =
        e.is_list
            ? (size_t)(node->data.sequence.items.top - node->data.sequence.items.start)
            : 1;
    for (size_t i = 0; is_valid && i < e.n_items; i++)
        is_valid = append_item(
            r, &items,
            e.is_list
                ? yaml_document_get_node(&r->document, node->data.sequence.items.start[i])
                : node);
    for (size_t i = 0; i + 1 < items.len; i++)
        buffer_append_u8(&joined, items.data[i] != '\0' ? items.data[i] : ',');
    buffer_append_u8(&joined, '\0');
    e.items = (const char *)items.data;
    e.value = (const char *)joined.data;
    st = is_valid ? pass_entry(r, &e) : refuse_at(r, node, EXPECTED_VALUE);
    buffer_free(&items);
    buffer_free(&joined);
    return st;
}

static t4_status
count_key(struct config_reader *r, const yaml_node_t *node)
{
    return ++r->n_keys > r->format->max_entries
               ? refuse_at(r, node, "there are too many settings")
               : T4_OK;
}

static t4_status
read_name(struct config_reader *r, const yaml_node_t *key, char name[CONFIG_NAME_MAX + 1])
{
    const char *text = scalar_text(key);

    if (count_key(r, key) != T4_OK)
        return T4_E_INVALID;
    if (text == NULL || strlen(text) > CONFIG_NAME_MAX)
        return refuse_at(r, key, "expected the name of a setting");
    for (char *c = strcpy(name, text); *c != '\0'; c++) {
        if ((unsigned char)*c > '~')
            return refuse_at(r, key,
                             "the name has a character that is not ASCII, such as a "
                             "no-break space");
        if (r->format->like_etcd)
            *c = (char)tolower((unsigned char)*c);
    }
    return T4_OK;
}

/* A pair of a mapping, or of one that was merged into it. */
struct named_node {
    char name[CONFIG_NAME_MAX + 1];
    size_t line;
    const yaml_node_t *value;
    size_t source; /* is the same for the pairs that were written in one mapping */
};

static t4_status gather_pairs(struct config_reader *r, const yaml_node_t *node,
                              struct buffer *pairs);

/* Of several mappings the first one wins, so it goes last. */
static t4_status
gather_merged(struct config_reader *r, const yaml_node_t *node, struct buffer *pairs)
{
    t4_status st = T4_OK;

    if (node->type != YAML_SEQUENCE_NODE)
        return gather_pairs(r, node, pairs);
    for (const yaml_node_item_t *item = node->data.sequence.items.top;
         st == T4_OK && item > node->data.sequence.items.start;)
        if ((st = count_key(r, node)) == T4_OK)
            st = gather_pairs(r, yaml_document_get_node(&r->document, *--item), pairs);
    return st;
}

/* Appends a struct named_node for each pair.  As in etcd, a merge counts where it stands. */
static t4_status
gather_pairs(struct config_reader *r, const yaml_node_t *node, struct buffer *pairs)
{
    size_t source = r->n_keys;
    t4_status st = T4_OK;

    if (source > 0 && scalar_text(node) != NULL && scalar_text(node)[0] == '\0')
        return T4_OK;
    if (node->type != YAML_MAPPING_NODE)
        return refuse_at(r, node, "expected lines of the form \"name: value\"");
    for (const yaml_node_pair_t *p = node->data.mapping.pairs.start;
         st == T4_OK && p < node->data.mapping.pairs.top; p++) {
        const yaml_node_t *key = yaml_document_get_node(&r->document, p->key);
        struct named_node pair = {.line = key->start_mark.line + 1,
                                  .value = yaml_document_get_node(&r->document, p->value),
                                  .source = source};

        if ((st = read_name(r, key, pair.name)) != T4_OK)
            break;
        if (r->format->like_etcd && strcmp(pair.name, "<<") == 0)
            st = gather_merged(r, pair.value, pairs);
        else
            buffer_append(pairs, &pair, sizeof pair);
    }
    return st;
}

/* A name that is repeated within one mapping is left to take(), which may object. */
static bool
is_overridden(const struct named_node *pair, size_t n_later)
{
    for (size_t i = 1; i <= n_later; i++)
        if (pair[i].source != pair->source && strcmp(pair[i].name, pair->name) == 0)
            return true;
    return false;
}

static t4_status
read_mapping(struct config_reader *r, const yaml_node_t *node,
             const struct config_entry *section)
{
    struct buffer pairs = {0};
    t4_status st = gather_pairs(r, node, &pairs);
    size_t n = pairs.len / sizeof(struct named_node);

    for (size_t i = 0; st == T4_OK && i < n; i++) {
        const struct named_node *p = (const struct named_node *)(void *)pairs.data + i;
        struct config_entry e = {.section = section, .name = p->name, .line = p->line};

        if (r->format->like_etcd && is_overridden(p, n - i - 1))
            continue;
        e.is_section = r->format->is_section != NULL && r->format->is_section(&e);
        if (!e.is_section)
            st = pass_value(r, e, p->value);
        else if ((st = pass_entry(r, &e)) == T4_OK)
            st = read_mapping(r, p->value, &e);
    }
    buffer_free(&pairs);
    return st;
}

static t4_status
refuse_syntax(const yaml_parser_t *p, struct error *error)
{
    size_t line = p->problem_mark.line + 1, start = p->context_mark.line + 1;

    if (p->problem == NULL)
        return error_set(error, T4_E_NOMEM, "out of memory");
    if (p->error == YAML_READER_ERROR)
        return error_set(error, T4_E_INVALID, "byte %zu: %s", p->problem_offset,
                         p->problem);
    /* A missing colon or quote shows only on a later line. */
    if (p->error == YAML_SCANNER_ERROR && start < line)
        error_set(error, T4_E_INVALID, "line %zu: %s, in what begins on line %zu", line,
                  p->problem, start);
    else
        error_set(error, T4_E_INVALID, "line %zu: %s", line, p->problem);
    return error_hint(error, "write \"name: value\", indent with spaces, and quote "
                             "values such as \"*\" and \"[::1]:3379\"");
}

static bool
begin_parser(yaml_parser_t *parser, struct t4_slice text)
{
    if (!yaml_parser_initialize(parser))
        return false;
    yaml_parser_set_input_string(parser, text.len > 0 ? text.data : (const uint8_t *)"",
                                 text.len);
    return true;
}

/*
 * libyaml takes time that is quadratic in the depth and in the number of anchors, and about 200
 * bytes for each value.  So we count them first.  A syntax error is left to the second pass.
 */
static t4_status
check_shape(struct t4_slice text, struct error *error)
{
    unsigned opened = 0, closed = 0, anchors = 0, tokens = 0;
    t4_status st = T4_OK;
    yaml_parser_t parser;
    yaml_token_t token;

    if (!begin_parser(&parser, text))
        return error_set(error, T4_E_NOMEM, "out of memory");
    while (st == T4_OK && yaml_parser_scan(&parser, &token) &&
           token.type != YAML_NO_TOKEN) {
        switch (token.type) {
        case YAML_BLOCK_SEQUENCE_START_TOKEN:
        case YAML_BLOCK_MAPPING_START_TOKEN:
        case YAML_FLOW_SEQUENCE_START_TOKEN:
        case YAML_FLOW_MAPPING_START_TOKEN: opened++; break;
        case YAML_BLOCK_END_TOKEN:
        case YAML_FLOW_SEQUENCE_END_TOKEN:
        case YAML_FLOW_MAPPING_END_TOKEN: closed += closed < opened; break;
        case YAML_ANCHOR_TOKEN:
        case YAML_TAG_DIRECTIVE_TOKEN: anchors++; break;
        default: break;
        }
        if (opened - closed > DEPTH_MAX)
            st = error_set(error, T4_E_INVALID, "it is nested deeper than %u levels",
                           DEPTH_MAX);
        else if (anchors > ANCHORS_MAX)
            st = error_set(error, T4_E_INVALID, "it has more than %u anchors",
                           ANCHORS_MAX);
        else if (++tokens > TOKENS_MAX)
            st = error_set(error, T4_E_INVALID, "it has more than %u YAML tokens",
                           TOKENS_MAX);
        if (st != T4_OK)
            error_wrap(error, "line %zu", token.start_mark.line + 1);
        yaml_token_delete(&token);
    }
    yaml_parser_delete(&parser);
    return st;
}

/* NOTFOUND: the stream has ended. */
static t4_status
read_document(struct config_reader *r, yaml_parser_t *parser)
{
    const yaml_node_t *root;
    t4_status st = T4_OK;

    if (!yaml_parser_load(parser, &r->document))
        return refuse_syntax(parser, r->error);
    root = yaml_document_get_root_node(&r->document);
    if (root == NULL)
        st = T4_E_NOTFOUND;
    else if (scalar_text(root) == NULL || scalar_text(root)[0] != '\0')
        st = r->n_keys == 0 ? read_mapping(r, root, NULL)
                            : refuse_at(r, root, "a second document begins here");
    yaml_document_delete(&r->document);
    return st;
}

t4_status
config_parse(struct t4_slice text, const struct config_format *format, void *arg,
             struct error *error)
{
    struct config_reader r = {.format = format, .arg = arg, .error = error};
    yaml_parser_t parser;
    t4_status st;

    if (text.len > format->max_bytes)
        return error_set(error, T4_E_INVALID, "it is larger than %zu bytes",
                         format->max_bytes);
    if ((st = check_shape(text, error)) != T4_OK)
        return st;
    if (!begin_parser(&parser, text))
        return error_set(error, T4_E_NOMEM, "out of memory");
    while ((st = read_document(&r, &parser)) == T4_OK)
        continue;
    yaml_parser_delete(&parser);
    if (st != T4_E_NOTFOUND)
        return st;
    /* A truncated file would start an empty database in the default directory. */
    return r.n_keys > 0 ? T4_OK : error_set(error, T4_E_NOTFOUND, "it has no settings");
}

t4_status
config_read(const char *path, const struct config_format *format, void *arg,
            struct error *error)
{
    uint8_t *text = mem_alloc(format->max_bytes + 1);
    FILE *file = fopen(path, "re");
    size_t n = file != NULL ? fread(text, 1, format->max_bytes + 1, file) : 0;
    t4_status st = file == NULL || ferror(file)
                       ? error_set(error, T4_E_IO, "%s", strerror(errno))
                       : config_parse(slice_of(text, n), format, arg, error);

    if (file != NULL)
        fclose(file);
    mem_free(text);
    return st;
}

t4_status
config_refuse_nested(struct error *error)
{
    return error_set(error, T4_E_INVALID, EXPECTED_VALUE);
}

t4_status
config_refuse_name(const struct config_entry *e, const char *kind, const char *meant,
                   struct error *error)
{
    int shown = (int)strcspn(e->name, "=: "); /* the rest may be a secret */

    error_set(error, T4_E_INVALID, "\"%.*s%s\" is not a %s", shown, e->name,
              e->name[shown] != '\0' ? "..." : "", kind);
    return meant != NULL ? error_hint(error, "did you mean %s?", meant) : T4_E_INVALID;
}

t4_status
config_check_value(const struct config_entry *e, bool is_repeated, bool takes_list,
                   struct error *error)
{
    const char *why = NULL;

    if (is_repeated)
        why = takes_list ? "is given twice; write several values as [a, b]"
                         : "is given twice";
    else if (e->is_list && !takes_list)
        why = "takes one value, not a list";
    else if (e->value[0] == '\0') /* most likely a gap in a template */
        why = "has no value; give it one, or remove the line";
    else if (strncmp(e->value, "~/", 2) == 0)
        why = "begins with ~, which only a shell expands; write the full path";
    else if (strncmp(e->value, "\xe2\x80", 2) == 0 ||
             strstr(e->value, "\xc2\xa0") != NULL)
        why = "has typographic quotes or a no-break space; use plain ones";
    return why != NULL ? error_set(error, T4_E_INVALID, "%s %s", e->name, why) : T4_OK;
}
