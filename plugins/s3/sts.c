/*
 * sts.c - gets a role's credentials from AWS's Security Token Service.
 *
 * Entry points: sts_assume(), sts_identify().  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "credentials.h"
#include "explain.h"
#include "sign.h"
#include "xml.h"

#define ANSWER_MOST 65536u
#define STS_NS 10000000000u

/* One request to STS; `signer` NULL: it needs no signature. */
struct question {
    const char *action;
    const struct credentials_role *role;
    const struct credentials *signer;
    const char *secret; /* in the form; must not appear in a report */
};

/* --- refusals ----------------------------------------------------------------------- */

/* Explains the codes that only STS uses; NULL: use the explanation for S3. */
static const char *
hint_of(const char *code, bool identity)
{
    static const struct {
        const char *code, *hint;
    } hints[] = {
        {"ExpiredTokenException",
         "the token in the file has expired: the program that writes it must renew it"},
        {"InvalidIdentityToken",
         "the token's issuer is not registered as an identity provider of the account"},
        {"RegionDisabledException",
         "STS is disabled in this region: enable it, or set AWS_ENDPOINT_URL_STS"},
        {"ValidationError", "check role_arn, role_session_name and duration_seconds"},
        {"IDPCommunicationError", "STS cannot reach the token's issuer"},
    };

    for (size_t i = 0; i < sizeof hints / sizeof hints[0]; i++)
        if (strcmp(code, hints[i].code) == 0)
            return hints[i].hint;
    if (strcmp(code, "AccessDenied") != 0)
        return NULL;
    return identity ? "the role must trust the issuer and subject of the token"
                    : "the role must trust those credentials, and they need the "
                      "permission sts:AssumeRole";
}

static t4_status
refused(struct fetch *f, const struct question *q, struct http_response *answer)
{
    struct t4_slice body;
    struct xml_error e;
    struct explain_case c = {
        .http_status = answer->status,
        .permission = "sts:AssumeRole",
        .bucket = "",
        .region = f->source->region,
        .region_told = "",
        .credentials = f->source->words,
        .skew_ms = answer->date_ms != 0 ? http_wall_ms() - answer->date_ms : 0};
    char message[CREDENTIALS_ARN_ROOM + 64], detail[700], general[512];
    const char *hint;
    t4_status st;

    http_renewal_answered(f->renewal, answer);
    http_strike_out(answer->body.data, answer->body.len, q->secret);
    if (q->signer != NULL)
        http_strike_out(answer->body.data, answer->body.len, q->signer->token);
    body =
        text_slice(answer->body.data != NULL ? answer->body.data : "", answer->body.len);
    xml_error(body, &e);
    c.code = e.code;
    c.message = e.message;
    st = explain_status(answer->status, e.code, EXPLAIN_NONE);
    if (strcmp(e.code, "IDPCommunicationError") == 0)
        st = T4_E_UNAVAILABLE;
    else if (st != T4_E_BUSY && st != T4_E_UNAVAILABLE)
        st = T4_E_DENIED;
    snprintf(message, sizeof message, "STS returned no credentials for %s", q->role->arn);
    snprintf(detail, sizeof detail, "%s%sHTTP %d%s%s", e.code,
             e.code[0] != '\0' ? ", " : "", answer->status,
             e.message[0] != '\0' ? ": " : "", e.message);
    hint = hint_of(e.code, q->signer == NULL);
    if (hint == NULL && e.code[0] != '\0') {
        explain_hint(&c, general, sizeof general);
        hint = general[0] != '\0' ? general : NULL;
    }
    return fetch_fail(f, st, message, detail, hint);
}

/*
 * --- the request
 * -----------------------------------------------------------------------------
 */

static void
add(struct http_bytes *form, const char *name, const char *value)
{
    if (value[0] == '\0')
        return;
    http_bytes_format(form, "&%s=", name);
    http_bytes_encoded(form, http_slice(value), false);
}

/* The header lines, signed if there is a signer; the last ones are secret. */
struct head {
    struct sign_field field[4];
    struct http_bytes line[5];
    size_t n;
    char date[17], hash[SIGN_HEX];
};

static bool
sign(const struct fetch *f, const struct question *q, const struct address *a,
     const struct http_bytes *form, struct head *h)
{
    struct sign_request r = {
        .method = "POST",
        .query = "",
        .header = h->field,
        .payload_hash = h->hash,
        .date = h->date,
        .region = f->source->region,
        .service = "sts",
        .access_key_id = q->signer->id,
        .secret_access_key = q->signer->secret,
    };
    char path[sizeof a->path + 1];
    bool good = true;

    snprintf(path, sizeof path, "%s/", a->path);
    r.path = path;
    text_amz_date(http_wall_ms(), h->date);
    if (!sign_hash(http_bytes_slice(form), h->hash))
        return false;
    h->field[h->n++] = (struct sign_field){"host", a->authority};
    h->field[h->n++] = (struct sign_field){"x-amz-content-sha256", h->hash};
    h->field[h->n++] = (struct sign_field){"x-amz-date", h->date};
    if (q->signer->token[0] != '\0')
        h->field[h->n++] = (struct sign_field){"x-amz-security-token", q->signer->token};
    r.n_header = h->n;
    for (size_t i = 0; i < h->n; i++) {
        http_bytes_format(&h->line[i], "%s: %s", h->field[i].name, h->field[i].value);
        good = good && !h->line[i].failed;
    }
    http_bytes_text(&h->line[h->n], "Authorization: ");
    return good && sign_authorization(&r, &h->line[h->n++]);
}

/* Reads the credentials from an answer of 200. */
static bool
read_answer(const struct question *q, const struct http_response *answer,
            struct credentials *out)
{
    char expiration[64], path[4][160];
    struct xml_want want[] = {
        {path[0], out->id, sizeof out->id, false},
        {path[1], out->secret, sizeof out->secret, false},
        {path[2], out->token, sizeof out->token, false},
        {path[3], expiration, sizeof expiration, false},
    };
    static const char *const names[] = {"AccessKeyId", "SecretAccessKey", "SessionToken",
                                        "Expiration"};

    for (int i = 0; i < 4; i++)
        snprintf(path[i], sizeof path[i], "%sResponse/%sResult/Credentials/%s", q->action,
                 q->action, names[i]);
    return answer->body.len > 0 &&
           xml_texts(text_slice(answer->body.data, answer->body.len), want, 4) &&
           want[0].found && want[1].found && want[2].found && want[3].found &&
           text_is_header(out->id, strlen(out->id)) &&
           text_is_header(out->token, strlen(out->token)) &&
           (out->expires_ms = http_parse_timestamp(http_slice(expiration))) != 0;
}

static t4_status
ask(struct fetch *f, const struct question *q, struct http_bytes *form,
    struct credentials *out)
{
    struct address a;
    char url[sizeof a.origin + sizeof a.path + 1], message[700];
    struct head head = {.n = 0};
    struct http_response answer = {.sent = false};
    struct http_request r = {
        .method = "POST",
        .url = url,
        .headers = {"Content-Type: application/x-www-form-urlencoded"},
        .n_headers = 1,
        .has_body = true,
        .limit = ANSWER_MOST,
        .timeout_ns = f->is_early ? HTTP_RENEWAL_TIMEOUT_NS : STS_NS,
    };
    const char *hint, *wrong = address_endpoint(f->source->sts_url, &a, &hint);
    t4_status st = T4_E_NOMEM;

    snprintf(message, sizeof message, "STS at %s", f->source->sts_url);
    if (wrong != NULL)
        return fetch_fail(f, T4_E_INVALID, message, wrong, "check AWS_ENDPOINT_URL_STS");
    snprintf(url, sizeof url, "%s%s/", a.origin, a.path);
    if (!form->failed && (q->signer == NULL || sign(f, q, &a, form, &head))) {
        for (size_t i = 0; i < head.n; i++)
            r.headers[r.n_headers++] = head.line[i].data;
        r.body[0] = http_bytes_slice(form);
        st = http_perform(f->client, f->call, &r, &answer);
        if (st != T4_OK)
            st = fetch_fail(
                f, fetch_silence(f, st), message, answer.reason,
                answer.sent ? NULL : "check the network, or set AWS_ENDPOINT_URL_STS");
        else if (answer.status != 200)
            st = refused(f, q, &answer);
        else if (!read_answer(q, &answer, out))
            st = fetch_fail(f, T4_E_UNAVAILABLE, "cannot read the answer of STS",
                            f->source->sts_url, "check AWS_ENDPOINT_URL_STS");
    }
    for (size_t i = 0; i < sizeof head.line / sizeof head.line[0]; i++)
        http_bytes_wipe(&head.line[i]);
    http_response_free(&answer);
    return st;
}

static void
begin_form(const struct question *q, struct http_bytes *form)
{
    http_bytes_format(form, "Action=%s&Version=2011-06-15", q->action);
    add(form, "RoleArn", q->role->arn);
    add(form, "RoleSessionName", q->role->session);
    add(form, "DurationSeconds", q->role->duration);
}

t4_status
sts_assume(struct fetch *f, const struct credentials_role *role, struct credentials *c)
{
    struct credentials signer = *c;
    const struct question q = {"AssumeRole", role, &signer, signer.secret};
    struct http_bytes form = {0};
    t4_status st;

    begin_form(&q, &form);
    add(&form, "ExternalId", role->external_id);
    st = ask(f, &q, &form, c);
    http_bytes_wipe(&form);
    explicit_bzero(&signer, sizeof signer);
    return st;
}

t4_status
sts_identify(struct fetch *f, const struct credentials_role *role, const char *token,
             struct credentials *out)
{
    const struct question q = {"AssumeRoleWithWebIdentity", role, NULL, token};
    struct http_bytes form = {0};
    t4_status st;

    begin_form(&q, &form);
    add(&form, "WebIdentityToken", token);
    st = ask(f, &q, &form, out);
    http_bytes_wipe(&form);
    return st;
}
