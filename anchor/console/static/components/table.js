// A table of data.

import { h } from "../lib/dom.js";

/**
 * @typedef {object} Column
 * @property {string} label
 * @property {function(object): *} cell Returns the content for a row.
 * @property {boolean} [numeric] Aligns to the right.
 * @property {boolean} [grow] Takes the spare width and wraps. Other columns stay on one line.
 * @property {boolean} [optional] Hides the column at phone width.
 * @property {boolean} [hideLabel] Shows the label only to screen readers.
 */

/**
 * Return a table, or `empty` if there are no rows. A table that is too wide scrolls by itself.
 *
 * @param {object} options
 * @param {string} options.label The name for screen readers.
 * @param {Column[]} options.columns Falsy items are omitted.
 * @param {object[]} options.rows
 * @param {function(object): string} [options.key] Identifies a row across refreshes.
 * @param {function(object): object} [options.rowProps] Returns further props for a row.
 * @param {Node} [options.empty]
 */
export function table({ label, columns, rows, key, rowProps, empty }) {
  if (!rows.length && empty) return empty;
  const shown = columns.filter(Boolean);
  const classes = (column) => ["numeric", "grow", "optional"].filter((name) => column[name]);
  const head = shown.map((column) => {
    const text = column.hideLabel ? h("span.visually-hidden", column.label) : column.label;
    return h("th", { scope: "col", class: classes(column) }, text);
  });
  const body = rows.map((row) => {
    const cells = shown.map((column) => h("td", { class: classes(column) }, column.cell(row)));
    return h("tr", { key: key?.(row), ...rowProps?.(row) }, cells);
  });
  const parts = [h("thead", h("tr", head)), h("tbody", body)];
  return h(".table-scroll", h("table.table", { "aria-label": label }, parts));
}
