"""The logic of ``undo`` and ``revert``, which write earlier values back as ordinary transactions."""
