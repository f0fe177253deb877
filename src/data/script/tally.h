/*
 * tally.h - what a program can choose about the reports of tally.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRIPT_TALLY_H
#define SCRIPT_TALLY_H

/* Keeps the errors of scripts out of this process's log, for tests that provoke them. */
void script_errors_mute(void);

#endif
