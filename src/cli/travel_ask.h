/*
 * travel_ask.h - sends requests about the past or about branches to where the flags say.
 *
 * Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_TRAVEL_ASK_H
#define CLI_TRAVEL_ASK_H

#include "api/decoded/export.h"
#include "cli/client_command.h"
#include "cli/decode.h"
#include "cli/target.h"
#include "server/options.h"
#include "travel/run.h"

/*
 * Works on the store if the settings name a store or a data directory, unless --endpoints
 * overrides them.  Otherwise asks the server.  The command must take the client's flags.
 * Returns the exit status, after printing any error.  Free *out with owned_free().
 */
int travel_ask(struct invocation *v, const struct travel_request *q, t4_report **out);

/* The same in steps, for several requests.  Start with {.v = v}. */
struct travel_link {
    struct invocation *v;
    bool needs_store;           /* never ask a server */
    const char *other_store;    /* as for given_settings() */
    bool server_opens_other;    /* so our settings do not apply if we ask one */
    struct client *client;      /* NULL: work on the store */
    struct client_queue *queue; /* NULL: the client is the caller's */
    int64_t timeout_ns;         /* unless --command-timeout is given; 0: none */
    bool may_use_both;          /* a merge can take a store and a server */
    bool has_warned;            /* see travel_warn_of_clock() */
    struct decoding decoding;   /* see travel_decode() */
    struct run_options options;
    struct backends backends;
    struct node_options node;
    struct travel_context context;
};
/*
 * Applies --decode, --object and --namespace.  Call it before travel_connect(), after the
 * request's range is set.  Prints errors, and returns the exit status.
 */
int travel_decode(struct travel_link *l, const struct decode_flags *f,
                  struct travel_request *q);
int travel_connect(struct travel_link *l); /* prints errors; returns the exit status */
/* The same for a command that never works on a store. */
int travel_connect_server(struct travel_link *l);
/* Instead of connecting: uses l->options and the open l->backends.store. */
void travel_use_store(struct travel_link *l, const char *data_dir, bool is_built_in);
t4_status travel_send(struct travel_link *l, const struct travel_request *q,
                      t4_report **out, struct error *error);
/* Like travel_send(), but it shows progress, prints errors, and returns the exit status. */
int travel_ask_over(struct travel_link *l, const struct travel_request *q,
                    t4_report **out);
/* The same, but it leaves the error to the caller. */
t4_status travel_await(struct travel_link *l, const struct travel_request *q,
                       t4_report **out, struct error *error);
int travel_complain(const struct invocation *v, const struct error *error);
struct target travel_target(struct travel_link *l);
/* Sends a read, and passes each page to fn until the end, the limit, or fn returns false. */
typedef bool travel_page_fn(void *arg, const t4_report *page);
t4_status travel_send_pages(struct travel_link *l, struct travel_request q,
                            travel_page_fn *fn, void *arg, struct error *error);
void travel_disconnect(struct travel_link *l); /* also after a failure */

/* change.c: the flags that restores, undos and merges share. */
struct change_flags {
    struct text_list accept;
    bool one_revision;
    int64_t print; /* enum export_form, if the flag is given */
    const char *into_namespace;
};
#define CHANGE_FLAGS(in, member)                                                         \
    FLAG(in, member.accept, "accept", LIST, "DANGER",                                    \
         "go ahead despite this danger, such as address-taken; may be repeated",         \
         .not_with = "print"),                                                           \
        SWITCH(in, member.one_revision, "one-revision",                                  \
               "write one transaction or nothing, although watchers may miss objects",   \
               .not_with = "print"),                                                     \
        FLAG(in, member.print, "print", CHOICE, "FORM",                                  \
             "write nothing, and print manifests or a script of kubectl commands",       \
             .valid = EXPORT_FORMS, .not_with = "json"),                                 \
        FLAG(in, member.into_namespace, "into-namespace", NAME, "NAME",                  \
             "with --print: make copies in this namespace")
/* Like travel_ask_over(), with these flags.  *out is NULL if nothing is left to print. */
int travel_ask_change(struct travel_link *l, const struct change_flags *f,
                      struct travel_request *q, t4_report **out);
/* The same with only --accept. */
int travel_ask_accepting(struct travel_link *l, struct text_list dangers,
                         struct travel_request *q, t4_report **out);
/* Ends the line that says what was written: with its revisions, and with what is missing. */
void travel_print_written(const t4_report *r);
/* Appends the report's revisions as arguments of t4 undo.  False: that takes too many. */
bool travel_append_revisions(struct buffer *out, const t4_report *r);

/* True for a directory from t4 restore, which has only a store until its first start. */
bool travel_is_unstarted(const char *data_dir);

/* Limits the request to a prefix.  NULL does nothing; "" names all keys. */
void travel_set_prefix(struct invocation *v, struct travel_request *q,
                       const char *prefix);
/* Converts the values of a repeated flag. */
const struct t4_slice *travel_key_list(struct invocation *v, struct text_list list);
/* The flags with which restore and fork name a moment. */
struct moment_flags {
    const char *any, *time;
    int64_t revision;
    const char *checkpoint; /* a number or its key */
};
static inline int
moment_flags_given(const struct moment_flags *f)
{
    return (f->any != NULL) + (f->time != NULL) + (f->revision > 0) +
           (f->checkpoint != NULL);
}
/* Sets q->at or q->at_mark.  At most one of the flags may be given. */
t4_status travel_read_moment(const struct moment_flags *f, struct travel_request *q,
                             struct error *error);
/* Reads a revision, a time or a mark's label.  "now" is the present. */
t4_status travel_parse_moment(const char *text, t4_moment *out, const char **mark,
                              struct error *error);
/* Sets both the revision and the time of *at or, if that is not NULL, of a mark. */
t4_status travel_find_moment(struct travel_link *l, t4_moment *at, const char *mark,
                             struct error *error);
#define MOMENT_HELP "a revision, a time such as 14:03 or \"10m ago\", or a mark's label"

/* restore_command.c: after a restore of the whole database, counts the keys that it changed. */
bool travel_count_restored(struct travel_link *l, const char *branch, t4_report *r);
/* Prints where a restore, a reset or a merge wrote, and the command that undoes it. */
void travel_print_undo(struct travel_link *l, const struct travel_request *q,
                       const char *branch, const t4_report *r);
void travel_moment_json(struct buffer *out, const char *name, t4_moment m);

/* undo_command.c: says which changes an undo has reversed, or would reverse. */
void travel_print_undone(const struct travel_request *q, const t4_report *r);

/* restored_objects.c: prints a table of a restore's objects by kind.  Sorts the tallies. */
void travel_print_kinds(const struct travel_link *l, const struct travel_request *q,
                        t4_report *r);
void travel_print_warnings(const struct travel_link *l, const t4_report *r);
/* Prints the report's doubt about the request's time, once for each link. */
void travel_warn_of_clock(struct travel_link *l, const t4_report *r);
/* Appends the members that only a report with objects or warnings has. */
void travel_objects_json(struct buffer *out, const t4_report *r);

/* compare_command.c: prints each change and conflict, and the totals.  `decoder` may be NULL. */
void travel_print_changes(const t4_report *r, bool json, const struct decoder *decoder);
/* Prints the modules and triggers that a restore changes. */
void travel_print_scripts(const t4_report *r);
/* Appends them as the member "scripts" of a JSON object. */
void travel_scripts_json(struct buffer *out, const t4_report *r);
extern const struct command branch_diff_command, branch_merge_command;

#endif
