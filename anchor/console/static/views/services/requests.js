// Reads the instances below a prefix, and their removals from the history.

import { getJson } from "../../lib/api.js";
import { bytesOf, fromJson, spell } from "../../lib/keys.js";

const PAGE_CHANGES = 1000;
const MAX_PAGES = 5;
const MAX_REMOVALS = 1000;

/**
 * Return the `instances` and `removals` below a prefix, which is a byte string. With the `known`
 * result of the previous call, it costs one small request while nothing changes.
 */
export async function readServices(prefix, known, signal) {
  const since = known?.prefix === prefix ? known.until : null;
  const news = await readChanges(prefix, since, signal).catch((error) => {
    if (since === null || !error.status || error.isTransient) throw error;
    return null; // that revision is compacted, or the cluster has lost its data
  });
  if (!news) return readServices(prefix, null, signal);
  const { changes, until, isComplete } = news;
  const continues = since !== null && isComplete;
  if (continues && !changes.length) return { ...known, until };
  const groups = await getJson("/services", { query: { prefix: bytesOf(prefix) }, signal });
  const maxParts = prefix.split("/").length + 1; // deeper keys belong to another root
  const removals = changes.filter(({ type }) => type !== "put").map(toRemoval)
    .filter(({ name }) => name.split("/").length <= maxParts);
  if (continues) removals.push(...known.removals);
  removals.splice(MAX_REMOVALS);
  return { prefix, until, instances: groups.map(toInstance), removals };
}

async function readChanges(prefix, since, signal) {
  const query = { prefix: bytesOf(prefix), since, order: "desc", readable: true };
  const changes = [];
  for (let count = 1; ; count++) {
    const page = await getJson("/history", { query: { ...query, limit: PAGE_CHANGES }, signal });
    changes.push(...page.changes);
    const isComplete = page.next === null;
    if (isComplete || count === MAX_PAGES) return { changes, until: page.until, isComplete };
    query.after = page.next;
  }
}

function toInstance({ targets: [address], labels: { service, ...labels } }) {
  const pairs = Object.entries(labels).map((pair) => pair.join("="));
  const meta = pairs.filter((pair) => !pair.startsWith("__"));
  const since = Date.parse(labels.__meta_anchor_since);
  return { service, id: labels.__meta_anchor_id, address, since, meta };
}

function toRemoval({ key, key_encoding, revision, time, type, message }) {
  const name = spell(fromJson(key, key_encoding));
  const [service, id] = name.split("/").slice(-2);
  return { name, service, id, revision, time, message, hasExpired: type === "expire" };
}
