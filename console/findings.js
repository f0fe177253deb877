// SPDX-License-Identifier: Apache-2.0
// What needs attention: the list that t4 doctor prints.

import { copyButton } from "./actions.js";
import { get, Problem } from "./api.js";
import { plain } from "./bytes.js";
import { h } from "./dom.js";
import { hasRole, me, server } from "./session.js";
import { describe, link, words } from "./ui.js";

export const shellWord = text => (/^[\w%+,./:=@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

// A page stays usable if the checks fail, but it must not pass that off as health.
export const readFindings = (query, signal) =>
  get("/diagnosis", query, signal).catch(failure =>
    failure instanceof Problem ? { findings: [], servers: [], failure } : Promise.reject(failure),
  );

// A pasted command must not reach another server or database.
function commandOf(f) {
  const flags = {
    endpoints: location.origin,
    database: !f.database && server.database,
    branch: server.hosted && server.branch !== "main" && server.branch,
    user: me.user,
  };
  const given = Object.entries(f.on_host ? {} : flags).filter(([, value]) => value);
  return [f.command, ...given.map(([name, value]) => `--${name}=${shellWord(value)}`)].join(" ");
}

// These have a control in the console, so they need no command.
const OPEN_CHECKS = ["no_auth", "open_access", "catalog_open"];

function findingItem(f, isFirst, checked, isLinked) {
  const text = plain(f.text).replace(" %", "\u00a0%");
  const remedy = OPEN_CHECKS.includes(f.check) &&
    !server.standby && ["Turn authentication on in ", link("Access", "access"), "."];
  return h(
    "div.finding",
    {},
    h(
      "p",
      {},
      isLinked && f.database && hasRole("root") ? link(text, "databases", { d: f.database }) : text,
      f.servers.length < checked && h("small", {}, ` Reported by ${plain(f.servers.join(", "))}.`),
    ),
    f.reason && h("p.minor", {}, `Reason: ${plain(f.reason)}`),
    isFirst && h("p.minor", {}, remedy || f.advice),
    !remedy &&
      h(
        "p.minor",
        {},
        f.on_host && "On the server: ",
        h("code", {}, words(f.command)),
        copyButton(commandOf(f), f.command),
      ),
  );
}

export function findingList({ findings, servers, failure }, isLinked = true) {
  if (failure) return h("p.bad", {}, "The health checks could not run. ", describe(failure));
  const checked = servers.filter(s => !s.error).length;
  const group = same =>
    h(
      `li.is-${same[0].severity}`,
      {},
      h("b", {}, same[0].severity),
      h(
        "div",
        {},
        same.map((f, i) => findingItem(f, i === 0, checked, isLinked)),
      ),
    );
  const groups = [...Map.groupBy(findings, f => f.check).values()];
  return groups.length > 0 && h("ul.findings", { "aria-label": "What needs attention" }, groups.map(group));
}
