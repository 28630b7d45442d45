// Tracks who is logged in and whether the node responds, by asking it every two seconds.
//
// The token is kept in sessionStorage, so it survives a reload but belongs to this tab only.
// Behind a proxy such as oauth2-proxy the tab has no token: the proxy adds a JWT to each request.

import { ApiError, apiEvents, getJson, request, requestJson, setToken } from "../lib/api.js";
import { poll } from "../lib/schedule.js";
import { userFrom } from "../lib/user.js";
import { readItem, writeItem } from "./storage.js";

const TOKEN_ITEM = "anchor.token";
const INTERVAL_MS = 2000;
const TIMEOUT_MS = 5000;
const PASSWORD_LOGIN = /^(plain_)?login_/;
const STILL_VALID = "This tab has forgotten your login, but a copy of its token would work for " +
  "up to two days. To revoke it, change the password.";

/** The state that the frame shows. It calls `onChange` after every check. */
export class Session {
  /** The `User`; null if a login is needed; undefined until the node has responded. */
  user;
  /** The last response of /members, or null. */
  members = null;
  /** The ApiError of the last check, or null. */
  failure = null;
  /** Why the user was logged out, or an empty string. */
  logoutReason = "";
  hasToken = false;
  /** Whether the node has received a JWT that this tab did not send. */
  isProxyLogin = false;

  #onChange;
  #checks;
  #isChecking = false;
  #isPasswordLogin = false;
  #isLoggingOut = false;

  constructor(onChange) {
    this.#onChange = onChange;
    this.#useToken(readItem("sessionStorage", TOKEN_ITEM) ?? "");
    this.#checks = poll((signal) => this.#check(signal), {
      intervalMs: INTERVAL_MS,
      signal: new AbortController().signal,
      onError: (error) => this.#failed(error),
    });
    apiEvents.addEventListener("suspect", () => {
      if (!this.#isChecking && !this.failure) this.#checks.refresh();
    });
  }

  /** Log in with a token. Throws an ApiError if the node rejects it. */
  async logIn(token) {
    if (!/^[!-~]+$/.test(token)) throw new ApiError(401, { code: "unauthenticated" });
    const identity = await getJson("/whoami", { headers: { Authorization: `Bearer ${token}` } });
    this.#switchUser(token, userFrom(identity), "");
  }

  /** Exchange a password for a token, and log in with it. Throws an ApiError. */
  async logInAs(name, password) {
    const options = { json: { name, password }, query: { revocable: "true" } };
    const login = await requestJson("POST", "/v3/auth/authenticate", options);
    await this.logIn(login.token);
  }

  /** Revoke a password login. Forget the token, and everything that it gave access to. */
  async logOut() {
    if (this.#isLoggingOut) return;
    let reason = "";
    if (this.#isPasswordLogin) {
      writeItem("sessionStorage", TOKEN_ITEM, ""); // in case the tab is closed during the request
      this.#isLoggingOut = true;
      await request("POST", "/logout", { timeoutMs: TIMEOUT_MS }).catch((error) => {
        if (error.status !== 401) reason = STILL_VALID;
      });
      this.#isLoggingOut = false;
    }
    this.#switchUser("", null, reason);
  }

  #switchUser(token, user, logoutReason) {
    this.#useToken(token);
    Object.assign(this, { user, logoutReason, members: null });
    this.#checks.refresh();
    this.#onChange();
  }

  #useToken(token) {
    setToken(token);
    writeItem("sessionStorage", TOKEN_ITEM, token);
    this.hasToken = token !== "";
    this.#isPasswordLogin = PASSWORD_LOGIN.test(token);
  }

  async #check(signal) {
    const options = { signal, timeoutMs: TIMEOUT_MS };
    this.#isChecking = true;
    try {
      const identity = await getJson("/whoami", options);
      const user = userFrom(identity);
      this.isProxyLogin = Boolean(identity.jwt) && !this.hasToken;
      this.members = user && (await getJson("/members", options));
      this.user = user;
    } finally {
      this.#isChecking = false;
    }
    this.failure = null;
    this.#onChange();
  }

  #failed(error) {
    this.failure = error.status === 401 ? null : error;
    if (error.status === 401 && this.hasToken) {
      const reason = "Your token was revoked or has expired. Log in again.";
      if (!this.#isLoggingOut) this.#switchUser("", null, reason);
      return;
    }
    if (error.status === 401) this.user = null;
    if (error.problem.jwt) this.isProxyLogin = true;
    if (error.status === 401 && this.isProxyLogin) {
      this.logoutReason = error.problem.detail ?? "Your login has ended."; // The proxy gives none.
    }
    this.#onChange();
  }
}
