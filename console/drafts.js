// SPDX-License-Identifier: Apache-2.0
// Unsaved text. It survives a visit to another page, a new login and a reload.

import { storageKey } from "./place.js";
import { me, withStorage } from "./session.js";
import { button, toast } from "./ui.js";

const STORED = storageKey(`t4-unsaved ${me.user ?? ""}`);
const texts = new Map(withStorage(storage => JSON.parse(storage.getItem(STORED))));
let latest = null;

function remind({ name, reopen }) {
  toast(`Your changes to ${name} are not saved yet.`, button("Continue editing", reopen, "link"));
}

// `name` tells the user what is being edited, and reopen() shows its editor again.
export function draftOf(name, reopen) {
  const draft = {
    name,
    reopen,
    get: () => texts.get(name),
    drop: () => texts.delete(name),
    // `area` is the editor. The user gets a reminder once it has left the screen.
    keep(state, area) {
      texts.set(name, state);
      latest = { draft, area };
    },
    discard() {
      const state = draft.get();
      function undo() {
        texts.set(name, state);
        toast("Your changes are back.");
        reopen();
      }
      if (draft.drop()) toast(`Discarded your changes to ${name}.`, button("Undo", undo, "link"));
    },
  };
  return draft;
}

new MutationObserver(() => {
  if (!latest || latest.area.isConnected) return;
  if (latest.draft.get()) remind(latest.draft);
  latest = null;
}).observe(document.body, { childList: true, subtree: true });

// A closed tab loses its storage, so the browser has to ask.
addEventListener("beforeunload", e => {
  if (!texts.size) return;
  e.preventDefault();
  toast(`You have not saved your changes to ${[...texts.keys()].join(", ")}.`);
});
addEventListener("pagehide", () => withStorage(storage => storage.setItem(STORED, JSON.stringify([...texts]))));
