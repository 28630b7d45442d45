// Reads locks, jobs and sessions.

import { getJson } from "../../lib/api.js";
import { bytesOf, fromJson } from "../../lib/keys.js";
import { deadlineAfter } from "./parts.js";

const LOCKS_PER_PAGE = 50;
const MAX_SESSIONS = 1000;
const MAX_JOB_PAGES = 10;

/**
 * Return a page of the locks that the user may see, and the name that the next page follows.
 * Names and keys are byte strings.
 */
export async function loadLocks({ prefix, after, signal }) {
  const query = {
    prefix: bytesOf(prefix),
    after: after ? bytesOf(after) : null,
    limit: LOCKS_PER_PAGE + 1,
    readable: "true",
  };
  const locks = (await getJson("/locks", { query, signal })).locks.map(toLock);
  const next = locks.length > LOCKS_PER_PAGE ? locks[LOCKS_PER_PAGE - 1].name : null;
  return { locks: locks.slice(0, LOCKS_PER_PAGE), next };
}

function toLock({ name, name_encoding, holders, waiting }) {
  return {
    name: fromJson(name, name_encoding),
    limit: Math.min(...new Set(holders.map((entry) => entry.limit))),
    holders: holders.map((entry) => toEntry(entry, 0)),
    waiting: waiting.map((entry, index) => toEntry(entry, index + 1)),
  };
}

/** `position` is 0 for a holder, and otherwise the place in the queue. */
function toEntry({ key, key_encoding, value, encoding, token, ends }, position) {
  return {
    key: fromJson(key, key_encoding),
    value: value === null ? null : fromJson(value, encoding),
    token,
    position,
    session: ends.session,
    deadline: deadlineAfter(ends.seconds_left),
  };
}

/** Return the `jobs` that the user may see, as in /jobs, and whether the search `isComplete`. */
export async function loadJobs(prefix, signal) {
  const query = { prefix: bytesOf(prefix), readable: "true" };
  const jobs = [];
  for (let count = 0; count < MAX_JOB_PAGES; count++) {
    const page = await getJson("/jobs", { query, signal });
    jobs.push(...page.jobs.map((job) => ({ ...job, name: fromJson(job.name, job.name_encoding) })));
    if (page.next === null) return { jobs, isComplete: true };
    query.after = bytesOf(fromJson(page.next, page.next_encoding));
  }
  return { jobs, isComplete: false };
}

/** Return a page of sessions as in the response of /sessions, each with its `deadline`. */
export async function loadSessions({ after, limit, signal }) {
  const page = await getJson("/sessions", { query: { after: after || null, limit }, signal });
  for (const session of page.sessions) session.deadline = deadlineAfter(session.seconds_left);
  return page;
}

/** Return the `after` parameter of the page that starts with a session. */
export function before(session) {
  if (!/^[0-9a-f]{16}$/i.test(session) || /^0+$/.test(session)) return "";
  return (BigInt(`0x${session}`) - 1n).toString(16).padStart(16, "0");
}

/**
 * Return a map from each of these sessions to its TTL and owner, or to null if the user may not
 * see them. They never change, so `known` is reused. Beyond one request, the rest is left out.
 */
export async function describeSessions(numbers, known, signal) {
  const unknown = numbers.filter((number) => !known.has(number)).sort();
  const kept = numbers.filter((number) => known.has(number));
  const described = new Map(kept.map((number) => [number, known.get(number)]));
  if (!unknown.length) return described;
  const page = await loadSessions({ after: before(unknown[0]), limit: MAX_SESSIONS, signal });
  const listed = new Map(page.sessions.map((each) => [each.session, each]));
  for (const number of unknown) {
    if (page.next !== null && number > page.next) break;
    described.set(number, listed.get(number) ?? null);
  }
  return described;
}
