"""values.py - the parts of the walk about values: consent, comparison, the editor, scripts, search and marks.

Each part has a new server of its own.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import functools
import json
import os
import pathlib
import random
import re
import statistics

import t4test
from consoletest import TAP, expect
from resttest import Rest, key_path
from screens import AUDIT, AXE, DESKTOP, PHONE, SHOTS, another_tab
from shop import checked, put, put_all
from storetest import until

CHANGED = "the data changed after the preview"
TIME_TO_OPEN = """async ([tab, selector]) => {
  const start = performance.now();
  location.hash = `#/keys?key=large&tab=${tab}`;
  while (!document.querySelector(selector)) await new Promise(requestAnimationFrame);
  await new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)));
  return performance.now() - start;
}"""
AUDITOR = b"""#!t4 lua name=audit
trigger {name = "upper", before = "put", prefix = "/loud/", call = function(ev)
  ev.new.value = ev.new.value:upper()
  kv.put("/audit/last", ev.key)
end}
"""
SHOP = """#!t4 lua name=shop keys=/shop/
function clear(args)
  for _, row in ipairs(kv.prefix(args.prefix)) do kv.delete(row.key) end
  return "cleared"
end
function refuse() fail("OUT_OF_RANGE", "sold out", {left = 0}) end
function stray()
  kv.put("/elsewhere", "x")
end
function spin()
  while true do end
end
function broken(args)
  return args.missing.field
end
"""
JOBS = """#!t4 lua name=jobs
function which() return "mine" end
function touch() kv.put("/watched/k", "called") end
function sweep()
  for _, row in ipairs(kv.prefix("/due/")) do
    if tonumber(row.value) <= now_ms() then kv.delete(row.key) end
  end
end
trigger {name = "copy", after = "put", prefix = "/watched/", call = function(ev)
  kv.put("/copy", ev.new.value)
  kv.put("/log/" .. math.random(1e9), "hunter2")
end}
"""


def on_new_server(part, flags=()):
    @functools.wraps(part)
    def run(ui, _shop):
        with t4test.T4(list(flags)).start() as server, another_tab(ui, server) as tab:
            part(tab, Rest(server))
    return run


def stored(api, key):
    reply = api.get(key_path(key), raw="true")
    return None if reply.status == 404 else reply.body


def shot(ui, name):
    """Audits the screen as it is, where look_at() would open the page again."""
    if ui.page.evaluate("typeof axe") == "undefined":
        ui.page.evaluate(AXE.read_text())
    for device, viewport in (("phone", PHONE), ("desktop", DESKTOP)):
        ui.page.set_viewport_size(viewport)
        ui.complaints += ui.page.evaluate(AUDIT)
        ui.page.screenshot(path=SHOTS / ("%s-%s.png" % (name, device)))


def search(ui, text):
    ui.shows("", "main h1")
    ui.press("/")
    ui.fill("Find", text)


@on_new_server
def consent(ui, api):
    first, second, _ = (put(api, "/k", value) for value in ("first", "second", "third"))
    with ui.test("a restore shows the value that it overwrites, and again if that changes before the click"):
        ui.open("changes", key="/k", to=second, **{"from": first})
        ui.find(".detail .primary").click()
        ui.shows("third", "dialog .minus")
        put(api, "/k", "fourth")
        ui.find("dialog .primary").dblclick(delay=300)
        ui.shows(CHANGED, "dialog")
        ui.shows("fourth", "dialog .minus")
        shot(ui, "consent")
        ui.press("Enter")
        assert stored(api, "/k") == b"fourth"
        ui.click("Restore")
        ui.shows("Restored 1 key", "#toast")
        assert stored(api, "/k") == b"first"
    with ui.test("a restore that deletes the key says so"):
        ui.open("changes", key="/k", to=first, **{"from": 1})
        ui.click("Delete this key")
        ui.shows("first", "dialog .minus")
        ui.click("Delete 1 key")
        ui.shows("which deleted 1", "#toast")
    with ui.test("an undo overwrites only the later change that its preview showed"):
        put(api, "/u", "old")
        change = int(put(api, "/u", "wrong"))
        put(api, "/u", "seen")
        ui.open("changes", to=change, **{"from": change - 1})
        ui.click("Undo revision %d" % change)
        ui.click("Overwrite them", "radio")
        ui.shows("this writes 1 value", "dialog")
        put(api, "/u", "unseen")
        ui.click("Undo this change")
        ui.shows("unseen", "dialog .minus")
        assert stored(api, "/u") == b"unseen"
        ui.click("Undo this change")
        ui.shows("Undone", "#toast")
        assert stored(api, "/u") == b"old"
    with ui.test("Delete shows the value, and notices a write after that"):
        ui.open("keys", prefix="/", key="/u")
        ui.click("Delete")
        ui.shows("old", "dialog .minus")
        put(api, "/u", "newer")
        ui.click("Delete key")
        ui.shows("newer", "dialog .minus")
        ui.click("Delete key")
        ui.shows("This key does not exist")
    with ui.test("with the keyboard alone, Save shows what triggers make of a value, and then writes it"):
        put(api, "/loud/k", "quiet")
        checked(api.put("/scripts/audit", AUDITOR))
        ui.open("keys", prefix="/loud/")
        ui.shows("quiet", ".row")
        ui.press("j", "e")
        expect(ui.find("textarea")).to_be_focused()
        ui.press("Control+a", *"hello", "Control+Enter")
        ui.shows("HELLO", "dialog .plus")
        ui.shows("/audit/last", "dialog")
        shot(ui, "save")
        assert stored(api, "/loud/k") == b"quiet"
        ui.press("Enter")
        ui.shows("HELLO", ".value")


@on_new_server
def comparison(ui, api):
    def history(key, *values):
        revisions = [put(api, key, value) for value in values]
        ui.open("keys", key=key, tab="history")
        return revisions

    def marks(side):
        return expect(ui.find(".%s mark:first-of-type" % side))

    array = [{"id": i, "name": "item", "on": True} for i in range(500)]
    with ui.test("changes at both ends of a long array are two lines, also in a conflict and in a preview"):
        edited = [array[0] | {"name": "front"}, *array[1:-1], array[-1] | {"name": "back"}]
        old, _ = history("array", json.dumps(array), json.dumps(edited))
        marks("plus").to_have_text(["front", "back"])
        marks("minus").to_have_text(["item", "item"])
        shot(ui, "comparison")
        ui.open("keys", key="array", at=old)
        ui.click("Restore this value")
        marks("minus").to_have_text(["front", "back"])
        ui.open("keys", key="array", tab="edit")
        ui.fill("Value", json.dumps(edited[1:]))
        put(api, "array", json.dumps(array))
        ui.shows("Somebody has changed this key since you began")
        ui.click("Save")
        expect(ui.find("dialog .minus")).to_have_count(6)
        expect(ui.find("dialog .plus")).to_have_count(1)
        ui.click("Overwrite with mine")
        ui.shows("Saved", "#toast")
    dice = random.Random(1)
    with ui.test("a binary megabyte shows an inserted byte and a changed one, far from its start"):
        data = dice.randbytes(1 << 20)
        history("binary", data, data[:5000] + b"\xaa" + data[5000:-9] + bytes([data[-9] ^ 1]) + data[-8:])
        expect(ui.find(".plus")).to_have_text([re.compile("^001388 +aa +· *$"), re.compile("^0ffff8 +%02x " % (data[-9] ^ 1))])
        expect(ui.find(".minus")).to_have_text([re.compile("^0ffff7 +%02x " % data[-9])])
        shot(ui, "comparison-binary")
    with ui.test("so does one long line, and a large insertion among repeated lines"):
        history("line", "word " * 100000, "a word " + "word " * 99999 + "end")
        ui.shows("end", ".plus")
        assert ui.find(".plus, .minus").count() < 12
        lines = [str(dice.randrange(10)) for _ in range(30000)]
        history("digits", "\n".join(lines[:9000] + lines[14000:]), "\n".join([*lines, "end"]))
        ui.shows("4,960 more added lines", ".cut")
        ui.shows("end", ".plus")
        ui.lacks(".minus")
    with ui.test("a rewrite shows both sides, more on request, and a change of whitespace is a change"):
        history("all", *("\n".join("%s %d" % (word, i) for i in range(3000)) for word in ("old", "new")))
        ui.shows("new 0", ".plus")
        ui.click("2,960 more removed lines")
        ui.shows("old 239", ".minus")
        history("spaces", '{"a":1}', '{"a": 1}')
        ui.shows('{"a": 1}', ".plus")
    with ui.test("for random lists, the changes turn one into the other, and are as few as possible"):
        assert ui.page.evaluate("""async () => {
          const { hunksOf } = await import("./align.js");
          let seed = 1;
          const random = n => (seed = (seed * 48271) % 2147483647) % n;
          const list = () => Array.from({ length: random(14) }, () => "abcd"[random(4)]);
          const common = (a, b) => a.reduce((above, x) => b.reduce(
            (row, y, j) => [...row, x === y ? above[j] + 1 : Math.max(row[j], above[j + 1])], [0]), Array(b.length + 1).fill(0)).at(-1);
          return Array.from({ length: 2000 }, () => [list(), list()]).filter(([a, b]) => {
            const hunks = hunksOf(a, b);
            const patched = hunks.reduceRight((all, c) => all.toSpliced(c.from, c.to - c.from, ...b.slice(c.start, c.end)), a);
            return `${patched}` !== `${b}` || hunks.reduce((n, c) => n - c.to + c.from, a.length) !== common(a, b);
          });
        }""") == []


@on_new_server
def editor(ui, api):
    with ui.test("a new value is stored as typed, or with escapes, as its hint says"):
        ui.open("keys")
        for key, escapes, value in (("plain", False, rb"a\x00\xff\\"), ("bytes", True, b"a\0\xff\\")):
            ui.find(".moment").get_by_role("button", name="New key").click()
            ui.fill("Key", key)
            ui.fill("Value", r"a\x00\xff\\")
            ui.page.get_by_role("dialog").get_by_label("Escapes").set_checked(escapes)
            ui.shows("for any byte" if escapes else "exactly as typed", "dialog .options")
            shot(ui, "new-key")
            ui.click("Create key")
            ui.shows(key, ".detail h2")
            assert stored(api, key) == value
    lines = b"".join(b"%d\n" % (i % 10) for i in range(1 << 18))
    noise = random.Random(2).randbytes(1 << 19)
    for name, half in (("short lines", lines), ("binary", noise)):
        with ui.test("a megabyte of %s is shown whole, and edited in the middle" % name):
            put(api, "large", half + b"needle" + half)
            ui.open("keys", key="large")
            ui.shows("needle" if half is lines else "100000  ", ".value .part")
            ui.find(".tabs").get_by_role("link", name="Edit").click()
            assert len(ui.find("textarea").input_value()) < 70000
            ui.fill("Find in all parts", "needle")
            ui.press("Enter", "Enter", *"pin")
            shot(ui, "large-" + name.split()[-1])
            ui.click("Next part")
            ui.click("Save")
            ui.click("Save value")
            ui.shows("Saved as", "#toast")
            assert stored(api, "large") == half + b"pin" + half
            ui.click("Close")
    with ui.test("a file replaces a value"):
        ui.open("keys", key="large", tab="edit")
        ui.find("input[type=file]").set_input_files({"name": "f", "mimeType": "text/plain", "buffer": b"\xff\r\n"})
        expect(ui.find("textarea")).to_have_value("\\xff\\x0d\n")
        ui.click("Save")
        ui.click("Save value")
        ui.shows("Saved as", "#toast")
        assert stored(api, "large") == b"\xff\r\n"
    with ui.test("spaces in names can be told apart, and joined emoji and Persian words stay whole"):
        names = {"a  b": r"a \x20b", "a b": "a b", "a b ": r"a b\x20", "a\u200db": r"a\xe2\x80\x8db"}
        names |= {name: name for name in ("می\u200cخواهم", "👨\u200d👩\u200d👧")}
        put_all(api, {"n/" + name: "" for name in names})
        ui.open("keys", prefix="n/")
        expect(ui.find(".row .name")).to_have_count(len(names))
        assert ui.find(".row .name").all_text_contents() == list(names.values())


def cpu_ms(pid):
    """Of the running processes below this one, which are the servers, the browser and its driver."""
    total = 0
    for children in pathlib.Path("/proc/%s/task" % pid).glob("*/children"):
        with contextlib.suppress(OSError):  # it has ended
            for child in children.read_text().split():
                ticks = pathlib.Path("/proc/%s/stat" % child).read_text().rpartition(")")[2].split()[11:13]
                total += 1000 * sum(map(int, ticks)) // os.sysconf("SC_CLK_TCK") + cpu_ms(child)
    return total


@on_new_server
def speed(ui, api):
    """Prints how long a megabyte takes to appear. Only the CPU time means anything on a busy machine."""
    def measure(tab, selector):
        ui.open("keys", key="small", tab="history")
        ui.shows("Created", ".versions")
        before = cpu_ms(os.getpid())
        return ui.page.evaluate(TIME_TO_OPEN, [tab, selector]), cpu_ms(os.getpid()) - before

    put(api, "small", "")
    for name, value in {"short lines": "1\n" * 500000, "one line": "word " * 200000, "Japanese": "日本語の文\n" * 62500,
                        "JSON": json.dumps([{"id": 10000 + i, "name": "item"} for i in range(32258)]),
                        "binary": random.Random(2).randbytes(1000000)}.items():
        with ui.test("a megabyte of %s opens" % name):
            put(api, "large", value)
            for tab, selector in (("value", ".value"), ("edit", "textarea")):
                wall, cpu = map(statistics.median, zip(*(measure(tab, selector) for _ in range(3))))
                TAP.diag("%s, %s tab: %d ms, and %d ms of CPU time" % (name, tab, wall, cpu))


@on_new_server
def present(ui, api):
    for first in range(0, 1200, 100):
        put_all(api, {"/big/%04d" % i: "old" for i in range(first, first + 100)})
    with ui.test("the open key, its history and a large folder follow other clients' writes"):
        ui.open("keys", prefix="/big/", key="/big/0001")
        ui.shows("old", ".value")
        put(api, "/big/0001", "new")
        ui.shows("new", ".value")
        ui.shows("new", ".row")
        with ui.page.expect_download() as saved:
            ui.click("Download")
        assert saved.value.path().read_bytes() == b"new"
        ui.find(".list").evaluate("list => { list.scrollTop = list.scrollHeight; }")
        ui.shows("1199", ".row")
        put(api, "/big/1198", "far down")
        ui.shows("far down", ".row")
        checked(api.delete(key_path("/big/0001")))
        ui.shows("This key does not exist")
        ui.click("History", "link")
        ui.shows("Deleted", ".versions")
        put(api, "/big/0001", "back")
        ui.shows("back", ".versions .plus")
    with ui.test("Changes follows too, and names each writer for what it did"):
        ui.open("keys", prefix="/w/")
        ui.find(".moment").get_by_role("button", name="New key").click()
        ui.fill("Key", "/w/k")
        ui.click("Create key")
        ui.shows("Created", "#toast")
        ui.open("changes", prefix="/w/", key="/w/k")
        ui.shows("Created by anonymous via console", ".detail")
        put(api, "/w/k", "second")
        ui.shows("Changed by anonymous via api", ".detail")
        ui.shows("Created by anonymous via console", ".detail")
        ui.shows("last changed by anonymous via api", ".row")
    with ui.test("while keys are selected, Changes only says that it is out of date"):
        ui.press("x")
        put(api, "/w/later", "")
        ui.shows("This is out of date")
        ui.lacks(".row:has-text('later')")
        ui.click("Reload")
        ui.shows("later", ".row")
        ui.shows("Restore 1 key")


@on_new_server
def scripting(ui, api):
    def run(function):
        ui.page.get_by_label("Function").select_option(function)
        ui.click("Run without writing")

    put_all(api, {"/shop/a": "apple", "/shop/b": "bread"})
    with ui.test("the editor's text is tried before it is live"):
        ui.open("scripts", new=1)
        ui.fill("Source", SHOP)
        ui.press("Tab")
        ui.page.get_by_label("Function").select_option("clear")
        ui.fill("Arguments, as JSON", '{"prefix": "/shop/"}')
        ui.click("Run without writing")
        ui.shows("It would delete 2 keys")
        ui.shows("bread", ".effects .minus")
        assert (api.items("/scripts"), stored(api, "/shop/a")) == ([], b"apple")
    with ui.test("a trial has the details of fail(), and the line of each error leads into the editor"):
        run("refuse")
        ui.shows('{"left":0}', ".effects")
        for function, line in (("stray", 8), ("spin", 11), ("broken", 14)):
            run(function)
            ui.find(".effects").get_by_role("button", name="shop:%d" % line).first.click()
            selected = ui.find(".editor textarea").evaluate("a => a.value.slice(a.selectionStart, a.selectionEnd)")
            assert selected == SHOP.splitlines()[line - 1]
        shot(ui, "trial")
    with ui.test("the function and its arguments survive Save, and later trials use unsaved edits"):
        run("clear")
        ui.click("Save")
        ui.click("Save module")
        ui.shows("Call for real")
        ui.fill("Source", SHOP.replace("cleared", "edited"))
        ui.click("Run without writing")
        ui.shows('It returned "edited"')
        ui.shows("It would delete 2 keys")
        ui.click("Discard changes")
    with ui.test("a real call does only what its preview showed, with the same keys and the same version"):
        ui.click("Call for real")
        ui.shows("It would delete 2 keys", "dialog")
        put(api, "/shop/c", "cheese")
        ui.click("Call function")
        ui.shows("It would delete 3 keys", "dialog")
        shot(ui, "call")
        checked(api.put("/scripts/shop", SHOP.replace("cleared", "theirs").encode()))
        ui.click("Call function")
        ui.shows("theirs", "dialog")
        assert len(api.items("/keys", prefix="/shop/")) == 3
        ui.find("dialog .primary").press("Enter")  # a quick click in the same place would be a double click
        ui.lacks("dialog")
        assert api.items("/keys", prefix="/shop/") == []
    with ui.test("the errors of other clients' calls appear"):
        ui.open("scripts", s="shop")
        ui.shows("Recent errors")
        assert api.post("/scripts/shop/functions/broken:call", {"args": {}}).status == 500
        ui.shows("shop.broken", ".failures")
        ui.shows("shop:14", ".failures button")
    with ui.test("going back to a version and removing a module notice another user's save"):
        ui.click("Make current")
        ui.shows("cleared", "dialog .plus")
        checked(api.put("/scripts/shop", SHOP.replace("cleared", "newest").encode()))
        ui.click("Use this version")
        ui.shows("newest", "dialog .minus")
        ui.click("Use this version")
        ui.shows("cleared", ".editor")
        ui.fill("Source", SHOP + "-- mine")
        ui.click("Remove module")
        ui.shows("no Undo", "dialog")
        checked(api.post("/scripts/shop:rollback", {"version": 3}))
        ui.click("Remove")
        ui.shows(CHANGED, "dialog")
        ui.click("Remove")
    with ui.test("unsaved text outlives its module"):
        ui.click("Continue editing")
        ui.shows("This module has been removed")
        ui.click("Save")
        ui.click("Save module")
        ui.shows("Saved shop", "#toast")
        assert api.get("/scripts/shop")["source"] == SHOP + "-- mine"


def second_look(ui, api):
    """What the server's conditions do not cover."""
    def confirm():
        ui.find("dialog .primary").press("Enter")

    def call(function):
        ui.page.get_by_label("Function").select_option(function)
        ui.click("Call for real")

    has_conditions = api.get("/status")["data_format"] >= 7
    checked(api.put("/scripts/jobs", JOBS.encode()))
    put(api, "/watched/k", "old")
    for how in ("save", "call"):
        with ui.test("a %s notices a change to a key that its trigger writes, and hides a new key's value" % how):
            if how == "save":
                ui.open("keys", key="/watched/k", tab="edit")
                ui.fill("Value", "saved")
                ui.click("Save")
            else:
                ui.open("scripts", s="jobs")
                call("touch")
            ui.shows("Show the new value", "dialog")
            assert "hunter2" not in ui.find("dialog").inner_html()
            put(api, "/copy", "unseen")
            confirm()
            ui.shows("unseen", "dialog .minus")
            assert stored(api, "/copy") == b"unseen"
            ui.click("Show the new value, with any secrets")
            ui.shows("hunter2", "dialog .plus")
            confirm()  # although the new key has another name in each run
            ui.lacks("dialog")
            assert stored(api, "/copy") == stored(api, "/watched/k") != b"unseen"
    with ui.test("a call does not delete a key that has become due since its preview"):
        put(api, "/due/a", "0")
        for wait_ms in (1500, 6000, 60000):  # until the preview is in time
            ui.open("scripts", s="jobs")
            put(api, "/due/b", str(api.get("/status")["time"] + wait_ms))
            call("sweep")
            ui.shows("It would delete", "dialog")
            if "delete 1 key" in ui.find("dialog").inner_text():
                break
            ui.click("Cancel")
        assert until(lambda: len(api.post("/scripts/jobs/functions/sweep:call", {}, dry_run="true")["effects"]) == 2)
        confirm()
        ui.shows("It would delete 2 keys", "dialog")
        assert len(api.items("/keys", prefix="/due/")) == 2
        confirm()
        ui.lacks("dialog")
        assert api.items("/keys", prefix="/due/") == []
    with ui.test("a removal notices another module with the same name and version"):
        ui.click("Remove module")
        ui.shows("mine", "dialog .minus")
        checked(api.delete("/scripts/jobs"))
        checked(api.put("/scripts/jobs", JOBS.replace("mine", "theirs").encode()))
        confirm()
        ui.shows("theirs", "dialog .minus")
        ui.click("Cancel")
    with ui.test("a trial never passes off another user's version as the editor's text, and a call warns of it"):
        ui.open("scripts", s="jobs")
        ui.page.get_by_label("Function").select_option("which")
        ui.find(".editor textarea").focus()  # while it stays there, the page keeps its text
        checked(api.put("/scripts/jobs", JOBS.replace("mine", "newer").encode()))
        ui.page.get_by_role("button", name="Run without writing").dispatch_event("click")
        ui.shows('It returned "theirs"' if has_conditions else "Somebody has saved another version", ".effects")
        ui.page.get_by_role("button", name="Call for real").dispatch_event("click")
        ui.shows("another version of jobs", "dialog .warning")
        ui.click("Cancel")
    with ui.test("going back to a version and removing the module work"):
        ui.open("scripts", s="jobs")
        ui.click("Make current")
        confirm()
        ui.shows("Version 1 of jobs is now current", "#toast")
        ui.shows("theirs", ".editor")
        ui.click("Remove module")
        confirm()
        ui.shows("Removed jobs", "#toast")


def second_look_in_format_6(ui, api):
    second_look(ui, api)


def moving_targets(ui, _shop):
    def write(value):
        return put(api, key, json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"v": value}}))

    def side():
        return ui.find(".change").get_by_role("radio", name="draft", exact=True)

    key = "/registry/configmaps/default/c"
    with t4test.T4().start() as server, another_tab(ui, server) as ui:
        api = Rest(server)
        put(api, "/registry/namespaces/default", '{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}')
        with ui.test("Bring back notices that the object was created and deleted again"):
            first = write("first")
            checked(api.delete(key_path(key)))
            ui.open("overview")
            ui.click("Bring back ConfigMap default/c")
            ui.shows("first", "dialog")
            write("second")
            checked(api.delete(key_path(key)))
            ui.click("Bring back")
            ui.shows("second", "dialog .plus")
            assert stored(api, key) is None
            ui.find("dialog .primary").press("Enter")
            ui.shows("Brought back", "#toast")
            ui.click("Close")
        with ui.test("a click that leaves a filter does not confirm the preview that this brings up"):
            last = write("third")
            ui.open("changes", **{"from": first})
            ui.click("Undo changes")
            ui.shows("third", "dialog")
            # In Firefox, fill() sets the value by script, so leaving the field would not count as a change.
            ui.page.get_by_label("Only objects with these labels").press_sequentially("!absent")
            ui.find("dialog .primary").hover()
            old = ui.find("dialog .consent > p").first.element_handle()
            ui.page.mouse.down()
            old.wait_for_element_state("hidden")
            ui.page.mouse.up()
            expect(ui.find("dialog .primary")).to_be_enabled()
            assert api.get("/status")["revision"] == last
            ui.click("Cancel")
        put(api, "large", "base")
        checked(api.post("/branches", {"name": "draft"}))
        draft = Rest(server, database="draft")
        with ui.test("a choice for a large value outlasts a write to another key, but not one to its unseen end"):
            put(api, "large", "main")
            put(draft, "large", "x" * 20000)
            ui.open("branches", b="draft")
            side().click()
            put(draft, "other", "")
            ui.click("Reload")
            ui.shows("other", ".change")
            expect(side()).to_be_checked()
            put(draft, "large", "x" * 19999 + "y")
            ui.click("Reload")
            ui.shows("1 conflict to decide")
        with ui.test("a branch is not deleted if somebody has written to it since the preview"):
            ui.click("Delete")
            ui.shows("changes to 2 keys", "dialog")
            put(draft, "other", "more work")
            ui.click("Delete branch")
            ui.shows(CHANGED, "dialog")
            assert api.get("/branches/draft").status == 200
            ui.find("dialog .primary").press("Enter")
            ui.shows("Deleted draft", "#toast")


@on_new_server
def searching(ui, api):
    past = put_all(api, {"/versions/1.21": "then", "/ttl/30d": ""})
    put(api, "/versions/1.21", "today")
    put_all(api, {"/app/%s/%d" % (folder, i): "v" for folder in ("cache", "Orders") for i in range(4)})
    for i in range(4):
        checked(api.delete(key_path("/app/Orders/%d" % i)))
    with ui.test("a search finds keys whose names look like times, and offers the times too"):
        ui.open("keys")
        for text, key in (("30d", "/ttl/30d"), ("1.21", "/versions/1.21")):
            search(ui, text)
            ui.shows("Changes since", "#hits")
            ui.press("Enter")
            ui.shows(key, ".detail h2")
    with ui.test("in the past, it stays there"):
        ui.open("keys", at=past)
        search(ui, "versions/1")
        ui.press("Enter")
        ui.shows("then", "[data-past] .value")
    with ui.test("a deleted folder is found by its path or a part of its name, and restored"):
        for text in ("/app/Ord", "orders"):
            ui.open("overview")
            search(ui, text)
            ui.shows("keys deleted", "#hits")
            shot(ui, "search")
            ui.press("Enter")
            ui.shows("4 deleted", ".summary")
    with ui.test("a period that began before the folder did leads to its deletion"):
        search(ui, "20m ago")
        ui.press("Enter")
        ui.shows("/app/Orders/3", ".aside")
        shot(ui, "hidden-deletion")
        ui.click("Show that deletion", "link")
        ui.shows("4 deleted", ".summary")
        ui.click("Undo changes")
        ui.click("Undo these changes")
        ui.shows("Undone", "#toast")
        assert len(api.items("/keys", prefix="/app/Orders/")) == 4
    with ui.test("a label that means something else is refused, and marks are found in any case"):
        ui.open("marks")
        ui.click("New mark")
        for label in ("2024", "5m", "14:03", "1h30m", "now"):
            ui.fill("Label", label)
            ui.press("Enter")
            ui.shows("release " + label, "dialog .error")
        ui.fill("Label", "Big Deploy")
        ui.press("Enter")
        ui.shows("Big Deploy", "td")
        checked(api.post("/marks", {"text": "2024"}))
        ui.shows("mark:2024", "td")
        search(ui, "big dep")
        ui.shows("Changes since Big Deploy", "#hits")
        ui.press("Escape")
    with ui.test("the labels of close marks and handles do not overlap"):
        ui.open("changes", **{"from": past})
        ui.shows("2024 +1", ".marks text")
        for selector in (".marks text", ".knob rect"):
            edges = ui.find(selector).evaluate_all("""all => all.map(e => e.getBoundingClientRect())
                .sort((a, b) => a.left - b.left).flatMap(box => [box.left, box.right])""")
            assert edges == sorted(edges), selector
        expect(ui.find(".marks title").last).to_have_text(re.compile("Big Deploy"))


PARTS = [consent, comparison, editor, speed, present, scripting, searching, on_new_server(second_look),
         on_new_server(second_look_in_format_6, ["--data-format=6"]), moving_targets]
