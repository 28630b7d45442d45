"""The pages of the manual and their commands, shared by several test directories."""
