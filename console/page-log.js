// SPDX-License-Identifier: Apache-2.0
// Recent events from the server's log.

import { get } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { timeTag } from "./format.js";
import { set } from "./router.js";
import { button, choice, empty, glossary, load, setChoice, title } from "./ui.js";

const LEVELS = [
  ["", "everything"],
  ["warn", "warnings and errors"],
  ["error", "errors"],
];

function event(e) {
  const [, message, details] = /^(.*?)( \w+=.*)?$/s.exec(plain(e.text));
  const level = h("b", {}, { warn: "warning", error: "error" }[e.level]);
  return h(`li.${e.level}`, {}, timeTag(e.time), level, h("span", {}, message, h("span.minor", {}, details)));
}

export default function start(main, q, signal) {
  const body = h("div");
  const levels = choice("Level", LEVELS, q.level || "", level => set({ level }, true));
  function update(query) {
    q = query;
    setChoice(levels, q.level || "");
    load(
      body,
      () => get("/events", { level: q.level, limit: 500 }, signal),
      ({ items }) =>
        items.length
          ? [glossary(items.map(e => e.text)), h("ol.events", {}, items.map(event))]
          : empty("No such events", "The server keeps its last 500 events until it restarts."),
    );
  }
  fill(
    main,
    title(
      "h1",
      "Log",
      null,
      levels,
      button("Refresh", () => update(q)),
    ),
    body,
  );
  update(q);
  return { update };
}
