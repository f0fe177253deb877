/*
 * dotenv.c - an example of the role "value format".
 *
 * The key /env/APP/NAME holds lines of NAME=VALUE in ASCII.  People call it the Env NAME in
 * the namespace APP.  A variable whose name contains PASSWORD is secret.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include <t4_plugin.h>

#define ROOT "/env/"
#define TEXT(s) ((struct t4_slice){(const uint8_t *)(s), strlen(s)})

struct t4_selection {
    const struct t4_host *host;
    char app[128], name[128]; /* empty: any */
    char first[272], end[272];
};

static int
equals(struct t4_slice s, const char *text)
{
    return s.len == strlen(text) && (s.len == 0 || memcmp(s.data, text, s.len) == 0);
}

/* Removes the part before the first `c` from *rest, and returns it. */
static struct t4_slice
cut(struct t4_slice *rest, char c)
{
    const uint8_t *at = rest->len > 0 ? memchr(rest->data, c, rest->len) : NULL;
    struct t4_slice part = {rest->data, at ? (size_t)(at - rest->data) : rest->len};

    if (rest->len > 0)
        *rest =
            (struct t4_slice){part.data + part.len + !!at, rest->len - part.len - !!at};
    return part;
}

static t4_status
name(void *plugin, struct t4_slice key, struct t4_slice value, struct t4_name *out)
{
    (void)plugin, (void)value;
    if (key.len <= strlen(ROOT) || memcmp(key.data, ROOT, strlen(ROOT)) != 0)
        return T4_E_NOTFOUND;
    out->kind = TEXT("Env");
    out->name = (struct t4_slice){key.data + strlen(ROOT), key.len - strlen(ROOT)};
    out->name_space = cut(&out->name, '/');
    out->shared = key.len - out->name.len;
    return out->name_space.len > 0 && out->name.len > 0 ? T4_OK : T4_E_NOTFOUND;
}

struct output {
    t4_sink_fn *sink;
    void *arg;
    t4_status status;
};

static void
put(struct output *o, struct t4_slice text)
{
    if (o->status == T4_OK)
        o->status = o->sink(o->arg, text);
}

static void
put_string(struct output *o, struct t4_slice text)
{
    put(o, TEXT("\""));
    for (size_t i = 0; i < text.len; i++) {
        char escape[8];

        snprintf(escape, sizeof escape, "\\u%04x", text.data[i]);
        if (text.data[i] < ' ' || text.data[i] > '~' || strchr("\"\\", text.data[i]))
            put(o, TEXT(escape));
        else
            put(o, (struct t4_slice){text.data + i, 1});
    }
    put(o, TEXT("\""));
}

static t4_status
render(void *plugin, struct t4_call *call, const struct t4_row *row, uint32_t flags,
       t4_sink_fn *sink, void *arg)
{
    const struct t4_host *host = plugin;
    struct output o = {sink, arg, T4_OK};
    struct t4_slice rest = row->value;
    const char *comma = "";

    if (name(plugin, row->key, rest, &(struct t4_name){0}) != T4_OK)
        return T4_E_NOTFOUND;
    put(&o, TEXT("{"));
    for (; rest.len > 0; comma = ",") {
        struct t4_slice line = cut(&rest, '\n'), value = line,
                        variable = cut(&value, '=');
        int is_secret = memmem(variable.data, variable.len, "PASSWORD", 8) != NULL;

        if (variable.len == line.len || memchr(variable.data, 0, variable.len) != NULL)
            return host->fail(call, T4_E_CORRUPT, "a line is not NAME=VALUE", NULL, NULL);
        put(&o, TEXT(comma));
        put_string(&o, variable);
        put(&o, TEXT(":"));
        put_string(&o,
                   is_secret && !(flags & T4_RENDER_SECRETS) ? TEXT("(hidden)") : value);
    }
    put(&o, TEXT("}"));
    return o.status;
}

static int
copy_name(char out[128], struct t4_slice text)
{
    if (text.len >= 128 || (text.len > 0 && memchr(text.data, 0, text.len) != NULL))
        return 0;
    snprintf(out, 128, "%.*s", (int)text.len,
             text.len > 0 ? (const char *)text.data : "");
    return 1;
}

static t4_status
select_objects(void *plugin, struct t4_call *call, const struct t4_selector *selector,
               struct t4_selection **out, struct t4_slice *key,
               struct t4_slice *range_end)
{
    const struct t4_host *host = plugin;
    struct t4_selection s = {.host = host};
    char kind[128];

    if (!copy_name(kind, selector->kind) || (kind[0] && strcasecmp(kind, "env") != 0))
        return T4_E_NOTFOUND;
    if (!copy_name(s.app, selector->name_space) || !copy_name(s.name, selector->name))
        return host->fail(call, T4_E_INVALID, "the name is too long", NULL, NULL);
    /* Permissions are checked on the range, so it should be narrow. */
    snprintf(s.first, sizeof s.first, ROOT "%s%s", s.app, s.app[0] ? "/" : "");
    memcpy(s.end, s.first, sizeof s.end);
    s.end[strlen(s.end) - 1]++;
    if ((*out = host->alloc(host, sizeof s)) == NULL)
        return T4_E_NOMEM;
    **out = s;
    *key = TEXT((*out)->first);
    *range_end = TEXT((*out)->end);
    return T4_OK;
}

static t4_status
next(struct t4_selection *s, struct t4_slice key, struct t4_slice *after)
{
    size_t length = strlen(s->first);
    int order = memcmp(key.data, s->first, key.len < length ? key.len : length);
    struct t4_name parts = {0};

    *after = (struct t4_slice){0};
    if (order < 0 || (order == 0 && key.len < length))
        *after = TEXT(s->first);
    else if (order > 0)
        return T4_E_NOTFOUND;
    else if (name(NULL, key, *after, &parts) == T4_OK &&
             (!s->name[0] || equals(parts.name, s->name)))
        return T4_OK;
    else
        *after = key; /* we cannot tell, so the host tries the next key */
    return T4_E_NOTFOUND;
}

static void
selection_free(struct t4_selection *s)
{
    s->host->free(s->host, s);
}

static t4_status
load(const struct t4_host *host, struct t4_call *call, const struct t4_values *values,
     void **plugin)
{
    (void)call, (void)values;
    *plugin = (void *)host;
    return T4_OK;
}

const struct t4_plugin *
t4_plugin_v1(void)
{
    static const struct t4_format_ops ops = {.size = sizeof ops,
                                             .min_minor = 4,
                                             .name = name,
                                             .render = render,
                                             .select = select_objects,
                                             .next = next,
                                             .selection_free = selection_free};
    static const struct t4_role role = {T4_ROLE_FORMAT, 0, "dotenv", &ops};
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD("dotenv", "1.0.0", 4),
        .license = "Apache-2.0",
        .summary = "an example value format for lines of NAME=VALUE",
        .roles = &role,
        .n_roles = 1,
        .load = load,
    };

    return &plugin;
}
