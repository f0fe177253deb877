// SPDX-License-Identifier: Apache-2.0
// Words an error for the page. The server's `detail` advises users of the API and of the commands, so it is not shown.

import { plainLines } from "./bytes.js";

// By the problem's `cause`, or else by its type: [what to do, title]. With a title of its own, the entry says it all.
// Otherwise the server's title and its `summary` of what happened come first.
const WORDING = {
  "key-exists": ["Nothing was written. Choose another name, or open that key and edit it.", "This key already exists"],
  "key-changed": ["Nothing was written. Look at its current value, then try again.", "Somebody has changed this key"],
  "key-deleted": ["Nothing was written. Its History tab has the last value.", "Somebody has deleted this key"],
  "changed-since": ["Look at the current values, then try again."],
  "undecided-conflicts": [
    "Nothing was merged. Choose a side for each conflict in the list, then merge again.",
    "The conflicts have changed",
  ],
  "unknown-moment": ["Type a time such as 14:03, an age such as 20m ago, a revision or a mark."],
  danger: ["Accept each danger in the preview first."],
  "prefix-full": ["Delete some keys there, or ask an administrator to raise the quota."],

  "permission-denied": ["The Access page lists your permissions."],
  "already-exists": ["Choose another name."],
  "unknown-database": ["Check the name."],
  compacted: ["Choose a later moment."],
  "future-revision": ["Choose an earlier moment."],
  "precondition-failed": ["Look at it again, then decide."],
  "too-large": ["Choose fewer keys or a smaller value, or ask an administrator to raise the limit."],
  "response-too-large": ["Choose a longer prefix or a shorter period."],
  "limit-reached": ["Try again in a moment."],
  "script-error": ["The Scripts page shows its errors."],
  "script-limit": ["Do less in one request, or raise the limit in the module's header on the Scripts page."],
  "internal-error": ["The Log page has the details."],
  unavailable: ["The Overview page shows what is wrong."],
  "unknown-outcome": ["It may or may not have taken effect. Look at the Changes page before you try again."],
  "no-space": ["The Contents page shows what takes the space."],
};

// "key-exists", or the last part of the type, such as "permission-denied".
export const causeOf = e => (e.cause in WORDING ? e.cause : e.type?.split("/").at(-1));

// A summary may begin with a key or a name, whose case matters.
const COMMON_START = /^(an?|the|this|that|there|it|its|no|nothing|not|only|your?|cannot|some\w*) /;
const sentence = text => text?.replace(COMMON_START, s => s[0].toUpperCase() + s.slice(1)).replace(/\.?$/, ".");

// Returns {title, text}. `advice` maps causes to what to do, where the caller has a better control to point to.
export function explain(e, advice = {}) {
  if (!e.type) return { title: e.title ?? "This page failed", text: plainLines(e.detail ?? e.message ?? "") };
  const [usual, title] = WORDING[causeOf(e)] ?? [];
  const parts = [!title && sentence(e.summary ?? e.detail), advice[causeOf(e)] ?? usual];
  return { title: title ?? e.title, text: plainLines(parts.filter(Boolean).join(" ")) };
}

// The warnings of a preview are shared with the commands. These have a control in the console.
const CONTROLS = [
  [/--print=manifests/, "“Download manifests”, under “Use kubectl instead”,"],
  [/\bt4 undo\b/, "Undo"],
  [/t4 restore --in-place --namespace/, "“Bring back” on the namespace's deletion"],
  [/to bring it back: t4 restore .*/, "to bring it back, open its History tab"],
];
export const withControls = warning => CONTROLS.reduce((text, pair) => text.replace(...pair), warning);
