/*
 * messages.c - maps the structs of travel.h to the messages of proto/t4pb/branch.proto.
 *
 * One table per struct drives both directions.  libt4 does not link protobuf-c, so we
 * cannot use generated code.  No message contains itself, which bounds the recursion.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/travel/travel.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"

enum field_kind {
    NUMBER,  /* 64 bits */
    FLAG,    /* bool */
    BYTES,   /* struct t4_slice */
    ENCODED, /* struct t4_slice: a message, which is not copied */
    TEXT,    /* const char * */
    INLINE,  /* a struct */
    POINTER, /* to a struct, or NULL */
    SLICES,  /* an array of struct t4_slice, with a count */
    NUMBERS, /* an array of int64_t, with a count; packed */
    LIST     /* an array of pointers to structs, with a count */
};

struct message;
struct field {
    uint32_t number; /* 0 ends a table */
    enum field_kind kind;
    size_t offset, count_offset;
    const struct message *type;
};
struct message {
    size_t size;
    const struct field *field;
};

#define FIELD(number_, kind_, member, ...)                                               \
    {                                                                                    \
        .number = number_, .kind = kind_, .offset = offsetof(STRUCT, member),            \
        __VA_ARGS__                                                                      \
    }
#define REPEATED(number_, member, type_)                                                 \
    FIELD(number_, LIST, member, .count_offset = offsetof(STRUCT, n_##member),           \
          .type = &type_)
#define ARRAY(number_, kind_, member)                                                    \
    FIELD(number_, kind_, member, .count_offset = offsetof(STRUCT, n_##member))
#define MESSAGE(name, ...)                                                               \
    static const struct field name##_fields[] = {__VA_ARGS__, {0}};                      \
    static const struct message name = {sizeof(STRUCT), name##_fields}

/* clang-format off */
#define STRUCT struct travel_request /* a field has the same number in all requests */
MESSAGE(request,
    FIELD(PB_BRANCH_REQUEST_BRANCH, TEXT, branch),
    FIELD(PB_DIFF_REQUEST_BEFORE_BRANCH, TEXT, other),
    FIELD(PB_READ_REQUEST_REVISION, NUMBER, at.revision),
    FIELD(PB_READ_REQUEST_TIME_MS, NUMBER, at.time_ms),
    FIELD(PB_READ_REQUEST_CHECKPOINT, NUMBER, at.checkpoint),
    FIELD(PB_DIFF_REQUEST_BEFORE_REVISION, NUMBER, before.revision),
    FIELD(PB_DIFF_REQUEST_BEFORE_TIME_MS, NUMBER, before.time_ms),
    FIELD(PB_DIFF_REQUEST_BEFORE_CHECKPOINT, NUMBER, before.checkpoint),
    FIELD(PB_READ_REQUEST_KEY, BYTES, key),
    FIELD(PB_READ_REQUEST_RANGE_END, BYTES, range_end),
    FIELD(PB_READ_REQUEST_LIMIT, NUMBER, limit),
    FIELD(PB_READ_REQUEST_MAX_BYTES, NUMBER, max_bytes),
    FIELD(PB_READ_REQUEST_KEYS_ONLY, FLAG, keys_only),
    FIELD(PB_READ_REQUEST_COUNT_ONLY, FLAG, count_only),
    FIELD(PB_DIFF_REQUEST_COUNT_WRITES, FLAG, count_writes),
    FIELD(PB_RESTORE_REQUEST_DRY_RUN, FLAG, dry_run),
    FIELD(PB_RESTORE_REQUEST_WITH_USERS, FLAG, with_users),
    FIELD(PB_MERGE_REQUEST_STRATEGY, NUMBER, strategy),
    FIELD(PB_FORK_REQUEST_EXPIRES_MS, NUMBER, expires_ms),
    FIELD(PB_FORK_REQUEST_ROOT_PASSWORD, BYTES, root_password),
    FIELD(PB_PROMOTE_REQUEST_FORCE, FLAG, force),
    FIELD(PB_PROMOTE_REQUEST_ABORT, FLAG, abort),
    FIELD(PB_UNFORK_REQUEST_KEEP_FILES, FLAG, keep_files),
    FIELD(PB_MERGE_REQUEST_SOURCE_PROOF, BYTES, source_proof),
    FIELD(PB_MERGE_REQUEST_FROM_STORE, TEXT, from_store),
    FIELD(PB_RESTORE_REQUEST_IF_REVISION, NUMBER, if_revision),
    ARRAY(PB_RESTORE_REQUEST_KEYS, SLICES, keys),
    ARRAY(PB_MERGE_REQUEST_OURS, SLICES, ours),
    ARRAY(PB_MERGE_REQUEST_THEIRS, SLICES, theirs),
    ARRAY(PB_REVISIONS_REQUEST_REVISIONS, NUMBERS, revisions),
    ARRAY(PB_UNDO_REQUEST_RANGES, NUMBERS, ranges),
    FIELD(PB_REVISIONS_REQUEST_USER, BYTES, user),
    FIELD(PB_REVISIONS_REQUEST_MANAGER, BYTES, manager),
    FIELD(PB_REVISIONS_REQUEST_LABELS, BYTES, labels),
    FIELD(PB_MARK_REQUEST_TEXT, TEXT, text),
    FIELD(PB_ACTIVITY_REQUEST_BUCKETS, NUMBER, buckets),
    FIELD(PB_REVISIONS_REQUEST_OLDEST_FIRST, FLAG, oldest_first),
    FIELD(PB_REVISIONS_REQUEST_SKIP_ROUTINE, FLAG, skip_routine),
    FIELD(PB_READ_REQUEST_WITH_ORIGINS, FLAG, with_origins),
    FIELD(PB_WINDOW_REQUEST_WITH_SIZES, FLAG, with_sizes),
    FIELD(PB_WINDOW_REQUEST_MOMENT_ONLY, FLAG, moment_only),
    FIELD(PB_VERIFY_REQUEST_DEEP, FLAG, deep),
    FIELD(PB_RESTORE_REQUEST_KEEP_SCRIPTS, FLAG, keep_scripts),
    FIELD(PB_READ_REQUEST_MARK, TEXT, at_mark),
    FIELD(PB_DIFF_REQUEST_BEFORE_MARK, TEXT, before_mark),
    FIELD(PB_RESTORE_REQUEST_DELETED_ONLY, FLAG, deleted_only),
    FIELD(PB_DIFF_REQUEST_SKIP_SAME, FLAG, skip_same),
    FIELD(PB_READ_REQUEST_OBJECT, BYTES, object),
    FIELD(PB_READ_REQUEST_NAMESPACE, BYTES, name_space),
    FIELD(PB_READ_REQUEST_ETCD_PREFIX, BYTES, etcd_prefix),
    FIELD(PB_RESTORE_REQUEST_ACCEPT, TEXT, change.accept),
    FIELD(PB_RESTORE_REQUEST_ONE_REVISION, FLAG, change.one_revision),
    FIELD(PB_RESTORE_REQUEST_NO_DEPENDENTS, FLAG, change.no_dependents),
    FIELD(PB_READ_REQUEST_WITH_MANAGERS, FLAG, with_managers),
    FIELD(PB_REVISIONS_REQUEST_WITH_CHANGES, FLAG, with_changes),
    FIELD(PB_CONTENTS_REQUEST_PERIOD_MS, NUMBER, period_ms),
    FIELD(PB_CONTENTS_REQUEST_DEPTH, NUMBER, depth),
    ARRAY(PB_FORK_REQUEST_LISTEN, SLICES, listen),
    ARRAY(PB_FORK_REQUEST_CERTIFICATE_NAMES, SLICES, certificate_names),
    FIELD(PB_FORK_REQUEST_OUTSIDE, FLAG, is_outside),
    FIELD(PB_FORK_REQUEST_TWO_STEP, FLAG, is_two_step),
    FIELD(PB_FORK_REQUEST_NEEDS_ENDPOINT, FLAG, needs_endpoint),
    FIELD(PB_FORK_REQUEST_LEASES, NUMBER, leases),
    FIELD(PB_SET_REQUEST_NEVER_EXPIRES, FLAG, never_expires),
    FIELD(PB_APPLY_REQUEST_CONTENT, ENCODED, content),
    FIELD(PB_APPLY_REQUEST_PRUNE, FLAG, prune));
#undef STRUCT

#define STRUCT t4_kv
MESSAGE(kv,
    FIELD(PB_KEY_VALUE_KEY, BYTES, key),
    FIELD(PB_KEY_VALUE_CREATE_REVISION, NUMBER, create_revision),
    FIELD(PB_KEY_VALUE_MOD_REVISION, NUMBER, mod_revision),
    FIELD(PB_KEY_VALUE_VERSION, NUMBER, version),
    FIELD(PB_KEY_VALUE_VALUE, BYTES, value),
    FIELD(PB_KEY_VALUE_LEASE, NUMBER, lease));
#undef STRUCT

#define STRUCT t4_moment
MESSAGE(moment,
    FIELD(PB_MOMENT_REVISION, NUMBER, revision),
    FIELD(PB_MOMENT_TIME_MS, NUMBER, time_ms),
    FIELD(PB_MOMENT_CHECKPOINT, NUMBER, checkpoint));
#undef STRUCT

#define STRUCT t4_difference
MESSAGE(difference,
    FIELD(PB_DIFFERENCE_KEY, BYTES, key),
    FIELD(PB_DIFFERENCE_BEFORE, POINTER, before, .type = &kv),
    FIELD(PB_DIFFERENCE_AFTER, POINTER, after, .type = &kv),
    FIELD(PB_DIFFERENCE_AT_FORK, POINTER, base, .type = &kv),
    FIELD(PB_DIFFERENCE_REVISION, NUMBER, revision),
    FIELD(PB_DIFFERENCE_FIRST_REVISION, NUMBER, first_revision),
    FIELD(PB_DIFFERENCE_WRITES, NUMBER, writes),
    FIELD(PB_DIFFERENCE_SAME, NUMBER, same));
#undef STRUCT

#define STRUCT struct travel_branch
MESSAGE(branch,
    FIELD(PB_BRANCH_INFO_NAME, TEXT, common.name),
    FIELD(PB_BRANCH_INFO_PARENT, TEXT, common.parent),
    FIELD(PB_BRANCH_INFO_STATE, TEXT, common.state),
    FIELD(PB_BRANCH_INFO_SERVER, TEXT, common.server),
    FIELD(PB_BRANCH_INFO_ID, NUMBER, common.id),
    FIELD(PB_BRANCH_INFO_FORK_REVISION, NUMBER, common.fork_revision),
    FIELD(PB_BRANCH_INFO_CREATED_MS, NUMBER, common.created_ms),
    FIELD(PB_BRANCH_INFO_EXPIRES_MS, NUMBER, common.expires_ms),
    FIELD(PB_BRANCH_INFO_CHECKPOINT, TEXT, common.checkpoint),
    FIELD(PB_BRANCH_INFO_PARENT_STORE, TEXT, parent_store),
    ARRAY(PB_BRANCH_INFO_ENDPOINTS, SLICES, endpoints),
    ARRAY(PB_BRANCH_INFO_CERTIFICATE_NAMES, SLICES, certificate_names));
#undef STRUCT

#define STRUCT t4_period
MESSAGE(period,
    FIELD(PB_PERIOD_KIND, NUMBER, kind),
    FIELD(PB_PERIOD_FIRST, INLINE, first, .type = &moment),
    FIELD(PB_PERIOD_LAST, INLINE, last, .type = &moment),
    FIELD(PB_PERIOD_RESTORED, NUMBER, restored),
    FIELD(PB_PERIOD_TEXT, TEXT, text),
    FIELD(PB_PERIOD_USER, BYTES, user),
    FIELD(PB_PERIOD_BYTES, NUMBER, bytes),
    FIELD(PB_PERIOD_RUNS, NUMBER, runs));
#undef STRUCT

#define STRUCT t4_transaction
MESSAGE(transaction,
    FIELD(PB_TRANSACTION_REVISION, NUMBER, revision),
    FIELD(PB_TRANSACTION_TIME_MS, NUMBER, time_ms),
    FIELD(PB_TRANSACTION_VIA, TEXT, via),
    FIELD(PB_TRANSACTION_USER, BYTES, user),
    FIELD(PB_TRANSACTION_REQUEST_ID, BYTES, request_id),
    FIELD(PB_TRANSACTION_NAME, BYTES, name),
    FIELD(PB_TRANSACTION_COUNT, NUMBER, count),
    FIELD(PB_TRANSACTION_DELETED, NUMBER, deleted),
    ARRAY(PB_TRANSACTION_KEYS, SLICES, keys),
    FIELD(PB_TRANSACTION_RESTORED, NUMBER, restored),
    FIELD(PB_TRANSACTION_MANAGER, BYTES, manager),
    REPEATED(PB_TRANSACTION_CHANGES, changes, difference),
    FIELD(PB_TRANSACTION_FIRST_REVISION, NUMBER, first_revision));
#undef STRUCT

#define STRUCT t4_tally
MESSAGE(tally,
    FIELD(PB_TALLY_FORMAT, BYTES, format),
    FIELD(PB_TALLY_KIND, BYTES, kind),
    FIELD(PB_TALLY_GROUP, BYTES, group),
    FIELD(PB_TALLY_PREFIX, BYTES, prefix),
    FIELD(PB_TALLY_COUNT, NUMBER, count),
    FIELD(PB_TALLY_CREATED, NUMBER, created),
    FIELD(PB_TALLY_UPDATED, NUMBER, updated),
    FIELD(PB_TALLY_DELETED, NUMBER, deleted));
#undef STRUCT

#define STRUCT t4_contents
MESSAGE(contents,
    FIELD(PB_KEY_GROUP_KIND, BYTES, kind),
    FIELD(PB_KEY_GROUP_GROUP, BYTES, group),
    FIELD(PB_KEY_GROUP_NAMESPACE, BYTES, name_space),
    FIELD(PB_KEY_GROUP_PREFIX, BYTES, prefix),
    FIELD(PB_KEY_GROUP_IS_PREFIX, NUMBER, is_prefix),
    FIELD(PB_KEY_GROUP_KEYS, NUMBER, keys),
    FIELD(PB_KEY_GROUP_BYTES, NUMBER, bytes),
    FIELD(PB_KEY_GROUP_KEYS_ESTIMATED, NUMBER, keys_estimated),
    FIELD(PB_KEY_GROUP_BYTES_ESTIMATED, NUMBER, bytes_estimated),
    FIELD(PB_KEY_GROUP_WRITES, NUMBER, writes),
    FIELD(PB_KEY_GROUP_WRITTEN_BYTES, NUMBER, written_bytes),
    FIELD(PB_KEY_GROUP_USER, BYTES, user),
    FIELD(PB_KEY_GROUP_MANAGER, BYTES, manager),
    FIELD(PB_KEY_GROUP_BUSIEST_KEY, BYTES, busiest_key));
#undef STRUCT

#define STRUCT t4_warning
MESSAGE(warning,
    FIELD(PB_WARNING_KEY, BYTES, key),
    FIELD(PB_WARNING_TEXT, TEXT, text),
    FIELD(PB_WARNING_DANGER, TEXT, danger),
    FIELD(PB_WARNING_MISSING, NUMBER, missing));
#undef STRUCT

#define STRUCT t4_script_change
MESSAGE(script_change,
    FIELD(PB_SCRIPT_CHANGE_KIND, TEXT, kind),
    FIELD(PB_SCRIPT_CHANGE_NAME, TEXT, name),
    FIELD(PB_SCRIPT_CHANGE_CHANGE, TEXT, change),
    FIELD(PB_SCRIPT_CHANGE_DETAIL, TEXT, detail));
#undef STRUCT

#define STRUCT t4_report /* without the server's header */
MESSAGE(report,
    REPEATED(PB_REPORT_KVS, kvs, kv),
    REPEATED(PB_REPORT_CHANGES, changes, difference),
    REPEATED(PB_REPORT_CONFLICTS, conflicts, difference),
    REPEATED(PB_REPORT_BRANCHES, branches, branch),
    REPEATED(PB_REPORT_PERIODS, periods, period),
    FIELD(PB_REPORT_AT, INLINE, at, .type = &moment),
    FIELD(PB_REPORT_BEFORE, INLINE, before, .type = &moment),
    FIELD(PB_REPORT_REVISION, NUMBER, revision),
    FIELD(PB_REPORT_MORE, NUMBER, more),
    FIELD(PB_REPORT_COUNT, NUMBER, count),
    FIELD(PB_REPORT_CREATED, NUMBER, created),
    FIELD(PB_REPORT_UPDATED, NUMBER, updated),
    FIELD(PB_REPORT_DELETED, NUMBER, deleted),
    FIELD(PB_REPORT_CONFLICTING, NUMBER, conflicting),
    FIELD(PB_REPORT_SKIPPED, NUMBER, skipped),
    FIELD(PB_REPORT_BYTES_READ, NUMBER, bytes_read),
    REPEATED(PB_REPORT_TRANSACTIONS, transactions, transaction),
    ARRAY(PB_REPORT_BUCKETS, NUMBERS, buckets),
    ARRAY(PB_REPORT_PROBLEMS, SLICES, problems),
    FIELD(PB_REPORT_UNRESOLVED, NUMBER, unresolved),
    FIELD(PB_REPORT_TARGET_REVISION, NUMBER, target_revision),
    FIELD(PB_REPORT_OBJECTS, NUMBER, objects),
    FIELD(PB_REPORT_BYTES, NUMBER, bytes),
    REPEATED(PB_REPORT_SCRIPTS, scripts, script_change),
    FIELD(PB_REPORT_LEASES, NUMBER, leases),
    FIELD(PB_REPORT_WHOLE, NUMBER, whole),
    FIELD(PB_REPORT_SELECTED, NUMBER, selected),
    FIELD(PB_REPORT_ROUTINE, NUMBER, routine),
    REPEATED(PB_REPORT_TALLIES, tallies, tally),
    REPEATED(PB_REPORT_WARNINGS, warnings, warning),
    FIELD(PB_REPORT_WARNED, NUMBER, warned),
    ARRAY(PB_REPORT_DANGERS, SLICES, dangers),
    FIELD(PB_REPORT_MISSING, NUMBER, missing),
    FIELD(PB_REPORT_DEPENDENTS, NUMBER, dependents),
    FIELD(PB_REPORT_ETCD_PREFIX, BYTES, etcd_prefix),
    ARRAY(PB_REPORT_ROUTINE_BUCKETS, NUMBERS, routine_buckets),
    ARRAY(PB_REPORT_DELETED_BUCKETS, NUMBERS, deleted_buckets),
    REPEATED(PB_REPORT_CONTENTS, contents, contents),
    FIELD(PB_REPORT_TOTAL, POINTER, total, .type = &contents));
#undef STRUCT
/* clang-format on */

/* --- building ----------------------------------------------------------------------- */

/* The members have many pointer types, so memcpy() is the only legal access. */
static void *
load_pointer(const void *member)
{
    void *p;

    memcpy(&p, member, sizeof p);
    return p;
}

static void
store_pointer(void *member, const void *p)
{
    memcpy(member, &p, sizeof p);
}

static void *
new_struct(struct owned *o, const struct message *type)
{
    char *s = owned_add(o, type->size);

    for (const struct field *f = type->field; f->number != 0; f++)
        if (f->kind == TEXT || f->kind == BYTES) /* a slice begins with its pointer */
            store_pointer(s + f->offset, "");
    return s;
}

/* Returns a new last element.  An array is full when its length is zero or a power of two. */
static void *
extend(struct owned *o, void *member, size_t *n, size_t size)
{
    char *array = load_pointer(member);

    if ((*n & (*n - 1)) == 0) {
        char *longer = owned_add(o, (*n * 2 + 1) * size);

        array = *n > 0 ? memcpy(longer, array, *n * size) : longer;
        store_pointer(member, array);
    }
    return array + (*n)++ * size;
}

static void *
append(struct owned *o, void *member, size_t *n, const struct message *type)
{
    void *element = new_struct(o, type);

    store_pointer(extend(o, member, n, sizeof element), element);
    return element;
}

static void
append_slice(struct owned *o, void *member, size_t *n, struct t4_slice bytes)
{
    struct t4_slice *element = extend(o, member, n, sizeof *element);

    *element = owned_copy(o, bytes);
}

t4_report *
travel_report_new(void)
{
    return owned_new(sizeof(t4_report), NULL);
}

t4_kv *
travel_add_kv(t4_report *r)
{
    return append(owned_of(r), &r->kvs, &r->n_kvs, &kv);
}

t4_difference *
travel_add_change(t4_report *r)
{
    return append(owned_of(r), &r->changes, &r->n_changes, &difference);
}

t4_difference *
travel_add_conflict(t4_report *r)
{
    return append(owned_of(r), &r->conflicts, &r->n_conflicts, &difference);
}

t4_branch *
travel_add_branch(t4_report *r)
{
    return append(owned_of(r), &r->branches, &r->n_branches, &branch);
}

t4_period *
travel_add_period(t4_report *r)
{
    return append(owned_of(r), &r->periods, &r->n_periods, &period);
}

t4_transaction *
travel_add_transaction(t4_report *r)
{
    return append(owned_of(r), &r->transactions, &r->n_transactions, &transaction);
}

t4_script_change *
travel_add_script_change(t4_report *r)
{
    return append(owned_of(r), &r->scripts, &r->n_scripts, &script_change);
}

t4_difference *
travel_add_transaction_change(t4_report *r, t4_transaction *t)
{
    return append(owned_of(r), &t->changes, &t->n_changes, &difference);
}

t4_tally *
travel_add_tally(t4_report *r)
{
    return append(owned_of(r), &r->tallies, &r->n_tallies, &tally);
}

t4_contents *
travel_add_contents(t4_report *r)
{
    return append(owned_of(r), &r->contents, &r->n_contents, &contents);
}

t4_warning *
travel_add_warning(t4_report *r)
{
    return append(owned_of(r), &r->warnings, &r->n_warnings, &warning);
}

void
travel_add_problem(t4_report *r, struct t4_slice text)
{
    append_slice(owned_of(r), &r->problems, &r->n_problems, text);
}

void
travel_add_danger(t4_report *r, struct t4_slice name)
{
    append_slice(owned_of(r), &r->dangers, &r->n_dangers, name);
}

const char *
travel_text(t4_report *r, const char *text)
{
    return (const char *)owned_copy(owned_of(r), slice_str(text)).data;
}

/* --- encoding ----------------------------------------------------------------------- */

static void encode(struct buffer *out, const struct message *type, const void *s);

static void
encode_number(struct buffer *out, const struct field *f, uint64_t n)
{
    if (n == 0)
        return;
    buffer_append_varint(out, f->number << 3);
    buffer_append_varint(out, n);
}

static void
encode_bytes(struct buffer *out, const struct field *f, struct t4_slice bytes)
{
    if (bytes.len == 0 && f->kind != POINTER && f->kind != LIST && f->kind != SLICES)
        return;
    buffer_append_varint(out, f->number << 3 | 2);
    buffer_append_counted(out, bytes);
}

/* Most structs are short, so we leave one byte for the length, and move the longer ones. */
static void
encode_struct(struct buffer *out, const struct field *f, const void *s)
{
    size_t before = out->len, start, n, more;

    if (s == NULL)
        return;
    buffer_append_varint(out, f->number << 3 | 2);
    buffer_append_u8(out, 0);
    start = out->len;
    encode(out, f->type, s);
    n = out->len - start;
    if ((more = varint_size(n) - 1) > 0) {
        buffer_reserve(out, 10);
        memmove(out->data + start + more, out->data + start, n);
    }
    out->len = start - 1;
    buffer_append_varint(out, n);
    out->len = n == 0 && f->kind == INLINE ? before : out->len + n;
}

static void
encode_numbers(struct buffer *out, const struct field *f, const uint64_t *numbers,
               size_t n)
{
    struct buffer packed = {0};

    for (size_t i = 0; i < n; i++)
        buffer_append_varint(&packed, numbers[i]);
    encode_bytes(out, f, buffer_slice(&packed));
    buffer_free(&packed);
}

static void
encode(struct buffer *out, const struct message *type, const void *s)
{
    for (const struct field *f = type->field; f->number != 0; f++) {
        const void *member = (const char *)s + f->offset;
        const void *count = (const char *)s + f->count_offset;

        switch (f->kind) {
        case NUMBER: encode_number(out, f, *(const uint64_t *)member); break;
        case FLAG: encode_number(out, f, *(const bool *)member); break;
        case ENCODED:
        case BYTES: encode_bytes(out, f, *(const struct t4_slice *)member); break;
        case TEXT:
            if (load_pointer(member) != NULL)
                encode_bytes(out, f, slice_str(load_pointer(member)));
            break;
        case INLINE: encode_struct(out, f, member); break;
        case POINTER: encode_struct(out, f, load_pointer(member)); break;
        case SLICES:
            for (size_t i = 0; i < *(const size_t *)count; i++)
                encode_bytes(out, f, ((struct t4_slice *)load_pointer(member))[i]);
            break;
        case NUMBERS:
            encode_numbers(out, f, load_pointer(member), *(const size_t *)count);
            break;
        case LIST:
            for (size_t i = 0; i < *(const size_t *)count; i++)
                encode_struct(out, f, load_pointer((void **)load_pointer(member) + i));
            break;
        }
    }
}

void
travel_request_encode(struct buffer *out, const struct travel_request *q)
{
    encode(out, &request, q);
}

void
travel_report_encode(struct buffer *out, const t4_report *r)
{
    encode(out, &report, r);
}

/* --- decoding ----------------------------------------------------------------------- */

static bool decode(struct owned *o, const struct message *type, struct t4_slice bytes,
                   void *s);

/* We keep one element beyond the limit, so that the request's check can name the error. */
static bool
decode_numbers(struct owned *o, void *member, size_t *n, struct t4_slice packed)
{
    struct byte_reader r = reader_of(packed);

    while (!r.bad && reader_left(&r) > 0 && *n <= TRAVEL_LIST_MAX)
        *(uint64_t *)extend(o, member, n, sizeof(uint64_t)) = reader_varint(&r);
    return !r.bad;
}

static bool
decode_field(struct owned *o, const struct field *f, const struct wire_field *w, void *s)
{
    void *member = (char *)s + f->offset, *count = (char *)s + f->count_offset;

    if (f->kind == NUMBERS && w->bytes.data == NULL) { /* a client need not pack them */
        if (*(size_t *)count <= TRAVEL_LIST_MAX)
            *(uint64_t *)extend(o, member, count, sizeof(uint64_t)) = w->v;
        return true;
    }
    if ((f->kind == NUMBER || f->kind == FLAG) != (w->bytes.data == NULL))
        return false;
    switch (f->kind) {
    case NUMBER: *(uint64_t *)member = w->v; return true;
    case FLAG: *(bool *)member = w->v != 0; return true;
    case BYTES: *(struct t4_slice *)member = owned_copy(o, w->bytes); return true;
    case ENCODED: /* a second one would have to be merged with the first */
        if (((struct t4_slice *)member)->len > 0)
            return false;
        *(struct t4_slice *)member = w->bytes;
        return true;
    case TEXT:
        if (w->bytes.len == 0 && load_pointer(member) == NULL)
            return true; /* as if it were missing */
        store_pointer(member, owned_copy(o, w->bytes).data);
        return strlen(load_pointer(member)) == w->bytes.len;
    case INLINE: return decode(o, f->type, w->bytes, member);
    case POINTER:
        store_pointer(member, new_struct(o, f->type));
        return decode(o, f->type, w->bytes, load_pointer(member));
    case SLICES:
        if (*(size_t *)count <= TRAVEL_LIST_MAX)
            append_slice(o, member, count, w->bytes);
        return true;
    case NUMBERS: return decode_numbers(o, member, count, w->bytes);
    case LIST: return decode(o, f->type, w->bytes, append(o, member, count, f->type));
    }
    return false;
}

static bool
decode(struct owned *o, const struct message *type, struct t4_slice bytes, void *s)
{
    struct byte_reader r = reader_of(bytes);
    struct wire_field w;

    while (wire_next_field(&r, &w))
        for (const struct field *f = type->field; f->number != 0; f++)
            if (f->number == w.number && !decode_field(o, f, &w, s))
                return false;
    return !r.bad;
}

static void *
decode_root(const struct message *type, struct t4_slice bytes)
{
    void *root = owned_new(type->size, NULL);

    if (decode(owned_of(root), type, bytes, root))
        return root;
    owned_free(root);
    return NULL;
}

struct travel_request *
travel_request_decode(enum travel_op op, struct t4_slice message)
{
    struct travel_request *q = decode_root(&request, message);

    if (q != NULL)
        q->op = op;
    return q;
}

t4_report *
travel_report_decode(struct t4_slice message)
{
    return decode_root(&report, message);
}
