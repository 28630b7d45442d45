"""TODO: describe anchor/api/ipc."""
