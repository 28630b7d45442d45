// Finds the names of rollouts in their keys, whose layout anchor/conventions/rollouts.py describes.
// Names, keys and values are byte strings.

import { getJson } from "../../lib/api.js";
import { toText } from "../../lib/bytes.js";
import { bytesOf, fromJson } from "../../lib/keys.js";

const PAGE_KEYS = 1000;
const SAMPLE_KEYS = 5;
const MAX_SEARCH_PAGES = 10;
const SEARCHES = {
  "/attempts/": /^(.+)\/attempts\/[0-9a-f]{16,}$/s, // remains when all hosts have stopped
  "/hosts/": /^(.+?)\/hosts\/[^/]*:/s,
};
const STATUS = { host: "", error: "", prefixes: {}, state: "", revision: 0, attempt: "" };

/**
 * Return the `names` that may be rollouts, and whether the search of the keys `isComplete`. Those
 * with attempts come first, because they may have failed.
 */
export async function findRollouts(prefix, signal) {
  const names = new Set();
  let isComplete = true;
  for (const [contains, pattern] of Object.entries(SEARCHES)) {
    const found = await list(prefix, { contains }, signal, MAX_SEARCH_PAGES);
    isComplete &&= found.isComplete;
    for (const { name } of found.entries) names.add(name.match(pattern)?.[1]);
  }
  return { names: [...names].filter(Boolean), isComplete };
}

/** Return the node's description of the rollout with a name, as a list of at most one. */
export async function readRollout(name, signal) {
  const query = { name: bytesOf(name) };
  const { rollouts, truncated } = await getJson("/rollouts", { query, signal });
  return truncated ? [{ name, isTooLarge: true }] : rollouts.map((each) => ({ ...each, name }));
}

/** Return whether a host had a status at a revision, or false if that cannot be read. */
export async function hasHosts(name, revision, signal) {
  try {
    const options = { revision, values: true, limit: SAMPLE_KEYS };
    return records((await list(`${name}/hosts/`, options, signal, 1)).entries, STATUS).length > 0;
  } catch (error) {
    if (error.status === 403 || error.code === "compacted") return false;
    throw error;
  }
}

async function list(prefix, options, signal, maxPages) {
  const query = { limit: PAGE_KEYS, ...options, prefix: bytesOf(prefix), readable: true };
  const entries = [];
  for (let count = 0; count < maxPages; count++) {
    const page = await getJson("/kv", { query, signal });
    for (const { key, key_encoding, value = "", encoding } of page.entries) {
      const name = fromJson(key, key_encoding);
      entries.push({ name, value: fromJson(value, encoding) });
    }
    if (!page.next) return { entries, isComplete: true };
    query.after = bytesOf(fromJson(page.next, page.next_encoding));
  }
  return { entries, isComplete: false };
}

/** Return the values that are JSON with the fields of `model`. No host wrote the others. */
function records(entries, model) {
  const fits = (record) => Object.keys(model).every((name) => {
    return record[name]?.constructor === model[name].constructor;
  });
  return entries.map(({ value }) => ({ ...parse(value) })).filter(fits);
}

function parse(value) {
  try {
    return JSON.parse(toText(bytesOf(value)));
  } catch {
    return null;
  }
}
