// A treemap whose tiles are links. It is one tab stop, and the arrow keys move between its tiles.

import { h } from "../../lib/dom.js";
import { formatBytes, plural } from "../../lib/format.js";
import { formatShare } from "./parts.js";
import { squarify } from "./squarify.js";

const MIN_TILE_PIXELS = 400; // smaller tiles join the rest, because nobody could click them
const MIN_REST_SHARE = 0.01; // a smaller rest would be a sliver, and is only in the table
const DIRECTIONS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

/**
 * Return the treemap of a prefix.
 *
 * @param {object} options
 * @param {{name, shortName, href, colour, keys, bytes}[]} options.children Largest first.
 * @param {{children: number, keys: number, bytes: number}} options.other The unlisted children.
 * @param {number} options.bytes The total.
 * @param {number} options.width In pixels.
 * @param {function(): void} options.onUp Called for Backspace.
 */
export function treemap({ children, other, bytes, width, onUp }) {
  const height = Math.round(Math.min(340, Math.max(260, width / 3)));
  const isVisible = (child) => (child.bytes / bytes) * width * height >= MIN_TILE_PIXELS;
  const items = children.filter(isVisible);
  const rest = { ...other };
  for (const child of children.slice(items.length)) {
    rest.children += 1;
    rest.keys += child.keys;
    rest.bytes += child.bytes;
  }
  if (rest.bytes >= MIN_REST_SHARE * bytes) {
    items.push({ ...rest, shortName: plural(rest.children, "other") });
  }
  const boxes = squarify(items.map((item) => item.bytes), width, height);
  const tiles = items.map((item, index) => {
    const box = boxes[index];
    const style = {
      left: `${(100 * box.x) / width}%`,
      top: `${(100 * box.y) / height}%`,
      width: `${(100 * box.width) / width}%`,
      height: `${(100 * box.height) / height}%`,
      "--colour": item.colour,
    };
    return tile(item, bytes, { style, tabindex: index ? -1 : 0 });
  });
  const onkeydown = (event) => navigate(event, onUp);
  const props = { role: "group", "aria-label": "Treemap", style: { height: `${height}px` } };
  return h(".treemap", { ...props, onkeydown }, tiles);
}

function tile({ name, shortName, href, keys, bytes }, totalBytes, props) {
  const [size, count] = [formatBytes(bytes), plural(keys, "key")];
  const title = `${name ?? shortName}: ${size}, ${formatShare(bytes, totalBytes)}, ${count}`;
  const naming = { key: href ?? "rest", title, "aria-label": title };
  const face = h(
    "span.treemap-face",
    h("span.treemap-name.truncate", { class: href && "mono" }, shortName),
    h("span.treemap-size.truncate", size),
    keys > 1 && h("span.treemap-count.truncate", count),
  );
  if (href) return h("a.treemap-tile", { ...props, ...naming, href }, face);
  return h(".treemap-tile.treemap-rest", { ...props, ...naming, role: "img" }, face);
}

function navigate(event, onUp) {
  if (event.altKey || event.ctrlKey || event.metaKey) return;
  const tiles = [...event.currentTarget.children];
  let next;
  if (event.key === "Backspace") onUp();
  else if (event.key === "Home") next = tiles[0];
  else if (event.key === "End") next = tiles.at(-1);
  else if (event.key in DIRECTIONS) next = neighbour(event.target, tiles, DIRECTIONS[event.key]);
  else return;
  event.preventDefault();
  next?.focus();
}

/** Return the nearest tile in a direction. Of those that touch this one, it is the first. */
function neighbour(current, tiles, [right, down]) {
  const from = current.getBoundingClientRect();
  const gaps = tiles.map((each) => {
    const to = each.getBoundingClientRect();
    const horizontal = [to.left - from.right, from.left - to.right];
    const vertical = [to.top - from.bottom, from.top - to.bottom];
    const [along, across] = right ? [horizontal, vertical] : [vertical, horizontal];
    const gap = Math.round(along[right + down > 0 ? 0 : 1]);
    return each !== current && gap >= 0 && Math.max(...across) < -1 ? gap : Infinity;
  });
  const nearest = Math.min(...gaps);
  return nearest === Infinity ? undefined : tiles[gaps.indexOf(nearest)];
}
