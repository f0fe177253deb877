// SPDX-License-Identifier: Apache-2.0
// One search field for times ("14:03", "20m ago"), revisions, marks, objects, keys and pages.

import { get, iso, optional } from "./api.js";
import { escaped, plain, unescaped } from "./bytes.js";
import { fill, h } from "./dom.js";
import { ago, clock, count, labelOf, parseTime, selectionName, when } from "./format.js";
import { readMoment } from "./revisions.js";
import { href, keyQuery, navigate, route } from "./router.js";
import { readableParts, readablePrefixes } from "./session.js";
import { coalesce } from "./ui.js";

const hit = (text, note, page, q) => ({ text, note, to: href(page, q) });

function momentHits(name, note, moment) {
  const { prefix } = route().q;
  const prefixes = readableParts(prefix ?? "").flatMap(part => part.prefix ?? []);
  const under = p => (prefixes.length > 1 ? ` under ${escaped(p)}` : "");
  return [
    ...prefixes.map(p => hit(`Changes since ${name}${under(p)}`, note, "changes", { from: moment, prefix: p })),
    hit(`Keys as they were at ${name}`, note, "keys", { at: moment, prefix }),
  ];
}

const keyHit = ({ key, object }, more) =>
  hit(object ? labelOf(object) : escaped(key), object ? "object" : "key", "keys", keyQuery(key, more));

// "deployment/web", "secrets -n shop" or "shop". Only the server knows what is a kind.
function selectionsOf(text) {
  const [, object, namespace] = /^([\w.-]+(?:\/\S+)?)(?: +(?:-n|in) +(\S+))?$/.exec(text) ?? [];
  const all = object ? [{ object, namespace }, !namespace && !object.includes("/") && { namespace: object }] : [];
  return all.filter(Boolean).flatMap(selection => readablePrefixes().map(prefix => ({ ...selection, prefix })));
}

async function objectHits(range) {
  const { items = [] } = (await optional(get("/keys", { ...range, limit: 8, keys_only: true }))) ?? {};
  const name = selectionName(range) + (range.prefix && ` under ${escaped(range.prefix)}`);
  if (!items.length) return [];
  return [
    range.object?.includes("/") ? items.map(i => keyHit(i)) : hit(`Objects of ${name}`, "objects", "keys", range),
    hit(`Changes of ${name}`, "objects", "changes", range),
  ].flat();
}

async function deletedHits(range) {
  const query = { ...range, deleted_only: true, after: iso(clock() - 864e5), order: "desc", limit: 1 };
  const [last] = (await optional(get("/revisions", query)))?.items ?? [];
  if (!last?.changes) return [];
  return [{ ...keyHit(last.changes[0], { tab: "history" }), note: `deleted ${ago(last.time)}` }];
}

// The log is slow to search, so it comes last.
async function dataHits(text) {
  const selections = selectionsOf(text);
  const hits = (await Promise.all([...selections.map(objectHits), keyHits(unescaped(text))])).flat();
  return hits.length ? hits : (await Promise.all(selections.map(deletedHits))).flat();
}

async function keyHits(text) {
  const isPath = text.startsWith("/");
  const parts = readableParts(isPath ? text : "");
  // The server looks for `match` only after the prefix.
  const how = part =>
    isPath || part.prefix?.toLowerCase().includes(text.toLowerCase()) ? { delimiter: "/" } : { match: text };
  return (await Promise.all(parts.map(part => partHits({ ...part, ...how(part) })))).flat();
}

async function partHits(where) {
  const { items, next } = await get("/keys", { ...where, limit: 12, keys_only: true });
  const hits = items.map(i =>
    i.prefix ? hit(escaped(i.prefix), count(i.count, "key"), "keys", { prefix: i.prefix }) : keyHit(i),
  );
  return next ? [...hits, hit("Search further", "", "keys", { prefix: where.prefix, match: where.match })] : hits;
}

async function search(text, pages, marks) {
  const time = parseTime(text);
  if (time) return momentHits(when(time), ago(time), iso(time));
  // Only the server knows the other ways to write a time.
  const revision =
    /^(r|rev |revision )?\d[\d,]*$|\d:\d\d| ago$|^@\d|^mark:/i.test(text) && (await optional(readMoment(text)));
  const isExact = mark => mark.text === text;
  const labelled = text ? ((await marks)?.items ?? []).filter(mark => mark.text.includes(text)) : [];
  const markHits = list =>
    list.slice(0, 2).flatMap(m => momentHits(plain(m.text), `mark, ${when(m.time)}`, m.revision));
  const failed = e => [{ text: e.message, note: "keys", to: location.hash || "#" }];
  return [
    revision ? momentHits(`revision ${revision}`, "", revision) : [],
    markHits(labelled.filter(isExact)),
    pages
      .filter(p => p.id.startsWith(text.toLowerCase()))
      .map(p => ({ ...hit(p.name, "page", p.id, p.q), shortcut: `g ${p.key}` })),
    text.length > 1 ? await dataHits(text).catch(failed) : [],
    markHits(labelled.filter(mark => !isExact(mark))),
  ].flat();
}

export function find(pages) {
  const marks = optional(get("/marks"));
  let hits = [];
  let chosen = 0;
  let searching = null;
  const options = h("ul", { id: "hits", role: "listbox", "aria-label": "Results" });
  const input = h("input", {
    role: "combobox",
    "aria-controls": "hits",
    "aria-expanded": "true",
    "aria-label": "Find",
    placeholder: "14:03, 20m ago, a mark, /config/, deployment/web, branches",
    autocomplete: "off",
    spellcheck: "false",
    oninput,
    onkeydown,
  });
  const dialog = h(
    "dialog.find",
    { "aria-label": "Find", onclose: () => dialog.remove(), onclick: e => e.target !== input && dialog.close() },
    input,
    options,
  );
  const option = (r, i) =>
    h(
      "li",
      { role: "option", id: `hit-${i}`, "aria-selected": String(i === chosen), onclick: () => navigate(r.to) },
      h("span", {}, r.text),
      h("small", {}, r.note),
      r.shortcut && h("kbd", {}, r.shortcut),
    );

  function choose(i) {
    chosen = i;
    fill(options, hits.length ? hits.map(option) : h("li.none", {}, "Nothing matches."));
    input.setAttribute("aria-activedescendant", `hit-${i}`);
    options.children[i]?.scrollIntoView({ block: "nearest" });
  }

  const refresh = coalesce(async () => {
    hits = await search(input.value.trim(), pages, marks);
    choose(0);
  });

  function oninput() {
    searching = refresh();
  }

  async function onkeydown(e) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[e.key];
    if (!step && e.key !== "Enter") return;
    e.preventDefault();
    await searching; // the key refers to what was typed, not to older results
    if (!hits.length || !dialog.open) return;
    if (step) return choose((chosen + step + hits.length) % hits.length);
    dialog.close();
    navigate(hits[chosen].to);
  }

  document.body.append(dialog);
  dialog.showModal();
  oninput();
}
