// SPDX-License-Identifier: Apache-2.0
// Edits any bytes: a value, or a script. Browsers are slow with a long text in a field, so it shows one part at a time.

import { commonEnds } from "./align.js";
import { binaryOf, ESCAPE_HINT, escapedLines, fromBinary, plainLines, unescaped } from "./bytes.js";
import { fill, h } from "./dom.js";
import { count } from "./format.js";
import { button, searchBox } from "./ui.js";
import { highlight, isBinary, partsOf } from "./value.js";

// A field would silently change these.
const needsEscapes = text => isBinary(text) || text.includes("\r");
const linesIn = text => text.split("\n").length - 1;

// With `colors`, a pattern for highlight(), it has line numbers. onchange() follows each edit; Ctrl+Enter calls onsave().
export function editor({ value, label, colors, onchange, onsave }) {
  let parts = [];
  let index = 0;
  let shownText = ""; // what show() put into the field
  let coloredLines = [];
  let found = -1; // where the last match is in the whole text
  let match = null; // its selection(). While that lasts, Enter finds the next one
  const area = h("textarea", {
    spellcheck: "false",
    autocapitalize: "none",
    "aria-label": label,
    oninput: read,
    onkeydown(e) {
      if (e.key === "Enter" && (e.ctrlKey || e.metaKey)) {
        e.preventDefault();
        if (!e.repeat) onsave();
      } else if (match === selection()) findOnEnter(e);
    },
  });
  const colored = colors && h("pre", { "aria-hidden": "true" });
  // The box says how to read the text. What the user has not touched yet keeps its bytes, and is spelled anew.
  const escapes = h("input", { type: "checkbox", onchange: () => (area.value === shownText ? show(index) : read()) });
  const hint = h("span.minor");
  const file = h("input", { type: "file", hidden: true, onchange: loadFile });
  const place = h("span", { role: "status" });
  const query = searchBox("Find in all parts", { onkeydown: findOnEnter });
  const step = by => () => show((index + by + parts.length) % parts.length);
  const pager = h("p.tools.pager", {}, place, button("Previous part", step(-1)), button("Next part", step(1)), query);
  const spell = text => (escapes.checked ? escapedLines(text) : text);
  const text = () => parts.join("");
  const selection = () => [index, area.selectionStart, area.selectionEnd].join();

  function draw() {
    fill(hint, escapes.checked ? ESCAPE_HINT : "The text is stored exactly as typed.");
    if (!colored) return;
    const lines = area.value.split("\n");
    const [start, end] = commonEnds(coloredLines, lines);
    for (let n = coloredLines.length - start - end; n > 0; n--) colored.children[start].remove();
    const next = colored.children[start] ?? null;
    for (const line of lines.slice(start, lines.length - end))
      colored.insertBefore(h("div", {}, highlight(line, colors)), next);
    coloredLines = lines;
  }

  function read() {
    parts[index] = escapes.checked ? unescaped(area.value) : area.value;
    draw();
    onchange();
  }

  function show(i) {
    index = i;
    escapes.disabled = needsEscapes(parts[i]);
    escapes.checked ||= escapes.disabled;
    area.value = shownText = spell(parts[i]);
    area.setSelectionRange(0, 0);
    area.scrollTop = 0;
    pager.hidden = parts.length === 1;
    fill(place, `Part ${i + 1} of ${parts.length}`);
    colored?.style.setProperty("--first", linesIn(parts.slice(0, i).join("")));
    draw();
  }

  function load(bytes) {
    parts = partsOf(bytes, 3000, isBinary(bytes) ? 8192 : 65536);
    escapes.checked = needsEscapes(bytes) || plainLines(bytes) !== bytes;
    show(0);
  }

  async function loadFile() {
    load(fromBinary(binaryOf(new Uint8Array(await file.files[0].arrayBuffer()))));
    file.value = "";
    onchange();
  }

  // Selects this range of the whole text, as far as it is in one part.
  function select(offset, length) {
    let i = 0;
    for (; i + 1 < parts.length && offset >= parts[i].length; i++) offset -= parts[i].length;
    show(i);
    const [start, end] = [offset, offset + length].map(n => spell(parts[i].slice(0, n)).length);
    // Browsers do not scroll to a selection, so measure the text before it.
    area.value = shownText.slice(0, start);
    const top = area.scrollHeight > area.clientHeight ? area.scrollHeight - area.clientHeight / 2 : 0;
    area.value = shownText;
    area.focus({ preventScroll: true });
    area.setSelectionRange(start, end);
    area.scrollTop = top;
    (colored?.children[linesIn(shownText.slice(0, start))] ?? area).scrollIntoView({ block: "nearest" });
  }

  function findOnEnter(e) {
    if (e.key !== "Enter") return;
    e.preventDefault(); // or it would submit a dialog, or replace the selection
    const wanted = escapes.checked ? unescaped(query.value) : query.value;
    const all = text();
    found = all.includes(wanted, found + 1) ? all.indexOf(wanted, found + 1) : all.indexOf(wanted);
    if (found < 0 || !wanted) return fill(place, `Not found in ${count(parts.length, "part")}`);
    select(found, wanted.length);
    match = selection();
  }

  load(value);
  const options = h(
    "p.options",
    { hidden: Boolean(colors) && !escapes.checked },
    h("label", {}, escapes, " Escapes"),
    hint,
    button("Load a file", () => file.click(), "link"),
    file,
  );
  return {
    el: h("div", {}, pager, h(colors ? "div.editor" : "div.edit", {}, colored, area), options),
    area,
    text,
    goToLine(n) {
      const lines = text().split("\n");
      select(
        lines.slice(0, n - 1).reduce((offset, line) => offset + line.length + 1, 0),
        lines[n - 1]?.length ?? 0,
      );
    },
  };
}
