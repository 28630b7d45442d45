// The part of the key space that is loaded, as a list of rows. It has no DOM and sends no request.
//
// A folder holds a sorted window of its entries, and knows which range of names in it is up to
// date. The caller says which rows are visible, `wanted` returns the listing that they need next,
// and `merge` takes its result. Scrolling and live updates are therefore the same operation, and
// their cost depends on the size of the screen, not on the number of keys.

export const SEPARATOR = "/";
const MAX_ITEMS = 20_000; // per folder; the earliest are dropped
const END = "\u0100"; // sorts after every byte string

/**
 * @typedef {object} Row
 * @property {"key"|"folder"|"earlier"|"more"} type The last two stand for entries not loaded.
 * @property {string} id
 * @property {string} name A byte string.
 * @property {Folder} parent
 */

class Folder {
  constructor(prefix, depth) {
    this.prefix = prefix;
    this.depth = depth;
    this.restart("");
  }

  /** Drop all entries, and continue with those after a name. */
  restart(after) {
    this.start = after;
    this.next = after; // null once the last entry is loaded
    this.items = [];
    this.fresh = null; // the names after `from`, up to and including `to`
  }

  /** Return the index of the first item that sorts after a name. */
  indexAfter(name) {
    let [low, high] = [0, this.items.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.items[middle].name <= name) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Return the `after` of the listing that a row needs, or null if it is up to date. */
  needs(row) {
    if (row.type === "earlier") return null;
    if (row.type === "more") return this.next;
    const index = this.indexAfter(row.name);
    const from = index === 1 ? this.start : later(justBefore(row.name), this.start);
    const to = this.items[index]?.name ?? this.next ?? END;
    const { fresh } = this;
    if (!fresh || from < fresh.from || fresh.to < from) return from;
    return to <= fresh.to ? null : fresh.to;
  }

  merge(after, { items, next }) {
    const to = next ?? END;
    const rows = items.map((item) => ({ ...item, id: `${item.type}:${item.name}`, parent: this }));
    const first = this.indexAfter(after);
    this.items.splice(first, this.indexAfter(to) - first, ...rows);
    if (to >= (this.next ?? END) || (this.next === null && !(this.items.at(-1)?.name > to))) {
      this.next = next;
    }
    const old = this.fresh?.from <= to && after <= this.fresh.to ? this.fresh : { from: after, to };
    this.fresh = { from: old.from < after ? old.from : after, to: old.to > to ? old.to : to };
    if (this.items.length > MAX_ITEMS) this.#trim(first);
  }

  /** Drop the items at the end that is further from an index. */
  #trim(index) {
    const excess = this.items.length - MAX_ITEMS;
    if (index > MAX_ITEMS / 2) {
      this.start = this.items.splice(0, excess).at(-1).name;
    } else {
      this.items.length = MAX_ITEMS;
      this.next = this.items.at(-1).name;
    }
  }
}

/** The open folders below a prefix. The results of a search are a tree that has no folders. */
export class Tree {
  #open = new Map();
  #rows = null;

  constructor(prefix = "") {
    this.root = new Folder(prefix, 0);
  }

  /** @returns {Row[]} */
  get rows() {
    this.#rows ??= this.#collect(this.root, []);
    return this.#rows;
  }

  #collect(parent, rows) {
    const marker = (type) => ({ type, id: `${type}:${parent.prefix}`, name: "", parent });
    if (parent.start) rows.push(marker("earlier"));
    for (const item of parent.items) {
      rows.push(item);
      if (this.isOpen(item)) this.#collect(this.#open.get(item.name), rows);
    }
    if (parent.next !== null) rows.push(marker("more"));
    return rows;
  }

  isOpen(row) {
    return row.type === "folder" && this.#open.has(row.name);
  }

  /** Open or close the folder of a row. Closing it releases everything below it. */
  setOpen(row, isOpen) {
    if (isOpen === this.isOpen(row)) return;
    this.#rows = null;
    for (const name of this.#open.keys()) {
      if (name.startsWith(row.name)) this.#open.delete(name);
    }
    if (isOpen) this.#open.set(row.name, new Folder(row.name, row.parent.depth + 1));
  }

  /** Show a folder from its first entry, or from the entries after a name. */
  restart(folder, after = "") {
    folder.restart(after);
    this.#rows = null;
  }

  /** Return the next listing that these rows need, as `{folder, after}`, or null. */
  wanted(rows) {
    for (const row of rows) {
      const after = row.parent.needs(row);
      if (after !== null) return { folder: row.parent, after };
    }
    return null;
  }

  /** Take the `{items, next}` of a listing that `wanted` or `reveal` asked for. */
  merge({ folder, after }, page) {
    if (after < folder.start || after > (folder.next ?? END)) return; // it has restarted since
    folder.merge(after, page);
    this.#rows = null;
  }

  /** Note that some keys have changed, or with null that any may have. */
  invalidate(keys) {
    for (const folder of [this.root, ...this.#open.values()]) {
      if (keys && !keys.some((key) => key.startsWith(folder.prefix))) continue;
      folder.fresh = null;
      if (!folder.items.length) this.restart(folder, folder.start); // it has no row that asks
    }
  }

  /**
   * Open the folders on the way to a key or prefix. Return the `listing` that this needs next, or
   * else the `row` that is closest to it. A listing can only go forward, so a name far down in a
   * large folder becomes the start of that folder's window.
   */
  reveal(name, isPrefix) {
    let folder = this.root;
    let row = null;
    for (;;) {
      const end = name.indexOf(SEPARATOR, folder.prefix.length) + 1;
      const step = end ? name.slice(0, end) : name;
      if (step <= folder.start) this.restart(folder);
      if (step > (folder.next ?? END)) {
        if (folder.items.length) this.restart(folder, justBefore(step));
        return { listing: { folder, after: folder.next } };
      }
      const item = folder.items[folder.indexAfter(justBefore(step))];
      if (item?.name !== step) {
        const isKnown = folder.fresh?.from < step && step <= folder.fresh.to;
        if (!isKnown) return { listing: { folder, after: later(justBefore(step), folder.start) } };
        return { row: isPrefix && item?.name.startsWith(name) ? item : row };
      }
      row = item;
      if (item.type === "key") return { row };
      this.setOpen(item, true);
      if (isPrefix && step === name) return { row };
      folder = this.#open.get(step);
    }
  }
}

/** Return a name that sorts before this one, with no realistic name in between. */
function justBefore(name) {
  const last = name.charCodeAt(name.length - 1);
  return name.slice(0, -1) + (last ? String.fromCharCode(last - 1) + "\xff".repeat(8) : "");
}

function later(left, right) {
  return left > right ? left : right;
}
