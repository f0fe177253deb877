// SPDX-License-Identifier: Apache-2.0
// Changes as they happen.

import { pulse, rangeOf, stream, toWire } from "./api.js";
import { escaped, plain, unescaped } from "./bytes.js";
import { SIGN } from "./diff.js";
import { download, fill, h } from "./dom.js";
import { clock, count, hms, labelOf, num } from "./format.js";
import { list } from "./list.js";
import { DECODE, fieldsText, selectionChip } from "./objects.js";
import { routineNote } from "./revisions.js";
import { go, keyQuery, set } from "./router.js";
import { button, empty, errorBox, poll, searchBox, title } from "./ui.js";
import { preview } from "./value.js";

const KEPT = 5000;

function eventRow(e) {
  const type = e.event === "delete" ? "deleted" : e.version === "1" ? "created" : "updated";
  return h(
    `div.row.${type}`,
    {},
    h("span.time", { title: "When this page received it" }, e.received ? hms(e.received) : "earlier"),
    h("span.mark", {}, SIGN[type]),
    h("span.name", { title: escaped(e.key) }, e.object ? labelOf(e.object) : escaped(e.key)),
    h("span.preview", {}, e.change || (e.object || type === "deleted" ? type : preview(e.value))),
    e.manager && h("span.time", {}, plain(e.manager)),
    h("span.time", {}, `rev ${e.mod_revision}`),
  );
}

// It outlasts the page, so that Back finds the list, and the stream continues where it ended.
let session = null;
const newSession = range => ({
  range,
  cursor: {},
  missedUpTo: 0n, // the revision of the last change that happened while another page was open
  shown: [], // newest first
  pending: [], // oldest first
  total: 0,
  folded: 0,
});

export default function start(main, q, signal) {
  let state = "";
  let paused = false;
  let isDrawDue = false;
  let watch = null;
  const summary = h("p.summary");
  const routine = h("p.minor");
  const note = h("div.note");
  const input = searchBox("Prefix", { onchange: () => set({ prefix: unescaped(input.value) }, true) });
  const pause = button("Pause", togglePause, "primary");
  function open(i) {
    const e = session.shown[i];
    session.opened = e;
    if (e) go("keys", keyQuery(e.key, { tab: "history", v: e.mod_revision }));
  }
  const rows = list({
    label: "Events",
    row: i => eventRow(session.shown[i]),
    onpick: (i, moving) => moving || open(i),
  });
  const save = () =>
    download(
      "changes.ndjson",
      session.shown.toReversed().map(e => `${JSON.stringify(toWire(e))}\n`),
    );
  fill(
    main,
    title(
      "h1",
      "Watch",
      null,
      summary,
      routine,
      input,
      pause,
      button("Save", save, "", { title: "Saves the list, with the first 200 bytes of each value" }),
    ),
    note,
    rows.el,
  );

  function draw() {
    isDrawDue = false;
    if (signal.aborted) return;
    const now = state === "Live" && pulse.lostSince !== null ? "Reconnecting" : state;
    fill(
      summary,
      h("b", {}, paused && now === "Live" ? "Paused" : now),
      `, ${count(session.total, "change")}`,
      session.total > KEPT && `. The list keeps the last ${num(KEPT)}.`,
    );
    // Only the text changes, because a new button could swallow a click.
    const [text, toggle] = routineNote({ routine: session.folded }, q.routine) || [];
    if (routine.querySelector("button.link")) routine.lastChild.previousSibling.data = text;
    else fill(routine, selectionChip(q), text, toggle);
    if (paused || !session.pending.length) return;
    const { scrollTop } = rows.el;
    const added = session.pending.length;
    session.shown = session.pending.splice(0).reverse().concat(session.shown).slice(0, KEPT);
    if (state !== "Stopped") fill(note);
    rows.set(session.shown.length, true);
    if (scrollTop > 0) rows.el.scrollTop = scrollTop + added * rows.rowHeight(); // keep the reader's place
  }

  function setState(text) {
    state = text;
    if (!isDrawDue) requestAnimationFrame(draw);
    isDrawDue = true;
  }

  function togglePause() {
    paused = !paused;
    fill(pause, paused ? "Resume" : "Pause");
    draw();
  }

  function receive(event, { previous: _previous, decoded: _decoded, fields, ...data }) {
    if (event !== "put" && event !== "delete") return;
    if (data.routine && !q.routine) return session.folded++;
    session.total++;
    data.change = data.object && fieldsText({ ...data, fields });
    const received = BigInt(data.mod_revision) > session.missedUpTo && clock();
    if (session.pending.push({ event, received, ...data }) > 2 * KEPT) session.pending = session.pending.slice(-KEPT);
  }

  async function update(query) {
    q = query;
    watch?.abort();
    watch = new AbortController();
    const range = JSON.stringify([rangeOf(q), Boolean(q.routine)]);
    if (session?.range !== range) session = newSession(range);
    else session.missedUpTo = BigInt(pulse.revision);
    fill(routine);
    input.value = escaped(q.prefix ?? "");
    fill(note, !session.shown.length && empty("No changes yet", "New writes appear here as they happen."));
    rows.set(session.shown.length);
    rows.choose(session.shown.indexOf(session.opened));
    setState("Connecting");
    try {
      await stream(
        "/watch",
        { ...rangeOf(q), preview: 200, prev_kv: true, ...DECODE },
        AbortSignal.any([signal, watch.signal]),
        session.cursor,
        receive,
        up => setState(up ? "Live" : "Reconnecting"),
      );
    } catch (e) {
      setState("Stopped");
      // The server no longer has the changes after the cursor, or another database answers now.
      if (e.status === 410 || e.status === 400) session.range = null;
      fill(
        note,
        errorBox(e, () => update(q), { compacted: "Try again starts a new list with the next change." }),
      );
    }
  }

  update(q);
  poll(() => setState(state), 1000, signal); // a frozen server leaves the stream open
  return {
    update,
    keys: {
      p: [togglePause, "Pause or resume"],
      j: [() => rows.move(1), "Next row"],
      k: [() => rows.move(-1), "Previous row"],
      Enter: [() => open(rows.chosen), "History of the key"],
      f: [() => input.focus(), "Filter by prefix"],
    },
  };
}
