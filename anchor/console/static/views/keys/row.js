// The content of one row of the tree.

import { icon } from "../../components/icon.js";
import { h } from "../../lib/dom.js";
import { formatBytes } from "../../lib/format.js";
import { spell } from "../../lib/keys.js";
import { describeEnds, timeLeft } from "./expiry.js";

const LEADING_BYTES = 24; // of a long key, before the text that was searched for

/** Return the icons, name and figures of a row. */
export function rowContent(row, isOpen, search) {
  if (row.type === "more") return h("span.keys-pending", search.text ? "Searching…" : "Loading…");
  if (row.type === "earlier") return h("span.keys-earlier", "Go back to the first key");
  const name = h("span.keys-name", { title: spell(row.name) }, label(row, search));
  if (row.type === "folder") {
    return [icon(isOpen ? "chevron-down" : "chevron-right"), icon("folder"), name];
  }
  const expiry = row.ends && h("span.keys-ttl", { title: `Expires with ${describeEnds(row.ends)}` },
    icon("clock"), timeLeft(row));
  const size = h("span.keys-size", formatBytes(row.size));
  return [!search.text && h("span.icon"), icon("file"), name, expiry, size];
}

/** Return a byte string with its ASCII letters in lower case, as the node compares them. */
export function foldCase(key) {
  return key.replace(/[A-Z]+/g, (letters) => letters.toLowerCase());
}

function label({ name, parent }, { text, match }) {
  if (!text) return spell(name.slice(parent.prefix.length)) || h("em.muted", spell(name));
  const start = match === "prefix" ? 0 : foldCase(name).indexOf(foldCase(text));
  const end = start + text.length;
  let first = Math.max(0, start - LEADING_BYTES);
  while (first && first < start && /[\x80-\xbf]/.test(name[first])) first++;
  // Only the ends of the whole name count as ends, at which spaces are escaped.
  const part = (from, to) => {
    const [before, after] = [from > 0 ? "." : "", to < name.length ? "." : ""];
    const spelled = spell(before + name.slice(from, to) + after);
    return spelled.slice(before.length, spelled.length - after.length);
  };
  const marked = h("mark", part(start, end));
  return [first > 0 && "…", part(first, start), marked, part(end, name.length)];
}
