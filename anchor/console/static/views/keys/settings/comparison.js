// Two prefixes side by side. A copy always goes from the first to the second, like `copy`.

import { button, checkbox } from "../../../components/controls.js";
import { dialog } from "../../../components/dialog.js";
import { diffView } from "../../../components/diff.js";
import { badge, notice } from "../../../components/display.js";
import { table } from "../../../components/table.js";
import { h } from "../../../lib/dom.js";
import { plural } from "../../../lib/format.js";
import { bytesOf, spell } from "../../../lib/keys.js";
import { isSame } from "../../../lib/values.js";
import { exceededLimit, saveDialog } from "../saving.js";
import { isAbridged, nameLink, valueCell } from "./cells.js";
import { clashes, compare, loadListing, matches } from "./listing.js";

const STATES = {
  different: ["Differs", "warn"],
  new: ["New", "good"],
  encrypted: ["May differ", "info"],
  extra: ["Only in target"],
  unknown: ["Not compared"],
  same: ["Same"],
};

/** Return a function like `settingsTable` for two Listings. `ticks` is a Set that it fills. */
export function comparisonTable(redraw, ticks) {
  // A tick is for the versions that the user saw, so a row loses it when one of them changes.
  const idOf = ({ name, from, to }) => `${from?.mod_index}:${to?.mod_index}:${name}`;
  const isTicked = (row) => ticks.has(idOf(row));

  function tickBox(label, rows) {
    const onchange = ({ currentTarget: { checked } }) => {
      for (const row of rows) ticks[checked ? "add" : "delete"](idOf(row));
      redraw();
    };
    const props = { checked: rows.every(isTicked), onchange, title: label };
    return rows.length > 0 && checkbox(h("span.visually-hidden", label), props);
  }

  return ([source, target], filter, context) => {
    const all = compare(source, target, context.user);
    const ids = new Set(all.map(idOf));
    for (const id of ticks) if (!ids.has(id)) ticks.delete(id);
    const rows = all.filter(({ name, from, to }) => matches(filter, name, from, to));
    const [fromName, toName] = [spell(source.prefix), spell(target.prefix)];
    const changes = all.filter(isTicked).map(({ name, from, to }) =>
      ({ key: target.prefix + name, base: to, initial: from?.bytes, bytes: from?.bytes ?? null }));
    const label = describeCopy(changes, toName);
    const copy = () => {
      const copies = changes.map((change) => ({ ...change })); // the dialog modifies them
      saveDialog({
        title: `Copy from ${fromName} to ${toName}`,
        saveLabel: `${changes.every(({ bytes }) => bytes) ? "Copy to" : "Change"} ${toName}`,
        start: "review",
        rows: () => copies,
        warnings: (sent) => clashes(target, sent),
        refresh: (sent) => followSource(sent, source.prefix, target.prefix),
        onSaved: () => ticks.clear(),
      }, context);
    };
    const side = (word, { prefix }, field) => ({
      label: [`${word} `, h("strong.mono", spell(prefix))],
      cell: (row) => sideCell(row[field], context.user.mayRead(bytesOf(prefix + row.name))),
    });
    const plain = rows.filter((row) => row.mayCopy && !row.isSecret);
    const columns = [
      { label: tickBox("Tick all except secrets", plain),
        cell: (row) => (row.mayCopy || row.mayDelete) &&
          tickBox(`${row.mayCopy ? "Copy" : "Delete"} ${spell(row.name)}`, [row]) },
      { label: "Name", cell: (row) => nameLink((row.from ? source : target).prefix, row.name) },
      side("From", source, "from"),
      side("→ To", target, "to"),
      { label: "Result", cell: (row) => (row.mayDelete && isTicked(row)
        ? badge("To delete", "bad") : resultCell(row, fromName, toName)) },
    ];
    const rowProps = (row) => ({ class: [row.state, isTicked(row) && "ticked"] });
    const mayCopy = all.some((row) => row.mayCopy || row.mayDelete);
    const problem = exceededLimit(changes);
    const disabled = !changes.length || Boolean(problem);
    return {
      summary: summarize(all),
      controls: mayCopy && button(label,
        { key: "copy", kind: "primary", disabled, onclick: copy }),
      remark: [
        problem ? notice("bad", problem) : clashes(target, changes).map(warn),
        !mayCopy && readOnlyRemark(target, context.user),
        [source, target].map((listing) => emptyRemark(listing, context.user)),
      ],
      content: rows.length > 0 &&
        table({ label: "Comparison", columns, rows, key: (row) => row.name, rowProps }),
    };
  };
}

/**
 * Give each Change the value that its source has now, and return a notice if one had another.
 * A copy never turns into a deletion, or the reverse. Such a Change is dropped.
 */
async function followSource(changes, sourcePrefix, targetPrefix) {
  const { entries } = await loadListing(sourcePrefix);
  const outdated = [];
  for (const change of changes) {
    const name = change.key.slice(targetPrefix.length);
    const from = entries.get(name);
    const isCopy = Boolean(change.bytes && from && !from.fixed);
    if (isCopy ? isSame(from.bytes, change.bytes) : !change.bytes && !from) continue;
    change.bytes = change.initial = isCopy ? from.bytes : change.base?.bytes ?? null;
    outdated.push(spell(sourcePrefix + name) + (isCopy ? "" : " (now left out)"));
  }
  return outdated.length ? `The source has changed: ${outdated.join(", ")}.` : null;
}

function summarize(rows) {
  const words = { different: "different", encrypted: "encrypted" };
  return Object.entries(STATES).flatMap(([state, [label]]) => {
    const { length } = rows.filter((row) => row.state === state);
    return length ? `${length} ${words[state] ?? label.toLowerCase()}` : [];
  }).join(" · ");
}

function describeCopy(changes, toName) {
  const deleted = changes.filter(({ bytes }) => !bytes).length;
  const copied = changes.length - deleted;
  if (!deleted) return `Copy ${copied ? plural(copied, "key") : "keys"} to ${toName}`;
  if (!copied) return `Delete ${plural(deleted, "key")} in ${toName}`;
  return `Copy ${plural(copied, "key")} and delete ${deleted} in ${toName}`;
}

function warn(text) {
  return notice("warn", text);
}

function emptyRemark({ prefix, entries }, user) {
  return !entries.size && user.mayReadPrefix(bytesOf(prefix)) &&
    warn(`${spell(prefix)} has no keys. Check its spelling, unless it is meant to be new.`);
}

function readOnlyRemark({ prefix }, user) {
  return !user.mayWritePrefix(bytesOf(prefix)) &&
    notice("info", `Copying to ${spell(prefix)} needs write permission there.`);
}

function sideCell(entry, mayRead) {
  if (entry) return valueCell(entry);
  return h("em.muted", entry === null ? "no key" : mayRead ? "not loaded" : "no permission");
}

function resultCell({ name, from, to, state, isSecret }, fromName, toName) {
  const hasDiff = state === "different" && !isSecret && [from, to].some(isAbridged);
  const onclick = () => dialog({
    title: spell(name),
    body: diffView(from.bytes, to.bytes, [fromName, toName]),
    wide: true,
  });
  const naming = { "aria-label": `Diff of ${spell(name)}` };
  // A secret may hold the text of the plain value beside it.
  const label = STATES[state === "different" && isSecret ? "encrypted" : state];
  return [badge(...label), hasDiff && button("Diff", { small: true, ...naming, onclick })];
}
