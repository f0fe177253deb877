// SPDX-License-Identifier: Apache-2.0
// The databases of a fleet, and the details of one.

import { copy } from "./actions.js";
import { get, post, request } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { bytes, count, timeTag } from "./format.js";
import { openPlace } from "./place.js";
import { go, set } from "./router.js";
import { ask, button, choice, code, facts, field, link, load, select, table, title, toast } from "./ui.js";

const PAGE = 100;
const PIECE_BYTES = 512 * 1024; // fits with the smallest --max-request-bytes
const pathOf = d => `/databases/${encodeURIComponent(d.name)}`;
const dollars = cents => `$${((cents ?? 0) / 100).toFixed(2)}`;
const stateOf = d => (d.state === "ready" ? d.run_state : d.state);
const quotaShare = d => d.effective_quota_bytes > 0 && `${d.quota_used_percent ?? 0} %`;
const troubleOf = d =>
  [d.missing_data && "missing data", d.last_failure && "has failed", ...(d.alarms ?? [])].filter(Boolean).join(", ");
const labelText = (labels, separator) =>
  Object.entries(labels ?? {})
    .map(pair => pair.join("="))
    .join(separator);
const openButton = (d, kind) =>
  d.state === "ready" && button("Open", () => openPlace(d.name), kind, { "aria-label": `Open ${d.name}` });

// --- settings: show() turns a value into text, and read() turns it back ---

const lines = typed => typed.split("\n").flatMap(line => line.trim() || []);
const labelsOf = typed => Object.fromEntries(lines(typed).map(line => /^([^=]*)=?(.*)$/.exec(line).slice(1)));
const text = (name, label, more) => ({ name, label, more, show: v => v ?? "", read: v => v.trim() });
const list = (name, label) => ({ name, label, more: { rows: 2 }, show: v => (v ?? []).join("\n"), read: lines });
const options = (name, label, choices, read) => ({ name, label, choices, show: v => String(v || choices[0][0]), read });
const number = (name, label) => ({ name, label, more: { type: "number" }, show: v => String(v || ""), read: Number });
const flag = (name, label, off, on) =>
  options(
    name,
    label,
    [
      ["false", off],
      ["true", on],
    ],
    v => v === "true",
  );
const limit = (name, label) => ({ ...number(name, label), isLimit: true });
const SETTINGS = [
  {
    name: "labels",
    label: "Labels, one NAME=VALUE a line",
    more: { rows: 2 },
    show: v => labelText(v, "\n"),
    read: labelsOf,
  },
  number("quota_bytes", "Quota in bytes"),
  text("history_retention", "Keep history for", { placeholder: "such as 24h" }),
  text("auto_compaction_mode", "Compaction mode", { placeholder: "periodic or revision" }),
  text("auto_compaction_retention", "Compaction keeps", { placeholder: "such as 1h" }),
  text("upload_max_age", "Upload within", { placeholder: "such as 10s" }),
  options(
    "sleep",
    "Sleep",
    [
      ["auto", "When idle"],
      ["never", "Never"],
    ],
    String,
  ),
  flag("lua", "Lua scripts", "Refused", "Allowed"),
  flag("no_auth", "Authentication", "Required", "Not required"),
  list("listen", "Own addresses, one a line"),
  list("certificate_names", "Certificate names, one a line"),
  { ...text("client_ca", "Client CA, in PEM", { rows: 2 }), read: v => v.trim() || "default" },
  limit("connections", "Most connections"),
  limit("watchers", "Most watchers"),
  limit("requests_per_second", "Most requests a second"),
  limit("bytes_in_flight", "Most bytes in flight"),
];
const shown = (d, s) => s.show((s.isLimit ? d.limits : d)?.[s.name]);

function settingFields(d) {
  return SETTINGS.map(s => {
    if (!s.choices) return field(s.label, s.name, shown(d, s), s.more);
    const el = select(s.label, s.name, s.choices);
    el.lastChild.value = shown(d, s);
    return el;
  });
}

// Only what the user has changed, so that another administrator's changes stay.
function changes(d, typed) {
  const body = {};
  for (const s of SETTINGS.filter(one => typed[one.name].trim() !== shown(d, one).trim())) {
    const change = { [s.name]: s.read(typed[s.name]) };
    Object.assign(body, s.isLimit ? { limits: { ...body.limits, ...change } } : change);
  }
  return body;
}

const foldedSettings = () =>
  h("details", {}, h("summary", {}, "More settings"), field("File of its seal key", "key"), settingFields({}));

// --- actions ---

const passwordField = (label, more) =>
  field(label, "password", "", { type: "password", autocomplete: "new-password", ...more });
const eitherOr = (label, name, no, yes) =>
  select(label, name, [
    ["", no],
    ["true", yes],
  ]);

// Returns the id under which the server keeps it.
async function upload(file) {
  let snapshot;
  let offset = 0;
  do {
    ({ snapshot } = await post("/databases:upload", file.slice(offset, offset + PIECE_BYTES), { snapshot, offset }));
    offset += PIECE_BYTES;
  } while (offset < file.size);
  return snapshot;
}

function create() {
  ask({
    heading: "New database",
    text: "It has its own users. Without a password or a client CA, the server chooses root's password.",
    fields: [
      field("Name", "name", "", { required: true }),
      passwordField("Password of its root"),
      h(
        "details",
        {},
        h("summary", {}, "Start with existing data"),
        field("Copy this database", "template", "", { placeholder: "such as blue or blue/preview" }),
        field("As of this revision or time", "at", "", { placeholder: "now" }),
        field("Or a snapshot of t4 or etcd", "file", "", { type: "file" }),
        eitherOr("Its users and roles", "users", "Only a new root", "Keep them"),
      ),
      foldedSettings(),
    ],
    action: "Create database",
    async submit({ name, password, template, at, file, users, key, ...typed }) {
      const source = {
        root_password: password || undefined,
        template: template || undefined,
        template_at: at || undefined,
        snapshot: file.name ? await upload(file) : undefined,
        keep_users: Boolean(users),
        seal_key: key || undefined,
      };
      const { root_password: chosen, repeated } = await post("/databases", { name, ...source, ...changes({}, typed) });
      if (chosen)
        toast(
          [`Created ${name}. Its root has the password `, code(chosen), ", which is shown only now."],
          button("Copy", () => copy(chosen), "link"),
        );
      else toast(repeated ? `${name} already exists. Root password gives its root a new one.` : `Created ${name}.`);
      go("databases", { d: name });
    },
  });
}

function attach() {
  ask({
    heading: "Attach a database",
    text: "This fleet then serves an existing database where it is. Stop its server, or detach it from its fleet, first.",
    fields: [
      field("Name", "name", "", { required: true }),
      field("URL", "url", "", { required: true }),
      eitherOr("If its server was killed, or its fleet is gone", "force", "Refuse", "Attach it anyway"),
      foldedSettings(),
    ],
    action: "Attach database",
    async submit({ name, url, force, key, ...typed }) {
      const place = { url, force: Boolean(force), seal_key: key || undefined };
      await post(`${pathOf({ name })}:attach`, { ...place, ...changes({}, typed) });
      toast(`Attached ${name}.`);
      go("databases", { d: name });
    },
  });
}

function tools(d, reload) {
  const guard = { id: d.id }; // the name may belong to another database by now
  const send = (action, more) => request("POST", `${pathOf(d)}:${action}`, { query: { ...guard, ...more } });
  async function act(action, done) {
    const { warning } = await send(action);
    toast(action === "sleep" && warning ? `${plain(warning)}.` : `${d.name} ${done}. ${plain(warning ?? "")}`);
    await reload();
  }
  async function disarm() {
    await request("PATCH", pathOf(d), { query: guard, body: { disarm: true } });
    toast(`Ended the alarms of ${d.name}.`);
    await reload();
  }
  const undrop = () => act("undrop", "is back");
  const undropAs = () =>
    ask({
      heading: `Bring ${d.name} back under another name`,
      text: "Its clients will need the endpoints of the new name.",
      fields: field("New name", "name", "", { required: true }),
      action: "Undrop database",
      async submit({ name }) {
        await send("undrop", { new_name: name });
        toast(`${d.name} is back as ${name}.`);
        go("databases", { d: name });
      },
    });
  const resetRoot = () =>
    ask({
      heading: `New password for the root of ${d.name}`,
      text: "The old password stops working. Branches keep their own.",
      fields: passwordField("New password", { required: true }),
      action: "Set password",
      async submit({ password }) {
        await request("PATCH", pathOf(d), { query: guard, body: { root_password: password } });
        toast(`The root of ${d.name} has a new password.`);
        await reload();
      },
    });
  const edit = () =>
    ask({
      heading: `Settings of ${d.name}`,
      text: "An empty field takes the server's default.",
      fields: settingFields(d),
      action: "Save",
      async submit(typed) {
        const { warning } = await request("PATCH", pathOf(d), { query: guard, body: changes(d, typed) });
        toast(`Saved the settings of ${d.name}. ${plain(warning ?? "")}`);
        await reload();
      },
    });
  const drop = () =>
    ask({
      heading: `Drop ${d.name}?`,
      text: "Its clients lose access to it and to its branches at once. You can undo this until its data is deleted.",
      fields: eitherOr("If it is damaged, or another server has it", "force", "Refuse", "Drop it anyway"),
      action: "Drop database",
      danger: true,
      async submit({ force }) {
        await request("DELETE", pathOf(d), { query: { ...guard, force } });
        toast(`Dropped ${d.name}.`, button("Undo", undrop, "link"));
        go("databases", { dropped: true });
      },
    });
  const detach = () =>
    ask({
      heading: `Detach ${d.name}?`,
      text: "This fleet stops serving it. Its data stays, for t4 run or for another fleet.",
      fields: eitherOr("If it cannot be read or closed", "force", "Refuse", "Detach it anyway"),
      action: "Detach database",
      danger: true,
      async submit({ force }) {
        const { url } = await send("detach", { force });
        toast(
          [`Detached ${d.name}. It is at `, code(url), "."],
          button("Copy", () => copy(url), "link"),
        );
        go("databases");
      },
    });
  if (d.state === "dropped")
    return [
      button("Undrop", undrop, "link", { "aria-label": `Undrop ${d.name}` }),
      " ",
      button("Under another name", undropAs, "link", { "aria-label": `Bring ${d.name} back under another name` }),
    ];
  return [
    openButton(d, "primary"),
    button("Settings", edit),
    d.alarms?.length > 0 && button("Disarm", disarm),
    button("Root password", resetRoot),
    d.run_state === "awake"
      ? button("Sleep", () => act("sleep", "is asleep"))
      : button("Wake", () => act("wake", "is awake")),
    button("Detach", detach),
    button("Drop", drop),
  ];
}

// --- views ---

function describe({ name, choices }, value) {
  if (choices) return choices.find(([v]) => v === value)[1];
  return name === "client_ca" ? "Its own" : plain(value.replaceAll("\n", ", "));
}

const detail = (d, reload) => [
  title("h2", d.name, link("All databases", "databases"), tools(d, reload)),
  d.problem && h("p.bad", {}, plain(d.problem)),
  d.last_failure && h("p.bad", {}, `When it last failed: ${plain(d.last_failure)}`),
  facts(
    ["State", stateOf(d)],
    troubleOf(d) && ["Problem", h("b.bad", {}, plain(troubleOf(d)))],
    ["Endpoints", (d.endpoints ?? []).map(url => h("div", {}, code(url)))],
    ["Stored at", code(d.url)],
    ["Created", timeTag(d.created)],
    d.size_bytes > 0 && ["Size", bytes(d.size_bytes)],
    quotaShare(d) && ["Quota used", `${quotaShare(d)} of ${bytes(d.effective_quota_bytes)}`],
    d.branches > 0 && ["Branches", `${d.branches}, adding ${bytes(d.branch_bytes ?? 0)}`],
    d.uncounted_branches > 0 && ["Older branches", `${d.uncounted_branches}, not counted against the quota`],
    d.run_state === "awake" && ["Rate", `${count(d.requests_per_minute ?? 0, "request")} a minute`],
    d.run_state === "awake" && ["Bucket requests", `${dollars(d.cost_cents_per_month)} a month at this rate`],
    d.leader && ["Leader", plain(d.leader)],
    ...SETTINGS.map(s => shown(d, s) && [s.label.split(",")[0], describe(s, shown(d, s))]),
  ),
];

function listing(fleet, { items, next }, q, reload) {
  const live = d => [
    link(d.name, "databases", { d: d.name }),
    troubleOf(d)
      ? h("b.bad", {}, `${stateOf(d)}, ${plain(troubleOf(d))}`)
      : h(d.run_state === "failed" ? "b.bad" : "span", {}, stateOf(d)),
    d.size_bytes > 0 && bytes(d.size_bytes),
    quotaShare(d),
    d.branches > 0 && String(d.branches),
    d.run_state === "awake" && String(d.requests_per_minute ?? 0),
    d.run_state === "awake" && dollars(d.cost_cents_per_month),
    plain(labelText(d.labels, ", ")),
    openButton(d, "link"),
  ];
  const dropped = d => [d.name, d.problem ? plain(d.problem) : timeTag(d.delete_after), tools(d, reload)];
  return [
    h(
      "p.summary",
      {},
      `${count(fleet.databases, "database")}: ${fleet.awake} awake, ${fleet.failed} failed. `,
      `Their bucket requests cost ${dollars(fleet.cost_cents_per_month)} a month at S3's list prices.`,
    ),
    fleet.troubled?.length > 0 &&
      h("p.bad", {}, "These need help:", ...fleet.troubled.flatMap(d => [" ", link(d, "databases", { d })])),
    q.dropped
      ? table(["Database", "Deleted after", "Action"], items.map(dropped), "None was dropped.")
      : table(
          [
            "Database",
            "State",
            ">Size",
            ">Quota",
            ">Branches",
            ">Requests a minute",
            ">Cost a month",
            "Labels",
            "Console",
          ],
          items.map(live),
          "No databases found.",
        ),
    next &&
      h(
        "p.actions",
        {},
        button("Next page", () => set({ token: next })),
      ),
  ];
}

export default function start(main, q, signal) {
  const body = h("div");
  const filter = h("input", {
    type: "search",
    value: q.prefix,
    placeholder: "Name begins with",
    "aria-label": "Name begins with",
    oninput: () => set({ prefix: filter.value, token: null, d: null }, true),
  });
  const kinds = [
    ["", "In use"],
    ["true", "Dropped"],
  ];
  const reload = () => update(q);
  function update(query) {
    q = query;
    if (q.d)
      return load(
        body,
        () => get(pathOf({ name: q.d }), {}, signal),
        d => detail(d, reload),
      );
    const { prefix, dropped, token } = q;
    return load(
      body,
      () =>
        Promise.all([get("/fleet", {}, signal), get("/databases", { prefix, dropped, token, limit: PAGE }, signal)]),
      ([fleet, page]) => [
        choice("Databases to list", kinds, dropped ?? "", kind => set({ dropped: kind, token: null })),
        listing(fleet, page, q, reload),
      ],
    );
  }
  fill(
    main,
    title("h1", "Databases", null, filter, button("Attach", attach), button("New database", create, "primary")),
    body,
  );
  reload();
  return { update, keys: { f: [() => filter.focus(), "Filter"], c: [create, "New database"] } };
}
