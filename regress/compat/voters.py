"""voters.py - three voters of a release were killed at once, and start again as this version.

Their last writes are on their disks only.  They must still elect by majority.

SPDX-License-Identifier: Apache-2.0
"""

from cluster import have_each_write, members, move_in, new_fields, start, write_and_kill
from data import first_part, whole
from installed_t4 import compare, frozen, pack, page, unpack
from storetest import until

MAJORITY = "--elections=majority"


def freeze(release, folder):
    place = folder / "voters"
    (place / "store").mkdir(parents=True)
    with members(place, MAJORITY) as servers:
        leader = start(servers, "voters")
        first_part(leader)
        leader.must("restore", "list")  # uploads the log so far
        write_and_kill(leader, servers, place)
    pack(release, "voters", folder)


def check(tap, folder):
    for archive in frozen("voters.tar.xz"):
        place = unpack(archive, folder)
        with members(place, MAJORITY) as servers:
            move_in(servers, place)
            leader = start(servers, "voters")
            have_each_write(tap, servers, place, "killed voters")
            found = new_fields(servers, leader, "pages.txt", "members.txt")
            leader.kill()
            rest = [server for server in servers if server is not leader]
            assert until(lambda: any(page(server.metrics_address, "/healthz/leader")[0] == 200 for server in rest))
            tap.ok(until(lambda: rest[0].t4("put", "newer", "1")[0] == 0) and rest[1].status()["voters"] == 3,
                   "two of the three voters elect another leader, and take writes", rest[0].log_tail())
            tap.equal([server.stop() for server in rest], [0, 0], "they stop")
        whole(tap, "--object-store=file://%s/store" % place, "their store")
    compare(tap, "voters.txt", found, "metrics and status of voters")
