// SPDX-License-Identifier: Apache-2.0
// Lists of who wrote what. Deletions come first, and routine writes are folded.

import { bringBackButton } from "./actions.js";
import { get, keyPath, optional, previous } from "./api.js";
import { escaped } from "./bytes.js";
import { h } from "./dom.js";
import { labelOf, num, timeTag, toolOf, userOf, when } from "./format.js";
import { DECODE, fieldsText } from "./objects.js";
import { routineNote, upTo } from "./revisions.js";
import { href } from "./router.js";
import { live } from "./ui.js";

const DELETIONS = 8;

const objectOf = r => r.changes?.[0].object;

function summary(r) {
  const { count: n, deleted, keys, restored_revision: restored, first } = r;
  if (restored) return h("b", {}, `restored the database to revision ${restored}`);
  const verb = deleted === n ? "deleted " : `${num(deleted)} deleted, ${num(n - deleted)} written: `;
  return [
    deleted > 0
      ? h("span.bad", {}, verb)
      : objectOf(r) && { created: "created ", updated: "changed " }[r.changes[0].type],
    objectOf(r) ? labelOf(objectOf(r)) : escaped(keys[0]),
    n > 1 ? ` and ${num(n - 1)} more` : first && " and its objects",
    n === 1 && h("span.minor.second", {}, fieldsText(r.changes?.[0])),
  ];
}

// Each line links to its changes within the range.
function lines(items, range, action) {
  const line = r =>
    h(
      "a",
      {
        href: href("changes", {
          ...range,
          from: previous(r.first ?? r.revision),
          to: r.revision,
          key: r.count === 1 && objectOf(r) && r.keys[0],
        }),
        title: `revision ${r.revision}`,
      },
      timeTag(r.time, when(r.time, false)),
      h("span", {}, h("b", {}, userOf(r)), r.via && h("span.minor", {}, ` ${toolOf(r)}`)),
      h("code", {}, summary(r)),
    );
  return items.map(r => h("li", {}, line(r), action?.(r)));
}

// The objects of a deleted namespace share its line. They are older, so they follow it.
function foldNamespaces(items) {
  const namespaces = new Map();
  return items.filter(r => {
    const object = objectOf(r);
    const line = r.count === 1 && namespaces.get(object?.namespace);
    if (line) line.first = r.revision;
    else if (object?.is_namespace && r.deleted) namespaces.set(object.name, r);
    return !line;
  });
}

async function readDeletions(query, signal) {
  const page = await optional(get("/revisions", { ...query, deleted_only: true, limit: 1000 }, signal));
  const all = foldNamespaces(page?.items ?? []);
  const items = all.slice(0, DELETIONS);
  const check = async r => {
    r.exists = objectOf(r) && (await optional(get(keyPath(r.keys[0]), { keys_only: true }, signal)));
  };
  await Promise.all(items.map(check));
  return {
    items,
    total: page?.items.reduce((n, r) => n + r.deleted, 0),
    hasMore: all.length > DELETIONS || page?.next,
  };
}

// Deletions come first if they are after `since`.
export async function readWrites({ from, to, since, routine, limit, user, ...range }, signal) {
  const query = { ...range, user, after: from, before: upTo(to), order: "desc", skip_routine: !routine };
  const [page, deletions] = await Promise.all([
    get("/revisions", { ...query, limit: limit + DELETIONS, ...DECODE }, signal),
    since && readDeletions({ ...query, after: since, skip_routine: true }, signal),
  ]);
  return { page, deletions, range, routine, limit };
}

export function writeList({ page, deletions, range, routine, limit }) {
  const first = deletions?.items ?? [];
  const isListed = r =>
    first.some(
      d =>
        d.revision === r.revision ||
        (r.deleted && objectOf(d)?.is_namespace && objectOf(d).name === objectOf(r)?.namespace),
    );
  const others = page.items.filter(r => !isListed(r)).slice(0, first.length ? limit - 2 : limit);
  const wayBack = r =>
    r.exists ? h("small", {}, "exists again") : r.deleted > 0 && r.changes && bringBackButton(r.changes[0], "link");
  return [
    first.length + others.length
      ? h(
          "ol.revisions",
          {},
          lines(first, range, wayBack),
          deletions?.hasMore && first.length > 0 && h("li.minor", {}, h("span", {}, "Older deletions are not listed.")),
          first.length > 0 && others.length > 0 && h("li.rule", { "aria-hidden": "true" }),
          lines(others, range),
        )
      : h("p.none", {}, page.next ? "None in the newest part of the log." : "There are none."),
    h("p.note", {}, routineNote(page, routine)),
  ];
}

// The side panel while no key is open. show(query) changes what it lists.
export function writesPanel(heading, signal) {
  const body = h("div");
  const view = writes => [writeList(writes), h("p.note", {}, "Press ", h("kbd", {}, "?"), " for keyboard shortcuts.")];
  return {
    el: h("div", {}, h("h2", {}, heading), body),
    show: query => live(body, () => readWrites(query, signal), view, query.to ? { hasChanged: () => false } : {}),
  };
}
