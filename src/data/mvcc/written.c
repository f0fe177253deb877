/*
 * written.c - sorted lists of keys, and their merge.  See written.h.
 *
 * For each key, a list has the length of the prefix that it shares with the previous key, and
 * the rest with its length.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/written.h"

#include "base/heap.h"
#include "base/memory.h"
#include "format/entry.h"

struct written_list {
    struct written_list *next;
    int64_t after, last;       /* its revisions are in (after, last] */
    struct byte_reader unread; /* during a pass */
    struct buffer key;         /* the current one */
    size_t length;
    uint8_t bytes[];
};

static void
drop_below(struct written *w, int64_t revision)
{
    while (w->first != NULL && w->first->last < revision) {
        struct written_list *l = w->first;

        w->first = l->next;
        w->bytes -= sizeof *l + l->length;
        mem_free(l);
    }
}

void
written_end(struct written *w, int64_t revision)
{
    while (w->n_heap > 0)
        buffer_free(&w->heap[--w->n_heap]->key);
    mem_free(w->heap);
    w->heap = NULL;
    drop_below(w, revision);
    if (w->unlisted < revision)
        w->unlisted = -1;
}

void
written_reset(struct written *w, int64_t unlisted)
{
    written_end(w, INT64_MAX);
    w->unlisted = unlisted;
}

static void
encode_keys(struct buffer *out, const struct memtable *t)
{
    const struct memtable_key *k = memtable_seek(t, slice_of("k", 1));
    struct t4_slice previous = {0};

    for (; k != NULL && k->data[0] == SPACE_KEYS; k = memtable_key_next(k)) {
        size_t shared = 0;

        if (memtable_key_next(k) != NULL)
            prefetch(memtable_key_next(k), 192);
        while (shared < previous.len && previous.data[shared] == k->data[shared])
            shared++; /* the keys ascend, so this one does not end first */
        buffer_append_varint(out, shared);
        buffer_append_counted(out, slice_of(k->data + shared, k->length - shared));
        previous = memtable_key_slice(k);
    }
}

void
written_add(struct written *w, const struct memtable *t, int64_t after,
            uint64_t max_bytes)
{
    struct buffer keys = {0};
    struct written_list *l;

    encode_keys(&keys, t);
    if (w->bytes + sizeof *l + keys.len > max_bytes) {
        w->unlisted = t->last_revision;
        if (w->heap == NULL) /* the next compaction walks everything anyway */
            drop_below(w, INT64_MAX);
    } else if (keys.len > 0) {
        l = mem_alloc(sizeof *l + keys.len);
        *l = (struct written_list){
            .after = after, .last = t->last_revision, .length = keys.len};
        memcpy(l->bytes, keys.data, keys.len);
        *(w->first == NULL ? &w->first : &w->last->next) = l;
        w->last = l;
        w->bytes += sizeof *l + l->length;
    }
    buffer_free(&keys);
}

/* --- a pass ------------------------------------------------------------------------- */

static void
read_key(struct written_list *l)
{
    l->key.len = reader_varint(&l->unread);
    buffer_append_slice(&l->key, reader_counted(&l->unread));
}

static bool
precedes(const struct written_list *a, const struct written_list *b)
{
    return slice_compare(buffer_slice(&a->key), buffer_slice(&b->key)) < 0;
}

DEFINE_HEAP(heap, struct written_list *, precedes, HEAP_UNTRACKED);

void
written_begin(struct written *w, int64_t revision)
{
    struct written_list *l;
    size_t n = 0;

    written_end(w, 0);
    for (l = w->first; l != NULL && l->after < revision; l = l->next)
        n++;
    w->heap = mem_alloc((n + 1) * sizeof *w->heap);
    for (l = w->first; w->n_heap < n; l = l->next) {
        l->unread = reader_of(slice_of(l->bytes, l->length));
        read_key(l);
        heap_push(w->heap, w->n_heap++, l);
    }
}

bool
written_seek(struct written *w, struct t4_slice from, struct t4_slice *ikey)
{
    while (w->n_heap > 0) {
        struct written_list *l = w->heap[0];

        *ikey = buffer_slice(&l->key);
        if (slice_compare(*ikey, from) >= 0)
            return true;
        if (reader_left(&l->unread) > 0) {
            read_key(l);
            heap_settle(w->heap, w->n_heap, 0, l);
        } else {
            buffer_free(&l->key);
            heap_remove(w->heap, --w->n_heap, 0);
        }
    }
    return false;
}
