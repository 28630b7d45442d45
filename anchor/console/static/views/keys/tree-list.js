// Draws the visible rows of a Tree, and operates it by mouse and keyboard (the ARIA tree pattern).
//
// The element keeps the focus itself, because a row leaves the DOM when it is scrolled away.

import { h, patch } from "../../lib/dom.js";
import { timeLeft } from "./expiry.js";
import { rowContent } from "./row.js";

const ROW_PIXELS = matchMedia("(pointer: coarse)").matches ? 36 : 28;
const SPARE_ROWS = 12; // drawn above and below the visible ones
const LONG_FOLDER_ITEMS = 500;
const LOOKAHEAD_ROWS = 100; // loaded below the visible ones
const MAX_INDENT = 12;

/** A scrolling list in `element`. */
export class TreeList {
  #tree;
  #search;
  #handlers;
  #window = h(".keys-rows", { role: "none" });
  #canvas = h("div", { role: "none" }, this.#window);
  #drawn = []; // all rows as of the last drawing, which is what the scroll position refers to
  #elements = new Map(); // by row
  #cursorId = null;
  #selectedId = null;

  /**
   * `handlers` has `signal`, `select(selection)`, `onMove()` for new visible rows, and
   * `onEnd(folder)` for a move to a folder's last row, which null cancels.
   */
  constructor(tree, search, handlers) {
    [this.#tree, this.#search, this.#handlers] = [tree, search, handlers];
    this.element = h(".keys-tree", {
      role: "tree",
      "aria-label": "Keys",
      tabindex: 0,
      style: { "--row-height": `${ROW_PIXELS}px` },
      onscroll: () => this.#moved(),
      onfocus: () => this.#onFocus(),
      onkeydown: (event) => this.#onKey(event),
    }, this.#canvas);
    const observer = new ResizeObserver(() => this.#moved());
    observer.observe(this.element);
    handlers.signal.addEventListener("abort", () => observer.disconnect());
  }

  /** Return the rows from the first visible one to a little below the last. */
  visibleRows() {
    const [first, count] = this.#viewport();
    const { rows } = this.#tree;
    return rows.slice(Math.min(first, rows.length - 1), first + count + LOOKAHEAD_ROWS);
  }

  setSelection(selection) {
    this.#selectedId = selection && `${selection.isPrefix ? "folder" : "key"}:${selection.name}`;
    this.draw();
  }

  /** Draw the rows without moving those on the screen, or else move the cursor to a row. */
  draw(cursorRow) {
    const { rows } = this.#tree;
    if (rows !== this.#drawn) this.#adopt(rows);
    if (cursorRow) this.#moveCursor(cursorRow);
    const [first, count] = this.#viewport();
    const start = Math.max(0, first - SPARE_ROWS);
    const shown = rows.slice(start, first + count + SPARE_ROWS);
    const cursor = shown.findIndex((row) => row.id === this.#cursorId);
    this.#window.style.transform = `translateY(${start * ROW_PIXELS}px)`;
    this.#drawRows(shown, start);
    if (cursor < 0) this.element.removeAttribute("aria-activedescendant");
    else this.element.setAttribute("aria-activedescendant", `keys-row-${start + cursor}`);
  }

  /** Build only the rows that are new or look different, because this runs in every frame. */
  #drawRows(rows, start) {
    const looks = rows.map((row, offset) => JSON.stringify([
      start + offset,
      row.id === this.#cursorId,
      row.id === this.#selectedId,
      this.#tree.isOpen(row),
      row.ends && timeLeft(row),
    ]));
    patch(this.#window, rows.map((row, offset) => {
      const known = this.#elements.get(row);
      return known?.look === looks[offset] ? known.element : this.#row(row, start + offset);
    }));
    const elements = this.#window.children;
    this.#elements = new Map(rows.map((row, offset) =>
      [row, { look: looks[offset], element: elements[offset] }]));
  }

  #viewport() {
    const { scrollTop, clientHeight } = this.element;
    const first = Math.max(0, Math.floor(scrollTop / ROW_PIXELS));
    return [first, Math.ceil(clientHeight / ROW_PIXELS) + 1];
  }

  #moved(cursorRow) {
    this.draw(cursorRow);
    this.#handlers.onMove();
  }

  /** Switch to new rows, and scroll so that the first visible row that remains stays in place. */
  #adopt(rows) {
    const { scrollTop } = this.element;
    const [first, count] = this.#viewport();
    const onScreen = new Map(this.#drawn.slice(first, first + count)
      .map((row, offset) => [row.name && row.id, first + offset]));
    const index = scrollTop > 0 ? rows.findIndex((row) => onScreen.has(row.id)) : -1;
    const shift = index < 0 ? 0 : index - onScreen.get(rows[index].id);
    this.#drawn = rows;
    this.#canvas.style.height = `${rows.length * ROW_PIXELS}px`;
    if (shift) this.element.scrollTop = scrollTop + shift * ROW_PIXELS;
  }

  #moveCursor(row) {
    this.#cursorId = row.id;
    const top = this.#drawn.findIndex(({ id }) => id === row.id) * ROW_PIXELS;
    const { scrollTop, clientHeight } = this.element;
    const nearest = Math.min(top, Math.max(scrollTop, top + ROW_PIXELS - clientHeight));
    const isFar = Math.abs(nearest - scrollTop) > clientHeight;
    this.element.scrollTop = isFar ? top - clientHeight / 3 : nearest;
  }

  #row(row, index) {
    const isOpen = this.#tree.isOpen(row);
    return h(".keys-row", {
      key: row.id,
      id: `keys-row-${index}`,
      role: "treeitem",
      class: row.id === this.#cursorId && "cursor",
      style: { "--depth": Math.min(row.parent.depth, MAX_INDENT) },
      "aria-level": row.parent.depth + 1,
      "aria-setsize": -1,
      "aria-selected": row.id === this.#selectedId,
      "aria-expanded": row.type === "folder" ? isOpen : null,
      onclick: () => this.#activate(row),
    }, rowContent(row, isOpen, this.#search));
  }

  #activate(row) {
    const tree = this.#tree;
    if (row.type === "earlier") tree.restart(row.parent);
    if (row.type === "folder") tree.setOpen(row, !tree.isOpen(row));
    if (row.name) this.#handlers.select({ name: row.name, isPrefix: row.type === "folder" });
    this.#moved(row.name ? row : tree.rows.find(({ parent }) => parent === row.parent));
  }

  #onFocus() {
    if (this.#drawn.some((row) => row.id === this.#cursorId)) return;
    this.#cursorId = this.visibleRows().find((row) => row.name)?.id;
    this.draw();
  }

  #onKey(event) {
    const tree = this.#tree;
    const { rows } = tree;
    if (event.altKey || event.ctrlKey || event.metaKey || !rows.length) return;
    const [first, count] = this.#viewport();
    const found = rows.findIndex((each) => each.id === this.#cursorId);
    const index = found < 0 ? Math.min(first, rows.length - 1) : found;
    const row = rows[index];
    const go = (to) => {
      const bounded = Math.max(0, Math.min(rows.length - 1, to));
      // A placeholder is replaced when it has loaded, which would lose the cursor.
      this.#moved(rows[bounded - (rows[bounded].type === "more")]);
    };
    const setOpen = (isOpen) => {
      tree.setOpen(row, isOpen);
      this.#moved(row);
    };
    const goToParent = () => {
      const parent = rows.findIndex((each) => each.id === `folder:${row.parent.prefix}`);
      if (parent >= 0) go(parent);
    };
    // In a long folder, End stops at its last row first.
    const goToEnd = () => {
      const folder = tree.isOpen(row) ? (rows[index + 1] ?? row).parent : row.parent;
      const isLong = folder.next !== null || folder.items.length > LONG_FOLDER_ITEMS;
      const isAtEnd = folder.next === null && row === folder.items.at(-1);
      if (isLong && !isAtEnd && folder.depth) this.#handlers.onEnd(folder);
      else if (rows.at(-1).type === "more") this.#handlers.onEnd(rows.at(-1).parent);
      else go(Infinity);
    };
    const action = {
      ArrowDown: () => go(found < 0 ? index : index + 1),
      ArrowUp: () => go(index - 1),
      PageDown: () => go(index + count - 2),
      PageUp: () => go(index - count + 2),
      Home: () => go(0),
      End: goToEnd,
      ArrowRight: () => row.type === "folder" && (tree.isOpen(row) ? go(index + 1) : setOpen(true)),
      ArrowLeft: () => (tree.isOpen(row) ? setOpen(false) : goToParent()),
      Enter: () => this.#activate(row),
      " ": () => this.#activate(row),
    }[event.key];
    if (!action) return;
    event.preventDefault();
    this.#handlers.onEnd(null);
    action();
  }
}
