// SPDX-License-Identifier: Apache-2.0
// What needs attention: the list that t4 doctor prints.

import { copyButton } from "./actions.js";
import { plain } from "./bytes.js";
import { h } from "./dom.js";
import { hasRole, me, server } from "./session.js";
import { link } from "./ui.js";

export const shellWord = text => (/^[\w%+,./:=@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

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

function findingItem(f, isFirst, checked, isLinked) {
  const text = plain(f.text);
  return h(
    "div.finding",
    {},
    h(
      "p",
      {},
      isLinked && f.database && hasRole("root") ? link(text, "databases", { d: f.database }) : text,
      f.servers.length < checked && h("small", {}, ` On ${plain(f.servers.join(", "))}.`),
    ),
    f.reason && h("p.minor", {}, plain(f.reason)),
    isFirst && h("p.minor", {}, f.advice),
    h(
      "p.minor",
      {},
      f.on_host && "On the server: ",
      h("code", {}, plain(f.command)),
      copyButton(commandOf(f), f.command),
    ),
  );
}

export function findingList({ findings, servers }, isLinked = true) {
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
