// Finds rollouts and reads their keys, whose layout anchor/delivery/rollout/host.py describes.
// Names, keys and values are byte strings.

import { getJson } from "../../lib/api.js";
import { toText } from "../../lib/bytes.js";
import { bytesOf, fromJson } from "../../lib/keys.js";
import { sha256 } from "../../lib/sha256.js";

const PAGE_KEYS = 1000;
const MAX_SEARCH_PAGES = 10;
const SEARCHES = {
  "/hosts/": /^(.+?)\/hosts\/[^/]*:/s,
  "/attempts/": /^(.+)\/attempts\/[0-9a-f]{16,}$/s, // remains when all hosts have stopped
};
const STATUS = { host: "", state: "", revision: 0, error: "", prefixes: {}, attempt: "" };
const ATTEMPT = { id: "", host: "", prefixes: {}, changed: [], good: 0, error: "" };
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
  const failures = records(attempts, ATTEMPT).filter((each) => each.error || hasEnded(each));
  return {
    statuses: records(hosts, STATUS),
    failures: failures.map((each) => ({ ...each, error: each.error || DIED })),
  };
}

/**
 * Return the digest that a host computes for a prefix, or null if the user may not read all of it.
 * The map `known` spares reading the values again while no key has changed.
 */
export async function digestOf(text, known, { user, revision, signal }) {
  const prefix = fromPython(text);
  if (!user.mayReadPrefix(bytesOf(prefix))) return null;
  const listed = (await list(prefix, { revision }, signal)).entries;
  const newest = listed.reduce((index, entry) => Math.max(index, entry.mod_index), 0);
  const version = `${listed.length} ${newest}`;
  if (known.get(text)?.version !== version) {
    const { entries } = await list(prefix, { revision, values: true }, signal);
    const parts = entries.map(({ name, value }) => {
      return `${name.length - prefix.length} ${value.length} ${name.slice(prefix.length)}${value}`;
    });
    known.set(text, { version, digest: sha256(bytesOf(parts.join(""))) });
  }
  return known.get(text).digest;
}

async function list(prefix, options, signal, maxPages = Infinity) {
  const query = { ...options, prefix: bytesOf(prefix), limit: PAGE_KEYS, readable: true };
  const entries = [];
  for (let count = 0; count < maxPages; count++) {
    const page = await getJson("/kv", { query, signal });
    for (const { key, key_encoding, value = "", encoding, mod_index } of page.entries) {
      const name = fromJson(key, key_encoding);
      entries.push({ name, value: fromJson(value, encoding), mod_index });
    }
    if (!page.next) return { entries, isComplete: true };
    query.after = bytesOf(fromJson(page.next, page.next_encoding));
  }
  return { entries, isComplete: false };
}

/** Return the values that are JSON with the fields of `model`. No host wrote the others. */
function records(entries, model) {
  const fits = (record) => Object.keys(model).every((name) => {
    return record?.[name]?.constructor === model[name].constructor;
  });
  return entries.map(({ value }) => parse(value)).filter(fits);
}

function parse(value) {
  try {
    return JSON.parse(toText(bytesOf(value)));
  } catch {
    return null;
  }
}

/** Python writes a byte that is not UTF-8 as a lone surrogate (PEP 383). */
function fromPython(text) {
  return text.replace(/([\udc80-\udcff])|[^\udc80-\udcff]+/gu, (part, byte) => {
    return byte ? String.fromCharCode(byte.charCodeAt(0) & 0xff) : fromJson(part);
  });
}
