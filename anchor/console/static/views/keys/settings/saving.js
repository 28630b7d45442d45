// The dialog that reviews changes to several keys, and saves them as one revision or not at all.

import { button } from "../../../components/controls.js";
import { InputError, dialog } from "../../../components/dialog.js";
import { diffView } from "../../../components/diff.js";
import { badge, notice } from "../../../components/display.js";
import { toast } from "../../../components/toast.js";
import { explainFailure, messageField } from "../../../components/writing.js";
import { h } from "../../../lib/dom.js";
import { nothingSentence } from "../../../lib/effects.js";
import { formatBytes, plural } from "../../../lib/format.js";
import { spell } from "../../../lib/keys.js";
import { isEncrypted, isSame } from "../../../lib/values.js";
import { describeEnds } from "../expiry.js";
import { writeKeys } from "../requests.js";
import { exposesSecret, reviewChange, submitOnCtrlEnter } from "../review.js";

export const MAX_CHANGES = 128;
const MAX_BYTES = (3 << 20) - 128; // the limit of one transaction, less its encoding in the log
const CHANGE_BYTES = 64;

/**
 * @typedef {object} Change
 * @property {string} key
 * @property {object|null} base The stored Entry. The key is written only over this version.
 * @property {Uint8Array|null} bytes The value to store, or null to delete the key.
 * @property {Uint8Array} initial The value before the user typed anything.
 * @property {object|null} [seen] After a conflict, the `base` that the user had seen.
 */

/** Return whether saving a Change would do anything. */
export function isChanged({ base, bytes }) {
  return base && bytes ? !isSame(base.bytes, bytes) : Boolean(base || bytes);
}

/** Return why these Changes do not fit into one transaction, or null if they do. */
export function exceededLimit(changes) {
  const size = changes.reduce((sum, { key, bytes }) =>
    sum + 3 * key.length + (bytes?.length ?? 0) + CHANGE_BYTES, 0);
  if (changes.length <= MAX_CHANGES && size <= MAX_BYTES) return null;
  return `One revision can change at most ${MAX_CHANGES} keys and 3 MiB, but this would be ` +
    `${plural(changes.length, "key")} and ${formatBytes(size)}. Leave some for a second revision.`;
}

/**
 * Review and save the Changes that `rows()` returns. An `editor` is the step before the review. It
 * has an `element`, `validate()`, which may throw an InputError, and `resume(change)`.
 */
export function saveDialog({ title, saveLabel, rows, editor }, { wrote }) {
  const changes = () => rows().filter(isChanged);
  const isUnsaved = () => Boolean(editor) && changes().length > 0;
  const message = messageField();
  const steps = h(".keys-steps", editor?.element);
  const back = button("Edit", { icon: "chevron-left", hidden: true, onclick: () => edit() });
  let review = null; // null while the user edits
  let isSaving = false;

  function setReview(next) {
    review?.element.remove();
    review = next;
    if (review) steps.append(review.element);
    steps.classList.toggle("has-review", Boolean(review));
    back.hidden = !review || !editor;
    submit.textContent = review ? saveLabel : "Review";
    review?.element.focus();
  }

  function edit(change) {
    if (isSaving) return;
    setReview(null);
    editor.resume(change);
  }

  function startReview(remark) {
    const conflictsFirst = changes().sort((a, b) => hasConflict(b) - hasConflict(a));
    const parts = conflictsFirst.map((change) => reviewOne(change, editor && edit));
    const element = h("section.stack.keys-review", { "aria-label": "Changes", tabindex: -1 },
      remark ?? h("p.muted", `${plural(parts.length, "change")}, saved as one revision.`),
      parts.map((part) => part.element));
    setReview({ element, checked: Promise.all(parts.map((part) => part.checked)) });
  }

  async function advance(unlessCancelled) {
    editor?.validate();
    const problem = changes().length ? exceededLimit(changes()) : "There are no changes to save.";
    if (problem) throw new InputError(problem);
    if (!review) {
      startReview();
      return false;
    }
    const confirmed = review;
    await unlessCancelled(confirmed.checked);
    return review === confirmed && form.reportValidity() && save(changes());
  }

  async function save(sent) {
    isSaving = true;
    const { succeeded, revision, current } = await writeKeys(sent, message.read())
      .catch((error) => Promise.reject(explainFailure(nameKey(error, sent))))
      .finally(() => (isSaving = false));
    wrote(sent[0].key);
    if (succeeded) {
      toast(`Saved ${plural(sent.length, "change")} as revision ${revision}`);
      return true;
    }
    const stale = sent.filter((change, index) => rebase(change, current[index]));
    if (!changes().length) { // for example by an attempt whose response was lost
      toast("These changes are already stored.");
      return true;
    }
    startReview(notice("bad", `Someone else has changed ${stale.length} of these keys. ` +
      `${nothingSentence("saved")} Your changes are kept. Check them, and save again.`));
    return false;
  }

  const body = [steps, message.element];
  dialog({ title, body, confirmLabel: "Review", fullscreen: true, action: advance, isUnsaved });
  const form = steps.closest("form");
  const submit = form.querySelector("[type=submit]");
  form.classList.add("settings-form");
  submit.before(back);
  submitOnCtrlEnter(form);
  if (!editor) startReview();
}

function hasConflict({ seen }) {
  return seen !== undefined;
}

/** Base a Change on the current Entry. Return whether that is another version. */
function rebase(change, current) {
  if (current?.mod_index === change.base?.mod_index) return false;
  [change.seen, change.base] = [change.base, current];
  return true;
}

/** The node names a rejected operation by its position. */
function nameKey(error, changes) {
  const change = changes[error.problem?.position?.match(/\d+/)];
  if (change) error.problem.reason += ` (${spell(change.key)})`;
  return error;
}

/** Return the `element` and the promise `checked` of one Change, like `reviewChange`. */
function reviewOne(change, edit) {
  const { key, base, bytes, initial, seen } = change;
  const previous = base?.bytes ?? null;
  const { element: details, checked } = reviewChange({
    key,
    bytes,
    previous,
    isExposed: Boolean(bytes) && exposesSecret(initial, previous, bytes),
    hasConflict: hasConflict(change),
    // Only a copy stores an untouched secret. Its diff would claim that the secret changes.
    diff: isEncrypted(bytes) && isSame(bytes, initial) && !edit ? copiedSecret(base) : undefined,
  }, edit && (() => edit(change)));
  const skip = () => {
    change.bytes = previous;
    element.parentElement.focus();
    element.remove();
  };
  const action = !bytes ? ["Remove", "bad"] : base ? ["Change", "info"] : ["Add", "good"];
  const element = h("section.settings-change", { "aria-label": spell(key) },
    h(".row", badge(...action), h("h3.mono.wrap", spell(key)), h(".spacer"),
      hasConflict(change) && button("Drop my change", { small: true, onclick: skip })),
    hasConflict(change) && otherChange(seen, base),
    details);
  return { element, checked };
}

function otherChange(seen, base) {
  const what = base ? `was written at revision ${base.mod_revision}` : "was deleted";
  const expiry = base?.ends ? ` It expires with ${describeEnds(base.ends)}, and still will.` : "";
  return [
    notice("warn", `This key ${what}, which your table did not show.${expiry}`),
    diffView(seen?.bytes ?? null, base?.bytes ?? null, ["You saw", "Stored now"]),
  ];
}

function copiedSecret(base) {
  return notice("warn", `This secret is copied as it is${base ? ", over the stored value" : ""}. ` +
    "The target's recipients may differ, and its programs may be unable to decrypt it.");
}
