// SPDX-License-Identifier: Apache-2.0
// Recent events from the server's log.

import { get } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { timeTag } from "./format.js";
import { set } from "./router.js";
import { choice, empty, glossary, live, setChoice, title } from "./ui.js";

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

const eventList = ({ items }) =>
  items.length
    ? [glossary(items.map(e => e.text)), h("ol.events", {}, items.map(event))]
    : empty("No such events", "The server keeps its last 500 events until it restarts.");

export default function start(main, q, signal) {
  const body = h("div");
  const levels = choice("Level", LEVELS, q.level || "", level => set({ level }, true));
  fill(main, title("h1", "Log", null, levels), body);
  const reload = live(body, () => get("/events", { level: q.level, limit: 500 }, signal), eventList, {
    every: 2000,
    isHeld: () => main.scrollTop > 0, // new events would push away what the user reads
  });
  function update(query) {
    q = query;
    setChoice(levels, q.level || "");
    reload();
  }
  return { update };
}
