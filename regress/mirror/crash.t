#!/usr/bin/env python3
"""crash.t - kills a mirror after each write to its store, under load.  Run make check-mirror.

It sweeps the first copy, a second snapshot and the promotion, with and without a lost disk.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import mirrortest
import pki
import storetest
import t4test
from authtest import OK
from etcdclient import api
from mirrortest import FENCED, Mirror, content, leases, lose_disk, put
from storetest import until

TAP = t4test.Tap()
ETCD = mirrortest.etcd().start()
OLD = ETCD.client


def writes(store):
    return sum(line.startswith("put ") and "probe" not in line for line in store.requests())


def slow_down(store):
    """Leaves time for a kill between two writes.  Returns their number so far."""
    store.control("latency 40")
    return writes(store)


def first_copy(t4, store):
    slow_down(store)
    t4.start(wait=False)
    until(lambda: "INFO leading" in t4.log())  # up to here, it starts like any server
    return writes(store), lambda: "following etcd" in t4.log()


def second_snapshot(t4, store):
    t4.start().stop()
    OLD.put(b"missed")
    OLD.compact(OLD.put(b"missed").header.revision)
    os.unlink(t4.log_path)
    return first_copy(t4, store)


def promotion(t4, store):
    t4.start()
    before = slow_down(store)
    return before, t4.client.begin("Mirror/Promote", api.MirrorPromoteRequest()).done


def reset_etcd():
    for alarm in OLD.call("Maintenance/Alarm", api.AlarmRequest()).alarms:
        OLD.call("Maintenance/Alarm", api.AlarmRequest(action="DEACTIVATE", memberID=alarm.memberID, alarm=alarm.alarm))
    OLD.compact(OLD.delete(b"direct", b"directz").header.revision)


def one_crash(stage, crash, step):
    """Returns True if the stage had ended before the crash."""
    with storetest.DirStore() as store, Mirror(ETCD.address, "--take-over-now", *store.options()) as t4:
        OLD.put(b"leased", lease=OLD.lease_grant(3600).ID)
        load = storetest.Load(ETCD.address, "direct", writers=1)
        load.wait(1)
        before, has_ended = stage(t4, store)
        until(lambda: writes(store) >= before + step or has_ended())
        ended = has_ended()
        crash(t4)
        store.control()
        was_fenced = put(OLD) == FENCED
        t4.start()
        if was_fenced:
            t4.reaches("promoted")
        else:
            pki.must(t4.command("mirror", "promote"))
        got = [load.finish().missing(t4.client), content(t4.client), leases(t4.client), put(t4.client), put(OLD)]
        got += [t4.stop(), pki.t4("verify", "--deep", "--object-store=" + store.plain_url).returncode]
        TAP.equal(got, [[], content(OLD), leases(OLD), OK, FENCED, 0, 0], "%s, %s after write %d%s" % (
            stage.__name__, crash.__name__, step, ", etcd fenced" * was_fenced))
    reset_etcd()
    return ended


def store_outage():
    with storetest.DirStore() as store, Mirror(ETCD.address, *store.options()) as t4:
        t4.start()
        store.control("outage")
        failure = t4.client.begin("Mirror/Promote", api.MirrorPromoteRequest(), timeout=2).exception()
        TAP.ok(failure and put(OLD) == OK, "a mirror without its store does not fence etcd")
        store.control()
        TAP.ok(until(lambda: "did not touch etcd" in t4.log()) and put(OLD) == OK, "not later either")
        ETCD.pause()
        call = t4.client.begin("KV/Put", api.PutRequest(key=b"unanswered"))
        TAP.ok(t4.reaches("disconnected") and call.exception(), "a frozen etcd is noticed")
        TAP.ok("NOT fenced" in t4.command("mirror", "promote", "--force").stdout and put(t4.client) == OK,
               "and --force takes over from it")
        TAP.equal(t4.stop(), 0, "the server stops cleanly")
        ETCD.resume()


def main():
    store_outage()
    for stage, crash in itertools.product((second_snapshot, first_copy, promotion), (Mirror.kill, lose_disk)):
        for step in itertools.count(1):
            if one_crash(stage, crash, step):
                break
    TAP.done()


main()
