// The selected key: its metadata, its value, and what the user can do with it.

import { button } from "../../components/controls.js";
import { notice, timestamp } from "../../components/display.js";
import { emptyState, errorState, loadingState } from "../../components/states.js";
import { reloader } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { formatBytes, formatCount, sentence } from "../../lib/format.js";
import { bytesOf, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { poll } from "../../lib/schedule.js";
import { confirmDeletion } from "./deletion.js";
import { openEditor } from "./editor.js";
import { describeEnds, isCountdownUncertain, timeLeft } from "./expiry.js";
import { heading, viewLink } from "./heading.js";
import { readChange, readKey } from "./requests.js";
import { valueView } from "./value.js";

/** Show a key in `container`. Return `changed(keys)` and `reload()`, which keep it up to date. */
export function showKey(container, key, context) {
  const { user, signal, select } = context;
  const [top, value] = [h("div"), valueView(key, signal)];
  const mayWrite = user.mayWrite(bytesOf(key)) && user.mayRead(bytesOf(key));
  let entry; // null if the key does not exist
  let change = null;
  let failure = null;
  let notifyEditor = null;

  async function load() {
    const loaded = await readKey(key, signal);
    if (loaded && loaded.mod_index !== entry?.mod_index) {
      change = await readChange(key, loaded.mod_revision, signal);
      value.show(loaded.bytes);
    }
    [entry, failure] = [loaded, null];
    notifyEditor?.(entry);
    draw();
  }

  function onError(error) {
    failure = error;
    if (error.status >= 400 && error.status < 500) entry = undefined;
    draw();
  }

  function draw() {
    const edit = () => (notifyEditor = openEditor({ key, entry, isNew: !entry }, context));
    const remove = () => confirmDeletion(key, entry, context);
    const controls = [
      user.mayRead(bytesOf(key)) && viewLink("History", "history", { key: spell(key) }),
      mayWrite && entry && button("Edit", { key: "edit", icon: "edit", onclick: edit }),
      mayWrite && entry && button("Delete", { key: "delete", icon: "trash", onclick: remove }),
    ];
    let body = failure ? errorState(failure, loader.now) : loadingState();
    if (entry) body = metadata(entry, change);
    if (entry === null) {
      const text = "It may have been deleted or have expired. Its history shows what happened.";
      body = emptyState({ icon: "key", title: "This key does not exist", text },
        mayWrite && button("Create it", { icon: "plus", onclick: edit }));
    }
    const warning = entry !== undefined && failure?.status > 0 &&
      h(".keys-warning", notice("warn", `Not up to date. ${sentence(failure.message)}`));
    patch(top, heading(key, controls, () => select(null)), body, warning);
    value.element.hidden = !entry;
  }

  container.replaceChildren(top, value.element);
  const loader = reloader(load, { signal, onError });
  draw();
  poll(() => {
    if (!entry?.ends) return;
    if (isCountdownUncertain(entry)) loader.soon();
    draw();
  }, { intervalMs: 1000, signal });
  return { changed: (keys) => (!keys || keys.includes(key)) && loader.soon(), reload: loader.now };
}

function metadata(entry, change) {
  const { ends, mod_revision: revision } = entry;
  const fact = (name, text, detail) =>
    h("div", h("dt", name), h("dd", text), detail && h("dd.small.muted", detail));
  const link = `revision ${revision}`;
  const left = Number.isFinite(entry.expiresAt) ? `In ${timeLeft(entry)}` : "Unless renewed";
  return h("dl.keys-facts",
    fact("Size", formatBytes(entry.bytes.length), `version ${formatCount(entry.version)}`),
    fact("Expires", ends ? left : "Never", ends && `with ${describeEnds(ends)}`),
    fact("Changed", change?.time ? [timestamp(change.time), ` by ${change.author}`] : link,
      change && [h("a", { href: href("history", { revision }) }, link),
        change.message && ` · ${change.message}`]));
}
