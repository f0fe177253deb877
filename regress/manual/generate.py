#!/usr/bin/env python3
"""generate.py - rewrites the generated parts of the manual. `make manual` runs it.

A page asks for a section with a comment that names a function of SECTIONS and its arguments:

    <!-- generated: flags get -->
    <!-- end generated -->

SPDX-License-Identifier: Apache-2.0
"""

import os
import pathlib
import re
import sys
from collections.abc import Callable

sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", name) for name in ("lib", "rest")]

import api
import commands
import man_page
import manual as rest
import tables
from document import fetch

DOCS = man_page.PAGE.parent
SECTION = re.compile(r"^<!-- generated: ([\w -]+)[^\n]*-->\n.*?^<!-- end generated -->$", re.M | re.S)
# Each with the place to edit instead.
SECTIONS: dict[str, tuple[Callable[..., str], str]] = {
    "synopsis": (commands.synopsis, "src/cli"),
    "flags": (commands.flags, "src/cli"),
    "client-flags": (commands.client_flags, "src/cli"),
    "common-flags": (commands.common_flags, "src/cli"),
    "commands": (commands.index, "src/cli"),
    "settings": (tables.settings, "settings.tbl"),
    "refused-flags": (tables.refused_flags, "settings.tbl"),
    "etcd-flags": (tables.etcd_flags, "etcd_flags.tbl"),
    "library-options": (tables.library_options, "settings.tbl"),
    "metrics": (tables.metrics, "metrics.tbl or the code that prints them"),
    "errors": (tables.errors, "etcd_errors.tbl"),
    "methods": (api.methods, "proto/"),
}


def section(found: re.Match[str]) -> str:
    name, *arguments = words = found[1].split()
    write, source = SECTIONS[name]
    return f"<!-- generated: {' '.join(words)}. Source: {source} -->\n\n{write(*arguments)}\n\n<!-- end generated -->"


def stale() -> dict[pathlib.Path, str | None]:
    """The files that are out of date, each with its new text, or with None if it must go."""
    texts: dict[pathlib.Path, str | None] = {path: SECTION.sub(section, path.read_text()) for path in DOCS.rglob("*.md")}
    texts.update(dict.fromkeys(rest.FOLDER.glob("*.md")))
    texts.update({rest.FOLDER / name: text for name, text in rest.pages(*fetch("/openapi.json", "/problems")).items()})
    texts[man_page.PAGE] = man_page.page()
    return {path: text for path, text in texts.items() if not path.exists() or path.read_text() != text}


if __name__ == "__main__":
    for path, text in stale().items():
        print(path.relative_to(DOCS.parent))
        if text is None:
            path.unlink()
        else:
            path.write_text(text)
