// The selected prefix: how many keys it has, and what the user can do with it.

import { button } from "../../components/controls.js";
import { emptyState, errorState, loadingState } from "../../components/states.js";
import { reloader } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { formatBytes, plural } from "../../lib/format.js";
import { bytesOf, spell } from "../../lib/keys.js";
import { confirmPrefixDeletion } from "./deletion.js";
import { heading, viewLink } from "./heading.js";
import { listKeys } from "./requests.js";

/** Show a prefix in `container`. Return `changed(keys)` and `reload()`, which keep it up to date. */
export function showPrefix(container, prefix, context) {
  const { user, signal } = context;
  const mayRead = user.mayReadPrefix(bytesOf(prefix));
  const remove = () => confirmPrefixDeletion(prefix, context);
  const controls = [
    viewLink("History", "history", { prefix: spell(prefix) }),
    viewLink("Usage", "usage", { prefix: spell(prefix) }),
    mayRead && user.mayWritePrefix(bytesOf(prefix)) &&
      button("Delete all", { icon: "trash", onclick: remove }),
  ];
  const body = h(".keys-summary", loadingState());

  async function load() {
    const { items, next } = await listKeys({ prefix }, signal);
    const size = formatBytes(items.reduce((sum, item) => sum + item.size, 0));
    const keys = plural(items.length, mayRead ? "key" : "readable key");
    const summary = next === null
      ? { title: keys, text: items.length > 0 && `The values take ${size}.` }
      : { title: `More than ${keys}`, text: "The Usage view counts all of them." };
    patch(body, emptyState({ icon: "folder", ...summary }));
  }

  container.replaceChildren(heading(prefix, controls), body);
  const onError = (error) => patch(body, errorState(error, loader.now));
  const loader = reloader(load, { signal, onError });
  return {
    changed: (keys) => (!keys || keys.some((key) => key.startsWith(prefix))) && loader.soon(),
    reload: loader.now,
  };
}
