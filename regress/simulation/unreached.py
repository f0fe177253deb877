#!/usr/bin/env python3
"""unreached.py SOURCE_DIR OUTPUT [MESSAGES] - lists the error paths that no seed has reached.

`make simulation-report` runs it in a build with coverage, after some seeds. An error path is a line that
makes, logs or returns an error. Each run adds to the counts of the earlier ones.

With the file from `simulation --messages`, it needs no coverage. It then counts only the paths that have
a message of their own.

SPDX-License-Identifier: Apache-2.0
"""

import collections
import json
import pathlib
import re
import subprocess
import sys

# The rest is not simulated, or fails only because of bad input.
FOLDERS = ("src/log", "src/data", "src/node", "src/travel", "src/auth", "src/service", "src/api/peer",
           "src/fleet", "src/fleet/catalog", "src/tools", "src/plugin/engine",
           "src/plugin/object", "plugins/lmdb", "plugins/dir")
ERROR = re.compile(r"\b(error_(set|wrap|file|system)|core_fatal|LOG_ERROR|LOG_WARN)\(|(return|=) (T4_E_|ETCD_(?!OK))")
# The literal that follows, up to an escape or a macro.
MESSAGE = re.compile(r'\b(?:error_(?:set|wrap|system)\([^";]*|LOG_(?:ERROR|WARN)\(\s*)"([^"\\=]{12,})')


def counts(data: pathlib.Path) -> dict[int, int]:
    """How often each line of the object's own source file ran."""
    said = subprocess.run(["gcov", "--json-format", "--stdout", data], capture_output=True, check=True).stdout
    found: dict[int, int] = collections.Counter()
    for file in json.loads(said)["files"]:
        if file["file"].endswith(str(data.with_suffix(".c"))):
            for line in file["lines"]:
                found[line["line_number"]] += line["count"]
    return found


def is_error(line: str) -> bool:
    return ERROR.search(re.sub(r"[=!]= \w+", "", line)) is not None


def by_messages(top: pathlib.Path, record: pathlib.Path) -> list[str]:
    seen = "".join(f"\n{line}" for line in set(record.read_text(errors="replace").splitlines()))
    paths = {match[1]: source.relative_to(top) for folder in FOLDERS for source in sorted((top / folder).rglob("*.c"))
             for match in MESSAGE.finditer(source.read_text())}
    unreached = [f"{source}: {text}\n" for text, source in paths.items() if f"\n{text}" not in seen]
    print(f"{len(paths) - len(unreached)} of {len(paths)} error messages were reached")
    return unreached


def by_coverage(top: pathlib.Path) -> list[str]:
    unreached: list[str] = []
    print(f"{'folder':20}{'lines run':>12}{'error paths reached':>24}")
    for folder in FOLDERS:
        n_lines = n_run = n_errors = 0
        before = len(unreached)
        for data in sorted(pathlib.Path(folder).rglob("*.gcno")):
            source = data.with_suffix(".c")
            if not (top / source).exists():
                continue
            lines = (top / source).read_text().splitlines()
            for number, count in sorted(counts(data).items()):
                n_lines += 1
                n_run += count > 0
                if is_error(lines[number - 1]):
                    n_errors += 1
                    if count == 0:
                        unreached.append(f"{source}:{number}: {lines[number - 1].strip()}\n")
        reached = n_errors - (len(unreached) - before)
        print(f"{folder:20}{n_run / n_lines:12.0%}{f'{reached} of {n_errors}':>24}")
    return unreached


def main(top: pathlib.Path, output: pathlib.Path, record: pathlib.Path | None = None) -> None:
    unreached = by_messages(top, record) if record else by_coverage(top)
    output.write_text("".join(unreached))
    print(f"{output.resolve()} lists the {len(unreached)} error paths that no seed has reached")


if __name__ == "__main__":
    main(*map(pathlib.Path, sys.argv[1:]))
