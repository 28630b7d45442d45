// Starts the console, and switches between the login page and the views.

import { field } from "./components/controls.js";
import { InputError, dialog, showDialogsOf } from "./components/dialog.js";
import { loadingState } from "./components/states.js";
import { banner } from "./frame/banner.js";
import { loginFailure, loginPage, proxyLoginPage, tokenInput } from "./frame/login.js";
import { Router } from "./frame/router.js";
import { Session } from "./frame/session.js";
import { listenForShortcuts, showShortcuts } from "./frame/shortcuts.js";
import { sidebar } from "./frame/sidebar.js";
import { h, patch } from "./lib/dom.js";

const app = document.getElementById("app");
const session = new Session(update);
let page = null;
update();

/** Redraw the page. It is replaced whenever the user or its permissions change. */
function update() {
  const identity = JSON.stringify({ user: session.user, isProxyLogin: session.isProxyLogin });
  if (!page || page.identity !== identity) {
    page?.controller.abort();
    showDialogsOf(session.user);
    const controller = new AbortController();
    const open = session.user ? openViews : session.user === null ? openLogin : openWaiting;
    page = { identity, controller, redraw: open(controller.signal) };
  }
  page.redraw();
}

function openWaiting() {
  const waiting = h("main.login");
  app.replaceChildren(waiting);
  return () => patch(waiting, banner(session) ?? loadingState("Connecting…"));
}

function openLogin() {
  document.title = "Log in · anchor";
  document.getElementById("toasts").replaceChildren();
  if (session.isProxyLogin) {
    app.replaceChildren();
    return () => patch(app, proxyLoginPage(session));
  }
  app.replaceChildren(loginPage(session));
  app.querySelector("input[autofocus]").focus();
  return () => {};
}

function openViews(signal) {
  const [side, top, main] = [h("aside.sidebar"), h(".banner"), h("main")];
  const onclick = () => main.querySelector("h1").focus();
  const skip = h("button.button.skip", { onclick }, "Skip to the content");
  const redraw = () => {
    const actions = { redraw, showLogin, showShortcuts: () => showShortcuts(session.user) };
    patch(side, sidebar(session, actions));
    patch(top, banner(session));
  };
  app.replaceChildren(h(".frame", skip, side, h(".content", top, main)));
  new Router(main, session.user, signal, redraw);
  listenForShortcuts(session.user, signal);
  return redraw;
}

/** Ask for a token where none is required: in permissive mode, or with a client certificate. */
function showLogin() {
  const token = tokenInput();
  const action = () => session.logIn(token.value.trim()).catch((error) => {
    throw new InputError(loginFailure(error));
  });
  dialog({ title: "Log in", body: field("Token", token), confirmLabel: "Log in", action });
}
