/*
 * transit.c - see transit.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/transit.h"

#include <stdio.h>

#include "format/branches.h"
#include "format/text.h"

#define KIND "t4-transit"
#define FORMAT 1
/* Every release refuses a lock that is being moved, and takes this for another place. */
#define ONLINE " (online)"

static const struct text_line lines[] = {
    TEXT_LINE("counter", TEXT_NUMBER, struct transit, counter),
    TEXT_LINE("run", TEXT_ID, struct transit, run),
    TEXT_LINE("phase", TEXT_NUMBER, struct transit, phase),
    TEXT_LINE("split", TEXT_NUMBER, struct transit, is_split),
    TEXT_LINE("patience-ms", TEXT_NUMBER, struct transit, patience_ms),
    TEXT_LINE("question", TEXT_ID, struct transit, question),
    TEXT_LINE("to", TEXT_SENTENCE, struct transit, to),
};

void
transit_encode(struct buffer *out, const struct transit *t)
{
    text_begin(out, KIND, FORMAT);
    TEXT_LINES(out, lines, t);
    text_end(out);
}

t4_status
transit_decode(struct t4_slice text, struct transit *t)
{
    struct text_reader r;
    unsigned format;

    memset(t, 0, sizeof *t);
    text_open(&r, text, KIND, &format);
    TEXT_READ_LINES(&r, lines, t);
    r.bad |= t->counter == 0 || t->phase > TRANSIT_MOVED;
    return text_verdict(&r, format, FORMAT);
}

bool
transit_is_lock(struct t4_slice key)
{
    return slice_equal(branch_relative_key(key), slice_str(LOCK_KEY));
}

bool
transit_has_mark(const struct lock_object *l)
{
    return l->move == MOVE_BEGUN && strstr(l->moved, ONLINE) != NULL;
}

bool
transit_mark(struct buffer *text, enum move_state mark, const char *to)
{
    struct lock_object l;

    if (lock_decode(buffer_slice(text), &l) != T4_OK || l.move == mark ||
        (l.move != MOVE_NONE && !transit_has_mark(&l)))
        return false;
    l.move = mark;
    snprintf(l.moved, sizeof l.moved, "%.*s%s", (int)(sizeof l.moved - sizeof ONLINE),
             mark != MOVE_NONE ? to : "", mark == MOVE_BEGUN ? ONLINE : "");
    lock_encode(text, &l);
    return true;
}
