/*
 * etcd_config.h - reads etcd's configuration file, in YAML or JSON, as flags.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_ETCD_CONFIG_H
#define SERVER_ETCD_CONFIG_H

#include "base/distance.h"
#include "server/config_file.h"

#define ETCD_CONFIG_MAX 32768u /* bytes of the file, and of one value */

/* Gets each entry but the sections, with the name of its flag.  An error ends the reading. */
typedef t4_status etcd_config_fn(void *arg, const char *name,
                                 const struct config_entry *e, struct error *error);

/* Errors give the line, but never a value. */
t4_status etcd_config_parse(struct t4_slice text, etcd_config_fn *take, void *arg,
                            struct error *error);
t4_status etcd_config_read(const char *path, etcd_config_fn *take, void *arg,
                           struct error *error);
/* Offers the names of the sections as what a misspelled key may have meant. */
void etcd_config_offer(struct nearest *near);

#endif
