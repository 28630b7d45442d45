// The squarified treemap layout of Bruls, Huizing and van Wijk.
//
// It fills a strip along the shorter side of the free space for as long as that brings the strip's
// worst tile closer to a square, and then continues in the space that is left.

/**
 * Divide a rectangle into tiles whose areas are proportional to `sizes`.
 *
 * @param {number[]} sizes Positive numbers. The tiles are squarest if the largest come first.
 * @returns {{x: number, y: number, width: number, height: number}[]} In the order of `sizes`.
 */
export function squarify(sizes, width, height) {
  const scale = (width * height) / sum(sizes);
  const areas = sizes.map((size) => size * scale);
  const free = { x: 0, y: 0, width, height };
  const tiles = [];
  while (areas.length) {
    const side = Math.min(free.width, free.height);
    const strip = [areas.shift()];
    while (areas.length && worstRatio([...strip, areas[0]], side) <= worstRatio(strip, side)) {
      strip.push(areas.shift());
    }
    const isColumn = free.width >= free.height;
    const [along, length] = isColumn ? ["y", "height"] : ["x", "width"];
    const [across, breadth] = isColumn ? ["x", "width"] : ["y", "height"];
    const thickness = sum(strip) / side;
    let position = free[along];
    for (const area of strip) {
      const tile = { ...free, [along]: position, [length]: area / thickness, [breadth]: thickness };
      tiles.push(tile);
      position += tile[length];
    }
    free[across] += thickness;
    free[breadth] -= thickness;
  }
  return tiles;
}

function worstRatio(areas, side) {
  const square = (sum(areas) / side) ** 2;
  return Math.max(Math.max(...areas) / square, square / Math.min(...areas));
}

function sum(numbers) {
  return numbers.reduce((total, number) => total + number, 0);
}
