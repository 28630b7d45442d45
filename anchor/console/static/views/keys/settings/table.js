// The table of one prefix's settings.

import { button } from "../../../components/controls.js";
import { timestamp } from "../../../components/display.js";
import { table } from "../../../components/table.js";
import { reloader } from "../../../lib/changes.js";
import { h } from "../../../lib/dom.js";
import { plural } from "../../../lib/format.js";
import { bytesOf } from "../../../lib/keys.js";
import { readChange } from "../requests.js";
import { nameLink, valueCell } from "./cells.js";
import { editSettings } from "./editor.js";
import { matches } from "./listing.js";

const [PARALLEL_REQUESTS, REQUESTS_PER_DRAW] = [3, 60];

/**
 * Return a function of one Listing, a filter and the context. It returns the `summary`, the
 * `controls`, and the `content` if any rows match.
 */
export function settingsTable(redraw, signal) {
  const lastChange = lastChanges(redraw, signal);
  return ([listing], filter, context) => {
    const { prefix, entries } = listing;
    const { user } = context;
    const rows = [...entries].filter(([name, entry]) => matches(filter, name, entry));
    const mayEdit = (user.mayReadPrefix(bytesOf(prefix)) && user.mayWritePrefix(bytesOf(prefix))) ||
      [...entries.values()].some(({ key }) => user.mayWrite(bytesOf(key)));
    const onclick = () => editSettings(listing, filter, context);
    const changes = lastChange(entries);
    const columns = [
      { label: "Name", cell: ([name]) => nameLink(prefix, name) },
      { label: "Value", cell: ([, entry]) => valueCell(entry) },
      { label: "Last change", cell: ([, { mod_revision: at }]) => changeCell(at, changes.get(at)) },
    ];
    const key = ([name]) => name;
    return {
      summary: (filter && `${rows.length} of `) + plural(entries.size, "key"),
      controls: mayEdit && button("Edit", { key: "edit", icon: "edit", onclick }),
      content: rows.length > 0 && table({ label: "Settings", columns, rows, key }),
    };
  };
}

/**
 * Return a function that maps the revisions of entries to the results of `readChange`, and loads
 * those that are missing. A revision's author, time and message never change.
 */
function lastChanges(redraw, signal) {
  const known = new Map();
  let keys = new Map(); // one key for each revision in the table
  const missing = () => [...keys].filter(([revision]) => !known.has(revision));
  const loader = reloader(async () => {
    const queue = missing().slice(0, REQUESTS_PER_DRAW);
    if (!queue.length) return;
    while (queue.length) {
      await Promise.all(queue.splice(0, PARALLEL_REQUESTS).map(async ([revision, key]) =>
        known.set(revision, await readChange(key, revision, signal))));
    }
    redraw();
  }, { signal, onError() {} }); // Until it succeeds, the cells show only the revision.
  return (entries) => {
    keys = new Map([...entries.values()].map((entry) => [entry.mod_revision, entry.key]));
    for (const revision of known.keys()) if (!keys.has(revision)) known.delete(revision);
    if (missing().length) loader.soon();
    return known;
  };
}

function changeCell(revision, change) {
  const remark = change === null && ", no longer in the history";
  if (!change?.time) return h(".small.muted", `Revision ${revision}`, remark);
  return h(".small.muted", timestamp(change.time), ` by ${change.author}`,
    change.message && h(".truncate", { title: change.message }, change.message));
}
