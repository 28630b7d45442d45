"""TODO: describe anchor/node/batching."""
