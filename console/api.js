// SPDX-License-Identifier: Apache-2.0
// The client of the REST API. It converts NAME_base64 members, so pages only see NAME.

import { fromBase64, isUtf8, toBase64 } from "./bytes.js";
import { queryString } from "./router.js";

// Relative, so the console also works below a path of a reverse proxy.
const ROOT = "../t4/v1";
// These members hold a script's own JSON.
const OPAQUE = ["args", "result", "details"];

// session.js fills this in. login() resolves once there is a new token.
export const auth = { token: null, login: null, database: null, isStandby: false };

// An RFC 9457 problem. errors.js words it. One that the console makes has no `type`, and its `detail` is shown.
export class Problem extends Error {
  constructor(status, body) {
    super(body.title || `The server responded with status ${status}`);
    Object.assign(this, body, { status, title: this.message });
  }
}

function convert(value, member) {
  if (Array.isArray(value)) return value.map(v => convert(v, member));
  if (!value || typeof value !== "object") return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, v]) =>
      OPAQUE.includes(name) ? [name, v] : member(name, v) || [name, convert(v, member)],
    ),
  );
}

const each = (v, f) => (Array.isArray(v) ? v.map(f) : f(v));
const hasString = (v, test) => [v].flat().some(s => typeof s === "string" && test(s));
const fromWire = json =>
  convert(
    json,
    (name, v) => name.endsWith("_base64") && hasString(v, () => true) && [name.slice(0, -7), each(v, fromBase64)],
  );
export const toWire = json =>
  convert(json, (name, v) => hasString(v, s => !isUtf8(s)) && [`${name}_base64`, each(v, toBase64)]);

// A moment is a revision ("49561") or a time ("2026-12-18T14:03:00Z").
export const iso = time => new Date(time).toISOString().replace(".000", "");
export const isRevision = moment => /^\d+$/.test(moment);
export const asOf = moment => (!moment ? {} : isRevision(moment) ? { rev: moment } : { at: moment });
// The keys that a page is about.
export const rangeOf = ({ prefix, object, namespace }) => ({ prefix, object, namespace });
export const previous = revision => String(BigInt(revision) - 1n);

// Browsers resolve ".." in a path even if it is percent-encoded, so keys travel as base64url.
export const keyPath = (key, resource = "keys") =>
  `/${resource}/${toBase64(key).replace(/[+/=]/g, c => ({ "+": "-", "/": "_", "=": "" })[c])}?encoding=base64url`;

export const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));

// The heartbeat in main.js keeps this up to date. While the server is not responding, `lostSince` is the time of
// its last answer.
export const pulse = { revision: null, lostSince: null };

let waitingReads = new AbortController();
// A frozen server leaves requests hanging, and so would their views, even after another server has taken over.
export function abandonReads() {
  waitingReads.abort(new DOMException("No answer", "TimeoutError"));
  waitingReads = new AbortController();
}

function connectionLost(method, cause) {
  if (cause?.name === "AbortError") return cause;
  return new Problem(0, {
    title: "The server is not responding",
    retryable: true,
    detail:
      method === "GET"
        ? "Check that it is running and that this machine can reach it. The console keeps trying."
        : "The request may or may not have taken effect. Check before you try again.",
  });
}

// import() for modules that load on demand. Browsers remember a failed import, so only a reload tries it again.
export const lazy = path =>
  import(path).catch(e =>
    Promise.reject(e instanceof TypeError ? Object.assign(connectionLost("GET"), { needsReload: true }) : e),
  );

const problemOf = async response => new Problem(response.status, fromWire(await response.json().catch(() => ({}))));

// The problem that a GET without credentials meets, or null.
export async function refusalOf(url) {
  const response = await fetch(url, { headers: { "T4-Via": "console" } }).catch(e =>
    Promise.reject(connectionLost("GET", e)),
  );
  return response.ok ? null : problemOf(response);
}

async function send(method, path, { query, body, headers, signal, onanswer }) {
  if (auth.isStandby && method === "GET" && path.startsWith("/keys")) query = { ...query, serializable: true };
  const url = ROOT + path + queryString(query).replace("?", path.includes("?") ? "&" : "?");
  const isRaw = body instanceof Blob;
  if (method === "GET") signal = AbortSignal.any([waitingReads.signal, signal].filter(Boolean));
  for (let tries = 1; ; tries++) {
    const token = auth.token;
    const response = await fetch(url, {
      method,
      signal,
      cache: "no-store", // or a request would wait for an earlier one with the same URL, which may hang
      body: isRaw ? body : body && JSON.stringify(toWire(body)),
      headers: {
        Accept: "application/json",
        "T4-Via": "console",
        ...(body && { "Content-Type": isRaw ? "application/octet-stream" : "application/json" }),
        ...(auth.database && { "T4-Database": auth.database }),
        ...(token && { Authorization: `Bearer ${token}` }),
        ...headers,
      },
    }).catch(e => Promise.reject(connectionLost(method, e)));
    onanswer?.();
    if (response.ok) return response;
    const problem = await problemOf(response);
    // The server runs only a few reads of the past at a time.
    if (response.status === 429 && method === "GET" && tries < 8) {
      await sleep(100 * 2 ** tries);
      continue;
    }
    if (response.status !== 401 || path === "/login" || headers?.Authorization) throw problem;
    // The server did not run the request, so we can repeat it after the login.
    if (token === auth.token) await auth.login();
  }
}

export async function request(method, path, options) {
  const response = await send(method, path, options);
  if (response.status === 204) return {};
  return fromWire(await response.json().catch(e => Promise.reject(connectionLost(method, e))));
}

export const get = (path, query, signal) => request("GET", path, { query, signal });
export const put = (path, body, headers) => request("PUT", path, { body, headers });
export const post = (path, body, query) => request("POST", path, { body, query });
export const patch = (path, body) => request("PATCH", path, { body });
export const del = (path, headers) => request("DELETE", path, { headers });

// For details that a page can do without.
export const optional = promise => promise.catch(e => (e instanceof Problem ? null : Promise.reject(e)));

async function* readEvents(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const blocks = (rest + chunk.value).split("\n\n");
    rest = blocks.pop();
    for (const block of blocks)
      yield Object.fromEntries(block.split("\n").map(line => /^(\w*):? ?(.*)$/s.exec(line).slice(1)));
  }
}

// Reads server-sent events, and resumes after a broken connection. EventSource cannot send a token.
// `cursor.id` is the last event that has arrived, so a later call can continue there.
export async function stream(path, query, signal, cursor, onevent, onconnected) {
  while (!signal.aborted) {
    const headers = { Accept: "text/event-stream", ...(cursor.id && { "Last-Event-ID": cursor.id }) };
    try {
      for await (const e of readEvents(await send("GET", path, { query, signal, headers }))) {
        const data = e.data && fromWire(JSON.parse(e.data));
        if (e.event === "error") throw new Problem(data.status, data);
        if (signal.aborted) return;
        if (e.id) cursor.id = e.id;
        onconnected(true);
        if (data) onevent(e.event, data);
      }
    } catch (e) {
      if (signal.aborted) return;
      if (e instanceof Problem && !e.retryable && e.status !== 401) throw e;
    }
    onconnected(false);
    await sleep(1000);
  }
}
