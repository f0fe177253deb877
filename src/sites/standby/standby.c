/*
 * standby.c - starts and stops the two threads.  See standby.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/hash.h"
#include "format/site.h"
#include "sites/standby/standby_int.h"

#define TEST_NS (3 * SECOND) /* a stop waits for it */
#define WAIT_NS (500 * MILLISECOND)

static uint64_t
home_of(const struct settings *set)
{
    const char *name = set->clients.node_id, *dir = set->place.data_dir;

    return hash_bytes(hash_bytes(0, name, strlen(name)), dir, strlen(dir));
}

static t4_status
test_primary(struct node_standby *self, struct error *error)
{
    struct standby *s = container_of(self, struct standby, for_nodes);
    struct object_store *source = NULL;
    struct standby_report report;
    struct buffer text = {0};
    t4_status status;

    standby_look(self, &report);
    if (self->is_copier || report.problem[0] != '\0') /* that is a finding already */
        return T4_OK;
    status = s->options.open_source(s->options.arg, s->source_url, &source, error);
    if (status == T4_OK)
        status = object_get(source, slice_str(MANIFEST_KEY), 0, T4_TO_THE_END,
                            OBJECT_TEXT_MAX, OBJECT_RETRY(TEST_NS), &text, NULL, error);
    if (status != T4_OK)
        error_wrap(error, "cannot read the primary's store");
    object_close(source);
    buffer_free(&text);
    return status;
}

struct standby *
standby_start(const struct standby_options *options)
{
    struct standby *s = mem_zalloc(sizeof *s);
    struct env *env = options->env;
    struct site_object site = {0};

    s->options = *options;
    s->options.store = object_view(options->store, (struct branch_folder){0});
    object_cancel_alone(s->options.store);
    snprintf(s->source_url, sizeof s->source_url, "%s", options->source_url);
    s->options.source_url = s->source_url;
    site_set_other(&site, s->source_url);
    memcpy(s->primary, site.other, sizeof s->primary);
    s->for_nodes = (struct node_standby){s->primary,
                                         options->set->standby.interval_ns,
                                         options->set->standby.max_lag_ns / MILLISECOND,
                                         standby_look,
                                         test_primary,
                                         false,
                                         0};
    env->random(env->state, &s->id, sizeof s->id);
    s->id =
        standby_holder((uint32_t)s->id, node_agreed_format(&s->options.set->database));
    s->home = home_of(options->set);
    s->report_ns = env_now_ns(env);
    s->site = objectlog_new(
        &(struct objectlog_options){.env = env,
                                    .store = s->options.store,
                                    .address = "",
                                    .timeout_ns = options->set->lead.timeout_ns});
    mutex_init(&s->lock);
    condition_init(&s->changed);
    lazy_init(&s->copier);
    lazy_init(&s->elector);
    lazy_start(&s->copier, "t4-copy-log", standby_copier_turn, s);
    lazy_start(&s->elector, "t4-copy-elect", standby_election_turn, s);
    lazy_wake(&s->elector);
    return s;
}

void
standby_set_catalog(struct standby *s, struct catalog *c)
{
    s->catalog = c;
    lazy_wake(&s->copier);
}

struct node_standby *
standby_for_nodes(struct standby *s)
{
    return s != NULL ? &s->for_nodes : NULL;
}

t4_status
standby_wait_for_copy(struct standby *s, struct error *error)
{
    struct error why = {0};
    t4_status status =
        object_head(s->options.store, slice_str(MANIFEST_KEY),
                    OBJECT_ONCE(s->options.set->lead.timeout_ns), NULL, &why);
    const char *problem = status == T4_E_NOTFOUND ? s->report.problem : why.message;

    if (status == T4_OK || status == T4_E_CORRUPT) /* a node says more about damage */
        return T4_OK;
    mutex_lock(&s->lock);
    condition_wait_for(&s->changed, &s->lock, WAIT_NS);
    error_set(error, T4_E_BUSY, "waiting for the copy of %s%s%s", s->primary,
              problem[0] != '\0' ? ": " : "", problem);
    mutex_unlock(&s->lock);
    return T4_E_BUSY;
}

void
standby_stop(struct standby *s)
{
    if (s == NULL)
        return;
    mutex_lock(&s->lock);
    s->is_stopping = true;
    if (s->follower != NULL)
        follower_cancel(s->follower);
    mutex_unlock(&s->lock);
    objectlog_stop(s->site);
    object_cancel(s->options.store);
    lazy_stop(&s->elector);
    lazy_stop(&s->copier);
    standby_drop_follower(s);
    standby_resign(s);
}

void
standby_free(struct standby *s)
{
    if (s == NULL)
        return;
    standby_stop(s);
    lazy_destroy(&s->elector);
    lazy_destroy(&s->copier);
    objectlog_close(s->site);
    object_close(s->source);
    object_close(s->options.store);
    condition_destroy(&s->changed);
    mutex_destroy(&s->lock);
    mem_free(s);
}
