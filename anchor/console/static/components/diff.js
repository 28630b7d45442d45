// Two versions of a value side by side. At phone width, the old line is above the new one.
// Whatever is left out is replaced by a button that shows it.

import { diffValues, diffWords } from "../lib/diff.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { isSame } from "../lib/values.js";
import { button } from "./controls.js";

const FIRST_ROWS = 100; // of a brief diff, and of a value that is created or deleted
const MORE_ROWS = 1000;
const CONTEXT_CHARACTERS = 100; // at either end of a long text that is unchanged
const CHANGED_CHARACTERS = 1000; // the same for a line that is added or removed
const EDITED_CHARACTERS = 10_000; // the same for a changed part of a line
const INVISIBLE = /((?![ \t])[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}])/u;
const INVISIBLE_OR_TAB = /((?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}])/u;
const NOT_ASCII = /([^ -~])/u;
const SECRETS = "Secrets cannot be compared, and plain text beside one is hidden.";

/**
 * Return the differences between two values. Null stands for a key that does not exist.
 * The element has state, so keep it across redraws. With `options.isBrief`, it starts with
 * fewer rows, which can hide an edit, so a preview must not use that.
 */
export function diffView(oldBytes, newBytes, [oldLabel, newLabel] = ["Before", "After"], options) {
  if (oldBytes && newBytes && isSame(oldBytes, newBytes)) {
    return h("p.diff-note", "The value is the same.");
  }
  const { format, rows } = diffValues(oldBytes, newBytes, options);
  if (!rows.length) return h("p.diff-note", "The value is empty.");
  const heading = (side, label, bytes) =>
    h("th", { scope: "col", class: side }, label, !bytes && h("span.muted", " · no key"));
  const head = h("tr", heading("old", oldLabel, oldBytes), heading("new", newLabel, newBytes));
  const body = h("tbody");
  const more = button("Show more lines", { kind: "ghost", small: true, onclick: () => show() });
  const rest = h("span.small.muted");
  const show = (count = MORE_ROWS) => {
    const start = body.childElementCount;
    body.append(...rows.slice(start, start + count).map((row) => diffRow(row, format)));
    const { length } = rows.slice(start + count).filter((row) => row.type === "changed");
    more.hidden = rest.hidden = start + count >= rows.length;
    rest.textContent = `Not shown yet: ${plural(length, "changed line")}`;
  };
  show(oldBytes && newBytes && !options?.isBrief ? MORE_ROWS : FIRST_ROWS);
  const onclick = () =>
    element.replaceWith(diffView(oldBytes, newBytes, [oldLabel, newLabel], { mayIndent: false }));
  const element = h(".diff", { class: `diff-${format}` }, h("table", h("thead", head), body),
    more, rest,
    format === "json" &&
      button("Show the original spacing", { kind: "ghost", small: true, onclick }),
    format === "encrypted" && h("p.small.muted", SECRETS));
  return element;
}

function diffRow(row, format) {
  if (row.type === "gap") return h("tr.gap", h("td", plural(row.count, "unchanged line")));
  const isPair = row.old && row.new;
  const texts = [row.old, row.new].map((line) => line?.text.replace(/\r?\n$/, "") ?? "");
  const parts = diffWords(...texts);
  const looksAlike = texts[0].normalize("NFKC") === texts[1].normalize("NFKC");
  const escaped = !isPair ? INVISIBLE : looksAlike ? NOT_ASCII : INVISIBLE_OR_TAB;
  const endings = new Set([row.old, row.new].map((line) => line && endingOf(line.text)));
  const endLength = isPair ? EDITED_CHARACTERS : CHANGED_CHARACTERS;
  const cell = (side, tag, segments) => {
    const line = row[side];
    if (!line) return h("td.absent", { class: side });
    const content = segments.map((text, index) => text && (index % 2
      ? folded(text, CONTEXT_CHARACTERS, "unchanged", INVISIBLE)
      : h(tag, { class: isPair && "part" }, folded(text, endLength, "changed", escaped))));
    const ending = isPair && endings.size > 1 && h("span.ending", endingOf(line.text));
    const number = ["text", "json"].includes(format) && h("span.number", line.number);
    return h("td", { class: side }, number, h("span.line", content, ending));
  };
  return h("tr", { class: row.type }, cell("old", "del", parts[0]), cell("new", "ins", parts[1]));
}

function endingOf(line) {
  return line.endsWith("\r\n") ? "CRLF" : line.endsWith("\n") ? "LF" : "no newline";
}

/** Return both ends of a long text, around a button that shows the rest. */
function folded(text, endLength, adjective, escaped) {
  if (text.length <= 3 * endLength) return withEscapes(text, escaped);
  const boundary = (index) => index + (text.codePointAt(index - 1) > 0xffff ? 1 : 0);
  const [start, end] = [boundary(endLength), boundary(text.length - endLength)];
  const part = (from, to) => withEscapes(text.slice(from, to), escaped);
  const onclick = ({ currentTarget }) => currentTarget.replaceWith(h("span", part(start, end)));
  const label = `Show ${plural(end - start, `${adjective} character`)}`;
  return [part(0, start), button(label, { small: true, onclick }), part(end)];
}

function withEscapes(text, escaped) {
  const code = (part) => part.codePointAt(0).toString(16).toUpperCase().padStart(4, "0");
  return text.split(escaped)
    .map((part, index) => (index % 2 ? h("span.escape", `U+${code(part)}`) : part));
}
