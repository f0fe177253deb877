// SPDX-License-Identifier: Apache-2.0
// The tree of branches, and the details of one.

import { copy, createBranch } from "./actions.js";
import { del, get, optional } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h, s } from "./dom.js";
import { count, timeTag } from "./format.js";
import { mergeView } from "./merge.js";
import { href, set } from "./router.js";
import { server } from "./session.js";
import { openBranch } from "./switcher.js";
import { ask, button, code, empty, facts, load, title, toast, words } from "./ui.js";

const LANE = 40;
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
  const right = width - Math.min(260, width / 2);
  const places = new Map([[self.name, { x: 4, y: 20 }]]);
  const siblings = Map.groupBy(lanes, b => b.from);
  function branch(b, i) {
    const parent = places.get(b.from) ?? places.get(self.name);
    const family = siblings.get(b.from);
    const x = right - ((right - parent.x) * (family.indexOf(b) + 1)) / (family.length + 1);
    const y = 20 + (i + 1) * LANE;
    places.set(b.name, { x, y });
    return s(
      b === chosen ? "a.branch.chosen" : "a.branch",
      { href: href("branches", { b: b.name }) },
      s("rect", { x, y: y - LANE / 2, width: width - x, height: LANE, rx: 6 }),
      s("path", { d: `M${x} ${parent.y}V${y - 12}q0 12 12 12H${right}` }),
      s("circle", { cx: x, cy: parent.y, r: 3.5 }),
      s("circle", { cx: right, cy: y, r: 5 }),
      right - x > 130 && s("text.minor", { x: x + 16, y: y - 7 }, `from rev ${b.fork_rev}`),
      s("text.name", { x: right + 14, y: y + 5 }, b.name),
    );
  }
  return s(
    "svg.graph",
    { width, height: (lanes.length + 1) * LANE, role: "group", "aria-label": "Branches" },
    s("path.trunk", { d: `M4 20H${right}` }),
    s("circle.trunk", { cx: right, cy: 20, r: 6 }),
    s(
      "text",
      { x: right + 14, y: 25 },
      s("tspan.name", {}, self.name),
      s("tspan.minor", { dx: 10 }, `rev ${revision}`),
    ),
    lanes.map(branch),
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

function branchView(b, port, reload, signal) {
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
  async function remove() {
    const plan = await optional(get(`${path}/diff`, { limit: 1, preview: 0 }));
    const unmerged = plan
      ? `its unmerged changes to ${count(plan.count + plan.skipped + plan.conflicts, "key")}`
      : "its unmerged changes";
    ask({
      heading: `Delete the branch ${b.name}?`,
      text: [
        `This deletes ${unmerged}`,
        server.store && [" from ", code(server.store)],
        `. There is no Undo. ${b.from} does not change.`,
      ],
      action: "Delete branch",
      danger: true,
      async submit() {
        await del(path);
        toast(`Deleted ${b.name}.`);
        await reload();
        set({ b: null }, true);
      },
    });
  }
  return [
    title(
      "h2",
      b.name,
      null,
      button("Open", () => openBranch(b.name, "#/keys"), "primary"),
      button("Delete", remove),
    ),
    facts(
      ["Forked from", `${b.from} at revision ${b.fork_rev}`],
      ["Created", timeTag(b.created)],
      b.expires && ["Expires", timeTag(b.expires)],
      ["State", b.state],
      b.endpoints?.length > 0 && ["Endpoints", b.endpoints.map(url => h("div", {}, code(url)))],
      b.server && ["Server", code(b.server)],
    ),
    advice,
    mergeView(b, path, reload, signal),
  ];
}

export default function start(main, q, signal) {
  const picture = h("div.picture");
  const about = h("section.about");
  let tree = null;
  let lanes = [];
  const chosen = () => (q.b ? lanes.find(b => b.name === q.b) : lanes[0]);
  const drawn = () =>
    lanes.length
      ? graph(tree, lanes, chosen(), picture.clientWidth)
      : empty("There are no branches", "Create one to try a change on real data.");
  const draw = () => tree && fill(picture, drawn());

  function update(query) {
    q = query;
    if (!draw()) return;
    fill(
      about,
      chosen()
        ? branchView(chosen(), FIRST_PORT + lanes.indexOf(chosen()), reload, signal)
        : q.b && empty(`There is no branch ${plain(q.b)}`),
    );
  }

  function reload() {
    tree = null;
    return load(
      picture,
      () => get("/branches", {}, signal),
      response => {
        tree = response;
        lanes = lanesOf(tree);
        update(q);
        return drawn();
      },
    );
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
    picture,
    about,
  );
  addEventListener("resize", draw, { signal });
  addEventListener("t4-changed", reload, { signal });
  reload();
  return {
    update,
    keys: {
      j: [() => step(1), "Next branch"],
      k: [() => step(-1), "Previous branch"],
      c: [() => createBranch(), "New branch"],
    },
  };
}
