/*
 * flag_names.c - see flag_names.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/flag_names.h"

#include <stdio.h>
#include <string.h>

#include "base/assert.h"

#define NAMES_MAX 32

static struct {
    const char *ours, *theirs;
} names[NAMES_MAX];
static size_t n_names;

void
flag_names_add(const char *ours, const char *theirs)
{
    CHECK(n_names < NAMES_MAX);
    names[n_names].ours = ours;
    names[n_names++].theirs = theirs;
}

/* Returns NULL unless `word` begins with a flag that has another name, and *n bytes. */
static const char *
other_name(const char *word, size_t *n)
{
    if (strncmp(word, "--", 2) != 0)
        return NULL;
    *n = strspn(word, "abcdefghijklmnopqrstuvwxyz0123456789-");
    for (size_t i = 0; i < n_names; i++)
        if (strlen(names[i].ours) == *n - 2 &&
            strncmp(word + 2, names[i].ours, *n - 2) == 0)
            return names[i].theirs;
    return NULL;
}

const char *
flag_names_apply(const char *text, struct renamed_text *room)
{
    size_t used = 0;

    if (n_names == 0 || strstr(text, "--") == NULL)
        return text;
    /* Only a space begins a word, so paths and quoted values stay as they are. */
    for (const char *at = text; *at != '\0' && used < sizeof room->text;) {
        char *end = room->text + used;
        size_t n, left = sizeof room->text - used;
        const char *name = at == text || at[-1] == ' ' ? other_name(at, &n) : NULL;

        if (name != NULL) {
            used += (size_t)snprintf(end, left, "--%s", name);
        } else {
            n = strcspn(at + 1, "-") + 1;
            used += (size_t)snprintf(end, left, "%.*s", (int)n, at);
        }
        at += n;
    }
    return used < sizeof room->text ? room->text : text;
}
