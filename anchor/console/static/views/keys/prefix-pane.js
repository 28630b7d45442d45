// The selected prefix: its size, its latest changes, and what the user can do with it.

import { button } from "../../components/controls.js";
import { stat, timestamp } from "../../components/display.js";
import { errorState, loadingState } from "../../components/states.js";
import { table } from "../../components/table.js";
import { reloader } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { formatBytes, formatCount } from "../../lib/format.js";
import { bytesOf, fromJson, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { confirmPrefixDeletion } from "./deletion.js";
import { heading, viewLink } from "./heading.js";
import { listKeys, recentChanges } from "./requests.js";

const SHOWN_CHANGES = 12;
const MAX_PAGES = 50; // of 1,000 keys

/** Show a prefix in `container`. Return `changed(keys)` and `reload()` to keep it up to date. */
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
    const totals = await countKeys(prefix, signal);
    const changes = await recentChanges(prefix, SHOWN_CHANGES, signal);
    patch(body, figures(totals, mayRead), changes.length > 0 && changeTable(changes, prefix));
  }

  container.replaceChildren(heading(prefix, controls), body);
  const onError = (error) => patch(body, errorState(error, loader.now));
  const loader = reloader(load, { signal, onError });
  return {
    changed: (keys) => (!keys || keys.some((key) => key.startsWith(prefix))) && loader.soon(),
    reload: loader.now,
  };
}

/** A count that `isPartial` ends after MAX_PAGES, because the Usage view counts a huge prefix. */
async function countKeys(prefix, signal) {
  const totals = { keys: 0, bytes: 0, expiring: 0 };
  let after = "";
  for (let pages = 0; after !== null && pages < MAX_PAGES; pages++) {
    const { items, next } = await listKeys({ prefix, after }, signal);
    totals.keys += items.length;
    totals.bytes += items.reduce((sum, item) => sum + item.size, 0);
    totals.expiring += items.filter((item) => item.ends).length;
    after = next;
  }
  return { ...totals, isPartial: after !== null };
}

function figures({ keys, bytes, expiring, isPartial }, mayRead) {
  const more = isPartial ? "+" : "";
  return h(".stats",
    stat(mayRead ? "Keys" : "Readable keys", formatCount(keys) + more),
    stat("Size of the values", formatBytes(bytes) + more),
    stat("Expiring keys", formatCount(expiring) + more));
}

function changeTable(changes, prefix) {
  const link = ({ revision, key, key_encoding }) => {
    const name = fromJson(key, key_encoding);
    const url = href("history", { prefix: spell(prefix), revision });
    return h("a.mono", { href: url }, spell(name.slice(prefix.length) || name));
  };
  const columns = [
    { label: "Time", cell: (change) => timestamp(change.time) },
    { label: "Author", cell: (change) => change.author },
    { label: "Change", cell: (change) => change.type },
    { label: "Key", cell: link, grow: true },
  ];
  const key = (change) => `${change.revision}:${change.key}`;
  const label = "Latest changes";
  return [h("h3", label), table({ label, columns, rows: changes, key })];
}
