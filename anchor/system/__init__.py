"""Operating-system services. Durable files are written with ``fsync.py``."""
