"""TODO: describe anchor/node/diskspace."""
