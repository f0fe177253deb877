/*
 * standby_store.c - verifies every state that a standby's store passes through.
 *
 * After each put or deletion there, the store holds back all others until `t4 verify --deep` has
 * run.  So it sees what a copier would leave if it stopped after that request.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "clients/clients.h"
#include "format/branches.h"
#include "format/objects.h"
#include "os/store.h"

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
            strcmp(state, "removed") != 0 && (id == NULL || strstr(id, own_id) != NULL)) {
            inspect(WORDS("verify", "--deep", store, text_of("--branch=%s", name)));
            sim_count("verified states of a standby's branch");
        }
}

static void
verify_state(void)
{
    const char *store = "--object-store=" STANDBY_URL OWN_PATH;
    const char *branch = strstr(gate.key, BRANCHES_PREFIX);
    bool affects_all = gate.is_removal || strstr(gate.key, "branches/latest") != NULL;
    static bool has_begun;

    if (!(has_begun |= store_written_at(STANDBY_URL OWN_PATH "/" MANIFEST_KEY) != 0))
        return;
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
