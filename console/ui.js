// SPDX-License-Identifier: Apache-2.0
// The controls that all pages share.

import { sleep } from "./api.js";
import { escaped, folderOf, plain, plainLines } from "./bytes.js";
import { $, fill, h } from "./dom.js";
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

export const empty = (heading, text, ...actions) =>
  h("div.empty", {}, h("h2", {}, heading), text && h("p", {}, text), actions.length > 0 && toolbar(actions));

// Only problems from the API have a status. Anything else is a bug in the console.
const logIfBug = e => e.status === undefined && console.error(e);

export function errorBox(e, retry) {
  logIfBug(e);
  return h(
    "div.problem",
    { role: "alert" },
    h("h2", {}, e.title || "This page failed"),
    h("p", {}, plainLines(e.detail || e.message)),
    retry &&
      toolbar(
        button("Try again", retry),
        e.status === 410 && link("Back to now", "keys", {}, "button"),
        e.status === 403 && link("Show my permissions", "access", {}, "button"),
      ),
  );
}

export const skeleton = (lines = 6) =>
  h(
    "div.skeleton",
    { role: "status", "aria-label": "Loading" },
    Array.from({ length: lines }, () => h("i")),
  );

const latestLoad = new WeakMap();
// Fills `el` with show(await read()). The latest call for an element wins. A skeleton appears only
// if the response is slow, so fast pages do not flicker.
export async function load(el, read, show, lines) {
  const timer = setTimeout(() => !el.childElementCount && fill(el, skeleton(lines)), 120);
  const isLatest = () => latestLoad.get(el) === timer;
  latestLoad.set(el, timer);
  try {
    const response = await read();
    if (isLatest()) fill(el, show(response));
  } catch (e) {
    if (e.name !== "AbortError" && isLatest())
      fill(
        el,
        errorBox(e, () => load(fill(el), read, show, lines)),
      );
  } finally {
    clearTimeout(timer);
  }
}

// Like load(), but leaves a selection alone, and gives the focus back to the same control.
export async function refresh(el, read, show, lines) {
  const nameOf = control => control.ariaLabel ?? control.textContent;
  if (!getSelection().isCollapsed && el.contains(getSelection().anchorNode)) return;
  let focused;
  function showAgain(response) {
    focused = el.contains(document.activeElement) && nameOf(document.activeElement);
    return show(response);
  }
  await load(el, read, showAgain, lines);
  [...el.querySelectorAll("a, button")].find(control => nameOf(control) === focused)?.focus({ preventScroll: true });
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

export const describe = e => plain(`${e.message}. ${e.detail || ""}`);

// Shows a form, and passes its values to submit(). If that fails, the form stays open with the error.
// Without submit(), the dialog only informs.
export function ask({ heading, text, fields, action, danger, submit, cancel }) {
  const error = h("p.error", { role: "alert" });
  const ok = h(withClass("button.primary", danger && "danger"), {}, action);
  async function onsubmit(e) {
    e.preventDefault();
    ok.disabled = true;
    try {
      if ((await submit?.(Object.fromEntries(new FormData(form)))) !== false) dialog.close();
    } catch (problem) {
      logIfBug(problem);
      if (dialog.open) fill(error, describe(problem)).scrollIntoView();
      else toast(describe(problem));
    }
    ok.disabled = false;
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
  const dialog = h("dialog", { "aria-label": heading, onclose: () => dialog.remove() }, form);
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
