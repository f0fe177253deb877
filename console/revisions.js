// SPDX-License-Identifier: Apache-2.0
// Moments in the past, and the authors of revisions.

import { asOf, get, iso, isRevision, keyPath, optional, previous, pulse } from "./api.js";
import { escaped } from "./bytes.js";
import { h } from "./dom.js";
import { count, num, parseTime, timeTag, when } from "./format.js";
import { set } from "./router.js";
import { hasRole, server } from "./session.js";
import { button } from "./ui.js";

const REVISION = /^(?:r|rev |revision )?(\d[\d,]*)$/i;
// The forms that only the server reads, such as "1h30m", "now", "@1767225600" and times with a zone.
const SERVER_TIME =
  /^((\d+(\.\d+)? *(ns|us|ms|[smhdw]) *)+|\d.* ago|now|today|yesterday|@\d.*|mark:.*|((today|yesterday) +)?\d+:\d\d.*|\d{4}-\d\d-\d\d([t ]\d.*)?)$/i;
export const looksLikeMoment = text => Boolean(parseTime(text)) || REVISION.test(text) || SERVER_TIME.test(text);

// Turns a typed revision, time or label into a moment for the URL.
export async function readMoment(text) {
  const time = parseTime(text);
  if (time) return iso(time);
  const revision = REVISION.exec(text.trim())?.[1];
  return revision?.replaceAll(",", "") ?? (await get("/moment", { at: text.trim() })).revision;
}

const timeOf = moment => (/^\d{4}-.*Z$/.test(moment) ? Date.parse(moment) : undefined);

// Returns {revision, time}. The time of a revision may be unknown.
export async function resolve(moment, signal) {
  const found = await get("/moment", asOf(moment), signal);
  return { ...found, time: timeOf(moment) ?? found.time };
}

// Like resolve(), but a moment before the kept history stands for the oldest one.
// Without the role t4:history, the history begins at the last compaction.
export async function resolveOrOldest(moment, signal) {
  const floor = hasRole("t4:history") ? 0n : BigInt(server.compacted_revision ?? 0);
  const found = await resolveInStore(moment, signal).catch(e => (floor && e.status === 403 ? null : Promise.reject(e)));
  return found && BigInt(found.revision) >= floor ? found : { revision: String(floor), isOldest: true };
}

async function resolveInStore(moment, signal) {
  const { oldest } = await get("/restore/points", {}, signal);
  // The log starts with the first write. Revision 1 is the empty database before it.
  if (oldest.revision === "2" && (await optional(resolve("1", signal)))) oldest.revision = "1";
  const isOldest = isRevision(moment)
    ? BigInt(moment) <= BigInt(oldest.revision)
    : timeOf(moment) < (oldest.time || Number.POSITIVE_INFINITY);
  return isOldest ? { ...oldest, isOldest } : resolve(moment, signal);
}

// Returns null if the key does not exist at that moment.
export const readKey = (key, moment, signal, query) =>
  get(keyPath(key), { ...asOf(moment), ...query }, signal).catch(e => (e.status === 404 ? null : Promise.reject(e)));

// Tells whether anybody has written in the range since `view.checked`, a revision. If not, it moves that forward.
export async function hasWrites(view, range, signal) {
  const now = pulse.revision;
  const page = await optional(get("/revisions", { ...range, after: view.checked, limit: 1 }, signal));
  if (!page || page.next || page.items.length) return true;
  if (BigInt(now) > BigInt(view.checked)) view.checked = now;
  return false;
}

// The moment before the newest of these deletions began. A program may have deleted key by key, over a while.
export const beforeDeletion = newestFirst =>
  previous(newestFirst.find((r, i) => !(r.time - newestFirst[i + 1]?.time < 60000)).revision);

export const readDiff = (query, signal) => get("/diff", { ...query, skip_same: true }, signal);

export const momentName = m => when(m.time) || `revision ${m.revision}`;
export const momentTag = m => h("b", {}, m.time ? timeTag(m.time) : momentName(m));

// The storage engine keeps no authors or times, so they come from the log, if it reaches that far.
export async function originsOf(range, revisions, signal) {
  const r = await optional(get("/revisions", { ...range, revs: revisions.join(","), limit: 1000 }, signal));
  return r?.items ?? [];
}

// Says how many routine writes are folded, and switches between folding and showing them.
export function routineNote({ routine: n, routine_kinds: kinds = [] }, isShown) {
  if (isShown) return ["Routine writes are shown. ", button("Fold them", () => set({ routine: null }), "link")];
  const groups = kinds.slice(0, 3).map(t => `${escaped(t.kind ?? t.prefix)} ${num(t.count)}`);
  return (
    n > 0 && [
      `${count(n, "routine write")} folded${groups.length ? ` (${groups.join(", ")})` : ""}. `,
      button("Show them", () => set({ routine: 1 }), "link"),
    ]
  );
}

// "2 deleted, 1 created" for the counts of /diff.
export const countsText = ({ created, updated, deleted }) =>
  Object.entries({ deleted, changed: updated, created })
    .filter(([, n]) => n)
    .map(([word, n], i) => [i > 0 && ", ", h("b", {}, num(n)), ` ${word}`]);

// The `before` of /revisions that includes this moment.
export const upTo = moment => (isRevision(moment) ? String(BigInt(moment) + 1n) : moment);
