"""The code that runs beside a user's program, as a client of the cluster.

``delivery`` passes configuration to the program, ``discovery`` registers it as a service, and
``runner`` supervises it. They take plain arguments, never a parsed command line.
"""
