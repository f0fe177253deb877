#!/usr/bin/env python3
"""746_second_merge.t - a merge moves the base, as in git, and never undoes the target's work.

T4_MERGE_STEPS and T4_MERGE_SEED make the random walks longer, or different.

SPDX-License-Identifier: Apache-2.0
"""

import concurrent.futures
import json
import os
import random
import sys
import tarfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import resttest
import storetest
import t4test
from branchtest import EAGER, Family, ask, must, start
from kubeobjects import Object, create, delete
from pasttest import call, refusal, values, write

TAP = t4test.Tap()
STEPS = int(os.environ.get("T4_MERGE_STEPS") or 80)
SEED = int(os.environ.get("T4_MERGE_SEED") or 1)
CONFLICT = object()


class Branches(Family):
    """A running server for each branch.  Keys and values are text."""

    def __init__(self, *options, frozen=None):
        """`frozen` names a store of format 3, whose merges left no record."""
        super().__init__()
        if frozen:
            with tarfile.open(t4test.SRC_DIR + "/regress/upgrade/unrecorded3.tar.xz") as archive:
                archive.extractall(self.store.folder)
            os.rename(os.path.join(self.store.folder, frozen), self.store.path)
            options = ("--history-retention=3650d", *options)
        self.options = options
        self.of = {"main": self.start("main", *options)}

    def __exit__(self, kind, *exception):
        for server in self.servers:
            if kind is not None:
                TAP.diag("running: %s\n%s" % (server.running(), server.log_tail(8)))
            server.client.close()  # the next server on its port must not get a dead connection
        super().__exit__()

    def fork(self, name):
        call(self.of[name.rpartition("/")[0] or "main"].client, "Fork", branch=name)
        self.serve(name)

    def serve(self, name):
        self.of[name] = self.start(name, *self.options)

    def set(self, name, **changes):
        return write(self.of[name].client, {key.encode(): value and value.encode()
                                            for key, value in changes.items()})

    def get(self, name):
        return {key.decode(): value.decode() for key, value in values(self.of[name].client, b"a", b"z").items()}

    def merge(self, source, target, *words):
        """Returns the keys in conflict.  Those from "z" on only use up revisions."""
        status, out = self.run("branch", "merge", source, "--into=" + target, "--json",
                               "--endpoints=" + self.of[target].address, *words)
        rows = [json.loads(line) for line in out.splitlines() if line.startswith("{")]
        assert status == 0 or "the branches conflict" in out, out
        return [row["key"] for row in rows[:-1] if row.keys() & {"base", "ours", "theirs"} and row["key"] < "z"]

    def forget(self, name):
        """Lets everything before the present leave the history."""
        client = self.of[name].client
        old = client.put(b"z").header.revision
        client.compact(client.put(b"z").header.revision)
        assert storetest.until(lambda: client.put(b"z") and
                               refusal(client, "Read", revision=old).startswith("OUT_OF_RANGE"), 120)


def rolled_back(*options):
    """Production undoes a part of a merge, and the branch takes another part back."""
    b = Branches(*options)
    b.set("main", flag="off", same="1")
    b.fork("stage")
    b.set("main", same="1")
    b.set("stage", flag="on", guest="admin", scratch="x", same="2")
    assert b.merge("stage", "main") == [], "a key that was rewritten with its value is no conflict"
    b.set("main", flag="off", guest=None)
    b.set("stage", scratch=None, other="1")
    return b


KEPT = {"flag": "off", "same": "2", "other": "1"}


def twice():
    with rolled_back() as b:
        rest = resttest.Rest(b.of["main"])
        TAP.equal([row["key"] for row in rest.get("/branches/stage/diff")["items"]], ["other", "scratch"],
                  "a dry run starts from the last merge")
        rest.post("/branches/stage:merge", {})
        TAP.equal(b.get("main"), KEPT, "so does the second merge")
        b.set("main", other="2", new="1")
        TAP.equal((b.merge("main", "stage"), b.get("stage")), ([], b.get("main")), "the branch catches up")
        b.set("main", new=None)
        b.set("stage", other="1")
        b.of["main"].kill()
        start(b.of["main"])
        TAP.equal((b.merge("stage", "main"), b.get("main")), ([], KEPT),
                  "merging back after a crash brings only the branch's own work")
        b.set("main", flag="ours")
        b.set("stage", flag="theirs")
        TAP.equal([b.merge("stage", "main", *words) for words in
                   ([], ["--strategy=ours", "--dry-run"], ["--strategy=ours"], [])], [["flag"]] * 3 + [[]],
                  "a decision is remembered although it writes no key; a refusal or a dry run is not")
        old = b.set("stage", step="1")
        b.set("stage", step="2")
        b.merge("stage@%d" % old, "main")
        TAP.equal((b.merge("stage", "main"), b.merge("stage@%d" % old, "main"), b.get("main")["step"]),
                  ([], [], "2"), "the base moves to the moment that was merged, and never back")
        b.of["main"].client.put(b"lock", b"held", lease=b.of["main"].client.lease_grant(1000).ID)
        b.merge("main", "stage")
        TAP.equal((b.merge("stage", "main"), b.get("main").get("lock")), ([], "held"),
                  "a key that was skipped for its lease does not count as deleted")
        b.set("stage", lost="1")
        b.of["main"].stop()
        b.store.control("fail put wal/ 2 after")
        must(b.run("branch", "merge", "stage", "--into=main"))
        b.store.control()
        start(b.of["main"])
        b.set("main", lost=None)
        TAP.equal((call(b.of["main"].client, "Merge", branch="stage").revision, "lost" in b.get("main")),
                  (0, False), "a merge into an idle database moves the base despite lost responses")


def at_once():
    with Branches() as b:
        names = ["a", "b", "c"]
        for name in names:
            b.fork(name)
            b.set(name, **{name: "1"})
        with concurrent.futures.ThreadPoolExecutor(6) as pool:
            done = list(pool.map(lambda name: call(b.of["main"].client, "Merge", branch=name).count, names * 2))
        b.set("main", a=None, b=None, c=None)
        TAP.equal((sum(done), [b.merge(name, "main") for name in names], b.get("main")), (3, [[]] * 3, {}),
                  "concurrent merges all move their bases")


def base_is_gone():
    with rolled_back(*EAGER) as b:
        b.forget("main")
        b.forget("stage")
        TAP.equal((b.merge("stage", "main"), b.get("main")), ([], KEPT), "a base need not be retained")
        b.set("stage", same="3", other="2", new="1")
        b.set("main", other="3")
        b.forget("stage")
        TAP.equal((b.merge("stage", "main", "--strategy=ours"), b.get("main")),
                  (["other"], {"flag": "off", "same": "3", "other": "3", "new": "1"}),
                  "then only a key that both have written is in conflict")

        main, stage = b.of["main"].client, b.of["stage"].client
        maps = [Object("ConfigMap", "default/" + name) for name in "abc"]
        first, second = (each.key.decode() for each in maps[:2])
        create(stage, Object("Namespace", "default"), *maps)
        b.set("stage", twin="1")
        b.set("main", twin="1", early="1")
        b.merge("stage", "main")  # in several transactions
        b.set("main", late="1")
        b.set("stage", new="2")
        b.merge("stage", "main")
        b.set("main", last="1")
        b.merge("stage", "main")  # in none
        delete(stage, *maps[:2])
        b.forget("stage")
        preview = "branch", "merge", "stage", "--into=main", "--strategy=theirs", "--prefix=/registry/", "--dry-run"
        assert storetest.until(lambda: stage.put(b"z", os.urandom(1 << 16)) and  # until a fold has dropped the deletions
                               ask(b.of["main"], *preview)[0] == 1, 120)
        b.set("stage", twin=None, z="1")
        before = values(main)
        TAP.equal((b.merge("stage", "main", "--strategy=theirs"), values(main)), ([first, second, "twin"], before),
                  "a deletion is in conflict even if it has left the history, and no strategy then deletes the key")
        b.merge("stage", "main", "--strategy=theirs", "--theirs=" + first, "--ours=" + second)
        TAP.equal(before.keys() - values(main).keys(), {first.encode(), b"twin"}, "a choice for that key does")


def undone():
    with Branches() as b:
        main = b.of["main"].client

        def merge_and_undo(*words, as_list=False):
            b.merge("work", "main", *words)
            merged = main.status().header.revision
            call(main, "Undo", **({"revisions": [merged]} if as_list else {"revision": merged}))

        b.set("main", changed="0", deleted="0", both="0")
        b.fork("work")
        b.set("main", both="main")
        b.set("work", changed="1", deleted=None, new="1", both="work")
        before, work = b.get("main"), b.get("work")
        merge_and_undo("--strategy=theirs")
        TAP.equal((b.merge("work", "main"), b.get("main")), (["both"], before), "after an undo, the conflict is back")
        merge_and_undo("--strategy=theirs", as_list=True)
        TAP.equal((b.merge("main", "work", "--strategy=ours"), b.get("work")), (["both"], work),
                  "a merge into the branch does not undo its work")
        TAP.equal((b.merge("work", "main", "--strategy=ours"), b.get("main")), (["both"], work | {"both": "main"}),
                  "the next merge brings the keys again")
        b.set("main", new=None)
        TAP.equal((b.merge("work", "main"), b.get("main")), ([], {"changed": "1", "both": "main"}), "but only once")
        b.set("work", late="1")
        merge_and_undo()
        b.merge("work", "main", "--prefix=c")
        b.set("work", later="1")
        TAP.equal((b.merge("work", "main"), b.get("main")), ([], {"changed": "1", "both": "main", "late": "1", "later": "1"}),
                  "a merge of other keys does not use up the offer")
    with Branches(*EAGER) as b:
        main = b.of["main"].client
        b.fork("work")
        b.set("work", new="1")
        b.merge("work", "main")
        call(main, "Undo", revision=main.range(b"new").kvs[0].mod_revision)
        b.forget("main")
        b.set("work", later="1")
        TAP.equal((b.merge("work", "main", "--strategy=theirs")[1:], b.get("main")), ([], {"new": "1", "later": "1"}),
                  "the keys are also offered once the undo's history is gone")


def format_3():
    with Branches(frozen="undone") as b:
        before = b.get("main")
        TAP.equal((b.merge("stage", "main"), b.get("main")), (["flag", "guest", "scratch"], before),
                  "after a merge of format 3, a second one conflicts")
        b.serve("stage")
        TAP.equal(b.merge("main", "stage"), ["flag", "guest", "scratch"], "in both directions")
        TAP.equal(b.merge("stage", "main", "--strategy=ours"), ["flag", "guest", "scratch"],
                  "raising the format does not hide the earlier merges")
        b.set("stage", other="2")
        TAP.equal((b.merge("stage", "main"), b.get("main")), ([], before | {"other": "2"}),
                  "but from then on the base moves")
    with Branches(*EAGER, frozen="undone") as b:
        b.forget("main")
        TAP.ok({"flag", "guest"} <= set(b.merge("stage", "main")), "it also conflicts without the history")


def restored_before_fork():
    wanted = {"app": "1", "flag": "off", "both": "1", "x": "1"}
    with Branches() as b:
        good = b.set("main", app="1", flag="off", both="1")
        b.set("main", app=None, flag="on", junk="1", both=None)
        b.fork("b")
        b.set("b", x="1")
        must(ask(b.of["main"], "restore", "--in-place", "--to-revision=%d" % good))
        TAP.equal((b.merge("b", "main"), b.get("main")), ([], wanted),
                  "a branch does not bring back what a restore took back before its fork")
    with Branches(frozen="restored") as b:
        TAP.equal((b.merge("b", "main"), b.get("main")), ([], wanted), "nor does one of format 3")
    with Branches() as b:
        good = b.set("main", app="1")
        b.fork("a")
        b.set("a", work="1")
        b.merge("a", "main")
        b.fork("b")
        must(ask(b.of["main"], "restore", "--in-place", "--to-revision=%d" % good))
        TAP.equal(b.merge("b", "main"), ["work"], "if that includes a merge, its keys are in conflict")
        TAP.equal((b.merge("a", "main"), b.get("main")), ([], {"app": "1", "work": "1"}),
                  "and that merge can be repeated")


def leased():
    for forgets in (None, "main", "b"):
        with Branches(*EAGER if forgets else []) as b:
            main = b.of["main"].client
            lease = main.lease_grant(1000).ID
            b.fork("b")
            main.put(b"k", b"1", lease=lease)
            main.put(b"lock", b"1", lease=main.lease_grant(1000).ID)
            b.merge("main", "b")
            assert b.get("b") == {"k": "1"}
            b.set("b", k=None)
            if forgets:
                b.forget(forgets)
            TAP.equal(b.merge("b", "main"), ["k"],
                      "the deletion of a merged key with a lease is not lost (history lost: %s)" % forgets)


def through_format_3():
    """Main has merged `k` into c, which had format 3."""
    for is_raised in (False, True):
        with Branches(frozen="through") as b:
            for name in "adc" if is_raised else "ad":
                b.serve(name)
            b.merge("c", "a")
            b.merge("a", "d")
            assert b.get("d") == {"k": "1"}
            b.set("main", k=None)
            TAP.equal([b.merge(name, "main") for name in "ad"], [["k"]] * 2,
                      "a key that went through a branch of format 3 does not return (raised: %s)" % is_raised)
            b.merge("a", "main", "--strategy=ours")
            b.set("a", new="1")
            TAP.equal((b.merge("a", "main"), b.get("main")), ([], {"new": "1"}), "the decision is remembered")


# ---- against a model of git ------------------------------------------------------------------

class Commit:
    def __init__(self, keys, *parents, branch=None):
        self.keys, self.branch = keys, branch
        self.ancestors = {self}.union(*(parent.ancestors for parent in parents))


def three_way(base, ours, theirs):
    if CONFLICT in (ours, theirs):
        return CONFLICT
    return ours if theirs in (ours, base) else theirs if ours == base else CONFLICT


def base_of(ours, theirs):
    common = ours.ancestors & theirs.ancestors
    base, *others = [c for c in common if not any(c in d.ancestors for d in common - {c})]
    for other in others:
        base = Commit(merged(base, other), base, other)
    return base.keys


def merged(ours, theirs):
    """Returns the keys after git's recursive merge."""
    base = base_of(ours, theirs)
    return {key: three_way(base[key], ours.keys[key], theirs.keys[key]) for key in ours.keys}


def merged_since(fork, ours, theirs):
    """Unlike git, a target that was restored to before the source's fork counts as having undone it."""
    if fork in ours.ancestors:
        return merged(ours, theirs)
    undone = Commit(ours.keys, ours, fork)
    keys = merged(undone, theirs)
    if any(c.branch != fork.branch for c in fork.ancestors - ours.ancestors):
        with_fork, without = base_of(undone, theirs), base_of(ours, theirs)
        keys |= {key: CONFLICT for key in keys
                 if with_fork[key] != without[key] and ours.keys[key] != theirs.keys[key]}
    return keys


class Walk:
    """Each prefix has a history of its own, because a merge may take only one."""

    PREFIXES = ("p", "q")

    def __init__(self, branches, exact):
        self.b, self.exact, self.chance, self.log = branches, exact, random.Random(SEED), []
        self.head = {"main": {p: Commit({p + n: None for n in "123"}, branch="main") for p in self.PREFIXES}}
        self.forks = {}  # oldest first
        self.past = {"main": []}
        self.write("main")

    def commit(self, name, keys, revision, source=None):
        self.head[name] = {p: Commit({key: keys.get(key) for key in c.keys}, c, *(source or {}).get(p, ()),
                                     branch=name)
                           for p, c in self.head[name].items()}
        self.past[name].append((revision, self.head[name]))

    def write(self, name):
        key = self.chance.choice(self.PREFIXES) + self.chance.choice("123")
        value = self.chance.choice([None, "x", "y"] if self.exact else [None, str(len(self.log))])
        self.log.append((name, key, value))
        revision = self.b.set(name, **{key: value, "z": "1"})
        self.commit(name, self.b.get(name), revision)

    def fork(self, name):
        self.log.append(("fork", name))
        self.b.fork(name)
        self.head[name] = self.forks[name] = self.head[name.rpartition("/")[0] or "main"]
        self.past[name] = []
        self.commit(name, self.b.get(name), None)

    def fork_between(self, source, target):
        """Returns the earlier of the forks by which the two left their common ancestor."""
        return next(head for name, head in self.forks.items()
                    if (source + "/").startswith(name + "/") != (target + "/").startswith(name + "/"))

    def restore(self, name):
        revision, self.head[name] = self.chance.choice(self.past[name][:6] + self.past[name][-4:])
        self.log.append(("restore", name, revision))
        must(ask(self.b.of[name], *(["restore", "--in-place", "--to-revision=%d" % revision] if revision else
                                    ["branch", "reset", name])))
        self.head[name] = {p: Commit(c.keys, c, branch=name) for p, c in self.head[name].items()}

    def merge(self, source, target):
        prefix, strategy = self.chance.choice(["p", "q", "", ""]), self.chance.choice(["ours", "theirs"])
        self.log.append(("merge", source, target, prefix, strategy))
        prefixes = [prefix] if prefix else self.PREFIXES
        self.b.set(target, **{"z" + target: str(len(self.log))})  # every merge is a commit of its own
        had = self.b.get(target)
        wanted = dict(had)
        for p in prefixes:
            fork, ours, theirs = self.fork_between(source, target)[p], self.head[target][p], self.head[source][p]
            wanted |= merged_since(fork, ours, theirs) if fork in theirs.ancestors else merged(ours, theirs)
        words = source, target, "--strategy=" + strategy, *["--prefix=" + prefix] * len(prefix)
        conflicts = self.b.merge(*words)
        if not self.exact and strategy == "theirs" and conflicts:  # a deletion without a trace must be named
            self.b.merge(*words, *("--theirs=" + key for key in conflicts))
        got = self.b.get(target)
        self.commit(target, got, self.b.of[target].client.range(b"z").header.revision,
                    {p: [self.head[source][p]] for p in prefixes})
        if self.exact and conflicts != sorted(key for key in wanted if wanted[key] is CONFLICT):
            return conflicts, wanted
        wrong = [key for key in wanted if key not in conflicts and wanted[key] not in (got.get(key), CONFLICT)]
        return (wrong, wanted, got) if wrong else None

    def run(self):
        """Returns the first difference from git, or None."""
        forks = {2: "a", STEPS // 8: "b", STEPS // 4: "a/c"}
        for step in range(STEPS):
            name, choice = self.chance.choice(list(self.head)), self.chance.random()
            if step in forks:
                self.fork(forks[step])
            elif choice < (0.4 if self.exact else 0.55) or len(self.head) == 1:
                self.write(name)
            elif choice < 0.6:
                (self.restore if self.exact else self.b.forget)(name)
            elif wrong := self.merge(self.chance.choice([n for n in self.head if n != name]), name):
                return wrong, self.log
        return None


def walks():
    for exact, options, name in (
            (True, [], "merges of relatives and prefixes agree with git, also after restores and resets"),
            (False, EAGER, "without their bases, they agree or conflict")):
        with Branches(*options) as b:
            TAP.equal(Walk(b, exact).run(), None, name)


if t4test.subject() is None:
    TAP.skip_all("no t4 in " + t4test.BUILD_DIR)
for part in (twice, at_once, base_is_gone, undone, format_3, restored_before_fork, leased, through_format_3, walks):
    if part.__name__ in sys.argv[1:] or len(sys.argv) == 1:
        part()
TAP.done()
