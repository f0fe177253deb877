#!/usr/bin/python3
"""mutants.py [--check | NAME...] - the simulator must catch each wrong variant of the protocol.

A mutant replaces one piece of text in a copy of the sources. The simulator gets a minute of CPU
time to find it, without the help of the protocol's own assertions. --check only verifies that each piece still occurs exactly once.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
SOURCES = {path.name: path for folder in ("src/log/replication", "regress/simulator")
           for path in (ROOT / folder).glob("*.c")}
COMPILE = [*os.environ.get("CC", "cc").split(), "-O2", "-w", "-D_GNU_SOURCE", f"-I{ROOT}/src",
           f"-I{ROOT}/regress/simulator", "-DBASE_ASSERT_H", "-DCHECK(x)=", "-DASSERT(x)="]
BOTH_RULES = "lower(leader_durable(c, &c->set), leader_durable(c, pending_set(c)))"
PRECONDITION = "leader_durable(c, &want.set) < higher(c->base, c->commit)"

# name: (file, correct text, wrong text)
MUTANTS = {
    "commit-with-one-copy": ("leader.c", "lower(index, leader_durable(c, &c->wanted))", "c->synced"),
    "acknowledge-before-sync": ("follower.c", "lower(c->synced, c->matched)", "c->matched"),
    "leader-skips-its-sync": ("leader.c", "? c->synced : 0", "? c->log.last : 0"),
    "only-the-new-rule-counts": ("leader.c", BOTH_RULES, "leader_durable(c, pending_set(c))"),
    "only-the-old-rule-counts": ("leader.c", BOTH_RULES, "leader_durable(c, &c->set)"),
    "change-rule-unprepared": ("members.c", PRECONDITION, "false"),
    "forget-earlier-terms": ("members.c", "higher(c->base, c->commit)", "c->commit"),
    "a-read-settles-a-swap": ("lock.c", "if (c->swap.open && c->swap.refused) {", "if (c->swap.open) {"),
    "unknown-means-failed": ("lock.c", "pause / 2)) send_swap(c);", "pause / 2)) c->swap.open = false;"),
    "refused-means-won": ("lock.c", "l->put_id == c->swap.want.put_id &&", ""),
    "equal-lock-bodies": ("lock.c", "c->swap.want.version++; c->swap.want.put_id = step_random(c);", ""),
    "ignore-the-promise": ("follower.c", "m->term < c->promise", "false"),
    "ignore-the-directory": ("lock.c", "cluster_same_directory(l->set.inc[c->o.node], c->inc)",
                             "l->set.inc[c->o.node] != 0"),
    "an-outsider-campaigns": ("lock.c", "(!object && !was_member)", "false"),
    "resume-the-old-term": ("lock.c", "if (c->invited == l->term)",
                            "if (own) leader_won(c); else if (c->invited == l->term)"),
    "ignore-a-claim": ("lock.c", "!c->swap.open && c->lock.claimed", "false"),
    "no-fence": ("world.c", "S.fence > s->term", "false"),
    "ignore-the-chain": ("follower.c", "c->log = *ev->log;", ""),
    "no-log-matching": ("follower.c", "&& log_term(&c->log, m->prev) == m->prev_term", ""),
    "commit-unmatched-entries": ("follower.c", "lower(index, c->matched)", "lower(index, c->log.last)"),
    "a-stale-sync-counts": ("step.c", "ev->seq >= c->cut_seq &&", ""),
    "follow-past-a-newer-chain": ("follower.c", "ev->writer > c->promise", "false"),
    "ignore-a-rolled-back-disk": ("leader.c", "p->reset = true;", ";"),
    "ignore-a-hung-disk": ("leader.c", "&& !is_busy", ""),
    "read-before-the-first-commit": ("leader.c", "|| c->commit < c->base", ""),
    "read-without-a-round": ("leader.c", "proof > c->read[i].after", "true"),
    "read-joins-a-running-round": ("leader.c", "{id, c->ids, from}", "{id, c->round ? c->round - 1 : 0, from}"),
    "any-lock-confirms-a-read": ("lock.c", "ev->lock->term != c->term", "false"),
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
    "do-not-wait": ("compare.c", "c->now - c->compare.since >= c->o.member_wait", "source == CLUSTER_MAX"),
    "go-on-without-a-jump": ("compare.c", "is_awaited || !has_whole_log", "false"),
    "believe-damaged-logs": ("compare.c", "leader_begin(c, !has_whole_log)", "leader_begin(c, false)"),
    "wait-for-an-old-version": ("compare.c", "a->is_given && !a->can_send && is_ahead(c, a)", "false"),
    "a-winner-ignores-the-lock": ("lock.c", "c->role != CLUSTER_LEADER &&", "c->role == CLUSTER_COMPARING &&"),
    "always-campaign": ("lock.c", "(c->asks_first && !vouches)", "false"),
    "a-busy-leader-ignores-the-lock": ("lock.c", "if (c->now - c->read_at >= watch_interval(c))", "if (false)"),
    "an-idle-leader-does-not-wait": ("lock.c", "return c->now < c->pause_until;", "return false;"),
    "trust-below-the-commit-index": ("follower.c", "c->fetching ? 0 : find_conflict(c, m)", "0"),
    "invite-one-successor": ("members.c", "c->peer[c->successor].was_invited = true;", ";"),
}


def mutate(name):
    file, correct, wrong = MUTANTS[name]
    text, n = re.subn(r"\s+".join(map(re.escape, correct.split())), wrong, SOURCES[file].read_text())
    if n != 1:
        sys.exit(f"mutant {name}: {file} has {n} occurrences of `{correct}`; update {__file__}")
    return file, text


def run(folder, *argv):
    return subprocess.run(argv, cwd=folder, stdout=subprocess.PIPE, text=True, check=False)


def is_caught(name, folder):
    file, text = mutate(name)
    objects = [other[:-1] + "o" for other in SOURCES if other != file]
    subprocess.run([*COMPILE, "-o", "mutant", *objects, "-x", "c", "-"], input=text, text=True,
                   cwd=folder, check=True)
    said = run(folder, "./mutant", "hunt", os.environ.get("LIMIT", "60")).stdout.strip()
    print("%-32s%s" % (name, said), flush=True)
    found = re.match(r"found .*?: ([\w-]+), seed (\d+)", said)
    if found is None:
        return False
    replay = ["seed", found[2]] if found[1] == "random" else ["trace", *found.groups()]
    if run(folder, "./correct", *replay).returncode != 0:
        sys.exit("the correct protocol fails that run too")
    return True


def main(names):
    if names == ["--check"]:
        return all(map(mutate, MUTANTS))
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([*COMPILE, "-c", *SOURCES.values()], cwd=folder, check=True)
        subprocess.run([*COMPILE, "-o", "correct", *pathlib.Path(folder).glob("*.o")], cwd=folder, check=True)
        return all([is_caught(name, folder) for name in names or MUTANTS])


sys.exit(0 if main(sys.argv[1:]) else 1)
