"""TODO: describe anchor/etcd/services."""
