"""TODO: describe anchor/etcd/responses."""
