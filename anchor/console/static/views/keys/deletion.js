// The dialogs that delete a key or a prefix. They delete only what the user has seen.

import { checkbox } from "../../components/controls.js";
import { InputError, confirm, dialog } from "../../components/dialog.js";
import { diffView } from "../../components/diff.js";
import { command, notice } from "../../components/display.js";
import { toast } from "../../components/toast.js";
import { explainFailure, messageField } from "../../components/writing.js";
import { ApiError, isAbort } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { nothingSentence } from "../../lib/effects.js";
import { formatCount, plural, sentence } from "../../lib/format.js";
import { endpointsFlag, shellWord, spell } from "../../lib/keys.js";
import { describeEnds } from "./expiry.js";
import { deleteKey, deletePrefix, listKeys } from "./requests.js";

const SHOWN_KEYS = 8;

/** Ask, and then delete a key if it is still this entry. */
export function confirmDeletion(key, entry, { wrote }) {
  const [message, conflict] = [messageField(), h(".stack", { hidden: true })];
  let base = entry;
  const action = async () => {
    const { succeeded, current } = await deleteKey(key, base, message.read()).catch(rethrow);
    wrote(key);
    if (!current) {
      toast(succeeded ? `Deleted ${spell(key)}` : "The key was already gone.");
      return true;
    }
    const explanation = `This key was changed at revision ${current.mod_revision}, after you ` +
      `saw it. ${nothingSentence("deleted")}`;
    const diff = diffView(base.bytes, current.bytes, ["You saw", "Stored now"]);
    const consent = checkbox("Delete the new version", { required: true });
    conflict.replaceChildren(notice("bad", explanation), diff, consent);
    [base, conflict.hidden] = [current, false];
    return false;
  };
  const consequence = entry.ends
    ? `It expires with ${describeEnds(entry.ends)}, so an undo will not restore it.`
    : "You can undo this in the History view, until the history is compacted.";
  const body = [h("p.mono.keys-exact", spell(key)), h("p", consequence), conflict, message.element];
  confirm({ title: "Delete this key?", body, confirmLabel: "Delete", action });
}

/** List the keys of a prefix, ask, and then delete them unless one was written meanwhile. */
export async function confirmPrefixDeletion(prefix, { signal, wrote }) {
  let page;
  try {
    page = await listKeys({ prefix }, signal);
  } catch (error) {
    if (error instanceof ApiError) toast(sentence(error.message), { tone: "bad" });
    else if (!isAbort(error)) throw error;
    return;
  }
  const { items, next } = page;
  if (next !== null) {
    const text = `It has more than ${plural(items.length, "key")}. Use the command line:`;
    const line = `anchor.pyz del --prefix ${endpointsFlag()} -- ${shellWord(prefix)}`;
    const body = [h("p", text), command(line)];
    dialog({ title: "This prefix is too large to delete here", body });
    return;
  }
  if (!items.length) {
    toast("This prefix has no keys.");
    return;
  }
  const message = messageField();
  const revision = Math.max(...items.map((item) => item.revision));
  const action = async () => {
    const { succeeded, results } = await deletePrefix(prefix, revision, message.read())
      .catch(rethrow);
    wrote(prefix);
    if (!succeeded) {
      throw new InputError("A key in this prefix was written after this list was made. " +
        `${nothingSentence("deleted")} Cancel, and start again to see the current keys.`);
    }
    toast(`Deleted ${plural(results[0].deleted, "key")}`);
  };
  const hidden = items.length - SHOWN_KEYS;
  const body = [
    h("ul.mono.keys-exact", items.slice(0, SHOWN_KEYS).map(({ name }) => h("li", spell(name))),
      hidden > 0 && h("li.muted", `and ${formatCount(hidden)} more`)),
    h("p", "An undo restores the keys that have no TTL or session."),
    message.element,
  ];
  const keys = plural(items.length, "key");
  confirm({ title: `Delete ${keys} in ${spell(prefix)}?`, body, confirmLabel: "Delete", action });
}

function rethrow(error) {
  throw explainFailure(error);
}
