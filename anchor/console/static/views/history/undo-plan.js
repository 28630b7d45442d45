// Plans the undo of one revision, by the rules of the command line (anchor/cli/planned_writes).
// tests/console/test_shared_rules.py runs both against the same cases.

import { getJson } from "../../lib/api.js";
import { toBytes } from "../../lib/bytes.js";
import { bytesOf, fromBytes, fromJson, keyFields } from "../../lib/keys.js";
import { INSTANCE_STATE, isRolloutRecord, isSchedule } from "../../lib/records.js";

export const MAX_KEYS = 1000; // each may take a request to check
const BATCH_KEYS = 128;
const BATCH_BYTES = (3 << 20) - 128; // the limits of one transaction, less its encoding in the log
const STEP_BYTES = 40;
const MAX_PAGES = 20;
const PARALLEL_REQUESTS = 3;
const KEYS_PER_PAGE = 50; // for fewer keys, a page of history with values is not worth it

/**
 * @typedef {object} Step Returns a key from `after` to `before`. Both are JSON entries, or null.
 * @property {string} key
 * @property {"pending"|"done"|"conflict"} state "done" means that it is back in its earlier state.
 * @property {object} [later] The last change of the key after the revision.
 */

/**
 * Return the `steps`, the numbers of expiring keys `skipped`, of `schedules` and of the records of
 * `rollouts` and of instances' `states`, and whether the plan `isRestricted` to the readable keys
 * or `isTooLarge` for the console. `scope` has `key`, `prefix` or neither.
 * `onProgress` is that of `checkConflicts`.
 */
export async function planUndo(revision, scope, signal, onProgress) {
  const counts = { skipped: 0, schedules: 0, rollouts: 0, states: 0 };
  const plan = { revision, steps: [], ...counts, isRestricted: false, isTooLarge: false };
  const query = { ...scope, from: revision - 1, to: revision, readable: true };
  for (let pages = 0; query.after !== null; pages++) {
    if (pages === MAX_PAGES) return { ...plan, isTooLarge: true };
    const page = await getJson("/diff", { query, signal });
    [query.after, plan.isRestricted] = [page.next, page.restricted];
    for (const { key: name, key_encoding, old: before, new: after } of page.differences) {
      if (isSkipped(before, after)) {
        plan.skipped++;
        continue;
      }
      const key = fromJson(name, key_encoding);
      if (isSchedule(key, before) || isSchedule(key, after)) {
        plan.schedules++;
        continue;
      }
      if (INSTANCE_STATE.test(key)) {
        plan.states++;
        continue;
      }
      if (isRolloutRecord(key, before) || isRolloutRecord(key, after)) {
        plan.rollouts++;
        continue;
      }
      plan.steps.push({ key, before, after, state: "pending" });
      if (plan.steps.length > MAX_KEYS) return { ...plan, isTooLarge: true };
    }
  }
  await checkConflicts(plan, signal, onProgress);
  return plan;
}

/**
 * Set the state of each step from the changes that were made after the revision.
 * While keys are checked one by one, `onProgress` gets the number that is left.
 */
export async function checkConflicts({ revision, steps }, signal, onProgress) {
  const candidates = await possiblyChanged(steps, revision, signal);
  const unchecked = await checkTogether(candidates, revision, signal);
  const check = async () => {
    for (let step = unchecked.pop(); step; step = unchecked.pop()) {
      onProgress?.(unchecked.length + 1);
      const change = await lastChange(step.key, revision, signal);
      if (change) setLater(step, change);
    }
  };
  await Promise.all(Array.from({ length: PARALLEL_REQUESTS }, check));
}

function setLater(step, change) {
  step.state = isRestored(step, change) ? "done" : "conflict";
  step.later = { ...change, value: undefined, previous: undefined };
}

/** Check many steps against the newest changes of their prefix. Return those that remain. */
async function checkTogether(steps, since, signal) {
  const unchecked = new Map(steps.map((step) => [step.key, step]));
  const query = { ...historyOf(steps, since), order: "desc", values: true };
  for (let pages = 1; pages * KEYS_PER_PAGE <= unchecked.size; pages++) {
    const { changes, next } = await getJson("/history", { query, signal });
    for (const change of changes) {
      const key = fromJson(change.key, change.key_encoding);
      if (unchecked.has(key)) setLater(unchecked.get(key), change);
      unchecked.delete(key);
    }
    if (next === null) return [];
    query.after = next;
  }
  return [...unchecked.values()];
}

/** Return the query for the later changes to the common prefix of the steps. */
function historyOf(steps, since) {
  let prefix = steps[0]?.key ?? "";
  while (!steps.every(({ key }) => key.startsWith(prefix))) prefix = prefix.slice(0, -1);
  return { prefix: bytesOf(prefix), since, readable: true };
}

/** Divide the steps that have no conflict into batches, each of which fits into a transaction. */
export function toBatches({ steps }) {
  const batches = [[]];
  let bytes = 0;
  for (const step of steps.filter((each) => each.state !== "conflict")) {
    const size = 2 * step.key.length + (valueOf(step.before)?.length ?? 0) + STEP_BYTES;
    if (batches.at(-1).length === BATCH_KEYS || bytes + size > BATCH_BYTES) {
      batches.push([]);
      bytes = 0;
    }
    batches.at(-1).push(step);
    bytes += size;
  }
  return batches.filter((batch) => batch.some((step) => step.state === "pending"));
}

/** Return the transaction that carries out a batch, unless one of its keys has changed. */
export function toTransaction(steps) {
  const conditions = steps.map(({ key, after, later }) => ({
    ...keyFields("key", key),
    mod_index: (later ?? after)?.mod_index ?? 0,
  }));
  const operations = steps.filter((step) => step.state === "pending").map(({ key, before }) => {
    if (!before) return keyFields("delete", key);
    const value = btoa(fromBytes(valueOf(before)));
    return { ...keyFields("put", key), value, encoding: "base64" };
  });
  return { if: conditions, then: operations };
}

/** Return the value of a JSON entry, or null if there is none. */
export function valueOf(entry) {
  return entry?.value === undefined ? null : toBytes(entry.value, entry.encoding);
}

/** Nothing would renew a revived key, and a key created with a TTL may be a lock that is held. */
function isSkipped(before, after) {
  if (before?.ends) return true;
  return Boolean(after?.ends) && before?.create_revision !== after.create_revision;
}

function isRestored({ before }, change) {
  if (change.type !== "put" || !before) return change.type !== "put" && !before;
  return !change.ends && change.value === before.value && change.encoding === before.encoding;
}

/** One page of the history of the keys' common prefix usually saves a request for each key. */
async function possiblyChanged(steps, since, signal) {
  const { changes, next } = await getJson("/history", { query: historyOf(steps, since), signal });
  const changed = new Set(changes.map((change) => fromJson(change.key, change.key_encoding)));
  return steps.filter(({ key }) => next !== null || changed.has(key));
}

async function lastChange(key, since, signal) {
  const query = { key: bytesOf(key), since, order: "desc", limit: 1, values: true };
  while (query.after !== null) {
    const page = await getJson("/history", { query, signal });
    if (page.changes.length) return page.changes[0];
    query.after = page.next;
  }
  return null;
}
