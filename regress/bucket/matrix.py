#!/usr/bin/env python3
"""matrix.py - deletes, damages or sets back each kind of object in turn. See README.md.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import functools
import itertools
import os
import re
import sys
import time
from collections.abc import Iterator

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import object_servers
import t4test
from buckettest import DURABLE, LOCK, MANIFEST, REGISTRY, Site, side_by_side
from clustertest import wait_for
from resttest import Rest

# The options and the number of servers. The first three meet every kind of object.
SHAPES = {"single": ((), 1), "cluster": ((), 3), "fleet": (("--fleet",), 1),
          "async": (("--wal-sync-upload=false",), 1), "catalog": (("--fleet",), 1), "fleet-cluster": (("--fleet",), 2)}
SMALL = {"lock": [LOCK], "manifest": [MANIFEST], "both": [LOCK, MANIFEST], "cluster": ["cluster"], "registry": [REGISTRY],
         "servers": ["servers"], "claim": ["fleet"], "endpoints": ["endpoints"]}
IN_BRANCH = {"inherits": "inherits", "branch-lock": LOCK}
DATA = ("segment", "old-segment", "fence", "old-fence", "archive", "checkpoint", "old-checkpoint", "run", "file")
MUTABLE = ("lock", "manifest", "both", "registry", "servers", "everything")
FENCE_BYTES = 140


def fill(site: Site, kind: str) -> dict[str, bytes]:
    """Returns the objects of an earlier moment."""
    site.checkpoint()
    if kind in ("registry", "endpoints", *IN_BRANCH):
        site.fork("one")
    old = site.copy()
    if kind == "registry":
        site.fork("two")
    if kind in ("archive", "old-fence"):
        wait_for("an archive", lambda: site.put(8) or site.manifest("floor-slot") > 0)
    site.checkpoint()
    site.checkpoint()
    if kind in ("segment", "fence", "checkpoint", "run", "file", "lock", "both", "servers"):
        site.stop()  # for a second term, in which no checkpoint makes the object needless
        site.start("--checkpoint-interval=1h")
    site.put(3)
    return old


def choose(site: Site, kind: str) -> list[str]:
    listed = site.objects.list
    if kind in SMALL:
        return SMALL[kind]
    if kind in IN_BRANCH:
        return ["branches/" + listed("branches/0")[0].split("/")[1] + "/" + IN_BRANCH[kind]]
    if kind == "everything":
        return listed()
    if kind == "old-fence":
        return listed("wal/")[:1]
    if kind in ("segment", "old-segment", "fence"):
        slots = listed("wal/")
        segments = [key for key in slots if len(site.objects.get(key)) != FENCE_BYTES]
        fences = [key for key in slots if key not in segments and key < segments[-1]]
        return [{"segment": segments[-2], "old-segment": segments[0], "fence": fences[-1]}[kind]]
    if kind in ("run", "file"):
        run = listed("run/" + re.findall(r"run-hash (\w+)", site.objects.get(MANIFEST).decode())[-1])[-1]
        files = [(key.split("-")[1:], key) for key in listed("sst/")]
        return [run if kind == "run" else max((age <= run.split("-")[1:], age, key) for age, key in files)[2]]
    if kind == "checkpoint":
        return [key for key in listed("checkpoint/") if key.endswith(f"-{site.manifest('index'):020}/manifest")][-1:]
    return listed("log/" if kind == "archive" else "checkpoint/")[:1]


def harm(site: Site, keys: list[str], fault: str, old: dict[str, bytes]) -> None:
    for key in keys:
        if fault == "damaged":
            site.flip(key, mask=64)
        elif fault == "older" and key in old:
            site.objects.put(key, old[key])
        else:
            site.objects.delete(key)


def run_command(site: Site, state: str, kind: str, fault: str) -> int:
    """The one command that the guide names for this case, if it names any."""
    if (kind, fault) == ("everything", "deleted") and state == "running":
        return site.t4("store", "reseed", "--endpoints=" + ",".join(server.address for server in site.servers))
    if (kind, fault) == ("everything", "deleted") and state == "killed":
        return site.t4("store", "reseed", "--to=" + site.url, *site.store_flags, *("--data-dir=" + s.data_dir for s in site.servers))
    if kind in DATA and state == "running":
        return 0
    return site.repair(*["--force"] * (fault == "older"), *["--accept-loss"] * (state == "diskless"))


def run(shape: str, state: str, kind: str, fault: str, site: Site) -> None:
    options, servers = SHAPES[shape]
    site.launch(*options, "--checkpoint-interval=100ms", *["--scrub-interval=3s"] * (kind in DATA), servers=servers)
    target = site.urls[0 if shape == "catalog" or kind == "endpoints" else -1]
    early = site.copy(target) if shape == "catalog" else None
    old = fill(site, kind)
    if servers > 1:
        site.await_members()
    site.put(durable=False)
    if state == "killed":
        site.kill()
    elif state == "diskless":
        site.stop()
        site.lose_disks()
    site.urls.append(target)
    keys = choose(site, kind)
    assert keys
    harm(site, keys, fault, early or old)
    site.urls.pop()
    with contextlib.ExitStack() as stack:
        if state == "running":  # a write that meets the damage, and may wait for the repair
            stack.callback(Rest(site.servers[0], database=site.database).send("PUT", "/keys/during", b"", DURABLE).close)
        if state == "running" and kind in ("lock", "both", "everything"):
            wait_for("the report", lambda: any("uploads are paused" in s.log() for s in site.servers) or time.sleep(1), 60)
        status = run_command(site, state, kind, fault)
    if state == "diskless" and (kind == "segment" or (kind, fault) == ("everything", "deleted")):
        assert status == 1 and (keys[0] if kind == "segment" else "no readable log") in site.said, "the loss is not named"
        return
    needs_disks = kind in DATA or (kind, fault) == ("everything", "older")
    assert status == 0 or (needs_disks and state != "diskless")
    site.start()
    site.put()
    if site.database:  # the catalog takes writes too
        site.ask("POST", "/databases", {"name": "spare", "no_auth": True}, database="catalog")
    wait_for("t4 verify to pass", lambda: site.verifies() or time.sleep(2), 90)
    site.check_bucket()


def cases() -> Iterator[tuple[str, ...]]:
    for case in itertools.product(("file", "s3"), SHAPES, ("running", "killed", "diskless"),
                                  [*SMALL, *IN_BRANCH, *DATA, "everything"], ("deleted", "damaged", "older")):
        store, shape, state, kind, fault = case
        if shape not in ("single", "cluster", "fleet") and (store == "s3" or kind not in ("manifest", "both")):
            continue
        if (fault == "older" and kind not in MUTABLE) or shape != {"servers": "cluster", "claim": "fleet"}.get(kind, shape):
            continue
        if (store, state) == ("s3", "diskless"):  # the command makes the same requests as after a kill
            continue
        # Without a disk, nothing shows that a whole prefix was set back.
        if kind == "everything" and (fault == "damaged" or (state, fault) == ("diskless", "older")):
            continue
        if re.search(os.environ.get("CASES", ""), " ".join(case)):
            yield case


def main() -> None:
    tap, chosen = t4test.Tap(), list(cases())
    if any(case[0] == "s3" for case in chosen):
        assert os.path.exists(object_servers.Versitygw.path), "run regress/object-servers/build first"
    work = [(functools.partial(run, *case[1:]), case[0] == "s3") for case in chosen]
    for case, failure in zip(chosen, side_by_side(work, int(os.environ.get("WIDTH") or 16)), strict=True):
        tap.ok(not failure, " ".join(case), failure)
    tap.done()


main()
