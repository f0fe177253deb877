"""reseeded.py - a release has re-seeded the emptied store of a cluster, which then was killed.

One member was down meanwhile, so its directory knows only the lost store.  The last writes are on the
other two disks only.

SPDX-License-Identifier: Apache-2.0
"""

from cluster import have_each_write, kill, members, move_in, roster, start
from data import first_part, second_part, seen, whole
from installed_t4 import Server, frozen, pack, unpack, write_lines
from reseedtest import wipe
from storetest import metric, until


def reseed(servers, place):
    """Returns the exit status and the output of the command."""
    wipe(place / "store")
    view = servers[0].select()
    view.address = ",".join(server.address for server in servers)
    return view.t4("store", "reseed")


def freeze(release, folder):
    place = folder / "reseeded"
    (place / "store").mkdir(parents=True)
    with members(place) as servers:
        leader = start(servers)
        first_part(leader)
        ids = [roster(server) for server in servers]
        absent = next(server for server in servers if server is not leader)
        absent.stop()
        assert until(lambda: leader.status()["sync_members"] == 2)
        present = [server for server in servers if server is not absent]
        done = reseed(present, place)
        assert done[0] == 0, done
        second_part(leader)
        write_lines(place / "seen.txt", seen(leader) + ids)
        assert metric(leader, "t4_store_lag_entries") > 0
        kill(servers, place)
    pack(release, "reseeded", folder)


def check(tap, folder):
    for archive in frozen("reseeded.tar.xz"):
        place = unpack(archive, folder)
        store = "--object-store=file://%s/store" % place
        whole(tap, store, archive.parent.name + "'s re-seeded store")
        with members(place) as servers:
            move_in(servers, place)
            leader = start(servers)
            have_each_write(tap, servers, place, "a re-seeded cluster")
            status, *output = reseed(servers, place)
            tap.ok(status == 0, "they re-seed their store once more", *output)
            leader.must("put", "new", "1")
            lines = seen(leader)
            tap.equal([server.stop() for server in servers], [0, 0, 0], "they take writes, and stop")
        with Server(store) as server:
            tap.equal(seen(server.start()), lines, "a server with an empty disk finds each write in that store")
