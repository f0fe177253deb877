"""jobs.py - the jobs of embedded.py in Python.

SPDX-License-Identifier: Apache-2.0
"""

import sys
import time

import t4

job, n = sys.argv[1], int(sys.argv[2])
with t4.open(sys.argv[3]) as db:
    began = time.process_time()
    if job == "transactions":
        for i in range(0, n, 100):
            db.transaction(success=[t4.put(b"/k/%08d" % k, bytes(200)) for k in range(i, i + 100)])
    elif job == "gets":
        for i in range(n):
            db.get(b"/k/%08d" % i)
    elif job == "list":
        list(db.range(prefix="/k/"))
    else:
        for _ in db.range(prefix="/k/"):
            pass
    print(1000 * (time.process_time() - began))
