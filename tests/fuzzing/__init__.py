"""Fuzzing with hostile and damaged input. It may cause only declared errors, and no side effect.

Running
=======

``python -m tests.fuzzing files member --minutes 60`` tries mutated inputs until the time is up, and
``--help`` lists the targets. A failing input is shrunk, saved in ``.cache/fuzzing``, and printed
with the command that replays it. After the fix, it becomes a regression test next to the faulty
code. CI runs each target for a few seconds (``test_fuzzing.py``).

Layout
======

- ``targets/`` has one module per target. Its ``open_target`` yields a ``Target``, whose ``fuzz``
  function takes bytes and documents the declared errors and any other invariants.
- ``mutators/`` derives new inputs from seeds: the traffic and files of a real three-node cluster,
  or equivalents that the tests build. Protobuf is mutated by field, HTTP/2 by frame and JSON by
  value, so that a mutation gets past the parser. If an input is a scenario, its bytes encode
  decisions.
- ``support/`` has the seed recorder, helper processes and the response parser.
- ``campaign.py`` runs one target and shrinks its failures.

A target returns labels for the outcome of an input, and an input with a new label becomes a seed.
This guidance is free, and coverage guidance (atheris 3.0) did no better. Of two bugs reintroduced
behind ``wire``, labels found one within 60,000 inputs in every run, and the other within 150,000 in
two runs of four. Atheris found neither in 480,000.
"""
