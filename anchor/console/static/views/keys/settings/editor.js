// The table as a form. Each row is a Change (../saving.js), and the rows that differ are saved.

import { button, input, searchInput } from "../../../components/controls.js";
import { InputError, dialog } from "../../../components/dialog.js";
import { badge } from "../../../components/display.js";
import { h, patch } from "../../../lib/dom.js";
import { plural } from "../../../lib/format.js";
import { bytesOf, parseSpelling, spell } from "../../../lib/keys.js";
import { isEncrypted } from "../../../lib/values.js";
import { fromDraft, toDraft } from "../notation.js";
import { hasConflict, secretNotice, submitOnCtrlEnter } from "../review.js";
import { MAX_CHANGES, isChanged, saveDialog } from "../saving.js";
import { describeWhitespace } from "../value.js";
import { valueField } from "../value-field.js";
import { valueCell } from "./cells.js";
import { clashes, describe, matches } from "./listing.js";

const MAX_INLINE_BYTES = 2000;

/** Edit the entries of a Listing, starting with those that match a filter. */
export function editSettings(listing, filter, context) {
  const { prefix, entries, next } = listing;
  const list = h(".settings-rows");
  const count = h("span.small.muted", { role: "status" });
  const rows = [];
  const nameOf = (row) => row.key.slice(prefix.length);
  const isBlank = (row) => row.isNew && !nameOf(row) && !row.bytes?.length;
  const isUnsaved = () => rows.some((row) => isChanged(row) && !isBlank(row));

  function addRow(fields) {
    const row = { ...fields, initial: fields.bytes, element: h(".settings-row") };
    rows.push(row);
    list.append(row.element);
    setValue(row, row.bytes);
    return row;
  }

  function addKey() {
    const row = addRow({ key: prefix, base: null, bytes: new Uint8Array(), isNew: true });
    row.element.querySelector("input").focus();
  }

  /** A row has a `draft` only if a small text field can hold its value without changing it. */
  function setValue(row, bytes) {
    const isInline = bytes && bytes.length <= MAX_INLINE_BYTES && !isEncrypted(bytes);
    Object.assign(row, { bytes, draft: isInline ? toDraft(bytes, "text") : null });
    draw(row);
  }

  function draw(row) {
    const { base, bytes, element } = row;
    const name = row.isNew && !nameOf(row) ? "the new key" : spell(nameOf(row) || prefix);
    const isFixed = !row.isNew && (base?.fixed || !context.user.mayWrite(bytesOf(row.key)));
    const state = isChanged(row) && (!bytes ? "removed" : base ? "changed" : "added");
    const rename = ({ currentTarget: { value } }) => {
      Object.assign(row, { key: prefix + parseSpelling(value), base: null, seen: undefined });
      draw(row);
    };
    const naming = { class: "mono", "aria-label": "Name", placeholder: "Name", oninput: rename };
    element.dataset.state = state || "";
    patch(element,
      row.isNew ? input(naming) : h("span.mono.wrap", name),
      h("div", isFixed ? valueCell({ ...describe(bytes), fixed: base.fixed ?? "Read-only" })
        : valueControl(row, name)),
      h(".settings-actions", !isFixed && actions(row, name)));
    const { length } = rows.filter((each) => isChanged(each) && !isBlank(each));
    const limit = length > MAX_CHANGES ? `, but at most ${MAX_CHANGES} can be saved` : "";
    count.textContent = plural(length, "change") + limit;
  }

  function valueControl(row, name) {
    const { bytes, draft } = row;
    if (!bytes) return h(".settings-value", badge("Removed", "bad"));
    if (!draft) return valueCell(describe(bytes));
    const oninput = ({ currentTarget }) => {
      draft.text = currentTarget.value;
      row.bytes = fromDraft(draft);
      draw(row);
    };
    const hint = describeWhitespace(draft.text);
    return [
      h("textarea.input.mono", { "aria-label": `Value of ${name}`, value: draft.text, oninput,
        onkeydown: submitOnEnter, rows: Math.min(6, draft.text.split("\n").length),
        placeholder: "empty", spellcheck: "false", autocapitalize: "off" }),
      hint && h("p.field-hint", hint),
    ];
  }

  function actions(row, name) {
    const action = (label, icon, key, onclick) =>
      button(label, { kind: "ghost", iconOnly: true, icon, key, onclick });
    const drop = () => {
      rows.splice(rows.indexOf(row), 1);
      draw(row);
      row.element.remove();
      add.focus();
    };
    return [
      row.bytes && action(`Open ${name} in the editor`, "edit", "open",
        () => openValue(row, (bytes) => setValue(row, bytes))),
      isChanged(row) && !row.isNew
        ? action(`Revert ${name}`, "undo", "last", () => setValue(row, row.base?.bytes ?? null))
        : action(`Remove ${name}`, "trash", "last", row.isNew ? drop : () => setValue(row, null)),
    ];
  }

  /** Rows stay while they are edited, even if they no longer match. */
  function applyFilter(text) {
    for (const row of rows) {
      const value = row.bytes && describe(row.bytes);
      row.element.hidden = !row.isNew && !matches(text, nameOf(row), value);
    }
  }

  function validate() {
    const keys = new Set();
    for (const row of rows.filter((each) => !isBlank(each))) {
      if (row.isNew && !nameOf(row)) throw new InputError("A new key needs a name.");
      if (keys.has(row.key)) throw new InputError(`The table has ${spell(row.key)} twice.`);
      keys.add(row.key);
    }
  }

  /** The review may have changed any row. Show them all again, and focus one. */
  function resume(wanted) {
    for (const row of rows.filter((each) => hasConflict(each) || isChanged(each))) {
      setValue(row, row.bytes);
    }
    if (wanted) wanted.element.hidden = false;
    (wanted?.element ?? search).querySelector("textarea, input, button").focus();
  }

  const add = button("Add a key", { icon: "plus", onclick: addKey });
  const search = searchInput("Filter by name or value", {
    value: filter,
    oninput: (event) => applyFilter(event.currentTarget.value),
    onkeydown: (event) => event.key === "Enter" && !event.ctrlKey && event.preventDefault(),
  });
  for (const base of entries.values()) addRow({ key: base.key, base, bytes: base.bytes });
  applyFilter(filter);
  const partial = next !== null &&
    h("p.small.muted", `This table is incomplete. It ends at ${spell(next)}.`);
  const element = h(".stack.keys-editing", h(".row", search, count, add), partial, list);
  saveDialog({
    title: `Edit ${spell(prefix)}`,
    saveLabel: "Save",
    rows: () => rows.filter((row) => !isBlank(row)),
    warnings: (changes) => clashes(listing, changes),
    editor: { element, read: validate, resume, isUnsaved },
  }, context);
}

function openValue(row, onDone) {
  const isSecret = () => isEncrypted(row.initial) || isEncrypted(row.base?.bytes);
  const value = valueField(row.bytes, { autofocus: true, currentKey: () => row.key, isSecret });
  let isDirty = false;
  dialog({
    title: `Edit ${spell(row.key)}`,
    body: [isSecret() && secretNotice(), h(".keys-steps", value.element)],
    confirmLabel: "Done",
    fullscreen: true,
    action: () => onDone(value.read()),
    isUnsaved: () => isDirty,
  });
  value.element.addEventListener("input", () => (isDirty = true));
  submitOnCtrlEnter(value.element.closest("form"));
}

/** Enter adds a line only with Shift, or in a value that has several. */
function submitOnEnter(event) {
  const { currentTarget: area, key, shiftKey, ctrlKey, metaKey, isComposing } = event;
  const isPlainEnter = key === "Enter" && !(shiftKey || ctrlKey || metaKey || isComposing);
  if (!isPlainEnter || area.value.trim().includes("\n")) return;
  event.preventDefault();
  area.form.requestSubmit();
}
