// The dialog that creates or edits a key. It writes only over the version that the user has seen.

import { checkbox, field, input } from "../../components/controls.js";
import { InputError, dialog } from "../../components/dialog.js";
import { diffView } from "../../components/diff.js";
import { notice } from "../../components/display.js";
import { toast } from "../../components/toast.js";
import { explainFailure, messageField } from "../../components/writing.js";
import { h } from "../../lib/dom.js";
import { nothingSentence } from "../../lib/effects.js";
import { bytesOf, parseSpelling, spell } from "../../lib/keys.js";
import { isSame } from "../../lib/values.js";
import { expiryField } from "./expiry-field.js";
import { describeEnds } from "./expiry.js";
import { writeKey } from "./requests.js";
import { valueField } from "./value-field.js";

/**
 * Edit the `entry` of a `key`. If it `isNew`, the key is only the initial text of its field.
 * Return a function to call with the key's later entries, and the changes that made them.
 */
export function openEditor({ key, entry = null, isNew }, { user, wrote }) {
  const name = input({ class: "mono", value: spell(key), required: true, autofocus: true });
  const value = valueField(entry?.bytes ?? new Uint8Array(), { autofocus: !isNew });
  const expiry = expiryField(entry);
  const message = messageField();
  const conflict = h(".stack", { hidden: true });
  const author = h("span");
  let base = entry;
  let isUncertain = false; // whether an earlier attempt may have been applied
  let isDirty = false;
  let isSaving = false;

  async function save() {
    const [target, bytes] = [isNew ? parseSpelling(name.value) : key, value.read()];
    if (!user.mayWrite(bytesOf(target)) || !user.mayRead(bytesOf(target))) {
      throw new InputError(`You need read and write permission for ${spell(target)}.`);
    }
    const writing = writeKey(target, base, bytes, expiry.read(), message.read());
    isSaving = true;
    const settled = writing.finally(() => (isSaving = false));
    const { succeeded, current } = await settled.catch((error) => {
      isUncertain ||= error.effect !== "none";
      throw explainFailure(error);
    });
    if (succeeded || (isUncertain && current && isSame(current.bytes, bytes))) {
      toast(`${isNew ? "Created" : "Saved"} ${spell(target)}`);
      wrote(target, { reveal: isNew });
      return true;
    }
    if (isNew) throw new InputError("This key already exists. Choose another name, or edit it.");
    showConflict(current, bytes);
    wrote(key);
    return false;
  }

  /** Writes of the same value, which renew a TTL, wait until the user saves. */
  function onChange(current, change) {
    if (isNew || isSaving || isUncertain || !conflict.isConnected) return;
    if (current && base && current.mod_index < base.mod_index) return;
    const isSameValue = current && base ? isSame(current.bytes, base.bytes) : current === base;
    if (isSameValue && (conflict.hidden || current?.mod_index !== base?.mod_index)) return;
    let bytes = null;
    try {
      bytes = value.read();
    } catch (error) {
      if (!(error instanceof InputError)) throw error;
    }
    if (isSameValue) author.textContent = change?.author ? ` by ${change.author}` : "";
    else showConflict(current, bytes, change);
  }

  function showConflict(current, bytes, change) {
    author.textContent = change?.author ? ` by ${change.author}` : "";
    const expires = (each) => (each?.ends ? `with ${describeEnds(each.ends)}` : "never");
    const remark = expires(current) === expires(base) ? "" : `It now expires ${expires(current)}. `;
    base = current;
    expiry.rebase(current);
    const unsaved = nothingSentence("saved");
    const explanation = current
      ? ["This key was changed", author, ` at revision ${current.mod_revision}, while you were ` +
        `editing it. ${remark}${unsaved} Merge the change into your value, or overwrite it.`]
      : `This key was deleted or has expired while you were editing it. ${unsaved}`;
    const labels = ["Stored now", "Yours"];
    const diff = current && bytes ? [diffView(current.bytes, bytes, labels)] : [];
    // Without this, the second half of a double click could overwrite what the first has found.
    const consent = checkbox(current ? "Overwrite the stored value" : "Create the key again",
      { required: true });
    conflict.replaceChildren(notice("bad", explanation), ...diff, consent);
    conflict.hidden = false;
    conflict.scrollIntoView();
  }

  dialog({
    title: isNew ? "New key" : `Edit ${spell(key)}`,
    body: [
      conflict,
      isNew && field("Key", name, "Slashes make folders. \\xNN stands for one byte."),
      value.element,
      h(".columns.keys-options", expiry.element, message.element),
    ],
    confirmLabel: isNew ? "Create" : "Save",
    wide: true,
    action: save,
    isUnsaved: () => isDirty,
  });
  name.setSelectionRange(name.value.length, name.value.length);
  const form = conflict.closest("form");
  form.addEventListener("input", () => (isDirty = true));
  form.parentElement.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
      event.preventDefault();
      form.requestSubmit();
    } else if (event.key === "Escape" && isDirty) {
      event.preventDefault(); // so that one key press cannot discard the edits
      form.querySelector("footer button").focus();
    }
  });
  return onChange;
}
