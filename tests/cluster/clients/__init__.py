"""What clients see: the HTTP API, the Python clients, locks, large reads and frontends."""
