// SPDX-License-Identifier: Apache-2.0
// Edits a script module. A save fails if somebody else has saved another version meanwhile.

import { ifMatch } from "./actions.js";
import { get, request } from "./api.js";
import { isUtf8, plain } from "./bytes.js";
import { diff } from "./diff.js";
import { fill, h } from "./dom.js";
import { draftOf } from "./drafts.js";
import { go, route } from "./router.js";
import { button, errorBox, toast, toolbar } from "./ui.js";
import { highlight } from "./value.js";

const LUA_COLORS =
  /(?<comment>--.*|^#!.*)|(?<string>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')|\b(?<word>and|break|do|else|elseif|end|false|for|function|if|in|local|nil|not|or|repeat|return|then|true|until|while)\b/g;

export const modulePath = name => `/scripts/${encodeURIComponent(name)}`;

export const warningList = (warnings = []) =>
  warnings.map(text => h("p", {}, h("b.bad", {}, "Warning: "), plain(text)));

// A new module has neither a name nor a version.
export function editor(module, onsaved) {
  if (!isUtf8(module.source)) return h("p.none", {}, "This source is not UTF-8. Use t4 script to change it.");
  const reopen = () => (isShown() ? onsaved(module.name) : go("scripts", { s: module.name, new: !module.name && 1 }));
  const isShown = () => module.name && route().page === "scripts";
  const draft = draftOf(module.name ? `the module ${module.name}` : "the new module", reopen);
  const start = draft.get() ?? module; // with the version that the edit started from
  const colored = h("pre", { "aria-hidden": "true" });
  const state = h("span.minor");
  const outcome = h("div.effects", { role: "status" });
  const saveButton = button("Save", () => send(start.version), "primary");
  const area = h("textarea", {
    value: start.source,
    spellcheck: "false",
    autocapitalize: "none",
    "aria-label": "Source",
    oninput: redraw,
    onkeydown: e => e.key === "Enter" && (e.ctrlKey || e.metaKey) && saveButton.click(),
  });

  function redraw() {
    const isChanged = area.value !== module.source.replace(/\r\n?/g, "\n");
    if (isChanged) draft.keep({ source: area.value, version: start.version }, area);
    else draft.drop();
    fill(state, isChanged && ["Unsaved changes. ", button("Discard changes", discard, "link")]);
    fill(
      colored,
      area.value.split("\n").map(line => h("div", {}, highlight(line, LUA_COLORS))),
    );
  }

  function discard() {
    draft.discard();
    onsaved(module.name);
  }

  async function conflict(name) {
    const current = await get(modulePath(name)).catch(e => (e.status === 404 ? {} : Promise.reject(e)));
    const heading = current.version
      ? `The server has version ${current.version} of ${name}`
      : `Somebody has removed ${name}`;
    return [
      errorBox({
        status: 412,
        title: heading,
        detail: "Nothing was saved. Below, − is the server's source and + is yours.",
      }),
      diff(current.source, area.value),
      toolbar(button("Overwrite with mine", () => send(current.version))),
    ];
  }

  async function send(version, dryRun) {
    const name = module.name ?? /^#!.*\bname=(\S+)/.exec(area.value)?.[1] ?? "unnamed";
    try {
      const saved = await request("PUT", modulePath(name), {
        body: { source: area.value },
        headers: ifMatch(version),
        query: { dry_run: dryRun },
      });
      if (dryRun)
        return fill(
          outcome,
          h("p", {}, h("b.good", {}, "The module loads."), " Nothing was saved."),
          warningList(saved.warnings),
        );
      toast(saved.unchanged ? "The source has not changed." : `Saved ${name} as version ${saved.version}.`);
      draft.drop();
      if (area.isConnected) onsaved(name, saved.warnings);
    } catch (e) {
      fill(outcome, e.status === 412 ? await conflict(name) : errorBox(e));
    }
  }

  redraw();
  return [
    h("div.editor", {}, colored, area),
    toolbar(
      saveButton,
      button("Check", () => send(start.version, true)),
      state,
    ),
    outcome,
  ];
}
