// The dialogs that change users, permissions and tokens.
//
// The API creates a user that a change names, so each change first checks that it still exists.

import { checkbox, field, input } from "../../components/controls.js";
import { InputError, confirm, dialog } from "../../components/dialog.js";
import { command, notice } from "../../components/display.js";
import { toast } from "../../components/toast.js";
import { getJson, request, requestJson } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";
import { permissionsEditor } from "./editor.js";
import { NO_PERMISSIONS, difference, phrasesOf } from "./grants.js";

const USER_NAME = /^[\p{L}\p{N}_]/u; // The node checks the rest. This keeps ".." out of a path.

/** A proxy may decode or merge the slashes in a path, so a name with one goes into the query. */
function userPath(name, rest = "") {
  const encoded = encodeURIComponent(name);
  return name.includes("/") ? `/users/-${rest}?name=${encoded}` : `/users/${encoded}${rest}`;
}

/** The changes of the Access view. Each method opens a dialog, and calls `refresh` afterwards. */
export class Actions {
  #ctx;
  #refresh;

  constructor(ctx, refresh) {
    [this.#ctx, this.#refresh] = [ctx, refresh];
  }

  /** Create a user, usually with its first token. */
  async createUser() {
    const nameInput = input({ autofocus: true });
    const editor = permissionsEditor(NO_PERMISSIONS);
    const withToken = checkbox("Create a token for this user", { checked: true });
    let name;
    let created;
    const action = async () => {
      name = nameInput.value.trim();
      if (!USER_NAME.test(name)) throw new InputError("a name starts with a letter, a digit or _");
      const grant = editor.value();
      const { users } = await this.#get("/users");
      if (users.some((user) => user.name === name)) {
        throw new InputError(`the user ${name} already exists; choose another name`);
      }
      if (withToken.control.checked) created = await this.#post(userPath(name, "/tokens"), grant);
      else await this.#post(userPath(name), { grant });
    };
    const hint = "A client certificate with this name also logs in as this user.";
    const body = h(".access-form", field("Name", nameInput, hint), editor.element, withToken);
    if (!(await dialog({ title: "New user", body, confirmLabel: "Create user", action }))) return;
    this.#ctx.setParams({ user: name });
    this.#refresh();
    if (created) showToken(created);
    else toast(`Created ${name}.`);
  }

  /** Grant and revoke permissions in one step, keeping what others have changed meanwhile. */
  async editPermissions(user) {
    const editor = permissionsEditor(user);
    const action = async () => {
      const wanted = editor.value();
      const [grant, removed] = [difference(wanted, user), difference(user, wanted)];
      if (!(await this.#confirmChange(user, grant, removed))) return false;
      const current = await this.#get(userPath(user.name));
      const revoke = difference(removed, difference(removed, current)); // what it still has
      return this.#post(userPath(user.name), { grant, revoke });
    };
    const [title, body] = [`Permissions of ${user.name}`, h(".access-form", editor.element)];
    if (await dialog({ title, body, confirmLabel: "Save", action })) this.#done("Saved.");
  }

  async #confirmChange({ name }, granted, revoked) {
    const lost = phrasesOf(revoked);
    if (!lost.length && !granted.admin) return true;
    const isOwnAccess = revoked.admin && name === this.#ctx.user.name;
    const body = [
      granted.admin && h("p", `${name} will be able to do everything, and to remove other users.`),
      lost.length > 0 && [
        h("p", `${name} loses these permissions at once. Watches that need them end.`),
        h("ul.access-losses", lost.map((phrase) => h("li", phrase))),
      ],
      isOwnAccess && notice("warn", "This is your own user. You will lose access to this view."),
    ];
    const [title, confirmLabel] = granted.admin
      ? [`Make ${name} an administrator?`, "Make administrator"]
      : ["Revoke permissions?", "Revoke"];
    return confirm({ title, body, confirmLabel });
  }

  /** Create a further token, and show it once. */
  async createToken({ name }) {
    const [label, ttl] = [input({ autofocus: true }), input({ placeholder: "never" })];
    let created;
    const action = async () => {
      await this.#get(userPath(name));
      created = await this.#post(userPath(name, "/tokens"), {
        label: label.value.trim() || undefined,
        ttl: ttl.value.replaceAll(" ", "") || undefined,
      });
    };
    const title = `New token for ${name}`;
    const body = h(
      ".access-form",
      h("p", `The token has all permissions of ${name}.`),
      field("Label", label, "What the token is for."),
      field("Expires after", ttl, "Such as 12h or 30d."),
    );
    if (!(await dialog({ title, body, confirmLabel: "Create token", action }))) return;
    this.#refresh();
    showToken(created);
  }

  /** Revoke a token, which may be the one that this tab uses. */
  async revokeToken({ name }, id, isInUse) {
    const body = [
      h("p", `Clients that use this token of ${name} lose access at once. This cannot be undone.`),
      isInUse && notice("warn", "You are logged in with this token, and will be logged out."),
    ];
    const action = () => this.#delete(`/tokens/${id}`);
    const title = `Revoke the token ${id}?`;
    if (await confirm({ title, body, confirmLabel: "Revoke", action })) this.#done("Revoked.");
  }

  /** Delete a user with its tokens. */
  async deleteUser({ name, tokens }) {
    const revoked = tokens.length ? `, and revokes its ${plural(tokens.length, "token")}` : "";
    const body = [
      h("p", `This removes the user's permissions${revoked}. It cannot be undone.`),
      name.includes(":") && h("p", "If this is an issuer's user, the name is blocked, so that " +
        "its groups give it no access either."),
      h("p", "The user's keys remain, except those that expire with its sessions."),
      name === this.#ctx.user.name && notice("warn", "This is you. You will be logged out."),
    ];
    const action = () => this.#delete(userPath(name));
    const title = `Delete ${name}?`;
    if (!(await confirm({ title, body, confirmLabel: "Delete", action }))) return;
    this.#ctx.setParams({ user: "" }, { replace: true });
    this.#done(`Deleted ${name}.`);
  }

  /** Accept new tokens of an issuer's removed user again. */
  async unblock(name) {
    const body = h("p", `${name} can then log in again, with the permissions of their groups.`);
    const action = () => this.#delete(userPath(name, "/block"));
    const title = `Unblock ${name}?`;
    if (await confirm({ title, body, confirmLabel: "Unblock", action })) this.#done("Unblocked.");
  }

  #done(message) {
    toast(message);
    this.#refresh();
  }

  #get(path) {
    return getJson(path, { signal: this.#ctx.signal });
  }

  #post(path, json) {
    return requestJson("POST", path, { json, signal: this.#ctx.signal });
  }

  #delete(path) {
    return request("DELETE", path, { signal: this.#ctx.signal });
  }
}

function showToken({ user, id, token }) {
  const warning = "Copy the token now. It cannot be shown again, because only its hash is stored.";
  const body = [
    notice("warn", warning),
    h(".access-token", command(token, "Copy the token")),
    h("p.muted.small", "Its ID is ", h("code", id), ". Clients send it as a bearer token."),
  ];
  dialog({ title: `Token for ${user}`, body, isUnsaved: () => true });
}
