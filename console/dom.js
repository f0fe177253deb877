// SPDX-License-Identifier: Apache-2.0
// Only this file creates elements. Strings become text nodes, so markup in a key stays text.

const SVG = "http://www.w3.org/2000/svg";

function build(el, props, children) {
  for (const [name, value] of Object.entries(props || {})) {
    if (value == null || value === false) continue;
    if (name.startsWith("on")) el.addEventListener(name.slice(2), value);
    else if (name === "vars") for (const v in value) el.style.setProperty(`--${v}`, value[v]);
    else if (name === "value") el.value = value;
    else if (name === "style" || name === "srcdoc") throw new Error(`${name} is not allowed here`);
    else if (name === "href" && !/^(#|blob:)/.test(value)) throw new Error("a link must stay inside the console");
    else el.setAttribute(name, value === true ? "" : value);
  }
  add(el, children);
  return el;
}

function add(el, children) {
  for (const child of children.flat(Infinity))
    if (child != null && child !== false && child !== "") el.append(child instanceof Node ? child : String(child));
}

const maker =
  create =>
  (spec, props, ...children) => {
    const [tag, ...classes] = spec.split(".");
    return build(create(tag || "div"), { class: classes.join(" ") || null, ...props }, children);
  };
// h("button.link", { onclick }, "Save"), and the same for SVG.
export const h = maker(tag => document.createElement(tag));
export const s = maker(tag => document.createElementNS(SVG, tag));

export function fill(el, ...children) {
  el.replaceChildren();
  add(el, children);
  return el;
}

export function download(name, parts) {
  const url = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60000);
}

export const $ = (selector, from = document) => from.querySelector(selector);
