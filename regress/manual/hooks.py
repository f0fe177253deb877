"""hooks.py - adapts the manual, which is written to be read in the repository, to MkDocs.

SPDX-License-Identifier: Apache-2.0
"""

import html
import json
import os
import pathlib
import re
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

HERE = pathlib.Path(__file__).resolve().parent
TOP = HERE.parents[1]
DOCS = TOP / "sql-like-docs"
LINK = re.compile(r"(?<=\]\()(?![a-z]+:)[^)#\s]+")
FENCE = re.compile(r"(^```.*?^```$)", re.M | re.S)
origins: dict[str, pathlib.Path] = {}  # of the site's copies of files outside the manual
row_entries: list[dict[str, str]] = []


def on_config(config: MkDocsConfig) -> None:
    """Expands patterns in the navigation to the pages that it does not name elsewhere."""
    named = str(config.nav)

    def expand(item: Any) -> list[Any]:
        if isinstance(item, dict):
            return [{title: below if isinstance(below, str) else sum(map(expand, below), []) for title, below in item.items()}]
        if "*" not in item:
            return [item]
        paths = sorted(DOCS.glob(item), key=lambda path: (path.parent, path.name != "README.md", path.stem))
        return [name for name in (str(path.relative_to(DOCS)) for path in paths) if name not in named]

    config.nav = sum(map(expand, config.nav), [])


def target(page: pathlib.Path, link: str) -> pathlib.Path:
    path = (page.parent / link).resolve()
    return path / "README.md" if path.is_dir() else path


def place(path: pathlib.Path) -> str:
    """Where a file of the repository is among the site's sources."""
    if path.is_relative_to(DOCS):
        return str(path.relative_to(DOCS))
    name = "source/" + os.path.relpath(path, TOP)
    return name if path.suffix in (".md", ".png", ".svg") else name + ".md"


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Adds the files that the manual and the README link to, so that the site needs no repository server."""
    for path in (HERE / "style.css", HERE / "search.js", TOP / "console/icon.svg"):
        files.append(File.generated(config, path.name, abs_src_path=str(path)))
    todo, seen = [TOP / "README.md", *DOCS.rglob("*.md")], set()
    for path in todo:
        if path in seen or not path.is_file():
            continue
        seen.add(path)
        if path.suffix == ".md":
            todo += [target(path, link) for link in LINK.findall(path.read_text())]
        if not path.is_relative_to(DOCS):
            name, content = place(path), path.read_bytes()
            if not name.endswith(path.name):
                content = b"# %s\n\n~~~~~~\n%s\n~~~~~~\n" % (os.path.relpath(path, TOP).encode(), content)
            origins[name] = path
            files.append(File.generated(config, name, content=content, inclusion=InclusionLevel.NOT_IN_NAV))


def widen_list(found: re.Match[str]) -> str:
    """Unlike GitHub, Python-Markdown needs an empty line before a list, and four spaces of indentation in it."""
    return "\n" + re.sub(r"^(?= )", "  " if found[0][0] == "-" else " ", found[0], flags=re.M)


def on_page_markdown(markdown: str, page: Page, **_: Any) -> str:
    name = page.file.src_uri
    path = origins.get(name, DOCS / name)
    if name in origins and path.name != "CHANGELOG.md":
        page.meta["search"] = {"exclude": True}
    if path.suffix != ".md":
        return markdown
    parts = FENCE.split(re.sub(r"^(```\w+) .*", r"\1", markdown, flags=re.M))  # only the language may follow
    for i in range(0, len(parts), 2):
        text = re.sub(r"^<!--.*-->$", "", parts[i], flags=re.M)
        text = LINK.sub(lambda link: os.path.relpath(place(target(path, link[0])), os.path.dirname(name) or "."), text)
        parts[i] = re.sub(r"^(?:-|1\.) .*\n(?:\n?(?:- |\d+\. |  ).*\n)*", widen_list, text, flags=re.M)
    return "".join(parts)


def on_page_content(content: str, page: Page, **_: Any) -> str:
    """Makes each row about a metric, an error or a command's flag a search result of its own."""
    ids = set(re.findall(r' id="(.*?)"', content))

    def row(found: re.Match[str]) -> str:
        cells = found[1].replace("\\|", "|")  # GitHub drops this backslash in code too
        first = re.match(r"\n<td>(?:<code>-\w</code>, )?<code>([^<]*)</code></td>(.*)", cells, re.S)
        if not first or not re.match(r"errors|metrics|ref/t4-|ref/README|guide/client", page.file.src_uri):
            return f"<tr>{cells}</tr>"
        anchor = re.sub(r"[^\w-]+", "-", re.sub(r"^(--[\w-]+)=.*", r"\1", html.unescape(first[1])))[:60]
        while anchor in ids:
            anchor += "-"
        ids.add(anchor)
        row_entries.append({"location": f"{page.url}#{anchor}", "title": first[1],
                            "text": " ".join(re.sub(r"<.*?>", "", first[2]).split())})
        return f'<tr id="{anchor}">{cells}</tr>'

    return re.sub(r"<tr>(.*?)</tr>", row, content, flags=re.S)


def on_post_build(config: MkDocsConfig) -> None:
    path = pathlib.Path(config.site_dir, "search/search_index.json")
    index = json.loads(path.read_text())
    index["docs"] += row_entries
    for entry in index["docs"]:
        if setting := re.fullmatch(r"ref/t4-run.html#--(.*)", entry["location"]):
            entry["title"] += f" (T4_{setting[1].upper().replace('-', '_')})"
        entry["boost"] = 2 if setting else 0.5 if entry["location"].startswith(("ref/rest/", "internals/")) else 1
    path.write_text(json.dumps(index))
