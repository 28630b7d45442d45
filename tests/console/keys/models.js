// A function for the browser that checks modules with random input, and returns the failures.
async ([seed, rounds]) => {
  const { bytesOf, parseSpelling, spell } = await import("/ui/lib/keys.js");
  const { diffLines } = await import("/ui/lib/diff.js");
  const { isSame } = await import("/ui/lib/values.js");
  const { fromDraft, toDraft } = await import("/ui/views/keys/notation.js");
  const { Tree } = await import("/ui/views/keys/tree.js");

  const failures = [];
  const check = (holds, ...context) => holds || failures.push(JSON.stringify(context));
  const below = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
  const some = (parts, most) =>
    Array.from({ length: below(most + 1) }, () => parts[below(parts.length)]);

  function checkSpelling() {
    const parts = ["\\", "x", "4", "f", "\r", "\n", "\0", "\xc3", "\xa9", "\xe2\x80\xae", "\xff"];
    const key = some(parts, 8).join("");
    check(parseSpelling(spell(key)) === key && !/[\0-\x1f\u202e]/.test(spell(key)), "spell", key);
    for (const notation of ["text", "escaped", "hex"]) {
      const draft = toDraft(bytesOf(key), notation);
      const isExact = draft && !draft.text.includes("\r") && isSame(fromDraft(draft), bytesOf(key));
      check(isExact || (!draft && notation === "text"), notation, key);
    }
  }

  function checkDiff() {
    const before = some([..."abcd"], 30);
    const after = before.flatMap((line) => (below(5) ? [line] : some([..."abe"], 2)));
    let [x, y, common] = [0, 0, 0];
    for (const row of diffLines(before, after)) {
      const count = row.type === "changed" ? 0 : row.count ?? 1;
      const isRight = `${before.slice(x, x + count)}` === `${after.slice(y, y + count)}` &&
        (!row.old || (row.old.number === x + 1 && row.old.text === before[x])) &&
        (!row.new || (row.new.number === y + 1 && row.new.text === after[y]));
      check(isRight, "diff", before, after, row);
      [x, y, common] = [x + (count || +!!row.old), y + (count || +!!row.new), common + count];
    }
    let longest = Array(after.length + 1).fill(0);
    for (const line of before) {
      const next = [0];
      after.forEach((other, at) =>
        next.push(line === other ? longest[at] + 1 : Math.max(next[at], longest[at + 1])));
      longest = next;
    }
    check(x === before.length && y === after.length, "diff covers both", before, after);
    check(common === longest.at(-1), "diff is minimal", before, after);
  }

  function entries(keys, prefix) {
    const ids = [...keys].filter((key) => key.startsWith(prefix)).map((key) => {
      const end = key.indexOf("/", prefix.length) + 1;
      return end ? `${key.slice(0, end)}\tfolder` : `${key}\tkey`;
    });
    return [...new Set(ids)].map((id) => id.split("\t")).map(([name, type]) => ({ name, type }))
      .sort((left, right) => (left.name < right.name ? -1 : 1));
  }

  function checkTree() {
    const [keys, tree] = [new Set(), new Tree()];
    const load = (next) => {
      for (let count = 0, listing = next(); listing; listing = next()) {
        if (++count > 1000) throw new Error(`the listings never end: ${[...keys]}`);
        const { folder, after } = listing;
        const rest = entries(keys, folder.prefix).filter(({ name }) => name > after);
        tree.merge(listing, { items: rest.slice(0, 2), next: rest[2] ? rest[1].name : null });
      }
    };
    const expected = (prefix) => entries(keys, prefix).flatMap((item) =>
      [`${item.type}:${item.name}`, ...(tree.isOpen(item) ? expected(item.name) : [])]);
    for (let step = 0; step < 8; step++) {
      const changed = some([0], 10).map(() => some([..."a/0.\0\xff"], 3).join("") || "a");
      for (const key of changed) keys.delete(key) || keys.add(key);
      tree.invalidate(changed);
      const target = [...keys][below(keys.size + 1)];
      let found;
      if (target) load(() => (found = tree.reveal(target, false)).listing);
      check(!target || found.row?.id === `key:${target}`, "reveal", target, [...keys]);
      const first = below(tree.rows.length + 1);
      load(() => tree.wanted(tree.rows.slice(first, first + 3)));
      if (below(2)) continue;
      load(() => {
        for (const row of tree.rows) if (row.type === "earlier") tree.restart(row.parent);
        return tree.wanted(tree.rows);
      });
      const ids = tree.rows.map((row) => row.id);
      check(`${ids}` === `${expected("")}`, "rows", ids, expected(""));
    }
  }

  function checkWindow() {
    const tree = new Tree();
    const name = (number) => String(number).padStart(6, "0");
    for (let start = 0; start < 50_000; start += 1000) {
      const items = [...Array(1000).keys()].map((at) => ({ type: "key", name: name(start + at) }));
      tree.merge(tree.wanted(tree.rows.slice(-1)), { items, next: name(start + 999) });
    }
    const [marker, first] = tree.rows;
    check(tree.rows.length === 20_002 && marker.type === "earlier", "window", tree.rows.length);
    check(first.name === name(30_000) && !tree.wanted([first]), "window start", first.name);
  }

  checkWindow();
  for (let round = 0; round < rounds && !failures.length; round++) {
    checkSpelling();
    checkDiff();
    checkTree();
  }
  return failures.slice(0, 3);
}
