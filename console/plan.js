// SPDX-License-Identifier: Apache-2.0
// What a merge or a restore would write: counts by kind, warnings, and each key.

import { escaped, plain } from "./bytes.js";
import { SIGN } from "./diff.js";
import { fill, h } from "./dom.js";
import { count, labelOf, num } from "./format.js";
import { DECODE, maskable, plannedBody } from "./objects.js";
import { code } from "./ui.js";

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

export function planPreview({ kinds, warnings, warnings_omitted: omitted = 0, items, count: total }, reread) {
  const listed = items.length < total ? `The first ${num(items.length)} of ${num(total)} changes` : "Each change";
  return [
    kinds &&
      h(
        "ul.kinds",
        { "aria-label": "Changes by kind" },
        kinds.toSorted((a, b) => a.kind?.localeCompare(b.kind)).map(kindItem),
      ),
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
        warnings.map(w => h("p", {}, h("b", {}, nameOf(w)), ": ", plain(w.text))),
      ),
    h(
      "details.planned",
      { open: total <= 3 || items.some(c => c.conflict) },
      h("summary", {}, listed),
      items.map(c => plannedItem(c, reread)),
    ),
  ];
}
