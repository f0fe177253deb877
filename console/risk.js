// SPDX-License-Identifier: Apache-2.0
// Shows what the next failure would cost. The server decides and words it, from the same facts as t4 doctor.

import { h } from "./dom.js";
import { describe, link, table } from "./ui.js";

const unknown = failure => h("p", {}, h("b", {}, "Unknown. "), failure ? describe(failure) : "No server has said it.");

// These take a response of readFindings().
export function nextFailure({ promise, failure }) {
  const [first] = promise?.failures ?? [];
  if (!first) return unknown(failure);
  const { event, loses, outcome, alarming } = first;
  return [
    h("p.minor", {}, `If ${event}, you lose:`),
    h(alarming ? "p.big.bad" : "p.big", {}, h("b", {}, loses), ` ${outcome}`),
  ];
}

export function allFailures({ promise }) {
  const row = f => [f.event, f.loses, f.alarming ? h("b.bad", {}, f.outcome) : f.outcome];
  return (
    promise?.failures?.length > 0 && [
      h("h2", {}, "What each failure would cost now"),
      table(["If", "you lose", "and then"], promise.failures.map(row)),
      h("p.none", {}, "If somebody deletes the wrong keys, restore them in ", link("Changes", "changes"), "."),
    ]
  );
}
