// The settings of a prefix, and how they compare with those of another. It has no DOM.
//
// A listing is bounded, and a user may read only some keys. A key that a listing lacks is
// therefore either missing or unknown, and only a missing key may be created by a copy.

import { bytesOf, spell } from "../../../lib/keys.js";
import { isRecord } from "../../../lib/records.js";
import { inspectValue, isEncrypted, isSame } from "../../../lib/values.js";
import { listEntries } from "../requests.js";

const MAX_ROWS = 500;
const MAX_PAGES = 3; // the node ends a page after 1 MiB

/**
 * @typedef {object} Listing
 * @property {string} prefix
 * @property {Map<string, object>} entries By their names below the prefix. Each is an Entry with
 *     the fields of `describe`, and `fixed`, the reason why the table must not write or copy it.
 * @property {string|null} next The last key that was loaded, or null if that is all.
 */

/** Return the Listing of the first readable keys of a prefix. */
export async function loadListing(prefix, signal) {
  const entries = new Map();
  let next = "";
  for (let pages = 0; next !== null && pages < MAX_PAGES && entries.size < MAX_ROWS; pages++) {
    const page = await listEntries({ prefix, after: next, limit: MAX_ROWS - entries.size }, signal);
    for (const entry of page.entries) {
      const value = describe(entry.bytes);
      const fixed = whyFixed(entry, value.text);
      entries.set(entry.key.slice(prefix.length), { ...entry, ...value, fixed });
    }
    next = page.next;
  }
  return { prefix, entries, next };
}

/** Return a value's `bytes`, whether it `isSecret`, and its `text` unless secret or binary. */
export function describe(bytes) {
  const [isSecret, { kind, text }] = [isEncrypted(bytes), inspectValue(bytes)];
  return { bytes, isSecret, text: isSecret || kind === "binary" ? null : text };
}

/** Running programs own these keys, and an undo would skip them. */
function whyFixed({ key, ends }, text) {
  if (ends) return ends.session ? "Session" : "TTL";
  return isRecord(key, { value: text }) ? "Record" : null;
}

/** Return whether a name, or the text of one of the values, contains the filter in any case. */
export function matches(filter, name, ...values) {
  const texts = [spell(name), ...values.map((value) => value?.text ?? "")];
  const wanted = filter.trim().toLowerCase();
  return !wanted || texts.some((text) => text.toLowerCase().includes(wanted));
}

/**
 * Return warnings about the keys that Changes add to a Listing, and that would then clash with
 * others. `sync` cannot write a file and a folder of one name, and `exec` ignores case.
 */
export function clashes({ entries }, changes) {
  const before = new Set([...entries.values()].map(({ key }) => key));
  const after = new Set(before);
  for (const { key, bytes } of changes) after[bytes ? "add" : "delete"](key);
  const others = new Set(after);
  return [...after].filter((key) => !before.has(key)).flatMap((key) => {
    others.delete(key);
    const other = [...others].find((each) => whyClashes(key, each));
    if (!other) return [];
    others.delete(other); // One warning is enough for a folder with many new keys.
    const advice = before.has(other) ? `Include the deletion of ${spell(other)}` : "Keep only one";
    return `${spell(key)} and ${spell(other)} ${whyClashes(key, other)}. ${advice}.`;
  });
}

function whyClashes(left, right) {
  if (left.startsWith(`${right}/`) || right.startsWith(`${left}/`)) {
    return "would make one name both a value and a folder, which sync cannot write";
  }
  const fold = (key) => key.replace(/[a-z]+/g, (letters) => letters.toUpperCase());
  const isTwin = left.length === right.length && fold(left) === fold(right);
  return isTwin && "differ only in case, so exec cannot make variables of both";
}

/**
 * Return a row for each name in two Listings, with the differing ones first. Its `from` and `to`
 * are each an entry, null for a missing key, or undefined for an unknown one.
 */
export function compare(source, target, user) {
  const names = [...new Set([...ownNames(source, target), ...ownNames(target, source)])].sort();
  const rows = names.map((name) => {
    const [from, to] = [source, target].map((listing) => lookUp(listing, name, user));
    const state = stateOf(from, to);
    const differs = ["different", "new", "encrypted"].includes(state);
    const isWritable = user.mayWrite(bytesOf(target.prefix + name)) && !from?.fixed && !to?.fixed;
    const isSecret = Boolean(from?.isSecret || to?.isSecret);
    const [mayCopy, mayDelete] = [differs && isWritable, state === "extra" && isWritable];
    return { name, from, to, state, isSecret, mayCopy, mayDelete };
  });
  const rank = ({ state }) => ({ extra: 1, unknown: 2, same: 3 })[state] ?? 0;
  return rows.sort((left, right) => rank(left) - rank(right));
}

/** If shop/ is compared with shop/eu/, the keys of shop/eu/ are no settings of shop/. */
function ownNames({ prefix, entries }, other) {
  const isOuter = other.prefix !== prefix && other.prefix.startsWith(prefix);
  const isInner = (name) => isOuter && (prefix + name).startsWith(other.prefix);
  return [...entries.keys()].filter((name) => !isInner(name));
}

function lookUp({ prefix, entries, next }, name, user) {
  const isKnown = (next === null || prefix + name <= next) && user.mayRead(bytesOf(prefix + name));
  return entries.get(name) ?? (isKnown ? null : undefined);
}

function stateOf(from, to) {
  if (from === undefined || to === undefined) return "unknown";
  if (!from || !to) return from ? "new" : "extra";
  if (isSame(from.bytes, to.bytes)) return "same";
  // Encrypting the same text twice gives different values.
  return from.isSecret && to.isSecret ? "encrypted" : "different";
}
