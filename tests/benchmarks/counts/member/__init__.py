"""The directory that the members get as their PYTHONPATH."""
