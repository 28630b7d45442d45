"""Runs a user's command so that stopping it stops all its descendants.

1. Create a :class:`anchor.runner.run.Run`, and use it as a context manager.
2. Wait for the event ``EXITED``. Meanwhile, call ``signal`` or ``stop``.
3. Leave the block, and read ``exit_code``. Only now release what guarded the command.

The command's parent is a small helper process (:mod:`anchor.runner.reaper`), which kills the
run if this process is killed, or is paused past the run's deadline. If the reaper is killed, this
process adopts the run's processes and kills them. For a run that started beside another, it kills
only the command's process group.
"""
