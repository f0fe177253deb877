// SPDX-License-Identifier: Apache-2.0
// The login, and what the user may do. The server enforces permissions; we only hide buttons.

import { auth, get, optional, post, request } from "./api.js";
import { plain, toBinary } from "./bytes.js";
import { $, fill, h } from "./dom.js";
import { above, goUp, here, storageKey } from "./place.js";
import { button, choice, describe, field, toolbar } from "./ui.js";

export let me = null;
let pendingLogin = null;

// The last response of /status. Whatever destroys or rolls back data says where().
export const server = {};
export function where() {
  const { name, database } = server;
  const branch = server.branch === "main" ? (server.outside_branch ?? "main") : server.branch;
  const what = branch === "main" ? (database ?? branch) : `branch ${branch}${database ? ` of ${database}` : ""}`;
  return name ? plain(`${what} on ${name}`) : location.host;
}

// Leaves the console of a database or a branch. It also works before a login, and if that place does not exist.
export function backButton(kind) {
  const top = server.database ? "All databases" : server.name ? "Back to main" : "Back to the main console";
  return here && button(above ? `Back to ${plain(above)}` : top, goUp, kind);
}

// sessionStorage survives a reload. Unlike a cookie, the browser never sends it by itself.
export function withStorage(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null; // the browser blocks storage
  }
}

function setToken(token) {
  auth.token = token;
  withStorage(storage => storage.setItem(storageKey("t4-token"), token));
}

export function logOut() {
  setToken("");
  addEventListener("pagehide", () => withStorage(storage => storage.clear())); // with the drafts
  location.reload();
}

// Runs enable(), which turns authentication on, and logs in. Other requests wait meanwhile, instead of asking.
export async function logInAfter(enable, user, password) {
  const { promise, resolve } = Promise.withResolvers();
  pendingLogin = promise;
  try {
    await enable();
  } catch (e) {
    pendingLogin = null;
    resolve();
    throw e;
  }
  const login = password && (await optional(post("/login", { user, password })));
  if (login) setToken(login.token);
  location.reload();
}

// For somebody whom a client certificate has logged in.
export const switchUser = () => showLogin(() => location.reload(), true);

const loginFields = method =>
  method === "token"
    ? field("Token", "token", "", { type: "password", required: true })
    : [
        field("User", "user", me?.user, { autocomplete: "username", autocapitalize: "none", required: true }),
        field("Password", "password", "", { type: "password", autocomplete: "current-password" }),
      ];

// A dialog leaves the page as it is, so an expired session loses no edits.
function showLogin(done, isOptional) {
  const fields = h("div", {}, loginFields("password"));
  const error = h("p.error", { role: "alert" });
  async function submit(e) {
    e.preventDefault();
    const { user, password, token: pasted } = Object.fromEntries(new FormData(e.target));
    try {
      const token = pasted?.trim() ?? (await post("/login", { user, password })).token;
      const who = await request("GET", "/whoami", { headers: { Authorization: `Bearer ${token}` } });
      setToken(token);
      // Another user must not inherit this page or its waiting requests.
      if (me && who.user !== me.user) return location.reload();
      me = who;
      pendingLogin = null;
      dialog.remove();
      done();
    } catch (problem) {
      const refusal = pasted ? "The server does not accept this token." : "The user name or password is wrong.";
      fill(error, problem.status === 401 ? refusal : describe(problem));
    }
  }
  const methods = [
    ["password", "With a password"],
    ["token", "With a token"],
  ];
  const dialog = h(
    "dialog.login",
    {
      "aria-label": "Log in",
      onclose: () => (isOptional ? dialog.remove() : dialog.isConnected && dialog.showModal()),
    },
    h(
      "form",
      { onsubmit: submit },
      h("h2", {}, me?.user && !isOptional ? "Your session has ended" : `Log in to ${plain(here) || "t4"}`),
      !isSecureContext &&
        h("p.bad", {}, "This connection is not encrypted. Others on the network can read your password."),
      choice("Method", methods, "password", method => fill(fields, loginFields(method))),
      fields,
      error,
      toolbar(h("button.primary", {}, "Log in"), isOptional ? button("Cancel", () => dialog.close()) : backButton()),
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
  $("input", fields).focus();
}

export async function startSession() {
  auth.token ??= withStorage(storage => storage.getItem(storageKey("t4-token")));
  auth.login = () => {
    // An old token would hide a client certificate, so the first request tries again without it.
    if (!me && auth.token) return setToken("");
    pendingLogin ??= new Promise(done => showLogin(done));
    return pendingLogin;
  };
  me = await get("/whoami");
}

function covers(p, key) {
  const bytes = toBinary(key);
  if (p.key === undefined) return bytes.startsWith(toBinary(p.prefix ?? ""));
  if (!p.range_end) return key === p.key;
  return bytes >= toBinary(p.key) && (p.range_end === "\0" || bytes < toBinary(p.range_end));
}

// Root may do whatever a predefined role may.
export const hasRole = (...roles) => me.admin || roles.some(role => me.roles.includes(role));
const permissionsTo = op => me.permissions.filter(p => p.op.includes(op));
export const mayWrite = key => me.admin || permissionsTo("write").some(p => covers(p, key));

// The prefixes that the user may read, without those that lie within another one.
export function readablePrefixes() {
  const all = me.admin ? [""] : permissionsTo("read").flatMap(p => (p.key === undefined ? [p.prefix ?? ""] : []));
  return [...new Set(all)].filter(p => !all.some(other => other !== p && p.startsWith(other))).sort();
}
export const prefixAround = key => readablePrefixes().find(p => key.startsWith(p));

// The server refuses a range unless the user may read all of it. Returns the readable parts of a prefix.
export function readableParts(prefix) {
  if (prefixAround(prefix) !== undefined) return [{ prefix }];
  const isApart = p => p.key !== undefined && (p.range_end || !prefixAround(p.key));
  const ranges = permissionsTo("read")
    .filter(isApart)
    .map(({ key, range_end }) => ({ key, range_end }));
  const parts = [...readablePrefixes().map(p => ({ prefix: p })), ...ranges];
  return parts.filter(r => (r.prefix ?? r.key).startsWith(prefix));
}

// Most pages show one prefix. It is the one that the user has last worked in.
let home;
export function homePrefix(visited = "") {
  home = prefixAround(visited) ?? home ?? readablePrefixes()[0] ?? "";
  return home;
}
