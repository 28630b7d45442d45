// A function for the browser that draws the diffs of generated values, and returns the failures.
async ([seed, rounds]) => {
  const { diffView } = await import("/ui/components/diff.js");
  const below = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
  const pick = (items) => items[below(items.length)];
  const INVISIBLE = ["\u00a0", "\u200b", "\u200d", "\u202e", "\u00ad", "\ufe0f", "\u3164", "\r"];
  const filler = () => pick(["10.0.0.0/8,", "word ", "😀", "é", "x"]).repeat(pick([0, 1, 9, 400]));
  const encode = (text) => new TextEncoder().encode(text);
  const failures = [];

  for (let round = 0; round < rounds && !failures.length; round++) {
    // Each edit puts a unique word, or an invisible character, between two fillers.
    const [before, after, marks] = [["."], ["."], []];
    for (let edit = 0, count = 1 + below(4); edit < count; edit++) {
      const lines = Array.from({ length: pick([0, 1, 20]) }, (_, line) => `${edit}.${line},\n`);
      const common = `${filler()},${lines.join("")}`;
      const hidden = below(2) && pick(INVISIBLE);
      const code = hidden && hidden.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0");
      before.push(common, hidden ? "" : `old${edit}`, ",");
      after.push(common, hidden || `new${edit}`, ",");
      if (hidden) marks.push(["ins", `U+${code}`]);
      else marks.push(["del", `old${edit}`], ["ins", `new${edit}`]);
    }
    const [end, lost] = [filler(), pick(["", "", "y".repeat(5000)])];
    const texts = [`${before.join("")}${end},${lost}`, `${after.join("")}${end},`];
    const view = diffView(...texts.map(encode));
    const marked = (tag) => [...view.querySelectorAll(tag)].map((each) => each.textContent).join();
    const isFolded = lost && /Show [\d,]+ changed characters/.test(view.textContent);
    const unseen = isFolded ? [] : marks.filter(([tag, text]) => !marked(tag).includes(text));

    // Once its buttons are pressed, each line is complete.
    for (const button of view.querySelectorAll("button")) button.click();
    const unescape = (text) =>
      text.replace(/U\+([0-9A-F]{4})/g, (_, code) => String.fromCharCode(parseInt(code, 16)));
    const isComplete = ["old", "new"].every((side, index) =>
      [...view.querySelectorAll(`td.${side}:not(.absent)`)].every((cell) =>
        unescape(cell.querySelector(".line").textContent) ===
          texts[index].split("\n")[cell.querySelector(".number").textContent - 1]));
    if (unseen.length || !isComplete) failures.push({ round, unseen, isComplete, texts });
  }
  return failures;
}
