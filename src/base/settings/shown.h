/*
 * shown.h - the settings of a running server, without secrets (I14). Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SETTINGS_SHOWN_H
#define SETTINGS_SHOWN_H

#include "base/buffer.h"
#include "base/settings/settings.h"

enum setting_source { FROM_DEFAULT, FROM_FILE, FROM_VARIABLE, FROM_FLAG };

struct settings_in_effect {
    const struct settings *values;
    const enum setting_source *source; /* indexed like settings_table */
};

/* Appends the value as a flag would take it, with *** in place of possible secrets. */
void setting_show(const struct setting *s, const struct settings *values,
                  struct buffer *out);
/* The same for the text that the user gave. Not for lists. */
void setting_show_text(const struct setting *s, const char *text, struct buffer *out);

#endif
