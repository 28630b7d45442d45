// A textarea with line numbers and one marked line. Only the visible numbers are drawn.

import { h, patch } from "../../lib/dom.js";

const LINE_PIXELS = 20;

/**
 * Return an `element` and its `area`, a textarea with these props. `setText(text)` fills it,
 * `mark(line)` highlights a line or none, and `moveTo({line, column})` places the cursor.
 */
export function codeArea(props) {
  const area = h("textarea.input.mono", { spellcheck: "false", autocapitalize: "off", ...props });
  const numbers = h(".keys-lines", { "aria-hidden": true });
  const element = h(".keys-code", { style: { "--line": `${LINE_PIXELS}px` } }, numbers, area);
  let lineCount = 1;
  let marked = null;

  function countLines(text) {
    lineCount = text.split("\n").length;
    // Wrapping would move all lines but the first away from their numbers.
    element.classList.toggle("has-lines", /\n./s.test(text));
    element.style.setProperty("--digits", Math.max(2, String(lineCount).length));
  }

  function draw() {
    const first = Math.max(1, Math.floor(area.scrollTop / LINE_PIXELS));
    const numbered = element.classList.contains("has-lines") ? lineCount : 1;
    const last = Math.min(numbered, first + Math.ceil(area.clientHeight / LINE_PIXELS) + 1);
    const rows = [];
    for (let line = first; line <= last; line++) {
      rows.push(h("div", { class: line === marked && "marked" }, h("span", line)));
    }
    numbers.style.translate = `0 ${(first - 1) * LINE_PIXELS - area.scrollTop}px`;
    patch(numbers, rows);
  }

  function setText(text) {
    countLines(text);
    area.value = text;
    area.setSelectionRange(0, 0);
    area.scrollTo(0, 0);
    draw();
  }

  function mark(line) {
    marked = line;
    area.setAttribute("aria-invalid", Boolean(line));
    draw();
  }

  function moveTo({ line, column }) {
    const lines = area.value.split("\n", line);
    lines.push(Array.from(lines.pop()).slice(0, column - 1).join("")); // columns count code points
    const offset = lines.join("\n").length;
    area.setSelectionRange(offset, offset);
    area.focus();
    if (line > 1) area.scrollTop = line * LINE_PIXELS - area.clientHeight / 2;
  }

  area.addEventListener("scroll", draw);
  area.addEventListener("input", () => {
    countLines(area.value);
    requestAnimationFrame(draw); // drawing now would lay out the whole text for each key press
  });
  new ResizeObserver(draw).observe(area);
  return { element, area, setText, mark, moveTo };
}
