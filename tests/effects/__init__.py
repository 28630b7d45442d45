"""No success without its effect, and no failure with one.

``TABLE`` (in ``table``) has a row for each subcommand, alias, route, RPC and client method that
writes keys, files or permissions. A row has three cases: empty input, a mistyped name and an
existing target. Each case starts from the same ``world``, which is described as a dictionary of
facts, such as ``{"key app/pool": "20", "user ann": "read app/"}``.

- ``does(request, changes)`` must succeed, and change exactly these facts. Take them from the help,
  not from a run. ``GONE`` stands for a deletion, and ``*`` for any text.
- ``fails(request, reason)`` must fail with this text in its error, and change no fact.
  The few exceptions name their ``changes``.
"""
