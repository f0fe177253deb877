// SPDX-License-Identifier: Apache-2.0
// Keys that a value format knows as objects: their names, their fields, and their secrets.

import { plain } from "./bytes.js";
import { diff } from "./diff.js";
import { fill, h } from "./dom.js";
import { count, labelOf, selectionName } from "./format.js";
import { set } from "./router.js";
import { button, link } from "./ui.js";

// The server masks secrets. YAML keeps large numbers exact, which JSON.parse() would round.
export const DECODE = { decode: true, yaml: true, brief: true };
const SHORT = 60; // characters

export const objectTitle = object =>
  object &&
  h(
    "p.object",
    {},
    h("b", {}, labelOf({ ...object, namespace: null })),
    object.namespace && [" in namespace ", link(plain(object.namespace), "keys", { namespace: object.namespace })],
    object.is_namespace && [" ", link("Show its objects", "keys", { namespace: object.name })],
  );

export const selectionChip = q =>
  (q.object || q.namespace) &&
  h(
    "span.chip",
    {},
    selectionName(q),
    button("×", () => set({ object: null, namespace: null, key: null }), "", { "aria-label": "Clear the selection" }),
  );

// Shows show(item). The secrets are read only on request, and no URL can ask for them.
export function maskable(item, reread, show) {
  if (!item.masked) return show(item);
  let isOpen = false;
  const state = h("span", {}, "Secrets are hidden. ");
  const body = h("div", {}, show(item));
  async function toggle({ target }) {
    fill(body, show(isOpen ? item : await reread({ show_secrets: true })));
    isOpen = !isOpen;
    fill(state, `Secrets are ${isOpen ? "shown" : "hidden"}. `);
    fill(target, `${isOpen ? "Hide" : "Show"} secrets`);
  }
  return [h("p.note.secrets", {}, state, button("Show secrets", toggle, "link")), body];
}

export const decodeError = item => item?.decode_error && h("p.bad", {}, plain(item.decode_error));

const trimmed = yaml => yaml?.replace(/\n$/, "");
const isShort = yaml => yaml === undefined || (yaml.length <= SHORT && !yaml.includes("\n"));

// "spec.replicas: 3 → 0, and 2 more fields"
export function fieldsText({ fields, fields_omitted: omitted = 0 } = {}) {
  if (!fields?.length) return "";
  const [before, after] = [fields[0].before, fields[0].after].map(trimmed);
  const change = after === undefined ? " removed" : before === undefined ? " added" : " changed";
  const values = before && after && before !== after && isShort(before) && isShort(after) && `: ${before} → ${after}`;
  const more = fields.length - 1 + omitted;
  const path = fields[0].path.replace(/^.{24,}\.(?=\w+$)/, "…");
  return plain(`${path}${values || change}${more ? `, and ${count(more, "more field")}` : ""}`);
}

function fieldRow(field) {
  const [before, after] = [field.before, field.after].map(trimmed);
  const side = (tag, yaml) => h(tag, {}, plain(yaml));
  let change;
  if (before === after) change = "changed (hidden)";
  else if (!isShort(before) || !isShort(after)) change = diff(before, after);
  else if (before === undefined) change = ["added ", side("ins", after)];
  else if (after === undefined) change = ["removed ", side("del", before)];
  else change = [side("del", before), " → ", side("ins", after)];
  const path = field.path.split(/(?=\.)/).map(part => [h("wbr"), plain(part)]);
  return h("div", {}, h("dt", {}, path), h("dd", {}, change));
}

// `c` has the members of a decoded change. `before` and `after` are texts, if there are any.
export function changeBody(c, before, after, fields = c.fields) {
  if (c.decode_error && (before ?? after) === undefined) return decodeError(c);
  if (!fields)
    return (before ?? after) === undefined ? h("p.none", {}, "It is too large to show here.") : diff(before, after);
  if (!fields.length) return h("p.none", {}, "No field differs, apart from those that change with every write.");
  return [
    h("dl.fields", { "aria-label": "Changed fields" }, fields.map(fieldRow)),
    c.fields_omitted && h("p.note", {}, `The list leaves out ${count(c.fields_omitted, "field")}.`),
  ];
}

// The stored value if the server sent it, and otherwise its YAML.
export const textOf = item => item?.value ?? trimmed(item?.decoded);

// One key of a merge or a restore, from the target to the source.
export function plannedBody(c) {
  const isStored = (c.type === "created" || "target" in c) && (c.type === "deleted" || "source" in c);
  if (isStored) return diff(c.target, c.source);
  const yaml = trimmed(c.decoded);
  return c.type === "created" ? changeBody(c, undefined, yaml) : changeBody(c, yaml);
}
