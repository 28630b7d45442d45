// The Locks and sessions view: who holds and awaits each lock, and how long each session has left.

import { segmented } from "../../components/controls.js";
import { patch } from "../../lib/dom.js";
import { showLocks } from "./locks.js";
import { showSessions } from "./sessions.js";

const TITLES = { locks: "Locks", sessions: "Sessions" };

/** Show the section that the URL names in `root`. */
export function mount(root, context) {
  let shown = null;
  const select = (name) => {
    context.setParams({ tab: name === "locks" ? "" : name, after: "", session: "", lock: "" });
    show();
  };
  function show() {
    const name = context.params.get("tab") === "sessions" ? "sessions" : "locks";
    patch(context.actions, segmented("Section", TITLES, name, select));
    if (shown?.name === name) {
      shown.update();
      return;
    }
    shown?.controller.abort();
    root.replaceChildren();
    const controller = new AbortController();
    const signal = AbortSignal.any([context.signal, controller.signal]);
    const showSection = name === "sessions" ? showSessions : showLocks;
    shown = { name, controller, update: showSection(root, context, signal) };
  }
  context.onParams(show);
  show();
}
