/*
 * post.c - sends one batch to the collector, over a kept connection.
 *
 * We load libcurl only when tracing is on. Linking it would load some twenty more libraries
 * at the start of every command.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dlfcn.h>
#include <strings.h>

#include <curl/curl.h>

#include "api/otlp/otlp_int.h"
#include "base/assert.h"
#include "base/memory.h"

#define LIBRARY "libcurl.so.4"
#define POLL_MS 1000

/* clang-format off */
#define FUNCTIONS(F) \
    F(global_init) F(slist_append) F(slist_free_all) F(url) F(url_set) F(url_cleanup) \
    F(easy_init) F(easy_setopt) F(easy_getinfo) F(easy_strerror) F(easy_cleanup) \
    F(multi_init) F(multi_add_handle) F(multi_perform) F(multi_poll) F(multi_wakeup) \
    F(multi_info_read) F(multi_remove_handle) F(multi_cleanup)
/* clang-format on */

static struct {
#define DECLARE(name) __typeof__(&curl_##name) name;
    FUNCTIONS(DECLARE)
} curl;

struct otlp_client {
    CURLM *multi; /* unlike an easy handle alone, it can be interrupted */
    CURL *easy;
    struct curl_slist *headers;
    _Atomic bool cancelled;
};

/* The library stays loaded, because its resolver's thread may outlive us. */
static t4_status
load_library(struct error *error)
{
    void *library = dlopen(LIBRARY, RTLD_NOW | RTLD_LOCAL);
    bool found = library != NULL;

#define FIND(name) found = found && (curl.name = dlsym(library, "curl_" #name)) != NULL;
    FUNCTIONS(FIND)
    if (found && curl.global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK)
        return T4_OK;
    error_set(error, T4_E_UNSUPPORTED, "tracing needs libcurl: %s",
              found ? "it did not start" : dlerror());
    return error_hint(error, "install the package libcurl4");
}

static bool
is_http_url(const char *text)
{
    CURLU *url = curl.url();
    bool valid = curl.url_set(url, CURLUPART_URL, text, 0) == CURLUE_OK;

    curl.url_cleanup(url);
    return valid && (strncasecmp(text, "http://", 7) == 0 ||
                     strncasecmp(text, "https://", 8) == 0);
}

static void
add_header(struct otlp_client *c, const char *name, const char *value)
{
    struct buffer line = {0};

    buffer_printf(&line, "%s: %s", name, value);
    buffer_append_u8(&line, '\0');
    c->headers = curl.slist_append(c->headers, (const char *)line.data);
    CHECK(c->headers != NULL);
    buffer_free(&line);
}

static size_t
on_body(const char *data, size_t size, size_t n, void *arg)
{
    struct otlp_response *r = arg;
    size_t room = sizeof r->body - r->length, kept = size * n < room ? size * n : room;

    memcpy(r->body + r->length, data, kept);
    r->length += kept;
    return size * n;
}

static void
set_options(struct otlp_client *c, const struct otlp_config *config)
{
    add_header(c, "Content-Type", "application/x-protobuf");
    add_header(c, "Expect", ""); /* do not wait for 100 Continue */
    for (size_t i = 0; i < config->headers.n; i++)
        add_header(c, config->headers.at[i].name, config->headers.at[i].value);
    curl.easy_setopt(c->easy, CURLOPT_HTTPHEADER, c->headers);
    curl.easy_setopt(c->easy, CURLOPT_URL, config->url);
    curl.easy_setopt(c->easy, CURLOPT_USERAGENT, "t4/" T4_VERSION);
    curl.easy_setopt(c->easy, CURLOPT_TIMEOUT_MS, (long)config->timeout_ms);
    curl.easy_setopt(c->easy, CURLOPT_NOSIGNAL, 1L);
    curl.easy_setopt(c->easy, CURLOPT_QUICK_EXIT, 1L); /* abandon a stuck resolver */
    curl.easy_setopt(c->easy, CURLOPT_WRITEFUNCTION, on_body);
    curl.easy_setopt(c->easy, CURLOPT_SSLCERT, config->cert_file);
    curl.easy_setopt(c->easy, CURLOPT_SSLKEY, config->key_file);
    curl.easy_setopt(c->easy, CURLOPT_KEYPASSWD, ""); /* never prompt for one */
    /* Each connection reads the files again, and a resumed session would ignore them. */
    curl.easy_setopt(c->easy, CURLOPT_CA_CACHE_TIMEOUT, 0L);
    curl.easy_setopt(c->easy, CURLOPT_SSL_SESSIONID_CACHE, 0L);
    if (config->ca_file != NULL) {
        curl.easy_setopt(c->easy, CURLOPT_CAINFO, config->ca_file);
        curl.easy_setopt(c->easy, CURLOPT_CAPATH, NULL);
    }
}

t4_status
otlp_client_open(const struct otlp_config *config, struct otlp_client **out,
                 struct error *error)
{
    t4_status status = load_library(error);
    struct otlp_client *c;

    if (status != T4_OK)
        return status;
    if (!is_http_url(config->url)) {
        error_set(error, T4_E_INVALID, "the address of the trace collector is invalid");
        return error_hint(error, "set --distributed-tracing-address or "
                                 "OTEL_EXPORTER_OTLP_ENDPOINT to http[s]://host:port");
    }
    *out = c = mem_zalloc(sizeof *c);
    c->multi = curl.multi_init();
    c->easy = curl.easy_init();
    CHECK(c->multi != NULL && c->easy != NULL);
    set_options(c, config);
    return T4_OK;
}

static CURLcode
transfer(struct otlp_client *c)
{
    int running, left;

    while (!c->cancelled && curl.multi_perform(c->multi, &running) == CURLM_OK) {
        if (running == 0) {
            const CURLMsg *message = curl.multi_info_read(c->multi, &left);

            return message != NULL ? message->data.result : CURLE_FAILED_INIT;
        }
        curl.multi_poll(c->multi, NULL, 0, POLL_MS, NULL);
    }
    return CURLE_OPERATION_TIMEDOUT;
}

void
otlp_post(struct otlp_client *c, struct t4_slice body, struct otlp_response *out)
{
    curl_off_t retry_after = 0;
    CURLcode code;

    *out = (struct otlp_response){0};
    curl.easy_setopt(c->easy, CURLOPT_WRITEDATA, out);
    curl.easy_setopt(c->easy, CURLOPT_POSTFIELDSIZE, (long)body.len);
    curl.easy_setopt(c->easy, CURLOPT_POSTFIELDS, body.data);
    curl.multi_add_handle(c->multi, c->easy);
    code = transfer(c);
    if (code == CURLE_OK) {
        curl.easy_getinfo(c->easy, CURLINFO_RESPONSE_CODE, &out->status);
        curl.easy_getinfo(c->easy, CURLINFO_RETRY_AFTER, &retry_after);
    }
    out->reason = curl.easy_strerror(code);
    out->retry_after_s = retry_after > 0 ? (uint64_t)retry_after : 0;
    curl.multi_remove_handle(c->multi, c->easy);
}

void
otlp_client_cancel(struct otlp_client *c)
{
    c->cancelled = true;
    curl.multi_wakeup(c->multi);
}

void
otlp_client_close(struct otlp_client *c)
{
    curl.easy_cleanup(c->easy);
    curl.multi_cleanup(c->multi);
    curl.slist_free_all(c->headers);
    mem_free(c);
}
