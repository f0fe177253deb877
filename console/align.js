// SPDX-License-Identifier: Apache-2.0
// Finds the lines that differ between two lists, with Myers' algorithm. If they differ too much for that, it still
// returns a correct answer in bounded time, but perhaps not the shortest.

const WORK = 3e7; // lines times the edits that one search tries
const ANCHOR = 16; // lines

// The lengths of the common start and end of two strings or arrays.
export function commonEnds(a, b) {
  const most = Math.min(a.length, b.length);
  let start = 0;
  let end = 0;
  while (start < most && a[start] === b[start]) start++;
  while (start + end < most && a[a.length - 1 - end] === b[b.length - 1 - end]) end++;
  return [start, end];
}

// Returns the runs [x, y, length] of equal items on the path that gets furthest with `limit` edits, and where it ends.
// reach[d][t] is the largest x after d edits, t of which are removals, or -1.
function search(a, b, limit) {
  const reach = [];
  const afterInsertion = (d, t) => (t < d && reach[d - 1][t] + d - 2 * t <= b.length ? reach[d - 1][t] : -1);
  const afterRemoval = (d, t) =>
    t > 0 && reach[d - 1][t - 1] >= 0 && reach[d - 1][t - 1] < a.length ? reach[d - 1][t - 1] + 1 : -1;
  const startOf = (d, t) => d && Math.max(afterInsertion(d, t), afterRemoval(d, t));
  let best = { x: -1, y: 0 };
  for (let d = 0; d <= limit && best.x + best.y < a.length + b.length; d++) {
    const row = new Int32Array(d + 1);
    reach.push(row);
    for (let t = 0; t <= d; t++) {
      let x = startOf(d, t);
      const shift = d - 2 * t;
      while (x >= 0 && x < a.length && a[x] === b[x + shift]) x++;
      row[t] = x;
      if (x >= 0 && 2 * x + shift > best.x + best.y) best = { x, y: x + shift, d, t };
    }
  }
  const runs = [];
  for (let { d, t } = best; d >= 0; d--) {
    const x = startOf(d, t);
    runs.push([x, x + d - 2 * t, reach[d][t] - x]);
    if (x !== afterInsertion(d, t)) t--;
  }
  return { runs: runs.reverse(), x: best.x, y: best.y };
}

// Maps the hash of each ANCHOR consecutive items to where they start, or to -1 if they occur twice.
function windowsOf(items) {
  const places = new Map();
  for (let i = 0; i + ANCHOR <= items.length; i++) {
    let hash = 0;
    for (let k = i; k < i + ANCHOR; k++) hash = Math.imul(hash + items[k], 0x9e3779b1);
    places.set(hash >> 2, places.has(hash >> 2) ? -1 : i);
  }
  return places;
}

// The longest chain of places [x, y] where a passage starts that each side has once. It bridges large insertions.
function anchorsOf(a, b) {
  const [inA, inB] = [windowsOf(a), windowsOf(b)];
  const tails = []; // the best last link for each length of a chain
  for (const [hash, x] of inA) {
    const y = inB.get(hash) ?? -1;
    if (x < 0 || y < 0 || a[x] !== b[y]) continue;
    let [low, high] = [0, tails.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (tails[middle].y < y) low = middle + 1;
      else high = middle;
    }
    tails[low] = { x, y, previous: tails[low - 1] };
  }
  const chain = [];
  for (let link = tails.at(-1); link; link = link.previous) chain.push([link.x, link.y]);
  return chain.reverse();
}

// Calls pair(x, y) for the items that stay, in order.
function pairUp(a, b, pair) {
  const limit = Math.max(100, Math.min(3000, WORK / (a.length + b.length)));
  let [x, y] = [0, 0];
  function follow(path) {
    for (const [i, j, length] of path.runs) for (let k = 0; k < length; k++) pair(x + i + k, y + j + k);
    [x, y] = [x + path.x, y + path.y];
  }
  const whole = search(a, b, limit);
  if (whole.x === a.length && whole.y === b.length) return follow(whole);
  for (const [endX, endY] of [...anchorsOf(a, b), [a.length, b.length]]) {
    while (x < endX && y < endY) follow(search(a.subarray(x, endX), b.subarray(y, endY), limit));
    if (endX < a.length) pair(endX, endY);
    [x, y] = [endX + 1, endY + 1];
  }
}

// Returns each change as {from, to, start, end}: the lines of `a` in [from, to) become those of `b` in [start, end).
export function hunksOf(a, b) {
  const [head, tail] = commonEnds(a, b);
  const numbers = new Map();
  const numberOf = line => numbers.get(line) ?? numbers.set(line, numbers.size).size - 1;
  const sides = [a, b].map(lines => new Int32Array(lines.slice(head, lines.length - tail).map(numberOf)));
  // A line that the other side lacks is changed anyway, and would only slow the search down.
  const places = sides.map((side, i) => {
    const isShared = new Uint8Array(numbers.size);
    for (const number of sides[1 - i]) isShared[number] = 1;
    return side.map((_, place) => place).filter(place => isShared[side[place]]);
  });
  const hunks = [];
  let [from, start] = [head, head];
  function keep(to, end) {
    if (to > from || end > start) hunks.push({ from, to, start, end });
    [from, start] = [to + 1, end + 1];
  }
  const shared = places.map((list, i) => list.map(place => sides[i][place]));
  pairUp(...shared, (x, y) => keep(head + places[0][x], head + places[1][y]));
  keep(a.length - tail, b.length - tail);
  return hunks;
}
