// One key in the table's form (editor.js).

import { button, input } from "../../../components/controls.js";
import { dialog } from "../../../components/dialog.js";
import { badge } from "../../../components/display.js";
import { commonEnds } from "../../../lib/diff.js";
import { h, patch } from "../../../lib/dom.js";
import { bytesOf, parseSpelling, spell } from "../../../lib/keys.js";
import { isEncrypted } from "../../../lib/values.js";
import { fromDraft, toDraft } from "../notation.js";
import { secretNotice, submitOnCtrlEnter } from "../review.js";
import { isChanged } from "../saving.js";
import { describeWhitespace } from "../value.js";
import { valueField } from "../value-field.js";
import { valueCell } from "./cells.js";
import { describe } from "./listing.js";

const MAX_INLINE_BYTES = 2000;

/** A Change (../saving.js) with the `element` that edits it, which is empty until `refresh()`. */
export class Row {
  element = h(".settings-row");
  #draft = null; // only if a small text field can hold the value without changing it
  #table;

  /**
   * @param {object|null} base The stored Entry, or null for a key that the user adds.
   * @param {object} table Has the `prefix`, the `user`, `onChange()` and `onDrop(row)`.
   */
  constructor(base, table) {
    this.#table = table;
    this.isNew = !base;
    this.key = base ? base.key : table.prefix;
    this.base = base;
    this.bytes = this.initial = base ? base.bytes : new Uint8Array();
  }

  /** The key without the table's prefix. */
  get name() {
    return this.key.slice(this.#table.prefix.length);
  }

  get isUnnamed() {
    return this.isNew && !this.name;
  }

  get isBlank() {
    return this.isUnnamed && !this.bytes?.length;
  }

  /** Show `bytes` and `base`, in the place of any text that the user has typed. */
  refresh() {
    const { bytes } = this;
    const isInline = bytes && bytes.length <= MAX_INLINE_BYTES && !isEncrypted(bytes);
    this.#draft = isInline ? toDraft(bytes, "text") : null;
    this.#draw();
  }

  #setValue(bytes) {
    this.bytes = bytes;
    this.refresh();
  }

  #draw() {
    const { base, bytes, element, isNew } = this;
    const { prefix, user, onChange } = this.#table;
    const label = this.isUnnamed ? "the new key" : spell(this.name || prefix);
    const isFixed = !isNew && (base?.fixed || !user.mayWrite(bytesOf(this.key)));
    const state = isChanged(this) && (!bytes ? "removed" : base ? "changed" : "added");
    element.dataset.state = state || "";
    patch(element,
      isNew ? this.#nameControl() : h("span.mono.wrap", label),
      h("div", isFixed ? valueCell({ ...describe(bytes), fixed: base.fixed ?? "Read-only" })
        : this.#valueControl(label)),
      h(".settings-actions", !isFixed && this.#actions(label)));
    onChange();
  }

  #nameControl() {
    const oninput = ({ currentTarget }) => {
      const key = this.#table.prefix + parseSpelling(currentTarget.value);
      Object.assign(this, { key, base: null, seen: undefined });
      this.#draw();
    };
    return input({ class: "mono", "aria-label": "Name", placeholder: "Name", oninput });
  }

  #valueControl(label) {
    const draft = this.#draft;
    if (!this.bytes) return h(".settings-value", badge("Removed", "bad"));
    if (!draft) return valueCell(describe(this.bytes));
    const oninput = ({ currentTarget }) => {
      // The byte order mark belongs to the old value, so it goes with the last of its text.
      draft.hasBom &&= commonEnds(draft.text, currentTarget.value).some(Boolean);
      draft.text = currentTarget.value;
      this.bytes = fromDraft(draft);
      this.#draw();
    };
    const hint = describeWhitespace(draft.text);
    return [
      h("textarea.input.mono", { "aria-label": `Value of ${label}`, value: draft.text, oninput,
        onkeydown: submitOnEnter, rows: Math.min(6, draft.text.split("\n").length),
        placeholder: "empty", spellcheck: "false", autocapitalize: "off" }),
      hint && h("p.field-hint", hint),
      draft.hasBom && h("p.field-hint", "The value starts with a byte order mark."),
    ];
  }

  #actions(label) {
    const action = (text, icon, key, onclick) =>
      button(text, { kind: "ghost", iconOnly: true, icon, key, onclick });
    const open = () => openValue(this, (bytes) => this.#setValue(bytes));
    const revert = () => this.#setValue(this.base?.bytes ?? null);
    const remove = () => (this.isNew ? this.#table.onDrop(this) : this.#setValue(null));
    return [
      this.bytes && action(`Open ${label} in the editor`, "edit", "open", open),
      isChanged(this) && !this.isNew
        ? action(`Revert ${label}`, "undo", "last", revert)
        : action(`Remove ${label}`, "trash", "last", remove),
    ];
  }
}

function openValue(row, onDone) {
  const isSecret = () => isEncrypted(row.initial) || isEncrypted(row.base?.bytes);
  const value = valueField(row.bytes, { autofocus: true, currentKey: () => row.key, isSecret });
  let isDirty = false;
  dialog({
    title: row.name ? `Edit ${spell(row.key)}` : "Edit the value", // never the table's own title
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
