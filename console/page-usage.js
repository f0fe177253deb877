// SPDX-License-Identifier: Apache-2.0
// Who uses what on each server, and the two ways to stop a client.

import { get, post } from "./api.js";
import { escaped, plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { bytes, count, duration, num } from "./format.js";
import { set } from "./router.js";
import { me } from "./session.js";
import { ask, button, choice, code, live, setChoice, table, title, toast } from "./ui.js";

const ORDERS = [
  ["", "largest share"],
  ["requests", "requests"],
  ["connections", "connections"],
  ["watchers", "watchers"],
  ["leases", "leases"],
];
const HEADS = ["Client", ">Connections", ">Requests/s", ">Busy", ">Memory", ">Watchers", ">Leases", ">Refused", ""];
const UNITS = { count: num, bytes, nanoseconds: ns => duration(ns / 1e6) };

const current = pool => pool.per_second ?? pool.amount;
const sum = (pools, value) => pools.reduce((total, pool) => total + Number(value(pool)), 0);
const silent = servers => servers.filter(s => s.error).map(s => `${plain(s.name)} did not answer: ${plain(s.error)}.`);

function figure(pool) {
  if (!pool) return "0";
  const show = UNITS[pool.unit];
  return [show(current(pool)), pool.limit !== undefined && h("span.minor", {}, ` of ${show(pool.limit)}`)];
}

function disconnect({ kind, name }, refresh) {
  ask({
    heading: `Disconnect ${escaped(name)}?`,
    text: `This ends ${kind === "user" ? "the user's" : "everybody's but root's"} connections, watches and queued requests on every server. Clients keep their leases, and may connect again.`,
    action: "Disconnect",
    danger: true,
    async submit() {
      const { servers } = await post("/usage:disconnect", { [kind]: name });
      const closed = sum(servers, s => s.closed);
      toast([`Closed ${count(closed, "connection")}.`, ...silent(servers)].join(" "));
      refresh();
    },
  });
}

function revoke({ name }, refresh) {
  ask({
    heading: `Revoke the tokens of ${escaped(name)}?`,
    text: "Their watches and console sessions end. A user who has a password or a certificate can still get in.",
    action: "Revoke",
    danger: true,
    async submit() {
      await post("/tokens:revoke", { user: name });
      toast(`The tokens of ${escaped(name)} are revoked.`);
      refresh();
    },
  });
}

function accountRow(account, isCluster, refresh) {
  const { kind, name, server, pools } = account;
  const named = id => figure(pools.find(pool => pool.name === id));
  const total = unit => sum(pools, pool => (pool.unit === unit ? current(pool) : 0));
  const refusals = pools.filter(pool => pool.refusals > 0);
  const action = (text, run) =>
    button(text, () => run(account, refresh), "link", { "aria-label": `${text}: ${escaped(name)}` });
  return [
    [
      kind === "user" ? h("b", {}, escaped(name)) : [`${kind} `, code(name)],
      isCluster && h("span.minor", {}, ` on ${plain(server)}`),
    ],
    named("connections"),
    named("requests"),
    `${Math.round(total("nanoseconds") / 1e7)}%`,
    bytes(total("bytes")),
    named("watchers"),
    named("leases"),
    refusals.length ? refusals.map(pool => h("p.bad", {}, `${num(pool.refusals)} for ${pool.name}`)) : "0",
    me.admin && [
      ["user", "address"].includes(kind) && h("p", {}, action("Disconnect", disconnect)),
      kind === "user" && h("p", {}, action("Revoke tokens", revoke)),
    ],
  ];
}

// One row for each pool, and one column for each server.
function totals(servers) {
  const row = ({ name, per_second }) => [
    `${name.replaceAll("_", " ")}${per_second === undefined ? "" : " per second"}`,
    ...servers.map(s => figure(s.pools.find(pool => pool.name === name))),
  ];
  return table(["Pool", ...servers.map(s => `>${plain(s.name)}`)], servers[0].pools.map(row));
}

function view({ items, servers }, refresh) {
  const all = sum(servers, s => s.accounts);
  return [
    silent(servers).map(text => h("p.bad", {}, text)),
    table(
      HEADS,
      items.map(account => accountRow(account, servers.length > 1, refresh)),
      "There are no clients.",
    ),
    all > items.length && h("p.none", {}, `These are the largest ${items.length} of ${num(all)}.`),
    title("h2", "Totals", "When a pool runs short, its largest consumer waits or is refused."),
    totals(servers.filter(s => !s.error)),
  ];
}

export default function start(main, q, signal) {
  const body = h("div");
  const orders = choice("Sort by", ORDERS, q.sort || "", sort => set({ sort }, true));
  const refresh = live(
    body,
    () => get("/usage", { sort: q.sort, limit: 25 }, signal),
    usage => view(usage, refresh),
    // Rows must not move under the pointer.
    { every: 2000, isHeld: () => body.querySelector("td button:hover") && matchMedia("(hover)").matches },
  );
  function update(query) {
    q = query;
    setChoice(orders, q.sort || "");
    refresh();
  }
  fill(main, title("h1", "Usage", "Rates cover the last few seconds. 100% busy is one thread.", orders), body);
  return { update };
}
