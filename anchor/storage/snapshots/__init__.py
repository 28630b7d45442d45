"""TODO: describe anchor/storage/snapshots."""
