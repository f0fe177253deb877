// SPDX-License-Identifier: Apache-2.0
// Where the writes are, and what each failure would cost right now.

import { branchButton } from "./actions.js";
import { auth, get, post } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h, s } from "./dom.js";
import { bytes, count, duration, timeTag, when } from "./format.js";
import { diskLoss } from "./risk.js";
import { hasRole, me } from "./session.js";
import { after, button, code, glossary, link, load, poll, table, title, toast } from "./ui.js";

function stages(d) {
  const stage = (name, revision, text, note) =>
    h("li", {}, h("h3", {}, name), h("p.rev", {}, revision || "–"), h("p", {}, text), h("p.minor", {}, note));
  const lag = d.lag.revisions ? `${count(d.lag.revisions, "revision")} behind` : "up to date";
  return h(
    "ol.stages",
    {},
    stage("This disk", d.revision, "the newest revision", "survives a crash or a power failure"),
    d.mode === "built-in"
      ? stage("The built-in store", d.store_revision, lag, "keeps the history, on the same disk")
      : stage(
          d.same_disk ? "The store, on this disk too" : "The bucket",
          d.store_revision,
          lag,
          d.store && code(d.store),
        ),
    stage(
      "The last checkpoint",
      d.checkpoint?.revision,
      d.checkpoint ? `from ${when(d.checkpoint.time, false)}` : "none yet",
      "a new server starts from here",
    ),
  );
}

const DURING_OUTAGE = {
  synchronous: "Writes wait for it.",
  asynchronous: "Writes continue, so a lost disk would cost more and more.",
  cluster: "Writes continue while followers sync them, but a failover has to wait.",
};

function failures(d) {
  const nothing = "Nothing.";
  const recovery =
    d.mode === "cluster" ? "Another server continues, if there is one." : "Start another server on the same bucket.";
  return table(
    ["If", "you lose", "and then"],
    [
      ["the process or the power fails", nothing, "The server restarts from its log."],
      ["the disk is lost", diskLoss(d)[0], d.same_disk ? "Start again from a snapshot, if you have one." : recovery],
      DURING_OUTAGE[d.mode] && ["the bucket is unreachable", nothing, DURING_OUTAGE[d.mode]],
      [
        "somebody deletes the wrong keys",
        nothing,
        ["Restore them in ", link("Changes", "changes"), ", while the history is kept."],
      ],
    ].filter(Boolean),
  );
}

function lagChart(points, width) {
  const worst = points.reduce((a, b) => (b.ms > a.ms ? b : a));
  const x = i => (i / points.length) * width;
  const y = ms => 60 - (ms / (worst.ms || 1)) * 54;
  const caption = `Since ${when(points[0].time, false)}, the highest lag was ${duration(worst.ms)}, around ${when(worst.time, false)}.`;
  const labelled = new Set([0, 1, 2, 3].map(quarter => Math.floor((points.length * quarter) / 4)));
  return [
    h("h2", {}, "How far the store was behind"),
    h("p.minor", {}, caption),
    points.length > 2 &&
      s(
        "svg.chart",
        { width, height: 80, role: "img", "aria-label": "The highest lag of each minute" },
        s("path", { d: `M0 60${points.map((p, i) => `V${y(p.ms)}H${x(i + 1)}`).join("")}` }),
        [...labelled].map(i => s("text.minor", { x: x(i) + 2, y: 77 }, when(points[i].time, false))),
      ),
  ];
}

const present = (d, width) => [
  h("p.minor", {}, "What would a lost disk cost?"),
  h("p.big", {}, diskLoss(d)),
  d.store_loss && h("p.bad", {}, `In the bucket, ${plain(d.store_loss)}.`),
  !d.store_lost && d.store_error && h("p.bad", {}, `Uploads are failing: ${plain(d.store_error)}`),
  d.lag && stages(d),
  !d.mirror && !d.standby && !d.store_lost && [h("h2", {}, "What each failure would cost"), failures(d)],
  d.lag_history.length > 0 && lagChart(d.lag_history, width),
];

const verdict = v => [
  v.intact
    ? h("p", {}, h("b.good", {}, "The store is intact."), ` Checked ${count(v.objects, "object")}, ${bytes(v.bytes)}.`)
    : h("p", {}, h("b.bad", {}, `The store has ${count(v.count, "problem")}.`)),
  v.problems.map(problem => h("p", {}, h("code", {}, plain(problem)))),
  glossary(v.problems),
];

function checkpoints(items, reload) {
  const report = h("div", { role: "status" });
  async function create() {
    toast(`The last checkpoint is now at revision ${(await post("/checkpoints")).revision}.`);
    reload();
  }
  const run = (path, query, show) => load(fill(report), () => post(path, {}, query), show, 1);
  const garbage = g => h("p", {}, `The next cleanup can delete ${count(g.objects, "object")}, ${bytes(g.bytes)}.`);
  const row = c => [timeTag(c.time), c.revision, c.bytes !== undefined && bytes(c.bytes), branchButton(c, "link")];
  return [
    title(
      "h2",
      "Checkpoints",
      "Each holds a complete state. The log has the moments between them.",
      hasRole("t4:backup") && !auth.isStandby && button("Checkpoint now", create),
      hasRole("t4:backup") && button("Verify the store", () => run("/verify", {}, verdict)),
      me.admin && button("Estimate cleanup", () => run("/gc", { dry_run: true }, garbage)),
    ),
    report,
    table(["Time", ">Revision", ">Size", ""], items.map(row), "There is no checkpoint yet."),
  ];
}

export default function start(main, _q, signal) {
  const top = h("div");
  const bottom = h("div");
  const refresh = () =>
    top.contains(document.activeElement) ||
    load(
      top,
      () => get("/durability", { minutes: 1440 }, signal),
      d => present(d, top.clientWidth),
      8,
    );
  fill(main, title("h1", "Durability"), top, bottom);
  const above = refresh();
  const readCheckpoints = () =>
    load(
      bottom,
      () => after(above, get("/checkpoints", {}, signal)),
      r => checkpoints(r.items, readCheckpoints),
    );
  if (hasRole("t4:monitor", "t4:backup")) readCheckpoints();
  poll(refresh, 3000, signal);
}
