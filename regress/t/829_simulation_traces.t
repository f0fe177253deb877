#!/usr/bin/env python3
"""829_simulation_traces.t [--record] - a seed of the simulation always gives the same trace.

--record writes regress/simulation/traces, so that other machines can compare theirs with this one's.

SPDX-License-Identifier: Apache-2.0
"""

import hashlib
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import t4test

tap = t4test.Tap()
TOP = Path(t4test.SRC_DIR)
SIMULATION = os.path.join(t4test.BUILD_DIR, "regress/simulation/simulation")
RECORD = TOP / "regress/simulation/traces"
SEEDS = 4
FEW = (f"--count={SEEDS}", "--rate=5", "--list", "--keep-going")
# The C library's functions that t4 may call directly, because they ask nothing of the real machine.
PURE = re.compile(r"""(__)?(mem|str|stp|v?a?sn?printf|v?f?printf|v?asprintf|sig(add|del|empty|fill|is|long|set|abbrev)|
    pthread_(\w*attr_|once|equal|[gs]etspecific|key_delete|mutex_consistent)|inet_|[hn]to[hn]|isoc\d+_|ctype_|f(get|put|open_?cookie)|
    stack_chk|longjmp|tls_get|errno_|libc_|cxa_|sched_cpucount|uflow|fdelt|assert_|sigsetjmp|fread|explicit_bzero|sprintf)\w*|
    [mc]alloc|realloc|free|posix_memalign|qsort(_r)?|bsearch|t(search|find|delete)|bcmp|open_memstream|fmemopen|atoi|to(low|upp)er|
    __progname|program_invocation_short_name|
    random|  # libmicrohttpd 1.0 calls it, and without srandom() its numbers are always the same
    (__xpg_)?basename|dirname|fnmatch|gai_strerror|getnameinfo|gmtime_r|timegm|tzset|dlerror|dl_iterate_phdr|environ|__environ|
    std(in|out|err)|f(close|eof|error|flush|ileno|seek|tell|write)|put(s|c|char)|(un)?getc\w*|clearerr|setv?buf|
    sem_(init|post|destroy)|
    alphasort|(__register|pthread)_atfork|freeifaddrs|posix_spawn(attr|_file_actions)_\w+|fm(ax|in)|ldexp|floor|round|trunc""", re.VERBOSE)
# The simulation's own.
OWN = re.compile(r"backtrace\w*|[gs]etcontext|makecontext|exit|getopt_long|getrusage|opt(arg|err|ind)|mprotect|sigaltstack|wait4")


def simulate(*words, **variables):
    return subprocess.run([SIMULATION, *words], env=dict(os.environ, **variables), capture_output=True, text=True,
                          errors="replace", check=False)


def traces(said):
    return re.findall(r"^seed \d+: .*, trace \w+$", said.stdout, re.MULTILINE)


def symbols(*words):
    said = subprocess.run(["nm", *words], capture_output=True, text=True, check=True).stdout
    return [line.split()[-1] for line in said.splitlines()]


def fingerprint():
    """Of all that may change a trace: the sources, the assertions, and what libraries put on a disk or a wire."""
    digest = hashlib.sha256()
    for folder in ("src", "plugins", "proto", "regress/simulation"):
        for path in sorted((TOP / folder).rglob("*")):
            if path.suffix in (".c", ".h", ".tbl", ".lua", ".proto"):
                digest.update(path.read_bytes())
    options = shlex.split(subprocess.check_output([t4test.BUILD_DIR + "/config.status", "--config"], text=True))
    path = [option for option in options if option.startswith("PKG_CONFIG_PATH=")]  # as in make check-newest
    versions = subprocess.run(["env", *path, "pkg-config", "--modversion", "libzstd", "lmdb", "libnghttp2", "libmicrohttpd", "luajit"],
                              capture_output=True, text=True, check=False).stdout.split()
    asserts = "T4_ASSERTIONS" in Path(t4test.BUILD_DIR, "build.flags").read_text()
    return " ".join(["sources", digest.hexdigest()[:16], "libraries", *versions, "assertions", str(asserts)])


if not os.path.exists(SIMULATION):
    tap.skip_all("the simulation needs LuaJIT, liblmdb.a and libmicrohttpd.a")
first = traces(simulate(*FEW))
if sys.argv[1:] == ["--record"]:
    assert len(first) == SEEDS, "the simulation did not finish its seeds"
    RECORD.write_text("\n".join([fingerprint(), *first, ""]))
    sys.exit()

replaced = {name[4:] for name in symbols("--defined-only", SIMULATION) if name.startswith("sys_")}
from_libc = {name.split("@")[0] for name in symbols("-Du", SIMULATION) if "@GLIBC" in name}
tap.ok({"pwrite", "pthread_create", "connect"} <= replaced and "__errno_location" in from_libc, "nm lists the symbols")
tap.equal(sorted(name for name in from_libc - replaced if not PURE.fullmatch(name) and not OWN.fullmatch(name)), [],
          "every call that could reach the real machine has a replacement in regress/simulation/os")

tap.equal(len({line.split()[-1] for line in first}), SEEDS, "each seed has a trace of its own")
elsewhere = simulate(*FEW, "--jobs=2", MALLOC_PERTURB_="165", TZ="Asia/Kolkata",
                     LC_ALL="C.UTF-8", T4_LOG_LEVEL="debug", OPENSSL_ia32cap="0", PADDING="x" * 5000,
                     GLIBC_TUNABLES="glibc.cpu.hwcaps=-AVX2,-AVX512F,-ERMS:glibc.malloc.tcache_count=0")
tap.equal(sorted(traces(elsewhere)), sorted(first),
          "other addresses, heap contents, processor features and variables give the same traces")
STARVED = ("--only=no-memory", "--servers=1", "--rate=5", "--count=3", "--list")
tap.equal(traces(simulate(*STARVED, GLIBC_TUNABLES="glibc.malloc.tcache_count=0")), traces(simulate(*STARVED)),
          "the heap's layout does not decide which allocation fails")
recorded = RECORD.read_text().splitlines()
if recorded[0] == fingerprint():
    tap.equal(first, recorded[1:], "the traces are those of the machine that recorded them")
else:
    tap.diag(f"the recorded traces are for {recorded[0]}, but this is {fingerprint()}")

replay = simulate("--seed=1", "--rate=5", "--verbose").stdout
times = [float(time) for time in re.findall(r"^ *(\d+\.\d{6}) ", replay, re.MULTILINE)]
tap.ok(re.search(r"^ *[\d.]+ n1 .* INFO ready ", replay, re.MULTILINE) and times == sorted(times),
       "a replay shows the servers' logs in one timeline")
tap.equal(replay.splitlines()[-1], first[0], "it ends with the same hash, however much it prints")
refused = simulate("--only=crash,earthquake")
tap.ok(refused.returncode == 2 and "earthquake" in refused.stderr, "an unknown fault is refused")
tap.done()
