/*
 * review.c - warns of what a restore will not bring back as it was.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "kubernetes.h"

t4_status
kube_review(void *plugin, struct t4_call *call, const struct t4_review *review)
{
    (void)plugin, (void)call, (void)review;
    return T4_E_NOTFOUND;
}
