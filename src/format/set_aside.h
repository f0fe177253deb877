/*
 * set_aside.h - the key of the record of history that a lost object has cut off.
 *
 * data/checkpoint/aside.c reads and writes it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_SET_ASIDE_H
#define FORMAT_SET_ASIDE_H

#define ASIDE_KEY "probe/set-aside"

#endif
