/*
 * member_id.h - finds a server's member id in the directories of its hosted databases.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_MEMBER_ID_H
#define FLEET_MEMBER_ID_H

#include "base/env/env.h"

/* 0: none of them has one.  It blocks, and needs no running fleet. */
uint64_t fleet_member_id_in(struct env *env, const char *data_dir);

#endif
