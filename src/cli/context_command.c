/*
 * context_command.c - t4 context: adds, selects, shows and removes contexts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/report.h"
#include "cli/answer_table.h"
#include "cli/commands.h"
#include "cli/context.h"
#include "cli/context_import.h"
#include "cli/kubeadm.h"
#include "cli/output.h"
#include "cli/words.h"
#include "server/run.h"
#include "server/values.h"

struct context_flags {
    const char *value[CONTEXT_FIELDS];
    const char *from, *kubeadm_dir;
    bool skip_verify, kubeadm, update, use, none;
};

static int
context_exit_status(const struct invocation *v, const struct error *error)
{
    return error->status == T4_OK
               ? EXIT_OK
               : complain(v, error,
                          error->status == T4_E_INVALID ? EXIT_USAGE : EXIT_FAILED);
}

/* --- output ------------------------------------------------------------------------- */

/* The context that a client command would use, or "". */
static const char *
selected_name(const struct invocation *v, const struct contexts *all)
{
    const char *name = environment_value(v->environment, "T4_CONTEXT");

    if (context_overriding_variable(v) == NULL)
        name = all->current;
    return name != NULL ? name : "";
}

static void
warn_if_overridden(const struct invocation *v, const struct contexts *all)
{
    if (all->current != NULL && strcmp(all->current, selected_name(v, all)) != 0)
        command_warn(v, "the context %s does not apply while %s is set", all->current,
                     context_overriding_variable(v));
}

static void
print_context(const struct invocation *v, const struct contexts *all,
              const struct context *c)
{
    struct report r = {0};

    report_text(&r, "name", "name", c->name);
    report_bool(&r, "current", "current", strcmp(c->name, selected_name(v, all)) == 0);
    for (enum context_field i = 0; i < CONTEXT_FIELDS; i++) {
        char *key = pool_printf(v->pool, "%s", context_field_name[i]);

        for (char *dash = key; (dash = strchr(dash, '-')) != NULL;)
            *dash = '_';
        if (c->value[i] != NULL && i == CONTEXT_SKIP_VERIFY)
            report_bool(&r, key, context_field_name[i], true);
        else if (c->value[i] != NULL)
            report_text(&r, key, context_field_name[i], c->value[i]);
    }
    report_text(&r, "file", "stored in", all->path);
    output_report(&r);
    report_free(&r);
}

static void
print_context_change(const struct invocation *v, const struct contexts *all,
                     const struct context *c, const char *done)
{
    if (wants_json(v))
        print_context(v, all, c);
    else
        printf("Context %s %s\n", c->name, done);
}

static const char *
login_of(const struct context *c)
{
    if (c->value[CONTEXT_USER] != NULL)
        return c->value[CONTEXT_USER];
    return c->value[CONTEXT_TOKEN_FILE] != NULL ? "(token)"
           : c->value[CONTEXT_CERT] != NULL     ? "(certificate)"
                                                : "-";
}

static int
list_contexts(struct invocation *v)
{
    static const char *const heading[] = {"NAME",   "CURRENT", "ENDPOINTS", "DATABASE",
                                          "BRANCH", "USER",    NULL};
    struct error error = {0};
    struct cells cells = {0};
    struct contexts all;
    const char *selected;

    if (contexts_read(v, &all, &error) != T4_OK)
        return context_exit_status(v, &error);
    warn_if_overridden(v, &all);
    selected = selected_name(v, &all);
    if (selected[0] != '\0' && *contexts_link(&all, selected) == NULL)
        command_warn(v, "the selected context \"%.64s\" does not exist", selected);
    for (const struct context *c = all.first; c != NULL; c = c->next) {
        if (wants_json(v)) {
            print_context(v, &all, c);
            continue;
        }
        cells_add(&cells, "%s", c->name);
        cells_add(&cells, "%s", strcmp(c->name, selected) == 0 ? "*" : "-");
        for (enum context_field i = CONTEXT_ENDPOINTS; i <= CONTEXT_BRANCH; i++)
            cells_add(&cells, "%s", c->value[i] != NULL ? c->value[i] : "-");
        cells_add(&cells, "%s", login_of(c));
    }
    if (!wants_json(v) && all.first != NULL)
        cells_print_columns(&cells, heading);
    else if (!wants_json(v))
        fputs("No contexts yet. Create one with t4 context add.\n", stderr);
    return EXIT_OK;
}

static int
show_context(struct invocation *v)
{
    struct error error = {0};
    const struct context *c;
    struct contexts all;
    const char *name;

    if (contexts_read(v, &all, &error) != T4_OK)
        return context_exit_status(v, &error);
    warn_if_overridden(v, &all);
    name = v->n > 0 ? v->word[0] : selected_name(v, &all);
    if (name[0] == '\0') {
        error_set(&error, T4_E_NOTFOUND, "no context is selected");
        error_hint(&error,
                   "t4 context list shows the contexts, and t4 context use selects one");
    } else if ((c = contexts_find(&all, name, &error)) != NULL) {
        print_context(v, &all, c);
    }
    return context_exit_status(v, &error);
}

/* --- changes ------------------------------------------------------------------------ */

static t4_status
import_kubeadm(const struct invocation *v, struct context *c, struct error *error)
{
    const struct context_flags *f = v->flags;
    struct client_flags client = {.kubeadm_dir = f->kubeadm_dir};

    if (kubeadm_use_certificates(v->pool, &client, false, error) != T4_OK)
        return error->status;
    if (f->value[CONTEXT_ENDPOINTS] == NULL)
        c->value[CONTEXT_ENDPOINTS] = kubeadm_endpoint();
    c->value[CONTEXT_CACERT] = client.cacert;
    c->value[CONTEXT_CERT] = client.cert;
    c->value[CONTEXT_KEY] = client.key;
    return T4_OK;
}

static void
override_fields(const struct invocation *v, struct context *c)
{
    const struct context_flags *f = v->flags;
    const char *user = f->value[CONTEXT_USER], *earlier = c->value[CONTEXT_USER];

    if (user != NULL && earlier != NULL && strcmp(user, earlier) != 0) {
        c->value[CONTEXT_PASSWORD_FILE] = NULL;
        c->content[CONTEXT_PASSWORD_FILE].len = 0;
    }
    for (enum context_field i = 0; i < CONTEXT_FIELDS; i++)
        if (f->value[i] != NULL) {
            c->value[i] = f->value[i][0] != '\0' ? f->value[i] : NULL;
            c->content[i].len = 0;
        }
    if (flag_typed(v, "insecure-skip-tls-verify"))
        c->value[CONTEXT_SKIP_VERIFY] = f->skip_verify ? "true" : NULL;
}

static t4_status
add_while_locked(const struct invocation *v, struct contexts *all, struct context *c,
                 bool is_imported, struct error *error)
{
    const struct context_flags *f = v->flags;
    const struct context *old = f->update ? *contexts_link(all, c->name) : NULL;

    if (old == NULL && context_check_name(all, c->name, error) != T4_OK)
        return error->status;
    /* An import may name other endpoints, which must not get the old credentials. */
    if (old != NULL && !is_imported)
        *c = *old;
    override_fields(v, c);
    if (f->use)
        all->current = c->name;
    if (context_store(all, c, error) != T4_OK)
        return error->status;
    print_context_change(
        v, all, c,
        old != NULL ? "updated"
        : f->use    ? "added and selected"
                    : pool_printf(v->pool,
                                  "added; select it with --context=%s or t4 context use %s",
                                  c->name, c->name));
    if (f->use)
        warn_if_overridden(v, all);
    return T4_OK;
}

static int
add_context(struct invocation *v)
{
    const struct context_flags *f = v->flags;
    bool kubeadm = f->kubeadm || flag_typed(v, "kubeadm-dir");
    struct context c = {.name = v->word[0]};
    struct error error = {0};
    struct contexts all;

    if (kubeadm && f->from != NULL)
        return misused(v, "remove one of them",
                       "--from and --kubeadm are mutually exclusive");
    for (enum context_field i = 0; i < CONTEXT_FIELDS; i++)
        if (f->value[i] != NULL && f->value[i][0] == '\0' && !f->update)
            return misused(v, "an empty value removes a field only with --update",
                           "--%s needs a value", context_field_name[i]);
    /* Before the lock, because the input may be slow to come. */
    if ((kubeadm && import_kubeadm(v, &c, &error) != T4_OK) ||
        (f->from != NULL && context_import(v->pool, f->from, &c, &error) != T4_OK))
        return context_exit_status(v, &error);
    if (contexts_lock(v, &all, &error) == T4_OK)
        add_while_locked(v, &all, &c, kubeadm || f->from != NULL, &error);
    contexts_unlock(&all);
    return context_exit_status(v, &error);
}

static int
use_context(struct invocation *v)
{
    const struct context_flags *f = v->flags;
    const struct context *c = NULL;
    struct error error = {0};
    struct contexts all;

    if (f->none == (v->n > 0))
        return misused(v, "t4 context list shows the contexts",
                       "give either a name or --none");
    if (contexts_lock(v, &all, &error) == T4_OK &&
        (f->none || (c = contexts_find(&all, v->word[0], &error)) != NULL)) {
        all.current = v->word[0];
        (void)contexts_save(&all, &error);
    }
    contexts_unlock(&all);
    if (error.status != T4_OK)
        return context_exit_status(v, &error);
    if (c != NULL)
        print_context_change(v, &all, c, "selected");
    else
        puts(wants_json(v) ? "{}" : "No context is selected");
    warn_if_overridden(v, &all);
    return EXIT_OK;
}

static int
remove_context(struct invocation *v)
{
    struct error error = {0};
    const struct context *c;
    struct contexts all;

    if (contexts_lock(v, &all, &error) == T4_OK &&
        (c = contexts_find(&all, v->word[0], &error)) != NULL) {
        bool was_current = all.current != NULL && strcmp(all.current, c->name) == 0;

        *contexts_link(&all, c->name) = c->next;
        if (was_current)
            all.current = NULL;
        if (contexts_save(&all, &error) == T4_OK) {
            contexts_delete_files(&all, c);
            print_context_change(v, &all, c,
                                 was_current ? "removed; no context is selected now"
                                             : "removed");
        }
    }
    contexts_unlock(&all);
    return context_exit_status(v, &error);
}

/* clang-format off */
#define FIELD(field, name, argument, help) FLAG(context_flags, value[CONTEXT_##field], name, TEXT, argument, help)

static const struct flag add_flags[] = {
    FIELD(ENDPOINTS, "endpoints", "LIST", "its servers; only these get its credentials"),
    FIELD(DATABASE, "database", "NAME", "work on this database of a fleet"),
    FIELD(BRANCH, "branch", "NAME", "work on this branch"),
    FIELD(CACERT, "cacert", "FILE", "verify the servers against these CAs"),
    SWITCH(context_flags, skip_verify, "insecure-skip-tls-verify", "use TLS without verifying the servers"),
    FIELD(CERT, "cert", "FILE", "the client certificate"),
    FIELD(KEY, "key", "FILE", "its private key"),
    FIELD(KEY_PASSWORD_FILE, "key-password-file", "FILE", "file with the passphrase of that key"),
    FLAG(context_flags, value[CONTEXT_USER], "user", SECRET, "NAME", "log in as this user"),
    FIELD(PASSWORD_FILE, "password-file", "FILE", "file with the password; without it, commands prompt"),
    FIELD(TOKEN_FILE, "token-file", "FILE", "send the token in this file instead of logging in"),
    FLAG(context_flags, from, "from", PATH, "PATH",
         "start from the JSON of t4 database create or of the operator's Secret, or from a mounted Secret; - is standard input"),
    SWITCH(context_flags, kubeadm, "kubeadm", "start from kubeadm's address and certificates"),
    FLAG(context_flags, kubeadm_dir, "kubeadm-dir", PATH, "DIR", "kubeadm's certificatesDir; implies --kubeadm",
         .default_text = KUBEADM_DIR),
    SWITCH(context_flags, update, "update", "change the context if it exists; an empty value removes a field"),
    SWITCH(context_flags, use, "use", "also make it the current context"),
    FLAGS_END};
static const struct flag use_flags[] = {SWITCH(context_flags, none, "none", "work without a context again"), FLAGS_END};

#define SUBCOMMAND(function, name_, usage_, least_, most_, table, what_) \
    &(const struct command){.name = name_, .what = what_, .usage = usage_, .least = least_, .most = most_, .flags = table, \
                            .flags_bytes = sizeof(struct context_flags), .takes = TAKES_SECRETS, .run = function}

const struct command context_command = {
    .name = "context",
    .what = "save how to connect and log in to a server, under a name",
    .subcommand = (const struct command *const[]){
        SUBCOMMAND(add_context, "add", "[--FLAG=VALUE]... NAME", 1, 1, add_flags, "save endpoints and the paths of credentials"),
        SUBCOMMAND(use_context, "use", "NAME\n--none", 0, 1, use_flags, "make it the default of all client commands"),
        SUBCOMMAND(list_contexts, "list", "", 0, 0, NULL, "list the contexts"),
        SUBCOMMAND(show_context, "show", "[NAME]", 0, 1, NULL, "show a context, or the current one"),
        SUBCOMMAND(remove_context, "remove", "NAME", 1, 1, NULL, "remove it, and the certificates and keys that it imported"),
        NULL},
};
/* clang-format on */
