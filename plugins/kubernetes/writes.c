/*
 * writes.c - what a write means: whether it is routine, and which program made it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "kubernetes.h"

t4_status
kube_examine(void *plugin, const struct t4_change *change, uint32_t wanted,
             struct t4_write *out)
{
    (void)plugin, (void)change, (void)wanted, (void)out;
    return T4_E_NOTFOUND;
}
