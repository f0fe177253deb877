/*
 * adopt.c - see adopt.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/adopt.h"

#include <unistd.h>

#include "base/env/when.h"
#include "base/hints.h"
#include "base/log.h"
#include "data/branch/branch.h"
#include "log/leadership/recovery.h"
#include "log/roster/edit.h"
#include "server/etcd_flags.h"

/* A missing object reads as empty, without a tag. */
static t4_status
read_text(const struct first_start *f, const char *key, struct buffer *text,
          struct t4_object_info *info, struct error *error)
{
    t4_status st;

    *info = (struct t4_object_info){.size = sizeof *info};
    st = object_get(f->store, slice_str(key), 0, T4_TO_THE_END, SERVERS_TEXT_MAX,
                    OBJECT_RETRY(f->options->set.lead.timeout_ns), text, info, error);
    if (st != T4_E_NOTFOUND)
        return st;
    info->tag_length = 0;
    return T4_OK;
}

static t4_status
swap_text(const struct first_start *f, const char *key, const struct buffer *text,
          const struct t4_object_info *old, struct error *error)
{
    const struct t4_put put = {.size = sizeof put,
                               .key = slice_str(key),
                               .body = buffer_slice(text),
                               .condition = old->tag_length > 0 ? T4_PUT_IF_MATCH
                                                                : T4_PUT_IF_ABSENT,
                               .if_match = slice_of(old->tag, old->tag_length)};

    return object_put(f->store, &put, OBJECT_RETRY(f->options->set.lead.timeout_ns), NULL,
                      error);
}

/* --- the word ----------------------------------------------------------------------- */

static bool
has_line(const struct buffer *text, const char *word)
{
    for (size_t start = 0, i = 0; i < text->len; i++) {
        if (text->data[i] != '\n')
            continue;
        if (slice_equal(slice_of(text->data + start, i - start), slice_str(word)))
            return true;
        start = i + 1;
    }
    return false;
}

t4_status
adopt_find_line(const struct first_start *f, const char *line, bool *is_found,
                struct error *error)
{
    struct t4_object_info info;
    struct buffer text = {0};
    t4_status st = read_text(f, ADOPTED_KEY, &text, &info, error);

    *is_found = st == T4_OK && has_line(&text, line);
    buffer_free(&text);
    return st;
}

t4_status
adopt_add_line(const struct first_start *f, const char *line, struct error *error)
{
    struct t4_object_info info;
    struct buffer text = {0};
    t4_status st = read_text(f, ADOPTED_KEY, &text, &info, error);

    if (st == T4_OK && !has_line(&text, line)) {
        buffer_printf(&text, "%s\n", line);
        st = swap_text(f, ADOPTED_KEY, &text, &info, error);
    }
    buffer_free(&text);
    return st;
}

static t4_status
check_word(const struct first_start *f, struct error *error)
{
    const char *word = f->options->etcd->adopt_word;
    bool is_used;
    t4_status st = adopt_find_line(f, word, &is_used, error);

    if (!is_used)
        return st;
    error_set(error, T4_E_INVALID,
              "the data directory is empty, no server of %s answers, and "
              "--adopt-store=%s was already used",
              object_url(f->store), word);
    return error_hint(error, "start the other servers; if all are lost again, give "
                             "--adopt-store a new value, such as today's date");
}

t4_status
adopt_use_up_word(const struct first_start *f, struct error *error)
{
    return adopt_add_line(f, f->options->etcd->adopt_word, error);
}

/* --- the members -------------------------------------------------------------------- */

t4_status
adopt_read_servers(const struct first_start *f, struct server_list *list,
                   struct t4_object_info *info, struct error *error)
{
    struct buffer text = {0};
    t4_status st = read_text(f, SERVERS_KEY, &text, info, error);

    memset(list, 0, sizeof *list);
    if (st == T4_OK && info->tag_length > 0 &&
        servers_decode(buffer_slice(&text), list) != T4_OK) {
        error_set(error, T4_E_CORRUPT, "the list of servers in %s is damaged",
                  object_url(f->store));
        st = error_hint(error, "delete the object \"" SERVERS_KEY
                               "\"; running servers will register again");
    }
    buffer_free(&text);
    return st;
}

/* kubeadm joins no machine while a listed member is unhealthy. */
static t4_status
remove_all_members(const struct first_start *f, struct error *error)
{
    struct t4_object_info info;
    struct server_list list;
    struct buffer text = {0};
    t4_status st = adopt_read_servers(f, &list, &info, error);

    if (st != T4_OK || list.n + list.n_announced == 0)
        return st;
    roster_remove_all(&list);
    list.version++;
    servers_encode(&text, &list);
    st = swap_text(f, SERVERS_KEY, &text, &info, error);
    buffer_free(&text);
    return st;
}

/* --- the lock ----------------------------------------------------------------------- */

static void
wait_for_leader(unsigned seconds_left)
{
    if (seconds_left % 15 == 0)
        LOG_INFO("checking that no leader is alive", "seconds_left",
                 log_u64(seconds_left).text, NULL);
    sleep(1);
}

static void
log_loss(const char *message, const char *branch, const struct recovery *r)
{
    char time[WHEN_BYTES];

    LOG_WARN(message, "revision", log_i64(r->last.revision).text, "written",
             r->last.index > 0 ? when_format(r->last.time_ms, time) : "never",
             "last_leader", r->lock.address, "branch", branch, NULL);
}

/* --- the branches ------------------------------------------------------------------- */

struct adoption {
    const struct first_start *start;
    struct server_list lost;
    t4_status status;
    struct error *error;
};

/* A branch with servers of its own may still be running. */
static bool
has_only_lost_members(struct adoption *a, const struct lock_object *lock)
{
    for (uint32_t i = 0; i < lock->n_members; i++)
        if (servers_find(&a->lost, lock->member[i].id) == NULL)
            return false;
    return true;
}

static void
adopt_branch(void *arg, const struct branch_info *branch)
{
    struct adoption *a = arg;
    struct recovery_options options = {
        .env = env_posix(), .timeout_ns = a->start->options->set.lead.timeout_ns};
    struct recovery r;
    t4_status st;

    if (a->status != T4_OK || branch->id == object_folder(a->start->store).id)
        return;
    options.store = object_view(a->start->store,
                                (struct branch_folder){branch->parent_id, branch->id});
    st = recovery_run(&options, &r, a->error);
    options.accept_loss = st == T4_OK && r.is_needed && has_only_lost_members(a, &r.lock);
    if (options.accept_loss && (st = recovery_run(&options, &r, a->error)) == T4_OK)
        log_loss("adopted a branch; any writes after this revision are lost",
                 branch->name, &r);
    object_close(options.store);
    if (first_start_retries(st))
        a->status = st;
    else if (st != T4_OK)
        LOG_WARN("cannot adopt a branch; see t4 recover", "branch", branch->name,
                 "reason", a->error->message, NULL);
}

/* Those that were awake would wait for the lost members.  Damage here must not stop main. */
static t4_status
adopt_branches(const struct first_start *f, struct error *error)
{
    const struct branch_options family = {.env = env_posix(),
                                          .store = f->store,
                                          .timeout_ns = f->options->set.lead.timeout_ns};
    struct adoption a = {.start = f, .error = error};
    struct t4_object_info info;
    t4_status st = adopt_read_servers(f, &a.lost, &info, error);

    if (st == T4_OK)
        st = branch_list(&family, adopt_branch, &a, error);
    if (first_start_retries(st))
        return st;
    if (st != T4_OK)
        LOG_WARN("cannot list the branches to adopt them; see t4 recover", "reason",
                 error->message, NULL);
    return a.status;
}

/* --- the store ---------------------------------------------------------------------- */

t4_status
adopt_store(const struct first_start *f, struct error *error)
{
    const struct lead_settings *set = &f->options->set.lead;
    struct recovery_options options = {.env = env_posix(),
                                       .store = f->store,
                                       .timeout_ns = set->timeout_ns,
                                       .checks_any_holder = true,
                                       .wait_second =
                                           set->take_over_now ? NULL : wait_for_leader};
    struct recovery r;
    t4_status st = check_word(f, error);

    if (st == T4_OK)
        st = recovery_run(&options, &r, error);
    if (st != T4_OK)
        return st;
    /* Such a server shows no sign of life, and may have writes that the store lacks. */
    if (!r.is_needed && r.lock.rule == RULE_LOCAL && !r.lock.released &&
        (f->peers != NULL || !set->take_over_now)) {
        error_set(error, T4_E_INVALID,
                  "%.200s uploads to this store asynchronously, and has not released it",
                  r.lock.address);
        return error_hint(error, "stop it; if it is lost, " RECOVER_HINT);
    }
    if (r.is_needed)
        log_loss("adopting the store will lose any writes after this revision; if an old "
                 "member still has its data directory, stop this server now",
                 BRANCH_MAIN, &r);
    f->show_wait(f->arg, "checking that no leader is alive, before adopting the store");
    options.accept_loss = true;
    st = recovery_run(&options, &r, error);
    if (st == T4_E_BUSY) /* waiting would take the store at that cluster's next outage */
        return error->status = T4_E_INVALID;
    if (st == T4_OK)
        st = adopt_branches(f, error);
    if (st == T4_OK)
        st = remove_all_members(f, error);
    if (st == T4_OK && r.is_needed)
        log_loss("adopted the store and removed its old members; any writes after this "
                 "revision are lost, and revisions jump",
                 BRANCH_MAIN, &r);
    else if (st == T4_OK)
        LOG_WARN("adopted the store and removed its old members; no acknowledged write "
                 "is lost",
                 NULL);
    return st;
}
