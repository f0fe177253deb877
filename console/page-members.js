// SPDX-License-Identifier: Apache-2.0
// The servers, their watchers and leases, and slow requests.

import { get } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { count, duration, num, timeTag } from "./format.js";
import { hasRole } from "./session.js";
import { code, keyRange, live, table, title } from "./ui.js";

const STATE_TAGS = { healthy: "span.good", unknown: "span.minor", unstarted: "span.minor" };
const unknown = m => m.started && h("span.minor", {}, "unknown");
const ELECTIONS = {
  lock: "The lock in the bucket elects the leader. One survivor keeps serving.",
  majority: "A majority of the voters elects the leader, even while the bucket is down.",
};

const SECTIONS = [
  {
    name: "Servers",
    note: "A stopped server stays in this list until you remove it.",
    path: "/members",
    isHealth: true,
    heads: ["Name", "State", "Role", "Writes wait for it", ">Lag", "Address", "ID"],
    row: m => [
      [
        m.started ? h("b", {}, plain(m.name)) : h("span.minor", {}, "not started"),
        m.self && h("span.minor", {}, " (this server)"),
      ],
      [h(STATE_TAGS[m.state] ?? "b.bad", {}, m.state), m.reason && h("p.minor", {}, plain(m.reason))],
      m.voter ? `${m.role}, voter` : m.role,
      m.in_sync_set === undefined ? unknown(m) : m.in_sync_set ? "yes" : "no",
      m.lag === undefined ? unknown(m) : count(m.lag, "entry", "entries"),
      code(m.started ? m.address : m.peer_urls[0]),
      code(m.id),
    ],
  },
  {
    name: "Watches",
    note: "On this server. Those that are behind come first.",
    path: "/watches",
    role: "t4:monitor",
    heads: ["Client", "Watches", ">Behind"],
    row: w => [
      w.client,
      w.hidden ? h("span.minor", {}, "keys that you may not read") : keyRange(w),
      w.behind > 0 && h("b.bad", {}, count(w.behind, "revision")),
    ],
  },
  {
    name: "Leases",
    note: "When a lease expires, its keys are deleted.",
    path: "/leases",
    role: "root",
    heads: ["Lease", "Keys", ">Time left"],
    row: l => [
      code(l.id),
      l.keys.length ? [code(l.keys[0]), l.count > 1 && ` and ${num(l.count - 1)} more`] : "none",
      `${num(l.left)} of ${num(l.ttl)} s`,
    ],
  },
  {
    name: "Slow calls",
    note: "Recent requests that took this server 100 ms or more.",
    path: "/slowlog",
    role: "t4:monitor",
    heads: ["Time", "Request", ">Duration", "Client"],
    row: c => [
      timeTag(c.time),
      [`${c.request} ${c.action ?? ""} `, code(c.subject), c.error && h("p.bad", {}, c.error)],
      duration(c.ms),
      c.client,
    ],
  },
];

export default function start(main, _q, signal) {
  function section({ name, note, path, isHealth, heads, row }) {
    const body = h(isHealth ? "div.health" : "div");
    const show = ({ items, next, total, summary, elections }) => [
      summary && h("p.big", {}, `${plain(summary)}.`),
      elections && h("p", {}, ELECTIONS[elections]),
      table(heads, items.map(row), "None."),
      (next || total > items.length) &&
        h("p.none", {}, `These are the first ${items.length}${total ? ` of ${num(total)}` : ""}.`),
    ];
    live(body, () => get(path, {}, signal), show, { lines: 2, every: isHealth ? 1000 : 5000 });
    return h("section", {}, title("h2", name, note), body);
  }
  const allowed = SECTIONS.filter(s => !s.role || hasRole(s.role));
  fill(main, title("h1", "Members"), h("div.parts", {}, allowed.map(section)));
}
