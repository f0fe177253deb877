/*
 * xml.h - reads the XML documents of the S3 protocol (private to the plugin).
 *
 * The limits of xml_walk() apply.  Any thread, after xml_init().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef S3_XML_H
#define S3_XML_H

#include "text.h"
#include "xml_common/xml_walk.h"

/* The content of an error document; "" for missing parts. */
struct xml_error {
    char code[64];
    char message[512];
    char region[64];
};
/* Returns false if it is not such a document. */
bool xml_error(struct t4_slice document, struct xml_error *out);

#define XML_LIST_MOST 10000u /* objects in one page */
struct xml_object {
    size_t key, key_length; /* in xml_list.keys; decoded */
    uint64_t length;
    int64_t modified_ms;
    char tag[T4_TAG_MAX + 1];
};
struct xml_list {
    struct xml_object *object;
    size_t n, room;
    struct http_bytes keys;
    bool truncated;
    struct http_bytes token; /* for the next page */
};
/* T4_OK; CORRUPT: not a listing, or too large; NOMEM.  The caller must free *out. */
t4_status xml_list(struct t4_slice document, struct xml_list *out);
void xml_list_free(struct xml_list *l);

/* The answer to DeleteObjects: how many keys were not removed, and the first of them. */
struct xml_removed {
    size_t failed;
    char key[1025];
    struct xml_error error;
};
bool xml_removed(struct t4_slice document, struct xml_removed *out);

/* One text of a document, by its path, such as "Error/Code". */
struct xml_want {
    const char *path;
    char *out;
    size_t room;
    bool found;
};
/* Returns false if the document is malformed, or a text does not fit. */
bool xml_texts(struct t4_slice document, struct xml_want *want, size_t n);

/* Adds `data` with XML's special characters escaped; false: XML cannot represent it. */
bool xml_escape(struct http_bytes *out, struct t4_slice data);

#endif
