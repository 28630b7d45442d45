// Converts between the API's permissions and rules, which have one entry per key or prefix.

import { toText } from "../../lib/bytes.js";
import { bytesOf, fromJson, spell } from "../../lib/keys.js";

/**
 * @typedef {object} Rule
 * @property {string} name A byte string. The empty prefix stands for all keys.
 * @property {boolean} isPrefix
 * @property {boolean} read
 * @property {boolean} write
 */

/** The permissions that are not about keys. */
export const FLAGS = {
  admin: { label: "Administrator", hint: "Everything, including members, backups and users." },
  state: { label: "See the state", hint: "Status, events, metrics and diagnostics." },
  compact: { label: "Compact the history", hint: "For all keys, as kube-apiserver does." },
};

/** The permissions of a new user. */
export const NO_PERMISSIONS = { read: [], write: [], roles: [] };

export const MODES = ["read", "write"];

/** Return the rules of a user's permissions, ordered by key. */
export function rulesOf(permissions) {
  const rules = new Map();
  for (const mode of MODES) {
    for (const grant of permissions[mode]) {
      const rule = rules.get(idOf(grant)) ?? { name: nameOf(grant), isPrefix: "prefix" in grant };
      rules.set(idOf(grant), { ...rule, [mode]: true });
    }
  }
  return [...rules.values()].sort((a, b) => (a.name > b.name) - (a.name < b.name));
}

/** Return the `read` and `write` fields of the API for these rules. */
export function grantsOf(rules) {
  const grants = (mode) => {
    const all = rules.filter((rule) => rule[mode]).map(toGrant);
    return [...new Map(all.map((grant) => [idOf(grant), grant])).values()];
  };
  return { read: grants("read"), write: grants("write") };
}

/** Return the permissions of `left` that `right` lacks. */
export function difference(left, right) {
  const flags = Object.keys(FLAGS).filter((flag) => left[flag] && !right[flag]);
  const grants = MODES.map((mode) => {
    const others = new Set(right[mode].map(idOf));
    return [mode, left[mode].filter((grant) => !others.has(idOf(grant)))];
  });
  return Object.fromEntries([...grants, ...flags.map((flag) => [flag, true])]);
}

/** Return a rule's keys as the command line shows them: `app/*` for the prefix `app/`. */
export function scopeOf({ name, isPrefix }) {
  if (isPrefix && !name) return "all keys";
  return spell(name).replaceAll("*", "\\x2a") + (isPrefix ? "*" : "");
}

/** Return one line that sums up what a user may do. */
export function summaryOf(user) {
  if (user.admin) return FLAGS.admin.label;
  const flags = Object.entries(FLAGS).filter(([flag]) => user[flag]);
  const parts = [
    ...user.roles.map((role) => `role ${role}`),
    ...rulesOf(user).slice(0, 10).map(scopeOf),
    ...flags.map(([, { label }]) => label),
  ];
  return parts.join(" · ") || "No permissions";
}

function nameOf(grant) {
  return fromJson(grant.prefix ?? grant.key, grant.encoding);
}

function idOf(grant) {
  return `${"prefix" in grant} ${nameOf(grant)}`;
}

/** Text stays text, because the audit log quotes the request. */
function toGrant({ name, isPrefix }) {
  const [field, text] = [isPrefix ? "prefix" : "key", toText(bytesOf(name))];
  return text === null ? { [field]: btoa(name), encoding: "base64" } : { [field]: text };
}
