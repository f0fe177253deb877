// SPDX-License-Identifier: Apache-2.0
// The settings of a fleet's database. show() turns a value into text, and read() turns it back.

import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { checkbox, field, select } from "./ui.js";

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];
const SIZE = /^(\d+(?:\.\d+)?) *(?:([kmgt])i?b?|b)$/i;

// Exact, so that saving it again changes nothing.
function showSize(n) {
  if (n < 0) return "none";
  const power = UNITS.findLastIndex((_, i) => n % 1024 ** i === 0);
  return n ? `${n / 1024 ** power} ${UNITS[power]}` : "";
}

// NaN if it is not a size. A number needs its unit, because "8" is unlikely to mean 8 bytes. As in the commands, GB means GiB.
function readSize(typed, none) {
  if (typed.trim() === "none") return none;
  if (/^0*$/.test(typed.trim())) return 0;
  const [, n, unit] = SIZE.exec(typed.trim()) ?? [];
  return Math.ceil(n * 1024 ** " kmgt".indexOf(unit?.toLowerCase() ?? " "));
}

export const labelText = (labels, separator) =>
  Object.entries(labels ?? {})
    .map(pair => pair.join("="))
    .join(separator);
const lines = typed => typed.split("\n").flatMap(line => line.trim() || []);
const labelsOf = typed => Object.fromEntries(lines(typed).map(line => /^([^=]*)=?(.*)$/.exec(line).slice(1)));
const text = (name, label, more) => ({ name, label, more, show: v => v ?? "", read: v => v.trim() });
const list = (name, label) => ({ name, label, more: { rows: 2 }, show: v => (v ?? []).join("\n"), read: lines });
const number = (name, label) => ({ name, label, more: { type: "number" }, show: v => String(v || ""), read: Number });
const limit = setting => ({ ...setting, isLimit: true });
const flag = (name, label, off, on) => options(name, label, { false: off, true: on }, v => v === "true");

function options(name, label, texts, read) {
  const choices = Object.entries(texts);
  return { name, label, choices, show: v => String(v || choices[0][0]), read };
}

function size(name, label, none) {
  const read = typed => readSize(typed, none);
  const oninput = ({ target }) =>
    target.setCustomValidity(
      Number.isSafeInteger(read(target.value)) ? "" : "Type a size with its unit, such as 8GiB, or none.",
    );
  return { name, label, more: { oninput }, show: showSize, read };
}

const GROUPS = {
  General: [
    { ...list("labels", "Labels, as NAME=VALUE lines"), show: v => labelText(v, "\n"), read: labelsOf },
    options("sleep", "Sleep", { auto: "When idle", never: "Never" }, String),
    text("etcd_prefix", "Kubernetes prefix", { placeholder: "default: the server's" }),
  ],
  "Space and history": [
    { ...size("quota_bytes", "Quota, such as 8GiB", -1), serverFlag: "quota-backend-bytes", zero: "2GiB" },
    text("history_retention", "Keep history for"),
    text("upload_max_age", "Upload within"),
    text("auto_compaction_mode", "Compaction, periodic/revision"),
    { ...text("auto_compaction_retention", "Compaction keeps"), zero: "everything" },
  ],
  Access: [
    list("listen", "Own addresses, one a line"),
    list("certificate_names", "Certificate names, one a line"),
    { ...text("client_ca", "Client CA, in PEM", { rows: 2 }), read: v => v.trim() || "default" },
    flag("lua", "Lua scripts", "Refused", "Allowed"),
    flag("no_auth", "Authentication", "Required", "Not required"),
  ],
  "Limits on each server": [
    number("connections", "Most connections"),
    number("watchers", "Most watchers"),
    number("requests_per_second", "Most requests a second"),
    size("bytes_in_flight", "Most bytes in flight", 0),
  ].map(limit),
};
const SETTINGS = Object.values(GROUPS).flat();
const shown = (d, s) => s.show((s.isLimit ? d.limits : d)?.[s.name]);

// `config` is the response of /config.
function defaultOf(s, config) {
  if (s.isLimit || s.more?.rows) return undefined;
  const name = s.serverFlag ?? s.name.replaceAll("_", "-");
  const value = config.items.find(item => item.name === name)?.value;
  return (value === "0" && s.zero) || value?.replace(/^-\d+$/, "none");
}

// What clients need now. The setting only says whether the fleet insists on the database's own authentication.
export function loginState({ no_auth: isOptional, auth_enabled: isOn, client_ca: ca }) {
  if (isOn) return "needed";
  return !isOptional ? "locked out" : ca ? "certificate" : "not needed";
}

// What saving that choice would do to an existing database.
function authEffect(d, choice) {
  const isOptional = choice === "true";
  if (!d.name || isOptional === Boolean(d.no_auth)) return null;
  if (d.auth_enabled)
    return isOptional
      ? "Clients still have to log in, because its authentication is on. Its root may then turn that off."
      : "Nothing changes for its clients, because its authentication is on. Its root then cannot turn that off.";
  if (isOptional)
    return "Its authentication is off, so every client that reaches it may then read and write everything.";
  return [
    h("b.bad", {}, "This locks out every client, because its authentication is off. "),
    "To avoid that, first open the database, and turn authentication on in Access.",
    checkbox("Lock out all clients", "", { required: true }),
  ];
}

export function settingFields(d, config) {
  function control(s) {
    const placeholder = `default: ${defaultOf(s, config) ?? "none"}`;
    if (!s.choices) return field(s.label, s.name, shown(d, s), { placeholder, ...s.more });
    const el = select(s.label, s.name, s.choices);
    el.lastChild.value = shown(d, s);
    if (s.name !== "no_auth") return el;
    const effect = h("p.effect", { role: "status" });
    el.onchange = ({ target }) => fill(effect, authEffect(d, target.value));
    return [el, effect];
  }
  return Object.entries(GROUPS).map(([name, all]) => h("fieldset.grid", {}, h("legend", {}, name), all.map(control)));
}

// For facts().
export const settingFacts = (d, config) =>
  SETTINGS.map(s => {
    const [label, value, preset] = [s.label.split(",")[0], shown(d, s), defaultOf(s, config)];
    if (s.choices) return [label, s.choices.find(([v]) => v === value)[1]];
    if (value) return [label, s.name === "client_ca" ? "Its own" : plain(value.replaceAll("\n", ", "))];
    return preset && [label, plain(preset), h("small", {}, " (default)")];
  });

// Only what the user has changed, so that another administrator's changes stay.
export function changes(d, typed) {
  const body = {};
  for (const s of SETTINGS.filter(one => typed[one.name].trim() !== shown(d, one).trim())) {
    const change = { [s.name]: s.read(typed[s.name]) };
    Object.assign(body, s.isLimit ? { limits: { ...body.limits, ...change } } : change);
  }
  return body;
}
