"""What anchor asks of the operating system and of gevent's loop.

================  ==================================================================================
``listening.py``  opens a listening socket
``loopback.py``   tells which addresses mean the machine itself
``acceptor.py``  accepts connections, also when the process has no file descriptor left
``fsync.py``    syncs files, and the directories that have their names
``aligned_timers.py``       has greenlets that look round now and then do it at the same moment
``yielding.py``      has long work pause so that others get a turn
``time_slice.py`` lets a loop yield after a fixed time
``budget.py``     a resource that requests wait for, and that stalled holders give up
``requester.py``  tells long work whether its client still waits for it
``json_limits.py`` checks the depth and size of JSON before it is parsed
``context_spawn.py``  spawns a greenlet that knows who asks, as the one does that spawns it
``process_exit.py``     ends a process, at once or with its parent
``gc_tuning.py``     has Python look less often for cycles of objects
``allocator.py``  returns the C allocator's free memory to the system
``later.py``      puts off modules that libraries load, and a node needs late or never
``cgroup_limits.py``      tells how much of the machine this process may have
``sd_notify.py``     tells the service manager (systemd) how the service is
``failpoints.py``      named points at which tests have a node die
================  ==================================================================================
"""
