"""clocktest.py - the clocks of a machine, for the processes that get its environment.

SPDX-License-Identifier: Apache-2.0
"""

import os
import struct
import tempfile
import time

import t4test

HOUR, DAY = 3600, 86400


class Clock:
    def __init__(self, wrong_by=0):
        self.file = tempfile.NamedTemporaryFile()
        self.environment = {"LD_PRELOAD": f"{t4test.SPARSE_RESERVE} {t4test.BUILD_DIR}/regress/preload/late_clock.so",
                            "LATE_CLOCK_FILE": self.file.name}
        self.passed = 0
        self.set(wrong_by)

    def set(self, wrong_by):
        """Sets only the wall clock, to so many seconds ahead of the true time."""
        self.wrong_by = wrong_by
        os.pwrite(self.file.fileno(), struct.pack("qq", -self.passed, wrong_by), 0)

    def advance(self, seconds):
        """Lets true time pass."""
        self.passed += seconds
        self.set(self.wrong_by)

    def now(self):
        return time.time() + self.passed
