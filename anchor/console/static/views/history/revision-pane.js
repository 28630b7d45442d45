// The selected revision: who made it, and a diff for each key.

import { button } from "../../components/controls.js";
import { diffView } from "../../components/diff.js";
import { badge, timestamp } from "../../components/display.js";
import { emptyState, errorState, loadingState } from "../../components/states.js";
import { getJson } from "../../lib/api.js";
import { reloader } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { formatDuration } from "../../lib/format.js";
import { fromJson, keyHref, spell } from "../../lib/keys.js";
import { restoreButtons } from "./restore.js";
import { openUndo } from "./undo-dialog.js";
import { valueOf } from "./undo-plan.js";

const PAGE_CHANGES = 20;

/** Show what a revision did to the keys of a Filter in `container`. */
export function showRevision(container, revision, filter, { user, navigate, onUndo, signal }) {
  const [header, changes, footer] = [h("header.history-heading"), h(".stack"), h("div")];
  const range = { since: revision - 1 || null, until: revision }; // there is no revision 0
  const query = { ...filter.scope, ...range, readable: true, values: true, limit: PAGE_CHANGES };
  let first = null;

  async function load() {
    if (query.after === null) return;
    // The query starts one revision earlier, so its error would name that one.
    if (!first) await getJson("/revision", { query: { at: revision }, signal });
    let page;
    do {
      page = await getJson("/history", { query, signal });
      query.after = page.next;
    } while (!page.changes.length && page.next !== null);
    first ??= page.changes[0];
    drawHeader();
    const context = { user, signal, wrote: onUndo };
    changes.append(...page.changes.map((change) => changeView(change, context)));
    const nothing = { title: "Nothing to show", text: "It changed no key that is selected here." };
    patch(footer, !first && emptyState(nothing),
      page.next !== null && button("Show more keys", { onclick: loader.now }));
  }

  function drawHeader() {
    const options = { kind: "ghost", icon: "chevron-left", iconOnly: true, class: "history-back" };
    const mayWrite = user.permissions.admin || user.permissions.write.length > 0;
    const undo = () => openUndo(revision, filter, { user, onUndo });
    patch(header,
      button("Back to the timeline", { ...options, onclick: () => navigate({ revision: "" }) }),
      h(".history-title", h("h2", `Revision ${revision}`),
        first?.time && h("span.muted", timestamp(first.time), " by ", first.author)),
      first && mayWrite && button("Undo…", { icon: "undo", onclick: undo }),
      first?.message && h("p.history-message", first.message));
  }

  const showAll = () => navigate({ key: "", prefix: "" });
  const scope = filter.name && h(".row.small.muted",
    h("span.wrap", `Limited to the ${filter.isExact ? "key" : "prefix"} ${spell(filter.name)}`),
    button("Show the whole revision", { small: true, onclick: showAll }));
  container.replaceChildren(header, h(".history-changes.stack", scope, changes, footer));
  drawHeader();
  patch(footer, loadingState());
  const onError = (error) => patch(footer, errorState(error, loader.now));
  const loader = reloader(load, { signal, onError });
}

function changeView(change, context) {
  const { key, key_encoding: encoding, type, previous } = change;
  const [label, tone] = {
    put: previous ? ["updated", "info"] : ["created", "good"],
    delete: ["deleted", "bad"],
    expire: ["expired", "warn"],
  }[type];
  const expiries = [previous, type === "put" && change].filter(Boolean).map(expiryOf);
  const expiry = (previous?.ends || change.ends) && [...new Set(expiries)].join(" → ");
  return h("article.history-change",
    h("header", badge(label, tone),
      h("a.mono", { href: keyHref(key, encoding) }, spell(fromJson(key, encoding))),
      expiry && h("span.small.muted", expiry)),
    // Long diffs of a whole page of keys would block the browser for seconds.
    diffView(valueOf(previous), valueOf(change), undefined, { isBrief: true }),
    restoreButtons(change, context));
}

function expiryOf({ ends }) {
  if (!ends) return "permanent";
  return ends.session ? `session ${ends.session}` : `TTL ${formatDuration(ends.ttl_seconds)}`;
}
