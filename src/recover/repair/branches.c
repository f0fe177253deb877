/*
 * branches.c - repairs the registry and the children's `inherits`, each from the other.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/usage/workers.h"
#include "plugin/object/parent.h"
#include "recover/repair/repair_int.h"

struct parent {
    struct repair *r;
    const struct ancestry *ancestry;
    struct registry *registry;
    bool is_trusted, is_changed;
    struct buffer checkpoints; /* struct found_checkpoint, once one is needed */
    struct buffer children;    /* struct child */
};

struct child {
    struct branch_folder folder;
    struct stored inherits;
    char name[BRANCH_WORD_BYTES]; /* if that object is intact */
    struct error error;
};

/* A reseeded branch inherits no file, and its log begins at a multiple of 2^32. */
static bool
is_reseeded(const struct found_checkpoint *c)
{
    return c->object.place.next_slot > UINT32_MAX;
}

/* A fork keeps its first checkpoint for ever.  Index 0: it is lost.  If reseeded, any will do. */
static t4_status
find_first(struct repair *branch, struct found_checkpoint *out, struct error *error)
{
    const struct found_checkpoint *c;
    struct buffer all = {0};
    t4_status status = survey_checkpoints(branch, &all, error);

    memset(out, 0, sizeof *out);
    EACH (c, all)
        if (c->object.place.next_slot == 0 || is_reseeded(c))
            *out = *c;
    buffer_free(&all);
    return status;
}

static bool
has_run(const struct buffer *runs, const struct checkpoint_run *run)
{
    const struct checkpoint_run *p;

    EACH (p, *runs)
        if (p->term == run->term && p->index == run->index &&
            memcmp(p->sha256, run->sha256, HASH_BYTES) == 0)
            return true;
    return false;
}

/* The newest checkpoint before the fork, among those with the most of the branch's runs. */
static t4_status
find_base(struct parent *p, const struct checkpoint_object *first,
          struct checkpoint_name *out, struct error *error)
{
    t4_status status =
        p->checkpoints.len > 0 ? T4_OK : survey_checkpoints(p->r, &p->checkpoints, error);
    const struct found_checkpoint *c;
    struct buffer inherited = {0};
    size_t most = 0;

    for (uint32_t i = 0; i < first->n_runs; i++)
        if (first->run[i].term < first->term)
            buffer_append(&inherited, &first->run[i], sizeof first->run[i]);
    EACH (c, p->checkpoints) {
        size_t shared = 0;

        for (uint32_t i = 0; i < c->object.n_runs; i++)
            shared += has_run(&inherited, &c->object.run[i]);
        if (c->name.index < first->index && shared >= most) {
            most = shared;
            *out = c->name;
        }
    }
    /* With such a line, garbage collection would delete files of the branch. */
    if (status == T4_OK && most < inherited.len / sizeof first->run[0])
        status = error_set(error, T4_E_CORRUPT,
                           "the checkpoint that branch %016" PRIx64
                           " was forked from is lost too",
                           first->lineage);
    buffer_free(&inherited);
    return status;
}

static enum branch_state
state_of(const struct parent *p, const struct repair *child, const char *name)
{
    const char *promoted = p->r->lock.moved, *slash = strrchr(promoted, '/');

    if (child->lock.move == MOVE_REMOVED)
        return BRANCH_REMOVING;
    return p->r->lock.move == MOVE_PROMOTED &&
                   strcmp(slash != NULL ? slash + 1 : promoted, name) == 0
               ? BRANCH_PROMOTED
               : BRANCH_READY;
}

/* The fork of an outside branch marks the folder too. */
static t4_status
is_marked_outside(struct repair *child, bool *is_outside, struct error *error)
{
    struct registry own = {0};
    struct stored at;
    t4_status status = repair_read(child, REGISTRY_KEY, BRANCH_OBJECT_MAX, &at, error);

    *is_outside = registry_decode(buffer_slice(&child->text), &own) == T4_OK &&
                  registry_kept_line(&own) != NULL &&
                  registry_kept_line(&own)->is_outside;
    registry_free(&own);
    return status;
}

static t4_status
add_line(struct parent *p, struct repair *child, const char *name, struct error *error)
{
    struct branch_line line = {.id = object_folder(child->store).id}, *hold;
    struct found_checkpoint first;
    t4_status status = repair_read_roots(child, error);
    bool is_served = child->lock.counter > 1;

    if (status == T4_OK)
        status = is_marked_outside(child, &line.is_outside, error);
    /* Its server leaves no trace here.  A hold means that its fork is still at work. */
    is_served |= line.is_outside && registry_find(p->registry, line.id) == NULL;
    is_served &= child->lock.move != MOVE_REMOVED;
    /* An unfinished fork or unfork leaves a folder too. */
    if (status != T4_OK || (p->is_trusted && !is_served))
        return status;
    status = find_first(child, &first, error);
    if (status == T4_OK && first.name.index == 0 && is_served)
        status = error_set(error, T4_E_CORRUPT, "the first checkpoint of %s is lost too",
                           object_url(child->store));
    if (status != T4_OK || first.name.index == 0)
        return status;
    if (name == NULL || registry_find_name(p->registry, slice_str(name)) != NULL)
        snprintf(line.name, sizeof line.name, "found-%016" PRIx64, line.id);
    else
        snprintf(line.name, sizeof line.name, "%s", name);
    line.state = state_of(p, child, line.name);
    line.revision = first.name.revision;
    line.created_ms = first.name.time_ms;
    if (!is_reseeded(&first))
        status = find_base(p, &first.object, &line.checkpoint, error);
    if (status != T4_OK)
        return status == T4_E_CORRUPT && line.state == BRANCH_REMOVING ? T4_OK : status;
    if ((hold = registry_find(p->registry, line.id)) != NULL)
        registry_remove(p->registry, hold);
    registry_add(p->registry, &line);
    p->is_changed = true;
    if (branch_is_ready(&line))
        repair_tell(p->r, REPAIR_NOTE, "found the %sbranch %s; it will not expire",
                    line.is_outside ? "outside " : "", line.name);
    return T4_OK;
}

static t4_status
write_inherits(struct parent *p, struct repair *child, const struct branch_line *line,
               const struct stored *at, struct error *error)
{
    struct ancestry_step step = {.id = line->id};
    struct found_checkpoint first;
    t4_status status = find_first(child, &first, error);

    if (status != T4_OK ||
        first.name.index == 0) /* the branch's own turn names the loss */
        return status;
    memcpy(step.name, line->name, sizeof step.name);
    step.term = is_reseeded(&first) ? p->ancestry->n + 1 : first.name.term - 1;
    ancestry_encode(&child->text, p->ancestry, &step);
    return repair_write(child, at, buffer_slice(&child->text),
                        "made anew from the registry and the first checkpoint", error);
}

static void
read_child(void *parent, size_t i)
{
    const struct parent *p = parent;
    struct child *c = (struct child *)(void *)p->children.data + i;
    struct repair *r = repair_new(p->r->run, p->r->store, c->folder);
    struct ancestry a = {};

    if (repair_read(r, INHERITS_KEY, BRANCH_OBJECT_MAX, &c->inherits, &c->error) ==
            T4_OK &&
        repair_judge(r, &c->inherits, ancestry_decode(buffer_slice(&r->text), &a),
                     &c->error) == T4_OK) {
        c->error.status = T4_OK;
        if (c->inherits.state == STORED_INTACT)
            snprintf(c->name, sizeof c->name, "%s", a.step[a.n - 1].name);
    }
    ancestry_free(&a);
    repair_free(r);
}

static t4_status
check_child(struct parent *p, const struct child *c, struct error *error)
{
    struct repair *child = repair_new(p->r->run, p->r->store, c->folder);
    const struct branch_line *line = registry_find(p->registry, c->folder.id);
    bool is_intact = c->inherits.state == STORED_INTACT;
    t4_status status = c->error.status != T4_OK ? (*error = c->error).status : T4_OK;

    if (status == T4_OK && (line == NULL || line->state == BRANCH_MAKING))
        status = add_line(p, child, is_intact ? c->name : NULL, error);
    line = registry_find(p->registry, c->folder.id);
    if (status == T4_OK && !is_intact && line != NULL && branch_is_ready(line))
        status = write_inherits(p, child, line, &c->inherits, error);
    repair_free(child);
    return status;
}

static t4_status
keep_first(struct parent *p, uint64_t id, struct error *error)
{
    struct found_checkpoint first;
    t4_status status = find_first(p->r, &first, error);

    if (first.name.index != 0 && !is_reseeded(&first))
        registry_add(p->registry, &(struct branch_line){.id = id,
                                                        .state = BRANCH_KEPT,
                                                        .revision = first.name.revision,
                                                        .created_ms = first.name.time_ms,
                                                        .checkpoint = first.name});
    p->is_changed = true;
    return status;
}

t4_status
repair_registry(struct repair *r, const struct buffer *folders, struct registry *out,
                struct error *error)
{
    struct parent p = {.r = r, .registry = out};
    uint64_t id = object_folder(r->store).id;
    struct env *env = r->options->env;
    const struct object_parent *outside = NULL;
    const struct branch_folder *folder;
    const struct child *child;
    struct stored at;
    t4_status status = repair_read(r, REGISTRY_KEY, BRANCH_OBJECT_MAX, &at, error);

    if (status == T4_OK)
        status =
            repair_judge(r, &at, registry_decode(buffer_slice(&r->text), out), error);
    if (status == T4_OK)
        status = object_ancestry(objectlog_options(r->log)->store, &p.ancestry, error);
    if (at.state != STORED_INTACT)
        registry_free(out);
    p.is_trusted = at.state == STORED_INTACT && !r->force;
    p.is_changed = !p.is_trusted && (at.state != STORED_MISSING || folders->len > 0);
    if (status == T4_OK && id == 0 && at.state != STORED_INTACT)
        status = object_find_parent(r->store, NULL, &outside, error);
    if (status == T4_OK && (id != 0 || outside != NULL) && at.state != STORED_INTACT)
        status =
            keep_first(&p, outside != NULL ? ancestry_id(&outside->ancestry) : id, error);
    EACH (folder, *folders)
        if (status == T4_OK && folder->parent == id)
            buffer_append(&p.children, &(struct child){.folder = *folder}, sizeof *child);
    workers_each("t4-repair", r->is_hosted ? repair_requests(r) : repair_at_once(),
                 p.children.len / sizeof *child, read_child, &p);
    EACH (child, p.children)
        if (status == T4_OK)
            status = check_child(&p, child, error);
    buffer_free(&p.children);
    buffer_free(&p.checkpoints);
    if (status != T4_OK || !p.is_changed)
        return status;
    out->counter = repair_counter(r, out->counter);
    env->random(env->state, out->put_id, sizeof out->put_id);
    registry_encode(&r->text, out);
    return repair_write(r, &at, buffer_slice(&r->text),
                        "made anew from the folders of the branches", error);
}
