"""State machines, entries and a reference model, shared by several test directories."""
