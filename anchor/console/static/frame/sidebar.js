// The navigation, with the node, the user and the theme. At phone width it becomes two bars.

import { button } from "../components/controls.js";
import { icon } from "../components/icon.js";
import { h } from "../lib/dom.js";
import { currentRoute, href } from "../lib/links.js";
import { themeSwitch } from "./theme.js";
import { VIEWS } from "./views.js";

/** Return the logo and the name. */
export function brand() {
  return h(".brand", h("img", { src: "icon.svg", alt: "", width: 26, height: 26 }), "anchor");
}

/** Return the contents of the sidebar. */
export function sidebar(session, { redraw, showLogin, showShortcuts }) {
  const current = currentRoute().name;
  const links = VIEWS.filter((view) => view.isAllowed(session.user)).map((view) => {
    const props = { href: href(view.name), "aria-current": view.name === current ? "page" : null };
    return h("a", props, icon(view.icon), view.title);
  });
  const shortcuts = button("Keyboard shortcuts", {
    kind: "ghost", icon: "keyboard", iconOnly: true, small: true, class: "optional",
    onclick: showShortcuts,
  });
  return [
    brand(),
    h("nav", { "aria-label": "Views" }, links),
    h(".sidebar-footer", nodeLine(session), userLine(session, showLogin),
      h(".sidebar-tools", themeSwitch(redraw), shortcuts)),
  ];
}

function nodeLine({ members, failure }) {
  const tone = failure ? "bad" : members?.leader_id ? "good" : "warn";
  const name = members?.node_id ?? location.host;
  const state = failure ? "Disconnected from" : "Connected to";
  const text = h("span.truncate", h("span.muted", `${state} `), name);
  return h(".sidebar-line.optional", { title: `${state} ${name}` },
    h("span.dot", { class: `tone-${tone}` }), text);
}

function userLine(session, showLogin) {
  const { name, isSecure } = session.user;
  if (!isSecure) return null;
  const action = session.hasToken
    ? button("Log out", {
      kind: "ghost", icon: "logout", iconOnly: true, small: true, onclick: () => session.logOut(),
    })
    : button("Log in", { small: true, onclick: showLogin });
  const label = h("span.truncate.spacer", { title: name }, name ?? "Anonymous");
  return h(".sidebar-line", icon("user"), label, !session.isProxyLogin && action);
}
