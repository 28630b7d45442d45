"""TODO: describe anchor/fsm/apply."""
