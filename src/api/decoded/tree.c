/*
 * tree.c - parses JSON into a tree.  See decoded_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "api/decoded/decoded_int.h"
#include "api/protojson/scanner.h"
#include "base/assert.h"
#include "base/encode.h"
#include "base/memory.h"

/*
 * The items are allocated at once, and so are the strings, so pointers stay valid.
 * Finished lists fill the items from the start.  Unfinished ones form a stack at the end.
 */
struct parser {
    struct scanner scanner;
    struct tree *tree;
    size_t top;
};

static struct t4_slice
parse_text(struct parser *p)
{
    struct buffer *strings = &p->tree->strings;
    struct t4_slice text = slice_of(strings->data + strings->len, p->scanner.text.len);

    CHECK(text.len <= strings->capacity - strings->len);
    buffer_append_slice(strings, buffer_slice(&p->scanner.text));
    return text;
}

static int
by_name(const void *a, const void *b)
{
    return slice_compare(((const struct item *)a)->name, ((const struct item *)b)->name);
}

static int
by_position(const void *a, const void *b)
{
    const struct item *x = a, *y = b;

    return (x->source.data > y->source.data) - (x->source.data < y->source.data);
}

static int
by_name_and_position(const void *a, const void *b)
{
    int order = by_name(a, b);

    return order != 0 ? order : by_position(a, b);
}

/* Of several members with one name, the last one counts, as in most parsers. */
static void
finish_list(struct parser *p, struct item *list, size_t n)
{
    struct item *stacked = p->tree->items + p->top;
    bool is_object = list->type == ITEM_OBJECT;

    qsort(stacked, n, sizeof *stacked, is_object ? by_name_and_position : by_position);
    list->at = p->tree->items + p->tree->n;
    for (size_t i = 0; i < n; i++)
        if (!is_object || i + 1 == n || by_name(&stacked[i], &stacked[i + 1]) != 0)
            memmove(&list->at[list->n++], &stacked[i], sizeof *stacked);
    p->tree->n += list->n;
    p->top += n;
}

static struct item
parse_item(struct parser *p, struct t4_slice name)
{
    struct scanner *s = &p->scanner;
    struct item item = {.name = name};
    int first = scanner_peek(s);
    size_t start = s->at, n = 0;

    if (first == '{' || first == '[') {
        item.type = first == '{' ? ITEM_OBJECT : ITEM_ARRAY;
        for (; first == '{' ? scanner_member(s, n) : scanner_element(s, n); n++) {
            struct item child = parse_item(p, first == '{' ? parse_text(p) : name);

            CHECK(p->top > p->tree->n);
            p->tree->items[--p->top] = child;
        }
        finish_list(p, &item, n);
    } else {
        item.type = first == '"' ? ITEM_STRING : ITEM_LITERAL;
        scanner_skip_value(s);
    }
    item.source = slice_of(s->input.data + start, s->at - start);
    item.text = item.type == ITEM_STRING ? parse_text(p) : item.source;
    return item;
}

bool
tree_parse(struct tree *t, struct t4_slice json)
{
    struct error error = {0};
    struct parser p = {{.input = json, .error = &error}, t, json_count_values(json) + 1};

    *t = (struct tree){.n = 1};
    if (json.len == 0 || p.top > TREE_VALUES_MAX)
        return false;
    t->items = mem_alloc(p.top * sizeof *t->items);
    buffer_reserve(&t->strings, json.len);
    t->items[0] = parse_item(&p, (struct t4_slice){0});
    buffer_free(&p.scanner.text);
    return !p.scanner.failed && scanner_peek(&p.scanner) < 0;
}

void
tree_free(struct tree *t)
{
    mem_free(t->items);
    buffer_free(&t->strings);
    *t = (struct tree){0};
}

const struct item *
item_member(const struct item *object, struct t4_slice name)
{
    const struct item wanted = {.name = name};

    return object->type == ITEM_OBJECT
               ? bsearch(&wanted, object->at, object->n, sizeof wanted, by_name)
               : NULL;
}
