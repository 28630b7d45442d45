// The dialog that breaks a lock, or removes a waiter from its queue.

import { confirm, InputError } from "../../components/dialog.js";
import { transact } from "../../components/outcome.js";
import { toast } from "../../components/toast.js";
import { messageField } from "../../components/writing.js";
import { h } from "../../lib/dom.js";
import { nothingWas } from "../../lib/effects.js";
import { keyFields, spell } from "../../lib/keys.js";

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
  effect:
    "It loses its place in the queue, or the lock if it has just got it. If it is one of " +
    "anchor's own clients, it joins again at the back at once, so stop its process to keep it out.",
  done: "Removed the waiter.",
};

/** Ask for confirmation and delete the entry's key. Resolve to whether that was done. */
export function askToRemove(lock, entry, client) {
  const { title, confirmLabel, verb, effect, done } = entry.position ? REMOVE : BREAK;
  const [message, status] = [messageField(), h("div")];
  const body = [
    h("p", h("strong", client), ` ${verb} `, h("code", spell(lock.name)), "."),
    h("p", `${effect} This cannot be undone.`),
    message.element,
    status,
  ];
  const json = {
    if: [{ ...keyFields("key", entry.key), create_revision: entry.token }],
    then: [keyFields("delete", entry.key)],
  };
  async function action(unlessCancelled) {
    const { succeeded } = await transact(json, message.read(), status, unlessCancelled);
    if (!succeeded) {
      throw new InputError(`This client has left the queue, so ${nothingWas("changed")}.`);
    }
    toast(done);
  }
  return confirm({ title, confirmLabel, body, action, isUnsaved: () => message.read() !== "" });
}
