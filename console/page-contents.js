// SPDX-License-Identifier: Apache-2.0
// What fills the database, and who writes it.

import { get } from "./api.js";
import { escaped, plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { bytes, count, duration, num, selectionName } from "./format.js";
import { keyQuery, set } from "./router.js";
import { homePrefix } from "./session.js";
import { choice, code, link, live, setChoice, table, title } from "./ui.js";

const LIMIT = 20;
const CHOICES = {
  by: ["Group by", { "": "by kind", namespace: "namespace", "kind,namespace": "both", prefix: "prefix" }],
  sort: ["Order", { "": "largest first", writes: "busiest first" }],
  period: ["Period", { "": "1 min", "10m": "10 min", "60m": "1 h" }],
};

const about = (isEstimated, text) => (isEstimated ? `about ${text}` : text);
const sizeOf = g => about(g.bytes_estimated, bytes(g.bytes));

// Each name leads one step further in, and at last to the keys.
function name(g, q) {
  if (g.prefix === (q.prefix ?? ""))
    return link(q.prefix ? "Directly in this prefix" : "Keys without a prefix", "keys", { prefix: g.prefix });
  if (g.prefix !== undefined) return link(code(g.prefix), "contents", { ...q, prefix: g.prefix });
  if (!g.kind && !g.namespace) return "Outside namespaces";
  const object = g.kind ? [g.kind, g.group].filter(Boolean).join(".") : q.object;
  const namespace = g.namespace ?? q.namespace;
  const text = plain([g.kind && object, g.namespace].filter(Boolean).join(" in "));
  if (object && (namespace || q.by || q.object)) return link(text, "keys", { object, namespace });
  return link(text, "contents", { ...q, object, namespace, by: object && "namespace" });
}

function view(all, q) {
  const ms = all.to - all.from;
  const measure = q.sort ? "writes" : "bytes";
  const groups = all.items.toSorted((a, b) => b[measure] - a[measure]).slice(0, LIMIT);
  const only = [selectionName(q), q.prefix && escaped(q.prefix)].filter(Boolean).join(" under ");
  function row(g) {
    const share = (100 * g[measure]) / all[measure];
    const rate = (1000 * g.writes) / ms;
    return [
      name(g, q),
      share > 0 && h("span.share", { vars: { share: `${share}%` } }, share < 1 ? "<1%" : `${Math.round(share)}%`),
      about(g.keys_estimated, num(g.keys)),
      sizeOf(g),
      rate > 0 && (rate < 0.01 ? "<0.01" : num(rate.toFixed(rate < 10 ? 2 : 0))),
      rate > 0 && bytes(Math.ceil((1000 * g.written_bytes) / ms)),
      [
        h("span", { title: g.user && `as user ${plain(g.user)}` }, plain(g.manager ?? g.user ?? "")),
        g.busiest_key && h("small.second", {}, "to ", link(escaped(g.busiest_key), "keys", keyQuery(g.busiest_key))),
      ],
    ];
  }
  return [
    h(
      "p.big",
      {},
      h("b", {}, sizeOf(all)),
      ` in ${about(all.keys_estimated, count(all.keys, "key"))}, and `,
      h("b", {}, count(all.writes, "write")),
      ` in the last ${duration(ms)}.`,
    ),
    only && h("p", {}, `Only ${only}. `, link("Show everything", "contents", { prefix: homePrefix() })),
    table(
      ["What", "Share", ">Keys", ">Size", ">Writes/s", ">Written/s", "Mostly by"],
      groups.map(row),
      "No keys match.",
    ),
    h(
      "p.none",
      {},
      "Sizes leave out old versions.",
      all.groups > groups.length && ` These are ${groups.length} of ${num(all.groups)} groups.`,
      all.ungrouped_keys > 0 && ` There are too many, so ${num(all.ungrouped_keys)} keys count only in the total.`,
    ),
  ];
}

export default function start(main, q, signal) {
  const body = h("div");
  const choices = Object.entries(CHOICES).map(([id, [label, options]]) =>
    choice(label, Object.entries(options), "", value => set({ [id]: value }, true)),
  );
  function update(query) {
    q = query;
    const { prefix, object, namespace, by, period } = q;
    const seconds = 60 * (Number.parseInt(period, 10) || 1);
    for (const [i, id] of Object.keys(CHOICES).entries()) setChoice(choices[i], q[id] ?? "");
    live(
      body,
      () => get("/contents", { prefix, object, namespace, by, seconds, limit: LIMIT }, signal),
      contents => view(contents, query),
      { every: 10000 },
    );
  }
  fill(main, title("h1", "Contents"), h("div.under", {}, choices), body);
  update(q);
  return { update };
}
