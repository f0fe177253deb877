/*
 * change.c - sends a restore, an undo or a merge, or prints it for kubectl.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "cli/travel_ask.h"
#include "cli/words.h"
#include "server/run.h"

#define PRINTED_MAX (256u << 20)

static int
print_instead(struct travel_link *l, const struct change_flags *f,
              struct travel_request q)
{
    struct export_options o = {(enum export_form)f->print,
                               slice_of_flag(f->into_namespace), PRINTED_MAX};
    struct buffer text = {0};
    struct error error = {0};
    t4_report *r;

    export_prepare(&q, &o);
    q.max_bytes = TRAVEL_PAGE_MAX;
    if (travel_await(l, &q, &r, &error) != T4_OK)
        return travel_complain(l->v, &error);
    error = (struct error){0};
    if (export_report(&text, &l->decoding.own, &o, r, &error) == T4_E_DENIED)
        error_hint(&error, "nothing was printed; add --show-secrets");
    if (error.status == T4_OK) {
        printf("%.*s", SLICE_ARGS(buffer_slice(&text)));
        travel_print_warnings(l, r);
        if (r->n_changes + r->n_kvs == 0)
            command_warn(l->v, "nothing would change");
        if (r->missing > 0)
            error_set(&error, T4_E_REFUSED, "the output is incomplete");
    }
    buffer_free(&text);
    owned_free(r);
    return error.status == T4_OK ? EXIT_OK : complain(l->v, &error, EXIT_FAILED);
}

/* The error has room for only one danger, and the user must see each before accepting it. */
static void
list_dangers(struct travel_link *l, struct travel_request q, struct error *error)
{
    struct buffer flags = {0};
    t4_report *r;

    q.dry_run = q.count_only = true;
    if (travel_await(l, &q, &r, &(struct error){0}) == T4_OK && r->n_dangers > 0) {
        travel_print_warnings(l, r);
        for (size_t i = 0; i < r->n_dangers; i++)
            buffer_printf(&flags, " --accept=%.*s", SLICE_ARGS(r->dangers[i]));
        error_set(error, T4_E_PRECONDITION,
                  "nothing was written, because this could do harm");
        error_hint(error, "remove the cause, or add%.*s",
                   SLICE_ARGS(buffer_slice(&flags)));
    }
    buffer_free(&flags);
    owned_free(r);
}

int
travel_ask_accepting(struct travel_link *l, struct text_list dangers,
                     struct travel_request *q, t4_report **out)
{
    struct buffer accept = {0};
    struct error error = {0};

    for (size_t i = 0; i < dangers.n; i++)
        buffer_printf(&accept, "%s,", dangers.text[i]);
    if (accept.len > 0)
        q->change.accept =
            memcpy(pool_alloc(l->v->pool, accept.len), accept.data, accept.len - 1);
    buffer_free(&accept);
    if (travel_await(l, q, out, &error) == T4_OK)
        return EXIT_OK;
    if (error.cause == CAUSE_DANGER)
        list_dangers(l, *q, &error);
    return travel_complain(l->v, &error);
}

int
travel_ask_change(struct travel_link *l, const struct change_flags *f,
                  struct travel_request *q, t4_report **out)
{
    *out = NULL;
    if (flag_given(l->v, "print"))
        return print_instead(l, f, *q);
    if (f->into_namespace != NULL)
        return misused(l->v,
                       "add --print=manifests, and give the output to kubectl apply",
                       "only the API server can make copies in another namespace");
    q->change.one_revision = f->one_revision;
    return travel_ask_accepting(l, f->accept, q, out);
}

void
travel_print_written(const t4_report *r)
{
    if (r->n_transactions > 1)
        printf(" in %" PRId64 " transactions, from revision %" PRId64 " to %" PRId64,
               travel_count_written(r), r->transactions[0]->revision, r->revision);
    else if (r->revision > 0)
        printf(" as revision %" PRId64, r->revision);
    puts(r->missing > 0 ? "; the warnings say what is left" : "");
}

bool
travel_append_revisions(struct buffer *out, const t4_report *r)
{
    const t4_transaction **t = r->transactions;
    size_t ranges = 0;

    for (size_t first = 0, last = 0; first < r->n_transactions; first = ++last) {
        while (last + 1 < r->n_transactions &&
               travel_first_revision(t[last + 1]) == t[last]->revision + 1)
            last++;
        buffer_printf(out, " %" PRId64, travel_first_revision(t[first]));
        if (t[last]->revision > travel_first_revision(t[first]))
            buffer_printf(out, "-%" PRId64, t[last]->revision);
        ranges++;
    }
    return 2 * ranges <= TRAVEL_LIST_MAX;
}
