// Reads the instances below a prefix, and their removals from the history.

import { getJson } from "../../lib/api.js";
import { bytesOf, fromJson, spell } from "../../lib/keys.js";
import { STATES } from "./overview.js";

export const STATES_PREFIX = "instance-states/";
const PAGE_CHANGES = 1000;
const MAX_PAGES = 5;
const MAX_REMOVALS = 1000;

/**
 * Return the `instances` and `removals` below a prefix, which is a byte string. With the `known`
 * result of the previous call, it costs two small requests while nothing changes.
 */
export async function readServices(prefix, known, signal) {
  const since = known?.prefix === prefix ? known.until : null;
  const news = await readNews(prefix, since, signal).catch((error) => {
    if (since === null || !error.status || error.isTransient) throw error;
    return null; // that revision is compacted, or the cluster has lost its data
  });
  if (!news) return readServices(prefix, null, signal);
  const { changes, until, isComplete, hasNewStates } = news;
  const continues = since !== null && isComplete;
  if (continues && !changes.length && !hasNewStates) return { ...known, until };
  const states = await getJson("/services/states", { query: { prefix: bytesOf(prefix) }, signal });
  const maxParts = prefix.split("/").length + 1; // deeper keys belong to another root
  const removals = changes.filter(({ type }) => type !== "put").map(toRemoval)
    .filter(({ name }) => name.split("/").length <= maxParts);
  if (continues) removals.push(...known.removals);
  removals.splice(MAX_REMOVALS);
  return { prefix, until, instances: states.map(toInstance).sort(problemsFirst), removals };
}

async function readNews(prefix, since, signal) {
  const news = await readChanges(prefix, since, signal);
  if (since === null || since === news.until) return news;
  const query = { prefix: bytesOf(STATES_PREFIX + prefix), since, limit: 1, readable: true };
  const { changes, next } = await getJson("/history", { query, signal });
  return { ...news, hasNewStates: changes.length > 0 || next !== null };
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

function toInstance({ meta, ...fields }) {
  return { ...fields, meta: Object.entries(meta).map((pair) => pair.join("=")) };
}

function problemsFirst(first, second) {
  return STATES.indexOf(first.state) - STATES.indexOf(second.state);
}

function toRemoval({ key, key_encoding, revision, time, type, message }) {
  const name = spell(fromJson(key, key_encoding));
  const [service, id] = name.split("/").slice(-2);
  return { name, service, id, revision, time, message, hasExpired: type === "expire" };
}
