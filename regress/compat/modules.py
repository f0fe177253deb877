"""modules.py - the baseline's Lua modules still run, and its tests pass on today's library.

The archive has the release's library with its tests, and each example of the Lua reference as a test.

SPDX-License-Identifier: Apache-2.0
"""

import re
import shutil

import installed_t4
from baseline import BASELINE
from installed_t4 import compare, pack, t4, unpack

EXAMPLE = """
t.test("%s", function()
  t.seed {["/fruit/apple"] = 5, ["/fruit/pear"] = 7, ["/fruit/plum"] = 1}
  t.put("/fruit/apple", 3)
  t.load [==[#!t4 lua name=m
function f()
%send]==]
  t.call("m.f", {}, {user = "ann", roles = {"shop"}})
end)
"""
GLOBALS = """#!t4 lua name=globals
function list()
  local found = {}
  for name, value in pairs(_G) do
    found[#found + 1] = name .. " " .. type(value)
    if type(value) == "table" and name ~= "_G" then
      for field, inner in pairs(value) do found[#found + 1] = name .. "." .. field .. " " .. type(inner) end
    end
  end
  return found
end
"""


def freeze(_release, folder):
    place = folder / "modules"
    shutil.copytree(installed_t4.SOURCE / "lua", place, ignore=shutil.ignore_patterns("*.md"))
    tests = ['local t = require "t4test"\n']
    for page in sorted(installed_t4.SOURCE.glob("sql-like-docs/ref/lua/*.md")):
        for n, example in enumerate(re.findall(r"```lua\n(?!#!|-- )(.*?)```", page.read_text(), re.S), 1):
            tests.append(EXAMPLE % ("%s %d" % (page.stem, n), example))
    (place / "reference_test.lua").write_text("".join(tests))
    pack(BASELINE, "modules", folder)


def passes(tap, place, what):
    status, out, error = t4("script", "test", str(place))
    tap.ok(status == 0, "%s (%d tests)" % (what, out.count("\n") - 1),
           re.sub(r"(?m)^ok .*\n", "", out), error)


def check(tap, folder):
    place = unpack(BASELINE / "modules.tar.xz", folder)
    passes(tap, place, "the old modules work")
    # Without a module beside it, a test gets that of the installed library.
    for path in list(place.iterdir()):
        if not path.name.endswith("_test.lua") or path.name == "reference_test.lua":
            path.unlink()
    passes(tap, place, "today's library does what the old one did")
    (folder / "globals.lua").write_text(GLOBALS)
    with installed_t4.Server() as server:
        server.start().must("script", "load", str(folder / "globals.lua"))
        found = set(re.findall(r'"([^"]+)"', server.must("script", "call", "globals.list")))
    compare(tap, "lua.txt", found, "names that a module can use")
