// The selected prefix: a table of its settings, alone or beside those of another prefix.

import { button, field, input, searchInput } from "../../components/controls.js";
import { dialog } from "../../components/dialog.js";
import { notice } from "../../components/display.js";
import { emptyState, errorState, loadingState } from "../../components/states.js";
import { reloader } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { plural, sentence } from "../../lib/format.js";
import { bytesOf, parseSpelling, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { confirmPrefixDeletion } from "./deletion.js";
import { heading, viewLink } from "./heading.js";
import { comparisonTable } from "./settings/comparison.js";
import { loadListing } from "./settings/listing.js";
import { settingsTable } from "./settings/table.js";
import { SEPARATOR } from "./tree.js";

let last = {}; // the filter and the ticks of the latest table, for a return from one of its keys

/**
 * Show a prefix in `container`, compared with the prefix `context.other` unless that is empty.
 * Return `changed(keys)` and `reload()` to keep it up to date.
 */
export function showPrefix(container, prefix, context) {
  const { user, signal, other, setBrowsing } = context;
  const prefixes = other ? [prefix, other] : [prefix];
  const identity = JSON.stringify([user.name, prefixes]);
  if (last.identity !== identity) last = { identity, filter: "", ticks: new Set() };
  const kept = last;
  const render = other ? comparisonTable(draw, kept.ticks) : settingsTable(draw, signal);
  const search = searchInput("Filter by name or value", { value: kept.filter, oninput: draw });
  const [tools, body] = [h(".row"), h(".settings-body", loadingState())];
  let listings = null;
  let failure = null;

  async function load() {
    listings = await Promise.all(prefixes.map((each) => loadListing(each, signal)));
    failure = null;
    draw();
  }

  function onError(error) {
    failure = error;
    if (error.status >= 400 && error.status < 500) listings = null;
    draw();
  }

  function draw() {
    if (!listings) {
      patch(tools);
      patch(body, failure ? errorState(failure, loader.now) : loadingState());
      return;
    }
    const filter = search.querySelector("input").value;
    kept.filter = filter;
    const { summary, controls, remark, content } = render(listings, filter, context);
    const stale = failure?.status > 0 && `Not up to date. ${sentence(failure.message)}`;
    const title = filter ? "No matching keys in this table" : "No keys";
    const isIncomplete = listings.some(({ next }) => next !== null);
    patch(tools, h("span.small.muted", summary, isIncomplete && " · incomplete"), controls,
      !other && button("Compare with…", { key: "compare", onclick: () => askForOther(prefix) }));
    patch(body,
      h(".settings-remarks", stale && notice("warn", stale), remark,
        listings.map((listing) => gaps(listing, user))),
      content || emptyState({ icon: filter ? "search" : "key", title }));
  }

  /** A change beyond the end of an incomplete table does not affect it. */
  function isShown(key) {
    return prefixes.some((each, index) =>
      key.startsWith(each) && key <= (listings?.[index].next ?? key));
  }

  const controls = other ? comparisonLinks(prefix, other) : prefixControls(prefix, context);
  const open = button("Show the settings", { kind: "primary", class: "settings-open",
    onclick: () => setBrowsing(false) });
  container.replaceChildren(heading(prefix, [open, controls], () => setBrowsing(true)),
    h(".settings", { class: other && "compared" }, h(".row.settings-tools", search, tools), body));
  const loader = reloader(load, { signal, onError });
  return { changed: (keys) => (!keys || keys.some(isShown)) && loader.soon(), reload: loader.now };
}

function prefixControls(prefix, context) {
  const { user } = context;
  const remove = () => confirmPrefixDeletion(prefix, context);
  return [
    viewLink("History", "history", { prefix: spell(prefix) }),
    viewLink("Usage", "usage", { prefix: spell(prefix) }),
    user.mayReadPrefix(bytesOf(prefix)) && user.mayWritePrefix(bytesOf(prefix)) &&
      button("Delete all", { icon: "trash", onclick: remove }),
  ];
}

function comparisonLinks(prefix, other) {
  return [
    h("a.button", { href: comparisonHref(other, prefix) }, "Swap the direction"),
    h("a.button", { href: comparisonHref(prefix, "") }, "Stop comparing"),
  ];
}

function comparisonHref(source, target) {
  return href("keys", { prefix: spell(source), compare: spell(target) });
}

async function askForOther(prefix) {
  const control = input({ class: "mono", required: true, pattern: ".*\\S.*", autofocus: true });
  const body = field("Compare with", control,
    `Another prefix. You can then copy keys from ${spell(prefix)} to it.`);
  if (!await dialog({ title: `Compare ${spell(prefix)}`, body, confirmLabel: "Compare" })) return;
  const other = parseSpelling(control.value.trim());
  const lacksSeparator = prefix.endsWith(SEPARATOR) && !other.endsWith(SEPARATOR);
  location.hash = comparisonHref(prefix, lacksSeparator ? other + SEPARATOR : other);
}

/** Return notices about the keys that a Listing may lack. */
function gaps({ prefix, entries, next }, user) {
  return [
    next !== null && notice("warn", "This table is incomplete. It has the first " +
      `${plural(entries.size, "key")} of ${spell(prefix)}, up to ${spell(next)}, and the filter ` +
      "searches only those. Open a longer prefix to see the rest."),
    !user.mayReadPrefix(bytesOf(prefix)) &&
      notice("info", `This table has only the keys of ${spell(prefix)} that you may read.`),
  ];
}
