// SPDX-License-Identifier: Apache-2.0
// Shows values as JSON, text or a hex dump.

import { isUtf8, plain, plainLines, toBinary, toHex } from "./bytes.js";
import { h } from "./dom.js";
import { num } from "./format.js";

const FORMAT_LIMIT = 100000; // characters; a longer value is shown as it is
const DUMP_LIMIT = 4096; // bytes
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:]+/g;

export const isBinary = value => !isUtf8(value) || value.includes("\0");

function isJson(value) {
  try {
    return value.length <= FORMAT_LIMIT && JSON.parse(value) instanceof Object;
  } catch {
    return false;
  }
}

// Changes only whitespace. JSON.stringify() would round large numbers and drop duplicate names.
export function indented(value) {
  if (!isJson(value)) return value;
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
  return value.match(JSON_TOKEN).map(layOut).join("");
}

export const kindOf = value => (isBinary(value) ? "binary" : isJson(value) ? "JSON" : "text");

// Wraps each match in a span, whose class is the name of the group that matched.
export function highlight(text, pattern) {
  if (text.length > FORMAT_LIMIT) return text;
  const out = [];
  let end = 0;
  for (const m of text.matchAll(pattern)) {
    out.push(text.slice(end, m.index), h(`span.${Object.keys(m.groups).find(name => m.groups[name])}`, {}, m[0]));
    end = m.index + m[0].length;
  }
  return [out, text.slice(end)];
}

const JSON_COLORS = /(?<name>"(?:[^"\\]|\\.)*":)|(?<string>"(?:[^"\\]|\\.)*")|(?<atom>[\w.+-]+)/g;

export function hexDump(value) {
  const binary = toBinary(value);
  const lines = [];
  for (let i = 0; i < Math.min(binary.length, DUMP_LIMIT); i += 8) {
    const part = binary.slice(i, i + 8);
    lines.push(`${i.toString(16).padStart(4, "0")}  ${toHex(part).padEnd(23)}  ${part.replace(/[^ -~]/g, "·")}`);
  }
  if (binary.length > DUMP_LIMIT) lines.push(`and ${num(binary.length - DUMP_LIMIT)} more bytes`);
  return lines.join("\n");
}

export function showValue(value) {
  if (value === "") return h("p.none", {}, "The value is empty.");
  const text = isBinary(value) ? hexDump(value) : plainLines(indented(value));
  return h("div.value", {}, h("pre", { tabindex: 0 }, kindOf(value) === "JSON" ? highlight(text, JSON_COLORS) : text));
}

export const showYaml = yaml =>
  h("div.value", {}, h("pre", { tabindex: 0 }, highlight(plainLines(yaml), /(?<name>^[ -]*[\w./"-]+:(?= |$))/gm)));

export const preview = (value = "") => (isBinary(value) ? kindOf(value) : plain(value.replace(/\s+/g, " ")));
