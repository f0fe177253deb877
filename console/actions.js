// SPDX-License-Identifier: Apache-2.0
// The writes that several pages offer. Each change of keys comes with an Undo.

import { asOf, del, get, keyPath, optional, post, previous, put } from "./api.js";
import { escaped, plain, toBinary, unescaped } from "./bytes.js";
import { download, fill, h } from "./dom.js";
import { draftOf } from "./drafts.js";
import { count, labelOf, num, selectionName } from "./format.js";
import { accepting, kubectlTools, PLAN_QUERY, planPreview } from "./plan.js";
import { momentName, resolve } from "./revisions.js";
import { go, href, keyQuery } from "./router.js";
import { mayWrite, me, server, where } from "./session.js";
import { ask, button, choice, code, field, select, toast } from "./ui.js";

export const ESCAPE_HINT = "Write \\xNN for any byte, and \\\\ for a backslash.";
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
const previewOf = (plan, request) => [
  planPreview(plan, (key, query) =>
    post("/keys:restore", { keys: [key], to_rev: plan.source_revision }, { ...query, dry_run: true }),
  ),
  kubectlTools(plan, (body, query) => post("/keys:restore", { ...request, ...body }, query)),
];

export function report(verb, plan, target) {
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

export function effectsOf(plan, target) {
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

export async function restore(target, moment) {
  const send = (more, dryRun) => planOf("/keys:restore", { ...target, to_rev: moment.revision, ...more }, dryRun);
  const plans = { all: await send({}, true) };
  if (!plans.all.count) return report("Restored", plans.all, target);
  // An object can have warnings, so it always gets a preview.
  if (target.keys?.length === 1 && !plans.all.items[0]?.object) return report("Restored", await send(), target);
  plans.deleted = (plans.all.count > 1 && (await optional(send({ deleted_only: true }, true)))) || {};
  const preview = h("div", {}, previewOf(plans.all, { ...target, to_rev: moment.revision }));
  let mode = "all";
  const text = h("span", {}, effectsOf(plans.all, target));
  const modes = [
    ["all", `All ${count(plans.all.count, "key")}`],
    ["deleted", `Only the ${count(plans.deleted.count, "deleted key")}`],
  ];
  function choose(chosen) {
    mode = chosen;
    fill(text, effectsOf(plans[mode], target));
    fill(preview, previewOf(plans[mode], { ...target, to_rev: moment.revision, deleted_only: mode === "deleted" }));
  }
  ask({
    heading: `Restore keys to ${momentName(moment)}?`,
    text,
    fields: [
      plans.deleted.count > 0 &&
        plans.deleted.count < plans.all.count &&
        choice("Keys to restore", modes, mode, choose),
      preview,
    ],
    action: "Restore",
    submit: async () =>
      report(
        "Restored",
        await send({
          deleted_only: mode === "deleted",
          if_rev: plans[mode].target_revision,
          ...accepting(plans[mode]),
        }),
        target,
      ),
  });
}

// Without a moment, the server goes back to before the deletion began.
async function bringBack(object) {
  const { kind, group, namespace, name } = object;
  const target = object.is_namespace
    ? { namespace: name }
    : { object: `${kind}${group ? `.${group}` : ""}/${name}`, namespace };
  const plan = await planOf("/keys:restore", target, true);
  if (!plan.count) return report("Restored", plan, target);
  const moment = (await optional(resolve(plan.source_revision))) ?? { revision: plan.source_revision };
  ask({
    heading: `Bring back ${labelOf(object)}?`,
    text: [
      `It comes back as it was at ${momentName(moment)}, before its deletion began. This writes ${count(plan.count, "object")} to `,
      h("b", {}, where()),
      `.${skippedNote(plan)}`,
    ],
    fields: previewOf(plan, target),
    action: "Bring back",
    submit: async () =>
      report(
        "Brought back",
        await planOf("/keys:restore", { ...target, if_rev: plan.target_revision, ...accepting(plan) }),
        target,
      ),
  });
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
      Uint8Array.from(toBinary(value), c => c.charCodeAt(0)),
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
    async submit({ name, leases }) {
      const source = moment?.id ? { checkpoint: moment.id } : { rev: moment?.revision };
      const branch = await post("/branches", { name, leases, from, ...source });
      toast(`Created ${branch.name}.`);
      announceChange();
      const { openBranch } = await import("./switcher.js");
      // If the server does not serve it to us, the page of branches says how to start it.
      if (!moment || (await optional(openBranch(branch.name, "#/keys"))) === null) go("branches", { b: branch.name });
    },
  });
}

export const branchButton = (moment, kind, text = "Branch from here") =>
  me.admin && button(text, () => createBranch(moment), kind);

export async function deleteKey({ key, mod_revision }) {
  const { revision } = await del(keyPath(key), ifMatch(mod_revision));
  offerUndo(["Deleted ", code(key), ` in ${where()}.`], { keys: [key] }, revision);
}

export function createKey(prefix = "") {
  const draft = draftOf("the new key", () => createKey(prefix));
  const typed = draft.get() ?? { name: escaped(prefix) };
  function oninput({ target }) {
    const state = Object.fromEntries(new FormData(target.form));
    if (state.value) draft.keep(state, target);
    else draft.drop();
  }
  ask({
    heading: "New key",
    text: `A key can hold any bytes. ${ESCAPE_HINT}`,
    fields: [
      field("Key", "name", typed.name, { required: true, oninput }),
      field("Value", "value", typed.value, { rows: 6, oninput }),
    ],
    action: "Create key",
    cancel: draft.discard,
    async submit({ name, value }) {
      const key = unescaped(name);
      const { revision } = await put(keyPath(key), { value }, ifMatch(null));
      draft.drop();
      go("keys", keyQuery(key));
      offerUndo("Created.", { keys: [key] }, revision);
    },
  });
}
