/*
 * shortcut.c - lets a range copy keys that an earlier one has encoded (mvcc/excerpt.h).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/txn/txn_int.h"

#define KEY_VALUE_BYTES_MAX 1024u /* a larger one costs little more than its copy */
#define KVS_TAG 0x12              /* RangeResponse.kvs: field 2, with a length */

static void
finish_draft(struct shortcut *s)
{
    if (s->draft != NULL && s->draft->n >= EXCERPT_KEYS_MIN)
        excerpt_offer(s->walk->reader, s->draft);
    else
        excerpt_unref(s->draft);
    s->draft = NULL;
}

static void
add_to_draft(struct shortcut *s, const struct key_value *kv)
{
    size_t size = wire_key_value_size(kv);
    struct buffer *text;

    if (size > KEY_VALUE_BYTES_MAX) {
        finish_draft(s); /* an excerpt has no gaps */
        return;
    }
    if (s->draft == NULL)
        s->draft = excerpt_new(s->walk->revision);
    text = &s->draft->text;
    buffer_append_u8(text, KVS_TAG);
    buffer_append_varint(text, size);
    wire_key_value_write(buffer_reserve(text, size), kv);
    text->len += size;
    if (!excerpt_add(s->draft, s->walk->walk.ikey))
        finish_draft(s);
}

/* Copies the keys that follow the walk's current one, and moves the walk past them. */
static uint32_t
copy_rest(struct range_walk *w, const struct excerpt *e, uint64_t most, struct chain *out)
{
    uint32_t from = excerpt_rank(e, w->walk.ikey) + 1, to = excerpt_rank(e, w->walk.hi);

    if (from >= to || most == 0)
        return 0;
    if (to - from > most)
        to = from + (uint32_t)most;
    chain_append(out, e->text.data + e->at[from].text, e->at[to].text - e->at[from].text);
    range_walk_skip_through(w, excerpt_ikey(e, to - 1));
    return to - from;
}

uint32_t
shortcut_take(struct shortcut *s, const struct key_value *kv, uint64_t most,
              struct chain *out)
{
    struct range_walk *w = s->walk;
    uint32_t copied = 0;
    bool reached;

    if (++s->walked < EXCERPT_KEYS_MIN) /* a short range leaves the cache alone */
        return 0;
    if (s->walked == EXCERPT_KEYS_MIN)
        s->drafts = excerpts_wanted(w->reader);
    if (!s->knows_next)
        s->next = excerpt_find(w->reader, w->walk.ikey, w->revision);
    reached =
        s->next != NULL && slice_compare(w->walk.ikey, excerpt_ikey(s->next, 0)) >= 0;
    if (reached && excerpt_confirm(w->reader, s->next, w->revision)) {
        finish_draft(s);
        copied = copy_rest(w, s->next, most, out);
    } else if (s->drafts) {
        add_to_draft(s, kv);
    }
    if (reached) {
        excerpt_unref(s->next);
        s->next = NULL;
    }
    s->knows_next = !reached;
    return copied;
}

void
shortcut_end(struct shortcut *s)
{
    finish_draft(s);
    excerpt_unref(s->next);
}
