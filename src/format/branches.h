/*
 * branches.h - the objects that describe branches: `branches/latest`, `inherits` and
 * `endpoints`.
 *
 * All are text records (format/text.h).  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_BRANCHES_H
#define FORMAT_BRANCHES_H

#include "format/objects.h"

#define BRANCHES_PREFIX "branches/"
#define REGISTRY_KEY BRANCHES_PREFIX "latest"
#define INHERITS_KEY "inherits"
#define ALIAS_KEY "alias" /* links a branch and the prefix that stands for it */
#define ENDPOINTS_KEY "endpoints"
#define BRANCH_OBJECT_MAX (4u << 20)

#define BRANCH_MAIN "main"
#define BRANCH_WORD_BYTES 64 /* one part of a name, with its NUL */
#define REGISTRY_LINES_MAX 5000u

/*
 * All branches lie side by side below main, in "branches/PARENT-ID/", so that keys do not
 * grow with the depth.  An id is random and used once.  Main has id 0.
 */
struct branch_folder {
    uint64_t parent, id;
};
#define BRANCH_FOLDER_BYTES (sizeof BRANCHES_PREFIX + 16 + 1 + 16 + 1)
void branch_folder_key(char key[BRANCH_FOLDER_BYTES], struct branch_folder folder);
/* True if the key is a folder's name, alone or followed by a slash and more. */
bool branch_folder_parse(struct t4_slice key, struct branch_folder *out);
/* Returns the key without the folder of a branch. */
struct t4_slice branch_relative_key(struct t4_slice key);
/*
 * A listing of a bucket also shows the stores below its prefix.  Returns the length of such
 * a store's prefix in the key, with its slash, or 0 for a key of our own or of a branch.
 */
size_t nested_store_prefix(struct t4_slice key);

/* --- the registry: the children of one database ------------------------------------- */

enum branch_state {
    BRANCH_MAKING, /* a hold, which a fork turns into a branch */
    BRANCH_READY,
    BRANCH_PROMOTED, /* ready, and it replaces this database */
    BRANCH_REMOVING,
    BRANCH_KEPT /* not a child: this database's own first checkpoint */
};

struct branch_line {
    char name[BRANCH_WORD_BYTES]; /* empty for MAKING and KEPT */
    uint64_t id;
    enum branch_state state;
    /* If READY or KEPT: it only keeps the files of a branch in another store. */
    bool is_outside;
    bool may_be_outside;               /* if READY: the two-step form has forked it */
    int64_t revision;                  /* of the fork */
    uint64_t created_ms, until_ms;     /* until 0: forever */
    struct checkpoint_name checkpoint; /* whose files it needs; index 0: none */
};

struct registry {
    uint64_t counter; /* 0: the object does not exist */
    uint8_t put_id[PUT_ID_BYTES];
    struct branch_line *line;
    size_t n;
};

static inline bool
branch_is_ready(const struct branch_line *line)
{
    return line->state == BRANCH_READY || line->state == BRANCH_PROMOTED;
}

void registry_encode(struct buffer *out, const struct registry *r);
/* Replaces *r, which starts as zeros.  Returns OK, CORRUPT or UNSUPPORTED. */
t4_status registry_decode(struct t4_slice text, struct registry *r);
void registry_free(struct registry *r);
/* These return NULL if there is no such line. */
struct branch_line *registry_find(const struct registry *r, uint64_t id);
struct branch_line *registry_find_name(const struct registry *r, struct t4_slice name);
struct branch_line *registry_kept_line(const struct registry *r);
void registry_add(struct registry *r, const struct branch_line *line);
void registry_remove(struct registry *r, struct branch_line *line);
/* Lists the children's names for a message, cut to fit.  Returns their number. */
size_t registry_names(const struct registry *r, char *out, size_t size);

/* --- hosting: a server that serves other databases beside its own -------------------- */

/* Ends the address in the lock.  Older releases just print it. */
#define HOSTED_SUFFIX " (hosted)"
/* As the lock's claimant: asks a hosted holder to release it. */
#define HANDOVER_CLAIMANT (UINT64_MAX - 1)
/* True if a host holds the lock now. */
bool lock_is_hosted(const struct lock_object *l);
/* The address of a node that begins with an empty directory, and uploads before it answers. */
#define TEMPORARY_HOLDER "a t4 branch or t4 restore command (temporary)"
/* True if such a node has taken the lock, but has not yet replaced the rule LOCAL. */
bool lock_is_half_taken(const struct lock_object *l);

#define HOSTED_NAME_BYTES 256
#define HOSTED_LIST_BYTES 2048

/* One line of `endpoints`. */
struct hosted_branch {
    char *name; /* as the server's clients select it */
    struct branch_folder folder;
    uint64_t until_ms;                /* a copy from the registry */
    char *listen, *certificate_names; /* separated by commas; may be empty */
};

struct hosted_list {
    struct hosted_branch *line;
    size_t n;
};

void hosted_branch_copy(struct hosted_branch *to, const struct hosted_branch *from);
void hosted_branch_free(struct hosted_branch *b);
void hosted_list_encode(struct buffer *out, const struct hosted_list *l);
/* Replaces *l, which starts as zeros.  Returns OK, CORRUPT or UNSUPPORTED. */
t4_status hosted_list_decode(struct t4_slice text, struct hosted_list *l);
void hosted_list_free(struct hosted_list *l);
struct hosted_branch *hosted_list_find(const struct hosted_list *l, uint64_t id);
void hosted_list_add(struct hosted_list *l, const struct hosted_branch *b); /* a copy */
/* Returns false if there was no such line. */
bool hosted_list_remove(struct hosted_list *l, uint64_t id);

/* --- the trail: the registries that listed a hosted branch -------------------------- */

/* A trail is a buffer of these, one for each fork from the server's database on. */
struct trail_step {
    struct branch_folder owner; /* of the registry */
    uint64_t counter, child;    /* that version of it had a line with this id */
};

void trail_encode(struct buffer *out, const struct buffer *trail);
/* Replaces *trail.  Returns OK, CORRUPT or UNSUPPORTED. */
t4_status trail_decode(struct t4_slice text, struct buffer *trail);

/* --- the ancestry: where a branch's files lie --------------------------------------- */

/* One fork on the path from main.  Files up to `term` were written before it. */
struct ancestry_step {
    char name[BRANCH_WORD_BYTES];
    uint64_t id, term;
};

struct ancestry {
    struct ancestry_step *step; /* the last one is the branch itself */
    size_t n;                   /* 0: main */
    char *name;                 /* the full name */
    char *parent_url;           /* only in the store of an outside branch */
};

/* Encodes the ancestry of a child of `parent`. */
void ancestry_encode(struct buffer *out, const struct ancestry *parent,
                     const struct ancestry_step *child);
/* Encodes an ancestry that has a parent_url. */
void ancestry_encode_outside(struct buffer *out, const struct ancestry *a);
t4_status ancestry_decode(struct t4_slice text, struct ancestry *a);
void ancestry_free(struct ancestry *a);
/* The database that wrote the files of this term. */
struct branch_folder ancestry_owner(const struct ancestry *a, uint64_t term);

/* The id of the branch itself; 0 for main. */
static inline uint64_t
ancestry_id(const struct ancestry *a)
{
    return a->n > 0 ? a->step[a->n - 1].id : 0;
}

/* The highest term of an inherited file; 0 for main. */
static inline uint64_t
ancestry_inherited(const struct ancestry *a)
{
    return a->n > 0 ? a->step[a->n - 1].term : 0;
}

#endif
