// SPDX-License-Identifier: Apache-2.0
// The tree of branches, and the details of one.

import { copy, createBranch } from "./actions.js";
import { get, optional, request } from "./api.js";
import { plain } from "./bytes.js";
import { consent } from "./consent.js";
import { $, fill, h, s } from "./dom.js";
import { count, timeTag } from "./format.js";
import { mergeView } from "./merge.js";
import { href, set } from "./router.js";
import { server } from "./session.js";
import { openBranch } from "./switcher.js";
import { ask, button, checkbox, code, empty, facts, field, keepFocus, live, load, title, toast, words } from "./ui.js";

const LANE = 40;
const LINE = 17;
const LETTER = 7.9; // the width of one in a name
const FIRST_PORT = 3479;

// Depth first. The latest fork is nearest to its parent, so no lines cross.
function lanesOf({ self, items }) {
  const names = new Set(items.map(b => b.name));
  const newestFirst = items.toSorted((a, b) => b.fork_rev - a.fork_rev);
  const children = Map.groupBy(newestFirst, b => (names.has(b.from) ? b.from : self.name));
  const below = name => (children.get(name) ?? []).flatMap(b => [b, ...below(b.name)]);
  return below(self.name);
}

// Forks are drawn in their order, not to scale, so a quiet week and a busy hour both fit.
function graph({ self, revision }, lanes, chosen, width) {
  const right = width - Math.min(260, width * 0.6);
  // Names often differ only at the end, so a long one continues on the next line.
  const letters = `.{1,${Math.max(8, Math.floor((width - right - 18) / LETTER))}}`;
  const line = new RegExp(`${letters}(?<=[-/_.]|$)|${letters}`, "g");
  const label = (name, y) =>
    name.match(line).map((text, i) => s("tspan.name", { x: right + 14, y: y + 5 + i * LINE }, text));
  const heightOf = name => LANE + (name.match(line).length - 1) * LINE;
  const places = new Map([[self.name, { x: 4, y: 20 }]]);
  const siblings = Map.groupBy(lanes, b => b.from);
  let bottom = heightOf(self.name);
  function branch(b) {
    const parent = places.get(b.from) ?? places.get(self.name);
    const family = siblings.get(b.from);
    const x = right - ((right - parent.x) * (family.indexOf(b) + 1)) / (family.length + 1);
    const y = bottom + LANE / 2;
    bottom += heightOf(b.name);
    places.set(b.name, { x, y });
    return s(
      b === chosen ? "a.branch.chosen" : "a.branch",
      { href: href("branches", { b: b.name }), "data-name": b.name },
      s("rect", { x, y: y - LANE / 2, width: width - x, height: heightOf(b.name), rx: 6 }),
      s("path", { d: `M${x} ${parent.y}V${y - 12}q0 12 12 12H${right}` }),
      s("circle", { cx: x, cy: parent.y, r: 3.5 }),
      s("circle", { cx: right, cy: y, r: 5 }),
      right - x > 130 && s("text.minor", { x: x + 16, y: y - 7 }, `from rev ${b.fork_rev}`),
      s("text", {}, label(b.name, y)),
    );
  }
  const branches = lanes.map(branch);
  return s(
    "svg.graph",
    { width, height: bottom, role: "group", "aria-label": "Branches" },
    s("path.trunk", { d: `M4 20H${right}` }),
    s("circle.trunk", { cx: right, cy: 20, r: 6 }),
    s("text.minor", { x: right - 12, y: 12, "text-anchor": "end" }, `rev ${revision}`),
    s("text", {}, label(self.name, 20)),
    branches,
  );
}

// A branch may not read its parent, so the parent's console does the merge.
function mergeInParent(name, parent) {
  const hash = href("branches", { b: name });
  if (server.hosted) return openBranch(parent, hash);
  ask({
    heading: `Open the console of ${parent}`,
    text: `This branch has a server of its own, which does not know the address of ${parent}.`,
    fields: field("Address", "address", "", {
      required: true,
      type: "url",
      pattern: "https?://.+",
      placeholder: "http://127.0.0.1:3379",
    }),
    action: "Open",
    submit: ({ address }) => location.assign(`${address.replace(/\/*(ui\/*)?(#.*)?$/, "")}/ui/${hash}`),
  });
}

// In a branch's own console.
function origin(self) {
  const outside = self.name === "main" && server.outside_branch;
  if (!outside && !self.from) return null;
  const [name, parent] = outside ? [outside, "its parent"] : [self.name, self.from];
  return h(
    "section.origin",
    {},
    title(
      "h2",
      `This is the branch ${plain(name)}`,
      null,
      button(`Merge into ${parent}`, () => mergeInParent(name, parent), "primary"),
    ),
    facts(
      ["Forked from", outside ? code(server.parent_store) : `${parent} at revision ${self.fork_rev}`],
      self.created && ["Created", timeTag(self.created)],
      self.expires && ["Expires", timeTag(self.expires)],
      outside && server.store && ["Its store", code(server.store)],
    ),
    h("p.minor", {}, `You review the merge in the console of ${parent}, before anything is written.`),
  );
}

const STORE_SETTING = /^(plugin-(dir|option)|object-store-encryption-.*|(s3|gcs)-(?!bucket|prefix).*)$/;
const quoted = word => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

// The branch's server needs this server's way to the store, but a directory and an address of its own.
function startAdvice(b, port, settings) {
  const given = settings.filter(s => STORE_SETTING.test(s.name) && ["flag", "env", "file"].includes(s.source));
  const secret = given.filter(({ value }) => value.includes("***"));
  const flags = [
    ["branch", b.name],
    ["object-store", server.store],
    ...given.filter(setting => !secret.includes(setting)).map(({ name, value }) => [name, value]),
    ["data-dir", `t4-${b.name.replaceAll("/", "-")}`],
    ["listen", `127.0.0.1:${port}`],
    ["metrics-addr", "off"],
  ];
  const command = `t4 run ${flags.map(([name, value]) => `--${name}=${quoted(value)}`).join(" ")}`;
  return [
    h(
      "p.minor",
      {},
      `To give it a server of its own, run this${server.store.includes("file:") ? " on the server's machine" : ""}. `,
      secret.length > 0 && `Give it this server's ${secret.map(({ name }) => `--${name}`).join(", ")} too. `,
      button("Copy", () => copy(command), "link"),
    ),
    h("pre", { tabindex: 0 }, words(command)),
  ];
}

const factsOf = b =>
  facts(
    ["Forked from", `${b.from} at revision ${b.fork_rev}`],
    ["Created", timeTag(b.created)],
    b.expires && ["Expires", timeTag(b.expires)],
    ["State", b.state],
    b.endpoints?.length > 0 && ["Endpoints", b.endpoints.map(url => h("div", {}, code(url)))],
    b.server && ["Server", code(b.server)],
  );

function branchView(b, port, hasChildren, reload, signal) {
  const path = `/branches/${encodeURIComponent(b.name)}`;
  const advice = h("div.advice");
  // This server hands an awake branch over to a server of its own.
  if ((!b.server || b.state === "awake") && !server.hosted)
    load(
      advice,
      () => get("/config", {}, signal),
      ({ items }) => startAdvice(b, port, items),
      2,
    );
  async function write({ keep_branches, force }) {
    await request("DELETE", path, { query: { keep_branches: Boolean(keep_branches), force: Boolean(force) } });
    toast(`Deleted ${b.name}.`);
    await reload();
    set({ b: null }, true);
  }
  async function preview() {
    const [now, plan] = await Promise.all([get(path), optional(get(`${path}/diff`, { limit: 1, preview: 0 }))]);
    const keys = plan && count(plan.count + plan.skipped + plan.conflicts, "key");
    return {
      body: h(
        "p",
        {},
        `This deletes its unmerged changes${keys ? ` to ${keys}` : ""}`,
        server.store && [" from ", code(server.store)],
        `. There is no Undo. ${b.from} does not change.`,
      ),
      warning: now.created !== b.created && "Somebody has replaced this branch with another of the same name.",
      basis: [now.created, plan?.source_revision, keys],
      write,
    };
  }
  const remove = () =>
    consent({
      heading: `Delete the branch ${b.name}?`,
      controls: () => [
        hasChildren && checkbox("Keep its own branches, which go on working", "keep_branches", { required: true }),
        b.state === "in use" && checkbox(`Its server at ${plain(b.server ?? "")} was killed`, "force"),
      ],
      action: "Delete branch",
      danger: true,
      advice: { conflict: "Stop its server first, or delete its branches." },
      preview,
    });
  return [
    title(
      "h2",
      b.name,
      null,
      button("Open", () => openBranch(b.name, "#/keys"), "primary"),
      button("Delete", remove),
    ),
    h("div.state"),
    advice,
    mergeView(b, path, signal),
  ];
}

export default function start(main, q, signal) {
  const [own, picture, about] = [h("div"), h("div.picture"), h("section.about")];
  let lanes = [];
  let opened; // what `about` shows; it stays while the user reviews a merge
  const chosen = () => (q.b ? lanes.find(b => b.name === q.b) : lanes[0]);

  function showChosen() {
    const b = chosen();
    const hasChildren = lanes.some(other => other.from === b?.name);
    const what = JSON.stringify(b ? [b.name, b.created, hasChildren, b.state === "in use"] : [q.b]);
    if (what !== opened)
      fill(
        about,
        b
          ? branchView(b, FIRST_PORT + lanes.indexOf(b), hasChildren, reload, signal)
          : q.b && empty(`The branch ${plain(q.b)} does not exist`),
      );
    opened = what;
    if (b) fill($(".state", about), factsOf(b));
  }

  function show(tree) {
    const refocus = keepFocus(main);
    lanes = lanesOf(tree);
    fill(own, origin(tree.self));
    showChosen();
    queueMicrotask(refocus);
    if (lanes.length) return graph(tree, lanes, chosen(), picture.clientWidth);
    return own.firstChild
      ? h("p.none", {}, "It has no branches of its own.")
      : empty("There are no branches", "Create one to try a change on real data.");
  }

  const reload = live(picture, () => get("/branches", {}, signal), show, { every: 5000 });
  function update(query) {
    q = query;
    reload.redraw();
  }

  const step = by => set({ b: lanes.at((lanes.indexOf(chosen()) + by) % lanes.length)?.name }, true);
  const note = "A branch is an instant copy of the database. Change it freely, then merge or delete it.";
  fill(
    main,
    title(
      "h1",
      "Branches",
      note,
      button("New branch", () => createBranch(), "primary"),
    ),
    own,
    picture,
    about,
  );
  addEventListener("resize", reload.redraw, { signal });
  return {
    update,
    keys: {
      j: [() => step(1), "Next branch"],
      k: [() => step(-1), "Previous branch"],
      c: [() => createBranch(), "New branch"],
    },
  };
}
