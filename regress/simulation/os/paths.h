/*
 * paths.h - the system calls on which streams.c builds.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_PATHS_H
#define SIMULATION_PATHS_H

#include <sys/stat.h>

int sys_open(const char *path, int flags, ...);
int sys_lstat(const char *path, struct stat *out);
int sys_mkdir(const char *path, mode_t mode);

#endif
