// What a region shows while it loads, when it is empty, and when its request fails.

import { h, patch } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { poll } from "../lib/schedule.js";
import { button } from "./controls.js";
import { notice } from "./display.js";
import { icon } from "./icon.js";

/** Return a placeholder that says why there is nothing, followed by what the user can do. */
export function emptyState({ icon: name = "info", title, text }, ...children) {
  return h(".state", h(".state-icon", icon(name)), h("h3", title), text && h("p", text), children);
}

/** Return a placeholder for an ApiError, with a button if there is a `retry` function. */
export function errorState(error, retry) {
  const text = sentence(error.message);
  if (error.status === 403) return emptyState({ icon: "lock", title: "Permission needed", text });
  const action = retry && button("Try again", { icon: "refresh", onclick: () => retry() });
  return emptyState({ icon: "alert", title: "This could not be loaded", text }, action);
}

/** Return a placeholder that appears only if loading takes a noticeable time. */
export function loadingState(text = "Loading…") {
  return h(".state.loading", { role: "status" }, h(".spinner"), h("p", text));
}

/**
 * Keep `container` filled with `render(await load(signal))`, reloading every `intervalMs`.
 *
 * It shows the loading and error states. After a temporary failure the last data stays, marked as
 * out of date, unless `subject()`, such as the chosen prefix, has changed since it was loaded.
 * `refresh()` loads again at once, and `redraw()` renders the last data again.
 */
export function live(container, { load, render, subject, intervalMs = Infinity, signal }) {
  let data, loadedSubject;
  let failure = null;
  const redraw = () => {
    if (data === undefined) {
      patch(container, failure ? errorState(failure, refresh) : loadingState());
      return;
    }
    // The frame already reports an unreachable node.
    const warning = failure?.status > 0 && `Not up to date. ${sentence(failure.message)}`;
    container.classList.toggle("stale", failure !== null);
    patch(container, warning && h(".live-warning", { key: "warning" }, notice("warn", warning)),
      render(data));
  };
  const task = async (roundSignal) => {
    const loaded = await load(roundSignal);
    roundSignal.throwIfAborted();
    [data, loadedSubject, failure] = [loaded, subject?.(), null];
    redraw();
  };
  const onError = (error) => {
    failure = error;
    const isRejected = error.status >= 400 && error.status < 500;
    if (isRejected || subject?.() !== loadedSubject) data = undefined;
    if (data === undefined) container.classList.remove("stale");
    redraw();
  };
  const { refresh } = poll(task, { intervalMs, signal, onError });
  redraw();
  return { refresh, redraw };
}
