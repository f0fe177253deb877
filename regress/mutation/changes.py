"""changes.py - finds the small wrong changes that a C file allows, and draws some at random.

It reads no more of C than its parentheses, and relies on the layout that clang-format gives.

SPDX-License-Identifier: Apache-2.0
"""

import itertools
import random
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

AREAS = {
    "acknowledges": """src/node/commit/sync.c src/node/commit/publication.c src/node/member/member_log.c src/node/member/member_waits.c src/log/wal/append.c
        src/log/objectlog/append.c src/log/leadership/upload.c src/log/replication/leader.c src/log/replication/follower.c""",
    "deletes": """src/data/checkpoint/collect.c src/data/checkpoint/retire.c src/data/checkpoint/pins.c src/data/mvcc/compact.c
        src/log/wal/drop.c src/node/keeper/reclaim.c src/fleet/catalog/drop.c src/fleet/catalog/erase.c src/fleet/catalog/purge.c src/fleet/catalog/copy_prune.c""",
    "authorizes": """src/service/permit.c src/node/evaluation/users.c src/auth/tokens.c src/auth/simple.c src/auth/jwt.c src/auth/signer.c
        src/auth/foreign.c plugins/rbac/*.c""",
    "repairs": """src/data/checkpoint/repair*.c src/data/scrub/*.c src/log/wal/repair.c src/log/wal/recover.c
        src/log/leadership/heal.c src/node/lead/lead_repair.c src/node/checking/rebuild.c src/recover/repair/*.c src/log/leadership/loss.c
        src/log/objectlog/survey.c""",
    "elects": """src/log/replication/vot*.c src/log/replication/lock.c src/log/replication/compare.c src/log/replication/members.c
        src/log/replication/terms.c src/log/objectlog/take.c src/log/leadership/acquire.c src/log/leadership/turn.c
        src/log/leadership/join*.c src/node/member/member_lock.c""",
    "copies": """src/recover/reseed/*.c src/sites/switchover/*.c src/data/copier/*.c src/sites/standby/*.c src/format/copies.c src/node/catchup*.c
        src/tools/backup/*.c src/sites/move/*.c""",
}
NOT_CODE = re.compile(r"""/\*.*?\*/ | "(?:\\.|[^"\\])*" | '(?:\\.|[^'\\])*' | ^\#(?:\\\n|[^\n])*""", re.S | re.M | re.X)
# Leaks and missing locks are for the sanitizers to find, and texts decide nothing.
DULL_CALL = re.compile(r"free|unref|mutex_|metric|histogram|printf|error_|^va_|^mem|_init$|_destroy$")
OTHER_BOUND = {" < ": " <= ", " <= ": " < ", " > ": " >= ", " >= ": " > "}


class Change(NamedTuple):
    area: str
    path: str
    start: int
    end: int
    wrong: str  # a condition without side effects; "" drops a call
    description: str


def outermost(code: str, start: int) -> str:
    """The text from `start` to the parenthesis that closes it, with all that is nested masked."""
    depth, text = 0, ""
    for c in code[start:]:
        depth += (c in "([{") - (c in ")]}")
        if depth < 0:
            break
        text += "_" if depth else c
    return text


def in_condition(code: str, start: int) -> Iterator[tuple[int, int, str]]:
    """Drops one clause, or moves its bound by one."""
    condition = outermost(code, start)
    if "?" in condition:
        return
    parts = re.split(r"(&&|\|\|)", condition)
    for i, part in enumerate(parts):
        end = start + len(part)
        # Thousands of these only pass an error on, and would crowd out the decisions.
        if i % 2 == 0 and not re.fullmatch(r"\s*(status|st) [!=]= T4_OK\s*", part):
            yield start, end, "1" if "&&" in parts[max(i - 1, 0):i + 2] else "0"
            clause = code[start:end]
            if not re.search(r"""\(|\+\+|--|['"@]""", clause):
                yield from ((start, end, clause.replace(old, new)) for old, new in OTHER_BOUND.items() if old in part)
        start = end


def places(text: str) -> Iterator[tuple[int, int, str]]:
    code = NOT_CODE.sub(lambda found: ("@" if found[0][0] in "'\"" else " ") * len(found[0]), text)
    for found in re.finditer(r"\bif \(", code):
        yield from in_condition(code, found.end())
    for found in re.finditer(r"\breturn (?=([^;]*);)", code):
        if re.search(r"&&|\|\|| [<>]=? | [!=]= ", outermost(found[1], 0)):
            yield from in_condition(code[:found.end(1)], found.end())
    for found in re.finditer(r"(?:[;{})]|else)\s*\n +([a-z]\w*)\(", code):
        end = found.end() + len(outermost(code, found.end())) + 1
        if code[end] == ";" and not DULL_CALL.search(found[1]):
            yield found.start(1), end, ""


def in_area(top: Path, area: str) -> Iterator[Change]:
    for pattern in AREAS[area].split():
        for file in sorted(top.glob(pattern)) or sys.exit(f"{pattern} is gone: update AREAS in {__file__}"):
            text, path = file.read_text(), str(file.relative_to(top))
            for start, end, wrong in places(text):
                line = text.count("\n", 0, end) + 1
                effect = {"": "is dropped", "0": "is always false", "1": "is always true"}.get(wrong, f"becomes `{wrong.strip()}`")
                yield Change(area, path, start, end, wrong, " ".join(f"{path}:{line}: `{text[start:end].strip()}` {effect}".split()))


def draw(top: Path, seed: int, count: int) -> list[Change]:
    """Returns all changes, the drawn ones first. The areas take turns, and no two drawn changes overlap."""
    generator, chosen = random.Random(seed), list[Change]()
    pools = [list(in_area(top, area)) for area in AREAS]
    every = list(itertools.chain(*pools))
    for pool in itertools.islice(itertools.cycle(pools), count):
        new = generator.choice(pool)
        pool[:] = [c for c in pool if c.path != new.path or c.end <= new.start or c.start >= new.end]
        chosen.append(new)
    return chosen + [change for change in every if change not in chosen]


def insert(top: Path, changes: list[Change]) -> None:
    """Puts each change into the sources, behind its switch. Those of one clause nest."""
    files: dict[str, dict[tuple[int, int], list[int]]] = {}
    for number, change in enumerate(changes):
        files.setdefault(change.path, {}).setdefault((change.start, change.end), []).append(number)
    for path, spans in files.items():
        text = (top / path).read_text()
        for (start, end), numbers in sorted(spans.items(), reverse=True):
            new = text[start:end]
            for number in numbers:
                wrong = " ".join(changes[number].wrong.split())
                new = f" MUTATION({number}, ({new}), ({wrong})) " if wrong else f"MUTATION({number}, 1, 0) ? (void){new} : (void)0"
            text = text[:start] + new + text[end:]
        (top / path).write_text(f'#include "{top}/regress/mutation/switch.h"\n#line 1\n' + text)
