#!/usr/bin/env python3
"""walk.py - uses the whole console as a person does, against real servers: `make check-console`.

Arguments name the parts to run, in that order. Screenshots go to console-shots in the build directory.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import contextlib
import json
import os
import pathlib
import random
import re
import shlex
import sys
import time
from concurrent import futures

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import outagetest
import sitetest
import t4test
import values
from clustertest import Cluster
from consoletest import IS_FIREFOX, TAP, Console, expect, open_browser
from fleettest import Fleet
from jobs import jobs
from kube import BLOG, BLOG_SECRET, HOSTILE, SECRET, WEB, Kube
from resttest import Rest, key_path
from screens import AUDIT, DESKTOP, PHONE, SHOTS, WIDE, another_tab, look_at
from shop import COUNTRIES, PAYMENT, Shop, checked, payment, put, put_all
from storetest import until

BANNER, FLAG = "/config/banner.txt", "/config/flags/new-basket.json"
OWN_FLAGS = ("--listen=", "--data-dir=", "--metrics-addr=")  # a test's server has its own


def before_mistake(shop):
    return time.strftime("%Y-%m-%dT%H:%M:00Z", shop.before_mistake)


def looks(ui, shop):
    then = before_mistake(shop)
    views = {"overview": ("overview", {}, "cleanup"),
             "keys": ("keys", {"prefix": "/config/"}, "Free shipping"),
             "past": ("keys", {"prefix": "/config/tax/", "at": then, "key": "/config/tax/de.json"}, "root via"),
             "history": ("keys", {"prefix": "/config/checkout/", "key": PAYMENT, "tab": "history"}, "timeout: 30s"),
             "changes": ("changes", {"from": then, "key": PAYMENT}, "timeout: 30s"),
             "preview": ("changes", {"from": then, "prefix": "/config/checkout/"}, "Lines with", "Restore this prefix"),
             "branches": ("branches", {"b": "spring-sale"}, "timeout: 45s"),
             "watch": ("watch", {}, "Live"), "durability": ("durability", {}, "Branch from here"),
             "members": ("members", {}, "/stock/sku"), "log": ("log", {}, "starting"),
             "settings": ("settings", {"match": "store"}, "Loaded plugins"), "scripts": ("scripts", {}, "cleanup/stock"),
             "marks": ("marks", {}, "deploy 4.12.0"), "traffic": ("traffic", {}, "median latency"),
             "contents": ("contents", {}, "/stock/"),
             "access": ("access", {"user": "tom", "op": "write", "key": FLAG}, "Yes.")}
    with ui.test("the manual's pictures show a healthy server"):
        ui.open("overview")
        ui.shows("Healthy", "body")
    look_at(ui, views)


def keyboard(ui, shop):
    with ui.test("j, Enter, h and u move through folders and keys"):
        ui.open("keys", prefix="/config/")
        ui.shows("checkout/", ".row")
        ui.press("j", "j", "Enter")
        ui.shows("payment.yaml", ".row")
        ui.press("j", "h")
        ui.shows("Changed by maria")
        ui.press("h", "[")
        ui.shows("timeout: 30s", "[data-past] pre")
        ui.lacks("text=Edit")
        ui.press("]")
        ui.shows("timeout: 3s", "[data-past] pre")
        ui.press("n", "u")
        ui.shows("flags/", ":root:not([data-past]) .row")
        ui.page.go_back()
        ui.shows("payment.yaml", ".row")
    with ui.test("? lists the shortcuts, and / finds a time or a key"):
        ui.press("?")
        ui.shows("Parent folder", "dialog")
        minute = time.strftime("%H:%M", shop.before_mistake)
        ui.press("Escape", "/", *minute, "ArrowDown", "Enter")
        ui.shows(minute, ".keys .summary")
        ui.press("/", *"w-BASKET", "Enter")
        ui.shows('"on": true', "[data-past] pre")
        ui.press("n")
        ui.shows('"on": false', "pre")
    with ui.test("y copies a link to this revision"):
        ui.shows("new-basket", ".row")
        ui.press("y")
        ui.shows("Link copied", "#toast")
        assert "at=" + shop.root.get("/status")["revision"] in ui.page.evaluate("navigator.clipboard.readText()")


def the_way_back(ui, shop):
    with ui.test("a deleted folder reappears during a drag, and the URL keeps the moment"):
        ui.open("keys", prefix="/config/")
        bar = ui.find(".timebar svg").bounding_box()
        ui.lacks(".row:has-text('tax/')")
        ui.page.mouse.move(bar["x"] + bar["width"] - 2, bar["y"] + 20)
        ui.page.mouse.down()
        ui.page.mouse.move(bar["x"] + bar["width"] / 5, bar["y"] + 20, steps=10)
        ui.shows("12 deleted since", ".row")
        ui.page.mouse.up()
        expect(ui.page).to_have_url(re.compile("at="))
        ui.page.reload()
        ui.shows("12 deleted since", ".row")
        ui.page.get_by_role("slider").press("End")
        ui.shows("as they are now")
    with ui.test("one user's deletions are restored in one revision, and undone"):
        ui.open("changes", **{"from": before_mistake(shop)})
        ui.click("maria 13", "radio")
        ui.shows("12 deleted, 1 changed", ".summary")
        ui.press("j", "x")
        ui.click("Restore 12 keys")
        ui.shows("writes 12 values", "dialog")
        ui.click("Restore")
        ui.shows("Restored 12 keys", "#toast")
        revisions = [item["mod_revision"] for item in shop.root.items("/keys", prefix="/config/tax/")]
        assert revisions == revisions[:1] * len(COUNTRIES) != []
        ui.click("Undo")
        ui.shows("Undone", "#toast")
        assert shop.root.items("/keys", prefix="/config/tax/") == []
    with ui.test("the history restores a deleted key, also after a compaction"):
        checked(shop.root.post("/compact", {"rev": shop.root.get("/status")["revision"]}))
        ui.open("keys", prefix="/config/tax/", key="/config/tax/de.json", tab="history")
        ui.click("Restore the deleted value")
        ui.click("Restore")
        ui.shows("de.json", ".row")
    with ui.test("a whole prefix is restored"):
        ui.open("changes", prefix="/config/tax/", **{"from": before_mistake(shop)})
        ui.click("Restore this prefix")
        ui.click("Restore")
        ui.shows("Restored 11 keys", "#toast")
    with ui.test("if the server refuses an undo, Undo restores the keys"), ui.faking("POST", "/undo", 400):
        ui.open("changes", key=PAYMENT, **{"from": before_mistake(shop)})
        ui.find(".detail .primary").click()
        ui.click("Restore")
        ui.shows("Restored 1 key", "#toast")
        ui.click("Undo")
        ui.shows("Undone", "#toast")
        assert shop.value(PAYMENT).decode() == payment("3s")
    with ui.test("a moment before the history is an error, not an empty list"):
        ui.open("keys", at="2001-01-01T00:00:00Z")
        ui.click("Back to now", "link")
        ui.shows("as they are now")


def editing(ui, shop):
    with ui.test("neither Save nor Undo overwrites another user's write unasked"):
        ui.open("keys", prefix="/config/", key=BANNER, tab="edit")
        ui.fill("Value", "mine")
        put(shop.root, BANNER, "theirs")
        ui.press("Control+Enter")
        ui.shows("root has changed this key", "dialog")
        assert shop.value(BANNER) == b"theirs"
        ui.click("Overwrite with mine")
        ui.shows("maria via console", ".facts")
        put(shop.root, BANNER, "later")
        ui.click("Undo")
        ui.shows("It has changed", "#toast")
        assert shop.value(BANNER) == b"later"
    with ui.test("a trigger's refusal is shown, and an edit keeps the lease"):
        ui.open("keys", prefix="/stock/", key="/stock/sku-100", tab="edit")
        ui.fill("Value", "many")
        ui.click("Save")
        ui.shows("the stock must be a number", "dialog")
        ui.press("Escape")
        ui.fill("Value", "7777")
        ui.click("Save")
        ui.click("Save value")
        ui.shows("7777", "pre")
        assert "lease" in shop.root.get(key_path("/stock/sku-100"))
    with ui.test("a lost response is reported as an unknown outcome"):
        ui.click("Delete")
        ui.shows("7777", "dialog")
        with ui.faking("DELETE", "/keys/"):
            ui.click("Delete key")
            ui.shows("may or may not have taken effect", "dialog")


def hostile_data(ui, shop):
    markup = "<img src=x onerror=alert(1)>"
    names = {markup.encode(): markup, b"..": "..", b"a b+%2F?#&=": "a b+%2F?#&=", b"__proto__": "__proto__",
             "gpj.\u202eexe".encode(): r"gpj.\xe2\x80\xaeexe", b"two\nlines\0": r"two\x0alines\x00",
             b"\xed\xa0\x80": r"\xed\xa0\x80", rb"\xfe": r"\\xfe", "Zürich💰".encode(): "Zürich💰", b"L" * 1000: "L" * 1000}
    for name in names:
        put(shop.root, b"/odd\xff/" + name, markup + name.hex())
    with ui.test("each hostile name is shown as text, and opens its own value"):
        ui.open("keys", prefix="/")
        ui.find(".row", has_text=r"odd\xff/").click()
        expect(ui.find(".row .name")).to_have_text([names[name] for name in sorted(names)])
        for name in sorted(names):
            ui.press("j")
            ui.shows(markup + name.hex(), "pre")
        ui.page.reload()
        ui.shows(markup + max(names).hex(), "pre")
        ui.lacks("img")
    with ui.test("a key of any bytes is created, deleted and restored"):
        ui.click("New key")
        ui.fill("Key", r"\x00\xfe/..")
        ui.fill("Value", "new")
        ui.click("Create key")
        ui.shows("new", "pre")
        ui.click("Delete")
        ui.click("Delete key")
        ui.shows("This key does not exist")
        ui.click("Undo")
        ui.shows("new", "pre")
        assert shop.value(b"\0\xfe/..") == b"new"
    for name, value in [("random bytes", random.Random(1).randbytes(3000)), ("CR LF and a BOM", b"\xef\xbb\xbfa\r\n\\x41\r")]:
        with ui.test("the editor preserves " + name):
            revision = int(put(shop.root, "..", value))
            ui.open("keys", key="..", tab="edit")
            ui.click("Save")
            ui.click("Save value")
            ui.shows("Saved as revision %d" % (revision + 1), "#toast")
            assert shop.value("..") == value
    for name, value, text in [("a large number", '{"id":12345678901234567891}', '"id": 12345678901234567891'),
                              ("deep JSON", "[" * 3000 + "7" + "]" * 3000, "7"), ("a megabyte", "word " * 200000 + "end", "word end"),
                              ("a Kubernetes object", b"k8s\0\n\x09\n\x02v1\x12\x03Pod\x12\0", "kind: Pod")]:
        with ui.test(name + " is shown faithfully"):
            put(shop.root, "..", value)
            ui.open("keys", key="..")
            ui.shows(text, ".value")
    with ui.test("the browser refuses markup, even from the console's own code"):
        assert ui.page.evaluate("() => { try { document.body.innerHTML = '<b>'; } catch { return true; } }")
        refusal = re.compile("TrustedHTML|require-trusted-types")
        # The browser reports it later. A call into the page lets Playwright handle that event.
        assert until(lambda: ui.page.evaluate("true") and any(map(refusal.search, ui.complaints)))
        ui.shows("Keys")
        ui.complaints[:] = [text for text in ui.complaints if not refusal.search(text)]


def branches(ui, shop):
    with ui.test("a merge needs a decision for each conflict, and follows it"):
        ui.open("branches", b="spring-sale")
        for key, side in ((PAYMENT, "spring-sale"), (FLAG, "main")):
            expect(ui.find(".sticky button")).to_be_disabled()
            ui.find(".change", has_text=key).get_by_role("radio", name=side).click()
        ui.click("Merge into main")
        ui.shows("Merged 2 keys", "#toast")
        assert shop.value(PAYMENT).decode() == payment("45s") and b"false" in shop.value(FLAG)
    with ui.test("a branch is created from the past"):
        ui.open("keys", at=5)
        ui.click("Branch from here")
        ui.fill("Name", "load-test")
        ui.click("Create branch")
        ui.shows("exists", "dialog .error")
        ui.fill("Name", "old")
        ui.click("Create branch")
        ui.shows("Log in to old", "dialog")
        ui.page.goto(ui.origin + "ui/#/branches?b=old")
        ui.shows("main at revision 5", ".facts")
    with ui.test("the command that is shown serves the branch"):
        words = shlex.split(ui.find(".advice pre").inner_text())
        assert words[:2] == ["t4", "run"] and all(any(word.startswith(flag) for word in words) for flag in OWN_FLAGS)
        with t4test.T4([word for word in words[2:] if not word.startswith(OWN_FLAGS)]).start() as branch:
            assert Rest(branch).log_in("maria", "pw").get("/status")["branch"] == "old"
            branch.stop()
    with ui.test("a branch is deleted"):
        ui.click("Delete")
        ui.click("Delete branch")
        ui.shows("Deleted old", "#toast")
        assert shop.root.get("/branches/old").status == 404


def own_branch(ui, _shop):
    name, twin = ("preview-of-the-spring-sale-for-the-" + end for end in ("north", "south"))
    with t4test.T4().start() as server, another_tab(ui, server, viewport=PHONE) as tab:
        main, branch = Rest(server), Rest(server, database=name)
        put_all(main, dict.fromkeys("abc", "base"))
        for body in ({"name": name}, {"name": twin}, {"name": "child", "from": twin}):
            checked(main.post("/branches", body))
        put_all(main, dict.fromkeys("abc", "main"))
        put_all(branch, dict.fromkeys("abc", "branch"))

        def choose(branch_name):
            tab.find(".graph a[data-name='%s']" % branch_name).press("Enter")

        def side(key, text):
            return tab.find(".change", has=tab.find("summary code", has_text=key)).get_by_role("radio", name=text, exact=True)

        with tab.test("a branch that does not exist is not opened, and its address has a way back"):
            tab.open("overview")
            tab.shows("Is it healthy?")
            assert "no branch" in tab.page.evaluate(
                "import('./place.js').then(place => place.openPlace('gone')).catch(problem => problem.summary)")
            tab.page.goto(tab.origin + "db/gone/ui/")
            tab.shows("There is no branch gone. Check the name.")
            tab.click("Back to the main console")
            tab.shows("Is it healthy?")
        with tab.test("a branch's own console shows its origin, and leads to the merge"):
            tab.page.goto("%sdb/%s/ui/#/branches" % (tab.origin, name))
            tab.shows("main at revision 2", ".origin")
            tab.complaints += tab.page.evaluate(WIDE)
            tab.page.screenshot(path=SHOTS / "own-branch.png")
            tab.click("Merge into main")
            tab.shows("3 conflicts to decide")
        with tab.test("long names are shown in full"):
            for text in tab.find(".graph .name").all():
                box = text.bounding_box()
                assert box["x"] + box["width"] <= PHONE["width"], text.text_content()
            tab.complaints += tab.page.evaluate(WIDE)
            tab.page.screenshot(path=SHOTS / "long-names.png")
        with tab.test("choices survive another branch and a write to main, unless their own key has changed"):
            for key in "abc":
                side(key, name).click()
            choose(twin)
            tab.shows("There is nothing to merge")
            choose(name)
            expect(side("b", name)).to_be_checked()
            put(main, "b", "later")
            tab.shows("This is out of date")
            tab.click("Merge into main")
            tab.shows("Nothing was merged. Choose a side for each conflict", "#toast")
            tab.shows("1 conflict to decide")
            side("b", "main").click()
            tab.click("Merge into main")
            tab.shows("Merged 2 keys", "#toast")
            assert [item["value"] for item in main.items("/keys")] == ["branch", "later", "branch"]
        with tab.test("a branch is deleted, and its own branch stays"):
            choose(twin)
            tab.click("Delete")
            tab.page.get_by_label("Keep its own branches").check()
            tab.click("Delete branch")
            tab.shows("Deleted " + twin, "#toast")
            assert main.get("/branches/%s%%2Fchild" % twin).status == 200


def scripts(ui, shop):
    source = "#!t4 lua name=hello\nfunction greet() return %s end\n"
    with ui.test("a new module is checked, saved and tried without writing"):
        ui.open("scripts", new=1)
        ui.click("Check")
        ui.shows("The module loads")
        assert shop.root.get("/scripts/hello").status == 404
        ui.click("Save")
        ui.click("Save module")
        ui.shows("Call for real")
        ui.click("Run without writing")
        ui.shows("/hello/visits", ".effects")
        assert shop.value("/hello/visits") is None
    with ui.test("the editor names a faulty line, keeps a draft, and notices another user's version"):
        ui.fill("Source", source % "+")
        ui.click("Save")
        ui.shows("hello:2", ".problem button")
        ui.fill("Source", source % "3")
        checked(shop.root.put("/scripts/hello", (source % "2").encode()))
        ui.open("scripts", s="hello")
        ui.click("Save")
        ui.click("Overwrite with mine")
        ui.shows("Saved hello as version 3", "#toast")
        assert shop.root.get("/scripts/hello")["source"] == source % "3"
    with ui.test("a module is rolled back and removed, and a trigger is switched off"):
        ui.find("tr", has_text="by root").get_by_role("button").click()
        ui.click("Use this version")
        ui.shows("return 2", ".editor")
        ui.click("Remove module")
        ui.click("Remove")
        ui.shows("function expired", ".editor")
        ui.click("off", "radio")
        ui.shows("now set to off", "#toast")
        put(shop.root, "/stock/unchecked", "many")


def durability(ui, shop):
    with ui.test("a checkpoint is made, and the store is verified"):
        ui.open("durability")
        ui.click("Checkpoint now")
        ui.shows(shop.root.get("/status")["revision"], "td.n")
        ui.click("Verify the store")
        ui.shows("The store is intact")
        ui.click("Estimate cleanup")
        ui.shows("The next cleanup can delete")


def touch(control):
    if IS_FIREFOX:  # its simulated tap does not click
        control.click()
    else:
        control.tap()


def limited_user(ui, shop):
    with another_tab(ui, shop.server, viewport=PHONE, has_touch=True, is_mobile=True) as tab:
        with tab.test("on a phone, a user without root gets the pages and buttons that work"):
            tab.open("overview")
            tab.log_in("tom", "wrong")
            tab.shows("password is wrong", "dialog")
            tab.page.screenshot(path=SHOTS / "login.png")
            tab.log_in("tom", "pw")
            tab.shows("keys under /config/")
            touch(tab.find("[data-page=keys]"))
            touch(tab.find(".row", has_text="release"))
            tab.shows("4.12.0", "pre")
            tab.lacks("[data-page=settings], button:text('Delete'), .problem")
            tab.open("keys", prefix="/stock/")
            tab.click("Show my permissions", "link")
            tab.fill("Key", "/stock/x")
            tab.shows("No. No role of tom")
        with tab.test("an edit survives the end of the session"):
            tab.open("keys", prefix="/config/flags/", key=FLAG, tab="edit")
            tab.fill("Value", '{"kept": true}')
            checked(shop.root.put("/users/tom/password", {"password": "new"}))
            tab.shows("Your session has ended", "dialog")
            tab.log_in("tom", "new")
            tab.click("Save")
            tab.click("Save value")
            tab.shows('"kept": true', "pre")
        with tab.test("logging out forgets the token, and a pasted token logs in"):
            tab.click("More")
            tab.click("Log out")
            tab.click("With a token", "radio")
            tab.fill("Token", shop.root.headers["Authorization"].split()[1])
            tab.press("Enter")
            expect(tab.find(".user b")).to_have_text("root")


def new_server(ui, _shop):
    with t4test.T4().start() as server, another_tab(ui, server) as tab:
        with tab.test("a new server needs no login, and its empty pages work"):
            for page, text in [("overview", "0 keys"), ("changes", "No changes found"), ("branches", "no branches"),
                               ("durability", "no checkpoint"), ("scripts", "no triggers"),
                               ("access", "Authentication is off"), ("keys", "There are none")]:
                tab.open(page)
                tab.shows(text)
                tab.lacks(".problem")
        with tab.test("the very first write appears by itself, and counts as a change"):
            put(Rest(server), "first", "hello")
            tab.shows("hello", ".row")
            tab.open("changes")
            tab.shows("1 created", ".summary")
        with tab.test("the overview's suggested moment is within the short history"):
            tab.open("overview")
            tab.click("Show the keys as they were")
            tab.shows("as they were at", ".summary")
            tab.lacks(".problem")
        with tab.test("a watch pauses, keeps its list after Back, misses nothing meanwhile, and saves its events"):
            tab.open("watch", prefix="w")
            tab.shows("Live")
            tab.press("p")
            put(Rest(server), "w1", "one")
            tab.shows("Paused, 1 change")
            tab.lacks(".row")
            tab.press("p")
            put(Rest(server), b"w2\xff", "")
            expect(tab.find(".row")).to_have_count(2)
            with tab.page.expect_download() as saved:
                tab.click("Save")
            assert base64.b64decode(json.loads(saved.value.path().read_text().splitlines()[1])["key_base64"]) == b"w2\xff"
            tab.find(".row").last.click()
            tab.shows("Created", ".versions")
            put(Rest(server), "w3", "")
            tab.page.go_back()
            expect(tab.find(".row .name")).to_have_text(["w3", r"w2\xff", "w1"])
        with tab.test("on a small phone, Watch shows values, and each item of the menu can be reached"):
            tab.page.set_viewport_size({"width": 375, "height": 553})
            tab.shows("one", ".row .preview")
            tab.click("More")
            for item in tab.find("#nav a, #nav button").all():
                item.scroll_into_view_if_needed()
                expect(item).to_be_in_viewport(ratio=0.9)
            tab.page.screenshot(path=SHOTS / "more.png")
            tab.press("Escape")
            expect(tab.find("#more")).to_be_focused()
        with tab.test("with the keyboard alone, a user is added, and the focus returns to its button"):
            tab.open("access")
            tab.page.get_by_role("button", name="New user").press("Enter")
            tab.fill("Name", "app")
            tab.press("Enter")
            tab.shows("app", "td")
            expect(tab.page.get_by_role("button", name="New user")).to_be_focused()
        with tab.test("authentication is turned on, which creates root and logs in"):
            tab.page.get_by_role("button", name="Turn authentication on").press("Enter")
            tab.shows("1 user can log in: app", "dialog")
            tab.page.screenshot(path=SHOTS / "auth-on.png")
            tab.press(*"pw", "Tab", *"pw", "Enter")
            expect(tab.find(".user b")).to_have_text("root")
            tab.shows("a password", "td")
            tab.lacks("dialog")
            assert Rest(server).get("/keys").status == 401 and Rest(server).log_in("root", "pw").get("/whoami")["admin"]


def follower(ui, _shop):
    with Cluster() as cluster:
        _, server, _ = cluster.start(3)
        with another_tab(ui, server) as tab, tab.test("a follower writes and shows history"):
            put(Rest(server), "k", "old")
            tab.open("overview")
            tab.shows("follows the leader")
            tab.shows("3 of 3 members are reachable")
            tab.shows("The store is on the same disk")
            tab.open("keys", key="k", tab="edit")
            tab.fill("Value", "new")
            tab.click("Save")
            tab.click("Save value")
            tab.shows("via console", ".facts")
            tab.click("Undo")
            tab.shows("old", "pre")
        checked(Rest(server).post("/branches", {"name": "rehearsal"}))
        with (t4test.T4(["--object-store=" + cluster.store.plain_url, "--branch=rehearsal"]).start() as branch,
              another_tab(ui, branch) as tab, tab.test("a branch's server has its name and color, and leads to the merge")):
            tab.open("durability")
            tab.shows("branch rehearsal", "#name")
            expect(tab.page).to_have_title(re.compile(r"^\[rehearsal\] Durability"))
            tab.shows("Everything. The store is on the same disk")
            assert len({t.find("#top").evaluate("top => getComputedStyle(top).backgroundColor") for t in (ui, tab)}) == 2
            tab.page.screenshot(path=SHOTS / "branch-server.png")
            tab.open("branches")
            tab.click("Merge into main")
            tab.fill("Address", "http://" + server.address)
            tab.press("Enter")
            tab.shows("What a merge would write")
            expect(tab.page).to_have_url("http://%s/ui/#/branches?b=rehearsal" % server.address)


def voters(ui, _shop):
    with Cluster(*outagetest.MAJORITY) as cluster:
        _, server, _ = outagetest.voters(cluster)
        cluster.add("--replica").start()
        with another_tab(ui, server) as tab, tab.test("the list of servers shows the mode and the voters"):
            tab.open("members")
            tab.shows("A majority of the voters elects the leader")
            tab.shows("replica", "td")
            expect(tab.page.locator("td", has_text=", voter")).to_have_count(3)
            look_at(tab, {"voters": ("members", {}, "A majority of the voters")})


def many_keys(ui, shop):
    for first in range(0, 100000, 5000):
        put_all(shop.root, {"/sessions/%06d" % i: "user %d" % i for i in range(first, first + 5000)})
    with ui.test("a folder of 100,000 keys scrolls to its end, with few rows in the document"):
        ui.open("keys", prefix="/")
        ui.find(".row", has_text="100,000 keys").click()
        ui.shows("000000", ".row")
        ui.find(".list").evaluate("list => { list.scrollTop = list.scrollHeight; }")
        ui.shows("user 99999", ".row")
        assert ui.find(".row").count() < 60
    with ui.test("the filter searches all of them"):
        ui.fill("Filter", "98765")
        expect(ui.find(".row .name")).to_have_text(["098765"])
    with ui.test("Changes says when its list is incomplete"):
        ui.open("changes", prefix="/sessions/")
        ui.shows("The list is incomplete")


def finding_objects(tab, kube):
    with tab.test("the overview puts deletions first, with a namespace on one line, and folds heartbeats"):
        tab.open("overview")
        lines = tab.find(".revisions code")
        expect(lines.nth(6)).to_have_text("deleted Namespace shop and its objects")
        assert all(text.startswith("deleted Secret blog/") for text in lines.all_inner_texts()[:6])
        tab.lacks(".revisions code:has-text('Lease')")
        tab.shows("routine writes folded")
        tab.click("Show them")
        tab.shows("Lease kube-system/apiserver", ".revisions")
    with tab.test("the search field finds an object, a namespace, and what was deleted"):
        for text, result, where in (("deploy/web", "replicas: 3", "pre"), ("blog", "Service blog/web", ".row"),
                                    ("secret/db -n shop", "Deleted by kube-apiserver", ".versions")):
            tab.press("/")
            tab.fill("Find", text)
            tab.press("Enter")
            tab.shows(result, where)
    with tab.test("a secret reaches the browser only on request, and a download has the stored bytes"):
        revision = kube.root.items("/history/" + SECRET)[1]["revision"]
        for page, query in (("keys", {"at": revision}), ("keys", {"tab": "history", "v": revision}),
                            ("changes", {"from": 2, "to": revision})):
            tab.open(page, key=SECRET, **query)
            tab.shows("(hidden)")
            assert "aHVudGVy" not in tab.page.content()
            tab.click("Show secrets")
            tab.shows("aHVudGVyMw==")
        tab.open("keys", key=SECRET, at=revision)
        with tab.page.expect_download() as saved:
            tab.click("Download")
        assert saved.value.path().read_bytes() == kube.root.get(key_path(SECRET), raw="true", rev=revision).body
    with tab.test("a watch shows fields, and hostile names and fields stay text"):
        tab.open("watch", namespace="blog")
        tab.shows("Live")
        for number in (1, 9007199254740993):
            kube.put_widget({"<img src=y>\u202e": number})
        tab.shows("1 → 9007199254740993", ".row")
        tab.shows(r"<img src=y>\xe2\x80\xae", ".row")
        tab.find(".row").first.click()
        tab.shows("9007199254740993", ".fields ins")
        tab.shows(HOSTILE, "h2")
        tab.lacks("img")


def bringing_back(tab, kube):
    with tab.test("a deleted Secret is brought back from the overview"):
        tab.open("overview")
        tab.click("Bring back Secret blog/tls")
        tab.click("Bring back")
        tab.shows("exists again", ".revisions")
        assert kube.value("/registry/secrets/blog/tls") and kube.value("/registry/secrets/blog/s3") is None
    with tab.test("a namespace is brought back after a preview, and that is undone"):
        tab.open("keys", key="/registry/namespaces/shop", tab="history")
        tab.click("Bring back Namespace shop")
        tab.shows("Deployment 1", ".kinds")
        tab.shows("Service shop/web", ".warnings")
        expect(tab.find(".warnings")).not_to_contain_text(re.compile("--print|t4 undo"))
        expect(tab.find("dialog h2")).to_be_in_viewport()
        tab.click("Bring back")
        danger = tab.page.get_by_label("Accept the danger address-taken")
        expect(danger).to_be_focused()
        assert kube.value(WEB) is None
        danger.check()
        tab.click("Bring back")
        tab.shows("keys of namespace shop", "#toast")
        assert "deletionTimestamp" not in kube.root.get(key_path("/registry/namespaces/shop"), decode="true")["decoded"]["metadata"]
        assert kube.value(WEB)
        tab.click("Undo")
        tab.shows("Undone", "#toast")
        assert kube.root.items("/keys", namespace="shop") == []
        tab.click("Close")


def undoing(tab, kube, lost):
    with tab.test("an undo with a danger waits until the user accepts it"):
        deletion = int(kube.root.items("/history/" + lost)[0]["revision"])
        tab.open("changes", to=deletion, **{"from": deletion - 1})
        tab.find("main button", has_text="Undo").click()
        danger = tab.page.get_by_label("Accept the danger missing-namespace")
        tab.find("dialog .primary").click()
        expect(danger).to_be_focused()
        assert kube.value(lost) is None
        danger.check()
        tab.find("dialog .primary").click()
        tab.shows("Undone", "#toast")
        assert kube.value(lost)
        tab.click("Close")


def contents(tab, kube):
    names = tab.find("td:first-child a")
    with tab.test("Contents leads from a kind through its namespaces to the objects, and back"):
        tab.open("contents", period="60m")
        expect(names.first).to_have_text("Pod")
        tab.click("busiest first", "radio")
        expect(names.first).to_have_text("Lease.coordination.k8s.io")
        tab.click("ReplicaSet.apps", "link")
        tab.shows("Only ReplicaSet.apps")
        tab.click("blog", "link")
        tab.shows("ReplicaSet blog/run-10", ".row")
        tab.page.go_back()
        expect(tab.page.get_by_role("radio", name="namespace")).to_be_checked()
        tab.click("Show everything", "link")
        tab.click("prefix", "radio")
        tab.click("/registry/", "link")
        tab.shows("/registry/pods/", "td")
    with tab.test("hostile kinds, namespaces, managers and keys stay text in Contents"):
        value = json.dumps({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {
            "managedFields": [{"manager": "<img src=m>", "operation": "Update", "time": "2026-01-01T00:00:00Z"}]}})
        for _ in range(2):
            put(kube.api, "/registry/example.com/<img src=k>/<img src=n>\u202e/" + "L" * 200, value)
        tab.open("contents", prefix="/registry/example.com/", by="kind,namespace", period="60m")
        expect(names.first).to_have_text(r"<img src=k>.example.com in <img src=n>\xe2\x80\xae")
        tab.shows("<img src=m>", "td")
        assert "\u202e" not in tab.page.content()
        tab.lacks("img")
        for size in (PHONE, DESKTOP):
            tab.page.set_viewport_size(size)
            tab.complaints += tab.page.evaluate(AUDIT)
        tab.find("td:last-child a").first.click()
        tab.shows("<img src=n>", "h2")
        tab.lacks("img")


def kubernetes(ui, _shop):
    with contextlib.closing(Kube()) as kube, another_tab(ui, kube.server) as tab:
        tab.open("overview")
        tab.log_in("root", "pw")
        tab.shows("Is it healthy?")
        image = next(v["revision"] for v in kube.root.items("/history/" + WEB, decode="true") if v.get("manager") == "kubectl-set")
        look_at(tab, {"kube-overview": ("overview", {}, "Namespace shop"),
                      "kube-object": ("keys", {"namespace": "blog", "key": BLOG}, "By"),
                      "kube-history": ("keys", {"namespace": "shop", "key": WEB, "at": image, "tab": "history", "v": image}, "nginx:1.28"),
                      "kube-changes": ("changes", {"from": image}, "Namespace shop"),
                      "kube-bring-back": ("overview", {}, "warning", "Bring back Namespace shop")})
        finding_objects(tab, kube)
        bringing_back(tab, kube)
        kube.add_branch()
        look_at(tab, {"kube-merge": ("branches", {"b": "upgrade"}, "nginx:1.28")})
        with tab.test("a merge's review hides a secret until the user asks"):
            tab.find(".change summary [title='%s']" % BLOG_SECRET).click()
            tab.shows("changed (hidden)", ".fields")
            tab.click("Show secrets")
            tab.shows("aHVudGVyMw==", ".fields ins")
        lost = "/registry/configmaps/gone/lost"
        put(kube.api, lost, '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "lost"}}')
        checked(kube.api.delete(key_path(lost)))
        put(Rest(kube.server, database="upgrade").log_in("root", "pw"), lost + "-too", '{"apiVersion": "v1", "kind": "ConfigMap"}')
        look_at(tab, {"kube-danger": ("overview", {}, "Accept the danger", "Bring back ConfigMap gone/lost"),
                      "kube-merge-danger": ("branches", {"b": "upgrade"}, "Accept the danger"),
                      "kube-undo": ("changes", {"from": image, "namespace": "blog"}, "these managers", "Undo changes")})
        undoing(tab, kube, lost)
        kube.grow()
        look_at(tab, {"kube-contents": ("contents", {"by": "kind,namespace", "period": "10m"}, "Pod in jobs")})
        contents(tab, kube)


def fleet(ui, _):
    with Fleet() as server:
        catalog = server.rest("catalog")
        checked(catalog.post("/users", {"name": "root", "password": "pw"}))
        checked(catalog.put("/users/root/roles/root"))
        checked(catalog.put("/auth", {"enabled": True}))
        catalog = catalog.log_in("root", "pw")
        checked(catalog.post("/databases", {"name": "green", "labels": {"team": "<b>shop"}}))
        with another_tab(ui, server, permissions=["clipboard-read", "clipboard-write"]) as tab:
            databases(tab, catalog)


def databases(ui, catalog):
    with ui.test("the catalog's root starts with the databases, and creates one"):
        ui.page.goto(ui.origin + "ui/")
        ui.log_in("root", "pw")
        ui.shows("team=<b>shop")
        ui.click("New database")
        ui.fill("Name", "blue")
        ui.click("Create database")
        ui.shows("shown only now", "dialog")
        ui.click("Copy the password")
        ui.shows("Copied", "dialog")
        password = ui.page.evaluate("navigator.clipboard.readText()")
        ui.page.screenshot(path=SHOTS / "database-created.png")
        ui.click("Done")
    with ui.test("saving changes only the settings that were edited"):
        ui.click("Settings")
        expect(ui.page.get_by_label("Most bytes in flight")).to_be_in_viewport(ratio=1)
        ui.fill("Quota, such as 8GiB", "5")
        ui.click("Save")
        expect(ui.find("dialog input:invalid")).to_be_focused()
        ui.fill("Quota, such as 8GiB", "5 MB")
        ui.fill("Most watchers", "7")
        checked(catalog.call("PATCH", "/databases/blue", {"labels": {"set": "meanwhile"}}))
        ui.click("Save")
        ui.shows("set=meanwhile", ".facts")
        expect(ui.page.get_by_role("button", name="Settings")).to_be_focused()
        blue = catalog.get("/databases/blue")
        assert (blue["quota_bytes"], blue["limits"]["watchers"]) == (5 << 20, 7), blue
    with ui.test("the administrator sees a tenant's alarm, and ends it"):
        checked(catalog.post("/databases", {"name": "full", "no_auth": True, "quota_bytes": 500000}))
        assert Rest(catalog.server, database="full").put("/keys/a", bytes(600000)).status >= 400
        ui.open("databases")
        ui.shows("1 full")
        ui.shows("full, unprotected", "td")
        ui.open("databases", d="full")
        ui.shows("Quota used", ".facts")
        ui.click("Disarm")
        ui.shows("Ended the alarms", "#toast")
        assert not catalog.get("/databases/full").get("alarms")
        checked(catalog.post("/databases/full:detach"))
    with ui.test("if the checks fail, the list still works, and no page claims health"), ui.faking("GET", "/diagnosis", 429):
        for page, text in (("overview", "Unknown."), ("databases", "team=<b>shop")):
            ui.open(page)
            ui.shows(text)
            ui.shows("The health checks could not run")
    with ui.test("a database sleeps and wakes"):
        checked(catalog.post("/databases/blue:wake"))
        ui.open("databases", d="blue")
        ui.click("Sleep")
        ui.shows("asleep", ".facts")
        ui.click("Wake")
        ui.shows("awake", ".facts")
    with ui.test("a database is dropped and brought back, and then detached and attached"):
        ui.click("Drop")
        ui.click("Drop database")
        ui.click("Undrop blue")
        ui.shows("blue is back", "#toast")
        ui.open("databases", d="blue")
        ui.click("Detach")
        ui.click("Detach database")
        ui.shows("Detached blue", "#toast")
        url = ui.find("#toast code").inner_text()
        ui.click("Attach")
        ui.fill("Name", "blue")
        ui.fill("URL", url)
        ui.click("Attach database")
        ui.shows(url, ".facts")
    with ui.test("the fleet's root gives a database's root a new password"):
        ui.click("Root password")
        ui.fill("New password", password := "new")
        ui.click("Set password")
        ui.shows("has a new password", "#toast")
    with ui.test("a database is created from a snapshot, without authentication"):
        blue = Rest(catalog.server, database="blue").log_in("root", password)
        first = checked(blue.put("/keys/a", b"first"))["revision"]
        checked(blue.put("/keys/a", b"x" * 700000))
        path = catalog.server.directory + "/snapshot"
        catalog.server.t4("snapshot", "save", path, "--database=blue", "--user=root:" + password)
        ui.click("New database")
        ui.fill("Name", "saved")
        ui.page.get_by_text("Start with existing data").click()
        ui.page.get_by_label("Or a snapshot").set_input_files(path)
        ui.page.get_by_text("More settings").click()
        ui.page.get_by_label("Authentication").select_option("Not required")
        ui.click("Create database")
        ui.click("Done")
        ui.shows("Not required", ".facts")
        assert len(catalog.server.rest("saved").get("/keys/a")["value"]) == 700000
    with ui.test("a change of Authentication says what will happen, and the list has the real state, also of sleepers"):
        def require(name, choice, effect):
            checked(catalog.post("/databases/%s:sleep" % name))
            ui.open("databases", d=name)
            ui.shows("asleep", ".facts")
            ui.click("Settings")
            ui.page.get_by_label("Authentication").select_option(choice)
            ui.shows(effect, "dialog")
            for box in ui.page.get_by_label("Lock out all clients").all():
                box.check()
            ui.click("Save")
            ui.lacks("dialog")
            ui.open("databases", match=name)

        require("saved", "Required", "This locks out every client")
        expect(ui.find("td:is([data-head=Problem], [data-head=Login])")).to_have_text(["locked", "locked out"])
        ui.click("Open saved")
        ui.shows("set Authentication to Not required", "#toast")
        require("saved", "Not required", "may then read and write everything")
        expect(ui.find("td:is([data-head=Problem], [data-head=Login])")).to_have_text(["unprotected", "not needed"])
        require("blue", "Not required", "Clients still have to log in")
        expect(ui.find("td:is([data-head=Problem], [data-head=Login])")).to_have_text(["", "needed"])
    with ui.test("and from a template as it was, with its users"):
        ui.click("New database")
        ui.fill("Name", "then")
        ui.page.get_by_text("Start with existing data").click()
        ui.fill("Copy this database", "blue")
        ui.fill("As of this revision or time", first)
        ui.page.get_by_label("Its users and roles").select_option("Keep them")
        ui.click("Create database")
        ui.click("Done")
        ui.shows("/db/then.", ".facts")
        assert catalog.server.rest("then", password).get("/keys/a")["value"] == "first"
    with ui.test("a damaged database is dropped by force, and comes back under another name"):
        os.unlink(checked(catalog.post("/databases/then:sleep"))["url"].split("://")[1] + "/leader-lock")
        ui.click("Drop")
        ui.page.get_by_label("If it is damaged").select_option("Drop it anyway")
        ui.click("Drop database")
        ui.shows("Dropped then", "#toast")
        checked(catalog.post("/databases", {"name": "then"}))
        ui.click("Undrop then")
        ui.shows("Another database is called then now", "dialog")
        ui.fill("New name", "again")
        ui.click("Undrop database")
        ui.shows("is back as again", "#toast")
    with ui.test("the catalog's other pages work too"):
        ui.open("access")
        ui.shows("a password")
    with ui.test("a database's own console needs its own login, and has no settings of the server"):
        ui.open("databases")
        ui.click("Open blue")
        ui.shows("Log in to blue", "dialog")
        ui.log_in("root", password)
        ui.shows("Is it healthy?")
        ui.shows("blue", "#name")
        ui.lacks(".problem, [data-page=settings], [data-page=databases]")
        ui.click("All databases")
        ui.shows("team=<b>shop")


def fill_fleet(server):
    """Creates 1,000 databases, of which some are in trouble."""
    def create(i):
        team = ("shop", "search", "billing", "ci")[i % 4]
        kind = {"no_auth": True, "quota_bytes": 4 << 20} if i % 111 == 7 else {}
        return server.create("%s-%03d" % (team, i), labels={"team": team}, **kind)

    with futures.ThreadPoolExecutor(4) as pool:
        failed, *others = [d for d in pool.map(create, range(1000)) if d.get("no_auth")]
    for database, puts in zip(others, (50, 50, 37, 35, 34, 20, 9)):
        for i in range(puts):
            server.rest(database["name"]).put("/keys/%d" % i, bytes(100000))
    for name in ("preview", "upgrade"):
        checked(server.rest("billing-562").post("/branches", {"name": name}))
    server.rest("billing-562/preview").get("/keys")
    server.act(failed["name"], "sleep")
    pathlib.Path(failed["url"].split("://")[1], "fleet").write_text("garbage")
    server.act(failed["name"], "wake")


def large_fleet(ui, _shop):
    with Fleet("--bcrypt-cost=4") as server, another_tab(ui, server) as tab:
        fill_fleet(server)
        with tab.test("1,000 databases are sorted, filtered and paged, and those in trouble come first"):
            tab.open("databases")
            tab.shows("1,000 databases")
            tab.shows("failed", "tbody tr:first-child")
            tab.click("2 full")
            expect(tab.find("tbody tr")).to_have_count(2)
            tab.click("2 full")
            tab.click("Sort by Database")
            tab.press("Enter")
            tab.shows("shop-996", "tbody tr:first-child")
            tab.fill("Name or label", "team=ci")
            tab.click("Next page")
            tab.shows("Page 2 of 3")
            tab.shows("ci-599", "tbody tr:first-child")
        look_at(tab, {"databases": ("databases", {}, "1,000 databases"), "fleet-overview": ("overview", {}, "nearly full"),
                      "database": ("databases", {"d": "billing-562"}, "preview"),
                      "database-settings": ("databases", {"d": "billing-562"}, "Most watchers", "Settings"),
                      "database-new": ("databases", {}, "More settings", "New database")})


def standby(ui, _shop):
    with sitetest.Site(1) as primary, sitetest.Site(1) as copy:
        sitetest.pair(primary, copy, is_named=False)
        with another_tab(ui, copy.first) as tab:
            tab.open("overview")
            look_at(tab, {"standby": ("overview", {}, "The writes of the last"),
                          "standby-durability": ("durability", {}, "If the primary is lost")})
            copy.link.control("outage")
            look_at(tab, {"standby-behind": ("overview", {}, "t4 standby status")})


PARTS = [looks, keyboard, the_way_back, editing, hostile_data, branches, own_branch, scripts, durability, limited_user,
         new_server, jobs, follower, voters, kubernetes, many_keys, fleet, large_fleet, standby, *values.PARTS]


def main():
    by_name = {part.__name__: part for part in PARTS}
    chosen = [by_name[name] for name in sys.argv[1:]] or PARTS
    with contextlib.closing(Shop()) as shop, open_browser() as browser:
        ui = Console(browser, shop.server, permissions=["clipboard-read", "clipboard-write"])
        ui.open("overview")
        ui.log_in("maria", "pw")
        ui.shows("Is it healthy?")
        for part in chosen:
            ui.open("nowhere")  # an open page would keep reading while a part uses another tab
            part(ui, shop)
    TAP.done()


main()
