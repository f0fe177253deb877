"""consoletest.py - drives the console in Chromium or Firefox with Playwright.

regress/console/build installs Playwright. T4_BROWSER=firefox chooses Firefox, which Playwright drives through
WebDriver BiDi. CHROMIUM and FIREFOX name the browsers if they are not on the PATH.

SPDX-License-Identifier: Apache-2.0
"""

import contextlib
import glob
import os
import pathlib
import shutil
import sys
import tempfile
import traceback
import types
import urllib.parse

import t4test

TAP = t4test.Tap()
TOOLS = os.path.join(t4test.BUILD_DIR, "browser")
# The headless shell has no windows or toolbars, and needs half the CPU time.
LIGHT_CHROMIUM = os.environ.get("CHROMIUM") or shutil.which("chromium-headless-shell") or shutil.which("chromium")
CHROMIUM = os.environ.get("CHROMIUM") or shutil.which("chromium") or LIGHT_CHROMIUM
FIREFOX = os.environ.get("FIREFOX") or shutil.which("firefox-esr") or shutil.which("firefox")
IS_FIREFOX = os.environ.get("T4_BROWSER") == "firefox"
TIMEOUT_MS = int(os.environ.get("T4_BROWSER_TIMEOUT", "120")) * 1000
# The browser talks only to the test's server.
FLAGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
         "--disable-component-update", "--disable-sync", "--no-proxy-server",
         "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
PREFERENCES = {"network.dns.disabled": True, "network.trr.mode": 5, "network.proxy.type": 0,
               "network.captive-portal-service.enabled": False, "network.connectivity-service.enabled": False,
               "dom.push.connection.enabled": False, "browser.region.network.url": "", "app.normandy.enabled": False,
               "services.settings.server": "data:,#remote-settings-dummy/v1", "toolkit.telemetry.server": "",
               "network.proxy.allow_hijacking_localhost": True,  # Playwright's own proxy presents client certificates
               "browser.download.alwaysOpenPanel": False,  # it would take the keyboard
               # WebDriver BiDi cannot set these for one tab.
               "ui.prefersReducedMotion": 1, "dom.events.testing.asyncClipboard": True}
DOWNLOADS = tempfile.TemporaryDirectory(prefix="t4test-downloads-")
FIREFOX_NOISE = (
    # For a screenshot, Playwright adds the style sheet "body {}". The security policy refuses it by this hash.
    "sha256-YjaKGiklmzC6wjXA513HAMmzus8VE61XCOT+SmwNZWA=",
    # Leaving a page aborts its requests on purpose.
    "AbortError: The operation was aborted")
FAKE = """([method, path, status, body]) => {
  const real = globalThis.realFetch = fetch;
  globalThis.fetch = async (url, options) => {
    if (options.method !== method || !url.startsWith(`../t4/v1${path}`)) return real(url, options);
    if (status) return Response.json(body, { status });
    await real(url, options);
    throw new TypeError("The response is lost");
  };
}"""

sys.path[:0] = glob.glob(os.path.join(TOOLS + "-firefox" * IS_FIREFOX, "lib", "python*", "site-packages"))
try:
    from playwright.sync_api import Error, expect, sync_playwright
except ImportError:
    if IS_FIREFOX:
        raise
    TAP.skip_all("Playwright is missing: run regress/console/build " + TOOLS)
if IS_FIREFOX and FIREFOX is None:
    sys.exit("Firefox is missing: install Debian's package firefox-esr")
if not IS_FIREFOX and CHROMIUM is None:
    TAP.skip_all("Chromium is missing: install Debian's package chromium")
expect.set_options(timeout=TIMEOUT_MS)


@contextlib.contextmanager
def open_browser(chromium=CHROMIUM):
    with sync_playwright() as playwright, contextlib.closing(
            playwright.firefox.launch(channel="moz-firefox", executable_path=FIREFOX, firefox_user_prefs=PREFERENCES,
                                      downloads_path=DOWNLOADS.name)
            if IS_FIREFOX else playwright.chromium.launch(executable_path=chromium, args=FLAGS)) as browser:
        yield browser


class Console:
    """One tab. Each method waits until it can do its job."""

    def __init__(self, browser, server, tls=False, **options):
        self.origin = "https://127.0.0.1:%d/" % server.tls_port if tls else "http://%s/" % server.address
        if IS_FIREFOX:
            options.pop("permissions", None)  # see PREFERENCES
        self.page = browser.new_page(**{"viewport": {"width": 1200, "height": 720}, "timezone_id": "UTC",
                                        "reduced_motion": "reduce", "ignore_https_errors": tls} | options)
        self.page.set_default_timeout(TIMEOUT_MS)
        if IS_FIREFOX:
            self.page.expect_download = self._expect_file
        self.find = self.page.locator
        self.complaints = []
        self.page.on("pageerror", self._on_error)
        self.page.on("console", self._on_message)
        self.page.on("dialog", self._on_dialog)

    @contextlib.contextmanager
    def _expect_file(self):
        """Playwright misses Firefox's event for a download, so this waits for the file."""
        folder, saved = pathlib.Path(DOWNLOADS.name), types.SimpleNamespace()
        old = set(folder.iterdir())
        yield saved
        for _ in t4test.polls(TIMEOUT_MS / 1000):
            self.page.evaluate("0")  # lets Playwright handle its events
            new = set(folder.iterdir()) - old
            if len(new) == 1 and (file := new.pop()).suffix != ".part" and file.stat().st_size:
                saved.value = types.SimpleNamespace(path=lambda file=file: file, suggested_filename=file.name)
                return
        raise AssertionError("no file was downloaded")

    def _on_error(self, error):
        text = error.stack or error.message
        if not (IS_FIREFOX and any(noise in text for noise in FIREFOX_NOISE)):
            self.complaints.append(text)

    def _on_message(self, message):
        """Violations of the security policy arrive here. So do responses that the console handles."""
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.complaints.append(message.text)

    def _on_dialog(self, dialog):
        self.complaints.append("the page opened a dialog: " + dialog.type)
        dialog.accept()

    @contextlib.contextmanager
    def test(self, name):
        """Passes if the block raises nothing and the browser logs no error."""
        try:
            yield
        except (AssertionError, Error):
            self.complaints += [traceback.format_exc(limit=2).partition("Call log")[0], self.page.url,
                                repr(self.find("main, dialog, #toast").all_inner_texts())[:2000]]
        TAP.ok(not self.complaints, name, *self.complaints)
        self.complaints.clear()

    @contextlib.contextmanager
    def faking(self, method, path, status=None, body=None):
        """Answers these requests itself. Without a status, the server gets them, and its response is lost.

        In Firefox, route() holds up every request, and WebDriver BiDi keeps one blocked after its intercept is removed.
        """
        self.page.evaluate(FAKE, [method, path, status, body or {}])
        try:
            yield
        finally:
            self.page.evaluate("() => { globalThis.fetch = realFetch; }")

    def open(self, page, **query):
        """Opens the page afresh, so that nothing on the screen is left from an earlier step."""
        if self.page.url.startswith(self.origin):
            self._go("nowhere")
            self.shows("This page does not exist")
        self._go("%s?%s" % (page, urllib.parse.urlencode(query, quote_via=urllib.parse.quote)))

    def _go(self, route):
        """In Firefox, goto() can wait forever for a change of the fragment that closely follows another."""
        if self.page.url.startswith(self.origin + "ui/#"):
            self.page.evaluate("route => { location.hash = `#/${route}`; }", route)
        else:
            self.page.goto("%sui/#/%s" % (self.origin, route))

    def shows(self, text, where="main"):
        expect(self.find(where).filter(has_text=text).first).to_be_visible()

    def lacks(self, selector):
        expect(self.find(selector)).to_have_count(0)

    def click(self, name, role="button"):
        self.page.get_by_role(role, name=name, exact=True).click()

    def fill(self, label, text):
        self.page.get_by_label(label, exact=True).and_(self.find("input, textarea")).fill(text)

    def press(self, *keys):
        for key in keys:
            self.page.keyboard.press(key)

    def log_in(self, user, password):
        self.fill("User", user)
        self.fill("Password", password)
        self.press("Enter")
