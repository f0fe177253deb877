"""test_t4.py - every function of the binding, against a real database.

SPDX-License-Identifier: Apache-2.0
"""

import datetime
import json
import os
import select
import shutil
import signal
import sys
import tempfile
import threading
import unittest

import t4

SECONDS = 20


class DatabaseTest(unittest.TestCase):
    def setUp(self):
        self.root = tempfile.mkdtemp()
        self.addCleanup(shutil.rmtree, self.root)
        self.path = os.path.join(self.root, "data")
        self.db = t4.open(self.path)
        self.addCleanup(self.db.close)

    def test_keys(self):
        db = self.db
        self.assertEqual(db.put("a", b"1"), 2)
        revision, before = db.put("a", "2", prev_kv=True)
        self.assertEqual((revision, before.value), (3, b"1"))
        self.assertEqual(db.get("a"), t4.KeyValue(b"a", b"2", 2, 3, 2, 0))
        self.assertEqual(db.get("a", revision=2).value, b"1")
        self.assertIsNone(db.get("b"))
        self.assertEqual([(type(kv.key), kv.value) for kv in map(db.get, (bytearray(b"a"), memoryview(b"a")))], [(bytes, b"2")] * 2)
        self.assertRaises(TypeError, db.get, 1)
        db["b"] = "x\0y"
        self.assertEqual(db[b"b"], b"x\0y")
        self.assertTrue("b" in db and "c" not in db)
        with self.assertRaises(KeyError):
            db["c"]
        self.assertEqual(db.delete(prefix="a"), 1)
        del db["b"]
        with self.assertRaises(KeyError):
            del db["b"]
        self.assertEqual(db.count(), 0)
        self.assertEqual(db.revision, 6)
        db.barrier()

    def test_scripts(self):
        db = self.db
        source = """#!t4 lua name=m
            function add(n, key) return {kv.incr(key, n)} end
            trigger {name = "small", before = "put", key = "n", call = function(ev)
              if #ev.new.value > 1 then fail("FAILED_PRECONDITION", "too big", {max = 9}) end
            end}"""
        db.load(source, dry_run=True)
        self.assertEqual(db.modules(), {})
        db.load(source)
        self.assertEqual([db.call("m.add", 2, "n", idempotency_key="k") for _ in "ab"], [[2], [2]])
        with self.assertRaises(t4.ScriptFailed) as raised:
            db.call("m.add", 8, "n")
        self.assertEqual((raised.exception.code, raised.exception.details), (9, {"max": 9}))
        self.assertRaisesRegex(t4.Refused, "m/small .* too big", db.put, "n", "10")
        db.set_trigger("m/small", "off")
        db.put("n", "10")
        db.load(source + " ")
        db.rollback_module("m")
        self.assertEqual(db.modules(), {"m": 1})
        db.remove_module("m")
        self.assertRaises(t4.NotFound, db.remove_module, "m")

    def test_waiting_call(self):
        self.db.load("#!t4 lua name=m\nfunction get(key) if kv.exists(key) then return (kv.value(key)) end kv.wait() end")
        self.assertIsNone(self.db.call("m.get", "a", wait=0.01))
        results = []

        def get(key):
            try:
                results.append(self.db.call("m.get", key, wait=3600))
            except t4.Error as error:
                results.append(type(error))

        threads = [threading.Thread(target=get, args=[key]) for key in ("never", "a")]
        for thread in threads:
            thread.start()
        self.assertIsNone(self.db.call("m.get", "a", wait=0.05))
        self.db["a"] = "1"
        threads[1].join()
        self.db.close()
        threads[0].join()
        self.assertEqual(results, ["1", t4.Closed])

    def test_script_signal(self):
        def handled():
            with open("/proc/self/status") as status:
                return int(status.read().split("SigCgt:")[1].split()[0], 16)

        def spin(db, codes):
            try:
                db.call("m.spin")
            except t4.ScriptFailed as error:
                codes.append(error.code)

        self.db.close()
        before = handled()
        for number in (0, signal.SIGRTMIN + 3):
            with t4.open(self.path, script_signal=number, script_max_timeout="1h",
                         script_max_fuel=10 ** 12) as db:
                db.load("#!t4 lua name=m fuel=%d timeout=1h\n" % 10 ** 12
                        + "function spin() while true do end end")
                codes = []
                thread = threading.Thread(target=spin, args=(db, codes))
                thread.start()
                while thread.is_alive() and not db.kill("m.spin"):
                    thread.join(0.01)
                thread.join()
                self.assertEqual((codes, handled()), ([1], before | (1 << number >> 1)))

    def test_iteration_runs_little_python_for_each_key(self):
        pairs = [(b"k%03d" % i, b"v" * (i % 3 * i)) for i in range(100)]
        self.db.transaction(success=[t4.put(*pair) for pair in pairs])
        lines = []

        def trace(frame, event, arg):
            lines.append(event == "line")
            return trace

        keys = self.db.range()
        sys.settrace(trace)
        found = list(keys)
        sys.settrace(None)
        self.assertEqual([kv[:2] for kv in found], pairs)
        self.assertLess(sum(lines), len(pairs) / 2)

    def test_iteration(self):
        db = self.db
        for i in range(1500):
            db.transaction(success=[t4.put("k%04d" % i, b"v" * 500)] + (
                [t4.put("other", "1")] if i % 100 == 0 else []))
        revision = db.revision
        seen = []
        for kv in db.range(prefix="k", revision=revision):
            if not seen:
                db.delete(start="k0500", end="k1000")
            seen.append(kv.key)
        self.assertEqual(seen, [b"k%04d" % i for i in range(1500)])
        self.assertEqual(db.count(prefix="k"), 1000)
        self.assertEqual(len(list(db.range(start="k14", limit=5))), 5)
        self.assertEqual([kv.key for kv in db.range(start="o")], [b"other"])
        self.assertEqual(len(list(db)), 1001)
        self.assertEqual({kv.value for kv in db.range(keys_only=True)}, {b""})
        unfinished = db.range()
        next(unfinished)
        db.close()
        with self.assertRaises(t4.Closed):
            list(unfinished)
        with self.assertRaises(t4.Closed):
            db.get("k")

    def test_snapshots(self):
        db = self.db
        db["a"] = "old"
        with db.snapshot() as snapshot:
            db["a"] = "new"
            self.assertEqual(snapshot.get("a").value, b"old")
            self.assertEqual([kv.value for kv in snapshot], [b"old"])
            self.assertEqual(snapshot.revision, 2)
            db.compact(3, physical=True)
            db.defragment()
            with self.assertRaises(t4.Compacted) as caught:
                snapshot.get("a")
            self.assertIn("compacted", str(caught.exception))
        with self.assertRaises(t4.FutureRevision):
            db.get("a", revision=100)

    def test_transactions(self):
        db = self.db

        def claim(who):
            return db.transaction(compare=[t4.version("owner") == 0],
                                  success=[t4.put("owner", who)], failure=[t4.get("owner")])

        self.assertTrue(claim("me").succeeded)
        lost = claim("you")
        self.assertFalse(lost.succeeded)
        self.assertEqual(lost.results[0].kvs[0].value, b"me")
        self.assertTrue(db.transaction(
            compare=[t4.value("owner") == "me", t4.mod_revision("owner") < 100,
                     t4.create_revision("owner") != 0, t4.lease("owner") == 0],
            success=[t4.delete("owner")]).succeeded)
        with self.assertRaises(t4.Invalid):
            db.transaction(success=[t4.put("x", ""), t4.put("x", "")])

    def test_leases(self):
        db = self.db
        with db.lease(60) as lease:
            self.assertEqual(lease.granted_ttl, 60)
            db.put("a", "1", lease=lease)
            self.assertEqual(lease.time_to_live()[1], [b"a"])
            self.assertEqual(lease.keep_alive(), 60)
            self.assertEqual(db.leases(), [lease.id])
        self.assertNotIn("a", db)
        with self.assertRaises(t4.NotFound):
            lease.keep_alive()

    def test_a_watch_reports_only_what_it_delivered(self):
        first = self.db.put("a", "1")
        self.db.put("b", "2")
        with self.db.watch("a", start_revision=first) as watch:
            watch.get(SECONDS)
            self.assertEqual(watch.revision, first)

    def test_watch(self):
        db = self.db
        db["a"] = "0"
        with db.watch(prefix="a", prev_kv=True) as watch:
            db["a"] = "1"
            event = next(watch)
            self.assertEqual((event.type, event.key, event.value, event.prev.value),
                             ("put", b"a", b"1", b"0"))
            with self.assertRaises(t4.Timeout):
                watch.get(timeout=0)
            del db["a"]
            readable, _, _ = select.select([watch], [], [], SECONDS)
            self.assertEqual(readable, [watch])
            self.assertEqual(watch.get(0).type, "delete")
        with db.watch(start_revision=2) as past:
            self.assertEqual([next(past).type for _ in range(3)], ["put", "put", "delete"])
            db.close()
            with self.assertRaises(t4.Closed):
                next(past)

    def test_signals(self):
        """Python's signal handlers, including Ctrl-C's, run while a watch waits."""
        waits, handled, in_time = threading.Event(), threading.Event(), []
        main = threading.main_thread().ident

        def interrupt(*_):
            handled.set()
            raise InterruptedError

        def send():
            waits.wait()
            signal.pthread_kill(main, signal.SIGUSR1)
            in_time.append(handled.wait(SECONDS))
            self.db["a"] = "1"

        signal.signal(signal.SIGUSR1, interrupt)
        sender = threading.Thread(target=send)
        sender.start()
        with self.db.watch("a") as watch, self.assertRaises(InterruptedError):
            waits.set()
            next(watch)
        sender.join()
        self.assertEqual(in_time, [True])

    def test_watch_with_callback(self):
        came, done = [], threading.Event()

        def on_event(event):
            came.append(event.value)
            self.db.get("a")  # a callback may use the database
            if len(came) == 100:
                done.set()

        watch = self.db.watch("a", callback=on_event)
        for i in range(100):
            self.db["a"] = str(i)
        self.assertTrue(done.wait(SECONDS))
        self.assertEqual(came, [b"%d" % i for i in range(100)])
        self.db.close()
        self.assertIsInstance(watch.failure, t4.Closed)

    def test_two_databases_and_logs(self):
        logs = [[], []]
        path = os.path.join(self.root, "second")
        with self.assertRaises(t4.Busy):
            t4.open(self.path)
        with t4.open(path, log=lambda level, event: logs[0].append((level, event)),
                     log_level="debug", storage_engine="memory") as second:
            second["a"] = "second"
            self.db["a"] = "first"
            self.assertEqual((self.db["a"], second["a"]), (b"first", b"second"))
            self.assertNotEqual(self.db.info()["cluster_id"], second.info()["cluster_id"])
            self.assertIn("t4_", second.metrics())
        self.assertTrue(any(path in event for _, event in logs[0]) or logs[0])
        self.assertTrue({level for level, _ in logs[0]} <= {"error", "warn", "info", "debug"})

    def test_the_past(self):
        db = self.db
        self.assertEqual(db.read_at(None).kvs, [])
        then = db.put("a", "1")
        db.put("b", "1")
        db.delete("a")
        db.compact(db.revision)
        self.assertEqual([kv.key for kv in db.read_at(then).kvs], [b"a"])
        self.assertEqual([(d.revision, bool(d.after)) for d in db.history("a").changes],
                         [(4, False), (2, True)])
        self.assertEqual([d.key for d in db.diff(a_at=then).changes], [b"a", b"b"])
        self.assertEqual([(r.revision, r.via, r.keys) for r in db.revisions(key="a").revisions],
                         [(4, "library", [b"a"]), (2, "library", [b"a"])])
        self.assertEqual((db.mark("deploy").revision, db.restore_list()[-1].text), (4, "deploy"))
        self.assertIn("window", [period.kind for period in db.restore_list()])
        self.assertEqual(db.restore(then, dry_run=True).deleted, 1)
        self.assertEqual(db.restore(then, prefix="a").revision, 5)
        self.assertEqual(db.count(), 2)
        db.restore(then)
        self.assertEqual([kv.key for kv in db], [b"a"])
        self.assertRaises(t4.FutureRevision, db.read_at, 1000)
        self.assertRaises(t4.Compacted, db.read_at, datetime.datetime(2001, 1, 1))
        self.assertRaises(ValueError, db.restore, then, key="")

    def test_objects(self):
        db, key = self.db, "/registry/example.com/widgets/%s/w"
        for namespace, size in (("shop", 1), ("other", 1), ("shop", 2)):
            db.put(key % namespace, json.dumps({
                "apiVersion": "example.com/v1", "kind": "Widget", "spec": {"size": size},
                "metadata": {"managedFields": [{"manager": "tool%d" % size}]}}))
        db.put("/registry/leases/shop/leader", "")
        widget = {"object": "widgets.example.com/w", "namespace": "shop"}
        self.assertEqual(len(db.read_at(None, namespace="shop").kvs), 2)
        self.assertEqual([d.revision for d in db.history(**widget).changes], [4, 2])
        log = db.revisions(namespace="shop", skip_routine=True, with_managers=True, with_changes=True)
        self.assertEqual([(r.manager, bool(r.changes[0].before)) for r in log.revisions],
                         [(b"tool2", True), (b"tool1", False)])
        self.assertEqual([(t.kind, t.changed) for t in log.tallies], [(b"Lease", 1)])
        self.assertEqual([d.key.decode() for d in db.restore(2, **widget).changes], [key % "shop"])
        self.assertRaises(ValueError, db.restore, 2, namespace="")
        db.delete(key % "shop")
        back = db.restore(None, **widget)
        self.assertEqual((back.created, len(back.warnings)), (1, 2))  # no namespace, no definition

    def test_branches(self):
        db = self.db
        db.put("a", "base")
        self.assertEqual(db.fork("try", expires=3600, root_password="secret").fork_revision, 2)
        self.assertRaises(t4.Exists, db.fork, "try")
        store = "file://" + os.path.join(self.path, "store")
        with t4.open(os.path.join(self.root, "try"), object_store=store, branch="try") as branch:
            branch.put("a", "theirs")
            db.put("a", "ours")
            (conflict,) = db.merge("try").conflicts
            self.assertEqual([kv.value for kv in (conflict.base, conflict.before, conflict.after)],
                             [b"base", b"ours", b"theirs"])
            db.merge("try", strategy="theirs")
            self.assertEqual(db.diff("main", "try").changes, [])
            db.put("a", "base")
            self.assertEqual(db.merge("try").changes, [])  # the base has moved
            branch.reset()
            self.assertEqual(branch["a"], b"base")
            db.fork("other")
            db.unfork("other")
            self.assertEqual([b.name for b in db.branches()], ["main", "try"])
            last = db.revision
            db.close()
            self.assertGreater(branch.promote("try").revision, last)

    def test_mistakes(self):
        with self.assertRaises(t4.Invalid) as caught:
            t4.open(os.path.join(self.root, "other"), storage_enjin="x")
        self.assertEqual(caught.exception.message, 'there is no option "storage_enjin"')
        self.assertIn("storage_engine", caught.exception.hint)
        with self.assertRaises(t4.Invalid):
            self.db.put("", "x")
        with self.assertRaises(ValueError):
            self.db.delete("a", prefix="b")

    def test_threads(self):
        def work(number):
            for i in range(50):
                self.db.put("t%d" % number, str(i))

        threads = [threading.Thread(target=work, args=(n,)) for n in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(self.db.revision, 201)
        self.assertEqual([kv.version for kv in self.db], [50] * 4)


if __name__ == "__main__":
    unittest.main()
