#!/usr/bin/env python3
"""640_value_formats.t - the role "value format": the example, its conformance checks, and Lua.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import calltest
import enginetest
import kubevalues
import t4test

TAP = t4test.Tap()

# Each breaks one promise of the contract: old text, new text, the complaint.
FAULTS = (
    ('put(&o, TEXT("}"));', "", "invalid JSON"),
    (' || strchr("\\"\\\\", text.data[i])', "", "invalid JSON"),
    ("        put(&o, TEXT(comma));", "        if (is_secret && !flags) break;\n put(&o, TEXT(comma));", "masking changes"),
    ("return o.status;", "return T4_OK;", "ignores an error of the sink"),
    ("out->shared = key.len - out->name.len;", "out->shared = 5;", "covers another kind or namespace"),
    ("*after = key;", ";", "skips a selected key"),
    ("s.end[strlen(s.end) - 1]++;", "", "outside the range"),
    ("s->host->free(s->host, s);", "(void)s;", "allocations are left"),
    ("        return T4_E_NOMEM;", "        __builtin_abort();", "signal 6"),  # a sanitizer would catch a bad pointer
    (".next = next,", "", "lacks a function"),
)

MODULE = """
function look(a)
  local value, name = kv.decode(kv.get(a.key), a.options)
  return {value = value, name = name}
end
function list(options)
  local keys = json.array()
  for row in kv.each("", options) do keys[#keys + 1] = row.key end
  return keys
end
trigger{name = "ports", before = "put", prefix = "/env/", call = function(ev)
  local value = kv.decode(ev.new)
  if value and value.PORT == "23" then fail("no telnet") end
end}
"""


def conformance(folder):
    samples = "--samples=%s/samples.json" % folder
    enginetest.passes(TAP, "the example", 8, samples, folder + "/dotenv.so")
    source = pathlib.Path(folder, "dotenv.c").read_text()
    os.mkdir("broken")
    for old, new, complaint in FAULTS:
        subprocess.run(["cc", "-xc", "-D_GNU_SOURCE", "-w", "-Iinclude", "-fPIC", "-shared", "-obroken/dotenv.so", "-"],
                       input=source.replace(old, new), text=True, check=True)
        status, output, _ = enginetest.t4("check", samples, "--rounds=3", "--seed=1", "broken/dotenv.so")
        TAP.ok(status == 1 and complaint in output, "the check finds a fault: " + complaint, output)
    status, _, errors = enginetest.t4("check", "--samples=%s/dotenv.c" % folder, folder + "/dotenv.so")
    TAP.ok(status == 2 and "--write-out=json" in errors, "a wrong file of samples is explained", errors)


def bundled():
    kvs = [{"key": base64.b64encode(o.key).decode(), "value": base64.b64encode(o.value).decode()}
           for o in kubevalues.objects()]
    pathlib.Path("recorded.json").write_text(json.dumps({"kvs": kvs}))
    enginetest.passes(TAP, "kubernetes", 8, "--samples=recorded.json", "--rounds=10", t4test.BUILD_DIR + "/plugins/kubernetes.so")


def guide(server, folder):
    """Runs the commands that follow the server's start."""
    page = pathlib.Path(t4test.SRC_DIR, "sql-like-docs/guide/format-plugin.md").read_text()
    script = "".join(re.findall(r"```\n(.*?)```", page, re.S)).split(" &\n")[1]
    done = subprocess.run(["sh", "-ec", script.replace("contrib/hello_format", folder)], capture_output=True, text=True,
                          env={**os.environ, "T4_ENDPOINTS": server.address, "T4_VALUE_FORMATS": "dotenv,kubernetes",
                               "PATH": t4test.BUILD_DIR + ":" + os.environ["PATH"]})
    TAP.ok(done.returncode == 0 and 'PORT: "8080"' in done.stdout and "example" not in done.stdout.split("ok 1")[0],
           "the guide's commands decode the value, and mask the password", done.stdout + done.stderr)


def lua(server):
    client = calltest.Scripts(server.address)
    client.load("env", MODULE)
    for key in ["/env/a/x", "/env/shop/worker", "/env/shop2/web", "/plain"] + ["/env/z%02d/web" % i for i in range(20)]:
        client.put(key.encode(), b"A=1")
    client.put(b"/env/shop/damaged", b"PASSWORD")
    name = {"format": "dotenv", "kind": "Env", "namespace": "shop", "name": "web"}
    TAP.equal(client.run("env.look", {"key": "/env/shop/web"}),
              {"value": {"PORT": "8080", "DB_PASSWORD": "(hidden)"}, "name": name}, "Lua decodes, and masks")
    TAP.equal(client.run("env.look", {"key": "/env/shop/web", "options": {"show_secrets": True}})["value"]["DB_PASSWORD"],
              "example", "unless it is asked for secrets")
    TAP.equal([sorted(client.run("env.look", {"key": key})) for key in ("/env/shop/damaged", "/plain", "/missing")],
              [["name"], [], []], "a damaged value has only a name, and an unknown one nothing")
    TAP.equal(client.run("env.list", {"namespace": "shop"}), ["/env/shop/damaged", "/env/shop/web", "/env/shop/worker"],
              "a scan selects a namespace")
    webs = ["/env/shop/web", "/env/shop2/web"] + ["/env/z%02d/web" % i for i in range(20)]
    TAP.equal(client.run("env.list", {"object": "env/web"}), webs, "and a name, over several pages")
    TAP.equal(client.run("env.list", {"object": "env/web", "order": "desc", "limit": 10}), webs[:-11:-1], "also backwards")
    TAP.equal(client.run("env.list", {"namespace": "shop", "after": "/f"}), [], "a range without the objects is empty")
    calltest.fails(TAP, calltest.failure(client.run, "env.list", {"object": "env/"}), "INVALID_ARGUMENT", "KIND/NAME",
                   "an empty name is refused")
    calltest.fails(TAP, calltest.failure(client.put, b"/env/a/x", b"PORT=23"), "FAILED_PRECONDITION", "no telnet",
                   "a trigger decides by a decoded field")


def wrong_settings():
    for flag, message in (("--value-formats=nosuch", "nosuch"), ("--value-formats=lmdb", "has no value format"),
                          ("--value-formats=kubernetes,kubernetes", "twice")):
        done = subprocess.run([t4test.BUILD_DIR + "/t4", "run", "--data-dir=unused", flag,
                               *("--%s=127.0.0.1:%d" % (name, t4test.free_port()) for name in ("listen", "metrics-addr"))],
                              capture_output=True, text=True, timeout=120)
        TAP.ok(done.returncode != 0 and message in done.stderr, "a server refuses " + flag, done.stderr)


with tempfile.TemporaryDirectory(prefix="t4-640-") as scratch:
    os.chdir(scratch)
    os.mkdir("include")
    shutil.copy(t4test.SRC_DIR + "/src/include/t4_plugin.h", "include")
    FOLDER = enginetest.copy("hello_format", scratch)
    enginetest.make(TAP, "contrib/hello_format", FOLDER, "T4_CFLAGS=-I../include")
    conformance(FOLDER)
    bundled()
    with t4test.T4([*calltest.PATIENT, "--plugin-dir=" + FOLDER, "--value-formats=dotenv,kubernetes"]) as SERVER:
        guide(SERVER.start(), FOLDER)
        lua(SERVER)
    wrong_settings()
TAP.done()
