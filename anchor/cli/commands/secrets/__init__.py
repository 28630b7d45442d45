"""The subcommands for encrypted values, and what ``import`` does with secrets."""
