// The dialog that breaks a lock, or removes a waiter from its queue.

import { InputError } from "../../components/dialog.js";
import { toast } from "../../components/toast.js";
import { writeDialog } from "../../components/write-dialog.js";
import { messageField } from "../../components/writing.js";
import { h } from "../../lib/dom.js";
import { nothingWas } from "../../lib/effects.js";
import { spell } from "../../lib/keys.js";
import { isQueued, removeEntry } from "./requests.js";

const BREAK = {
  title: "Break this lock?",
  confirmLabel: "Break lock",
  verb: "holds",
  effect:
    "The next waiter gets the lock at once. The holder may continue its work until it notices, " +
    "so both can run at the same time unless they use fencing tokens.",
  done: "Broke the lock.",
};
const REMOVE = {
  title: "Remove this waiter?",
  confirmLabel: "Remove waiter",
  verb: "waits for",
  effect: "It loses its place in the queue, or the lock if it has just got it.",
  done: "Removed the waiter.",
};

/** Ask for confirmation and delete the entry's key. Resolve to whether that was done. */
export async function askToRemove(lock, entry, client) {
  const { title, confirmLabel, verb, effect, done } = entry.position ? REMOVE : BREAK;
  const message = messageField();
  const body = [
    h("p", h("strong", client), ` ${verb} `, h("code", spell(lock.name)), "."),
    h("p", `${effect} This cannot be undone.`),
    message.element,
  ];
  async function write() {
    if (await removeEntry(entry, message.read())) return;
    throw new InputError(`This client has left the queue, so ${nothingWas("changed")}.`);
  }
  const wasMade = async () => !(await isQueued(entry));
  const isRemoved = await writeDialog({ title, confirmLabel, body, danger: true, write, wasMade });
  if (isRemoved) toast(done);
  return isRemoved;
}
