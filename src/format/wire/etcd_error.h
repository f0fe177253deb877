/*
 * etcd_error.h - the errors that clients see, listed once in etcd_errors.tbl.
 *
 * Clients recognise errors by the exact text, so texts and codes are those of etcd 3.7.
 * Zero means success.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WIRE_ETCD_ERROR_H
#define WIRE_ETCD_ERROR_H

#include "base/error.h"

enum etcd_error {
    ETCD_OK = 0,
#define ETCD_ERROR(id, code, text) ETCD_##id,
#include "format/wire/etcd_errors.tbl"
#undef ETCD_ERROR
    ETCD_ERROR_COUNT
};

int etcd_error_code(enum etcd_error e);         /* gRPC status code, 0 for ETCD_OK */
const char *etcd_error_text(enum etcd_error e); /* "etcdserver: ..."; "" for ETCD_OK */
/*
 * Does a server's message report this error of etcd's?  Its protocol has no finer code than the
 * text, which therefore never changes.  Only its prefix does, as in a cancelled watch.
 */
bool etcd_error_in(const char *message, enum etcd_error e);
/*
 * The error for a read that ended with this status of the storage engine; NOTFOUND is OK.
 */
enum etcd_error etcd_read_error(t4_status status);

#endif
