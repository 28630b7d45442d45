"""Plans, previews and writes the changes of ``undo``, ``revert``, ``copy`` and ``import``.

1. The differences between the cluster at one revision and the wanted state become a
   :class:`plan.Plan`. ``undo`` and ``revert`` want an earlier state. ``import`` and ``copy`` want
   that of their input (:mod:`planned_import`).
2. A checker of :mod:`conflicts` reads the history after that revision, and marks the keys that
   were changed since. It reads on after the confirmation, and between batches.
3. :func:`dialog.carry_out` shows the plan and asks. :class:`writer.Writer` then sends it in
   batches of ordinary transactions, each conditional on its keys' ``mod_index``.
4. :class:`runs.UndoableRun` marks the batches in the history, and prints the ``undo`` for them.
   ``del --prefix`` and an ``import`` that needs no plan use this step alone.

The conditions protect every key that exists. The history shows what they cannot: a key that was
created and deleted again, and a new key below a large prefix. Nothing is stored between runs,
because the history also shows what an interrupted run has written.

``reencrypt`` uses only a plan and the writer's batches, because it resolves its own conflicts.

Here a *plan* is always the list of writes, and the parsed command line is the *request*.
"""
