"""What nodes, clients and tools must agree on. These modules use only the standard library."""
