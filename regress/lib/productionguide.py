"""productionguide.py - reads the steps of guide/production.md, and counts them.

A step is a pair: (None, commands), or (name, content) for a file that the reader saves. The tests run these steps and no
others, so a command that is needed but stands only in the prose makes them fail.

SPDX-License-Identifier: Apache-2.0
"""

import re
from pathlib import Path

import t4test

TEXT = Path(t4test.SRC_DIR, "sql-like-docs/guide/production.md").read_text()
BLOCK = r"(?:as `([\w.]+)`:\n\n)?^```\w*\n(.*?)^```"


def set_up():
    """The steps before the drill."""
    return [(name or None, body) for name, body in re.findall(BLOCK, TEXT[:TEXT.index("## 6. Rehearse")], re.M | re.S)]


def blocks(heading):
    """The commands between this heading and the next."""
    section = re.search(r"^#+ %s\n(.*?)(?=^#+ |\Z)" % re.escape(heading), TEXT, re.M | re.S)[1]
    return [body for _, body in re.findall(BLOCK, section, re.M | re.S)]


def as_script(step):
    name, body = step
    return "cat >%s <<'END'\n%sEND\n" % (name, body) if name else body


def count_commands(steps):
    """Counts a command each time that a loop runs it, each part of a chain or pipeline, and each file."""
    def count(script):
        unrolled = re.sub(r"for \w+ in ([^;]*); do\n(.*?)^done", lambda loop: loop[2] * len(loop[1].split()), script, flags=re.M | re.S)
        return sum(1 for part in re.split(r"[\n;&|]", unrolled.replace("\\\n", "")) if part.strip())

    return sum(1 if name else count(body) for name, body in steps)


def count_settings(steps):
    """Counts the lines of the settings file, and also settings in a URL's query or in variables."""
    return sum((len(body.splitlines()) + len(re.findall(r"[?&]\w+=", body)) if name == "t4.yaml" else 0)
               + len(re.findall(r"\bT4_\w+=", body)) for name, body in steps)
