// SPDX-License-Identifier: Apache-2.0
// One key: its value, its history and its editor.

import { branchButton, bringBackButton, changeKey, copy, downloadButton, restore } from "./actions.js";
import { get, keyPath, optional, previous } from "./api.js";
import { escaped, plain } from "./bytes.js";
import { diff } from "./diff.js";
import { $, fill, h } from "./dom.js";
import { draftOf } from "./drafts.js";
import { editor } from "./editor.js";
import { ago, author, bytes, num, timeTag } from "./format.js";
import { changeBody, DECODE, decodeError, fieldsText, maskable, objectTitle, textOf } from "./objects.js";
import { originsOf, readKey, resolve, routineNote } from "./revisions.js";
import { go, href, keyQuery, set } from "./router.js";
import { mayWrite, prefixAround } from "./session.js";
import { button, empty, facts, follow, keyTitle, link, live, load, toolbar } from "./ui.js";
import { kindOf, showValue, showYaml } from "./value.js";

const HISTORY_PAGE = 100;

// The revision of the present value, or undefined. This spares the views from reading a large value again and again.
const revisionOf = async (key, signal) => (await readKey(key, null, signal, { keys_only: true }))?.mod_revision;

// Reads a key at two revisions, and its changed fields if both values are objects.
export async function readChange(key, from, to, signal, more) {
  const query = { ...DECODE, ...more };
  const [before, after] = await Promise.all([
    from && readKey(key, from, signal, query),
    readKey(key, to, signal, query),
  ]);
  const areDecoded = [before, after].every(item => item?.decoded && !("value" in item));
  const page = areDecoded && (await optional(get("/diff", { key, from, to, ...query }, signal)));
  const { fields, fields_omitted } = page?.items?.[0] ?? {};
  const { object } = after ?? before ?? {};
  const masked = before?.masked || after?.masked;
  const reread = secrets => readChange(key, from, to, signal, secrets);
  return { before, after, object, fields, fields_omitted, masked, reread };
}

export const showChange = change =>
  maskable(change, change.reread, c => {
    const damaged = [c.before, c.after].find(item => item && textOf(item) === undefined);
    return decodeError(damaged) || (c.fields ? changeBody(c) : diff(textOf(c.before), textOf(c.after)));
  });

const showItem = item => [
  decodeError(item),
  "value" in item ? showValue(item.value) : item.decoded && showYaml(textOf(item)),
];

const originOf = async ({ key, object, mod_revision }, signal) =>
  (await originsOf({ key, decode: Boolean(object) }, [mod_revision], signal))[0];
const restoreButton = (key, moment, text = "Restore this value") =>
  mayWrite(key) && button(text, () => restore({ keys: [key] }, moment), "primary");

// The details arrive later, because the log may be in a slow or unreachable bucket.
function details(item, q, signal) {
  const kind = "value" in item && `, ${kindOf(item.value)}`;
  const show = ({ origin, age, lease }) =>
    facts(
      ["Revision", item.mod_revision],
      ["Version", num(item.version)],
      ["Size", bytes(item.size), kind],
      item.lease && ["Lease", item.lease, lease && `, ${lease.left} s left`],
      origin && ["Written", timeTag(origin.time), `, ${age}`],
      origin?.via && ["By", author(origin)],
    );
  let origin;
  async function read() {
    const lease = item.lease && !q.at && (await optional(get(`/leases/${item.lease}`, {}, signal)));
    origin ??= await originOf(item, signal);
    return { origin, age: origin && ago(origin.time), lease };
  }
  const el = h("div", {}, show({}));
  live(el, read, show, { every: item.lease ? 2000 : 10000 });
  return el;
}

function valueTab(item, q, signal) {
  const { key, mod_revision: seen } = item;
  const actions = q.at
    ? [
        link("Compare with now", "changes", { from: q.at, prefix: q.prefix, key }, "button"),
        mayWrite(key) && button("Restore this value", async () => restore({ keys: [key] }, await resolve(q.at))),
      ]
    : mayWrite(key) && [
        !item.object && link("Edit", "keys", { ...q, tab: "edit" }, "button"),
        button("Delete", () => changeKey({ key, seen })),
      ];
  const reread = async secrets => (await readKey(item.key, q.at, signal, { ...DECODE, ...secrets })) ?? item;
  const [value, about] = [maskable(item, reread, showItem), details(item, q, signal)];
  // The facts of a long value come first.
  return [
    objectTitle(item.object),
    toolbar(actions, downloadButton(item, q.at)),
    item.object || item.size > 2000 ? [about, value] : [value, about],
  ];
}

// Shows what version `v` changed. Its values are read only when the user opens it.
function versionItem(v, isNewest, q, signal) {
  const before = { revision: previous(v.revision) };
  const prefix = prefixAround(q.key);
  const body = h("div");
  const wayBack = older =>
    (isNewest && bringBackButton(older, "primary")) || restoreButton(q.key, before, "Restore the deleted value");
  const show = change => {
    const { after, before: older } = change;
    const parts = [
      toolbar(
        after ? !isNewest && restoreButton(q.key, v) : older && wayBack(older),
        (after ?? older) && downloadButton(after ?? older, after ? v.revision : before.revision),
        prefix !== undefined &&
          link("The whole change", "changes", { from: before.revision, to: v.revision, prefix }, "button"),
        link("All keys at this time", "keys", { ...q, at: v.revision, tab: null, v: null }, "button"),
        branchButton(v),
      ),
      older || v.version === "1"
        ? showChange(change)
        : [
            h("p.note", {}, "The previous value is not available."),
            after && maskable(after, async secrets => (await change.reread(secrets)).after, showItem),
          ],
    ];
    return change.fields ? parts.reverse() : parts; // a text can be long
  };
  const since = from => readChange(q.key, from, v.revision, signal);
  // The kept history may begin with this version.
  const read = async () => (v.version !== "1" && (await optional(since(before.revision)))) || since(null);
  const verb = v.op === "delete" ? "Deleted" : v.version === "1" ? "Created" : "Changed";
  return h(
    `li.${v.op}`,
    {},
    h(
      "details",
      {
        open: q.v ? q.v === v.revision : isNewest,
        name: "version",
        async ontoggle({ target }) {
          if (target.open) await load(body, read, show, 3);
          if (target.open && !isNewest) target.scrollIntoView({ block: "nearest" });
        },
      },
      h(
        "summary",
        {},
        timeTag(v.time),
        h("span", {}, h("b", {}, verb), v.via && ` by ${author(v)}`, h("code.minor.second", {}, fieldsText(v))),
        h("small", {}, v.revision),
      ),
      body,
    ),
  );
}

const readHistory = (key, query, signal) =>
  get(keyPath(key, "history"), { limit: HISTORY_PAGE, preview: 0, ...query }, signal);

function historyTab(el, q, signal) {
  let newest = null;
  async function read() {
    const page = await readHistory(q.key, DECODE, signal);
    newest = page.items[0]?.revision;
    return page;
  }
  // Only the log has the revision of a deletion.
  const hasChanged = async () =>
    newest !==
    ((await revisionOf(q.key, signal)) ?? (await readHistory(q.key, { limit: 1 }, signal)).items[0]?.revision);
  const reload = () => load(el, read, page => versionList(page, q, signal, true));
  follow(el, reload, { hasChanged, isHeld: () => $("li + li [open], .older ol", el) });
  reload();
}

function versionList({ items, next }, q, signal, isFirst) {
  if (!items.length) return empty("No history", "The kept history has no write to this key.");
  const older = h("div.older");
  const readOlder = () => readHistory(q.key, { token: next, ...DECODE }, signal);
  const isShown = (v, i) => q.routine || !v.routine || i === 0 || v.revision === q.v;
  const showOlder = () => load(older, readOlder, page => versionList(page, q, signal));
  return [
    isFirst && objectTitle(items[0].object),
    h("p.note", {}, routineNote({ routine: items.length - items.filter(isShown).length }, q.routine)),
    h(
      "ol.versions",
      {},
      items.map((v, i) => isShown(v, i) && versionItem(v, isFirst && i === 0, q, signal)),
    ),
    next && fill(older, toolbar(button("Show older versions", showOlder))),
  ];
}

function jsonComplaint(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (e) {
    return `This is not valid JSON: ${e.message}`;
  }
}

// A number or a word may be JSON only by chance, so they count only under a name that says so.
const holdsJson = item =>
  item && (item.key.endsWith(".json") || /^\s*[[{]/.test(item.value)) && !jsonComplaint(item.value);

const keyDraft = key => draftOf(`the key ${escaped(key)}`, () => go("keys", keyQuery(key, { tab: "edit" })));

// A draft remembers the revision that it started from, so Save still notices other writes.
function editTab(item, q, signal) {
  const { key } = q;
  const draft = keyDraft(key);
  const { seen, value } = draft.get() ?? { seen: item.mod_revision, value: item.value };
  const wantsJson = key.endsWith(".json") || holdsJson(item);
  const hint = h("p.note");
  const news = h("p.bad", { role: "status" });
  const saveButton = button("Save", save, "primary");
  const field = editor({ value, label: "Value", onchange, onsave: () => saveButton.click() });

  function onchange() {
    if (field.text() === item?.value) draft.drop();
    else draft.keep({ seen, value: field.text() }, field.area);
    fill(
      hint,
      draft.get() && h("b", {}, "Unsaved changes. "),
      plain((wantsJson && jsonComplaint(field.text())) || "Ctrl+Enter saves, after a preview."),
    );
  }

  function cancel() {
    draft.discard();
    set({ tab: null });
  }

  function save() {
    const value = field.text();
    const check = stored =>
      holdsJson(stored) && jsonComplaint(value) && "This replaces valid JSON with invalid JSON, so programs may fail.";
    function done() {
      draft.drop();
      if (field.area.isConnected) set({ tab: null });
    }
    return changeKey({ key, value, seen, check, done });
  }

  const showNews = now =>
    now !== seen && `Somebody has ${now ? "changed" : "deleted"} this key since you began. Save shows the difference.`;
  live(news, () => revisionOf(key, signal), showNews, { lines: 0 });
  onchange();
  queueMicrotask(() => field.area.focus());
  return [field.el, hint, news, toolbar(saveButton, button("Cancel", cancel))];
}

function editGate(item, q, signal) {
  const el = h("div");
  return fill(
    el,
    empty(
      "This object belongs to another program",
      "The editor shows its stored bytes with any secrets, and that program does not check what you save.",
      button("Edit the stored bytes", () => fill(el, editTab(item, q, signal))),
    ),
  );
}

export function keyView(q, signal) {
  const tabs = ["Value", "History", ...(q.at || !mayWrite(q.key) ? [] : ["Edit"])];
  const tab = tabs.find(name => name.toLowerCase() === q.tab) ?? "Value";
  const isDrafted = Boolean(keyDraft(q.key).get());
  const tabLink = name =>
    h(
      "a",
      {
        href: href("keys", { ...q, tab: name !== "Value" && name.toLowerCase() }),
        "aria-current": name === tab && "true",
      },
      name,
      name === "Edit" && name !== tab && isDrafted && " (not saved)",
    );
  const body = h("div.body");
  let shown = null; // the response, unless an editor looks after it
  function show(item) {
    const edits = tab === "Edit" && (item || isDrafted);
    shown = !edits && { item };
    if (edits) return (item?.object && !isDrafted ? editGate : editTab)(item, q, signal);
    if (item) return valueTab(item, q, signal);
    return empty(
      q.at ? "This key did not exist then" : "This key does not exist",
      "If it was deleted, you can restore it from its history.",
    );
  }
  const reload = () => load(body, () => readKey(q.key, q.at, signal, tab === "Value" && DECODE), show);
  async function hasChanged() {
    await loading;
    return shown && !q.at && (await revisionOf(q.key, signal)) !== shown.item?.mod_revision;
  }
  const loading = tab === "History" ? historyTab(body, q, signal) : reload();
  if (tab !== "History") follow(body, reload, { hasChanged });
  return [
    h("header", {}, link("‹ Keys", "keys", { ...q, key: null, tab: null }, "back"), keyTitle(q.key)),
    h(
      "nav.tabs",
      { "aria-label": "This key" },
      tabs.map(tabLink),
      button("Copy name", () => copy(escaped(q.key)), "link"),
    ),
    body,
  ];
}
