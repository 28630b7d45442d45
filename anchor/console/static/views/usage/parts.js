// Small parts that the sections of the Usage view share.

import { notice } from "../../components/display.js";
import { h } from "../../lib/dom.js";
import { sentence } from "../../lib/format.js";
import { fromJson, keyHref, prefixHref, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";

const MAX_SHOWN_CHARACTERS = 256;

/** Return the byte string in the field `name` of a document. */
export function bytesIn(row, name) {
  return fromJson(row[name], row[`${name}_encoding`]);
}

/** Return a key's spelling for a table: shortened if it is long, and wrapping after each "/". */
export function wrapped(spelling) {
  const characters = [...spelling];
  const isLong = characters.length > MAX_SHOWN_CHARACTERS;
  const text = isLong ? `${characters.slice(0, MAX_SHOWN_CHARACTERS).join("")}…` : spelling;
  return h("span", text.split(/(?<=\/)/).map((part) => [part, h("wbr")]));
}

/** Format a part of a total: "12.5%". */
export function formatShare(part, total) {
  const percent = (100 * part) / total;
  return percent < 0.05 ? "<0.1%" : `${percent.toFixed(1)}%`;
}

/** Return the URL of this view for another prefix, which is a byte string. */
export function usageHref(params, prefix) {
  return href("usage", { ...Object.fromEntries(params), prefix: spell(prefix) });
}

/** Return the empty prefix and each sub-prefix on the way to `prefix`, as /du divides them. */
export function pathTo(prefix, separator) {
  const path = [""];
  while (path.at(-1) !== prefix) {
    const position = prefix.indexOf(separator, path.at(-1).length + 1);
    path.push(position < 0 ? prefix : prefix.slice(0, position + separator.length));
  }
  return path;
}

/** Return a link for each step on the way to `prefix`. */
export function breadcrumbs(params, prefix, separator) {
  const links = pathTo(prefix, separator).map((step, index, path) => {
    const current = step === prefix ? "page" : null;
    const props = { href: usageHref(params, step), "aria-current": current };
    if (!index) return h("li", h("a", props, "All keys"));
    return h("li", h("a.mono", props, spell(step.slice(path[index - 1].length))));
  });
  return h("nav.usage-path", { "aria-label": "Prefix" }, h("ol", links));
}

/** Return a link to the Keys view for a row with a `key` or a `prefix`, which may be truncated. */
export function keyLink(row) {
  const name = "key" in row ? "key" : "prefix";
  const isPrefix = name === "prefix" || row.is_prefix;
  const target = isPrefix || row.truncated ? prefixHref : keyHref;
  const suffix = row.truncated ? "…" : isPrefix && "*";
  const link = { href: target(row[name], row[`${name}_encoding`]) };
  if (isPrefix && !row[name]) return h("a", link, "All keys");
  return h("a.mono", link, wrapped(spell(bytesIn(row, name))), suffix && h("span.muted", suffix));
}

/** Return the user and the address of a row's client. */
export function clientName({ user, client }) {
  return [user && [h("span", user), " "], h("span", { class: user && "muted" }, client ?? "–")];
}

/** Return a warning that names the members whose figures are missing, if there are any. */
export function missingNotice(missing) {
  const reasons = missing.map(({ id, error, detail }) => {
    return h("div", sentence(`${id} is not included: ${detail ?? error}`));
  });
  return reasons.length > 0 && h("div", { key: "missing" }, notice("warn", reasons));
}

/** Return a note for a user who may not read all keys. */
export function restrictedNotice() {
  const text = "Only the keys that you may read are counted.";
  return h("div", { key: "restricted" }, notice("info", text));
}

/** Return a dot in the colour of a series. */
export function swatch(colour) {
  return h("span.usage-swatch", { style: { background: colour }, "aria-hidden": true });
}

/** Return a bar that is divided among `parts`, each with a `value`, a `colour` and a `text`. */
export function stackedBar(parts) {
  const total = parts.reduce((sum, { value }) => sum + value, 0);
  const segments = parts
    .filter(({ value }) => value > 0)
    .map(({ value, colour, text }) => {
      const style = { width: `${(100 * value) / total}%`, background: colour };
      return h("span", { style, title: text });
    });
  const label = parts.map(({ text }) => text).join(", ");
  return h(".usage-bar", { role: "img", "aria-label": label }, segments);
}
