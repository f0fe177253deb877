/*
 * crash.h - keeps a damaged storage engine from crashing every start.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_CRASH_H
#define SERVER_CRASH_H

/*
 * From now on, a memory fault makes the next start rebuild an engine: that in own_dir, or
 * that of the hosted database that the thread worked for (fleet/crashes.h).
 */
void crash_guard(const char *data_dir, const char *own_dir);

#endif
