// SPDX-License-Identifier: Apache-2.0
// Answers the four questions that an operator has during an incident.

import { get, iso, optional } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { explain } from "./errors.js";
import { findingList, readFindings } from "./findings.js";
import { bytes, clock, count, hms, num } from "./format.js";
import { momentName, readDiff, readMoment, resolveOrOldest } from "./revisions.js";
import { nextFailure } from "./risk.js";
import { go } from "./router.js";
import { hasRole, homePrefix } from "./session.js";
import { button, code, follow, link, live } from "./ui.js";
import { readWrites, writeList } from "./writes.js";

// Other users see only this server's alarms. With the time, no two responses would be equal.
async function readHealth(signal) {
  const [{ time: _time, ...status }, diagnosis] = await Promise.all([
    get("/status", {}, signal),
    hasRole("t4:monitor") && readFindings({}, signal),
  ]);
  return [status, diagnosis];
}

function health([s, diagnosis]) {
  const alone = s.mirror ? "mirrors etcd" : "accepts writes";
  const follows = s.standby ? "is a standby" : "follows the leader";
  const role = s.state === "following" ? follows : s.clustered ? "leads the cluster" : alone;
  const { reachable, total } = s.members;
  const members = total > 1 ? ` ${reachable} of ${total} members are reachable.` : "";
  const worst = diagnosis.findings?.[0];
  const trouble =
    s.alarms.map(a => a.text).join(" ") ||
    (worst?.severity === "critical" && worst.text) ||
    (s.state === "waiting" && `${s.name} is waiting for a leader.`);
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

const risk = diagnosis => [nextFailure(diagnosis), h("p", {}, link("Durability", "durability"))];

async function readChanges(prefix, routine, signal) {
  const from = await resolveOrOldest(iso(clock() - 36e5), signal);
  const [{ counts }, writes, activity] = await Promise.all([
    readDiff({ from: from.revision, prefix, count_only: true, skip_routine: !routine }, signal),
    readWrites({ prefix, routine, since: from.revision, limit: 5 }, signal),
    optional(get("/activity", { prefix, buckets: 1 }, signal)),
  ]);
  Object.assign(writes.page, { routine: activity?.routine_buckets?.[0], routine_kinds: activity?.routine_kinds });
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

// Ten minutes ago, or the beginning of a shorter history.
async function suggestion(signal) {
  const time = new Date(clock() - 10 * 6e4).setSeconds(0, 0);
  const moment = await optional(resolveOrOldest(iso(time), signal));
  return moment?.isOldest ? `rev ${moment.revision}` : hms(time, false);
}

function wayBack(prefix, signal) {
  const input = h("input", { "aria-label": "Moment", autocomplete: "off", size: 16 });
  const suggested = suggestion(signal).then(text => input.setAttribute("placeholder", text));
  const error = h("p.error", { role: "alert" });
  async function jump(page, parameter) {
    try {
      if (!input.value) await suggested;
      go(page, { [parameter]: await readMoment(input.value || input.placeholder), prefix });
    } catch (e) {
      fill(error, explain(e).text);
    }
  }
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
  const [state, cost, written] = [h("div.answer.health"), h("div.answer.health"), h("div.answer.written")];
  const section = (question, answer) => h("section", { "aria-label": question }, h("h1", {}, question), answer);
  const mayDiagnose = hasRole("t4:monitor");
  const changed = section("What changed?", written);
  fill(
    main,
    h(
      "div.questions",
      {},
      section("Is it healthy?", state),
      mayDiagnose && section("What would the next failure cost?", cost),
      changed,
      section("How do I get back?", h("div.answer", {}, wayBack(homePrefix(), signal))),
    ),
  );
  // Both answers come from one diagnosis.
  let asking;
  function readState() {
    asking ??= readHealth(signal).finally(() => {
      asking = null;
    });
    return asking;
  }
  const readCost = async () => {
    const [, { promise, failure }] = await readState();
    return { promise, failure };
  };
  const readVerdict = async () => {
    const [status, diagnosis] = await readState();
    return [status, diagnosis && { ...diagnosis, promise: null }];
  };
  live(state, readVerdict, health, { lines: 2, every: 2000 });
  if (mayDiagnose) live(cost, readCost, risk, { lines: 2, every: 2000 });
  const reload = live(written, () => readChanges(homePrefix(), q.routine, signal), changes, { lines: 7 });
  follow(changed, reload, { every: 60000 }); // "the last hour" moves on
}
