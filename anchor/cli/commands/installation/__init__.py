"""The subcommands that install anchor on a host."""
