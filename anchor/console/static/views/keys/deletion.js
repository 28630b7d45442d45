// The dialogs that delete a key or a prefix. They delete only what the user has seen, and say
// beforehand what an undo will not restore.

import { checkbox } from "../../components/controls.js";
import { InputError, confirm, dialog } from "../../components/dialog.js";
import { diffView } from "../../components/diff.js";
import { badge, command, notice } from "../../components/display.js";
import { transact } from "../../components/outcome.js";
import { toast } from "../../components/toast.js";
import { messageField } from "../../components/writing.js";
import { ApiError, getJson, isAbort } from "../../lib/api.js";
import { toText } from "../../lib/bytes.js";
import { h, patch } from "../../lib/dom.js";
import { nothingSentence } from "../../lib/effects.js";
import { plural, sentence } from "../../lib/format.js";
import { endpointsFlag, keyFields, shellWord, spell } from "../../lib/keys.js";
import { isRecord } from "../../lib/records.js";
import { isEncrypted } from "../../lib/values.js";
import { MAX_KEYS } from "../history/undo-plan.js";
import { listEntries, readKey } from "./requests.js";

const MAX_PAGES = 8; // of about 1 MiB each; an undo reads more
const KINDS = {
  lock: ["bad", "Its client loses the lock, or its place in the queue. A command that runs under " +
    "the lock is terminated, and an undo will not restore the key."],
  "expiring key": ["warn", "An undo will not restore a key with a TTL or session."],
  record: ["warn", "An undo will not restore the record of a schedule, rollout or instance."],
  secret: ["info", "An undo restores the encrypted value."],
};

/** Ask, and then delete a key if it is still this entry. */
export function confirmDeletion(key, entry, { wrote }) {
  const [message, status] = [messageField(), h(".outcome")];
  const [effects, conflict] = [h(".stack", consequences([{ ...entry, key }])), h(".stack.outcome")];
  let base = entry;
  const action = async (unlessCancelled) => {
    const unchanged = { ...keyFields("key", key), mod_index: base.mod_index };
    const json = { if: [unchanged], then: [keyFields("delete", key)] };
    const { succeeded } = await transact(json, message.read(), status, unlessCancelled);
    wrote(key);
    const current = !succeeded && await unlessCancelled(readKey(key));
    if (!current) {
      toast(succeeded ? `Deleted ${spell(key)}` : "The key was already gone.");
      return true;
    }
    const explanation = `This key was changed at revision ${current.mod_revision}, after you ` +
      `saw it. ${nothingSentence("deleted")}`;
    const diff = diffView(entry.bytes, current.bytes, ["You saw", "Stored now"]);
    const consent = checkbox("Delete the new version", { required: true });
    conflict.replaceChildren(notice("bad", explanation), diff, consent);
    patch(effects, consequences([{ ...current, key }]));
    base = current;
    return false;
  };
  const body = [h("p.mono.keys-exact", spell(key)), effects, conflict, message.element, status];
  confirm({ title: "Delete this key?", body, confirmLabel: "Delete", action });
}

/** List the keys of a prefix, ask, and then delete them unless one was written meanwhile. */
export async function confirmPrefixDeletion(prefix, { signal, wrote }) {
  let listing;
  try {
    listing = await listPrefix(prefix, signal);
  } catch (error) {
    if (error instanceof ApiError) toast(sentence(error.message), { tone: "bad" });
    else if (!isAbort(error)) throw error;
    return;
  }
  const { entries, revision, isComplete } = listing;
  if (!isComplete) {
    const text = `The console deletes only what it can restore: up to ${plural(MAX_KEYS, "key")} ` +
      `and about ${MAX_PAGES} MiB. Use this command, which prints the command to undo it:`;
    const line = `anchor.pyz del --prefix ${endpointsFlag()} -- ${shellWord(prefix)}`;
    const body = [h("p", text), command(line)];
    dialog({ title: "This prefix is too large to delete here", body });
    return;
  }
  if (!entries.length) {
    toast("This prefix has no keys.");
    return;
  }
  const [message, status] = [messageField(), h(".outcome")];
  const action = async (unlessCancelled) => {
    const json = {
      if: [{ ...keyFields("key", prefix), prefix: true, mod_revision: { "<": revision + 1 } }],
      then: [{ ...keyFields("delete", prefix), prefix: true }],
    };
    const { succeeded, results } = await transact(json, message.read(), status, unlessCancelled);
    wrote(prefix);
    if (!succeeded) {
      throw new InputError("A key in this prefix was written after this list was made. " +
        `${nothingSentence("deleted")} Cancel, and start again to see the current keys.`);
    }
    toast(`Deleted ${plural(results[0].deleted, "key")}`);
  };
  const list = h("ul.keys-exact.deleted-keys", { tabindex: 0 }, entries.map(keyItem));
  const body = [list, consequences(entries), message.element, status];
  const keys = plural(entries.length, "key");
  confirm({ title: `Delete ${keys} in ${spell(prefix)}?`, body, confirmLabel: "Delete", action });
}

/** The `revision` is read first, so that a write between two pages is later than it. */
async function listPrefix(prefix, signal) {
  const { revision } = await getJson("/revision", { signal });
  const entries = [];
  let after = "";
  for (let pages = 0; after !== null && pages < MAX_PAGES && entries.length < MAX_KEYS; pages++) {
    const page = await listEntries({ prefix, after, limit: MAX_KEYS - entries.length }, signal);
    entries.push(...page.entries);
    after = page.next;
  }
  return { entries, revision, isComplete: after === null };
}

/** Return a name in KINDS, or null for an ordinary key. A lock's key is named after its session. */
function kindOf({ key, bytes, ends }) {
  const lastPart = key.slice(key.lastIndexOf("/") + 1);
  if (ends) return lastPart.padStart(16, "0") === ends.session ? "lock" : "expiring key";
  if (isRecord(key, { value: toText(bytes) })) return "record";
  return isEncrypted(bytes) ? "secret" : null;
}

function keyItem(entry) {
  const kind = kindOf(entry);
  return h("li", h("span.mono", spell(entry.key)), kind && badge(kind, KINDS[kind][0]));
}

function consequences(entries) {
  const kinds = entries.map(kindOf);
  const notices = Object.entries(KINDS).map(([kind, [tone, text]]) => {
    const count = kinds.filter((each) => each === kind).length;
    return count > 0 && notice(tone, h("strong", `${plural(count, kind)}. `), text);
  });
  const restorable = kinds.filter((kind) => kind === null || kind === "secret").length;
  const what = restorable === kinds.length ? "undo this" : `restore ${plural(restorable, "key")}`;
  const promise = `You can ${what} in the History view, until the history is compacted.`;
  return [notices, restorable > 0 && h("p", promise)];
}
