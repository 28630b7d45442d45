// The heading of the selected key or prefix.

import { button, copyButton } from "../../components/controls.js";
import { icon } from "../../components/icon.js";
import { h } from "../../lib/dom.js";
import { spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { SEPARATOR } from "./tree.js";

const MAX_LINKS = 32;

/** Return a name in which each folder is a link, with controls. `back` leaves it on a phone. */
export function heading(name, controls, back) {
  const parts = [];
  let start = 0;
  for (let end; (end = name.indexOf(SEPARATOR, start) + 1) && end < name.length; start = end) {
    if (parts.length === MAX_LINKS) break;
    const target = href("keys", { prefix: spell(name.slice(0, end)) });
    parts.push(h("a", { href: target }, spell(name.slice(start, end))));
  }
  const options = { kind: "ghost", icon: "chevron-left", iconOnly: true, class: "keys-back" };
  return h("header.keys-heading",
    back && button("Back to the keys", { ...options, onclick: back }),
    h(".keys-title",
      h("h2", parts, spell(name.slice(start))),
      copyButton(spell(name), "Copy the name")),
    h(".row", controls));
}

/** Return a link to another view that looks like a button. */
export function viewLink(label, view, params) {
  return h("a.button", { href: href(view, params) }, icon(view), label);
}
