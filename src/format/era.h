/*
 * era.h - the stored history of a database: the points at which its copies may have parted.
 *
 * Every operation after which two copies can differ begins an *era*, which has a random id.  Two
 * copies share their committed entries as far as they share an era (format/copies.h).
 *
 * The list is one record of space 's', so entries, engines and checkpoints all carry it.  The
 * first entry of each term and of each era writes it, before its other mutations.  The manifest
 * repeats it.  It needs DATA_FORMAT_ERAS.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_ERA_H
#define FORMAT_ERA_H

#include "base/buffer.h"
#include "base/error.h"
#include "format/entry.h"

#define ERAS_KEY "eras"
#define ERAS_MAX 64u /* the oldest one then makes room */
#define ERA_ID_BYTES 16

/* These numbers are stored. */
enum era_cause {
    ERA_FOUNDING = 1, /* the database began in a format that has eras */
    ERA_UPGRADE,      /* it got that format later */
    ERA_ADOPTION,     /* a new process went on with what was stored */
    ERA_RESTORE,      /* in place */
    ERA_LOST_TAIL,    /* a single server or --accept-loss went on without the log's end */
    ERA_ALONE,        /* members or voters went on without silent ones */
    ERA_RECOVERY,     /* t4 recover */
    ERA_UNDROP,       /* its name had been used meanwhile */
    ERA_RESEED,
    ERA_PROMOTION, /* of a standby */
    ERA_BACKUP     /* a backup was restored */
};

/* Sets of causes. */
#define ERA_BIT(cause) (1u << (cause))
#define ERAS_OF_NEW_STORE                                                                \
    (ERA_BIT(ERA_RESEED) | ERA_BIT(ERA_PROMOTION) | ERA_BIT(ERA_BACKUP))
/* These may have given up acknowledged writes. */
#define ERAS_WITH_LOSS                                                                   \
    (ERA_BIT(ERA_LOST_TAIL) | ERA_BIT(ERA_ALONE) | ERA_BIT(ERA_RECOVERY) |               \
     ERA_BIT(ERA_UNDROP) | ERAS_OF_NEW_STORE)

struct era {
    uint8_t id[ERA_ID_BYTES];
    uint64_t after;      /* the last entry before it */
    uint64_t after_term; /* of that entry; 0: unknown */
    /* The era before had committed this much.  The entries up to `after` were kept all the same. */
    uint64_t committed;
    int64_t revision; /* after its first entry */
    uint64_t time_ms;
    enum era_cause cause;
};

struct era_list {
    /* About the newest entry.  No manifest has these. */
    uint64_t term;
    uint64_t writer; /* the directory's incarnation, or its hosts' id; 0: a command */
    uint64_t epoch;  /* of the chain that it was meant for (format/epoch.h) */
    uint32_t n;      /* 0: an older format */
    struct era era[ERAS_MAX];
};

/* Returns NULL for an empty list. */
static inline const struct era *
eras_newest(const struct era_list *l)
{
    return l->n > 0 ? &l->era[l->n - 1] : NULL;
}

/* A part of the newest id, to notice a change.  Only an empty list gives 0. */
uint64_t eras_tag(const struct era_list *l);

/* The list of a new database.  Its ids are random, and make a repeated command write the same. */
void eras_found(struct era_list *l, uint64_t cluster_id, uint64_t lineage,
                int64_t revision, uint64_t time_ms);
/* True if a database with this list must write it.  A lock that was put back may name a lower format. */
static inline bool
eras_are_kept(const struct era_list *l, uint32_t data_format)
{
    return l->n > 0 || data_format >= DATA_FORMAT_ERAS;
}

/* What the writer of an era's first entry knows. */
struct new_era {
    struct era_list *eras; /* as of the entry before it */
    enum era_cause cause;
    uint8_t id[ERA_ID_BYTES]; /* random */
    uint64_t after_term, writer;
    uint64_t
        in_doubt;  /* how many of the entries before it may never have been committed */
    uint64_t slot; /* of the chain's end, or an earlier one */
};
/* Adds the era that this entry begins to era->eras, and returns those. */
const struct era_list *eras_begin_with(const struct new_era *era,
                                       const struct entry *first);
/* Makes it the list as of entry `index`.  Its `term` is then only an upper bound. */
void eras_cut(struct era_list *l, uint64_t index);

/* For messages, such as "a re-seed". */
const char *era_cause_text(enum era_cause cause);

void eras_encode(struct buffer *out, const struct era_list *l);
bool eras_decode(struct t4_slice value, struct era_list *out);
/* Adds the record to an entry whose head counts it. */
void eras_add_to_entry(struct buffer *entry, const struct era_list *l);
/*
 * Call it after entry_decode_head().  If the entry has the record, it reads that into *out, unless
 * that is NULL, and moves *mutations past it.
 */
bool eras_of_entry(struct byte_reader *mutations, struct era_list *out);
/* As entry_data_format(), but it also counts that record. */
uint32_t eras_entry_format(const struct entry *e, struct byte_reader mutations);
/* For a pass over a log, such as wal_replay(): keeps the newest record in the list `eras`. */
t4_status eras_note_entry(void *eras, uint64_t index, struct t4_slice entry,
                          struct error *error);

/* The same list as lines of a text record (format/text.h), without the facts about the newest entry. */
struct text_reader;
void eras_write_lines(struct buffer *out, const struct era_list *l);
void eras_read_lines(struct text_reader *r, struct era_list *out);

#endif
