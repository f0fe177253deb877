#!/usr/bin/env python3
"""891_console.t - the server delivers the console safely, and each page shows real data in a browser.

`make check-console` runs the long walk, regress/console/walk.py.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import gzip
import http.client
import json
import os
import pathlib
import re
import sys
import urllib.parse

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import kubevalues
import storetest
import t4test
from branchtest import ask, must
from consoletest import LIGHT_CHROMIUM, TAP, Console, expect, open_browser
from fleettest import PATIENT, Fleet
from outsidetest import Prefixes
from resttest import Reply, Rest, key_path
from sitetest import t4

KEY, KEY_SHOWN = b"<img src=x onerror=alert(1)>\xff", r"<img src=x onerror=alert(1)>\xff"
USER = "<img src=x onerror=alert(3)>"
VALUE = "<script>alert(2)</script>"
# The shortcut of each page, and a text that it can only have from the server.
PAGES = [("c", "changes", KEY_SHOWN), ("b", "branches", "There is nothing to merge"), ("w", "watch", "Live"),
         ("d", "durability", "The only copy is on this disk"), ("m", "members", "alpha (this server)"),
         ("r", "marks", "before <b>"), ("t", "traffic", "p99 latency"), ("u", "usage", "root"),
         ("n", "contents", "Keys without a prefix"),
         ("l", "log", "--node-id=alpha"), ("e", "settings", "rbac.bcrypt_cost=***"),
         ("s", "scripts", "function answer()"), ("a", "access", "a password"), ("k", "keys", VALUE)]


def fetch(address, path, headers=None, method="GET"):
    with contextlib.closing(http.client.HTTPConnection(address, timeout=120)) as connection:
        connection.request(method, path, headers=headers or {})
        return Reply(connection.getresponse())


def delivery(server):
    at = server.address
    files = {"/ui/" + f.name: f.read_bytes() for f in pathlib.Path(t4test.SRC_DIR, "console").iterdir()
             if f.suffix in (".html", ".css", ".js", ".svg")}
    TAP.ok(0 < sum(map(len, files.values())) <= 380000, "the console takes at most 380 KB")
    TAP.equal([path for path, content in files.items() if fetch(at, path).body != content
               or gzip.decompress(fetch(at, path, {"Accept-Encoding": "br, gzip"}).body) != content], [],
              "each file arrives intact, plain or compressed, without a login")
    index = fetch(at, "/ui/", {"Accept-Encoding": "gzip;q=0"})
    policy = index.headers["Content-Security-Policy"]
    TAP.equal(index.body, files["/ui/index.html"], "a client can refuse compression")
    TAP.ok("unsafe" not in policy and all(rule in policy for rule in (
        "default-src 'none'", "frame-ancestors 'none'", "require-trusted-types-for")), "the policy is strict", policy)
    TAP.equal([fetch(at, path, {"If-None-Match": index.headers["ETag"]}).status for path in ("/ui/", "/ui/main.js")],
              [304, 200], "an ETag matches only its own file")
    TAP.equal([fetch(at, "/ui").status, fetch(at, "/ui/README.md").status, fetch(at, "/ui/main.js%00").status,
               fetch(at, "/ui/", method="POST").status, fetch(server.metrics_address, "/ui/").status],
              [302, 404, 404, 405, 404], "nothing else is served, and nothing on the metrics address")
    browser = {"Accept": "text/html,*/*;q=0.8"}
    front, plain = fetch(at, "/", browser), fetch(at, "/")
    TAP.equal([front.status, front.headers["Location"], plain.status, b"/ui/" in plain.body,
               fetch(server.metrics_address, "/", browser).status], [302, "ui/", 404, True, 404],
              "the front page sends a browser to the console, and tells programs about it")


def pages(ui, api):
    with ui.test("a login leads to the overview"):
        ui.open("overview")
        ui.log_in("root", "pw")
        ui.shows(KEY_SHOWN)
    TAP.equal(set(ui.page.evaluate("performance.getEntriesByType('resource').map(e => e.nextHopProtocol)")) - {""},
              {"h2"}, "over TLS, the browser uses HTTP/2")
    for shortcut, name, text in PAGES:
        if TAP.failed:  # each further failure would wait for its own timeout
            return
        with ui.test("g %s opens %s" % (shortcut, name)):
            ui.press("g", shortcut)
            ui.shows(text, "main." + name)
            ui.lacks(".problem, main img, main script")
    with ui.test("the menu has headings"):
        expect(ui.find("#nav h2")).to_have_text(["Data", "Monitoring", "Administration"])
    with ui.test("a key that is not UTF-8 can be edited"):
        ui.press("j", "e")
        ui.fill("Value", "edited")
        ui.press("Control+Enter")
        ui.click("Save value")
        ui.shows("root via console", ".facts")
        assert api.get(key_path(KEY))["value"] == "edited"
    with ui.test("root disconnects a user, and revokes its tokens"):
        api.post("/users", {"name": USER, "password": "pw"})
        api.put("/users/%s/roles/root" % urllib.parse.quote(USER, safe=""))
        user = api.log_in(USER, "pw")
        with user.watch(prefix="") as stream:
            stream.next()
            ui.open("usage")
            ui.click("Disconnect: " + USER)
            ui.click("Disconnect")
            ui.shows("Closed 1 connection", "#toast")
        ui.click("Revoke tokens: " + USER)
        ui.click("Revoke")
        ui.shows("are revoked", "#toast")
        ui.lacks("main img, dialog img")
        assert user.get("/whoami").status == 401


def several_prefixes(ui, api):
    """It ends as another user."""
    api.post("/users", {"name": "two", "password": "pw"})
    api.post("/roles", {"name": "two"})
    api.put("/users/two/roles/two")
    for where in ({"prefix": "east/"}, {"prefix": "west/"}, {"key": "north/pole"}):
        api.post("/roles/two/permissions", {"op": "read", **where})
    for key in ("east/a", "west/pole", "north/pole", "south/pole"):
        api.put(key_path(key), b"v")
    with ui.test("the Log page explains the server's own words"):
        ui.open("log")
        ui.shows("grows with each new leader", ".term")
    with ui.test("Find covers all that a user may read, and All lists it"):
        ui.open("keys")
        with ui.page.expect_event("load"):
            ui.click("Log out")
        ui.log_in("two", "pw")
        expect(ui.find(".row .name")).to_have_text(["east/", "west/", "north/pole"])
        ui.lacks(".problem")
        ui.fill("Filter", "pole")
        expect(ui.find(".row .name")).to_have_text(["west/pole", "north/pole"])
        ui.find("#open-find").click()
        ui.fill("Find", "pole")
        expect(ui.find("#hits span")).to_have_text(["west/pole", "north/pole"])
    with ui.test("the other pages follow the prefix that the user works in, or chooses"):
        ui.press("Enter")
        ui.find("[data-page=overview]").click()
        ui.shows("1 key under west/")
        ui.page.get_by_label("Your prefixes").select_option("east/")
        ui.shows("1 key under east/")


def editing(ui, api):
    binary = bytes(range(256)) + b"\xef\xbb\xbf\r\n\xc3"
    revision = api.put("/keys/file", binary)["revision"]
    api.put("/keys/file", b"text")
    with ui.test("a past, binary value is downloaded exactly"):
        ui.open("keys", key="file", at=revision)
        with ui.page.expect_download() as saved:
            ui.click("Download")
        assert (saved.value.suggested_filename, saved.value.path().read_bytes()) == ("r%s-file" % revision, binary)
    with ui.test("unsaved text survives Escape, another page, Cancel and a reload, and still notices a later write"):
        ui.open("keys", key="file", tab="edit")
        ui.fill("Value", "unsaved")
        ui.press("Escape", "Escape", "g", "m")
        ui.click("Continue editing")
        ui.click("Cancel")
        ui.click("Undo")
        ui.shows("Unsaved changes", ".note")
        api.put("/keys/file", b"theirs")
        ui.page.reload()
        assert ui.complaints.pop() == "the page opened a dialog: beforeunload"
        ui.click("Save")
        ui.click("Overwrite with mine")
        ui.shows("Saved as", "#toast")
        assert api.get("/keys/file")["value"] == "unsaved"
    with ui.test("the editor asks before it replaces valid JSON with invalid JSON"):
        api.put("/keys/file", b'{"a": 1}')
        ui.open("keys", key="file", tab="edit")
        ui.fill("Value", '{"a": 1,}')
        ui.press("Control+Enter")
        ui.shows("replaces valid JSON with invalid JSON", "dialog")
        ui.press("Enter", "Escape")
        ui.lacks("dialog")
        assert api.get("/keys/file")["value"] == '{"a": 1}'
        ui.click("Save")
        ui.click("Save anyway")
        ui.shows('{"a": 1,}', "pre")


def going_back(ui, api):
    def values():
        return {item["key"]: item["value"] for item in api.items("/keys", prefix="app/")}

    for key in ("app/a", "app/b"):
        api.put(key_path(key), b"old")
    api.post("/marks", {"text": "good"})
    api.delete(key_path("app/a"))
    change = api.put(key_path("app/b"), b"new")["revision"]
    with ui.test("a mark's label names a moment, and a mistyped prefix offers no restore"):
        ui.open("overview")
        ui.fill("Moment", "good")
        ui.press("Enter")
        ui.shows("1 deleted, 1 changed", ".summary")
        ui.fill("Prefix", "ap/")
        ui.press("Enter")
        ui.shows("No key that starts with ap/")
        ui.lacks("main button:has-text('Restore')")
    with ui.test("a restore says where it writes, and can take only deleted keys, which then count as unchanged"):
        ui.fill("Prefix", "app/")
        ui.press("Enter")
        ui.click("Restore this prefix")
        ui.shows("In main on alpha, this writes 2 values under app/", "dialog")
        ui.click("Only the 1 deleted key", "radio")
        ui.click("Restore")
        expect(ui.find(".summary")).to_have_text(re.compile(": 1 changed$"))
        assert values() == {"app/a": "old", "app/b": "new"}
    with ui.test("one earlier change is undone"):
        ui.find(".revisions a[title='revision %s']" % change).click()
        ui.click("Undo revision " + change)
        ui.click("Undo this change")
        ui.shows("Undone", "#toast")
        assert values() == {"app/a": "old", "app/b": "old"}
    with ui.test("a mark is removed"):
        ui.open("marks")
        ui.click("Remove good")
        ui.click("Remove mark")
        ui.shows("Removed the mark", "#toast")
        assert [mark["text"] for mark in api.items("/marks")] == ["before <b>"]
    with ui.test("times of any age are shown in a form that the console and the server read back"):
        for time, text, parsed in ui.page.evaluate("""async () => {
          const { when, parseTime } = await import("./format.js");
          const times = [5, 3e4, 2e5, 4e7].map(age => Math.floor(Date.now() / 1000 - age) * 1000);
          return times.map(t => [t, when(t), parseTime(when(t))]);
        }"""):
            assert parsed == time == api.get("/activity", **{"from": text}, buckets=1)["from"], text


def objects(ui, api):
    web, secret = b"/registry/deployments/shop/web", b"/registry/secrets/shop/db"
    for _, key, value in kubevalues.history():
        if key in (web, secret, b"/registry/namespaces/shop", b"/registry/leases/shop/leader"):
            api.put(key_path(key), value) if value else api.delete(key_path(key))
    with ui.test("an object's history names fields and managers, and folds routine writes"):
        ui.open("keys", key=web, tab="history")
        ui.shows("spec.replicas: 3 → 5", "summary:has-text('with kubectl')")
        ui.lacks("summary:has-text('status.')")
        ui.find(".detail button", has_text="Show them").click()
        ui.shows("status.", "summary")
    with ui.test("a namespace is brought back, and Contents leads to its Secret, which is masked"):
        ui.open("overview")
        ui.click("Bring back Namespace shop")
        ui.shows("Secret 1", ".kinds")
        ui.click("Bring back")
        ui.shows("Brought back 4 keys", "#toast")
        ui.open("contents", by="namespace")
        ui.click("shop", "link")
        ui.click("Secret", "link")
        ui.find(".row", has_text="Secret shop/db").click()
        ui.shows("(hidden)", "pre")
        assert not re.search("hunter|aHVudGVy", ui.page.content())
        ui.click("Show secrets")
        ui.shows("aHVudGVyMw==", "pre")
    with ui.test("a danger must be ticked, and the dialog can download manifests instead"):
        lost = key_path(b"/registry/configmaps/gone/lost")
        api.put(lost, b'{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "lost"}}')
        api.delete(lost)
        ui.open("overview")
        ui.click("Bring back ConfigMap gone/lost")
        ui.find("summary", has_text="Use kubectl instead").click()
        ui.page.get_by_label("Download copies for another namespace").fill("other")
        with ui.page.expect_download() as download:
            ui.click("Download manifests")
        with open(download.value.path()) as file:
            assert "namespace: other" in file.read()
        ui.click("Bring back")
        ui.page.locator("dialog input:invalid").click()
        ui.click("Bring back")
        ui.shows("Brought back 1 key", "#toast")
    with ui.test("one manager's changes are undone after a preview, which shows conflicts with both values"):
        created = api.items("/revisions", key=web)[-1]["revision"]
        ui.open("changes", **{"from": created, "namespace": "shop"})
        ui.click("Undo changes")
        ui.click("kubectl")
        ui.shows("0 → 3", "dialog .change:has-text('conflict')")
        ui.fill("Only changes by these managers", "kubectl-set")
        ui.press("Enter")
        ui.lacks("dialog .choice")
        ui.shows("nginx:1.28 → nginx:1.27", "dialog")
        ui.click("Undo these changes")
        ui.shows("Undone", "#toast")
        spec = api.get(key_path(web), decode="true")["decoded"]["spec"]
        assert (spec["replicas"], spec["template"]["spec"]["containers"][0]["image"]) == (0, "nginx:1.27")


def accounts(ui, api):
    role, role_path = "a/b?", "/roles/a%2Fb%3F"
    reading = [{"op": "read", "prefix": "app/"}]
    with ui.test("root adds a user and a role, and grants them; an empty prefix is refused"):
        ui.open("access")
        ui.click("New user")
        for label, text in (("Name", "ann"), ("Password", "first"), ("Repeat the password", "first")):
            ui.fill(label, text)
        ui.click("Add user")
        ui.click("New role")
        ui.fill("Name", role)
        ui.click("Add role")
        ui.click("Grant permission: " + role)
        ui.click("Grant permission")
        ui.shows("The name is empty", "dialog")
        ui.fill("Key or function name", "app/")
        ui.click("Grant permission")
        ui.click("Grant role: ann")
        ui.click("Grant role")
        ui.shows("Granted a/b? to ann in main on alpha", "#toast")
        assert api.log_in("ann", "first").get("/whoami")["permissions"] == reading
    with ui.test("a deleted role comes back with Undo, and permissions and roles are revoked"):
        api.post(role_path + "/permissions", {"op": "write", "prefix": ""})
        ui.open("access")
        ui.click("Delete role: " + role)
        ui.shows("2 permissions from 1 user", "dialog")
        ui.click("Delete role")
        ui.shows("Deleted the role", "#toast")
        ui.click("Undo")
        ui.shows("Undone", "#toast")
        ui.click("Revoke: write from " + role)
        ui.shows("Revoked write on all keys", "#toast")
        ui.click("Revoke: %s from ann" % role)
        ui.shows("Revoked a/b? from ann", "#toast")
        assert (api.get(role_path)["permissions"], api.get("/users/ann")["roles"]) == (reading, [])
    with ui.test("a password must be typed twice, and any user but root can be deleted"):
        ui.click("Change password: ann")
        ui.fill("Password", "second")
        ui.fill("Repeat the password", "secnod")
        ui.click("Change password")
        ui.shows("The passwords differ", "dialog")
        ui.fill("Repeat the password", "second")
        ui.click("Change password")
        ui.shows("Changed the password", "#toast")
        assert api.post("/login", {"user": "ann", "password": "second"}).status == 200
        ui.click("Delete user: ann")
        ui.click("Delete user")
        ui.shows("Deleted the user", "#toast")
        assert api.get("/users/ann").status == 404
        ui.lacks("[aria-label='Delete user: root'], [aria-label='Revoke: root from root']")


def branches(ui, api):
    sent = []
    ui.page.on("request", lambda r: sent.append(("/db/" in r.url, r.headers.get("authorization"))))
    revision = api.put("/keys/then", b"past")["revision"]
    api.put("/keys/then", b"present")
    with ui.test("a branch from the past opens at once, with a login of its own"):
        ui.open("keys", at=revision)
        ui.click("Branch from here")
        ui.fill("Name", "then")
        ui.click("Create branch")
        ui.shows("Log in to then", "dialog")
        ui.log_in("root", "pw")
        ui.shows("branch then", "#name")
        ui.shows("past")
    with ui.test("the switcher leads back to main, and neither has got the other's token"):
        ui.click("Switch branch")
        ui.click("Open")
        ui.shows("present")
        tokens = {pair for pair in sent if pair[1]}
        assert len(tokens) == len({token for _, token in tokens}) == 2, tokens


def lost_object(browser):
    with storetest.DirStore() as store, t4test.T4([*store.options(), "--scrub-interval=500ms"]) as server:
        server.start()
        store.control("fail put cluster 1000 denied")
        os.unlink(store.path + "/cluster")
        storetest.until(lambda: storetest.metric(server, "t4_store_lost"))
        ui = Console(browser, server)
        with ui.test("a loss in the bucket is named, with what a lost disk would cost"):
            ui.open("durability")
            ui.shows("In the bucket, cluster is missing.")
            ui.shows("Up to everything. No server can start from the bucket.")


def outage(browser):
    with t4test.T4().start() as server:
        ui = Console(browser, server, viewport={"width": 390, "height": 760})
        with ui.test("a phone shows an outage, and a page that could not load recovers by itself"):
            ui.open("members")
            ui.shows("healthy", "td")
            server.kill()
            ui.press("g", "a")
            ui.shows("The server is not responding", "#outage")
            ui.shows("The server is not responding", ".problem")
            server.start()
            ui.shows("Authentication is off")
        ui.page.close()


def outside_branch(browser):
    with Prefixes() as stores:
        must(ask(stores.start("prod"), "branch", "fork", "ci", "--into=" + stores.url("ci")))
        ui = Console(browser, stores.start("ci"))
        with ui.test("the header of an outside branch names it and its parent"):
            ui.open("overview")
            ui.shows("branch ci of " + stores.url("prod"), "#name")


def fleet(browser):
    with Fleet("--bcrypt-cost=4") as server:
        ui = Console(browser, server)
        with ui.test("a fleet's list refreshes itself, counts branches apart, and warns of an open catalog"):
            ui.open("databases")
            ui.shows("The catalog has authentication off")
            server.create("full", no_auth=True, quota_bytes=500000, sleep="never")
            server.rest("full").post("/branches", {"name": "preview"})
            server.rest("full/preview").get("/keys")
            server.rest("full").put("/keys/a", bytes(600000))
            ui.shows("full, unprotected", "td")
            ui.shows("1 database: 1 awake. They have 1 branch.")
            ui.click("full", "link")
            ui.shows("preview", "td")
        with ui.test("a new database takes a quota with a unit, and a dialog has its password and a command that works"):
            ui.click("New database")
            ui.fill("Name", "blue")
            ui.page.get_by_text("More settings").click()
            ui.page.get_by_placeholder("default: 2GiB").fill("8GiB")
            ui.click("Create database")
            ui.shows("shown only now", "dialog")
            password, *_, command = ui.find("dialog code").all_inner_texts()
            assert t4(*command.split()[1:], "--password=" + password, "--command-timeout=100s").returncode == 0
            assert server.show("blue")["quota_bytes"] == 8 << 30
        with ui.test("the overview has the list of t4 doctor"):
            ui.open("overview")
            ui.shows("No. The catalog has authentication off")
            ui.shows("Turn authentication on in Access")
            ui.shows("The database full has run out of space")
            found = json.loads(server.t4("doctor", "--json", *PATIENT)[1])["findings"]
            expect(ui.find(".finding code")).to_have_text([f["command"] for f in found if f["command"] != "t4 auth enable"])


def main():
    with t4test.T4(["--node-id=alpha", "--plugin-option=rbac.bcrypt_cost=4"], {"TZ": "UTC0"}) as server:
        server.add_tls()
        api = Rest(server.start())
        replies = [api.put("/keys/first", b""), api.post("/marks", {"text": "before <b>"}),
                   api.put(key_path(KEY), VALUE.encode()),
                   api.put("/scripts/quiz", b"#!t4 lua name=quiz\nfunction answer() return 42 end\n"),
                   api.post("/branches", {"name": "preview"}), api.post("/users", {"name": "root", "password": "pw"}),
                   api.put("/users/root/roles/root"), api.put("/auth", {"enabled": True})]
        assert all(reply.status < 300 for reply in replies), replies
        delivery(server)
        with open_browser(LIGHT_CHROMIUM) as browser:
            ui, root = Console(browser, server, tls=True), api.log_in("root", "pw")
            for part in (pages, editing, going_back, objects, accounts, branches, several_prefixes):
                if not TAP.failed:
                    part(ui, root)
            lost_object(browser)
            outage(browser)
            outside_branch(browser)
            fleet(browser)
    TAP.done()


main()
