// SPDX-License-Identifier: Apache-2.0
// What fills the database, and who writes it.

import { get } from "./api.js";
import { escaped, plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { bytes, count, duration, num } from "./format.js";
import { keyQuery, set } from "./router.js";
import { button, choice, code, link, load, table, title } from "./ui.js";

const LIMIT = 15;
const GROUPINGS = [
  ["", "kind"],
  ["namespace", "namespace"],
  ["kind,namespace", "both"],
  ["prefix", "prefix"],
];

const about = (isEstimated, text) => (isEstimated ? `about ${text}` : text);
const keysOf = g => about(g.keys_estimated, num(g.keys));
const sizeOf = g => about(g.bytes_estimated, bytes(Number(g.bytes)));

// Each name leads one step further in.
function name(g, q) {
  if (g.prefix === (q.prefix ?? ""))
    return link(q.prefix ? "Directly in this prefix" : "Keys without a prefix", "keys", { prefix: g.prefix });
  if (g.prefix !== undefined) return link(code(g.prefix), "contents", { ...q, prefix: g.prefix });
  if (!g.kind && !g.namespace) return "Outside namespaces";
  const object = g.kind && [g.kind, g.group].filter(Boolean).join(".");
  const text = [g.kind && h("b", {}, plain(g.kind)), g.group && h("span.minor", {}, ` ${plain(g.group)}`)];
  if (g.kind && q.by) return [text, g.namespace && ` in ${plain(g.namespace)}`];
  if (g.kind) return link(text, "contents", { ...q, object, by: "namespace" });
  return link(plain(g.namespace), "contents", { ...q, namespace: g.namespace, by: "" });
}

function view(all, q) {
  const ms = new Date(all.to) - new Date(all.from);
  const rate = n => (1000 * Number(n)) / ms;
  const largest = all.items.filter(g => g.keys > 0).slice(0, LIMIT);
  const busiest = all.items.filter(g => g.writes > 0).sort((a, b) => b.writes - a.writes);
  const only = [q.object, q.namespace && `namespace ${q.namespace}`, q.prefix].filter(Boolean);
  return [
    only.length > 0 && h("p", {}, `Only ${only.map(escaped).join(", ")}. `, link("Show everything", "contents")),
    title(
      "h2",
      "Largest",
      `${about(all.keys_estimated, count(all.keys, "key"))} take ${sizeOf(all)}, without their old versions.`,
    ),
    table(
      ["What", ">Keys", ">Size", ">Share"],
      largest.map(g => [name(g, q), keysOf(g), sizeOf(g), `${Math.round((100 * g.bytes) / all.bytes)}%`]),
      "No keys match.",
    ),
    all.groups > all.items.length && h("p.none", {}, `These are the largest of ${count(all.groups, "group")}.`),
    all.ungrouped_keys > 0 &&
      h("p.bad", {}, `The groups are too many, so ${num(all.ungrouped_keys)} keys count only in the total.`),
    title("h2", "Busiest", `${count(all.writes, "write")} in the last ${duration(ms)}.`),
    table(
      ["What", ">Writes/s", ">Written/s", "Mostly by", "Busiest key"],
      busiest
        .slice(0, LIMIT)
        .map(g => [
          name(g, q),
          rate(g.writes).toFixed(rate(g.writes) < 1 ? 2 : 1),
          bytes(Math.round(rate(g.written_bytes))),
          [g.manager, g.user].filter(Boolean).map(plain).join(", as "),
          g.busiest_key && link(code(g.busiest_key), "keys", keyQuery(g.busiest_key)),
        ]),
      "Nothing was written.",
    ),
  ];
}

export default function start(main, q, signal) {
  const body = h("div");
  const groupings = choice("Group by", GROUPINGS, q.by || "", by => set({ by }, true));
  function update(query) {
    q = query;
    const { prefix, object, namespace, by } = q;
    for (const radio of groupings.elements) radio.checked = radio.value === (by || "");
    load(
      body,
      () => get("/contents", { prefix, object, namespace, by, limit: LIMIT }, signal),
      contents => view(contents, query),
    );
  }
  const refresh = button("Refresh", () => update(q));
  fill(main, title("h1", "Contents", "What fills the database, and who writes it.", groupings, refresh), body);
  update(q);
  return { update };
}
