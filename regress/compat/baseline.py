"""baseline.py - where the last release's interfaces are frozen, and which of their names CHANGELOG.md gives up.

SPDX-License-Identifier: Apache-2.0
"""

import re
from collections.abc import Iterable
from pathlib import Path

from t4test import Tap

HERE = Path(__file__).resolve().parent
BASELINE, = HERE.glob("*/interfaces")
RELEASE = BASELINE.parent.name
CHANGELOG = (HERE.parents[1] / "CHANGELOG.md").read_text()


def words(text: str) -> set[str]:
    return set(re.findall(r"[\w-]+", text))


def unannounced(gone: Iterable[str], changelog: str = CHANGELOG) -> list[str]:
    """The lines without a name that a later release has removed. A line has a name if it has each of its words."""
    later = re.split(r"(?m)^## %s\b" % re.escape(RELEASE), changelog)[0]
    sentences = re.findall(r"(?m)^- Removed:((?:`[^`]*`|[^.`])*)\.\s+[^-#\s]", later)  # the upgrade step must follow
    removed = [words(name.removeprefix("t4 ")) for sentence in sentences for name in re.findall(r"`([^`]*)`", sentence)]
    return sorted(line for line in gone if not any(name and name <= words(line) for name in removed))


def check(tap: Tap, _folder: Path) -> None:
    changelog = f"""## 99.0.0

- Removed: `t4 gc --keep`, `--old`, `*` and
  `kv.old`. Use `--new` instead.
- Removed: `--without-step`.
- `--mentioned` has another default.

## {RELEASE}

- Removed: `--earlier`. Leave it out.
"""
    announced = ["gc --keep=", "--old T4_OLD", "kv.old function"]
    others = ["--earlier", "--mentioned", "--new", "--old-too", "--without-step", "gc --dry-run", "restore --keep="]
    tap.equal(unannounced(announced + others, changelog), others, "a name may go only if the changelog removes it, with a step")
