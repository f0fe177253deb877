// SPDX-License-Identifier: Apache-2.0
// Lists, adds and removes the labels of moments.

import { get, Problem, post, request } from "./api.js";
import { plain } from "./bytes.js";
import { fill, h } from "./dom.js";
import { timeTag } from "./format.js";
import { looksLikeMoment } from "./revisions.js";
import { homePrefix, me, where } from "./session.js";
import { ask, button, field, link, live, table, title, toast } from "./ui.js";

export default function start(main, _q, signal) {
  const body = h("div");
  const prefix = homePrefix();
  const add = () =>
    ask({
      heading: "Mark this moment",
      text: "Every user can read the label.",
      fields: field("Label", "text", "", { required: true }),
      action: "Add mark",
      async submit(form) {
        const text = form.text.trim();
        if (looksLikeMoment(text))
          throw new Problem(400, {
            title: "This label would be read as a time or a revision",
            detail: `Add a word to the Label, such as “release ${text.replace(/^mark:/, "")}”.`,
          });
        await post("/marks", { text });
        reload();
      },
    });
  const remove = ({ text, revision }) =>
    ask({
      heading: `Remove the mark ${plain(text)}?`,
      text: `No key in ${where()} changes. There is no Undo, but you can still go back to revision ${revision}.`,
      action: "Remove mark",
      danger: true,
      async submit() {
        await request("DELETE", "/marks", { query: { text, revision } });
        toast(`Removed the mark ${plain(text)} from revision ${revision}.`);
        reload();
      },
    });
  const row = m => [
    [h("b.label", {}, plain(m.text)), looksLikeMoment(m.text) && h("small", {}, ` (type it as mark:${plain(m.text)})`)],
    timeTag(m.time),
    m.revision,
    plain(m.user ?? ""),
    h(
      "p.links",
      {},
      link("Changes since", "changes", { from: m.revision, prefix }),
      link("Keys then", "keys", { at: m.revision, prefix }),
      (me.admin || m.user === me.user) &&
        button("Remove", () => remove(m), "link", { "aria-label": `Remove ${plain(m.text)}` }),
    ),
  ];
  const reload = live(
    body,
    () => get("/marks", {}, signal),
    ({ items }) => table(["Label", "Time", ">Revision", "By", ""], items.map(row), "There are no marks."),
    { every: 3000 },
  );
  const note = "A mark names a moment. Its label works wherever a time does.";
  fill(main, title("h1", "Marks", note, button("New mark", add, "primary")), body);
}
