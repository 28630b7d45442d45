// Finds rollouts and reads their keys, whose layout anchor/conventions/rollouts.py describes.
// Names, keys and values are byte strings.

import { getJson } from "../../lib/api.js";
import { toText } from "../../lib/bytes.js";
import { bytesOf, fromJson } from "../../lib/keys.js";

const PAGE_KEYS = 1000;
const SAMPLE_KEYS = 5;
const MAX_SEARCH_PAGES = 10;
const SEARCHES = {
  "/hosts/": /^(.+?)\/hosts\/[^/]*:/s,
  "/attempts/": /^(.+)\/attempts\/[0-9a-f]{16,}$/s, // remains when all hosts have stopped
};
const ADDED = { version: 0, process: "" }; // Records of 0.5.0 may lack these.
const SHARED = { host: "", error: "", prefixes: {}, ...ADDED };
const STATUS = { ...SHARED, state: "", revision: 0, attempt: "" };
const ATTEMPT = { ...SHARED, id: "", changed: [], good: 0 };
const DIED = "the host died or lost contact during its turn";

/** Return the `names` that may be rollouts, and whether the search of the keys `isComplete`. */
export async function findRollouts(prefix, signal) {
  const names = new Set();
  let isComplete = true;
  for (const [contains, pattern] of Object.entries(SEARCHES)) {
    const found = await list(prefix, { contains }, signal, MAX_SEARCH_PAGES);
    isComplete &&= found.isComplete;
    for (const { name } of found.entries) names.add(name.match(pattern)?.[1]);
  }
  return { names: [...names].filter(Boolean).sort(), isComplete };
}

/** Return the `statuses` of the running hosts, and the attempts that are `failures`. */
export async function readRollout(name, { user, revision, signal }) {
  const read = async (part) => {
    return (await list(`${name}/${part}/`, { revision, values: true }, signal)).entries;
  };
  const [hosts, attempts, turns] = await Promise.all(["hosts", "attempts", "turn"].map(read));
  const hasEnded = ({ id }) => {
    const key = `${name}/turn/${id}`;
    return user.mayRead(bytesOf(key)) && !turns.some((turn) => turn.name === key);
  };
  const hasFailed = (each) => !each.is_pause && (each.error || hasEnded(each));
  const failures = records(attempts, ATTEMPT).filter(hasFailed);
  return {
    statuses: records(hosts, STATUS),
    failures: failures.map((each) => ({ ...each, error: each.error || DIED })),
  };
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

async function list(prefix, options, signal, maxPages = Infinity) {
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
  return entries.map(({ value }) => ({ ...ADDED, ...parse(value) })).filter(fits);
}

function parse(value) {
  try {
    return JSON.parse(toText(bytesOf(value)));
  } catch {
    return null;
  }
}
