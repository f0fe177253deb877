/*
 * unused.c - warns of flags and variables that have no effect. See unused.h.
 *
 * No warning prints a value, which may be a secret.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/unused.h"

#include <string.h>

#include "base/distance.h"
#include "cli/answer_print.h"
#include "cli/words.h"
#include "server/options.h"

#define EACH_FLAG(f, table)                                                              \
    for (const struct flag *f = table; f != NULL && f->name != NULL; f++)

static const struct flag *
client_table(const struct invocation *v)
{
    return (v->command->takes & TAKES_CLIENT_FLAGS) != 0 ? client_flags : NULL;
}

/* --- flags -------------------------------------------------------------------------- */

/* A switch that is off asks for nothing, and scripts pass an empty text for "none". */
static bool
is_on(const struct invocation *v, const struct flag *f, bool is_own, bool only_typed)
{
    const char *member = (const char *)(is_own ? v->flags : &v->client) + f->offset;
    uint64_t rows = is_own ? (only_typed ? v->typed : v->given)
                           : (only_typed ? v->client_typed : v->client_given);

    if ((rows >> (f - (is_own ? v->command->flags : client_flags)) & 1) == 0)
        return false;
    if (f->type == FLAG_SECRET)
        return (*(const char *const *)(const void *)member)[0] != '\0';
    return f->type != FLAG_SWITCH || *(const bool *)member;
}

/* The first of these flags that is on, or NULL. */
static const char *
first_on(const struct invocation *v, const char *names, bool only_typed)
{
    EACH_FLAG (f, v->command->flags)
        if (name_matches(names, f->name) && is_on(v, f, true, only_typed))
            return f->name;
    EACH_FLAG (f, client_table(v))
        if (name_matches(names, f->name) && is_on(v, f, false, only_typed))
            return f->name;
    for (size_t i = 0; i < v->n_settings; i++)
        if (name_matches(names, v->setting[i].setting->name))
            return v->setting[i].setting->name;
    return NULL;
}

static void
check_flag(const struct invocation *v, const struct flag *f)
{
    const char *other = first_on(v, f->not_with, true);

    /* etcdutl snapshot restore names its directory after --name. */
    if (v->is_etcdctl && strcmp(f->name, "name") == 0 && !flag_typed(v, "data-dir"))
        return;
    if (name_matches(v->command->unused, f->name))
        command_warn(v, "--%s has no effect on this command", f->name);
    else if (other != NULL)
        command_warn(v, "--%s has no effect with --%s", f->name, other);
    else if (f->only_with != NULL && first_on(v, f->only_with, false) == NULL)
        command_warn(v, "--%s has no effect without --%.*s", f->name,
                     (int)strcspn(f->only_with, " "), f->only_with);
}

void
warn_of_unused_flags(const struct invocation *v)
{
    EACH_FLAG (f, v->command->flags)
        if (is_on(v, f, true, true))
            check_flag(v, f);
    EACH_FLAG (f, client_table(v))
        if (is_on(v, f, false, true))
            check_flag(v, f);
    for (size_t i = 0; i < v->n_settings; i++)
        if (!command_reads_setting(v->command, v->setting[i].setting->name))
            command_warn(v, "--%s has no effect on this command; it is a flag of t4 run",
                         v->setting[i].setting->name);
}

void
warn_of_unused_format(const struct invocation *v)
{
    int64_t form = v->client.write_out;
    /* Only a client's command has the server's response, to print it in any format. */
    bool has_response =
        v->command->ask != NULL && (v->command->takes & HAS_OWN_FORMS) == 0;
    bool prints_keys = (v->command->takes & PRINTS_KEYS) != 0;
    bool has_format = !name_matches(v->command->unused, "write-out");

    if (has_format && client_flag_typed(v, "write-out") && form > ANSWER_JSON &&
        !has_response)
        command_warn(
            v, "--write-out has no effect on this command, unless it is json or table");
    if (first_on(v, "hex", true) != NULL &&
        !(form == ANSWER_FIELDS ? has_response && has_format
          : form == ANSWER_JSON ? (v->command->takes & PRINTS_IDS) != 0
                                : form == ANSWER_SIMPLE && prints_keys))
        command_warn(v, "--hex has no effect on this output");
}

void
warn_of_unused_connection(const struct invocation *v)
{
    EACH_FLAG (f, client_table(v))
        if (client_flag_typed(v, f->name) &&
            !name_matches("json write-out hex", f->name) &&
            !name_matches(v->command->unused, f->name))
            command_warn(v, "--%s has no effect, because no server is asked", f->name);
}

/* --- variables ---------------------------------------------------------------------- */

struct suspect {
    const char *name;                 /* of a variable that is set */
    bool is_known;                    /* somebody reads it */
    const char *flag;                 /* it is named after this flag */
    char similar[SETTING_NAME_BYTES]; /* a variable with almost the same name */
};

/* Scripts have T4_* variables of their own, so only a near miss counts as a typo. */
static void
compare_name(struct suspect *s, const char *variable)
{
    size_t distance = word_distance(s->name, variable);

    s->is_known |= distance == 0;
    if (distance <= (strlen(variable) > 10 ? 2 : 1))
        snprintf(s->similar, sizeof s->similar, "%s", variable);
}

static void
compare_flags(struct suspect *s, const struct flag *table)
{
    char variable[SETTING_NAME_BYTES];

    EACH_FLAG (f, table) {
        if (f->variable != NULL)
            compare_name(s, f->variable);
        setting_variable(f->name, variable, sizeof variable);
        if (strcmp(variable, s->name) == 0 && f->variable == NULL)
            s->flag = f->name;
        flag_etcdctl_variable(f, variable, sizeof variable);
        if (table == client_flags)
            compare_name(s, variable);
    }
}

static void
check_variable(const struct invocation *v, const char *name)
{
    struct suspect s = {.name = name};
    char variable[SETTING_NAME_BYTES];

    compare_flags(&s, v->command->flags);
    compare_flags(&s, client_table(v));
    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *setting = &settings_table[i];

        setting_variable(setting->name, variable, sizeof variable);
        s.is_known |= strcmp(variable, name) == 0;
        if (command_reads_setting(v->command, setting->name) ||
            strcmp(setting->name, "branch") == 0)
            compare_name(&s, variable);
    }
    if (s.is_known || run_options_is_client_variable(name))
        return;
    if (s.similar[0] != '\0')
        command_warn(v, "the variable %s has no effect; did you mean %s?", name,
                     s.similar);
    else if (s.flag != NULL)
        command_warn(v, "the variable %s has no effect; use --%s", name, s.flag);
}

/* T4_ENDPOINTS turns off etcdctl's variables. That surprises, unless they name a server. */
static void
check_etcdctl_credentials(const struct invocation *v)
{
    const char *ours = environment_value(v->environment, "T4_ENDPOINTS");
    const char *theirs = environment_value(v->environment, "ETCDCTL_ENDPOINTS");
    char name[SETTING_NAME_BYTES];

    if (ours == NULL || v->context != NULL ||
        (theirs != NULL && strcmp(ours, theirs) != 0))
        return;
    EACH_FLAG (f, client_table(v)) {
        flag_etcdctl_variable(f, name, sizeof name);
        if (f->variable != NULL && !flag_given(v, f->name) &&
            strcmp(f->name, "endpoints") != 0 &&
            environment_value(v->environment, name) != NULL)
            command_warn(
                v, "the variable %s has no effect while T4_ENDPOINTS is set; use %s",
                name, f->variable);
    }
}

void
warn_of_unused_variables(const struct invocation *v)
{
    if (command_is_server(v->command))
        return;
    for (char *const *entry = v->environment; *entry != NULL; entry++) {
        char name[SETTING_NAME_BYTES];

        snprintf(name, sizeof name, "%.*s", (int)strcspn(*entry, "="), *entry);
        if (name_matches("T4_* ETCDCTL_*", name) &&
            environment_value(v->environment, name) != NULL)
            check_variable(v, name);
    }
    check_etcdctl_credentials(v);
}

/* --- empty variables ---------------------------------------------------------------- */

/* Without one of these, a command works on other data, or leaves the data less protected. */
static const char guarded[] =
    PLACE_SETTINGS " database config branch-prefix branch-checkpoint parent-store "
                   "standby-of from-snapshot "
                   "mirror database-domain peer-listen object-store-encryption-* "
                   "client-tls-dir *-tls-cert *-tls-ca "
                   "client-cert-* client-crl-file host-whitelist initial-users audit-log "
                   "initial-access history-retention "
                   "drop-retention standby-keep-deleted";

static bool
is_empty(const struct invocation *v, const char *variable)
{
    const char *entry = pool_printf(v->pool, "%s=", variable);

    for (char *const *each = v->environment; *each != NULL; each++)
        if (strcmp(*each, entry) == 0)
            return true;
    return false;
}

static t4_status
refuse_empty(const struct invocation *v, const char *variable, const char *flag,
             struct error *error)
{
    if (!is_empty(v, variable) || first_on(v, flag, true) != NULL)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the variable %s is empty", variable);
    return error_hint(error, "give it a value, or unset it to go without --%s", flag);
}

static t4_status
refuse_empty_flags(const struct invocation *v, const struct flag *table,
                   struct error *error)
{
    EACH_FLAG (f, table)
        if (f->variable != NULL && name_matches(guarded, f->name) &&
            !name_matches(v->command->unused, f->name) &&
            refuse_empty(v, f->variable, f->name, error) != T4_OK)
            return error->status;
    return T4_OK;
}

/* etcdctl's variable counts only without ours, and the program etcdctl ignores an empty one. */
static t4_status
refuse_empty_endpoints(const struct invocation *v, struct error *error)
{
    bool reads_etcdctl =
        !v->is_etcdctl && environment_value(v->environment, "T4_ENDPOINTS") == NULL;

    if (client_table(v) == NULL ||
        first_on(v, "context data-dir object-store from", true) != NULL)
        return T4_OK;
    if (refuse_empty(v, "T4_ENDPOINTS", "endpoints", error) != T4_OK)
        return error->status;
    return reads_etcdctl ? refuse_empty(v, "ETCDCTL_ENDPOINTS", "endpoints", error)
                         : T4_OK;
}

t4_status
refuse_empty_variables(const struct invocation *v, struct error *error)
{
    bool is_etcd = (v->command->takes & PARSES_ITSELF) != 0;
    t4_status status = refuse_empty_endpoints(v, error);

    if (status == T4_OK)
        status = refuse_empty_flags(v, client_table(v), error);
    if (status == T4_OK)
        status = refuse_empty_flags(v, v->command->flags, error);
    for (size_t i = 0; status == T4_OK && i < settings_count; i++) {
        const struct setting *s = &settings_table[i];
        const char *names[] = {s->name, setting_alias(SETTINGS_SERVER, s)};
        char variable[SETTING_NAME_BYTES];

        if (!name_matches(guarded, s->name) ||
            !(is_etcd || command_reads_setting(v->command, s->name)))
            continue;
        for (size_t k = 0; status == T4_OK && k < 2 && names[k] != NULL; k++) {
            setting_variable(names[k], variable, sizeof variable);
            status = refuse_empty(v, variable, s->name, error);
        }
    }
    return status;
}
