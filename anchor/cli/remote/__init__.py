"""What the subcommands share to send requests to a cluster."""
