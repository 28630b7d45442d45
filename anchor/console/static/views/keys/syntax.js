// The node's syntax check, which is the one that `edit` uses.

import { ApiError, requestJson } from "../../lib/api.js";
import { toText } from "../../lib/bytes.js";
import { sentence } from "../../lib/format.js";
import { spell } from "../../lib/keys.js";
import { isEncrypted } from "../../lib/values.js";

const TIMEOUT_MS = 15_000;
let running = null;

/**
 * Check the `bytes` that would replace the `previous` value of a key. Resolve to the syntax `error`
 * and the `warning` to confirm, if any, or to the `failure` that prevented the check.
 *
 * Checks run one at a time, so that this tab cannot make the node too busy for the one that counts.
 * A check is dropped if it `isObsolete()` by its turn.
 */
export async function checkSyntax({ key, bytes, previous }, isObsolete = () => false) {
  while (running) await running;
  const value = bytes && toText(bytes);
  if (value === null || isEncrypted(bytes) || isObsolete()) return {};
  const json = { key: spell(key), value, previous: (previous && toText(previous)) ?? undefined };
  running = requestJson("POST", "/syntax", { json, timeoutMs: TIMEOUT_MS })
    .catch((error) => (error instanceof ApiError ? { failure: error } : Promise.reject(error)))
    .finally(() => (running = null));
  return running;
}

/** Return a sentence about a syntax error. */
export function describeError({ format, line, column, message }) {
  return sentence(`Invalid ${format} at line ${line}, column ${column}: ${message}`);
}
