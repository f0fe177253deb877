// SPDX-License-Identifier: Apache-2.0
// One script module: its editor, trial runs and real calls, its errors and its versions.

import { announceChange, ifMatch } from "./actions.js";
import { get, optional, Problem, post, previous, request } from "./api.js";
import { plain } from "./bytes.js";
import { consent } from "./consent.js";
import { diff } from "./diff.js";
import { fill, h } from "./dom.js";
import { draftOf } from "./drafts.js";
import { editor } from "./editor.js";
import { count, num, timeTag } from "./format.js";
import { basisOf, effectList, LEGEND } from "./plan.js";
import { href, navigate } from "./router.js";
import { server, where } from "./session.js";
import { button, errorBox, field, link, live, load, select, table, toast, toolbar } from "./ui.js";

const LUA_COLORS =
  /(?<comment>--.*|^#!.*)|(?<string>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')|\b(?<word>and|break|do|else|elseif|end|false|for|function|if|in|local|nil|not|or|repeat|return|then|true|until|while)\b/g;

export const modulePath = name => `/scripts/${encodeURIComponent(name)}`;
const nameIn = source => /^\s*#!.*\bname=(\S+)/.exec(source)?.[1] ?? "unnamed";
export const readModule = (name, query, signal) =>
  get(modulePath(name), query, signal).catch(e => (e.status === 404 ? null : Promise.reject(e)));
const sendModule = (source, options) => request("PUT", modulePath(nameIn(source)), { body: { source }, ...options });
const checkModule = source => sendModule(source, { query: { dry_run: true } });

// A module that is removed and loaded again starts at version 1, so the number alone does not identify a version.
const stampOf = module => module?.version && `${module.version} ${module.time}`;
// Older data formats refuse a source to try, and conditions on a call or on a module's version.
const hasFormat7 = () => server.data_format >= 7;
const conditions = members => (hasFormat7() ? members : {});

export const warningList = (warnings = []) =>
  warnings.map(text => h("p", {}, h("b.bad", {}, "Warning: "), plain(text)));

// A new module has no name yet.
export function moduleDraft(name) {
  const target = href("scripts", { s: name, new: !name && 1 });
  const reopen = () => (location.hash === target ? dispatchEvent(new HashChangeEvent("hashchange")) : navigate(target));
  return draftOf(name ? `the module ${name}` : "the new module", reopen);
}

// Makes each place in this module, such as "shop:12", a button that leads to the line.
function located(text, { name, goToLine }) {
  const part = (piece, i) =>
    i % 2 && piece.startsWith(`${name}:`)
      ? button(piece, () => goToLine(Number(piece.slice(name.length + 1))), "link", { title: "Go to this line" })
      : plain(piece);
  return text.split(/([\w.-]+:\d+)/).map(part);
}

// The server's complaint about a source is all about the source, so the user gets it as it is.
const sourceProblem = (e, code) =>
  e.type && e.status === 400
    ? h("div.problem", { role: "alert" }, h("h2", {}, "The module does not load"), h("p", {}, located(e.detail, code)))
    : errorBox(e);

/* --- calls --- */

function parseArguments(text) {
  try {
    return text.trim() ? JSON.parse(text) : undefined;
  } catch (e) {
    throw new Problem(400, { title: "The arguments are not valid JSON", detail: e.message });
  }
}

// `details` are what the script passed to fail(), or else the lines at which it stopped.
function outcomeOf({ failure, details, result = null, raw_result, log = [] }, code) {
  const isTrace = typeof details === "string" && /^[\w.-]+:\d+(,|$)/.test(details);
  const about = isTrace
    ? ["At ", located(details, code)]
    : ["Details: ", h("code", {}, plain(JSON.stringify(details) ?? ""))];
  return [
    failure
      ? h("p", {}, h("b.bad", {}, "It failed: "), located(failure, code))
      : h("p", {}, "It returned ", h("code", {}, plain(raw_result ?? JSON.stringify(result)))),
    details !== undefined && !failure?.startsWith(`${details}:`) && h("p", {}, about),
    log.map(line => h("p.minor", {}, "Log: ", located(line.text, code))),
  ];
}

function wouldWrite({ failure, effects = [] }) {
  const deletes = effects.filter(e => e.op === "delete").length;
  const parts = [
    effects.length > deletes && `write ${count(effects.length - deletes, "key")}`,
    deletes && `delete ${count(deletes, "key")}`,
  ];
  if (failure || !effects.length) return h("p", {}, "It would write nothing.");
  return [h("p", {}, h("b", {}, `It would ${parts.filter(Boolean).join(" and ")}:`)), effectList(effects)];
}

// What the user last chose in each module, and typed for each function. A save redraws the form.
const chosenFunctions = new Map();
const typedArguments = new Map();

// `code` is the editor's text, and `module` the saved version.
function callForm(module, code) {
  const outcome = h("div.effects", { role: "status" });
  const picker = select("Function", "name", []);
  const names = picker.lastChild;
  const args = field("Arguments, as JSON", "args", "{}", { rows: 3, oninput: remember });
  const fullName = () => `${code.name}.${names.value}`;
  const path = name => `${modulePath(name)}/functions/${encodeURIComponent(names.value)}:call`;
  let listed = module.version && code.text() === module.source ? module.source : null;

  function remember() {
    chosenFunctions.set(code.name, names.value);
    typedArguments.set(fullName(), args.lastChild.value);
  }

  function list(functions) {
    const wanted = names.value || chosenFunctions.get(code.name);
    fill(
      names,
      functions.map(name => h("option", { selected: name === wanted }, name)),
    );
    args.lastChild.value = typedArguments.get(fullName()) ?? args.lastChild.value;
  }

  // Only the server knows which functions a text has.
  async function listFunctions() {
    const source = code.text();
    if (source !== listed) list((await checkModule(source)).functions);
    listed = source;
  }

  async function tryOut() {
    try {
      await listFunctions();
    } catch (e) {
      return sourceProblem(e, code);
    }
    if (!names.value) return h("p", {}, "This module has no global function to run.");
    remember();
    const source = hasFormat7() || code.text() !== module.source ? code.text() : undefined;
    const body = { args: parseArguments(args.lastChild.value), source };
    const run = await post(path(code.name), body, { dry_run: true });
    if (source === undefined && (await readModule(module.name))?.source !== module.source)
      return h("p.bad", {}, "Somebody has saved another version. Below data format 7, only that one can be tried.");
    return [outcomeOf(run, code), wouldWrite(run)];
  }

  function call() {
    if (!module.functions.includes(names.value))
      return toast("The saved version lacks this function. Click Save first.");
    remember();
    const [to, name] = [path(module.name), `${module.name}.${names.value}`];
    const body = { args: parseArguments(args.lastChild.value) };
    async function write({ revision, version, effects }) {
      const done = await post(to, { ...body, ...conditions({ if_rev: revision, if_version: version }) });
      const change = { from: previous(done.revision), to: done.revision };
      fill(
        outcome,
        h(
          "p",
          {},
          h("b.good", {}, `Called ${name}. `),
          effects.length > 0 && link("Show the change", "changes", change),
        ),
        outcomeOf(done, code),
      );
      announceChange();
    }
    async function preview() {
      const run = await post(to, body, { dry_run: true });
      const now = await readModule(module.name);
      const warnings = [
        meanwhile(now, stampOf(module), module.name),
        code.text() !== module.source && "The call does not use your unsaved changes.",
      ];
      return {
        body: [
          h("p", {}, "In ", h("b", {}, where()), `, this is what a trial of the saved version gave:`),
          outcomeOf(run, {}),
          wouldWrite(run),
        ],
        warning: warnings.filter(Boolean).join(" "),
        basis: [run.version, stampOf(now), Boolean(run.failure), await basisOf(run.effects ?? [])],
        write: !run.failure && (() => write(run)),
      };
    }
    return consent({ heading: `Call ${name}?`, action: "Call function", preview });
  }

  function onsubmit(e) {
    e.preventDefault();
    load(fill(outcome), tryOut, content => content, 2);
  }

  names.onchange = () => {
    chosenFunctions.set(code.name, names.value);
    args.lastChild.value = typedArguments.get(fullName()) ?? "{}";
  };
  code.area.addEventListener("blur", () => optional(listFunctions()));
  list(module.functions ?? []);
  optional(listFunctions());
  return h(
    "form",
    { onsubmit },
    h("h2", {}, "Run a function"),
    h("p.minor", {}, "A trial runs the text in the editor on the real keys, and writes nothing."),
    picker,
    args,
    toolbar(h("button", {}, "Run without writing"), module.functions?.length > 0 && button("Call for real", call)),
    outcome,
  );
}

function errorList(module, code, signal) {
  const el = h("div");
  function item(e) {
    const place = e.version === module.version ? code : {}; // another version has other lines
    return h(
      "li",
      {},
      h(
        "p.minor",
        {},
        h("b", {}, plain(e.name)),
        `, version ${e.version}, `,
        e.count > 1 && `${num(e.count)} times, last at `,
        timeTag(e.time),
      ),
      h("p", {}, located(e.message, place)),
      e.stack && h("p", {}, "At ", located(e.stack, place)),
    );
  }
  const show = ({ items }) =>
    items.length
      ? h("ul.failures", {}, items.toSorted((a, b) => b.time - a.time).map(item))
      : h("p.none", {}, "This server and the leader have seen none since they started.");
  live(el, () => get("/script-errors", { name: module.name }, signal), show, { every: 3000, lines: 1 });
  return [h("h2", {}, "Recent errors"), el];
}

/* --- versions --- */

// Each of these previews reads the current version, and writes only if that still is the current one.
const meanwhile = (now, seen, name) =>
  stampOf(now) !== seen &&
  (now ? `The server has another version of ${name} than the one that you began with.` : `${name} has been removed.`);
const sourceChange = (now, source) => [h("p.minor", {}, now && LEGEND), diff(now?.source, source)];

async function saveModule(source, base, done) {
  const name = nameIn(source);
  async function write(now) {
    const saved = await sendModule(source, { headers: ifMatch(now?.version) });
    toast(saved.unchanged ? "The source has not changed." : `Saved ${name} as version ${saved.version}.`);
    done(saved);
  }
  async function preview() {
    const [{ warnings }, now] = [await checkModule(source), await readModule(name)];
    const warning = meanwhile(now, name === base.name ? base.stamp : undefined, name);
    return {
      body: [warningList(warnings), sourceChange(now, source)],
      warning,
      action: warning && now ? "Overwrite with mine" : undefined,
      basis: [stampOf(now)],
      write: () => write(now),
    };
  }
  const text = `Its functions and triggers go live in ${where()} at once.`;
  return consent({ heading: `Save ${name}?`, text, action: "Save module", preview });
}

function versionList(module, versions, open) {
  const [name, seen] = [module.name, stampOf(module)];
  const ifCurrent = now => conditions({ if_version: now.version });

  function activate(version) {
    async function write(now) {
      const { warnings } = await post(`${modulePath(name)}:rollback`, { version, ...ifCurrent(now) });
      toast(`Version ${version} of ${name} is now current.`);
      open(name, warnings);
    }
    async function preview() {
      const [now, old] = await Promise.all([get(modulePath(name)), get(modulePath(name), { version })]);
      return {
        body: sourceChange(now, old.source),
        warning: meanwhile(now, seen, name),
        basis: [stampOf(now), stampOf(old)],
        write: () => write(now),
      };
    }
    const text = `It goes live in ${where()} at once.`;
    return consent({ heading: `Go to version ${version} of ${name}?`, text, action: "Use this version", preview });
  }

  function remove() {
    async function write(now) {
      await request("DELETE", modulePath(name), { query: ifCurrent(now) });
      toast(`Removed ${name}.`);
      open();
    }
    async function preview() {
      const now = await get(modulePath(name));
      const text = `Calls of its ${count(now.functions.length, "function")} in ${where()} will fail, and its triggers stop. All its versions go too, so there is no Undo.`;
      return {
        body: [h("p", {}, text), diff(now.source)],
        warning: meanwhile(now, seen, name),
        basis: [stampOf(now)],
        write: () => write(now),
      };
    }
    return consent({ heading: `Remove ${name}?`, action: "Remove", danger: true, preview });
  }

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

// Returns the two columns. A module that is new or was removed has no version. open(name, warnings) shows it anew.
export function moduleView(module, versions, open, signal) {
  const draft = moduleDraft(module.name);
  const start = draft.get() ?? { source: module.source, stamp: stampOf(module) }; // with the version that the edit started from
  const state = h("span.minor");
  const outcome = h("div.effects", { role: "status" });
  const saveButton = button("Save", () => report(save), "primary");
  const code = {
    ...editor({ value: start.source, label: "Source", colors: LUA_COLORS, onchange, onsave: () => saveButton.click() }),
    get name() {
      return nameIn(this.text());
    },
  };

  function onchange() {
    const isChanged = code.text() !== module.source;
    if (isChanged) draft.keep({ source: code.text(), stamp: start.stamp }, code.area);
    else draft.drop();
    fill(state, isChanged && ["Unsaved changes. ", button("Discard changes", discard, "link")]);
  }

  function discard() {
    draft.discard();
    open(module.version && module.name);
  }

  async function report(action) {
    fill(outcome);
    fill(outcome, await action().catch(e => sourceProblem(e, code)));
    outcome.scrollIntoView({ block: "nearest" });
  }

  async function check() {
    const { warnings } = await checkModule(code.text());
    return [h("p", {}, h("b.good", {}, "The module loads."), " Nothing was saved."), warningList(warnings)];
  }

  const save = () =>
    saveModule(code.text(), { name: module.name, stamp: start.stamp }, saved => {
      draft.drop();
      if (code.area.isConnected) open(saved.name, saved.warnings);
    });

  onchange();
  const about = module.name
    ? "This module has been removed. Save brings it back with your text."
    : "The first line names the module. Clients can call its global functions as soon as you save it.";
  return [
    [
      !module.version && h("p.minor", {}, about),
      code.el,
      toolbar(
        saveButton,
        button("Check", () => report(check)),
        state,
      ),
      outcome,
    ],
    [callForm(module, code), module.version && [errorList(module, code, signal), versionList(module, versions, open)]],
  ];
}
