// The form that creates or edits one key. saving.js reviews and saves it.

import { field, input } from "../../components/controls.js";
import { InputError } from "../../components/dialog.js";
import { h } from "../../lib/dom.js";
import { parseSpelling, spell } from "../../lib/keys.js";
import { isEncrypted, isSame } from "../../lib/values.js";
import { expiryField } from "./expiry-field.js";
import { conflictView, hasConflict, secretNotice } from "./review.js";
import { saveDialog } from "./saving.js";
import { clashes, loadListing } from "./settings/listing.js";
import { valueField } from "./value-field.js";

/**
 * Edit the `entry` of a `key`. If it `isNew`, the key is only the initial text of its field,
 * which must be completed if it is the selected `folder`.
 * `restored` has the `bytes` and `ends` of an older version to review, and a `message`.
 * Return a function to call with the key's later entries.
 */
export function openEditor({ key, entry = null, isNew, folder, restored }, context) {
  const name = input({ class: "mono", value: spell(key), required: true, autofocus: true });
  const currentKey = () => (isNew ? parseSpelling(name.value) : key);
  const initial = (restored ?? entry)?.bytes ?? new Uint8Array();
  const expiry = expiryField(entry ?? restored);
  const change = { key, base: entry, initial, bytes: initial, expiry };
  const isSecret = () => isEncrypted(initial) || isEncrypted(change.base?.bytes);
  const value = valueField(initial, { autofocus: !isNew, currentKey, isSecret });
  const conflict = h(".stack.keys-conflict");
  const element = h(".stack.keys-editing",
    isSecret() && secretNotice(),
    isNew && field("Key", name, "Slashes make folders. \\xNN stands for one byte."),
    conflict,
    value.element);
  let isDirty = false;
  let listing = null; // stays so if the user may not list the folder
  const ready = folder !== undefined &&
    loadListing(folder).then((loaded) => (listing = loaded), () => {});

  function read() {
    if (folder?.endsWith("/") && currentKey() === folder) {
      throw new InputError(`The key has no name yet. Type one after ${spell(folder)}`);
    }
    if (currentKey() !== change.key) Object.assign(change, { base: null, seen: undefined });
    Object.assign(change, { key: currentKey(), bytes: value.read() });
  }

  function showConflict() {
    conflict.replaceChildren(...(hasConflict(change) ? conflictView(change) : []));
  }

  function resume(_, position) {
    showConflict();
    value.focus(position);
  }

  if (restored) expiry.rebase(entry);
  const rebase = saveDialog({
    title: isNew ? "New key" : `${restored ? "Restore" : "Edit"} ${spell(key)}`,
    saveLabel: isNew ? "Create" : "Save",
    start: isNew ? "create" : restored ? "review" : "edit",
    message: restored?.message,
    rows: () => [change],
    warnings: (changes) => (listing ? clashes(listing, changes) : []),
    editor: { element, ready, read, resume, isUnsaved: () => isDirty },
    onSaved: () => context.wrote(change.key, { reveal: isNew }),
  }, context);
  name.setSelectionRange(name.value.length, name.value.length);
  name.addEventListener("input", value.checkSoon);
  name.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || event.ctrlKey || event.metaKey || event.isComposing) return;
    event.preventDefault(); // submitting would create the key with an empty value
    value.focus();
  });
  element.closest("form").addEventListener("input", () => (isDirty = true));

  // Writes of the same value, which renew a TTL, wait until the user saves.
  return (current) => {
    const { base } = change;
    const isOldNews = current && base &&
      (current.mod_index < base.mod_index || isSame(current.bytes, base.bytes));
    if (isNew || isOldNews) return;
    rebase(change, current);
    if (change.base !== base) showConflict();
  };
}
