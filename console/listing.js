// SPDX-License-Identifier: Apache-2.0
// The data behind the Keys page: one folder at one revision, read as the user scrolls.

import { get, optional, rangeOf } from "./api.js";
import { hasWrites, originsOf, readDiff, resolve } from "./revisions.js";
import { readableParts } from "./session.js";

// Browsers limit the height of an element.
export const MAX_ROWS = 350000;
const PAGE = 500; // rows

// Revision to author and time, or to null if the log does not have it.
const origins = new Map();
export const timeOf = item => origins.get(item.mod_revision)?.time;

export class Listing {
  items = [];
  moment = null; // null: the present
  changes = null; // a response of /diff, from `moment` until now
  #changesByRow = new Map();

  constructor({ prefix = "", object, namespace, match, flat }, signal) {
    const delimiter = flat || match || object || namespace ? null : "/";
    this.query = { prefix, object, namespace, match, delimiter, preview: 100 };
    this.signal = signal;
  }

  // Reads at least `rows` rows, so that a reload leaves no gap on the screen.
  async open(moment, rows = 0) {
    this.moment = moment ? await resolve(moment, this.signal) : null;
    const page = { limit: Math.min(10000, Math.max(PAGE, rows)), rev: this.moment?.revision };
    await Promise.all([this.#readPage(page).catch(e => this.#readParts(page, e)), this.moment && this.#readChanges()]);
    this.checked = this.changes?.to.revision ?? this.revision;
    return this;
  }

  // The past has labels for what has changed since, so it depends on the present too.
  hasChanged() {
    const isSmall = !this.moment && this.rowCount <= PAGE;
    return isSmall || hasWrites(this, rangeOf(this.query), this.signal);
  }

  // For a folder that the user may read only in part. Each of the user's prefixes becomes a folder in it.
  async #readParts(page, refusal) {
    const parts = refusal.status === 403 ? readableParts(this.query.prefix) : [];
    if (!parts.length) throw refusal;
    const read = async part => {
      const isFolder = part.prefix && this.query.delimiter;
      const query = { ...this.query, prefix: null, delimiter: null, ...page, ...part, count_only: Boolean(isFolder) };
      const r = await get("/keys", query, this.signal);
      this.revision = r.revision;
      this.isCut ||= r.next;
      return isFolder ? [{ prefix: part.prefix, count: r.count }] : r.items;
    };
    const rows = (await Promise.all(parts.map(read))).flat();
    this.items = rows.filter(row => (row.prefix ?? row.key).startsWith(this.query.prefix));
    this.rowCount = this.items.length;
  }

  async #readPage(page) {
    const r = await get("/keys", { ...this.query, ...page }, this.signal);
    this.items = this.items.concat(r.items);
    this.revision = r.revision;
    this.next = r.next;
    // Later keys may collapse into folders, so this is an upper bound until the last page.
    this.rowCount = Math.min(MAX_ROWS, this.items.length + (r.next ? Number(r.remaining) || 1 : 0));
  }

  async #readChanges() {
    const { prefix, delimiter } = this.query;
    const rowOf = ({ key }) => (delimiter && key.slice(0, key.indexOf("/", prefix.length) + 1)) || key;
    this.changes = await optional(
      readDiff({ from: this.moment.revision, ...rangeOf(this.query), limit: 2000 }, this.signal),
    );
    this.#changesByRow = Map.groupBy(this.changes?.items ?? [], rowOf);
  }

  changesOf(item) {
    return this.#changesByRow.get(item.prefix ?? item.key) ?? [];
  }

  // These two read what the rows from `first` to `end` lack. They return whether they read anything.
  async readRows(_first, end) {
    if (!this.next || end <= this.items.length) return false;
    await this.#readPage({ token: this.next, limit: Math.min(10000, end - this.items.length + 1000) });
    return true;
  }

  async readTimes(first, end) {
    const wanted = new Set(
      this.items
        .slice(first, end)
        .map(i => i.mod_revision)
        .filter(r => r && !origins.has(r)),
    );
    if (!wanted.size) return false;
    const found = await originsOf(rangeOf(this.query), [...wanted], this.signal);
    if (origins.size > 100000) origins.clear();
    for (const revision of wanted) origins.set(revision, found.find(o => o.revision === revision) ?? null);
    return true;
  }
}
