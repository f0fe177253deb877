// SPDX-License-Identifier: Apache-2.0
// Changes as they happen.

import { rangeOf, stream, toWire } from "./api.js";
import { escaped, plain, unescaped } from "./bytes.js";
import { SIGN } from "./diff.js";
import { download, fill, h } from "./dom.js";
import { clock, count, hms, labelOf, num } from "./format.js";
import { list } from "./list.js";
import { DECODE, fieldsText, selectionChip } from "./objects.js";
import { routineNote } from "./revisions.js";
import { go, keyQuery, set } from "./router.js";
import { button, empty, errorBox, searchBox, title } from "./ui.js";
import { preview } from "./value.js";

const KEPT = 5000;

function eventRow(e) {
  const type = e.event === "delete" ? "deleted" : e.version === "1" ? "created" : "updated";
  return h(
    `div.row.${type}`,
    {},
    h("span.time", { title: "When this page received it" }, hms(e.received)),
    h("span.mark", {}, SIGN[type]),
    h("span.name", { title: escaped(e.key) }, e.object ? labelOf(e.object) : escaped(e.key)),
    h("span.preview", {}, e.change || (e.object || type === "deleted" ? type : preview(e.value))),
    e.manager && h("span.time", {}, plain(e.manager)),
    h("span.time", {}, `rev ${e.mod_revision}`),
  );
}

export default function start(main, q, signal) {
  let shown = []; // newest first
  let pending = []; // oldest first
  let total = 0;
  let folded = 0;
  let state = "";
  let paused = false;
  let _frame = null;
  let watch = null;
  const summary = h("p.summary");
  const routine = h("p.minor");
  const note = h("div.note");
  const input = searchBox("Prefix", { onchange: () => set({ prefix: unescaped(input.value) }, true) });
  const pause = button("Pause", togglePause, "primary");
  const open = i => shown[i] && go("keys", keyQuery(shown[i].key, { tab: "history", v: shown[i].mod_revision }));
  const rows = list({ label: "Events", row: i => eventRow(shown[i]), onpick: (i, moving) => moving || open(i) });
  const save = () =>
    download(
      "changes.ndjson",
      shown.toReversed().map(e => `${JSON.stringify(toWire(e))}\n`),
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
    _frame = null;
    fill(
      summary,
      h("b", {}, paused && state === "Live" ? "Paused" : state),
      `, ${count(total, "change")}`,
      total > KEPT && `. The list keeps the last ${num(KEPT)}.`,
    );
    // Only the text changes, because a new button could swallow a click.
    const [text, toggle] = routineNote({ routine: folded }, q.routine) || [];
    if (routine.querySelector("button.link")) routine.lastChild.previousSibling.data = text;
    else fill(routine, selectionChip(q), text, toggle);
    if (paused || !pending.length) return;
    const { scrollTop } = rows.el;
    const added = pending.length;
    shown = pending.splice(0).reverse().concat(shown).slice(0, KEPT);
    if (state !== "Stopped") fill(note);
    rows.set(shown.length, true);
    if (scrollTop > 0) rows.el.scrollTop = scrollTop + added * rows.rowHeight(); // keep the reader's place
  }

  function setState(text) {
    state = text;
    _frame ??= requestAnimationFrame(draw);
  }

  function togglePause() {
    paused = !paused;
    fill(pause, paused ? "Resume" : "Pause");
    draw();
  }

  function receive(event, { previous: _previous, decoded: _decoded, fields, ...data }) {
    if (event !== "put" && event !== "delete") return;
    if (data.routine && !q.routine) return folded++;
    total++;
    data.change = data.object && fieldsText({ ...data, fields });
    if (pending.push({ event, received: clock(), ...data }) > 2 * KEPT) pending = pending.slice(-KEPT);
  }

  async function update(query) {
    q = query;
    watch?.abort();
    watch = new AbortController();
    [shown, pending, total, folded] = [[], [], 0, 0];
    fill(routine);
    input.value = escaped(q.prefix ?? "");
    rows.set(0);
    fill(note, empty("No changes yet", "New writes appear here as they happen."));
    setState("Connecting");
    try {
      await stream(
        "/watch",
        { ...rangeOf(q), preview: 200, prev_kv: true, ...DECODE },
        AbortSignal.any([signal, watch.signal]),
        receive,
        up => setState(up ? "Live" : "Reconnecting"),
      );
    } catch (e) {
      setState("Stopped");
      fill(
        note,
        errorBox(e, () => update(q)),
      );
    }
  }

  update(q);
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
