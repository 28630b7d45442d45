"""Backups that a node makes by itself, in a folder that all nodes share or each has its own of.

Nobody has to agree on anything: each node looks into its folder, and at who is up. The first voter
by name makes them (``assignment.py``), so that folders of their own have one series, not shreds of one;
whether it leads does not matter, for a backup costs next to nothing. What is due is known from the
files, so restarts make no difference. If two nodes ever make one at a time there is one more.

A backup is made by a process of its own, of the lowest priority, from a snapshot: hard links. So
neither a million keys nor a folder that does not answer hold the node up, and a node that stops
waits for neither.

=================  =================================================================================
``options.py``     what the settings say
``scheduler.py``   the greenlet: looks, decides, has it done
``assignment.py``       whose turn it is
``directory.py``      what is in the folder, and whose
``launcher.py``       has one made, and hears how it goes
``worker.py``      the program that makes it; nothing else of ``anchor.node`` is loaded there
``subprocess_io.py``     how a program runs beside a node
``failures.py``    what goes wrong, said once
=================  =================================================================================
"""
