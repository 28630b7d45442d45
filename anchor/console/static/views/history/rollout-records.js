// Recognizes the keys that the hosts of a rollout write (anchor/conventions/rollouts.py).
//
// A rollout may have any name, so a key such as inventory/hosts/db:5432 is no proof. The directory
// must also have held the status of a host.

import { fromJson } from "../../lib/keys.js";
import { hasHosts } from "../rollouts/requests.js";

const PARTS = [
  /hosts\/[^/]*:.+/,
  /(?:turn|attempts)\/[0-9a-f]{16}(?:\.limit=\d+)?/,
  /proven\/(?:probation-|will-)?[0-9a-f]{16,32}/,
];
const RECORD = new RegExp(`^(.+?)/(${PARTS.map((part) => part.source).join("|")})$`, "s");
const MAX_LOOKUPS = 100; // Records of further rollouts are shown.

/** Return a function that resolves to whether a change is that of a rollout's record. */
export function recordDetector(signal) {
  const [rollouts, checked] = [new Set(), new Set()];
  return async ({ key, key_encoding, type, revision }) => {
    const [, name, record] = fromJson(key, key_encoding).match(RECORD) ?? [];
    if (!name) return false;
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
