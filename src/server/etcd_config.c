/*
 * etcd_config.c - see etcd_config.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/etcd_config.h"

#include <stdio.h>
#include <strings.h>

/* The flag for a key in a section has this prefix.  The first row that matches counts. */
static const struct {
    const char *section, *key_start, *prefix;
} sections[] = {
    {"client-transport-security", "allowed-", "client-cert-"},
    {"client-transport-security", "", ""},
    {"peer-transport-security", "allowed-", "peer-cert-"},
    {"peer-transport-security", "", "peer-"},
    {"socket-options", "", "socket-"},
    {"discovery-config", "", "discovery-"},
};

struct flag_taker {
    etcd_config_fn *take;
    void *arg;
};

static const char *
prefix_in(const char *section, const char *key)
{
    for (size_t i = 0; i < sizeof sections / sizeof sections[0]; i++)
        if (strcmp(section, sections[i].section) == 0 &&
            strncasecmp(key, sections[i].key_start, strlen(sections[i].key_start)) == 0)
            return sections[i].prefix;
    return NULL;
}

static bool
is_etcd_section(const struct config_entry *e)
{
    return e->section == NULL && prefix_in(e->name, "") != NULL;
}

static t4_status
pass_flag(void *arg, const struct config_entry *e, struct error *error)
{
    const struct flag_taker *t = arg;
    char name[2 * CONFIG_NAME_MAX];

    snprintf(name, sizeof name, "%s%s",
             e->section != NULL ? prefix_in(e->section->name, e->name) : "", e->name);
    return e->is_section ? T4_OK : t->take(t->arg, name, e, error);
}

static const struct config_format etcd_format = {.max_bytes = ETCD_CONFIG_MAX,
                                                 .max_entries = 512,
                                                 .like_etcd = true,
                                                 .is_section = is_etcd_section,
                                                 .take = pass_flag};

t4_status
etcd_config_parse(struct t4_slice text, etcd_config_fn *take, void *arg,
                  struct error *error)
{
    return config_parse(text, &etcd_format, &(struct flag_taker){take, arg}, error);
}

void
etcd_config_offer(struct nearest *near)
{
    for (size_t i = 0; i < sizeof sections / sizeof sections[0]; i++)
        nearest_offer(near, sections[i].section);
}

t4_status
etcd_config_read(const char *path, etcd_config_fn *take, void *arg, struct error *error)
{
    if (config_read(path, &etcd_format, &(struct flag_taker){take, arg}, error) == T4_OK)
        return T4_OK;
    error_wrap(error, "cannot read the configuration file %s", path);
    return error_hint(error, "--config-file takes etcd's settings as YAML or JSON, in "
                             "UTF-8 and indented with spaces");
}
