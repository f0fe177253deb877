// SPDX-License-Identifier: Apache-2.0
// Changes users and roles. What can be reversed offers Undo, and the rest asks first.

import { announceChange } from "./actions.js";
import { del, Problem, post, put, request } from "./api.js";
import { ESCAPE_HINT, plain, unescaped } from "./bytes.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { logInAfter, me, where } from "./session.js";
import { ask, button, checkbox, field, keyRange, select, toast } from "./ui.js";

export const OPERATIONS = { read: "read", write: "write", readwrite: "read and write", call: "call" };
const SCOPES = [
  ["prefix", "everything that starts with"],
  ["key", "exactly"],
  ["all", "everything"],
];
// An empty prefix would be left out of a URL.
const EVERYTHING = { key: "\0", range_end: "\0" };

const invalid = (title, detail) => new Problem(400, { title, detail });

// A browser would resolve /users/../roles/x, and so change something else.
function segment(name) {
  if (/^\.\.?$/.test(name)) throw invalid(`The name ${name} does not fit into a URL`, "Use t4 user or t4 role for it.");
  return encodeURIComponent(name);
}

const userPath = name => `/users/${segment(name)}`;
const rolePath = name => `/roles/${segment(name)}`;
const grantPath = (user, role) => `${userPath(user)}/roles/${segment(role)}`;
const permit = (role, permission) => post(`${rolePath(role)}/permissions`, permission);

function done(message, undo) {
  const onclick = () => undo().then(() => toast("Undone."));
  announceChange();
  toast([message, ` in ${where()}.`], undo && button("Undo", () => onclick().finally(announceChange), "link"));
}

const ownRisk = user => (user === me.user ? " This is your own account, so you cannot take this back yourself." : "");
const nameField = () => field("Name", "name", "", { required: true, autocapitalize: "none" });
const passwordFields = required =>
  [
    ["Password", "password"],
    ["Repeat the password", "repeated"],
  ].map(([label, name]) => field(label, name, "", { type: "password", autocomplete: "new-password", required }));

function passwordOf({ password, repeated }) {
  if (password !== repeated) throw invalid("The passwords differ", "Type the same password twice.");
  return password || undefined;
}

export const addUser = () =>
  ask({
    heading: "New user",
    text: "A user without a password needs a client certificate with this name, and cannot get a password later.",
    fields: [nameField(), passwordFields(false)],
    action: "Add user",
    async submit(form) {
      await post("/users", { name: form.name, password: passwordOf(form) });
      done(`Added the user ${plain(form.name)}`);
    },
  });

// The password is set here, because the server cannot check one while authentication is off. A wrong one would lock
// the user out.
export function enableAuth(users) {
  const root = users.find(user => user.name === "root");
  const others = users.filter(user => user !== root).map(user => plain(user.name));
  const about = !root
    ? "This creates the user root, who may do everything, and logs you in as root."
    : root.has_password
      ? "Type a new password for root, or leave both fields empty if you know the present one."
      : "Root has no password, so it needs a client certificate with the name root.";
  async function enable(password) {
    if (!root) await post("/users", { name: "root", password });
    else if (password) await put(`${userPath("root")}/password`, { password });
    await put(grantPath("root", "root"));
    await put("/auth", { enabled: true });
  }
  ask({
    heading: "Turn authentication on?",
    text: [
      `From then on, ${where()} refuses every client that does not log in. `,
      others.length
        ? `Besides root, ${count(others.length, "user")} can log in: ${others.slice(0, 10).join(", ")}${others.length > 10 ? " and others" : ""}.`
        : "Only root can log in, so first add a user for each of your programs.",
    ],
    fields: [
      h("p", {}, about),
      root?.has_password === false
        ? checkbox("I have that certificate", "", { required: true })
        : passwordFields(!root),
    ],
    action: "Turn it on",
    submit(form) {
      const password = passwordOf(form);
      return logInAfter(() => enable(password), "root", password);
    },
    advice: { "already-exists": "Close this dialog, and open it again." },
  });
}

export const changePassword = ({ name }) =>
  ask({
    heading: `Change the password of ${plain(name)}`,
    text: `Everybody who is logged in as ${plain(name)} in ${where()} has to log in again, with the new password.`,
    fields: passwordFields(true),
    action: "Change password",
    async submit(form) {
      await put(`${userPath(name)}/password`, { password: passwordOf(form) });
      done(`Changed the password of ${plain(name)}`);
    },
  });

export const deleteUser = ({ name, roles }) =>
  ask({
    heading: `Delete the user ${plain(name)}?`,
    text: `The user loses ${count(roles.length, "role")} and all access to ${where()}. There is no Undo.${ownRisk(name)}`,
    action: "Delete user",
    danger: true,
    submit: () => del(userPath(name)).then(() => done(`Deleted the user ${plain(name)}`)),
  });

export const grantRole = ({ name }, roles) =>
  ask({
    heading: `Grant a role to ${plain(name)}`,
    fields: select(
      "Role",
      "role",
      roles.map(role => [role, plain(role)]),
    ),
    action: "Grant role",
    async submit({ role }) {
      const path = grantPath(name, role);
      await put(path);
      done(`Granted ${plain(role)} to ${plain(name)}`, () => del(path));
    },
  });

export function revokeRole({ name }, role) {
  const path = grantPath(name, role);
  const isOwn = name === me.user && role === "root";
  const submit = () =>
    del(path).then(() => done(`Revoked ${plain(role)} from ${plain(name)}`, !isOwn && (() => put(path))));
  if (!isOwn) return submit();
  ask({ heading: "Give up the role root?", text: ownRisk(name), action: "Revoke", danger: true, submit });
}

export const addRole = () =>
  ask({
    heading: "New role",
    text: "The names t4:monitor, t4:backup, t4:deploy and t4:history carry some of root's rights.",
    fields: nameField(),
    action: "Add role",
    submit: ({ name }) => post("/roles", { name }).then(() => done(`Added the role ${plain(name)}`)),
  });

export function deleteRole({ name, permissions }, users) {
  const holders = users.filter(user => user.roles.includes(name));
  async function undo() {
    await post("/roles", { name });
    for (const permission of permissions) await permit(name, permission);
    for (const user of holders) await put(grantPath(user.name, name));
  }
  ask({
    heading: `Delete the role ${plain(name)}?`,
    text: `This takes ${count(permissions.length, "permission")} from ${count(holders.length, "user")} in ${where()}. If the role has a quota, Undo does not bring that back.`,
    action: "Delete role",
    danger: true,
    submit: () => del(rolePath(name)).then(() => done(`Deleted the role ${plain(name)}`, undo)),
  });
}

function rangeOf({ scope, text }) {
  if (scope === "all" && text) throw invalid("You chose everything, but also typed a name", "Change one of them.");
  if (scope !== "all" && !text) throw invalid("The name is empty", "Type one, or choose everything.");
  if (text.endsWith("*"))
    throw invalid("A * is not a wildcard here", "Leave it out for a prefix, or write \\x2a for a real asterisk.");
  return { [scope === "key" ? "key" : "prefix"]: unescaped(text) };
}

const sameRange = (a, b) => ["key", "range_end", "prefix"].every(part => a[part] === b[part]);

// The server revokes all permissions for a range at once, so those that should stay are granted again.
async function replacePermissions(role, { key, range_end, prefix }, remaining) {
  const query = prefix === "" ? EVERYTHING : { key, range_end, prefix };
  await request("DELETE", `${rolePath(role)}/permissions`, { query });
  for (const permission of remaining) await permit(role, permission);
}

const describe = p => [OPERATIONS[p.op], " on ", keyRange(p)];

export const grantPermission = ({ name, permissions }) =>
  ask({
    heading: `Grant a permission to ${plain(name)}`,
    text: `It replaces the role's permission for the same keys. ${ESCAPE_HINT}`,
    fields: [
      select("May", "op", Object.entries(OPERATIONS)),
      select("Applies to", "scope", SCOPES),
      field("Key or function name", "text", "", { autocapitalize: "none" }),
    ],
    action: "Grant permission",
    async submit(form) {
      const granted = { op: form.op, ...rangeOf(form) };
      const before = permissions.filter(p => sameRange(p, granted));
      await permit(name, granted);
      done(["Granted ", describe(granted), ` to ${plain(name)}`], () => replacePermissions(name, granted, before));
    },
  });

export async function revokePermission({ name, permissions }, revoked) {
  const others = permissions.filter(p => p !== revoked && sameRange(p, revoked));
  await replacePermissions(name, revoked, others);
  done(["Revoked ", describe(revoked), ` from ${plain(name)}`], () => permit(name, revoked));
}
