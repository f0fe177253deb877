/*
 * standby_store.c - verifies every state that a standby's store passes through.
 *
 * After each put or deletion there, the store holds back all others until `t4 verify --deep` has
 * run.  So it sees what a copier would leave if it stopped after that request.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <sys/param.h>

#include "clients/guests.h"
#include "format/branches.h"
#include "format/objects.h"
#include "os/store.h"

#define BUDGET_PAGES 100000

static struct store_gate gate = {.url = STANDBY_URL "/"};

/* The result is valid until the next call. */
static const char *
inspect(const char *const *words)
{
    static struct buffer said;
    const struct sim_process *p = command_run_on(gate.reader, COMMAND_NS, words);

    buffer_clear(&said);
    buffer_append_slice(&said, buffer_slice(&p->output));
    buffer_append_u8(&said, '\0');
    if (p->exit_status != 0)
        sim_fail("invalid-standby", "after the %s of %s: %s",
                 gate.is_removal ? "removal" : "put", gate.key,
                 process_said(p, "BAD ") ? strstr((const char *)said.data, "BAD ")
                                         : last_output(p));
    return (const char *)said.data;
}

/* `id` NULL: all that the registries list.  They share their parents' files. */
static void
verify_branches(const char *store, const char *id)
{
    const char *at = text_of("%s", inspect(WORDS("branch", "list", "--json", store)));
    char name[64], own_id[17], state[16];

    for (; (at = strstr(at, "{\"name\":")) != NULL; at++)
        if (sscanf(at,
                   "{\"name\":\"%63[^\"]\",\"parent\":\"%*[^\"]\",\"id\":\"%16s"
                   "\",\"state\":\"%15[a-z]",
                   name, own_id, state) == 3 &&
            strcmp(state, "removed") != 0 && strcmp(state, "outside") != 0 &&
            (id == NULL || strstr(id, own_id) != NULL)) {
            inspect(WORDS("verify", "--deep", store, text_of("--branch=%s", name)));
            sim_count("verified states of a standby's branch");
        }
}

/* Of the database that the request was for, below STANDBY_URL. */
static const char *
changed_path(void)
{
    const char *path = gate.key + strlen(STANDBY_URL) - strlen("sim://");
    size_t n = strncmp(path, "/db/", 4) == 0 ? 4 : 1;

    return text_of("%.*s", (int)(n + strcspn(path + n, "/")), path);
}

/* It stays true if the manifest goes again. */
static bool
has_had_manifest(const char *path)
{
    static struct buffer seen;
    const char *url = text_of(STANDBY_URL "%s/" MANIFEST_KEY, path);

    if (seen.len > 0 && memmem(seen.data, seen.len, url, strlen(url)) != NULL)
        return true;
    if (store_written_at(url) == 0)
        return false;
    buffer_append_text(&seen, url);
    return true;
}

/* Its copy may then go too.  After a short listing, the primary may have left its manifest. */
static bool
is_deleted_tenant(const char *path)
{
    EACH_GUEST (g)
        if (strcmp(g->path, path) == 0 &&
            (g->standing == SERVED || g->standing == DETACHED))
            return false;
    return strcmp(path, OWN_PATH) != 0 &&
           (store_written_at(text_of("%s%s/" MANIFEST_KEY, world.fleet_url, path)) == 0 ||
            trouble_since(TROUBLE_LISTING, 0));
}

/*
 * Each verification reads the whole database, so their cost grows with the square of the writes.
 * Each budget that a seed uses up halves the share of the states that are verified.
 */
static bool
is_sampled(void)
{
    uint64_t budgets = gate.read_pages / BUDGET_PAGES;

    return budgets == 0 || sim_below(UINT64_C(1) << MIN(budgets, 16)) == 0;
}

static void
verify_state(void)
{
    const char *path = changed_path();
    const char *store = text_of("--object-store=" STANDBY_URL "%s", path);
    const char *branch = strstr(gate.key, BRANCHES_PREFIX);
    bool affects_all = gate.is_removal || strstr(gate.key, "branches/latest") != NULL;

    if (!has_had_manifest(path) || is_deleted_tenant(path))
        return;
    if (!is_sampled()) {
        sim_count("states of a standby that were not sampled");
        return;
    }
    if (strcmp(path, OWN_PATH) != 0)
        sim_count("verified states of a standby's tenant");
    if (affects_all || branch == NULL)
        inspect(WORDS("verify", "--deep", store));
    if (affects_all || branch != NULL)
        verify_branches(store, affects_all ? NULL : branch);
    sim_count(gate.is_removal ? "verified deletions in a standby"
                              : "verified puts in a standby");
}

void
standby_verify_each_state(void *unused)
{
    (void)unused;
    gate.reader = server_new("auditor")->machine;
    for (store_gate = &gate;; gate.is_closed = false) {
        sim_wait(&gate.closed, SIM_NEVER);
        verify_state();
    }
}
