// Finds in the history when the first holder of a lock got it, which no key records.

import { getJson } from "../../lib/api.js";
import { bytesOf, fromJson } from "../../lib/keys.js";

const MAX_LOOKUPS = 10; // for each reload; the other locks follow with the next
const MAX_CHANGES = 1000;

/**
 * Return a map from the key of each first holder to its `token` and that `time`, which is null if
 * the history lacks it. `known` is the previous result.
 */
export async function findHoldTimes(locks, known, signal) {
  const found = new Map();
  const unknown = [];
  for (const lock of locks) {
    const { key, token } = lock.holders[0];
    if (known.get(key)?.token === token) found.set(key, known.get(key));
    else unknown.push(lock);
  }
  await Promise.all(unknown.slice(0, MAX_LOOKUPS).map(async (lock) => {
    const { key, token } = lock.holders[0];
    found.set(key, { token, time: await acquiredAt(lock, signal) });
  }));
  return found;
}

/**
 * A token is the revision at which a client joined the queue. All earlier clients have left since,
 * and it got the lock when fewer than `limit` of them remained.
 */
async function acquiredAt({ name, limit, holders: [{ token }] }, signal) {
  const prefix = `${name}/`;
  const query = { prefix: bytesOf(prefix), since: token - 1, limit: MAX_CHANGES, values: true };
  let page;
  try {
    page = await getJson("/history", { query, signal });
  } catch (error) {
    if (!error.status || error.isTransient) throw error;
    return null; // The revision is compacted, or the user may read only a part of the queue.
  }
  if (page.next !== null) return null;
  const departures = page.changes.filter(({ type, key, key_encoding, previous }) => {
    const isInQueue = !fromJson(key, key_encoding).includes("/", prefix.length);
    return type !== "put" && isInQueue && previous?.ends && previous.create_revision < token;
  });
  return (departures.at(-limit) ?? page.changes[0])?.time ?? null;
}
