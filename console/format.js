// SPDX-License-Identifier: Apache-2.0
// Formats numbers, times and authors, and parses times.

import { plain } from "./bytes.js";
import { h } from "./dom.js";

// Not for revisions: with commas, they could not be pasted into a command.
export const num = n => String(n).replace(/\B(?=(\d{3})+(?!\d))/g, ",");
export const count = (n, one, many = `${one}s`) => `${num(n)} ${Number(n) === 1 ? one : many}`;

export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let i = 0;
  for (n = Number(n); n >= 1024 && i < 4; i++) n /= 1024;
  return `${i && n < 10 ? n.toFixed(1) : Math.round(n)} ${units[i]}`;
}

const two = n => String(n).padStart(2, "0");
const DAYS = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
const UNITS = { s: 1e3, m: 6e4, h: 36e5, d: 864e5 };

// The server's clock. Times are shown in the browser's time zone.
export let clock = () => Date.now();
export const setClock = serverNow => {
  const skew = serverNow - Date.now();
  clock = () => Date.now() + skew;
};

export function hms(t, seconds = true) {
  const d = new Date(t);
  return `${two(d.getHours())}:${two(d.getMinutes())}${seconds ? `:${two(d.getSeconds())}` : ""}`;
}

const date = d => `${d.getFullYear()}-${two(d.getMonth() + 1)}-${two(d.getDate())}`;

// "14:03:12" or "2026-11-03 14:03:12", which the commands accept too. Empty if the time is unknown.
export function when(t, seconds = true) {
  if (!t) return "";
  const day = date(new Date(t));
  return `${day === date(new Date(clock())) && t < clock() + 1000 ? "" : `${day} `}${hms(t, seconds)}`;
}

export function duration(ms) {
  const sec = Math.max(0, ms / 1000);
  if (sec < 1) return `${Math.round(sec * 1000)} ms`;
  if (sec < 10) return `${sec.toFixed(1)} s`;
  if (sec < 90) return `${Math.round(sec)} s`;
  if (sec < 5400) return `${Math.round(sec / 60)} min`;
  if (sec < 172800) return `${Math.round(sec / 3600)} h`;
  return `${Math.round(sec / 86400)} days`;
}

export function ago(t) {
  const age = clock() - t;
  const [unit, ms] = Object.entries(UNITS).findLast(([, size]) => age >= 2 * size) ?? [];
  return unit ? `${Math.round(age / ms)}${unit} ago` : "just now";
}

const AGE = /^(\d{1,4})\s*(s|secs?|seconds?|m|mins?|minutes?|h|hours?|d|days?)(\s+ago)?$/;
const LOCAL_TIME =
  /^(?:(\d{4}-\d\d-\d\d|yesterday|today|sun|mon|tue|wed|thu|fri|sat)[a-z]*\s*)?(?:([01]?\d|2[0-3])(?:[:.]([0-5]\d)(?:[:.]([0-5]\d)(\.\d+)?)?|(?=\s*[ap]m))\s*([ap]m)?)?$/;

// Reads the times that depend on the browser's zone, and ages: "14:03", "Thu 9:30", "2026-11-03 14:03", "20m ago".
// Returns the most recent time that fits, or undefined.
export function parseTime(text) {
  const t = text.trim().toLowerCase();
  const age = AGE.exec(t);
  if (age) return clock() - age[1] * UNITS[age[2][0]];
  const [, day = "", hour, minute = 0, second = 0, fraction = 0, half] = LOCAL_TIME.exec(t) ?? [];
  const hasDate = day.includes("-");
  if (!hour && !hasDate) return undefined;
  const d = new Date(hasDate ? `${day}T12:00` : clock());
  if (hasDate && date(d) !== day) return undefined;
  d.setHours(half ? (hour % 12) + (half === "pm" ? 12 : 0) : (hour ?? 0), minute, second, Math.round(fraction * 1000));
  if (DAYS.includes(day)) d.setDate(d.getDate() - ((d.getDay() - DAYS.indexOf(day) + 7) % 7 || 7));
  else if (day === "yesterday" || (!day && d > clock())) d.setDate(d.getDate() - 1);
  return d.getTime();
}

// Shows the exact time on hover.
export function timeTag(t, text = when(t)) {
  const exact = t && new Date(t).toISOString();
  return h("time", { datetime: exact || null, title: exact || null }, exact ? text : "");
}

// A copied time has its zone and milliseconds, so it means the same moment on any machine.
addEventListener("copy", e => {
  const selection = getSelection();
  const text = String(selection).trim();
  const isSelected = el => el.textContent === text && selection.containsNode(el, true);
  const time = [...document.querySelectorAll("time[datetime]")].find(isSelected);
  if (!time) return;
  e.clipboardData.setData("text/plain", time.dateTime);
  e.preventDefault();
});

// Who wrote a revision, and how. Without authentication there is no user.
export const userOf = origin => plain(origin.user || (origin.via === "server" ? "t4" : "anonymous"));
const viaOf = origin => plain([origin.via, origin.name].filter(Boolean).join(" "));
// A manager says more than "via api", which holds for every client.
export const toolOf = origin =>
  origin.manager && origin.via === "api" ? `with ${plain(origin.manager)}` : `via ${viaOf(origin)}`;
export const author = origin => (origin?.via ? `${userOf(origin)} ${toolOf(origin)}` : "");

export const selectionName = ({ object, namespace }) =>
  plain([object, namespace && `namespace ${namespace}`].filter(Boolean).join(" in "));

// "Deployment shop/web"
export const labelOf = ({ kind, namespace, name }) => plain(`${kind} ${namespace ? `${namespace}/` : ""}${name}`);
