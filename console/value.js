// SPDX-License-Identifier: Apache-2.0
// Shows values as JSON, text or a hex dump.

import { binaryOf, isUtf8, plain, plainLines, toBinary } from "./bytes.js";
import { h } from "./dom.js";

const COLOR_LIMIT = 100000; // characters; a longer value has no colors
const TOKEN_LIMIT = 400000; // JSON with more is shown as it is
export const DUMP_BYTES = 8; // in a line
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:]+/g;

export const isBinary = value => !isUtf8(value) || value.includes("\0");

export function isJson(value) {
  try {
    return JSON.parse(value) instanceof Object;
  } catch {
    return false;
  }
}

// Changes only whitespace. JSON.stringify() would round large numbers and drop duplicate names.
export function indented(json) {
  const tokens = json.match(JSON_TOKEN);
  if (tokens.length > TOKEN_LIMIT) return json;
  let depth = 0;
  const newline = change => {
    depth += change;
    return `\n${"  ".repeat(Math.min(depth, 20))}`;
  };
  const layOut = token => {
    if (token === "{" || token === "[") return token + newline(1);
    if (token === "}" || token === "]") return newline(-1) + token;
    return token === "," ? token + newline(0) : token === ":" ? ": " : token;
  };
  return tokens.map(layOut).join("");
}

export const kindOf = value => (isBinary(value) ? "binary" : isJson(value) ? "JSON" : "text");

// Wraps each match in a span, whose class is the name of the group that matched.
export function highlight(text, pattern) {
  if (text.length > COLOR_LIMIT) return text;
  const out = [];
  let end = 0;
  for (const m of text.matchAll(pattern)) {
    out.push(text.slice(end, m.index), h(`span.${Object.keys(m.groups).find(name => m.groups[name])}`, {}, m[0]));
    end = m.index + m[0].length;
  }
  return [out, text.slice(end)];
}

const JSON_COLORS = /(?<name>"(?:[^"\\]|\\.)*":)|(?<string>"(?:[^"\\]|\\.)*")|(?<atom>[\w.+-]+)/g;

const DIGITS = new TextEncoder().encode("0123456789abcdef");

// The lines for the bytes from `offset` on, in a value of `size` bytes. Joining strings would take most of a second.
export function hexDump(binary, offset = 0, size = binary.length) {
  const places = Math.max(4, size.toString(16).length);
  const textColumn = places + 3 * DUMP_BYTES + 3;
  const width = textColumn + DUMP_BYTES + 1;
  const skip = offset % DUMP_BYTES;
  const out = new Uint8Array(Math.ceil((skip + binary.length) / DUMP_BYTES) * width).fill(0x20);
  function writeHex(at, n, digits) {
    for (let k = 0; k < digits; k++) out[at + k] = DIGITS[(n >> (4 * (digits - 1 - k))) & 15];
  }
  for (let i = 0; i < binary.length; i++) {
    const column = (skip + i) % DUMP_BYTES;
    const line = ((skip + i - column) / DUMP_BYTES) * width;
    const byte = binary.charCodeAt(i);
    if (i === 0 || column === 0) writeHex(line, offset + i, places);
    writeHex(line + places + 2 + 3 * column, byte, 2);
    out[line + textColumn + column] = byte >= 0x20 && byte < 0x7f ? byte : 0xb7; // "·"
    out[line + width - 1] = 0x0a;
  }
  return binaryOf(out.subarray(0, -1));
}

// Cuts a text into parts of at most so many lines and characters, at the end of a line if it can.
export function partsOf(text, lines, length) {
  const parts = [];
  for (let start = 0; start < text.length || !parts.length; start += parts.at(-1).length) {
    const most = text.slice(start, start + length + (text.codePointAt(start + length - 1) > 0xffff));
    let [n, end] = [0, 0];
    for (; n < lines && most.includes("\n", end); n++) end = most.indexOf("\n", end) + 1;
    const isLast = n < lines && start + most.length === text.length;
    parts.push(isLast || !end ? most : most.slice(0, end));
  }
  return parts;
}

// The browser lays out only the parts on the screen. It still searches and copies all of them.
function showText(text, colors, tag = "pre") {
  const parts = partsOf(text, 500, 20000);
  const color = part => (colors && text.length <= COLOR_LIMIT ? highlight(part, colors) : part);
  const content = parts.length > 1 ? parts.map(part => h("span.part", {}, color(part))) : color(text);
  return h("div.value", {}, h(tag, { tabindex: 0 }, content));
}

export function showValue(value) {
  if (value === "") return h("p.none", {}, "The value is empty.");
  if (isBinary(value)) return showText(hexDump(toBinary(value)), null, "pre.dump");
  return isJson(value) ? showText(plainLines(indented(value)), JSON_COLORS) : showText(plainLines(value));
}

export const showYaml = yaml => showText(plainLines(yaml), /(?<name>^[ -]*[\w./"-]+:(?= |$))/gm);

export const preview = (value = "") => (isBinary(value) ? kindOf(value) : plain(value.replace(/\s+/g, " ")));
