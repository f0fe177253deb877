/*
 * recover_print.c - prints the copies and the plan of t4 recover, for people and as JSON.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/when.h"
#include "base/json_writer.h"
#include "cli/commands.h"
#include "cli/help.h"
#include "cli/output.h"
#include "cli/recover_command.h"
#include "cli/target.h"
#include "cli/words.h"

#define PROBLEMS_SHOWN 10u /* of one copy's branches and tenants; JSON has all */
#define LOSSES_SHOWN 10u
/* Each step names its own. */
#define OWN_PLACES                                                                       \
    "data-dir object-store *-bucket *-prefix branch* standby-of accept-loss"

static const char *const kind_names[] = {[KIND_STORE] = "store",
                                         [KIND_DIRECTORY] = "directory",
                                         [KIND_FLEET_BACKUP] = "backup",
                                         [KIND_RESTORED_COPY] = "backup",
                                         [KIND_SNAPSHOT] = "snapshot"};
static const char *const action_names[] = {
    [ACTION_RUN] = "run",     [ACTION_TYPE] = "type",           [ACTION_STOP] = "stop",
    [ACTION_START] = "start", [ACTION_SET_ASIDE] = "set aside", [ACTION_CLEAR] = "clear",
    [ACTION_WAIT] = "wait",   [ACTION_OTHER] = "other"};

/* --- commands ----------------------------------------------------------------------- */

static void
add_word(struct buffer *words, const char *word)
{
    buffer_append(words, &word, sizeof word);
}

/* A URL's parameters may be secret. */
static const char *
shown_word(const struct invocation *v, const char *word)
{
    return strstr(word, "://") != NULL && strchr(word, '?') != NULL
               ? pool_printf(v->pool, "%.*s?...", (int)strcspn(word, "?"), word)
               : word;
}

static void
add_settings(const struct invocation *v, const struct plan_step *of, bool with_secrets,
             struct buffer *out)
{
    const struct buffer *words = &of->words;
    struct invocation step = {0};
    char *unused[4];

    command_find(&step, &program, words->len > sizeof(char *) ? 2 : 1,
                 (void *)words->data, unused, &(int){0});
    for (const struct given_setting *s = v->setting; s < v->setting + v->n_settings;
         s++) {
        bool is_secret =
            s->setting->type == SETTING_HIDDEN || s->setting->type == SETTING_SECRET;

        if (!name_matches(OWN_PLACES, s->setting->name) &&
            !(of->has_own_key &&
              name_matches("object-store-encryption-*", s->setting->name)) &&
            command_reads_setting(step.command, s->setting->name))
            add_word(out, pool_printf(v->pool, "--%s=%s", s->setting->name,
                                      is_secret && !with_secrets ? "..." : s->value));
    }
}

static void
add_client_flags(const struct invocation *v, const char *endpoints, bool with_secrets,
                 struct buffer *out)
{
    const struct client_flags *f = &v->client;
    const char *const flags[][2] = {
        {"endpoints", endpoints[0] != '\0' ? endpoints : f->endpoints},
        {"cacert", f->cacert},
        {"cert", f->cert},
        {"key", f->key},
        {"key-password-file", f->key_password_file},
        {"insecure-skip-tls-verify", f->skip_verify ? "true" : NULL},
        {"insecure-transport", f->insecure_transport ? NULL : "false"},
        {"user", f->user},
        {"password", with_secrets && f->user != NULL ? f->password : NULL},
        {"password-file", with_secrets ? NULL : f->password_file},
        {"token", with_secrets ? f->token : NULL},
        {"token-file", f->token_file}};

    for (size_t k = 0; k < sizeof flags / sizeof flags[0]; k++)
        if (flags[k][1] != NULL)
            add_word(out,
                     pool_printf(
                         v->pool, "--%s=%.*s", flags[k][0],
                         (int)strcspn(flags[k][1],
                                      flags[k][1] == f->user && !with_secrets ? ":" : ""),
                         flags[k][1]));
}

const char **
recover_step_words(const struct invocation *v, const struct plan_step *s,
                   bool with_secrets)
{
    struct buffer all = {0};
    const char **word, **words;

    EACH (word, s->words)
        add_word(&all, with_secrets ? *word : shown_word(v, *word));
    if (s->endpoints != NULL)
        add_client_flags(v, s->endpoints, with_secrets, &all);
    if (s->action != ACTION_START && s->words.len > 0 && !s->needs_no_settings)
        add_settings(v, s, with_secrets, &all);
    words = pool_alloc(v->pool, all.len + sizeof *words);
    if (all.len > 0)
        memcpy(words, all.data, all.len);
    buffer_free(&all);
    return words;
}

static size_t
count_steps(const struct recovery_plan *p)
{
    return p->steps.len / sizeof(struct plan_step *);
}

static const struct plan_step *
step_at(const struct recovery_plan *p, size_t k)
{
    return ((struct plan_step *const *)(const void *)p->steps.data)[k];
}

size_t
recover_count_runnable(const struct recovery_plan *p)
{
    size_t n = 0;

    while (n < count_steps(p) && step_at(p, n)->action == ACTION_RUN && !p->needs_to)
        n++;
    return n;
}

/* --- copies ------------------------------------------------------------------------- */

static const char *
role_name(const struct inventory *i, const struct found_copy *c)
{
    static const char *const names[STORE_ROLES] = {
        [STORE_IS_PRIMARY] = "primary",     [STORE_IS_STANDBY] = "standby",
        [STORE_IS_SWITCHING] = "switching", [STORE_IS_FENCED] = "fenced",
        [STORE_IS_MOVING] = "moving",       [STORE_IS_MOVED] = "moved",
        [STORE_IS_RETIRING] = "retiring",   [STORE_IS_REPLACED] = "replaced",
        [STORE_IS_REMOVED] = "removed",     [STORE_IS_FOREIGN] = "foreign"};
    const struct found_database *own = copy_find(c, "");

    if (c->is_branch_server)
        return "branch";
    if (!copy_is_live(c))
        return "backup";
    if (own == NULL || (c->kind == KIND_STORE && own->lock.counter == 0 &&
                        c->site.counter == 0 && !own->has_state))
        return "unknown";
    return own->standing == STANDING_REPLACED && copy_role(i, c) == STORE_IS_PRIMARY
               ? "replaced"
               : names[copy_role(i, c)];
}

static const char *
state_name(const struct found_database *d)
{
    static const char *const names[] = {
        [STATE_SILENT] = "no answer",      [STATE_EMPTY] = "empty",
        [STATE_UNFINISHED] = "unfinished", [STATE_ROOTLESS] = "damaged",
        [STATE_DAMAGED] = "damaged",       [STATE_SOUND] = "readable"};
    const struct found_copy *c = d->copy;

    if (c->kind == KIND_DIRECTORY)
        return d->lineage == 0      ? "empty"
               : d->leads           ? "leads"
               : d->follows         ? "follows"
               : c->is_running      ? (c->endpoint != NULL && d->name[0] == '\0' &&
                                          c->site.role == SITE_PRIMARY
                                           ? "no leader"
                                           : "running")
               : d->problem != NULL ? "damaged"
                                    : "stopped";
    if (c->kind == KIND_FLEET_BACKUP || c->kind == KIND_SNAPSHOT)
        return d->has_state ? "readable" : "damaged";
    return d->state == STATE_SOUND &&
                   (d->problem != NULL || (d->name[0] == '\0' && c->check.first != NULL))
               ? "damaged"
               : names[d->state];
}

/* The copy's own database, or that of a branch's server; or NULL. */
static const struct found_database *
first_database(const struct found_copy *c)
{
    EACH_DATABASE (d, c)
        return d;
    return NULL;
}

static const char *
state_of_copy(const struct found_copy *c)
{
    return first_database(c) != NULL ? state_name(first_database(c))
           : c->is_running           ? "running"
           : c->endpoint != NULL     ? "no answer"
                                     : "unreadable";
}

static const char *
problem_of_copy(const struct found_copy *c)
{
    const struct found_database *own = first_database(c);

    return c->problem != NULL                    ? c->problem
           : own != NULL && own->problem != NULL ? own->problem
           : c->check.first != NULL              ? c->check.first
                                                 : c->copier_problem;
}

static void
print_hosted(const struct invocation *v, const struct recovery_plan *p,
             const struct found_copy *c)
{
    size_t n = 0, n_problems = 0;

    EACH_DATABASE (d, c) {
        const char *relation, *text;

        if (d == first_database(c) || (c->kind == KIND_DIRECTORY && d->lineage == 0))
            continue;
        n++;
        text = plan_relation_text(p, d, &relation);
        if (d->problem == NULL && d->has_state &&
            !name_matches("forked unknown foreign", relation))
            continue;
        if (n_problems++ < PROBLEMS_SHOWN)
            print_sentence("     ", pool_printf(v->pool, "%s: %s", d->name,
                                                d->problem != NULL ? d->problem
                                                : d->has_state     ? text
                                                                   : state_name(d)));
    }
    if (n > 0)
        printf("     %s: %zu, of which %zu need%s attention\n",
               c->is_fleet ? "databases and branches" : "branches", n, n_problems,
               n_problems == 1 ? "s" : "");
}

static void
print_copy(const struct invocation *v, const struct recovery_plan *p,
           const struct found_copy *c)
{
    const struct found_database *own = first_database(c);
    const char *role = role_name(p->inventory, c), *relation;
    bool has_role = !name_matches("backup unknown", role);
    char time[WHEN_BYTES];

    printf("  %s\n     %s%s%s, %s", c->name, has_role ? role : "", has_role ? " " : "",
           c->endpoint != NULL ? "server" : kind_names[c->kind], state_of_copy(c));
    if (c->endpoint != NULL && c->path != NULL)
        printf(", at %s", c->endpoint);
    if (own != NULL && own->has_state) {
        printf("; revision %" PRId64, own->revision);
        if (own->time_ms != 0)
            printf(" of %s", when_format(own->time_ms, time));
        if (copy_is_live(c))
            printf("\n     %s", plan_relation_text(p, own, &relation));
        else if (c->kind == KIND_RESTORED_COPY)
            printf("\n     it got this revision and time when it was made; its data may "
                   "be older");
    }
    putchar('\n');
    if (problem_of_copy(c) != NULL)
        print_sentence("     problem: ", problem_of_copy(c));
    print_hosted(v, p, c);
}

/* --- the plan ----------------------------------------------------------------------- */

/* A copy that t4 restore --into has made looks like any store whose servers have stopped. */
static bool
may_be_backup(const struct recovery_plan *p, const struct found_database *d)
{
    if (d->copy->kind != KIND_STORE || !d->lock.released)
        return false;
    EACH_COPY (c, p->inventory)
        if (c != d->copy && strcmp(c->address, d->copy->address) == 0)
            return false;
    return true;
}

static bool
has_commands(const struct recovery_plan *p)
{
    const struct plan_step **s;

    EACH (s, p->steps)
        if ((*s)->action == ACTION_RUN)
            return true;
    return false;
}

static void
print_choices(const struct invocation *v, const struct recovery_plan *p)
{
    const struct found_database **d;
    char time[WHEN_BYTES];

    print_sentence(
        "",
        "\nThese copies have gone different ways, and only you can choose between them. "
        "Run the command again with one of these flags. It then shows what the "
        "choice gives up, and still changes nothing.");
    EACH (d, p->choices)
        printf("  --keep=%s\n     %s%s%" PRIu64 " log entries of its own%s%s%s\n",
               shell_word(v, (*d)->copy->name), (*d)->name,
               (*d)->name[0] != '\0' ? ": " : "", plan_own_entries(p, *d),
               (*d)->time_ms != 0 ? ", the last at " : "",
               (*d)->time_ms != 0 ? when_format((*d)->time_ms, time) : "",
               (*d)->leads || (*d)->follows ? "; it serves clients now" : "");
    print_sentence("", "A higher revision does not mean more data. t4 inspect shows a "
                       "directory's keys.");
    EACH (d, p->choices)
        if (may_be_backup(p, *d))
            print_sentence("", pool_printf(v->pool,
                                           "If %s is only a backup, name it with "
                                           "--backup=URL instead.",
                                           (*d)->copy->name));
}

static void
print_step(const struct invocation *v, const struct plan_step *s, size_t number)
{
    const char **words = recover_step_words(v, s, false);
    const struct plan_loss *loss;
    size_t n = 0;

    print_sentence(pool_printf(v->pool, "%3zu. ", number),
                   s->action != ACTION_START
                       ? s->text
                       : pool_printf(v->pool, "%s Use the usual flags%s", s->text,
                                     words[0] != NULL ? ", with these:" : "."));
    if (words[0] != NULL)
        printf("      %s", s->action == ACTION_START ? "" : " t4");
    for (const char **word = words; *word != NULL; word++)
        printf(" %s", shell_word(v, *word));
    if (words[0] != NULL)
        putchar('\n');
    EACH (loss, s->losses)
        if (loss->database == NULL || n++ < LOSSES_SHOWN)
            print_sentence("     This gives up ",
                           pool_printf(v->pool, "%s.", loss->text));
    if (n > LOSSES_SHOWN)
        printf("     It has %zu more such losses, which --json lists.\n",
               n - LOSSES_SHOWN);
}

void
recover_print_steps(const struct invocation *v, const struct recovery_plan *p,
                    size_t first)
{
    for (size_t k = first; k < count_steps(p); k++)
        print_step(v, step_at(p, k), k + 1);
    if (p->store_url != NULL && (p->primary == NULL || p->store_url != p->primary->url) &&
        !p->needs_to)
        print_sentence(
            "", pool_printf(v->pool, "Then run t4 recover again, with %s as the store%s.",
                            shown_word(v, p->store_url),
                            ((const struct recover_flags *)v->flags)->keep != NULL
                                ? ", and without --keep"
                                : ""));
    else
        puts("Then run t4 recover again, to see whether more is needed.");
}

void
recover_print(const struct invocation *v, const struct recovery_plan *p)
{
    size_t runnable = recover_count_runnable(p);
    const char **unseen;

    puts("What is left:");
    EACH_COPY (c, p->inventory)
        print_copy(v, p, c);
    if (p->choices.len > 0) {
        print_choices(v, p);
        return;
    }
    if (p->unseen.len > 0)
        print_sentence(
            "",
            p->steps.len == 0
                ? "\nNot seen, and so not checked:"
                : "\nNot seen. If any of these still runs or has its data, do not go on: "
                  "bring it back or name it, and run the command again.");
    EACH (unseen, p->unseen)
        print_sentence("  ", *unseen);
    if (p->steps.len == 0) {
        printf("\nNothing %sneeds to be recovered.\n", p->unseen.len > 0 ? "else " : "");
        return;
    }
    printf("\nWhat to do%s:\n", p->unseen.len > 0 ? " if they are lost for good" : "");
    recover_print_steps(v, p, 0);
    printf("\nNothing was changed.");
    if (p->needs_to)
        printf(" Add --to with an empty prefix for " NEW_STORE_PLACEHOLDER ".");
    else if (runnable == 1)
        printf(" To carry out step 1, add --apply=%s.", p->id);
    else if (runnable > 1)
        printf(" To carry out steps 1 to %zu, add --apply=%s.", runnable, p->id);
    else if (step_at(p, 0)->action == ACTION_STOP && has_commands(p))
        printf(" Once the servers have stopped, --apply can carry out the commands.");
    putchar('\n');
}

/* --- JSON --------------------------------------------------------------------------- */

static void
write_text(struct buffer *json, const char *name, const char *text)
{
    if (text != NULL)
        jw_text(json, name, text);
}

static void
write_state(const struct recovery_plan *p, const struct found_database *d,
            struct buffer *json)
{
    const char *relation;

    plan_relation_text(p, d, &relation);
    jw_text(json, "relation", relation);
    if (d->has_state)
        jw_number(json, "revision", d->revision);
    if (d->time_ms != 0)
        jw_unsigned(json, "time_ms", d->time_ms);
}

static void
write_copy(const struct recovery_plan *p, const struct found_copy *c, struct buffer *json)
{
    const struct found_database *own = first_database(c);

    jw_object(json, NULL);
    jw_text(json, "name", c->name);
    jw_text(json, "kind", c->endpoint != NULL ? "server" : kind_names[c->kind]);
    write_text(json, "endpoint", c->endpoint);
    jw_text(json, "role", role_name(p->inventory, c));
    jw_text(json, "state", state_of_copy(c));
    write_text(json, "problem", problem_of_copy(c));
    if (own != NULL)
        write_state(p, own, json);
    jw_array(json, "databases");
    EACH_DATABASE (d, c) {
        if (d == own)
            continue;
        jw_object(json, NULL);
        jw_text(json, "name", d->name);
        jw_text(json, "state", state_name(d));
        write_text(json, "problem", d->problem);
        write_state(p, d, json);
        jw_object_end(json);
    }
    jw_array_end(json);
    jw_object_end(json);
}

static void
write_step(const struct invocation *v, const struct plan_step *s, struct buffer *json)
{
    const struct plan_loss *loss;

    jw_object(json, NULL);
    jw_text(json, "action", action_names[s->action]);
    jw_text(json, "text", s->text);
    write_text(json, "copy", s->copy != NULL ? s->copy->name : NULL);
    write_text(json, "place", s->place != NULL ? shown_word(v, s->place) : NULL);
    jw_bool(json, "standby", s->is_standby);
    jw_array(json, "words");
    for (const char **word = recover_step_words(v, s, false); *word != NULL; word++)
        jw_text(json, NULL, *word);
    jw_array_end(json);
    jw_array(json, "gives_up");
    EACH (loss, s->losses) {
        jw_object(json, NULL);
        write_text(json, "database", loss->database);
        if (loss->after_revision >= 0)
            jw_number(json, "after_revision", loss->after_revision);
        jw_text(json, "text", loss->text);
        jw_object_end(json);
    }
    jw_array_end(json);
    jw_object_end(json);
}

void
recover_write_json(const struct invocation *v, const struct recovery_plan *p,
                   struct buffer *json)
{
    const struct found_database **choice;
    const char **unseen;

    jw_array(json, "copies");
    EACH_COPY (c, p->inventory)
        write_copy(p, c, json);
    jw_array_end(json);
    jw_array(json, "choices");
    EACH (choice, p->choices)
        jw_text(json, NULL, (*choice)->copy->name);
    jw_array_end(json);
    jw_array(json, "unseen");
    EACH (unseen, p->unseen)
        jw_text(json, NULL, *unseen);
    jw_array_end(json);
    jw_array(json, "steps");
    for (size_t k = 0; k < count_steps(p); k++)
        write_step(v, step_at(p, k), json);
    jw_array_end(json);
    write_text(json, "next_store",
               p->store_url != NULL ? shown_word(v, p->store_url) : NULL);
    jw_bool(json, "needs_to", p->needs_to);
    write_text(json, "plan", recover_count_runnable(p) > 0 ? p->id : NULL);
}
