/*
 * etcd_config.c - see etcd_config.h.
 *
 * libyaml resolves aliases, so a document may have cycles.  We descend into one level of
 * sections, and count what we pass on.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/etcd_config.h"

#include <ctype.h>
#include <errno.h>
#include <strings.h>
#include <yaml.h>

#include "base/buffer.h"
#include "base/memory.h"

#define KEY_MAX 80u
#define KEYS_MAX 512u

/* The flag for a key in a section has this prefix.  The first row that matches counts. */
static const struct {
    const char *section, *key_start, *prefix;
} sections[] = {
    {"client-transport-security", "allowed-", "client-cert-"},
    {"client-transport-security", "", ""},
    {"peer-transport-security", "allowed-", "peer-cert-"},
    {"peer-transport-security", "", "peer-"},
    {"socket-options", "", "socket-"},
    {"discovery-config", "", "discovery-"},
};

struct config_reader {
    yaml_document_t document;
    etcd_config_fn *take;
    void *arg;
    uint32_t n_keys;
    struct error *error;
};

static const char *
prefix_in(const char *section, const char *key)
{
    for (size_t i = 0; i < sizeof sections / sizeof sections[0]; i++)
        if (strcmp(section, sections[i].section) == 0 &&
            strncasecmp(key, sections[i].key_start, strlen(sections[i].key_start)) == 0)
            return sections[i].prefix;
    return NULL;
}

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
join_item(struct buffer *out, const yaml_node_t *node)
{
    const char *text = scalar_text(node);

    if (text == NULL)
        return false;
    if (out->len > 0)
        buffer_append_u8(out, ',');
    if (node->data.scalar.style == YAML_PLAIN_SCALAR_STYLE && is_whole_float(text))
        buffer_printf(out, "%.0f", strtod(text, NULL));
    else
        buffer_append_text(out, text);
    while (out->len > 0 && out->data[out->len - 1] == '\n') /* of a block scalar */
        out->len--;
    return out->len <= ETCD_CONFIG_MAX;
}

static t4_status
pass_value(struct config_reader *r, const char *name, const yaml_node_t *node)
{
    struct buffer value = {0};
    bool is_valid = true;

    if (node->type != YAML_SEQUENCE_NODE)
        is_valid = join_item(&value, node);
    else
        for (const yaml_node_item_t *item = node->data.sequence.items.start;
             is_valid && item < node->data.sequence.items.top; item++)
            is_valid = join_item(&value, yaml_document_get_node(&r->document, *item));
    buffer_append_u8(&value, '\0');
    if (is_valid)
        r->take(r->arg, name, (const char *)value.data);
    buffer_free(&value);
    return is_valid
               ? T4_OK
               : refuse_at(r, node,
                           "expected a value or a list of values; check the indentation");
}

/* `section` is NULL at the top.  As in etcd, the case of a key does not matter. */
static t4_status
read_mapping(struct config_reader *r, const yaml_node_t *node, const char *section)
{
    t4_status st = T4_OK;

    if (section != NULL && scalar_text(node) != NULL && scalar_text(node)[0] == '\0')
        return T4_OK;
    if (node->type != YAML_MAPPING_NODE)
        return refuse_at(r, node, "expected lines of the form \"name: value\"");
    for (const yaml_node_pair_t *p = node->data.mapping.pairs.start;
         st == T4_OK && p < node->data.mapping.pairs.top; p++) {
        const yaml_node_t *key = yaml_document_get_node(&r->document, p->key);
        const yaml_node_t *value = yaml_document_get_node(&r->document, p->value);
        const char *text = scalar_text(key);
        char name[2 * KEY_MAX];

        if (++r->n_keys > KEYS_MAX)
            return refuse_at(r, key, "there are too many settings");
        if (text == NULL || strlen(text) > KEY_MAX)
            return refuse_at(r, key, "expected the name of a setting");
        snprintf(name, sizeof name, "%s%s",
                 section != NULL ? prefix_in(section, text) : "", text);
        for (char *c = name; *c != '\0'; c++) {
            if ((unsigned char)*c > '~')
                return refuse_at(r, key,
                                 "the name has a character that is not ASCII, such as a "
                                 "no-break space");
            *c = (char)tolower((unsigned char)*c);
        }
        if (strcmp(text, "<<") == 0) /* YAML's merge key */
            st = read_mapping(r, value, section);
        else if (section == NULL && prefix_in(name, "") != NULL)
            st = read_mapping(r, value, name);
        else
            st = pass_value(r, name, value);
    }
    return st;
}

/* NOTFOUND: the stream has ended. */
static t4_status
read_document(struct config_reader *r, yaml_parser_t *parser)
{
    const yaml_node_t *root;
    t4_status st = T4_OK;

    if (!yaml_parser_load(parser, &r->document))
        return parser->error == YAML_READER_ERROR
                   ? error_set(r->error, T4_E_INVALID, "byte %zu: %s",
                               parser->problem_offset, parser->problem)
                   : error_set(r->error, T4_E_INVALID, "line %zu: %s",
                               parser->problem_mark.line + 1,
                               parser->problem != NULL ? parser->problem
                                                       : "out of memory");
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
etcd_config_parse(struct t4_slice text, etcd_config_fn *take, void *arg,
                  struct error *error)
{
    struct config_reader r = {.take = take, .arg = arg, .error = error};
    yaml_parser_t parser;
    t4_status st;

    if (text.len > ETCD_CONFIG_MAX)
        return error_set(error, T4_E_INVALID, "it is larger than %u bytes",
                         ETCD_CONFIG_MAX);
    if (!yaml_parser_initialize(&parser))
        return error_set(error, T4_E_NOMEM, "out of memory");
    yaml_parser_set_input_string(&parser, text.len > 0 ? text.data : (const uint8_t *)"",
                                 text.len);
    while ((st = read_document(&r, &parser)) == T4_OK)
        continue;
    yaml_parser_delete(&parser);
    if (st != T4_E_NOTFOUND)
        return st;
    /* A truncated file would start an empty database in the default directory. */
    return r.n_keys > 0 ? T4_OK : error_set(error, T4_E_INVALID, "it has no settings");
}

t4_status
etcd_config_read(const char *path, etcd_config_fn *take, void *arg, struct error *error)
{
    uint8_t *text = mem_alloc(ETCD_CONFIG_MAX + 1);
    FILE *file = fopen(path, "re"); /* it may be a pipe */
    size_t n = file != NULL ? fread(text, 1, ETCD_CONFIG_MAX + 1, file) : 0;
    t4_status st = file == NULL || ferror(file)
                       ? error_set(error, T4_E_IO, "%s", strerror(errno))
                       : etcd_config_parse(slice_of(text, n), take, arg, error);

    if (file != NULL)
        fclose(file);
    mem_free(text);
    if (st == T4_OK)
        return st;
    error_wrap(error, "cannot read the configuration file %s", path);
    return error_hint(error, "--config-file takes etcd's settings as YAML or JSON, in "
                             "UTF-8 and indented with spaces");
}
