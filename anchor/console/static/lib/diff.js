// Compares two values line by line (Myers, "An O(ND) Difference Algorithm and Its Variations").

import { hexDump, indentJson, inspectValue, isEncrypted } from "./values.js";

const CONTEXT_LINES = 3;
const MAX_EDITS = 1000; // beyond these two, the differing middle is split at its unique items
const MAX_STEPS = 5_000_000;
const MIN_EDITS = 100; // that are allowed between two unique items
// An item of a list, such as 10.0.0.0/8, is one word, because its pieces also occur in the others.
const ITEM = String.raw`[^\s,;:="'|()[\]{}]`;
const WORD =
  new RegExp(String.raw`(?<!${ITEM})${ITEM}{1,40}(?!${ITEM})|[\p{L}\p{M}\p{N}_]{1,24}|.`, "gsu");

/**
 * @typedef {object} Row
 * @property {"same"|"changed"|"gap"} type
 * @property {{number: number, text: string}} [old] The text includes its line ending.
 * @property {{number: number, text: string}} [new]
 * @property {number} [count] The number of unchanged lines that a gap stands for.
 */

/** Compare two values, either of which may be null. Return the `format` compared and the `rows`. */
export function diffValues(oldBytes, newBytes, { mayIndent = true } = {}) {
  if (isEncrypted(oldBytes) || isEncrypted(newBytes)) {
    return { format: "encrypted", rows: diffLines(...encryptionLabels(oldBytes, newBytes)) };
  }
  const sides = [oldBytes, newBytes].map((bytes) => bytes && { bytes, ...inspectValue(bytes) });
  const kinds = sides.filter(Boolean).map((side) => side.kind);
  if (kinds.includes("binary")) {
    const dumps = sides.map((side) => (side ? hexDump(side.bytes, 8) : []));
    return { format: "hex", rows: diffLines(...dumps) };
  }
  let texts = sides.map((side) => side?.text ?? "");
  let format = "text";
  // JSON that already has lines is compared as it is, so that the line numbers are the editor's.
  const isCompact = texts.some((text) => text && !text.trim().includes("\n"));
  if (mayIndent && isCompact && kinds.every((kind) => kind === "json")) {
    const indented = texts.map((text) => text && indentJson(text));
    if (indented[0] !== indented[1]) [texts, format] = [indented, "json"];
  }
  return { format, rows: diffLines(...texts.map((text) => text.match(/[^\n]*\n|[^\n]+/g) ?? [])) };
}

/** A plain value beside an encrypted one is hidden, because it is probably the same secret. */
function encryptionLabels(...values) {
  if (values.every(isEncrypted)) return [["(encrypted)"], ["(encrypted, changed)"]];
  const label = (bytes) => (isEncrypted(bytes) ? "(encrypted)" : "(not encrypted)");
  return values.map((bytes) => (bytes ? [label(bytes)] : []));
}

/** Return the rows of a side-by-side diff, with a few unchanged lines around each change. */
export function diffLines(before, after) {
  const rows = [];
  const side = (lines, index, end) =>
    index < end ? { number: index + 1, text: lines[index] } : undefined;
  let [x, y] = [0, 0];
  for (const [runX, runY, length] of commonRuns(before, after)) {
    for (let step = 0; x + step < runX || y + step < runY; step++) {
      const [old, fresh] = [side(before, x + step, runX), side(after, y + step, runY)];
      rows.push({ type: "changed", old, new: fresh });
    }
    [x, y] = [runX + length, runY + length];
    const head = rows.length ? CONTEXT_LINES : 0;
    const tail = x < before.length || y < after.length ? CONTEXT_LINES : 0;
    const count = length - head - tail;
    for (let step = 0; step < length; step++) {
      if (step === head && count > 1) {
        rows.push({ type: "gap", count });
        step += count - 1;
      } else {
        const [old, fresh] = [side(before, runX + step, x), side(after, runY + step, y)];
        rows.push({ type: "same", old, new: fresh });
      }
    }
  }
  return rows;
}

/** Split two lines into arrays of texts that are, in turn, changed and common. */
export function diffWords(...lines) {
  const words = lines.map((line) => line.match(WORD) ?? []);
  // The shortest path would give up an unchanged item to match the separators of two others.
  const runs = commonRuns(...words, anchoredPath);
  return words.map((side, index) => {
    let end = 0;
    return runs.flatMap((run) => {
      const changed = side.slice(end, run[index]);
      end = run[index] + run[2];
      return [changed.join(""), side.slice(run[index], end).join("")];
    });
  });
}

/** Return how many items two arrays or strings share at their start, and then at their end. */
export function commonEnds(left, right) {
  const shorter = Math.min(left.length, right.length);
  let [head, tail] = [0, 0];
  while (head < shorter && left[head] === right[head]) head++;
  while (head + tail < shorter && left.at(-1 - tail) === right.at(-1 - tail)) tail++;
  return [head, tail];
}

/** Return `[x, y, length]` for each run of common lines. The last one reaches both ends. */
function commonRuns(before, after, findPath = (...sides) => shortestPath(...sides, MAX_EDITS)) {
  const [head, tail] = commonEnds(before, after);
  const [endX, endY] = [before.length - tail, after.length - tail];
  const sides = [before.slice(head, endX), after.slice(head, endY)];
  const middle = findPath(...sides) ?? anchoredPath(...sides);
  const shifted = middle.map(([x, y, length]) => [x + head, y + head, length]);
  return [[0, 0, head], ...shifted, [endX, endY, tail]];
}

/** The time of `shortestPath` grows with the square of the edits, so this keeps it linear. */
function affordableEdits(before, after) {
  return Math.min(MAX_EDITS, Math.max(MIN_EDITS, 5 * Math.sqrt(before.length + after.length)));
}

/** Compare the parts between the unique items. A part with too many edits counts as replaced. */
function anchoredPath(before, after) {
  const anchors = uniqueMatches(before, after);
  let [x, y] = [0, 0];
  return [...anchors, [before.length, after.length]].flatMap(([endX, endY]) => {
    const sides = [before.slice(x, endX), after.slice(y, endY)];
    const path = shortestPath(...sides, affordableEdits(...sides)) ?? [];
    const runs = path.map(([runX, runY, length]) => [x + runX, y + runY, length]);
    [x, y] = [endX + 1, endY + 1];
    return endX < before.length ? [...runs, [endX, endY, 1]] : runs;
  }).reduce(joinRun, []);
}

function joinRun(runs, run) {
  const last = runs.at(-1);
  if (last && last[0] + last[2] === run[0] && last[1] + last[2] === run[1]) last[2] += run[2];
  else runs.push(run);
  return runs;
}

/** Return `[x, y]` for the longest common sequence of items that occur once (patience diff). */
function uniqueMatches(before, after) {
  const [left, right] = [before, after].map((items) => {
    const positions = new Map();
    items.forEach((item, index) => positions.set(item, positions.has(item) ? -1 : index));
    return positions;
  });
  const ends = []; // for each length, the match with the lowest x that ends such a sequence
  for (const [item, y] of right) {
    const x = left.get(item) ?? -1;
    if (x < 0 || y < 0) continue;
    let [low, high] = [0, ends.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (ends[middle].x < x) low = middle + 1;
      else high = middle;
    }
    ends[low] = { x, y, earlier: ends[low - 1] };
  }
  const matches = [];
  for (let match = ends.at(-1); match; match = match.earlier) matches.push([match.x, match.y]);
  return matches.reverse();
}

/** Return the runs of a shortest edit script, or null if finding one takes too long. */
function shortestPath(before, after, maxEdits) {
  if (!before.length || !after.length) return [];
  const furthest = new Map([[1, { x: 0, runs: null }]]); // by diagonal, which is x - y
  let steps = 0;
  for (let edits = 0; edits <= maxEdits && steps < MAX_STEPS; edits++) {
    for (let diagonal = -edits; diagonal <= edits; diagonal += 2) {
      const [left, above] = [furthest.get(diagonal - 1), furthest.get(diagonal + 1)];
      const inserts = diagonal === -edits || (diagonal !== edits && left.x < above.x);
      const start = inserts ? above.x : left.x + 1;
      let { runs } = inserts ? above : left;
      let x = start;
      while (x < before.length && before[x] === after[x - diagonal]) x++;
      steps += x - start;
      if (x > start) runs = { run: [start, start - diagonal, x - start], earlier: runs };
      if (x >= before.length && x - diagonal >= after.length) {
        const path = [];
        for (; runs; runs = runs.earlier) path.push(runs.run);
        return path.reverse();
      }
      furthest.set(diagonal, { x, runs });
    }
  }
  return null;
}
