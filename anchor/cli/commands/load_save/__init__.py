"""The subcommands that move keys between files and a cluster, and keep secrets in such files."""
