// The Locks view: who holds and awaits each lock, how jobs are doing, and when sessions expire.

import { segmented } from "../../components/controls.js";
import { patch } from "../../lib/dom.js";
import { showJobs } from "./jobs.js";
import { showLocks } from "./locks.js";
import { showSessions } from "./sessions.js";

const TITLES = { locks: "Locks", jobs: "Jobs", sessions: "Sessions" };
const SECTIONS = { locks: showLocks, jobs: showJobs, sessions: showSessions };

/** Show the section that the URL names in `root`. */
export function mount(root, context) {
  let shown = null;
  const select = (name) => {
    context.setParams({ tab: name === "locks" ? "" : name, after: "", session: "", lock: "" });
    show();
  };
  function show() {
    const tab = context.params.get("tab");
    const name = Object.hasOwn(SECTIONS, tab) ? tab : "locks";
    patch(context.actions, segmented("Section", TITLES, name, select));
    if (shown?.name === name) {
      shown.update();
      return;
    }
    shown?.controller.abort();
    root.replaceChildren();
    const controller = new AbortController();
    const signal = AbortSignal.any([context.signal, controller.signal]);
    shown = { name, controller, update: SECTIONS[name](root, context, signal) };
  }
  context.onParams(show);
  show();
}
