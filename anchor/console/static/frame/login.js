// The form that asks for a token, or for a user and a password, and its substitute behind a proxy.

import { button, field, input } from "../components/controls.js";
import { command, notice } from "../components/display.js";
import { ApiError } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { brand } from "./sidebar.js";

/** Return the input for a token. It has no name, so no form could ever put it into a URL. */
export function tokenInput() {
  return input({ type: "password", required: true, autofocus: true, class: "mono" });
}

/** Return the message for an ApiError of `Session.logIn`. */
export function loginFailure(error) {
  if (error.status === 400) return "The user or the password is wrong.";
  if (error.status !== 401) return sentence(error.message);
  return "This token is not valid. Check that it is complete and has not been revoked.";
}

/** Return the login page. */
export function loginPage(session) {
  const token = tokenInput();
  const user = input({ autocomplete: "username" });
  const message = h(".login-message", session.logoutReason && notice("warn", session.logoutReason));

  async function onsubmit(event) {
    event.preventDefault();
    try {
      const name = user.value.trim();
      await (name ? session.logInAs(name, token.value) : session.logIn(token.value.trim()));
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      patch(message, notice("bad", loginFailure(error)));
      token.select();
    }
  }

  const form = h(
    "form.card.stack",
    { onsubmit },
    h("div", h("h1", "Log in"), h("p.muted.wrap", `${location.host} requires a login.`)),
    message,
    field("User", user, "Only for a login with a password."),
    field("Token", token, "Or the user's password. The login is kept only in this tab."),
    button("Log in", { type: "submit", kind: "primary" }),
  );
  const help = h(
    ".login-help",
    h("p.muted", "With --secure, ", h("code", "admin.token"), " has a token. To create another:"),
    command("anchor.pyz token new NAME --state --read app/"),
  );
  return h("main.login", brand(), form, help);
}

/** Return the page for a rejected login through a proxy, which would overwrite any other token. */
export function proxyLoginPage({ logoutReason }) {
  const signOut = h("a", { href: "/oauth2/sign_out" }, "sign out of oauth2-proxy");
  const card = h(
    ".card.stack",
    h("h1", "No access"),
    notice("bad", logoutReason),
    h("p.muted", "If reloading does not help, ", signOut, " to get a new token."),
    button("Reload", { kind: "primary", onclick: () => location.reload() }),
  );
  return h("main.login", brand(), card);
}
