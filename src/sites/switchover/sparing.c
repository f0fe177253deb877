/*
 * sparing.c - the note that lets the primary's own database serve while its branches close.
 *
 * The note is a copy of one version of `site`, in the folder of that database.  It only affects
 * when servers stop, so it is safe if it is lost or late, or if an older server ignores it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "sites/switchover/pass.h"

#define SPARED_KEY PROBE_PREFIX "spared"

t4_status
sites_spare(const struct sites *s, struct branch_folder folder,
            const struct site_object *version, struct error *error)
{
    struct object_store *store = object_view(s->other, folder);
    struct t4_put put = {.size = sizeof put, .key = slice_str(SPARED_KEY)};
    struct buffer text = {0};
    t4_status status;

    site_encode(&text, version);
    put.body = buffer_slice(&text);
    status = object_put(store, &put, OBJECT_RETRY(s->timeout_ns), NULL, error);
    buffer_free(&text);
    object_close(store);
    return status;
}

t4_status
sites_is_spared(const struct sites *s, struct object_store *main,
                struct branch_folder folder, const struct site_object *site,
                bool *is_spared, struct error *error)
{
    struct object_store *store = object_view(main, folder);
    struct objectlog *log = sites_handle(s, store);
    struct buffer text = {0};
    struct site_object note;
    t4_status status = objectlog_fetch(log, SPARED_KEY, OBJECT_TEXT_MAX, &text, error);

    *is_spared = status == T4_OK && site_decode(buffer_slice(&text), &note) == T4_OK &&
                 note.change == site->change && note.counter == site->counter;
    buffer_free(&text);
    objectlog_close(log);
    object_close(store);
    return object_is_passing(status) ? status : T4_OK;
}
