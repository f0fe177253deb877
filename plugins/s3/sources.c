/*
 * sources.c - chooses the source of credentials: settings, environment, profiles,
 * container, instance.
 *
 * The choice is made at open, on the host's thread, without any request.  Files and
 * services are read for each renewal (fetch.c).
 *
 * Invariant: an incomplete source is refused.  The next source could be the role of the
 * machine, which may have other permissions than the user expects.
 *
 * Entry points: credentials_choose(), credentials_choose_sts().  Runs on: open.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#include "credentials.h"

/* The arguments of a choice. */
struct choice {
    const struct t4_host *host;
    struct t4_call *call;
    struct credentials_source *out;
};

static bool
is_true(const char *value)
{
    char word[8];

    return text_copy_trimmed(value, word, sizeof word) &&
           (strcasecmp(word, "true") == 0 || strcmp(word, "1") == 0);
}

static t4_status
refuse(const struct choice *c, const char *message, const char *hint)
{
    return c->host->fail(c->call, T4_E_INVALID, message, NULL, hint);
}

static void
say(const struct choice *c, const char *words)
{
    snprintf(c->out->words, sizeof c->out->words, "%s", words);
}

/* --- settings and environment ------------------------------------------------------- */

static t4_status
choose_fixed(const struct choice *c, const char *id, const char *secret,
             const char *token, const char *words, const char *hint)
{
    struct credentials *fixed = &c->out->fixed;
    char message[200];

    say(c, words);
    c->out->kind = CREDENTIALS_FIXED;
    if (!text_copy_trimmed(id, fixed->id, sizeof fixed->id) ||
        !text_copy_trimmed(secret, fixed->secret, sizeof fixed->secret) ||
        !text_copy_trimmed(token, fixed->token, sizeof fixed->token) ||
        !text_is_header(fixed->id, strlen(fixed->id)) ||
        !text_is_header(fixed->token, strlen(fixed->token)) ||
        !text_is_header(fixed->secret, strlen(fixed->secret))) {
        snprintf(message, sizeof message,
                 "%s: a value is too long, or contains a line break", words);
        return refuse(c, message, NULL);
    }
    if (fixed->id[0] != '\0' && fixed->secret[0] != '\0')
        return T4_OK;
    snprintf(message, sizeof message, "%s: %s is missing", words,
             fixed->id[0] == '\0' ? "the access key id" : "the secret access key");
    return refuse(c, message, hint);
}

static bool
has_environment(void)
{
    return environment("AWS_ACCESS_KEY_ID")[0] != '\0' ||
           environment("AWS_SECRET_ACCESS_KEY")[0] != '\0';
}

static t4_status
choose_environment(const struct choice *c)
{
    /* aws configure export-credentials sets it, and nothing can renew a variable. */
    int64_t end_ms =
        http_parse_timestamp(http_slice(environment("AWS_CREDENTIAL_EXPIRATION")));

    if (end_ms != 0 && environment("AWS_SESSION_TOKEN")[0] != '\0')
        c->host->announce_end(c->host, "The token in AWS_SESSION_TOKEN", end_ms);
    return choose_fixed(
        c, environment("AWS_ACCESS_KEY_ID"), environment("AWS_SECRET_ACCESS_KEY"),
        environment("AWS_SESSION_TOKEN"), "the environment",
        "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or none of them");
}

/* Gives the session a name if it has none. */
static void
name_session(struct credentials_role *role)
{
    if (role->session[0] == '\0')
        snprintf(role->session, sizeof role->session, "t4-%ld", (long)getpid());
}

static t4_status
choose_identity(const struct choice *c)
{
    struct credentials_source *out = c->out;

    say(c, "web identity, AWS_ROLE_ARN");
    out->kind = CREDENTIALS_IDENTITY;
    if (environment("AWS_ROLE_ARN")[0] == '\0')
        return refuse(c, "AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not",
                      "set both or neither");
    if (!text_copy_trimmed(environment("AWS_WEB_IDENTITY_TOKEN_FILE"), out->token_file,
                           sizeof out->token_file) ||
        !text_copy_trimmed(environment("AWS_ROLE_ARN"), out->identity.arn,
                           sizeof out->identity.arn) ||
        !text_copy_trimmed(environment("AWS_ROLE_SESSION_NAME"), out->identity.session,
                           sizeof out->identity.session))
        return refuse(c, "a variable for the web identity is too long", NULL);
    name_session(&out->identity);
    return T4_OK;
}

/* --- the machine's own roles -------------------------------------------------------- */

static bool
has_container(void)
{
    return environment("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")[0] != '\0' ||
           environment("AWS_CONTAINER_CREDENTIALS_FULL_URI")[0] != '\0';
}

static t4_status
choose_container(const struct choice *c)
{
    const char *file = environment("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"), *wrong;
    struct credentials_source *out = c->out;

    say(c, "the role of the container");
    out->kind = CREDENTIALS_CONTAINER;
    wrong = address_container(environment("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
                              environment("AWS_CONTAINER_CREDENTIALS_FULL_URI"),
                              out->container_url);
    if (wrong != NULL)
        return refuse(c, wrong, "ECS and EKS set it for a task or pod with a role");
    if (!text_copy_trimmed(file, out->token_file, sizeof out->token_file) ||
        !text_copy_trimmed(
            file[0] == '\0' ? environment("AWS_CONTAINER_AUTHORIZATION_TOKEN") : "",
            out->token, sizeof out->token) ||
        !text_is_header(out->token, strlen(out->token)))
        return refuse(
            c, "AWS_CONTAINER_AUTHORIZATION_TOKEN is too long, or contains a line break",
            NULL);
    return T4_OK;
}

static t4_status
choose_instance(const struct choice *c)
{
    const char *service = environment("AWS_EC2_METADATA_SERVICE_ENDPOINT");

    say(c, "the role of the instance");
    c->out->kind = CREDENTIALS_METADATA;
    if (is_true(environment("AWS_EC2_METADATA_DISABLED")))
        service = "";
    else if (service[0] == '\0')
        service = "http://169.254.169.254";
    if (!text_copy_trimmed(service, c->out->metadata_url, sizeof c->out->metadata_url))
        return refuse(c, "AWS_EC2_METADATA_SERVICE_ENDPOINT is too long", NULL);
    return T4_OK;
}

/* --- profiles ----------------------------------------------------------------------- */

/* Finds the file that a variable names, or the one in the home folder. */
static void
find_file(const struct choice *c, const char *variable, const char *name,
          char path[CREDENTIALS_PATH_ROOM])
{
    const char *named = environment(variable), *home = environment("HOME");
    char message[CREDENTIALS_PATH_ROOM + 100];

    if (named[0] == '\0') {
        if (home[0] != '\0')
            snprintf(path, CREDENTIALS_PATH_ROOM, "%s/.aws/%s", home, name);
        return;
    }
    if (text_copy_trimmed(named, path, CREDENTIALS_PATH_ROOM) &&
        (access(path, F_OK) == 0 || errno != ENOENT))
        return;
    /* AWS's tools also continue without it. */
    snprintf(message, sizeof message, "s3: %s names %.1000s, which does not exist",
             variable, named);
    c->host->log(c->host, T4_LOG_WARN, message);
}

/* Finds the files and the profile; true: the user chose the profile. */
static bool
find_files(const struct choice *c, const char *name)
{
    struct credentials_source *out = c->out;

    if (name[0] == '\0')
        name = environment("AWS_PROFILE");
    text_copy_trimmed(name[0] != '\0' ? name : "default", out->profile,
                      sizeof out->profile);
    find_file(c, "AWS_SHARED_CREDENTIALS_FILE", "credentials", out->credentials_file);
    find_file(c, "AWS_CONFIG_FILE", "config", out->config_file);
    return name[0] != '\0';
}

/* Does the profile have a role that must be assumed with other credentials? */
static bool
has_role(const struct profile *p)
{
    return p->role.arn[0] != '\0' && p->token_file[0] == '\0';
}

static t4_status
refuse_profile(const struct choice *c, const char *name, const char *what,
               const char *hint)
{
    char message[400];

    snprintf(message, sizeof message, "profile %s: %s", name, what);
    return refuse(c, message, hint);
}

/* Chooses an identity or keys from the profile itself.  *done: it has one of them. */
static t4_status
choose_own(const struct choice *c, const char *name, const struct profile *p, bool *done)
{
    struct credentials_source *out = c->out;

    *done = true;
    if (p->token_file[0] != '\0') {
        if (p->role.arn[0] == '\0')
            return refuse_profile(c, name,
                                  "web_identity_token_file is set, but role_arn is not",
                                  "set both or neither");
        out->kind = CREDENTIALS_IDENTITY;
        out->identity = p->role;
        name_session(&out->identity);
        memcpy(out->token_file, p->token_file, sizeof out->token_file);
        return T4_OK;
    }
    if (p->id[0] != '\0' && p->secret[0] != '\0') {
        out->kind = CREDENTIALS_FILES;
        if (name != out->profile)
            snprintf(out->profile, sizeof out->profile, "%s", name);
        return T4_OK;
    }
    /* The keys may be on that line, so the machine's role must not stand in for them. */
    if (p->malformed[0] != '\0')
        return refuse(c, p->malformed,
                      "correct the line, or write the file with aws configure");
    if (p->id[0] != '\0' || p->secret[0] != '\0')
        return refuse_profile(c, name,
                              p->id[0] != '\0' ? "aws_secret_access_key is missing"
                                               : "aws_access_key_id is missing",
                              "set both or neither");
    if (p->unusable[0] != '\0') {
        char what[80];

        snprintf(what, sizeof what, "%s is not supported", p->unusable);
        return refuse_profile(c, name, what,
                              "use aws_access_key_id and aws_secret_access_key, or "
                              "role_arn with source_profile, credential_source or "
                              "web_identity_token_file");
    }
    *done = false;
    return T4_OK;
}

static t4_status
choose_credential_source(const struct choice *c, const char *name, const char *source)
{
    if (strcasecmp(source, "Environment") == 0)
        return choose_environment(c);
    if (strcasecmp(source, "Ec2InstanceMetadata") == 0)
        return choose_instance(c);
    if (strcasecmp(source, "EcsContainer") != 0)
        return refuse_profile(c, name, "the credential_source is unknown",
                              "use Environment, EcsContainer or Ec2InstanceMetadata");
    if (!has_container())
        return refuse_profile(
            c, name,
            "credential_source is EcsContainer, but this is not a container with a role",
            "neither AWS_CONTAINER_CREDENTIALS_FULL_URI nor _RELATIVE_URI is set");
    return choose_container(c);
}

static t4_status
check_role(const struct choice *c, const char *name, const struct profile *p)
{
    if (c->out->n_roles == CREDENTIALS_ROLES_MOST)
        return refuse_profile(c, name,
                              "the chain of roles has more than four, or is a loop",
                              "check the source_profile of each profile");
    if (p->mfa_serial[0] != '\0')
        return refuse_profile(c, name, "mfa_serial is not supported",
                              "a server cannot enter a code: use a role without MFA");
    if ((p->source_profile[0] != '\0') == (p->credential_source[0] != '\0'))
        return refuse_profile(c, name,
                              "role_arn needs either source_profile or credential_source",
                              "they say whose credentials assume the role");
    return T4_OK;
}

/*
 * Follows the profile's role, the role of its source_profile, and so on, to the
 * credentials that assume the last one.  If a source_profile has keys, they are used,
 * even if it is the profile itself.
 */
static t4_status
choose_roles(const struct choice *c, struct profile *p)
{
    char name[sizeof p->source_profile], role[CREDENTIALS_ARN_ROOM], first[128];
    struct credentials_source *out = c->out;
    bool done = false;
    t4_status st;

    memcpy(role, p->role.arn, sizeof role);
    memcpy(name, out->profile, sizeof name);
    memcpy(first, out->profile, sizeof first);
    do {
        st = check_role(c, name, p);
        if (st != T4_OK)
            return st;
        name_session(&p->role);
        out->role[out->n_roles++] = p->role;
        if (p->credential_source[0] != '\0') {
            st = choose_credential_source(c, name, p->credential_source);
            done = true;
            break;
        }
        memcpy(name, p->source_profile, sizeof name);
        st = profile_read(c->host, c->call, out, name, p);
    } while (st == T4_OK && has_role(p) && (p->id[0] == '\0' || p->secret[0] == '\0'));
    if (st == T4_OK && !done)
        st = choose_own(c, name, p, &done);
    if (st == T4_OK && !done)
        st = refuse_profile(c, name, "it has no credentials",
                            "another profile names it as source_profile");
    snprintf(out->words, sizeof out->words, "profile %s, role %.170s", first, role);
    return st;
}

/* *done: the profile has credentials. */
static t4_status
choose_profile(const struct choice *c, struct profile *p, bool named, bool *done)
{
    char message[256], hint[2 * CREDENTIALS_PATH_ROOM + 64];
    struct credentials_source *out = c->out;
    t4_status st;

    snprintf(message, sizeof message, "profile %s", out->profile);
    say(c, message);
    *done = true;
    if (has_role(p))
        return choose_roles(c, p);
    st = choose_own(c, out->profile, p, done);
    /* Containers often have a profile with only a region, and a role of their own. */
    if (st != T4_OK || *done || !named || (p->found && has_container()))
        return st;
    snprintf(message, sizeof message, "there are no credentials in profile %s",
             out->profile);
    snprintf(hint, sizeof hint, "the files are %s and %s", out->credentials_file,
             out->config_file);
    return refuse(c, message, hint);
}

/* --- the order ---------------------------------------------------------------------- */

static t4_status
choose(const struct choice *c, const struct credentials_settings *s, t4_status files,
       struct profile *p, bool named)
{
    bool done = false;
    t4_status st = files;

    if (s->access_key_id[0] != '\0' || s->secret_access_key[0] != '\0')
        return choose_fixed(c, s->access_key_id, s->secret_access_key, s->session_token,
                            "the settings s3.access_key_id and s3.secret_access_key",
                            "set both or neither");
    if (s->profile[0] == '\0') {
        if (has_environment())
            return choose_environment(c);
        if (environment("AWS_WEB_IDENTITY_TOKEN_FILE")[0] != '\0' &&
            !(files == T4_OK && has_role(p)))
            return choose_identity(c);
    }
    if (st == T4_OK)
        st = choose_profile(c, p, named, &done);
    if (st != T4_OK || done)
        return st;
    return has_container() ? choose_container(c) : choose_instance(c);
}

t4_status
credentials_choose(const struct t4_host *host, struct t4_call *call,
                   const struct credentials_settings *s, struct credentials_source *out,
                   char *region, size_t region_room, char *endpoint, size_t endpoint_room)
{
    const struct choice c = {host, call, out};
    char message[2 * CREDENTIALS_PATH_ROOM + 160];
    struct profile p;
    t4_status st, files;
    bool named;

    memset(out, 0, sizeof *out);
    named = find_files(&c, s->profile);
    /* Unreadable files only matter if the chosen source needs them. */
    files = profile_read(host, call, out, out->profile, &p);
    if (files == T4_OK && region[0] == '\0')
        http_copy(text_slice(p.region, strlen(p.region)), region, region_room);
    if (files == T4_OK && endpoint[0] == '\0')
        http_copy(text_slice(p.endpoint, strlen(p.endpoint)), endpoint, endpoint_room);
    st = choose(&c, s, files, &p, named);
    explicit_bzero(&p, sizeof p);
    if (st != T4_OK)
        return st;
    if (files != T4_OK && (region[0] == '\0' || endpoint[0] == '\0')) {
        snprintf(message, sizeof message,
                 "s3: cannot read %s or %s: their region and endpoint are ignored",
                 out->credentials_file, out->config_file);
        host->log(host, T4_LOG_WARN, message);
    }
    snprintf(message, sizeof message, "s3: credentials come from %s", out->words);
    host->log(host, T4_LOG_INFO, message);
    return T4_OK;
}

void
credentials_choose_sts(struct credentials_source *source, const char *region)
{
    const char *url = environment("AWS_ENDPOINT_URL_STS");

    if (url[0] == '\0')
        url = environment("AWS_ENDPOINT_URL");
    snprintf(source->region, sizeof source->region, "%s", region);
    if (url[0] == '\0' ||
        !text_copy_trimmed(url, source->sts_url, sizeof source->sts_url))
        snprintf(source->sts_url, sizeof source->sts_url, "https://sts.%s.%s", region,
                 address_domain(region));
}
