// The remaining time of a key that has a TTL or a session.

import { formatDuration } from "../../lib/format.js";

/** Return the time until an entry expires, such as "3 min 20 s". */
export function timeLeft({ expiresAt }) {
  return formatDuration((expiresAt - Date.now()) / 1000);
}

/**
 * Return whether an entry must be read again for its countdown to be right. Renewing a session
 * changes no key, and no TTL runs during an election.
 */
export function isCountdownUncertain({ ends, expiresAt }) {
  return Boolean(ends?.session) || expiresAt < Date.now();
}

/** Describe the `ends` of an entry: "a TTL of 15 s" or "session 00000000000004d2". */
export function describeEnds({ session, ttl_seconds }) {
  return session ? `session ${session}` : `a TTL of ${formatDuration(ttl_seconds)}`;
}
