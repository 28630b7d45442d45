"""What nodes, clients and tools must agree on. These modules use only the standard library.

- Syntax: ``durations``, ``points`` in history, and ``key_paths`` in URLs.
- Output: ``text`` and ``units``.
- Numbers and errors in the APIs: ``revisions``, ``numeric_id`` and ``effects``.
- Cluster rules: ``quorum`` counts tolerated failures, and ``client_limits`` shares out a limit.
- Compatibility: ``protocols`` lists the features of each version of the peer protocol.
- The layout of keys: ``instances`` of services, and ``rollouts``.
- The health of a service: ``instance_states``, ``replacements`` of lost instances, and ``floor``
  for ``--min-healthy``.
"""
