// The Keys view: a tree with a search, beside the selected key or prefix.
//
// Its parameters are `key` or `prefix`, `compare` for a second prefix, and `search` with
// `match=prefix` or without.

import { button, searchInput, segmented } from "../../components/controls.js";
import { emptyState } from "../../components/states.js";
import { followChanges } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { parseSpelling, spell } from "../../lib/keys.js";
import { slot } from "../../lib/slot.js";
import { showKeys } from "./browser.js";
import { openEditor } from "./editor.js";
import { showKey } from "./key-pane.js";
import { showPrefix } from "./prefix-pane.js";
import { SEPARATOR } from "./tree.js";

const TYPING_MS = 200;
const MATCHES = { text: "Contains", prefix: "Prefix" };

/**
 * @typedef {object} KeysContext What the parts of the view get.
 * @property {import("../../lib/user.js").User} user
 * @property {AbortSignal} signal Aborted when the part is replaced.
 * @property {function({name: string, isPrefix: boolean}|null): void} select
 * @property {function(boolean): void} setBrowsing Shows the tree or the prefix, if only one fits.
 * @property {function(string, {reveal: boolean}=): void} wrote Reports this tab's own write.
 */

/** Show the view in `root`. */
export function mount(root, context) {
  const { user, signal } = context;
  const [list, detail] = [h(".keys-list"), h("section.card.keys-detail")];
  const [browser, pane] = [slot(signal), slot(signal)];
  const matches = h(".row");
  let selection = null;
  let isBrowsing = false; // On a phone, opening a folder must not hide the tree.
  let typing;

  const search = searchInput("Search keys", {
    oninput() {
      clearTimeout(typing);
      typing = setTimeout(() => setSearch({}), TYPING_MS);
    },
    onkeydown(event) {
      if (event.key !== "ArrowDown" && event.key !== "Enter") return;
      event.preventDefault();
      setSearch({});
      browser.part.focus();
    },
  });
  const searchField = search.querySelector("input");

  function setSearch(changes) {
    context.setParams({ search: searchField.value, ...changes }, { replace: true });
    if (!signal.aborted) show();
  }

  function select(wanted) {
    const name = wanted && spell(wanted.name);
    const params = wanted?.isPrefix ? { key: "", prefix: name } : { key: name, prefix: "" };
    context.setParams({ ...params, compare: "" });
    setBrowsing(true);
  }

  function setBrowsing(value) {
    isBrowsing = value;
    if (value) context.setParams({ compare: "" });
    show();
  }

  function wrote(key, { reveal = false } = {}) {
    if (signal.aborted) return; // the editor can outlast the view
    if (reveal) select({ name: key, isPrefix: false });
    for (const { part } of [browser, pane]) part.reload();
    if (reveal) browser.part.reveal(selection);
  }

  function show() {
    const { params } = context;
    const name = parseSpelling(params.get("key") ?? params.get("prefix") ?? "");
    const text = parseSpelling(params.get("search") ?? "");
    const match = params.get("match") === "prefix" ? "prefix" : "text";
    const hadFocus = root.contains(document.activeElement) && document.activeElement;
    const shared = { user, select, setBrowsing, wrote };
    selection = name ? { name, isPrefix: !params.has("key") } : null;
    const other = selection?.isPrefix ? parseSpelling(params.get("compare") ?? "") : "";
    const hasDetail = Boolean(selection) && !(selection.isPrefix && isBrowsing);
    root.classList.toggle("has-detail", hasDetail);
    root.classList.toggle("has-prefix", selection?.isPrefix === true);
    root.classList.toggle("has-comparison", Boolean(other));
    const choose = (value) => setSearch({ match: value === "prefix" ? value : "" });
    patch(matches, segmented("Match", MATCHES, match, choose));
    browser.fill(text && `${match}:${text}`, (partSignal) => {
      const part = showKeys(list, { text, match }, { ...shared, signal: partSignal, create });
      part.reveal(selection);
      return part;
    });
    browser.part.setSelection(selection);
    pane.fill(JSON.stringify([selection, other]), (partSignal) => {
      if (!selection) return showNothing(detail);
      const open = selection.isPrefix ? showPrefix : showKey;
      return open(detail, name, { ...shared, other, signal: partSignal });
    });
    // At phone width the two panes replace each other, and the focus follows.
    if (hadFocus && !hadFocus.checkVisibility({ visibilityProperty: true })) {
      const first = [...detail.querySelectorAll("button")].find((each) => each.checkVisibility());
      (hasDetail ? first : browser.part).focus();
    }
  }

  const create = user.permissions.admin || user.permissions.write.length > 0 ? () => {
    const { name = "", isPrefix } = selection ?? {};
    const key = isPrefix ? name : name.slice(0, name.lastIndexOf(SEPARATOR) + 1);
    openEditor({ key, isNew: true, folder: key }, { user, wrote });
  } : null;

  function navigate() {
    searchField.value = context.params.get("search") ?? "";
    setBrowsing(false);
    browser.part.reveal(selection);
  }

  if (create) {
    context.actions.append(button("New key", { kind: "primary", icon: "plus", onclick: create }));
  }
  root.classList.add("fill");
  root.append(h(".keys-panes", h(".card.keys-browser", h(".keys-search", search, matches), list),
    detail));
  context.onParams(navigate);
  navigate();
  followChanges(user, {
    signal,
    onChange: (keys) => [browser, pane].forEach(({ part }) => part.changed(keys)),
  });
}

function showNothing(detail) {
  const text = "Select a key to see its value, its expiry and who changed it last.";
  detail.replaceChildren(emptyState({ icon: "key", title: "No key is selected", text }));
  return { changed() {}, reload() {} };
}
