"""The copy-on-write tree behind ``client.config``, compared with a dict."""

import random

import pytest

from anchor.client.config import snapshot as trees
from anchor.client.config.snapshot import EMPTY, TreeBuilder
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(3)))
def test_every_version_keeps_its_contents_and_knows_its_differences(seed, monkeypatch):
    monkeypatch.setattr(trees, "MAX_LEAF_KEYS", 4)
    rng = random.Random(seed)
    versions = [(EMPTY, {})]
    for revision in range(1, 200):
        builder, model = TreeBuilder(versions[-1][0]), dict(versions[-1][1])
        delete_share = 0.2 if revision % 50 < 25 else 1.0  # grow, then shrink to nothing
        for _ in range(rng.randrange(25)):
            key, value = b"%d" % rng.randrange(40), b"%d" % rng.randrange(3)
            if rng.random() < delete_share:
                builder.delete(key)
                model.pop(key, None)
            else:
                builder.put(key, (value, revision, False))
                model[key] = value
        versions.append((builder.tree, model))
    for tree, model in versions:
        assert [(key, tree.get(key)[0]) for key in tree] == sorted(model.items())
        assert tree.size == len(model)
        old_tree, old = rng.choice(versions)
        changed = {key: part[key] for part in tree.changes_since(old_tree) for key in part}
        assert changed == {k: model.get(k) for k in model | old if model.get(k) != old.get(k)}


def test_a_change_copies_and_compares_only_one_leaf():
    builder = TreeBuilder(EMPTY)
    for number in range(10_000):
        builder.put(b"%05d" % number, (b"old", 1, False))
    old, builder = builder.tree, TreeBuilder(builder.tree)
    builder.put(b"05000", (b"new", 2, False))
    assert sum(a is not b for a, b in zip(old.leaves, builder.tree.leaves, strict=True)) == 1
    assert list(builder.tree.changes_since(old)) == [{b"05000": b"new"}, {}]
