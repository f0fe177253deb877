// SPDX-License-Identifier: Apache-2.0
// Where the writes are, and what each failure would cost right now.

import { branchButton } from "./actions.js";
import { auth, get, post } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h, s } from "./dom.js";
import { readFindings } from "./findings.js";
import { bytes, count, duration, timeTag, when } from "./format.js";
import { allFailures, nextFailure } from "./risk.js";
import { hasRole, me } from "./session.js";
import { after, button, code, glossary, live, load, table, title, toast } from "./ui.js";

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

const present = ([d, diagnosis], width) => [
  diagnosis
    ? nextFailure(diagnosis)
    : h("p", {}, "You need the role t4:monitor to see what the next failure would cost."),
  d.store_loss && h("p.bad", {}, `In the bucket, ${plain(d.store_loss)}.`),
  !d.store_lost && d.store_error && h("p.bad", {}, `Uploads are failing: ${plain(d.store_error)}`),
  d.lag && stages(d),
  diagnosis && allFailures(diagnosis),
  d.lag_history.length > 0 && lagChart(d.lag_history, width),
];

const verdict = v => [
  v.intact
    ? h("p", {}, h("b.good", {}, "The store is intact."), ` Checked ${count(v.objects, "object")}, ${bytes(v.bytes)}.`)
    : h("p", {}, h("b.bad", {}, `The store has ${count(v.count, "problem")}.`)),
  v.problems.map(problem => h("p", {}, h("code", {}, plain(problem)))),
  glossary(v.problems),
];

function checkpoints(items, report, reload) {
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

async function read(signal) {
  const [d, diagnosis] = await Promise.all([
    get("/durability", { minutes: 1440 }, signal),
    hasRole("t4:monitor") && readFindings({ limit: 1 }, signal),
  ]);
  return [d, diagnosis && { promise: diagnosis.promise, failure: diagnosis.failure }];
}

export default function start(main, _q, signal) {
  const [top, bottom] = [h("div.health"), h("div")];
  const report = h("div", { role: "status" });
  let above;
  function readTop() {
    const response = read(signal);
    above ??= response.catch(() => {});
    return response;
  }
  fill(main, title("h1", "Durability"), top, bottom);
  live(top, readTop, state => present(state, top.clientWidth), { lines: 8, every: 2000 });
  if (!hasRole("t4:monitor", "t4:backup")) return;
  const reload = live(
    bottom,
    () => after(above, get("/checkpoints", {}, signal)),
    r => checkpoints(r.items, report, reload),
    { every: 15000 },
  );
}
