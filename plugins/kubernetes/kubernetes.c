/*
 * kubernetes.c - the descriptor of the kubernetes plugin, and its setting.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "kubernetes.h"

static const struct t4_option options[] = {
    {"prefix", T4_OPTION_STRING, 0, "/registry", NULL, NULL,
     "the --etcd-prefix of the API server; separate several with spaces"},
};

/* Writes the prefix with one slash at each end.  Returns its length. */
static size_t
normalize(uint8_t *to, struct t4_slice word)
{
    size_t n = 0;

    to[n++] = '/';
    for (size_t i = 0; i <= word.len; i++) {
        uint8_t c = i < word.len ? word.data[i] : '/';

        if (c != '/' || to[n - 1] != '/')
            to[n++] = c;
    }
    return n;
}

/* Returns what is wrong, or NULL. */
static const char *
add_prefix(struct kubernetes *k, struct t4_slice prefix)
{
    size_t at = k->n_prefixes;

    if (at == KUBE_PREFIXES_MAX)
        return "kubernetes.prefix has more than 64 prefixes";
    for (size_t i = 0; i < k->n_prefixes; i++)
        if (kube_begins(prefix, k->prefixes[i]) || kube_begins(k->prefixes[i], prefix))
            return "one prefix in kubernetes.prefix contains another";
    for (; at > 0 && kube_compare(k->prefixes[at - 1], prefix) > 0; at--)
        k->prefixes[at] = k->prefixes[at - 1];
    k->prefixes[at] = prefix;
    k->n_prefixes++;
    return NULL;
}

static t4_status
new_plugin(const struct t4_host *host, struct t4_call *call, struct t4_slice rest,
           void **plugin)
{
    struct t4_slice word;
    struct kubernetes *k = host->alloc(host, sizeof *k + 3 * rest.len);
    const char *wrong = NULL;
    size_t used = 0;

    if (k == NULL)
        return host->fail(call, T4_E_NOMEM, "out of memory", NULL, NULL);
    k->host = host;
    k->n_prefixes = 0;
    while (rest.len > 0 && wrong == NULL) {
        if (!kube_cut(&rest, ' ', &word)) {
            word = rest;
            rest.len = 0;
        }
        if (word.len > 0) {
            struct t4_slice prefix = {k->text + used, normalize(k->text + used, word)};

            used += prefix.len;
            wrong = add_prefix(k, prefix);
        }
    }
    if (k->n_prefixes == 0)
        wrong = "kubernetes.prefix is empty";
    if (wrong != NULL) {
        host->free(host, k);
        return host->fail(call, T4_E_INVALID, wrong, NULL,
                          "list the --etcd-prefix of each API server, such as /registry");
    }
    *plugin = k;
    return T4_OK;
}

static t4_status
load(const struct t4_host *host, struct t4_call *call, const struct t4_values *values,
     void **plugin)
{
    /* Otherwise the first decoding would open /dev/urandom, and it must not block. */
    json_object_seed(0);
    return new_plugin(host, call, values->value[0].text, plugin);
}

static t4_status
with_prefix(void *plugin, struct t4_call *call, struct t4_slice prefixes, void **out)
{
    return new_plugin(((const struct kubernetes *)plugin)->host, call, prefixes, out);
}

/* A value that cannot be unpacked is examined like any other damaged one. */
static t4_status
examine_inflated(void *plugin, const struct t4_change *change, uint32_t wanted,
                 struct t4_write *out)
{
    struct t4_change plain = *change;
    void *old, *new;
    t4_status status;

    kube_inflate(&plain.old.value, &old);
    kube_inflate(&plain.value, &new);
    status = kube_examine(plugin, &plain, wanted, out);
    free(old);
    free(new);
    return status;
}

static void
unload(void *plugin)
{
    struct kubernetes *k = plugin;

    k->host->free(k->host, k);
}

static const struct t4_format_ops ops = {
    .size = sizeof ops,
    .min_minor = 4,
    .name = kube_name,
    .render = kube_render,
    .with_prefix = with_prefix,
    .prefix_free = unload,
    .links = kube_links,
    .export_change = kube_export,
    .examine = examine_inflated,
    .match = kube_match,
    .reverse = kube_reverse,
    .select = kube_select,
    .next = kube_next,
    .selection_free = kube_selection_free,
    .review = kube_review,
};

const struct t4_plugin *
t4_plugin_v1(void)
{
    static const struct t4_role roles[] = {
        {.kind = T4_ROLE_FORMAT, .name = "kubernetes", .ops = &ops}};
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD("kubernetes", "0.1.0", 6),
        .license = "Apache-2.0",
        .summary = "names, selects and decodes the objects of a Kubernetes API server",
        .options = options,
        .n_options = sizeof options / sizeof options[0],
        .roles = roles,
        .n_roles = 1,
        .load = load,
        .unload = unload,
    };

    return &plugin;
}
