#!/usr/bin/env python3
"""780_lua.t - t4 script test and lint; with them, the library and the examples of the Lua reference.

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test
from calltest import command, source

TAP = t4test.Tap()
TOP = pathlib.Path(t4test.SRC_DIR)
MANUAL = TOP / "sql-like-docs/ref/lua"
STANDARD = {"_G", "_VERSION", "args", "string", "table", "math", "bit"}


def passes(*paths):
    status, output, errors = command("test", *paths)
    for failed, name, why in re.findall(r"^(not )?ok \d+ - (.*)\n((?:#.*\n)*)", output, re.M):
        TAP.ok(not failed, name, why)
    TAP.equal((status, errors), (0, ""), "t4 script test succeeds")


def write_tests(name, tests):
    pathlib.Path(name).write_text('local t = require "t4test"\n' + "".join(
        't.test("%s", function() %s end)\n' % test for test in tests))
    return name


def library():
    passes(TOP / "lua", TOP / "regress/lua")
    TAP.equal(command("lint", TOP / "lua", TOP / "regress/lua"), (0, "", ""), "lint finds nothing in them")
    pages = set(re.findall(r"^## (\w+)$", (MANUAL / "library.md").read_text(), re.M))
    TAP.equal({path.stem for path in TOP.glob("lua/*.lua")} - {"t4lib"},
              pages | {name + "_test" for name in pages}, "each module has tests and a section")


def manual():
    """020_docs.t runs the examples that are whole modules."""
    setup = ('t.seed {["/fruit/apple"] = 5, ["/fruit/pear"] = 7, ["/fruit/plum"] = 1} t.put("/fruit/apple", 3) '
             't.load [==[#!t4 lua name=m\nfunction f()\n%s end]==] t.call("m.f", {}, {user = "ann", roles = {"shop"}})')
    tests, documented = [], set(re.findall(r"`(\w+)`", (MANUAL / "README.md").read_text().split("## The language")[1]
                                           .split("| absent")[0]))
    for path in sorted(MANUAL.glob("*.md")):
        page = path.read_text()
        if path.stem in ("kv", "data", "modules"):
            documented |= set(re.findall(r"`([\w.]+)\(", page)) | set(re.findall(r"^\| `(\w+\.\w+)`", page, re.M))
        for n, example in enumerate(re.findall(r"```lua\n(?!#!|-- )(.*?)```", page, re.S), 1):
            tests.append(("%s, example %d" % (path.name, n), setup % example))
    TAP.ok(len(tests) >= 10, "the reference has its examples", len(tests))
    known = ", ".join('["%s"] = true' % name for name in documented | STANDARD | {"print"})  # only tests have that
    tests.append(("the reference describes every function", """
        local known = {%s}
        for name, value in pairs(_G) do
          assert(known[name] or type(value) == "table", name)
          for field in pairs(known[name] and {} or value) do assert(known[name .. "." .. field], field) end
        end""" % known))
    passes(write_tests("manual_test.lua", tests))


def runner():
    pathlib.Path("m.lua").write_bytes(source("m", 'function f() kv.put("k", 1) end function g() fail("no") end'))
    wrong = {
        "t.eq({1}, {1, 2})": "expected [1,2], got [1]",
        "t.contains('abc', '.')": 'expected "abc" to contain "."',
        "t.call('m.g')": "FAILED_PRECONDITION: no",
        "t.fails('NOT_FOUND', 'm.f')": "expected NOT_FOUND, but the request succeeded",
        "t.fails('NOT_FOUND', 'm.g')": "expected NOT_FOUND, got FAILED_PRECONDITION",
        "t.call('m.f') t.effects {}": 'expected {}, got {"k":"1"}',
        "t.call('m.f') t.budget {fuel = 10}": "the call used",
        "t.advance(-1)": "the clock only moves forward",
    }
    write_tests("m_test.lua", [("wrong # TODO", code) for code in wrong] + [("fresh", "t.eq(t.keys(''), {})")])
    os.mkdir("tmp")
    status, output, errors = command("test", "m_test.lua", env=dict(os.environ, TMPDIR="tmp"))
    for n, (code, message) in enumerate(wrong.items(), 1):
        TAP.ok("not ok %d - m_test.lua: wrong \\# TODO\n# m_test.lua:%d: %s" % (n, n + 1, message) in output,
               "fails with its line: " + code, output)
    TAP.equal((status, errors, os.listdir("tmp")), (1, "t4 script test: 8 of 9 tests failed\n", []),
              "the run fails, and leaves no files")
    TAP.equal(command("test", "--filter=fresh", "m_test.lua"), (0, "ok 1 - m_test.lua: fresh\n1..1\n", ""), "--filter")
    TAP.equal([command("test", *words)[0] for words in (["--filter=none", "m_test.lua"], ["tmp"], ["m.lua"])],
              [1, 1, 1], "running no test is a failure")


def lint():
    lines = {
        "function a() return kv.REV, caller.user, args, b, json.null end": None,
        "function b() return redis.call() end": "'redis' is not defined",
        "function c() kv.set('k', 1) end": "'kv.set' does not exist",
        "function d() total = 1 end": "the global 'total' does not keep",
        "function log() end": "this replaces the built-in 'log'",
        "function e(t) for k in pairs(t) do kv.delete(k) end end": "kv.delete inside pairs()",
        "function f(t) for k in pairs(t) do kv.get(k) end for k in sorted(t) do kv.delete(k) end end": None,
        "function g(s) for i = 1, 9 do s = s .. i end end": "appending to a string in a loop",
        "function h(s) s = s .. 1 for i = 1, 9 do local k = s k = k .. i end end": None,
        "function i() return tonumber(kv.value('k')) end": "tonumber also gets the second result of kv.value",
        "function j(k) local n = tonumber(assert(kv.value(k .. 1))) end": "tonumber also gets the second result",
        "function k() kv.incr(kv.value('k')) end": "kv.incr also gets the second result",
        "function l() kv.put('a', kv.value('k')) return json.decode(kv.value('k')), tonumber((kv.value('k'))) end": None,
        "function m() kv.delete('/a/', {prefix = true}) end": "kv.delete ignores its argument 2; to delete many keys",
        "function n(t) local each = sorted return each(t, rawequal) end": "sorted ignores its argument 2",
        "function o(a) local f = a and kv.put or kv.delete f('k', 'v') return tonumber(kv.value('k') or 0) end": None,
        "trigger {name = 'a', after = 'put', key = 'k', call = function(e) e.new.value = '' end}": "assigning ev.new.value",
        "trigger {name = 'b', before = 'put', key = 'k', call = function(e) e.new.value = '' end}": None,
        "trigger {name = 'c', before = 'put', key = 'k', call = function(e) local n = e.new n.lease = 1 end}":
            "assigning ev.new.lease",
        "trigger {name = 'd', after = 'put', key = 'k', each = 'txn', call = function(l) l[1].new.value = '' end}":
            "assigning ev.new.value",
    }
    pathlib.Path("m.lua").write_bytes(source("m", "\n".join(lines)))
    status, output, _ = command("lint", "m.lua")
    expected = "".join(re.escape("m.lua:%d: warning: %s" % (n, text)) + ".*\n"
                       for n, text in enumerate(lines.values(), 2) if text)
    TAP.ok(status == 1 and re.fullmatch(expected, output), "lint finds each mistake, and nothing else", output)
    for text, message in ((b"function f() end", "#!t4"), (source("m", "\nx = = 1"), "m:3: unexpected symbol"),
                          (source("m", "require 'absent'"), '"absent"'), (source("m", "", "api=2"), "newer"),
                          (source("m", "trigger {name = 'a', after = 'put', prefix = '/', call = type}"), "allow-registry")):
        pathlib.Path("m.lua").write_bytes(text)
        status, output, _ = command("lint", "m.lua")
        TAP.ok(status == 1 and output.startswith("m.lua: error: ") and message in output, "lint reports " + message.strip("#"), output)


with tempfile.TemporaryDirectory(prefix="t4-780-") as folder:
    os.chdir(folder)
    for part in (library, manual, runner, lint):
        part()
TAP.done()
