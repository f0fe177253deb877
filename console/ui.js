// SPDX-License-Identifier: Apache-2.0
// The controls that all pages share.

import { get, pulse, sleep } from "./api.js";
import { escaped, folderOf, plain } from "./bytes.js";
import { $, fill, h } from "./dom.js";
import { explain } from "./errors.js";
import { href } from "./router.js";

const withClass = (tag, name) => (name ? `${tag}.${name}` : tag);

// Ignores clicks until the handler has finished, so a double click cannot write twice.
export function button(text, action, kind, more) {
  let busy = false;
  async function onclick(e) {
    if (busy) return;
    busy = true;
    await attempt(() => action(e));
    busy = false;
  }
  return h(withClass("button", kind), { type: "button", onclick, ...more }, text);
}

export const link = (text, page, q, kind) => h(withClass("a", kind), { href: href(page, q) }, text);
export const toolbar = (...controls) => h("p.actions", {}, controls);
export const code = key => h("code", {}, escaped(key));
// Browsers would break a command's line after the dashes of a flag.
export const words = text => text.split(" ").map((word, i) => [i > 0 && " ", h("span.whole", {}, plain(word))]);
export const title = (level, text, note, ...tools) =>
  h("header.title", {}, h(level, {}, text), note && h("p.minor", {}, note), tools);

const TERMS = {
  commit_rule:
    "says where a write must be to count: on this disk (local), other disks (members) or the bucket (object)",
  term: "grows with each new leader",
  slot: "is a numbered position in the bucket's log",
  lineage: "is the ID of one history of revisions",
  "sync set": "is the group of servers whose disks a write waits for",
};
// Explains those of the server's own words that occur in its messages.
export const glossary = texts =>
  Object.entries(TERMS)
    .filter(([term]) => texts.some(text => new RegExp(`\\b${term}s?\\b`).test(text)))
    .map(([term, meaning]) => h("p.minor.term", {}, h("b", {}, term), ` ${meaning}.`));

export const facts = (...pairs) =>
  h(
    "dl.facts",
    {},
    pairs.filter(Boolean).map(([name, ...text]) => h("div", {}, h("dt", {}, name), h("dd", {}, text))),
  );

export function keyTitle(key) {
  const folder = folderOf(key);
  return h("h2", {}, h("span.dim", {}, escaped(folder)), h("wbr"), escaped(key.slice(folder.length)));
}

export function keyRange({ key, range_end: end, prefix }) {
  if (key === undefined) return prefix ? ["keys under ", code(prefix)] : "all keys";
  return end ? ["keys from ", code(key), end !== "\0" && [" up to ", code(end)]] : code(key);
}

let choiceCount = 0;
// A row of radio buttons that looks like words.
export function choice(label, options, value, onchange) {
  const name = `choice-${choiceCount++}`;
  const option = ([v, text]) =>
    h(
      "label",
      {},
      h("input", { type: "radio", name, value: v, checked: v === value, onchange: () => onchange(v) }),
      h("span", {}, text),
    );
  return h("fieldset.choice", { "aria-label": label }, options.map(option));
}

export function setChoice(el, value) {
  for (const radio of el.elements) radio.checked = radio.value === value;
}

export const searchBox = (label, more) =>
  h("input", { type: "search", placeholder: label, "aria-label": label, ...more });

export const field = (label, name, value = "", more = {}) =>
  h(
    "label.field",
    {},
    h("span", {}, label),
    h(more.rows ? "textarea" : "input", { name, value, autocomplete: "off", spellcheck: "false", ...more }),
  );

// `options` are [value, text].
export const select = (label, name, options) =>
  h(
    "label.field",
    {},
    h("span", {}, label),
    h(
      "select",
      { name, "aria-label": label },
      options.map(([value, text]) => h("option", { value }, text)),
    ),
  );

export const checkbox = (text, name, more) =>
  h("label.check", {}, h("input", { type: "checkbox", name, ...more }), ` ${text}`);

export const empty = (heading, text, ...actions) =>
  h("div.empty", {}, h("h2", {}, heading), text && h("p", {}, text), actions.length > 0 && toolbar(actions));

// Only problems from the API have a status. Anything else is a bug in the console.
const logIfBug = e => e.status === undefined && console.error(e);

// The console's only way to put an error into words. See errors.js for `advice`.
export function describe(e, advice) {
  const { title, text } = explain(e, advice);
  return plain(`${title}. ${text}`);
}

// Not while the server is down, or the browser would replace the console with its own error page.
const reloadConsole = () => get("/whoami").then(() => location.reload());

// Calls retry() by itself, if the error may pass.
export function errorBox(e, retry, advice) {
  logIfBug(e);
  const { title, text } = explain(e, advice);
  if (e.needsReload) retry = reloadConsole;
  const box = h(
    "div.problem",
    { role: "alert" },
    h("h2", {}, title),
    h("p", {}, text),
    retry &&
      toolbar(
        button("Try again", retry),
        e.status === 410 && link("Back to now", "keys", {}, "button"),
        e.status === 403 && link("Show my permissions", "access", {}, "button"),
      ),
  );
  if (retry && (e.retryable || e.status >= 500)) follow(box, retry, { every: 2000 });
  return box;
}

export const skeleton = (lines = 6) =>
  h(
    "div.skeleton",
    { role: "status", "aria-label": "Loading" },
    Array.from({ length: lines }, () => h("i")),
  );

const nameOf = control => control.dataset.name ?? control.ariaLabel ?? control.textContent;
const controlsNamed = (name, el) =>
  [...el.querySelectorAll("a, button, input, select, summary, [tabindex]")].filter(c => nameOf(c) === name);

// Returns a function that puts the focus back, on the control of the same name if redrawing `el` has replaced it.
export function keepFocus(el) {
  const old = document.activeElement;
  if (old === document.body || !el.contains(old)) return () => {};
  const index = controlsNamed(nameOf(old), el).indexOf(old);
  return () => {
    if (document.activeElement !== document.body && document.activeElement.checkVisibility()) return;
    const same = old.isConnected ? old : controlsNamed(nameOf(old), el)[index];
    same?.focus({ preventScroll: true });
    if (document.activeElement !== same) $("#main").focus({ preventScroll: true });
  };
}

const latestLoad = new WeakMap();
// Fills `el` with show(await read()). The latest call for an element wins.
// A skeleton appears only if the response is slow, so fast pages do not flicker.
export async function load(el, read, show, lines) {
  const timer = setTimeout(() => !el.childElementCount && fill(el, skeleton(lines)), 120);
  latestLoad.set(el, timer);
  function draw(content) {
    if (latestLoad.get(el) !== timer) return;
    const refocus = keepFocus(el);
    fill(el, content());
    refocus();
  }
  try {
    const response = await read();
    draw(() => show(response));
  } catch (e) {
    // A screen reader would announce the same error at every retry.
    const isShown = $(":scope > .problem > p", el)?.textContent === explain(e).text;
    if (e.name !== "AbortError" && !isShown) draw(() => errorBox(e, () => load(el, read, show, lines)));
  } finally {
    clearTimeout(timer);
  }
}

const views = new Map(); // element to check()
const hasSelection = el => !getSelection().isCollapsed && el.contains(getSelection().anchorNode);

// `isUrgent` after the console's own write and after an outage.
export function checkViews(isUrgent) {
  for (const [el, check] of views)
    if (el.isConnected) check(isUrgent);
    else views.delete(el);
}
addEventListener("t4-changed", () => checkViews(true));

// Keeps a view of the present true, while `el` is in the document. It calls reload() when the database has a new
// revision or, for what changes without one, `every` so many ms. hasChanged() may find that the view is still right.
// While isHeld(), or while the user selects text, `el` only says that it is out of date, and offers to reload.
export function follow(el, reload, { every, isHeld, hasChanged } = {}) {
  let [revision, isDirty, isBusy] = [pulse.revision, false, false];
  let restsUntil = Date.now() + (every ?? 0);
  const note = h("p.stale", { role: "status" }, "This is out of date. ", button("Reload", update, "link"));
  const admit = () => note.isConnected || el.append(note);
  async function update() {
    const refocus = keepFocus(note);
    note.remove();
    refocus();
    await reload();
  }
  async function check(isUrgent) {
    if (isUrgent) restsUntil = 0;
    isDirty ||= isUrgent || (!every && pulse.revision !== revision);
    // Redrawing a pressed button would swallow the click.
    if (!(isDirty || every) || isBusy || (!isUrgent && el.matches(":active"))) return;
    const start = Date.now();
    if (start < restsUntil) return !every && restsUntil - start > 3000 && admit();
    [revision, isDirty, isBusy, restsUntil] = [pulse.revision, false, true, null];
    try {
      if (hasChanged && !(await hasChanged())) note.remove();
      else if (!isHeld?.() && (isUrgent || !hasSelection(el))) await update();
      else isDirty = true;
    } catch (e) {
      if (e.name !== "AbortError") logIfBug(e);
      isDirty = true;
    }
    isBusy = false;
    if (restsUntil === 0) return check(true);
    if (isDirty) admit();
    // On a busy database, an expensive view must not keep the server reading all the time.
    restsUntil = Date.now() + (every ?? Math.min(2 * (Date.now() - start), 20000));
  }
  views.set(el, check);
}

// load() and follow() in one. It redraws only if the response differs. Returns a function that loads again at once.
// Its member redraw() shows the last response again, as for another filter.
export function live(el, read, show, { lines, ...options } = {}) {
  let last; // the response on the screen
  let shown; // the same as JSON, before show() could change it
  let newer; // the promise of the response that hasChanged() has asked for
  function take() {
    const response = newer ?? read();
    newer = null;
    return response;
  }
  function draw(response) {
    [last, shown] = [response, JSON.stringify(response)];
    return show(response);
  }
  function update() {
    shown = null;
    return load(el, take, draw, lines);
  }
  function reload() {
    [last, newer] = [];
    return update();
  }
  async function hasChanged() {
    newer = Promise.resolve(read());
    const differs = (await newer.then(JSON.stringify, () => "failed")) !== shown;
    if (!differs) newer = null;
    return differs;
  }
  follow(el, update, { hasChanged, ...options });
  reload();
  return Object.assign(reload, { redraw: () => last && shown && load(el, () => last, show) });
}

// Waits for the section above, so that it cannot push this one down while the user reads.
export const after = async (above, response) => (await Promise.all([above, response]))[1];

// Repeats a refresh while the tab is visible. Calls never overlap.
export async function poll(refresh, ms, signal) {
  for (;;) {
    await sleep(ms);
    if (signal?.aborted) return;
    if (!document.hidden) await refresh();
  }
}

// Returns a function that runs one call at a time, and skips all waiting calls but the last.
export function coalesce(run) {
  let queue = Promise.resolve();
  let latest = null;
  return (...args) => {
    const turn = () => latest === args && run(...args);
    latest = args;
    queue = queue.then(turn, turn);
    return queue;
  };
}

// A heading that starts with ">" aligns its column to the right. `order` makes the headings that
// order.has() into buttons, which call order.choose(). It is sorted by order.by, in order.direction.
export function table(heads, rows, none, order) {
  if (!rows.length) return h("p.none", {}, none);
  const names = heads.map(head => head.replace(/^>/, ""));
  const tag = (name, i) => withClass(name, heads[i] !== names[i] && "n");
  const row = cells =>
    h(
      "tr",
      {},
      cells.map((cell, i) => h(tag("td", i), { "data-head": names[i] }, h("div", {}, cell))),
    );
  const head = h(
    "tr",
    {},
    names.map((name, i) =>
      h(
        tag("th", i),
        { scope: "col", "aria-sort": order?.by === name && order.direction },
        order?.has(name) ? button(name, () => order.choose(name), "", { "aria-label": `Sort by ${name}` }) : name,
      ),
    ),
  );
  return h("div.scroll", {}, h("table", {}, h("thead", {}, head), h("tbody", {}, rows.map(row))));
}

// Shows a form, and passes its values to submit(). If that fails, the form stays open with the error.
// Without submit(), the dialog only informs.
export function ask({ heading, text, fields, action, danger, submit, cancel, advice }) {
  const error = h("p.error", { role: "alert" });
  const ok = h(withClass("button.primary", danger && "danger"), {}, action);
  async function onsubmit(e) {
    e.preventDefault();
    ok.disabled = true;
    try {
      if ((await submit?.(Object.fromEntries(new FormData(form)))) !== false) dialog.close();
    } catch (problem) {
      logIfBug(problem);
      if (dialog.open) fill(error, describe(problem, advice)).scrollIntoView();
      else toast(describe(problem, advice));
    }
    ok.disabled = false;
    if (dialog.open && document.activeElement === document.body) ok.focus(); // a disabled button loses the focus
  }
  const actions = toolbar(
    ok,
    submit &&
      button("Cancel", () => {
        cancel?.();
        dialog.close();
      }),
  );
  const form = h("form", { onsubmit }, h("h2", {}, heading), h("p", {}, text), fields, error, actions);
  // The action may redraw the page, and with it the button that has opened this dialog.
  const refocus = keepFocus(document.body);
  function onclose() {
    dialog.remove();
    refocus();
  }
  const dialog = h("dialog", { "aria-label": heading, onclose }, form);
  document.body.append(dialog);
  dialog.showModal();
  // The first control may be a danger's checkbox far below. Reading starts at the top.
  if (dialog.scrollTop > 0) {
    Object.assign(form.firstChild, { tabIndex: -1 }).focus();
    dialog.scrollTop = 0;
  }
}

let toastTimer;
// A message with an action stays until the user closes it.
export function toast(text, action) {
  const close = () => fill($("#toast"));
  fill($("#toast"), h("p", {}, text, action && [action, button("Close", close, "link")]));
  clearTimeout(toastTimer);
  if (!action) toastTimer = setTimeout(close, 12000);
}

// Runs an action, and shows why it failed.
export async function attempt(action) {
  try {
    return await action();
  } catch (e) {
    if (e.name === "AbortError") return null;
    logIfBug(e);
    toast(describe(e));
    return null;
  }
}
