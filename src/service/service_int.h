/*
 * service_int.h - shared by the files of service.
 *
 *   service.c    the table of operations, the order of steps, what goes through the log
 *   permit.c     who the caller is, and what each request needs
 *   users.c      logins, users and roles     watch.c    permission for watchers
 *   read.c       waits for the data, reads, checks that this server led
 *   whole.c      hashes of the whole state   snapshot.c the whole state as a file
 *   cluster.c    members, and the leader     status.c   what a server says about itself
 *   downgrade.c  versions that a cluster could return to
 *
 * contest_int.h has the rest: locks and elections.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_SERVICE_INT_H
#define SERVICE_SERVICE_INT_H

#include "auth/tokens.h"
#include "auth/trial.h"
#include "base/env/lazy.h"
#include "base/env/thread.h"
#include "base/usage/overload.h"
#include "format/servers.h"
#include "service/heritage.h"
#include "service/service.h"

#define USER_HINTS 4096u

struct service {
    struct service_options options; /* [const] */
    struct node *node;
    struct metrics *metrics;
    struct usage_account *clients; /* [const] the account above those of all callers */
    const struct log_sink *sink;   /* [const] a guest's; or NULL */

    struct token_format simple_tokens;
    struct tokens *tokens;
    _Atomic uint32_t user_hint[USER_HINTS]; /* by hash of the name; may be wrong */
    struct password_queue *passwords;
    struct {
        struct mutex lock; /* a leaf */
        struct condition ended;
        uint64_t until_ns; /* [lock] logins wait for the write; 0: none is under way */
        struct lazy_thread retries;
    } signing;
    const _Atomic bool *requires_auth; /* or NULL */
    struct trial *trial;               /* NULL without --auth-trial */
    struct heritage *heritage;         /* only for a branch that has inherited users */
    struct accounts *admitted; /* [commit role] with it: those of the last admit() */
    struct {
        struct mutex lock;
        struct heritage *first; /* [lock] those of all guests; only a host has any */
    } heirs;

    struct {
        struct mutex lock;
        _Atomic bool stopping;
        struct workers *lane[3]; /* [lock] NULL until the first request */
        const struct travel_host *_Atomic host;
        struct travel_pages *pages; /* [lock] set with the first lane */
        struct job finishing;       /* of a change that a crash interrupted */
        bool will_finish;           /* [lock] that job is queued */
    } travel;
    struct mutex describing;      /* a leaf; for the limits of an account */
    struct mutex disconnecting;   /* a leaf */
    _Atomic uint64_t disconnects; /* [written with disconnecting] the last one's number */
    struct slow_log *slow;
    struct traffic *traffic;
    struct waiting *waiting;
    struct overload overload;
    struct router *router; /* NULL on a single server */
    struct {
        struct mutex lock; /* a leaf */
        char peer_urls
            [PEER_URLS_BYTES]; /* [lock] what MemberUpdate gave a single t4 etcd */
    } updated;

    const struct service_mirror *mirror;    /* NULL unless it started as a mirror */
    const struct service_catalog *catalog;  /* NULL unless it is a fleet's catalog */
    const struct service_catalog *reseeder; /* NULL unless it is a server's own */
    const struct service_catalog *doctor;   /* the same */
};

/* Each answers the request once.  Do not touch the request after that. */
void service_answer(struct service_request *r, enum etcd_error error);
/* Counts it, too. */
void service_refuse(struct service_request *r, enum etcd_error error);

const char *service_op_name(enum service_op op);

/* These carry out SERVICE_RESEED and SERVICE_DATABASE. */
void service_reseed(struct service_request *r);
void service_diagnose(struct service_request *r);
void service_database(struct service_request *r);

/* Step 1 of some operations. */
enum etcd_error service_check_accounts(const struct service *s,
                                       const struct service_request *r);
enum etcd_error service_check_member_add(const struct service *s,
                                         const struct service_request *r);

/* Step 3 again, after the request has found out what else it needs. */
enum etcd_error service_permit_again(struct service_request *r);
/* May the caller of a running request also read or write this range?  A refusal is not audited. */
bool service_may_access(const struct service_request *r, uint32_t access,
                        struct t4_slice key, struct t4_slice range_end);
/* Step 3 again, where the request takes effect.  The second is a node_request.admit. */
enum etcd_error service_permit_after_read(struct service_request *r);
enum etcd_error service_permit_in_log(struct node_request *node, struct evaluation *e);
/* Checks again, and returns the accounts that the origin's user points into.  Release them. */
enum etcd_error service_permit_and_hold(struct service_request *r,
                                        struct accounts **held);
/*
 * For a server whose users and roles may be outdated. Turns a refusal that newer ones might
 * lift into NO_LEADER, after which clients try another server.
 */
enum etcd_error service_withhold_denial(const struct service_request *r,
                                        enum etcd_error error);
enum etcd_error service_hash_password(const struct service *s, struct t4_slice password,
                                      struct buffer *hash);
/* Keeps the caller's rights in r->script, for the checks that a script makes later. */
enum etcd_error service_pin_rights(struct service_request *r);
extern const struct node_guard service_guard;
/* Logs a failure of the auth plugin, and returns the client's error. */
enum etcd_error service_plugin_failed(const struct error *error);

/* signing.c */
void service_signing_init(struct service *s);
void service_signing_free(struct service *s);
/* After a token was issued.  It may block for a few seconds. */
void service_list_signer(struct service *s);

/* heritage.c */
void service_heritage_init(struct service *s);
void service_heritage_free(struct service *s);
/* Returns a reference to what remains of the branch's own accounts. */
struct accounts *heritage_apply(struct heritage *h, struct accounts *own);
uint64_t heritage_serial(struct service *s);

/* Of service_current_accounts(). */
static inline uint64_t
service_accounts_serial(struct service *s)
{
    return s->heritage == NULL ? node_accounts_serial(s->node) : heritage_serial(s);
}

/* usage.c.  The accounts stay valid as long as the caller. */
struct usage_account *service_address_account(const struct service *s,
                                              const struct caller *c);
struct usage_account *service_user_account(const struct service *s,
                                           const struct caller *c, struct t4_slice name);
enum etcd_error service_count_request(struct service_request *r);
/* Gives the request its budget.  service_finish() releases it, and calls done(). */
void service_begin_budget(struct service_request *r);
void service_finish(struct service_request *r);
/* Queues r->job for a worker, within the limit of long reads.  Or refuses the request. */
void service_give_to_worker(struct service_request *r);
/* True if the request has waited for a thread, and its connection has closed meanwhile. */
bool service_is_orphaned(const struct service_request *r);

/* survey.c and disconnect.c */
enum etcd_error service_check_usage(const struct service *s,
                                    const struct service_request *r);
enum etcd_error service_check_disconnect(const struct service *s,
                                         const struct service_request *r);
void service_survey(struct service_request *r);
uint64_t
service_disconnect(struct service_request *r); /* returns the connections closed */
enum etcd_error service_check_disconnects(struct service *s,
                                          const struct service_request *r);

/* Fails if root has disconnected the caller since its first check. */
static inline enum etcd_error
service_check_connected(struct service *s, const struct service_request *r)
{
    return r->caller == NULL || r->caller->disconnects == s->disconnects
               ? ETCD_OK
               : service_check_disconnects(s, r);
}

/* quotas.c */
void service_apply_quotas(struct usage_account *account, const struct accounts *a,
                          const struct auth_user *user);
enum etcd_error service_quotas_write(struct service_request *r);

/* audit.c.  audit_check() collects the `checks` of one audit_decision(). */
#define AUDIT_ADMIN (-1) /* a type of permission that only root has */
void audit_check(struct buffer *checks, const struct accounts *a,
                 const struct auth_user *user, struct auth_permission need, bool allowed);
void audit_decision(const struct service *s, const struct service_request *r,
                    struct t4_slice user, struct t4_slice checks,
                    enum etcd_error refusal);
/* The plugin only says yes or no.  This finds a permission that explains a yes. */
bool audit_find_rule(const struct accounts *a, const struct auth_user *user,
                     const struct auth_permission *need, struct service_verdict *out);
bool audit_stops(const struct service *s, const struct service_request *r);

/* Steps 5 to 7 of the operations.  Any thread. */
void service_read(struct service_request *r);
void service_hash(struct service_request *r);
void service_travel(struct service_request *r);
void service_identify(struct service_request *r);
void service_status(struct service_request *r);
void service_describe(struct service_request *r);
void service_member_add(struct service_request *r);
void service_member_remove(struct service_request *r);
void service_member_update(struct service_request *r);
void service_member_promote(struct service_request *r);
void service_move_leader(struct service_request *r);
void service_downgrade(struct service_request *r);
void service_authenticate(struct service_request *r);
void service_accounts(struct service_request *r);
void service_script(struct service_request *r);
void service_write(struct service_request *r); /* through the log, then done() */
void service_through_log(struct service_request *r, void (*done)(struct node_request *));
/* ETCD_TIMEOUT, and a line in the log, if the request is abandoned. */
enum etcd_error service_check_caller(const struct service_request *r);

bool service_read_is_linearizable(const struct service_request *r, bool is_first_piece);
/* Waits for the workers of service_travel(). */
void service_travel_init(struct service *s);
void service_travel_free(struct service *s);
enum etcd_error service_check_script(const struct service *s,
                                     const struct service_request *r);
/* Turns a put below the call prefix into a call. */
enum etcd_error service_recognize_call(const struct service *s,
                                       struct service_request *r);
bool service_script_may_run_here(const struct service_request *r);

/* Writes the list of members into the answer. */
void service_members_write(struct service_request *r);
/* Peer URLs are separated by spaces, client URLs by commas. */
void service_write_member(struct service_request *r, uint32_t field, uint64_t id,
                          const char *name, const char *peer_urls,
                          const char *client_urls, bool is_learner);
/* Joins the request's URLs with spaces.  False: they are invalid, or do not fit. */
bool service_join_peer_urls(const struct service_request *r, char *out, size_t size);

/* Runs a permitted request on this server. */
void service_carry_out(struct service_request *r);

/* scripts.c.  Replaces the CallResponse with the response to the put or transaction. */
void service_answer_as_put(struct service_request *r);

/* waiting.c */
struct waiting *waiting_new(struct service *s);
void waiting_stop(struct waiting *w);
void waiting_free(struct waiting *w);
/* Adds the waiting calls to the response of Running or Kill, and carries out the latter. */
void waiting_list(struct waiting *w, const struct script_request *q, struct chain *out);

/* route.c. `refusal` is the result of service_permit(). */
void route_submit(struct router *t, struct service_request *r, enum etcd_error refusal);
void route_stop(struct router *t);
void route_free(struct router *t);

/* mirror.c.  The first returns false if the request does not concern etcd. */
bool service_mirror_takes(struct service_request *r, enum etcd_error refusal);
void service_former_mirror(struct service_request *r);

/* members.c. The first returns false if the request changes no member. */
bool members_carry_out(struct service_request *r);
void members_write(struct service_request *r, uint32_t field);

/* Begins an answer with the usual header. */
void service_begin_answer(struct service_request *r, struct response_header *header);

#endif
