// SPDX-License-Identifier: Apache-2.0
// Compares two values line by line, and marks what changed within a line.

import { plainLines } from "./bytes.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { hexDump, indented, isBinary } from "./value.js";

export const SIGN = { created: "+", updated: "~", deleted: "−" };
const CONTEXT = 3; // lines
const MAX_ROWS = 2000;

const signed = (sign, lines) => lines.map(line => [sign, line]);

// The lengths of the common start and end of two strings or arrays.
function commonEnds(a, b) {
  const most = Math.min(a.length, b.length);
  let start = 0;
  let end = 0;
  while (start < most && a[start] === b[start]) start++;
  while (start + end < most && a.at(-1 - end) === b.at(-1 - end)) end++;
  return [start, end];
}

// Follows the longest common subsequence, unless its table would be too large.
function editScript(a, b) {
  if ((a.length + 1) * (b.length + 50) > 4e6) return [...signed("−", a), ...signed("+", b)];
  const best = Array.from({ length: a.length + 1 }, () => new Uint32Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--)
    for (let j = b.length - 1; j >= 0; j--)
      best[i][j] = a[i] === b[j] ? best[i + 1][j + 1] + 1 : Math.max(best[i + 1][j], best[i][j + 1]);
  const out = [];
  for (let i = 0, j = 0; i < a.length || j < b.length;) {
    if (a[i] === b[j]) {
      out.push([" ", a[i++]]);
      j++;
    } else if (i < a.length && (j === b.length || best[i + 1][j] >= best[i][j + 1])) out.push(["−", a[i++]]);
    else out.push(["+", b[j++]]);
  }
  return out;
}

function compare(a, b) {
  const [start, end] = commonEnds(a, b);
  const middle = editScript(a.slice(start, a.length - end), b.slice(start, b.length - end));
  return [...signed(" ", a.slice(0, start)), ...middle, ...signed(" ", a.slice(a.length - end))];
}

function markWords(text, other) {
  let [start, end] = commonEnds(text, other);
  while (start > 0 && /[\w\p{Cs}]/u.test(text[start - 1])) start--;
  while (end > 0 && /[\w\p{Cs}]/u.test(text.at(-end))) end--;
  if (start + end < 2) return text;
  return [text.slice(0, start), h("mark", {}, text.slice(start, text.length - end)), text.slice(text.length - end)];
}

function row(lines, i) {
  const [sign, text] = lines[i];
  const minus = sign === "+" ? i - 1 : i;
  const isPair = [-1, 0, 1, 2].map(n => lines[minus + n]?.[0] ?? " ").join("") === " −+ ";
  const content = isPair ? markWords(text, lines[sign === "+" ? i - 1 : i + 1][1]) : text;
  return h({ "+": "div.plus", "−": "div.minus" }[sign] ?? "div", { "data-sign": sign }, content || " ");
}

// A value is null or undefined if the key did not exist.
export function diff(before, after) {
  if (before === after) return h("p.none", {}, "The value is the same.");
  const binary = [before, after].some(value => value && isBinary(value));
  const split = value => (value == null ? [] : (binary ? hexDump(value) : plainLines(indented(value))).split("\n"));
  const lines = compare(split(before), split(after));
  const isChange = ([sign]) => sign !== " ";
  if (!lines.some(isChange))
    return h("p.none", {}, binary ? "The values differ after the first 4 KiB." : "Only whitespace or escapes differ.");
  const rows = [];
  let next = 0;
  const skipTo = (i, what) => i > next && rows.push(h("div.cut", {}, count(i - next, what)));
  for (let i = 0; i < lines.length && rows.length < MAX_ROWS; i++) {
    if (!lines.slice(Math.max(0, i - CONTEXT), i + CONTEXT + 1).some(isChange)) continue;
    skipTo(i, "unchanged line");
    rows.push(row(lines, i));
    next = i + 1;
  }
  skipTo(lines.length, rows.length < MAX_ROWS ? "unchanged line" : "more line");
  return h("div.diff", { tabindex: 0, role: "group", "aria-label": "Difference" }, rows);
}
