// Modal dialogs. The browser traps the focus, and restores it afterwards.

import { ApiError, isAbort } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { button } from "./controls.js";
import { notice } from "./display.js";

const DISCARD = { title: "Discard your changes?", body: "They have not been saved." };
const dialogs = new Map(); // `owner`, `discard` and `mustStay` of each element that is not closed
let userName; // null for an anonymous user, and undefined on the login page

// A browser closes a dialog on a second Escape even if "cancel" is prevented. The focus may be on
// the body, so the dialog's own element would not receive the key.
addEventListener("keydown", (event) => {
  const element = event.key === "Escape" && !event.isComposing && topDialog();
  if (!element) return;
  event.preventDefault();
  if (!event.repeat) dialogs.get(element).discard();
});

/** An error in the user's input. A dialog shows its message. */
export class InputError extends Error {}

/**
 * Show a dialog or a form, and resolve to whether the user confirmed it.
 *
 * @param {object} options
 * @param {string} options.title
 * @param {*} options.body Text, nodes or form fields.
 * @param {string} [options.confirmLabel] Without it, the dialog has only a Close button.
 * @param {boolean} [options.danger] Makes the button red, and starts with the focus on Cancel.
 * @param {boolean} [options.wide]
 * @param {boolean} [options.fullscreen]
 * @param {function(function): Promise} [options.action] Runs on confirmation. The dialog stays open
 *     if it returns false, or if it throws an ApiError or an InputError, which the dialog then
 *     shows. A write cannot be taken back, so the dialog cannot be closed while the action runs,
 *     except during `await unlessCancelled(promise)`. That function is the action's argument. Use
 *     it for what precedes the write: Cancel then ends the action with an AbortError.
 * @param {function(): boolean} [options.isUnsaved] Whether the dialog has something that exists
 *     nowhere else. It then outlasts the Back button and a new login of the same user, and Cancel,
 *     Escape and the browser ask first. By default, that is so once text was typed.
 * @param {{title: string, body: string}} [options.question] What Cancel and Escape then ask.
 */
export function dialog(options) {
  const { title, body, confirmLabel, danger, wide, fullscreen, action, isUnsaved } = options;
  // A double click calls this twice if the dialog opens only after a request.
  if (topDialog()?.ariaLabel === title) return Promise.resolve(false);
  const failure = h(".dialog-failure");
  const onclick = confirmLabel ? discard : () => element.close();
  const cancel = button(confirmLabel ? "Cancel" : "Close", { autofocus: Boolean(danger), onclick });
  const submit = confirmLabel &&
    button(confirmLabel, { type: "submit", kind: danger ? "danger" : "primary" });
  const isLocked = () => cancel.ariaDisabled === "true";
  const isAtRisk = () => isUnsaved?.() ?? (Boolean(confirmLabel) && hasTyped);
  let abortAction = null;
  let hasTyped = false;
  let isConfirmed = false;

  async function discard() {
    if (isLocked()) return;
    abortAction?.();
    const { question = DISCARD } = options;
    if (!isAtRisk() || await confirm({ ...question, confirmLabel: "Discard" })) element.close();
  }

  async function unlessCancelled(promise) {
    cancel.ariaDisabled = null;
    const result = await new Promise((resolve, reject) => {
      abortAction = () => reject(AbortSignal.abort().reason);
      promise.then(resolve, reject);
    });
    if (!element.open) throw AbortSignal.abort().reason;
    cancel.ariaDisabled = "true";
    return result;
  }

  async function onsubmit(event) {
    event.preventDefault();
    if (!submit || submit.ariaBusy) return;
    submit.ariaBusy = cancel.ariaDisabled = "true";
    patch(failure);
    try {
      isConfirmed = (await action?.(unlessCancelled)) !== false;
      if (isConfirmed) element.close();
    } catch (error) {
      if (isAbort(error)) return;
      if (!(error instanceof ApiError || error instanceof InputError)) throw error;
      patch(failure, notice("bad", sentence(error.message)));
    } finally {
      submit.ariaBusy = cancel.ariaDisabled = null;
    }
  }

  const oninput = ({ target }) => (hasTyped ||= ["text", "textarea"].includes(target.type));
  const oncancel = (event) => {
    if (event.target !== element) return; // a file picker was cancelled
    event.preventDefault();
    discard();
  };
  const content = h(".dialog-body", typeof body === "string" ? h("p", body) : body);
  const size = [wide && "wide", fullscreen && "fullscreen"];
  const element = h(
    "dialog.dialog",
    { class: size, "aria-label": title, oncancel, oninput },
    h("form", { onsubmit }, h("h2", title), content, failure, h("footer", cancel, submit)),
  );
  element.addEventListener("click", ignoreSecondClick, { capture: true });
  document.body.append(element);
  element.showModal();
  const onUnload = (event) => isAtRisk() && event.preventDefault();
  addEventListener("beforeunload", onUnload);
  dialogs.set(element, { owner: userName, discard, mustStay: () => isLocked() || isAtRisk() });
  return new Promise((resolve) => {
    element.addEventListener("close", () => {
      removeEventListener("beforeunload", onUnload);
      dialogs.delete(element);
      element.remove();
      resolve(isConfirmed);
    });
  });
}

function topDialog() {
  return [...dialogs.keys()].findLast((element) => element.open && element.isConnected);
}

/** The first click of a double click may have put another button under the pointer. */
function ignoreSecondClick(event) {
  if (event.detail < 2 || !event.target.closest("button")) return;
  event.preventDefault();
  event.stopPropagation();
}

/** Ask before a destructive action. The options are those of `dialog`. */
export function confirm(options) {
  return dialog({ danger: true, ...options });
}

/**
 * Close the dialogs because their view is gone, unless they are unsaved or are writing.
 * Those below such a dialog stay too, because they receive its result.
 */
export function closeDialogs() {
  for (const [element, { mustStay }] of [...dialogs].reverse()) {
    if (element.open && mustStay()) return;
    element.close();
  }
}

/**
 * Show only the unsaved dialogs of this user, who may be null. The others wait outside the
 * document until their owner logs in again, and are discarded if another user does.
 */
export function showDialogsOf(user) {
  userName = user?.name;
  closeDialogs();
  for (const [element, { owner }] of dialogs) {
    if (owner !== userName) {
      element.remove();
      if (userName) element.close();
    } else if (element.open && !element.isConnected) {
      element.open = false; // Its removal has left it open, but no longer modal.
      element.querySelector(".dialog-failure").replaceChildren(); // it was for the ended login
      document.body.append(element);
      element.showModal();
    }
  }
}
