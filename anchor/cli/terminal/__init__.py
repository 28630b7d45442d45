"""The subcommands' input, output, error messages and exit codes."""
