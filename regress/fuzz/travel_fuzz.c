/*
 * travel_fuzz.c - the decoders of t4.v1.Branch, and of a server's error, on any bytes.
 *
 * Whatever they accept must survive a round trip.  protobuf-c must know every field of an
 * encoded report, which keeps our tables and the proto file in step.
 *
 * With -DFUZZ_ALONE: travel_fuzz [rounds [seed]] makes its own inputs.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "chance.h"
#include "format/travel/travel.h"
#include "format/wire/failure.h"
#include "must.h"
#include "pb/t4pb/branch.pb-c.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

static bool
recode(bool is_report, struct t4_slice message, struct buffer *out)
{
    void *decoded = is_report ? (void *)travel_report_decode(message)
                              : travel_request_decode(TRAVEL_DIFF, message);

    if (decoded == NULL)
        return false;
    if (is_report)
        travel_report_encode(out, decoded);
    else
        travel_request_encode(out, decoded);
    owned_free(decoded);
    return true;
}

/* Unless a part is cut off, the message and the hint give the text back. */
static void
split_error(struct t4_slice text)
{
    struct buffer again = {0};
    struct error e;

    memset(&e, 0xff, sizeof e);
    MUST(failure_split(text, T4_E_BUSY, &e) == T4_E_BUSY && e.status == T4_E_BUSY);
    MUST(e.cause == CAUSE_OTHER && e.op == FILE_OP_NONE && e.number == 0);
    MUST(memchr(e.message, 0, sizeof e.message) && memchr(e.hint, 0, sizeof e.hint));
    MUST(failure_cause_named(text) < CAUSE_PUBLIC_COUNT);
    if (text.len == 0 || text.len >= sizeof e.message || memchr(text.data, 0, text.len))
        return;
    buffer_printf(&again, "%s%s", slice_has_prefix(text, slice_str("t4: ")) ? "t4: " : "",
                  e.message);
    if (again.len < text.len || e.hint[0] != '\0')
        buffer_printf(&again, HINT_MARK "%s", e.hint);
    MUST(slice_equal(buffer_slice(&again), text));
    buffer_free(&again);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    split_error(slice_of(data, n));
    for (int is_report = 0; is_report < 2; is_report++) {
        struct buffer once = {0}, twice = {0};

        if (!recode(is_report, slice_of(data, n), &once))
            continue;
        MUST(recode(is_report, buffer_slice(&once), &twice));
        /* Each of the three lists of numbers gains a length if it came unpacked. */
        MUST(once.len <= n + 3 && slice_equal(buffer_slice(&once), buffer_slice(&twice)));
        if (is_report) {
            T4__V1__Report *report = t4__v1__report__unpack(NULL, once.len, once.data);

            MUST(report != NULL && report->base.n_unknown_fields == 0);
            t4__v1__report__free_unpacked(report, NULL);
        }
        buffer_free(&once);
        buffer_free(&twice);
    }
    return 0;
}

#ifdef FUZZ_ALONE
/* Appends a random message of this type, and then sometimes damages it. */
static void
make(struct buffer *out, const ProtobufCMessageDescriptor *type)
{
    for (uint64_t n = type->n_fields > 0 ? chance(9) : 0; n > 0; n--) {
        const ProtobufCFieldDescriptor *f = &type->fields[chance(type->n_fields)];
        bool has_length = f->type >= PROTOBUF_C_TYPE_STRING;
        struct buffer inner = {0};

        if (f->type == PROTOBUF_C_TYPE_MESSAGE)
            make(&inner, f->descriptor);
        else if (has_length)
            buffer_append(&inner, "some/name", chance(11));
        buffer_append_varint(out, f->id << 3 | (has_length ? 2 : 0));
        buffer_append_varint(out, has_length ? inner.len : chance(4) << chance(64));
        buffer_append_slice(out, buffer_slice(&inner));
        buffer_free(&inner);
    }
    if (out->len > 0 && chance(8) == 0)
        out->data[chance(out->len)] = (uint8_t)chance(256);
}

static void
make_error(struct buffer *out)
{
    static const char *const words[] = {"t4: ", HINT_MARK, "%s%n", "too-large",
                                        "outside the given range"};

    for (uint64_t n = chance(chance(8) == 0 ? 300 : 6); n > 0; n--) {
        const char *word = words[chance(sizeof words / sizeof words[0])];

        buffer_append(out, word, chance(4) > 0 ? strlen(word) : chance(strlen(word) + 2));
    }
}

int
main(int argc, char **argv)
{
    const ProtobufCServiceDescriptor *service = &t4__v1__branch__descriptor;
    unsigned long rounds = argc > 1 ? strtoul(argv[1], NULL, 10) : 200000;

    chance_state = argc > 2 ? strtoull(argv[2], NULL, 10) : 1;
    for (unsigned long i = 0; i < rounds; i++) {
        const ProtobufCMethodDescriptor *m =
            &service->methods[chance(service->n_methods)];
        struct buffer bytes = {0};

        if (i % 5 == 0)
            make_error(&bytes);
        else
            make(&bytes, i % 2 ? m->input : m->output);
        if (bytes.len > 0) /* so that ASan sees a read past the end */
            bytes.data = mem_realloc(bytes.data, bytes.len);
        LLVMFuzzerTestOneInput(bytes.data, bytes.len);
        buffer_free(&bytes);
    }
    printf("%lu messages\n", rounds);
    return 0;
}
#endif
