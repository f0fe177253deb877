/*
 * database_select.c - see database_select.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/database_select.h"

#include <stdlib.h>
#include <string.h>

#include "base/memory.h"
#include "cli/database_print.h"
#include "fleet/catalog/record.h"

/* --- labels ------------------------------------------------------------------------- */

enum verdict { MATCHES, DIFFERS, MALFORMED };

static const char *
label_value(json_t *labels, struct t4_slice key)
{
    for (void *i = json_object_iter(labels); i != NULL;
         i = json_object_iter_next(labels, i))
        if (slice_equal(slice_str(json_object_iter_key(i)), key))
            return json_string_value(json_object_iter_value(i));
    return NULL;
}

/* The term ends at a comma or a NUL. */
static enum verdict
judge_term(json_t *labels, const char *term)
{
    bool is_negated = term[0] == '!';
    const char *key = term + is_negated, *rest = key + strcspn(key, "!=, ");
    const char *value = label_value(labels, slice_of(key, (size_t)(rest - key)));
    bool is_found = value != NULL;

    if (rest == key)
        return MALFORMED;
    if (*rest != ',' && *rest != '\0') {
        if (is_negated || rest[rest[0] == '!'] != '=')
            return MALFORMED;
        is_negated = rest[0] == '!';
        rest += rest[1] == '=' ? 2 : 1; /* kubectl also has == */
        is_found =
            is_found && slice_equal(slice_str(value), slice_of(rest, strcspn(rest, ",")));
    }
    return is_found != is_negated ? MATCHES : DIFFERS;
}

static enum verdict
judge_labels(json_t *labels, struct text_list selectors)
{
    enum verdict worst = MATCHES;

    for (size_t i = 0; i < selectors.n; i++)
        for (const char *term = selectors.text[i];; term++) {
            enum verdict one = judge_term(labels, term);

            worst = one > worst ? one : worst;
            if ((term = strchr(term, ',')) == NULL)
                break;
        }
    return worst;
}

bool
label_selectors_are_valid(struct text_list selectors)
{
    return judge_labels(NULL, selectors) != MALFORMED;
}

bool
database_has_labels(const json_t *database, struct text_list selectors)
{
    return judge_labels(json_object_get(database, "labels"), selectors) == MATCHES;
}

/* --- order -------------------------------------------------------------------------- */

struct ranked {
    json_t *database;
    int64_t number;
    const char *text;
    size_t position; /* in the server's list, which is sorted by name */
};

static int
compare_ranked(const void *a, const void *b)
{
    const struct ranked *x = a, *y = b;
    int order = strcmp(x->text, y->text);

    if (x->number != y->number)
        return x->number > y->number ? -1 : 1;
    return order != 0 ? order : (x->position > y->position) - (x->position < y->position);
}

void
databases_sort(json_t *databases, int64_t order, bool reverse)
{
    static const char *const members[] = {"name",
                                          "state",
                                          "size_bytes",
                                          "requests_per_minute",
                                          "cost_cents_per_month",
                                          "quota_used_percent",
                                          "branches",
                                          "created"};
    const char *by = members[order];
    size_t n = json_array_size(databases);
    struct ranked *all = mem_alloc((n + 1) * sizeof *all);

    for (size_t i = 0; i < n; i++) {
        json_t *o = json_incref(json_array_get(databases, i));

        all[i] = (struct ranked){
            o, member_int(o, by),
            strcmp(by, "state") == 0 ? database_state(o) : member_text(o, by), i};
    }
    qsort(all, n, sizeof *all, compare_ranked);
    for (size_t i = 0; i < n; i++)
        json_array_set_new(databases, reverse ? n - 1 - i : i, all[i].database);
    mem_free(all);
}
