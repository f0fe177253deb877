// SPDX-License-Identifier: Apache-2.0
// One search field for times ("14:03", "20m ago"), revisions, marks, objects, keys and pages.

import { asOf, get, iso, optional, sleep } from "./api.js";
import { escaped, isUtf8, plain, unescaped } from "./bytes.js";
import { fill, h } from "./dom.js";
import { ago, count, labelOf, parseTime, selectionName, when } from "./format.js";
import { beforeDeletion, looksLikeMoment, readMoment } from "./revisions.js";
import { href, keyQuery, navigate, route } from "./router.js";
import { readableParts, readablePrefixes } from "./session.js";
import { attempt, describe } from "./ui.js";

const LOG_PAGES = 3; // that a search for deletions reads, before it asks

const hit = (text, note, page, q) => ({ text, note, to: href(page, q), name: q?.key ?? q?.prefix });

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

// `at` is the moment that the user is looking at. The search stays there.
async function objectHits(range, at, signal) {
  const page = await optional(get("/keys", { ...range, ...asOf(at), limit: 8, keys_only: true }, signal));
  const name = selectionName(range) + (range.prefix && ` under ${escaped(range.prefix)}`);
  if (!page?.items.length) return [];
  return [
    range.object?.includes("/")
      ? page.items.map(i => keyHit(i, { at }))
      : hit(`Objects of ${name}`, "objects", "keys", { ...range, at }),
    hit(`Changes of ${name}`, "objects", "changes", range),
  ].flat();
}

async function keyHits(part, text, at, signal) {
  // The server looks for `match` only after the prefix.
  const isFolder = text.startsWith("/") || part.prefix?.toLowerCase().includes(text.toLowerCase());
  const how = isFolder ? { delimiter: "/" } : { match: text };
  const { items, next } = await get("/keys", { ...part, ...how, ...asOf(at), limit: 12, keys_only: true }, signal);
  const hits = items.map(i =>
    i.prefix ? hit(escaped(i.prefix), count(i.count, "key"), "keys", { prefix: i.prefix, at }) : keyHit(i, { at }),
  );
  return next ? [...hits, hit("Search further", "", "keys", { prefix: part.prefix, match: how.match, at })] : hits;
}

const mayBeName = text => text && !(text.endsWith(" ago") && looksLikeMoment(text));
const partsFor = text => readableParts(text.startsWith("/") ? text : "");

async function dataHits(text, at, signal) {
  const name = unescaped(text);
  const objects = selectionsOf(text).map(range => objectHits(range, at, signal));
  return (await Promise.all([...objects, ...partsFor(name).map(part => keyHits(part, name, at, signal))])).flat();
}

// One request covers only a part of a long log. `isCut` says that older deletions may exist.
async function readDeletions(query, pages, signal) {
  let page = {};
  do page = await optional(get("/revisions", { ...query, deleted_only: true, token: page.next }, signal));
  while (page?.next && !page.items.some(r => r.deleted) && --pages > 0);
  return { items: page?.items.filter(r => r.deleted) ?? [], isCut: pages === 0 };
}

// A folder leads to the changes since its deletion, and a key to its history. Both can restore it.
function deletionHits(items, text) {
  function nameOf(key) {
    const end = key.toLowerCase().indexOf(text.toLowerCase()) + text.length;
    return (text && key.slice(0, key.indexOf("/", end - 1) + 1)) || key;
  }
  const rows = items.flatMap(r => r.keys.map((key, i) => ({ ...r, key, object: r.changes?.[i]?.object })));
  return [...Map.groupBy(rows, row => nameOf(row.key))].slice(0, 6).map(([name, deletions]) => {
    const [last] = deletions;
    if (name === last.key)
      return { ...keyHit(last, { tab: "history" }), note: `deleted ${ago(last.time)}`, isKey: true };
    return hit(escaped(name), `keys deleted ${ago(last.time)}`, "changes", {
      prefix: name,
      from: beforeDeletion(deletions),
    });
  });
}

async function deletedHits(text, found, pages, signal) {
  const name = unescaped(text);
  const match = name.startsWith("/") ? undefined : name;
  const searches = [
    ...(found.length ? [] : selectionsOf(text)).map(range => [{ ...range, limit: 1 }, ""]),
    ...(match && !isUtf8(match) ? [] : partsFor(name)).map(part => [{ ...part, match, limit: 500 }, name]),
  ];
  const results = await Promise.all(searches.map(([query]) => readDeletions(query, pages, signal)));
  const all = results.flatMap(({ items }, i) => deletionHits(items, searches[i][1]));
  const isNew = (r, i) => all.findIndex(o => o.to === r.to) === i && !(r.isKey && found.some(o => o.name === r.name));
  const more = results.some(r => r.isCut) && { text: "Search older deletions", pages: 10 * pages };
  return [...all.filter(isNew), more].filter(Boolean);
}

// A text may mean several things: 1.21 is a time, and may be a key or a mark too. Exact names come first.
async function search(text, at, pages, marks, signal) {
  const time = parseTime(text);
  const failed = e => (e.name === "AbortError" ? Promise.reject(e) : [{ text: describe(e), to: location.hash || "#" }]);
  const [revision, data, all] = await Promise.all([
    !time && looksLikeMoment(text) && optional(readMoment(text)),
    mayBeName(text) ? dataHits(text, at, signal).catch(failed) : [],
    marks,
  ]);
  const lower = text.toLowerCase();
  const labelled = text ? (all?.items ?? []).filter(mark => mark.text.toLowerCase().includes(lower)) : [];
  const markHits = exact =>
    labelled
      .filter(mark => (mark.text.toLowerCase() === lower) === exact)
      .slice(0, 2)
      .flatMap(m => momentHits(plain(m.text), `mark, ${when(m.time)}`, m.revision));
  const moments = time
    ? momentHits(when(time), ago(time), iso(time))
    : revision
      ? momentHits(`revision ${revision}`, "", revision)
      : [];
  const isExact = r => moments.length > 0 && r.name?.split("/").includes(text);
  const hits = [
    markHits(true),
    data.filter(isExact),
    moments,
    pages.filter(p => p.id.startsWith(lower)).map(p => ({ ...hit(p.name, "page", p.id, p.q), shortcut: `g ${p.key}` })),
    data.filter(r => !isExact(r)),
    markHits(false),
  ].flat();
  return { hits, data };
}

export function find(pages) {
  const marks = optional(get("/marks"));
  let hits = [];
  let chosen = 0;
  let searching = null; // until there is something to choose, or nothing can come
  let typing = null;
  const at = route().page === "keys" ? route().q.at : undefined;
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
    { "aria-label": "Find", onclose, onclick: e => e.target === dialog && dialog.close() },
    input,
    at && h("p.minor", {}, "Keys are found as they were at the moment that you are looking at."),
    options,
  );
  const option = (r, i) =>
    h(
      "li",
      { role: "option", id: `hit-${i}`, "aria-selected": String(i === chosen), onclick: () => open(r) },
      h("span", {}, r.text),
      h("small", {}, r.note),
      r.shortcut && h("kbd", {}, r.shortcut),
    );

  function choose(i, isComplete = true) {
    chosen = i;
    fill(options, hits.length ? hits.map(option) : h("li.none", {}, isComplete ? "Nothing matches." : "Searching…"));
    input.setAttribute("aria-activedescendant", `hit-${i}`);
    options.children[i]?.scrollIntoView({ block: "nearest" });
  }

  // The log is slow to search, so deletions come last, and only once the user has stopped typing.
  async function addDeletions(text, data, logPages, signal) {
    await sleep(hits.length ? 300 : 100);
    const deleted = text.length > 1 && mayBeName(text) ? await deletedHits(text, data, logPages, signal) : [];
    signal.throwIfAborted();
    hits.push(...deleted);
    choose(chosen);
  }

  async function refresh(logPages, signal) {
    const text = input.value.trim();
    const found = await search(text, at, pages, marks, signal);
    signal.throwIfAborted();
    hits = found.hits;
    choose(0, false);
    const rest = attempt(() => addDeletions(text, found.data, logPages, signal));
    if (!hits.length) await rest;
  }

  function start(logPages) {
    typing?.abort();
    typing = new AbortController();
    const { signal } = typing;
    searching = attempt(() => refresh(logPages, signal));
  }

  function oninput() {
    start(LOG_PAGES);
  }

  function onclose() {
    typing.abort();
    dialog.remove();
  }

  function open(r) {
    if (r.pages) return start(r.pages);
    dialog.close();
    navigate(r.to);
  }

  async function onkeydown(e) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[e.key];
    if (!step && e.key !== "Enter") return;
    e.preventDefault();
    await searching; // the key refers to what was typed, not to older results
    if (!hits.length || !dialog.open) return;
    if (step) return choose((chosen + step + hits.length) % hits.length);
    open(hits[chosen]);
  }

  document.body.append(dialog);
  dialog.showModal();
  oninput();
}
