"""The subcommands for certificates, users and tokens."""
