"""Operating-system services. Durable files are written with ``fsync``.

- Files: ``mounts`` detects a missing mount, ``shared_directory`` creates files for other hosts, and
  ``accounts`` lets root act as another user. ``build_cache`` prunes old builds of anchor.pyz.
  ``file_access`` keeps the readers of a replaced file.
- A node's process: its parent is ``supervisor``, and it reports to systemd with ``sd_notify``.
- Child processes: ``child_process`` and ``child_server`` isolate calls that may hang.
  ``interpreter`` lets a child run the same code, and ``process_exit`` ends it with its parent.
- Memory: ``allocator``, ``cgroup_limits`` and ``gc_tuning``.
- I/O: ``listening`` opens sockets, and ``line_writer`` writes to a reader that may stall.
- Tests crash a process at its ``failpoints``.
"""
