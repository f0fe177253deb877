#!/usr/bin/env python3
"""101_auth_differential.t - the same requests to t4 and to etcd, with authentication on.

It runs once with simple tokens and once with JWT.  Older versions than etcd 3.7 have other rules, so
its responses to these two runs are recorded: see regress/differential/recording.py.  The variables
of 100_differential.t apply, and with any of them a real etcd 3.7 answers.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import os
import random
import sys
import tempfile

sys.dont_write_bytecode = True
HERE = os.path.dirname(os.path.abspath(__file__))
sys.path[:0] = [os.path.join(HERE, "..", "lib"), os.path.join(HERE, "..", "differential")]

import authtest  # noqa: E402
import t4test  # noqa: E402
from access import Access, CallerPair  # noqa: E402
from compare import Exceptions  # noqa: E402
from generate import Generator  # noqa: E402
from recording import Caller, Playback, Recorder  # noqa: E402
from run import Difference, Pair  # noqa: E402

TAP = t4test.Tap()
REQUESTS = int(os.environ.get("T4_DIFF_REQUESTS") or (10000 if t4test.EXHAUSTIVE else 500))
SEED = os.environ.get("T4_DIFF_SEED", "3")
SEED = random.SystemRandom().randrange(1 << 32) if SEED == "random" else int(SEED)
IS_LIVE = t4test.EXHAUSTIVE or any(name.startswith("T4_DIFF_") for name in os.environ)
FOLDER = os.path.join(HERE, "..", "differential")
SECRET = b"the key of both servers\n"


def compared(name, options, run, recording=None):
    """Calls run(pair) with two new servers on which root is logged in."""
    options = [authtest.FAST] + options
    path = recording and os.path.join(FOLDER, recording + ".json.gz")
    with contextlib.ExitStack() as stack:
        subject = stack.enter_context(t4test.subject(options)).start(wait=False)
        if path and not IS_LIVE:
            reference = first = Playback(path)
        else:
            reference = stack.enter_context(t4test.reference(options)).start()
            first = authtest.enable(reference)
            first = Recorder(reference, first.token) if path else first
        subject.wait_ready()
        second = authtest.enable(subject)
        second = Caller(subject.address, token=second.token) if path else second
        exceptions = Exceptions(os.path.join(FOLDER, "exceptions.txt"), reference.version)
        pair = (CallerPair if path else Pair)(
            reference, subject, Generator(SEED, exceptions.avoided), exceptions, clients=[first, second])
        pair.noted = {} if os.environ.get("T4_DIFF_NOTE") else None
        found = []
        try:
            run(pair)
        except Difference as difference:
            found.append(difference)
        found += (pair.noted or {}).values()
        TAP.ok(not found, "%s: %d responses are the same" % (name, pair.number),
               "T4_DIFF_SEED=%d" % SEED, *found)
        if path and os.environ.get("T4_DIFF_RECORD") and not found:
            first.save(path)
        pair.close()


def as_root(pair):
    """The requests and watches of 100_differential.t.

    Auth would log root out, and in so short a run etcd answers HashKV from a stale cache.
    """
    while pair.number < REQUESTS // 2 or pair.generator.queue:
        step = pair.generator.next()
        if not step.name.startswith(("Auth/", "Maintenance/HashKV")):
            pair.run(step)
    pair.finish()


def as_everybody(pair, strangers, is_jwt):
    access = Access(pair, dict(strangers, nobody=(None, None)), is_jwt)
    callers = access.strangers + ["ann", "root"]
    for who in callers:
        access.every_method(who)
    TAP.equal([who for who in callers if access.methods[who] != authtest.every_method()], [],
              "every method was called by " + ", ".join(callers))
    access.replenish()
    for _ in range(REQUESTS):
        access.step()
    for text, count in access.outcomes.most_common():
        TAP.diag("%6d %s" % (count, text))


def with_simple_tokens(pair):
    with t4test.T4([authtest.FAST]) as other:
        foreign = authtest.enable(other.start()).token
    as_everybody(pair, {"foreign": ("abcdefghijklmnop.1", foreign), "empty": ("", "")}, False)


def with_jwt(pair):
    def token(secret=SECRET, username="root", **claims):
        return [authtest.make_jwt(secret, username=username, revision=1 << 40, **claims)] * 2
    as_everybody(pair, {"expired": token(exp=1), "foreign": token(b"another key"),
                        "unknown": token(username="unknown")}, True)


def main():
    etcd = t4test.reference()
    if etcd is None:
        TAP.skip_all("no etcd to compare with in %s; contrib/quickstart puts it there" % t4test.BUILD_DIR)
    if IS_LIVE and not etcd.version.startswith("3.7."):
        TAP.skip_all("etcd 3.7 was not built; older versions have other rules")
    compared("as root", [], as_root)
    compared("simple tokens", [], with_simple_tokens, "simple_tokens")
    with tempfile.NamedTemporaryFile(buffering=0) as key:
        key.write(SECRET)
        compared("JWT", ["--auth-token=jwt,sign-method=HS256,ttl=1h,priv-key=" + key.name],
                 with_jwt, "jwt")
    TAP.done()


main()
