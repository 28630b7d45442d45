"""Parts of a node in the test process, shared by several test directories."""
