/*
 * progress.h - progress reports and interruption messages for long commands.
 *
 * If standard error is a terminal, a progress line appears after two seconds. Its elapsed
 * time ticks even when nothing else changes. A starting server writes its progress to the
 * log instead, terminal or not.
 *
 * The line shows the main thread's task (base/env/task.h), so the steps of the code below
 * appear without further calls.
 *
 * A process has one report at a time. Any thread may call progress_show(); the rest is
 * for the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_PROGRESS_H
#define SERVER_PROGRESS_H

#include <stddef.h>

/*
 * On Ctrl-C or SIGTERM the process prints "t4 COMMAND: interrupted: " and `interrupted`,
 * which should say what is left and how to resume. It also removes the file `unfinished`
 * (may be NULL).
 */
void progress_begin(const char *command, const char *interrupted, const char *unfinished);
/*
 * For one call to a server, in a command without a report of its own. It leaves signals alone.
 * True: the caller must call progress_end().
 */
bool progress_begin_wait(void);
/* For a starting server. It writes log lines and leaves signals alone. */
void progress_begin_start(void);
/* Sets the message, such as "120 of 400 objects". Cheap enough for every step. */
void progress_show(const char *format, ...) __attribute__((format(printf, 1, 2)));
/*
 * While the line is visible and counts nothing, its thread calls ask() once a second.  Any
 * text that ask() writes replaces the message.
 */
void progress_ask(void (*ask)(void *arg, char *text, size_t n), void *arg);
/* Hides the progress line while the caller prints. */
void progress_hold(bool hold);
/* Prints a line that stays, terminal or not. */
void progress_say(const char *text);
/* Erases the line and restores the default signal handling. */
void progress_end(void);

#endif
