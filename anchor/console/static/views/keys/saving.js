// The dialog that reviews changes to keys, and saves them as one revision or not at all.
// A key is written only over the version that the user has seen.

import { button } from "../../components/controls.js";
import { InputError, dialog } from "../../components/dialog.js";
import { notice } from "../../components/display.js";
import { transact } from "../../components/outcome.js";
import { toast } from "../../components/toast.js";
import { messageField } from "../../components/writing.js";
import { isAbort } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { nothingSentence } from "../../lib/effects.js";
import { formatBytes, plural } from "../../lib/format.js";
import { bytesOf, spell } from "../../lib/keys.js";
import { isSame } from "../../lib/values.js";
import { readKey, writeKeys } from "./requests.js";
import { consentTo, hasConflict, reviewChange, submitOnCtrlEnter } from "./review.js";

export const MAX_CHANGES = 128;
const MAX_BYTES = (3 << 20) - 128; // the limit of one transaction, less its encoding in the log
const CHANGE_BYTES = 64;
const WAS_SAVED = "The earlier attempt was saved. These changes come on top of it.";

/**
 * The dialog changes three fields: `base` and `seen` when it finds a newer version, and `bytes`
 * when the user drops a change. An editor shows the results in its `resume`.
 *
 * @typedef {object} Change
 * @property {string} key
 * @property {object|null} base The stored Entry. The key is written only over this version.
 * @property {Uint8Array|null} bytes The value to store, or null to delete the key.
 * @property {Uint8Array} initial The value before the user typed anything.
 * @property {object|null} [seen] After conflicts, the `base` before the first of them.
 * @property {object} [expiry] An `expiryField`. With it, even an unchanged value is written.
 */

/** Return whether saving a Change would do anything. */
export function isChanged({ base, bytes, expiry }) {
  return Boolean(expiry) || !holds(base, bytes);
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
 * Review and save Changes. Return a function to call with a Change and its key's newer Entry.
 *
 * @param {object} options
 * @param {function(): Change[]} options.rows Those that would do nothing are left out.
 * @param {function(Change[]): string[]} [options.warnings] Returns what the user must confirm.
 * @param {function(Change[]): Promise<string|null>} [options.refresh] Runs before a save. If it
 *     updates the Changes, it returns the reason, and the review starts again.
 * @param {object} [options.editor] The step before the review. It has an `element`, `read()`, which
 *     updates the rows or throws an InputError, `resume(change, position)` and `isUnsaved()`.
 *     The review waits for its promise `ready`, if it has one.
 * @param {"edit"|"review"|"create"} [options.start] "create" edits, and then saves at once unless
 *     the review has a question.
 */
export function saveDialog(options, { user, wrote }) {
  const { title, saveLabel, rows, warnings, editor, start = "edit", onSaved } = options;
  const changes = () => rows().filter(isChanged);
  const message = messageField(options.message);
  const isUnsaved = () => editor?.isUnsaved() || message.read() !== (options.message ?? "");
  const [steps, status] = [h(".keys-steps", editor?.element), h(".keys-status")];
  const back = button("Edit", { icon: "chevron-left", onclick: () => edit() });
  let review = null; // null while the user edits
  let isSaving = false;
  let inDoubt = []; // the Changes of an attempt whose outcome is still unknown

  function setReview(next) {
    review?.element.remove();
    review = next;
    if (review) steps.append(review.element);
    steps.classList.toggle("has-review", Boolean(review));
    back.hidden = !review || !editor;
    submit.textContent = review || start === "create" ? saveLabel : "Review";
    review?.element.focus();
  }

  function edit(change, position) {
    if (isSaving) return;
    setReview(null);
    editor.resume(change, position);
  }

  function drop(change) {
    if (isSaving) return;
    change.bytes = change.base?.bytes ?? null;
    startReview();
  }

  function startReview(remark) {
    const conflictsFirst = changes().sort((a, b) => hasConflict(b) - hasConflict(a));
    const actions = { edit: editor && edit, drop: rows().length > 1 && drop };
    const parts = conflictsFirst.map((change) => reviewChange(change, actions));
    const element = h("section.stack.keys-review", { "aria-label": "Changes", tabindex: -1 },
      remark,
      parts.length !== 1 && h("p.muted", `${plural(parts.length, "change")} in one revision.`),
      warnings?.(conflictsFirst).map(consentTo),
      parts.map((part) => part.element));
    setReview({ element, checked: Promise.all(parts.map((part) => part.checked)) });
  }

  /** Base the rows on what the attempt in doubt has stored. Return whether that is all of it. */
  async function findOut(unlessCancelled) {
    const current = await unlessCancelled(Promise.all(inDoubt.map(({ key }) => readKey(key))));
    const stored = inDoubt.filter(({ key, bytes, base }, index) => {
      if (!isNewer(current[index], base) || !holds(current[index], bytes)) return false;
      for (const row of rows().filter((each) => each.key === key)) {
        Object.assign(row, { base: current[index], seen: undefined });
      }
      return true;
    });
    const wasSaved = stored.length === inDoubt.length;
    inDoubt = [];
    status.replaceChildren();
    return wasSaved;
  }

  async function advance(unlessCancelled) {
    if (!review) editor.read();
    if (editor?.ready) await unlessCancelled(editor.ready);
    const wasSaved = inDoubt.length > 0 && await findOut(unlessCancelled);
    if (wasSaved && (review || !changes().length)) return finish("The earlier attempt was saved.");
    const problem = changes().length ? exceededLimit(changes()) : "There are no changes to save.";
    if (problem) throw new InputError(problem);
    if (!review) {
      startReview(wasSaved && notice("info", WAS_SAVED));
      if (start !== "create") return false;
    }
    const confirmed = review;
    await unlessCancelled(confirmed.checked);
    if (review !== confirmed || !form.reportValidity()) return false;
    const reason = options.refresh && await unlessCancelled(options.refresh(changes()));
    if (reason) startReview(notice("bad", `${reason} ${nothingSentence("saved")}`));
    return review === confirmed && save(unlessCancelled);
  }

  async function save(unlessCancelled) {
    const sent = changes();
    const writes = sent.map((change) => ({ ...change, lifetime: change.expiry?.read() }));
    const send = (json) => transact(json, message.read(), status, unlessCancelled);
    isSaving = true;
    const { succeeded, revision, current } = await writeKeys(writes, send).catch((error) => {
      if (isAbort(error)) inDoubt = writes;
      throw nameKey(error, sent, user);
    }).finally(() => (isSaving = false));
    wrote(sent[0].key);
    const what = sent.length > 1 ? plural(sent.length, "change") : spell(sent[0].key);
    if (succeeded) return finish(`Saved ${what} as revision ${revision}`);
    const stale = sent.filter((change, index) => rebase(change, current[index]));
    if (!changes().length) return finish("Someone else has already made the same changes.");
    const { length } = stale.filter(isChanged);
    if (stale.length && !length) return save(unlessCancelled); // the other changes were the same
    const keys = sent.length > 1 ? `${length} of these keys` : "this key";
    const isTaken = start === "create" && !writes[0].base;
    const cause = isTaken ? "This key exists already." : `Someone else has changed ${keys}.`;
    startReview(notice("bad", `${cause} ${nothingSentence("saved")} ` +
      "Your changes are kept. Check them, and save again."));
    return false;
  }

  function finish(text) {
    toast(text);
    onSaved?.();
    return true;
  }

  const fields = h(".columns.keys-options", rows()[0]?.expiry?.element, message.element);
  const body = [steps, status, fields];
  dialog({ title, body, confirmLabel: saveLabel, fullscreen: true, action: advance, isUnsaved });
  const form = steps.closest("form");
  const submit = form.querySelector("[type=submit]");
  form.classList.add("keys-saving");
  submit.before(back);
  submitOnCtrlEnter(form);
  if (start === "review") startReview();
  else setReview(null);
  return (change, current) => {
    const isIdle = !isSaving && !inDoubt.length && steps.isConnected;
    if (isIdle && rebase(change, current) && review) startReview();
  };
}

/** Return whether an Entry has this value. Null stands for a missing key in both. */
function holds(entry, bytes) {
  return entry && bytes ? isSame(entry.bytes, bytes) : !entry && !bytes;
}

function isNewer(current, base) {
  return current?.mod_index !== base?.mod_index;
}

/** Base a Change on the current Entry. Return whether that is another version. */
function rebase(change, current) {
  if (!isNewer(current, change.base)) return false;
  // After several conflicts, the user's text still lacks the changes of all of them.
  const seen = hasConflict(change) ? change.seen : change.base;
  [change.seen, change.base] = [seen || current ? seen : undefined, current];
  change.expiry?.rebase(current);
  return true;
}

/** Add the key to an error. The node names a rejected operation by its position. */
function nameKey(error, changes, user) {
  // The node decides, because the permissions may have changed since the dialog was opened.
  const denied = error.status === 403 &&
    changes.find(({ key }) => !user.mayWrite(bytesOf(key)) || !user.mayRead(bytesOf(key)));
  if (denied) return new InputError(`You need read and write permission for ${spell(denied.key)}.`);
  const change = changes[error.problem?.position?.match(/\d+/)];
  return change ? new InputError(`${error.message} (${spell(change.key)})`) : error;
}
