// The table as a form. Each Row is a Change (../saving.js), and the rows that differ are saved.

import { button, searchInput } from "../../../components/controls.js";
import { InputError } from "../../../components/dialog.js";
import { h } from "../../../lib/dom.js";
import { plural } from "../../../lib/format.js";
import { spell } from "../../../lib/keys.js";
import { hasConflict } from "../review.js";
import { MAX_CHANGES, isChanged, saveDialog } from "../saving.js";
import { clashes, describe, matches } from "./listing.js";
import { Row } from "./row.js";

/** Edit the entries of a Listing, starting with those that match a filter. */
export function editSettings(listing, filter, context) {
  const { prefix, entries, next } = listing;
  const list = h(".settings-rows");
  const count = h("span.small.muted", { role: "status" });
  const rows = [];
  const filledRows = () => rows.filter((row) => !row.isBlank);

  function addRow(base) {
    const row = new Row(base, { prefix, user: context.user, onChange: showCount, onDrop: dropRow });
    rows.push(row);
    list.append(row.element);
    row.refresh();
    return row;
  }

  function dropRow(row) {
    rows.splice(rows.indexOf(row), 1);
    row.element.remove();
    showCount();
    add.focus();
  }

  function showCount() {
    const { length } = filledRows().filter(isChanged);
    const limit = length > MAX_CHANGES ? `, but at most ${MAX_CHANGES} can be saved` : "";
    count.textContent = plural(length, "change") + limit;
  }

  /** The review may have changed any row. Show them all again, and focus one. */
  function resume(wanted) {
    for (const row of rows.filter((each) => hasConflict(each) || isChanged(each))) row.refresh();
    if (wanted) wanted.element.hidden = false;
    (wanted?.element ?? search).querySelector("textarea, input, button").focus();
  }

  const addKey = () => addRow(null).element.querySelector("input").focus();
  const add = button("Add a key", { icon: "plus", onclick: addKey });
  const search = searchInput("Filter by name or value", {
    value: filter,
    oninput: (event) => applyFilter(rows, event.currentTarget.value),
    onkeydown: (event) => event.key === "Enter" && !event.ctrlKey && event.preventDefault(),
  });
  for (const base of entries.values()) addRow(base);
  applyFilter(rows, filter);
  const partial = next !== null &&
    h("p.small.muted", `This table is incomplete. It ends at ${spell(next)}.`);
  const element = h(".stack.keys-editing", h(".row", search, count, add), partial, list);
  const isUnsaved = () => filledRows().some(isChanged);
  saveDialog({
    title: `Edit ${spell(prefix)}`,
    saveLabel: "Save",
    rows: filledRows,
    warnings: (changes) => clashes(listing, changes),
    editor: { element, read: () => validate(filledRows()), resume, isUnsaved },
  }, context);
}

/** Rows stay while they are edited, even if they no longer match. */
function applyFilter(rows, text) {
  for (const row of rows) {
    const value = row.bytes && describe(row.bytes);
    row.element.hidden = !row.isNew && !matches(text, row.name, value);
  }
}

function validate(rows) {
  const keys = new Set();
  for (const row of rows) {
    if (row.isUnnamed) throw new InputError("A new key needs a name.");
    if (keys.has(row.key)) throw new InputError(`The table has ${spell(row.key)} twice.`);
    keys.add(row.key);
  }
}
