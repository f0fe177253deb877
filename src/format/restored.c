/*
 * restored.c - see restored.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/restored.h"

static const struct text_line note_lines[] = {
    TEXT_LINE("snapshot", TEXT_DIGEST, struct restored_note, sha256),
    TEXT_LINE("source", TEXT_SENTENCE, struct restored_note, source),
};
const struct text_record restored_text = TEXT_RECORD("t4-restored", 1, note_lines);
