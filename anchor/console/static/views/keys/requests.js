// The requests of the Keys view. Writes are transactions, which carry any key and a condition.

import { getJson } from "../../lib/api.js";
import { toBytes } from "../../lib/bytes.js";
import { bytesOf, fromBytes, fromJson, keyFields } from "../../lib/keys.js";

/**
 * @typedef {object} Entry A key's JSON fields, and these:
 * @property {Uint8Array} [bytes] The value.
 * @property {number} [expiresAt] The time at which it expires unless renewed, as `Date.now()`.
 */

/** List the readable keys and folders. Return them as `items`, with the `next` cursor. */
export async function listKeys({ prefix, after = "", contains = "", delimiter, limit }, signal) {
  const query = { delimiter, limit, readable: true };
  for (const [name, value] of Object.entries({ prefix, after, contains })) {
    if (value) query[name] = bytesOf(value);
  }
  const page = await getJson("/kv", { query, signal });
  const items = page.entries.map((entry) => ({
    type: "key" in entry ? "key" : "folder",
    name: fromJson(entry.key ?? entry.prefix, entry.key_encoding),
    size: entry.size_bytes,
    revision: entry.mod_revision,
    ...expiry(entry),
  }));
  return { items, next: page.next && fromJson(page.next, page.next_encoding) };
}

/** List the readable keys with their values. Return the `entries` and the `next` cursor. */
export async function listEntries({ prefix, after, limit }, signal) {
  const range = { prefix: bytesOf(prefix), after: after ? bytesOf(after) : null };
  const query = { ...range, limit, readable: true, values: true };
  const page = await getJson("/kv", { query, signal });
  const entries = page.entries
    .map((entry) => ({ ...toEntry(entry), key: fromJson(entry.key, entry.key_encoding) }));
  return { entries, next: page.next && fromJson(page.next, page.next_encoding) };
}

/** Return a key's Entry, or null if it does not exist. */
export async function readKey(key, signal) {
  try {
    // Browsers and proxies rewrite a path with "//" or "..", but not a query.
    return toEntry(await getJson("/kv/", { query: { key: bytesOf(key) }, signal }));
  } catch (error) {
    if (error.code === "not_found") return null;
    throw error;
  }
}

/** Return a key's change at a revision, or else its last, or null if the history lacks it. */
export async function readChange(key, revision, signal) {
  const range = revision ? { since: revision - 1, until: revision } : { order: "desc", limit: 1 };
  const query = { key: bytesOf(key), ...range };
  try {
    return (await getJson("/history", { query, signal })).changes[0] ?? null;
  } catch (error) {
    if (error.status === 400 || error.code === "compacted") return null;
    throw error;
  }
}

/**
 * Store the `bytes` of each `key`, or delete it for null, if every key is still its `base`. A key
 * keeps its TTL or session unless it has a `lifetime`. `send(json)` sends the transaction.
 * Return whether it `succeeded`, and the `revision` or else the `current` Entry of each key.
 */
export async function writeKeys(changes, send) {
  const write = ({ key, base, bytes, lifetime = base?.ends && { keep_ttl: true } }) =>
    bytes ? put(key, bytes, lifetime) : keyFields("delete", key);
  const { succeeded, revision, results } = await send({
    if: changes.map(({ key, base }) => isStill(key, base)),
    then: changes.map(write),
    else: changes.map(({ key }) => keyFields("get", key)),
  });
  return succeeded ? { succeeded, revision } : { succeeded, current: results.map(toEntry) };
}

function isStill(key, base) {
  return { ...keyFields("key", key), mod_index: base?.mod_index ?? 0 };
}

function put(key, bytes, lifetime) {
  const value = { value: btoa(fromBytes(bytes)), encoding: "base64" };
  return { ...keyFields("put", key), ...value, ...lifetime };
}

function toEntry({ value, ...fields }) {
  if (value === null) return null;
  return { ...fields, ...expiry(fields), bytes: toBytes(value, fields.encoding) };
}

function expiry({ ends }) {
  return ends ? { ends, expiresAt: Date.now() + 1000 * ends.seconds_left } : {};
}
