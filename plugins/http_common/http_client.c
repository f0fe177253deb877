/*
 * http_client.c - requests through libcurl: the pool of connections, one request, its
 * answer.
 *
 * Each entry of the pool is a transfer handle with its own multi handle, which keeps the
 * connections.  A request takes an entry, drives it on the caller's thread, and returns
 * it.  Driving it here, not in curl_easy_perform(), lets a cancellation end the request
 * within a tenth of a second instead of one second.
 *
 * libcurl goes on to a name's next address only if it cannot connect.  So the client counts
 * failures by address.  After several in a row it closes its connections, whose handles also
 * hold the resolved names, and *shuns* that address: it refuses libcurl a socket for it.
 *
 * Invariants:
 *  (1) response->sent is true as soon as one byte of the request was sent.  libcurl
 *      counts the request's bytes over all its attempts.
 *  (2) A request with `once` is sent at most once.  libcurl repeats a request when a kept
 *      connection is dead and there was no answer.  If a part of the body was sent, that
 *      needs a rewind, which our seek callback refuses; and without the body the server
 *      cannot have carried out the request.  A request without a body gets a new
 *      connection.
 *  (3) An address is shunned only while another one of its name accepts connections.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "http_common/http_client.h"

#include <arpa/inet.h>
#include <curl/curl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define TICK_NS 50000000u /* how often to check deadline and cancellation */
#define CONNECT_TIMEOUT_MS 10000L
#define PROGRESS_BYTES 65536 /* of a body, after which the timeout starts again */
#define UNSENT_BYTES 131072  /* that may wait in a socket */
#define CORKED_BYTES 65536
#define KEEP_DEFAULT 64
#define SUSPECTS 16
#define SHUN_AT 3 /* failures in a row; a timeout counts twice, because it took long */
#define MAX_AGENT 64
#define MAX_PATH 4096

struct connection {
    struct connection *next; /* [client.lock] in the pool */
    CURL *easy;
    CURLM *multi;
    curl_socket_t socket; /* the newest one, while it is open */
};

/* An address whose latest requests have failed. */
struct suspect {
    char ip[INET6_ADDRSTRLEN];
    unsigned failures; /* 0: this place is free */
};

struct http_client {
    const struct t4_host *host; /* [const] */
    char agent[MAX_AGENT];      /* [const] */
    char ca_bundle[MAX_PATH];   /* [const] "": the system's, or `ca_text` */
    /* [const] a bundle that libcurl cannot read from its file, as it was at the start. */
    char *ca_text;
    unsigned keep; /* [const] */
    pthread_mutex_t lock;
    struct connection *idle;          /* [lock] the most recently used one comes first */
    unsigned n_idle;                  /* [lock] */
    struct suspect suspect[SUSPECTS]; /* [lock] */
};

/* One request in progress. */
struct transfer {
    struct http_client *client;
    const struct http_request *request;
    struct http_response *out;
    t4_status st;                    /* why a callback ended it */
    bool begun;                      /* the final answer's headers are complete */
    bool stopped;                    /* we ended it because we had all we needed */
    size_t part, at;                 /* how much of the body libcurl has taken */
    curl_off_t uploaded, downloaded; /* bytes of the two bodies */
    char why[128]; /* why a callback ended it, in words; libcurl has its own */
    char error[CURL_ERROR_SIZE];
    char ip[INET6_ADDRSTRLEN]; /* where it went, or tried to go last; "": nowhere */
    uint32_t skipped;          /* a bit for each suspect that was refused a socket */
    bool tries_all;            /* it shuns no address */
};

t4_status
http_global_init(void)
{
    return curl_global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK ? T4_OK : T4_E_NOMEM;
}

void
http_global_done(void)
{
    curl_global_cleanup();
}

/* --- the pool ----------------------------------------------------------------------- */

static void
connection_close(const struct http_client *c, struct connection *connection)
{
    if (connection->easy != NULL)
        curl_easy_cleanup(connection->easy);
    if (connection->multi != NULL)
        curl_multi_cleanup(connection->multi);
    c->host->free(c->host, connection);
}

static void
connections_close(const struct http_client *c, struct connection *first)
{
    for (struct connection *next; first != NULL; first = next) {
        next = first->next;
        connection_close(c, first);
    }
}

static struct connection *
connection_take(struct http_client *c)
{
    struct connection *connection;

    pthread_mutex_lock(&c->lock);
    connection = c->idle;
    if (connection != NULL) {
        c->idle = connection->next;
        c->n_idle--;
    }
    pthread_mutex_unlock(&c->lock);
    if (connection != NULL)
        return connection;
    connection = c->host->alloc(c->host, sizeof *connection);
    if (connection == NULL)
        return NULL;
    *connection = (struct connection){
        .easy = curl_easy_init(), .multi = curl_multi_init(), .socket = CURL_SOCKET_BAD};
    if (connection->easy == NULL || connection->multi == NULL) {
        connection_close(c, connection);
        return NULL;
    }
    curl_multi_setopt(connection->multi, CURLMOPT_MAXCONNECTS, 4L);
    return connection;
}

static void
connection_give(struct http_client *c, struct connection *connection)
{
    bool keep;

    curl_easy_reset(connection->easy); /* remove all settings of this request */
    pthread_mutex_lock(&c->lock);
    keep = c->n_idle < c->keep;
    if (keep) {
        connection->next = c->idle;
        c->idle = connection;
        c->n_idle++;
    }
    pthread_mutex_unlock(&c->lock);
    if (!keep)
        connection_close(c, connection);
}

static bool
file_equals(const char *path, const char *text)
{
    FILE *in = fopen(path, "re");
    int c;

    if (in == NULL)
        return false;
    while ((c = getc(in)) != EOF && *text != '\0' && c == (unsigned char)*text)
        text++;
    fclose(in);
    /* read_text() adds a missing last line end. */
    return c == EOF && (*text == '\0' || strcmp(text, "\n") == 0);
}

/*
 * libcurl reads the file for each new connection, so a replaced file takes effect.  A file
 * in a form that libcurl cannot read (with a byte-order mark, in UTF-16) is converted for
 * each request.  A pipe is read once.
 */
static t4_status
take_bundle(struct http_client *c, struct t4_call *call, const char *path)
{
    const struct t4_host *host = c->host;
    char message[MAX_PATH + 64];
    struct stat found;
    t4_status st = host->read_text(host, call, "the CA bundle", path, &c->ca_text);

    if (st != T4_OK)
        return st == T4_E_NOMEM ? st : T4_E_INVALID;
    if (strstr(c->ca_text, "-----BEGIN ") == NULL) {
        snprintf(message, sizeof message,
                 "the CA bundle %s has no certificate in PEM format", path);
        return host->fail(call, T4_E_INVALID, message, NULL,
                          "PEM begins with -----BEGIN CERTIFICATE-----; openssl x509 "
                          "converts other formats");
    }
    if (strlen(path) >= sizeof c->ca_bundle || stat(path, &found) != 0 ||
        !S_ISREG(found.st_mode))
        return T4_OK;
    snprintf(c->ca_bundle, sizeof c->ca_bundle, "%s", path);
    if (file_equals(path, c->ca_text)) {
        host->free(host, c->ca_text);
        c->ca_text = NULL;
    }
    return T4_OK;
}

t4_status
http_client_open(const struct t4_host *host, struct t4_call *call,
                 const struct http_client_options *options, struct http_client **out)
{
    struct http_client *c = host->alloc(host, sizeof *c);
    t4_status st = T4_OK;

    *out = NULL;
    if (c == NULL)
        return T4_E_NOMEM;
    memset(c, 0, sizeof *c);
    c->host = host;
    c->keep = options->keep > 0 ? options->keep : KEEP_DEFAULT;
    snprintf(c->agent, sizeof c->agent, "%s", options->agent);
    pthread_mutex_init(&c->lock, NULL);
    if (options->ca_bundle != NULL && options->ca_bundle[0] != '\0')
        st = take_bundle(c, call, options->ca_bundle);
    if (st == T4_OK)
        *out = c;
    else
        http_client_close(c);
    return st;
}

void
http_client_close(struct http_client *c)
{
    if (c == NULL)
        return;
    connections_close(c, c->idle);
    pthread_mutex_destroy(&c->lock);
    c->host->free(c->host, c->ca_text);
    c->host->free(c->host, c);
}

/* --- addresses that fail ------------------------------------------------------------ */

/* [lock] Returns the place of this address, or else the one with the fewest failures. */
static struct suspect *
suspect_place(struct http_client *c, const char *ip)
{
    struct suspect *least = c->suspect;

    for (struct suspect *s = c->suspect; s < c->suspect + SUSPECTS; s++) {
        if (strcmp(s->ip, ip) == 0)
            return s;
        if (s->failures < least->failures)
            least = s;
    }
    return least;
}

/* Without a socket, libcurl goes on to the next address. */
static curl_socket_t
on_open(void *arg, curlsocktype purpose, struct curl_sockaddr *to)
{
    struct transfer *t = arg;
    struct http_client *c = t->client;
    const void *address = &to->addr;
    char ip[INET6_ADDRSTRLEN] = "";
    const struct suspect *s;
    bool is_shunned;

    (void)purpose;
    if (to->family == AF_INET)
        inet_ntop(AF_INET, &((const struct sockaddr_in *)address)->sin_addr, ip,
                  sizeof ip);
    else if (to->family == AF_INET6)
        inet_ntop(AF_INET6, &((const struct sockaddr_in6 *)address)->sin6_addr, ip,
                  sizeof ip);
    pthread_mutex_lock(&c->lock);
    s = suspect_place(c, ip);
    is_shunned = !t->tries_all && s->failures >= SHUN_AT && strcmp(s->ip, ip) == 0;
    pthread_mutex_unlock(&c->lock);
    if (is_shunned) {
        t->skipped |= 1u << (s - c->suspect);
        return CURL_SOCKET_BAD;
    }
    memcpy(t->ip, ip, sizeof ip);
    return socket(to->family, to->socktype | SOCK_CLOEXEC, to->protocol);
}

/* Notes how the address has served a transfer.  Returns true if it is shunned now. */
static bool
judge_address(const struct transfer *t, t4_status st)
{
    struct http_client *c = t->client;
    bool is_lost = t->st == T4_OK && (st == T4_E_TIMEOUT || st == T4_E_UNAVAILABLE);
    struct connection *stale = NULL;
    struct suspect *s;
    bool is_shunned = false;

    pthread_mutex_lock(&c->lock);
    for (unsigned i = 0; i < SUSPECTS && is_lost && !t->out->sent; i++)
        if (t->skipped & 1u << i) /* invariant (3) */
            c->suspect[i].failures = 0;
    s = suspect_place(c, t->ip);
    if (t->ip[0] != '\0' && (is_lost || t->out->status >= 500)) {
        unsigned before = strcmp(s->ip, t->ip) == 0 ? s->failures : 0;

        memcpy(s->ip, t->ip, sizeof s->ip);
        s->failures = before < SHUN_AT ? before + 1 + (st == T4_E_TIMEOUT) : before;
        is_shunned = s->failures >= SHUN_AT;
        if (is_shunned && before < SHUN_AT) {
            stale = c->idle;
            c->idle = NULL;
            c->n_idle = 0;
        }
    } else if (st == T4_OK && strcmp(s->ip, t->ip) == 0) {
        s->failures = 0;
    }
    pthread_mutex_unlock(&c->lock);
    connections_close(c, stale);
    return is_shunned;
}

/* --- the answer --------------------------------------------------------------------- */

const char *
http_header(const struct http_response *r, const char *name, char *value, size_t size)
{
    size_t n = strlen(name);
    const char *line = r->head.data, *end;

    for (; line != NULL && *line != '\0'; line = end + 1) {
        end = strchr(line, '\n');
        if (end == NULL)
            break;
        if ((size_t)(end - line) <= n || line[n] != ':' ||
            strncasecmp(line, name, n) != 0)
            continue;
        line += n + 1;
        while (line < end && (*line == ' ' || *line == '\t'))
            line++;
        snprintf(value, size, "%.*s", (int)(end - line), line);
        return value;
    }
    return NULL;
}

static t4_status
head_complete(struct transfer *t)
{
    struct http_response *r = t->out;
    char text[64];

    t->begun = true;
    if (http_header(r, "Date", text, sizeof text) != NULL)
        r->date_ms =
            http_parse_date((struct t4_slice){(const uint8_t *)text, strlen(text)});
    r->length = -1;
    if (http_header(r, "Content-Length", text, sizeof text) != NULL && text[0] >= '0' &&
        text[0] <= '9' && strlen(text) <= 18)
        r->length = strtoll(text, NULL, 10);
    if (r->status / 100 == 2 && t->request->begin != NULL)
        return t->request->begin(t->request->arg, r);
    return T4_OK;
}

static size_t
on_header(char *data, size_t one, size_t n, void *arg)
{
    struct transfer *t = arg;
    struct http_response *r = t->out;
    size_t length = n * one;

    while (length > 0 && (data[length - 1] == '\n' || data[length - 1] == '\r'))
        length--;
    if (memchr(data, '\0', length) != NULL ||
        r->head.len + length > HTTP_MAX_ANSWER_HEAD) {
        t->st = T4_E_CORRUPT;
        snprintf(t->error, sizeof t->error,
                 "the answer's headers are too long or not text");
        return 0;
    }
    if (t->begun) /* a trailer */
        return n * one;
    if (length > 5 && strncasecmp(data, "HTTP/", 5) == 0) {
        const char *space = memchr(data, ' ', length);

        r->head.len = 0; /* drop the headers of an interim answer */
        r->status = 0;
        if (space != NULL && data + length - space >= 4)
            for (int i = 1; i <= 3 && space[i] >= '0' && space[i] <= '9'; i++)
                r->status = 10 * r->status + (space[i] - '0');
        return n * one;
    }
    if (length > 0) {
        if (!http_bytes_add(&r->head, data, length) || !http_bytes_add(&r->head, "\n", 1))
            t->st = T4_E_NOMEM;
    } else if (r->status >= 200) {
        t->st = head_complete(t);
    }
    return t->st == T4_OK ? n * one : 0;
}

static size_t
on_body(char *data, size_t one, size_t n, void *arg)
{
    struct transfer *t = arg;
    struct http_response *r = t->out;
    size_t limit = t->request->limit > 0 ? t->request->limit : HTTP_DEFAULT_LIMIT;
    size_t length = n * one, room = limit - r->body.len;
    bool good = r->status / 100 == 2;

    if (good && t->request->sink != NULL) {
        t->st = t->request->sink(t->request->arg,
                                 (struct t4_slice){(const uint8_t *)data, length});
        return t->st == T4_OK ? length : 0;
    }
    if (length > room && good) {
        t->st = T4_E_CORRUPT;
        snprintf(t->why, sizeof t->why, "the answer is longer than %zu bytes", limit);
        return 0;
    }
    if (!http_bytes_add(&r->body, data, length < room ? length : room))
        t->st = T4_E_NOMEM;
    if (length > room)
        r->truncated = t->stopped = true;
    return t->st == T4_OK && !t->stopped ? length : 0;
}

/* --- the request -------------------------------------------------------------------- */

static size_t
on_read(char *buffer, size_t one, size_t n, void *arg)
{
    struct transfer *t = arg;
    size_t room = n * one, got = 0;

    while (got < room && t->part < HTTP_MAX_BODY_PARTS) {
        struct t4_slice part = t->request->body[t->part];
        size_t some = part.len - t->at < room - got ? part.len - t->at : room - got;

        if (some > 0)
            memcpy(buffer + got, part.data + t->at, some);
        got += some;
        t->at += some;
        if (t->at == part.len) {
            t->part++;
            t->at = 0;
        }
    }
    return got;
}

static int
on_seek(void *arg, curl_off_t offset, int origin)
{
    struct transfer *t = arg;

    if (offset != 0 || origin != SEEK_SET)
        return CURL_SEEKFUNC_FAIL;
    if (t->request->once && (t->part > 0 || t->at > 0))
        return CURL_SEEKFUNC_FAIL;
    t->part = t->at = 0;
    return CURL_SEEKFUNC_OK;
}

static size_t
body_length(const struct http_request *request)
{
    size_t n = 0;

    for (size_t i = 0; i < HTTP_MAX_BODY_PARTS; i++)
        n += request->body[i].len;
    return n;
}

/* An empty "Expect:" avoids waiting for 100 Continue, which libcurl would ask for. */
static struct curl_slist *
header_list(const struct http_request *request)
{
    struct curl_slist *list = curl_slist_append(NULL, "Expect:"), *longer;

    for (size_t i = 0; i < request->n_headers && list != NULL; i++) {
        longer = curl_slist_append(list, request->headers[i]);
        if (longer == NULL)
            curl_slist_free_all(list);
        list = longer;
    }
    return list;
}

static void
set_trust(CURL *easy, const struct http_client *c)
{
    struct curl_blob text = {.data = c->ca_text, .flags = CURL_BLOB_COPY};
    const struct t4_host *host = c->host;
    char *renewed = NULL;

    /* By default, libcurl may keep the certificates for a day. */
    curl_easy_setopt(easy, CURLOPT_CA_CACHE_TIMEOUT, 0L);
    if (c->ca_text == NULL) {
        if (c->ca_bundle[0] != '\0')
            curl_easy_setopt(easy, CURLOPT_CAINFO, c->ca_bundle);
        return;
    }
    if (c->ca_bundle[0] != '\0' &&
        host->read_text(host, NULL, "the CA bundle", c->ca_bundle, &renewed) == T4_OK)
        text.data = renewed;
    text.len = strlen(text.data);
    curl_easy_setopt(easy, CURLOPT_CAINFO_BLOB, &text);
    host->free(host, renewed);
}

/* Otherwise the kernel takes megabytes at once, and a slow upload looks like silence. */
static int
on_socket(void *arg, curl_socket_t fd, curlsocktype purpose)
{
    (void)purpose;
    ((struct connection *)arg)->socket = fd;
    setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &(int){UNSENT_BYTES}, sizeof(int));
    return CURL_SOCKOPT_OK;
}

static int
on_close(void *arg, curl_socket_t fd)
{
    struct connection *connection = arg;

    if (connection->socket == fd)
        connection->socket = CURL_SOCKET_BAD;
    return close(fd);
}

static void
set_up(struct connection *connection, struct transfer *t, struct curl_slist *headers)
{
    CURL *easy = connection->easy;
    const struct http_request *request = t->request;
    const struct http_client *c = t->client;

    curl_easy_setopt(easy, CURLOPT_URL, request->url);
    curl_easy_setopt(easy, CURLOPT_PROTOCOLS_STR, "http,https");
    curl_easy_setopt(easy, CURLOPT_PATH_AS_IS, 1L); /* keys may contain ".." */
    curl_easy_setopt(easy, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    curl_easy_setopt(easy, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(easy, CURLOPT_USERAGENT, c->agent);
    curl_easy_setopt(easy, CURLOPT_ERRORBUFFER, t->error);
    curl_easy_setopt(easy, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(easy, CURLOPT_QUICK_EXIT, 1L); /* do not wait for a stuck resolver */
    curl_easy_setopt(easy, CURLOPT_CONNECTTIMEOUT_MS, CONNECT_TIMEOUT_MS);
    curl_easy_setopt(easy, CURLOPT_TCP_KEEPALIVE, 1L);
    curl_easy_setopt(easy, CURLOPT_OPENSOCKETFUNCTION, on_open);
    curl_easy_setopt(easy, CURLOPT_OPENSOCKETDATA, t);
    curl_easy_setopt(easy, CURLOPT_SOCKOPTFUNCTION, on_socket);
    curl_easy_setopt(easy, CURLOPT_SOCKOPTDATA, connection);
    curl_easy_setopt(easy, CURLOPT_CLOSESOCKETFUNCTION, on_close);
    curl_easy_setopt(easy, CURLOPT_CLOSESOCKETDATA, connection);
    curl_easy_setopt(easy, CURLOPT_SUPPRESS_CONNECT_HEADERS, 1L);
    curl_easy_setopt(easy, CURLOPT_UPLOAD_BUFFERSIZE, 262144L);
    curl_easy_setopt(easy, CURLOPT_BUFFERSIZE, 131072L);
    set_trust(easy, c);
    if (request->direct)
        curl_easy_setopt(easy, CURLOPT_PROXY, "");

    curl_easy_setopt(easy, CURLOPT_HEADERFUNCTION, on_header);
    curl_easy_setopt(easy, CURLOPT_HEADERDATA, t);
    curl_easy_setopt(easy, CURLOPT_WRITEFUNCTION, on_body);
    curl_easy_setopt(easy, CURLOPT_WRITEDATA, t);
    if (strcmp(request->method, "HEAD") == 0)
        curl_easy_setopt(easy, CURLOPT_NOBODY, 1L);
    else if (request->has_body)
        curl_easy_setopt(easy, CURLOPT_UPLOAD, 1L);
    curl_easy_setopt(easy, CURLOPT_CUSTOMREQUEST, request->method);
    if (request->has_body) {
        size_t n = body_length(request);

        curl_easy_setopt(easy, CURLOPT_INFILESIZE_LARGE, (curl_off_t)n);
        curl_easy_setopt(easy, CURLOPT_READFUNCTION, on_read);
        curl_easy_setopt(easy, CURLOPT_READDATA, t);
        curl_easy_setopt(easy, CURLOPT_SEEKFUNCTION, on_seek);
        curl_easy_setopt(easy, CURLOPT_SEEKDATA, t);
    }
    if (request->once && body_length(request) == 0)
        curl_easy_setopt(easy, CURLOPT_FRESH_CONNECT, 1L);
}

/*
 * Returns the call's deadline, or the request's if that is earlier; UINT64_MAX: none.  A
 * call of NULL has no deadline and is never cancelled.
 */
static uint64_t
end_of(const struct t4_host *host, const struct t4_call *call, uint64_t timeout_ns)
{
    uint64_t end = call != NULL ? host->deadline_ns(call) : 0;

    if (end == 0)
        end = UINT64_MAX;
    if (timeout_ns > 0 && host->now_ns() + timeout_ns < end)
        end = host->now_ns() + timeout_ns;
    return end;
}

static t4_status
check_call(const struct t4_host *host, const struct t4_call *call, uint64_t end)
{
    if (call != NULL && host->cancelled(call))
        return T4_E_CANCELLED;
    return host->now_ns() >= end ? T4_E_TIMEOUT : T4_OK;
}

int64_t
http_wall_ms(void)
{
    struct timespec t;

    clock_gettime(CLOCK_REALTIME, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

static t4_status
status_of(CURLcode code)
{
    switch (code) {
    case CURLE_OK: return T4_OK;
    case CURLE_URL_MALFORMAT:
    case CURLE_UNSUPPORTED_PROTOCOL:
    case CURLE_SSL_CACERT_BADFILE: return T4_E_INVALID;
    case CURLE_OUT_OF_MEMORY: return T4_E_NOMEM;
    case CURLE_WEIRD_SERVER_REPLY: return T4_E_CORRUPT;
    default: return T4_E_UNAVAILABLE;
    }
}

/* TLS writes 16 KiB at a time.  A corked socket passes them on in larger pieces, which is cheaper. */
static CURLMcode
advance(struct connection *connection, const struct transfer *t, int *running)
{
    curl_socket_t fd = connection->socket;
    bool corks = fd != CURL_SOCKET_BAD &&
                 (size_t)t->uploaded + CORKED_BYTES < body_length(t->request);
    CURLMcode code;

    if (corks)
        setsockopt(fd, IPPROTO_TCP, TCP_CORK, &(int){1}, sizeof(int));
    code = curl_multi_perform(connection->multi, running);
    if (corks && connection->socket == fd)
        setsockopt(fd, IPPROTO_TCP, TCP_CORK, &(int){0}, sizeof(int));
    return code;
}

/*
 * Drives the transfer to its end.  *code is libcurl's result, unless deadline or caller
 * ended it.  Progress moves the deadline: on a slow link, a new try would get no further.
 */
static t4_status
drive(struct connection *connection, struct transfer *t, struct t4_call *call,
      uint64_t end, CURLcode *code)
{
    const struct t4_host *host = t->client->host;
    uint64_t progress_ns = host->now_ns();
    bool is_renewed = t->request->timeout_ns == 0 && end != UINT64_MAX;
    curl_off_t moved = 0;
    int running = 1, left;
    t4_status st;
    CURLMsg *message;

    for (;;) {
        uint64_t now, step = TICK_NS;

        if (advance(connection, t, &running) != CURLM_OK)
            return T4_E_NOMEM;
        if (running == 0)
            break;
        now = host->now_ns();
        curl_easy_getinfo(connection->easy, CURLINFO_SIZE_UPLOAD_T, &t->uploaded);
        curl_easy_getinfo(connection->easy, CURLINFO_SIZE_DOWNLOAD_T, &t->downloaded);
        if (is_renewed && t->uploaded + t->downloaded >= moved + PROGRESS_BYTES) {
            moved = t->uploaded + t->downloaded;
            end += now - progress_ns;
            progress_ns = now;
        }
        st = check_call(host, call, end);
        if (st != T4_OK)
            return st;
        if (end - now < step && end > now)
            step = end - now;
        curl_multi_poll(connection->multi, NULL, 0, (int)(step / 1000000 + 1), NULL);
    }
    *code = CURLE_FAILED_INIT;
    while ((message = curl_multi_info_read(connection->multi, &left)) != NULL)
        if (message->msg == CURLMSG_DONE)
            *code = message->data.result;
    return T4_OK;
}

static t4_status
give_reason(struct http_response *out, t4_status st, const char *text)
{
    http_printable((struct t4_slice){(const uint8_t *)text, strlen(text)}, out->reason,
                   sizeof out->reason);
    return st;
}

static t4_status
timed_out(const struct transfer *t)
{
    struct http_response *out = t->out;
    size_t length = body_length(t->request);

    if (!out->sent)
        return give_reason(out, T4_E_TIMEOUT, "not connected in time");
    snprintf(out->hint, sizeof out->hint,
             "check the store and the network; if they are only slow, raise "
             "--object-store-timeout");
    if (t->begun)
        snprintf(out->reason, sizeof out->reason, "the answer stalled after %lld bytes",
                 (long long)t->downloaded);
    else if (length > 0)
        snprintf(out->reason, sizeof out->reason,
                 "no answer in time, after sending %lld of %zu bytes",
                 (long long)t->uploaded, length);
    else
        give_reason(out, T4_E_TIMEOUT, "no answer in time");
    return T4_E_TIMEOUT;
}

/* Turns the end of the transfer into a status and a reason. */
static t4_status
conclude(struct transfer *t, t4_status st, CURLcode code)
{
    struct http_response *out = t->out;

    if (out->status == 413)
        snprintf(
            out->hint, sizeof out->hint,
            "a proxy or the store limits the size of a request's body, and this one has "
            "%zu bytes: remove the limit (in nginx, set client_max_body_size to 0)",
            body_length(t->request));
    if (t->st != T4_OK) /* a callback ended it */
        return give_reason(out, t->st, t->st == T4_E_NOMEM ? "no memory" : t->why);
    if (t->stopped)
        return T4_OK;
    if (st == T4_E_TIMEOUT)
        return timed_out(t);
    if (st == T4_E_CANCELLED)
        return give_reason(out, st, "cancelled");
    if (st == T4_OK)
        st = status_of(code);
    if (st == T4_E_UNAVAILABLE && t->begun && out->status >= 300) {
        out->truncated = true; /* the HTTP status is enough */
        return T4_OK;
    }
    if (st == T4_OK && !t->begun) {
        st = T4_E_CORRUPT;
        snprintf(t->error, sizeof t->error, "the answer is not HTTP");
    }
    if (st == T4_OK)
        return st;
    out->untrusted = code == CURLE_PEER_FAILED_VERIFICATION;
    return give_reason(out, st,
                       t->error[0] != '\0' ? t->error : curl_easy_strerror(code));
}

static t4_status
perform(struct transfer *t, struct t4_call *call, uint64_t end, CURLcode *code)
{
    struct http_client *c = t->client;
    struct connection *connection;
    struct curl_slist *headers;
    char *ip = NULL;
    long sent = 0;
    t4_status st = check_call(c->host, call, end);

    *t->out = (struct http_response){.length = -1};
    *code = CURLE_OK;
    if (st != T4_OK)
        return conclude(t, st, *code);
    headers = header_list(t->request);
    connection = headers != NULL ? connection_take(c) : NULL;
    if (connection == NULL) {
        curl_slist_free_all(headers);
        return give_reason(t->out, T4_E_NOMEM, "no memory");
    }
    set_up(connection, t, headers);
    if (curl_multi_add_handle(connection->multi, connection->easy) == CURLM_OK) {
        st = drive(connection, t, call, end, code);
        curl_easy_getinfo(connection->easy, CURLINFO_REQUEST_SIZE, &sent);
        curl_easy_getinfo(connection->easy, CURLINFO_PRIMARY_IP, &ip);
        if (sent > 0 && ip != NULL && ip[0] != '\0')
            snprintf(t->ip, sizeof t->ip, "%s", ip);
        curl_multi_remove_handle(connection->multi, connection->easy);
    } else {
        st = T4_E_NOMEM;
    }
    t->out->sent = sent > 0;
    st = conclude(t, st, *code);
    /* After a refused rewind, libcurl 8.14 would fail the handle's next request too. */
    if (judge_address(t, st) || *code != CURLE_OK)
        connection_close(c, connection);
    else
        connection_give(c, connection);
    curl_slist_free_all(headers);
    return st;
}

t4_status
http_perform(struct http_client *c, struct t4_call *call,
             const struct http_request *request, struct http_response *out)
{
    struct transfer t = {.client = c, .request = request, .out = out};
    uint64_t end;
    CURLcode code;
    t4_status st;

    end = end_of(c->host, call, request->timeout_ns);
    st = perform(&t, call, end, &code);
    if (st != T4_E_UNAVAILABLE || t.skipped == 0 || out->sent ||
        code == CURLE_OPERATION_TIMEDOUT)
        return st;
    /* The name has no better address.  Nothing was sent, so invariant (2) allows this. */
    t = (struct transfer){.client = c, .request = request, .out = out, .tries_all = true};
    return perform(&t, call, end, &code);
}

static t4_status
counted_result(const struct http_response *r)
{
    switch (r->status) {
    case 0: return r->sent ? T4_E_UNKNOWN : T4_E_UNAVAILABLE;
    case 308: /* Google has accepted a part of an upload */
    case 416: /* a read that starts at the end of its object */ return T4_OK;
    case 401:
    case 403: return T4_E_DENIED;
    case 404: return T4_E_NOTFOUND;
    case 409:
    case 412: return T4_E_PRECONDITION;
    case 429:
    case 503: return T4_E_BUSY;
    default: return r->status / 100 == 2 ? T4_OK : T4_E_IO;
    }
}

void
http_count(const struct t4_host *host, struct t4_call *call, uint32_t kind,
           const struct http_response *r)
{
    if (r->sent || !host->cancelled(call))
        host->count_request(call, kind, counted_result(r));
}

void
http_response_free(struct http_response *r)
{
    http_bytes_wipe(&r->body); /* the body may contain a token */
    http_bytes_free(&r->head);
}
