/*
 * store.c - an object store in memory, as a plugin.
 *
 * A write travels on its own once it is sent.  So it arrives even if its sender has given up
 * or died meanwhile.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "os/store.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <sys/param.h>

#include "base/crc32c.h"
#include "base/memory.h"

#define KEY_BYTES 1400
#define POLL_NS (50 * MILLISECOND) /* for a cancellation, or the end of a hang */
#define LATE_NS (6 * SECOND)

struct object {
    char *key;
    struct buffer body;
    struct t4_object_info info;
    uint64_t written_at;
};

struct t4_store {
    const struct t4_host *host;
    char prefix[256];
};

struct request {
    const struct t4_host *host;
    struct t4_call *call;
    uint32_t kind;
    const struct machine *machine;
    char key[KEY_BYTES];
    uint64_t half_ns; /* each way takes this long */
    bool is_lost, is_late;
};

/* A put or a removal. */
struct write {
    struct request request; /* its call may have ended */
    uint32_t condition;
    struct buffer body; /* of a removal: the keys, each with a NUL */
    struct buffer if_match;
    bool has_arrived, is_abandoned;
    struct waiters arrived;
    t4_status status;
    struct t4_object_info info;
};

struct store_settings store_settings;
const struct store_trap *store_trap;
struct store_gate *store_gate;
void (*store_observer)(const char *key, struct t4_slice body);

static struct object *objects; /* sorted by key */
static size_t n_objects;
static struct store_fault *faults;
static unsigned cuts[SIM_MACHINES];
static uint64_t disturbed_until[SIM_MACHINES];
static const char *confined_to[SIM_MACHINES]; /* a prefix of keys, or NULL */

/* --- objects ------------------------------------------------------------------------ */

/* Of the first object whose key is not less. */
static size_t
position_of(const char *key)
{
    size_t low = 0, high = n_objects;

    while (low < high) {
        size_t middle = (low + high) / 2;

        if (strcmp(objects[middle].key, key) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static struct object *
object_at(const char *key)
{
    size_t i = position_of(key);

    return i < n_objects && strcmp(objects[i].key, key) == 0 ? &objects[i] : NULL;
}

static const char *
key_of(const char *url)
{
    return strstr(url, "://") + 3;
}

const char *
store_key_below(const char *url, size_t nth, uint64_t *written_at)
{
    char prefix[KEY_BYTES];
    size_t n = (size_t)snprintf(prefix, sizeof prefix, "%s/", key_of(url));
    size_t i = position_of(prefix) + nth;

    if (i >= n_objects || strncmp(objects[i].key, prefix, n) != 0)
        return NULL;
    *written_at = objects[i].written_at;
    return objects[i].key + n;
}

static int64_t
now_ms(void)
{
    return (int64_t)(machine_wall_ns(store_settings.neighbor) / MILLISECOND);
}

static struct t4_object_info
info_of(const struct object *o)
{
    struct t4_object_info info = o->info;

    info.date_ms = now_ms();
    return info;
}

/* Takes the body. */
static struct object *
set_object(const char *key, struct buffer *body, uint64_t written_at)
{
    static uint64_t generation;
    struct object *o = object_at(key);
    uint64_t tag;

    if (o == NULL) {
        size_t i = position_of(key);

        objects = mem_realloc(objects, (n_objects + 1) * sizeof *o);
        o = &objects[i];
        memmove(o + 1, o, (n_objects++ - i) * sizeof *o);
        *o = (struct object){.key = mem_strdup(key)};
    }
    buffer_free(&o->body);
    o->body = *body;
    *body = (struct buffer){0};
    o->written_at = written_at;
    o->info = (struct t4_object_info){
        .size = sizeof o->info, .length = o->body.len, .modified_ms = now_ms()};
    tag = store_settings.tags_by_content
              ? (uint64_t)o->body.len << 32 | crc32c(0, o->body.data, o->body.len)
              : ++generation;
    o->info.tag_length = (uint32_t)sprintf(o->info.tag, "\"%" PRIx64 "\"", tag);
    return o;
}

static void
remove_object(struct object *o)
{
    mem_free(o->key);
    buffer_free(&o->body);
    memmove(o, o + 1, (size_t)(objects + --n_objects - o) * sizeof *o);
}

static t4_status
replace(struct write *w)
{
    struct object *o = object_at(w->request.key);

    if (o != NULL && store_settings.one_write_a_second &&
        sim_now() < o->written_at + SECOND)
        return T4_E_BUSY;
    if (w->condition == T4_PUT_IF_ABSENT && o != NULL)
        return T4_E_PRECONDITION;
    if (w->condition == T4_PUT_IF_MATCH &&
        (o == NULL || !slice_equal(buffer_slice(&w->if_match),
                                   slice_of(o->info.tag, o->info.tag_length))))
        return T4_E_PRECONDITION;
    o = set_object(w->request.key, &w->body, sim_now());
    w->info = info_of(o);
    if (store_observer != NULL)
        store_observer(o->key, buffer_slice(&o->body));
    return T4_OK;
}

static t4_status
erase(const struct write *w)
{
    const char *keys = (const char *)w->body.data;

    for (size_t at = 0; at < w->body.len; at += strlen(keys + at) + 1) {
        struct object *o = object_at(keys + at);

        if (o == NULL)
            continue;
        if (sim_is_verbose)
            sim_detail("bucket: %s removes %s", w->request.machine->name, o->key);
        remove_object(o);
    }
    return T4_OK;
}

/* --- losses ------------------------------------------------------------------------- */

struct store_image {
    const char *url;
    uint64_t taken_at;
    size_t n;
    struct object objects[];
};

/* NULL after the last. */
static struct object *
object_below(const char *url, size_t nth)
{
    const char *prefix = key_of(url);
    size_t i = position_of(prefix) + nth;

    return i < n_objects && strncmp(objects[i].key, prefix, strlen(prefix)) == 0
               ? &objects[i]
               : NULL;
}

void
store_lose(const char *url)
{
    for (struct object *o; (o = object_below(url, 0)) != NULL;)
        remove_object(o);
}

struct store_image *
store_copy(const char *url)
{
    struct store_image *image = mem_zalloc(sizeof *image + n_objects * sizeof *objects);

    image->url = url;
    image->taken_at = sim_now();
    for (const struct object *o; (o = object_below(url, image->n)) != NULL; image->n++) {
        image->objects[image->n] =
            (struct object){mem_strdup(o->key), .written_at = o->written_at};
        buffer_append_slice(&image->objects[image->n].body, buffer_slice(&o->body));
    }
    return image;
}

void
store_free_image(struct store_image *image)
{
    for (struct object *o = image->objects; o < image->objects + image->n; o++) {
        mem_free(o->key);
        buffer_free(&o->body);
    }
    mem_free(image);
}

void
store_put_back(struct store_image *image)
{
    for (struct object *o = image->objects; o < image->objects + image->n; o++)
        set_object(o->key, &o->body, o->written_at);
}

bool
store_set_back(struct store_image *image)
{
    bool has_changed = false;
    struct object *o;

    for (size_t i = 0; (o = object_below(image->url, i)) != NULL; i++)
        has_changed |= o->written_at > image->taken_at;
    if (has_changed) {
        store_lose(image->url);
        store_put_back(image);
    }
    return has_changed;
}

/* Decay keeps the tag, and another program's write changes it. */
void
store_damage(const char *url)
{
    struct object *o = object_at(key_of(url));
    struct buffer body = o->body;
    size_t at = body.len > 0 ? sim_below(body.len) : 0;

    if (body.len > 0 && sim_percent(80))
        body.data[at] ^= (uint8_t)(1u << sim_below(8));
    else
        body.len = at;
    if (body.len < o->body.len || sim_percent(50)) {
        o->body = (struct buffer){0};
        set_object(o->key, &body, o->written_at);
    }
}

void
store_wreck(const char *url)
{
    struct object *o = object_at(key_of(url));
    struct buffer body = o->body;

    if (sim_percent(50))
        memset(body.data, 0, body.len);
    else
        body.len = sim_percent(50) && body.len > 0 ? sim_below(body.len) : 0;
    if (body.len < o->body.len || sim_percent(50)) {
        o->body = (struct buffer){0};
        set_object(o->key, &body, o->written_at);
    }
}

uint64_t
store_written_at(const char *url)
{
    const struct object *o = object_at(key_of(url));

    return o != NULL ? o->written_at : 0;
}

/* --- faults ------------------------------------------------------------------------- */

void
store_add_fault(struct store_fault *f)
{
    f->next = faults;
    faults = f;
}

void
store_remove_fault(const struct store_fault *f)
{
    struct store_fault **link = &faults;

    while (*link != f)
        link = &(*link)->next;
    *link = f->next;
}

void
store_cut_off(const struct machine *m, bool is_cut)
{
    if (is_cut)
        cuts[m->index]++;
    else
        cuts[m->index]--;
}

void
store_confine(const struct machine *m, const char *url)
{
    confined_to[m->index] = key_of(url);
}

static void
check_confinement(const struct request *r)
{
    const char *own = confined_to[r->machine->index];

    if ((r->kind == T4_REQUEST_PUT || r->kind == T4_REQUEST_DELETE) && own != NULL &&
        strncmp(r->key, own, strlen(own)) != 0)
        sim_fail("foreign-write", "%s changes %s, which is not below %s",
                 r->machine->name, r->key, own);
}

static bool
is_reader_at_gate(const struct machine *m)
{
    return store_gate != NULL && m == store_gate->reader;
}

static bool
affects(const struct store_fault *f, const struct machine *m)
{
    return m != store_settings.neighbor && !is_reader_at_gate(m) &&
           (f->machine == NULL || f->machine == m);
}

bool
store_is_well(const struct machine *m)
{
    for (const struct store_fault *f = faults; f != NULL; f = f->next)
        if (affects(f, m))
            return false;
    return cuts[m->index] == 0;
}

uint64_t
store_lag_ns(const struct machine *m)
{
    uint64_t ns = 0;

    for (const struct store_fault *f = faults; f != NULL; f = f->next)
        ns += affects(f, m) ? f->latency_ns : 0;
    return ns;
}

static void
note_disturbance(const struct machine *m, uint64_t until)
{
    disturbed_until[m->index] = MAX(disturbed_until[m->index], until);
}

bool
store_has_been_well(const struct machine *m, uint64_t since)
{
    return store_is_well(m) && disturbed_until[m->index] < since;
}

void
store_await_late_writes(const struct machine *m)
{
    do
        sim_sleep(5 * POLL_NS);
    while (disturbed_until[m->index] + 5 * POLL_NS > sim_now());
}

/* The sum of all faults that affect it now. */
static struct store_fault
fault_of(const struct request *r)
{
    struct store_fault sum = {.hangs = cuts[r->machine->index] > 0};

    for (const struct store_fault *f = faults; f != NULL; f = f->next) {
        if (!affects(f, r->machine) || (f->part != NULL && !strstr(r->key, f->part)))
            continue;
        sum.latency_ns += f->latency_ns;
        sum.hangs |= f->hangs;
        sum.denied |= f->denied;
        sum.throttled += f->throttled;
        sum.failed += f->failed;
        sum.lost += f->lost;
        sum.late += f->late;
        sum.shortened += f->shortened;
        sum.fatal += f->fatal;
        sum.missed += f->missed;
        note_disturbance(r->machine, sim_now());
    }
    return sum;
}

static void
pass_trap(const struct request *r, bool is_after)
{
    const struct store_trap *t = store_trap;

    if (t != NULL && t->kind == r->kind && t->is_after == is_after &&
        strstr(r->key, t->part) != NULL)
        t->spring();
}

/* --- requests ----------------------------------------------------------------------- */

static t4_status
check_call(const struct request *r)
{
    uint64_t deadline = r->host->deadline_ns(r->call);

    if (r->host->cancelled(r->call))
        return T4_E_CANCELLED;
    return deadline != 0 && r->host->now_ns() >= deadline ? T4_E_TIMEOUT : T4_OK;
}

/* Takes as long as one way does, unless the call ends first. */
static t4_status
travel(const struct request *r)
{
    uint64_t end = sim_now() + r->half_ns;
    t4_status status = T4_OK;

    while (status == T4_OK && (sim_now() < end || fault_of(r).hangs)) {
        sim_sleep(sim_now() < end ? MIN(end - sim_now(), POLL_NS) : POLL_NS);
        status = check_call(r);
    }
    return status;
}

static void
full_key(const struct t4_store *s, struct t4_slice key, char out[KEY_BYTES])
{
    char *end = stpcpy(out, s->prefix);

    if (key.len > 0)
        end = mempcpy(end, key.data, key.len);
    *end = '\0';
}

/* Decides the request's fate.  After an error, it has no effect. */
static t4_status
begin(struct request *r, const struct t4_store *s, struct t4_call *call, uint32_t kind,
      struct t4_slice key)
{
    struct store_fault f;
    uint64_t most;
    t4_status status;

    *r = (struct request){s->host, call, kind, .machine = sim_self()->machine};
    full_key(s, key, r->key);
    check_confinement(r);
    f = fault_of(r);
    most = (store_settings.latency_ns + f.latency_ns) / 2;
    r->half_ns = is_reader_at_gate(r->machine) ? 0 : sim_between(most / 3, most);
    status = check_call(r);
    if (status == T4_OK && f.hangs && sim_percent(50)) /* it has no connection yet */
        status = travel(r);
    if (status != T4_OK)
        return status;
    if (f.denied >> kind & 1)
        status = T4_E_DENIED;
    else if (f.throttled > 0 && sim_percent(f.throttled))
        status = T4_E_BUSY;
    else if (f.failed > 0 && sim_percent(f.failed))
        status =
            kind == T4_REQUEST_PUT && sim_percent(50) ? T4_E_UNKNOWN : T4_E_UNAVAILABLE;
    r->is_lost = f.lost > 0 && sim_percent(f.lost);
    r->is_late = f.late > 0 && sim_percent(f.late);
    if (status != T4_OK)
        travel(r);
    return status;
}

static t4_status
begin_read(struct request *r, const struct t4_store *s, struct t4_call *call,
           uint32_t kind, struct t4_slice key)
{
    t4_status status = begin(r, s, call, kind, key);

    pass_trap(r, false);
    return status == T4_OK ? travel(r) : status;
}

/* Brings the store's answer back. */
static t4_status
answer(const struct request *r, t4_status result)
{
    t4_status status;

    pass_trap(r, true);
    status = travel(r);
    if (status == T4_OK && !r->is_lost)
        return result;
    return r->kind == T4_REQUEST_PUT ? T4_E_UNKNOWN
           : status != T4_OK         ? status
                                     : T4_E_UNAVAILABLE;
}

/* --- writes ------------------------------------------------------------------------- */

static void
write_free(struct write *w)
{
    buffer_free(&w->body);
    buffer_free(&w->if_match);
    mem_free(w);
}

static bool
meets_gate(const struct request *r)
{
    return store_gate != NULL && strstr(r->key, key_of(store_gate->url)) == r->key &&
           strstr(r->key, "probe/") == NULL;
}

static void
close_gate(const struct request *r)
{
    store_gate->is_closed = true;
    store_gate->is_removal = r->kind == T4_REQUEST_DELETE;
    snprintf(store_gate->key, sizeof store_gate->key, "%.255s", r->key);
    sim_wake_all(&store_gate->closed);
}

static void
arrive(void *arg)
{
    struct write *w = arg;
    const struct request *r = &w->request;

    if (fault_of(r).hangs) {
        sim_at(sim_now() + sim_between(POLL_NS, 4 * POLL_NS), arrive, w);
        return;
    }
    if (meets_gate(r) && store_gate->is_closed) {
        sim_at(sim_now() + sim_between(MILLISECOND, 4 * MILLISECOND), arrive, w);
        return;
    }
    w->status = r->kind == T4_REQUEST_PUT ? replace(w) : erase(w);
    if (meets_gate(r) && w->status == T4_OK)
        close_gate(r);
    w->has_arrived = true;
    sim_mix(w->info.length);
    if (sim_is_verbose && r->kind == T4_REQUEST_PUT)
        sim_detail("bucket: %s puts %s%s: status %d", r->machine->name, r->key,
                   w->is_abandoned ? ", late" : "", w->status);
    sim_wake_all(&w->arrived);
    if (w->is_abandoned)
        write_free(w);
}

/* Takes over the write.  `info` may be NULL. */
static t4_status
send_write(struct write *w, struct t4_object_info *info)
{
    struct request r = w->request;
    uint64_t arrival = sim_now() + r.half_ns + (r.is_late ? sim_below(LATE_NS) : 0);
    /* The probe's many writes would draw nearly all kills. */
    unsigned fatal = strstr(r.key, "probe/") == NULL ? fault_of(&r).fatal : 0;
    t4_status result;

    sim_at(arrival, arrive, w);
    if (!store_is_well(r.machine))
        note_disturbance(r.machine, arrival);
    if (fatal > 0 && sim_percent(fatal)) {
        sim_note("killed in a write of %s", r.key);
        w->is_abandoned = true;
        sim_signal(sim_self(), SIGKILL);
    }
    pass_trap(&r, false);
    while (!w->has_arrived && !r.is_late && check_call(&r) == T4_OK)
        sim_wait(&w->arrived, sim_now() + POLL_NS);
    result = w->status;
    if (w->has_arrived) {
        if (info != NULL)
            *info = w->info;
        write_free(w);
    } else {
        w->is_abandoned = r.is_lost = true;
    }
    return answer(&r, result);
}

static t4_status
store_put(struct t4_store *s, struct t4_call *call, const struct t4_put *put,
          struct t4_object_info *info)
{
    struct request r;
    t4_status status = begin(&r, s, call, T4_REQUEST_PUT, put->key);
    struct write *w;

    if (status != T4_OK)
        return status;
    w = mem_alloc(sizeof *w);
    *w = (struct write){r, .condition = put->condition};
    buffer_append_slice(&w->body, put->body);
    buffer_append_slice(&w->if_match, put->if_match);
    return send_write(w, info);
}

static t4_status
store_remove(struct t4_store *s, struct t4_call *call, const struct t4_slice *keys,
             size_t n)
{
    struct request r;
    t4_status status = n > 0 ? begin(&r, s, call, T4_REQUEST_DELETE, keys[0]) : T4_OK;
    struct write *w;

    if (status != T4_OK || n == 0)
        return status;
    w = mem_alloc(sizeof *w);
    *w = (struct write){.request = r};
    for (size_t i = 0; i < n; i++) {
        if ((r.is_lost || r.is_late) && sim_percent(30))
            continue; /* after an error, any of the keys may be gone */
        buffer_append_text(&w->body, s->prefix);
        buffer_append_slice(&w->body, keys[i]);
        buffer_append_u8(&w->body, 0);
    }
    w->request.is_lost |= r.is_late;
    return send_write(w, NULL);
}

/* --- reads -------------------------------------------------------------------------- */

static bool
is_missed(const struct request *r)
{
    unsigned percent = strstr(r->key, "probe/") == NULL ? fault_of(r).missed : 0;

    return percent > 0 && sim_percent(percent);
}

static bool
is_hidden(const struct request *r, const char *key)
{
    for (const struct store_fault *f = faults; f != NULL; f = f->next)
        if (f->hides && affects(f, r->machine) && strstr(key, f->part) != NULL)
            return true;
    return false;
}

static bool
is_archived(const struct request *r, const struct object *o)
{
    for (const struct store_fault *f = faults; f != NULL; f = f->next)
        if (o->written_at < f->archived_before && o->body.len >= f->archived_bytes &&
            affects(f, r->machine) && strstr(o->key, f->part) != NULL)
            return true;
    return false;
}

static t4_status
store_get(struct t4_store *s, struct t4_call *call, struct t4_slice key, uint64_t offset,
          uint64_t length, t4_sink_fn *sink, void *arg, struct t4_object_info *info)
{
    struct request r;
    t4_status status =
        begin_read(&r, s, call, sink != NULL ? T4_REQUEST_GET : T4_REQUEST_HEAD, key);
    const struct object *o;
    struct buffer part = {0};

    if (status != T4_OK)
        return status;
    o = is_missed(&r) ? NULL : object_at(r.key);
    if (o != NULL && sink != NULL && is_archived(&r, o))
        return answer(&r, T4_E_DENIED);
    if (o != NULL) {
        *info = info_of(o);
        if (offset < o->body.len)
            buffer_append(&part, o->body.data + offset,
                          MIN(length, o->body.len - offset));
    }
    if (is_reader_at_gate(r.machine))
        store_gate->read_pages += 1 + part.len / 4096;
    status = answer(&r, o != NULL ? T4_OK : T4_E_NOTFOUND);
    if (status == T4_OK && sink != NULL && part.len > 0)
        status = sink(arg, buffer_slice(&part));
    buffer_free(&part);
    return status;
}

static t4_status
store_head(struct t4_store *s, struct t4_call *call, struct t4_slice key,
           struct t4_object_info *info)
{
    return store_get(s, call, key, 0, 0, NULL, NULL, info);
}

static t4_status
store_list(struct t4_store *s, struct t4_call *call, struct t4_slice prefix,
           struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    struct request r;
    t4_status status = begin_read(&r, s, call, T4_REQUEST_LIST, prefix);
    char last[KEY_BYTES];
    struct object *page;
    size_t first, n = 0;

    if (status != T4_OK)
        return status;
    full_key(s, after, last);
    first = position_of(strcmp(last, r.key) > 0 ? last : r.key);
    if (first < n_objects && strcmp(objects[first].key, last) == 0)
        first++;
    while (n < max && first + n < n_objects &&
           strncmp(objects[first + n].key, r.key, strlen(r.key)) == 0)
        n++;
    /* A store whose probe fails is refused altogether. */
    if (n > 0 && strstr(r.key, "probe/") == NULL && fault_of(&r).shortened > 0 &&
        sim_percent(fault_of(&r).shortened)) {
        n = sim_percent(50) ? 0 : sim_below(n);
        sim_detail("bucket: a listing of %s ends after %zu keys", r.key, n);
    }
    page = mem_alloc(n * sizeof *page);
    for (size_t i = 0; i < n; i++) {
        page[i].key = mem_strdup(objects[first + i].key);
        page[i].info = info_of(&objects[first + i]);
    }
    status = answer(&r, T4_OK);
    for (size_t i = 0; i < n; i++) {
        if (status == T4_OK && !is_hidden(&r, page[i].key))
            status = fn(arg, slice_str(page[i].key + strlen(s->prefix)), &page[i].info);
        mem_free(page[i].key);
    }
    mem_free(page);
    return status;
}

/* --- the plugin --------------------------------------------------------------------- */

static t4_status
store_open(void *plugin, struct t4_call *call, const struct t4_store_open *arguments,
           struct t4_store **out)
{
    const struct t4_host *host = plugin;
    struct t4_slice url = arguments->url;
    size_t scheme = strlen("sim://");

    while (url.len > scheme && url.data[url.len - 1] == '/')
        url.len--;
    if (url.len <= scheme || url.len >= sizeof(*out)->prefix)
        return host->fail(call, T4_E_INVALID, "invalid URL of the simulated store", NULL,
                          "use sim://bucket/prefix");
    *out = mem_alloc(sizeof **out);
    (*out)->host = host;
    snprintf((*out)->prefix, sizeof(*out)->prefix, "%.*s/", (int)(url.len - scheme),
             (const char *)url.data + scheme);
    return T4_OK;
}

static void
store_close(struct t4_store *s)
{
    mem_free(s);
}

static t4_status
load(const struct t4_host *host, struct t4_call *call, const struct t4_values *values,
     void **plugin)
{
    (void)call, (void)values;
    *plugin = (void *)(uintptr_t)host;
    return T4_OK;
}

static void
unload(void *plugin)
{
    (void)plugin;
}

const struct t4_plugin *
store_plugin_entry(void)
{
    static const struct t4_object_ops ops = {
        .size = sizeof ops,
        .caps = T4_OBJECT_IF_ABSENT | T4_OBJECT_IF_MATCH,
        .open = store_open,
        .close = store_close,
        .put = store_put,
        .get = store_get,
        .head = store_head,
        .remove = store_remove,
        .list = store_list,
    };
    static const struct t4_role role = {
        .kind = T4_ROLE_OBJECT, .name = "sim", .ops = &ops};
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD("sim", "1.0", 0),
        .license = "Apache-2.0",
        .summary = "the simulated object store (sim://bucket/prefix)",
        .roles = &role,
        .n_roles = 1,
        .load = load,
        .unload = unload,
    };

    return &plugin;
}
