/*
 * grpc.h - a blocking gRPC client.  It sends each request once, and never repeats it.
 *
 * A method is named like "KV/Put".  All tasks share one response, so it is valid only until
 * the caller next waits or makes a call.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_GRPC_H
#define SIMULATION_GRPC_H

#include "etcd/election.pb-c.h"
#include "etcd/lock.pb-c.h"
#include "etcd/rpc.pb-c.h"
#include "t4pb/branch.pb-c.h"
#include "t4pb/database.pb-c.h"
#include "t4pb/script.pb-c.h"
#include "t4pb/server.pb-c.h"
#include "t4pb/store.pb-c.h"
#include "world/world.h"

#define PATIENCE (3 * SECOND)

enum code {
    CODE_OK = 0,
    CODE_CANCELLED = 1,
    CODE_UNKNOWN = 2,
    CODE_DEADLINE = 4,
    CODE_NOT_FOUND = 5,
    CODE_EXISTS = 6,
    CODE_DENIED = 7,
    CODE_UNIMPLEMENTED = 12,
    CODE_INTERNAL = 13,
    CODE_UNAVAILABLE = 14,
    CODE_DATA_LOSS = 15,
    CODE_UNAUTHENTICATED = 16
};

struct call {
    /* The caller sets these, and zeros in the rest. */
    struct server *server;
    uint64_t patience_ns; /* 0: PATIENCE */
    const char *token;
    const char *guest;   /* such as "blue" or "blue/preview"; NULL: the own database */
    bool hides_deadline; /* the server only sees that the client has gone */
    bool wants_upload;   /* t4-durability: object */

    char name[56]; /* for messages */
    uint64_t began;
    const struct sim_process *process; /* the server's, at that time */
    int64_t floor;   /* the newest revision that any client had seen by then */
    unsigned format; /* the data format at that time */
    bool is_over;
    enum code code;
    char message[512];

    /* The rest is private. */
    const ProtobufCMethodDescriptor *method;
    struct connection *connection;
    int32_t stream;
    bool is_stream, was_sent, has_status;
    struct buffer out, in;
    size_t out_at, in_at;
};

void grpc_begin(struct call *c, const char *method, const void *request);
/* For streams: another request, and the next response.  NULL: the call is over. */
void grpc_send(struct call *c, const void *request);
void *grpc_next(struct call *c);
/* False: the call is still running at that time. */
bool grpc_wait(struct call *c, uint64_t until);
/* Cancels the call if it is still running.  Returns a unary call's response, or NULL. */
void *grpc_end(struct call *c);

/* Did the call fail with this text in its message? */
bool call_says(const struct call *c, const char *text);
/* True if the call failed, and has certainly changed nothing. */
bool call_was_refused(const struct call *c);

static inline ProtobufCBinaryData
bytes_of(const char *text)
{
    return (ProtobufCBinaryData){strlen(text), (uint8_t *)(uintptr_t)text};
}

/* protobuf-c does not change a request, but its fields lack const. */
static inline char *
field_of(const char *text)
{
    return (char *)(uintptr_t)text;
}

/* describe.c: adds a message to the timeline. */
void describe(const char *name, const char *verb, const ProtobufCMessage *m);

#endif
