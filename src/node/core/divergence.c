/*
 * divergence.c - the alarm DIVERGED, and the file that keeps it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "format/text.h"
#include "node/cluster.h"
#include "node/core/core_int.h"
#include "node/eras.h"

#define FILE_NAME "diverged"
#define REBUILDS_MAX 3u /* a server that keeps going wrong waits for the operator */
#define FORGET_MS (UINT64_C(24) * 3600 * 1000)

static const char *const what_follows[] = {
    [DIVERGENCE_LEAVING] = "it is leaving the members, and will rebuild itself; if no "
                           "other member is left, " RECOVER_HINT,
    [DIVERGENCE_LEFT] = "it is rebuilding itself",
    [DIVERGENCE_CHECKING] =
        "it has rebuilt itself, and serves again once its peers agree",
    [DIVERGENCE_WAITING] = "it keeps its log and waits; " RECOVER_HINT};

/* --- the alarm ---------------------------------------------------------------------- */

/* [lock] */
static void
enter(struct core *c, enum divergence_phase phase)
{
    struct divergence *d = &c->divergence;
    bool is_raised = phase != DIVERGENCE_NONE;

    d->state.phase = phase;
    d->serial++;
    atomic_store(&d->is_raised, is_raised);
    if (c->hub != NULL)
        watch_hub_refuse(c->hub, is_raised ? ETCD_DIVERGED : ETCD_OK);
    metric_set(&c->metrics, METRIC_DIVERGED, is_raised);
    metric_set(&c->metrics, METRIC_DIVERGED_AT, (int64_t)(d->state.found_ms / 1000));
    lazy_wake(&d->rebuilder);
}

static void
log_alarm(const struct divergence_state *s)
{
    LOG_ERROR("DIVERGED: this server's data differs from the cluster's, so it refuses "
              "its clients",
              "reason", s->reason, "next", what_follows[s->phase], "earlier_rebuilds",
              log_u64(s->rebuilds).text, NULL);
}

/* A difference that survives a new engine is in the log.  One that survives both is not ours
 * to mend. */
static void
raise_alarm(struct core *c, const char *reason, bool may_rebuild, bool suspects_log)
{
    struct divergence *d = &c->divergence;
    struct divergence_state *s = &d->state, said;
    uint64_t now = env_wall_ms(c->options.env);
    bool has_survived;

    mutex_lock(&d->lock);
    has_survived = s->phase == DIVERGENCE_CHECKING;
    if (s->phase == DIVERGENCE_WAITING ||
        (may_rebuild && s->phase != DIVERGENCE_NONE && !has_survived)) {
        mutex_unlock(&d->lock);
        return;
    }
    if (now > s->found_ms + FORGET_MS)
        s->rebuilds = 0;
    if (s->rebuilds >= REBUILDS_MAX || (has_survived && s->suspects_log))
        may_rebuild = false;
    s->suspects_log = suspects_log || has_survived;
    s->found_ms = now;
    snprintf(s->reason, sizeof s->reason, "%s", reason);
    enter(c, may_rebuild ? DIVERGENCE_LEAVING : DIVERGENCE_WAITING);
    said = *s;
    mutex_unlock(&d->lock);
    log_alarm(&said);
}

void
divergence_raise(struct core *c, const char *reason, bool may_rebuild)
{
    raise_alarm(c, reason, may_rebuild, false);
}

void
divergence_raise_for_log(struct core *c, const char *reason)
{
    raise_alarm(c, reason, true, true);
}

bool
divergence_advance(struct core *c, enum divergence_phase from, enum divergence_phase to)
{
    bool advances;

    mutex_lock(&c->divergence.lock);
    advances = c->divergence.state.phase == from;
    if (advances)
        enter(c, to);
    mutex_unlock(&c->divergence.lock);
    return advances;
}

struct divergence_state
divergence_state(struct core *c)
{
    struct divergence_state s;

    mutex_lock(&c->divergence.lock);
    s = c->divergence.state;
    mutex_unlock(&c->divergence.lock);
    return s;
}

bool
divergence_holds_logs(struct core *c, bool disk_is_low)
{
    enum divergence_phase phase = divergence_state(c).phase;

    return phase == DIVERGENCE_WAITING ||
           (!disk_is_low &&
            (phase != DIVERGENCE_NONE || atomic_load(&c->divergence.is_undecided)));
}

void
divergence_show(struct core *c, struct node_cluster_view *view)
{
    struct divergence_state s = divergence_state(c);

    if (s.phase == DIVERGENCE_NONE)
        return;
    view->is_diverged = true;
    view->is_ready = false;
    snprintf(view->why, sizeof view->why,
             "DIVERGED: this server's data differs from the cluster's: %s; %s", s.reason,
             what_follows[s.phase]);
}

void
divergence_show_to_parts(struct core *c)
{
    mutex_lock(&c->divergence.lock);
    enter(c, c->divergence.state.phase);
    mutex_unlock(&c->divergence.lock);
}

/* --- the file ----------------------------------------------------------------------- */

#define LINE(form, name, member)                                                         \
    TEXT_LINE(name, TEXT_##form, struct divergence_state, member)
static const struct text_line lines[] = {
    LINE(NUMBER, "phase", phase),       LINE(NUMBER, "suspects-log", suspects_log),
    LINE(NUMBER, "rebuilds", rebuilds), LINE(NUMBER, "found-ms", found_ms),
    LINE(SENTENCE, "reason", reason),
};
const struct text_record divergence_text = TEXT_RECORD("t4-diverged", 1, lines);

static void
write_text(void *state, const struct env_stat *, struct buffer *out)
{
    text_encode(out, &divergence_text, state);
}

t4_status
divergence_save(struct core *c, const struct divergence_state *s, struct error *error)
{
    struct divergence_state copy = *s;

    return env_replace_file(c->options.env, c->data_dir, FILE_NAME, write_text, &copy,
                            error);
}

/* A damaged file still shows that there was an alarm, but not whether a rebuild is safe. */
static struct divergence_state
parse(struct t4_slice text)
{
    struct divergence_state s = {0};

    if (text_decode(text, &divergence_text, &s) == T4_OK && s.phase <= DIVERGENCE_WAITING)
        return s;
    return (struct divergence_state){.phase = DIVERGENCE_WAITING,
                                     .reason = "its file '" FILE_NAME "' cannot be read"};
}

static t4_status
read_file(struct env *env, const char *data_dir, struct divergence_state *s,
          struct error *error)
{
    char *path = env_path(data_dir, FILE_NAME), text[512];
    size_t got;
    t4_status status = env_read_start(env, path, text, sizeof text, &got, error);

    mem_free(path);
    if (status == T4_OK)
        *s = parse(slice_of(text, got));
    return status;
}

bool
node_directory_is_diverged(struct env *env, const char *data_dir)
{
    struct divergence_state s;
    t4_status status = read_file(env, data_dir, &s, &(struct error){0});

    return status == T4_OK ? s.phase != DIVERGENCE_NONE : status != T4_E_NOTFOUND;
}

/* The server then starts like one with an empty disk, and its entries stay readable. */
static t4_status
set_log_aside(struct core *c, uint64_t found_ms, struct error *error)
{
    struct env *env = c->options.env;
    char name[48], *from = env_path(c->data_dir, "wal"), *to;
    struct env_stat st;
    t4_status status = T4_OK;

    snprintf(name, sizeof name, WAL_DIVERGED_PREFIX "%" PRIu64, found_ms);
    to = env_path(c->data_dir, name);
    if (env->stat(env->state, to, &st, NULL) !=
        T4_OK) /* else we crashed after this step */
        status = env->rename(env->state, from, to, error);
    if (status == T4_OK)
        status = env->sync_dir(env->state, c->data_dir, error);
    if (status == T4_OK)
        LOG_WARN("the log may differ from the cluster's, and was set aside", "saved", to,
                 "hint", "delete that folder when you no longer need it", NULL);
    mem_free(from);
    mem_free(to);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
divergence_open(struct core *c, bool *is_wrong, struct error *error)
{
    struct divergence_state *s = &c->divergence.state;
    struct error unread = {0};
    t4_status status = read_file(c->options.env, c->data_dir, s, &unread);

    *is_wrong = false;
    if (status == T4_E_NOTFOUND)
        return T4_OK;
    if (status != T4_OK) {
        *error = unread;
        return status;
    }
    if (s->phase != DIVERGENCE_NONE && c->member == NULL) {
        error_set(error, T4_E_INVALID, "the data in %s differs from its cluster's: %s",
                  c->data_dir, s->reason);
        error_cause(error, CAUSE_WRONG_DIRECTORY);
        return error_hint(
            error, "start it with --peer-listen; if its cluster is lost, " RECOVER_HINT);
    }
    if ((s->phase == DIVERGENCE_WAITING || s->phase == DIVERGENCE_LEAVING) &&
        c->options.lead.discard_divergent_tail) {
        s->phase = DIVERGENCE_LEFT;
        s->suspects_log = true;
        s->rebuilds = 0;
        s->found_ms = s->found_ms != 0 ? s->found_ms : env_wall_ms(c->options.env);
    }
    if (s->phase == DIVERGENCE_LEAVING || s->phase == DIVERGENCE_WAITING)
        log_alarm(s);
    *is_wrong = s->phase == DIVERGENCE_LEFT;
    return *is_wrong && s->suspects_log ? set_log_aside(c, s->found_ms, error) : T4_OK;
}

t4_status
divergence_emptied(struct core *c, struct error *error)
{
    struct divergence_state *s = &c->divergence.state;

    s->phase = DIVERGENCE_CHECKING;
    s->rebuilds++;
    LOG_WARN("rebuilding this server's data from the log and the object store", "reason",
             s->reason, NULL);
    return divergence_save(c, s, error);
}
