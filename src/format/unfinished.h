/*
 * unfinished.h - the key of the system record that a change of several entries keeps.
 *
 * travel/progress.c writes and reads its value.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_UNFINISHED_H
#define FORMAT_UNFINISHED_H

#define UNFINISHED_KEY "unfinished"

#endif
