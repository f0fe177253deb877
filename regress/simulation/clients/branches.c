/*
 * branches.c - resets live branches, and lets them replace their parents, while clients use both.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "clients/guests.h"
#include "os/store.h"

#define BRANCHES_MOST 6           /* the disks are small */
#define PROMOTION_NS (2 * MINUTE) /* without a fault */

static struct guest *
take_branch(void)
{
    unsigned first = n_guests > 0 ? (unsigned)sim_below(n_guests) : 0;

    for (unsigned i = 0; i < n_guests; i++) {
        struct guest *g = &guests[(first + i) % n_guests];

        if (g->branch[0] != '\0' && !g->is_taken && world.keeper == NULL &&
            guest_has_been(g, SERVED, SIM_NEVER)) {
            g->is_taken = true;
            return g;
        }
    }
    return NULL;
}

/* Not in a fleet, where the command would keep the administrator from dropping a tenant. */
static bool
prefers_command(void)
{
    return world.has_bucket && !world.is_fleet && sim_percent(40);
}

/* --- reset --------------------------------------------------------------------------- */

/* False: it may still happen. */
static bool
reset(struct guest *g)
{
    T4__V1__ResetRequest q = T4__V1__RESET_REQUEST__INIT;
    struct call c = {client_server(), .patience_ns = MINUTE};

    q.branch = g->branch;
    if (prefers_command())
        return command_finish(workstation(),
                              WORDS("branch", "reset", g->branch, world.store_flag))
                   ->exit_status == 0;
    return guest_ask_main(g, &c, "Branch/Reset", &q) != NULL;
}

bool
reset_branch(void)
{
    struct guest *g = take_branch();
    uint64_t began = sim_now();
    bool is_done;

    if (g == NULL)
        return false;
    sim_note("a reset of %s begins", g->branch);
    g->reset_until = SIM_NEVER;
    if ((is_done = reset(g)))
        guest_note_reset(g, began);
    else
        do /* a server that is frozen or cut off may still pass the request on */
            sim_sleep(10 * SECOND);
        while (trouble_since(TROUBLE_SILENCE, sim_now() - 2 * SECOND) &&
               sim_now() < began + 5 * MINUTE);
    sim_note("the reset of %s has %s", g->branch, is_done ? "succeeded" : "failed");
    g->reset_until = sim_now();
    g->is_taken = false;
    return is_done;
}

/* --- promote ------------------------------------------------------------------------- */

/* True: the parent goes on. */
static bool
begin_and_abort(const struct guest *g)
{
    if (command_run_roughly(workstation(),
                            WORDS("branch", "promote", g->branch, world.store_flag))
            ->exit_status == 0)
        return false;
    store_await_late_writes(workstation());
    return command_finish(workstation(), WORDS("branch", "promote", g->branch,
                                               world.store_flag, "--abort"))
               ->exit_status == 0;
}

static void
promote(struct guest *g)
{
    T4__V1__PromoteRequest q = T4__V1__PROMOTE_REQUEST__INIT;

    q.branch = g->branch;
    for (uint64_t began = sim_now();; nap(500, 3000)) {
        struct call c = {client_server(), .patience_ns = MINUTE};

        if (prefers_command() &&
            command_run_roughly(workstation(),
                                WORDS("branch", "promote", g->branch, world.store_flag))
                    ->exit_status == 0)
            return;
        if (ask(&c, "Branch/Promote", &q) != NULL)
            return;
        sim_note("%s: %s", c.name, c.message);
        if (sim_now() > began + PROMOTION_NS &&
            (!trouble_since(TROUBLE_ANY, sim_now() - PROMOTION_NS) ||
             sim_now() > began + COMMAND_NS))
            sim_fail("not-repeatable", "%s: %s", c.name, c.message);
    }
}

/* copies.c promotes a branch over main.  A fleet's database cannot be replaced. */
bool
promote_branch(void)
{
    struct guest *parent =
        world.is_fleet || n_guests >= BRANCHES_MOST ? NULL : take_branch();
    struct guest *g = parent != NULL ? guest_fork(parent) : NULL;

    if (g != NULL) {
        g->is_taken = true;
        nap(0, 5000);
        sim_note("a promotion of %s begins", g->branch);
        guest_set_standing(parent, CHANGING);
        if (prefers_command() && begin_and_abort(g)) {
            guest_set_standing(parent, SERVED);
            sim_count("aborted promotions");
        } else {
            promote(g);
            guest_note_promotion(g, parent);
        }
        sim_note("the promotion of %s has ended", g->branch);
        g->is_taken = false;
    }
    if (parent != NULL)
        parent->is_taken = false;
    return g != NULL;
}
