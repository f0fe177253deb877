/*
 * list.c - lists keys page by page, with folders and a search in their names.
 *
 * A page reads batches of keys at one revision.  If a batch ends inside a folder, the page
 * only counts the rest of that folder, and continues after it.  In the same way, it skips
 * what a selection of objects rules out.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>

#include "api/rest/keys_int.h"
#include "base/json_writer.h"

#define BATCH_KEYS 1000u
#define PAGE_BYTES (4u << 20)
#define PAGE_BATCHES 256u
#define STORE_BATCH_COST 16u /* a batch from the store counts as this many */

struct listing {
    struct rest_call *call;
    struct key_scan scan;
    struct rest_range unread; /* its key is empty at the end */
    struct t4_slice prefix, delimiter;
    struct buffer match, name;   /* in lower case */
    struct selection *selection; /* may be NULL */
    bool counts_selected;

    struct buffer folder; /* the last item, which is not written yet; or empty */
    int64_t in_folder;    /* its keys so far */
    int64_t room;         /* for more items */
    int64_t scanned, selected;
    size_t bytes;
    bool lacks_memory; /* so the page ends early */
};

static void
set_lower_case(struct buffer *out, struct t4_slice text)
{
    buffer_clear(out);
    buffer_reserve(out, text.len + 1);
    for (size_t i = 0; i < text.len; i++)
        out->data[out->len++] = (uint8_t)tolower(text.data[i]);
}

static bool
is_full(const struct listing *l)
{
    return l->room == 0 || l->bytes >= PAGE_BYTES || l->lacks_memory ||
           rest_view_is_full(&l->call->view);
}

/* Only reading the keys can tell how many of them are wanted. */
static bool
is_search(const struct listing *l)
{
    return l->match.len > 0 || l->selection != NULL;
}

static void
add_to_folder(struct listing *l, int64_t keys)
{
    l->in_folder += keys;
    l->scanned += keys;
}

static void
end_folder(struct listing *l)
{
    struct buffer *out = &l->call->items;

    if (l->folder.len == 0)
        return;
    jw_object(out, nullptr);
    jw_string_or_bytes(out, "prefix", buffer_slice(&l->folder));
    jw_i64(out, "count", l->in_folder);
    jw_object_end(out);
    l->folder.len = 0;
}

/* Returns false if the key belongs on the next page. */
static bool
take_key(struct listing *l, const t4_kv *kv)
{
    struct t4_slice name =
        slice_of(kv->key.data + l->prefix.len, kv->key.len - l->prefix.len);
    const uint8_t *cut = NULL;
    bool matches = true;

    if (l->folder.len > 0 && slice_has_prefix(kv->key, buffer_slice(&l->folder))) {
        add_to_folder(l, 1);
        return true;
    }
    end_folder(l);
    if (is_full(l))
        return false;
    l->scanned++;
    if (!selection_has(l->selection, kv->key))
        return true;
    if (l->counts_selected) {
        l->selected++;
        return true;
    }
    if (l->match.len > 0) {
        set_lower_case(&l->name, name);
        matches = memmem(l->name.data, l->name.len, l->match.data, l->match.len) != NULL;
    } else if (l->delimiter.len > 0 && l->selection == NULL) {
        cut = memmem(name.data, name.len, l->delimiter.data, l->delimiter.len);
    }
    if (cut != NULL) {
        buffer_append(&l->folder, kv->key.data,
                      (size_t)(cut - kv->key.data) + l->delimiter.len);
        l->in_folder = 1;
        l->room--;
        l->bytes += l->folder.len;
    } else if (matches) {
        size_t preview = l->call->view.preview;

        rest_write_kv(&l->call->view, &l->call->items, nullptr, kv);
        l->room--;
        l->bytes += kv->key.len + (kv->value.len < preview ? kv->value.len : preview);
    }
    return true;
}

static void
continue_at(struct listing *l, struct t4_slice key)
{
    l->unread.key =
        range_contains(l->unread.key, l->unread.end, key) ? key : slice_of(NULL, 0);
}

static bool
skip_folder(struct listing *l)
{
    struct rest_range rest = l->unread;
    struct t4_slice end = rest_prefix(l->call, buffer_slice(&l->folder)).end;
    int64_t count;

    continue_at(l, end);
    if (l->unread.key.len > 0)
        rest.end = end;
    if (!key_scan_count(&l->scan, rest, &count))
        return false;
    add_to_folder(l, count);
    return true;
}

static bool
take_batch(struct listing *l)
{
    bool lists_every_key = !is_search(l) && l->delimiter.len == 0;
    t4_report *batch = key_scan_read(
        &l->scan, l->unread,
        lists_every_key && l->room < BATCH_KEYS ? (uint32_t)l->room + 1 : BATCH_KEYS);
    size_t n = 0, bytes = l->bytes;
    int64_t room = l->room;

    if (batch == NULL)
        return false;
    while (n < batch->n_kvs && take_key(l, batch->kvs[n]))
        n++;
    if (n > 0 && (n < batch->n_kvs || batch->more)) {
        struct t4_slice next = owned_copy(l->call->memory, batch->kvs[n - 1]->key);

        next.len++; /* the copy ends with a NUL, which makes it the next possible key */
        if (!selection_has(l->selection, next))
            next = owned_copy(l->call->memory, selection_skip(l->selection, next));
        continue_at(l, next);
    } else {
        l->unread.key.len = 0;
    }
    owned_free(batch);
    l->lacks_memory = !rest_hold(l->call, (uint64_t)(room - l->room), l->bytes - bytes);
    return l->folder.len == 0 || l->unread.key.len == 0 || skip_folder(l);
}

/* The first page counts the remaining keys, and the tokens carry that number along. */
static bool
fill_page(struct listing *l, const struct rest_page *token, int64_t *remaining)
{
    for (uint32_t cost = 0; l->unread.key.len > 0 && !is_full(l) && cost < PAGE_BATCHES;
         cost += l->scan.is_from_store ? STORE_BATCH_COST : 1)
        if (!take_batch(l))
            return false;
    end_folder(l);
    *remaining = 0;
    if (l->unread.key.len == 0 || is_search(l))
        return true;
    if (token->other > l->scanned)
        *remaining = token->other - l->scanned;
    else if (!key_scan_count(&l->scan, l->unread, remaining))
        return false;
    if (*remaining == 0)
        l->unread.key.len = 0;
    return true;
}

static void
describe_page(const struct listing *l, int64_t remaining)
{
    struct rest_call *c = l->call;

    rest_set_int(c->out, "revision", l->scan.at.revision);
    rest_set_int(c->out, "remaining", remaining);
    if (l->scan.at.time_ms != 0)
        rest_set_int(c->out, "time", l->scan.at.time_ms);
    if (is_search(l)) {
        rest_set_int(c->out, "scanned", l->scanned);
        rest_set_bool(c->out, "complete", l->unread.key.len == 0);
    }
    if (rest_bool(c->in, "count_only"))
        rest_set_int(c->out, "count", l->counts_selected ? l->selected : remaining);
    if (l->unread.key.len > 0 && (l->counts_selected || !rest_bool(c->in, "count_only")))
        rest_set_next(c,
                      (struct rest_page){l->scan.at.revision, remaining, l->unread.key});
}

static void
read_page(struct listing *l, const struct rest_page *token)
{
    struct rest_call *c = l->call;
    int64_t remaining;

    if (token->revision != 0) {
        l->scan.at.revision = token->revision;
        continue_at(l, token->key);
    }
    if (l->unread.key.len == 0) {
        rest_fail(
            c, PROBLEM_INVALID,
            "the token is for another range; keep the parameters of the first page");
        return;
    }
    set_lower_case(&l->match, rest_bytes(c->in, "match"));
    if (fill_page(l, token, &remaining))
        describe_page(l, remaining);
    buffer_free(&l->match);
    buffer_free(&l->name);
    buffer_free(&l->folder);
}

static void
list_keys(struct rest_call *c)
{
    bool count_only = rest_bool(c->in, "count_only");
    struct listing l = {
        .call = c,
        .scan = {c, .keys_only = count_only || rest_bool(c->in, "keys_only")},
        .prefix = rest_bytes(c->in, "prefix"),
        .delimiter = rest_bytes(c->in, "delimiter")};
    struct rest_page token;

    if (count_only && rest_has(c->in, "match")) {
        rest_fail(c, PROBLEM_INVALID,
                  "send either \"match\" or \"count_only\", not both");
        return;
    }
    if (!rest_read_view(c) || !rest_range(c, c->in, &l.unread) ||
        !rest_when(c, &l.scan.at) || !rest_page(c, &token) ||
        !rest_select(c, &l.unread, &l.selection))
        return;
    l.counts_selected = count_only && l.selection != NULL;
    l.room = count_only && !l.counts_selected ? 0 : rest_int(c->in, "limit");
    read_page(&l, &token);
    selection_free(l.selection);
}

/* clang-format off */
const struct rest_route rest_list_routes[] = {
    ROUTE(GET, "/keys", list_keys, "List keys",
          .doc = "Keys come in byte order, and all pages show the same revision. A page "
                 "can be short or even empty, so continue until `next` is missing. "
                 "A *search* is a request with `match`, `object` or `namespace`. It has no folders.",
          .access = REST_RIGHTS,
          .params = FIELDS(
              INCLUDE(rest_range_fields),
              INCLUDE(rest_selection_fields),
              OPTIONAL("serializable", BOOL, "Allow stale data. A standby requires this."),
              OPTIONAL("delimiter", BYTES, "Group keys into folders that end with this.",
                       .max = 256),
              OPTIONAL("match", BYTES, "Only keys that contain this after the prefix, "
                       "ignoring ASCII case. Turns off `delimiter`.", .max = 256),
              OPTIONAL("count_only", BOOL, "Only count the keys."),
              INCLUDE(rest_preview_fields),
              INCLUDE(rest_decode_fields),
              INCLUDE(rest_when_fields),
              INCLUDE(rest_page_fields)),
          .response = FIELDS(
              REQUIRED("items", OBJECT, "Keys and folders.", .list = true, .of = FIELDS(
                  INCLUDE(rest_kv_fields),
                  OPTIONAL("prefix", BYTES, "A folder has this instead of `key`."),
                  OPTIONAL("count", INT64, "The keys in the folder, at any depth."))),
              REQUIRED("revision", INT64, "The revision that was read."),
              OPTIONAL("time", TIME, "The time that `at` named."),
              REQUIRED("remaining", INT64, "The keys after this page; 0 in a search."),
              OPTIONAL("count", INT64, "With `count_only`: the number of keys; in a search, of this page."),
              OPTIONAL("scanned", INT64, "In a search: the keys that this page searched."),
              OPTIONAL("complete", BOOL, "In a search: it has reached the end."),
              INCLUDE(rest_next_fields))),
    {0},
};
/* clang-format on */
