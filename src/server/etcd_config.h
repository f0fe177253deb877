/*
 * etcd_config.h - reads etcd's configuration file, in YAML or JSON, as flags.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_ETCD_CONFIG_H
#define SERVER_ETCD_CONFIG_H

#include "base/error.h"

#define ETCD_CONFIG_MAX 32768u /* bytes of the file, and of one value */

/* Gets a flag's name without dashes.  Commas join a list, and null is an empty value. */
typedef void etcd_config_fn(void *arg, const char *name, const char *value);

/* Errors give the line, but never a value. */
t4_status etcd_config_parse(struct t4_slice text, etcd_config_fn *take, void *arg,
                            struct error *error);
t4_status etcd_config_read(const char *path, etcd_config_fn *take, void *arg,
                           struct error *error);

#endif
