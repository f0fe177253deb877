/*
 * uploads.c - stores the files of a run while the next ones are being made.
 *
 * A request to a bucket takes longer than making a file, so several are in flight.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/checkpoint_int.h"

t4_status
uploads_put(const struct run_target *t, const char *key, struct t4_slice body,
            struct error *error)
{
    struct file_name name;
    bool is_file = sst_key_parse(slice_str(key), name.sha256, &name.term, &name.index);
    bool found = false;
    t4_status status =
        t->resumes ? objectlog_walk(t->log, key, "", object_note_any, &found, error)
                   : T4_OK;

    if (status == T4_OK && !found)
        status = objectlog_create_hashed(t->log, key, body, is_file ? name.sha256 : NULL,
                                         error);
    return status == T4_E_EXISTS ? objectlog_replace(t->log, key, body, error) : status;
}

static void *
upload_main(void *arg)
{
    struct file_upload *u = arg;

    u->status = uploads_put(u->target, u->key, buffer_slice(&u->object), &u->error);
    return NULL;
}

static t4_status
wait_for(struct file_upload *u, struct error *error)
{
    if (u->target == NULL)
        return T4_OK;
    thread_join(&u->thread);
    u->target = NULL;
    if (u->status != T4_OK && error != NULL)
        *error = u->error;
    return u->status;
}

t4_status
uploads_begin(struct run_target *t, const char key[SST_KEY_BYTES], struct buffer *object,
              struct error *error)
{
    struct file_upload *u = &t->upload[t->n_uploads++ % UPLOADS_MAX];
    t4_status status = wait_for(u, error);
    struct buffer spare = u->object;

    if (status != T4_OK)
        return status;
    u->target = t;
    memcpy(u->key, key, sizeof u->key);
    u->object = *object;
    *object = spare;
    thread_start_or_run(&u->thread, "t4-upload", upload_main, u);
    return T4_OK;
}

t4_status
uploads_end(struct run_target *t, t4_status status, struct error *error)
{
    for (unsigned i = 0; i < UPLOADS_MAX; i++) {
        t4_status outcome = wait_for(&t->upload[i], status == T4_OK ? error : NULL);

        status = status == T4_OK ? outcome : status;
        buffer_free(&t->upload[i].object);
    }
    return status;
}
