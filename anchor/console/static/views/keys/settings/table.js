// The table of one prefix's settings.

import { button } from "../../../components/controls.js";
import { table } from "../../../components/table.js";
import { plural } from "../../../lib/format.js";
import { bytesOf } from "../../../lib/keys.js";
import { nameLink, valueCell } from "./cells.js";
import { editSettings } from "./editor.js";
import { matches } from "./listing.js";

/** Return the `summary`, the `controls` and the `content`, if any rows match, for one Listing. */
export function settingsTable([listing], filter, context) {
  const { prefix, entries } = listing;
  const { user } = context;
  const rows = [...entries].filter(([name, entry]) => matches(filter, name, entry));
  const mayEdit = (user.mayReadPrefix(bytesOf(prefix)) && user.mayWritePrefix(bytesOf(prefix))) ||
    [...entries.values()].some(({ key }) => user.mayWrite(bytesOf(key)));
  const onclick = () => editSettings(listing, filter, context);
  const columns = [
    { label: "Name", cell: ([name]) => nameLink(prefix, name) },
    { label: "Value", cell: ([, entry]) => valueCell(entry) },
  ];
  return {
    summary: (filter && `${rows.length} of `) + plural(entries.size, "key"),
    controls: mayEdit && button("Edit", { key: "edit", icon: "edit", onclick }),
    content: rows.length > 0 && table({ label: "Settings", columns, rows, key: ([name]) => name }),
  };
}
