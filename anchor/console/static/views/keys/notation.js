// The notations in which a value is edited. Each converts back to exactly the bytes it came from.
//
// A textarea turns every line ending into LF. Text therefore remembers whether the value uses CRLF,
// and a value with mixed line endings needs one of the other notations. A byte order mark (BOM)
// also stays outside the text, where typing would displace or delete it unnoticed.

import { toBytes } from "../../lib/bytes.js";
import { bytesOf, fromBytes, parseSpelling, spell } from "../../lib/keys.js";
import { inspectValue, toHex } from "../../lib/values.js";

export const NOTATIONS = { text: "Text", escaped: "Escaped", hex: "Hex" };
const BOM = "\ufeff";

/** @typedef {{notation: string, text: string, usesCrlf?: boolean, hasBom?: boolean}} Draft */

/** Return the Draft of a value in a notation, or null if that notation cannot hold it. */
export function toDraft(bytes, notation) {
  if (notation === "hex") return { notation, text: toHex(bytes).replace(/(.{47}) /g, "$1\n") };
  if (notation === "escaped") return { notation, text: spell(fromBytes(bytes), "\n\t") };
  const { kind, text } = inspectValue(bytes);
  if (kind === "binary") return null;
  const [usesCrlf, hasBom] = [text.includes("\r"), text.startsWith(BOM)];
  if (usesCrlf && /\r(?!\n)|(?<!\r)\n/.test(text)) return null;
  return { notation, text: text.slice(hasBom ? 1 : 0).replaceAll("\r\n", "\n"), usesCrlf, hasBom };
}

/** Return the Draft of a value in the notation that suits it best. */
export function bestDraft(bytes) {
  const fallback = inspectValue(bytes).kind === "binary" ? "hex" : "escaped";
  return toDraft(bytes, "text") ?? toDraft(bytes, fallback);
}

/** Return the bytes of a Draft, or null if it is not valid hexadecimal. */
export function fromDraft({ notation, text, usesCrlf, hasBom }) {
  if (notation === "text") {
    return toBytes((hasBom ? BOM : "") + (usesCrlf ? text.replaceAll("\n", "\r\n") : text));
  }
  if (notation === "escaped") return bytesOf(parseSpelling(text));
  const words = text.split(/\s+/);
  if (words.some((word) => word.length % 2 || /[^0-9a-f]/i.test(word))) return null;
  return Uint8Array.from(words.join("").match(/../g) ?? [], (pair) => parseInt(pair, 16));
}
