/*
 * fetch.c - gets credentials from a source: files, STS, the container, the instance.
 *
 * A report contains the service's code and message, but never the token that was sent to
 * it.
 *
 * Entry points: credentials_fetch(), fetch_fail(), fetch_silence().  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "credentials.h"
#include "explain.h"

#define ANSWER_MOST 65536u
#define METADATA_NS 2000000000u

t4_status
fetch_fail(struct fetch *f, t4_status st, const char *message, const char *detail,
           const char *hint)
{
    http_renewal_note(f->renewal, message, detail, hint);
    return f->host->fail(f->call, st, message, detail, hint);
}

t4_status
fetch_silence(const struct fetch *f, t4_status st)
{
    uint64_t deadline = f->host->deadline_ns(f->call);

    if (st == T4_E_CANCELLED || st == T4_E_NOMEM || st == T4_E_INVALID ||
        (st == T4_E_TIMEOUT && deadline != 0 && f->host->now_ns() >= deadline))
        return st;
    return T4_E_UNAVAILABLE;
}

static struct t4_slice
body_of(const struct http_response *answer)
{
    return text_slice(answer->body.data != NULL ? answer->body.data : "",
                      answer->body.len);
}

/* --- files -------------------------------------------------------------------------- */

static t4_status
fetch_files(struct fetch *f, struct credentials *out)
{
    struct profile p;
    t4_status st = profile_read(f->host, f->call, f->source, f->source->profile, &p);
    char message[256];

    if (st != T4_OK) {
        http_renewal_note(f->renewal, "cannot read the settings files", NULL, NULL);
    } else if (p.id[0] == '\0' || p.secret[0] == '\0') {
        snprintf(message, sizeof message, "profile %s no longer has credentials",
                 f->source->profile);
        st = fetch_fail(f, T4_E_DENIED, message, NULL, "restore them in the profile");
    } else {
        memcpy(out->id, p.id, sizeof out->id);
        memcpy(out->secret, p.secret, sizeof out->secret);
        memcpy(out->token, p.token, sizeof out->token);
    }
    explicit_bzero(&p, sizeof p);
    return st;
}

/* Reads the token from a file, which another program renews. */
static t4_status
read_token(struct fetch *f, const char *what, char *out, size_t room)
{
    const char *path = f->source->token_file;
    char *text = NULL, message[CREDENTIALS_PATH_ROOM + 64];
    t4_status st = f->host->read_text(f->host, f->call, what, path, &text);
    bool good;

    if (st != T4_OK) {
        snprintf(message, sizeof message, "cannot read %s %s", what, path);
        http_renewal_note(f->renewal, message, NULL, NULL);
        return st == T4_E_NOMEM ? st : T4_E_DENIED;
    }
    good = text_copy_trimmed(text, out, room) && out[0] != '\0' &&
           text_is_header(out, strlen(out));
    explicit_bzero(text, strlen(text));
    f->host->free(f->host, text);
    if (good)
        return T4_OK;
    snprintf(message, sizeof message, "%s %s", what, path);
    return fetch_fail(f, T4_E_DENIED, message,
                      "it is empty, too long, or has more than one line",
                      "the file must contain only the token");
}

static t4_status
fetch_identity(struct fetch *f, struct credentials *out)
{
    char token[CREDENTIALS_TOKEN_ROOM];
    t4_status st = read_token(f, "the web-identity token", token, sizeof token);

    if (st == T4_OK)
        st = sts_identify(f, &f->source->identity, token, out);
    explicit_bzero(token, sizeof token);
    return st;
}

/*
 * --- services of the machine
 * ---------------------------------------------------------------
 */

/* Reads the credentials; containers and instances get them in the same form. */
static t4_status
read_document(struct fetch *f, const char *url, const struct http_response *answer,
              struct credentials *out)
{
    struct t4_slice json = body_of(answer);
    char date[64], message[ADDRESS_URL_ROOM + 64];

    if (text_json_string(json, "AccessKeyId", out->id, sizeof out->id) &&
        text_json_string(json, "SecretAccessKey", out->secret, sizeof out->secret) &&
        text_json_string(json, "Token", out->token, sizeof out->token) &&
        text_json_string(json, "Expiration", date, sizeof date) &&
        (out->expires_ms = http_parse_timestamp(http_slice(date))) != 0 &&
        text_is_header(out->id, strlen(out->id)) &&
        text_is_header(out->token, strlen(out->token)))
        return T4_OK;
    snprintf(message, sizeof message, "cannot read the answer of %s", url);
    return fetch_fail(
        f, T4_E_UNAVAILABLE, message, NULL,
        "check the address: the answer must have AccessKeyId, SecretAccessKey, Token and "
        "Expiration");
}

/*
 * Sends a request to the machine's own service.  After T4_OK, the caller must free the
 * answer.
 */
static t4_status
ask_machine(struct fetch *f, const char *method, const char *url, const char *header,
            const char *secret, const char *hint, struct http_response *answer)
{
    struct http_request r = {
        .method = method,
        .url = url,
        .headers = {header},
        .n_headers = header[0] != '\0',
        .has_body = strcmp(method, "PUT") == 0,
        .direct = true,
        .limit = ANSWER_MOST,
        .timeout_ns = METADATA_NS,
    };
    char code[64] = "", words[200] = "", message[ADDRESS_URL_ROOM + 64];
    t4_status st = http_perform(f->client, f->call, &r, answer);

    if (st == T4_OK && answer->status == 200)
        return T4_OK;
    snprintf(message, sizeof message, "no credentials from %s (%s)", f->source->words,
             url);
    if (st == T4_OK) {
        http_renewal_answered(f->renewal, answer);
        http_strike_out(answer->body.data, answer->body.len, secret);
        text_json_string(body_of(answer), "code", code, sizeof code);
        if (!text_json_string(body_of(answer), "message", words, sizeof words) &&
            body_of(answer).data[0] != '<') /* not an HTML page */
            http_printable(body_of(answer), words, sizeof words);
        snprintf(answer->reason, sizeof answer->reason, "HTTP %d%s%s%s%s", answer->status,
                 code[0] != '\0' ? ", " : "", code, words[0] != '\0' ? ": " : "", words);
        /*
         * 401: the session with the instance has expired; the next fetch starts another
         * one.
         */
        st = answer->status == 429 ? T4_E_BUSY
             : answer->status < 500 && answer->status != 401 && answer->status != 408
                 ? T4_E_DENIED
                 : T4_E_UNAVAILABLE;
    } else {
        st = fetch_silence(f, st);
    }
    st = fetch_fail(f, st, message, answer->reason, st == T4_E_BUSY ? NULL : hint);
    http_response_free(answer);
    return st;
}

static t4_status
fetch_container(struct fetch *f, struct credentials *out)
{
    const struct credentials_source *s = f->source;
    char token[CREDENTIALS_TOKEN_ROOM], header[CREDENTIALS_TOKEN_ROOM + 32] = "";
    struct http_response answer;
    t4_status st = T4_OK;

    memcpy(token, s->token, sizeof token);
    if (s->token_file[0] != '\0')
        st = read_token(f, "the container's authorization token", token, sizeof token);
    if (st == T4_OK && token[0] != '\0')
        snprintf(header, sizeof header, "Authorization: %s", token);
    if (st == T4_OK)
        st = ask_machine(f, "GET", s->container_url, header, token,
                         "give the task or pod a role, or unset "
                         "AWS_CONTAINER_CREDENTIALS_* to use the next source",
                         &answer);
    if (st == T4_OK) {
        st = read_document(f, s->container_url, &answer, out);
        http_response_free(&answer);
    }
    explicit_bzero(token, sizeof token);
    explicit_bzero(header, sizeof header);
    return st;
}

/* --- the instance ------------------------------------------------------------------- */

static t4_status
ask_instance(struct fetch *f, const char *method, const char *path, const char *header,
             struct http_response *answer)
{
    static const char hint[] =
        "no other credentials are configured: set s3.access_key_id and "
        "s3.secret_access_key, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or "
        "s3.profile; or give the instance a role, and for containers a hop limit of 2";
    char url[ADDRESS_URL_ROOM];

    snprintf(url, sizeof url, "%s%s", f->source->metadata_url, path);
    return ask_machine(f, method, url, header, strchr(header, ' ') + 1, hint, answer);
}

/* Makes the path of the role's credentials; the instance says which role it has. */
static t4_status
find_instance_role(struct fetch *f, const char *header, char *path, size_t room)
{
    static const char base[] = "/latest/meta-data/iam/security-credentials/";
    struct http_response answer;
    struct http_bytes role = {0};
    t4_status st = ask_instance(f, "GET", base, header, &answer);

    if (st != T4_OK)
        return st;
    http_bytes_encoded(&role,
                       text_slice((const char *)body_of(&answer).data,
                                  strcspn((const char *)body_of(&answer).data, "\r\n")),
                       false);
    http_response_free(&answer);
    if (role.failed || role.len == 0 || role.len + sizeof base > room)
        st = fetch_fail(
            f, T4_E_UNAVAILABLE, "the instance has no role", f->source->metadata_url,
            "check AWS_EC2_METADATA_SERVICE_ENDPOINT, and the instance's role");
    else
        snprintf(path, room, "%s%s", base, role.data);
    http_bytes_free(&role);
    return st;
}

static t4_status
fetch_metadata(struct fetch *f, struct credentials *out)
{
    char path[512], header[1024], places[400];
    struct http_response answer;
    struct t4_slice session;
    t4_status st;

    snprintf(places, sizeof places, "not in the environment, %.170s or %.170s",
             f->source->credentials_file, f->source->config_file);
    if (f->source->metadata_url[0] == '\0')
        return fetch_fail(f, T4_E_DENIED, "no credentials were found", places,
                          "set s3.access_key_id and s3.secret_access_key, or "
                          "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or s3.profile");
    st = ask_instance(f, "PUT", "/latest/api/token",
                      "X-aws-ec2-metadata-token-ttl-seconds: 300", &answer);
    if (st != T4_OK)
        return st;
    session = body_of(&answer);
    snprintf(header, sizeof header, "X-aws-ec2-metadata-token: %.900s",
             (const char *)session.data);
    if (session.len == 0 || session.len > 900 || !text_is_header(header, strlen(header)))
        st = fetch_fail(f, T4_E_UNAVAILABLE, "cannot read the instance's metadata",
                        f->source->metadata_url,
                        "check AWS_EC2_METADATA_SERVICE_ENDPOINT");
    http_response_free(&answer);
    if (st == T4_OK)
        st = find_instance_role(f, header, path, sizeof path);
    if (st == T4_OK)
        st = ask_instance(f, "GET", path, header, &answer);
    if (st == T4_OK) {
        st = read_document(f, f->source->metadata_url, &answer, out);
        http_response_free(&answer);
    }
    explicit_bzero(header, sizeof header);
    return st;
}

t4_status
credentials_fetch(struct fetch *f, struct credentials *out)
{
    const struct credentials_source *s = f->source;
    t4_status st = T4_E_INTERNAL;

    switch (s->kind) {
    case CREDENTIALS_FIXED:
        *out = s->fixed;
        st = T4_OK;
        break;
    case CREDENTIALS_FILES: st = fetch_files(f, out); break;
    case CREDENTIALS_IDENTITY: st = fetch_identity(f, out); break;
    case CREDENTIALS_CONTAINER: st = fetch_container(f, out); break;
    case CREDENTIALS_METADATA: st = fetch_metadata(f, out); break;
    }
    for (unsigned i = s->n_roles; i > 0 && st == T4_OK; i--)
        st = sts_assume(f, &s->role[i - 1], out);
    return st;
}
