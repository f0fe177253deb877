#!/usr/bin/env python3
"""traefik.t - runs guide/integrations.md with Traefik.  Run make check-guides.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from guidetest import ADDRESSES, Guide, eventually

TAP = t4test.Tap()


def routes(host):
    return guide.run("curl -sS -H 'Host: %s.example.com' http://127.0.0.1:8000/page" % host) == "from the shop"


def route(host):
    guide.run(guide.block("Traefik", 2).replace("shop.example", host + ".example"))


with Guide(TAP, "integrations", "traefik", section="Traefik") as guide:
    TAP.diag(guide.run("traefik version").splitlines()[0])
    guide.run(guide.block("Traefik"))
    guide.start_t4(ADDRESSES[:1])
    (guide.root / "page").write_text("from the shop")
    guide.start("shop", sys.executable + " -m http.server --bind 127.0.0.1 8080")
    route("shop")
    (guide.root / "traefik.yaml").write_text(
        guide.local(guide.block("Traefik", 3)) + "global: {checkNewVersion: false, sendAnonymousUsage: false}\n")
    guide.start("traefik", "traefik --configFile=traefik.yaml")
    TAP.ok(eventually(lambda: routes("shop")), "a request follows the route")
    route("second")
    TAP.ok(eventually(lambda: routes("second")) and not routes("shop"), "a changed rule takes effect")
    shutil.rmtree(guide.root / "var/lib" / guide.kill_t4_leader())
    TAP.ok(routes("second"), "Traefik keeps routing without t4")
    guide.start_t4(ADDRESSES[:1])
    route("third")
    TAP.ok(eventually(lambda: routes("third")), "its watch continues after t4 has lost its disk")
TAP.done()
