// SPDX-License-Identifier: Apache-2.0
// What a merge, a restore or a script would write: counts by kind, warnings, and each key.

import { post } from "./api.js";
import { escaped, plain } from "./bytes.js";
import { diff, SIGN } from "./diff.js";
import { download, fill, h } from "./dom.js";
import { withControls } from "./errors.js";
import { count, labelOf, num } from "./format.js";
import { DECODE, maskable, plannedBody } from "./objects.js";
import { readKey } from "./revisions.js";
import { button, checkbox, code, describe, field, load } from "./ui.js";

export const PLAN_QUERY = { limit: 500, preview: 16384, ...DECODE };

const nameOf = ({ key, object }) => (object ? h("span", { title: escaped(key) }, labelOf(object)) : code(key));

// A key that read() and show() compare once the user opens it.
function changeItem({ isOpen, sign, ...c }, read, show, more) {
  const body = h("div");
  return h(
    "details.change",
    { open: isOpen, ontoggle: e => e.target.open && load(body, read, show, 2) },
    h("summary", {}, h("span.mark", {}, sign ?? SIGN[c.type]), nameOf(c), c.conflict && h("b.bad", {}, "conflict")),
    body,
    more,
  );
}

// reread(key, query) returns the plan for one key. A list has only the start of each value.
export function plannedItem(c, reread, show = plannedBody, ...more) {
  async function whole(query) {
    const { items } = await reread(c.key, { ...PLAN_QUERY, preview: null, ...query });
    return items.find(item => item.conflict === c.conflict) ?? items[0] ?? c;
  }
  const view = item => [
    item.truncated && h("p.bad", {}, "This key has changed again, so this compares only the start of its values."),
    maskable(item, whole, show),
  ];
  return changeItem({ isOpen: c.conflict, ...c }, () => (c.truncated ? whole() : c), view, more);
}

export const LEGEND = "Lines with − are stored now, and lines with + replace them.";

// The writes of a script or of triggers in a dry run, each compared with the present.
export function effectList(effects) {
  function item({ key, op, value }) {
    function show(now) {
      // The server tells only of a stored key whether it is an object, which may have secrets.
      if (now && !now.object) return diff(now.value, value);
      const el = h("div");
      const reveal = () => fill(el, diff(now?.value, value));
      return fill(el, button(`Show the ${now ? "stored bytes" : "new value"}, with any secrets`, reveal, "link"));
    }
    const c = { key, sign: op === "delete" ? SIGN.deleted : "→", isOpen: effects.length <= 3 };
    return changeItem(c, () => readKey(key), show);
  }
  const { limit } = PLAN_QUERY;
  return [
    effects.slice(0, limit).map(item),
    effects.length > limit && h("p.minor", {}, `The list leaves out ${count(effects.length - limit, "key")}.`),
  ];
}

const TXN_OPS = 128; // the default of --max-txn-ops

async function modRevisions(keys) {
  const half = keys.length >> 1;
  const inHalves = async () => [
    ...(await modRevisions(keys.slice(0, half))),
    ...(await modRevisions(keys.slice(half))),
  ];
  if (!keys.length) return [];
  if (keys.length > TXN_OPS) return inHalves();
  // biome-ignore lint/suspicious/noThenProperty: the API's name
  return post("/txn", { then: keys.map(key => ({ get: { key, keys_only: true } })) }).then(
    ({ results }) => results.map(r => r.get.items[0]?.mod_revision),
    e => (half && [400, 413].includes(e.status) ? inHalves() : Promise.reject(e)),
  );
}

// The `basis` of consent() for these writes. A new key replaces nothing, and its name may have the time in it, so
// only the number of new keys matters.
export async function basisOf(effects) {
  const revisions = await modRevisions(effects.map(e => e.key));
  return effects.map(({ op, key }, i) => (revisions[i] ? `${op} ${revisions[i]} ${key}` : op)).sort();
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
      h(
        "p",
        {},
        w.key && [h("b", {}, nameOf(w)), ": "],
        plain(withControls(w.text)),
        w.danger && h("b.bad", {}, ` (${w.danger})`),
      ),
    ),
    dangers?.map(name => checkbox(`Accept the danger ${name}`, null, { required: true })),
  );
export const accepting = plan => ({ accept: plan.dangers?.join() });

// send(body, query) repeats the plan's request with these additions.
export function kubectlTools(plan, send) {
  const secrets = checkbox("Include secrets");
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
      { open: !kinds || total <= 3 || items.some(c => c.conflict) },
      h("summary", {}, listed),
      h("p.minor", {}, LEGEND),
      items.map(c => plannedItem(total <= 3 ? { ...c, isOpen: true } : c, reread)),
    ),
  ];
}
