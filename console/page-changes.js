// SPDX-License-Identifier: Apache-2.0
// The difference between two moments, who made it, and the way back.

import { branchButton, bringBackButton, copyLink, restore } from "./actions.js";
import { get, iso, keyPath, optional, previous, rangeOf } from "./api.js";
import { escaped, folderOf, plain, unescaped } from "./bytes.js";
import { SIGN } from "./diff.js";
import { fill, h } from "./dom.js";
import { ago, author, clock, count, num, timeTag, when } from "./format.js";
import { readChange, showChange } from "./key.js";
import { list } from "./list.js";
import { DECODE, objectTitle, selectionChip } from "./objects.js";
import {
  beforeDeletion,
  countsText,
  hasWrites,
  momentName,
  momentTag,
  readDiff,
  readKey,
  resolve,
  resolveOrOldest,
  upTo,
} from "./revisions.js";
import { href, keyQuery, set } from "./router.js";
import { mayWrite } from "./session.js";
import { timebar } from "./timebar.js";
import {
  button,
  choice,
  coalesce,
  code,
  empty,
  errorBox,
  follow,
  keepFocus,
  keyTitle,
  link,
  load,
  searchBox,
  skeleton,
  toolbar,
} from "./ui.js";
import { undoChanges } from "./undo.js";
import { writesPanel } from "./writes.js";

const WRITERS = 5;
const VERB = { created: "Created", updated: "Changed", deleted: "Deleted" };

// Reads one page of changes. `next` then says that there are more.
async function compare(bounds, q, signal) {
  const ends = await Promise.all([resolveOrOldest(bounds.from, signal), bounds.to && resolve(bounds.to, signal)]);
  if (ends[1] && BigInt(ends[0].revision) > BigInt(ends[1].revision)) ends.reverse();
  const [from, to] = ends;
  // A restore of the whole database skips a revision.
  const isOne = to && [from.revision, bounds.from].includes(previous(to.revision));
  const { user } = q;
  const range = rangeOf(q);
  // With keys_only, decode adds only the managers.
  const options = { limit: 10000, skip_routine: !q.routine && !isOne, decode: true, keys_only: true };
  const page = await readDiff({ from: from.revision, to: to?.revision, ...range, user, ...options }, signal);
  return { ...page, isOne, from, to: to ?? page.to, endsNow: !to, range, user, checked: page.to.revision };
}

// A key that was created and deleted within the period does not differ between its ends.
async function hiddenDeletions({ from, to, range, user, items, next, isOne }, signal) {
  if (next || isOne) return [];
  const query = { ...range, user, after: from.revision, before: upTo(to.revision), order: "desc", limit: 1000 };
  const page = await optional(get("/revisions", { ...query, deleted_only: true, skip_routine: true }, signal));
  const listed = new Set(items.map(c => c.key));
  const unlisted =
    page?.items.map(r => ({ ...r, key: r.keys?.find(key => !listed.has(key)) })).filter(r => r.key) ?? [];
  // Others are not listed because they have been restored.
  const exists = r => optional(readKey(r.key, to.revision, signal, { keys_only: true }));
  const first = (await Promise.all(unlisted.slice(0, 5).map(exists))).indexOf(null);
  return first < 0 ? [] : unlisted.slice(first);
}

const deletionNote = (deletions, q) =>
  deletions.length > 0 && [
    "Keys that were created and deleted within this period are not listed. One is ",
    code(deletions[0].key),
    `, deleted at ${when(deletions[0].time)}. `,
    link("Show that deletion", "changes", {
      ...q,
      from: beforeDeletion(deletions),
      to: deletions[0].revision,
      key: null,
    }),
  ];

// The server names only the last writer, who has not created a key that was written again.
const writerOf = c => c?.via && (c.type === "created" && c.operations > 1 ? "last changed by " : "") + author(c);

const isDeletion = c => c.type === "deleted";

// Each folder gets a row of its own. If one transaction changed all its keys, only that row names the author.
// Deletions come first.
function groupByFolder(changes) {
  const sorted = changes.toSorted((a, b) => isDeletion(b) - isDeletion(a));
  return [...Map.groupBy(sorted, c => folderOf(c.key))].flatMap(([folder, items]) => {
    const shared = items.length > 1 && items.every(c => c.last_revision === items[0].last_revision);
    const rows = items.map(change => ({ change, keys: [change.key], origin: shared ? null : change }));
    return [
      {
        folder,
        object: items[0].object,
        keys: items.map(c => c.key),
        origin: shared && (items.find(c => c.type === "created" && c.operations > 1) ?? items[0]),
      },
      ...rows,
    ];
  });
}

function changeRow({ folder, object, change, keys, origin }, checked, q) {
  const state = { "aria-checked": String(checked) };
  const box = h("span.box", { "aria-hidden": "true" }, checked && "✓");
  const time = h("span.time", {}, when(origin?.time));
  if (!change)
    return h(
      "div.row.group",
      state,
      box,
      h(
        "span.name",
        { title: escaped(folder) },
        object && folder
          ? plain([object.kind, object.namespace].filter(Boolean).join(" in "))
          : escaped(folder) || "(no folder)",
      ),
      h("span.preview", {}, count(keys.length, "key"), origin?.via && `, ${writerOf(origin)}`),
      time,
    );
  const { key, type } = change;
  return h(
    `a.row.${type}`,
    { ...state, href: href("changes", { ...q, key }), tabindex: -1 },
    box,
    h("span.mark", { title: VERB[type] }, SIGN[type]),
    h("span.name", { title: escaped(key) }, escaped(key.slice(folderOf(key).length)) || "(empty name)"),
    h("span.preview", {}, writerOf(origin)),
    time,
  );
}

function summaryOf({ from, to, isOne, endsNow, items, counts, next, routine }) {
  const start = [
    momentTag(from),
    from.isOldest ? " (the oldest kept moment)" : endsNow && from.time && `, ${ago(from.time)}`,
  ];
  return [
    endsNow
      ? ["since ", start]
      : isOne
        ? ["in revision ", h("b", {}, to.revision), to.time && [", at ", timeTag(to.time)]]
        : ["between ", start, " and ", momentTag(to)],
    ": ",
    items.length ? countsText(counts) : "none",
    routine > 0 && h("span.minor", {}, `, ${num(routine)} folded`),
    next && h("b.bad", {}, ". The list is incomplete: narrow the prefix or the time."),
  ];
}

function userFilter({ users, user = "" }) {
  const busiest = Object.entries(user ? { [user]: 0, ...users } : users)
    .sort((a, b) => b[1] - a[1])
    .slice(0, 6);
  const options = [["", "everybody"], ...busiest.map(([name, n]) => [name, `${plain(name)} ${num(n)}`])];
  return busiest.length > 0 && choice("User", options, user, name => set({ user: name, key: null }));
}

// Each write of the key in the period, newest first.
async function readWriters(change, from, to, signal) {
  if (!(change?.operations > 1)) return change?.time ? [change] : [];
  const query = { rev: to.revision, limit: WRITERS, preview: 0, ...DECODE };
  const page = await optional(get(keyPath(change.key, "history"), query, signal));
  const typeOf = v => (v.op === "delete" ? "deleted" : v.version === "1" ? "created" : "updated");
  return (
    page?.items.filter(v => BigInt(v.revision) > BigInt(from.revision)).map(v => ({ ...v, type: typeOf(v) })) ?? []
  );
}

const writerLine = v =>
  h("p", {}, h("b", {}, VERB[v.type]), v.via && ` by ${author(v)}`, v.time && [" at ", timeTag(v.time)]);

function changeView({ from, to, items }, q, signal) {
  const change = items.find(c => c.key === q.key);
  const body = h("div.body");
  load(
    body,
    () => Promise.all([readChange(q.key, from.revision, to.revision, signal), readWriters(change, from, to, signal)]),
    ([values, writers]) => [
      objectTitle(values.object),
      writers.map(writerLine),
      change?.operations > writers.length &&
        h("p.minor", {}, `The history has ${count(change.operations - writers.length, "more write")}.`),
      toolbar(
        (values.before && !values.after && bringBackButton(values.before, "primary")) ||
          (mayWrite(q.key) &&
            (values.before || values.after) &&
            button(
              values.before ? `Restore to ${momentName(from)}` : "Delete this key",
              () => restore({ keys: [q.key] }, from),
              "primary",
            )),
        link("History", "keys", keyQuery(q.key, { tab: "history" }), "button"),
      ),
      showChange(values),
    ],
  );
  return [h("header", {}, link("‹ Changes", "changes", { ...q, key: null }, "back"), keyTitle(q.key)), body];
}

function toolsFor(result, keys) {
  const { from, to, isOne, range, user, items, endsNow } = result;
  const { prefix } = range;
  const selects = range.object || range.namespace;
  const target = { ...range, prefix: prefix || undefined };
  const mayUndo = keys.length ? keys.every(mayWrite) : items.length > 0 && mayWrite(prefix ?? "");
  const undone = keys.length ? "their changes" : isOne ? `revision ${to.revision}` : "changes";
  const restoreButton = keys.length
    ? keys.every(mayWrite) && button(`Restore ${count(keys.length, "key")}`, () => restore({ keys }, from), "primary")
    : (prefix || selects) &&
      !user &&
      endsNow &&
      items.length > 0 &&
      mayWrite(prefix ?? "") &&
      button(selects ? "Restore these objects" : "Restore this prefix", () => restore(target, from));
  return [
    restoreButton,
    mayUndo &&
      button(
        `Undo ${undone}`,
        () => undoChanges(result, keys.length ? { keys } : target),
        isOne && !keys.length ? "primary" : "",
      ),
    link("Keys as they were", "keys", { at: from.revision, ...range }, "button"),
    branchButton(from, "", "Branch from then"),
  ];
}

export default function start(main, q, signal) {
  const anHourAgo = iso(clock() - 36e5);
  let result = null;
  let rows = [];
  let selected = new Set();
  const summary = h("p.summary");
  const users = h("div.who");
  const tools = h("p.tools");
  const chip = h("div");
  const note = h("div.note", {}, skeleton(8));
  const hidden = h("p.aside");
  const side = h("aside.detail");
  const writes = writesPanel("Writes in this period", signal);
  let sideShows = null;
  const prefixInput = searchBox("Prefix", {
    placeholder: "Type a prefix, or select keys below",
    onchange: () => set({ prefix: unescaped(prefixInput.value), key: null }),
  });
  const bounds = () => ({ from: q.from ?? anHourAgo, to: q.to });
  const boundsWith = (i, moment) => ({ ...bounds(), ...(i ? { to: moment } : { from: moment ?? iso(clock()) }) });
  const bar = timebar({
    signal,
    q,
    labels: ["From", "To"],
    onstep: async (i, direction) =>
      set(boundsWith(i, await bar.step(direction, i ? q.to : result?.from.revision)), true),
    onmove: (i, moment) => read(boundsWith(i, moment), true),
    onset: (i, moment) => set(boundsWith(i, moment), true),
  });
  const isSelected = i => rows[i].keys.every(key => selected.has(key));
  const table = list({
    label: "Changes",
    row: i => changeRow(rows[i], isSelected(i), q),
    onpick: pick,
    oncheck: toggle,
  });
  const left = h("section.left", {}, h("div.path", {}, chip, prefixInput), hidden, note, table.el);
  const split = h("div.split", {}, left, side);
  fill(
    main,
    h(
      "section.moment",
      {},
      h("header", {}, h("h1", {}, "Changes"), summary, tools),
      h("div.under", {}, users, bar.spans),
      bar.el,
    ),
    split,
  );

  function select(keys) {
    selected = new Set(keys);
    table.redraw();
    fill(tools, toolsFor(result, [...selected]));
  }

  function toggle(i) {
    if (!rows[i]) return;
    const keys = new Set(rows[i].keys);
    select(isSelected(i) ? selected.difference(keys) : selected.union(keys));
  }

  function pick(i, moving) {
    if (rows[i]?.change) set({ key: rows[i].change.key }, moving);
    else if (!moving) toggle(i);
  }

  function showSide() {
    const from = result.from.revision;
    const range = {
      from,
      since: from,
      to: result.to.revision,
      ...rangeOf(q),
      user: q.user,
      routine: q.routine,
      limit: 30,
    };
    split.classList.toggle("open", Boolean(q.key));
    // A write to another key must not redraw the comparison that the user is reading.
    const change = result.items.find(c => c.key === q.key);
    const state = JSON.stringify([q.key, from, q.key && (change?.last_revision ?? result.to.revision)]);
    const refocus = keepFocus(side);
    if (state !== sideShows) fill(side, q.key ? changeView(result, q, signal) : writes.el);
    refocus();
    sideShows = state;
    if (!q.key) writes.show(range);
  }

  function show() {
    const refocus = keepFocus(main);
    const nameOf = row => row?.change?.key ?? row?.folder;
    const kept = nameOf(rows[table.chosen]);
    rows = groupByFolder(result.items);
    selected = new Set(result.items.map(c => c.key).filter(key => selected.has(key)));
    bar.set([result.from, result.endsNow ? null : result.to], q);
    fill(summary, summaryOf(result));
    fill(tools, toolsFor(result, [...selected]));
    fill(users, userFilter(result));
    const lastDay = link("Show the last 24 hours", "changes", { from: iso(clock() - 864e5), ...rangeOf(q) }, "button");
    fill(
      note,
      !rows.length &&
        empty(
          "No changes found",
          [
            q.prefix && ["No key that starts with ", code(q.prefix), " differs. Check the prefix. "],
            "Drag the handles to compare other moments.",
          ],
          lastDay,
        ),
    );
    table.set(rows.length, true);
    const wanted = q.key ?? kept;
    table.choose(
      rows.findIndex(row => nameOf(row) === wanted),
      wanted === kept,
    );
    refocus();
  }

  const read = coalesce(async (between, isDragging) => {
    try {
      result = await compare(between, q, signal);
      show();
      if (isDragging) return fill(hidden);
      showSide();
      const deletions = await hiddenDeletions(result, signal);
      const refocus = keepFocus(hidden);
      fill(hidden, deletionNote(deletions, q));
      refocus();
    } catch (e) {
      if (signal.aborted) return;
      [result, rows, sideShows] = [null, [], null];
      table.set(0);
      split.classList.remove("open");
      for (const el of [summary, tools, hidden, side]) fill(el);
      fill(
        note,
        errorBox(e, () => read(between)),
      );
    }
  });

  function update(query, force) {
    const old = q;
    q = query;
    prefixInput.value = escaped(q.prefix ?? "");
    fill(chip, selectionChip(q));
    if (force || ["from", "to", "prefix", "object", "namespace", "user", "routine"].some(name => old[name] !== q[name]))
      read(bounds());
    else if (result && old.key !== q.key) showSide();
  }

  async function hasChanged() {
    const view = result;
    if (!view?.endsNow) return false;
    // The open key counts even if its writes are routine.
    if (q.key && (await hasWrites({ ...view }, { key: q.key }, signal))) return true;
    return hasWrites(view, { ...view.range, skip_routine: !q.routine }, signal);
  }

  addEventListener("t4-changed", () => result && select([]), { signal });
  // Rows must not move while the user selects some.
  follow(split, () => read(bounds()), { hasChanged, isHeld: () => selected.size > 0 || result?.next });
  update(q, true);
  return {
    update,
    keys: {
      j: [() => table.move(1), "Next row"],
      k: [() => table.move(-1), "Previous row"],
      x: [() => toggle(table.chosen), "Select for a restore"],
      f: [() => prefixInput.focus(), "Filter by prefix"],
      Enter: [() => pick(table.chosen), "Show the difference"],
      y: [() => copyLink("changes", { ...q, ...boundsWith(1, q.to || result?.to.revision) }), "Copy a permanent link"],
      Escape: [() => set({ key: null })],
    },
  };
}
