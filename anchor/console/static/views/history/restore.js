// Restores an older value of one key, through the editor's review.

import { button } from "../../components/controls.js";
import { toast } from "../../components/toast.js";
import { ApiError, isAbort } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { sentence } from "../../lib/format.js";
import { bytesOf, fromJson } from "../../lib/keys.js";
import { openEditor } from "../keys/editor.js";
import { readKey } from "../keys/requests.js";
import { valueOf } from "./undo-plan.js";

/** Return a button for the value on each side of a change, if the user may write its key. */
export function restoreButtons(change, { user, signal, wrote }) {
  const key = fromJson(change.key, change.key_encoding);
  if (!user.mayWrite(bytesOf(key))) return null;

  async function restore(version, side) {
    const message = `Restore the value from ${side.toLowerCase()} revision ${change.revision}`;
    const restored = { bytes: valueOf(version), ends: version.ends, message };
    try {
      const entry = await readKey(key, signal);
      const isOpen = document.querySelector("dialog[open]"); // after a double click
      if (!isOpen) openEditor({ key, entry, restored }, { user, wrote });
    } catch (error) {
      if (error instanceof ApiError) toast(sentence(error.message), { tone: "bad" });
      else if (!isAbort(error)) throw error;
    }
  }

  const control = (version, side) => h("div", version?.value !== undefined &&
    button(`Restore “${side}”…`, { small: true, onclick: () => restore(version, side) }));
  return h(".history-restore", control(change.previous, "Before"), control(change, "After"));
}
