"""What clients see: the HTTP API, the Python clients, locks and large reads."""
