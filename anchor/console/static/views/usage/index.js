// The Usage view: what takes the space, what causes the load, and which requests were slow.

import { segmented } from "../../components/controls.js";
import { patch } from "../../lib/dom.js";
import { showLoad } from "./load.js";
import { showSlow } from "./slow.js";
import { showSpace } from "./space.js";

const TITLES = { space: "Space", load: "Load", slow: "Slow requests" };

// Each fills an element until the context's signal is aborted. It may return a function, which is
// called when the parameters of the URL change.
const SECTIONS = { space: showSpace, load: showLoad, slow: showSlow };

/** Show the section that the URL names in `root`. */
export function mount(root, context) {
  let shown = null;
  const select = (name) => {
    context.setParams({ tab: name === "space" ? "" : name });
    show();
  };
  function show() {
    const wanted = context.params.get("tab");
    const name = Object.hasOwn(SECTIONS, wanted) ? wanted : "space";
    patch(context.actions, segmented("Section", TITLES, name, select));
    if (shown?.name === name) {
      shown.update?.();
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
