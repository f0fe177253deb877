// SPDX-License-Identifier: Apache-2.0
// Edits modules, tries functions without writing, and switches triggers.

import { del, get, Problem, patch, post } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { editor, modulePath, warningList } from "./editor.js";
import { count, timeTag } from "./format.js";
import { go, set } from "./router.js";
import { me, where } from "./session.js";
import {
  after,
  ask,
  attempt,
  button,
  choice,
  code,
  empty,
  field,
  keyRange,
  link,
  load,
  table,
  title,
  toast,
  toolbar,
} from "./ui.js";
import { preview } from "./value.js";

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

function parseArguments(text) {
  try {
    return text.trim() ? JSON.parse(text) : undefined;
  } catch (e) {
    throw new Problem(400, { title: "The arguments are not valid JSON", detail: e.message });
  }
}

const trialResult = ({ failure, result = null, raw_result, effects = [], log }) => [
  failure
    ? h("p", {}, h("b.bad", {}, "It failed: "), plain(failure))
    : h("p", {}, "It returned ", h("code", {}, plain(raw_result ?? JSON.stringify(result)))),
  h(
    "p",
    {},
    effects.length ? h("b", {}, `It would write ${count(effects.length, "key")}:`) : "It would write nothing.",
  ),
  effects.map(e => h("p", {}, `${e.op} `, code(e.key), " ", h("code.minor", {}, preview(e.value?.slice(0, 200))))),
  log.map(line => h("p.minor", {}, `Log: ${plain(line.text)}`)),
];

function trial(module) {
  const outcome = h("div.effects", { role: "status" });
  function onsubmit(e) {
    e.preventDefault();
    const { name, args } = Object.fromEntries(new FormData(e.target));
    const path = `${modulePath(module.name)}/functions/${encodeURIComponent(name)}:call`;
    load(fill(outcome), () => post(path, { args: parseArguments(args) }, { dry_run: true }), trialResult, 2);
  }
  return h(
    "form",
    { onsubmit },
    h("h2", {}, "Try a function"),
    h("p.minor", {}, "The saved version runs on the real keys, and its writes are discarded."),
    h(
      "label.field",
      {},
      h("span", {}, "Function"),
      h(
        "select",
        { name: "name" },
        module.functions.map(name => h("option", {}, name)),
      ),
    ),
    field("Arguments, as JSON", "args", "{}", { rows: 3 }),
    toolbar(h("button", {}, "Run without writing")),
    outcome,
  );
}

function versionList({ name, functions }, versions, open) {
  async function activate(version) {
    const { warnings } = await post(`${modulePath(name)}:rollback`, { version });
    toast(`Version ${version} of ${name} is now current.`);
    open(name, warnings);
  }
  const remove = () =>
    ask({
      heading: `Remove ${name}?`,
      text: `Calls of its ${count(functions.length, "function")} in ${where()} will fail, and its triggers stop. All its versions go too, so there is no Undo.`,
      action: "Remove",
      danger: true,
      submit: () => del(modulePath(name)).then(() => open()),
    });
  const row = v => [
    v.version,
    [timeTag(v.time), v.author && ` by ${plain(v.author)}`],
    v.current ? h("b", {}, "current") : button("Make current", () => activate(v.version), "link"),
  ];
  return [
    h("h2", {}, "Versions"),
    table(["Version", "Saved", ""], versions.toSorted((a, b) => b.version - a.version).map(row)),
    toolbar(button("Remove module", remove)),
  ];
}

async function readModule(q, signal) {
  const names = (await get("/scripts", {}, signal)).items.map(m => m.name);
  if (q.new || !names.length) return { names, module: q.new && { source: TEMPLATE } };
  const path = modulePath(names.includes(q.s) ? q.s : names[0]);
  const [module, versions] = await Promise.all([get(path, {}, signal), get(`${path}/versions`, {}, signal)]);
  return { names, module, versions: versions.items };
}

function moduleView({ names, module, versions }, open) {
  if (!module) return empty("There are no scripts", "Create a module here, or run: t4 script load FILE");
  return h(
    "div.two.wide",
    {},
    h(
      "div",
      {},
      choice(
        "Module",
        names.map(name => [name, name]),
        module.name,
        s => go("scripts", { s }),
      ),
      editor(module, open),
    ),
    h(
      "div",
      {},
      versions
        ? [me.admin && module.functions.length > 0 && trial(module), versionList(module, versions, open)]
        : h(
            "p.minor",
            {},
            "The first line names the module. Clients can call its global functions as soon as you save it.",
          ),
    ),
  );
}

function triggerTable(triggers, reload) {
  async function setMode(name, enabled) {
    const changed = await attempt(() =>
      patch(`/triggers/${name.split("/").map(encodeURIComponent).join("/")}`, { enabled }),
    );
    if (changed) toast(`${name} is now set to ${Object.fromEntries(MODES)[enabled]}.`);
    else reload();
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
  const readTriggers = above =>
    load(
      triggers,
      () => after(above, get("/triggers", {}, signal)),
      r => triggerTable(r.items, readTriggers),
      3,
    );
  function update(query) {
    q = query;
    fill(notes);
    readTriggers(
      load(
        fill(modules),
        () => readModule(q, signal),
        r => moduleView(r, open),
        10,
      ),
    );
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
