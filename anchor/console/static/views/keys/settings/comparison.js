// Two prefixes side by side. A copy always goes from the first to the second, like `copy`.

import { button, checkbox } from "../../../components/controls.js";
import { dialog } from "../../../components/dialog.js";
import { diffView } from "../../../components/diff.js";
import { badge, notice } from "../../../components/display.js";
import { table } from "../../../components/table.js";
import { h } from "../../../lib/dom.js";
import { plural } from "../../../lib/format.js";
import { bytesOf, spell } from "../../../lib/keys.js";
import { isAbridged, nameLink, valueCell } from "./cells.js";
import { compare, matches } from "./listing.js";
import { exceededLimit, saveDialog } from "./saving.js";

const STATES = {
  different: ["Differs", "warn"],
  new: ["New", "good"],
  encrypted: ["May differ", "info"],
  extra: ["Only in target"],
  unknown: ["Not compared"],
  same: ["Same"],
};

/** Return a function like `settingsTable` for two Listings. It keeps the ticks between calls. */
export function comparisonTable(redraw) {
  // A tick is for the versions that the user saw, so a row loses it when one of them changes.
  const ticks = new Set();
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
    const rows = all.filter(({ name, from, to }) => matches(filter, name, from, to));
    const [fromName, toName] = [spell(source.prefix), spell(target.prefix)];
    const changes = all.filter(isTicked).map(({ name, from: { bytes }, to }) =>
      ({ key: target.prefix + name, base: to, initial: bytes, bytes }));
    const keys = changes.length ? plural(changes.length, "key") : "keys";
    const copy = () => saveDialog({
      title: `Copy from ${fromName} to ${toName}`,
      saveLabel: `Copy to ${toName}`,
      rows: () => changes,
    }, context);
    const side = (word, { prefix }, field) => ({
      label: [`${word} `, h("strong.mono", spell(prefix))],
      cell: (row) => sideCell(row[field], context.user.mayRead(bytesOf(prefix + row.name))),
    });
    const plain = rows.filter((row) => row.mayCopy && !row.isSecret);
    const columns = [
      { label: tickBox("Tick all except secrets", plain),
        cell: (row) => row.mayCopy && tickBox(`Copy ${spell(row.name)}`, [row]) },
      { label: "Name", cell: (row) => nameLink((row.from ? source : target).prefix, row.name) },
      side("From", source, "from"),
      side("→ To", target, "to"),
      { label: "Result", cell: (row) => resultCell(row, fromName, toName) },
    ];
    const rowProps = (row) => ({ class: [row.state, isTicked(row) && "ticked"] });
    const mayCopy = all.some((row) => row.mayCopy);
    const problem = exceededLimit(changes);
    const disabled = !changes.length || Boolean(problem);
    return {
      summary: summarize(all),
      controls: mayCopy && button(`Copy ${keys} to ${toName}`,
        { key: "copy", kind: "primary", disabled, onclick: copy }),
      remark: problem ? notice("bad", problem) : !mayCopy && readOnlyRemark(target, context.user),
      content: rows.length > 0 &&
        table({ label: "Comparison", columns, rows, key: (row) => row.name, rowProps }),
    };
  };
}

function summarize(rows) {
  const words = { different: "different", encrypted: "encrypted" };
  return Object.entries(STATES).flatMap(([state, [label]]) => {
    const { length } = rows.filter((row) => row.state === state);
    return length ? `${length} ${words[state] ?? label.toLowerCase()}` : [];
  }).join(" · ");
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
