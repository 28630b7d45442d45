"""The logic of ``undo`` and ``revert``, which write earlier values back as ordinary transactions.

1. The differences between the earlier and the later state become a :class:`plan.Plan`.
2. A checker of :mod:`conflicts` reads the history after the later state, and marks the keys that
   were changed since. It reads on after the confirmation, and between batches.
3. :class:`writer.Writer` sends the plan in batches, each conditional on its keys' ``mod_index``.
4. :class:`runs.UndoableRun` marks the batches in the history, and prints the ``undo`` for them.

The conditions protect every key that exists. The history shows what they cannot: a key that was
created and deleted again, and a new key below a large prefix. Nothing is stored between runs,
because the history also shows what an interrupted run has written.
"""
