// The dialogs that change users, permissions and tokens.
//
// The API creates a user that a change names, so each change first checks that it still exists.

import { checkbox, field, input } from "../../components/controls.js";
import { InputError, dialog } from "../../components/dialog.js";
import { command, notice } from "../../components/display.js";
import { toast } from "../../components/toast.js";
import { getJson, request, requestJson } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";
import { usageLines } from "./details.js";
import { permissionsEditor } from "./editor.js";
import { confirmEffect, lostWith, planOf } from "./effect.js";
import { NO_PERMISSIONS } from "./grants.js";
import { writeDialog } from "./write-dialog.js";

const USER_NAME = /^[\p{L}\p{N}_]/u; // The node checks the rest. This keeps ".." out of a path.
const LIFETIME = /^([\d.]+[a-z]+)+$/; // The node would take a bare number as seconds.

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
    let name, grant, created;
    const prepare = async (unlessCancelled) => {
      name = nameInput.value.trim();
      if (!USER_NAME.test(name)) throw new InputError("a name starts with a letter, a digit or _");
      grant = editor.value();
      if (await unlessCancelled(findUser(name))) {
        throw new InputError(`the user ${name} already exists; choose another name`);
      }
      const hasAllKeys = [...grant.read, ...grant.write].some(({ prefix }) => prefix === "");
      if (!grant.admin && !hasAllKeys) return true;
      return confirmEffect(name, planOf(NO_PERMISSIONS, grant).effect);
    };
    const write = async () => {
      if (withToken.control.checked) created = await post(userPath(name, "/tokens"), grant);
      else await post(userPath(name), { grant });
    };
    const wasMade = async () => {
      const user = await findUser(name);
      created = user?.tokens[0];
      return Boolean(user);
    };
    const hint = "A client certificate with this name also logs in as this user.";
    const body = h(".access-form", field("Name", nameInput, hint), editor.element, withToken);
    const form = { title: "New user", body, confirmLabel: "Create user" };
    if (!(await writeDialog({ ...form, prepare, write, wasMade }))) return;
    this.#ctx.setParams({ user: name });
    this.#refresh();
    if (created) showToken(name, created);
    else toast(`Created ${name}.`);
  }

  /** Grant and revoke permissions in one step, keeping what others have changed meanwhile. */
  async editPermissions(user) {
    const editor = permissionsEditor(user);
    let wanted, plan;
    const prepare = async (unlessCancelled) => {
      wanted = editor.value();
      plan = await unlessCancelled(planChange(user, wanted));
      if (isEmpty(plan.effect)) return true;
      const isSelf = user.name === this.#ctx.user.name;
      if (!(await confirmEffect(user.name, plan.effect, isSelf))) return false;
      const latest = await unlessCancelled(planChange(user, wanted));
      if (JSON.stringify(latest) === JSON.stringify(plan)) return true;
      throw new InputError(`the access of ${user.name} has just changed; save again to review it`);
    };
    const write = () => post(userPath(user.name), plan.request);
    const wasMade = async () => {
      const { grant, revoke } = (await planChange(user, wanted)).request;
      return isEmpty(grant) && isEmpty(revoke);
    };
    const [title, body] = [`Permissions of ${user.name}`, h(".access-form", editor.element)];
    const form = { title, body, confirmLabel: "Save" };
    if (await writeDialog({ ...form, prepare, write, wasMade })) this.#done("Saved.");
  }

  /** Create a further token, and show it once. */
  async createToken({ name }) {
    const [label, ttl] = [input({ autofocus: true }), input({ placeholder: "never" })];
    let json, known, created;
    const prepare = async (unlessCancelled) => {
      json = { label: label.value.trim() || undefined, ttl: parseLifetime(ttl.value) };
      known = (await unlessCancelled(getJson(userPath(name)))).tokens.map(({ id }) => id);
    };
    const write = async () => (created = await post(userPath(name, "/tokens"), json));
    const wasMade = async () => {
      created = (await findUser(name))?.tokens.find(({ id }) => !known.includes(id));
      return Boolean(created);
    };
    const title = `New token for ${name}`;
    const body = h(
      ".access-form",
      h("p", `The token has all permissions of ${name}.`),
      field("Label", label, "What the token is for."),
      field("Expires after", ttl, "Such as 12h or 30d."),
    );
    const form = { title, body, confirmLabel: "Create token" };
    if (!(await writeDialog({ ...form, prepare, write, wasMade }))) return;
    this.#refresh();
    showToken(name, created);
  }

  /** Revoke a token, which may be the one that this tab uses. */
  async revokeToken({ name }, { id, label, usage }, isInUse) {
    const body = [
      h("div", label && h("strong.wrap", label), usageLines(usage)),
      h("p", `Clients that use this token of ${name} lose access at once. This cannot be undone.`),
      isInUse && notice("warn", "You are logged in with this token, and will be logged out."),
    ];
    const wasMade = async () => !(await findUser(name))?.tokens.some((token) => token.id === id);
    const question = { title: `Revoke the token ${id}?`, body, confirmLabel: "Revoke", wasMade };
    if (await askToDelete(`/tokens/${id}`, question)) this.#done("Revoked.");
  }

  /** Delete a user with its tokens. */
  async deleteUser(user) {
    const { name, tokens, roles } = user;
    const revoked = tokens.length ? `, and revokes its ${plural(tokens.length, "token")}` : "";
    const body = [
      h("p", `This removes the user's permissions${revoked}. It cannot be undone.`),
      lostWith(user),
      roles.length > 0 && h("p", `It loses ${plural(roles.length, "role")}: ${roles.join(", ")}.`),
      name.includes(":") && h("p", "If this is an issuer's user, the name is blocked, so that " +
        "its groups give it no access either."),
      h("p", "The user's keys remain, except those that expire with its sessions."),
      name === this.#ctx.user.name && notice("warn", "This is you. You will be logged out."),
    ];
    const wasMade = async () => !(await findUser(name));
    const question = { title: `Delete ${name}?`, body, confirmLabel: "Delete", wasMade };
    if (!(await askToDelete(userPath(name), question))) return;
    this.#ctx.setParams({ user: "" }, { replace: true });
    this.#done(`Deleted ${name}.`);
  }

  /** Accept new tokens of an issuer's removed user again. */
  async unblock(name) {
    const body = h("p", `${name} can then log in again, with the permissions of their groups.`);
    const wasMade = async () => !(await getJson("/users")).blocked.includes(name);
    const question = { title: `Unblock ${name}?`, body, confirmLabel: "Unblock", wasMade };
    if (await askToDelete(userPath(name, "/block"), question)) this.#done("Unblocked.");
  }

  #done(message) {
    toast(message);
    this.#refresh();
  }
}

async function findUser(name) {
  return (await getJson("/users")).users.find((user) => user.name === name);
}

function post(path, json) {
  return requestJson("POST", path, { json });
}

function askToDelete(path, question) {
  return writeDialog({ ...question, danger: true, write: () => request("DELETE", path) });
}

async function planChange(shown, wanted) {
  const { users, roles } = await getJson("/users");
  const current = users.find(({ name }) => name === shown.name);
  if (!current) throw new InputError(`there is no user ${shown.name} any more`);
  return planOf(shown, wanted, current, roles);
}

/** Return whether an object has only empty lists. */
function isEmpty(fields) {
  return Object.values(fields).flat().length === 0;
}

function parseLifetime(text) {
  const lifetime = text.replaceAll(" ", "");
  if (/^(never)?$/i.test(lifetime)) return undefined;
  if (LIFETIME.test(lifetime)) return lifetime;
  throw new InputError(`“${text}” needs a number and a unit, such as 12h or 30d`);
}

function showToken(user, { id, token }) {
  if (!token) {
    const body = `${user} now has the token ${id}, but the response with its secret was lost. ` +
      "Revoke that token, and create a new one.";
    dialog({ title: "The token cannot be shown", body });
    return;
  }
  const warning = "Copy the token now. It cannot be shown again, because only its hash is stored.";
  const body = [
    notice("warn", warning),
    h(".access-token", command(token, "Copy the token")),
    h("p.muted.small", "Its ID is ", h("code", id), ". Clients send it as a bearer token."),
  ];
  const question = { title: "Discard the token?", body: "It cannot be shown again." };
  dialog({ title: `Token for ${user}`, body, isUnsaved: () => true, question });
}
