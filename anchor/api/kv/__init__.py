"""TODO: describe anchor/api/kv."""
