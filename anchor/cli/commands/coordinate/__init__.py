"""The subcommands for locks, elections and schedules."""
