/*
 * member_command.c - t4 member list, add, remove, update and promote, and t4 move-leader.
 *
 * They print what etcdctl prints.  The list adds each member's health, unless the program is
 * named etcdctl.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/json_writer.h"
#include "cli/answer_table.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/endpoints.h"
#include "cli/output.h"
#include "cli/target.h"
#include "server/run.h"

struct member_flags {
    int64_t consistency;
    const char *peer_urls;
    bool learner;
};

/* What the responses of the service Cluster have in common. */
struct roll {
    const Etcdserverpb__ResponseHeader *header;
    Etcdserverpb__Member *const *members;
    size_t n;
    const Etcdserverpb__Member *added;      /* or NULL */
    const T4__V1__DescribeResponse *health; /* or NULL */
};
#define ROLL_OF(answer, ...)                                                             \
    (&(struct roll){.header = (answer)->header,                                          \
                    .members = (answer)->members,                                        \
                    .n = (answer)->n_members,                                            \
                    __VA_ARGS__})

/* NULL if the member has not started, or the server does not report health. */
static const T4__V1__MemberHealth *
health_of(const struct roll *r, const Etcdserverpb__Member *m)
{
    for (size_t i = 0; r->health != NULL && i < r->health->n_members; i++)
        if (r->health->members[i]->id == m->id)
            return r->health->members[i];
    return NULL;
}

/* --- JSON --------------------------------------------------------------------------- */

static void
json_id(struct buffer *b, const struct answer_style *style, const char *name, uint64_t id)
{
    if (style->hex)
        jw_printf(b, name, "%" PRIx64, id);
    else
        jw_unsigned(b, name, id);
}

static void
json_urls(struct buffer *b, const char *name, char *const *urls, size_t n)
{
    if (n == 0)
        return;
    jw_array(b, name);
    for (size_t i = 0; i < n; i++)
        jw_text(b, NULL, urls[i]);
    jw_array_end(b);
}

static void
json_member(struct buffer *b, const struct answer_style *style, const char *name,
            const struct roll *r, const Etcdserverpb__Member *m)
{
    const T4__V1__MemberHealth *h = health_of(r, m);

    jw_object(b, name);
    json_id(b, style, "ID", m->id);
    if (m->name[0] != '\0')
        jw_text(b, "name", m->name);
    json_urls(b, "peerURLs", m->peerurls, m->n_peerurls);
    json_urls(b, "clientURLs", m->clienturls, m->n_clienturls);
    if (m->islearner)
        jw_bool(b, "isLearner", true);
    if (h != NULL) {
        jw_text(b, "role", h->role);
        jw_bool(b, "reachable", h->reachable);
        jw_text(b, "state", h->state);
        if (h->reason[0] != '\0')
            jw_text(b, "reason", h->reason);
        if (r->health->knows_sync_set)
            jw_bool(b, "in_sync_set", h->in_sync_set);
        if (r->health->by_majority)
            jw_bool(b, "voter", h->in_sync_set);
        if (h->lag >= 0)
            jw_number(b, "lag", h->lag);
        if (h->revision > 0)
            jw_number(b, "revision", h->revision);
    }
    jw_object_end(b);
}

static void
print_roll(const struct answer_style *style, const struct roll *r)
{
    struct buffer b = {0};

    jw_object(&b, NULL);
    jw_object(&b, "header");
    json_id(&b, style, "cluster_id", r->header->cluster_id);
    json_id(&b, style, "member_id", r->header->member_id);
    if (r->header->raft_term != 0)
        jw_unsigned(&b, "raft_term", r->header->raft_term);
    jw_object_end(&b);
    if (r->added != NULL)
        json_member(&b, style, "member", r, r->added);
    jw_array(&b, "members");
    for (size_t i = 0; i < r->n; i++)
        json_member(&b, style, NULL, r, r->members[i]);
    jw_array_end(&b);
    if (r->health != NULL)
        jw_text(&b, "summary", r->health->summary);
    jw_object_end(&b);
    print_json(&b);
}

/* --- list --------------------------------------------------------------------------- */

static void
add_urls(struct cells *c, char *const *urls, size_t n)
{
    struct buffer b = {0};

    for (size_t i = 0; i < n; i++)
        buffer_printf(&b, "%s%s", i > 0 ? "," : "", urls[i]);
    buffer_append_u8(&b, '\0');
    cells_add(c, "%s", (const char *)b.data);
    buffer_free(&b);
}

/* A line has no heading, so there the last two cells say what they are. */
static void
add_row(struct cells *c, const struct roll *r, const Etcdserverpb__Member *m,
        bool is_line)
{
    const T4__V1__MemberHealth *h = health_of(r, m);

    cells_add(c, "%" PRIx64, m->id);
    cells_add(c, "%s", m->name[0] != '\0' ? "started" : "unstarted");
    cells_add(c, "%s", m->name);
    add_urls(c, m->peerurls, m->n_peerurls);
    add_urls(c, m->clienturls, m->n_clienturls);
    cells_add(c, "%s", m->islearner ? "true" : "false");
    if (r->health == NULL || (h == NULL && is_line))
        return;
    cells_add(c, "%s", h != NULL ? h->role : "");
    cells_add(c, "%s", h != NULL ? h->state : "");
    if (h == NULL || !r->health->knows_sync_set)
        cells_add(c, "%s", is_line ? "may be confirming writes" : "");
    else if (is_line && r->health->by_majority)
        cells_add(c, "%s", h->in_sync_set ? "voter" : "not a voter");
    else if (is_line)
        cells_add(c, "%sconfirming writes", h->in_sync_set ? "" : "not ");
    else
        cells_add(c, "%s", h->in_sync_set ? "true" : "false");
    if (h == NULL || h->lag < 0)
        cells_add(c, "%s", is_line ? "lag unknown" : "");
    else
        cells_add(c, "%s%" PRId64, is_line ? "lag " : "", h->lag);
}

/* On standard error, so that the list has one line for each member. */
static void
print_trouble(const T4__V1__DescribeResponse *d)
{
    bool is_first = true;

    fflush(stdout);
    for (size_t i = 0; d != NULL && i < d->n_members; i++) {
        const T4__V1__MemberHealth *h = d->members[i];

        if (h->reason[0] == '\0')
            continue;
        if (is_first)
            fprintf(stderr, "%s\n", d->summary);
        is_first = false;
        fprintf(stderr, "  %s: %s\n", h->name, h->reason);
    }
}

static void
print_list(const struct answer_style *style, const struct roll *r)
{
    const char *heading[] = {
        "ID",         "STATUS", "NAME",  "PEER ADDRS",      "CLIENT ADDRS",
        "IS LEARNER", "ROLE",   "STATE", "CONFIRMS WRITES", "LAG",
        NULL};
    struct cells cells = {0};

    if (r->health == NULL)
        heading[6] = NULL;
    else if (r->health->by_majority)
        heading[8] = "VOTER";
    for (size_t i = 0; i < r->n; i++) {
        add_row(&cells, r, r->members[i], style->form == ANSWER_SIMPLE);
        if (style->form == ANSWER_SIMPLE)
            cells_print_line(&cells);
    }
    if (style->form == ANSWER_TABLE)
        cells_print_table(&cells, heading);
}

static int
list(struct client_session *s)
{
    const struct member_flags *f = s->v->flags;
    Etcdserverpb__MemberListRequest request = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
    Etcdserverpb__MemberListResponse *answer;
    T4__V1__DescribeResponse *health = NULL;
    struct error error = {0};
    int code = 0;

    request.linearizable = f->consistency == 0;
    answer = client_session_ask(s, "/etcdserverpb.Cluster/MemberList", &request,
                                &etcdserverpb__member_list_response__descriptor);
    if (answer == NULL)
        return s->status;
    if (!s->v->is_etcdctl)
        code = client_describe(s->client, (uint64_t)s->v->client.command_timeout_ns,
                               &health, &error);
    if (s->style.form == ANSWER_JSON)
        print_roll(&s->style, ROLL_OF(answer, .health = health));
    else if (s->style.form == ANSWER_FIELDS)
        print_message(&s->style, answer);
    else
        print_list(&s->style, ROLL_OF(answer, .health = health));
    print_trouble(health);
    client_free_answer(health);
    client_free_answer(answer);
    if (code == 0 || code == CLIENT_UNIMPLEMENTED)
        return EXIT_OK;
    error_wrap(&error, "cannot read the members' health");
    return complain(s->v, &error, EXIT_FAILED);
}

/* --- changes ------------------------------------------------------------------------ */

static int
check_form(const struct client_session *s)
{
    if (s->style.form != ANSWER_FIELDS)
        return EXIT_OK;
    return misused(s->v, "choose another format",
                   "this command does not support --write-out=fields");
}

static int
read_id(const struct client_session *s, uint64_t *id)
{
    const char *word = s->v->word[0];
    size_t n = strspn(word, "0123456789abcdefABCDEF");

    if (n == 0 || n > 16 || word[n] != '\0')
        return misused(s->v, "t4 member list shows the IDs",
                       "\"%.64s\" is not a member ID (a hexadecimal number)", word);
    *id = strtoull(word, NULL, 16);
    return check_form(s);
}

static int
read_urls(const struct client_session *s, char ***urls, size_t *n)
{
    const char *list = ((const struct member_flags *)s->v->flags)->peer_urls;
    char *copy;

    if (list == NULL || list[0] == '\0')
        return misused(s->v, "add --peer-urls=https://HOST:PORT",
                       "the member's peer URLs are missing");
    copy = pool_copy(s->v->pool, slice_str(list));
    *urls = pool_alloc(s->v->pool, (strlen(list) + 1) * sizeof **urls);
    while (copy != NULL)
        (*urls)[(*n)++] = strsep(&copy, ",");
    return check_form(s);
}

static void
print_change(const struct client_session *s, const void *answer, const struct roll *r,
             uint64_t id, const char *what)
{
    if (s->style.form == ANSWER_JSON)
        print_roll(&s->style, r);
    else if (s->style.form == ANSWER_PROTOBUF)
        print_message(&s->style, answer);
    else
        printf("Member %16" PRIx64 " %s cluster %16" PRIx64 "\n", id, what,
               r->header->cluster_id);
}

/* t4 needs none of these, but scripts for etcdctl read them. */
static void
print_variables(const struct client_session *s, const Etcdserverpb__MemberAddResponse *a)
{
    const char *name = s->v->word[0], *comma = "";

    printf("\nETCD_NAME=\"%s\"\nETCD_INITIAL_CLUSTER=\"", name);
    for (size_t i = 0; i < a->n_members; i++) {
        const Etcdserverpb__Member *m = a->members[i];

        for (size_t k = 0; k < m->n_peerurls; k++, comma = ",")
            printf("%s%s=%s", comma, m->id == a->member->id ? name : m->name,
                   m->peerurls[k]);
    }
    printf("\"\nETCD_INITIAL_ADVERTISE_PEER_URLS=\"%s\"\n"
           "ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
           ((const struct member_flags *)s->v->flags)->peer_urls);
}

static int
add(struct client_session *s)
{
    Etcdserverpb__MemberAddRequest request = ETCDSERVERPB__MEMBER_ADD_REQUEST__INIT;
    Etcdserverpb__MemberAddResponse *answer;
    int status = read_urls(s, &request.peerurls, &request.n_peerurls);

    if (status != EXIT_OK)
        return status;
    request.islearner = ((const struct member_flags *)s->v->flags)->learner;
    answer = client_session_ask(s, "/etcdserverpb.Cluster/MemberAdd", &request,
                                &etcdserverpb__member_add_response__descriptor);
    if (answer == NULL)
        return s->status;
    print_change(s, answer, ROLL_OF(answer, .added = answer->member), answer->member->id,
                 request.islearner ? "added as learner to" : "added to");
    if (s->style.form == ANSWER_SIMPLE)
        print_variables(s, answer);
    client_free_answer(answer);
    return EXIT_OK;
}

static int
remove_member(struct client_session *s)
{
    Etcdserverpb__MemberRemoveRequest request = ETCDSERVERPB__MEMBER_REMOVE_REQUEST__INIT;
    Etcdserverpb__MemberRemoveResponse *answer;
    int status = read_id(s, &request.id);

    if (status != EXIT_OK)
        return status;
    answer = client_session_ask(s, "/etcdserverpb.Cluster/MemberRemove", &request,
                                &etcdserverpb__member_remove_response__descriptor);
    if (answer == NULL)
        return s->status;
    print_change(s, answer, ROLL_OF(answer), request.id, "removed from");
    client_free_answer(answer);
    return note_removed(s->v, s->client, EXIT_OK, "1 member",
                        "a server with an empty data directory can join as a new one");
}

static int
update(struct client_session *s)
{
    Etcdserverpb__MemberUpdateRequest request = ETCDSERVERPB__MEMBER_UPDATE_REQUEST__INIT;
    Etcdserverpb__MemberUpdateResponse *answer;
    int status = read_id(s, &request.id);

    if (status == EXIT_OK)
        status = read_urls(s, &request.peerurls, &request.n_peerurls);
    if (status != EXIT_OK)
        return status;
    answer = client_session_ask(s, "/etcdserverpb.Cluster/MemberUpdate", &request,
                                &etcdserverpb__member_update_response__descriptor);
    if (answer == NULL)
        return s->status;
    print_change(s, answer, ROLL_OF(answer), request.id, "updated in");
    client_free_answer(answer);
    return EXIT_OK;
}

static int
promote(struct client_session *s)
{
    Etcdserverpb__MemberPromoteRequest request =
        ETCDSERVERPB__MEMBER_PROMOTE_REQUEST__INIT;
    Etcdserverpb__MemberPromoteResponse *answer;
    int status = read_id(s, &request.id);

    if (status != EXIT_OK)
        return status;
    answer = client_session_ask(s, "/etcdserverpb.Cluster/MemberPromote", &request,
                                &etcdserverpb__member_promote_response__descriptor);
    if (answer == NULL)
        return s->status;
    print_change(s, answer, ROLL_OF(answer), request.id, "promoted in");
    client_free_answer(answer);
    return EXIT_OK;
}

/* --- the tables --------------------------------------------------------------------- */

#define PEER_URLS_FLAG                                                                   \
    FLAG(member_flags, peer_urls, "peer-urls", TEXT, "LIST",                             \
         "where the other servers reach the member")

static const struct flag list_flags[] = {
    FLAG(member_flags, consistency, "consistency", CHOICE, "l|s",
         "l: get the list from the leader; s: from this server, which needs no leader",
         .default_text = "s", .valid = "l|s"),
    FLAGS_END,
};

static const struct flag add_flags[] = {
    PEER_URLS_FLAG,
    SWITCH(member_flags, learner, "learner", "keep it a replica until it is promoted"),
    FLAGS_END,
};

static const struct flag update_flags[] = {PEER_URLS_FLAG, FLAGS_END};

static const struct command list_command = {
    .name = "list",
    .what = "list the members, with their role, state and lag",
    .usage = "[--FLAG=VALUE]...",
    .takes = TAKES_CLIENT_FLAGS | PRINTS_IDS | PRINTS_TABLE,
    .flags = list_flags,
    .flags_bytes = sizeof(struct member_flags),
    .ask = list,
};

static const struct command add_command = {
    .name = "add",
    .what = "announce a member before it starts; a server also joins without this",
    .usage = "--peer-urls=LIST [--FLAG=VALUE]... NAME",
    .takes = TAKES_CLIENT_FLAGS | PRINTS_IDS,
    .flags = add_flags,
    .flags_bytes = sizeof(struct member_flags),
    .least = 1,
    .most = 1,
    .ask = add,
};

static const struct command remove_command = {
    .name = "remove",
    .what = "remove a member; its data directory cannot join again",
    .usage = "[--FLAG=VALUE]... ID",
    .takes = TAKES_CLIENT_FLAGS | PRINTS_IDS,
    .least = 1,
    .most = 1,
    .ask = remove_member,
};

static const struct command update_command = {
    .name = "update",
    .what = "change a member's peer URLs; a running one must keep its address among them",
    .usage = "--peer-urls=LIST [--FLAG=VALUE]... ID",
    .takes = TAKES_CLIENT_FLAGS | PRINTS_IDS,
    .flags = update_flags,
    .flags_bytes = sizeof(struct member_flags),
    .least = 1,
    .most = 1,
    .ask = update,
};

static const struct command promote_command = {
    .name = "promote",
    .what = "turn a replica into a full member",
    .usage = "[--FLAG=VALUE]... ID",
    .takes = TAKES_CLIENT_FLAGS | PRINTS_IDS,
    .least = 1,
    .most = 1,
    .ask = promote,
};

const struct command member_command = {
    .name = "member",
    .what = "list, add or remove the members of a cluster",
    .subcommand =
        (const struct command *const[]){&list_command, &add_command, &remove_command,
                                        &update_command, &promote_command, NULL},
};

/* --- t4 move-leader ----------------------------------------------------------------- */

struct leader_search {
    struct client_session *s;
    uint64_t leader; /* 0 until s->client is connected to it */
};

static bool
look_for_leader(void *arg, const char *endpoint)
{
    Etcdserverpb__StatusRequest request = ETCDSERVERPB__STATUS_REQUEST__INIT;
    Etcdserverpb__StatusResponse *a;
    struct leader_search *search = arg;
    struct client_session *s = search->s;

    client_free(s->client);
    s->client = NULL;
    s->v->client.endpoints = pool_copy(s->v->pool, slice_str(endpoint));
    a = client_session_ask(s, "/etcdserverpb.Maintenance/Status", &request,
                           &etcdserverpb__status_response__descriptor);
    if (a != NULL && a->header != NULL && a->header->member_id == a->leader)
        search->leader = a->leader;
    client_free_answer(a);
    return search->leader == 0;
}

static int
transfer_leadership(struct client_session *s)
{
    Etcdserverpb__MoveLeaderRequest request = ETCDSERVERPB__MOVE_LEADER_REQUEST__INIT;
    Etcdserverpb__MoveLeaderResponse *answer;
    struct leader_search search = {.s = s};
    struct error error = {0};
    int status = read_id(s, &request.targetid);

    if (status != EXIT_OK)
        return status;
    if (endpoints_each(s->v->client.endpoints, s->v->environment, look_for_leader,
                       &search, &error) != T4_OK)
        return complain(s->v, &error, EXIT_USAGE);
    if (search.leader == 0) {
        error_set(&error, T4_E_NOTFOUND, "none of the endpoints is the leader");
        error_hint(&error, "add it to --endpoints; t4 endpoint status --cluster shows "
                           "which server leads");
        return complain(s->v, &error, EXIT_FAILED);
    }
    answer = client_session_ask(s, "/etcdserverpb.Maintenance/MoveLeader", &request,
                                &etcdserverpb__move_leader_response__descriptor);
    if (answer == NULL)
        return s->status;
    if (!PRINT_FACTS(ID_FACT("previous_leader", search.leader),
                     ID_FACT("leader", request.targetid)))
        printf("Leadership transferred from %" PRIx64 " to %" PRIx64 "\n", search.leader,
               request.targetid);
    client_free_answer(answer);
    return EXIT_OK;
}

const struct command move_leader_command = {
    .name = "move-leader",
    .what = "make another member the leader",
    .usage = "[--FLAG=VALUE]... ID",
    .takes = TAKES_CLIENT_FLAGS,
    .unused = "write-out",
    .least = 1,
    .most = 1,
    .ask = transfer_leadership,
};
