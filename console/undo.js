// SPDX-License-Identifier: Apache-2.0
// The dialog that undoes one revision or a period, with its filters and its preview.

import { planned, planOf } from "./actions.js";
import { get, optional } from "./api.js";
import { plain } from "./bytes.js";
import { consent } from "./consent.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { momentName, upTo } from "./revisions.js";
import { button, choice, field } from "./ui.js";

const DECISIONS = [
  ["keep", "Keep the later changes"],
  ["overwrite", "Overwrite them"],
];

async function managersIn({ range, from, to }) {
  const query = { ...range, after: from.revision, before: upTo(to.revision), skip_routine: true, decode: true };
  const page = await optional(get("/revisions", { ...query, limit: 500 }));
  return [...new Set(page?.items.map(r => r.manager).filter(Boolean))].slice(0, 8);
}

function filters(managers, changes, refresh) {
  function onchange({ target: input }) {
    changes[input.name] = input.value.trim() || undefined;
    refresh();
  }
  const manager = field("Only changes by these managers", "manager", "", { placeholder: "helm,kubectl*", onchange });
  function choose(name) {
    manager.lastChild.value = name;
    onchange({ target: manager.lastChild });
  }
  return [
    manager,
    h(
      "p.tools",
      {},
      managers.map(name => button(plain(name), () => choose(name), "link")),
    ),
    field("Only objects with these labels", "labels", "", { placeholder: "app=web", onchange }),
  ];
}

// `result` is the list of the page Changes.
export async function undoChanges(result, target) {
  const { from, to, isOne, user, items } = result;
  const changes = isOne
    ? { revision: to.revision }
    : { since: from.revision, until: to.revision, user: user || undefined };
  const managers = !isOne && items.some(c => c.object) && (await managersIn(result));
  let decision = "keep";

  async function preview(refresh) {
    const body = { ...target, ...changes };
    let plan = await planOf("/undo", body, true);
    if (plan.conflicts) {
      body.on_conflict = decision;
      plan = await planOf("/undo", body, true);
    }
    function decide(chosen) {
      decision = chosen;
      refresh();
    }
    const controls = plan.conflicts > 0 && [
      h("p.bad", {}, `Later changes are in conflict in ${count(plan.conflicts, "key")}.`),
      choice("Conflicts", DECISIONS, decision, decide),
    ];
    return planned({ path: "/undo", body, plan, target, verb: "Undone: restored", controls });
  }

  return consent({
    heading: isOne
      ? `Undo revision ${to.revision}?`
      : `Undo the changes from ${momentName(from)} to ${momentName(to)}?`,
    text: "Later work on other keys and fields stays.",
    action: isOne ? "Undo this change" : "Undo these changes",
    controls: refresh => managers && filters(managers, changes, refresh),
    preview,
  });
}
