"""TODO: describe anchor/fsm/mvcc."""
