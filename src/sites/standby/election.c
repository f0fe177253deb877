/*
 * election.c - chooses the server that copies, and tells the others its lag.
 *
 * The copier swaps its report every two seconds.  Another server takes over if that stops.  Two
 * copiers only waste requests, so nothing depends on these times.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "sites/standby/standby_int.h"

#define RENEW_NS (2 * SECOND)
#define LOOK_NS SECOND
#define SILENCE_NS (6 * SECOND)
#define REQUEST_NS (5 * SECOND)

static t4_status
read_report(struct env *env, struct object_store *store,
            const struct object_policy *policy, struct standby_report *out,
            struct t4_object_info *info, struct error *error)
{
    struct buffer text = {0};
    int64_t age_ms;
    t4_status status;

    *info = (struct t4_object_info){.size = sizeof *info};
    status = object_get(store, slice_str(STANDBY_REPORT_KEY), 0, T4_TO_THE_END,
                        OBJECT_TEXT_MAX, policy, &text, info, error);
    if (status == T4_OK && standby_report_decode(buffer_slice(&text), out) != T4_OK)
        status = error_set(error, T4_E_CORRUPT,
                           "the object " STANDBY_REPORT_KEY " is damaged");
    buffer_free(&text);
    if (status != T4_OK) {
        memset(out, 0, sizeof *out);
        return status;
    }
    age_ms = info->date_ms > 0 && info->modified_ms > 0
                 ? info->date_ms - info->modified_ms
                 : (int64_t)(env_wall_ms(env) - out->time_ms);
    out->lag_ms += age_ms > 0 ? (uint64_t)age_ms : 0;
    return T4_OK;
}

t4_status
standby_read_report(struct env *env, struct object_store *store, uint64_t timeout_ns,
                    struct standby_report *out, struct error *error)
{
    return read_report(env, store, OBJECT_RETRY(timeout_ns), out,
                       &(struct t4_object_info){0}, error);
}

void
standby_look(struct node_standby *self, struct standby_report *out)
{
    struct standby *s = container_of(self, struct standby, for_nodes);

    mutex_lock(&s->lock);
    *out = s->report;
    out->lag_ms += (env_now_ns(s->options.env) - s->report_ns) / MILLISECOND;
    mutex_unlock(&s->lock);
}

static t4_status
write_report(struct standby *s, struct object_store *store, uint64_t holder,
             struct error *error)
{
    struct env *env = s->options.env;
    struct t4_object_info next = {.size = sizeof next};
    struct t4_put put = {.size = sizeof put,
                         .condition = s->version.tag_length > 0 ? T4_PUT_IF_MATCH
                                                                : T4_PUT_IF_ABSENT,
                         .key = slice_str(STANDBY_REPORT_KEY),
                         .if_match = slice_of(s->version.tag, s->version.tag_length)};
    struct standby_report r;
    struct buffer text = {0};
    t4_status status;

    standby_look(&s->for_nodes, &r);
    r.counter = s->counter + 1;
    r.holder = holder;
    r.home = s->home;
    r.time_ms = env_wall_ms(env);
    snprintf(r.name, sizeof r.name, "%s", s->options.set->clients.node_id);
    standby_report_encode(&text, &r);
    put.body = buffer_slice(&text);
    status = object_put(store, &put, OBJECT_ONCE(holder != 0 ? REQUEST_NS : SECOND),
                        &next, error);
    buffer_free(&text);
    if (status == T4_OK) {
        s->version = next;
        s->counter = r.counter;
    }
    return status;
}

static void
set_elected(struct standby *s, bool is_elected)
{
    if (s->is_elected == is_elected)
        return;
    mutex_lock(&s->lock);
    s->for_nodes.is_copier = s->is_elected = is_elected;
    if (is_elected)
        snprintf(s->report.name, sizeof s->report.name, "%s",
                 s->options.set->clients.node_id);
    else if (s->follower != NULL)
        follower_cancel(s->follower);
    mutex_unlock(&s->lock);
    LOG_INFO(is_elected ? "this server copies the primary's store"
                        : "another server has taken over the copying",
             "primary", s->primary, NULL);
    lazy_wake(&s->copier);
}

/* Sets *is_free if we may write the report. */
static t4_status
observe(struct standby *s, bool *is_free, struct error *error)
{
    struct standby_report r;
    t4_status status = read_report(s->options.env, s->options.store,
                                   OBJECT_ONCE(REQUEST_NS), &r, &s->version, error);
    uint64_t now = env_now_ns(s->options.env);
    bool is_first = s->changed_ns == 0, is_news = is_first || r.counter != s->counter;

    if (status == T4_E_CORRUPT) /* a seal gives no tag with that error */
        status = object_head(s->options.store, slice_str(STANDBY_REPORT_KEY),
                             OBJECT_ONCE(REQUEST_NS), &s->version, error);
    if (status != T4_OK && status != T4_E_NOTFOUND)
        return status;
    /* Only this shows a loss in the databases that are at rest.  The old report has the true lag. */
    if (s->is_elected && r.counter > 0 && r.counter < s->counter) {
        LOG_WARN("the standby's store was set back; copying again what it lacks", NULL);
        mutex_lock(&s->lock);
        s->is_set_back = true;
        s->report = r;
        s->report_ns = now;
        mutex_unlock(&s->lock);
    }
    s->counter = r.counter;
    if (is_news)
        s->changed_ns = now;
    *is_free = r.holder == 0 || r.holder == s->id || (is_first && r.home == s->home) ||
               now - s->changed_ns >= SILENCE_NS;
    if (is_news && r.counter > 0 && r.holder != s->id) {
        set_elected(s, false);
        mutex_lock(&s->lock);
        s->report = r;
        s->report_ns = now;
        mutex_unlock(&s->lock);
    }
    return T4_OK;
}

/* A server that cannot reach the primary falls silent now and then, so that another one tries. */
static bool
should_step_back(struct standby *s)
{
    uint64_t now = env_now_ns(s->options.env), since_ns = s->cut_off_ns;

    return since_ns != 0 && now > since_ns &&
           (now - since_ns) / (2 * SILENCE_NS) % 3 == 1;
}

uint64_t
standby_election_turn(void *standby)
{
    struct standby *s = standby;
    struct error error = {0};
    bool is_free = false;
    t4_status status;

    if (s->is_elected && (should_step_back(s) ||
                          write_report(s, s->options.store, s->id, &error) == T4_OK))
        return RENEW_NS;
    status = observe(s, &is_free, &error);
    if (status == T4_OK && is_free &&
        (status = write_report(s, s->options.store, s->id, &error)) == T4_OK) {
        set_elected(s, true);
        return RENEW_NS;
    }
    if (status != T4_OK && status != T4_E_PRECONDITION && status != T4_E_CANCELLED &&
        !s->is_elected) {
        mutex_lock(&s->lock);
        snprintf(s->report.problem, sizeof s->report.problem, "%.500s", error.message);
        mutex_unlock(&s->lock);
    }
    return LOOK_NS;
}

void
standby_resign(struct standby *s)
{
    struct object_store *view = object_view(s->options.store, (struct branch_folder){0});

    object_cancel_alone(view);
    if (s->is_elected)
        write_report(s, view, 0, &(struct error){0});
    s->is_elected = false;
    object_close(view);
}
