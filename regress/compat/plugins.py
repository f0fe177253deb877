"""plugins.py - a plugin of each role keeps its contract and works in a server.

Each one is tried freshly compiled and as its old binary.  They are the examples in contrib.

SPDX-License-Identifier: Apache-2.0
"""

import shutil

import installed_t4
from baseline import BASELINE
from installed_t4 import Server, pack, t4, unpack
from programs import RUNS_BINARIES, compiler, freeze_binary, works

SHARED = ("-fPIC", "-fvisibility=hidden", "-shared", "-Wl,--as-needed", "-lpthread", "-lcrypt")


def keeps_keys(server):
    with server.connect() as client:
        for number in range(20):
            client.put(b"k%02d" % number, b"v%d" % number)
    out = server.restart().must("get", "--prefix", "k").split()
    return len(out) == 40 and out[-2:] == ["k19", "v19"]


def uploads(server):
    """This store is in memory, so nothing outlives the server."""
    server.must("put", "k", "v")
    server.must("branch", "fork", "b")
    return '"name":"b"' in server.must("branch", "list", "--json")


def gives_homes(server):
    for words in ("user add root:secret", "user add ann:secret", "auth enable"):
        server.must(*words.split())
    return [server.t4("put", key, "v", "--user=ann:" + password)[0] for key, password in (
        ("/home/ann/k", "secret"), ("/home/bob/k", "secret"), ("/home/ann/k", "wrong"))] == [0, 1, 1]


def counts(server):
    with open(server.directory + "/site.tally", "w") as module:
        module.write("#!t4 tally name=site\nvisit /visits\n")
    server.must("script", "load", module.name)
    return [server.must("script", "call", "site.visit") for _ in range(2)] == ["1\n", "2\n"]


def decodes(server):
    server.must("put", "/env/shop/web", "PORT=80\nPASSWORD=secret\n")
    out = server.must("get", "--object=env/web", "-n", "shop", "--decode", *server.options)
    return 'PORT: "80"' in out and "secret" not in out and '"Env"' in server.must("usage", "keys", "--json")


# For each plugin: the arguments of t4 plugin check and of t4 run, and what the server then does.
PLUGINS = {
    "hello_engine": ("hello_engine", "--storage-engine=hello_engine", keeps_keys),
    "hello_store": ("hello_store://x", "--object-store=hello_store://x", uploads),
    "hello_auth": ("hello_auth --set=hello_auth.cost=1",
                   "--auth-plugin=hello_auth --plugin-option=hello_auth.cost=1", gives_homes),
    "tally": ("tally", "--script-max-timeout=1m", counts),
    "dotenv": ("dotenv --samples=samples.json", "--value-formats=dotenv", decodes),
}


def freeze(_release, folder):
    place = folder / "plugins"
    place.mkdir()
    for name in PLUGINS:
        source, = installed_t4.SOURCE.glob("contrib/hello_*/%s.c" % name)
        shutil.copy(source, place)
        freeze_binary(source, place / (name + ".so"), *SHARED)
    shutil.copy(installed_t4.SOURCE / "contrib/hello_format/samples.json", place)
    pack(BASELINE, "plugins", folder)


def check(tap, folder):
    then = unpack(BASELINE / "plugins.tar.xz", folder)
    now = folder / "now"
    now.mkdir()
    places = {"then": then, "now": now} if RUNS_BINARIES else {"now": now}
    for name, (to_check, to_run, does_its_job) in PLUGINS.items():
        works(tap, compiler(then / (name + ".c"), now / (name + ".so"), *SHARED), name + " compiles without warnings")
        # This takes seconds, so it runs on only one of the two.
        status, out, error = t4("plugin", "check", "--seed=20240229", "--rounds=2",
                                "--plugin-dir=%s" % places.get("then", now), *to_check.split(), cwd=then)
        tap.ok(status == 0, name + " keeps its contract", out, error)
        for which, place in places.items():
            with Server("--plugin-dir=%s" % place, *to_run.split()) as server:
                tap.ok(does_its_job(server.start()) and server.stop() == 0,
                       "%s compiled %s works in a server" % (name, which), server.log_tail())
