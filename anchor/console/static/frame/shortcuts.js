// Keyboard shortcuts that work in every view.

import { dialog } from "../components/dialog.js";
import { facts } from "../components/display.js";
import { h } from "../lib/dom.js";
import { href } from "../lib/links.js";
import { VIEWS } from "./views.js";

const SEQUENCE_MS = 1500;

/** Listen for the shortcuts until the signal is aborted. preventDefault() claims a key. */
export function listenForShortcuts(user, signal) {
  let sequenceStart = -Infinity;
  const onKey = (event) => {
    if (!isShortcut(event)) return;
    const isSequence = event.timeStamp - sequenceStart < SEQUENCE_MS;
    sequenceStart = event.key === "g" ? event.timeStamp : -Infinity;
    const view = isSequence && allowedViews(user).find(({ name }) => name[0] === event.key);
    const search = event.key === "/" && [...document.querySelectorAll("main input[type=search]")]
      .find((each) => each.checkVisibility({ visibilityProperty: true }));
    if (view) location.hash = href(view.name);
    else if (search) search.focus();
    else if (event.key === "?") showShortcuts(user);
    else return;
    event.preventDefault();
  };
  addEventListener("keydown", onKey, { signal });
}

/** Show the list of shortcuts. */
export function showShortcuts(user) {
  const keys = (...names) => h("span.row", names.map((name) => h("kbd", name)));
  const body = facts([
    ...allowedViews(user).map(({ name, title }) => [keys("g", name[0]), `Go to ${title}`]),
    [keys("/"), "Search in this view"],
    [keys("Ctrl", "Enter"), "Save in an editor"],
    [keys("Esc"), "Close a dialog"],
    [keys("?"), "Show this list"],
  ]);
  dialog({ title: "Keyboard shortcuts", body });
}

function allowedViews(user) {
  return VIEWS.filter((view) => view.isAllowed(user));
}

function isShortcut(event) {
  const isModified = event.ctrlKey || event.metaKey || event.altKey;
  const isTyping = event.target.closest?.("input, textarea, select, dialog");
  return !(isModified || isTyping || event.defaultPrevented);
}
