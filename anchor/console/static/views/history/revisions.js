// Reads the history backwards, and groups its changes by revision.

import { getJson } from "../../lib/api.js";
import { fromJson } from "../../lib/keys.js";
import { recordDetector } from "./rollout-records.js";

export const PAGE_REVISIONS = 100;
const PAGE_CHANGES = 200;
const FILTERED_PAGE_CHANGES = 1000; // the node does not filter by author, message or type
const [MAX_PAGES, MAX_SEARCH_PAGES] = [10, 30]; // that have changes
const SAMPLE_KEYS = 2;
const BENCH_KEY = /anchor-bench-[0-9a-f]{12}\/\d+$/;

/**
 * @typedef {object} Revision Has `revision`, `time`, `author` and `message`, and these:
 * @property {{key: string, type: string}[]} sample A few of its changes.
 * @property {number} count The number of its changes, or a lower bound if it `isPartial`.
 */

/**
 * Return the newest matching `revisions` after `since`, the revision `until` which was read, and
 * the revision at which to continue with `older` ones, or null. `hasHidden` is whether records of
 * rollouts, jobs or load tests were left out.
 *
 * @param {object} filter Has a `scope` for /history, and optionally `until`, `text` and `type`.
 */
export async function readRevisions(filter, since, signal) {
  const isFiltered = filter.text || filter.type || filter.hidesExpiring;
  const maxPages = filter.text ? MAX_SEARCH_PAGES : MAX_PAGES;
  const isRecord = recordDetector(signal);
  const expiring = filter.hidesExpiring ? false : null;
  const base = { ...filter.scope, since, expiring, order: "desc", readable: true };
  const result = { revisions: [], until: null, older: null, hasHidden: false };
  let position = { until: filter.until };
  let [oldest, oldestCount] = [null, 0];
  for (let pages = 0; pages < maxPages; ) {
    const limit = isFiltered || result.hasHidden ? FILTERED_PAGE_CHANGES : PAGE_CHANGES;
    const query = { ...base, ...position, limit };
    const page = await getJson("/history", { query, signal });
    result.until ??= page.until;
    if (page.changes.length) pages++;
    for (const change of page.changes) {
      if (change.revision !== oldest) {
        const isFull = result.revisions.length === PAGE_REVISIONS;
        if (isFull) return { ...result, older: change.revision };
        [oldest, oldestCount] = [change.revision, 0];
      }
      oldestCount++;
      if (!matches(change, filter)) continue;
      const isHidden =
        filter.hidesRollouts && (BENCH_KEY.test(change.key) || await isRecord(change));
      if (isHidden) result.hasHidden = true;
      else add(result.revisions, change);
    }
    if (page.next === null) return result;
    position = { ...position, after: page.next };
    if (oldestCount >= limit) {
      // Counting all changes of a huge revision would use up the pages.
      const last = result.revisions.at(-1);
      if (last?.revision === oldest) last.isPartial = true;
      if (oldest - 1 <= page.since) return result;
      [position, oldestCount] = [{ until: oldest - 1 }, 0];
    } else if (pages === maxPages && result.revisions.at(-1)?.revision === oldest) {
      result.revisions.pop(); // it may be incomplete, and the next page starts with it
    }
  }
  return { ...result, older: position.after ? oldest : position.until };
}

/** Return a page with the newer revisions of a second one on top. */
export function withNewer(page, newer) {
  if (newer.older !== null) return newer;
  const revisions = [...newer.revisions, ...page.revisions];
  const older = revisions[PAGE_REVISIONS]?.revision ?? page.older;
  const hasHidden = page.hasHidden || newer.hasHidden;
  return { revisions: revisions.slice(0, PAGE_REVISIONS), until: newer.until, older, hasHidden };
}

function matches(change, { text = "", type }) {
  const searched = `${change.author ?? ""}\n${change.message ?? ""}`.toLowerCase();
  return (!type || change.type === type) && searched.includes(text.toLowerCase());
}

function add(revisions, { revision, time, author, message, type, key, key_encoding }) {
  if (revisions.at(-1)?.revision !== revision) {
    revisions.push({ revision, time, author, message, sample: [], count: 0 });
  }
  const group = revisions.at(-1);
  group.count++;
  group.sample.unshift({ key: fromJson(key, key_encoding), type });
  group.sample.splice(SAMPLE_KEYS);
}
