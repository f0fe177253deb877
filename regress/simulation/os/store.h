/*
 * store.h - an object store in memory, with the scheme sim, that all machines share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_STORE_H
#define SIMULATION_STORE_H

#include "os/kernel.h"
#include "t4_plugin.h"

t4_plugin_entry_fn store_plugin_entry;

/* What kind of store it is.  Set it before the first request. */
struct store_settings {
    /* No fault affects this machine, and its clock is the store's. */
    const struct machine *neighbor;
    uint64_t latency_ns;     /* of a request, at most */
    bool tags_by_content;    /* as in S3: equal bytes have equal tags */
    bool one_write_a_second; /* to each object, as in Google's store */
};

extern struct store_settings store_settings;

struct store_fault {
    const struct machine *machine; /* NULL: all */
    const char *part;              /* only keys that contain this; NULL: all */
    uint64_t latency_ns;
    bool hangs;      /* requests wait until the fault ends, and then run */
    unsigned denied; /* has the bit 1 << T4_REQUEST_* for each such kind of request */
    /* Objects from before then, of at least that size, are listed but cannot be read. */
    uint64_t archived_before;
    size_t archived_bytes;
    /* Percentages of the requests. */
    unsigned throttled;
    unsigned failed;    /* without an effect */
    unsigned lost;      /* only the answer is lost */
    unsigned late;      /* a write fails, but takes effect seconds later */
    unsigned shortened; /* a listing ends early, and seems complete */
    unsigned missed;    /* a read finds no object */
    bool hides;         /* listings leave the keys out */
    unsigned fatal;     /* the sender of a write is killed before it has the answer */
    struct store_fault *next;
};

/* The fault must stay valid until it is removed. */
void store_add_fault(struct store_fault *f);
void store_remove_fault(const struct store_fault *f);
/* For partitions: the machine's requests hang.  Calls nest. */
void store_cut_off(const struct machine *m, bool is_cut);
/* The run fails if that machine sends a put or a deletion that is not below this URL. */
void store_confine(const struct machine *m, const char *url);
/* True if no fault affects that machine now. */
bool store_is_well(const struct machine *m);
/* The most that faults now add to the time of one request. */
uint64_t store_lag_ns(const struct machine *m);
/* True if none has since then, and no late write of it has been on its way. */
bool store_has_been_well(const struct machine *m, uint64_t since);
void store_await_late_writes(const struct machine *m);

/* The nth object below a URL: its key without that prefix, or NULL after the last. */
const char *store_key_below(const char *url, size_t nth, uint64_t *written_at);

/* These take the URL of an object, or a prefix that ends with a slash. */
void store_lose(const char *url);
struct store_image *store_copy(const char *url);
/* Once for each image.  Objects that it lacks are removed.  False: nothing had changed. */
bool store_set_back(struct store_image *image);
/* The same, but it only writes the image's objects, whether or not they have changed. */
void store_put_back(struct store_image *image);
void store_free_image(struct store_image *image);
/* Flips a bit of the object, or cuts it short. */
void store_damage(const char *url);
/* Leaves it as a power cut may: zeros, empty or cut short.  It may keep its tag. */
void store_wreck(const char *url);
/* When did a request last write the object?  0: it is missing. */
uint64_t store_written_at(const char *url);

/* Sees each object that is stored.  The key begins with the bucket.  It must not wait. */
extern void (*store_observer)(const char *key, struct t4_slice body);

/* Closes after each change below `url`, except those of probes.  Writes there then wait. */
struct store_gate {
    const char *url;
    struct machine *reader; /* its requests take no time, and no fault affects them */
    uint64_t read_pages;    /* by the reader: 4 KiB, or a request */
    bool is_closed;
    struct waiters closed;
    bool is_removal;
    char key[256]; /* that was put, or the first that was removed */
};

extern struct store_gate *store_gate;

/* Runs `spring` in the task of each such request.  It may end the process. */
struct store_trap {
    uint32_t kind; /* T4_REQUEST_* */
    const char *part;
    bool
        is_after; /* after the request has taken effect, or else while it is on its way */
    void (*spring)(void);
};

extern const struct store_trap *store_trap;

#endif
