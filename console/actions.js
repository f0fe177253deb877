// SPDX-License-Identifier: Apache-2.0
// The writes that several pages offer. Each change of keys comes with an Undo.

import { asOf, get, keyPath, lazy, optional, post, previous, put, request } from "./api.js";
import { ESCAPE_HINT, escaped, plain, toBytes, unescaped } from "./bytes.js";
import { consent } from "./consent.js";
import { diff } from "./diff.js";
import { download, h } from "./dom.js";
import { draftOf } from "./drafts.js";
import { editor } from "./editor.js";
import { count, labelOf, num, selectionName, userOf } from "./format.js";
import { DECODE, decodeError, maskable, textOf } from "./objects.js";
import { accepting, basisOf, effectList, kubectlTools, LEGEND, PLAN_QUERY, planPreview } from "./plan.js";
import { momentName, originsOf, readKey, resolve } from "./revisions.js";
import { go, href, keyQuery } from "./router.js";
import { mayWrite, me, server, where } from "./session.js";
import { ask, button, choice, code, field, select, toast } from "./ui.js";

export const ifMatch = version => (version ? { "If-Match": `"${version}"` } : { "If-None-Match": "*" });

export async function copy(text, message = "Copied.") {
  try {
    await navigator.clipboard.writeText(text);
    toast(message);
    return true;
  } catch {
    toast(`The browser blocked the clipboard. Copy this instead: ${text}`);
    return false;
  }
}

export const copyButton = (text, what) =>
  button(
    "Copy",
    async ({ target }) => {
      // A dialog would hide the toast.
      if (await copy(text)) target.textContent = "Copied";
    },
    "link.copy",
    { "aria-label": `Copy ${what}` },
  );

export const copyLink = (page, q) =>
  copy(location.href.replace(/#.*/s, "") + href(page, q), "Link copied. It works as long as this moment is kept.");

export const announceChange = () => dispatchEvent(new Event("t4-changed"));
export const skippedNote = plan =>
  (plan.skipped ? ` Skipped: ${count(plan.skipped, "key")} whose lease is not available.` : "") +
  (plan.missing ? ` This is only a part: ${count(plan.missing, "object")} cannot come back with it.` : "");
export const writtenAs = ({ steps, transactions: n = steps?.length, revision }) =>
  steps ? `in ${num(n)} transactions up to revision ${revision}` : `as revision ${revision}`;

// A `target` is {keys}, or has any of {prefix, object, namespace}. An empty one means all keys.
const scopeOf = ({ keys, prefix, object, namespace }) => [
  (object || namespace) && [" of ", h("b", {}, selectionName({ object, namespace }))],
  prefix ? [" under ", code(prefix)] : keys?.length === 1 && [" (", code(keys[0]), ")"],
];
export const planOf = (path, body, dryRun) =>
  post(path, body, dryRun ? { ...PLAN_QUERY, dry_run: true } : { limit: 1, preview: 0 });

function report(verb, plan, target) {
  if (!plan.revision)
    return toast(["Nothing was written, because no key", scopeOf(target), " would change.", skippedNote(plan)]);
  const deletes = plan.deletes ? `, which deleted ${num(plan.deletes)}` : "";
  const what = plan.whole ? "the whole database" : count(plan.count, "key");
  offerUndo(
    [
      `${plan.missing ? "Wrote" : verb} ${what}`,
      scopeOf(target),
      ` in ${where()} ${writtenAs(plan)}${deletes}.`,
      skippedNote(plan),
    ],
    target,
    plan.revision,
    plan,
  );
}

// Neither request overwrites a later write. The restore is tried if the server refuses the undo.
async function undo(target, revision, { steps, dependents, target_revision: start } = {}) {
  const goBack = to => planOf("/keys:restore", { ...target, to_rev: to, if_rev: revision });
  function fallBack(e) {
    if (![400, 409, 500].includes(e.status) || !(target.keys || target.prefix || target.namespace || target.object))
      throw e;
    return goBack(steps ? start : previous(revision));
  }
  const changes = steps ? { revisions: steps } : { revision };
  const plan = await planOf("/undo", { ...(!dependents && target), ...changes }).catch(fallBack);
  report("Undone: restored", plan, target);
}

export function offerUndo(message, target, revision, plan) {
  announceChange();
  toast(
    message,
    button("Undo", () => undo(target, revision, plan), "link"),
  );
}

function effectsOf(plan, target) {
  const effects = [
    plan.writes && `writes ${count(plan.writes, "value")}`,
    plan.deletes && `deletes ${count(plan.deletes, "key")}`,
  ];
  return [
    "In ",
    h("b", {}, where()),
    `, this ${effects.filter(Boolean).join(", and ") || "changes no key"}`,
    scopeOf(target),
    plan.deletes > 0 && " that did not exist then",
    `. The current values stay in the history.${skippedNote(plan)}`,
  ];
}

// What consent() needs of a restore or an undo: `plan` is the dry run of `body` at `path`.
export function planned({ path, body, plan, target, verb, text = effectsOf(plan, target), controls }) {
  const { prefix, object, namespace, ...unscoped } = body;
  const source = path === "/undo" ? unscoped : { to_rev: plan.source_revision };
  const reread = (key, query) => post(path, { ...source, keys: [key] }, { ...query, dry_run: true });
  const write = async () =>
    report(verb, await planOf(path, { ...body, if_rev: plan.target_revision, ...accepting(plan) }), target);
  return {
    body: [
      h("p", {}, text),
      controls,
      !plan.whole && plan.items.length > 0 && planPreview(plan, reread),
      kubectlTools(plan, (more, query) => post(path, { ...body, ...more }, query)),
    ],
    warning: plan.whole && "This restores the whole database.",
    write: (plan.count > 0 || plan.whole) && write,
  };
}

export function restore(target, moment) {
  const path = "/keys:restore";
  const request = { ...target, to_rev: moment.revision };
  let mode = "all";
  async function preview(refresh) {
    const all = await planOf(path, request, true);
    const deleted = all.count > 1 && (await optional(planOf(path, { ...request, deleted_only: true }, true)));
    const hasChoice = deleted?.count > 0 && deleted.count < all.count;
    const modes = hasChoice && [
      ["all", `All ${count(all.count, "key")}`],
      ["deleted", `Only the ${count(deleted.count, "deleted key")}`],
    ];
    function choose(chosen) {
      mode = chosen;
      refresh();
    }
    // The user's choice must not widen by itself.
    const onlyDeleted = mode === "deleted";
    const body = { ...request, deleted_only: onlyDeleted };
    const plan = onlyDeleted ? deleted || (await planOf(path, body, true)) : all;
    const controls = modes && choice("Keys to restore", modes, mode, choose);
    return {
      ...planned({ path, body, plan, target, verb: "Restored", controls }),
      action: plan.deletes > 0 && !plan.writes ? `Delete ${count(plan.deletes, "key")}` : "Restore",
    };
  }
  const what = target.keys?.length === 1 ? "this key" : "keys";
  return consent({ heading: `Restore ${what} to ${momentName(moment)}?`, action: "Restore", preview });
}

// Without a moment, the server goes back to before the deletion began.
function bringBack(object) {
  const path = "/keys:restore";
  const { kind, group, namespace, name } = object;
  const target = object.is_namespace
    ? { namespace: name }
    : { object: `${kind}${group ? `.${group}` : ""}/${name}`, namespace };
  async function preview() {
    const plan = await planOf(path, target, true);
    const moment = (await optional(resolve(plan.source_revision))) ?? { revision: plan.source_revision };
    const text = [
      `It comes back as it was at ${momentName(moment)}, before its deletion began. This writes ${count(plan.count, "object")} to `,
      h("b", {}, where()),
      `.${skippedNote(plan)}`,
    ];
    return {
      ...planned({ path, body: target, plan, target, verb: "Brought back", text: plan.count ? text : undefined }),
      // With `to_rev` it would be another request, which leaves out the dependents and reverts living objects.
      basis: [plan.source_revision, plan.count, plan.items.map(c => c.key)],
    };
  }
  return consent({ heading: `Bring back ${labelOf(object)}?`, action: "Bring back", preview });
}

export const bringBackButton = ({ key, object }, kind) =>
  object &&
  mayWrite(key) &&
  button("Bring back", () => bringBack(object), kind, { "aria-label": `Bring back ${labelOf(object)}` });

// The file has the value's exact bytes. A past version gets its revision in front of its name.
export const downloadButton = (item, moment) =>
  button("Download", async () => {
    const { key, value, mod_revision } = "value" in item ? item : await get(keyPath(item.key), asOf(moment));
    download(`${moment ? `r${mod_revision}-` : ""}${plain(key.split("/").findLast(Boolean) ?? "value")}`, [
      toBytes(value),
    ]);
  });

// Without a moment, the branch starts from the present.
export async function createBranch(moment) {
  const from = server.branch ?? (await get("/branches")).self.name;
  const suggestion = moment && `at-${momentName(moment).toLowerCase().replace(/[:,]/g, "").replaceAll(" ", "-")}`;
  ask({
    heading: moment ? `Branch from ${momentName(moment)}` : "New branch",
    text: `The branch starts with all keys ${moment ? `of revision ${moment.revision}` : "as they are now"}. This does not change ${from}.`,
    fields: [
      field("Name", "name", suggestion, { required: true }),
      select("Inherited leases", "leases", [
        ["keep", "Keep them until a client renews them"],
        ["run", "Let them run out"],
        ["drop", "Drop them with their keys"],
      ]),
    ],
    action: "Create branch",
    advice: { "invalid-request": "A name has up to 63 letters, digits, dots, underscores and hyphens." },
    async submit({ name, leases }) {
      const source = moment?.id ? { checkpoint: moment.id } : { rev: moment?.revision };
      const branch = await post("/branches", { name, leases, from, ...source });
      toast(`Created ${branch.name}.`);
      announceChange();
      const { openBranch } = await lazy("./switcher.js");
      // If the server does not serve it to us, the page of branches says how to start it.
      if (!moment || (await optional(openBranch(branch.name, "#/keys"))) === null) go("branches", { b: branch.name });
    },
  });
}

export const branchButton = (moment, kind, text = "Branch from here") =>
  me.admin && button(text, () => createBranch(moment), kind);

// Says who has written the key since the user saw it at revision `seen`.
async function interference(key, now, seen) {
  if (now?.mod_revision === seen) return "";
  if (!now) return "Somebody has deleted this key in the meantime.";
  const [origin] = await originsOf({ key }, [now.mod_revision]);
  return `${origin?.user ? userOf(origin) : "Somebody"} has changed this key in the meantime.`;
}

// Replaces a key's value or, without `value`, deletes it. check(stored) may return a warning.
export function changeKey({ key, value, seen, check, done }) {
  const deletes = value === undefined;
  const send = (now, options) =>
    request(deletes ? "DELETE" : "PUT", keyPath(key), {
      body: deletes ? undefined : new Blob([toBytes(value)]),
      headers: options.headers,
      query: { keep_lease: !deletes && Boolean(now?.lease), ...options.query },
    });

  async function write(now) {
    const { revision } = await send(now, { headers: ifMatch(now?.mod_revision) });
    done?.();
    const message = deletes ? ["Deleted ", code(key), ` in ${where()}.`] : `Saved as revision ${revision}.`;
    offerUndo(message, { keys: [key] }, revision);
  }

  async function preview() {
    const read = query => readKey(key, null, null, deletes && { ...DECODE, ...query });
    const now = await read();
    const warning = await interference(key, now, seen);
    if (deletes && !now) return { warning };
    const { failure, effects } = await send(now, { query: { dry_run: true } });
    if (failure) return { warning: `A trigger does not let this through: ${plain(failure)}` };
    const own = effects.find(e => e.key === key) ?? { value };
    const others = effects.filter(e => e !== own);
    const compare = item => (item && textOf(item) === undefined && decodeError(item)) || diff(textOf(item), own.value);
    return {
      body: [
        h("p", {}, code(key), " in ", h("b", {}, where()), ". ", !deletes && h("span.minor", {}, LEGEND)),
        own.value !== value && h("p", {}, h("b", {}, "A trigger changes what is stored.")),
        now ? maskable(now, read, compare) : compare(now),
        others.length > 0 && [h("h3", {}, `Triggers also write ${count(others.length, "key")}`), effectList(others)],
      ],
      warning: [warning, check?.(now)].filter(Boolean).join(" "),
      action: deletes ? "Delete key" : warning ? "Overwrite with mine" : check?.(now) ? "Save anyway" : "Save value",
      basis: await basisOf(others),
      write: () => write(now),
    };
  }
  return consent({ heading: deletes ? "Delete this key?" : "Save this value?", action: "Save value", preview });
}

export function createKey(prefix = "") {
  const draft = draftOf("the new key", () => createKey(prefix));
  const typed = draft.get() ?? { name: escaped(prefix), value: "" };
  const name = field("Key", "name", typed.name, { required: true, oninput: onchange });
  const value = editor({ value: typed.value, label: "Value", onchange, onsave: () => value.area.form.requestSubmit() });
  function onchange() {
    if (value.text()) draft.keep({ name: name.lastChild.value, value: value.text() }, value.area);
    else draft.drop();
  }
  ask({
    heading: "New key",
    fields: [
      name,
      h("p.minor", {}, ESCAPE_HINT.replace("Write", "In the key's name, write")),
      h("div.field", {}, h("span", { "aria-hidden": "true" }, "Value"), value.el),
    ],
    action: "Create key",
    cancel: draft.discard,
    async submit(form) {
      const key = unescaped(form.name);
      const { revision } = await put(keyPath(key), new Blob([toBytes(value.text())]), ifMatch(null));
      draft.drop();
      go("keys", keyQuery(key));
      offerUndo("Created.", { keys: [key] }, revision);
    },
  });
}
