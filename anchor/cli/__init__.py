"""The command line.

``options/`` defines the shared options and reads their values, ``parse/`` turns them into a plan
without side effects, and ``run.py`` executes the plan. It prints a text, or delegates to
``serve/`` or to ``commands/``, which has a directory or module for each task that ``--help`` lists.
"""
