"""What nodes, clients and tools must agree on. These modules use only the standard library.

- Syntax: ``addresses``, ``durations``, ``points`` in history, ``key_paths`` in URLs, and the
  ``messages`` of writes.
- Input: ``files`` reads and decodes a user's file.
- Output: ``text``, ``units``, ``json_fields`` and the ``warning_limiter``.
- The binary form of a listing with values: ``packed_pages``.
- Numbers and errors in the APIs: ``revisions``, ``numeric_id``, ``defaults`` and ``effects``.
- Cluster rules: ``quorum`` counts tolerated failures, and ``client_limits`` shares out a limit.
- Parsers: ``bounded_cache`` keeps their results within a bound in bytes.
- Compatibility: ``protocols`` lists the features of each version of the peer protocol.
- The layout of keys: ``instances`` of services, ``rollouts`` and ``jobs``.
- The change that has stopped a rollout: ``rollout_causes``.
- The health of a service: ``instance_states``, ``replacements`` of lost instances, and ``floor``
  for ``--min-healthy``.
"""
