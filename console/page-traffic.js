// SPDX-License-Identifier: Apache-2.0
// Graphs of this server's requests and their latency.

import { get } from "./api.js";
import { fill, h, s } from "./dom.js";
import { count, duration, hms, num } from "./format.js";
import { live, title } from "./ui.js";

const KINDS = { reads: "Reads", writes: "Writes", calls: "Function calls" };
const SLOTS = 90; // a young server's few bars keep their width

const short = n => (n < 100 ? String(Number(n.toPrecision(2))) : num(Math.round(n)));
const latency = us => (us < 1e6 ? `${short(us / 1000)} ms` : duration(us / 1000));
const perSecond = n => `${short(n)}/s`;
const sum = numbers => numbers.reduce((a, b) => a + b, 0);

// A series is [class, name, values]. The first has the highest values, and the second lies in front of it.
function chart(steps, unit, series) {
  const top = Math.max(...series[0][2]);
  const x = i => SLOTS - steps.length + i;
  const bars = values => values.map((v, i) => (v ? `M${x(i)} 100v${-2 - (98 * v) / top}h.8V100z` : "")).join("");
  const describe = i => series.map(([, name, values]) => `${name} ${unit(values[i])}`).join(", ");
  const start = steps.at(-1).time - (SLOTS - 1) * 10000;
  return h(
    "figure",
    {},
    h(
      "figcaption",
      {},
      series.map(([kind, name, values]) =>
        h(`span.${kind}`, {}, name, ", peak ", h("b", {}, unit(Math.max(...values)))),
      ),
    ),
    s(
      "svg",
      { viewBox: `0 0 ${SLOTS} 100`, preserveAspectRatio: "none", "aria-hidden": "true" },
      series.map(([kind, , values]) => s(`path.${kind}`, { d: bars(values) })),
      steps.map((step, i) =>
        s("rect", { x: x(i), width: 1, height: 100 }, s("title", {}, `${hms(step.time)}: ${describe(i)}`)),
      ),
    ),
    h(
      "p",
      {},
      [hms(start, false), hms(start + SLOTS * 5000, false), "now"].map(text => h("small", {}, text)),
    ),
  );
}

function section(kind, steps) {
  const values = name => steps.map(step => step[kind][name] ?? 0);
  // An interval that has just begun would turn one request into a spike.
  const rates = name => values(name).map((n, i) => (n * 1000) / Math.max(2000, steps[i].ms));
  const [requests, failed] = [sum(values("requests")), sum(values("failed"))];
  if (!requests) return [h("h2", {}, KINDS[kind]), h("p.minor", {}, "There were none.")];
  return [
    h("h2", {}, KINDS[kind]),
    h(
      "p",
      {},
      count(requests, "request"),
      ", and ",
      failed ? h("b.bad", {}, `${num(failed)} failed`) : "none failed",
      ".",
    ),
    h(
      "div.two",
      {},
      chart(steps, perSecond, [
        ["solid", "requests", rates("requests")],
        ["failed", "failed", rates("failed")],
      ]),
      chart(steps, latency, [
        ["pale", "p99 latency", values("p99_us")],
        ["solid", "median latency", values("p50_us")],
      ]),
    ),
  ];
}

const charts = ({ items }) => [
  items.length < SLOTS && h("p.minor", {}, `This server started at ${hms(items[0].time)}.`),
  Object.keys(KINDS).map(kind => section(kind, items)),
];

export default function start(main, _q, signal) {
  const body = h("div");
  fill(main, title("h1", "Traffic", "Requests in the last 15 minutes, and their time inside this server."), body);
  live(body, () => get("/traffic", {}, signal), charts, {
    every: 2000,
    // Redrawing would close the tooltip under the pointer.
    isHeld: () => body.querySelector("rect:hover") && matchMedia("(hover)").matches,
  });
}
