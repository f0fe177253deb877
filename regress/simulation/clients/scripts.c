/*
 * scripts.c - clients that load modules and call functions, and the check of a trigger.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "clients/clients.h"

static const char counter_module[] =
    "#!t4 lua name=counter api=1\n"
    "function add(args)\n"
    "  kv.put('/counter-by', args.id)\n"
    "  return kv.incr('/counter')\n"
    "end\n"
    "trigger {name = 'count', after = 'put', prefix = '/t/',\n"
    "         call = function() kv.incr('/triggers') end}\n";

static T4__V1__LoadRequest
load_request(ProtobufCBinaryData *source)
{
    T4__V1__LoadRequest q = T4__V1__LOAD_REQUEST__INIT;

    q.sources = source;
    q.n_sources = 1;
    return q;
}

bool
load_module(const char *module)
{
    ProtobufCBinaryData source = bytes_of(module);
    T4__V1__LoadRequest q = load_request(&source);

    return ask(&(struct call){.server = client_server()}, "Script/Load", &q) != NULL;
}

void
scripts_set_up(void)
{
    ProtobufCBinaryData source = bytes_of(counter_module);
    T4__V1__LoadRequest q = load_request(&source);

    ask_or_fail("Script/Load", &q);
    clients.has_scripts = true;
}

void
scripts_check_events(const struct row *events, size_t n)
{
    bool fires = false, has_fired = false;

    for (const struct row *e = events; e < events + n; e++) {
        bool is_of_trigger = strcmp(e->key, "/triggers") == 0;

        if ((is_of_trigger || strcmp(e->key, "/counter") == 0) &&
            strtoll(e->value, NULL, 10) != e->version)
            sim_fail("counter", "%s is %s after %" PRId64 " increments", e->key, e->value,
                     e->version);
        has_fired |= is_of_trigger;
        fires |= clients.has_scripts && strncmp(e->key, "/t/", 3) == 0;
    }
    if (fires != has_fired)
        sim_fail("trigger", "the trigger has %s in revision %" PRId64,
                 fires ? "not run" : "run without a cause", events->mod);
}

static int64_t
number_in(ProtobufCBinaryData json)
{
    char text[24];

    snprintf(text, sizeof text, "%.*s", (int)json.len, (const char *)json.data);
    return strtoll(text, NULL, 10);
}

/* Returns the counter's value, or 0. */
static int64_t
add_one(struct call *c, const struct value *id, bool uses_put, int64_t *revision)
{
    struct span json = span_of_key("{\"id\":\"#%u\"}", id->id);
    struct span key = span_of_key("/_call/counter.add/%u", id->id);

    if (uses_put) {
        Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;
        const Etcdserverpb__PutResponse *a;

        q.key = bytes_of(key.key);
        q.value = bytes_of(json.key);
        q.prev_kv = true;
        if ((a = ask(c, "KV/Put", &q)) == NULL)
            return 0;
        *revision = a->header->revision;
        return number_in(a->prev_kv->value);
    } else {
        T4__V1__CallRequest q = T4__V1__CALL_REQUEST__INIT;
        const T4__V1__CallResponse *a;

        q.name = field_of("counter.add");
        q.json = bytes_of(json.key);
        q.idempotency_key = bytes_of(strrchr(key.key, '/') + 1);
        if ((a = ask(c, "Script/Call", &q)) == NULL)
            return 0;
        *revision = a->header->revision;
        return number_in(a->result);
    }
}

/* Repeats a call with its idempotency key.  The history notices if it writes twice. */
void
counter_step(struct server *home)
{
    struct value id = value_new("/counter-by", 0);
    uint64_t began = sim_now();
    bool uses_put = sim_percent(50);
    int64_t first = 0, written_at = 0;
    struct call c = {0};

    (void)home;
    for (int i = 0; i < 20 && !clients.are_stopping; i++) {
        int64_t got, revision = 0;

        c = (struct call){.server = client_server()};
        c.patience_ns = SIM_PICK(uint64_t, 2 * MILLISECOND, PATIENCE, PATIENCE);
        got = add_one(&c, &id, uses_put, &revision);
        if (got != 0)
            history_saw(&c, revision);
        if (got != 0 && first != 0 && got != first && !may_have_rewound(began))
            sim_fail("script-twice", "%s returns %" PRId64 " after %" PRId64, c.name, got,
                     first);
        written_at = i == 0 ? revision : written_at;
        first = got != 0 ? got : first;
        if (got != 0 && sim_percent(70))
            break;
        nap(10, SIM_PICK(uint64_t, 200, 1500));
        if (world.clock_ahead_until > began) /* the key may have expired */
            break;
    }
    value_settle(&c, &id, written_at);
}

/*
 * Once a module is loaded, every server runs that version or a later one.  The version
 * numbers decide what is later, because a load that timed out may land at any time.
 */
void
module_step(struct server *home)
{
    static int64_t n_loads;
    int64_t tag = ++n_loads;
    char text[128];
    ProtobufCBinaryData source;
    T4__V1__LoadRequest load = load_request(&source);
    T4__V1__CallRequest q = T4__V1__CALL_REQUEST__INIT;
    struct call loading = {.server = client_server()};
    const T4__V1__ModulesResponse *loaded;
    uint64_t version;

    (void)home;
    snprintf(text, sizeof text,
             "#!t4 lua name=tag api=1\nfunction get() return %" PRId64 " end\n"
             "readonly('get')\n",
             tag);
    source = bytes_of(text);
    if ((loaded = ask(&loading, "Script/Load", &load)) == NULL)
        return;
    version = loaded->modules[0]->version;
    q.name = field_of("tag.get");
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct call c = {.server = client_server()};
        const T4__V1__CallResponse *a = ask(&c, "Script/Call", &q);

        if ((a == NULL && c.code != CODE_NOT_FOUND) || may_have_rewound(loading.began))
            continue;
        if (a == NULL || a->version < version ||
            (a->version == version) != (number_in(a->result) == tag))
            sim_fail("stale-script", "%s does not run version %" PRIu64 " or a later one",
                     c.name, version);
        sim_count("checked modules");
    }
}
