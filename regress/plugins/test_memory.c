/*
 * test_memory.c - an object store whose table unit/lost_objects_test.c fills in.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "t4_plugin.h"

static struct t4_object_ops ops = {.size = sizeof ops};
static const struct t4_role role = {
    .kind = T4_ROLE_OBJECT, .name = "test_memory", .ops = &ops};

const struct t4_plugin *
t4_plugin_v1(void)
{
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD("test_memory", "0.1", 0), .license = "Apache-2.0",
        .summary = "a test's own store", .roles = &role, .n_roles = 1};

    return &plugin;
}
