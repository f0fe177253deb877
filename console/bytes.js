// SPDX-License-Identifier: Apache-2.0
// Keys and values are bytes, and the console holds them as strings. A byte that is not part of
// valid UTF-8 becomes a lone surrogate (U+DC80 to U+DCFF), as in Python's surrogateescape.

const RAW = /([\udc80-\udcff])/u;
const encoder = new TextEncoder();
const hex = n => n.toString(16).padStart(2, "0");

// A "binary" string has one character for each byte, like the result of atob().
const SEQUENCE =
  /(?:[\xc2-\xdf]|\xe0[\xa0-\xbf]|\xed[\x80-\x9f]|(?:[\xe1-\xec\xee\xef]|\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf])?[\x80-\xbf]|[\xc0-\xff]/g;

export const fromBinary = binary =>
  binary.replace(SEQUENCE, s => {
    let code = s.charCodeAt(0);
    if (s.length === 1) return String.fromCharCode(0xdc00 + code);
    code &= 0x7f >> s.length;
    for (let i = 1; i < s.length; i++) code = (code << 6) | (s.charCodeAt(i) & 0x3f);
    return String.fromCodePoint(code);
  });

export const isUtf8 = text => !RAW.test(text);

export function toBytes(text) {
  if (isUtf8(text)) return encoder.encode(text);
  const bytes = new Uint8Array(3 * text.length);
  let n = 0;
  for (let i = 0; i < text.length; i++) {
    const code = text.codePointAt(i);
    if (code < 0x80 || (code >= 0xdc80 && code <= 0xdcff)) bytes[n++] = code & 0xff;
    else {
      const more = code < 0x800 ? 1 : code < 0x10000 ? 2 : 3;
      bytes[n++] = (0xff80 >> more) | (code >> (6 * more));
      for (let k = more - 1; k >= 0; k--) bytes[n++] = 0x80 | ((code >> (6 * k)) & 0x3f);
      if (more === 3) i++;
    }
  }
  return bytes.subarray(0, n);
}

export function binaryOf(bytes) {
  let binary = "";
  for (let i = 0; i < bytes.length; i += 8192) binary += String.fromCharCode.apply(null, bytes.subarray(i, i + 8192));
  return binary;
}

export const toBinary = text => binaryOf(toBytes(text));
export const fromBase64 = base64 => fromBinary(atob(base64));
export const toBase64 = text => btoa(toBinary(text));

const toHex = (binary, prefix) => Array.from(binary, c => prefix + hex(c.charCodeAt(0))).join("");

const byteOf = digits => String.fromCharCode(Number.parseInt(digits, 16));
export const toPercent = text => toBinary(text).replace(/[^\w/:,.~-]/g, c => toHex(c, "%"));
export const fromPercent = text => fromBinary(toBinary(text).replace(/%([\da-f]{2})/gi, (_, digits) => byteOf(digits)));

// These characters are invisible, or reorder the text around them.
const HIDDEN = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu;
const HIDDEN_IN_LINES = /[[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]--[\n\t]]/gv;
// Except where they shape what is shown: in joined emoji, in three flags, and in Persian and Indic words.
const JOINS = String.raw`[[\p{L}\p{M}]&&[\p{scx=Arabic}\u0900-\u0dff]]`;
const SHAPING = new RegExp(
  [
    String.raw`(?<=[\p{ExtPict}\p{EMod}]\ufe0f?)\u200d\p{ExtPict}`,
    String.raw`(?<=${JOINS})[\u200c\u200d]${JOINS}`,
    String.raw`(?<=(?=\p{RGI_Emoji_Tag_Sequence})\u{1f3f4}[\u{e0061}-\u{e007a}]{0,5})[\u{e0061}-\u{e007f}]`,
  ].join("|"),
  "vy",
);
// A page shows these like one plain space, or like none.
const UNCLEAR_SPACE = /^\p{Zs}|\p{Zs}$|(?<=\p{Zs})\p{Zs}|[\p{Zs}--[ \u3000]]/gv;

const spell = c => toHex(toBinary(c), "\\x");
function spellUnlessShaping(c, index, text) {
  SHAPING.lastIndex = index;
  return SHAPING.test(text) ? c : spell(c);
}

// Shows hidden characters as \xNN.
export const plain = text => text.replace(HIDDEN, spellUnlessShaping);
export const plainLines = text => text.replace(HIDDEN_IN_LINES, spellUnlessShaping);

// These also double each backslash, so unescaped() can restore the exact bytes. The first is for names.
export const escaped = text => plain(text.replaceAll("\\", "\\\\")).replace(UNCLEAR_SPACE, spell);
export const escapedLines = text => plainLines(text.replaceAll("\\", "\\\\"));
export const ESCAPE_HINT = "Write \\xNN for any byte, and \\\\ for a backslash.";
export const unescaped = text =>
  fromBinary(toBinary(text).replace(/\\(?:\\|x([\da-fA-F]{2}))/g, (_, digits) => (digits ? byteOf(digits) : "\\")));

export const folderOf = key => key.slice(0, key.lastIndexOf("/") + 1);
