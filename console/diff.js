// SPDX-License-Identifier: Apache-2.0
// Shows the changed lines of any two values, and marks what changed within them.

import { commonEnds, hunksOf } from "./align.js";
import { plainLines, toBinary } from "./bytes.js";
import { fill, h } from "./dom.js";
import { count } from "./format.js";
import { DUMP_BYTES, hexDump, indented, isBinary, isJson } from "./value.js";

export const SIGN = { created: "+", updated: "~", deleted: "−" };
const CONTEXT = 3; // rows
const FIRST = 40; // changes, and rows on each side of a change, that are shown at once
const LONG_LINE = 400; // characters

// Cuts where the preceding characters have the highest hash. Cuts at fixed distances would all move after an insertion.
function piecesOf(text, least, most) {
  const pieces = [];
  for (let start = 0; start < text.length; start += pieces.at(-1).length) {
    let [cut, best] = [text.length, Number.NEGATIVE_INFINITY];
    for (let i = start + least; i <= start + most && start + most < text.length; i++) {
      let hash = 0;
      for (let k = i - 4; k < i; k++) hash = Math.imul(hash + text.charCodeAt(k), 0x9e3779b1);
      if (hash <= best || text.codePointAt(i - 1) > 0xffff) continue;
      cut = i;
      best = hash;
    }
    pieces.push(text.slice(start, cut));
  }
  return pieces;
}

// A row ends with a newline if its line goes on in the next row.
function textRows(text) {
  const lines = text.split("\n");
  const cut = line => piecesOf(line, 60, 160).map((piece, i, all) => (i + 1 < all.length ? `${piece}\n` : piece));
  const isLong = line => line.length > LONG_LINE;
  return lines.some(isLong) ? lines.flatMap(line => (isLong(line) ? cut(line) : line)) : lines;
}

function sideOf(rows) {
  const starts = new Int32Array(rows.length + 1);
  for (let i = 0; i < rows.length; i++) starts[i + 1] = starts[i] + rows[i].length;
  return { rows, starts };
}

// Marks the words between the common start and end. If there is little in common, a mark would not help.
function markWords(text, other) {
  const spell = part => plainLines(part).replace("\n", "…");
  let [start, end] = commonEnds(text, other ?? "");
  while (start > 0 && /[\w\p{Cs}]/u.test(text[start - 1])) start--;
  while (end > 0 && /[\w\p{Cs}]/u.test(text.at(-end))) end--;
  const stop = text.length - end;
  if (start + end < 2 || start === stop) return spell(text);
  return [spell(text.slice(0, start)), h("mark", {}, spell(text.slice(start, stop))), spell(text.slice(stop))];
}

// A comparison has two `sides` and their `hunks`. It can draw a row, and say how much a range of rows is.
function compareText(values) {
  const laidOut = values.every(value => value == null || isJson(value)) && values.map(json => json && indented(json));
  const texts = laidOut && laidOut[0] !== laidOut[1] ? laidOut : values;
  const sides = texts.map(text => ({ rows: text == null ? [] : textRows(text) }));
  return {
    sides,
    hunks: hunksOf(sides[0].rows, sides[1].rows),
    draw: (side, i, partner) => markWords(side.rows[i], partner),
    size: (_side, from, to, what) => count(to - from, `${what} line`),
  };
}

// Pieces find the changes. The rows are then those of a hex dump, with a break where a change begins or ends.
function compareBytes(values) {
  const [a, b] = values.map(value => toBinary(value ?? ""));
  const [x, y] = [a, b].map(binary => sideOf(piecesOf(binary, 8, 24)));
  const dumps = [a, b].map(binary => ({ binary, rows: [], at: 0 }));
  function fillTo(dump, end) {
    for (; dump.at < end; dump.at += dump.rows.at(-1).length)
      dump.rows.push(dump.binary.slice(dump.at, Math.min(end, dump.at + DUMP_BYTES - (dump.at % DUMP_BYTES))));
    return dump.rows.length;
  }
  const hunks = hunksOf(x.rows, y.rows).flatMap(c => {
    const [from, to, start, end] = [x.starts[c.from], x.starts[c.to], y.starts[c.start], y.starts[c.end]];
    const [head, tail] = commonEnds(a.slice(from, to), b.slice(start, end));
    if (to - from === head && end - start === head) return []; // the same bytes in other pieces
    const old = { from: fillTo(dumps[0], from + head), to: fillTo(dumps[0], to - tail) };
    return { ...old, start: fillTo(dumps[1], start + head), end: fillTo(dumps[1], end - tail) };
  });
  for (const dump of dumps) fillTo(dump, dump.binary.length);
  return {
    sides: dumps.map(dump => sideOf(dump.rows)),
    hunks,
    draw: ({ rows, starts }, i) => hexDump(rows[i], starts[i], Math.max(a.length, b.length)),
    size: ({ starts }, from, to, what) => count(starts[to] - starts[from], `${what} byte`),
  };
}

// Draws the items in [from, to): `first` of them now, and the others on request.
function paged(from, to, first, draw, describe) {
  const more = h("button.link", { type: "button", onclick });
  const cut = h("div.cut", {}, more);
  function take(n) {
    const end = to - from <= n + 2 ? to : from + n;
    const items = Array.from({ length: end - from }, (_, i) => draw(from + i));
    from = end;
    fill(more, describe(from, to));
    return items;
  }
  function onclick() {
    cut.before(...take(Math.max(200, first)).flat(Infinity).filter(Boolean));
    if (from < to) return;
    cut.closest(".diff").focus({ preventScroll: true });
    cut.remove();
  }
  return [take(first), from < to && cut];
}

function showHunks({ sides: [old, fresh], hunks, draw, size }) {
  const row = (sign, side, i, partner) =>
    h({ "+": "div.plus", "−": "div.minus" }[sign] ?? "div", { "data-sign": sign }, draw(side, i, partner));

  // Lines have partners if there are as many on each side.
  function changed(sign, [side, from, to], [other, start, end]) {
    const partner = i => (to - from === end - start ? other.rows[start + i - from] : null);
    const what = sign === "+" ? "more added" : "more removed";
    return paged(
      from,
      to,
      FIRST,
      i => row(sign, side, i, partner(i)),
      (i, k) => size(side, i, k, what),
    );
  }

  // The unchanged rows before hunk n.
  function gap(n) {
    const [from, to] = [hunks[n - 1]?.end ?? 0, hunks[n]?.start ?? fresh.rows.length];
    const last = n < hunks.length ? Math.max(from, to - CONTEXT) : to;
    const some = (start, end, first) =>
      paged(
        start,
        end,
        first,
        i => row(" ", fresh, i),
        (i, k) => size(fresh, i, k, "unchanged"),
      );
    return [some(from, last, n > 0 ? CONTEXT : 0), some(last, to, CONTEXT)];
  }

  function hunk(n) {
    const { from, to, start, end } = hunks[n];
    const removed = [old, from, to];
    const added = [fresh, start, end];
    return [gap(n), changed("−", removed, added), changed("+", added, removed), n + 1 === hunks.length && gap(n + 1)];
  }
  return paged(0, hunks.length, FIRST, hunk, (from, to) => count(to - from, "more change"));
}

// A value is null or undefined if the key did not exist.
export function diff(before, after) {
  if (before === after) return h("p.none", {}, "The value is the same.");
  const present = [before, after].filter(value => value != null);
  if (!present.some(Boolean)) return h("p.none", {}, "The value is empty.");
  const isDump = present.some(isBinary);
  const rows = showHunks((isDump ? compareBytes : compareText)([before, after]));
  return h(isDump ? "div.diff.dump" : "div.diff", { tabindex: 0, role: "group", "aria-label": "Difference" }, rows);
}
