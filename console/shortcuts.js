// SPDX-License-Identifier: Apache-2.0
// Keyboard shortcuts and their help. A shortcut is [action, description].

import { h } from "./dom.js";
import { go } from "./router.js";
import { attempt, toolbar } from "./ui.js";

let pages = [],
  own = {},
  everywhere = {},
  afterG = false;

export const setup = (list, keys) => {
  pages = list;
  everywhere = keys;
};
export const pageKeys = keys => {
  own = keys || {};
};

const typing = el => el.closest?.("input:not([type=radio]):not([type=checkbox]), textarea, select, [contenteditable]");

addEventListener("keydown", e => {
  if (e.ctrlKey || e.metaKey || e.altKey || e.isComposing) return;
  if (typing(e.target)) {
    if (e.key === "Escape" && !e.target.closest("dialog")) e.target.blur();
    return;
  }
  if (document.querySelector("dialog[open]")) return;
  if (afterG) {
    afterG = false;
    const page = pages.find(p => p.key === e.key);
    if (page) {
      e.preventDefault();
      go(page.id, page.q);
      return;
    }
  }
  if (e.key === "g") {
    afterG = true;
    return;
  }
  const name = { ArrowDown: "j", ArrowUp: "k" }[e.key] || e.key;
  if (name !== e.key && e.target.closest("[role=slider], .scroll, .diff, pre, fieldset, .about")) return;
  if (e.key === "Enter" && e.target.closest("a, button, summary")) return;
  const hit = own[name] || everywhere[name];
  if (hit) {
    e.preventDefault();
    attempt(hit[0]);
  }
});

export function help() {
  const row = (keys, text) =>
    h(
      "tr",
      {},
      h(
        "td",
        {},
        keys.split(" ").map(k => [h("kbd", {}, k), " "]),
      ),
      h("td", {}, text),
    );
  const shown = { Enter: "↵", Escape: "esc", " ": "space" };
  const part = (title, rows) =>
    rows.length > 0 && h("section", {}, h("h3", {}, title), h("table", {}, h("tbody", {}, rows)));
  const rows = keys =>
    Object.entries(keys)
      .filter(([, v]) => v[1])
      .map(([k, v]) => row(shown[k] || k, v[1]));
  const box = h(
    "dialog.help",
    {
      "aria-label": "Keyboard",
      onclose: () => box.remove(),
      onclick: e => {
        if (e.target === box) box.close();
      },
    },
    h(
      "form",
      { method: "dialog" },
      h("h2", {}, "Keyboard"),
      h(
        "div.columns",
        {},
        part("This page", rows(own)),
        part("Everywhere", rows(everywhere)),
        part(
          "Go to",
          pages.map(p => row(`g ${p.key}`, p.name)),
        ),
      ),
      toolbar(h("button.primary", {}, "Close")),
    ),
  );
  document.body.append(box);
  box.showModal();
}
