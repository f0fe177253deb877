// SPDX-License-Identifier: Apache-2.0
// The timeline above Keys and Changes: write activity, checkpoints, marks, and one or two handles.

import { get, iso, optional, previous, rangeOf } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h, s } from "./dom.js";
import { ago, clock, hms, when } from "./format.js";
import { routineNote, upTo } from "./revisions.js";
import { set } from "./router.js";
import { attempt, choice, coalesce, follow, keepFocus, setChoice } from "./ui.js";

const MINUTE = 6e4;
const HOUR = 36e5;
const DAY = 864e5;
const HEIGHT = 74;
const AXIS = 54;
const LABEL = 24; // characters of a mark
// Each span is a little longer than its name, so that "1 h ago" is inside.
const SPANS = [
  ["5 min", 5 * MINUTE, MINUTE],
  ["1 h", HOUR, 10 * MINUTE],
  ["6 h", 6 * HOUR, HOUR],
  ["24 h", DAY, 3 * HOUR],
  ["7 d", 7 * DAY, DAY],
].map(([name, ms, tick]) => ({ id: name.replace(" ", ""), name, ms: ms * 1.06, tick }));

function setAttributes(el, attributes) {
  for (const [name, value] of Object.entries(attributes)) el.setAttribute(name, value);
}

// The square root keeps single writes visible beside a burst. Folded writes only get a flat strip.
function drawBars({ buckets, routine_buckets: routine = [], deleted_buckets: deleted = [] }, folds, { width }) {
  const shown = buckets.map((n, i) => n - (folds ? (routine[i] ?? 0) : 0));
  const top = Math.sqrt(Math.max(9, ...shown));
  const w = width / buckets.length;
  const height = n => 3 + (Math.sqrt(n) / top) * 23;
  const bars = (name, list, size) =>
    s(`path.${name}`, {
      d: list.map((n, i) => (n ? `M${i * w + 1} ${AXIS}v${-size(n)}h${w - 1.5}V${AXIS}z` : "")).join(""),
    });
  const cross = (n, i) => (n ? `M${(i + 0.5) * w - 2.5} ${AXIS - height(shown[i]) - 8}l5 5m0-5l-5 5` : "");
  return [
    bars("folded", routine, () => 3),
    bars("bars", shown, height),
    bars("deletions", deleted, height),
    s("path.crosses", { d: deleted.map(cross).join("") }),
  ];
}

function drawAxis({ from, to, width, x, tick }) {
  const ticks = [];
  const step = x(from + tick) < 50 ? 2 * tick : tick;
  for (let t = new Date(from).setHours(0, 0, 0, 0); t < to; t += step) {
    if (x(t) < 18 || x(t) > width - 18) continue;
    const label = tick === DAY ? new Date(t + 2 * HOUR).toDateString().slice(0, 3) : hms(t, false);
    ticks.push(
      s("path", { d: `M${x(t)} ${AXIS}v5` }),
      s("text", { x: x(t), y: AXIS + 17, "text-anchor": "middle" }, label),
    );
  }
  return s("g.axis", {}, s("path", { d: `M0 ${AXIS}.5H${width}` }), ticks);
}

function drawMarks({ checkpoints, marks, restores }, { from, width, x }) {
  const visible = items => items.filter(item => item.time > from);
  const checkpoint = c =>
    s(
      "path.checkpoint",
      { d: `M${x(c.time)} ${AXIS - 4}l4 4-4 4-4-4z` },
      s("title", {}, `Checkpoint, ${when(c.time)}`),
    );
  const all = visible([...marks, ...restores]).sort((a, b) => b.time - a.time);
  const lines = all.map(m => s("path", { d: `M${x(m.time)} 22V${AXIS}` }));
  return s("g.marks", {}, visible(checkpoints).map(checkpoint), lines, markLabels(all, { width, x }));
}

// From the newest mark back. Those that have no room for a label of their own are counted in their neighbor's.
function markLabels(marks, { width, x }) {
  const labels = [];
  for (const { time, text = "restore" } of marks) {
    const letters = [...plain(text)];
    const name = letters.length > LABEL ? `${letters.slice(0, LABEL - 1).join("")}…` : letters.join("");
    const size = textWidth(`${name} +99`);
    const free = labels.at(-1)?.left ?? width;
    const left = [x(time), x(time) - size].find(start => start >= 0 && start + size <= free);
    const line = `${plain(text)}, ${when(time)}`;
    if (left === undefined && labels.length) labels.at(-1).lines.push(line);
    else labels.push({ name, left: left ?? 0, at: x(time), lines: [line] });
  }
  return labels.map(({ name, left, at, lines }) =>
    s(
      "text",
      left + 1 < at && left > 0 ? { x: at - 5, y: 31, "text-anchor": "end" } : { x: left + 5, y: 31 },
      name,
      lines.length > 1 && ` +${lines.length - 1}`,
      s("title", {}, lines.join("\n")),
    ),
  );
}

const ruler = h("canvas").getContext("2d");
function textWidth(text) {
  ruler.font = `11px ${getComputedStyle(document.body).fontFamily}`;
  return ruler.measureText(text).width + 10;
}

// Without this, an interval that has no data would look like one without writes.
const drawGap = (end, text) =>
  end > 0 && [s("path.gone", { d: `M0 ${AXIS}h${end}` }), end > 110 && s("text", { x: 2, y: AXIS - 10 }, text)];

function makeHandle(label, onkeydown) {
  const text = s("text", { y: 12, "text-anchor": "middle" });
  const box = s("rect", { height: 17, rx: 3 });
  const el = s(
    "g.knob",
    { role: "slider", tabindex: 0, "aria-label": label, onkeydown },
    s("path", { d: `M0 14V${AXIS + 4}` }),
    box,
    text,
  );
  return { el, text, box, time: null }; // null: now
}

const handleName = ({ time }) => when(time) || "now";
const handleWidth = handle => handleName(handle).length * 7 + 12;

// Its label stays between `left` and `right`. Returns where it ends.
function placeHandle(handle, { from, to, x }, left, right) {
  const { el, text, box, time } = handle;
  const px = x(time ?? to);
  const name = handleName(handle);
  const w = handleWidth(handle);
  const shift = Math.max(left + w / 2 - px, Math.min(0, right - w / 2 - px));
  setAttributes(fill(text, name), { x: shift });
  setAttributes(box, { x: shift - w / 2, width: w });
  setAttributes(el, {
    transform: `translate(${px})`,
    "aria-valuemin": from,
    "aria-valuemax": to,
    "aria-valuenow": time ?? to,
    "aria-valuetext": time ? `${name}, ${ago(time)}` : name,
  });
  return px + shift + w / 2;
}

// A drag calls onmove(i, moment), and its end onset(i, moment). Arrow keys call onstep(i, direction).
export function timebar({ signal, q, labels, onmove, onset, onstep }) {
  const handles = labels.map((label, i) => makeHandle(label, e => attempt(() => onKey(e, i))));
  const background = s("g");
  const between = s("rect.between", { height: AXIS });
  const svg = s(
    "svg",
    { height: HEIGHT, onpointerdown: grab, onpointermove: drag, onlostpointercapture: drop },
    background,
    between,
    handles.map(k => k.el),
  );
  const el = h("div.timebar");
  const folded = h("p.minor");
  let { routine, span: chosenSpan } = q;
  let range = rangeOf(q);
  let oldest = null;
  let scale = null;
  let held = -1;
  const spans = choice(
    "Time span",
    SPANS.map(span => [span.id, span.name]),
    null,
    id => {
      chosenSpan = id;
      set({ span: id }, true);
      draw();
    },
  );

  // Takes the user's span if it shows all handles, and otherwise the shortest that does.
  function makeScale() {
    const to = clock();
    const reach = to - Math.min(...handles.map(k => k.time ?? to));
    const fitting = SPANS.filter(span => span.ms >= reach);
    const wanted = chosenSpan ?? (to - oldest.time > SPANS[0].ms && "1h");
    const span = fitting.find(({ id }) => id === wanted) ?? fitting[0] ?? { ms: reach, tick: Number.POSITIVE_INFINITY };
    const from = Math.round(to - span.ms);
    const width = el.clientWidth;
    return { ...span, from, to, width, x: t => Math.min(1, Math.max(0, (t - from) / span.ms)) * width };
  }

  const draw = coalesce(async () => {
    const points = el.clientWidth > 0 && (await optional(get("/restore/points", {}, signal)));
    if (!points)
      return scale || fill(el, h("p.none", {}, points === null && "The history is not available right now."));
    oldest = { time: clock(), ...points.oldest };
    const next = makeScale();
    const activity = await optional(
      get("/activity", { from: next.from, to: next.to, buckets: Math.ceil(next.width / 5), ...range }, signal),
    );
    if (held >= 0) return;
    scale = next;
    setChoice(spans, scale.id);
    fill(
      background,
      activity?.complete
        ? drawGap(scale.x(oldest.time), "no history")
        : drawGap(scale.x(activity?.counted_from ?? scale.to), "writes not counted"),
      drawAxis(scale),
      activity && drawBars(activity, !routine, scale),
      drawMarks(points, scale),
    );
    const refocus = keepFocus(folded);
    fill(folded, routineNote({ routine: activity?.routine_buckets?.reduce((a, b) => a + b) }, routine));
    refocus();
    place();
    if (!svg.isConnected) fill(el, svg);
  });

  function place() {
    const [first, second] = handles.toSorted((a, b) => (a.time ?? scale.to) - (b.time ?? scale.to));
    const end = placeHandle(first, scale, 0, scale.width - (second ? handleWidth(second) + 2 : 0));
    if (second) placeHandle(second, scale, end + 2, scale.width);
    const [a, b = scale.width] = handles.map(k => scale.x(k.time ?? scale.to));
    setAttributes(between, { x: Math.min(a, b), width: Math.abs(b - a) });
  }

  const momentOf = ({ time }) => time && (time <= oldest.time ? oldest.revision : iso(time));
  const pointerX = e => e.clientX - svg.getBoundingClientRect().left;

  function moveHandle(i, time) {
    handles[i].time = time >= scale.to ? null : Math.max(oldest.time, Math.floor(time / 1000) * 1000);
    place();
    return momentOf(handles[i]);
  }

  function grab(e) {
    const distances = handles.map(k => Math.abs(scale.x(k.time ?? scale.to) - pointerX(e)));
    held = distances.indexOf(Math.min(...distances));
    svg.setPointerCapture(e.pointerId);
    e.preventDefault();
    drag(e);
  }

  function drag(e) {
    if (held < 0) return;
    const px = Math.max(0, pointerX(e));
    onmove(held, moveHandle(held, px > scale.width - 4 ? scale.to : scale.from + (px / scale.width) * scale.ms));
  }

  function drop() {
    const i = held;
    if (i < 0) return;
    held = -1;
    handles[i].el.focus({ preventScroll: true });
    onset(i, momentOf(handles[i]));
  }

  function onKey(e, i) {
    const time = handles[i].time ?? scale.to;
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[e.key];
    const target = { PageUp: time - 10 * MINUTE, PageDown: time + 10 * MINUTE, Home: 1, End: scale.to }[e.key];
    if (!direction && !target) return;
    e.preventDefault();
    return direction ? onstep(i, direction) : onset(i, moveHandle(i, target));
  }

  const observer = new ResizeObserver(() => el.clientWidth !== scale?.width && draw());
  observer.observe(el);
  signal.addEventListener("abort", () => observer.disconnect());
  follow(el, draw, { every: 10000 });

  return {
    el,
    spans: h("div.spans", {}, folded, spans),
    // Returns the moment with one change more or less in the range. null means now.
    async step(direction, moment) {
      if (direction > 0 && !moment) return null;
      const bound = direction < 0 ? { before: upTo(moment) } : { after: moment };
      let page = {};
      do
        page = await get(
          "/revisions",
          { ...bound, ...range, skip_routine: !routine, limit: 1, token: page.next },
          signal,
        );
      while (page.next && !page.items.length);
      const revision = page.items[0]?.revision;
      return direction > 0 ? revision : revision ? previous(revision) : moment;
    },
    set(moments, query) {
      if (held >= 0) return;
      for (const [i, m] of moments.entries()) handles[i].time = m && (m.time ?? oldest?.time);
      const isOther = JSON.stringify([rangeOf(query), query.routine]) !== JSON.stringify([range, routine]);
      const isStale = !scale || isOther || handles.some(k => k.time && k.time < scale.from);
      [range, routine] = [rangeOf(query), query.routine];
      if (isStale) draw();
      else place();
    },
  };
}
