/*
 * ending.h - threads that still run while the process ends.
 *
 * exit() takes apart the data of a process's libraries, such as OpenSSL's tables, while
 * other threads may still be using them.  A program that ends with a database of libt4
 * open has such threads.  So they call these libraries only between ending_hold() and
 * ending_release().  Once exit() has begun, ending_hold() lets no thread in, and exit()
 * waits up to a second for the threads that are already inside.
 *
 * Any thread.  Holds may be nested.  Do not wait for another of our threads while you
 * hold.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_ENDING_H
#define ENV_ENDING_H

/*
 * Call it when the library is loaded, so that the program's own exit handlers, which may
 * close databases, run before ours.  Call it again before starting threads: the process
 * may be a fork.
 */
void ending_watch(void);
void ending_hold(void); /* never returns once the process ends */
void ending_release(void);
/* True if the calling thread runs exit(): our other threads would no longer answer it. */
bool ending_is_here(void);

/* Exits without exit handlers, and without joining threads.  Safe in a signal handler. */
_Noreturn void ending_now(int status);

#endif
