// What a request does to a user's access, by the rules of anchor/security/permissions.py.
//
// Access is a list of entries: a `mode` ("read", "write" or a flag) for a key or a prefix. Two
// entries are either disjoint, or one covers the other. So the difference between two lists is
// some entries of the first, each without the entries of the second that lie inside it.

import { confirm } from "../../components/dialog.js";
import { notice } from "../../components/display.js";
import { h } from "../../lib/dom.js";
import { FLAGS, MODES, difference, rulesOf, scopeOf } from "./grants.js";

const ALL_KEYS = { name: "", isPrefix: true };

/**
 * Return the `request` that applies the edits from `shown` to `wanted` to the `user` as it is now,
 * and its `effect`: the entries that are `gained` and `lost`, each with those that are `unchanged`
 * inside it, and the revoked entries that are `kept`, each with the entry that it is `coveredBy`.
 */
export function planOf(shown, wanted, user = shown, roles = {}) {
  const [added, removed] = [difference(wanted, shown), difference(shown, wanted)];
  const grant = difference(added, user);
  const revoke = difference(removed, difference(removed, user)); // what it still has
  const held = user.roles.filter((role) => Object.hasOwn(roles, role));
  const inherited = held.flatMap((role) => entriesOf(roles[role], role));
  const before = [...entriesOf(user), ...inherited];
  const after = [...entriesOf(difference(user, revoke)), ...entriesOf(grant), ...inherited];
  const kept = entriesOf(revoke)
    .map((entry) => ({ ...entry, coveredBy: after.find((other) => covers(other, entry)) }))
    .filter(({ coveredBy }) => coveredBy);
  const effect = { gained: beyond(after, before), lost: beyond(before, after), kept };
  return { request: { grant, revoke }, effect };
}

/** Show an effect, and resolve to whether the user wants it. */
export function confirmEffect(name, { gained, lost, kept }, isSelf) {
  const hasAdmin = (entries) => entries.some(({ mode }) => mode === "admin");
  const body = [
    hasAdmin(gained) && h("p", `${name} will be able to do everything, and to remove other users.`),
    section("Gains", gained, (entry) => exceptions("so far only", entry)),
    section("Loses", lost, (entry) => exceptions("except", entry)),
    section("Keeps", kept, ({ coveredBy }) => sourceOf(coveredBy)),
    lost.length > 0 && h("p", "This applies at once. Watches that need the lost access end."),
    name.includes(":") && h("p", "An issuer's user also has the access of its groups, which is " +
      "not shown here."),
    isSelf && hasAdmin(lost) && notice("warn", "This is you. You will lose access to this view."),
  ];
  const [title, confirmLabel] = hasAdmin(gained)
    ? [`Make ${name} an administrator?`, "Make administrator"]
    : [`Change the access of ${name}?`, "Change access"];
  return confirm({ title, body, confirmLabel });
}

/** Return the list of the permissions that a user has itself, and loses with its deletion. */
export function lostWith(user) {
  return section("Loses", outermost(entriesOf(user)), () => "");
}

function entriesOf(permissions, role) {
  const { admin, state, compact } = permissions;
  const general = { ...ALL_KEYS, admin, state: admin || state, compact: admin || compact };
  const rules = [{ ...general, read: admin, write: admin }, ...rulesOf(permissions)];
  return rules.flatMap((rule) => {
    const modes = [...Object.keys(FLAGS), ...MODES].filter((mode) => rule[mode]);
    return modes.map((mode) => ({ ...rule, mode, role }));
  });
}

function covers(outer, inner) {
  if (outer.mode !== inner.mode) return false;
  if (outer.isPrefix) return inner.name.startsWith(outer.name);
  return !inner.isPrefix && inner.name === outer.name;
}

function beyond(entries, others) {
  const isUncovered = (entry) => !others.some((other) => covers(other, entry));
  return outermost(entries.filter(isUncovered)).map((entry) => (
    { ...entry, unchanged: outermost(others.filter((other) => covers(entry, other))) }));
}

function outermost(entries) {
  return entries.reduce((found, entry) => {
    if (found.some((other) => covers(other, entry))) return found;
    return [...found.filter((other) => !covers(entry, other)), entry];
  }, []);
}

function exceptions(words, { unchanged }) {
  return unchanged.length ? ` (${words} ${unchanged.map(scopeOf).join(", ")})` : "";
}

function sourceOf(entry) {
  if (entry.role) return ` (through the role ${entry.role})`;
  if (entry.admin) return " (as an administrator)";
  return entry.mode in FLAGS ? "" : ` (through the rule for ${scopeOf(entry)})`;
}

function section(title, entries, remark) {
  const label = (entry) =>
    FLAGS[entry.mode]?.label ?? `${entry.mode === "read" ? "Read" : "Write"} ${scopeOf(entry)}`;
  const items = entries.map((entry) => h("li", label(entry), h("span.muted", remark(entry))));
  const list = h("ul", { "aria-label": title }, items);
  return items.length > 0 && h(".access-effect", h("strong", title), list);
}
