// Shows the view that the URL names. A view's module exports `mount(root, context)`.

import { button } from "../components/controls.js";
import { closeDialogs } from "../components/dialog.js";
import { emptyState } from "../components/states.js";
import { getJson } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { currentRoute, href } from "../lib/links.js";
import { poll } from "../lib/schedule.js";
import { VIEWS, loadView, preloadViews } from "./views.js";

/**
 * @typedef {object} ViewContext
 * @property {import("../lib/user.js").User} user The view is mounted again if it changes.
 * @property {AbortSignal} signal Aborted when the view is left. Pass it to every request.
 * @property {HTMLElement} actions The place for the view's controls, beside its heading.
 * @property {URLSearchParams} params The current parameters of the URL.
 * @property {function(object, {replace: boolean}=): void} setParams Merges parameters into the
 *     URL, and removes empty ones. It does not call the `onParams` listener.
 * @property {function(function(URLSearchParams): void): void} onParams Sets the listener for links
 *     and the Back button. Without one, the view is mounted again when they change its parameters.
 */

/** Fills the page's main element for one user, until `signal` is aborted. */
export class Router {
  #main;
  #user;
  #signal;
  #onNavigate;
  #mounted = null;

  constructor(main, user, signal, onNavigate) {
    [this.#main, this.#user, this.#signal, this.#onNavigate] = [main, user, signal, onNavigate];
    addEventListener("hashchange", () => this.#navigate(), { signal });
    this.#navigate();
  }

  #navigate() {
    if (!currentRoute().name) {
      history.replaceState(null, "", href(VIEWS.find((view) => view.isAllowed(this.#user)).name));
    }
    const { name, params } = currentRoute();
    const previous = this.#mounted;
    closeDialogs();
    if (previous?.name === name && previous.listener) {
      previous.listener(params);
      return;
    }
    previous?.controller.abort();
    this.#mounted = { name, controller: new AbortController(), listener: null };
    this.#mount(this.#mounted, Boolean(previous));
    this.#onNavigate();
    if (previous && previous.name !== name) {
      scrollTo(0, 0);
      this.#main.querySelector("h1").focus({ preventScroll: true });
    }
  }

  async #mount(mounted, wasPreloaded) {
    const view = VIEWS.find(({ name }) => name === mounted.name);
    const title = view?.heading ?? view?.title ?? "Not found";
    const actions = h(".row.view-actions");
    const root = h(".view.stack", { class: view && `view-${view.name}` });
    document.title = `${title} · anchor`;
    this.#main.replaceChildren(h("header.view-header", h("h1", { tabindex: -1 }, title), actions));
    this.#main.append(root);
    if (!view?.isAllowed(this.#user)) {
      root.append(view ? forbidden() : emptyState({ title: "There is no such page" }));
      return;
    }
    const signal = AbortSignal.any([this.#signal, mounted.controller.signal]);
    try {
      const { mount } = await loadView(view.name);
      if (!signal.aborted) mount(root, this.#context(mounted, signal, actions));
    } catch (error) {
      root.replaceChildren(notLoaded());
      reportError(error);
      reloadAfterOutage(signal, wasPreloaded);
    }
    preloadViews();
  }

  #context(mounted, signal, actions) {
    return {
      user: this.#user,
      signal,
      actions,
      get params() {
        return currentRoute().params;
      },
      setParams(changes, { replace = false } = {}) {
        const { name, params } = currentRoute();
        const url = href(name, { ...Object.fromEntries(params), ...changes });
        if (signal.aborted || name !== mounted.name || url === location.hash) return;
        history[replace ? "replaceState" : "pushState"](null, "", url);
      },
      onParams(listener) {
        mounted.listener = listener;
      },
    };
  }
}

function forbidden() {
  const text = "Your token does not allow this view. An administrator can grant the permission.";
  return emptyState({ icon: "lock", title: "Permission needed", text });
}

/**
 * A browser does not fetch a module again that has failed, until the page is reloaded. The outage
 * may be over if the view `wasPreloaded`. The first view of a page never was, so this cannot loop.
 */
function reloadAfterOutage(signal, wasPreloaded) {
  let wasDown = wasPreloaded;
  const check = () => getJson("/whoami", { signal }).then(() => wasDown && location.reload());
  poll(check, { intervalMs: 1000, signal, onError: () => (wasDown = true) });
}

function notLoaded() {
  const reload = button("Reload", { icon: "refresh", onclick: () => location.reload() });
  return emptyState({ icon: "alert", title: "This view could not be loaded" }, reload);
}
