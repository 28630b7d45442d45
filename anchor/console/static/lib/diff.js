// Compares two values line by line (Myers, "An O(ND) Difference Algorithm and Its Variations").

import { hexDump, indentJson, inspectValue, isEncrypted } from "./values.js";

const CONTEXT_LINES = 3;
const MAX_EDITS = 1000; // beyond these two, the differing middle is shown as replaced
const MAX_STEPS = 5_000_000;
const MAX_WORD_EDITS = 100; // the same within one line
const WORD = /[\p{L}\p{M}\p{N}_]{1,24}|./gsu;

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
  const runs = commonRuns(...words, MAX_WORD_EDITS);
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
function commonRuns(before, after, maxEdits = MAX_EDITS) {
  const [head, tail] = commonEnds(before, after);
  const [endX, endY] = [before.length - tail, after.length - tail];
  const middle = shortestPath(before.slice(head, endX), after.slice(head, endY), maxEdits);
  const shifted = middle.map(([x, y, length]) => [x + head, y + head, length]);
  return [[0, 0, head], ...shifted, [endX, endY, tail]];
}

function shortestPath(before, after, maxEdits) {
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
  return [];
}
