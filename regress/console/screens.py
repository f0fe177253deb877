"""screens.py - opens tabs, audits what they show, and takes the screenshots.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import pathlib

import t4test
from consoletest import IS_FIREFOX, TOOLS, Console

SHOTS = pathlib.Path(t4test.BUILD_DIR, "console-shots", "firefox" if IS_FIREFOX else "")
AXE = pathlib.Path(TOOLS, "node_modules", "axe-core", "axe.min.js")
SCHEMES = ("light",) if IS_FIREFOX else ("dark", "light")  # Firefox cannot be told to change it
DESKTOP, PHONE = {"width": 1200, "height": 720}, {"width": 390, "height": 760}
WIDE = """() => [...document.querySelectorAll("body, main, .detail, dialog")]
  .filter(e => e.scrollWidth > e.clientWidth + 1).map(e => `${e.tagName} scrolls sideways`)"""
AUDIT = """async () => {
  const { violations } = await axe.run(document, { runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa"] });
  return [...violations.map(v => `${v.id}: ${v.nodes[0].html}`), ...(%s)()];
}""" % WIDE
# The manual's pictures should not show a test's temporary folders.
SHOW_USUAL_PATHS = r"""() => {
    const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    while (texts.nextNode())
        texts.currentNode.data = texts.currentNode.data.replace(/(fault\+)?file:\/\/\S*\/t4test-[^/]*\/store/g, "s3://shop/t4")
            .replace(/(\/[\w.-]+)*\/t4test-[^/]*\/data/g, "/var/lib/t4");
}"""


@contextlib.contextmanager
def another_tab(ui, server, **options):
    tab = Console(ui.page.context.browser, server, **options)
    yield tab
    tab.page.close()


def look_at(ui, views):
    """A view is a page, its query, a text to wait for, and buttons to click before that."""
    ui.page.evaluate(AXE.read_text())
    for device, size in (("phone", PHONE), ("desktop", DESKTOP)):
        ui.page.set_viewport_size(size)
        for name, (page, query, text, *buttons) in views.items():
            with ui.test("%s fits a %s, and axe finds nothing in %s" % (name, device, " or ".join(SCHEMES))):
                ui.open(page, **query)
                for button in buttons:
                    ui.click(button)
                ui.shows(text, "main, dialog")
                ui.lacks(".skeleton, .problem, .timebar:visible:empty")
                ui.page.mouse.move(0, 0)
                for scheme in SCHEMES:
                    if not IS_FIREFOX:
                        ui.page.emulate_media(color_scheme=scheme)
                    ui.complaints += ui.page.evaluate(AUDIT)
                    ui.page.evaluate(SHOW_USUAL_PATHS)
                    ui.page.screenshot(path=SHOTS / ("%s-%s-%s.png" % (name, device, scheme)))
