// One user's permissions and tokens.

import { button } from "../../components/controls.js";
import { badge, card, timestamp, toneIcon } from "../../components/display.js";
import { emptyState } from "../../components/states.js";
import { table } from "../../components/table.js";
import { h } from "../../lib/dom.js";
import { formatAgo, formatDuration, plural } from "../../lib/format.js";
import { spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { FLAGS, rulesOf, scopeOf } from "./grants.js";

/**
 * Return the heading and the cards of a user, which is an item of the response of /users.
 *
 * @param {object} user
 * @param {{isSelf: boolean, tokenId: string|null}} login How the user relates to this tab's login.
 * @param {import("./actions.js").Actions} actions
 * @param {{id: string, detail: string}[]} silent The members that cannot report on tokens.
 */
export function userDetails(user, { isSelf, tokenId }, actions, silent) {
  const heading = h(
    ".row.access-heading",
    h("h2.wrap", user.name),
    isSelf && badge("you"),
    h(".spacer"),
    button("Delete user", { icon: "trash", small: true, onclick: () => actions.deleteUser(user) }),
  );
  return [heading, permissionsCard(user, actions), tokensCard(user, tokenId, actions, silent)];
}

function permissionsCard(user, actions) {
  const onclick = () => actions.editPermissions(user);
  const edit = button("Edit permissions", { icon: "edit", small: true, onclick });
  const flags = user.admin ? ["admin"] : Object.keys(FLAGS).filter((flag) => user[flag]);
  const general = [
    ...flags.map((flag) => [FLAGS[flag].label, FLAGS[flag].hint]),
    ...user.roles.map((role) => [`Role ${role}`, "Adds the role's permissions; see etcdctl role."]),
  ].map(([label, hint]) => h("li", toneIcon("good"), h("strong", label), h("span.muted", hint)));
  const rules = user.admin ? [] : rulesOf(user);
  const none = { icon: "lock", title: "No permissions", text: "This user cannot use any key." };
  return card(
    { title: "Permissions", actions: edit, flush: true },
    general.length > 0 && h("ul.access-flags", general),
    rules.length > 0 && rulesTable(rules),
    general.length + rules.length === 0 && emptyState(none),
  );
}

function rulesTable(rules) {
  const scope = (rule) => {
    const link = href("keys", { [rule.isPrefix ? "prefix" : "key"]: spell(rule.name) });
    return h("a", { href: link, class: rule.name && "mono" }, scopeOf(rule));
  };
  const columns = [
    { label: "Keys", cell: scope, grow: true },
    { label: "Read", cell: (rule) => grantMark(rule.read) },
    { label: "Write", cell: (rule) => grantMark(rule.write) },
  ];
  return table({ label: "Permissions on keys", columns, rows: rules });
}

/** Return "Yes" or "No" for a column of permissions. */
export function grantMark(isGranted) {
  return isGranted ? badge("Yes", "good") : h("span.access-no", "No");
}

function expiry({ expires }) {
  if (!expires) return "never";
  const seconds = expires - Date.now() / 1000;
  if (seconds <= 0) return badge("expired", "warn");
  return timestamp(1000 * expires, () => `in ${formatDuration(seconds)}`);
}

function lastUse({ last_used: used, address, known_since: since }) {
  if (!used) return since ? ["Not used since ", timestamp(1000 * since)] : "Last use unknown";
  const seen = ["Used ", timestamp(1000 * used, formatAgo), ` from ${address}`];
  if (!since) return [seen, ", or later"];
  return used < since ? [seen, ", or later, but not since ", timestamp(1000 * since)] : seen;
}

/** Return the lines on a token's use. */
export function usageLines(usage) {
  const { watches, watch_addresses: addresses, known_since: since } = usage;
  const held = () => `${since ? "" : "at least "}${plural(watches, "watch", "watches")}`;
  return [
    h(".muted.small", lastUse(usage)),
    watches > 0 && h(".small", `Held by ${held()} from ${addresses.join(", ")}`),
  ];
}

function tokensCard(user, tokenId, actions, silent) {
  const onclick = () => actions.createToken(user);
  const create = button("New token", { icon: "plus", small: true, onclick });
  const revoke = ({ id, label, usage }) =>
    button("Revoke", {
      small: true,
      "aria-label": `Revoke ${id}`,
      onclick: () => actions.revokeToken(user, { id, label, usage }, id === tokenId),
    });
  const name = ({ id, label, usage }) => [
    h(".row", h("code", id), label, id === tokenId && badge("this login", "info")),
    usageLines(usage),
  ];
  const gap = ({ id, detail }) =>
    h("p.access-note.wrap", `The use of tokens on ${id} is unknown: ${detail}.`);
  const age = ({ created }) => (created ? timestamp(1000 * created, formatAgo) : "unknown");
  const columns = [
    { label: "Token", cell: name, grow: true },
    { label: "Created", cell: age, optional: true },
    { label: "Expires", cell: expiry },
    { label: "Actions", cell: revoke, hideLabel: true },
  ];
  const empty = emptyState({
    icon: "key",
    title: "No tokens",
    text: "This user can log in only with an issuer's token, a certificate or an etcd password.",
  });
  const subtitle = "Logins with a password are not listed";
  return card(
    { title: "Tokens", subtitle, actions: create, flush: true },
    table({ label: "Tokens", columns, rows: user.tokens, key: ({ id }) => id, empty }),
    user.tokens.length > 0 && silent.map(gap),
  );
}
