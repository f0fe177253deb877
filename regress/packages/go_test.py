#!/usr/bin/env python3
"""go_test.py - the Go binding with the race detector and S3, and its API tests on the Go implementation.

SPDX-License-Identifier: Apache-2.0
"""

import tempfile

from packagetest import SRC, TAP, Shell, need

import installed
import object_servers

need("go", root=False)
s3 = object_servers.real_server()
s3.start()
s3.make_bucket("bucket")
with tempfile.TemporaryDirectory() as scratch:
    variables = installed.environment(installed.install(scratch + "/stage"))
    # Go's cache ignores what pkg-config prints, and would link with an earlier installation.
    variables["LIBRARY_PATH"] = variables["LD_LIBRARY_PATH"]
    variables["TEST_S3"] = f"{s3.url} bucket {object_servers.ID} {object_servers.SECRET}"
    shell = Shell("env", "-C", scratch, *map("=".join, variables.items()))
    TAP.equal(shell.run(f"gofmt -l {SRC}/contrib/go"), "", "gofmt changes nothing")
    shell.check("go vet finds nothing", f"go vet -C {SRC}/contrib/go ./...")
    shell.check("the race detector finds nothing", f"go test -C {SRC}/contrib/go -race -count=3 ./...")
    shell.check("the Go implementation passes the same API tests", f"""cp {SRC}/contrib/go/api_test.go .
        go mod init program; go get github.com/t4db/t4@v1.1.17; go test -vet=off""")
    shell.check("one replace directive switches that program",
                f"go mod edit -replace github.com/t4db/t4={SRC}/contrib/go; go mod tidy; go test")
s3.close()
TAP.done()
