/*
 * restored.h - the file that names the snapshot from which a data directory was created.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_RESTORED_H
#define FORMAT_RESTORED_H

#include "format/objects.h"
#include "format/text.h"

struct restored_note {
    uint8_t sha256[HASH_BYTES];
    char source[4096];
};
extern const struct text_record restored_text;

#endif
