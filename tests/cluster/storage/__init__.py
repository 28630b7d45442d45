"""Full, failing and hung disks, corruption, snapshots and space reclamation."""
