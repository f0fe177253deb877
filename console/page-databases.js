// SPDX-License-Identifier: Apache-2.0
// The databases of a fleet, and the details of one.

import { copy, copyButton } from "./actions.js";
import { get, post, request } from "./api.js";
import { plain } from "./bytes.js";
import { changes, labelText, loginState, settingFacts, settingFields } from "./database-settings.js";
import { fill, h } from "./dom.js";
import { causeOf } from "./errors.js";
import { findingList, readFindings, shellWord } from "./findings.js";
import { bytes, count, num, timeTag } from "./format.js";
import { openPlace } from "./place.js";
import { go, set } from "./router.js";
import {
  ask,
  button,
  choice,
  code,
  describe,
  facts,
  field,
  keepFocus,
  link,
  live,
  searchBox,
  select,
  table,
  title,
  toast,
  toolbar,
  words,
} from "./ui.js";

const PAGE = 100;
const PIECE_BYTES = 512 * 1024; // fits with the smallest --max-request-bytes
const pathOf = d => `/databases/${encodeURIComponent(d.name)}`;
const dollars = cents => `$${((cents ?? 0) / 100).toFixed(2)}`;
const stateOf = d => (d.state === "ready" ? d.run_state : d.state);
const loginOf = d => (d.state === "ready" ? loginState(d) : "");
const copyable = (text, what = text) => h("div", {}, h("code", {}, words(text)), copyButton(text, what));
const LOCKED = "In its Settings, set Authentication to Not required.";
const open = d =>
  openPlace(d.name).catch(e => toast(describe(e, { "permission-denied": !d.auth_enabled ? LOCKED : "" })));
const nameField = label =>
  field(label, "name", "", {
    required: true,
    maxlength: 40,
    pattern: "[a-z0-9]+(-[a-z0-9]+)*",
    title: "Lowercase letters and digits, with single hyphens between them",
    autocapitalize: "none",
  });
const openButton = (d, kind) =>
  d.state === "ready" && button("Open", () => open(d), kind, { "aria-label": `Open ${d.name}` });

const foldedSettings = async () =>
  h(
    "details.more",
    {},
    h("summary", {}, "More settings"),
    field("File of its seal key", "key"),
    settingFields({}, await get("/config")),
  );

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

function showCreated(d) {
  const login = d.client_ca ? " --cert=FILE --key=FILE" : d.no_auth ? "" : " --user=root";
  const command = `t4 status --endpoints=${shellWord(location.origin)} --database=${d.name}${login}`;
  ask({
    heading: `Created ${d.name}`,
    text: [
      d.root_password && "Save the password, because it is shown only now. ",
      d.warning && plain(`Warning: ${d.warning}.`),
    ],
    fields: h(
      "div.stacked",
      {},
      facts(
        d.root_password && ["Password of its root", copyable(d.root_password, "the password")],
        d.endpoints.length > 0 && ["Endpoints", d.endpoints.map(url => copyable(url))],
        ["Try it", copyable(command, "the command")],
      ),
    ),
    action: "Done",
  });
}

async function create() {
  ask({
    heading: "New database",
    text: "It has its own users. Without a password or a client CA, the server chooses root's password.",
    fields: [
      nameField("Name"),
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
      await foldedSettings(),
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
      const created = await post("/databases", { name, ...source, ...changes({}, typed) });
      go("databases", { d: name });
      if (created.repeated) toast(`${name} already exists. Root password gives its root a new one.`);
      else showCreated(created);
    },
  });
}

async function attach() {
  ask({
    heading: "Attach a database",
    text: "This fleet then serves an existing database where it is. Stop its server, or detach it from its fleet, first.",
    fields: [
      nameField("Name"),
      field("URL", "url", "", { required: true }),
      eitherOr("If its server was killed, or its fleet is gone", "force", "Refuse", "Attach it anyway"),
      await foldedSettings(),
    ],
    action: "Attach database",
    advice: { conflict: "If you are sure, choose Attach it anyway." },
    async submit({ name, url, force, key, ...typed }) {
      const place = { url, force: Boolean(force), seal_key: key || undefined };
      await post(`${pathOf({ name })}:attach`, { ...place, ...changes({}, typed) });
      toast(`Attached ${name}.`);
      go("databases", { d: name });
    },
  });
}

function tools(d, reload, config) {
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
  const undrop = () =>
    act("undrop", "is back").catch(e =>
      causeOf(e) === "already-exists" ? undropAs(`Another database is called ${d.name} now. `) : Promise.reject(e),
    );
  const undropAs = (why = "") =>
    ask({
      heading: `Bring ${d.name} back under another name`,
      text: `${why}Its clients will need the endpoints of the new name.`,
      fields: nameField("New name"),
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
      fields: settingFields(d, config),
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
      advice: { conflict: "If you are sure, choose Drop it anyway." },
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
      advice: { conflict: "If you are sure, choose Detach it anyway." },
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
      button("Under another name", () => undropAs(), "link", {
        "aria-label": `Bring ${d.name} back under another name`,
      }),
    ];
  return [
    openButton(d, "primary"),
    button("Settings", edit),
    d.alarms?.length > 0 && button("Disarm", disarm),
    button("Root password", resetRoot),
    d.run_state === "awake"
      ? button("Sleep", () => act("sleep", "is asleep"), "", { "data-name": "sleep" })
      : button("Wake", () => act("wake", "is awake"), "", { "data-name": "sleep" }),
    button("Detach", detach),
    button("Drop", drop),
  ];
}

// --- views ---

function quotaBar(d) {
  const percent = d.quota_used_percent ?? 0;
  const tight = d.findings.find(f => f.check.endsWith("_full"));
  const text = `${percent} % of ${bytes(d.effective_quota_bytes)}`;
  return (
    d.effective_quota_bytes > 0 &&
    h(tight ? `span.share.is-${tight.severity}` : "span.share", { vars: { share: `${percent}%` } }, text)
  );
}

const branchRow = (d, name) => [
  code(name),
  d.awake_branches?.includes(name) ? "awake" : "asleep",
  openButton({ ...d, name: `${d.name}/${name}` }, "link"),
];

const detail = ({ items: [d], servers, failure, config }, reload) => [
  title("h2", d.name, link("All databases", "databases"), tools(d, reload, config)),
  findingList({ findings: d.findings, servers, failure }, false),
  d.problem && !d.findings.some(f => f.reason === d.problem) && h("p.bad", {}, plain(d.problem)),
  facts(
    ["State", stateOf(d)],
    loginOf(d) && ["Login", loginOf(d)],
    d.alarms?.length > 0 && ["Alarms", h("b.bad", {}, plain(d.alarms.join(", ")))],
    ["Created", timeTag(d.created)],
    d.size_bytes > 0 && ["Size", bytes(d.size_bytes)],
    quotaBar(d) && ["Quota used", quotaBar(d)],
    d.branches > 0 && ["Branches", `${d.branches}, adding ${bytes(d.branch_bytes ?? 0)}`],
    d.uncounted_branches > 0 && ["Older branches", `${d.uncounted_branches}, not counted against the quota`],
    d.run_state === "awake" && ["Rate", `${count(d.requests_per_minute ?? 0, "request")} a minute`],
    d.run_state === "awake" && ["Bucket cost at this rate", `${dollars(d.cost_cents_per_month)} a month`],
    d.leader && ["Leader", plain(d.leader)],
  ),
  h("div.stacked", {}, facts(["Endpoints", d.endpoints.map(url => copyable(url))], ["Stored at", copyable(d.url)])),
  h("h2", {}, "Settings"),
  facts(...settingFacts(d, config)),
  d.branch_names && [
    h("h2", {}, "Branches"),
    table(
      ["Branch", "State", "Console"],
      d.branch_names.toSorted().map(name => branchRow(d, name)),
    ),
  ],
];

// The check database_nearly_full is the problem "nearly full".
const problemOf = f => f.check.replace("database_", "").replaceAll("_", " ");
const problemsOf = d => [...new Set(d.findings.map(problemOf))];
const ifAwake = (d, text) => d.run_state === "awake" && text;
// Each has a heading, a cell, and what it sorts by. Numbers begin with the largest.
const COLUMNS = [
  ["Database", d => link(plain(d.name), "databases", { d: d.name }), d => d.name],
  [
    "Problem",
    d => d.findings.length > 0 && h(`b.is-${d.findings[0].severity}`, {}, problemsOf(d).join(", ")),
    d => d.urgency,
  ],
  ["State", stateOf, stateOf],
  ["Login", loginOf, loginOf],
  [">Size", d => d.size_bytes > 0 && bytes(d.size_bytes), d => d.size_bytes],
  ["Quota", quotaBar, d => d.quota_used_percent ?? 0],
  [">Branches", d => d.branches, d => d.branches ?? 0],
  [">Requests/min", d => ifAwake(d, num(d.requests_per_minute)), d => d.requests_per_minute],
  [">Cost/month", d => ifAwake(d, dollars(d.cost_cents_per_month)), d => d.cost_cents_per_month],
  ["Labels", d => plain(labelText(d.labels, ", "))],
  ["Console", d => openButton(d, "link")],
];
const sortKey = name => COLUMNS.find(([head]) => head.replace(">", "") === name)?.[2];

function sortedTable(items, q, cut) {
  const by = sortKey(q.sort) ? q.sort : "Problem";
  const key = sortKey(by);
  const sign = (items.length > 0 && typeof key(items[0]) === "number") === !q.reverse ? -1 : 1;
  const sorted = items.toSorted((a, b) => sign * ((key(a) > key(b)) - (key(a) < key(b))));
  const choose = sort => set({ sort, reverse: sort === by && !q.reverse, page: null });
  return table(
    COLUMNS.map(([head]) => head),
    cut(sorted).map(d => COLUMNS.map(([, cell]) => cell(d))),
    "No databases found.",
    { by, direction: sign > 0 ? "ascending" : "descending", has: sortKey, choose },
  );
}

function summary({ items, fleet, findings, failure }, q) {
  const awake = items.filter(d => d.run_state === "awake").length;
  const branches = items.reduce((n, d) => n + (d.branches ?? 0), 0);
  const own = findings.filter(f => !f.check.startsWith("database_") && f.severity !== "note");
  const problems = new Map(findings.filter(f => f.database).map(f => [problemOf(f), f.severity]));
  const hasMore = problem => findings.some(f => !f.database && problemOf(f) === problem);
  const toggle = ([problem, severity]) =>
    button(
      `${num(items.filter(d => problemsOf(d).includes(problem)).length)}${hasMore(problem) ? "+" : ""} ${problem}`,
      () => set({ problem: q.problem !== problem && problem, page: null }),
      `is-${severity}`,
      { "aria-pressed": String(q.problem === problem) },
    );
  if (q.problem && !problems.has(q.problem)) problems.set(q.problem, "note");
  return [
    h(
      "p.summary",
      {},
      `${count(items.length, "database")}: ${num(awake)} awake. `,
      branches > 0 && `They have ${count(branches, "branch", "branches")}. `,
      `Their bucket requests cost ${dollars(fleet.cost_cents_per_month)} a month at S3's list prices.`,
    ),
    failure && findingList({ failure }),
    own.map(f =>
      h("p", {}, h(`b.is-${f.severity}`, {}, f.severity), ` ${plain(f.text)} `, link("What to do", "overview")),
    ),
    problems.size > 0 && toolbar("Need attention:", [...problems].map(toggle)),
  ];
}

function listing(state, q, reload) {
  const terms = (q.match ?? "").toLowerCase().split(" ");
  const items = state.items.filter(
    d =>
      d.name.startsWith(q.prefix ?? "") &&
      terms.every(word => `${d.name} ${labelText(d.labels, " ")}`.toLowerCase().includes(word)) &&
      (!q.problem || problemsOf(d).includes(q.problem)),
  );
  const pages = Math.ceil(items.length / PAGE);
  const page = Math.max(1, Math.min(Number.parseInt(q.page, 10) || 1, pages));
  const cut = all => all.slice((page - 1) * PAGE, page * PAGE);
  const dropped = d => [d.name, d.problem ? plain(d.problem) : timeTag(d.delete_after), tools(d, reload)];
  const turn = (text, to) => button(text, () => set({ page: to }), "", { disabled: to < 1 || to > pages });
  return [
    q.dropped
      ? table(["Database", "Deleted after", "Action"], cut(items).map(dropped), "None was dropped.")
      : [summary(state, q), sortedTable(items, q, cut)],
    pages > 1 && toolbar(turn("Previous page", page - 1), turn("Next page", page + 1), `Page ${page} of ${pages}`),
  ];
}

// Sorting and filtering need all of them.
async function readDatabases({ d, dropped }, signal) {
  if (d) return [await get(pathOf({ name: d }), {}, signal)];
  const items = [];
  let token;
  do {
    const page = await get("/databases", { dropped, token }, signal);
    items.push(...page.items);
    token = page.next;
  } while (token);
  return items;
}

async function readFleet(q, signal) {
  const [items, { findings, servers, failure }, fleet, config] = await Promise.all([
    readDatabases(q, signal),
    readFindings({ limit: 1000 }, signal),
    !q.d && get("/fleet", {}, signal),
    q.d && get("/config", {}, signal),
  ]);
  const byDatabase = Map.groupBy(findings, f => f.database);
  for (const d of items) {
    d.findings = byDatabase.get(d.name) ?? [];
    d.urgency = d.findings.length && findings.length - findings.indexOf(d.findings[0]);
  }
  return { items, findings, servers, failure, fleet, config };
}

const isSameList = (a, b) => a.d === b.d && a.dropped === b.dropped;

export default function start(main, q, signal) {
  const [tabs, body] = [h("div"), h("div")];
  const filter = searchBox("Name or label", {
    oninput: () => set({ match: filter.value, prefix: null, page: null, d: null }, true),
  });
  const kinds = [
    ["", "In use"],
    ["true", "Dropped"],
  ];
  let last; // the newest response
  let due = 0; // a large fleet is read less often
  let reads = 0;
  async function read() {
    if (Date.now() < due) return last;
    const number = ++reads;
    const state = await readFleet(q, signal);
    // A slow answer from before the user's action must not replace the one from after it.
    if (number === reads) [last, due] = [state, Date.now() + 2 * state.items.length];
    return state;
  }
  const show = state => (q.d ? detail(state, reload) : listing(state, q, reload));
  const view = live(body, read, show, { every: 2000 });
  function reload() {
    due = 0;
    return view();
  }
  function showControls() {
    const choose = dropped => set({ dropped, page: null, problem: null });
    const refocus = keepFocus(main);
    filter.value = q.match ?? q.prefix ?? "";
    fill(tabs, !q.d && choice("Databases to list", kinds, q.dropped ?? "", choose));
    return refocus;
  }
  // Sorting and filtering need no request.
  function update(query) {
    const isSame = isSameList(query, q);
    if (!isSame || query.page !== q.page) main.scrollTop = 0;
    q = query;
    const refocus = showControls();
    if (!isSame) fill(body);
    refocus();
    return isSame ? view.redraw() : reload();
  }
  fill(
    main,
    title("h1", "Databases", null, filter, button("Attach", attach), button("New database", create, "primary")),
    tabs,
    body,
  );
  showControls();
  return { update, keys: { f: [() => filter.focus(), "Filter"], c: [create, "New database"] } };
}
