"""How a node bootstraps or joins a cluster, and checks that it still belongs there.

======================  ============================================================================
``expect.py``           ``--bootstrap-expect N``: identically started nodes create one cluster
``single_node.py``      a node without peers bootstraps, unless an existing cluster contacts it
``join.py``             a new node asks its peers to add it
``initial_voters.py``   what a new cluster waits for; a restored node waits for all expected voters
``removal_check.py``    detects that this node was removed while it was down
``stale_directory.py``  detects a data directory that was rolled back to an older copy
======================  ============================================================================
"""
