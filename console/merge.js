// SPDX-License-Identifier: Apache-2.0
// Shows what merging a branch would write, and lets the user decide each conflict.

import { offerUndo, skippedNote, writtenAs } from "./actions.js";
import { get, post } from "./api.js";
import { diff } from "./diff.js";
import { fill, h } from "./dom.js";
import { author, count, when } from "./format.js";
import { changeBody, plannedBody } from "./objects.js";
import { accepting, kubectlTools, PLAN_QUERY, plannedItem, reviewOf } from "./plan.js";
import { server } from "./session.js";
import { button, choice, field, follow, load, setChoice, toast } from "./ui.js";

function changeItem(c, branch, decision, reread) {
  const side = (name, note, body) => h("div", {}, h("h3", {}, `In ${name}`), h("p.minor", {}, note), body);
  const since = "since the fork or the last merge";
  function conflict(v) {
    const isStored = (v.base ?? v.source ?? v.target) !== undefined && !v.masked;
    // Without a base, or if one side has deleted the object, only the result can be compared.
    if (!isStored && !(v.source_fields && v.target_fields))
      return [h("p.minor", {}, `Taking the value from ${branch.name} does this:`), plannedBody(v)];
    const body = name => (isStored ? diff(v.base, v[name]) : changeBody(v, undefined, undefined, v[`${name}_fields`]));
    return h(
      "div.two",
      {},
      side(branch.from, c.via ? `by ${author(c)}, ${when(c.time)}` : since, body("target")),
      side(branch.name, since, body("source")),
    );
  }
  const question = decision && h("div", {}, "Keep the value from ", decision);
  return plannedItem(c, reread, c.conflict ? conflict : plannedBody, question);
}

// What the user has chosen for each branch: its filters, and a side for each conflict as it was shown.
const reviews = new Map();
function choicesFor({ name, created }) {
  const id = `${created} ${name}`;
  if (!reviews.has(id)) reviews.set(id, { selection: {}, sides: new Map() });
  return reviews.get(id);
}

// A conflict has the key's revision on each side, so this also changes with a value that is cut or hidden.
const versionOf = c => JSON.stringify(c);
// Writes to other keys of the target do not change what a merge would do.
const contentOf = plan => JSON.stringify({ ...plan, target_revision: null });

function review(plan, branch, { merge, reread, print, sides: chosen }) {
  if (!plan.items.length) return h("p", {}, "There is nothing to merge.", skippedNote(plan));
  const sides = [
    ["keep_target", branch.from],
    ["take_source", branch.name],
  ];
  const conflicts = plan.items.filter(c => c.conflict);
  function decide(c, side) {
    chosen.set(versionOf(c), side);
    showProgress();
  }
  const decisionFor = c => choice("Keep the value from", sides, chosen.get(versionOf(c)), side => decide(c, side));
  const decisions = new Map(conflicts.map(c => [c.key, decisionFor(c)]));
  const keysFor = side =>
    [...decisions].filter(([, el]) => el.querySelector(":checked")?.value === side).map(([key]) => key);
  const progress = h("span.minor");
  let strategy; // for conflicts that the list does not show
  // The revisions make the server merge exactly what the user has reviewed.
  const request = () => ({
    keep_target: keysFor("keep_target"),
    take_source: keysFor("take_source"),
    strategy,
    rev: plan.source_revision,
    if_rev: plan.target_revision,
    ...accepting(plan),
  });
  const warnings = h("form", {}, reviewOf(plan));
  const mergeButton = button(
    `Merge into ${branch.from}`,
    () => warnings.reportValidity() && merge(request()),
    "primary",
  );

  function showProgress() {
    const open = strategy ? 0 : plan.conflicts - conflicts.length + keysFor(undefined).length;
    mergeButton.disabled = open > 0;
    fill(progress, open > 0 && `${count(open, "conflict")} to decide`);
  }

  function decideAll(side) {
    strategy = side;
    for (const el of decisions.values()) setChoice(el, side);
    for (const c of conflicts) chosen.set(versionOf(c), side);
    showProgress();
  }

  showProgress();
  return [
    h(
      "p",
      {},
      !plan.complete && `The list shows only ${count(plan.items.length, "key")}, but the merge includes all changes.`,
      skippedNote(plan),
    ),
    plan.conflicts > 0 &&
      h(
        "div",
        {},
        h("b.bad", {}, count(plan.conflicts, "key")),
        ` also changed in ${branch.from}. Decide each one, or keep all from `,
        choice("Keep all from", sides, null, decideAll),
      ),
    warnings,
    kubectlTools(plan, (body, query) => print({ ...request(), ...body }, query)),
    h("p.actions.sticky", {}, mergeButton, progress),
    [...conflicts, ...plan.items.filter(c => !c.conflict)].map(c =>
      changeItem(c, branch, decisions.get(c.key), reread),
    ),
  ];
}

export function mergeView(branch, path, signal) {
  const { selection, sides } = choicesFor(branch);
  const [top, result] = [h("div"), h("div")];
  let shown; // the plan on the screen
  const send = (body, query) => post(`${path}:merge`, { ...selection, ...body }, query);
  async function merge(body) {
    // After a refusal the user needs a fresh comparison too.
    const done = await send(body, { limit: 1, preview: 0 }).finally(compare);
    if (!done.revision) return toast(`The merge changed no keys.${skippedNote(done)}`);
    const message = `Merged ${count(done.count, "key")} into ${branch.from} ${writtenAs(done)}.${skippedNote(done)}`;
    // Undo acts on this server's own branch.
    if (branch.from === server.branch) offerUndo(message, {}, done.revision, done);
    else toast(message);
  }
  function onchange({ target }) {
    selection[target.name] = target.value.trim() || undefined;
    fill(result);
    compare();
  }
  const filter = (label, name, placeholder) => field(label, name, selection[name], { onchange, placeholder });
  const filters = h(
    "div.two",
    {},
    filter("Only this namespace", "namespace"),
    filter("Only this kind or object", "object", "deployment/web"),
  );
  // Only the branch knows where it keeps its data.
  const isOutside = branch.state === "outside";
  const lacksStore = () => isOutside && !selection.from_store;
  const read = () => !lacksStore() && get(`${path}/diff`, { ...PLAN_QUERY, ...selection }, signal);
  function show(plan) {
    shown = plan;
    if (!plan) return h("p.none", {}, "Enter the URL that the Branches page of the branch's own console shows.");
    const { from_store } = selection;
    const reread = (key, query) => get(`${path}/diff`, { ...query, from_store, key, rev: plan.source_revision });
    if ((plan.kinds || selection.namespace || selection.object) && !top.firstChild) fill(top, filters);
    return review(plan, branch, { merge, reread, print: send, sides });
  }
  function compare() {
    shown = null;
    return load(result, read, show);
  }
  // A review never changes under the user's eyes, or a click could merge what nobody has seen.
  follow(result, compare, {
    every: 5000,
    hasChanged: async () => Boolean(shown) && contentOf(await read()) !== contentOf(shown),
    isHeld: () => shown?.items.length > 0,
  });
  addEventListener("t4-changed", () => result.isConnected && compare(), { signal });
  compare();
  return h(
    "div",
    {},
    h("h2", {}, "What a merge would write"),
    isOutside && filter("URL of the branch's store", "from_store"),
    top,
    result,
  );
}
