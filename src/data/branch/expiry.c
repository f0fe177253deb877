/*
 * expiry.c - decides which holds and branches have had their time.
 *
 * The wall clock must be past the line's end, and the line's measured age must have reached
 * its lifetime (I8).  So it does no harm if the clock is wrong now, or was at the fork.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "base/memory.h"
#include "data/branch/branch_int.h"
#include "log/objectlog/ages.h"

#define LATE_MS 60000u /* a shorter delay is not worth a warning */

static bool
expires(const struct branch_line *line)
{
    return line->state == BRANCH_MAKING ||
           (line->state == BRANCH_READY && line->until_ms != 0);
}

t4_status
database_find_expired(struct database *d, const struct registry *r,
                      struct registry *expired, struct error *error)
{
    struct age *ages = mem_zalloc((r->n + 1) * sizeof *ages);
    uint64_t now = branch_now_ms(d->options);
    const char *late = NULL;
    size_t n = 0;
    t4_status status;

    /* A branch has the id of the hold that made it, but must not get that hold's age. */
    for (size_t i = 0; i < r->n; i++)
        if (expires(&r->line[i]))
            ages[n++].id = r->line[i].id + r->line[i].until_ms;
    status = ages_measure(d->log, AGES_OF_BRANCHES, ages, n, error);
    n = 0;
    for (size_t i = 0; i < r->n; i++) {
        const struct branch_line *line = &r->line[i];
        uint64_t reached_ms;

        if (!expires(line))
            continue;
        reached_ms = line->created_ms + ages[n++].ms;
        if (line->until_ms > now)
            continue;
        if (reached_ms >= line->until_ms)
            registry_add(expired, line);
        else if (line->state == BRANCH_READY && reached_ms + LATE_MS < line->until_ms)
            late = line->name;
    }
    if (late != NULL && status == T4_OK)
        LOG_WARN("keeping a branch for now: only this machine's clock says that it has "
                 "expired",
                 "branch", late, "hint",
                 "check the clock; t4 branch unfork removes the branch at once", NULL);
    mem_free(ages);
    return status == T4_E_NOSPACE ? T4_OK : status; /* removal is what makes room */
}

t4_status
database_expiry(struct database *d, uint64_t *until_ms, struct error *error)
{
    struct branch_options anywhere = *d->options;
    struct database parent = {0}, again = {0};
    struct branch_line line;
    t4_status status;

    *until_ms = 0;
    if (object_folder(d->store).id == 0)
        return T4_OK;
    anywhere.confined = false;
    status = database_find_pair(&anywhere, d->name, &parent, &line, &again, error);
    if (status == T4_OK && line.state == BRANCH_READY)
        *until_ms = line.until_ms;
    database_close(&again);
    database_close(&parent);
    return status;
}
