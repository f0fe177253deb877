// SPDX-License-Identifier: Apache-2.0
// The server's settings and plugins.

import { get } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { set } from "./router.js";
import { live, searchBox, table, title } from "./ui.js";

const SOURCES = { flag: "flag", env: "environment", file: "settings file", derived: "derived" };
const isGiven = s => ["flag", "env", "file"].includes(s.source);

const settingRow = s => [
  [h("code", {}, s.name), h("p.minor", {}, s.text)],
  s.value && h(isGiven(s) ? "b" : "span", {}, h("code", {}, plain(s.value))),
  s.default && h("code.minor", {}, s.default),
  SOURCES[s.source],
];

const pluginRow = p => [
  [h("code", {}, p.name), h("p.minor", {}, p.summary)],
  p.roles.map(r => r.kind).join(", "),
  p.version,
  p.abi,
];

function show(settings, plugins, match = "") {
  const matching = items =>
    items.filter(i => `${i.name} ${i.text ?? i.summary}`.toLowerCase().includes(match.toLowerCase()));
  const section = (name, heads, rows) => rows.length > 0 && [h("h2", {}, name), table(heads, rows)];
  const group = (name, items) => section(name, ["Setting", "Value", "Default", "Source"], items.map(settingRow));
  const others = Map.groupBy(
    matching(settings).filter(s => !isGiven(s)),
    s => s.group,
  );
  const sections = [
    group("Set for this server", matching(settings).filter(isGiven)),
    section("Loaded plugins", ["Plugin", "Provides", "Version", "ABI"], matching(plugins).map(pluginRow)),
    ...Array.from(others, ([name, items]) => group(name, items)),
  ];
  return sections.some(Boolean) ? sections : h("p.none", {}, "No setting matches the filter.");
}

export default function start(main, q, signal) {
  const body = h("div");
  const filter = searchBox("Filter", { value: q.match, oninput: () => set({ match: filter.value }, true) });
  fill(
    main,
    title("h1", "Settings", "To change a setting, restart the server with its flag or variable.", filter),
    body,
  );
  // The server may restart with other settings.
  const { redraw } = live(
    body,
    () => Promise.all([get("/config", {}, signal), get("/plugins", {}, signal)]),
    ([settings, plugins]) => show(settings.items, plugins.items, q.match),
    { lines: 8, every: 10000 },
  );
  function update(query) {
    q = query;
    redraw();
  }
  return { update, keys: { f: [() => filter.focus(), "Filter"] } };
}
