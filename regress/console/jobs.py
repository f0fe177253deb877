"""jobs.py - the part of the walk that does the everyday jobs with the keyboard alone, at a phone's width.

SPDX-License-Identifier: Apache-2.0
"""

import t4test
from consoletest import expect
from resttest import Rest, key_path
from screens import PHONE, WIDE, another_tab
from shop import checked, put, put_all

MODULE = """#!t4 lua name=till
function sell(args)
  kv.put("/sold", args.item)
end
function hoard()
  local text = "x"
  while true do text = text .. text end
end
"""
# The middle of its first line is on the screen, and nothing lies on top of it.
IS_IN_SIGHT = """control => {
  const [{ x, y, width, height }] = control.getClientRects();
  const middle = (start, size, end) => (Math.max(start, 0) + Math.min(start + size, end)) / 2;
  return control.contains(document.elementFromPoint(middle(x, width, innerWidth), middle(y, height, innerHeight)));
}"""


def reach(ui, control):
    """Presses Tab, or Shift+Tab, until the control has the focus. The user must be able to see it then."""
    expect(control).to_be_enabled()
    for _ in range(60):
        position = control.evaluate("control => document.activeElement.compareDocumentPosition(control)")
        if position == 0:
            assert control.evaluate(IS_IN_SIGHT), "%s has the focus, but is out of sight" % control
            ui.complaints += ui.page.evaluate(WIDE)
            return
        ui.press("Shift+Tab" if position & 2 else "Tab")
    raise AssertionError("Tab does not reach %s" % control)


def use(ui, name, role="button", within="body"):
    reach(ui, ui.find(within).get_by_role(role, name=name, exact=True))
    ui.press("Enter")


def write(ui, label, text):
    reach(ui, ui.page.get_by_role("textbox", name=label, exact=True))
    ui.press("Control+a")
    ui.page.keyboard.type(text)


def from_menu(ui, page):
    use(ui, "More")
    use(ui, page, "link", "#nav")
    ui.shows(page, "main h1")


def scripting(ui, api):
    with ui.test("a function is written, tried, saved and called"):
        ui.open("overview")
        from_menu(ui, "Scripts")
        use(ui, "New module", "link")
        write(ui, "Source", MODULE)
        functions = ui.page.get_by_label("Function")
        reach(ui, functions)
        ui.shows("hoard", "select")
        ui.press("End")
        write(ui, "Arguments, as JSON", '{"item": "pear"}')
        use(ui, "Run without writing")
        ui.shows("It would write 1 key")
        use(ui, "Save")
        use(ui, "Save module")
        use(ui, "Call for real")
        use(ui, "Call function")
        ui.shows("Called till.sell")
        assert api.get(key_path("/sold"))["value"] == "pear"
    with ui.test("a function that ran out of memory is listed, and its error leads to the line"):
        assert api.post("/scripts/till/functions/hoard:call", {}).status == 500
        ui.shows("ran out of memory", ".failures")
        use(ui, "till:7")
        expect(ui.page.get_by_label("Source")).to_be_focused()


def recovering(ui, api):
    put_all(api, {"/orders/%d" % i: "paid" for i in range(3)} | {"/note": "old"})
    for i in range(3):
        checked(api.delete(key_path("/orders/%d" % i)))
    with ui.test("a deleted folder is found and restored, and z leads to the Undo"):
        ui.press("Escape", "/", *"orders")
        ui.shows("keys deleted", "#hits")
        ui.press("Enter")
        use(ui, "Restore this prefix")
        use(ui, "Restore")
        ui.shows("Restored 3 keys", "#toast")
        ui.lacks("dialog")
        ui.press("z", "Enter")
        ui.shows("Undone", "#toast")
        assert api.items("/keys", prefix="/orders/") == []
    with ui.test("a key is edited, gets its earlier value back, and is deleted"):
        ui.press("/", *"/note", "Enter")
        use(ui, "Edit", "link", ".tabs")
        write(ui, "Value", "new")
        use(ui, "Save")
        use(ui, "Save value")
        ui.shows("new", ".value")
        use(ui, "History", "link")
        reach(ui, ui.find("summary", has_text="Created"))
        ui.press("Enter")
        use(ui, "Restore this value")
        use(ui, "Restore")
        ui.shows("Restored 1 key", "#toast")
        use(ui, "Value", "link")
        ui.shows("old", ".value")
        use(ui, "Delete")
        use(ui, "Delete key")
        ui.shows("This key does not exist")


def merging(ui, api):
    checked(api.post("/branches", {"name": "draft"}))
    draft = Rest(api.server, database="draft")
    put(api, "/price", "main")
    put(draft, "/price", "draft")
    with ui.test("a branch is merged from its own console, with a conflict"):
        ui.press("g", "b")
        use(ui, "Open")
        ui.shows("branch draft", "#name")
        use(ui, "Branches", "link")
        use(ui, "Merge into main")
        ui.shows("1 conflict to decide")
        reach(ui, ui.find(".change").get_by_role("radio", name="main"))
        ui.press("ArrowRight")
        use(ui, "Merge into main")
        ui.shows("Merged 1 key", "#toast")
        assert api.get(key_path("/price"))["value"] == "draft"
    with ui.test("the message with Undo does not cover Reload"):
        put_all(draft, {"/more/%02d" % i: "" for i in range(30)})
        ui.shows("/more/29", ".change")
        ui.find(".change").nth(5).evaluate("change => change.scrollIntoView()")
        put(draft, "/late", "")
        reload = ui.page.get_by_role("button", name="Reload")
        expect(reload).to_be_visible()
        ui.shows("Undo", "#toast")
        assert reload.evaluate(IS_IN_SIGHT)


def securing(ui, api):
    with ui.test("a role and a user are added, and authentication is turned on"):
        from_menu(ui, "Access")
        use(ui, "New role")
        ui.press(*"shop", "Enter")
        use(ui, "Grant permission: shop")
        write(ui, "Key or function name", "/price")
        ui.press("Enter")
        ui.shows("Granted read", "#toast")
        use(ui, "New user")
        ui.press(*"app", "Tab", *"pw", "Tab", *"pw", "Enter")
        use(ui, "Grant role: app")
        use(ui, "Grant role")
        ui.shows("Revoke", "td[data-head=Roles]")
        use(ui, "Turn authentication on")
        ui.press(*"pw", "Tab", *"pw", "Enter")
        expect(ui.find(".user b")).to_have_text("root")
        assert (api.get("/keys").status, api.log_in("app", "pw").get(key_path("/price")).status) == (401, 200)


def jobs(ui, _shop):
    with t4test.T4(["--bcrypt-cost=4"]).start() as server, another_tab(ui, server, viewport=PHONE) as tab:
        for job in (scripting, recovering, merging, securing):
            job(tab, Rest(server))
