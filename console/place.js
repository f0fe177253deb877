// SPDX-License-Identifier: Apache-2.0
// The console of each database and branch has its own path, /db/NAME/ui/, and its own login.

import { refusalOf } from "./api.js";

const [, root, selected] = /^(.*?)(?:\/db\/([^/]+))?\/ui\/[^/]*$/.exec(location.pathname);

// NAME, or "" without that prefix.
export const here = decodeURIComponent(selected ?? "");
// All of them share the tab's storage.
export const storageKey = name => (root || here ? `${name} ${root}/db/${here}` : name);

// The place that this one was opened from: a branch's parent, or the server's own console.
export const above = here.split("/").slice(0, -1).join("/");

const consoleOf = name => `${root}${name && `/db/${encodeURIComponent(name)}`}/ui/`;
export const goUp = () => location.assign(consoleOf(above));

// Asks first, because the server may not serve that name to this client. It has its own login, so 401 is fine.
export async function openPlace(name, hash = "") {
  const refusal = await refusalOf(`${consoleOf(name)}../t4/v1/whoami`);
  if (refusal && refusal.status !== 401) throw refusal;
  location.assign(consoleOf(name) + hash);
}
