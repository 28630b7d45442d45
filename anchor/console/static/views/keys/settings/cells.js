// How the tables show a name and a value.

import { badge } from "../../../components/display.js";
import { printable } from "../../../lib/bytes.js";
import { h } from "../../../lib/dom.js";
import { formatBytes, plural } from "../../../lib/format.js";
import { spell } from "../../../lib/keys.js";
import { href } from "../../../lib/links.js";
import { describeWhitespace } from "../value.js";

const SHORT_CHARACTERS = 120;

/** Return a link to a key, with its name below a prefix. */
export function nameLink(prefix, name) {
  return h("a.mono", { href: href("keys", { key: spell(prefix + name) }) }, spell(name || prefix));
}

/** Return whether the result of `describe` is too long for a cell, or is not text. */
export function isAbridged({ text }) {
  return text === null || text.length > SHORT_CHARACTERS || text.trim().includes("\n");
}

/** Return an entry's value or a short label for it, and the reason why it is fixed. */
export function valueCell(entry) {
  return h(".settings-value", valueParts(entry), entry.fixed && badge(entry.fixed, "warn"));
}

function valueParts(value) {
  const { bytes, text, isSecret } = value;
  const size = formatBytes(bytes.length);
  if (isSecret) return badge("Encrypted", "info");
  if (text === null) return badge(`Binary, ${size}`);
  if (!text) return h("em.muted", "empty");
  if (!isAbridged(value)) {
    const whitespace = describeWhitespace(text);
    return [h("span.mono", printable(text.trim())), whitespace && badge(whitespace)];
  }
  const lines = text.trim().split("\n").length;
  const start = printable(text.slice(0, SHORT_CHARACTERS).replace(/\s+/g, " "));
  return [h("span.mono.truncate", start), badge(lines > 1 ? plural(lines, "line") : size)];
}
