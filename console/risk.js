// SPDX-License-Identifier: Apache-2.0
// Says what losing this server's disk would cost right now.

import { h } from "./dom.js";
import { count, duration } from "./format.js";

function siteLoss(s) {
  if (!s.complete) return h("b.bad", {}, "The first copy is not complete, so losing the primary would cost data.");
  const more = s.uploads_later ? ", and those that it has not uploaded yet" : "";
  return h(
    "b",
    {},
    `Losing the primary would cost the last `,
    h("span.whole", {}, duration(s.lag_ms)),
    ` of writes${more}.`,
  );
}

// Returns a verdict and its reason for a response of /durability.
export function diskLoss(d) {
  const nothing = h("b", {}, "Nothing.");
  if (d.standby) return [siteLoss(d.standby), " This server is a standby, so its own disk can be replaced."];
  if (d.mirror) return [nothing, " This server is a mirror, so etcd has every write."];
  if (d.mode === "built-in")
    return [h("b.bad", {}, "Everything."), " The only copy is on this disk. Give the server a bucket."];
  if (d.store_lost)
    return [
      h("b.bad", {}, d.mode === "cluster" ? "It could not be replaced." : "Up to everything."),
      " No server can start from the bucket. Keep all data directories, and run t4 recover with the store and each" +
        " directory or server.",
    ];
  if (d.same_disk)
    return [
      h("b.bad", {}, d.mode === "cluster" ? "This server and the store." : "Everything."),
      " The store is on the same disk as the data directory. Move it to another disk, or to a bucket.",
    ];
  if (d.mode === "synchronous" || d.sync_members === 0 || d.lag?.entries === 0)
    return [nothing, " Every acknowledged write is in the bucket."];
  if (d.voters)
    return [nothing, ` Every acknowledged write is on at least ${Math.floor(d.voters / 2) + 1} of ${d.voters} disks.`];
  if (!d.lag) return [h("b", {}, "Ask the leader."), " Only the leader knows where each write is."];
  if (d.sync_members > 1) return [nothing, ` Every acknowledged write is on ${d.sync_members} disks or in the bucket.`];
  return [
    h(d.store_error ? "b.bad" : "b", {}, `The last ${duration(d.lag.ms)} of writes.`),
    ` ${count(d.lag.entries, "write is", "writes are")} not in the bucket yet.`,
  ];
}
