#!/usr/bin/env python3
"""reproducible_test.py - builds the release again, as another person would, and compares the bytes.

The second build has its own clone, builders, umask, time zone and key. It shares Go's cache. If the two differ,
it stays in packaging/again.

SPDX-License-Identifier: Apache-2.0
"""

import tempfile

from packagetest import BUILD, HOST, SRC, TAP, Shell, need, release_files

AGAIN = BUILD + "/packaging/again"

need("debootstrap", "git", "go", "gpg", "micromamba")
first = release_files()
architectures = " ".join(path.stem.split("_")[-1] for path in first.glob("t4_*.deb"))
HOST.run(f"rm -rf {AGAIN}; mkdir -p {AGAIN}")
with tempfile.TemporaryDirectory() as keys:
    other = Shell("env", "-C", AGAIN, "GNUPGHOME=" + keys, "TZ=Asia/Seoul")
    try:
        other.run(f"""umask 077; git clone -q {SRC} clone; gpg --batch --passphrase= --quick-generate-key tester ed25519
            clone/contrib/release/mkrelease.py --key=tester {architectures}""")
        other.check("the named key has signed the checksums", "gpg --verify release/SHA256SUMS{.asc,}", "tester")
    finally:
        other.attempt("gpgconf --kill gpg-agent")
HOST.check("both builds have the same bytes", f"diff -rq --exclude='*.asc' {first} {AGAIN}/release; rm -rf {AGAIN}")
TAP.done()
