/*
 * conceal.c - keeps the server's paths, URLs and addresses out of what a guest is told.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/conceal.h"

#include <stdio.h>
#include <string.h>

#include "base/parse.h"
#include "plugin/object/object.h"
#include "service/service_int.h"

#define MASK "***"

/* HOST:PORT or [IPV6]:PORT, but not a time of day. */
static bool
has_port(const char *word, const char *end)
{
    const char *colon = memchr(word, ':', (size_t)(end - word));

    if (colon == NULL || colon + 1 == end)
        return false;
    if (memchr(word, '[', (size_t)(colon - word)) != NULL)
        return true;
    for (const char *p = word; p < colon; p++)
        if (*p == '.' || (*p >= 'a' && *p <= 'z'))
            return is_digit(colon[1]) && (colon + 3 < end && is_digit(colon[3]));
    return false;
}

/* A fleet's own database lies one folder below --data-dir, beside those of the tenants. */
static struct t4_slice
top_directory(const struct service *own)
{
    struct t4_slice dir = slice_str(node_options_of(service_node(own))->data_dir);

    while (own->catalog != NULL && dir.len > 1 && dir.data[dir.len - 1] != '/')
        dir.len--;
    while (dir.len > 1 && dir.data[dir.len - 1] == '/')
        dir.len--;
    return dir;
}

/* Returns where the word ends if it must be hidden, or NULL.  A directory may contain spaces. */
static const char *
end_of_secret(const char *word, struct t4_slice dir, bool hides_all_paths)
{
    const char *end = word + strcspn(word, " ");
    size_t n = dir.len;
    bool has_slash =
        n > 1 && memchr(dir.data, '/', n) != NULL; /* else it may be a word */

    for (const char *p = word; p < end; p++) {
        bool may_begin = p == word || strchr("\"'(=:", p[-1]) != NULL;

        if (strncmp(p, (const char *)dir.data, n) == 0 &&
            (has_slash || (p[n] == '/' && (may_begin || p[-1] == '/'))))
            return p + n + strcspn(p + n, " ");
        if (strncmp(p, "://", 3) == 0 || (hides_all_paths && *p == '/' && may_begin))
            return end;
    }
    return has_port(word, end) ? end : NULL;
}

/* A store's plugin may name anything: a bucket, a host, an account. */
static void
mask_rest(char *text)
{
    snprintf(text, strlen(text) + 1, "%s", MASK);
}

/* Log lines and the reports of peers quote errors without their causes, but with the mark. */
static void
conceal(const struct service *own, char *text, bool hides_all_paths)
{
    struct t4_slice data_dir = top_directory(own);
    const char *in = text;
    char *store = strstr(text, OBJECT_ERROR_MARK "\""), *out = text;

    if (store != NULL)
        mask_rest(store + strlen(OBJECT_ERROR_MARK));
    while (*in != '\0') {
        const char *end = end_of_secret(in, data_dir, hides_all_paths);
        size_t n = end != NULL ? (size_t)(end - in) : strcspn(in, " ");
        size_t kept = end != NULL && n > strlen(MASK) ? strlen(MASK) : n;

        memmove(out, end != NULL ? MASK : in, kept);
        out += kept;
        in += n;
        if (*in == ' ')
            *out++ = *in++;
    }
    *out = '\0';
}

void
service_conceal(const struct service *s, char *text)
{
    if (service_limits(s)->is_guest)
        conceal(service_limits(s)->host, text, false);
}

static void
conceal_error(const struct service *own, struct error *e, bool hides_all_paths)
{
    if (e->cause == CAUSE_STORE)
        mask_rest(e->message + (error_detail(e) - e->message));
    conceal(own, e->message, hides_all_paths);
    conceal(own, e->hint, hides_all_paths);
}

void
service_conceal_error(const struct service *s, struct error *error)
{
    if (service_limits(s)->is_guest)
        conceal_error(service_limits(s)->host, error, false);
}

void
service_conceal_paths(const struct service *own, struct error *error)
{
    conceal_error(own, error, true);
}

void
service_conceal_unless(const struct service *s, bool may_see, char *text)
{
    if (service_limits(s)->is_guest)
        conceal(service_limits(s)->host, text, false);
    else if (!may_see)
        conceal(s, text, false);
}

void
service_conceal_status(const struct service *s, bool may_see, struct node_status *status)
{
    if (service_limits(s)->is_guest || !may_see)
        status->leadership.url[0] = '\0';
    service_conceal_unless(s, may_see, status->leadership.why);
    service_conceal_unless(s, may_see, status->checkpoint.why);
    service_conceal_unless(s, may_see, status->hydration.why);
}

static char *
concealed_copy(const struct service *s, t4_report *report, struct t4_slice text)
{
    char *copy = (char *)(uintptr_t)owned_copy(owned_of(report), text).data;

    service_conceal(s, copy);
    return copy;
}

void
service_conceal_report(const struct service *s, t4_report *report)
{
    struct t4_slice *problems = (struct t4_slice *)(uintptr_t)report->problems;

    if (!service_limits(s)->is_guest)
        return;
    for (size_t i = 0; i < report->n_branches; i++) {
        t4_branch *b = (t4_branch *)(uintptr_t)report->branches[i];

        if (b->server != NULL && b->server[0] != '\0')
            b->server = concealed_copy(s, report, slice_str(b->server));
    }
    for (size_t i = 0; i < report->n_problems; i++)
        if (problems[i].len > 0)
            problems[i] = slice_str(concealed_copy(s, report, problems[i]));
}

void
service_conceal_holders(const struct service *s, t4_report *report)
{
    for (size_t i = 0; service_limits(s)->is_guest && i < report->n_warnings; i++) {
        t4_warning *w = (t4_warning *)(uintptr_t)report->warnings[i];

        if (w->key.len > 0)
            w->key = slice_str(concealed_copy(s, report, w->key));
        w->text = concealed_copy(s, report, slice_str(w->text));
    }
}
