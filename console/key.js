// SPDX-License-Identifier: Apache-2.0
// One key: its value, its history and its editor.

import {
  branchButton,
  bringBackButton,
  copy,
  deleteKey,
  downloadButton,
  ESCAPE_HINT,
  ifMatch,
  offerUndo,
  restore,
} from "./actions.js";
import { asOf, get, keyPath, optional, previous, request } from "./api.js";
import { escaped, escapedLines, plain, plainLines, unescaped } from "./bytes.js";
import { diff } from "./diff.js";
import { $, fill, h } from "./dom.js";
import { draftOf } from "./drafts.js";
import { ago, author, bytes, num, timeTag, userOf } from "./format.js";
import { changeBody, DECODE, decodeError, fieldsText, maskable, objectTitle, textOf } from "./objects.js";
import { originsOf, resolve, routineNote } from "./revisions.js";
import { go, href, keyQuery, set } from "./router.js";
import { mayWrite, prefixAround } from "./session.js";
import { ask, button, empty, errorBox, facts, keyTitle, link, load, toolbar } from "./ui.js";
import { kindOf, showValue, showYaml } from "./value.js";

const HISTORY_PAGE = 100;

// Returns null if the key does not exist at that moment.
const readKey = (key, moment, signal, query) =>
  get(keyPath(key), { ...asOf(moment), ...query }, signal).catch(e => (e.status === 404 ? null : Promise.reject(e)));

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
  const show = ([origin, lease]) =>
    facts(
      ["Revision", item.mod_revision],
      ["Version", num(item.version)],
      ["Size", bytes(item.size), "value" in item && `, ${kindOf(item.value)}`],
      item.lease && ["Lease", item.lease, lease && `, ${lease.left} s left`],
      origin && ["Written", timeTag(origin.time), `, ${ago(origin.time)}`],
      origin?.via && ["By", author(origin)],
    );
  const el = h("div", {}, show([]));
  load(
    el,
    () =>
      Promise.all([originOf(item, signal), item.lease && !q.at && optional(get(`/leases/${item.lease}`, {}, signal))]),
    show,
  );
  return el;
}

function valueTab(item, q, signal) {
  const actions = q.at
    ? [
        mayWrite(item.key) &&
          button("Restore this value", async () => restore({ keys: [item.key] }, await resolve(q.at)), "primary"),
        link("Compare with now", "changes", { from: q.at, prefix: q.prefix, key: item.key }, "button"),
      ]
    : mayWrite(item.key) && [
        !item.object && link("Edit", "keys", { ...q, tab: "edit" }, "button"),
        button("Delete", () => deleteKey(item)),
      ];
  const reread = async secrets => (await readKey(item.key, q.at, signal, { ...DECODE, ...secrets })) ?? item;
  const [value, about] = [maskable(item, reread, showItem), details(item, q, signal)];
  // An object is long, so its facts come first.
  return [
    objectTitle(item.object),
    toolbar(actions, downloadButton(item, q.at)),
    item.object ? [about, value] : [value, about],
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
        ontoggle: e =>
          e.target.open && load(body, read, show, 3).then(() => e.target.scrollIntoView({ block: "nearest" })),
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

function historyTab(el, q, signal, token) {
  const older = h("div");
  const read = () => get(keyPath(q.key, "history"), { limit: HISTORY_PAGE, preview: 0, token, ...DECODE }, signal);
  const isShown = (v, i) => q.routine || !v.routine || i === 0 || v.revision === q.v;
  const note = items => routineNote({ routine: items.length - items.filter(isShown).length }, q.routine);
  return load(el, read, ({ items, next }) =>
    items.length
      ? [
          !token && objectTitle(items[0].object),
          h("p.note", {}, note(items)),
          h(
            "ol.versions",
            {},
            items.map((v, i) => isShown(v, i) && versionItem(v, !token && i === 0, q, signal)),
          ),
          next && fill(older, toolbar(button("Show older versions", () => historyTab(older, q, signal, next)))),
        ]
      : empty("No history", "The kept history has no write to this key."),
  );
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

// A draft remembers the version that it started from, so Save still notices other writes.
function editTab(stored, q) {
  const draft = keyDraft(q.key);
  const { item = stored, text } = draft.get() ?? {};
  // A textarea would silently change carriage returns and invalid UTF-8.
  const isEscaped = plainLines(item.value) !== item.value;
  const original = isEscaped ? escapedLines(item.value) : item.value;
  const wantsJson = item.key.endsWith(".json") || holdsJson(item);
  const value = () => (isEscaped ? unescaped(area.value) : area.value);
  let accepted = null; // invalid JSON that the user has confirmed
  const hint = h("p.note");
  const failure = h("div");
  const saveButton = button("Save", () => save(item), "primary");
  const area = h("textarea.edit", {
    value: text ?? original,
    spellcheck: "false",
    "aria-label": "Value",
    oninput,
    onkeydown: e => e.key === "Enter" && (e.ctrlKey || e.metaKey) && saveButton.click(),
  });

  function oninput() {
    if (area.value === original) draft.drop();
    else draft.keep({ item, text: area.value }, area);
    fill(
      hint,
      draft.get() && h("b", {}, "Unsaved changes. "),
      (wantsJson && jsonComplaint(value())) || `Ctrl+Enter saves. ${isEscaped ? ESCAPE_HINT : ""}`,
    );
  }

  function cancel() {
    draft.discard();
    set({ tab: null });
  }

  async function conflict(current) {
    const origin = current && (await originOf(current));
    const heading = `${origin?.user ? userOf(origin) : "Somebody"} ${current ? "changed" : "deleted"} this key while you were editing`;
    return [
      errorBox({ status: 412, title: heading, detail: "Nothing was saved. Below, − is their value and + is yours." }),
      diff(current?.value, value()),
      toolbar(
        button("Overwrite with mine", () => save(current), "primary"),
        button("Discard mine", cancel),
      ),
    ];
  }

  function save(base) {
    const complaint = holdsJson(base) && value() !== accepted && jsonComplaint(value());
    if (!complaint) return write(base);
    ask({
      heading: "Replace valid JSON with invalid JSON?",
      text: `${plain(complaint)}. Programs that read this key may fail.`,
      action: "Save anyway",
      danger: true,
      submit() {
        accepted = value();
        return write(base);
      },
    });
    $("dialog .actions [type=button]").focus(); // a second Enter must not save it
  }

  async function write(base) {
    try {
      const options = {
        body: { value: value() },
        headers: ifMatch(base?.mod_revision),
        query: { keep_lease: Boolean(base?.lease) },
      };
      const { revision } = await request("PUT", keyPath(item.key), options);
      draft.drop();
      if (area.isConnected) set({ tab: null });
      offerUndo(`Saved as revision ${revision}.`, { keys: [item.key] }, revision);
    } catch (e) {
      failure.className = e.status === 412 ? "conflict" : "";
      fill(failure, e.status === 412 ? await conflict(e.current) : errorBox(e));
    }
  }

  oninput();
  queueMicrotask(() => area.focus());
  return [area, hint, failure, toolbar(saveButton, button("Cancel", cancel))];
}

function editGate(item, q) {
  const el = h("div");
  return fill(
    el,
    empty(
      "This object belongs to another program",
      "The editor shows its stored bytes with any secrets, and that program does not check what you save.",
      button("Edit the stored bytes", () => fill(el, editTab(item, q))),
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
  const missing = () =>
    empty(
      q.at ? "This key did not exist then" : "This key does not exist",
      "If it was deleted, you can restore it from its history.",
    );
  const body = h("div.body");
  if (tab === "History") historyTab(body, q, signal);
  else
    load(
      body,
      () => readKey(q.key, q.at, signal, tab === "Value" && DECODE),
      item => {
        if (tab === "Edit" && (item || isDrafted)) return (item?.object && !isDrafted ? editGate : editTab)(item, q);
        return item ? valueTab(item, q, signal) : missing();
      },
    );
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
