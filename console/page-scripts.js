// SPDX-License-Identifier: Apache-2.0
// Chooses a script module, and switches triggers.

import { get, patch } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { moduleDraft, modulePath, moduleView, readModule, warningList } from "./module.js";
import { go, set } from "./router.js";
import { after, attempt, choice, code, empty, keyRange, link, live, table, title, toast } from "./ui.js";

const TEMPLATE = `#!t4 lua name=hello api=1 keys=/hello/

function greet(args)
  local visits = kv.incr("/hello/visits")
  return {greeting = "hello", visits = visits}
end
`;
const MODES = [
  ["on", "on"],
  ["log", "log only"],
  ["off", "off"],
];

// The text of a removed module lives on in its draft.
async function readPage(name, isNew, signal) {
  const names = (await get("/scripts", {}, signal)).items.map(m => m.name);
  name ??= names[0];
  if (isNew || !name) return { names, module: isNew && { source: TEMPLATE } };
  const module = await readModule(name, {}, signal);
  if (module) return { names, name, module, versions: (await get(`${modulePath(name)}/versions`, {}, signal)).items };
  return moduleDraft(name).get() ? { names: [...names, name], name, module: { name } } : { names, name };
}

function pageView({ names, name, module, versions }, open, signal) {
  const options = names.map(each => [each, each]);
  const chooser = choice("Module", options, name, s => go("scripts", { s }));
  if (!module && name) return [chooser, empty(`The module ${plain(name)} does not exist`, "It may have been removed.")];
  if (!module) return empty("There are no scripts", "Click New module, or run: t4 script load FILE");
  const [left, right] = moduleView(module, versions, open, signal);
  return h("div.two.wide", {}, h("div", {}, chooser, left), h("div", {}, right));
}

function triggerTable(triggers, reload) {
  async function setMode(name, enabled) {
    const changed = await attempt(() =>
      patch(`/triggers/${name.split("/").map(encodeURIComponent).join("/")}`, { enabled }),
    );
    if (changed) toast(`${name} is now set to ${Object.fromEntries(MODES)[enabled]}.`);
    reload();
  }
  const row = t => [
    code(t.name),
    `${t.when} ${t.events.join(", ")}`,
    keyRange(t),
    choice(`Mode of ${t.name}`, MODES, t.enabled, mode => setMode(t.name, mode)),
  ];
  return [
    title("h2", "Triggers", "With “log only”, a trigger runs on real writes but has no effect."),
    table(["Trigger", "Runs", "For", "Mode"], triggers.map(row), "There are no triggers."),
  ];
}

export default function start(main, q, signal) {
  const notes = h("div.effects", { role: "status" });
  const modules = h("div");
  const triggers = h("div");
  // Modules change without a new revision.
  const every = 3000;
  function update(query) {
    q = query;
    let name = q.s;
    let loading;
    function read() {
      loading = readPage(name, q.new, signal);
      return loading;
    }
    function show(page) {
      name = page.name;
      return pageView(page, open, signal);
    }
    const isHeld = () =>
      moduleDraft(name).get() || modules.querySelector("textarea:focus") || document.querySelector("dialog");
    fill(notes);
    live(modules, read, show, { every, isHeld, lines: 10 });
    const readTriggers = () =>
      after(
        loading.catch(() => {}),
        get("/triggers", {}, signal),
      );
    const reload = live(triggers, readTriggers, r => triggerTable(r.items, reload), { every, lines: 3 });
  }
  function open(name, warnings) {
    if (q.s === name && !q.new) update(q);
    else set({ s: name, new: null }, true);
    fill(notes, warningList(warnings));
  }
  fill(
    main,
    title(
      "h1",
      "Scripts",
      "Lua functions that run inside the server, each call as one transaction.",
      link("New module", "scripts", { new: 1 }, "button"),
    ),
    notes,
    modules,
    triggers,
  );
  update(q);
  return { update };
}
