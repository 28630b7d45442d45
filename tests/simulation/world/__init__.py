"""The simulated cluster: scheduler, machines, disks, network, nodes and the event trace."""
