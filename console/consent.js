// SPDX-License-Identifier: Apache-2.0
// The dialog before each write that overwrites or deletes data. It shows the server's dry run, and writes only that.

import { $, fill, h } from "./dom.js";
import { ask, errorBox, keepFocus } from "./ui.js";

const CHANGED = "Nothing was written, because the data changed after the preview. Here is the new preview.";

// preview(refresh) makes a dry run, and returns:
// - `body`: what would happen.
// - write(form): sends the request, with the revision of that dry run as its condition. Missing if there is nothing to do.
// - `basis`, if that condition does not cover everything: JSON for what the write would destroy. The confirmation then
//   repeats the dry run, and writes only if this is still the same.
// - `warning`, if the user has to stop and read, and optionally another `action` for the button.
// controls(refresh) returns the inputs that preview() depends on. If the first preview fails, so does this function.
export async function consent({ controls, preview, ...dialog }) {
  const notice = h("p.warning", { role: "alert", tabindex: -1 });
  const body = h("div.consent", { "aria-live": "polite" });
  let shown = await preview(refresh);
  let latest = null;

  function draw(content, reason) {
    const refocus = keepFocus(body);
    fill(body, content);
    fill(notice, [reason, shown?.warning].filter(Boolean).join(" "));
    fill(ok, shown?.action ?? dialog.action).hidden = !shown?.write;
    ok.classList.toggle("danger", Boolean(dialog.danger || shown?.warning));
    refocus();
  }

  async function refresh(reason, request = preview(refresh)) {
    [shown, latest] = [null, request];
    const result = await request.catch(e => ({ body: errorBox(e, () => refresh()) }));
    if (latest !== request) return;
    shown = result;
    draw(result.body, reason === CHANGED && reason);
  }

  async function askAgain(request) {
    await refresh(CHANGED, request);
    notice.focus(); // a second Enter must not confirm what nobody has read
    return false;
  }

  async function submit(values) {
    const confirmed = shown;
    // Enter in a control submits the form too, and must only lead to the new preview.
    if (!confirmed?.write) return false;
    if (confirmed.basis) {
      const now = await preview(refresh);
      if (shown !== confirmed || !form.parentNode.open) return false; // the user has changed their mind
      if (JSON.stringify(now.basis) !== JSON.stringify(confirmed.basis)) return askAgain(Promise.resolve(now));
    }
    try {
      await confirmed.write(values);
    } catch (e) {
      if (e.status !== 412 || !body.isConnected) throw e;
      return askAgain();
    }
  }

  ask({ ...dialog, fields: [notice, controls?.(refresh), body], submit });
  const form = body.closest("form");
  const ok = $(":scope > .actions .primary", form);
  // A held key or the second half of a double click was not meant for this preview.
  ok.addEventListener("keydown", e => e.repeat && e.key === "Enter" && e.preventDefault());
  ok.addEventListener("click", e => e.detail > 1 && e.preventDefault());
  // Nor was a click that began on another one: pressing the button takes the focus from a control, which may refresh it.
  let pressed; // a screen reader may click without a pointer
  ok.addEventListener("pointerdown", () => {
    pressed = shown;
  });
  ok.addEventListener("click", e => {
    if (e.detail > 0 && pressed !== undefined && pressed !== shown) e.preventDefault();
    pressed = undefined;
  });
  draw(shown.body);
  // Enter confirms an everyday write at once. Otherwise reading starts at the top.
  const isRoutine = shown.write && !shown.warning && !dialog.danger && !$("input", form);
  (isRoutine ? ok : Object.assign(form.firstChild, { tabIndex: -1 })).focus({ preventScroll: true });
}
