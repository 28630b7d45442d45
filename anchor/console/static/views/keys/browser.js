// Keeps the visible rows of the tree, or of a search, loaded and up to date.

import { button } from "../../components/controls.js";
import { notice } from "../../components/display.js";
import { emptyState } from "../../components/states.js";
import { reloader } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { sentence } from "../../lib/format.js";
import { fromBytes, spell } from "../../lib/keys.js";
import { poll } from "../../lib/schedule.js";
import { isCountdownUncertain } from "./expiry.js";
import { listKeys } from "./requests.js";
import { foldCase } from "./row.js";
import { TreeList } from "./tree-list.js";
import { SEPARATOR, Tree } from "./tree.js";

const PAGE_KEYS = 500;
const MAX_CHANGED_KEYS = 1000;
const SHOWN_GRANTS = 5;

/** Show the tree in `container`, or the keys that match if the search has a `text`. */
export function showKeys(container, search, { user, signal, select, create }) {
  const { text, match } = search;
  const tree = new Tree(match === "prefix" ? text : "");
  const query = !text ? { delimiter: SEPARATOR } : match === "text" ? { contains: text } : {};
  const [warning, empty] = [h(".keys-warning"), h(".keys-empty")];
  let changed = []; // null if any key may have changed
  let target = null; // the selection that is to be revealed
  let endOf = null; // the folder whose last row is to be revealed

  const list = new TreeList(tree, search, {
    signal,
    select,
    onMove: () => tree.wanted(list.visibleRows()) && loader.now(),
    onEnd(folder) {
      endOf = folder;
      if (folder) loader.now();
    },
  });

  async function load() {
    tree.invalidate(changed);
    changed = [];
    for (let listing = nextListing(); listing; listing = nextListing()) {
      const { folder: { prefix }, after } = listing;
      tree.merge(listing, await listKeys({ ...query, prefix, after, limit: PAGE_KEYS }, signal));
      patch(warning);
      patch(empty, !tree.rows.length && nothingFound(search, user, create));
      list.element.hidden = !tree.rows.length;
      list.draw();
    }
  }

  function nextListing() {
    if (endOf) {
      if (endOf.next !== null) return { folder: endOf, after: endOf.next };
      list.draw(endOf.items.at(-1));
      endOf = null;
    }
    if (target) {
      const { listing, row } = tree.reveal(target.name, target.isPrefix);
      if (listing) return listing;
      target = null;
      list.draw(row);
    }
    return tree.wanted(list.visibleRows());
  }

  function onChange(keys) {
    const relevant = keys?.filter((key) => query.contains
      ? foldCase(key).includes(foldCase(text))
      : key.startsWith(tree.root.prefix));
    if (relevant?.length === 0) return;
    const isBounded = relevant && changed && changed.length < MAX_CHANGED_KEYS;
    changed = isBounded ? changed.concat(relevant) : null;
    loader.soon();
  }

  container.replaceChildren(warning, list.element, empty);
  const onError = (error) => {
    // The frame already reports an unreachable node.
    const message = `Not up to date. ${sentence(error.message)}`;
    patch(warning, error.status > 0 && notice("warn", message));
  };
  const loader = reloader(load, { signal, onError });
  poll(() => {
    const expiring = list.visibleRows().filter((row) => row.ends);
    onChange(expiring.filter(isCountdownUncertain).map((row) => row.name));
    if (expiring.length) list.draw();
  }, { intervalMs: 1000, signal });

  return {
    changed: onChange,
    reload() {
      changed = null;
      loader.now();
    },
    reveal(selection) {
      target = text ? null : selection;
      loader.now();
    },
    setSelection: (selection) => list.setSelection(selection),
    focus: () => list.element.focus(),
  };
}

function nothingFound({ text, match }, user, create) {
  if (text) {
    const relation = match === "prefix" ? "starts with" : "contains";
    const explanation = `No key that you may read ${relation} “${spell(text)}”.`;
    return emptyState({ icon: "search", title: "No matching keys", text: explanation });
  }
  const grants = user.readable
    .map(({ bytes, isPrefix }) => spell(fromBytes(bytes)) + (isPrefix ? "*" : ""));
  const more = grants.length > SHOWN_GRANTS ? " and more" : "";
  const explanation = user.mayReadPrefix("")
    ? "Keys appear here as soon as a client writes them."
    : `You may read ${grants.slice(0, SHOWN_GRANTS).join(", ")}${more}.`;
  const action = create && button("Create a key", { icon: "plus", onclick: create });
  return emptyState({ icon: "key", title: "No keys yet", text: explanation }, action);
}
