/*
 * follower.c - decides which databases a round visits.  See follower.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/follower_int.h"

#define MEMORY_BYTES ((uint64_t)64 << 20) /* for the log, and as much for files */
#define BRANCHES_NS (2 * SECOND) /* of each round, so that they do not hold up main */
#define RESTING_NS (10 * SECOND) /* between glances at a branch without a server */
#define PAUSED_NS (100 * MILLISECOND)  /* replaces BRANCHES_NS while main's writes wait */
#define DORMANT_CHECK_NS (10 * MINUTE) /* replaces CHECK_NS for a dormant branch */

static struct followed *
add(struct follower *f, struct branch_folder folder, uint64_t fresh_ns)
{
    struct followed *b = mem_zalloc(sizeof *b);

    b->image.folder = folder;
    b->fresh_ns = fresh_ns;
    f->at = mem_realloc(f->at, (f->n + 1) * sizeof(struct followed *));
    return f->at[f->n++] = b;
}

static void
followed_free(struct followed *b)
{
    buffer_free(&b->image.registry);
    buffer_free(&b->manifest_object.text);
    buffer_free(&b->registry_object.text);
    registry_free(&b->registry);
    registry_free(&b->stored_registry);
    registry_free(&b->ready_registry);
    mem_free(b);
}

static struct object_store *
own_view(struct object_store *s)
{
    struct object_store *view = object_view(s, (struct branch_folder){0});

    object_cancel_alone(view);
    return view;
}

struct follower *
follower_new(const struct follower_options *options)
{
    struct follower *f = mem_zalloc(sizeof *f);
    struct copier_options o = {.source = own_view(options->source),
                               .target = own_view(options->target),
                               .timeout_ns = options->timeout_ns,
                               .memory_bytes = MEMORY_BYTES};

    f->options = *options;
    f->is_root = options->target == objectlog_options(options->site)->store;
    f->options.source = o.source;
    f->options.target = o.target;
    f->log = copier_new(&o);
    f->files = copier_new(&o);
    f->log->max_threads = f->files->max_threads = COPIER_THREADS_MAX;
    o.source = o.target;
    o.target = NULL;
    f->reader = copier_new(&o);
    f->reader->max_threads = 0;
    lazy_init(&f->pruner);
    lazy_start(&f->pruner, "t4-prune", follower_pruning_turn, f);
    lazy_init(&f->thread);
    lazy_start(&f->thread, "t4-copy-files", follower_job_turn, f);
    add(f, (struct branch_folder){0}, 0);
    return f;
}

void
follower_cancel(struct follower *f)
{
    object_cancel(f->options.source);
    object_cancel(f->options.target);
    copier_cancel(f->log);
    copier_cancel(f->files);
    copier_cancel(f->reader);
}

void
follower_free(struct follower *f)
{
    if (f == NULL)
        return;
    follower_cancel(f);
    lazy_destroy(&f->thread);
    lazy_destroy(&f->pruner);
    f->job.state = f->pruning.state = JOB_DONE;
    follower_finish_pruning(f);
    follower_finish_job(f);
    copier_free(f->log);
    copier_free(f->files);
    copier_free(f->reader);
    object_close(f->options.source);
    object_close(f->options.target);
    for (size_t i = 0; i < f->n; i++)
        followed_free(f->at[i]);
    buffer_free(&f->expired);
    mem_free(f->at);
    mem_free(f);
}

/* Makes the list follow the registries.  A new branch had no entries at `before_ns`. */
static void
follow_registries(struct follower *f, uint64_t before_ns)
{
    size_t n = 0;

    for (size_t i = 0; i < f->n; i++)
        f->at[i]->is_listed = i == 0;
    for (size_t i = 0; i < f->n; i++) {
        const struct followed *parent = f->at[i];

        for (size_t k = 0; parent->is_listed && k < parent->ready_registry.n; k++) {
            const struct branch_line *line = &parent->ready_registry.line[k];
            struct followed *child = follower_find(f, line->id);

            if (line->name[0] == '\0')
                continue;
            if (child == NULL)
                child = add(f, (struct branch_folder){parent->image.folder.id, line->id},
                            before_ns);
            child->is_listed = true;
        }
    }
    for (size_t i = 0; i < f->n; i++)
        if (f->at[i]->is_listed)
            f->at[n++] = f->at[i];
        else
            followed_free(f->at[i]);
    f->n = n;
}

static bool
is_resting(const struct followed *b)
{
    return b->image.folder.id != 0 && b->is_settled &&
           (b->image.lock.released || b->image.lock.move == MOVE_REMOVED);
}

/* The branch that has waited longest, or NULL. */
static struct followed *
next_due(const struct follower *f, uint64_t began_ns)
{
    struct followed *first = NULL;
    uint64_t first_ns = began_ns;

    for (size_t i = 1; i < f->n; i++) {
        struct followed *b = f->at[i];
        uint64_t due_ns =
            b->visited_ns + (is_resting(b) && !f->is_exact ? RESTING_NS : 0);

        if (due_ns < first_ns) {
            first = b;
            first_ns = due_ns;
        }
    }
    return first;
}

static void
visit(struct follower *f, struct followed *b)
{
    uint64_t before_ns = b->fresh_ns;

    b->visited_ns = env_now_ns(f->options.env);
    follower_visit(f, b, &b->failure);
    if (b->ready_registry.counter != b->listed_counter) {
        b->listed_counter = b->ready_registry.counter;
        follow_registries(f, before_ns);
    }
}

/* Its last visit has left nothing to do. */
static bool
needs_only_glance(const struct follower *f, const struct followed *b)
{
    return !f->is_exact && is_resting(b) && b->is_surveyed &&
           b->failure.status == T4_OK && b->fresh_ns >= b->visited_ns &&
           (b->image.lock.move == MOVE_REMOVED ||
            b->image.lock.released_index <= b->image.end.last_index);
}

/* `first` has waited longest. */
static void
glance_at_due(struct follower *f, struct followed *first, uint64_t began_ns)
{
    struct followed *due[COPIER_THREADS_MAX] = {first};
    size_t n = 1;

    for (size_t i = 1; i < f->n && n < COPIER_THREADS_MAX; i++)
        if (f->at[i] != first && needs_only_glance(f, f->at[i]) &&
            f->at[i]->visited_ns + RESTING_NS < began_ns)
            due[n++] = f->at[i];
    follower_glance(f, due, n);
}

/* A glance sees no damage.  One visit in each round does not hold up the others. */
static void
check_one_resting(struct follower *f, uint64_t began_ns)
{
    struct followed *oldest = NULL;

    for (size_t i = 1; i < f->n; i++) {
        struct followed *b = f->at[i];

        if (needs_only_glance(f, b) &&
            b->checked_ns + (followed_is_dormant(b) ? DORMANT_CHECK_NS : CHECK_NS) <=
                began_ns &&
            (oldest == NULL || b->checked_ns < oldest->checked_ns))
            oldest = b;
    }
    if (oldest != NULL)
        visit(f, oldest);
}

/* The time that a round may spend on branches before it goes back to main. */
static uint64_t
time_for_branches(const struct follower *f)
{
    if (f->options.wake == NULL || (f->is_exact && !f->is_root))
        return UINT64_MAX;
    return f->is_exact ? PAUSED_NS : BRANCHES_NS;
}

static t4_status
sum_up(const struct follower *f, struct follower_progress *out, struct error *error)
{
    const struct followed *top = f->at[0];
    t4_status status = T4_OK;

    *out = (struct follower_progress){.fresh_ns = top->fresh_ns,
                                      .is_settled = true,
                                      .revision = top->image.revision,
                                      .lock = top->image.lock};
    if (out->revision < top->stored.newest.revision)
        out->revision = top->stored.newest.revision;
    for (size_t i = 0; i < f->n; i++) {
        const struct followed *b = f->at[i];
        /* A resting branch counts from the moment at which its glance was due. */
        uint64_t fresh_ns =
            b->fresh_ns + (is_resting(b) && b->fresh_ns != 0 ? RESTING_NS : 0);

        if (fresh_ns < out->fresh_ns)
            out->fresh_ns = fresh_ns;
        out->is_in_use |= !b->image.lock.released && b->image.lock.move == MOVE_NONE;
        out->registries = 31 * out->registries + b->stored_registry.counter;
        out->manifests = 31 * out->manifests + b->stored.counter;
        out->is_settled &= b->is_settled && b->is_surveyed;
        if (status == T4_OK && b->failure.status != T4_OK)
            status = (*error = b->failure).status;
    }
    return status;
}

t4_status
follower_round(struct follower *f, bool is_exact, struct follower_progress *out,
               struct error *error)
{
    struct env *env = f->options.env;
    struct followed *top = f->at[0], *b;
    uint64_t began_ns;

    for (size_t i = 0; is_exact && !f->is_exact && i < f->n; i++)
        f->at[i]->checked_ns = 0;
    f->is_exact = is_exact;
    follower_finish_pruning(f);
    visit(f, top);
    began_ns = env_now_ns(env);
    if (top->failure.status == T4_OK && (is_exact || began_ns >= f->names_ns)) {
        top->failure.status = follower_copy_bound_names(f, &top->failure);
        if (top->failure.status == T4_OK && f->is_root && !is_exact)
            top->failure.status = follower_copy_endpoints(f, &top->failure);
        f->names_ns = began_ns + RESTING_NS;
    }
    if (is_exact) /* its short time is for the branches alone */
        began_ns = env_now_ns(env);
    /* A file that main lacks must not keep a deleted user alive in a branch. */
    while ((top->failure.status == T4_OK || top->failure.status == T4_E_CORRUPT ||
            (top->is_trusted && top->failure.status == top->files_failure.status)) &&
           env_now_ns(env) - began_ns < time_for_branches(f) &&
           (b = next_due(f, began_ns)) != NULL)
        if (needs_only_glance(f, b)) {
            glance_at_due(f, b, began_ns);
        } else {
            visit(f, b);
            b->active_ns = b->visited_ns;
        }
    if (top->failure.status == T4_OK)
        check_one_resting(f, began_ns);
    for (size_t i = f->n; i-- > 0;) {
        b = f->at[i];
        if (b->failure.status == T4_OK && b->stored.counter > 0)
            b->failure.status = follower_publish_registry(f, b, &b->failure);
    }
    copier_rest(f->log);
    return sum_up(f, out, error);
}
