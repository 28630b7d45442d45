"""TODO: describe anchor/etcd/watch."""
