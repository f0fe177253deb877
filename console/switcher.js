// SPDX-License-Identifier: Apache-2.0
// Goes to the console of another branch.

import { get, optional } from "./api.js";
import { openPlace } from "./place.js";
import { hasRole, server } from "./session.js";
import { ask, field, select } from "./ui.js";

export const openBranch = (name, hash) =>
  openPlace([server.database, name !== "main" && name].filter(Boolean).join("/"), hash);

// A branch can list its descendants, but not its siblings.
function namesOf({ self, items }) {
  const parts = self.name.split("/");
  const above = server.hosted ? ["main", ...parts.map((_, i) => parts.slice(0, i + 1).join("/"))] : [];
  return [...new Set([...above, self.name, ...items.map(b => b.name)])];
}

export async function switchBranch() {
  const tree = hasRole("t4:monitor") && (await optional(get("/branches")));
  const others = tree ? namesOf(tree).filter(name => name !== server.branch) : [];
  const options = others.map(name => [name, name]);
  ask({
    heading: "Switch branch",
    text: `This is ${server.branch}. Each branch has its own login.`,
    fields: options.length ? select("Branch", "name", options) : field("Branch", "name", "", { required: true }),
    action: "Open",
    advice: { "unknown-database": "Check the name in the Branch field." },
    submit: ({ name }) => openBranch(name, location.hash.replace(/^(#\/branches)\?.*/, "$1")),
  });
}
