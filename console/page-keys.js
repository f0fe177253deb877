// SPDX-License-Identifier: Apache-2.0
// Browses the keys, now or at any kept moment.

import { branchButton, copyLink, createKey } from "./actions.js";
import { rangeOf } from "./api.js";
import { escaped, unescaped } from "./bytes.js";
import { fill, h } from "./dom.js";
import { ago, count, labelOf, num, when } from "./format.js";
import { keyView } from "./key.js";
import { list } from "./list.js";
import { Listing, MAX_ROWS, timeOf } from "./listing.js";
import { selectionChip } from "./objects.js";
import { countsText, momentTag } from "./revisions.js";
import { href, set } from "./router.js";
import { mayWrite, readableParts } from "./session.js";
import { timebar } from "./timebar.js";
import {
  attempt,
  button,
  choice,
  coalesce,
  empty,
  errorBox,
  follow,
  keepFocus,
  link,
  searchBox,
  skeleton,
} from "./ui.js";
import { preview } from "./value.js";
import { writesPanel } from "./writes.js";

const inFolder = prefix => ({ prefix, key: null, tab: null, v: null, match: null, object: null, namespace: null });
const selects = q => q.object || q.namespace;
const isPartlyReadable = ({ prefix = "" }) => readableParts(prefix).some(part => part.prefix !== prefix);
const newKeyButton = (q, kind) => mayWrite(q.prefix ?? "") && button("New key", () => createKey(q.prefix), kind);

// What has happened to a row since the moment that is shown.
function changeLabel(listing, item) {
  const changes = listing.changesOf(item);
  const deleted = changes.filter(c => c.type === "deleted").length;
  if (!changes.length) return item.lease && h("span.sign", {}, "lease");
  const n = item.prefix ? `${num(deleted || changes.length)}${listing.changes.next ? "+" : ""} ` : "";
  return deleted ? h("span.sign.deleted", {}, `${n}deleted since`) : h("span.sign.updated", {}, `${n}changed since`);
}

function keyRow(listing, i, q) {
  const item = listing.items[i];
  if (!item) return h("a.row.later", {}, h("span.name", {}, "…"));
  const full = item.prefix ?? item.key;
  const isLabelled = item.object && selects(q);
  const name = isLabelled ? labelOf(item.object) : escaped(full.slice(listing.query.prefix.length)) || "(empty name)";
  // The stored bytes of an object may hold a secret.
  const about = item.object ? !isLabelled && escaped(item.object.kind) : preview(item.value);
  return h(
    item.prefix ? "a.row.folder" : "a.row",
    { href: href("keys", { ...q, ...(item.prefix ? inFolder(full) : { key: full }) }), tabindex: -1 },
    h("span.name", { title: escaped(full) }, name),
    h("span.preview", {}, item.prefix ? count(item.count, "key") : about),
    changeLabel(listing, item),
    !item.prefix && h("span.time", {}, when(timeOf(item), false)),
  );
}

function noKeys(listing, q) {
  if (q.match)
    return empty(
      "No key matches",
      "The filter searches the names under this folder.",
      button("Clear the filter", () => set({ match: null })),
    );
  if (selects(q)) return empty("No objects found", null, link("Show their changes", "changes", rangeOf(q), "button"));
  if (listing.moment) return empty("There were no keys here then");
  return empty("There are no keys here", "Create one here, or run: t4 put greeting hello", newKeyButton(q, "primary"));
}

function hintFor({ moment, changes, rowCount, isCut }) {
  if (isCut) return "This list is incomplete. Open one of your prefixes.";
  if (rowCount === MAX_ROWS) return `The list ends after ${num(MAX_ROWS)} rows. Use the filter to find other keys.`;
  if (!moment) return "Drag the timeline to see the keys as they were.";
  if (!changes) return "The changes since then are not available.";
  if (!changes.items.length) return changes.next ? "" : "Nothing here has changed since.";
  return [`Since then: ${changes.next ? "at least " : ""}`, countsText(changes.counts), "."];
}

function breadcrumbs(q) {
  const parts = (q.prefix ?? "").split(/(?<=\/)/).filter(Boolean);
  return [
    link("All", "keys", { ...q, ...inFolder(null) }, "root"),
    parts.map((part, i) => link(escaped(part), "keys", { ...q, ...inFolder(parts.slice(0, i + 1).join("")) })),
    selectionChip(q) ||
      choice(
        "Layout",
        [
          ["", "folders"],
          ["1", "flat"],
        ],
        q.flat || "",
        flat => set({ flat, key: null }),
      ),
  ];
}

export default function start(main, q, signal) {
  let listing = null;
  let shownAt = q.at; // differs from q.at during a drag
  let lastRow = 0; // on the screen
  const summary = h("p.summary");
  const hint = h("p.minor");
  const tools = h("p.tools");
  const crumbs = h("nav.crumbs", { "aria-label": "Folder" });
  const note = h("div.note", {}, skeleton(8));
  const side = h("aside.detail");
  const filter = searchBox("Filter", { oninput: () => set({ match: unescaped(filter.value), key: null }, true) });
  const readers = ["readRows", "readTimes"].map(name =>
    coalesce((first, end) =>
      attempt(async () => (await listing?.[name](first, end)) && rows.set(listing?.rowCount ?? 0, true)),
    ),
  );
  const rows = list({
    label: "Keys",
    row: i => keyRow(listing, i, q),
    onpick: pick,
    onrange(first, end) {
      lastRow = end;
      for (const read of readers) read(first, end);
    },
  });
  const step = async direction => set({ at: await bar.step(direction, q.at) }, true);
  const bar = timebar({
    signal,
    q,
    labels: ["Moment shown"],
    onmove: (_, moment) => readAt(moment),
    onstep: (_, direction) => step(direction),
    onset(_, at) {
      readAt(at);
      set({ at }, true);
    },
  });
  const left = h("section.left", {}, h("div.path", {}, crumbs, filter), note, rows.el);
  const split = h("div.split", {}, left, side);
  fill(
    main,
    h(
      "section.moment",
      {},
      h("header", {}, h("h1", {}, "Keys"), summary, tools),
      h("div.under", {}, hint, bar.spans),
      bar.el,
    ),
    split,
  );

  function pick(i, moving) {
    const item = listing?.items[i];
    if (item?.key) set({ key: item.key, tab: q.tab === "history" && q.tab, v: null }, moving);
    else if (item) set(moving ? { key: null, tab: null } : inFolder(item.prefix), moving);
  }

  function showHeader({ moment }) {
    document.documentElement.toggleAttribute("data-past", Boolean(moment));
    fill(
      summary,
      moment
        ? ["as they were at ", momentTag(moment), moment.time && `, ${ago(moment.time)}`]
        : ["as they are ", h("b", {}, "now")],
    );
    fill(hint, hintFor(listing));
    fill(
      tools,
      moment
        ? [
            link("Compare with now", "changes", { from: shownAt, ...rangeOf(q) }, "button"),
            branchButton(moment),
            button("Back to now", () => set({ at: null })),
          ]
        : newKeyButton(q),
    );
    bar.set([moment], q);
  }

  function show(fresh) {
    const old = listing;
    const samePlace = JSON.stringify(old?.query) === JSON.stringify(fresh.query);
    // On arrival, skip a top level that has only one folder.
    if (!old && !q.prefix && !selects(q) && fresh.rowCount === 1 && fresh.items[0]?.prefix)
      return set({ prefix: fresh.items[0].prefix }, true);
    listing = fresh;
    const refocus = keepFocus(main);
    if (!samePlace || old.moment || fresh.moment) showHeader(fresh);
    fill(note, fresh.rowCount === 0 && noKeys(fresh, q));
    refocus();
    // The choice stays on its row if others come and go. Only a new choice scrolls the list.
    const nameOf = item => item?.prefix ?? item?.key;
    const kept = samePlace && nameOf(old.items[rows.chosen]);
    const wanted = q.key ?? kept;
    rows.set(fresh.rowCount, samePlace);
    const i = fresh.items.findIndex(item => nameOf(item) === wanted);
    if (i >= 0) rows.choose(i, wanted === kept);
  }

  const read = coalesce(async () => {
    try {
      show(await new Listing(q, signal).open(shownAt, lastRow));
    } catch (e) {
      if (signal.aborted) return;
      listing = null;
      rows.set(0);
      for (const el of [summary, hint, tools]) fill(el);
      fill(note, errorBox(e, read));
    }
  });

  function readAt(moment) {
    [shownAt, lastRow] = [moment, 0];
    read();
  }

  function update(query, force) {
    const old = q;
    const changed = (...names) => force || names.some(name => old[name] !== query[name]);
    q = query;
    if (changed("prefix", "object", "namespace", "at", "flat", "match")) readAt(q.at);
    if (listing && changed("routine")) bar.set([listing.moment], q);
    if (changed("prefix", "object", "namespace", "at", "flat", "span")) fill(crumbs, breadcrumbs(q));
    if (document.activeElement !== filter) filter.value = escaped(q.match ?? "");
    split.classList.toggle("open", Boolean(q.key));
    if (changed("prefix", "object", "namespace", "at", "key", "tab", "v", "routine")) showSide();
  }

  function showSide() {
    const refocus = keepFocus(side);
    if (q.key) fill(side, keyView(q, signal));
    else if (isPartlyReadable(q)) fill(side, h("p.note", {}, "This list has only what you may read."));
    else {
      const writes = writesPanel("Recent writes here", signal);
      fill(side, writes.el);
      writes.show({ ...rangeOf(q), routine: q.routine, to: q.at, limit: 8 });
    }
    refocus();
  }

  // Far down in a list, a reload would have to read all the rows above.
  follow(left, read, { hasChanged: () => listing?.hasChanged(), isHeld: () => lastRow > 10000 });
  update(q, true);
  return {
    update,
    keys: {
      j: [() => rows.move(1), "Next row"],
      k: [() => rows.move(-1), "Previous row"],
      Enter: [() => pick(rows.chosen), "Open"],
      u: [() => set(inFolder(q.prefix?.replace(/[^/]*\/?$/, ""))), "Parent folder"],
      f: [() => filter.focus(), "Filter"],
      h: [() => q.key && set({ tab: q.tab !== "history" && "history" }), "History of the key"],
      e: [() => q.key && !q.at && set({ tab: "edit" }), "Edit"],
      "[": [() => step(-1), "One change earlier"],
      "]": [() => step(1), "One change later"],
      n: [() => set({ at: null }), "Back to now"],
      y: [() => copyLink("keys", { ...q, at: q.at || listing?.revision }), "Copy a permanent link"],
      Escape: [() => set(q.key ? { key: null, tab: null } : { at: null })],
    },
  };
}
