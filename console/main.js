// SPDX-License-Identifier: Apache-2.0
// The frame around the pages: navigation, the user and the server's status.

import { abandonReads, auth, get, lazy, optional, Problem, pulse, request } from "./api.js";
import { escaped, plain } from "./bytes.js";
import { $, fill, h } from "./dom.js";
import { explain } from "./errors.js";
import { find } from "./find.js"; // not lazy, or a fast typist would lose the first keystrokes
import { clock, hms, setClock } from "./format.js";
import { here } from "./place.js";
import { href, route, set } from "./router.js";
import {
  backButton,
  hasRole,
  homePrefix,
  logOut,
  me,
  readablePrefixes,
  server,
  startSession,
  switchUser,
} from "./session.js";
import { help, pageKeys, setup } from "./shortcuts.js";
import { button, checkViews, errorBox, poll, toolbar } from "./ui.js";

// After this long without an answer, the console says so. After the longer time, it sends its reads again.
const LATE_MS = 3000;
const LOST_MS = 10000;
const isCatalog = () => server.database === "catalog";
// The pages that fit into a phone's bottom bar.
const PHONE_BAR = ["overview", "keys", "changes", "branches"];
const FLEET_BAR = ["overview", "databases", "members", "log"];
// `scoped` pages take a prefix.
const page = (name, key, more) => ({ id: name.toLowerCase(), name, key, ...more });
const GROUPS = {
  "": [page("Overview", "o"), page("Databases", "f", { role: "root", shown: isCatalog })],
  Data: [
    page("Keys", "k", { scoped: true }),
    page("Changes", "c", { scoped: true }),
    page("Marks", "r"),
    page("Branches", "b", { role: "root" }),
    page("Watch", "w", { scoped: true }),
  ],
  Monitoring: [
    page("Durability", "d"),
    page("Members", "m"),
    page("Contents", "n", { scoped: true }),
    page("Traffic", "t"),
    page("Usage", "u", { role: "t4:monitor" }),
    page("Log", "l", { role: "root" }),
  ],
  Administration: [
    page("Scripts", "s", { role: "t4:deploy" }),
    page("Access", "a"),
    page("Settings", "e", { role: "t4:monitor", shown: () => !server.hosted }),
  ],
};
const PAGES = Object.values(GROUPS).flat();
const main = $("#main");
const nav = $("#nav");
const more = button("More", () => openMenu(!nav.classList.contains("open")), "", { id: "more" });
let current = null;
let pages = []; // those in this user's menu
let titlePrefix = "";
let answeredAt = 0;
let isCritical = false; // another server or a tenant may be in trouble without an alarm here

function openMenu(open) {
  nav.classList.toggle("open", open);
  more.setAttribute("aria-expanded", open);
  more.textContent = open ? "Close menu" : "More";
  if (open) $("a, button", nav).focus();
}

// Most pages show one prefix at a time, so a user with several gets a choice.
function prefixChoice() {
  const prefixes = readablePrefixes();
  const onchange = e => set({ prefix: prefixes[e.target.selectedIndex], key: null, match: null });
  const options = prefixes.map(prefix => h("option", {}, escaped(prefix)));
  return prefixes.length > 1 && h("p.switch", {}, h("select", { "aria-label": "Your prefixes", onchange }, options));
}

// Points the menu at the prefix that the user is working in. Keys starts with the list of all of them.
function followPrefix(prefix) {
  const prefixes = readablePrefixes();
  const home = homePrefix(prefix);
  for (const p of pages) {
    p.q = { prefix: p.scoped && (p.id !== "keys" || prefixes.length < 2) && home };
    $(`[data-page=${p.id}]`, nav).href = href(p.id, p.q);
  }
  if (prefixes.length > 1) $("select", nav).selectedIndex = prefixes.indexOf(home);
}

function buildFrame() {
  const isShown = p => (!p.role || hasRole(p.role)) && p.shown?.() !== false;
  pages = PAGES.filter(isShown);
  const search = () => find(pages);
  const bar = isCatalog() ? FLEET_BAR : PHONE_BAR;
  const item = p =>
    h(
      bar.includes(p.id) ? "li.main" : "li",
      {},
      h("a", { "data-page": p.id }, h("span", {}, p.name), h("kbd", {}, p.key)),
    );
  setup(pages, {
    "/": [search, "Find a key, a moment or a page"],
    z: [() => $("#toast button")?.focus(), "Go to the message, and its Undo"],
    "?": [help, "Show this help"],
  });
  $("#open-find").onclick = search;
  fill(
    nav,
    !isCatalog() &&
      h(
        "p.switch",
        {},
        button("Switch branch", async () => (await lazy("./switcher.js")).switchBranch(), "link"),
      ),
    here && h("p.switch", {}, backButton("link")),
    prefixChoice(),
    Object.entries(GROUPS).map(([heading, group]) => [
      heading && h("h2", {}, heading),
      h("ul", {}, group.filter(isShown).map(item)),
    ]),
    me.user &&
      h(
        "p.user",
        {},
        h("b", {}, plain(me.user)),
        auth.token ? button("Log out", logOut, "link") : button("Switch user", switchUser, "link"),
      ),
    more,
  );
}

async function openPage(id) {
  const entry = PAGES.find(p => p.id === id);
  const visit = { id, controller: new AbortController() };
  const { signal } = visit.controller;
  const hadFocus = document.activeElement !== document.body;
  current?.controller.abort();
  current = visit;
  for (const a of nav.querySelectorAll("a")) a.ariaCurrent = a.dataset.page === id ? "page" : null;
  document.documentElement.removeAttribute("data-past");
  document.title = `${titlePrefix}${entry?.name || "Not found"} · t4`;
  pageKeys(null);
  try {
    if (!entry) throw new Problem(404, { title: "This page does not exist", detail: "Choose a page from the menu." });
    const { default: start } = await lazy(`./page-${id}.js`);
    if (signal.aborted) return;
    main.className = id;
    main.scrollTop = 0;
    Object.assign(visit, start(fill(main), route().q, signal));
    pageKeys(visit.keys);
    if (hadFocus && document.activeElement === document.body) main.focus({ preventScroll: true });
  } catch (e) {
    if (!signal.aborted) fill(main, errorBox(e));
  }
}

function show() {
  const { page: id, q } = route();
  openMenu(false);
  followPrefix(q.prefix);
  if (current?.id === id && current.update) return current.update(q);
  for (const dialog of document.querySelectorAll("dialog[open]:not(.login)")) dialog.close();
  openPage(id);
}

// Nobody may mistake a branch for production. Another server may answer at this address later.
function showBranch({ branch, outside_branch: outside, parent_store: parent }) {
  const name = outside && branch === "main" ? outside : branch;
  const isBranch = name !== "main" || Boolean(outside);
  const title = document.title.slice(titlePrefix.length);
  titlePrefix = isBranch ? `[${plain(name)}] ` : "";
  document.title = titlePrefix + title;
  document.documentElement.toggleAttribute("data-branch", isBranch);
  fill($("#branch"), isBranch && [`branch ${plain(name)}`, outside && h("small", {}, ` of ${plain(parent)}`)]);
}

function verdict({ state, alarms: [alarm], members: { reachable, total } }) {
  const members = `${reachable} of ${total}`;
  if (state === "waiting") return [total > 1 ? `No leader, ${members} reachable` : "No leader"];
  if (reachable < total) return [`${members} reachable`, alarm?.name !== "MEMBERS" && `Alarm: ${alarm?.name}`];
  if (alarm || isCritical) return [alarm ? `Alarm: ${alarm.name}` : "Needs attention"];
  return [total > 1 ? `Healthy, ${members}` : "Healthy"];
}

function showPulse(kind, ...texts) {
  $("#pulse").className = kind;
  fill(
    $("#pulse"),
    h("i"),
    texts.filter(Boolean).map(text => h("span", {}, text)),
  );
}

function showOutage(title, text = "") {
  pulse.lostSince ??= answeredAt;
  const since = answeredAt ? `This page shows the state of ${hms(answeredAt)}, and recovers by itself.` : "";
  const message = `${title}. ${text} ${since}`.replace("  ", " ");
  document.documentElement.toggleAttribute("data-outage", true);
  showPulse("bad", title, "Retrying");
  if ($("#outage").textContent !== message) fill($("#outage"), message);
}

async function readStatus() {
  const timers = [setTimeout(showOutage, LATE_MS, "The server is not responding"), setTimeout(abandonReads, LOST_MS)];
  const onanswer = () => timers.forEach(clearTimeout); // a login may follow, and take any time
  return request("GET", "/status", { onanswer }).finally(onanswer);
}

// Tells every view whether the server answers, and whether the database has changed.
async function heartbeat() {
  let status;
  try {
    status = await readStatus();
  } catch (e) {
    return showOutage(
      e.title,
      e.type && explain(e, { unavailable: "", "permission-denied": "", "unknown-database": "" }).text,
    );
  }
  Object.assign(server, { outside_branch: null }, status);
  setClock(status.time);
  fill($("#cluster"), status.database ?? status.name);
  // In a fleet, only a few routes reach the catalog without its name.
  auth.database = isCatalog() ? status.database : null;
  auth.isStandby = Boolean(status.standby);
  showBranch(status);
  showPulse(
    status.alarms.length || isCritical || status.state === "waiting" ? "bad" : "good",
    ...verdict(status),
    status.standby && `Standby, ${Math.ceil(status.standby.lag_ms / 1000)} s behind`,
    `rev ${status.revision}`,
    hms(clock()),
  );
  const wasLost = pulse.lostSince !== null;
  Object.assign(pulse, { revision: status.revision, lostSince: null });
  answeredAt = clock();
  document.documentElement.removeAttribute("data-outage");
  fill($("#outage"));
  checkViews(wasLost);
}

async function diagnose() {
  const diagnosis = hasRole("t4:monitor") && (await optional(get("/diagnosis", { limit: 1 })));
  isCritical = diagnosis?.findings?.[0]?.severity === "critical";
}

async function boot() {
  try {
    await startSession();
  } catch (e) {
    const advice = { "permission-denied": "Ask the server's administrator." };
    if ($(".problem p", main)?.textContent !== explain(e, advice).text)
      fill(main, errorBox(e, null, advice), toolbar(backButton("primary")));
    return setTimeout(boot, 2000);
  }
  await heartbeat();
  buildFrame();
  if (!location.hash && isCatalog() && me.admin) history.replaceState(null, "", href("databases"));
  poll(heartbeat, 1000);
  diagnose();
  poll(diagnose, 10000);
  addEventListener("hashchange", show);
  show();
}

$(".skip").onclick = e => {
  e.preventDefault();
  main.focus();
};
nav.onkeydown = e => {
  if (e.key !== "Escape" || !nav.classList.contains("open")) return;
  e.stopPropagation();
  openMenu(false);
  more.focus();
};
// A link to the page that is already open changes no URL.
addEventListener("click", e => e.target !== more && !e.target.closest("#nav select") && openMenu(false));
// Leaving a page aborts its requests, which is not an error.
addEventListener("unhandledrejection", e => e.reason?.name === "AbortError" && e.preventDefault());
boot();
