// SPDX-License-Identifier: Apache-2.0
// What a merge or a restore would write: counts by kind, warnings, and each key.

import { escaped, plain } from "./bytes.js";
import { SIGN } from "./diff.js";
import { download, fill, h } from "./dom.js";
import { count, labelOf, num } from "./format.js";
import { DECODE, maskable, plannedBody } from "./objects.js";
import { button, code, describe, field } from "./ui.js";

export const PLAN_QUERY = { limit: 500, preview: 16384, ...DECODE };

const nameOf = ({ key, object }) => (object ? h("span", { title: escaped(key) }, labelOf(object)) : code(key));

// reread(key, query) returns the plan for one key.
export function plannedItem(c, reread, show = plannedBody, ...more) {
  const body = h("div");
  const open = async query => (await reread(c.key, { ...PLAN_QUERY, ...query })).items[0] ?? c;
  const isCut = c.truncated && (c.source ?? c.target) !== undefined;
  const ontoggle = () =>
    fill(body, isCut && h("p.bad", {}, "This compares only the first 16 KiB of the values."), maskable(c, open, show));
  return h(
    "details.change",
    { open: c.conflict, ontoggle },
    h("summary", {}, h("span.mark", {}, SIGN[c.type]), nameOf(c), c.conflict && h("b.bad", {}, "conflict")),
    body,
    more,
  );
}

function kindItem({ kind, prefix, created, updated, deleted }) {
  const parts = Object.entries({ back: created, changed: updated, deleted }).filter(([, n]) => n);
  const text = parts.map(([word, n]) => (word === "back" && parts.length === 1 ? num(n) : `${num(n)} ${word}`));
  return h("li", {}, kind ? plain(kind) : code(prefix), " ", h("b", {}, text.join(", ")));
}

// A form cannot be submitted until each danger is ticked. Then send accepting(plan) with the request.
export const reviewOf = ({ warnings, warnings_omitted: omitted = 0, dangers }) =>
  warnings &&
  h(
    "div.warnings",
    {},
    h(
      "h3",
      {},
      count(warnings.length + omitted, "warning"),
      omitted > 0 && `, of which ${num(omitted)} are not listed`,
    ),
    warnings.map(w =>
      h("p", {}, w.key && [h("b", {}, nameOf(w)), ": "], plain(w.text), w.danger && h("b.bad", {}, ` (${w.danger})`)),
    ),
    dangers?.map(name => tick(`Accept the danger ${name}`, { required: true })),
  );
export const accepting = plan => ({ accept: plan.dangers?.join() });

const tick = (text, more) => h("label.check", {}, h("input", { type: "checkbox", ...more }), ` ${text}`);

// send(body, query) repeats the plan's request with these additions.
export function kubectlTools(plan, send) {
  const secrets = tick("Include secrets");
  // Enter would submit the dialog, which writes to the original namespace.
  const onkeydown = e => e.key === "Enter" && e.preventDefault();
  const copy = field("Download copies for another namespace", "", "", { onkeydown });
  const notes = h("div", { "aria-live": "polite" });
  async function save(print, name) {
    const query = { dry_run: true, decode: true, show_secrets: secrets.firstChild.checked };
    try {
      const printed = await send({ print, into_namespace: copy.lastChild.value.trim() || undefined }, query);
      download(name, [printed.text]);
      fill(notes, reviewOf(printed));
    } catch (e) {
      fill(notes, h("p.bad", {}, e.status === 428 ? "These objects have secrets. Tick Include secrets." : describe(e)));
    }
  }
  return (
    plan.kinds &&
    h(
      "details.kubectl",
      {},
      h("summary", {}, "Use kubectl instead"),
      h("p.minor", {}, "The API server then checks and audits the change, and assigns new addresses."),
      copy,
      secrets,
      h(
        "p.tools",
        {},
        button("Download manifests", () => save("manifests", "objects.yaml")),
        button("Download commands", () => save("kubectl", "kubectl.sh")),
      ),
      notes,
    )
  );
}

export function planPreview(plan, reread) {
  const { kinds, items, count: total } = plan;
  const listed = items.length < total ? `The first ${num(items.length)} of ${num(total)} changes` : "Each change";
  return [
    kinds &&
      h(
        "ul.kinds",
        { "aria-label": "Changes by kind" },
        kinds.toSorted((a, b) => a.kind?.localeCompare(b.kind)).map(kindItem),
      ),
    reviewOf(plan),
    h(
      "details.planned",
      { open: total <= 3 || items.some(c => c.conflict) },
      h("summary", {}, listed),
      items.map(c => plannedItem(c, reread)),
    ),
  ];
}
