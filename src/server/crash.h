/*
 * crash.h - keeps a damaged storage engine from crashing every start.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_CRASH_H
#define SERVER_CRASH_H

/* From now on, a memory fault makes the next start rebuild this directory's engine. */
void crash_guard(const char *data_dir);

#endif
