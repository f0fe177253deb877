// SPDX-License-Identifier: Apache-2.0
// A virtual list: only the visible rows are in the document.

import { h } from "./dom.js";

// onpick(i, moving) gets `moving` if the keyboard only passes over the row.
export function list({ label, row, onpick, oncheck, onrange }) {
  const inner = h("div.rows"),
    el = h("div.list", { role: "listbox", tabindex: 0, "aria-label": label }, inner);
  let total = 0,
    chosen = -1,
    drawn = new Map();
  const rowHeight = () => parseFloat(getComputedStyle(el).getPropertyValue("--row")) || 32;

  function draw(fresh) {
    const size = rowHeight(),
      first = Math.max(0, Math.floor(el.scrollTop / size) - 6),
      end = Math.min(total, Math.ceil((el.scrollTop + el.clientHeight) / size) + 6);
    inner.style.height = `${total * size}px`;
    const next = new Map();
    for (let i = first; i < end; i++) {
      let r = drawn.get(i);
      if (fresh || !r) {
        const old = r;
        r = row(i);
        r.setAttribute("aria-selected", i === chosen);
        r.setAttribute("role", "option");
        r.id = `row-${i}`;
        r.setAttribute("aria-posinset", i + 1);
        r.setAttribute("aria-setsize", total);
        r.style.transform = `translateY(${i * size}px)`;
        r.addEventListener("click", e => {
          if (e.metaKey || e.ctrlKey) return;
          e.preventDefault();
          if (e.target.closest(".box")) return oncheck(i);
          choose(i);
          onpick(i);
        });
        if (r.isEqualNode(old ?? null)) r = old; // replacing it could swallow a click
      }
      r.setAttribute("aria-selected", i === chosen);
      next.set(i, r);
    }
    for (const [i, r] of drawn) if (next.get(i) !== r) r.remove();
    for (const [i, r] of [...next].reverse()) if (!r.parentNode) inner.insertBefore(r, next.get(i + 1) ?? null);
    drawn = next;
    if (drawn.has(chosen)) el.setAttribute("aria-activedescendant", `row-${chosen}`);
    else el.removeAttribute("aria-activedescendant");
    onrange?.(first, end);
  }

  function choose(i, keepPlace) {
    chosen = i;
    if (keepPlace) return draw();
    const size = rowHeight(),
      top = i * size;
    if (i >= 0 && top < el.scrollTop) el.scrollTop = top;
    else if (i >= 0 && top + size > el.scrollTop + el.clientHeight) el.scrollTop = top + size - el.clientHeight;
    draw();
  }

  el.addEventListener("scroll", () => draw(), { passive: true });
  new ResizeObserver(() => draw()).observe(el);

  return {
    el,
    choose,
    rowHeight,
    set(n, keepPlace) {
      total = n;
      if (!keepPlace) el.scrollTop = 0;
      if (chosen >= n || !keepPlace) chosen = -1;
      draw(true);
    },
    redraw: () => draw(true),
    get chosen() {
      return chosen;
    },
    move(by) {
      if (total) {
        choose(Math.max(0, Math.min(total - 1, chosen + by)));
        onpick(chosen, true);
      }
    },
  };
}
