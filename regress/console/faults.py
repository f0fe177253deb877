#!/usr/bin/env python3
"""faults.py - what the console shows while servers, the bucket or the login fail: part of `make check-console`.

Arguments select parts by name.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import authtest
import jwt
import openidtest
import outagetest
import storetest
import t4test
from clustertest import Cluster, wait_for
from consoletest import TAP, Console, expect, open_browser
from cryptography.hazmat.primitives.asymmetric import ec
from resttest import Rest
from screens import DESKTOP, PHONE, SHOTS
from shop import checked, put

LOST = "The server is not responding"
# A text that each page can only have from the server.
PAGES = {"overview": "accepts writes", "keys": "hello", "changes": "first", "marks": "deployed", "branches": "preview",
         "watch": "Live", "durability": "The only copy", "members": "healthy", "contents": "Keys without a prefix",
         "traffic": "median latency", "usage": "Totals", "log": "starting", "scripts": "function answer",
         "access": "Authentication is off", "settings": "Loaded plugins"}


@contextlib.contextmanager
def tab_of(browser, server, **options):
    tab = Console(browser, server, **options)
    yield tab
    tab.page.close()


@contextlib.contextmanager
def separate_cluster(*options):
    """A store on the servers' disk would be the only risk that is worth naming."""
    with Cluster("--plugin-option=rbac.bcrypt_cost=4", *options) as cluster:
        cluster.store.close()
        cluster.store = storetest.DirStore(on_another_disk=True)
        yield cluster


def outages(browser):
    with t4test.T4().start() as server, tab_of(browser, server, viewport=PHONE) as tab:
        api = Rest(server)
        put(api, "first", "hello")
        for reply in (api.post("/marks", {"text": "deployed"}), api.post("/branches", {"name": "preview"}),
                      api.put("/scripts/quiz", b"#!t4 lua name=quiz\nfunction answer() return 42 end\n")):
            checked(reply)
        tab.open("overview")
        tab.shows(PAGES["overview"])
        for page, text in PAGES.items():
            # The first time, its module is missing too, unless an earlier page has needed it.
            for how in ("is opened during an outage", "is loaded, and opened during an outage"):
                with tab.test("on a phone, %s %s, says so, and recovers by itself" % (page, how)):
                    server.kill()
                    tab.open(page)
                    tab.shows(LOST, "#outage")
                    server.start()
                    put(api, "first", "hello")  # for Traffic
                    tab.shows(text, "main." + page)
                    tab.lacks(".problem, [data-outage]")
                if page not in ("keys", "changes", "marks", "branches", "scripts"):
                    break
        for size in (PHONE, DESKTOP):
            with tab.test("a frozen server is not called healthy, at a width of %d" % size["width"]):
                tab.page.set_viewport_size(size)
                tab.open("members")
                tab.shows("healthy", "td")
                server.pause()
                tab.shows(LOST, "#outage")
                expect(tab.page.get_by_text("healthy").locator("visible=true")).to_have_count(0)
                tab.page.screenshot(path=SHOTS / ("frozen-%d.png" % size["width"]))
                server.resume()
                tab.shows("healthy", "td")
        with tab.test("a server that waits for a leader is not called healthy, even before it has an alarm"):
            waiting = api.get("/status") | {"state": "waiting", "clustered": True}
            tab.page.set_viewport_size(PHONE)
            with tab.faking("GET", "/status", 200, waiting):
                tab.open("overview")
                tab.shows("is waiting for a leader", ".big:has(.bad)")
                tab.shows("No leader", "#pulse")
            tab.shows("accepts writes")
            tab.page.set_viewport_size(DESKTOP)
        with tab.test("a watch misses nothing across a restart"):
            tab.open("watch", prefix="w")
            tab.shows("Live")
            put(api, "w1", "")
            tab.shows("w1", ".row")
            server.kill()
            tab.shows("Reconnecting")
            put(Rest(server.start()), "w2", "")
            expect(tab.find(".row .name")).to_have_text(["w2", "w1"])
        with tab.test("the overview and Access follow other clients' changes"):
            tab.open("overview")
            tab.shows("w2", ".revisions")
            put(api, "unseen", "")
            tab.shows("unseen", ".revisions")
            tab.open("access")
            tab.shows("There are no users")
            checked(api.post("/users", {"name": "newcomer"}))
            tab.shows("newcomer", "td")
        with tab.test("a view that was slow to reload does not call itself out of date"):
            assert tab.page.evaluate("""async () => {
              const [{ checkViews, follow }, { sleep }] = await Promise.all([import("./ui.js"), import("./api.js")]);
              const view = document.body.appendChild(document.createElement("div"));
              let finish;
              follow(view, () => new Promise(done => { finish = done; }), { every: 1 });
              for (; !finish; await sleep(0)) checkViews();
              checkViews();
              finish();
              await sleep(0);
              view.remove();
              return view.textContent;
            }""") == ""
        with tab.test("selected text stays, and the page says that it is out of date"):
            tab.find("td b").select_text()
            checked(api.post("/users", {"name": "another"}))
            tab.shows("This is out of date")
            tab.lacks("td:has-text('another')")
            tab.click("Reload")
            tab.shows("another", "td")


def bucket_outage(browser):
    with (storetest.DirStore(on_another_disk=True) as store,
          t4test.T4([*store.options(), "--wal-sync-upload=false", "--upload-max-age=200ms"]).start() as server,
          tab_of(browser, server) as tab):
        with tab.test("an open Durability page notices an outage of the bucket, wherever the focus is"):
            tab.open("durability")
            tab.shows("No data. Every acknowledged write is in the bucket")
            tab.page.get_by_role("main").get_by_role("link", name="Changes").focus()
            store.control("outage")
            put(Rest(server), "key", "at risk")
            tab.shows("of writes. They are not in the bucket yet", ".big.bad")
            tab.shows("the bucket stays unreachable", "td")
            expect(tab.page.get_by_role("main").get_by_role("link", name="Changes")).to_be_focused()
            tab.page.screenshot(path=SHOTS / "bucket-outage.png")
        with tab.test("keys stay readable, and a phone shows the alarm on every page"):
            tab.page.set_viewport_size(PHONE)
            tab.open("keys", key="key")
            tab.shows("at risk", "main")
            tab.shows("Alarm: STORE", "#pulse")
            tab.open("overview")
            tab.shows("No. The object store is failing")
        with tab.test("the warning ends with the outage"):
            store.control()
            tab.shows("No data. Every acknowledged write is in the bucket")
            expect(tab.find("#pulse")).to_be_hidden()


def agree(browser, name, servers, *texts):
    for server in servers:
        with tab_of(browser, server) as tab, tab.test("%s, says %s" % (name, server.name)):
            tab.open("durability")
            tab.shows(texts[0], ".big")
            for text in texts[1:]:
                tab.shows(text, "td")
            tab.page.screenshot(path=SHOTS / "risk.png")


def risks(browser):
    with separate_cluster(*outagetest.MAJORITY) as cluster:
        leader, follower, other = outagetest.voters(cluster)
        agree(browser, "three voters survive a failure", (leader, follower),
              "No data. The service goes on", "Writes and failovers continue")
        with tab_of(browser, follower) as tab, tab.test("a dead member shows in the header, the list and the overview"):
            tab.open("members")
            tab.shows("healthy", "td")
            other.kill()
            tab.shows("2 of 3", "#pulse")
            tab.shows("unreachable", "td")
            tab.open("overview")
            tab.shows("No. 2 of 3 members are reachable; %s is unreachable" % other.name)
            tab.shows("All writes stop", ".bad")
            tab.page.screenshot(path=SHOTS / "dead-member.png")
        agree(browser, "with two voters, the next failure stops all writes", (leader, follower),
              "All writes stop, because they need 2 of the 3 voters")
        leader.kill()
        agree(browser, "with one voter, writes have stopped", [follower],
              "unless a stopped server returns with them. Writes have already stopped")
    with separate_cluster("--elections=lock", "--upload-max-age=200ms") as cluster:
        servers = cluster.start(2)
        agree(browser, "with a lock, one server can go on", servers, "The service goes on with the other server.",
              "Writes continue until a server fails")
        with cluster.store_outage():
            put(Rest(servers[0]), "key", "")
            agree(browser, "but not without the bucket", servers, "All writes stop until the bucket is back")


def failover(browser):
    with separate_cluster(*outagetest.MAJORITY) as cluster:
        leader, follower, other = outagetest.voters(cluster)
        api = Rest(other)
        put(api, "app/a", "old")
        then = put(api, "app/b", "old")
        put(api, "app/a", "wrong")
        put(api, "app/b", "wrong")
        with tab_of(browser, follower) as watch, tab_of(browser, leader) as orphan, tab_of(browser, follower) as restore:
            with restore.test("a restore that was opened before a failover works after it"):
                for tab in (watch, orphan):
                    tab.open("watch", prefix="app/")
                    tab.shows("Live")
                restore.open("changes", prefix="app/", **{"from": then})
                restore.click("Restore this prefix")
                restore.shows("writes 2 values", "dialog")
                put(api, "app/", "before")
                checked(api.delete("/keys/app/"))
                orphan.shows("2 changes")
                leader.kill()
                wait_for("a new leader", lambda: api.put("/keys/other", b"").status < 300)
                restore.click("Restore")
                restore.shows("Restored 2 keys", "#toast")
                assert [item["value"] for item in api.items("/keys", prefix="app/")] == ["old", "old"]
            expected = ["app/b", "app/a", "app/", "app/"]
            with watch.test("a follower's watch has each change once"):
                expect(watch.find(".row .name")).to_have_text(expected)
            with orphan.test("and so has that of the old leader, once it is back"):
                orphan.shows(LOST, "#outage")
                leader.start()
                expect(orphan.find(".row .name")).to_have_text(expected)
                orphan.shows("Live")


def certificate(browser):
    with t4test.T4(["--plugin-option=rbac.bcrypt_cost=4"]) as server:
        server.add_tls("--trusted-ca-file=ca.pem", "--client-cert-auth")
        subprocess.run([t4test.T4.binary, "cert", "--dir", server.directory, "--client=ann"], check=True, capture_output=True)
        api = Rest(server.start())
        put(api, "first", "")
        for reply in (api.post("/users", {"name": "ann"}), api.post("/users", {"name": "root", "password": "pw"}),
                      api.put("/users/ann/roles/root"), api.put("/users/root/roles/root"), api.put("/auth", {"enabled": True})):
            checked(reply)
        identity = {"origin": "https://127.0.0.1:%d" % server.tls_port, "pfxPath": os.path.join(server.directory, "ann.p12")}
        with tab_of(browser, server, tls=True, client_certificates=[identity]) as tab:
            with tab.test("a client certificate logs in, also beside an old token"):
                tab.open("keys")
                tab.shows("ann", ".user")
                tab.page.evaluate("sessionStorage.setItem('t4-token', 'expired')")
                tab.page.reload()
                tab.click("New key")
            with tab.test("the text of a new key survives Escape, and an error is worded for the dialog"):
                tab.fill("Key", "first")
                tab.fill("Value", "typed")
                tab.press("Escape")
                tab.click("Continue editing")
                tab.click("Create key")
                tab.shows("This key already exists", "dialog")
                tab.lacks("dialog:has-text('ETag')")
                tab.fill("Key", "signed")
                tab.click("Create key")
                tab.shows("typed", ".detail")
                tab.shows("ann via console", ".facts")
            with tab.test("the certificate's user is back after a restart, without a login"):
                tab.open("access")
                server.kill()
                tab.shows(LOST, "#outage")
                server.start()
                tab.lacks("[data-outage], dialog, .problem")
                tab.shows("a certificate", "td")
            with tab.test("a password can take the certificate's place"):
                tab.click("Switch user")
                tab.log_in("root", "pw")
                tab.shows("root", ".user")


def openid(browser):
    key, issuer = ec.generate_private_key(ec.SECP256R1()), "https://id.example.com"
    claims = {"iss": issuer, "aud": "t4", "sub": "ann", "groups": ["Operators"]}

    def paste(seconds_left):
        tab.fill("Token", jwt.encode(claims | {"exp": int(time.time()) + seconds_left}, key, "ES256"))
        tab.press("Enter")

    with tempfile.TemporaryDirectory() as scratch:
        plugin = openidtest.Plugin(TAP, scratch)
        openidtest.replace(plugin.keys, jwt.algorithms.ECAlgorithm.to_jwk(key.public_key()))
        openidtest.replace(plugin.roles, "root groups Operators")
        flags = ["--bcrypt-cost=4", "--auth-plugin=rbac,openid", "--plugin-dir=" + plugin.folder, *plugin.options(issuer)]
        with t4test.T4(flags).start() as server, tab_of(browser, server) as tab:
            authtest.enable(server)
            with tab.test("an OpenID token logs in unless it has expired, and its writes have its name"):
                tab.open("keys")
                tab.click("With a token", "radio")
                paste(-3600)
                tab.shows("The server does not accept this token", "dialog")
                paste(3600)
                tab.find(".moment").get_by_role("button", name="New key").click()
                tab.fill("Key", "signed")
                tab.click("Create key")
                tab.shows("openid:ann via console", ".facts")


def main():
    with open_browser() as browser:
        for part in (outages, bucket_outage, risks, failover, certificate, openid):
            if part.__name__ in sys.argv or len(sys.argv) == 1:
                part(browser)
    TAP.done()


main()
