// SPDX-License-Identifier: Apache-2.0
// The dialog that undoes one revision or a period, with its filters and its preview.

import { effectsOf, planOf, report } from "./actions.js";
import { get, optional, post } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { count } from "./format.js";
import { accepting, kubectlTools, planPreview } from "./plan.js";
import { momentName, upTo } from "./revisions.js";
import { ask, button, choice, coalesce, describe, field } from "./ui.js";

const DECISIONS = [
  ["keep", "Keep the later changes"],
  ["overwrite", "Overwrite them"],
];

async function filtersFor({ range, from, to }, onchange) {
  const query = { ...range, after: from.revision, before: upTo(to.revision), skip_routine: true, decode: true };
  const page = await optional(get("/revisions", { ...query, limit: 500 }));
  const managers = [...new Set(page?.items.map(r => r.manager).filter(Boolean))].slice(0, 8);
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
  const preview = h("div", { "aria-live": "polite" });
  let decision = "keep";
  let latest; // the request that the filters stand for
  let shown; // the same, once its preview has arrived

  const read = coalesce(async request => {
    try {
      let plan = await planOf("/undo", { ...target, ...request }, true);
      if (plan.conflicts) {
        request.on_conflict = decision;
        plan = await planOf("/undo", { ...target, ...request }, true);
      }
      const reread = (key, query) => post("/undo", { ...request, keys: [key] }, { ...query, dry_run: true });
      fill(
        preview,
        h("p", {}, plan.whole && h("b.bad", {}, "This restores the whole database. "), effectsOf(plan, target)),
        plan.conflicts > 0 && [
          h("p.bad", {}, `Later changes are in conflict in ${count(plan.conflicts, "key")}.`),
          choice("Conflicts", DECISIONS, decision, refresh),
        ],
        !plan.whole && planPreview(plan, reread),
        kubectlTools(plan, (body, query) => post("/undo", { ...target, ...request, ...body }, query)),
      );
      if (request === latest) shown = { ...request, ...accepting(plan) };
    } catch (e) {
      fill(preview, h("p.bad", {}, describe(e)));
    }
  });
  function refresh(chosen = decision) {
    [decision, shown, latest] = [chosen, null, { ...changes }];
    return read(latest);
  }
  function onchange({ target: input }) {
    changes[input.name] = input.value.trim() || undefined;
    refresh();
  }

  const [filters] = await Promise.all([!isOne && items.some(c => c.object) && filtersFor(result, onchange), refresh()]);
  ask({
    heading: isOne
      ? `Undo revision ${to.revision}?`
      : `Undo the changes from ${momentName(from)} to ${momentName(to)}?`,
    text: "Later work on other keys and fields stays.",
    fields: [filters, preview],
    action: isOne ? "Undo this change" : "Undo these changes",
    async submit() {
      // Enter in a filter submits the form too, and must only lead to the new preview.
      if (!shown) return false;
      report("Undone: restored", await planOf("/undo", { ...target, ...shown }), target);
    },
  });
}
