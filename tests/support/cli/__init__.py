"""Ways to run the command line, shared by several test directories."""
