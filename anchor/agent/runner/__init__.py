"""Runs a user's command, with one policy for signals, time limits, descriptors and exits.

1. Create a :class:`anchor.agent.runner.supervisor.Supervisor` before any other thread starts.
2. Pass a ``Command`` to its ``start``, which returns a ``Run``.
3. Call the run's ``wait``, and read ``exit_code``. Only now release what guarded the command.

The command's parent is a small helper process (:mod:`anchor.agent.runner.reaper`), which kills the
run if this process is killed, or is paused past the run's deadline. If the reaper is killed, this
process adopts the run's processes and kills them. For a run that started beside another, as a
health check does, it kills only the command's process group.
"""
