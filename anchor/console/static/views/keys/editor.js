// The dialog that creates or edits a key. It writes only over the version that the user has seen.
// A change has two steps, editing and review. A new key skips the review unless it has a warning.

import { button, field, input } from "../../components/controls.js";
import { InputError, dialog } from "../../components/dialog.js";
import { diffView } from "../../components/diff.js";
import { notice } from "../../components/display.js";
import { toast } from "../../components/toast.js";
import { explainFailure, messageField } from "../../components/writing.js";
import { h } from "../../lib/dom.js";
import { nothingSentence } from "../../lib/effects.js";
import { bytesOf, parseSpelling, spell } from "../../lib/keys.js";
import { isEncrypted, isSame } from "../../lib/values.js";
import { expiryField } from "./expiry-field.js";
import { describeEnds } from "./expiry.js";
import { writeKey } from "./requests.js";
import { exposesSecret, reviewChange, secretNotice, submitOnCtrlEnter } from "./review.js";
import { checkSyntax } from "./syntax.js";
import { valueField } from "./value-field.js";

/**
 * Edit the `entry` of a `key`. If it `isNew`, the key is only the initial text of its field,
 * which must be completed if it is the selected `folder`.
 * `restored` has the `bytes` and `ends` of an older version to review, and a `message`.
 * Return a function to call with the key's later entries, and the changes that made them.
 */
export function openEditor({ key, entry = null, isNew, folder, restored }, { user, wrote }) {
  const name = input({ class: "mono", value: spell(key), required: true, autofocus: true });
  const currentKey = () => (isNew ? parseSpelling(name.value) : key);
  const initial = (restored ?? entry)?.bytes ?? new Uint8Array();
  let base = entry;
  const isSecret = () => isEncrypted(initial) || isEncrypted(base?.bytes);
  const value = valueField(initial, { autofocus: !isNew, currentKey, isSecret });
  const expiry = expiryField(entry ?? restored);
  const message = messageField(restored?.message);
  const conflict = h("div", { hidden: true });
  const conflictDiff = h(".keys-conflict");
  const steps = h(".keys-steps", h(".stack.keys-editing", conflictDiff, value.element));
  const back = button("Edit", { icon: "chevron-left", hidden: true, onclick: () => edit() });
  const author = h("span");
  let review = null; // null while the user edits
  let isUncertain = false; // whether an earlier attempt may have been applied
  let isDirty = false;
  let isSaving = false;

  function setReview(next) {
    review?.element.remove();
    review = next;
    if (review) steps.append(review.element);
    steps.classList.toggle("has-review", Boolean(review));
    back.hidden = !review;
    name.readOnly = Boolean(review);
    if (!isNew) submit.textContent = review ? "Save" : "Review";
  }

  function edit(position) {
    if (isSaving) return;
    setReview(null);
    value.focus(position);
  }

  function startReview() {
    const change = { key: currentKey(), bytes: value.read(), previous: base?.bytes ?? null };
    const isExposed = exposesSecret(initial, change.previous, change.bytes);
    setReview(reviewChange({ ...change, isExposed, hasConflict: !conflict.hidden }, edit));
    review.element.focus();
  }

  async function advance(unlessCancelled) {
    if (!review) {
      if (folder?.endsWith("/") && currentKey() === folder) {
        throw new InputError(`The key has no name yet. Type one after ${spell(folder)}`);
      }
      if (isNew) {
        const { warning } = await unlessCancelled(checkSyntax({ key: currentKey(), bytes: value.read() }));
        if (!warning) return save();
      }
      startReview();
      return false;
    }
    const confirmed = review;
    await unlessCancelled(confirmed.checked);
    return review === confirmed && form.reportValidity() && save();
  }

  async function save() {
    const [target, bytes] = [currentKey(), value.read()];
    const writing = writeKey(target, base, bytes, expiry.read(), message.read());
    isSaving = true;
    const settled = writing.finally(() => (isSaving = false));
    const { succeeded, current } = await settled.catch((error) => {
      isUncertain ||= error.effect !== "none";
      // The node decides, because the permissions may have changed since the editor was opened.
      const wasAllowed = user.mayWrite(bytesOf(target)) && user.mayRead(bytesOf(target));
      if (error.status === 403 && !wasAllowed) {
        throw new InputError(`You need read and write permission for ${spell(target)}.`);
      }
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
    conflict.replaceChildren(notice("bad", explanation));
    conflictDiff.replaceChildren(...diff);
    conflict.hidden = false;
    if (review) startReview();
  }

  dialog({
    title: isNew ? "New key" : `${restored ? "Restore" : "Edit"} ${spell(key)}`,
    body: [
      conflict,
      isSecret() && secretNotice(),
      isNew && field("Key", name, "Slashes make folders. \\xNN stands for one byte."),
      steps,
      h(".columns.keys-options", expiry.element, message.element),
    ],
    confirmLabel: isNew ? "Create" : "Review",
    fullscreen: true,
    action: advance,
    isUnsaved: () => isDirty,
  });
  name.setSelectionRange(name.value.length, name.value.length);
  const form = conflict.closest("form");
  const submit = form.querySelector("[type=submit]");
  submit.before(back);
  name.addEventListener("input", value.checkSoon);
  form.addEventListener("input", () => (isDirty = true));
  submitOnCtrlEnter(form);
  if (restored) {
    expiry.rebase(entry);
    startReview();
  }
  return onChange;
}
