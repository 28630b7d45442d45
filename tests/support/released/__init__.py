"""The releases, and ways to run them, shared by several test directories."""
