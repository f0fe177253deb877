// SPDX-License-Identifier: Apache-2.0
// Who may do what, and why. Root can change it here.

import * as accounts from "./accounts.js";
import { get, post } from "./api.js";
import { escaped, plain, unescaped } from "./bytes.js";
import { fill, h } from "./dom.js";
import { keyQuery, set } from "./router.js";
import { me } from "./session.js";
import { button, code, keyRange, link, live, load, table, title, toolbar } from "./ui.js";

function permission(p, action) {
  if (p.op === "call")
    return h("p", {}, "call ", code(p.key ?? `${p.prefix}*`), p.range_end && [" up to ", code(p.range_end)], action);
  const browsable = p.op !== "write" && !p.range_end;
  const range = browsable ? link(keyRange(p), "keys", p.key ? keyQuery(p.key) : { prefix: p.prefix }) : keyRange(p);
  return h("p", {}, `${accounts.OPERATIONS[p.op]} `, range, action);
}

const verdict = r => [
  h("p.big", {}, r.allowed ? h("b.good", {}, "Yes. ") : h("b.bad", {}, "No. "), plain(r.reason)),
  r.rule && permission(r.rule),
];

function question(users, q) {
  const answer = h("div.answer", { role: "status" });
  const select = (name, label, options) =>
    h(
      "select",
      { name, "aria-label": label },
      options.map(value => h("option", { value, selected: value === q[name] }, plain(value))),
    );
  function check() {
    const { user, op, key } = Object.fromEntries(new FormData(form));
    const asked = { user, op, key: unescaped(key) };
    // A user with a token from an identity provider has no account that we could name.
    const body = { ...asked, user: me.admin ? user : undefined };
    load(
      answer,
      () => key && post("/authz:check", body),
      r => (r ? verdict(r) : h("p", {}, "Enter a key, or the name of a function to call.")),
      1,
    );
    return asked;
  }
  const key = h("input", {
    name: "key",
    value: escaped(q.key ?? ""),
    "aria-label": "Key",
    size: 26,
    spellcheck: "false",
  });
  const form = h(
    "form",
    { oninput: () => set(check(), true), onsubmit: e => e.preventDefault() },
    h(
      "p.big",
      {},
      "May ",
      select("user", "User", users),
      " ",
      select("op", "Operation", ["read", "write", "delete", "call"]),
      " ",
      key,
      " ?",
    ),
  );
  check();
  return [form, answer];
}

const action = (text, subject, run) => button(text, run, "link", { "aria-label": plain(`${text}: ${subject}`) });
// While authentication is on, the server insists on a user root with the role root.
const isProtected = (...names) => me.auth_enabled && names.every(name => name === "root");

function userRow(user, roles) {
  const { name } = user;
  const lacking = [...roles.map(r => r.name).filter(role => role !== "root"), "root"].filter(
    role => !user.roles.includes(role),
  );
  const revoke = role => action("Revoke", `${role} from ${name}`, () => accounts.revokeRole(user, role));
  return [
    h("b", {}, plain(name)),
    user.roles.map(role => h("p", {}, plain(role), !isProtected(name, role) && revoke(role))),
    user.has_password ? "a password" : "a certificate",
    h(
      "p.links",
      {},
      lacking.length > 0 && action("Grant role", name, () => accounts.grantRole(user, lacking)),
      user.has_password && action("Change password", name, () => accounts.changePassword(user)),
      !isProtected(name) && action("Delete user", name, () => accounts.deleteUser(user)),
    ),
  ];
}

function roleRow(role, users) {
  const { name } = role;
  const revoke = p =>
    action("Revoke", [p.op, p.key ?? p.prefix, "from", name].filter(Boolean).join(" "), () =>
      accounts.revokePermission(role, p),
    );
  if (name === "root") return [h("b", {}, name), "do everything", ""];
  return [
    h("b", {}, plain(name)),
    role.permissions.map(p => permission(p, revoke(p))),
    h(
      "p.links",
      {},
      action("Grant permission", name, () => accounts.grantPermission(role)),
      action("Delete role", name, () => accounts.deleteRole(role, users)),
    ),
  ];
}

const adminView = (users, roles, q) => [
  !me.auth_enabled && [
    h("p.big", {}, h("b", {}, "Authentication is off."), " Every client may do everything, whatever the rules say."),
    toolbar(button("Turn authentication on", () => accounts.enableAuth(users), "primary")),
  ],
  users.length > 0 &&
    question(
      users.map(u => u.name),
      q,
    ),
  title("h2", "Users", null, button("New user", accounts.addUser)),
  table(
    ["Name", "Roles", "Logs in with", ""],
    users.map(user => userRow(user, roles)),
    "There are no users.",
  ),
  title("h2", "Roles", null, button("New role", accounts.addRole)),
  table(
    ["Name", "May", ""],
    roles.map(role => roleRow(role, users)),
    "There are no roles.",
  ),
];

const ownView = ({ user, permissions }, q) => [
  question([user], q),
  h("h2", {}, "Your permissions"),
  permissions.length
    ? permissions.map(p => permission(p))
    : h("p.none", {}, "You have none. Ask an administrator for a role."),
];

async function read(signal) {
  Object.assign(me, await get("/whoami", {}, signal)); // the last change may have affected this user
  const lists = me.admin ? await Promise.all(["/users", "/roles"].map(path => get(path, {}, signal))) : [];
  return [{ ...me }, ...lists.map(list => list.items)];
}

export default function start(main, q, signal) {
  const body = h("div");
  fill(main, title("h1", "Access"), body);
  const { redraw } = live(
    body,
    () => read(signal),
    ([, users, roles]) => (users ? adminView(users, roles, q) : ownView(me, q)),
    { every: 3000 },
  );
  function update(query) {
    q = query;
    if (!document.activeElement.closest("main form")) redraw(); // otherwise the form itself changed the URL
  }
  return { update };
}
