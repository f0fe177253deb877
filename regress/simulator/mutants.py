#!/usr/bin/env python3
"""mutants.py [--check | NAME...] - the simulators must catch each wrong variant.

A mutant replaces pieces of text in a copy of the sources. The protocol's simulator gets a minute of CPU time
to find one of MUTANTS, without the help of the protocol's own assertions. The simulation of whole servers
gets ten minutes for one of SERVER_MUTANTS; `make check-mutants` tells it how that was built. LIMIT sets other
seconds. --check only verifies that each piece still occurs exactly once.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
SOURCES = {path.name: path for folder in ("src/log/replication", "regress/simulator")
           for path in (ROOT / folder).glob("*.c")}
SIMULATION = "regress/simulation/simulation"  # in the build folder
COMPILE = [*os.environ.get("CC", "cc").split(), "-O2", "-w", "-D_GNU_SOURCE", f"-I{ROOT}/src",
           f"-I{ROOT}/regress/simulator", "-DBASE_ASSERT_H", "-DCHECK(x)=", "-DASSERT(x)="]
BOTH_RULES = "lower(leader_durable(c, &c->set), leader_durable(c, pending_set(c)))"
PRECONDITION = "leader_durable(c, &want.set) < higher(c->base, c->commit)"

# name: (file, correct text, wrong text)
MUTANTS = {
    "commit-with-one-copy": ("leader.c", "lower(index, leader_durable(c, &c->wanted))", "c->synced"),
    "acknowledge-before-sync": ("follower.c", "lower(c->synced, c->matched)", "c->matched"),
    "leader-skips-its-sync": ("leader.c", "names_us(c, s) ? c->synced : 0", "names_us(c, s) ? c->log.last : 0"),
    "only-the-new-rule-counts": ("leader.c", BOTH_RULES, "leader_durable(c, pending_set(c))"),
    "only-the-old-rule-counts": ("leader.c", BOTH_RULES, "leader_durable(c, &c->set)"),
    "change-rule-unprepared": ("members.c", PRECONDITION, "false"),
    "forget-earlier-terms": ("members.c", "higher(c->base, c->commit)", "c->commit"),
    "a-read-settles-a-swap": ("lock.c", "if (c->swap.open && c->swap.refused) {", "if (c->swap.open) {"),
    "unknown-means-failed": ("lock.c", "pause / 2)) send_swap(c);", "pause / 2)) c->swap.open = false;"),
    "refused-means-won": ("lock.c", "l->put_id == c->swap.want.put_id &&", ""),
    "equal-lock-bodies": ("lock.c", "c->swap.want.version++; c->swap.want.put_id = step_random(c);", ""),
    "ignore-the-promise": ("follower.c", "m->term < c->promise", "false"),
    "ignore-the-directory": ("lock.c", "cluster_counts_log(l->set.inc[c->o.node], c->inc)",
                             "l->set.inc[c->o.node] != 0"),
    "an-outsider-campaigns": ("lock.c", "!object && !was_member", "false"),
    "resume-the-old-term": ("lock.c", "if (c->invited == l->term)",
                            "if (own) leader_won(c); else if (c->invited == l->term)"),
    "ignore-a-claim": ("lock.c", "c->lock.claimed || c->o.wants_swap", "c->o.wants_swap"),
    "elect-without-a-witness": ("death.c", "c->death.phase = DEATH_SUSPECTED;", "c->death.phase = DEATH_WITNESSED;"),
    "ignore-a-death": ("lock.c", "|| c->death.phase == DEATH_OUR_TURN", ""),
    "no-fence": ("store.c", "S.fence > s->term", "false"),
    "trust-the-invitation": ("leader.c", "!m->yields || m->end != c->log.last ||", ""),
    "ignore-the-chain": ("follower.c", "c->log = *ev->log;", ""),
    "no-log-matching": ("follower.c", "&& log_term(&c->log, m->prev) == m->prev_term", ""),
    "commit-unmatched-entries": ("follower.c", "lower(index, c->matched)", "lower(index, c->log.last)"),
    "a-stale-sync-counts": ("step.c", "ev->seq >= c->cut_seq &&", ""),
    "follow-past-a-newer-chain": ("follower.c", "ev->writer > c->promise", "false"),
    "ignore-a-foreign-promise": ("leader.c", "c->empty_promise = higher(c->empty_promise, m->term);", ";"),
    "pass-a-promise-unfenced": ("leader.c", "if (c->role == CLUSTER_JOINING) return; c->empty", "c->empty"),
    "ignore-a-hung-disk": ("leader.c", "&& !is_busy", ""),
    "read-before-the-first-commit": ("leader.c", "|| c->commit < c->base", ""),
    "read-without-a-round": ("leader.c", "proof > c->read[i].after", "true"),
    "read-joins-a-running-round": ("leader.c", "{id, c->ids, from}", "{id, c->round ? c->round - 1 : 0, from}"),
    "any-lock-confirms-a-read": ("lock.c", "deposes(c, ev->lock)) { step_follow(c, 0, CLUSTER_MAX); } else if (ev->lock->term == c->term)",
                                 "true)"),
    "believe-the-disk": ("leader.c", "|| names_us(c, &c->set))", "|| true)"),
    "a-clone-counts-as-follower": ("leader.c", "s->inc[i] == c->peer[i].inc ? c->peer[i].match",
                                   "true ? c->peer[i].match"),
    "a-clone-confirms-reads": ("leader.c", "s->inc[i] == c->peer[i].inc ? c->peer[i].seq", "true ? c->peer[i].seq"),
    "a-clone-counts-as-leader": ("leader.c", "names_us(c, s) ? c->synced", "!cluster_set_is_empty(s) ? c->synced"),
    "drop-the-leader-unasked": ("lock.c", "is_member(c) && i != c->o.node", "i != c->o.node"),
    "any-answer-vouches": ("compare.c", "is_vouched |= c->set.inc[i] == p->inc;", "is_vouched = true;"),
    "compare-only-indexes": ("compare.c", "? a->term > term", "? a->last > c->log.last"),
    "adopt-an-unrelated-log": ("compare.c", "if (continues) {", "if (true) {"),
    "a-heartbeat-is-the-question": ("compare.c", "m->matched && m->index >= from", "m->matched"),
    "do-not-wait": ("compare.c", "c->now - c->compare.since >= wait", "has_enough && source == CLUSTER_MAX"),
    "go-on-without-a-jump": ("compare.c", "is_awaited || !has_whole_log", "false"),
    "go-on-with-a-damaged-log": ("compare.c", "has_lost && is_awaited", "has_lost && is_awaited && false"),
    "one-log-is-enough": ("compare.c", "2 * logs > cluster_set_count(&c->set)", "logs > 0"),
    "half-of-the-logs-are-enough": ("compare.c", "2 * logs >", "2 * logs >="),
    "a-new-disk-is-a-log": ("compare.c", "cluster_counts_log(c->set.inc[i], inc)",
                            "(c->set.inc[i] && inc)"),
    "a-lone-winner-keeps-the-lock": ("lock.c", "!cluster_lacks_logs(c)", "true"),
    "believe-damaged-logs": ("compare.c", "leader_begin(c, !has_whole_log)", "leader_begin(c, false)"),
    "a-winner-ignores-the-lock": ("lock.c", "c->role != CLUSTER_LEADER &&", "c->role == CLUSTER_COMPARING &&"),
    "always-campaign": ("lock.c", "(c->asks_first && !vouches)", "false"),
    "a-busy-leader-ignores-the-lock": ("lock.c", "if (c->now - c->read_at >= watch_interval(c))", "if (false)"),
    "an-idle-leader-does-not-wait": ("lock.c", "return c->now < c->pause_until;", "return false;"),
    "trust-below-the-commit-index": ("follower.c", "c->fetching ? 0 : find_conflict(c, m)", "0"),
    "nobody-is-slow": ("fitness.c", "return c->now < c->peer[i].pace.slow_until;", "return false;"),
    "slow-without-comparison": ("fitness.c", "return faster >= fitness_majority(c);", "return true;"),
    "hand-over-to-as-much-trouble": ("fitness.c", "return theirs < own;", "return true;"),
    "slowness-follows-the-lead": ("fitness.c", "c->now < c->bears_slowness_until", "false"),
    "every-successor-bears-slowness": ("fitness.c", "m->abstains && m->blames_leader", "m->abstains"),
    "load-moves-the-lead-each-minute": ("fitness.c", "c->bears_slowness_until = c->relieved_at + BEAR_LOAD_US;", ";"),
    "a-slow-follower-blames-nobody": ("fitness.c", "less += is_judge ||", "less += (is_judge && false) ||"),
    "nobody-blames-the-leader": ("fitness.c", "blaming < fitness_majority(c)", "true"),
    "a-hung-leader-drains": ("members.c", "!cannot_finish(c)", "true"),
    "drop-a-needed-slow-member": ("members.c", "fill_set(c, &set, least, true, may_join);", ";"),
    "no-allowance": ("step.c", "if (before >= c->allowed_until)", "if (true)"),
    "invite-one-successor": ("members.c", "c->peer[c->successor].was_invited = true;", ";"),
    # The rule `votes`. The comments name the variants in contrib/models.
    "take-the-lock-from-voters": ("lock.c", "if (votes_decide(c))",  # LONE
                                  "if (votes_decide(c) && has_timed_out(c, true)) c->lock.epoch = 0; else if (votes_decide(c))"),
    "the-lock-hides-the-votes": ("store.c", "S.lock = *l;", "S.lock = *l; S.lock.epoch = 0;"),  # UNMARKED
    "upload-uncommitted-entries": ("leader.c", "c->by_votes ? c->commit : c->synced", "c->synced"),  # UPLOAD
    "switch-on-unprepared": ("voters.c", "c->drained && all_is_stored(c)",  # NOPRE
                             "!c->by_votes && !c->swap.open && wants_switch(c)) { struct cluster_lock l = c->lock; "
                             "l.set = first_voters(c); l.epoch = l.version + 1; enter(c, SWITCH_DECIDED); "
                             "c->yield_at = 0; lock_swap(c, &l); } else if (c->drained && all_is_stored(c)"),
    "switch-off-without-closing": ("voters.c", "list.is_open = false;", ""),  # NOCLOSE
    "a-closed-log-leads-at-once": ("votes.c", "if (c->electors.is_open) {", "if (c->electors.is_open = true) {"),  # CLOSED
    "read-during-a-switch": ("leader.c", "c->change.phase == SWITCH_DECIDED", "false"),  # READS
    "believe-a-restarted-voter": ("votes.c", "v->set.inc[i] == inc &&", "cluster_same_directory(v->set.inc[i], inc) &&"),  # BELIEVE
    "count-a-voter-early": ("votes.c", "&& v->since[i] <= follower_permanent(c)", ""),  # EARLY
    "the-lock-confirms-for-voters": ("leader.c", "if (c->by_votes) return reached_by_voters(c, true);",  # LOCKREAD
                                     "if (c->by_votes) return c->lock.term == c->term ? c->ids : reached_by_voters(c, true);"),
    "half-is-a-quorum": ("votes.c", "named > n / 2 ? sorted[n / 2]", "named > (n - 1) / 2 ? sorted[(n - 1) / 2]"),
    "vote-for-any-log": ("votes.c", "if (has_better_log(c, m))", "if (false)"),
    "vote-for-the-longer-log": ("votes.c", "m->prev_term != last_term(c) ?", "false ?"),
    "vote-twice": ("votes.c", "m->term <= c->promise", "m->term < c->promise"),
    "changes-overlap": ("voters.c", "voters_are_settled(c) && c->o.may_vote", "c->o.may_vote"),  # OVERLAP
    "change-before-a-commit": ("voters.c", "voters_are_settled(c) && c->o.may_vote",  # NOTERM
                               "(voters_are_settled(c) || c->voters.index == c->base) && c->o.may_vote"),
    "commit-an-earlier-term": ("leader.c", "if (index >= c->base &&", "if ((c->by_votes || index >= c->base) &&"),  # OLDTERM
    "change-two-voters": ("voters.c", "list.since[voter] = 0;",  # TWO
                          "list.since[voter] = 0; for (int i = 0; i < 5; i++) "
                          "if (!is_wanted(c, i) && cluster_set_count(&list.set) > 3) list.set.inc[i] = 0;"),
    "an-outsider-counts-itself": ("votes.c", "if (v->set.inc[i] == 0) continue;",  # SELF
                                  "if (v->set.inc[i] == 0) { if (i == c->o.node) { memmove(sorted + 1, sorted, 8 * named++); "
                                  "sorted[0] = UINT64_MAX; } continue; }"),
    "swap-a-directory": ("voters.c", "try_change(c, i, 0)", "try_change(c, i, is_replaced ? c->peer[i].inc : 0)"),  # SWAPDIR
    "count-a-named-process-at-once": ("voters.c", "list->since[i] = CLUSTER_THIS_ENTRY;", ""),  # AGAIN
    "trust-disks-in-the-next-term": ("votes.c", "if (trusts_disks) term", "if (false) term"),  # SAMETERM
    "trust-a-damaged-disk": ("votes.c", "whole += !poll->vote[i].lost_entries;", "whole++;"),  # DAMAGED
    "only-the-listed-vote": ("votes.c", "if (has_better_log(c, m))",  # LISTED
                             "if (has_better_log(c, m) || (c->voters.is_open && c->voters.set.inc[c->o.node] == 0))"),
    "only-the-listed-campaign": ("votes.c", "c->now < c->needed_until", "false"),  # QUITS
    "only-the-removed-campaign": ("votes.c", "c->now < c->needed_until",  # OUTSIDER
                                  "c->now < c->needed_until && !c->o.may_vote[c->o.node]"),
    "ignore-the-list-in-the-lock": ("votes.c", ", .set = c->lock.set}", "}"),  # NOLIST
    "trust-after-any-election": ("votes.c", "&& c->trusts_disks; i++) if (cluster_same", "; i++) if (cluster_same"),  # TRUSTALL
    "trust-a-newer-process": ("votes.c", "m->inc != c->trusted.inc[m->from]", "false"),  # NEWCOMER
    "count-by-an-old-epoch": ("votes.c", "c->voters.epoch == c->lock.epoch) c->electors = c->voters;",  # OLDLIST
                              "c->voters.index != 0) c->electors = c->voters, c->electors.epoch = log_is_open(c) ? "
                              "c->voters.epoch : c->lock.epoch;"),
    "two-disks-are-a-quorum": ("votes.c", "n < VOTERS_MIN ||", ""),  # PAIR
    "trust-two-disks-at-once": ("votes.c", "disks == n && n >= VOTERS_MIN", "disks == n"),
    "send-to-late-voters": ("leader.c", "m->inc != c->trusted.inc[m->from]", "false"),
    "trust-disks-at-once": ("votes.c", "has_ended && has_waited(c)", "has_ended"),
    "never-trust-disks": ("votes.c", "&& has_waited(c)", "&& false"),  # NOWAIT
    "trust-disks-without-a-jump": ("leader.c", "if (c->electors.is_open) leader_begin(c, c->trusts_disks);",  # NOJUMP
                                   "if (c->electors.is_open) leader_begin(c, c->trusts_disks = false);"),
    "wait-for-a-hung-voter": ("leader.c", "&& votes_are_overdue(c)", "&& false"),
    "each-leader-restarts-the-wait": ("votes.c", "if (c->trusts_disks) c->waiting.since = 0;", "c->waiting.since = 0;"),
    "a-laggard-completes-the-quorum": ("votes.c", "&& !votes_are_overdue(c)", ""),
    "trust-the-first-majority": ("votes.c", "c->ballot.vote[i].inc == 0", "false"),
    "shut-out-a-late-voter": ("leader.c", "c->now - p->kept >= c->o.able", "false"),
    "never-ask-for-pledges": ("leader.c", "m->index = needs_pledges(c);", ""),
    "the-backlog-goes-first": ("leader.c", "&& !keeps_link_free(c, to)", ""),
    "break-a-pledge": ("votes.c", "breaks_pledge(c, m->prev_term, m->end) ||", ""),  # BROKEN
    "campaign-below-a-pledge": ("votes.c", "breaks_pledge(c, last_term(c), c->log.last)", "false"),  # OWNVOTE
    "heartbeats-are-service": ("follower.c", "is_starved(c, m) ? c->now : 0", "0"),
    "a-starving-leader-answers-claims": ("leader.c", "2 * starved > servers", "false"),
    "the-lead-goes-round": ("leader.c", "c->starved_at != 0 &&", "false &&"),
    "never-name-a-process": ("voters.c", "c->now >= c->name_at", "false"),
    "campaign-without-a-trial": ("votes.c", "ask_all(c, &c->trial, 0);", "campaign(c, false);"),
    "ignore-terms-of-votes": ("lock.c", "return c->voters.index != 0;", "return false;"),
}

LEADER = "src/log/replication/leader.c"
VOUCHES = "|| names_us(c, &c->set))"
NO_SWEEP = [("src/node/engine/engine_sweep.c", "engine_check_ns == 0 || " + rest, "engine_check_ns != 1 || " + rest)
            for rest in ("core_engine_stats", "atomic_load")]
SELF_TEST = "src/node/keeper/self_test.c"

# Each brings back a fault that a release had. name: [(path, correct text, wrong text)...]
SERVER_MUTANTS = {
    "flipped-bit-splits-cluster": [
        (LEADER, VOUCHES, "|| names_us(c, &c->set) || c->o.lost_entries)"),
        ("src/log/replication/follower.c", "c->fetching ? 0 : find_conflict(c, m)", "0")],
    "old-disk-leads": [(LEADER, VOUCHES, "|| names_us(c, &c->set) || !c->o.lost_entries)")],
    "write-after-its-cutoff": [("src/node/evaluation/outcomes.c", "id->serial <= cutoff->serial", "false")],
    "doubt-is-not-settled": [("src/service/doubt.c", "state == OUTCOME_HIDDEN || is_late", "true")],
    "cloned-leader": [("src/api/peer/twin.c", "!n->yields && must_yield(n, &own, twin)", "false")],
    "second-merge": [
        ("src/travel/merge_base.c", "merge_is_recorded(m, key) ?", "false ?"),
        ("src/travel/merge_base.c", "m->has_gap = !b->was_never_merged;", "")],
    "physical-compaction-skips-followers": [
        ("src/node/engine/engine_thread.c", "wants_freeze = mvcc_compaction_needs_flush(t->core->mvcc);",
         "wants_freeze = t->core->leading && mvcc_compaction_needs_flush(t->core->mvcc);")],
    "cut-off-leader-reports-a-leader": [
        ("src/node/status.c", "METRIC_HAS_LEADER, health.leader != 0", "METRIC_HAS_LEADER, health.leader || n->core.leading")],
    "restore-lands-after-its-client-gave-up": [("src/service/service.c", "if (!service_needs_caller(r))", "if (true)")],
    "cut-off-server-denies-granted-permission": [
        ("src/service/permit.c", "case ETCD_PERMISSION_DENIED: case ETCD_USER_NOT_FOUND:", "case ETCD_USER_NOT_FOUND:")],
    "gcs-first-start": [
        ("src/log/leadership/clustered.c", "acquire_is_passing(status) && status != T4_E_DENIED", "false"),
        ("src/log/objectlog/store.c", "tag != NULL || (how == TRY && *tries > 1)", "tag != NULL")],
    "cut-off-server-leads-dropped-tenant": [("src/fleet/instance.c", "? tenant_confirm : NULL", "? NULL : NULL")],
    "restored-catalog-strands-tenants": [("src/fleet/member_id.c", "s->id = view.member_id;", "")],
    "restored-catalog-deletes-tenant": [
        ("src/fleet/catalog/drop.c", "if (is_marked(f)) return T4_OK;", "if (true) return T4_OK;")],
    "dry-run-attaches": [("src/fleet/catalog/attach.c", "if (status == T4_OK && !w->in.attach->dry_run)", "if (status == T4_OK)")],
    "template-ignores-moment": [("src/fleet/catalog/seed.c", 'member_int(o, "template_revision")', "0")],
    "creation-ignores-snapshot": [("src/fleet/catalog/seed.c", "else if (snapshot != NULL)", "else if (false)")],
    "replacement-reuses-revisions": [("src/fleet/catalog/seed.c", "s->work->in.create->keep_revisions ?", "true ?")],
    "old-password-stays": [("src/fleet/catalog/change.c", "status = set_password(w, &old, password);", "(void)set_password;")],
    "sleep-does-nothing": [("src/fleet/catalog/requests.c", '"Sleep", change_sleep', '"Sleep", show_database')],
    "wake-does-nothing": [("src/fleet/catalog/requests.c", '"Wake", change_wake', '"Wake", show_database')],
    "tenant-sleeps-with-lease": [
        ("src/fleet/instance.c", "if (node_has_running_lease(n) || !is_stored(n) ||", "if (!is_stored(n) ||"),
        ("src/fleet/instance.c", "!node_has_running_lease(n) &&", "")],
    "flipped-bit-hides-system-record": [
        ("plugins/lmdb/examine.c", "rc = examine_record(&packs,", "rc = page_key(p, i).data[0] != 'k' ? 0 : examine_record(&packs,"),
        ("plugins/lmdb/examine.c", "!keys_ascend(c->table, p)", "(!keys_ascend(c->table, p) && p->kind == PAGE_BRANCH)"),
        ("src/node/evaluation/recover.c", "mvcc_check_system(&reader, error)", "T4_OK"), *NO_SWEEP],
    "flipped-key-loses-write": [("plugins/lmdb/examine.c", "|| !with_records)", "|| true || !with_records)"), *NO_SWEEP],
    "damaged-index-page": [
        ("plugins/lmdb/tree.c", "first < n && !encloses(", "false && !encloses("),
        ("plugins/lmdb/examine.c", "!keys_ascend(c->table, p)", "false"), *NO_SWEEP],
    "damaged-journal": [("plugins/lmdb/pending.c", "&& checksum == s->journal.checksum", ""), *NO_SWEEP],
    "damaged-counter-raises-nospace": [
        ("plugins/lmdb/view.c", "rc == 0 && pages != v->pages", "false"),
        ("plugins/lmdb/view.c", "view_used_pages(&v) > environment->mapped_pages", "false"),
        ("plugins/lmdb/lmdb.c", "*in_use <= *file", "true")],
    "damaged-log-stops-checkpoints": [("src/data/history/log_read.c", "? read_chain(log, place, &p, error)", "? T4_E_CORRUPT")],
    "damaged-log-stops-single-server": [("src/node/evaluation/recover.c", "bool can_heal =", "bool can_heal = false &&")],
    "zeroed-sector-reuses-revision": [("src/log/wal/recover.c", "compare_with_progress(s);", ";")],
    "fast-clock-deletes-history": [
        ("src/data/checkpoint/window.c", "w->age[i].ms < w->length_ms &&", "false &&"),
        ("src/node/core/clock.c", "t.store != 0 && !c->has_seen_store", "false")],
    "clock-deletes-dropped-database": [("src/fleet/catalog/chores.c", "d->retention_ms == 0 ||", "true ||")],
    "clock-set-after-start": [("src/node/core/clock.c", "< wait_ms(c, t))", "< wait_ms(c, t) || true)")],
    "short-listing-loses-branch": [
        ("src/data/checkpoint/pins.c", "(!had_branches && (*out)->counter == 0)", "(!had_branches && (*out = &none))"),
        ("src/data/checkpoint/collect.c", "status = pins_prove_none(g, error);", ";")],
    "bad-file-keeps-fleet-down": [
        ("src/fleet/instance.c", "if (status != T4_OK && damage_is_in_directory(d, error)) {",
         """if (status != T4_OK && error->op == FILE_OP_SYNC)
                d->fleet->options.node.fatal(d->fleet->options.node.fatal_arg, error);
            if (status != T4_OK && damage_is_in_directory(d, error)) {""")],
    "thread-limit-ends-fleet": [("src/base/env/thread.c", "shortage_note(RESOURCE_THREADS);", "abort();")],
    "failed-allocation-ends-server": [("src/base/memory.c", "shortage_wait(RESOURCE_MEMORY, &waited_ns);", "abort();")],
    "failed-open-ends-server": [("src/base/env/posix.c", "EINTR || shortage_wait_to_open(errno, &waited_ns)", "EINTR")],
    "recover-does-not-resume": [("src/log/leadership/recovery.c", "recovery_is_unfinished(&out->lock)", "false")],
    "promotion-reuses-revisions": [("src/travel/branches.c", ".min_revision = min_revision,", "")],
    "moved-store-stays-open": [("src/sites/move/target.c", "shipment_mark(s, s->edit_lock, MOVE_DONE, error);",
                                "shipment_mark(s, s->edit_lock, MOVE_NONE, error);"),
                               ("src/sites/move/shipment.c", "status == T4_OK && mark != MOVE_DONE)", "status == T4_OK && mark == MOVE_BEGUN)")],
    "rest-ignores-idempotency-key": [("src/api/rest/arguments.c", 'c->idempotency_key = rest_bytes(c->in, "Idempotency-Key");', "")],
    "empty-server-founds-second-database": [("src/log/leadership/prefix_guard.c",
        "objectlog_mark_prefix(l->options.store, own.cluster_id, own.lineage, TIMEOUT_NS);", ";")],
    "deleted-prefix-looks-healthy": [("src/log/leadership/store_check.c", "f->verdict = MISSING;", "f->verdict = INTACT;")],
    "disks-cannot-replace-bucket": [("src/recover/reseed/seed.c", "status = replace(z, &z->found.lock, error);", "")],
    "lost-file-is-never-rewritten": [
        ("src/node/lead/lead.c", ".copy = {engine_copy_records, l->core->mvcc},", ""),
        ("src/data/checkpoint/repair.c", "status = checkpoint_anew(c, true, error);", ";")],
    "lost-segment-stops-failover": [("src/log/leadership/loss.c", "pass_gaps(l, &f, error)", "refuse(l, &f, error)")],
    "damaged-lock-is-final": [("src/recover/repair/lock.c", "status = write_lock(r, l, how, error);", "")],
    "old-lock-makes-two-leaders": [
        ("src/log/objectlog/log.c", "s->term == c->term && s->fence &&", "false &&"),
        ("src/log/objectlog/take.c", "if (c->manifest.term <= c->leader.term) return T4_OK;", "return T4_OK;")],
    "old-manifest-looks-healthy": [("src/log/objectlog/newest.c", "if (!version_is_older(found, known))", "if (true)")],
    "upload-counts-during-loss": [("src/node/commit/publication.c", "if (waits_for_repair(p, r))", "if (false)")],
    "missed-segment-spoils-restore": [("src/data/history/find.c", "is_short && !has_arrived(r)", "false")],
    "missed-fence-ends-server": [("src/log/objectlog/log.c", "&& denies_fence", "&& false")],
    "missed-run-index-ends-server": [("src/log/leadership/joint.c", "l->is_clustered && j->had > 0", "false")],
    "missed-object-denies-database": [("src/fleet/instance.c", "if (status != T4_E_NOTFOUND)", "if (true)")],
    "missed-registry-denies-branch": [("src/fleet/branches.c", "if (folder.id == 0)", "if (true)"),
                                      ("src/data/branch/find.c", "found ? branch_registry_lost(d, error) : status", "status")],
    "missed-ancestry-denies-branch": [("src/fleet/branches.c", "read_ancestry(*out, name, error)",
                                       "object_ancestry(*out, &(const struct ancestry *){0}, error)")],
    "reseeded-voter-needs-store": [("src/log/leadership/clustered.c", "l->options.wants_majority && strncmp", "false && strncmp")],
    "voter-hands-over-after-upload": [("src/node/member/member_step.c", "c->by_votes && metric_get", "false && metric_get"),
                                      ("members.c", "best == CLUSTER_MAX || !cannot_finish(c)", "true")],
    "stalled-voters-look-healthy": [("src/node/member/member.c", "cluster_lacks_voters(c)", "false")],
    "disk-before-restore-cannot-vote": [("src/node/member/member.c", "p->msg.is_outdated = theirs < m->own.generation;",
                                         "if (theirs != m->own.generation) return false;")],
    "slow-server-goes-unnoticed": [("fitness.c", "return c->now < c->peer[i].pace.slow_until;", "return false;")],
    "leader-without-bucket-stays": [("src/node/member/member_fitness.c", "tick->trouble |= TROUBLE_STORE;", ";")],
    "slow-leader-yields-to-slow-servers": [("fitness.c", "return faster >= fitness_majority(c);", "return time > 0;"),
                                           ("fitness.c", "return theirs < own;", "return true;")],
    # Each leaves a standby's store invalid only until a later request.
    "copier-lists-checkpoint-before-files": [("src/data/copier/job.c", "if (!has_all_files(b)) return false;", "")],
    "copier-lists-branch-before-manifest": [("src/data/copier/family.c", "child->stored.counter > 0", "true")],
    "copier-moves-floor-before-archive": [("src/data/copier/visit.c", "m.term = source->term;",
                                           "m.term = source->term; m.floor = source->floor;")],
    "copier-lists-restore-before-files": [("src/data/copier/visit.c", "!manifest_lists(&b->ready, name->term, name->index)", "false")],
    "outside-branch-keeps-no-files": [("src/data/checkpoint/collect.c", "if (pin->index != 0 &&",
                                       "if (pin->index != 0 && !registry->line[i].is_outside &&")],
    "outside-start-trusts-404": [("src/data/branch/outside.c", "if (r->counter == 0)", "if (false)")],
    "outside-detach-trusts-404": [("src/data/branch/detach.c", "status == T4_OK && r->counter == 0", "false"),
                                  ("src/data/branch/detach.c", "d->may_lose || !is_registered(d)", "true")],
    # These have the names of the variants in contrib/models.
    "LONE": [MUTANTS["take-the-lock-from-voters"]],
    "UNMARKED": [("votes.c", "c->voters.is_open && !votes_are_over(&c->lock, c->voters.epoch)", "c->voters.index != 0"),
                 ("votes.c", "l->version > epoch && l->epoch != epoch", "false"), MUTANTS["a-closed-log-leads-at-once"]],
    "UPLOAD": [MUTANTS["upload-uncommitted-entries"]],
    "NOPRE": [MUTANTS["switch-on-unprepared"]],
    "READS": [MUTANTS["read-during-a-switch"]],
    "NOCLOSE": [MUTANTS["switch-off-without-closing"]],
    "CLOSED": [MUTANTS["a-closed-log-leads-at-once"]],
    "BELIEVE": [MUTANTS["believe-a-restarted-voter"]],
    "EARLY": [MUTANTS["count-a-voter-early"]],
    **{name: [("src/doctor/compare.c", "if (a->response == NULL) report_endpoint(&e, a);",
               "if (a->response == NULL || json_array_size(databases) > 0) continue;")]
       for name in ("doctor-misses-second-database", "doctor-misses-unstarted-server")},
    "doctor-trusts-followers": [(SELF_TEST, "error.status = run_test(t, &error);",
                                 "error.status = t->core->leading ? run_test(t, &error) : T4_OK;")],
    "doctor-misses-archived-objects": [
        (SELF_TEST, "status = sample_recovery(t, &text, error);", "status = T4_OK;"),
        ("src/data/scrub/inventory.c", "status == T4_E_DENIED || status == T4_E_INVALID", "false"),
        ("src/doctor/background.c", "examine_scrub(e, fleet);", "")],
    "doctor-misses-hung-disk": [(SELF_TEST, "(status = write_to_disk(t, error)) == T4_OK", "true")],
    "doctor-misses-full-disk": [("src/doctor/background.c", "lacks_room && !e->status.disk_full", "false")],
    "entry-of-any-size": [("src/node/evaluation/apply.c", "(error = check_size(e, f)) != ETCD_OK ||", "")],
}

# These need a rare mix of faults, so their seeds are told which to use.
VOTERS = "--majority=1 --servers=3 --rate=5 --only="
PROMISE = "--promise=1 --servers=3 --rate=2 --only=promise-"
WISHES = {
    "entry-of-any-size": "--only=sizes",  # an old data format would fail first, with wrong-format
    "doctor-misses-second-database": PROMISE + "prefix",
    "doctor-misses-unstarted-server": PROMISE + "unstarted",
    "doctor-trusts-followers": PROMISE + "bucket",
    "doctor-misses-archived-objects": PROMISE + "archive",
    "doctor-misses-hung-disk": PROMISE + "disk",
    "doctor-misses-full-disk": PROMISE + "disk --fleet=1",
    **dict.fromkeys(["LONE", "UPLOAD"], VOTERS + "partition"),
    **dict.fromkeys(["UNMARKED", "NOCLOSE", "CLOSED", "READS"], VOTERS + "switch,restore,torn-switch"),
    "NOPRE": "--majority=1 --servers=5 --rate=2 --only=switch,lagging-switch",
    **dict.fromkeys(["BELIEVE", "EARLY"], VOTERS + "forgetful-voter"),
    **{name: "--standby=1 --servers=1 --guests=1 --rate=5 --only=restore" for name in SERVER_MUTANTS if name.startswith("copier-")},
    **{name: "--outside=1 --servers=1 --rate=3 --only=gc,checkpoint,compact" for name in SERVER_MUTANTS if name.startswith("outside-")},
    **dict.fromkeys(["slow-server-goes-unnoticed", "slow-leader-yields-to-slow-servers"], "--servers=3 --rate=2 --only=sick-slow-disk"),
    "leader-without-bucket-stays": "--servers=3 --rate=2 --only=sick-refusing-bucket",
    "stalled-voters-look-healthy": VOTERS + "stalled-voters",
    "disk-before-restore-cannot-vote": "--majority=1 --servers=3 --rate=2 --only=restore,image,old-disk",
    "voter-hands-over-after-upload": VOTERS + "lasting-outage",
    "reseeded-voter-needs-store": VOTERS + "emptied-bucket,lasting-outage",
    **dict.fromkeys(["flipped-bit-hides-system-record", "flipped-key-loses-write", "damaged-index-page", "damaged-journal",
                     "damaged-counter-raises-nospace"], "--servers=1 --rate=5 --only=damaged-engine"),
    "damaged-log-stops-checkpoints": "--servers=1 --only=rotting-log",
    "damaged-log-stops-single-server": "--servers=1 --only=damaged-log",
    "zeroed-sector-reuses-revision": "--servers=1 --only=zeroed-sector",
    "fast-clock-deletes-history": "--servers=1 --only=clock-at-start,retention",
    "clock-deletes-dropped-database": "--servers=1 --fleet=1 --only=clock",
    "cut-off-server-leads-dropped-tenant": "--servers=3 --fleet=1 --rate=1 --only=missed-drop",
    "restored-catalog-strands-tenants": "--servers=2 --fleet=1 --rate=2 --only=restore-catalog",
    "restored-catalog-deletes-tenant": "--servers=1 --fleet=1 --only=restore,restore-catalog",
    **dict.fromkeys(["dry-run-attaches", "template-ignores-moment", "creation-ignores-snapshot", "old-password-stays",
                     "sleep-does-nothing", "wake-does-nothing", "replacement-reuses-revisions"], "--servers=1 --fleet=1 --only=none"),
    "clock-set-after-start": "--servers=1 --only=first-clock",
    "short-listing-loses-branch": "--servers=1 --guests=1 --only=short-listings,fork",
    "thread-limit-ends-fleet": "--servers=1 --fleet=1 --only=no-threads",
    "failed-open-ends-server": "--servers=1 --only=no-descriptors",
    "recover-does-not-resume": "--servers=2 --rate=2 --only=recover",
    "promotion-reuses-revisions": "--servers=1 --rate=2 --only=fork",
    "moved-store-stays-open": "--servers=1 --rate=2 --only=move-store",
    "rest-ignores-idempotency-key": "--servers=1 --only=none",
    **dict.fromkeys(["empty-server-founds-second-database", "deleted-prefix-looks-healthy"],
                    "--servers=2 --rate=2 --only=emptied-bucket"),
    "disks-cannot-replace-bucket": "--servers=1 --rate=2 --only=emptied-bucket",
    **dict.fromkeys(["lost-file-is-never-rewritten", "upload-counts-during-loss"], "--servers=1 --rate=2 --only=lost-file"),
    "lost-segment-stops-failover": "--servers=2 --rate=2 --only=lost-segment,crash",
    "damaged-lock-is-final": "--servers=2 --rate=2 --only=lost-lock",
    "old-lock-makes-two-leaders": "--servers=1 --rate=2 --only=released-lock",
    "old-manifest-looks-healthy": "--servers=1 --rate=2 --only=old-lock",
    "missed-segment-spoils-restore": "--servers=1 --rate=5 --only=missed-objects,restore,read-past",
    **dict.fromkeys(["missed-fence-ends-server", "missed-run-index-ends-server"],
                    "--servers=1 --rate=5 --only=missed-objects,restore"),
    "missed-object-denies-database": "--servers=1 --rate=5 --guests=1 --only=missed-objects",
    "missed-ancestry-denies-branch": "--servers=2 --rate=5 --guests=1 --only=missed-objects",
    "missed-registry-denies-branch": "--servers=1 --rate=5 --guests=1 --only=missed-objects",
}


def mutate(name: str) -> dict[pathlib.Path, str]:
    """Returns the new text of each file that the mutant changes."""
    texts: dict[pathlib.Path, str] = {}
    for file, correct, wrong in SERVER_MUTANTS.get(name) or [MUTANTS[name]]:
        path = SOURCES.get(file, ROOT / file)
        texts[path], n = re.subn(r"\s+".join(map(re.escape, correct.split())), wrong,
                                 texts.get(path) or path.read_text())
        if n != 1:
            sys.exit(f"mutant {name}: {file} has {n} occurrences of `{correct}`; update {__file__}")
    return texts


def run(*argv: str | pathlib.Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(argv, stdout=subprocess.PIPE, text=True, check=False)


def protocol_catches(name: str, folder: pathlib.Path) -> bool:
    if not (folder / "correct").exists():
        subprocess.run([*COMPILE, "-c", *SOURCES.values()], cwd=folder, check=True)
        subprocess.run([*COMPILE, "-o", "correct", *(file[:-1] + "o" for file in SOURCES)], cwd=folder, check=True)
    (path, text), = mutate(name).items()
    objects = [other[:-1] + "o" for other in SOURCES if other != path.name]
    subprocess.run([*COMPILE, "-o", "mutant", *objects, "-x", "c", "-"], input=text, text=True,
                   cwd=folder, check=True)
    said = run(folder / "mutant", "hunt", os.environ.get("LIMIT", "60")).stdout.strip()
    print(f"{name:42}{said}", flush=True)
    found = re.match(r"found .*?: ([\w-]+), seed (\d+)", said)
    if found is None:
        return False
    replay = ["seed", found[2]] if found[1] == "random" else ["trace", *found.groups()]
    if run(folder / "correct", *replay).returncode != 0:
        sys.exit("the correct protocol fails that run too")
    return True


def build_simulation(name: str, program: pathlib.Path) -> None:
    """The changed objects come first, so the linker leaves the correct ones in the archive."""
    compiler, linker, inputs = (shlex.split(os.environ[f"SIMULATION_{part}"]) for part in ("CC", "LINK", "INPUTS"))
    objects = []
    lmdb = {path.stem: f"plugins/lmdb/{path.stem}.o" for path in (ROOT / "plugins/lmdb").glob("*.c")}
    for path, text in mutate(name).items():
        changed = f"{program}-{path.stem}.o"
        subprocess.run([*compiler, f"-iquote{path.parent}", f"-I{ROOT}/src/include", "-w", "-c", "-o", changed, "-x", "c", "-"],
                       input=text, text=True, check=True)
        if path.parent.name == "lmdb":
            lmdb[path.stem] = changed
        else:
            objects.append(changed)
    # A plugin is one object, as in the Makefile.
    objects.append(f"{program}.o")
    subprocess.run(["ld", "-r", "-o", objects[-1], *lmdb.values()], check=True)
    subprocess.run(["objcopy", "--redefine-sym=t4_plugin_v1=lmdb_plugin_entry", "-w", "--keep-global-symbol=lmdb_*", objects[-1]],
                   check=True)
    for changed in objects:
        subprocess.run(["objcopy", f"--redefine-syms={SIMULATION}.names", changed], check=True)
    subprocess.run([*linker, "-o", program, *objects, *inputs], check=True)


def simulation_catches(name: str, folder: pathlib.Path) -> bool:
    build_simulation(name, folder / name)
    wishes = WISHES.get(name, "").split()
    said = run(folder / name, *wishes, f"--seconds={os.environ.get('LIMIT', '600')}").stdout
    found = re.search(r"^seed (\d+) failed.*?: ([\w-]+): ", said, re.MULTILINE)
    spent = re.search(r"in (\d+ s) of CPU", said)
    outcome = f"found: {found[2]}, seed {found[1]}" if found else "NOT FOUND"
    print(f"{name:42}{outcome}, after {spent[1] if spent else said}", flush=True)
    if found and run(SIMULATION, *wishes, f"--seed={found[1]}").returncode != 0:
        sys.exit("the correct server fails that seed too")
    return found is not None


def main(names: list[str]) -> bool:
    everything = [*MUTANTS, *SERVER_MUTANTS]
    if names == ["--check"]:
        return all(map(mutate, everything))
    with tempfile.TemporaryDirectory() as folder:
        caught = [(protocol_catches if name in MUTANTS else simulation_catches)(name, pathlib.Path(folder))
                  for name in names or everything]
    return all(caught)


if __name__ == "__main__":
    sys.exit(0 if main(sys.argv[1:]) else 1)
