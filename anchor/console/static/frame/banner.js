// The message above every view while the node is unreachable or has no leader.

import { notice } from "../components/display.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { consoleUrl, currentRoute } from "../lib/links.js";

/** Return the banner for the session's state, or null if all is well. */
export function banner({ failure, members }) {
  if (failure) return unreachable(failure, members);
  if (!members || members.leader_id || currentRoute().name === "cluster") return null;
  const text = " Reads and writes wait until one is elected.";
  return notice("warn", h("strong", `${members.node_id} knows no leader.`), text);
}

function unreachable(failure, members) {
  const name = members?.node_id ?? location.host;
  const problem = failure.status ? sentence(failure.message) : `${name} is not responding.`;
  const others = (members?.members ?? []).filter(
    (member) => member.id !== members.node_id && consoleUrl(member.http_address),
  );
  others.sort((a, b) => b.connected - a.connected);
  const links = others.map(({ id, http_address: address }, index) => [
    index > 0 && (index === others.length - 1 ? " or " : ", "),
    h("a", { href: consoleUrl(address) }, id),
  ]);
  const alternative = others.length > 0 && [" Meanwhile, you can open it on ", links, "."];
  return notice("bad", h("strong", problem), " This page reconnects by itself.", alternative);
}
