// SPDX-License-Identifier: Apache-2.0
// Answers the four questions that an operator has during an incident.

import { get, iso } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { explain } from "./errors.js";
import { findingList, readFindings } from "./findings.js";
import { bytes, clock, count, hms, num, when } from "./format.js";
import { momentName, readDiff, readMoment, resolveOrOldest } from "./revisions.js";
import { diskLoss } from "./risk.js";
import { go } from "./router.js";
import { hasRole, homePrefix } from "./session.js";
import { button, code, link, load, poll, refresh } from "./ui.js";
import { readWrites, writeList } from "./writes.js";

// Other users see only this server's alarms.
const readHealth = signal =>
  Promise.all([get("/status", {}, signal), hasRole("t4:monitor") && readFindings({}, signal)]);

function health([s, diagnosis]) {
  const alone = s.mirror ? "mirrors etcd" : "accepts writes";
  const follows = s.standby ? "is a standby" : "follows the leader";
  const role = s.state === "following" ? follows : s.clustered ? "leads the cluster" : alone;
  const { reachable, total } = s.members;
  const members = total > 1 ? ` ${reachable} of ${total} members are reachable.` : "";
  const worst = diagnosis.findings?.[0];
  const trouble = s.alarms.map(a => a.text).join(" ") || (worst?.severity === "critical" && worst.text);
  const yes = worst?.severity === "warning" ? "Yes, with warnings." : diagnosis.failure ? "Unknown." : "Yes.";
  const verdict = trouble
    ? [h("b.bad", {}, "No. "), plain(trouble)]
    : [h("b", {}, `${yes} ${plain(s.name)}`), ` ${role}, and has no alarms.${members}`];
  return [
    h("p.big", {}, verdict),
    s.branch !== "main" && h("p", {}, "This server serves the branch ", code(s.branch), ", not main."),
    s.outside_branch &&
      h("p", {}, "This is the outside branch ", code(s.outside_branch), " of ", code(s.parent_store), "."),
    diagnosis && findingList(diagnosis),
    !worst && s.alarms.map(a => h("p", {}, a.advice, a.reason && [" ", h("code", {}, plain(a.reason))])),
    h(
      "p",
      {},
      `${s.database === "catalog" ? "The catalog on " : ""}t4 ${s.version} is at revision ${s.revision}, and stores ${bytes(s.used_bytes)}`,
      s.quota_bytes && ` of at most ${bytes(s.quota_bytes)}`,
      ". ",
      !s.hydrated && "It is still filling its disk from the bucket. ",
      link("Members", "members"),
    ),
  ];
}

const risk = d => [
  h("p.big", {}, diskLoss(d)),
  h(
    "p",
    {},
    d.checkpoint && `The last checkpoint is from ${when(d.checkpoint.time, false)}. `,
    link("Durability", "durability"),
  ),
];

async function readChanges(prefix, routine, signal) {
  const from = await resolveOrOldest(iso(clock() - 36e5), signal);
  const [{ counts }, writes, activity] = await Promise.all([
    readDiff({ from: from.revision, prefix, count_only: true, skip_routine: !routine }, signal),
    readWrites({ prefix, routine, since: from.revision, limit: 5 }, signal),
    get("/activity", { prefix, buckets: 1 }, signal),
  ]);
  Object.assign(writes.page, { routine: activity.routine_buckets?.[0], routine_kinds: activity.routine_kinds });
  return { from, prefix, writes, ...counts };
}

const changes = ({ from, prefix, writes, created, updated, deleted }) => [
  h(
    "p.big",
    {},
    h("b", {}, count(created + updated + deleted, "key")),
    prefix && [" under ", code(prefix)],
    from.isOldest ? ` since ${momentName(from)}, when the history starts.` : " in the last hour.",
    // The comparison misses keys that came and went.
    writes.deletions.total > deleted
      ? [" The log has ", h("b.bad", {}, count(writes.deletions.total, "deletion")), "."]
      : deleted > 0 && [
          " ",
          h("b.bad", {}, `${num(deleted)} of them`),
          deleted > 1 ? " were deleted." : " was deleted.",
        ],
  ),
  writeList(writes),
  h("p", {}, link("All changes", "changes", { prefix })),
];

function wayBack(prefix) {
  const input = h("input", {
    placeholder: hms(clock() - 10 * 6e4, false),
    "aria-label": "Moment",
    autocomplete: "off",
    size: 16,
  });
  const error = h("p.error", { role: "alert" });
  const jump = (page, parameter) =>
    readMoment(input.value || input.placeholder).then(
      moment => go(page, { [parameter]: moment, prefix }),
      e => fill(error, explain(e).text),
    );
  function onsubmit(e) {
    e.preventDefault();
    jump("changes", "from");
  }
  return [
    h(
      "form",
      { onsubmit },
      h(
        "p.big",
        {},
        "To ",
        input,
        " ",
        h("button.primary", {}, "Show changes since then"),
        " ",
        button("Show the keys as they were", () => jump("keys", "at")),
      ),
    ),
    error,
    h("p", {}, "Type a time, an age such as 20m ago, a revision or a mark. Looking changes nothing."),
  ];
}

export default function start(main, q, signal) {
  const questions = ["Is it healthy?", "What would a lost disk cost?", "What changed?", "How do I get back?"];
  const answers = questions.map(() => h("div.answer"));
  const showState = () =>
    Promise.all([
      refresh(answers[0], () => readHealth(signal), health, 2),
      refresh(answers[1], () => get("/durability", {}, signal), risk, 2),
    ]);
  fill(
    main,
    h(
      "div.questions",
      {},
      questions.map((text, i) => h("section", { "aria-label": text }, h("h1", {}, text), answers[i])),
    ),
  );
  const showChanges = () => load(answers[2], () => readChanges(homePrefix(), q.routine, signal), changes, 7);
  addEventListener("t4-changed", showChanges, { signal });
  showChanges();
  fill(answers[3], wayBack(homePrefix()));
  showState();
  poll(showState, 3000, signal);
}
