// A dialog that sends one write, and finds out its outcome if the response is lost.
// The routes for users take no Idempotency-Key, so it reads the result instead of repeating.

import { InputError, dialog } from "../../components/dialog.js";
import { notice } from "../../components/display.js";
import { h, patch } from "../../lib/dom.js";
import { IN_DOUBT } from "../../lib/effects.js";
import { sentence } from "../../lib/format.js";
import { sleep } from "../../lib/schedule.js";

const RETRY_MS = 1000;

/**
 * Resolve to whether the change was made. Further options are those of `dialog`.
 *
 * @param {object} options
 * @param {function(function): Promise} [options.prepare] Precedes the write, like an `action`.
 * @param {function(): Promise} options.write
 * @param {function(): Promise<boolean>} options.wasMade Reads whether the change is stored.
 */
export function writeDialog({ body, prepare, write, wasMade, ...options }) {
  const doubt = h("div", { hidden: true });
  let isEdited = false;

  async function findOut(unlessCancelled) {
    try {
      return await unlessCancelled(wasMade());
    } catch (error) {
      if (!error.isTransient) throw error;
      await unlessCancelled(sleep(RETRY_MS));
      return findOut(unlessCancelled);
    }
  }

  async function action(unlessCancelled) {
    if ((await prepare?.(unlessCancelled)) === false) return false;
    try {
      await write();
    } catch (error) {
      if (error.effect !== "unknown") throw error;
      const reason = sentence(error.problem.reason ?? error.message);
      patch(doubt, notice("warn", `${reason} ${IN_DOUBT}. Checking…`));
      doubt.hidden = false;
      const isMade = await findOut(unlessCancelled);
      doubt.hidden = true;
      if (!isMade) throw new InputError(`${reason} The change is not stored; try again`);
    }
    return true;
  }

  const content = h(".stack", { oninput: () => (isEdited = true) }, body, doubt);
  return dialog({ ...options, body: content, action, isUnsaved: () => isEdited && doubt.hidden });
}
