// A function for the browser that draws the diffs of long lists with many edits. It returns those
// in which a changed item is not marked, or in which an unchanged one is.
async ([seed, rounds]) => {
  const { diffView } = await import("/ui/components/diff.js");
  const below = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
  const pick = (items) => items[below(items.length)];
  const failures = [];

  for (let round = 0; round < rounds / 5 && !failures.length; round++) {
    const separator = pick([",", ", ", " ", ";", "\n"]);
    const length = separator === "\n" ? 400 : pick([400, 3000]);
    const before = Array.from({ length }, (_, at) => `10.${at >> 8}.${at % 256}.0/24`);
    const after = [...before];
    for (let edit = 0, count = pick([12, 60, 300]); edit < count; edit++) {
      const removed = below(40) ? below(2) : pick([10, 150]);
      after.splice(below(after.length + 1), removed, ...pick([[], [`0.0.${edit}.0/0`]]));
    }
    const view = diffView(...[before, after].map((items) =>
      new TextEncoder().encode(items.join(separator) + separator)));
    for (const [tag, items, others] of [["del", before, after], ["ins", after, before]]) {
      const texts = [...view.querySelectorAll(tag)].map((each) => each.textContent);
      const marked = new Set(texts.join(" ").match(/[^\s,;]+/g));
      const wrong = [...marked.symmetricDifference(new Set(items).difference(new Set(others)))];
      if (wrong.length) failures.push({ round, separator, tag, wrong: wrong.slice(0, 10) });
    }
  }
  return failures;
}
