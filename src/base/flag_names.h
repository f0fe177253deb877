/*
 * flag_names.h - lets messages name a flag as the user of this process knows it.
 *
 * All layers write t4's own names into their messages.  Under the name etcd, some of those flags
 * are called differently, so the places that show a message replace the names there.
 *
 * Threads: names are added before other threads exist.  Any thread may apply them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_FLAG_NAMES_H
#define BASE_FLAG_NAMES_H

/* An error's message or hint fits into this, with all names replaced. */
struct renamed_text {
    char text[1024];
};

/* Both names are without dashes, and must live as long as the process. */
void flag_names_add(const char *ours, const char *theirs);
/*
 * Replaces each word --OURS by --THEIRS, and returns the result in `room`.  Returns `text` itself
 * if no names were added, or if the result does not fit.  It allocates nothing.
 */
const char *flag_names_apply(const char *text, struct renamed_text *room);

#endif
