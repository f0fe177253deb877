#!/usr/bin/python3
"""unreached.py SOURCE_DIR OUTPUT - lists the error paths that no seed has reached.

`make simulation-report` runs it in a build with coverage, after some seeds. An error path is a line that
makes, logs or returns an error. Each run adds to the counts of the earlier ones.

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
           "src/plugin/engine", "src/plugin/object", "plugins/lmdb", "plugins/dir")
ERROR = re.compile(r"\b(error_set|error_wrap|core_fatal|LOG_ERROR|LOG_WARN)\(|(return|=) (T4_E_|ETCD_(?!OK))")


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


def main(top: pathlib.Path, output: pathlib.Path) -> None:
    unreached = []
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
    output.write_text("".join(unreached))
    print(f"{output.resolve()} lists the {len(unreached)} error paths that no seed has reached")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]), pathlib.Path(sys.argv[2]))
