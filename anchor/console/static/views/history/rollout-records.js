// Recognizes the keys that the hosts of a rollout write (anchor/conventions/rollouts.py), and the
// records of jobs.
//
// A rollout may have any name, so a key such as inventory/hosts/db:5432 is no proof. The directory
// must also have held the status of a host.

import { getJson } from "../../lib/api.js";
import { bytesOf, fromJson } from "../../lib/keys.js";
import { isSchedule } from "../../lib/records.js";
import { hasHosts } from "../rollouts/requests.js";

const PARTS = [
  /hosts\/[^/]*:.+/,
  /(?:turn|attempts)\/[0-9a-f]{16}(?:\.limit=\d+)?/,
  /proven\/(?:probation-|will-)?[0-9a-f]{16,32}/,
];
const RECORD = new RegExp(`^(.+?)/(${PARTS.map((part) => part.source).join("|")})$`, "s");
const MAX_LOOKUPS = 100; // Records of further rollouts are shown.

/** Return a function that resolves to whether a change is that of such a record. */
export function recordDetector(signal) {
  const [rollouts, checked, jobs] = [new Set(), new Set(), new Map()];
  return async ({ key, key_encoding, type, revision }) => {
    const path = fromJson(key, key_encoding);
    if (path.endsWith(".ticks") && type === "delete") return false; // only a person deletes it
    if (path.endsWith(".ticks") && !jobs.has(path) && jobs.size < MAX_LOOKUPS) {
      jobs.set(path, await isJobChange(path, revision, signal));
    }
    const [, name, record] = path.match(RECORD) ?? [];
    if (!name) return jobs.get(path) ?? false;
    // Each part is checked, because an attempt may be deleted after the last host has stopped.
    const part = `${name}/${record.split("/")[0]}`;
    if (!rollouts.has(name) && !checked.has(part) && checked.size < MAX_LOOKUPS) {
      checked.add(part);
      const existedAt = type === "put" ? revision : revision - 1;
      if (await hasHosts(name, existedAt, signal)) rollouts.add(name);
    }
    return rollouts.has(name);
  };
}

async function isJobChange(key, revision, signal) {
  const query = { key: bytesOf(key), since: revision - 1, until: revision, values: true };
  const [change] = (await getJson("/history", { query, signal })).changes;
  return isSchedule(key, change?.type === "put" ? change : change?.previous);
}
